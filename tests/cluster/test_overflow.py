"""A process at maxclients refuses applications, and admits members and administrators."""

from __future__ import annotations

import json
import socket
import time
from contextlib import ExitStack, suppress

import pytest
import redis

from client.resp import encode_command
from node.network.overflow import IDLE_MS, PLACES_MAX
from tests.cluster.local import grapevine, running_cluster
from tests.support.waiting import wait_until

FULL = b"-ERR max number of clients reached\r\n"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("full"), shards=1, replicas=0, secured=False) as made:
        yield made


class Door:
    """One port of a process whose only place is taken."""

    def __init__(self, cluster, port, stack):
        self.port, self._stack = port, stack
        self.inside = cluster.node(cluster.port if port == cluster.port else cluster.router_port)

    def set(self, name, value):
        self.inside.execute_command("GRAPEVINE", "CONFIG", "LOCAL", name, value)

    def connect(self, source="127.0.0.1"):
        made = socket.create_connection(("127.0.0.1", self.port), 30, (source, 0))
        return self._stack.enter_context(self._stack.enter_context(made).makefile("rwb"))


def ask(connection, request):
    """Returns the first line of the reply."""
    connection.write(encode_command(*request.split()))
    connection.flush()
    return connection.readline()


@pytest.fixture(params=["port", "router_port", "proxy_port"])
def door(cluster, request):
    with ExitStack() as stack:
        made = Door(cluster, getattr(cluster, request.param), stack)
        made.set("maxclients", 1)
        yield made
        made.set("maxclients", 10000)
        made.set("priority-subnets", "")


def test_an_application_is_refused_at_its_first_request_for_data(door, cluster):
    requests = ["PING"]
    if door.port != cluster.router_port:  # which holds no data
        requests += ["SET k v", "GET k", "MULTI", "SUBSCRIBE c", "EVAL return 0", "BLPOP jobs 0", "FLUSHALL"]
    before = door.inside.info("stats")["rejected_connections"]
    for request in requests:
        connection = door.connect()
        assert ask(connection, "CLIENT SETNAME shop") == b"+OK\r\n"
        assert ask(connection, request) == FULL, request
        assert connection.read() == b""
    assert door.inside.info("stats")["rejected_connections"] >= before + len(requests)


def test_an_administrator_gets_in_and_becomes_ordinary_once_there_is_room(door):
    administrator, application = door.connect(), door.connect()
    assert ask(application, "CLIENT SETNAME shop") == b"+OK\r\n"
    assert ask(administrator, "CLIENT KILL ADDR 127.0.0.9:9") == b":0\r\n"
    assert ask(administrator, "PING") == b"+PONG\r\n"
    door.set("maxclients", 1000)
    assert ask(application, "PING") == b"+PONG\r\n"


def test_priority_subnets_get_the_reserved_places(door):
    door.set("priority-subnets", "127.0.0.2, 10.0.0.0/8")
    door.set("maxclients-reserved", 999)
    door.set("maxclients", 1000)
    assert ask(door.connect(), "PING") == FULL
    assert ask(door.connect("127.0.0.2"), "PING") == b"+PONG\r\n"
    assert door.inside.info("clients")["connected_priority_clients"] == 1
    door.set("maxclients", 1)
    assert ask(door.connect("127.0.0.2"), "PING") == FULL
    assert door.inside.info("stats")["rejected_priority_connections"] > 0
    door.set("maxclients", 1000)
    door.set("priority-subnets", "")
    assert ask(door.connect(), "PING") == b"+PONG\r\n"
    assert door.inside.info("clients")["connected_priority_clients"] == 0


@pytest.mark.parametrize("door", ["port"], indirect=True)
@pytest.mark.parametrize("greeting", ["CLIENT SETNAME leak", "CONFIG GET nothing", "REPLCONF capa eof"])
def test_a_leak_of_connections_stays_bounded_and_leaves_the_door_open(door, greeting):
    before = door.inside.info("clients")["connected_clients"]
    for _ in range(PLACES_MAX + 50):
        with suppress(ConnectionResetError):
            ask(door.connect(), greeting)
    assert door.inside.info("clients")["connected_clients"] <= before + PLACES_MAX

    def gets_in():
        with suppress(ConnectionResetError):
            return ask(door.connect(), "CLIENT KILL ADDR 127.0.0.9:9") == b":0\r\n"

    wait_until(gets_in, "an idle connection has given way")


