"""The kinds of trouble. Each strikes both clusters at the same instant."""

import signal
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import trio

from chaos.hiccups.clusters import MACHINES, PROXY_MACHINE, ROUTER_PORT, VICTIM, Cluster, new_prefixes
from chaos.hiccups.verdict import Severity
from chaos.hosts import HUB, host, set_firewall
from chaos.launching import ServerProcess
from chaos.scenarios.watch import Way
from client.call import call_ok
from client.topology import Address

# Longer than any hiccup with the retransmissions after it, so that a delay does not count as an error.
PATIENT_MS: Final = 15_000
# A cluster client looks for a new primary only after a timeout.
IMPATIENT_MS: Final = 1_000

BULK_VALUE: Final = b"v" * 100_000
BULK_PAUSE_S: Final = 0.045
BUSY_SCRIPT: Final = """
local function now()
    local time = redis.call('TIME')
    return time[1] + time[2] / 1e6
end
local deadline = now() + ARGV[1]
while now() < deadline do end
"""

type Fault = Callable[[Sequence[Cluster]], AbstractAsyncContextManager[None]]
type Choice = Callable[[Cluster], list[ServerProcess]]


@dataclass(frozen=True, slots=True)
class Trouble:
    """One kind of trouble.

    Attributes:
        fault: holds during its block. It gets Grapevine's cluster and then the peer's.
        lasts_s: None for an outage, which lasts until both clusters have replaced the victim.
        machines: those that it strikes. A shard whose primary is on another one is healthy.
        settings: Grapevine's parameters meanwhile.
        ends_on_timeout: it releases the held writes just as the clients that retry give up on them.
        outlasts_retry: no server runs until the first retry of such a client has timed out too.
    """

    title: str
    fault: Fault
    lasts_s: float | None
    severity: Severity = Severity.HICCUP
    machines: Sequence[int] = MACHINES
    settings: Mapping[str, str] = field(default_factory=dict)
    ends_on_timeout: bool = False
    outlasts_retry: bool = False

    def strikes(self, address: Address) -> bool:
        return address.host in map(host, self.machines)

    @property
    def is_outage(self) -> bool:
        return self.lasts_s is None

    @property
    def timeout_ms(self) -> int:
        """How long the client that repeats nothing waits for a reply."""
        return IMPATIENT_MS if self.is_outage else PATIENT_MS


def _primary(cluster: Cluster) -> list[ServerProcess]:
    return [cluster.processes[cluster.victim]]


def _machine(cluster: Cluster) -> list[ServerProcess]:
    return [process for address, process in cluster.processes.items() if address.host == host(VICTIM)]


def _proxy(cluster: Cluster) -> list[ServerProcess]:
    """The peer has none."""
    router = cluster.processes.get(Address(host(PROXY_MACHINE), ROUTER_PORT))
    return [router] if router else []


def _all(cluster: Cluster) -> list[ServerProcess]:
    return list(cluster.processes.values())


@asynccontextmanager
async def _paused(choose: Choice, clusters: Sequence[Cluster]) -> AsyncIterator[None]:
    processes = [process for cluster in clusters for process in choose(cluster)]
    for process in processes:
        process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGCONT)


@asynccontextmanager
async def _starved(
    choose: Choice, clusters: Sequence[Cluster], *, runs_ms: int, period_ms: int
) -> AsyncIterator[None]:
    async def steal() -> None:
        while True:
            async with _paused(choose, clusters):
                await trio.sleep((period_ms - runs_ms) / 1000)
            await trio.sleep(runs_ms / 1000)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(steal)
        yield
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def _killed(clusters: Sequence[Cluster]) -> AsyncIterator[None]:
    for cluster in clusters:
        cluster.processes[cluster.victim].kill()
    yield
    for cluster in clusters:
        cluster.processes[cluster.victim].wait()
        cluster.start(cluster.victim)


