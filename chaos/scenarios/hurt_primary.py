"""Injects a fault into one primary per round under write load; measures the outage and lost writes.

A round:

    warm up      writers run against the whole cluster for a moment
    choose       a primary with a replica, by the seed; prove which process it is
    hurt         SIGKILL, or SIGSTOP and after a while SIGCONT, or CLUSTER FAILOVER at its best replica
    heal         wait until the cluster is healthy again: promoted, restarted or thawed, in sync
    settle       a moment more, so that an outage at the very end of the healing is fully measured
    check        read back every write that was acknowledged this round

Victims are chosen among primaries in slot order, so the same seed picks the same shards in every run.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

import trio

from chaos.checkers.gaps import Gap, longest_gap, tally
from chaos.checkers.losses import Loss
from chaos.faults.processes import Refused, Target, freeze, kill, prove, thaw
from chaos.scenarios.watch import (
    POLL_TIMEOUT_MS,
    CannotBegin,
    NotWhole,
    Timeouts,
    Way,
    poll,
    read_back,
    wait_whole,
    way_in,
    whole_at_start,
    writing,
)
from chaos.workloads.history import History, Write
from chaos.workloads.writers import Load, SlotGroup
from client.call import call
from client.connection import NoAnswer, WriteOutcome
from client.inspection.cluster_view import ClusterView
from client.inspection.node_view import observe
from client.resp import ErrorReply
from client.topology import Address, BadView, NodeLine

FREEZE_MS: Final = 6_000.0  # longer than the default patience, so that a replica takes over
HAND_OVER_POLL_INTERVAL_S: Final = 0.005


class Fault(StrEnum):
    """What happens to the victim. The value is the scenario's name."""

    KILL = "kill-primary"
    FREEZE = "freeze-primary"
    HAND_OVER = "hand-over"


@dataclass(frozen=True, slots=True)
class Plan:
    """One run of the scenario. Times in milliseconds.

    entry: any member of the cluster.
    freeze_ms: with Fault.FREEZE, how long the victim is frozen.
    op_timeout_ms: a write without a reply for this long counts as unknown. It limits the resolution for
    outages of nodes that are silent instead of refusing.
    warm_up_ms, settle_ms: see the round above. Gaps during settle_ms count too.
    durability: the write-durability that every node must have; '' accepts any.
    """

    entry: Address
    fault: Fault = Fault.KILL
    rounds: int = 5
    freeze_ms: float = FREEZE_MS
    seed: int = 0
    load: Load = field(default_factory=Load)
    timeouts: Timeouts = field(default_factory=Timeouts)
    op_timeout_ms: float = 250.0
    warm_up_ms: float = 1_000.0
    settle_ms: float = 500.0
    durability: str = ""

    def __post_init__(self) -> None:
        if not 1 <= self.rounds <= 1_000:
            raise ValueError(f"rounds={self.rounds}: between 1 and 1000")
        if not 10 <= self.freeze_ms <= 60_000:
            raise ValueError(f"freeze_ms={self.freeze_ms}: between 10 and 60000")
        if not 10 <= self.op_timeout_ms <= 60_000:
            raise ValueError(f"op_timeout_ms={self.op_timeout_ms}: between 10 and 60000")


@dataclass(frozen=True, slots=True)
class RoundResult:
    """What one round showed."""

    number: int
    victim: Address
    pid: int
    slot_count: int
    replica_lag_bytes: int  # of the victim's best replica, just before the fault
    promoted: (
        Address | None
    )  # the final owner of the victim's slots; the victim itself if there was no failover
    healed_ms: float | None  # from the fault until the cluster was healthy; None if it never was
    victim_gap: Gap  # longest stretch without an acknowledged write in the victim's slots
    other_gap: Gap  # the same for the worst of the other shards
    hurt_ms: float  # when the fault was injected
    counts: dict[WriteOutcome, int]
    losses: tuple[Loss, ...]
    false_refusals: tuple[Write, ...]
    unread: str  # why the check could not run; '' if it ran


@dataclass(frozen=True, slots=True)
class Result:
    """What the run showed. `ended_early` says why fewer rounds were made than planned."""

    plan: Plan
    rounds: tuple[RoundResult, ...]
    losses: tuple[Loss, ...]  # from all checks, including the final one over all rounds
    false_refusals: tuple[Write, ...]
    unread: str
    acknowledged: int
    ended_early: str = ""