@pytest.mark.parametrize("door", ["port"], indirect=True)
def test_several_get_in_at_once_past_a_leak_that_looks_like_administrators(door):
    for _ in range(PLACES_MAX):
        with suppress(ConnectionResetError):
            ask(door.connect(), "INFO cluster")  # some libraries begin with INFO
    time.sleep(2 * IDLE_MS / 1000)  # only time makes a connection idle
    for _ in range(5):
        assert ask(door.connect(), "CLIENT SETNAME operator") == b"+OK\r\n"


def ping_after_reply(connection):
    """Skips the rest of a reply, and returns that of a PING."""
    line = ask(connection, "PING")
    while line and not line.startswith((b"-", b"+PONG")):
        line = connection.readline()
    return line


@pytest.mark.parametrize("door", ["port"], indirect=True)
def test_members_and_tools_that_connect_during_a_halt_keep_their_places(door):
    door.set("busy-reply-threshold", 1)
    runner = door.connect()
    ask(runner, "REPLCONF capa eof")
    runner.write(encode_command("EVAL", "while true do end", 0))
    runner.flush()
    wait_until(lambda: ask(door.connect(), "GET missing").startswith(b"-BUSY"), "the script runs")
    connections = []
    for name in ("grapevine-shared SETNAME grapevine-router", "grapevine-poll", "shop"):
        connections.append(door.connect())
        ask(connections[-1], f"HELLO 2 SETNAME {name}")
    assert ask(door.connect(), "SCRIPT KILL") == b"+OK\r\n"
    assert b"killed" in runner.readline()
    assert list(map(ping_after_reply, connections)) == [b"+PONG\r\n", b"+PONG\r\n", FULL]


@pytest.mark.extended
@pytest.mark.parametrize("door", ["port"], indirect=True)
def test_the_tools_that_touch_data_work(door, tmp_path):
    door.inside.set("page", "text")
    for words, value in (
        (("backup", "--to", str(tmp_path / "backup")), b"text"),
        (("delete", "--match", "page*", "--yes"), None),
        (("restore", "--from", str(tmp_path / "backup")), b"text"),
    ):
        done = grapevine(*words, "--port", str(door.port))
        assert done.returncode == 0, done.stderr
        assert door.inside.get("page") == value


@pytest.mark.extended
def test_a_full_cluster_replicates_fails_over_and_can_be_opened_again(tmp_path):
    with running_cluster(tmp_path, shards=3, replicas=1) as cluster:
        at = ("--port", str(cluster.port))
        shop = cluster.node(cluster.proxy_port)
        assert shop.mset({f"k{n}": n for n in range(30)})
        holders = [cluster.node(port) for port in cluster.ports]
        assert all(each.ping() for each in holders)
        done = grapevine("config", "set", "maxclients", "1", "--yes", *at)
        assert done.returncode == 0, done.stderr

        for holder in holders:
            wait_until(lambda of=holder: of.info("clients")["maxclients"] == 1, "the setting has arrived")
            holder.client_kill_filter(_type="replica")
            holder.client_kill_filter(_type="normal")
        with pytest.raises(redis.ConnectionError, match="max number of clients"):
            cluster.node(cluster.port, retry=None).ping()
        cluster.whole()
        replica = next(each for each in holders if each.info("replication")["role"] == "slave")
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", "the replica is back")
        replica.execute_command("CLUSTER FAILOVER")
        wait_until(lambda: replica.info("replication")["role"] == "master", "it has taken over")
        cluster.whole()
        assert [shop.incr(f"k{n}") for n in range(30)] == list(range(1, 31))

        status = grapevine("status", "--json", *at)
        assert "maxclients" in " ".join(json.loads(status.stdout)["warnings"])
        assert "max number of clients" not in status.stdout + status.stderr
        done = grapevine("config", "set", "maxclients", "1000", *at)
        assert done.returncode == 0, done.stderr
        assert cluster.node(cluster.port).ping()
