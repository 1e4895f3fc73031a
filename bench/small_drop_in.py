"""The memory of a small drop-in, for `grapevine bench memory_limit drop-in`."""

import os
import random
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from itertools import count
from pathlib import Path
from typing import Final

from bench.harness.cgroups import entering, kill_count, memory_cgroup
from bench.harness.client import Client
from chaos.launching import ServerFailed, grapevine, launched
from client.ports import free_ports
from client.resp import encode_command
from deploy.local.record import ClusterRecord
from deploy.local.spawn import grapevine_argv

MB: Final = 1 << 20
VALUE_BYTES: Final = 200
BATCH: Final = 500
REFUSED_BATCHES: Final = 5  # in a row. The ceiling may rise again after the first
PORTS: Final = 8


def drop_in(
    directory: Path, ports: range, options: Sequence[str], group: Path | None = None
) -> AbstractContextManager[ClusterRecord]:
    """A new drop-in for clients at the first of `ports`, optionally in a cgroup. Raises ServerFailed."""

    def run(words: Sequence[str]) -> None:
        if group is None or words[0] != "up":
            grapevine(words)
            return

        argv = [*entering(group), *grapevine_argv(words)]
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if done.returncode:
            raise ServerFailed(done.stderr.strip() or f"grapevine up ended with status {done.returncode}")

    # An empty directory as Redis's, so that no dump.rdb of the current one is taken over.
    (home := directory / "redis").mkdir(parents=True, exist_ok=True)
    (conf := home / "redis.conf").write_text(f'dir "{home}"\nport {ports[0]}\n')
    words = ["--drop-in", "--config", str(conf), "--port", str(ports[1]), *options]
    return launched(directory / "cluster", words, run)


def family(pid: int) -> Iterator[int]:
    """The process and all its descendants."""
    yield pid
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        for child in children.read_text().split():
            yield from family(int(child))


def proportional_bytes(record: ClusterRecord, field: str = "Pss") -> int:
    """The sum of a field of smaps_rollup, over the launcher and all that it has started."""
    assert record.launcher is not None
    texts = [Path(f"/proc/{pid}/smaps_rollup").read_text().split() for pid in family(record.launcher.pid)]
    return sum(int(words[words.index(f"{field}:") + 1]) << 10 for words in texts)


def empty_bytes(directory: Path, field: str = "Pss") -> int:
    """`proportional_bytes` of a drop-in with a replica, after its first write."""
    ports = free_ports(PORTS)
    with drop_in(directory, ports, ["--replicas", "1"]) as record, Client(ports[0]) as client:
        client.ask([encode_command("SET", "first", "1"), encode_command("WAIT", 1, 10_000)])
        return proportional_bytes(record, field)


def _fill(client: Client) -> None:
    """Writes until the drop-in refuses or evicts."""
    refused_count = 0
    for first in count(0, BATCH):
        keys = range(first, first + BATCH)
        replies = client.lines([encode_command("SET", key, random.randbytes(VALUE_BYTES)) for key in keys])
        refused_count = refused_count + 1 if replies[-1].startswith(b"-") else 0
        if refused_count == REFUSED_BATCHES or int(client.info("stats")["evicted_keys"]):
            return
        if refused_count:
            time.sleep(0.1)


def routine(parent: Path, directory: Path, limit_bytes: int, *settings: str) -> dict[str, object]:
    """Fills a drop-in without a replica in a cgroup, saves, kills its node, and stops and starts it.

    Raises:
        ServerFailed, OSError: it did not start, or has broken a connection.
    """
    ports = free_ports(PORTS)
    options = ["--replicas", "0", *(f"--set={each}" for each in settings)]
    with memory_cgroup(parent, limit_bytes) as group:
        with drop_in(directory, ports, options, group) as record, Client(ports[0]) as client:
            _fill(client)
            figures: dict[str, object] = {
                "data, MB": int(client.info("memory")["used_memory"]) // MB,
                "keys": client.integer(b"DBSIZE"),
            }

            client.ask([encode_command("SAVE")])
            os.kill(next(each.key.pid for each in record.started if each.kind == "node"), signal.SIGKILL)
            figures["keys after a crash"] = client.integer(b"DBSIZE")

        with drop_in(directory, ports, options, group), Client(ports[0]) as client:
            figures["keys after a restart"] = client.integer(b"DBSIZE")
        return figures | {"killed by the kernel": kill_count(group)}