def slot_groups(view: ClusterView) -> list[SlotGroup]:
    """The slots of each primary, in slot order."""
    ranges = next(iter(view.nodes.values())).ranges
    slots: dict[Address, set[int]] = {}
    for each in ranges:
        slots.setdefault(each.primary, set()).update(range(each.first, each.last + 1))
    return [
        SlotGroup(index, address, frozenset(held))
        for index, (address, held) in enumerate(sorted(slots.items(), key=lambda item: min(item[1])))
    ]


def choose_victim(view: ClusterView, rng: random.Random) -> NodeLine:
    """A primary that has a replica with its link up.

    Raises:
        CannotBegin: there is none; killing a primary without a replica measures only the restart.
    """
    candidates = [line for line in view.primaries() if lag_bytes(view, line) is not None]
    if not candidates:
        raise CannotBegin(
            "no primary has a replica in sync, so no failover is possible. Add replicas (`grapevine up"
            " --replicas 1`)."
        )
    return candidates[rng.randrange(len(candidates))]


def lag_bytes(view: ClusterView, primary: NodeLine) -> int | None:
    """How far its best replica with a link is behind `primary`; None when it has no such replica."""
    best = best_replica(view, primary)
    return None if best is None else best[0]


def best_replica(view: ClusterView, primary: NodeLine) -> tuple[int, Address] | None:
    """The replica with a link that is least behind `primary`, as (bytes behind, address)."""
    node = view.nodes.get(primary.address)
    linked = [
        (max(0, node.offset - replica.offset), replica.address)
        for line in view.replicas_of(primary.id)
        if node and (replica := view.nodes.get(line.address)) and replica.link_up and not replica.loading
    ]
    return min(linked, default=None)


def owner_of(view: ClusterView, slot: int) -> Address | None:
    """The primary of `slot`, according to the first node that answered."""
    for node in view.nodes.values():
        return next((each.primary for each in node.ranges if each.first <= slot <= each.last), None)
    return None


async def check(plan: Plan, say: Callable[[str], None]) -> tuple[list[Address], ClusterView]:
    """What `run` does before its first write. Returns the members and their view. Raises as `run`."""
    addresses, view = await whole_at_start(plan.entry, plan.timeouts, say)
    await _check_durability(plan, addresses)
    choose_victim(view, random.Random(plan.seed))
    return addresses, view


async def run(plan: Plan, say: Callable[[str], None]) -> Result:
    """Runs the scenario against a running cluster. `say` gets one line for each step.

    Raises:
        CannotBegin: the cluster is unhealthy at the start, or no primary has a replica.
        Refused: the first victim is not provably a process of this machine.
        NotConnected, ConnectionLost, BadView: plan.entry is not a member of a cluster.
    """
    addresses, view = await check(plan, say)
    way = await way_in(plan.entry, addresses, timeout_ms=1_000)
    if way.endpoint is not None:
        say(f"writes go through {way.endpoint}, which leads to the primary")
    groups = slot_groups(view)
    began = trio.current_time()

    def clock_ms() -> float:
        return (trio.current_time() - began) * 1000

    rng = random.Random(plan.seed)
    history = History()
    rounds: list[RoundResult] = []
    ended_early = ""
    async with writing(plan, groups, way, history, clock_ms):
        for number in range(1, plan.rounds + 1):
            result, ended_early = await _round(number, plan, way, groups, rng, history, clock_ms, say)
            if result is not None:
                rounds.append(result)
            if ended_early:
                say(f"ends after round {number} of {plan.rounds}: {ended_early}")
                break
    say("reading every acknowledged write back")
    losses, refusals, unread = await read_back(way, list(history.since(0)), plan.timeouts, plan.op_timeout_ms)
    known = {loss.write.key: loss for each in rounds for loss in each.losses} | {
        loss.write.key: loss for loss in losses
    }
    return Result(
        plan=plan,
        rounds=tuple(rounds),
        losses=tuple(known.values()),
        false_refusals=refusals,
        unread=unread,
        acknowledged=tally(history.since(0))[WriteOutcome.ACKNOWLEDGED],
        ended_early=ended_early,
    )


async def _check_durability(plan: Plan, addresses: Sequence[Address]) -> None:
    """Checks write-durability. With a weaker setting on any node, the result would prove nothing.

    Raises:
        CannotBegin: some node has another write-durability than the plan.
    """
    if not plan.durability:
        return
    for address in addresses:
        answer = await call(address, "CONFIG", "GET", "write-durability")
        found = answer[1] if isinstance(answer, list) and len(answer) == 2 else answer
        if found != plan.durability.encode():
            raise CannotBegin(
                f"--durability {plan.durability}: write-durability of {address} is {found!r}: start "
                f"the cluster with grapevine up --set write-durability={plan.durability}"
            )


