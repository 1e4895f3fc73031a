"""Sends commands to all primaries, and starts their snapshots at one point in time.

Used by `grapevine backup`, `grapevine restore` and automatic backups.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import trio

from client.connection import TIMEOUT_MS, Connection, ConnectionLost, NotConnected
from client.errors import Failed, NotYet, Occupied
from client.resp import ErrorReply, Reply
from client.topology import Address
from foundation.slots import SLOT_COUNT
from node.backups.manifest import Manifest, Ranges, ShardFile, parse_slots, write_slots
from node.backups.strays import judge_strays
from node.engine.requests.phrases import Cause

TRY_AGAIN: Final = frozenset({"TRYAGAIN", "LOADING", "BUSY", "CLUSTERDOWN", "MASTERDOWN"})


class PrimaryRefuses(Failed):
    """A primary has answered with the error `reply`."""

    def __init__(self, address: Address, reply: ErrorReply) -> None:
        super().__init__(f"{address}: {reply.text.removeprefix('ERR ')}")
        self.reply = reply


@dataclass(slots=True)
class Primary:
    """A connection to one primary, and the status that the primary last reported."""

    address: Address
    connection: Connection
    facts: dict[str, str | int] = field(default_factory=dict)

    @property
    def ranges(self) -> Ranges:
        return parse_slots(str(self.facts["slots"]))

    def number(self, name: str) -> int:
        return int(self.facts[name])

    async def ask(self, *words: bytes | str | int, timeout_ms: float = TIMEOUT_MS) -> Reply:
        """Sends one command and returns its reply.

        Raises:
            NotYet: the primary is busy or unreachable.
            Failed: it refuses the command.
        """
        try:
            reply = await self.connection.request(*words, timeout_ms=timeout_ms)
        except ConnectionLost as error:
            raise NotYet(str(error)) from None
        return self.checked(reply)

    def checked(self, reply: Reply) -> Reply:
        """The reply, unless it is an error. Raises as `ask`."""
        if not isinstance(reply, ErrorReply):
            return reply
        if reply.code in TRY_AGAIN:
            kind = Occupied if Cause.ANOTHER_BACKUP.is_in(reply.text) else NotYet
            raise kind(f"{self.address}: {reply.text.partition(' ')[2]}")
        if reply.text.startswith("ERR unknown command"):
            raise Failed(
                f"{self.address} is not a Grapevine node of this version. For Redis, use redis-cli --cluster"
                " backup; grapevine restore accepts its files"
            )
        raise PrimaryRefuses(self.address, reply)

    async def learn(self, *words: str | int, timeout_ms: float = TIMEOUT_MS) -> None:
        """Sends a command that replies with a map, and adds that map to `facts`."""
        reply = await self.ask(*words, timeout_ms=timeout_ms)
        if not isinstance(reply, list) or len(reply) % 2:
            raise Failed(f"{self.address} answers {' '.join(map(str, words))} with {reply!r:.80}")
        pairs = zip(reply[::2], reply[1::2], strict=True)
        self.facts |= {_text(name): fact if isinstance(fact, int) else _text(fact) for name, fact in pairs}

    def part(self, file: str, *, place: str, size_bytes: int, sha256: str) -> ShardFile:
        """This shard's entry in the manifest. Call it after BACKUP BEGIN."""
        return ShardFile(
            file=file,
            place=place,
            slots=str(self.facts["slots"]),
            keys=self.number("keys"),
            bytes=size_bytes,
            sha256=sha256,
            rdb_version=self.number("rdb-version"),
            shard=str(self.facts["shard"]),
            member=str(self.facts["member"]),
            epoch=self.number("epoch"),
            history=str(self.facts["history"]),
            offset=self.number("offset"),
        )


