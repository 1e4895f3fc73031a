"""Injects a fault into one primary per round under write load; measures the outage and lost writes.

A round:

    warm up      writers run against the whole cluster for a moment
    choose       the primary of the shard that the seed has chosen; prove which process it is
    hurt         SIGKILL, or SIGSTOP and after a while SIGCONT, or CLUSTER FAILOVER at its best replica
    heal         wait until the cluster is healthy again: promoted, restarted or thawed, in sync
    settle       a moment more, and until each shard acknowledges a write, so that no outage is cut short
    check        read back every write that was acknowledged this round

The same seed picks the same shards in every run. `prepare` does all that can refuse, and changes nothing.
"""

import random
from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final

import trio

from chaos.checkers.gaps import Gap, longest_gap, tally
from chaos.checkers.losses import Loss
from chaos.faults.hand import hand_on, prove_all
from chaos.faults.processes import Refused
from chaos.places.local import ThisMachine
from chaos.places.place import Place
from chaos.scenarios.timings import Timings
from chaos.scenarios.watch import (
    NOT_CHECKED,
    POLL_TIMEOUT_MS,
    CannotBegin,
    NotWhole,
    Subject,
    Timeouts,
    await_writes,
    examine,
    owner_of,
    read_back,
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
    max_gap_ms: in place of the bound that the cluster's parameters give.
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
    max_gap_ms: float | None = None
    place: Place = field(default_factory=ThisMachine)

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
    replica_ids: frozenset[str]
    replica_lag_bytes: int  # of the victim's best replica, just before the fault
    promoted: Address | None  # the final owner of the slots; `victim` if there was no failover
    healed_ms: float | None  # from the fault until the cluster was healthy; None if it never was
    victim_gap: Gap  # longest stretch without an acknowledged write in the victim's slots
    other_gap: Gap  # the same for the worst of the other shards
    hurt_ms: float  # when the fault was injected
    counts: dict[WriteOutcome, int]
    losses: tuple[Loss, ...]  # of its writes, whichever check has found them
    false_refusals: tuple[Write, ...]
    unread: str  # why the check could not run; '' if it ran


@dataclass(frozen=True, slots=True)
class Result:
    """What the run showed. `ended_early` says why fewer rounds were made than planned."""

    plan: Plan
    timings: Timings
    names: Mapping[Address, str]  # as the place calls the victims and their successors
    rounds: tuple[RoundResult, ...]
    losses: tuple[Loss, ...]  # from all checks, including the final one over all rounds
    false_refusals: tuple[Write, ...]
    unread: str
    acknowledged: int
    ended_early: str = ""
    evicted: int = 0  # keys of anybody, during the run


@dataclass(frozen=True, slots=True)
class Victim:
    """The shard of one round. Its primary is hurt, whichever of `members` that is by then.

    Attributes:
        members: the primary at the start comes first.
    """

    group: SlotGroup
    members: tuple[NodeLine, ...]


@dataclass(frozen=True, slots=True)
class Prepared:
    """A plan that the cluster allows."""

    plan: Plan
    subject: Subject
    victims: Sequence[Victim]


def best_replica(view: ClusterView, primary: NodeLine, barred: Set[str]) -> tuple[int, Address] | None:
    """The replica with a link that is least behind `primary`, as (bytes behind, address).

    Args:
        barred: the ids of members that are set never to take over. They come last.
    """
    node = view.nodes.get(primary.address)
    linked = [
        (line.id in barred, max(0, node.offset - replica.offset), replica.address)
        for line in view.replicas_of(primary.id)
        if node and (replica := view.nodes.get(line.address)) and replica.link_up and not replica.loading
    ]
    return min(linked)[1:] if linked else None


async def prepare(plan: Plan, say: Callable[[str], None]) -> Prepared:
    """Chooses the victims. It checks every shard that some seed could choose, so that all get one answer.

    Raises:
        CannotBegin: the cluster is unhealthy or refuses, or no primary has a replica.
        Refused: the process of some member cannot be proven.
        NoAnswer, BadView: plan.entry is not a member of a cluster.
    """
    subject = await examine(plan, say)
    await _check_durability(plan, subject.way.members)

    view, groups = subject.view, {each.primary: each for each in subject.groups}
    shards = [
        Victim(groups[line.address], (line, *view.replicas_of(line.id)))
        for line in view.primaries()
        if line.address in groups and best_replica(view, line, subject.timings.barred)
    ]
    if not shards:  # killing a primary without a replica measures only the restart
        raise CannotBegin(
            "no primary has a replica in sync, so no failover is possible. Add replicas (`grapevine up"
            " --replicas 1`)."
        )

    members = [line for each in shards for line in each.members]
    if plan.fault is Fault.HAND_OVER:
        for line in members:
            await plan.place.name_of(line.address)
            await _check_may_hand_over(line.address)
    else:
        await prove_all(members, plan.place)

    rng = random.Random(plan.seed)
    return Prepared(plan, subject, [shards[rng.randrange(len(shards))] for _ in range(plan.rounds)])


def check_victims(prepared: Prepared) -> None:
    """Raises CannotBegin if the subject's latest view has other primaries than those that the plan names."""
    primaries = {line.id for line in prepared.subject.view.primaries()}
    for victim in prepared.victims:
        if (named := victim.members[0]).id not in primaries:
            raise CannotBegin(f"{named.address} is no longer a primary. Nothing was changed: run this again")


async def run(plan: Plan, say: Callable[[str], None]) -> Result:
    """Runs the scenario against a running cluster. `say` gets one line for each step. Raises as `prepare`."""
    whole = Run(await prepare(plan, say), say)
    await whole.perform(trio.CancelScope())
    return whole.result()


async def _check_may_hand_over(address: Address) -> None:
    """A server checks the user's rights before it rejects an unknown option."""
    reply = await call(address, "CLUSTER", "FAILOVER", "MAY-I")
    if isinstance(reply, ErrorReply) and reply.code == "NOPERM":
        raise CannotBegin(f"{address} refuses CLUSTER FAILOVER: {reply.text}")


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


class Run:
    """The rounds of one run. It has a result at any time, whatever ends it."""

    def __init__(self, prepared: Prepared, say: Callable[[str], None]) -> None:
        self._plan, self._subject, self._victims = prepared.plan, prepared.subject, prepared.victims
        self._say = say
        self._began_s = trio.current_time()
        self._starts_ms: list[float] = []
        self.history = History()
        self._rounds: list[RoundResult] = []
        self._names: dict[Address, str] = {}
        self._losses: dict[bytes, Loss] = {}
        self._false_refusals: dict[bytes, Write] = {}
        self._ended_early, self._unread = "interrupted", NOT_CHECKED

    async def perform(self, stop: trio.CancelScope) -> None:
        """Cancelling `stop` ends the rounds, and the writes are still checked. Raises NoWrites."""
        subject = self._subject
        with stop:
            async with writing(self._plan, subject.groups, subject.way, self.history, self._clock_ms):
                self._ended_early = await self._make_rounds()

        self._say("reading every acknowledged write back")
        _, self._unread = await self._check(list(self.history.since(0)))

    def result(self) -> Result:
        # A round's writes last until the next one starts, also if that is unfinished.
        by_round: defaultdict[int, list[Loss]] = defaultdict(list)
        for loss in self._losses.values():
            by_round[bisect(self._starts_ms, loss.write.ended_ms, lo=1)].append(loss)

        return Result(
            plan=self._plan,
            timings=self._subject.timings,
            names=self._names,
            rounds=tuple(replace(each, losses=tuple(by_round[each.number])) for each in self._rounds),
            losses=tuple(self._losses.values()),
            false_refusals=tuple(self._false_refusals.values()),
            unread=self._unread,
            acknowledged=self.history.outcomes.acknowledged,
            ended_early=self._ended_early,
            evicted=self._subject.evicted,
        )

    def _clock_ms(self) -> float:
        return (trio.current_time() - self._began_s) * 1000

    async def _make_rounds(self) -> str:
        """Returns the reason for an early end, or ''."""
        for number, victim in enumerate(self._victims, 1):
            try:
                await self._round(number, victim)
            except (NotWhole, Refused) as error:
                return str(error)
        return ""

    async def _check(self, writes: Sequence[Write]) -> tuple[tuple[Write, ...], str]:
        """Notes what `read_back` finds. Returns the false refusals, and why it could not read."""
        plan = self._plan
        losses, refusals, unread = await read_back(
            self._subject.way, writes, plan.timeouts, plan.op_timeout_ms
        )
        if losses:
            await self._subject.look()
        self._losses |= {loss.write.key: loss for loss in losses}
        self._false_refusals |= {write.key: write for write in refusals}
        return refusals, unread

    async def _round(self, number: int, victim: Victim) -> None:
        """Raises NotWhole or Refused. A round that has hurt its victim has a result even then."""
        plan, subject, title = self._plan, self._subject, f"round {number} of {self._plan.rounds}"
        first_index, from_ms = len(self.history), self._clock_ms()
        self._starts_ms.append(from_ms)
        await trio.sleep(plan.warm_up_ms / 1000)

        before = await subject.look()
        primary, lag_bytes, successor = _present_primary(before, victim, subject.timings.barred)
        self._names[primary.address] = name = await plan.place.name_of(primary.address)
        self._say(f"{title}: {plan.fault.value} {name} ({primary.slot_count} slots)")

        hurt_ms, trouble = await self._hurt_and_heal(primary, successor)
        healed_ms = self._clock_ms() - hurt_ms
        promoted = await self._owner_in(await subject.look() if trouble else subject.view, primary)
        await trio.sleep(plan.settle_ms / 1000)
        trouble = trouble or await self._without_writes()

        writes, to_ms = list(self.history.since(first_index)), self._clock_ms()
        gaps = {each.index: longest_gap(writes, each.index, from_ms, to_ms) for each in subject.groups}
        victim_gap = gaps.pop(victim.group.index)
        refusals, unread = await self._check(writes)
        self._rounds.append(
            RoundResult(
                number=number,
                victim=primary.address,
                pid=before.nodes[primary.address].pid,
                slot_count=primary.slot_count,
                replica_ids=frozenset(line.id for line in before.replicas_of(primary.id)),
                replica_lag_bytes=lag_bytes,
                promoted=promoted,
                healed_ms=None if trouble else healed_ms,
                victim_gap=victim_gap,
                other_gap=max(gaps.values(), key=lambda gap: gap.length_ms, default=Gap(from_ms, from_ms)),
                hurt_ms=hurt_ms,
                counts=tally(writes),
                losses=(),
                false_refusals=refusals,
                unread=unread,
            )
        )
        if trouble:
            raise trouble

    async def _hurt_and_heal(self, primary: NodeLine, successor: Address) -> tuple[float, NotWhole | None]:
        """Returns the time of the fault, and why the cluster has not healed. Raises Refused."""
        plan, subject = self._plan, self._subject
        hurt_ms, killed_run = self._clock_ms(), ""
        try:
            if plan.fault is Fault.HAND_OVER:
                await _hand_over(successor, plan.timeouts.restart_ms)
            else:
                async with hand_on(primary, plan.place) as hand:
                    hurt_ms = self._clock_ms()
                    if plan.fault is Fault.KILL:
                        killed_run = hand.run_id
                        await hand.kill()
                    else:
                        await hand.freeze(plan.freeze_ms)
            await subject.heal(plan.timeouts, self._say, killed=primary.id if killed_run else "")
        except NotWhole as error:
            return hurt_ms, error

        if any(node.info.get("run_id") == killed_run for node in subject.view.nodes.values()):
            raise Refused(f"the order to kill {self._names[primary.address]} has not arrived")
        return hurt_ms, None

    async def _without_writes(self) -> NotWhole | None:
        try:
            await await_writes(self._subject.groups, self.history, self._plan.timeouts)
        except NotWhole as error:
            return error
        return None

    async def _owner_in(self, view: ClusterView, former: NodeLine) -> Address | None:
        """The primary of its slots. If that is still the same member, it has its former address here."""
        owner = owner_of(view, former.first_slot)
        if any((line.id, line.address) == (former.id, owner) for line in view.lines()):
            return former.address
        if owner is not None:
            with suppress(Refused):  # its address names it then
                self._names[owner] = await self._plan.place.name_of(owner)
        return owner


def _present_primary(view: ClusterView, victim: Victim, barred: Set[str]) -> tuple[NodeLine, int, Address]:
    """The shard's primary, and the lag and address of its best replica. Raises Refused."""
    planned = {line.id for line in victim.members}
    for line in view.primaries():
        if (
            line.id in planned
            and line.first_slot in victim.group.slots
            and (best := best_replica(view, line, barred))
        ):
            return line, *best
    raise Refused(
        f"the shard of slot {min(victim.group.slots)} has no replica in sync, or a primary outside the plan"
    )


async def _hand_over(successor: Address, limit_ms: float) -> None:
    """Sends CLUSTER FAILOVER, and waits until the replica is primary. The reply alone does not prove it."""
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
