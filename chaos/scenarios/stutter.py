"""Freezes members briefly while every core is busy, and checks that no member is declared dead.

A fast failure detector may replace a primary that is only slow, which causes a needless outage. This scenario
freezes one member at a time for less than the failure timeout, and counts every failover as an error.

A failover shows as a new owner of a shard's first slot after a freeze. If it was undone in between, it shows
as a higher current epoch at the end.
"""

import os
import random
import sys
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from subprocess import DEVNULL
from typing import Final

import trio

from chaos.checkers.gaps import longest_gap, tally
from chaos.checkers.losses import Loss
from chaos.faults.hand import hand_on, prove_all
from chaos.faults.processes import Refused
from chaos.places.local import ThisMachine
from chaos.scenarios.timings import Timings
from chaos.scenarios.watch import (
    NOT_CHECKED,
    POLL_TIMEOUT_MS,
    NotWhole,
    Subject,
    Timeouts,
    await_writes,
    examine,
    owner_of,
    poll,
    read_back,
    writing,
)
from chaos.workloads.history import History, Write
from chaos.workloads.writers import Load, SlotGroup
from client.call import call
from client.connection import NoAnswer, WriteOutcome
from client.topology import Address, NodeLine, parse_info, whole_number

FREEZE_MS_MIN: Final = 50.0
BUSY: Final = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"


@dataclass(frozen=True, slots=True)
class Plan:
    """One run of the scenario.

    entry: any member of the cluster.
    seconds: the duration of the run.
    freeze_ms: the longest freeze. Each is random, between FREEZE_MS_MIN and this.
    pause_ms: from the end of one freeze to the beginning of the next.
    busy: the number of CPU-bound processes; None for one per core.
    max_gap_ms: in place of the bound that the cluster's parameters give.
    """

    entry: Address
    seconds: float = 60.0
    freeze_ms: float = 500.0
    pause_ms: float = 1_000.0
    busy: int | None = None
    seed: int = 0
    load: Load = field(default_factory=Load)
    timeouts: Timeouts = field(default_factory=Timeouts)
    op_timeout_ms: float = 2_000.0
    max_gap_ms: float | None = None

    def __post_init__(self) -> None:
        if not 1 <= self.seconds <= 86_400:
            raise ValueError(f"seconds={self.seconds}: between 1 and 86400")
        if not FREEZE_MS_MIN <= self.freeze_ms <= 60_000:
            raise ValueError(f"freeze_ms={self.freeze_ms}: between {FREEZE_MS_MIN:.0f} and 60000")
        if not 0 <= self.pause_ms <= 60_000:
            raise ValueError(f"pause_ms={self.pause_ms}: between 0 and 60000")
        if self.busy is not None and not 0 <= self.busy <= 256:
            raise ValueError(f"busy={self.busy}: between 0 and 256")


@dataclass(frozen=True, slots=True)
class Result:
    """What the run showed. `failovers` describes each one: its time, slots, and old and new primary."""

    plan: Plan
    timings: Timings
    freezes: int
    frozen_ms: float  # in all
    failovers: tuple[str, ...]
    epochs: tuple[int, int]  # the current epoch before and after
    gap_ms: float  # the longest time without an acknowledged write in any one shard
    counts: dict[WriteOutcome, int]
    losses: tuple[Loss, ...]
    false_refusals: tuple[Write, ...]
    unread: str
    ended_early: str = ""
    evicted: int = 0  # keys of anybody, during the run


@dataclass(frozen=True, slots=True)
class Prepared:
    """A plan that the cluster allows."""

    plan: Plan
    subject: Subject
    victims: Sequence[NodeLine]


async def prepare(plan: Plan, say: Callable[[str], None]) -> Prepared:
    """Does all that can refuse, and changes nothing.

    Raises:
        CannotBegin: the cluster is unhealthy, or refuses.
        Refused: a member is not provably a process of this machine.
        NoAnswer, BadView: plan.entry is not a member of a cluster.
    """
    subject = await examine(plan, say)
    lines = {line.id: line for line in subject.view.lines()}
    victims = [lines[node.id] for node in subject.view.nodes.values()]
    await prove_all(victims, ThisMachine())
    return Prepared(plan, subject, victims)


async def run(plan: Plan, say: Callable[[str], None]) -> Result:
    """Runs the scenario against a running cluster. `say` gets one line for each step. Raises as `prepare`."""
    whole = Run(await prepare(plan, say), say)
    await whole.perform(trio.CancelScope())
    return whole.result()


