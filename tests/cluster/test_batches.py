"""Transactions with keys of several slots, at the proxy of three shards."""

from __future__ import annotations

import os
import random
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
import redis

from router.proxy.batches import COMMANDS_PER_TURN
from tests.cluster.access import open_socket
from tests.cluster.local import LocalCluster, running_cluster
from tests.support.oracle import RedisServer, Wire, compare
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

KEYS = ("a", "b", "c", "nx", "{a}2", "{b}2", "hash", "{hash}set", "{hash}sorted")
PAGES = [f"page:{number}" for number in range(600)]
FILL = ("FLUSHDB", "HSET hash f 1", "SADD {hash}set m", "ZADD {hash}sorted 1.5 m", "MSET a 1 b 2")
WRITES = (
    "SET K V", "SET K V EXAT 4000000000", "SET K V KEEPTTL", "SET K V EX 0", "SET K V NONSENSE",
    "SETEX K 0 V", "MSET K V K V K V", "MSET a V b", "DEL K K K", "UNLINK K K", "EXPIREAT K 4000000001",
    "PEXPIREAT K 4000000002000", "EXPIRE K -1", "PEXPIRE K V", "PERSIST K",
)  # fmt: skip
READS = (
    "GET K", "MGET K K K K", "EXISTS K K K", "TOUCH K K", "TYPE K", "EXPIRETIME K", "HGETALL K", "SMEMBERS K",
    "ZRANGE K 0 -1 WITHSCORES", "HSCAN K 0", "GEOPOS K none", "SUNION {hash}set {hash}none",
)  # fmt: skip


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with running_cluster(
        tmp_path_factory.mktemp("cluster"),
        replicas=0,
        settings=("router-mode=proxy", "router-split-batches=yes"),
    ) as made:
        made.node(made.router_port).config_set("spread-databases", "0 2")
        yield made


@pytest.fixture
def client(cluster: LocalCluster) -> redis.Redis:
    found = cluster.node(cluster.router_port)
    found.flushall()
    return found


@pytest.fixture
def wire(cluster: LocalCluster, client: redis.Redis) -> Iterator[Wire]:
    with open_socket(cluster.router_port, 30) as link, closing(Wire(link)) as made:
        yield made


def commands(*lines: str) -> list[list[bytes]]:
    return [line.encode().split(b" ") for line in lines]


def set_many(client: redis.Redis, version: int) -> None:
    """As Django does it."""
    batch = client.pipeline().mset(dict.fromkeys(PAGES, version))
    for key in PAGES:
        batch.expire(key, 900)
    assert batch.execute() == [True] * (1 + len(PAGES))


def execute(wire: Wire, *lines: str) -> bytes:
    return wire.pipeline(commands("MULTI", *lines, "EXEC"))[-1]


@needs(SYSTEM)
@pytest.mark.parametrize(("resp", "database"), [(2, 0), (3, 2)])
def test_random_batches_reply_as_one_redis_does(wire: Wire, resp: int, database: int) -> None:
    chance = random.Random(resp)
    choices = {"K": KEYS, "V": ("", "get", "*2\r\n$1\r\n", "-ERR")}

    def filled(line: str) -> str:
        return " ".join(chance.choice(choices.get(word, (word,))) for word in line.split())

    with RedisServer() as server, server.connect() as theirs:
        for side in (wire, theirs):
            side.pipeline(commands(f"HELLO {resp}", f"SELECT {database}"))
        for _ in range(60):
            compare(wire, theirs, commands(*FILL))
            lines: list[str] = []
            for kind in (READS, WRITES, WRITES, READS):
                batch = map(filled, chance.choices(kind, k=chance.randint(1, 12)))
                lines += ["MULTI", *batch, "EXEC", filled("MGET K K")]
            compare(wire, theirs, commands(*lines))
            compare(
                wire, theirs, commands(*(f"{name} {key}" for key in KEYS for name in ("GET", "EXPIRETIME")))
            )


@pytest.mark.parametrize(
    "lines",
    [
        *(
            ("SET a 1", other)
            for other in ("GET b", "INCR b", "LPUSH b 1", "HSET b f 1", "SETNX b 1", "GETDEL b")
        ),
        *(("SET a 1", f"SET b 1 {option}") for option in ("NX", "EX 9 xx", "GET", "IFEQ 1")),
        *(("MSET a 1 b 1", other) for other in ("EXPIRE b 9 GT", "PUBLISH news 1", "DELEX b IFEQ 1")),
        *(("GET a", other) for other in ("DEL b", "EVAL_RO return 1 b", "XREAD BLOCK 0 STREAMS b $")),
        ("MSETEX 2 a 1 b 1 NX",),
    ],
    ids=str,
)
def test_any_other_transaction_is_refused_whole(
    client: redis.Redis, wire: Wire, lines: tuple[str, ...]
) -> None:
    assert execute(wire, *lines).startswith(b"-CROSSSLOT ")
    assert client.dbsize() == 0