async def _round(
    number: int,
    plan: Plan,
    way: Way,
    groups: Sequence[SlotGroup],
    rng: random.Random,
    history: History,
    clock_ms: Callable[[], float],
    say: Callable[[str], None],
) -> tuple[RoundResult | None, str]:
    """Runs one round. Returns its result, and the reason to end the run early ('' to continue)."""
    addresses, first_index, from_ms = way.members, len(history), clock_ms()
    await trio.sleep(plan.warm_up_ms / 1000)
    view = await poll(addresses)
    try:
        victim = choose_victim(view, rng)
        target = prove(victim.address, view.nodes[victim.address].pid)
    except (CannotBegin, Refused) as error:
        if number == 1:
            raise
        return None, str(error)
    lag, successor = best_replica(view, victim) or (0, None)
    group = next(each for each in groups if victim.first_slot in each.slots)
    say(
        f"round {number} of {plan.rounds}: {plan.fault.value} {victim.address} "
        f"(process {target.pid}, {victim.slot_count} slots)"
    )
    healed_ms, ended_early = None, ""
    hurt_ms = clock_ms()
    try:
        hurt_ms = await _hurt(plan, target, successor, clock_ms)
        killed = victim.address if plan.fault is Fault.KILL else None
        view = await wait_whole(addresses, plan.timeouts, killed=killed, say=say)
        healed_ms = clock_ms() - hurt_ms
    except NotWhole as error:
        ended_early = str(error)
        view = await poll(addresses)
    await trio.sleep(plan.settle_ms / 1000)
    to_ms = clock_ms()
    writes = list(history.since(first_index))
    victim_gap = longest_gap(writes, group.index, from_ms, to_ms)
    others = [longest_gap(writes, each.index, from_ms, to_ms) for each in groups if each.index != group.index]
    losses, refusals, unread = await read_back(way, writes, plan.timeouts, plan.op_timeout_ms)
    say(
        f"round {number} of {plan.rounds}: {victim_gap.length_ms:.0f} ms without an acknowledged write, "
        + ("not checked" if unread else f"{len(losses)} acknowledged writes missing")
    )
    result = RoundResult(
        number=number,
        victim=victim.address,
        pid=target.pid,
        slot_count=victim.slot_count,
        replica_lag_bytes=lag,
        promoted=owner_of(view, victim.first_slot),
        healed_ms=healed_ms,
        victim_gap=victim_gap,
        other_gap=max(others, key=lambda gap: gap.length_ms, default=Gap(from_ms, from_ms)),
        hurt_ms=hurt_ms,
        counts=tally(writes),
        losses=tuple(losses),
        false_refusals=refusals,
        unread=unread,
    )
    return result, ended_early


async def _hurt(
    plan: Plan, target: Target, successor: Address | None, clock_ms: Callable[[], float]
) -> float:
    """Injects the fault, and returns the time at which it began. A frozen process is always thawed.

    Raises:
        NotWhole: the planned failover was refused, or did not happen.
    """
    # Yield first, so that no other task runs between the timestamp and the fault.
    await trio.lowlevel.checkpoint()
    hurt_ms = clock_ms()
    match plan.fault:
        case Fault.KILL:
            kill(target)
        case Fault.FREEZE:
            freeze(target)
            try:
                await trio.sleep(plan.freeze_ms / 1000)
            finally:
                thaw(target)
        case Fault.HAND_OVER:
            await _hand_over(successor, plan.timeouts.restart_ms)
    return hurt_ms


async def _hand_over(successor: Address | None, limit_ms: float) -> None:
    """Sends CLUSTER FAILOVER, and waits until the replica is primary. The reply alone does not prove it."""
    if successor is None:
        raise NotWhole("no replica to promote", ["the victim's replica has lost its link"])
    try:
        reply = await call(successor, "CLUSTER", "FAILOVER")
    except NoAnswer as error:
        raise NotWhole(f"{successor} does not answer CLUSTER FAILOVER", [str(error)]) from None
    if isinstance(reply, ErrorReply):
        raise NotWhole(f"{successor} refuses CLUSTER FAILOVER", [reply.text])
    role = "?"
    with trio.move_on_after(limit_ms / 1000):
        while role != "primary":
            try:
                role = (await observe(successor, POLL_TIMEOUT_MS)).role
            except (NoAnswer, BadView) as error:
                raise NotWhole(f"{successor} was lost while it took over", [str(error)]) from None
            await trio.sleep(HAND_OVER_POLL_INTERVAL_S)
    if role != "primary":
        raise NotWhole(f"{successor} has not taken over within {limit_ms / 1000:.0f} s", [])