@asynccontextmanager
async def _dropping(matches: Mapping[int, str], _clusters: Sequence[Cluster]) -> AsyncIterator[None]:
    """Each host drops what matches as it arrives, so that the sender's kernel reports nothing."""
    async with trio.open_nursery() as nursery:
        for number, match in matches.items():
            rules = [f"INPUT ! -i lo {match} -j DROP"]
            nursery.start_soon(trio.to_thread.run_sync, set_firewall, number, rules)
    yield
    async with trio.open_nursery() as nursery:
        for number in matches:
            nursery.start_soon(trio.to_thread.run_sync, set_firewall, number, ())


def _all_links(match: str = "") -> Fault:
    return partial(_dropping, dict.fromkeys((HUB, *MACHINES), match))


def _between_machines(match: str = "") -> Fault:
    return partial(_dropping, dict.fromkeys(MACHINES, f"! -s {host(HUB)} {match}"))


def _cut_off(number: int) -> Fault:
    """From the other machines. Clients still reach it."""
    return partial(_dropping, dict.fromkeys(MACHINES, f"-s {host(number)}") | {number: f"! -s {host(HUB)}"})


@asynccontextmanager
async def _silent(clusters: Sequence[Cluster]) -> AsyncIterator[None]:
    """It stops hearing first, or it could acknowledge writes after its replica has stopped hearing it."""
    others = {number: f"-s {host(VICTIM)}" for number in (HUB, *MACHINES) if number != VICTIM}
    async with _dropping({VICTIM: ""}, clusters), _dropping(others, clusters):
        yield


@asynccontextmanager
async def _busy(clusters: Sequence[Cluster], *, for_s: float) -> AsyncIterator[None]:
    """Valkey's clock stands still in a script. It has one thread, so a pause does the same to it."""
    ours, peer = clusters
    run = partial(call_ok, timeout_ms=PATIENT_MS)
    async with trio.open_nursery() as nursery, _paused(_primary, [peer]):
        nursery.start_soon(run, ours.victim, "EVAL", BUSY_SCRIPT, 0, str(for_s))
        yield


@asynccontextmanager
async def _flapping(
    fault: Fault, clusters: Sequence[Cluster], *, times: int, down_s: float, up_s: float
) -> AsyncIterator[None]:
    """Its block does not end before the last flap has."""

    async def flap() -> None:
        for turn in range(times):
            await trio.sleep(up_s if turn else 0)
            async with fault(clusters):
                await trio.sleep(down_s)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(flap)
        yield


@asynccontextmanager
async def _loaded(fault: Fault, clusters: Sequence[Cluster]) -> AsyncIterator[None]:
    """Each shard is offered 2 MB a second meanwhile, which its replica must catch up on."""

    async def write(cluster: Cluster, key: bytes) -> None:
        async with Way(tuple(cluster.nodes)).connect(PATIENT_MS) as client:
            while True:
                await client.write("SET", key, BULK_VALUE, key=key)
                await trio.sleep(BULK_PAUSE_S)

    keys = {cluster: new_prefixes(await cluster.healthy()) for cluster in clusters}
    async with trio.open_nursery() as nursery:
        for cluster in clusters:
            for key in keys[cluster]:
                nursery.start_soon(write, cluster, key)
        async with fault(clusters):
            yield
        nursery.cancel_scope.cancel()


def _share(percent: int) -> str:
    return f"-m statistic --mode random --probability {percent / 100}"


# A shard has two copies here, so the one that is left must be allowed to write.
QUORUM: Final = {"write-quorum": "1", "write-durability": "quorum"}

_stall: Final = partial(Trouble, severity=Severity.STALL)
_long: Final = partial(Trouble, severity=Severity.LONG)
_outage: Final = partial(Trouble, lasts_s=None, severity=Severity.OUTAGE, machines=[VICTIM])

