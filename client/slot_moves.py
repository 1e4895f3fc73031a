"""Moves slots between the primaries of a running cluster and reports progress.

CLUSTER MIGRATESLOTS moves each batch atomically, so an interruption leaves the cluster consistent.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Protocol

import trio

from client.call import call, connect
from client.connection import Connection, NoAnswer
from client.errors import Failed
from client.resp import ErrorReply, Reply
from client.topology import Address
from foundation.slots import slot_ranges

MIGRATION_TIMEOUT_MS: Final = 15_000  # for each reply of a node that is busy moving slots
POLL_INTERVAL_S: Final = 0.02
BATCH_SLOTS: Final = 1_024  # slots of one group: progress, and what an interruption loses
ATTEMPTS: Final = 5
RETRY_INTERVAL_S: Final = 0.5
FINAL_STATES: Final = frozenset({"success", "failed", "cancelled"})


class PlannedMove(Protocol):
    """Slots to move between two primaries, which are given by member id."""

    @property
    def source(self) -> str: ...
    @property
    def target(self) -> str: ...
    @property
    def slots(self) -> Sequence[int]: ...


class Progress(Protocol):
    """Receives the current step, and the fraction that is done (0 to 1)."""

    def progress(self, text: str, part: float | None = None) -> None: ...


class Interrupted(Exception):
    """The user stopped the operation. The cluster is consistent."""


async def move_slots(
    moves: Sequence[PlannedMove], addresses: Mapping[str, Address], reporter: Progress, stop: trio.Event
) -> None:
    """Carries out all moves, one after the other.

    Args:
        addresses: of the primaries, by member id.
        stop: set when it shall end.
    Raises:
        Failed: a node refuses or is gone; the slots that have moved stay where they are.
        Interrupted: see above.
    """
    total, done = sum(len(move.slots) for move in moves), 0
    for move in moves:
        source, target = addresses[move.source], addresses[move.target]
        for first in range(0, len(move.slots), BATCH_SLOTS):
            part = move.slots[first : first + BATCH_SLOTS]
            reporter.progress(f"moving slots from {source} to {target}", done / total)
            for attempt in range(1, ATTEMPTS + 1):
                why = await move_group(part, move.target, source, stop)
                if not why:
                    break
                if attempt == ATTEMPTS:
                    raise Failed(
                        f"after {done} of {total} slots: {source} could not move slots to {target}: {why}"
                    )
                await trio.sleep(RETRY_INTERVAL_S)
            done += len(part)


async def move_group(slots: Sequence[int], target_id: str, source: Address, stop: trio.Event) -> str:
    """Moves the slots atomically. Returns why they did not move, '' when they did.

    Raises:
        Interrupted: `stop` was set.
    """
    words: list[int] = [slot for pair in slot_ranges(slots) for slot in pair]
    try:
        async with connect(source, MIGRATION_TIMEOUT_MS) as connection:
            if stop.is_set():
                raise Interrupted
            reply = await _ask(connection, "MIGRATESLOTS", "SLOTSRANGE", *words, "NODE", target_id)
            if isinstance(reply, ErrorReply):
                return reply.text
            name = _latest(await _ask(connection, "GETSLOTMIGRATIONS"), "")["name"]
            cancelled = False
            while (migration := _latest(await _ask(connection, "GETSLOTMIGRATIONS"), name))[
                "state"
            ] not in FINAL_STATES:
                if stop.is_set() and not cancelled:
                    cancelled = True
                    await _ask(connection, "CANCELSLOTMIGRATIONS")
                await trio.sleep(POLL_INTERVAL_S)
    except NoAnswer as error:
        return str(error)
    if stop.is_set():
        raise Interrupted
    return "" if migration["state"] == "success" else migration["message"]


async def is_moving(address: Address) -> bool:
    """Whether slots are on their way from or to this node; not, when it does not answer."""
    try:
        reply = await call(address, "CLUSTER", "GETSLOTMIGRATIONS", timeout_ms=MIGRATION_TIMEOUT_MS)
    except NoAnswer:
        return False
    return any(migration["state"] not in FINAL_STATES for migration in _migrations(reply))


async def repeated_failure(address: Address, since_s: float = 0) -> str:
    """Why this node's last two exports failed; '' if one did not, or the node does not answer.

    Args:
        since_s: exports that began before this Unix time are ignored.
    """
    try:
        reply = await call(address, "CLUSTER", "GETSLOTMIGRATIONS", timeout_ms=MIGRATION_TIMEOUT_MS)
    except NoAnswer:
        return ""
    recent = (each for each in _migrations(reply) if int(each.get("create_time", 0)) >= since_s)
    ended = [each for each in recent if each["operation"] == "EXPORT" and each["state"] in FINAL_STATES]
    return ended[0]["message"] if [each["state"] for each in ended[:2]] == ["failed"] * 2 else ""


async def _ask(connection: Connection, *words: bytes | str | int) -> Reply:
    return await connection.request("CLUSTER", *words)


def _latest(reply: Reply, name: str) -> dict[str, str]:
    """The status of the migration with this name; with '', of the newest one."""
    for migration in _migrations(reply):
        if name in ("", migration["name"]):
            return migration
    raise Failed(f"CLUSTER GETSLOTMIGRATIONS no longer lists the migration: {reply!r:.200}")


def _migrations(reply: Reply) -> Iterator[dict[str, str]]:
    for each in reply if isinstance(reply, list) else ():
        if isinstance(each, list):
            words = [word.decode() if isinstance(word, bytes) else str(word) for word in each]
            yield dict(zip(words[::2], words[1::2], strict=True))
