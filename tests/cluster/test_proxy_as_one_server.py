"""A proxy whose clients start in a prefix database, before two shards with passwords and TLS."""

from __future__ import annotations

import json
import os
import signal
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import redis

from tests.cluster.access import open_socket
from tests.cluster.local import LocalCluster, grapevine, running_cluster
from tests.support.oracle import Wire
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

SETTINGS = ("router-mode=proxy", "cluster-databases=2", "appendonly=no")
OK, NOPERM = b"+OK\r\n", b"-NOPERM No permissions to access database\r\n"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=2, replicas=0, settings=SETTINGS) as made:
        yield made


@pytest.fixture
def cluster(running: LocalCluster) -> LocalCluster:
    running.node(running.router_port).flushall()
    return running


@contextmanager
def talking(port: int):
    with open_socket(port) as link, closing(Wire(link)) as wire:
        yield lambda line: wire.call(*line.encode().split())


def add_user(cluster: LocalCluster, name: str, rules: str) -> None:
    cluster.node(cluster.router_port).execute_command("ACL", "SETUSER", name, "on", ">x", *rules.split())
    wait_until(lambda: all(name in cluster.node(port).acl_users() for port in cluster.ports), "the user")


def test_a_whole_database_has_its_own_indexes(cluster: LocalCluster) -> None:
    with talking(cluster.router_port) as say:
        assert [say("SELECT 2"), say("FT.CREATE i SCHEMA t TAG"), say("HSET a t x")] == [OK, OK, b":1\r\n"]
        assert say("FT.SEARCH i * NOCONTENT") == b"*2\r\n:1\r\n$1\r\na\r\n"
        assert [say("SELECT 0"), say("FT._LIST")] == [OK, b"*0\r\n"]


def test_info_adds_up_the_primaries(cluster: LocalCluster) -> None:
    add_user(cluster, "monitor", "resetdbs +info +config|get")
    with talking(cluster.router_port) as say:
        assert say("SELECT 2") == OK
        for line in ("MSET a 1 b 1 c 1", "EXPIRE a 100", "SELECT 0", "MSET a 1 b 1", "SELECT 1", "SET a 1"):
            assert say(line) in (OK, b":1\r\n")
    for protocol in (2, 3):
        monitor = cluster.node(cluster.router_port, username="monitor", password="x", protocol=protocol)

        def keyspace(monitor: redis.Redis = monitor) -> dict[str, tuple[int, int]]:
            return {name: (each["keys"], each["expires"]) for name, each in monitor.info("keyspace").items()}

        wait_until(lambda: keyspace() == {"db0": (2, 0), "db1": (1, 0), "db2": (3, 1)}, "all keys in INFO")
        assert monitor.config_get("maxmemory")
    assert "db0" not in monitor.info("local")
    with open_socket(cluster.router_port) as link:  # like `echo INFO | nc`
        link.sendall(b"INFO keyspace\r\n")
        with socket.socket(fileno=os.dup(link.fileno())) as below_tls:
            below_tls.shutdown(socket.SHUT_WR)
        assert b"db2:keys=3" in link.recv(4096)


def test_info_does_not_wait_for_a_frozen_primary(cluster: LocalCluster) -> None:
    client = cluster.node(cluster.router_port, db=2, socket_timeout=2)
    client.mset({"a": 1, "b": 1})
    wait_until(lambda: client.info().get("db2", {}).get("keys") == 2, "the keys in INFO")
    pid = cluster.pid(cluster.ports[0])
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_until(lambda: client.info()["grapevine_silent_primaries"] == 1, "a silent primary")
        assert client.info()["db2"]["keys"] == 2
    finally:
        os.kill(pid, signal.SIGCONT)
    cluster.whole()


