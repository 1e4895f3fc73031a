"""From a flood to its limit, with passwords and TLS: `top`, `status`, `disconnect`, metrics, console."""

import json
import os
import re
import select
import shlex
import signal
import socket
import sys
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
import trio

from chaos.launching import AttachedProcess
from client.ports import free_ports
from client.topology import Address
from deploy.activity.polls import poll
from deploy.activity.rates import activity_between
from tests.cluster.access import PASSWORD, connect, logged_in, open_socket
from tests.cluster.group import running_group
from tests.cluster.local import HERE, grapevine, running_cluster
from tests.console.visit import Page
from tests.machines.recipes import commands
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

BATCH = {"username": "batch", "password": "secret"}
HOSTILE = b"[/b]\x1b[2J\xff"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    port = free_ports(5)[0]
    with running_cluster(
        tmp_path_factory.mktemp("cluster"), shards=2, settings=(f"http-port={port}",)
    ) as cluster:
        cluster.url = f"http://127.0.0.1:{port + 4}"
        members = [cluster.node(each) for each in (*cluster.ports, cluster.router_port)]
        members[0].execute_command("ACL SETUSER viewer on >secret +info +cluster")
        members[0].execute_command("ACL SETUSER batch on >secret ~* +@all")
        wait_until(lambda: all({"batch", "viewer"} <= set(each.acl_users()) for each in members))
        cluster.close()
        yield cluster


def run(port, line):
    done = grapevine(*shlex.split(line.removeprefix("grapevine ")), "--port", str(port))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def top(port, options=""):
    return json.loads(run(port, f"top --json --interval 0.4 {options}"))


@contextmanager
def repeating(work):
    """Does `work` again and again. An error of it fails the test."""
    stop = threading.Event()

    def repeat():
        while not stop.wait(0.002):
            work()

    work()
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
        result.result()


def test_the_three_commands_of_the_manual_find_and_limit_a_flood(cluster):
    find, limit, check = commands("troubleshooting", "One application floods the cache")

    def flood():
        pipeline = batch.pipeline(transaction=False)
        for _ in range(1_000):
            pipeline.get(HOSTILE)
        pipeline.execute()

    def metrics():
        with urllib.request.urlopen(f"{cluster.url}/metrics", timeout=30) as answer:
            return answer.read().decode()

    with (
        connect(cluster.proxy_port, client_name="[red]nightly", db=3, socket_timeout=60, **BATCH) as batch,
        repeating(flood),
    ):
        shown = wait_until(lambda: "\nkey " in (text := run(cluster.port, find)) and text, within_s=60)
        users, clients, names, keys = (table.splitlines()[1].split() for table in shown.split("\n\n")[1:])
        assert (users[0], clients[:2], names[0]) == ("batch", ["127.0.0.1", "[red]nightly"], "get"), shown
        assert keys[:2] == [r"[/b]\x1b[2J\xff", "3"]

        run(cluster.port, limit)
        wait_until(
            lambda: "the user batch waits for its limit of 2,000" in run(cluster.port, check), within_s=60
        )
        wait_until(lambda: 'grapevine_user_waiting_clients{user="batch"} 1' in metrics())
        assert re.search(r'grapevine_user_requests_total{user="batch"} \d{4}', metrics())
        user, *_ = top(cluster.proxy_port)["users"]
        assert (user["user"], user["connections"], user["rate_limit"]) == ("batch", 1, 2_000)
        run(cluster.port, "config reset user-rate-limits")


def test_a_client_that_connects_for_each_request_is_found_among_default(cluster):
    def visit():
        with open_socket(cluster.proxy_port) as connection, connection.makefile("rb") as replies:
            connection.sendall(b"CLIENT SETNAME cron\r\nINCR visits\r\n")
            assert [replies.readline()[:1] for _ in range(2)] == [b"+", b":"]

    with logged_in(cluster.port):
        before = trio.run(poll, [Address("127.0.0.1", cluster.router_port)])
        for _ in range(3):
            visit()
        now = trio.run(poll, before.counts)
    (cron,) = (each for each in activity_between(before, now, {}).clients if each.name == "cron")
    (old,), (new,) = before.counts.values(), now.counts.values()
    seconds = new.at_s - old.at_s
    assert (cron.user, round(cron.connects_s * seconds), round(cron.requests_s * seconds)) == (
        "default",
        3,
        9,
    )


def test_reads_that_a_router_answers_itself_count_as_commands(cluster):
    def router_counts_some():
        before = trio.run(poll, [Address("127.0.0.1", cluster.router_port)])
        pipeline = client.pipeline(transaction=False)
        for _ in range(1_000):
            pipeline.get("hot")
        pipeline.execute()
        found = activity_between(before, trio.run(poll, before.counts), {})
        return "get" in [each.command for each in found.commands]

    with logged_in(cluster.port), connect(cluster.proxy_port) as client:
        client.set("hot", 1)
        client.config_set("router-hot-key-ms", 1_000)
        try:
            wait_until(router_counts_some, within_s=60)
        finally:
            client.config_set("router-hot-key-ms", 0)


@pytest.mark.parametrize(("user", "counts"), [("batch", False), ("viewer", True)])
def test_the_name_of_a_poll_exempts_only_who_could_lift_a_limit(cluster, user, counts):
    with connect(cluster.port, username=user, password="secret", protocol=2) as client:
        client.execute_command("HELLO 2 SETNAME grapevine-poll")
        first, second = (client.info("users")[f"user_{user}"]["requests"] for _ in range(2))
    assert second - first == counts