_SHORT: Final = {
    "pause-primary": Trouble("a primary pauses 1.2 s", partial(_paused, _primary), 1.2, machines=[VICTIM]),
    "pause-machine": Trouble("a machine pauses 3 s", partial(_paused, _machine), 3, machines=[VICTIM]),
    "pause-all": Trouble("all machines pause 2 s", partial(_paused, _all), 2),
    "long-pause-all": Trouble("all machines pause 10 s", partial(_paused, _all), 10, outlasts_retry=True),
    "steal-machine": Trouble(
        "a machine runs 100 ms in 400, for 6 s",
        partial(_starved, _machine, runs_ms=100, period_ms=400),
        6,
        machines=[VICTIM],
    ),
    "steal-all": Trouble(
        "all run 10 ms in 100, for 6 s", partial(_starved, _all, runs_ms=10, period_ms=100), 6
    ),
    "loss": Trouble("5% loss on all links for 6 s", _all_links(_share(5)), 6),
    "heavy-loss": Trouble("20% loss between machines for 6 s", _between_machines(_share(20)), 6),
    "cut-proxy": Trouble(
        "the proxy's machine is cut off 2 s", _cut_off(PROXY_MACHINE), 2, machines=[PROXY_MACHINE]
    ),
    "cut": Trouble("a machine is cut off 3 s", _cut_off(VICTIM), 3, machines=[VICTIM]),
    "short-blip": Trouble("no link between machines for 1 s", _between_machines(), 1),
    "blip": Trouble("no link between machines for 3 s", _between_machines(), 3),
    "blip-all": Trouble("no link at all for 3 s", _all_links(), 3),
    "no-udp": Trouble("no UDP for 8 s", _between_machines("-p udp"), 8),
}
_OUTAGES: Final = {
    "kill": _outage("a primary is killed", _killed),
    "silence": _outage("a machine goes silent", _silent),
    "silence-quorum": _outage("a machine goes silent, with `quorum`", _silent, settings=QUORUM),
    "long-cut": _outage("a machine stays cut off", _cut_off(VICTIM)),
}
_LONG: Final = {
    "busy-primary": _stall("a primary is busy for 3.5 s", partial(_busy, for_s=3.5), 3.5, machines=[VICTIM]),
    "pause-proxy": _stall("the proxy pauses 3.5 s", partial(_paused, _proxy), 3.5, machines=[PROXY_MACHINE]),
    "pause-all-7": _long("all machines pause 7 s", partial(_paused, _all), 7),
    "pause-machine-20": _long("a machine pauses 20 s", partial(_paused, _machine), 20, machines=[VICTIM]),
    "blip-3.5": _long("no link between machines for 3.5 s", _between_machines(), 3.5),
    "blip-12": _long("no link between machines for 12 s", _between_machines(), 12),
    # Writes are held for about 0.5 s less than a cut lasts. If that equals a client's timeout, its
    # close races the reply, and chance decides whether a write runs twice.
    "blip-loaded": replace(
        _long("no link for 5.5 s, at 2 MB/s a shard", partial(_loaded, _between_machines()), 5.5),
        ends_on_timeout=True,
    ),
    "blip-loaded-6.5": _long(
        "no link for 6.5 s, at 2 MB/s a shard", partial(_loaded, _between_machines()), 6.5
    ),
    "cut-proxy-7.5": _long(
        "the proxy's machine is cut off 7.5 s", _cut_off(PROXY_MACHINE), 7.5, machines=[PROXY_MACHINE]
    ),
    "cut-6": _long("a machine is cut off 6 s", _cut_off(VICTIM), 6, machines=[VICTIM]),
    "cut-20": _long("a machine is cut off 20 s", _cut_off(VICTIM), 20, machines=[VICTIM]),
    "flap": _long(
        "links flap for 11 s: 2 s down, 1 s up",
        partial(_flapping, _between_machines(), times=4, down_s=2, up_s=1),
        11,
    ),
    "freeze": _outage("a primary freezes, and is replaced", partial(_paused, _primary)),
}
GROUPS: Final = {"short": _SHORT, "outages": _OUTAGES, "long": _LONG}
TROUBLES: Final = _SHORT | _OUTAGES | _LONG
