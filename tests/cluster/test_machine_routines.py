"""Drains, replaces and removes machines under the application, with passwords, TLS and a log.

A machine is a loopback address that runs the files of `grapevine apply`.
"""

import json
import signal
import socket
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

import pytest
import redis

from chaos.launching import AttachedProcess
from chaos.lifecycle.application.run import Application
from chaos.lifecycle.application.terms import Harm, Server
from client.ports import free_ports
from tests.cluster.local import HERE, grapevine
from tests.cluster.units import listens, supervised
from tests.support.cluster_files import write_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

A, B, C, D = (f"127.0.0.{number}" for number in range(2, 6))
NAME = "cache.example"
KEYS = {f"kept:{number}": b"%0300d" % number for number in range(30_000)}


class Site:
    """`records` are the addresses of NAME, in the order in which clients try them."""

    def __init__(self, place, stack):
        self._place, self._stack, self._machines, self._stops = place, stack, {}, {}
        self._files = place / "cluster"
        self.router, self.proxy, self.port, _ = free_ports(4)
        self.records = []

    def setup(self, *hosts, nodes=2, **parameters):
        parameters = {name.replace("_", "-"): value for name, value in parameters.items()}
        write_cluster(
            self._files, machines=hosts, nodes=nodes, port=self.port, router_port=self.router,
            tls_names=[NAME], parameters={"router-proxy-port": self.proxy, **parameters},
        )  # fmt: skip
        self.ca, self.password = (
            str(self._files / "tls/ca.crt"),
            (self._files / "password").read_text().strip(),
        )

    def start(self, *hosts):
        ports = []
        for host in hosts:
            machine = self._machines[host] = self._stack.enter_context(ExitStack())
            for file in (self._files / host / "etc").glob("*.conf"):
                installed = self._place / f"{host}-{file.name}"
                installed.write_text(file.read_text().replace("/etc/grapevine", str(file.parent)))
                kind, _, port = file.stem.rpartition("-")
                unit = supervised(kind or "node", installed, installed.with_suffix(""))
                self._stops.setdefault(host, []).append(machine.enter_context(unit))
                ports.append((host, int(port)))
        wait_until(lambda: all(self.answers(*each) for each in ports), within_s=120)
        self.records += hosts

    def shut_down(self, host):
        with ThreadPoolExecutor() as threads:
            list(threads.map(lambda stop: stop(), self._stops.pop(host)))

    def lose(self, host):
        self._machines[host].close()

    def client(self, host, port):
        return redis.Redis(host, port, password=self.password, ssl=True, ssl_ca_certs=self.ca)

    def answers(self, host, port):
        with self.client(host, port) as client, suppress(redis.ConnectionError):
            return listens(host, port) and client.ping()
        return False

    def access(self, host):
        return "-u", f"rediss://:{self.password}@{host}:{self.router}", "--cacert", self.ca

    def run(self, line, *, at=B, status=0):
        done = grapevine(*line.split(), *self.access(at), timeout_s=300)
        output = done.stdout + done.stderr
        assert done.returncode == status, output
        if "--json" not in line:
            print(f"$ {line}\n{output}")
        return output

    def hosts(self, role):
        members = json.loads(self.run("status --json"))["members"]
        return Counter(each["address"].partition(":")[0] for each in members if each["role"] == role)

    def form(self, shape):
        self.start(A, B, C)
        self.run(f"scale {shape}")
        with self.client(B, self.proxy) as cache:
            cache.mset(KEYS)

    @contextmanager
    def application(self, harm, *, first):
        self.records = [first, *self.records]
        server = Server(NAME, self.proxy, self.password, self.ca, has_several_routers=True)
        with Application(server, harm) as running:
            running.start()
            yield
            print("the application:", running.finish())
        with self.client(NAME, self.proxy) as cache:
            assert cache.mget(list(KEYS)) == list(KEYS.values())


@pytest.fixture
def site(tmp_path, monkeypatch):
    resolve = socket.getaddrinfo

    def with_records(host, *rest, **options):
        hosts = site.records if host == NAME else [host]
        return [found for each in hosts for found in resolve(each, *rest, **options)]

    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        monkeypatch.setattr(socket, "getaddrinfo", with_records)
        yield site


