"""The marks of slots that move key by key, as snapshots store them.

A mark says where the other keys of its slot are, so it is part of the data: whatever restores the keys must
restore the marks of the same instant (node/shard_state.py). The stream and the AOF carry each change as
REPLCONF SLOTS. A snapshot has one line `<kind> <slot> <member id>` for each mark, in an auxiliary field.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

MARKS_FIELD: Final = b"slot-marks-1"

MIGRATING: Final = b"migrating"
IMPORTING: Final = b"importing"
LEAVING: Final = b"leaving"  # the slot's transfer is being voted on, without the other marks
STABLE: Final = b"stable"


class Marks(Protocol):
    """As in ManualMoves."""

    def marks(self) -> dict[int, tuple[bytes, str]]: ...

    def replace(self, marks: Iterable[tuple[bytes, int, str]]) -> None: ...


class Arrivals(Protocol):
    """As in SlotMigrations."""

    def flush_arrived(self, database: int) -> None: ...


class MovingSlots(Protocol):
    """What snapshots and flushes need of the shard role."""

    @property
    def manual_moves(self) -> Marks: ...

    @property
    def migrations(self) -> Arrivals: ...


def role_with_slots(engine: Engine) -> MovingSlots | None:
    """The shard role of the engine's node; None without cluster mode."""
    cluster = getattr(engine.context, "cluster", None) if engine.cluster else None
    return getattr(cluster, "shard_role", None)


def mark_facts(engine: Engine) -> dict[bytes, bytes]:
    """The auxiliary field for a snapshot, if there are marks."""
    role = role_with_slots(engine)
    marks = {} if role is None else role.manual_moves.marks()
    lines = [b"%b %d %b" % (kind, slot, member_id.encode()) for slot, (kind, member_id) in marks.items()]
    return {MARKS_FIELD: b"\n".join(lines)} if lines else {}


def parse_marks(text: bytes) -> Iterator[tuple[bytes, int, str]]:
    """The kind, slot and member of each line. Skips lines that have another form."""
    for line in text.splitlines():
        match line.split(b" "):
            case [kind, slot, member_id] if slot.isdigit() and len(slot) <= 5:
                yield kind, int(slot), member_id.decode("latin-1")
