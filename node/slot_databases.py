"""Treats a slot as one unit across all databases, and records the number of databases in files.

node/engine/data/hidden_databases.py explains the stages and their numbers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from node.engine.data.hidden_databases import SERVED
from node.engine.memory.hashing import key_slot
from node.engine.requests.reply import CommandError

if TYPE_CHECKING:
    from node.engine.data.keyspace import Keyspace
    from node.engine.requests.engine import Engine

LOG_HEAD_BYTES: Final = 32
_LOG_HEAD: Final = re.compile(rb"#cluster-databases ([1-9][0-9]{0,4})\r\n")
_NONE_HIDDEN: Final = 1 << 30  # a `log_databases` so large that no database counts as hidden


def databases_of(keyspace: Keyspace, stage: int = SERVED) -> range:
    """The numbers of a stage's databases."""
    return range(stage * keyspace.shown_count, (stage + 1) * keyspace.shown_count)


def spread_count(engine: Engine) -> int:
    """How many databases a node needs to take a slot from this one. Room that nobody uses does not count."""
    return max(engine.database_layout.spread, default=0) + 1


def used_databases(keyspace: Keyspace, stage: int = SERVED) -> list[int]:
    """The numbers of a stage's databases that hold keys."""
    return [number for number in databases_of(keyspace, stage) if keyspace.size(number)]


def slot_size(keyspace: Keyspace, slot: int) -> int:
    """The number of served keys in a slot. For many slots, `filled_slots` is cheaper."""
    return sum(keyspace.slot_size(number, slot) for number in databases_of(keyspace))


def filled_slots(keyspace: Keyspace, stage: int = SERVED) -> list[int]:
    """The slots that hold keys in a stage, in ascending order."""
    used = used_databases(keyspace, stage)
    return sorted({slot for number in used for slot in keyspace.filled_slots(number)})


def shift_slots(engine: Engine, source: int, target: int, slots: Iterable[int]) -> list[int]:
    """Moves slots from one stage to another in all databases. Returns those that held keys.

    Raises:
        CommandError: the AOF being loaded was assumed to have no hidden databases.
    """
    if engine.log_databases == _NONE_HIDDEN:
        raise CommandError("ERR an older version wrote this log: start once with cluster-databases 1")
    keyspace = engine.keyspace
    count = keyspace.shown_count if engine.cluster else engine.log_databases or 1
    used = [database for database in range(count) if keyspace.size(source * count + database)]
    if not engine.cluster:
        wanted = set(slots)
        moved: set[int] = set()
        for each in used:
            moved |= _shift_keys(keyspace, source * count + each, target * count + each, wanted)
        return sorted(moved)
    return [
        slot
        for slot in slots
        if sum(keyspace.shift_slot(source * count + each, target * count + each, slot) for each in used)
    ]


def _shift_keys(keyspace: Keyspace, source: int, target: int, slots: set[int]) -> set[int]:
    """Moves slots key by key, for a member's AOF that is loaded without cluster mode.

    Without cluster mode the keyspace has no table per slot that could be moved whole.
    """
    moved = set()
    for table in keyspace.filled_slots(source):
        for name in keyspace.keys_in_slot(source, table, keyspace.slot_size(source, table), ended=True):
            if (slot := key_slot(name)) in slots and keyspace.move(source, name, target):
                moved.add(slot)
    return moved


def log_head(engine: Engine) -> bytes:
    """The comment that starts an AOF increment."""
    return b"#cluster-databases %d\r\n" % engine.keyspace.shown_count if engine.cluster else b""


def databases_in_head(head: bytes) -> int:
    """The inverse of `log_head`; 0 if a file starts otherwise."""
    found = _LOG_HEAD.match(head)
    return int(found[1]) if found else 0


def databases_of_unmarked_log(engine: Engine, *, by_member: bool, later: int) -> int:
    """`Engine.log_databases` for an AOF file that does not state its number of databases.

    Such a file comes from an older member, a node without cluster mode, or another server.

    Args:
        by_member: a cluster member wrote the AOF's base.
        later: the number in the first file that states one, or 0. That file's writer used it to read this
            file.
    """
    if not engine.cluster:
        return 0
    return 1 if by_member or (later or engine.keyspace.shown_count) == 1 else _NONE_HIDDEN