def test_a_batch_too_long_for_one_turn_keeps_its_order(client: redis.Redis) -> None:
    batch = client.pipeline()
    for number in range(COMMANDS_PER_TURN + 1):
        batch.set(PAGES[number % 2], number)
    assert batch.execute() == [True] * (COMMANDS_PER_TURN + 1)
    assert client.mget(PAGES[:2]) == [b"%d" % COMMANDS_PER_TURN, b"%d" % (COMMANDS_PER_TURN - 1)]


def test_a_watch_or_a_refused_command_stops_the_whole_batch(client: redis.Redis, wire: Wire) -> None:
    wire.call(b"WATCH", b"a")
    assert execute(wire, "MSET a 1 b 1").startswith(b"-CROSSSLOT ")
    for refused in ("SET {db1}:a 1", "RENAME a b", "SET b"):
        assert execute(wire, "MSET a 1 b 1", refused).startswith(b"-EXECABORT ")
    assert client.dbsize() == 0


def test_info_counts_batches_and_a_setting_refuses_them(client: redis.Redis, wire: Wire) -> None:
    before = client.info("cluster")
    assert execute(wire, "MSETEX 2 a 1 nx get EX 900", "SETEX c 900 1") == b"*2\r\n:1\r\n+OK\r\n"
    assert execute(wire, "GET a", "GET {a}2") == b"*2\r\n$1\r\n1\r\n$-1\r\n"
    client.config_set("router-split-batches", "no")
    try:
        error = execute(wire, "DEL a", "DEL c")
        assert error.startswith(b"-CROSSSLOT ")
        assert b"grapevine database whole 0" in error
        assert b"grapevine config set router-split-batches yes" in error
        assert "router-split-batches" in str(client.info("cluster")["grapevine_crossslot_remedy"])
    finally:
        client.config_set("router-split-batches", "yes")
    for name in ("grapevine_split_batches", "grapevine_crossslot_errors"):
        assert client.info("cluster")[name] == before[name] + 1
    assert client.dbsize() == 3


def test_a_shard_that_refuses_fails_only_its_keys(
    cluster: LocalCluster, client: redis.Redis, wire: Wire
) -> None:
    owner_of_b = cluster.node(cluster.primaries()[0].port)
    owner_of_b.config_set("min-replicas-to-write", 1)
    try:
        wait_until(lambda: wire.call(b"DEL", b"b").startswith(b"-NOREPLICAS"))
        lines = execute(wire, "MSET a 1 b 1", "EXPIRE a 900", "EXPIRE b 900").splitlines()
    finally:
        owner_of_b.config_set("min-replicas-to-write", 0)
    assert [line.split()[0] for line in lines] == [b"*3", b"-NOREPLICAS", b":1", b"-NOREPLICAS"]
    assert client.ttl("a") > 0
    assert not client.exists("b")


def test_no_reader_sees_a_value_without_its_ttl(client: redis.Redis) -> None:
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(lambda: [set_many(client, version) for version in range(5)])
        while not writing.done():
            assert -1 not in client.pipeline().ttl(PAGES[0]).ttl(PAGES[-1]).execute()
        writing.result()
    assert client.mget(PAGES) == [b"4"] * len(PAGES)


@pytest.mark.long
def test_a_batch_outlives_a_frozen_primary(tmp_path: Path) -> None:
    settings = ("router-mode=proxy", "router-split-batches=yes", "router-timeout-ms=30000")
    with running_cluster(tmp_path, settings=settings) as cluster:
        client = cluster.node(cluster.router_port)
        set_many(client, 1)
        pid = cluster.pid(cluster.primaries()[0].port)
        batch = client.pipeline()
        for key in PAGES:
            batch.set(key, 2, ex=900)
        os.kill(pid, signal.SIGSTOP)
        try:
            assert batch.execute() == [True] * len(PAGES)
        finally:
            os.kill(pid, signal.SIGCONT)
        assert client.mget(PAGES) == [b"2"] * len(PAGES)
        assert client.info("cluster")["grapevine_split_batches"] == 2, "the client has sent it again"
