"""The kinds of trouble. Each strikes both clusters at the same instant."""

import signal
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final, TypeAlias

import trio

from chaos.hiccups.clusters import MACHINES, PROXY_MACHINE, VICTIM, Cluster
from chaos.hosts import HUB, host, set_firewall
from chaos.launching import ServerProcess

# Longer than any hiccup with the retransmissions after it, so that a delay does not count as an error.
PATIENT_MS: Final = 15_000
# A cluster client looks for a new primary only after a timeout.
IMPATIENT_MS: Final = 1_000

Fault: TypeAlias = Callable[[Sequence[Cluster]], AbstractAsyncContextManager[None]]
Choice: TypeAlias = Callable[[Cluster], list[ServerProcess]]


@dataclass(frozen=True, slots=True)
class Trouble:
    """One kind of trouble.

    Attributes:
        fault: holds during its block.
        lasts_s: None for an outage, which lasts until both clusters have replaced the victim.
        settings: Grapevine's parameters meanwhile.
    """

    title: str
    fault: Fault
    lasts_s: float | None = None
    settings: Mapping[str, str] = field(default_factory=dict)

    @property
    def timeout_ms(self) -> int:
        """How long a client waits for a reply."""
        return IMPATIENT_MS if self.lasts_s is None else PATIENT_MS


def _primary(cluster: Cluster) -> list[ServerProcess]:
    return [cluster.processes[cluster.victim]]


def _machine(cluster: Cluster) -> list[ServerProcess]:
    return [process for address, process in cluster.processes.items() if address.host == host(VICTIM)]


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


def _share(percent: int) -> str:
    return f"-m statistic --mode random --probability {percent / 100}"


# A shard has two copies here, so the one that is left must be allowed to write.
_QUORUM: Final = {"write-quorum": "1", "write-durability": "quorum"}

TROUBLES: Final = {
    "pause-primary": Trouble("a primary pauses 1.2 s", partial(_paused, _primary), 1.2),
    "pause-machine": Trouble("a machine pauses 3 s", partial(_paused, _machine), 3),
    "pause-all": Trouble("all machines pause 2 s", partial(_paused, _all), 2),
    "long-pause-all": Trouble("all machines pause 10 s", partial(_paused, _all), 10),
    "steal-machine": Trouble(
        "a machine runs 100 ms in 400, for 6 s", partial(_starved, _machine, runs_ms=100, period_ms=400), 6
    ),
    "steal-all": Trouble(
        "all run 10 ms in 100, for 6 s", partial(_starved, _all, runs_ms=10, period_ms=100), 6
    ),
    "loss": Trouble("5% loss on all links for 6 s", _all_links(_share(5)), 6),
    "heavy-loss": Trouble("20% loss between machines for 6 s", _between_machines(_share(20)), 6),
    "cut-proxy": Trouble("the proxy's machine is cut off 2 s", _cut_off(PROXY_MACHINE), 2),
    "cut": Trouble("a machine is cut off 3 s", _cut_off(VICTIM), 3),
    "short-blip": Trouble("no link between machines for 1 s", _between_machines(), 1),
    "blip": Trouble("no link between machines for 3 s", _between_machines(), 3),
    "blip-all": Trouble("no link at all for 3 s", _all_links(), 3),
    "no-udp": Trouble("no UDP for 8 s", _between_machines("-p udp"), 8),
    "kill": Trouble("a primary is killed", _killed),
    "silence": Trouble("a machine goes silent", _silent),
    "silence-quorum": Trouble("a machine goes silent, with `quorum`", _silent, settings=_QUORUM),
    "long-cut": Trouble("a machine stays cut off", _cut_off(VICTIM)),
}