def manifest_of(primaries: Sequence[Primary], parts: Sequence[ShardFile]) -> Manifest:
    """The manifest of the backup that these primaries have begun."""
    first = primaries[0]
    return Manifest(
        cluster=str(first.facts["cluster-id"]),
        time_ms=max(primary.number("time-ms") for primary in primaries),
        grapevine=str(first.facts["version"]),
        cluster_mode=bool(first.number("cluster")),
        databases=1 + max(primary.number("database-max") for primary in primaries),
        shards=judge_strays(parts, [primary.facts for primary in primaries]),
        lost_slots=str(first.facts.get("lost-slots", "")),
    )


def _text(value: Reply) -> str:
    return value.decode("utf-8", "replace") if isinstance(value, bytes) else str(value)


async def open_all(addresses: Sequence[Address]) -> list[Primary]:
    """Connects to all primaries.

    Raises:
        NotYet: one does not answer.
    """
    found: list[Primary] = []
    try:
        for each in addresses:
            found.append(Primary(each, await Connection.open(each)))
    except NotConnected as error:
        close_all(found)
        raise NotYet(f"a primary does not answer: {error}") from None
    return found


def close_all(primaries: Sequence[Primary]) -> None:
    """Closes the connections, which also ends any backup or restore that they have begun."""
    for primary in primaries:
        primary.connection.abandon()


@contextmanager
def first_failure() -> Iterator[None]:
    """Unwraps a nursery's exception group, and raises the one failure that ended the other tasks."""
    try:
        yield
    except BaseExceptionGroup as group:
        failures = list(_leaves(group))
        interrupted = [each for each in failures if isinstance(each, KeyboardInterrupt)]
        if not interrupted and not all(isinstance(each, Failed | OSError) for each in failures):
            raise
        last = [each for each in failures if not isinstance(each, NotYet)]
        raise (interrupted or last or failures)[0] from None


def _leaves(group: BaseExceptionGroup[BaseException]) -> Iterator[BaseException]:
    for each in group.exceptions:
        if isinstance(each, BaseExceptionGroup):
            yield from _leaves(each)
        else:
            yield each


async def all_learn(primaries: Sequence[Primary], *words: str | int, timeout_ms: float = TIMEOUT_MS) -> None:
    """Sends one command to all primaries at once, and stores the facts in each reply."""
    with first_failure():
        async with trio.open_nursery() as nursery:
            for primary in primaries:
                nursery.start_soon(partial(primary.learn, *words, timeout_ms=timeout_ms))


async def all_ask(primaries: Sequence[Primary], *words: str | int) -> None:
    """As `all_learn`, for a command that answers OK."""
    with first_failure():
        async with trio.open_nursery() as nursery:
            for primary in primaries:
                nursery.start_soon(primary.ask, *words)


def check_slots(primaries: Sequence[Primary]) -> None:
    """Checks that each slot has exactly one primary.

    Raises:
        NotYet: slots are migrating, or a shard is changing its primary.
    """
    missing: list[tuple[int, int]] = []
    next_slot = 0
    for first, last in [*sorted(each for primary in primaries for each in primary.ranges), (SLOT_COUNT, 0)]:
        if first < next_slot:
            raise NotYet(f"slot {first} has two primaries: slots are moving")
        if first > next_slot:
            missing.append((next_slot, first - 1))
        next_slot = last + 1

    if missing:
        raise NotYet(f"slots {write_slots(tuple(missing))} have no primary: see grapevine status")


async def take_moment(primaries: Sequence[Primary], hold_ms: int, *options: str) -> None:
    """Starts a snapshot of the same instant on every primary.

    Args:
        options: of BACKUP BEGIN.
    Raises:
        NotYet, Failed: a primary refuses, for now or for good. Closing the connections ends the snapshots.
    """
    # Prepare the first primary alone. It acts as a lock: of two concurrent backups, only one gets further.
    await all_learn(primaries[:1], "BACKUP", "PREPARE")
    await all_learn(primaries[1:], "BACKUP", "PREPARE")
    check_slots(primaries)
    await all_ask(primaries, "BACKUP", "HOLD", hold_ms)
    await all_learn(primaries, "BACKUP", "BEGIN", *options)
    check_slots(primaries)
