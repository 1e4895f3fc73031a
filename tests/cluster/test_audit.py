"""The audit log and deletion by pattern, on a cluster with TLS, passwords, a proxy and a console."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
import trio

from client.ports import free_ports
from client.tls import trusting
from client.topology import Address
from deploy.local.access.tls_files import ca_file
from deploy.operations import pattern_deletion
from deploy.operations.pattern_deletion import PatternDeletion
from foundation.slots import slot_of
from tests.cluster.access import PASSWORD, logged_in
from tests.cluster.group import running_group
from tests.cluster.local import LocalCluster, grapevine, process, running_cluster
from tests.console.visit import Page
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

USERS = {"ann": "~* +@all", "team": "~user:1* +@all -@dangerous", "viewer": "~* +@all -auditlog -unlink"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    port = free_ports(5)[0]
    settings = (f"http-port={port}", "cluster-databases=2", "router-mode=proxy")
    with running_cluster(
        tmp_path_factory.mktemp("audit"), shards=2, settings=settings, memcached=True
    ) as made:
        made.console = f"http://127.0.0.1:{port + 4}"
        for name, rules in USERS.items():
            proxy(made).execute_command("ACL SETUSER", name, "on", f">{PASSWORD}", *rules.split())
        members = [made.node(each) for each in made.all_ports()]
        wait_until(lambda: all("viewer" in each.acl_users() for each in members), "all know the users")
        yield made


def proxy(cluster: LocalCluster, **options: object) -> redis.Redis:
    return cluster.node(cluster.router_port, protocol=2, **options)


def lines_of(cluster: LocalCluster, client: str) -> list[str]:
    """The lines of all logs that name this address."""
    text = "".join(path.read_text() for path in cluster.directory.glob("*/node.log"))
    assert PASSWORD not in text
    found = (line.partition("grapevine.audit: ")[2] for line in text.splitlines())
    return [line.replace(f" client={client} ", " ") for line in found if f" client={client} " in line]


def console(cluster: LocalCluster, user: str) -> Page:
    page = Page(cluster.console)
    page.ask("login", {"user": user, "password": PASSWORD})
    page.state()
    return page


@pytest.mark.parametrize(
    ("db", "commands", "logged"),
    [
        (0, "FLUSHALL", "FLUSHALL"),
        (5, "FLUSHDB", "FLUSHDB"),
        (5, "MULTI; SET a 1; FLUSHDB; EXEC", "FLUSHDB"),
        (5, "EVAL redis.call('flushdb') 0", "FLUSHDB"),
        (0, "CONFIG SET timeout 0", "CONFIG SET timeout 0"),
        (0, "MULTI; CONFIG SET timeout 0; EXEC", "CONFIG SET timeout 0"),
        (0, "GRAPEVINE CONFIG RESET timeout", "GRAPEVINE CONFIG RESET timeout"),
        (0, f"ACL SETUSER bob >{PASSWORD}", "ACL SETUSER bob (redacted)"),
        (0, "CLUSTER SHAPE; GRAPEVINE CLUSTER SHAPE NONE", "CLUSTER SHAPE NONE"),
        (
            0,
            "NAMESPACE SET jobs PREFIX job:; NAMESPACE DEL jobs",
            "NAMESPACE SET jobs PREFIX job:; NAMESPACE DEL jobs",
        ),
        (1, "AUDITLOG DELETE-BY-PATTERN a*", "AUDITLOG DELETE-BY-PATTERN a*"),
    ],
)
def test_one_line_names_the_client_of_the_proxy(
    cluster: LocalCluster, db: int, commands: str, logged: str
) -> None:
    client = proxy(cluster, username="ann", db=db)
    address = client.client_info()["addr"]
    client.response_callbacks.clear()
    with pytest.raises(redis.ResponseError):
        client.config_set("timeout", "never")
    for command in commands.split(";"):
        client.execute_command(*command.split())
    client.dbsize()  # its reply follows any notice
    assert lines_of(cluster, address) == [
        f"user=ann db={db} result=refused command: CONFIG SET timeout never",
        *(f"user=ann db={db} result=ok command: {each}" for each in logged.split("; ")),
    ]
    assert address.encode() in [entry[2] for entry in client.execute_command("AUDITLOG", "GET", -1)]


def test_a_client_that_calls_itself_a_router_is_logged_with_its_own_address(cluster: LocalCluster) -> None:
    client = cluster.node(cluster.primaries()[0].port, client_name="grapevine-router")
    with pytest.raises(redis.ResponseError):
        client.execute_command("GRAPEVINE", "CONFIG", "SET", "timeout", "never")
    client.flushall()
    assert lines_of(cluster, client.client_info()["addr"]) == [
        "user=default db=0 result=refused command: GRAPEVINE CONFIG SET timeout never",
        "user=default db=0 result=ok command: FLUSHALL",
    ]


def test_flush_all_of_memcached(cluster: LocalCluster) -> None:
    login = f"ann {PASSWORD}"
    plain = socket.create_connection(("127.0.0.1", cluster.memcached_port), 10)
    with trusting(str(ca_file(cluster.directory))).wrap_socket(plain) as client:
        for line in (f"set a 0 0 {len(login)}\r\n{login}", "flush_all 900", "flush_all"):
            client.sendall(f"{line}\r\n".encode())
            assert client.recv(100) in (b"STORED\r\n", b"OK\r\n")
        address = f"127.0.0.1:{client.getsockname()[1]}"
    rows = console(cluster, "ann").ask("audit")["entries"][:2]
    assert [(row["user"], row["client"], row["command"], len(row["lines"])) for row in rows] == [
        ("ann", address, "FLUSHDB", 3),
        ("ann", address, "FLUSH_ALL 900", 3),
    ]


def test_the_console_deletes_and_logs_with_the_rights_of_its_user(cluster: LocalCluster) -> None:
    client, page, viewer = proxy(cluster), console(cluster, "ann"), console(cluster, "viewer")
    page.ask("run", {"line": "flushall", "sure": True})
    client.mset({"old:1": 1, "old:2": 1, "new": 1})
    client.sadd("old:set", 1)
    action = {"name": "deletion", "pattern": "old:*", "type": "string"}
    assert page.ask("act", action)["ask"].endswith("2 keys, such as\n\nold:1\nold:2")
    page.ask("act", action | {"sure": True}, 409)
    for each, state, left in ((viewer, "failed", 4), (page, "done", 2)):
        each.ask("act", action | {"sure": True, "typed": "delete"})
        wait_until(lambda: page.state()["jobs"][0]["state"] != "running", "the job has ended")
        assert (page.state()["jobs"][0]["state"], client.dbsize()) == (state, left)
    rows = [row for row in page.ask("audit")["entries"] if row["user"] == "ann"][:2]
    assert [(row["client"], row["command"]) for row in rows] == [
        ("127.0.0.1", "AUDITLOG DELETE-BY-PATTERN old:* TYPE string"),
        ("127.0.0.1", "FLUSHALL"),
    ]
    viewer.ask("audit", status=403)


def test_the_command_asks_and_obeys_the_users_rules(cluster: LocalCluster) -> None:
    client = proxy(cluster)
    client.flushall()
    client.mset({b"user:1\xff\n": 1, "user:10": 1, "user:2": 1, "other": 1})
    words = ("delete", "--match", "user:*", "--port", str(cluster.router_port), "--user", "team")
    asked = grapevine(*words)
    assert asked.stdout.endswith('3 keys match in database 0, such as\n  user:10\n  "user:1\\xff\\x0a"\n')
    assert "To delete, add --yes" in asked.stderr
    assert (asked.returncode, client.dbsize()) == (1, 4)
    done = grapevine(*words, "--yes")
    assert "deleted 2 keys, and left 1 that this user may not delete" in done.stderr
    assert (done.returncode, sorted(client.keys())) == (1, [b"other", b"user:2"])
    assert client.execute_command("AUDITLOG", "GET")[0][1::4] == [
        b"team",
        b"AUDITLOG DELETE-BY-PATTERN user:*",
    ]


def delete(
    cluster: LocalCluster, db: int = 0, *events: tuple[float, Callable[[], object]], port: int = 0
) -> None:
    """Deletes all keys. Each event happens as soon as its part of the work is done."""
    waiting = list(events)

    def progress(_text: str, part: float) -> None:
        if waiting and part >= waiting[0][0]:
            waiting.pop(0)[1]()

    with logged_in(cluster.port):
        trio.run(PatternDeletion(b"*", db, progress).delete, Address("127.0.0.1", port or cluster.port))
    assert not waiting


@pytest.mark.parametrize("db", [0, 1, 5])
@pytest.mark.parametrize("proxied", [False, True])
def test_other_databases_keep_their_keys(cluster: LocalCluster, db: int, proxied: bool) -> None:
    clients = {number: proxy(cluster, db=number) for number in (0, 1, 5, 6)}
    for client in clients.values():
        client.mset({"a": 1, "b": 1})
    delete(cluster, db, port=cluster.router_port if proxied else 0)
    assert [each.exists("a", "b") for each in clients.values()] == [2 * (number != db) for number in clients]


def test_a_group_and_its_proxy_have_different_databases_of_one_number(tmp_path: Path) -> None:
    with running_group(tmp_path, "--router-mode", "proxy", replicas=0) as group, ExitStack() as stack:
        places = [(group.router, 0), (group.router, 5), (group.primary, 5)]
        clients = [stack.enter_context(group.client(port, db=db)) for port, db in places]
        for port, db in places:
            for client in clients:
                client.set("a", 1)
            trio.run(PatternDeletion(b"*", db, lambda *_: None).delete, Address("127.0.0.1", port))
            assert [each.exists("a") for each in clients] == [place != (port, db) for place in places]


@pytest.fixture
def filled(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> redis.Redis:
    monkeypatch.setattr(pattern_deletion, "STEP_KEYS", 20)
    client = proxy(cluster)
    client.flushall()
    client.mset({f"key:{number}": 1 for number in range(2_000)})
    return client


def late_key_and_ends(cluster: LocalCluster) -> tuple[str, redis.Redis, redis.Redis]:
    """A key that the first shard's sweep reaches last and the second's first, and both primaries."""
    first, second = (cluster.node(each.port) for each in cluster.primaries())
    return max(first.keys(), key=slot_of).decode(), first, second


def move_slot(key: str, source: redis.Redis, target: redis.Redis) -> None:
    slot, target_id = slot_of(key.encode()), target.execute_command("CLUSTER", "MYID")
    source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
    wait_until(lambda: target.keys(key) and not source.keys(key), "the slot has moved")


@pytest.mark.parametrize("returns", [False, True])
@pytest.mark.long
def test_no_key_survives_in_a_slot_that_moves_behind_the_cursor(
    cluster: LocalCluster, filled: redis.Redis, returns: bool
) -> None:
    key, first, second = late_key_and_ends(cluster)
    back = [(1.0, lambda: move_slot(key, second, first))] * returns
    delete(cluster, 0, (0.3, lambda: move_slot(key, first, second)), *back)
    assert filled.dbsize() == 0


@pytest.mark.long
def test_no_key_survives_in_a_slot_that_moves_key_by_key(cluster: LocalCluster, filled: redis.Redis) -> None:
    key, first, second = late_key_and_ends(cluster)
    slot, port = slot_of(key.encode()), cluster.primaries()[1].port
    second.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", first.execute_command("CLUSTER", "MYID"))
    first.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", second.execute_command("CLUSTER", "MYID"))
    delete(cluster, 0, (0.3, lambda: first.migrate("127.0.0.1", port, key, 0, 5_000, auth=PASSWORD)))
    assert filled.dbsize() == 0
    for each in (first, second):
        each.execute_command("CLUSTER", "SETSLOT", slot, "STABLE")


@pytest.mark.long
def test_no_key_survives_a_failover(cluster: LocalCluster, filled: redis.Redis) -> None:
    replica = cluster.node(min(set(cluster.ports) - {each.port for each in cluster.primaries()}))

    def promote() -> None:
        replica.execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: replica.info("replication")["role"] == "master", "the replica leads")

    delete(cluster, 0, (0.3, promote))
    assert filled.dbsize() == 0


@pytest.mark.long
@pytest.mark.usefixtures("filled")
@pytest.mark.parametrize("db", [0, 1])
def test_no_key_survives_a_killed_primary(cluster: LocalCluster, db: int) -> None:
    client, pid = proxy(cluster, db=db), cluster.pid(cluster.primaries()[0].port)
    client.mset({f"key:{number}": 1 for number in range(2_000)})
    port = cluster.router_port if db else 0  # the sweep then goes through the proxy
    delete(cluster, db, (0.3, lambda: os.kill(pid, signal.SIGKILL)), port=port)
    cluster.whole()
    assert client.dbsize() == 0


@pytest.mark.long
def test_a_stand_alone_node(tmp_path: Path) -> None:
    port, log = free_ports(1)[0], tmp_path / "log"
    with (
        process("node", "--port", str(port), "--dir", str(tmp_path), log=log),
        redis.Redis(port=port, db=3) as client,
    ):
        wait_until(lambda: "ready" in log.read_text(), "the node is ready")
        client.config_set("loglevel", "warning")
        client.mset({b"\xffa": 1, "a": 1})
        done = grapevine("delete", "--match", r"\xff*", "--yes", "-u", f"redis://127.0.0.1:{port}/3")
        assert (done.returncode, client.keys()) == (0, [b"a"]), done.stderr
        client.config_set("loglevel", "nothing")
        client.flushall()
    assert "FLUSHALL" not in log.read_text()
    assert "db=3 result=ok command: AUDITLOG DELETE-BY-PATTERN" in log.read_text()
    assert "command: CONFIG SET loglevel nothing" in log.read_text()
