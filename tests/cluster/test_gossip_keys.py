"""Processes with gossip keys: they change under load and nobody is suspected; strangers stay outside."""

import os
import re
import secrets
import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from bench.harness.writer import Writer
from client.ports import BUS_OFFSET, free_port
from tests.cluster.access import connect
from tests.cluster.local import LocalCluster, grapevine, process, raw, running_cluster, up
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

CLIENTS = 2


@contextmanager
def load(cluster: LocalCluster) -> Iterator[None]:
    """Writers to every shard. No write may fail."""

    def write(client: redis.RedisCluster, name: int, number: int) -> None:
        client.set(f"key:{name}:{number % 500}", number)

    with ExitStack() as stack:
        writes = [partial(write, stack.enter_context(cluster.client()), name) for name in range(CLIENTS)]
        writers = [stack.enter_context(Writer(each)) for each in writes]
        yield
    assert min(writer.count for writer in writers) > 0


def cluster_info(port: int) -> dict[str, Any]:
    client = connect(port, socket_timeout=30)
    try:
        reported: dict[str, Any] = client.info("cluster")
        return reported
    finally:
        client.close()


def dropped(port: int) -> dict[str, int]:
    """What a process dropped, by reason, from INFO."""
    line = cluster_info(port)["grapevine_gossip_dropped"]
    fields = line if isinstance(line, dict) else dict(part.split("=") for part in line.split(",") if part)
    return {reason: int(count) for reason, count in fields.items()}


def told_of_keys(cluster: LocalCluster, times: int) -> bool:
    logs = [path.read_text() for path in cluster.directory.glob("*/node.log")]
    return len(logs) == 7 and all(len(re.findall("gossip keys: ", text)) >= times for text in logs)


@pytest.mark.alone  # on a busy machine, a probe may be late
def test_keys_change_under_load_without_a_suspicion(tmp_path: Path) -> None:
    file, old, new = tmp_path / "gossip.keys", secrets.token_hex(32), secrets.token_hex(32)
    file.write_text(f"{old}\n")
    file.chmod(0o600)
    settings = (f"gossip-key-file={file}",)
    with running_cluster(
        tmp_path / "cluster", settings=settings, zones=("a", "b", "c"), secured=False
    ) as cluster:
        ports = [*cluster.ports, cluster.router_port]
        cluster.whole()
        marks = {path: path.stat().st_size for path in cluster.directory.glob("*/node.log")}
        before = {port: dropped(port) for port in ports}  # a member that just started misses some greetings
        with load(cluster):
            for step, lines in enumerate([(old, new), (new, old), (new,)], 1):
                file.write_text("".join(f"{line}\n" for line in lines))
                for port in ports:  # one after the other: neighbours have different keyrings for a while
                    if port % 2:
                        os.kill(cluster.pid(port), signal.SIGHUP)
                    else:
                        assert raw(port, f"CONFIG SET gossip-key-file {file}") == ["+OK"]
                wait_until(partial(told_of_keys, cluster, step), "all have the keys", describe=cluster.logs)
        for path, size in marks.items():
            since = path.read_text()[size:]
            assert not re.search("-> (suspect|dead)", since), since
        assert {port: dropped(port) for port in ports} == before
        cluster.whole()

        before_counts = dropped(cluster.port)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as stranger:
            stranger.sendto(b"\x93\x9a plain", ("127.0.0.1", cluster.port + BUS_OFFSET))
            stranger.sendto(b"\xc1\x01" + bytes(60), ("127.0.0.1", cluster.port + BUS_OFFSET))
        wait_until(
            lambda: all(
                dropped(cluster.port).get(why, 0) > before_counts.get(why, 0) for why in ("plain", "key")
            ),
            "both are counted",
        )
        file.write_text("not a key\n")
        assert raw(cluster.port, f"CONFIG SET gossip-key-file {file}")[0].startswith("-ERR")
        cluster.whole()


@pytest.mark.long
def test_hangup_ends_nobody_and_a_key_file_that_was_set_outlives_restarts(tmp_path: Path) -> None:
    file, key = tmp_path / "gossip.keys", secrets.token_hex(32)
    file.touch(0o600)

    def sealed() -> bool:
        return all(cluster_info(port)["grapevine_gossip_sealed"] == 1 for port in ports)

    with running_cluster(
        tmp_path / "cluster", shards=1, secured=False, settings=("gossip-key-file=",)
    ) as cluster:
        ports = [*cluster.ports, cluster.router_port]
        with cluster.client() as client:
            client.set("data", "there")
        before = [cluster.pid(port) for port in ports]
        for port in ports:
            os.kill(cluster.pid(port), signal.SIGHUP)
        wait_until(lambda: cluster.logs().count("SIGHUP: nothing to reload") == len(ports), "all heard it")
        assert [cluster.pid(port) for port in ports] == before

        for lines in [("none", key), (key, "none"), (key,)]:
            file.write_text("".join(f"{line}\n" for line in lines))
            for port in ports:
                assert raw(port, f"CONFIG SET gossip-key-file {file}") == ["+OK"]
        cluster.close()
        os.kill(before[1], signal.SIGKILL)
        wait_until(lambda: "is back" in (cluster.directory / "launcher.log").read_text(), "a new process")
        cluster.whole()
        assert sealed()
        with cluster.client() as client:
            assert client.get("data") == b"there"
        cluster.close()

        assert grapevine("down", "--dir", str(cluster.directory)).returncode == 0
        assert up(cluster).returncode == 0
        cluster.whole()
        assert sealed()


def test_hangup_does_not_end_a_server_of_its_own(tmp_path: Path) -> None:
    port = free_port()
    with process("node", "--port", str(port), "--dir", str(tmp_path), log=tmp_path / "log") as server:
        wait_until(lambda: "ready: port" in (tmp_path / "log").read_text(), "the server")
        assert raw(port, "SET data there") == ["+OK"]
        os.kill(server.pid, signal.SIGHUP)
        assert raw(port, "GET data") == ["there"]
