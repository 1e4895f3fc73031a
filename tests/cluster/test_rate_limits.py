"""Users' figures and rate limits on three shards, at a node and at the proxy, in both protocols."""

from __future__ import annotations

import os
import signal
import socket
import time
from contextlib import ExitStack, suppress
from itertools import count

import pytest
import redis

from client.tls import trusting
from client.user_figures import UserFigures
from deploy.local.access.tls_files import ca_file
from foundation.slots import slot_of
from tests.cluster.access import open_socket
from tests.cluster.local import grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long
both_routes = pytest.mark.parametrize("route", ["proxy", "node"])
numbers = count()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("limits"), memcached=True) as running:
        running.whole()
        yield running


class Tenant:
    """A new user. Its name is also a key, which the node of the route `node` owns."""

    def __init__(self, cluster, stack):
        self.cluster, self.stack, self.name = cluster, stack, f"tenant{next(numbers)}"
        self.admin = cluster.node(cluster.proxy_port)
        self.admin.execute_command("ACL", "SETUSER", self.name, "on", ">pw", "~*", "&*", "+@all")
        self.await_members(lambda member: self.name in member.acl_users())
        slots = self.admin.execute_command("GRAPEVINE", "CLUSTER", "SLOTS")
        owner = next(row[2][1] for row in slots if row[0] <= slot_of(self.name.encode()) <= row[1])
        self.ports = {"proxy": cluster.proxy_port, "node": owner, "memcached": cluster.memcached_port}
        self.sent_bytes = self.received_bytes = 0

    def await_members(self, condition):
        members = [self.cluster.node(port) for port in (*self.cluster.ports, self.cluster.router_port)]
        wait_until(lambda: all(map(condition, members)), "all members know it")

    def limit(self, per_s):
        text = f"{self.name}={per_s}" if per_s else ""
        self.admin.config_set("user-rate-limits", text)
        self.await_members(lambda member: member.config_get("user-rate-limits") == {"user-rate-limits": text})

    def connect(self, route):
        plain = socket.create_connection(("127.0.0.1", self.ports[route]), 60)
        client = self.stack.enter_context(trusting(str(ca_file(self.cluster.directory))).wrap_socket(plain))
        login = f"set a 0 0 {len(self.name) + 3}|@ pw" if route == "memcached" else "AUTH @ pw"
        assert self.ask(client, login, b"\r\n") in (b"+OK\r\n", b"STORED\r\n")
        return client

    def send(self, client, lines):
        data = (lines.replace("@", self.name).replace("|", "\r\n") + "\r\n").encode()
        self.sent_bytes += len(data)
        client.sendall(data)

    def ask(self, client, lines, end):
        self.send(client, lines)
        return self.read(client, end)

    def read(self, client, end):
        replies = b""
        while not replies.endswith(end):
            piece = client.recv(65536)
            assert piece, replies[-200:]
            replies += piece
        self.received_bytes += len(replies)
        return replies

    def figures(self):
        return UserFigures(**self.admin.info("users").get(f"user_{self.name}", {}))

    def expect(self, **wanted):
        wait_until(
            lambda: wanted.items() <= self.figures()._asdict().items(), str(wanted), describe=self.figures
        )

    def expect_traffic(self, **wanted):
        self.expect(input_bytes=self.sent_bytes, output_bytes=self.received_bytes, **wanted)


@pytest.fixture
def tenant(cluster):
    with ExitStack() as stack:
        yield Tenant(cluster, stack)
    cluster.close()


@both_routes
def test_each_request_counts_once(tenant, route):
    lines = (
        "SET @ v|GET @|GET {@}a|INCR @|NOTHING|GET|MULTI|GET @|INCR @|EXEC|PUBLISH c m|BLPOP {@}a 0.01|DBSIZE"
        """|EVAL "redis.call('GET',KEYS[1]) return redis.call('INCR',KEYS[1])" 1 @"""
        f"|MGET @ {'x y' if route == 'proxy' else '{@}x {@}y'}|ECHO end"
    )
    client = tenant.connect(route)
    tenant.ask(client, lines, b"end\r\n")
    tenant.expect_traffic(connections=1, requests=17, errors=4, hits=4, misses=3)
    assert tenant.figures().usec > 0
    (row,) = (
        each for each in tenant.cluster.node(tenant.ports[route]).client_list() if each["user"] == tenant.name
    )
    assert (int(row["tot-net-in"]), int(row["tot-net-out"])) == (tenant.sent_bytes, tenant.received_bytes)
    assert int(row["tot-cmds"]) >= 15

    other = Tenant(tenant.cluster, tenant.stack)
    tenant.ask(client, f"GET @|AUTH {other.name} pw|GET @|GET @|ECHO end", b"end\r\n")
    tenant.expect(connections=0, requests=18, hits=5)
    other.expect(connections=1, requests=4, hits=2)


def test_memcached_requests_count_once_and_wait(tenant):
    client = tenant.connect("memcached")
    tenant.ask(client, "set @ 0 0 1|v|get @ x y|incr @ 1|nothing|get|touch @ 0 noreply|version|mn", b"MN\r\n")
    tenant.expect_traffic(connections=1, requests=9, errors=3, hits=2, misses=2)
    tenant.limit(200)
    began_s = time.monotonic()
    assert tenant.ask(client, "get @|" * 60 + "mn", b"MN\r\n").count(b"VALUE") == 60
    assert time.monotonic() - began_s > 0.2


