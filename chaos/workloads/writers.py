"""The shell of a writer on trio, and such writers on every shard at a bounded rate.

The slots are divided into groups, one for each shard at the start of the run. Each group has its own writers,
so that a failed shard does not slow the writes to the others and distort their gaps. A writer sends one write
at a time, with a new key and a new value.
"""

import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

import trio

from chaos.workloads.history import History
from chaos.workloads.writer_core import WriterCore
from client.connection import ClusterClient, WriteOutcome, WriteResult
from client.topology import Address
from foundation.slots import SLOT_COUNT, slot_of

TAGS_PER_GROUP: Final = 64
KEY_TTL_S: Final = 6 * 3600  # cleans up after a killed run; far longer than any run


@dataclass(frozen=True, slots=True)
class SlotGroup:
    """The slots one shard served when the run began."""

    index: int
    primary: Address  # at that time
    slots: frozenset[int]


@dataclass(frozen=True, slots=True)
class Load:
    """How hard the writers work.

    rate: writes per second and group, for all its writers together.
    writers: writers per group, which is also the most writes in flight per group.
    value_bytes: size of a value.
    """

    rate: float = 300.0
    writers: int = 4
    value_bytes: int = 64

    def __post_init__(self) -> None:
        if not 1 <= self.rate <= 5_000:
            raise ValueError(f"rate={self.rate}: between 1 and 5000 writes a second and shard")
        if not 1 <= self.writers <= 64:
            raise ValueError(f"writers={self.writers}: between 1 and 64 a shard")
        if not 48 <= self.value_bytes <= 65_536:
            raise ValueError(f"value_bytes={self.value_bytes}: between 48 and 65536")


def tags_for(
    groups: Sequence[SlotGroup], rng: random.Random, wanted: int = TAGS_PER_GROUP
) -> list[list[bytes]]:
    """For each group, hash tags that fall into its slots (`wanted` of them, fewer if it has fewer slots).

    A tag fixes the slot of every key that carries it, so that a writer can make keys without a search.
    """
    group_of: list[int] = [-1] * SLOT_COUNT
    for position, group in enumerate(groups):
        for slot in group.slots:
            group_of[slot] = position
    left = [min(wanted, len(group.slots)) for group in groups]
    tags: list[list[bytes]] = [[] for _ in groups]
    seen: set[int] = set()
    while any(left):
        tag = b"%x" % rng.getrandbits(48)
        slot = slot_of(tag)
        position = group_of[slot]
        if position >= 0 and left[position] and slot not in seen:
            seen.add(slot)
            left[position] -= 1
            tags[position].append(tag)
    return tags


async def keep_writing(
    core: WriterCore,
    write: Callable[[int], Awaitable[WriteResult]],
    clock_ms: Callable[[], float],
    *,
    first_after_ms: float = 0.0,
    stopped: Callable[[], bool] = lambda: False,
) -> None:
    """Calls `write` with each number, until `stopped` returns True or the task is cancelled.

    A write that is in flight at a cancellation or an exception is recorded as unknown.

    Raises:
        HistoryFull: more writes than the history holds.
    """
    core.start(clock_ms() + first_after_ms)
    while True:
        await trio.sleep(max(0.0, core.next_ms - clock_ms()) / 1000)
        if stopped():
            return
        began_ms, result = clock_ms(), WriteResult(WriteOutcome.UNKNOWN, "the run ended before the answer")
        try:
            result = await write(core.number)
        finally:
            core.ended(result, began_ms, clock_ms())


async def write_steadily(
    groups: Sequence[SlotGroup],
    connect: Callable[[float], ClusterClient],
    load: Load,
    history: History,
    *,
    run: str,
    rng: random.Random,
    op_timeout_ms: float,
    clock_ms: Callable[[], float],
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Runs the writers until cancelled. Reports that it has started once every group has acknowledged a
    write.

    Args:
        connect: makes a client with that op_timeout_ms.
        run: part of every key and value; never used before on this cluster.
    Raises:
        HistoryFull: more writes than the history holds.
    """
    tags = tags_for(groups, rng)
    ready = [trio.Event() for _ in groups]
    every_ms = 1000 * load.writers / load.rate
    filler = "x" * load.value_bytes

    async def writer(position: int, turn: int) -> None:
        group_tags, name = tags[position], f"{run}:{groups[position].index}:{turn}"

        def entry(number: int) -> tuple[bytes, bytes]:
            key = b"chaos:{%b}:%b:%d" % (group_tags[number % len(group_tags)], name.encode(), number)
            return key, f"{name}:{number}:{filler}"[: len(filler)].encode()

        async def write(number: int) -> WriteResult:
            key, value = entry(number)
            result = await client.write("SET", key, value, "EX", KEY_TTL_S, key=key)
            if result.outcome is WriteOutcome.ACKNOWLEDGED:
                ready[position].set()
            return result

        core = WriterCore(history, every_ms, entry=entry, group=groups[position].index)
        async with connect(op_timeout_ms) as client:
            # The writers of a group start spread over the interval, so that they take turns.
            await keep_writing(core, write, clock_ms, first_after_ms=every_ms * turn / load.writers)

    async with trio.open_nursery() as nursery:
        for position in range(len(groups)):
            for turn in range(load.writers):
                nursery.start_soon(writer, position, turn)
        for first_acknowledgement in ready:
            await first_acknowledgement.wait()
        task_status.started()
