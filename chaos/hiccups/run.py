"""Takes both clusters through the troubles, on the run's private machine, and prints the table."""

import json
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random
from typing import Final

import trio

from chaos.hiccups import table
from chaos.hiccups.clusters import MACHINES, PEER, Cluster, start_grapevine, start_peer
from chaos.hiccups.load import Application
from chaos.hiccups.troubles import IMPATIENT_MS, TROUBLES, Trouble
from chaos.hosts import HUB, bridged, inside
from chaos.launching import ServerFailed
from chaos.lifecycle import machine
from chaos.peers import PeerMissing
from chaos.scenarios.watch import NotWhole
from chaos.workloads.writers import SlotGroup, tags_for
from client.call import Refused, connect
from client.connection import NoAnswer
from client.inspection.cluster_view import ClusterView
from client.topology import Address

BEFORE_S: Final = (1.0, 1.4)  # varies, so that a trouble begins anywhere between two renewals of a lease
AFTER_S: Final = 2.0  # an election that the end of a trouble sets off shows within this time
OUTAGE_S_MAX: Final = 45.0
ROLE_POLL_S: Final = 0.05


@dataclass(frozen=True, slots=True)
class Plan:
    """The keys of TROUBLES to run, the two programs, and Grapevine's settings as `NAME=VALUE`."""

    kinds: list[str]
    program: list[str]
    peer: str
    settings: list[str]


@dataclass(slots=True)
class Result:
    """How many troubles have begun, those in which Grapevine was worse and why, and what ended the run."""

    begun: int = 0
    worse: list[str] = field(default_factory=list)
    reasons: list[str] = field(default_factory=list)
    failure: str = ""


class _Trial:
    """One cluster with its applications, during one trouble."""

    def __init__(self, cluster: Cluster, before: ClusterView, timeout_ms: int) -> None:
        self.cluster = cluster
        self.applications = {
            client: Application(way, _new_prefixes(before), timeout_ms)
            for client, way in cluster.ways.items()
        }
        self.victim_replaced = trio.Event()
        self._before = before
        self._failovers_s: list[float] = []

    async def watch_shard(self, primary: Address) -> None:
        """Notes each change of its replica's role, which is a failover in either product."""
        was_primary = False
        while True:
            with suppress(NoAnswer):  # the trouble may strike the replica too
                async with connect(self.cluster.replica_of[primary], IMPATIENT_MS) as replica:
                    while isinstance(role := await replica.request("ROLE"), list):
                        if (role[0] == b"master") != was_primary:
                            was_primary = not was_primary
                            self._note_failover(primary)
                        await trio.sleep(ROLE_POLL_S)
            await trio.sleep(ROLE_POLL_S)

    def _note_failover(self, primary: Address) -> None:
        self._failovers_s.append(trio.current_time())
        if primary == self.cluster.victim:
            self.victim_replaced.set()

    async def rows(self, began_s: float) -> dict[str, table.Row]:
        full_syncs = 0
        for address, node in (await self.cluster.healthy()).nodes.items():
            earlier = self._before.nodes[address]
            full_syncs += node.number("sync_full")
            if node.pid == earlier.pid:
                full_syncs -= earlier.number("sync_full")
        failovers_s = [at_s - began_s for at_s in self._failovers_s]
        return {
            client: table.Row(await application.harm(), failovers_s, full_syncs)
            for client, application in self.applications.items()
        }


def _new_prefixes(view: ClusterView) -> list[bytes]:
    groups = [
        SlotGroup(at, line.address, frozenset(range(line.slots[0][0], line.slots[0][1] + 1)))
        for at, line in enumerate(view.primaries())
    ]
    return [b"{%b}" % tag for (tag,) in tags_for(groups, Random(), wanted=1)]


async def _strike(trouble: Trouble, trials: Sequence[_Trial]) -> float:
    """Returns when the clusters have healed, with the time at which the trouble began."""
    await trio.sleep(Random().uniform(*BEFORE_S))
    async with trouble.fault([trial.cluster for trial in trials]):
        began_s = trio.current_time()
        if trouble.lasts_s is None:
            with trio.move_on_after(OUTAGE_S_MAX):
                for trial in trials:
                    await trial.victim_replaced.wait()
        else:
            await trio.sleep(trouble.lasts_s)
    await trio.sleep(AFTER_S)
    for trial in trials:
        await trial.cluster.healthy()
    return began_s


async def _measure(trouble: Trouble, clusters: Sequence[Cluster]) -> dict[str, table.Row]:
    trials = [_Trial(cluster, await cluster.arrange(), trouble.timeout_ms) for cluster in clusters]
    applications = [application for trial in trials for application in trial.applications.values()]
    async with trio.open_nursery() as watchers:
        for trial in trials:
            for primary in trial.cluster.replica_of:
                watchers.start_soon(trial.watch_shard, primary)
        async with trio.open_nursery() as clients:
            for application in applications:
                clients.start_soon(application.run)
            began_s = await _strike(trouble, trials)
            for application in applications:
                application.stop()
        watchers.cancel_scope.cancel()
    return {client: row for trial in trials for client, row in (await trial.rows(began_s)).items()}


async def _versions(ours: Cluster, peer: Cluster) -> str:
    version = (await ours.healthy()).nodes[ours.nodes[0]].version
    info = (await peer.healthy()).nodes[peer.nodes[0]].info
    name = info.get("server_name", "redis")
    return f"Grapevine {version}; the peer is {name.title()} {info[f'{name}_version']}."


async def _compare(plan: Plan, directory: Path, result: Result) -> None:
    peer = await start_peer(directory, plan.peer)
    ours = await start_grapevine(directory, plan.program, plan.settings)
    os.write(1, f"{await _versions(ours, peer)}\n\n{table.heading()}".encode())
    for kind in plan.kinds:
        result.begun += 1
        trouble = TROUBLES[kind]
        usual = await ours.configure(trouble.settings)
        rows = await _measure(trouble, (ours, peer))
        await ours.configure(usual)
        os.write(1, table.lines(trouble.title, rows).encode())

        worse = {client: row.harm for client, row in rows.items() if row.harm.is_worse_than(rows[PEER].harm)}
        if worse:
            result.worse.append(kind)
        for client, harm in worse.items():
            result.reasons += [f"{kind}, {client}: {count} x {text}" for text, count in harm.reasons.items()]


def main(directory: Path) -> None:
    """Reads plan.json in the directory, and writes result.json and the servers' logs there."""
    plan, result = Plan(**json.loads((directory / "plan.json").read_text())), Result()
    machine.prepare_for_hosts()
    try:
        with bridged(len(MACHINES)), inside(HUB):
            trio.run(_compare, plan, directory, result)
    except* (
        machine.Unavailable,
        ServerFailed,
        PeerMissing,
        NotWhole,
        Refused,
        NoAnswer,
        KeyboardInterrupt,
    ) as group:
        error: BaseException = group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        result.failure = str(error) or "interrupted"
    (directory / "result.json").write_text(json.dumps(asdict(result)))
