"""The outage of a failover across machines, for which network namespaces stand in. It needs root.

On one machine, the voters can see that a killed primary's process is gone. From other machines they cannot,
so those that have granted its lease wait until it has expired. The clusters and faults are those of
`grapevine chaos hiccups`, and the writers those of failover.py.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random
from statistics import median
from typing import Final

import trio

from bench import failover
from bench.failover import FAST_REDIS, OP_TIMEOUT_MS, SEED, Outage
from chaos.checkers.gaps import longest_gap, tally
from chaos.hiccups.clusters import MACHINES, Cluster, start_grapevine, start_peer
from chaos.hiccups.trial import BEFORE_S, OUTAGE_S_MAX, POLL_S
from chaos.hiccups.troubles import QUORUM, TROUBLES
from chaos.hosts import HUB, bridged, inside
from chaos.launching import ServerFailed
from chaos.lifecycle import machine
from chaos.scenarios.hurt_primary import Plan
from chaos.scenarios.watch import Way, read_back, slot_groups, writing
from chaos.workloads.history import History, Write
from client.call import call
from client.connection import WriteOutcome
from client.topology import Address
from deploy.local.spawn import grapevine_argv

ROUNDS: Final = 5
PEER_ROUNDS: Final = 3
WITH_QUORUM: Final = "grapevine, quorum"
FAULTS: Final = {"kill-primary": TROUBLES["kill"].fault, "lose-machine": TROUBLES["silence"].fault}


@dataclass(slots=True)
class _Rounds:
    """What the rounds of one fault have shown so far."""

    gaps_ms: list[float] = field(default_factory=list)
    other_gaps_ms: list[float] = field(default_factory=list)
    writes: list[Write] = field(default_factory=list)
    missing: int = 0


def measure(directory: Path, redis_program: str | None, *, quick: bool) -> list[Outage]:
    """Prints and returns the outages of Grapevine, and of Redis if there is one.

    Raises:
        Unavailable: the run has failed, and has printed why.
    """
    directory.mkdir(parents=True)
    (directory / "plan.json").write_text(json.dumps({"redis_program": redis_program, "quick": quick}))
    machine.run_privately(__name__, directory)
    return [Outage(**each) for each in json.loads((directory / "result.json").read_text())]


def main(directory: Path) -> None:
    """The part that runs in the private namespaces. It reads plan.json, and writes result.json."""
    plan = json.loads((directory / "plan.json").read_text())
    machine.prepare_for_hosts()
    with bridged(len(MACHINES)), inside(HUB):
        found = trio.run(_compare, directory, plan["redis_program"], plan["quick"])
    (directory / "result.json").write_text(json.dumps([asdict(each) for each in found]))


async def _compare(directory: Path, redis_program: str | None, quick: bool) -> list[Outage]:
    ours = await start_grapevine(directory, grapevine_argv([]), ())
    found = await _outages("grapevine", ours, {}, 1 if quick else ROUNDS)
    found += await _outages(WITH_QUORUM, ours, QUORUM, 1 if quick else ROUNDS)
    if redis_program is None:
        return found

    for process in ours.processes.values():
        process.kill_and_wait()
    peer = await start_peer(directory, redis_program)
    timeout = {"cluster-node-timeout": "1000"}
    return found + await _outages(FAST_REDIS, peer, timeout, 1 if quick else PEER_ROUNDS)


async def _outages(server: str, cluster: Cluster, settings: Mapping[str, str], count: int) -> list[Outage]:
    found = []
    for fault in FAULTS:
        rounds = _Rounds()
        for _ in range(count):
            await cluster.healthy()
            await cluster.configure(settings)  # a restarted node has forgotten them
            await _round(cluster, fault, rounds)

        counts = tally(rounds.writes)
        outage = Outage(
            server,
            fault,
            count,
            gap_median_ms=median(rounds.gaps_ms),
            gap_worst_ms=max(rounds.gaps_ms),
            elsewhere_worst_ms=max(rounds.other_gaps_ms),
            acknowledged=counts[WriteOutcome.ACKNOWLEDGED],
            refused=counts[WriteOutcome.NOT_APPLIED],
            unknown=counts[WriteOutcome.UNKNOWN],
            missing=rounds.missing,
        )
        print(failover.line(outage), flush=True)
        found.append(outage)
    return found


async def _round(cluster: Cluster, fault: str, rounds: _Rounds) -> None:
    groups = slot_groups(await cluster.arrange())
    victim = next(group.index for group in groups if group.primary == cluster.victim)
    plan = Plan(cluster.victim, seed=SEED, op_timeout_ms=OP_TIMEOUT_MS)
    way, history = Way(tuple(cluster.nodes)), History()

    async with writing(plan, groups, way, history, _clock_ms):
        from_ms = _clock_ms()
        await trio.sleep(Random().uniform(*BEFORE_S))
        async with FAULTS[fault]([cluster]):
            await _wait_served_by(cluster.replica_of[cluster.victim], victim, history)
            await trio.sleep(plan.settle_ms / 1000)
            to_ms = _clock_ms()

    writes = list(history.since(0))
    gaps_ms = {group.index: longest_gap(writes, group.index, from_ms, to_ms).length_ms for group in groups}
    rounds.gaps_ms.append(gaps_ms.pop(victim))
    rounds.other_gaps_ms += gaps_ms.values()
    rounds.writes += writes

    await cluster.healthy()
    losses, _, unread = await read_back(way, writes, plan.timeouts, OP_TIMEOUT_MS)
    if unread:
        raise ServerFailed(f"{fault}: {unread}")
    rounds.missing += len(losses)


async def _wait_served_by(successor: Address, group: int, history: History) -> None:
    """Returns when this replica is the primary, and a write to its slots has been acknowledged since."""
    deadline_s = trio.current_time() + OUTAGE_S_MAX
    while not await _is_primary(successor):
        await _pause_before(deadline_s, f"{successor} has not taken over")

    promoted_at = len(history)
    while not any(
        write.group == group and write.outcome is WriteOutcome.ACKNOWLEDGED
        for write in history.since(promoted_at)
    ):
        await _pause_before(deadline_s, f"the new primary {successor} has acknowledged no write")


async def _pause_before(deadline_s: float, failure: str) -> None:
    if trio.current_time() > deadline_s:
        raise ServerFailed(f"{failure} within {OUTAGE_S_MAX:.0f} s")
    await trio.sleep(POLL_S)


async def _is_primary(address: Address) -> bool:
    role = await call(address, "ROLE")
    return isinstance(role, list) and role[0] == b"master"


def _clock_ms() -> float:
    return trio.current_time() * 1000