def test_the_sum_has_replicas_and_is_reset_at_the_proxy(tenant):
    for port in (*tenant.cluster.ports, tenant.cluster.router_port):
        tenant.ports["node"] = port
        tenant.connect("node")
    tenant.expect_traffic(connections=7, requests=7)
    wait_until(lambda: tenant.admin.config_resetstat() and tenant.figures() == UserFigures(connections=7))
    tenant.admin.acl_deluser(tenant.name)
    tenant.expect(**UserFigures()._asdict())


@both_routes
def test_pipelines_wait_and_lose_nothing(tenant, route):
    tenant.limit(1_000)
    clients, began_s = [tenant.connect(route) for _ in range(5)], time.monotonic()
    for number, client in enumerate(clients):
        tenant.send(client, "|".join([f"INCR {{@}}{number}"] * 100))
    for client in clients:
        assert tenant.read(client, b":100\r\n") == b"".join(b":%d\r\n" % each for each in range(1, 101))
    assert time.monotonic() - began_s > 0.4
    tenant.expect_traffic(requests=505, errors=0, waiting_clients=0, rate_limit=1_000)


@pytest.mark.parametrize("route", ["proxy", "node", "memcached"])
def test_a_waiting_client_is_not_read(tenant, route):
    tenant.limit(15)  # its turns come so often that its close never looks like a timeout
    client = tenant.connect(route)
    client.settimeout(1)
    with suppress(TimeoutError):
        tenant.send(client, "get @|" * 1_000_000)
    tenant.expect(waiting_clients=1)
    assert tenant.figures().input_bytes < 140_000
    client.close()
    tenant.expect(connections=0, waiting_clients=0)


@both_routes
def test_a_waiting_request_outlasts_its_client_and_the_idle_timeout(tenant, route):
    tenant.limit(1)
    patient, impatient = tenant.connect(route), tenant.connect(route)
    tenant.ask(patient, "MULTI|" + "INCR @|" * 600 + "EXEC|INCR @", b":600\r\n")
    tenant.send(impatient, "SET {@}:left 1")
    tenant.expect(waiting_clients=2)
    port = tenant.cluster.router_port if route == "proxy" else tenant.ports[route]
    idle = tenant.connect(route)
    tenant.cluster.node(port).config_set("timeout", 1)
    assert idle.recv(1) == b""

    def has_lifted_timeout():
        with suppress(redis.ConnectionError):  # it closes the test's own connections too
            return tenant.cluster.node(port).config_set("timeout", 0)

    wait_until(has_lifted_timeout)
    tenant.admin = tenant.cluster.node(tenant.cluster.proxy_port)
    impatient.close()
    tenant.limit(0)
    assert tenant.read(patient, b"\r\n") == b":601\r\n"
    tenant.expect(connections=1, waiting_clients=0)
    assert tenant.admin.get(f"{{{tenant.name}}}:left") == b"1"


@pytest.mark.parametrize("route", ["proxy", "node", "memcached"])
def test_a_closed_pipeline_runs_whole_and_ahead_of_its_retry(tenant, route):
    tenant.limit(200)
    tenant.admin.set(tenant.name, "")
    append = "append @ 0 0 1|{}" if route == "memcached" else "APPEND @ {}"
    first, second = tenant.connect(route), tenant.connect(route)
    tenant.ask(first, "|".join([append.format("a")] * 200), b"\r\n")
    first.close()
    tenant.ask(second, append.format("b"), b"\r\n")
    assert tenant.admin.get(tenant.name) == b"a" * 200 + b"b"


def test_the_operator_is_warned_and_can_lift_a_limit_on_itself_and_the_members(cluster):
    def config(*words):
        done = grapevine("config", *words, "--port", str(cluster.port))
        return done.returncode, done.stdout + done.stderr

    assert config("set", "user-rate-limits", "default=fast")[0] == 1
    status, said = config("set", "user-rate-limits", "default=1 members=1 nobody=5")
    assert (status, said.count("there is no user")) == (0, 1), said
    with ExitStack() as stack:
        for port in (*cluster.ports, cluster.proxy_port):
            flood = stack.enter_context(open_socket(port))
            flood.sendall(b"MULTI\r\n" + b"PING\r\n" * 600 + b"EXEC\r\nGET k\r\n")
        replica = next(each for each in map(cluster.node, cluster.ports) if each.role()[0] == b"slave")
        replica.execute_command("CLUSTER", "FAILOVER")
        wait_until(lambda: replica.role()[0] == b"master", "the replica has taken over")
        cluster.whole()
        status, said = config("reset", "user-rate-limits")
        assert status == 0, said
        assert cluster.node(cluster.proxy_port).get("k") is None


def test_a_stopping_router_answers_the_whole_pipeline(tenant):
    tenant.limit(1)
    client, port = tenant.connect("proxy"), tenant.cluster.router_port
    tenant.send(client, "|".join(["INCR @"] * 300))
    tenant.expect(waiting_clients=1)
    os.kill(pid := tenant.cluster.pid(port), signal.SIGTERM)
    assert tenant.read(client, b":300\r\n").count(b":") == 300

    def has_restarted():
        with suppress(redis.ConnectionError):
            return tenant.cluster.pid(port) != pid and tenant.admin.ping()

    wait_until(has_restarted, "the router is back")
    field = f"user_{tenant.name}"
    wait_until(lambda: tenant.admin.info("local", "users").get(field, {}).get("rate_limit") == 1)