def test_a_running_machine_is_drained_replaced_and_removed(site):
    site.setup(A, B, C, D, appendonly=True)
    site.form("--shards 3 --replicas 1")
    site.run("config set maxmemory=1gb")
    assert "shrink the cluster with --shards 2" in site.run(f"remove {A}", status=1)

    with site.application(Harm.NONE, first=A):
        assert "warning" not in site.run(f"drain {A}")
        assert A not in site.hosts("primary")
        site.shut_down(A)
        site.start(A)
        assert "warning" not in site.run(f"drain {C}")
        site.run("rebalance")
        assert site.hosts("primary") == {A: 1, B: 1, C: 1}

    site.start(D)
    assert "no slots are on" in site.run("status")
    assert "return to its target" in site.run("rebalance --use-empty", status=1)
    with site.application(Harm.NONE, first=A):
        assert "warning" not in site.run(f"remove {A}", at=A)
        assert site.hosts("primary") == {B: 1, C: 1, D: 1}
    wait_until(lambda: site.answers(A, site.router), within_s=120)
    assert not listens(A, site.proxy)
    assert A not in site.run("status")

    with site.application(Harm.NONE, first=C):
        assert "fewer than 3 machines" in site.run(f"remove {C} --shards 2")
    assert site.hosts("replica") == {B: 1, D: 1}

    with site.client(B, site.port) as member:
        member.execute_command("CLUSTER", "MEET", A, site.router)
    wait_until(lambda: site.answers(A, site.proxy), within_s=60)


def test_a_lost_machine_is_replaced_and_another_is_removed(site):
    site.setup(A, B, C, D, appendonly=True, write_durability="quorum")
    site.form("--shards 3 --replicas 1")
    assert f"warning: while {A} is off" in site.run(f"drain {A} --dry-run")
    with site.application(Harm.FAILURE, first=A):
        site.lose(A)
        site.start(D)
        assert "warning" not in site.run(f"remove {A}", at=D)
    assert site.hosts("primary") == {B: 1, C: 1, D: 1}
    assert A not in site.run("status")

    site.shut_down(C)
    assert "replicas missing: 2" in site.run(f"remove {C}")
    assert f"{C} is removed" in site.run(f"remove {C}")
    assert "has no member on" in site.run(f"drain {C}", status=1)
    assert "has no member on" in site.run("remove 127.0.0.9", status=1)


@pytest.mark.parametrize("has_log", [True, False])
def test_a_lost_machine_that_was_removed_boots_and_stays_outside(site, has_log):
    """It had a primary, a replica and a router, and all its members name the others as seeds."""
    site.setup(A, B, C, appendonly=has_log)
    site.form("--shards 3 --replicas 1")
    site.lose(A)
    words = [sys.executable, "-m", "deploy.cli", "remove", A, "--shards", "2", *site.access(B)]
    with AttachedProcess(words, cwd=HERE) as command, site.client(B, site.port) as member:
        wait_until(lambda: "grapevine_removed_from" in member.info("cluster"), within_s=90)
        command.kill()
    site.run(f"remove {A} --shards 2")

    def is_outside(port):
        with site.client(A, port) as member:
            return member.info("cluster").get("grapevine_removed") and not member.info("keyspace")

    for _ in range(2):
        site.start(A)
        wait_until(lambda: all(map(is_outside, (site.router, site.port, site.port + 1))), within_s=30)
        wait_until(lambda: not listens(A, site.proxy))
        assert A not in site.run("status")
        site.shut_down(A)
    with site.client(B, site.proxy) as cache:
        assert cache.mget(list(KEYS)) == list(KEYS.values())


def test_a_machine_with_the_only_copy_gives_its_slots_away(site):
    site.setup(A, B, C, D, nodes=1)
    site.form("--shards 3 --replicas 0")
    with site.client(B, site.port) as member:
        member.execute_command("CLUSTER", "SHAPE", "NONE")
    assert "no replica on another machine" in site.run(f"drain {A}", status=1)
    site.start(D)
    with site.application(Harm.NONE, first=A):
        site.run(f"remove {A}")
    assert site.hosts("primary") == {B: 1, C: 1, D: 1}
    assert json.loads(site.run("status --json"))["shape"] is None


def test_a_removal_that_was_cut_short_can_be_taken_back(site):
    # No replica may take over, so the removal waits until the signal comes.
    site.setup(A, B, C, nodes=1, replica_priority=0)
    site.form("--shards 1 --replicas 2")
    (leaving,) = site.hosts("primary")
    words = [sys.executable, "-m", "deploy.cli", "remove", leaving, "--replicas", "1", *site.access(B)]

    def is_unfinished():
        return "is not finished" in grapevine("status", "--json", *site.access(B)).stdout

    def cut_short(ending):
        with AttachedProcess(words, cwd=HERE) as command:
            wait_until(is_unfinished, within_s=60)
            command.send_signal(ending)
        return command.returncode

    assert cut_short(signal.SIGINT) == 130
    wait_until(lambda: not is_unfinished(), within_s=60)
    assert cut_short(signal.SIGKILL) == -signal.SIGKILL
    site.run("scale --shards 1 --replicas 2")
    wait_until(lambda: not is_unfinished(), within_s=60)
