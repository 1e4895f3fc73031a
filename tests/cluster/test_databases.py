"""cluster-databases, zones, and the CLUSTER commands of Redis 8 and Valkey 9, between real processes."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from client.ports import free_ports
from foundation.slots import SLOT_COUNT, slot_of
from node.commands.cluster_scan import tag_of
from tests.cluster.access import PASSWORD
from tests.cluster.asking import ask, last, until
from tests.cluster.local import grapevine, process, running_cluster
from tests.support.oracle import NodeServer, RedisServer
from tests.support.peers import needs, program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

SLOT = slot_of(b"b")  # of the first shard
FILL = "SET b 0|SELECT 1|SET b 1|SELECT 2|SET b 2"
READ, VALUES = "READONLY|GET b|SELECT 1|GET b|SELECT 2|GET b", ["OK", "0", "OK", "1", "OK", "2"]


def fields(row):
    return dict(zip(row[::2], row[1::2], strict=True))


def pull(port):
    """Imports SLOT; the final status."""
    name = wait_until(
        lambda: " " not in (id_ := last(port, f"CLUSTER MIGRATION IMPORT {SLOT} {SLOT}")) and id_
    )

    def status():
        return fields(last(port, f"CLUSTER MIGRATION STATUS ID {name}")[0])

    wait_until(lambda: status()["state"] == "completed", "the import", describe=status)
    return status()


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    settings = ("cluster-databases=3", "router-mode=proxy")
    with running_cluster(
        tmp_path_factory.mktemp("dbs"), shards=2, settings=settings, zones=("a", "b")
    ) as made:
        yield made


@pytest.fixture
def ports(running):
    """Of the router and both primaries of an empty cluster."""
    primaries = [each.port for each in running.primaries()]
    assert last(running.router_port, "FLUSHALL") == "OK"
    return running.router_port, *primaries


def replica_of(port):
    return int(last(port, "ROLE")[2][0][1])


def test_the_proxy_offers_the_nodes_databases_and_prefix_databases_beyond(ports):
    router, first, second = ports
    assert ask(router, "SELECT 1|MSET a 1 b 2|DBSIZE|MOVE a 2|SELECT 0|DBSIZE")[2:] == [2, 1, "OK", 0]
    assert (last(first, "SELECT 1|GET b"), last(second, "SELECT 2|GET a")) == ("2", "1")
    assert last(router, "SELECT 3|SET a 3|RENAME a b|MOVE b 1").endswith("out of a whole database")
    assert last(router, "SELECT 3|GET b") == "3"
    assert last(router, "FLUSHDB|SELECT 1|FLUSHDB|DBSIZE") == 0
    assert ask(router, "SELECT 2|KEYS *|SELECT 3|KEYS *")[1::2] == [["a"], ["b"]]


def test_a_transaction_cannot_change_the_database_of_other_proxy_clients(ports):
    router = ports[0]
    ask(router, FILL)
    assert last(router, "MULTI|SELECT 1|SET b x|EXEC").startswith("EXECABORT SELECT")
    assert last(router, "WATCH b|SELECT 1|MULTI|SET b x|EXEC").startswith("ERR SELECT between")
    assert last(router, "EVAL redis.call('select',1)return(redis.call('get','b')) 1 b") == "1"
    assert ask(router, READ) == VALUES


def test_all_databases_survive_a_migration_and_a_failover(ports):
    router, first, second = ports
    ask(router, FILL)
    successor = replica_of(second)
    assert "not allowed on replica" in last(successor, "CLUSTER MIGRATION IMPORT 0 0")
    assert "different source nodes" in last(second, "CLUSTER MIGRATION IMPORT 0 16383")
    assert pull(second)["source"] == last(first, "CLUSTER MYID")
    for port in (first, replica_of(first)):
        until(port, "DBSIZE|SELECT 2|DBSIZE", [0, "OK", 0])
    assert last(successor, "CLUSTER FAILOVER") == "OK"
    until(successor, "GET b", ["0"])
    assert ask(successor, READ) == ask(router, READ) == VALUES
    pull(first)
    until(replica_of(first), READ, VALUES)


def test_a_slot_moves_key_by_key_only_with_all_its_databases(running, ports):
    _, first, second = ports
    source, target = (last(port, "CLUSTER MYID") for port in (first, second))
    ask(first, "SELECT 2|SET b 2")
    until(second, f"CLUSTER SETSLOT {SLOT} IMPORTING {source} TIMEOUT 9000", ["OK"])
    assert last(first, f"CLUSTER SETSLOT {SLOT} MIGRATING {target} TIMEOUT 9000") == "OK"
    assert last(first, "GET b").startswith("ASK")
    assert last(first, "MULTI|SELECT 2|GET b|EXEC") == ["OK", "2"]
    assert last(first, "SELECT 2|CLUSTERSCAN 0-{b}-0")[1] == ["b"]
    for line in ("MOVE b 1", "COPY b b DB 1"):
        assert last(first, f"SELECT 2|{line}").startswith("TRYAGAIN")
    assign = f"CLUSTER SETSLOT {SLOT} NODE {target}"
    assert "still hold keys" in last(first, assign)
    ask(second, assign)
    wait_until(lambda: f"slot {SLOT} stays" in running.logs(), "the target refuses too")
    migrate = f"MIGRATE 127.0.0.1 {second} b 2 9000 AUTH {PASSWORD}"
    assert last(first, f"SELECT 2|{migrate}|GET b").startswith("ASK")
    assert last(first, "MULTI|SELECT 2|GET b|EXEC").startswith("ASK")
    assert last(second, assign) == last(first, assign) == "OK"
    until(second, "SELECT 2|GET b", ["2"])
    pull(first)


def test_flushslot_reaches_all_databases_and_the_replica(ports):
    router, first, _ = ports
    replica = replica_of(first)
    assert last(router, f"{FILL}|SET c 1|CLUSTER FLUSHSLOT {SLOT}") == "OK"
    until(replica, "DBSIZE|SELECT 1|DBSIZE|SELECT 2|KEYS *", [0, "OK", 0, "OK", ["c"]])
    assert last(replica, f"READONLY|GET b|CLUSTER FLUSHSLOT {SLOT}").startswith("READONLY")


def test_clusterscan_misses_no_key_when_its_slot_migrates(ports):
    router, first, second = ports
    keys = {f"{tag}{number}" for tag in ("", "{b}") for number in range(200)}
    ask(router, "SET other 1|SELECT 1|MSET " + " ".join(f"{key} 1" for key in keys))
    cursor, found, moved = None, set(), None
    while cursor != "0":
        cursor, names = last(router, f"SELECT 1|CLUSTERSCAN {cursor or 0} COUNT 20")
        found.update(names)
        if not moved and sum("{" in name for name in found) > 60:
            assert last(second, f"CLUSTERSCAN {cursor}").startswith(f"MOVED {SLOT} ")
            moved = pull(second)
    assert found == keys
    pull(first)


def test_every_slot_has_a_cursor():
    assert all(slot_of(tag_of(slot)) == slot for slot in range(SLOT_COUNT))


def test_clients_find_the_same_zone_in_every_reply(running):
    def announced():
        shards, slots = ask(running.router_port, "CLUSTER SHARDS|CLUSTER SLOTS")
        nodes = [fields(node) for shard in shards for node in fields(shard)["nodes"]]
        return {(node["tls-port"], node["availability-zone"]) for node in nodes} | {
            (node[1], fields(node[3])["availability-zone"]) for row in slots for node in row[2:]
        }

    assert "at most 255" in last(running.port, "CONFIG SET availability-zone " + "c" * 256)
    assert last(running.port, "CONFIG SET availability-zone c") == "OK"
    zones = {port: last(port, "CONFIG GET zone")[1] for port in running.ports}
    assert set(zones.values()) == {"a", "b", "c"}
    wait_until(lambda: announced() == set(zones.items()), "gossip spreads the zone")
    for port, zone in zones.items():
        assert fields(last(port, "HELLO"))["availability_zone"] == zone
        assert f"\navailability_zone:{zone}\r" in last(port, "INFO server")


def test_a_backup_restores_every_database(ports, tmp_path):
    router, first, _ = ports
    ask(router, FILL)
    assert grapevine("backup", "--port", str(first), "--to", str(tmp_path / "saved")).returncode == 0
    ask(router, "FLUSHALL")
    restored = grapevine("restore", "--port", str(first), "--from", str(tmp_path / "saved"))
    assert restored.returncode == 0, restored.stderr
    assert ask(router, READ) == VALUES


@pytest.mark.long
def test_members_with_different_numbers_lose_no_key(tmp_path):
    first, second = free_ports(2)

    def start(stack, port, databases):
        stack.close()
        (tmp_path / str(port)).mkdir(exist_ok=True)
        words = ["node", "--cluster", "--port", str(port), "--dir", str(tmp_path / str(port))]
        words += ["--set", f"cluster-databases={databases}", "--set", "appendonly=yes"]
        words += ["--join", f"127.0.0.1:{first}"] * (port != first)
        return stack.enter_context(process(*words, log=tmp_path / "log"))

    def logged(text):
        wait_until(
            lambda: text in (tmp_path / "log").read_text(), text, describe=(tmp_path / "log").read_text
        )

    with ExitStack() as one, ExitStack() as two:
        start(one, first, 1)
        until(first, "CLUSTER ADDSLOTSRANGE 0 16383|SET b 0", ["OK"])
        start(two, second, 1)
        until(second, "GET b", [f"MOVED {SLOT} 127.0.0.1:{first}"])
        pull(second)
        pull(first)  # the log has hidden databases 1 and 2 from here on
        start(one, first, 3)
        until(first, READ, ["0", "OK", None, "OK", None])
        assert "make them equal" in last(second, "CLUSTER MIGRATION IMPORT 0 0")

        follow = f"CLUSTER REPLICATE {last(first, 'CLUSTER MYID')}"
        until(second, follow, ["OK"])
        until(second, "READONLY|GET b", ["0"])
        assert all("out of range" in reply for reply in ask(first, "SELECT 1|MOVE b 1|COPY b b DB 2"))
        assert ask(second, "CLUSTER REPLICATE NO ONE|DBSIZE") == ["OK", 0]
        until(first, FILL, ["OK"] * 5)
        assert last(second, follow) == "OK"
        logged("database 1 holds keys")
        start(two, second, 4)
        until(second, READ, VALUES)

        two.close()
        assert start(one, first, 2).wait(30) == 1
        logged("cannot load")
        start(one, first, 4)
        start(two, second, 4)
        until(first, READ, VALUES)


AS_VALKEY = (
    f"{FILL}|SELECT 3|SELECT -1|RPUSH c 1|SET a 1|MOVE a 1|MOVE b 1|MOVE b 3|MOVE b 2|COPY b {{b}}x DB 0"
    "|COPY b b DB 3|COPY b c DB 1|SWAPDB 0 1|DBSIZE|CLUSTER COUNTKEYSINSLOT 3300"
    "|CLUSTER GETKEYSINSLOT 3300 9",
    *(
        f"SELECT 2|CLUSTERSCAN {words}"
        for words in (
            *("0 MATCH {b}* SLOT 1", "0 SLOT 1 SLOT 1", "0 SLOT 16384", "0 COUNT 0", "0 COUNT x", "0 TYPE x"),
            *("0 x", "0 COUNT", "0 NOVALUES", "1", "0-{b}-x", "0-{b}-0", "zz-{b}-77", "0-{b}-0 SLOT 3300"),
            *("0-{b}-0 SLOT 3", "0-{c}-0 MATCH {b}*", "0-{b}-0 MATCH b", "0-{b}-0 TYPE list"),
        )
    ),
    *(f"CLUSTER FLUSHSLOT {words}|DBSIZE" for words in ("x", "16384", "1 x", "1 SYNC x", "3300 ASYNC")),
    *(f"CLUSTER SETSLOT 1 STABLE TIMEOUT {word}" for word in ("", "x", "-1", "10")),
    "CLUSTER REPLICATE NO ONE|CLUSTER REPLICATE a b|SELECT 1|KEYS *|FLUSHDB|SELECT 2|DBSIZE",
    "FLUSHALL|SELECT 2|DBSIZE",
)
AS_REDIS = tuple(
    f"CLUSTER MIGRATION {words}"
    for words in (
        *(
            "STATUS",
            "STATUS ALL",
            "STATUS ID x",
            "STATUS ID",
            "STATUS x",
            "STATUS ALL x",
            "CANCEL ALL",
            "x y",
        ),
        *("CANCEL ID x", "IMPORT 1", "IMPORT 1 2", "IMPORT 2 1", "IMPORT 1 16384", "IMPORT 1 5 3 8"),
    )
)


@pytest.mark.oracle
@pytest.mark.parametrize(
    ("peer", "options", "script"),
    [
        pytest.param("valkey-9", ("--cluster-databases", "3"), AS_VALKEY, marks=needs("valkey-9")),
        pytest.param("redis-8", (), AS_REDIS, marks=needs("redis-8")),
    ],
)
def test_replies_equal_the_peers(peer, options, script):
    class Peer(RedisServer):
        def command(self, directory):
            return [program(peer), *super().command(directory)[1:], "--cluster-enabled", "yes"]

    with Peer(*options) as theirs, NodeServer("--cluster", "--set", "cluster-databases=3") as ours:
        for server in (theirs, ours):
            until(server.port, "CLUSTER ADDSLOTSRANGE 0 16383|DEL b", [0])
        assert {lines: ask(ours.port, lines) for lines in script} == {
            lines: ask(theirs.port, lines) for lines in script
        }