def test_users_keep_to_their_databases(cluster: LocalCluster) -> None:
    for number in range(3):
        add_user(cluster, f"in{number}", f"~* +@all db={number}")
    with talking(cluster.router_port) as say:
        for number in (2, 1, 0):
            assert [say("RESET"), say(f"AUTH in{number} x")] == [b"+RESET\r\n", OK]
            assert say("DBSIZE") == (b":0\r\n" if number == 0 else NOPERM)
            assert say("GET a") == (b"$-1\r\n" if number == 0 else NOPERM)
            assert [say(f"SELECT {each}") == OK for each in range(4)] == [each == number for each in range(4)]
            assert [say(f"SET a {number}"), say("FLUSHALL"), say("MOVE a 3")[:1]] == [OK, NOPERM, b"-"]
            assert [say(line) for line in ("MULTI", "GET a", "EXEC")][-1] == b"*1\r\n$1\r\n%d\r\n" % number
        for line in ("GET {db2}:a", "MGET b {db2}:a", "ZUNION 1 {db2}:a", "COPY a {a}b DB 1"):
            assert say(line) == NOPERM, line
        assert b"insufficient ACL" in say("SORT x{db2} GET {db2}:*")
        assert say("FT.CREATE all SCHEMA a TAG").startswith(b"-NOPERM")
        assert say("FLUSHDB") == OK
    for port in cluster.ports:
        with talking(port) as say:
            assert say("AUTH in0 x") == OK
            assert say("FLUSHDB") == OK
            assert [say("AUTH in2 x"), say("CLIENT PREFIX {db2}:")] == [OK, OK]
            assert say("CLUSTER GETKEYSINSLOT 0 1") == NOPERM
    assert cluster.node(cluster.router_port, db=2).get("a") == b"2"


def test_a_transaction_does_not_take_one_shard_for_the_database(cluster: LocalCluster) -> None:
    with talking(cluster.router_port) as say:
        assert [say("SELECT 2"), say("SET a 1")] == [OK, OK]
        assert [say(line) for line in ("MULTI", "DBSIZE", "EXEC")][-1] == b"*1\r\n:1\r\n"
        for number in (0, 1):
            assert say(f"SELECT {number}") == OK
            for line in ("DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "FLUSHDB", "FLUSHALL"):
                assert [say(each)[:6] for each in ("MULTI", line, "EXEC")] == [OK, b"-ERR '", b"-EXECA"], line
        assert [say("SELECT 2"), say("GET a")] == [OK, b"$1\r\n1\r\n"]


def test_status_reports_crossslot_errors_with_the_remedy(cluster: LocalCluster) -> None:
    with talking(cluster.router_port) as say:
        assert say("SELECT 0") == OK
        assert say("EVAL return(redis.call('get','b')) 1 a").startswith(b"-ERR Script attempted")
        assert say("BLPOP a b 1").startswith(b"-CROSSSLOT")
        assert [say(line) for line in ("MULTI", "GET a", "DEL b", "EXEC")][-1].startswith(b"-CROSSSLOT")
        assert say("RENAME a b").startswith(b"-CROSSSLOT")
    shown = grapevine("status", "--json", "--port", str(cluster.router_port))
    assert shown.returncode == 0
    (warning,) = json.loads(shown.stdout)["warnings"]
    assert "4 requests with CROSSSLOT, last RENAME" in warning
    assert "grapevine database whole 0" in warning


def test_with_one_shard_a_transaction_may_flush_and_spares_other_databases(tmp_path: Path) -> None:
    shape = {"shards": 1, "replicas": 0, "settings": ("router-mode=proxy", "appendonly=no")}
    with running_cluster(tmp_path, **shape) as small, talking(small.router_port) as say:
        flush = ("MULTI", "FLUSHDB", "SET b 1", "EXEC")
        assert [say(line) for line in ("SET a 1", *flush)][-1] == b"*2\r\n+OK\r\n+OK\r\n"
        assert say("KEYS *") == b"*1\r\n$1\r\nb\r\n"
        assert [say(line) for line in ("SELECT 1", "SET c 1", "SELECT 0", *flush)][-1] == b"*2\r\n" + OK * 2
        assert say("DBSIZE") == b":1\r\n"
        assert say("EVAL return(redis.call('FLUSHDB')) 0") == OK
        assert [say(line) for line in ("GET b", "SELECT 1", "GET c")] == [b"$-1\r\n", OK, b"$1\r\n1\r\n"]