def test_missing_permissions_are_named(cluster):
    login = "--user viewer -a secret"
    wait_until(lambda: " ".join(top(cluster.port, login)["notes"]).count("NOPERM") == 2, within_s=60)
    done = grapevine("disconnect", "--client-user", "batch", *login.split(), "--port", str(cluster.port))
    assert (done.returncode, "NOPERM" in done.stderr) == (1, True)


@pytest.mark.parametrize("way", ["command", "console"])
def test_clients_are_closed_on_all_members_and_the_members_links_stay(cluster, way):
    def links():
        with connect(cluster.port) as node:
            return {each["id"] for each in node.client_list() if each["flags"] in "SM"}

    before = links()
    with (
        open_socket(cluster.proxy_port) as one,
        open_socket(cluster.ports[-1]) as two,
        open_socket(cluster.port) as other,
    ):
        for each in (one, two):
            each.sendall(b"AUTH batch secret\r\n")
            assert each.recv(99) == b"+OK\r\n"
        if way == "command":
            (line,) = commands("top", "Closing connections")
            assert "2 connections of the user batch, on 2 members" in run(cluster.port, f"{line} --dry-run")
            assert "closed 2 connections" in run(cluster.port, line)
        else:
            page = Page(cluster.url)
            page.ask("login", {"user": "default", "password": PASSWORD})
            page.state()
            assert {each["user"]: each["connections"] for each in page.ask("clients")["users"]}["batch"] == 2
            page.ask("act", {"name": "disconnect", "sure": True}, status=409)
            assert page.do(name="disconnect", user="batch") == "Closed 2 connections."
        assert (one.recv(99), two.recv(99)) == (b"", b"")
        other.sendall(b"PING\r\n")
        assert other.recv(99) == b"+PONG\r\n"

        if way == "command":
            run(cluster.port, "disconnect --client-address 127.0.0.1")
        else:
            page.do(name="disconnect", address="127.0.0.1")
        assert other.recv(99) == b""
    assert links() == before != set()


def test_a_name_selects_clients_together_with_the_other_options(cluster):
    def named(port, name, login=f"default {PASSWORD}"):
        connection = sockets.enter_context(open_socket(port))
        for request in (f"AUTH {login}", f"CLIENT SETNAME {name}"):
            connection.sendall(f"{request}\r\n".encode())
            assert connection.recv(99) == b"+OK\r\n"
        return connection

    with ExitStack() as sockets:
        batch = named(cluster.proxy_port, "[/b]job", "batch secret")
        jobs = [named(port, "[/b]job") for port in (cluster.proxy_port, cluster.port)]
        other = named(cluster.proxy_port, "[/b]job2", "batch secret")
        line = "disconnect --client-name [/b]job"
        assert "closed 1 connection." in run(cluster.port, f"{line} --client-user batch")
        assert batch.recv(99) == b""
        assert "2 connections with the name [/b]job" in run(cluster.port, line)
        assert [each.recv(99) for each in jobs] == [b"", b""]
        other.sendall(b"PING\r\n")
        assert other.recv(99) == b"+PONG\r\n"


def test_a_relayed_client_has_its_own_address(tmp_path):
    with (
        running_group(tmp_path, replicas=0) as group,
        socket.create_connection(("127.0.0.1", group.primary), 30, ("127.0.0.9", 0)) as client,
    ):
        client.sendall(b"CLIENT SETNAME far\r\n")
        assert client.recv(99) == b"+OK\r\n"
        found = [each for each in top(group.primary)["clients"] if each["address"] == "127.0.0.9"]
        assert [(each["name"], each["connections"]) for each in found] == [("far", 1)]
        assert "closed 1 connection." in run(group.primary, "disconnect --client-address 127.0.0.9")
        assert client.recv(99) == b""

        # Scripts for 0.8 know all relayed clients by one address.
        with socket.create_connection(("127.0.0.1", group.primary), 30) as other:
            other.sendall(b"PING\r\n")
            assert other.recv(99) == b"+PONG\r\n"
            with group.client(group.router) as router:
                assert sum("relay-port" in each for each in router.client_list()) >= 1
                assert router.client_kill_filter(addr="carried") >= 1
            assert other.recv(99) == b""


def test_in_a_terminal_it_outlives_the_member_that_it_asked_first(tmp_path):
    def shows(text):
        while select.select([terminal], [], [], 0)[0]:
            shown.extend(os.read(terminal, 65_536))
        return text.encode() in shown

    shown, (terminal, its_end) = bytearray(), os.openpty()
    with running_group(tmp_path, "--no-restart", replicas=1) as group, open(terminal), open(its_end):
        port = group.nodes[1]
        pid = group.info(port)["process_id"]
        argv = [sys.executable, "-m", "deploy.cli", "top", "--interval=0.2", f"--port={port}"]
        with AttachedProcess(argv, stdout=its_end, cwd=HERE, env=os.environ | {"TERM": "xterm"}) as process:
            wait_until(lambda: shows("3 members"), within_s=60)
            os.kill(pid, signal.SIGKILL)
            wait_until(lambda: shows("2 members") and shows(f"no metrics from 127.0.0.1:{port}"))
            process.send_signal(signal.SIGINT)
            wait_until(lambda: shows("\x1b[?25h"), "the cursor is back")
    assert process.returncode == 0
