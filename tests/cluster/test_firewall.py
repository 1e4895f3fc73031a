"""What a network says about a primary that lives: firewalls that reject, and a proxy that ends. And what it
does not say about one that died. Real processes in network namespaces (namespaces.py).

One shard with two replicas. Whoever believes a refused connection makes a second primary beside the first.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import pytest
import redis

from chaos.hosts import host, inside, ip, name
from client.ports import BUS_OFFSET
from tests.cluster.local import process
from tests.cluster.namespaces import PORT, connect, holds, machines
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection]

BUS: Final = PORT + BUS_OFFSET
PROXY: Final = "127.0.0.2"
REPLACED_LIMIT_S: Final = 6.0
LEASE_S: Final = 1.0
BUSY_S: Final = 0.7
"""What a failover may take more on a machine with other things to do."""

Place = tuple[int, str, int]
"""Namespace, address and client port."""
ONE_MACHINE: Final[tuple[Place, ...]] = tuple((1, "127.0.0.1", PORT + number) for number in range(3))
THREE_MACHINES: Final[tuple[Place, ...]] = tuple((number, host(number), PORT) for number in (1, 2, 3))


@pytest.fixture
def network() -> Iterator[None]:
    with machines(3):
        yield


class Shard:
    """Its first member is the primary; the others reach it by way of `proxy`, if there is one."""

    def __init__(self, stack: ExitStack, places: tuple[Place, ...], directory: Path, proxy: str = "") -> None:
        (_, address, port), *_ = places
        seed = f"{proxy or address}:{port}"
        self.processes: list[subprocess.Popen[bytes]] = []
        self.connections: list[redis.Connection] = []
        self.acknowledged: list[tuple[float, int]] = []
        for number, (namespace, address, port) in enumerate(places):
            home = directory / str(number)
            home.mkdir()
            words = ["node", "--cluster", "--bind", address, "--port", str(port), "--dir", str(home)]
            words += ["--set=protected-mode=no"]
            words += ["--join", seed, "--replica-of", seed] if number else []
            words += ["--set", f"cluster-announce-ip={proxy}"] if proxy and not number else []
            with inside(namespace):
                self.processes.append(stack.enter_context(process(*words, log=directory / f"{number}.log")))
            connection = connect(stack, address, port, namespace)
            wait_until(partial(holds, connection, "PING", wanted="PONG"), f"node {number} answers")
            self.connections.append(connection)
            if not number:
                assert holds(connection, "CLUSTER", "ADDSLOTSRANGE", 0, 16383, wanted="OK")
        logs = [directory / f"{number}.log" for number in range(len(places))]
        grown = "voters are now"  # else the first alone could still be needed for every decision
        wait_until(lambda: all(grown in log.read_text() for log in logs), "three voters")
        for connection in self.connections:
            voters = partial(holds, connection, "CLUSTER", "INFO", wanted="cluster_voters:3")
            wait_until(voters, "three voters everywhere")
        copies = partial(holds, self.connections[0], "INFO", "replication", wanted="connected_slaves:2")
        wait_until(copies, "two copies")
        wait_until(lambda: self.write() == {0}, "the primary serves")
        time.sleep(1.5)  # what was started settles: votes, the in-sync set, state files

    def write(self) -> set[int]:
        """Asks each member once; who acknowledged."""
        served: set[int] = set()
        for number, connection in enumerate(self.connections):
            if holds(connection, "SET", "key", time.monotonic_ns(), wanted="OK"):
                served.add(number)
                self.acknowledged.append((time.monotonic(), number))
        return served

    def write_for(self, duration_s: float, *, until_replaced: bool = False) -> None:
        end_s = time.monotonic() + duration_s
        while time.monotonic() < end_s and not (until_replaced and self.write() & {1, 2}):
            if not until_replaced:
                self.write()

    def terms(self) -> list[int]:
        """Who acknowledged, one after the other; somebody who comes twice served beside another."""
        order: list[int] = []
        for _, number in self.acknowledged:
            if not order or order[-1] != number:
                order.append(number)
        return order


def reject(namespace: int, how: str) -> None:
    """From now on a firewall answers for the bus of the primary, and its own datagrams are lost."""
    if shutil.which("iptables") is None:
        pytest.skip("iptables is needed")
    for rule in (
        ("INPUT", "-p", "tcp", "--dport", str(BUS), "-j", "REJECT", "--reject-with", how),
        ("INPUT", "-p", "udp", "--dport", str(BUS), "-j", "REJECT"),
        ("OUTPUT", "-p", "udp", "--sport", str(BUS), "-j", "DROP"),
    ):
        ip("netns", "exec", name(namespace), "iptables", "-A", *rule)


RELAY: Final = """
import select, socket, sys, threading
here, there = ((address, int(sys.argv[2])) for address in (sys.argv[1], "127.0.0.1"))
def pump(one, other):
    while data := one.recv(65536):
        other.sendall(data)
    other.shutdown(socket.SHUT_WR)
