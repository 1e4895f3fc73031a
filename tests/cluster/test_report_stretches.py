"""No report holds the other clients of a drop-in for long, at the router or at a node.

The reports come from the command table, so a new one is measured too. `pytest -s` prints all figures.
"""

import os
import re
import resource
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from client.inspection.node_view import QUESTIONS
from client.ports import free_ports
from client.resp import ReplyParser, encode_command
from node.commands import commands_by_name
from node.monitoring.info import section_names
from router.commands import has_keys
from tests.cluster.owned_drop_in import DropIn

ROOT = Path(__file__).parents[2]
# The aim is 1 ms. On a virtual machine of 2 GHz, one figure in twenty is higher, mostly at a first call.
LIMITS_MS = {"first": 3.0, "later": 2.0}
REPEATS = 3
STARTS_MAX = 3
WITH_ARGUMENTS = (
    "config get *", "config get *max*", "config get maxmemory", "slowlog get 128", "commandlog get -1 slow",
    "latency history command", "latency graph command", "acl getuser default", "acl cat read",
    "command docs set client cluster", "command info set client cluster", "command list filterby pattern *s*",
    "client list type pubsub", "client list closed", "/metrics", "/readyz",
)  # fmt: skip
CONSOLE = "/console/state"
WITH_A_CROWD = ("info", "client list", "client list type pubsub", "memory stats", "/metrics")
READING_WORDS = {"command", "docs", "info", "list", "stats", "count", "help", "nodes", "slots", "shards"}


def reports():
    yield from ("info", "info all", *(f"info {name}" for name in sorted(section_names(["all"]) - {"all"})))
    yield from WITH_ARGUMENTS
    for name, spec in commands_by_name().items():
        words = name.split("|")
        reads = spec.console == "run" or words[-1] in READING_WORDS
        if reads and name != "info" and not has_keys(spec) and spec.accepts(len(words)):
            yield " ".join(words)
    yield from map(" ".join, QUESTIONS)


class Server:
    """A server whose processes write their longest stretches into `folder`."""

    def __init__(self, stack, folder, port, http_port=0):
        self._stack = stack
        self._folder = folder
        self._port = port
        self._http_port = http_port
        self._connection = self.connect()

    def connect(self):
        return self._stack.enter_context(socket.create_connection(("127.0.0.1", self._port), timeout=60))

    def ask(self, line):
        if line.startswith("/"):
            page = HTTPConnection("127.0.0.1", self._http_port, timeout=60)
            self._stack.callback(page.close)
            page.request("GET", line)
            reply = page.getresponse()
            assert reply.status == 200, line
            return reply.read()

        self._connection.sendall(encode_command(*line.split()))
        parser = ReplyParser()
        while True:
            data = self._connection.recv(1 << 22)
            assert data, line
            if replies := parser.feed(data):
                return replies[0]

    def use(self):
        """Fills the slow log and the statistics of a hundred commands, and adds users."""
        for number in range(50):
            self.ask(f"acl setuser app{number} on >secret ~app{number}:* +@read +@write -keys")

        self.ask("config set slowlog-log-slower-than 0")
        rows = commands_by_name().values()
        usual = [each for each in rows if each.first_key == 1 and "fast" in each.flags][:100]
        for spec in usual * 2:
            self.ask(f"{spec.name} {spec.group}" + " 1" * (abs(spec.arity) - 2))
        self.ask("config set slowlog-log-slower-than 10000")

    def add_clients(self, count):
        for _ in range(count // 100):
            clients = [self.connect() for _ in range(100)]
            for each in clients:
                each.sendall(b"PING\r\n")
            assert {each.recv(100) for each in clients} == {b"+PONG\r\n"}

    def stretches_ms(self, line):
        """The longest stretch of each process during this report, by its pid."""
        files = list(self._folder.iterdir())
        for path in files:
            with path.open("r+b") as file:
                file.write(bytes(8))
        self.ask(line)
        self.ask("exists none")  # a stretch counts at the next poll
        return {int(path.name): int.from_bytes(path.read_bytes(), sys.byteorder) / 1e6 for path in files}


def measuring(folder):
    """The environment of a server that writes its stretches into `folder`."""
    folder.mkdir(parents=True)
    library = folder.with_suffix(".so")
    source = ROOT / "tests/support/stretches.c"
    subprocess.run(["cc", "-std=gnu23", "-O2", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return os.environ | {"LD_PRELOAD": str(library), "STRETCHES": str(folder)}


@contextmanager
def measured_drop_in(folder):
    environment = measuring(folder / "stretches")
    drop_in = DropIn(folder)
    http_port = free_ports(4)[0]
    drop_in.conf.write_text(f"port {drop_in.port}\ndir {folder}\nmaxclients 11000\n")
    words = f"up --drop-in --detach --fork --config {drop_in.conf} --dir {drop_in.home}"
    words += f" --port {drop_in.ports[0]} --set http-port={http_port}"

    with ExitStack() as stack:
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)

        command = [sys.executable, "-m", "deploy.cli", *words.split()]
        subprocess.run(command, env=environment, cwd=ROOT, check=True, stdout=subprocess.DEVNULL)
        stack.callback(drop_in.run, "down")
        yield (
            Server(stack, folder / "stretches", drop_in.port, http_port + 2),
            Server(stack, folder / "stretches", drop_in.ports[0], http_port),
        )


def walk(router, node):
    """Yields a title, a server and a report, while more and more clients connect."""
    router.use()
    router.add_clients(500)
    yield from ((line, router, line) for line in reports())
    yield CONSOLE, router, CONSOLE
    yield from ((f"{line} at a node", node, line) for line in reports())
    router.add_clients(9_500)
    yield from ((f"{line} with 10,000 clients", router, line) for line in WITH_A_CROWD)


def too_long(stretches_ms):
    return {key: each for key, each in stretches_ms.items() if each > LIMITS_MS[key[1]]}


@pytest.mark.long
@pytest.mark.alone
def test_no_report_holds_the_other_clients(tmp_path):
    """Gossip and interrupts lengthen some stretches. So each figure is the least of several."""
    least_ms = {}
    for start in range(STARTS_MAX):
        with measured_drop_in(tmp_path / str(start)) as servers:
            for title, server, line in walk(*servers):
                for call in ("first", *["later"] * REPEATS):
                    found_ms = max(server.stretches_ms(line).values())
                    least_ms[title, call] = min(found_ms, least_ms.get((title, call), found_ms))
        if not too_long(least_ms):
            break

    for (title, call), found_ms in sorted(least_ms.items(), key=lambda each: each[1]):
        print(f"{found_ms:6.2f} ms  {title}, {call}")
    assert too_long(least_ms) == {}


@pytest.mark.extended
def test_clients_that_ask_together_each_see_what_came_before_their_info(tmp_path):
    with measured_drop_in(tmp_path) as (router, _):
        clients = [router.connect() for _ in range(100)]
        for each in clients:
            each.sendall(b"INFO errorstats cluster\r\nNOSUCH\r\n" * 5 + b"QUIT\r\n")
        for each in clients:
            with each.makefile("rb") as replies:
                counts = list(map(int, re.findall(rb"errorstat_ERR:count=(\d+)", replies.read())))
            assert len(counts) >= 4
            assert counts == sorted(set(counts))
