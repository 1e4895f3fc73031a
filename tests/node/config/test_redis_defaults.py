"""No default differs from Redis's unnoticed."""

from itertools import count, islice
from pathlib import Path

import pytest
import redis

from client.ports import free_ports
from node.apply_config import watch_eviction
from node.config.compaction_parameters import COMPACTION_PARAMETERS
from node.config.config import Config
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from node.config.redis_defaults import DIFFERENCES, differing_defaults
from tests.cluster.local import process
from tests.support.newer_differences import other_defaults
from tests.support.oracle import Ours, RedisServer
from tests.support.peers import program, version
from tests.support.waiting import wait_until

HARMLESS = {"port", "dir", "maxmemory-samples", "repl-diskless-load", "shutdown-timeout"}
HARMLESS |= {each.name for each in COMPACTION_PARAMETERS}


class Unconfigured(RedisServer):
    def command(self, directory: Path) -> list[str]:
        return [program(), "--port", str(self.port), "--dir", str(directory), "--bind", "127.0.0.1"]


@pytest.mark.oracle
@pytest.mark.usefixtures("redis_server")
def test_every_default_that_differs_is_listed() -> None:
    with Unconfigured() as server, redis.Redis(port=server.port) as client:
        theirs = client.config_get("*")
    ours = Config().shown()
    names = (
        ({each.name for each in EFFECTIVE_PARAMETERS} & theirs.keys()) - HARMLESS - other_defaults(version())
    )
    assert {name: theirs[name] for name in names if theirs[name] != ours[name]} == {
        each.name: each.in_redis for each in DIFFERENCES if each.name != "bind"
    }


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("", "maxmemory-policy bind"),
        ("bind 0.0.0.0", "maxmemory-policy"),
        ("maxmemory-policy allkeys-lru", "bind"),
    ],
)
def test_the_advised_line_ends_its_warning(tmp_path: Path, text: str, named: str) -> None:
    file = tmp_path / "redis.conf"
    file.write_text(text)
    lines = list(differing_defaults(Config.load(file)))
    assert [line.split()[0] for line in lines] == named.split()
    file.write_text("\n".join([text, *(line.rpartition("write: ")[2] for line in lines)]))
    assert not set(lines) & set(differing_defaults(Config.load(file)))


@pytest.mark.slow
def test_the_terminal_and_the_log_both_get_the_warning(tmp_path: Path) -> None:
    terminal, log = tmp_path / "terminal", tmp_path / "log"
    words = ("--port", str(free_ports(1).start), "--dir", str(tmp_path), "--set", f"logfile={log}")
    with process("node", *words, "--set", "maxmemory=1gb", log=terminal):
        wait_until(lambda: log.exists() and "ready" in log.read_text())
    assert [each.read_text().count("write: maxmemory-policy") for each in (terminal, log)] == [1, 1]


@pytest.mark.parametrize("has_file", [False, True])
@pytest.mark.parametrize(
    ("settings", "is_memcached", "values"),
    [
        ([], False, ["volatile-lru", DEFAULT_SAVE_RULES]),
        (["memcached-port=11211"], False, ["volatile-lru", DEFAULT_SAVE_RULES]),
        (["memcached-unixsocket=memcached.sock"], False, ["volatile-lru", DEFAULT_SAVE_RULES]),
        ([], True, ["allkeys-s3fifo", ""]),
        (["maxmemory-policy=noeviction", "save=60 1"], True, ["noeviction", "60 1"]),
    ],
)
def test_only_the_engine_changes_the_defaults_for_memcached(
    settings, is_memcached, values, has_file, tmp_path
):
    if has_file:
        (tmp_path / "dump.rdb").touch()
    config = Config.load(None, [f"dir={tmp_path}", *settings], is_memcached=is_memcached)
    assert [config.text("maxmemory-policy"), config.text("save")] == values


@pytest.mark.parametrize("limit", ["CONFIG SET maxmemory 2mb", "NAMESPACE SET app PREFIX app: MAXMEMORY 2mb"])
def test_a_lock_that_nobody_reads_outlives_most_of_a_full_cache(tmp_path: Path, limit: str) -> None:
    ours, pages = Ours(f"dir={tmp_path}"), count()
    watch_eviction(ours.config, ours.engine)

    def cache(page_count: int) -> None:
        page = b"SET app:%d %b EX 3600\r\nGET app:%d\r\nGET app:%d\r\n"
        ours.feed(b"".join(page % (each, b"v" * 500, each, each) for each in islice(pages, page_count)))

    assert ours.call(*limit.encode().split()) == b"+OK\r\n"
    cache(10_000)
    assert ours.engine.keyspace.evicted > 5_000

    locks = [b"app:lock:%d" % number for number in range(100)]
    assert {ours.call(b"SET", lock, b"mine", b"NX", b"EX", b"3600") for lock in locks} == {b"+OK\r\n"}

    cache(ours.value(b"DBSIZE") // 2)
    assert ours.value(b"EXISTS", *locks) >= 95


@pytest.mark.slow
def test_a_full_node_keeps_its_keys_without_a_ttl_and_names_the_other_policy(tmp_path: Path) -> None:
    port, log = free_ports(1).start, tmp_path / "log"
    words = ("--port", str(port), "--dir", str(tmp_path), "--set", "maxmemory=2mb")
    with process("node", *words, log=log), redis.Redis(port=port) as client:
        wait_until(lambda: "ready" in log.read_text())
        client.rpush("queue", "job")
        for number in range(400):
            client.set(f"page:{number}", bytes(10_000), ex=100)
        assert client.info("stats")["evicted_keys"] > 100

        with pytest.raises(redis.OutOfMemoryError, match="maxmemory-policy allkeys-s3fifo"):
            [client.set(f"row:{number}", bytes(10_000)) for number in range(400)]
        assert client.exists("queue", "row:0") == 2

        client.config_set("maxmemory", 0)
        client.execute_command("NAMESPACE SET rows PREFIX row: MAXMEMORY 3mb")
        with pytest.raises(redis.OutOfMemoryError, match=r"quota.*maxmemory-policy allkeys-s3fifo"):
            [client.set(f"row:{number}", bytes(10_000)) for number in range(2_000)]