def connections():
    listener = socket.create_server(here)
    while True:
        client, _ = listener.accept()
        server = socket.create_connection(there)
        for pair in ((client, server), (server, client)):
            threading.Thread(target=pump, args=pair, daemon=True).start()
threading.Thread(target=connections, daemon=True).start()
front = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
front.bind(here)
backs = {}
while True:
    for ready in select.select([front, *backs.values()], [], [])[0]:
        data, source = ready.recvfrom(65536)
        if ready is front:
            if source not in backs:
                backs[source] = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            backs[source].sendto(data, there)
        else:
            front.sendto(data, next(client for client, back in backs.items() if back is ready))
"""
"""Passes on TCP and UDP that come to an address and a port, to the same port of 127.0.0.1."""


@contextmanager
def relay(port: int) -> Iterator[subprocess.Popen[bytes]]:
    """A proxy in the first namespace, ended with the block."""
    with inside(1):
        child = subprocess.Popen([sys.executable, "-c", RELAY, PROXY, str(port)])
    with child:
        try:
            yield child
        finally:
            child.kill()


@pytest.mark.parametrize("how", ["icmp-port-unreachable", "tcp-reset"])
@pytest.mark.parametrize("places", [ONE_MACHINE, THREE_MACHINES], ids=["one-machine", "three-machines"])
@pytest.mark.long
def test_a_firewall_that_rejects_makes_no_second_primary(
    tmp_path: Path, network: None, places: tuple[Place, ...], how: str
) -> None:
    with ExitStack() as stack:
        shard = Shard(stack, places, tmp_path)
        reject(1, how)
        shard.write_for(REPLACED_LIMIT_S, until_replaced=True)
        shard.write_for(1.0)
        first, *others = shard.terms()
        assert first == 0
        assert len(others) == 1, f"served in turn: {shard.terms()}"


@pytest.mark.long
def test_a_proxy_that_ends_makes_no_second_primary(tmp_path: Path, network: None) -> None:
    """The others reach the primary by way of proxies, one for its bus; its own requests need none."""
    with ExitStack() as stack:
        relays = [stack.enter_context(relay(port)) for port in (PORT, BUS)]
        shard = Shard(stack, ONE_MACHINE, tmp_path, PROXY)
        relays[1].kill()
        shard.write_for(4.0)
        order = shard.terms()
        assert len(order) == len(set(order)), f"served in turn: {order}"


@pytest.mark.parametrize(
    ("places", "limit_s"),
    [(ONE_MACHINE, 0.5), (THREE_MACHINES, LEASE_S + 0.3)],
    ids=["one-machine", "three-machines"],
)
@pytest.mark.long
@pytest.mark.alone
def test_a_killed_primary_is_replaced_in_time(
    tmp_path: Path, network: None, places: tuple[Place, ...], limit_s: float
) -> None:
    with ExitStack() as stack:
        shard = Shard(stack, places, tmp_path)
        shard.processes[0].send_signal(signal.SIGKILL)
        killed_s = time.monotonic()
        shard.write_for(REPLACED_LIMIT_S, until_replaced=True)
        (served_s, successor) = shard.acknowledged[-1]
        print(f"served again after {served_s - killed_s:.3f} s")
        assert successor != 0
        assert served_s - killed_s < limit_s + BUSY_S
