"""The two clusters. Each has three shards on three hosts, and each replica is away from its primary."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path
from random import Random
from typing import Final
from uuid import uuid4

import trio

from chaos.hosts import HUB, host, inside
from chaos.launching import COMMAND_S, READY_S, ServerFailed, ServerProcess, run_command
from chaos.peers import PeerOptions, form_peers, peer_command
from chaos.scenarios.watch import POLL_INTERVAL_S, Timeouts, Way, wait_whole
from chaos.workloads.writers import SlotGroup, tags_for
from client.call import call, call_ok, promote
from client.connection import NoAnswer
from client.inspection.cluster_view import ClusterView
from client.topology import Address

MACHINES: Final = (1, 2, 3)
VICTIM: Final = 1
PROXY_MACHINE: Final = 2
NODE_PORTS: Final = (7000, 7001)
ROUTER_PORT: Final = 6379
PROXY_PORT: Final = 6378
PEER_PORTS: Final = (8000, 8001)
PEER: Final = "peer"
MOVES_MAX: Final = 9


class Cluster:
    """Processes on the hosts. They end with the run's private machine.

    Attributes:
        nodes: the members that hold data.
        ways: how each kind of client reaches the cluster.
        replica_of: the replica of each primary, as `arrange` left them.
    """

    def __init__(self, directory: Path) -> None:
        self.nodes: list[Address] = []
        self.ways: dict[str, Way] = {}
        self.replica_of: dict[Address, Address] = {}
        self.processes: dict[Address, ServerProcess] = {}
        self._directory = directory
        self._commands: dict[Address, Sequence[str]] = {}

    @property
    def victim(self) -> Address:
        """The primary on the machine that has the trouble."""
        return next(primary for primary in self.replica_of if primary.host == host(VICTIM))

    def home(self, address: Address) -> Path:
        """The directory of the process at this address."""
        return self._directory / f"{address.host}-{address.port}"

    def add(self, address: Address, command: Sequence[str]) -> None:
        """Starts a new process on the host of `address`."""
        self.home(address).mkdir()
        self._commands[address] = command
        self.start(address)

    def start(self, address: Address) -> None:
        """Starts a process that was added before."""
        with inside(next(number for number in (HUB, *MACHINES) if host(number) == address.host)):
            log = self.home(address) / "log"
            # Linux shares the processors out by session, and the clients must not starve the servers.
            self.processes[address] = ServerProcess(
                str(address), self._commands[address], log, start_new_session=True
            )

    async def wait_started(self) -> None:
        """Raises ServerFailed if a process ends or does not answer."""
        deadline_s = trio.current_time() + READY_S
        for address, process in self.processes.items():
            while not await _answers(address):
                process.check_running()
                if trio.current_time() > deadline_s:
                    raise ServerFailed(f"{address} does not answer for {READY_S:.0f} s")
                await trio.sleep(POLL_INTERVAL_S)

    async def healthy(self) -> ClusterView:
        """Waits until the cluster has healed. Raises NotWhole, or ServerFailed if a process has ended."""
        for process in self.processes.values():
            process.check_running()
        return await wait_whole(self.nodes, Timeouts())

    async def arrange(self) -> ClusterView:
        """Gives each host one primary, so that every trouble meets the same cluster. Raises as `healthy`."""
        for _ in range(MOVES_MAX):
            view = await self.healthy()
            self.replica_of = {
                primary.address: replica.address
                for primary in view.primaries()
                for replica in view.replicas_of(primary.id)
            }
            choices = product(*self.replica_of.items())
            wanted = max(choices, key=lambda choice: len({each.host for each in choice}))
            if set(wanted) == set(self.replica_of):
                return view
            await promote(next(each for each in wanted if each not in self.replica_of))
        raise ServerFailed(f"the primaries are not spread after {MOVES_MAX} planned failovers")

    async def configure(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Sets these parameters on all nodes, and returns the values that they had."""
        before = {}
        for name, value in settings.items():
            match await call_ok(self.nodes[0], "CONFIG", "GET", name):
                case [_, bytes(old)]:
                    before[name] = old.decode()
            for node in self.nodes:
                await call_ok(node, "CONFIG", "SET", name, value)
        return before


def new_prefixes(view: ClusterView) -> list[bytes]:
    """For each primary, a prefix of keys that lie there and were never used."""
    groups = [
        SlotGroup(at, line.address, frozenset(range(line.slots[0][0], line.slots[0][1] + 1)))
        for at, line in enumerate(view.primaries())
    ]
    return [b"{%b}%b:" % (tag, uuid4().hex.encode()) for (tag,) in tags_for(groups, Random(), wanted=1)]


async def _answers(address: Address) -> bool:
    with suppress(NoAnswer):
        await call(address, "PING")
        return True
    return False


async def start_grapevine(directory: Path, program: Sequence[str], settings: Sequence[str]) -> Cluster:
    """Two nodes and a router on each host, with these `NAME=VALUE` settings. Raises ServerFailed."""
    cluster = Cluster(directory)
    seeds = ",".join(f"{host(number)}:{NODE_PORTS[0]}" for number in MACHINES)
    for number, port in product(MACHINES, (*NODE_PORTS, ROUTER_PORT)):
        address = Address(host(number), port)
        if port == ROUTER_PORT:
            words = ["router", "--set", f"router-proxy-port={PROXY_PORT}"]
        else:
            words = ["node", "--cluster"]
            cluster.nodes.append(address)
        words += ["--bind", address.host, "--port", str(port), "--dir", str(cluster.home(address))]
        for setting in (f"zone=zone-{number}", "protected-mode=no", "save=", *settings):
            words += ["--set", setting]
        cluster.add(address, [*program, *words, "--join", seeds])
    await cluster.wait_started()

    scale = ["scale", "--shards", "3", "--replicas", "1", "-u", f"redis://{cluster.nodes[0]}"]
    status, output = await run_command([*program, *scale], within_s=COMMAND_S)
    if status != 0:
        raise ServerFailed(f"grapevine scale: {output.strip()}")
    nodes = tuple(cluster.nodes)
    cluster.ways = {"proxy": Way(nodes, Address(host(PROXY_MACHINE), PROXY_PORT)), "cluster": Way(nodes)}
    return cluster


async def start_peer(directory: Path, program: str) -> Cluster:
    """A Valkey or Redis Cluster with its default timeouts. Raises ServerFailed or PeerMissing."""
    cluster, options = Cluster(directory), PeerOptions()
    primaries = [Address(host(number), PEER_PORTS[0]) for number in MACHINES]
    replicas = [Address(host(number), PEER_PORTS[1]) for number in (*MACHINES[1:], MACHINES[0])]
    cluster.nodes = primaries + replicas
    for address in cluster.nodes:
        command = peer_command(program, address, cluster.home(address), options)
        cluster.add(address, [*command, "--protected-mode", "no"])
    await cluster.wait_started()
    await form_peers(cluster.nodes, options)
    cluster.ways = {PEER: Way(tuple(cluster.nodes))}
    return cluster
