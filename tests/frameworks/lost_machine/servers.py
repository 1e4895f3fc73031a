"""Three servers, each with a node and a router of a drop-in, a Redis and a Sentinel.

The applications' host has a router without a vote, and HAProxy.
"""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

import trio

from chaos.hiccups.clusters import MACHINES, Cluster
from chaos.hosts import HUB, host, replace_kernel, unplug
from chaos.launching import COMMAND_S, READY_S, ServerFailed, run_command
from client.call import call_ok, promote
from client.ports import LOCAL_HOST
from client.topology import Address, parse_info
from deploy.drop_in.preset import preset_beside
from deploy.spec.settings import SharedSettings
from tests.frameworks.lost_machine.roles import Entrance

NODE_PORT: Final = 7000
ROUTER_PORT: Final = 6379
SENTINEL_PORT: Final = 26379
HAPROXY_PORT: Final = 6390
PEER_PORT: Final = 8000
PEER_SENTINEL_PORT: Final = 28000
POLL_S: Final = 0.2

SENTINEL: Final = """\
sentinel monitor mymaster {host} {port} 2
sentinel down-after-milliseconds mymaster 5000
sentinel failover-timeout mymaster 15000
"""
# The recipe of docs/operate/one-address.md, without TLS. `balance first` sends all to the victim.
HAPROXY: Final = r"""listen cache
    mode tcp
    bind {address}
    balance first
    option redispatch 1
    timeout connect 1s
    timeout check 5s
    timeout client 24h
    timeout server 24h
    option tcp-check
    tcp-check send PING\r\n
    tcp-check expect rstring ^(.PONG|-NOAUTH)
    default-server check inter 1s fastinter 200ms on-marked-down shutdown-sessions
"""


async def wait_for(missing: Callable[[], Awaitable[str]]) -> None:
    """Polls until nothing is missing. Raises ServerFailed with what still is."""
    deadline_s = trio.current_time() + READY_S
    while what := await missing():
        if trio.current_time() > deadline_s:
            raise ServerFailed(f"waited {READY_S:.0f} s for {what}")
        await trio.sleep(POLL_S)


async def _info(address: Address) -> dict[str, str]:
    return parse_info(await call_ok(address, "INFO"), address)


class Servers:
    """All processes but the applications. The methods that start some raise ServerFailed."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._cluster = Cluster(directory)
        self._machines = list(MACHINES)  # the victim is the first

    def _at(self, port: int) -> list[Address]:
        return [Address(host(number), port) for number in self._machines]

    def entrances(self) -> dict[str, Entrance]:
        """The ways in. Each list of addresses begins with the victim's."""
        return {
            "peer": Entrance("sentinel", self._at(PEER_SENTINEL_PORT)),
            "own": Entrance("plain", [Address(LOCAL_HOST, ROUTER_PORT)]),
            "haproxy": Entrance("plain", [Address(host(HUB), HAPROXY_PORT)]),
            "sentinel": Entrance("sentinel", self._at(SENTINEL_PORT)),
            "remote": Entrance("plain", self._at(ROUTER_PORT)[:1]),
        }

    async def start_drop_in(self, program: Sequence[str], settings: Sequence[str]) -> None:
        """Starts it. The machine that its Sentinel ports name becomes the victim."""
        nodes = self._cluster.nodes = self._at(NODE_PORT)
        shared = (*preset_beside(SharedSettings(settings)), "protected-mode=no", *settings)

        def add(kind: str, address: Address, *own: str) -> None:
            words = [kind, "--port", str(address.port), "--dir", str(self._cluster.home(address))]
            words += ["--bind", f"{address.host} {LOCAL_HOST}", "--join", ",".join(map(str, nodes))]
            self._cluster.add(address, [*program, *words, *(f"--set={each}" for each in (*shared, *own))])

        for node, router in zip(nodes, self._at(ROUTER_PORT), strict=True):
            add("node", node, "cluster-enabled=yes")
            add("router", router, f"sentinel-port={SENTINEL_PORT}")
        add("router", Address(host(HUB), ROUTER_PORT), "router-votes=no")
        await self._cluster.wait_started()

        scale = ["scale", "--shards", "1", "--replicas", "2", "-u", f"redis://{nodes[0]}"]
        status, output = await run_command([*program, *scale], within_s=COMMAND_S)
        if status != 0:
            raise ServerFailed(f"grapevine scale: {output.strip()}")
        await wait_for(self._choose_victim)

    async def _choose_victim(self) -> str:
        question = "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"
        named, *others = [await call_ok(each, *question) for each in self._at(SENTINEL_PORT)]
        if not isinstance(named, list) or any(each != named for each in others):
            return "the Sentinel ports to name one router"
        self._machines.sort(key=lambda number: host(number).encode() != named[0])
        return ""

    async def place_primary(self, *, at_victim: bool) -> str:
        """Moves the drop-in's primary, and returns its host."""
        wanted = self._at(NODE_PORT)[0 if at_victim else 1]
        if wanted not in [each.address for each in (await self._cluster.healthy()).primaries()]:
            await promote(wanted)
            await self._cluster.healthy()
        return wanted.host

    async def start_peer(self, program: str, primary_host: str) -> None:
        """Returns when each Sentinel knows the replicas and the other Sentinels."""

        def add(address: Address, lines: str, *options: str) -> None:
            file = self._directory / f"{address.host}-{address.port}.conf"
            place = f"bind {address.host}\nport {address.port}\ndir {self._cluster.home(address)}\n"
            file.write_text(f"{place}protected-mode no\n{lines}")
            self._cluster.add(address, [program, str(file), *options])

        for address in self._at(PEER_PORT):
            follows = "" if address.host == primary_host else f"replicaof {primary_host} {PEER_PORT}\n"
            add(address, f"repl-diskless-sync-delay 0\n{follows}")
        await self._cluster.wait_started()

        for address in self._at(PEER_SENTINEL_PORT):
            add(address, SENTINEL.format(host=primary_host, port=PEER_PORT), "--sentinel")
        await self._cluster.wait_started()
        await wait_for(self._unready_sentinel)

    async def _unready_sentinel(self) -> str:
        for address in self._at(PEER_SENTINEL_PORT):
            if "slaves=2,sentinels=3" not in (await _info(address))["master0"]:
                return f"the Sentinel at {address}"
        return ""

    async def start_haproxy(self) -> None:
        address = Address(host(HUB), HAPROXY_PORT)
        file = self._directory / "haproxy.cfg"
        routers = "".join(f"    server {each.host} {each}\n" for each in self._at(ROUTER_PORT))
        file.write_text(HAPROXY.format(address=address) + routers)
        self._cluster.add(address, ["haproxy", "-db", "-n", "400", "-f", str(file)])
        await self._cluster.wait_started()

    async def versions(self) -> str:
        ours = await _info(self._at(NODE_PORT)[0])
        peer = await _info(self._at(PEER_PORT)[0])
        name = peer.get("server_name", "redis")
        return f"Grapevine {ours['grapevine_version']}; the peer is {name.title()} {peer[f'{name}_version']}"

    def cut_power(self) -> None:
        """The victim's link goes first, so that no client learns of the end of its connections."""
        unplug(self._machines[0])
        for address in self._on_victim():
            self._cluster.processes[address].kill()

    def boot(self) -> None:
        """The victim returns with its files, and knows none of its connections."""
        replace_kernel(self._machines[0])
        for address in self._on_victim():
            self._cluster.processes[address].wait()
            self._cluster.start(address)

    def _on_victim(self) -> list[Address]:
        return [each for each in self._cluster.processes if each.host == host(self._machines[0])]