class Run:
    """The freezes of one run. It has a result at any time, whatever ends it."""

    def __init__(self, prepared: Prepared, say: Callable[[str], None]) -> None:
        self._prepared, self._say = prepared, say
        self._began_s = trio.current_time()
        self.history = History()
        self._count = self._epoch_before = self._epoch_after = 0
        self._frozen_ms = self._from_ms = self._to_ms = 0.0
        self._failovers: list[str] = []
        self._losses: list[Loss] = []
        self._false_refusals: tuple[Write, ...] = ()
        self._ended_early, self._unread = "interrupted", NOT_CHECKED

    async def perform(self, stop: trio.CancelScope) -> None:
        """Cancelling `stop` ends the freezes, and the writes are still checked. Raises NoWrites."""
        plan, subject = self._prepared.plan, self._prepared.subject
        self._epoch_before = self._epoch_after = await _epoch(subject.way.members) or 0
        with stop:
            async with (
                busy_cores(os.cpu_count() or 1 if plan.busy is None else plan.busy),
                writing(plan, subject.groups, subject.way, self.history, self._clock_ms),
            ):
                self._ended_early = await self._make_freezes()

        try:
            await subject.heal(plan.timeouts, self._say)
        except NotWhole as error:
            self._ended_early = str(error)
        self._epoch_after = await _epoch(subject.way.members) or self._epoch_before
        self._losses, self._false_refusals, self._unread = await read_back(
            subject.way, list(self.history.since(0)), plan.timeouts, plan.op_timeout_ms
        )
        await subject.look()

    def result(self) -> Result:
        subject, writes = self._prepared.subject, list(self.history.since(0))
        gaps = (longest_gap(writes, each.index, self._from_ms, self._to_ms) for each in subject.groups)
        return Result(
            plan=self._prepared.plan,
            timings=subject.timings,
            freezes=self._count,
            frozen_ms=self._frozen_ms,
            failovers=tuple(self._failovers),
            epochs=(self._epoch_before, self._epoch_after),
            gap_ms=max(gap.length_ms for gap in gaps),
            counts=tally(writes),
            losses=tuple(self._losses),
            false_refusals=self._false_refusals,
            unread=self._unread,
            ended_early=self._ended_early,
            evicted=subject.evicted,
        )

    def _clock_ms(self) -> float:
        return (trio.current_time() - self._began_s) * 1000

    async def _make_freezes(self) -> str:
        """Returns the reason for an early end, or ''."""
        plan, subject, victims = self._prepared.plan, self._prepared.subject, self._prepared.victims
        rng = random.Random(plan.seed)
        # The view is newer than the groups, if the user was asked.
        owners = [owner_of(subject.view, min(group.slots)) or group.primary for group in subject.groups]
        self._from_ms = self._to_ms = self._clock_ms()

        while self._to_ms - self._from_ms < plan.seconds * 1000:
            next_s = trio.current_time() + plan.pause_ms / 1000
            victim, still_ms = (
                victims[rng.randrange(len(victims))],
                rng.uniform(FREEZE_MS_MIN, plan.freeze_ms),
            )
            try:
                async with hand_on(victim, ThisMachine()) as hand:
                    await trio.sleep_until(next_s)
                    await hand.freeze(still_ms)
            except Refused as error:
                return str(error)
            self._count, self._frozen_ms = self._count + 1, self._frozen_ms + still_ms

            moved = await _moved(subject.way.members, subject.groups, owners)
            self._to_ms = self._clock_ms()
            when = f"after {self._to_ms / 1000:.1f} s"
            self._failovers += [
                f"{when}, {victim.address} frozen for {still_ms:.0f} ms: {each}" for each in moved
            ]
            if moved or self._count % 50 == 0:
                self._say(f"{when}: {self._count} freezes, {len(self._failovers)} failovers")

        ended_early = ""
        try:
            await await_writes(subject.groups, self.history, plan.timeouts)
        except NotWhole as error:
            ended_early = str(error)
        self._to_ms = self._clock_ms()
        return ended_early


@asynccontextmanager
async def busy_cores(count: int) -> AsyncGenerator[None]:
    """Runs `count` CPU-bound processes during the block. They also end if this one is killed."""
    processes: list[trio.Process] = []
    try:
        for _ in range(count):
            processes.append(
                await trio.lowlevel.open_process(
                    [sys.executable, "-I", "-c", BUSY, str(os.getpid())],
                    stdin=DEVNULL,
                    stdout=DEVNULL,
                    stderr=DEVNULL,
                )
            )
        yield
    finally:
        with trio.CancelScope(shield=True):
            for process in processes:
                process.kill()
                await process.wait()


async def _moved(
    addresses: Sequence[Address], groups: Sequence[SlotGroup], owners: list[Address]
) -> list[str]:
    """Describes each shard whose owner differs from `owners`, and updates that list."""
    view = await poll(addresses)
    found = []
    for position, group in enumerate(groups):
        slot = min(group.slots)
        owner = owner_of(view, slot)
        if owner is not None and owner != owners[position]:
            found.append(f"slot {slot} went from {owners[position]} to {owner}")
            owners[position] = owner
    return found


async def _epoch(addresses: Sequence[Address]) -> int | None:
    """The highest current epoch that any member knows of; None if none answers."""
    epochs = []
    for address in addresses:
        try:
            info = parse_info(await call(address, "CLUSTER", "INFO", timeout_ms=POLL_TIMEOUT_MS), address)
        except NoAnswer:
            continue
        epochs.append(whole_number(info, "cluster_current_epoch", address))
    return max(epochs, default=None)
