"""The replication id and offset of a data set, and whether they allow a partial resync.

A replication id names one history of writes; an offset counts the bytes of its stream. Two nodes at the
same id and offset hold the same data. A replica that becomes primary starts a new history. It shares the old
history up to that moment, so it keeps the old id as its second id:

    old primary   id A  ---------------+~~~~~~~  a tail that no other node has
                                       |
    new primary   id A  ---------------+         second id A, valid up to here
                  id B                 +------>  id B

A replica on A whose offset is at or before the fork continues with B by a partial resync. A replica whose
offset is past the fork, such as the old primary, needs a full sync, which discards its tail.

On the wire Redis counts from one: `PSYNC id n` asks for the n-th byte, which is byte n - 1 here.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

ID_LENGTH = 40
NO_ID = "0" * ID_LENGTH  # what INFO shows for a second id that does not exist


def is_replication_id(text: str) -> bool:
    """True for what Redis uses as an id: forty characters without blanks or control characters."""
    return len(text) == ID_LENGTH and text.isascii() and text.isalnum()


@dataclass(frozen=True, slots=True)
class StreamPosition:
    """A data set's position in its history. Files store it, so that replication can resume from there.

    Attributes:
        id, offset: the data set contains everything before byte `offset` of history `id`.
        database: the selected database of the stream at that offset.
        shard_id, epoch: the shard and epoch of the data; '' and -1 on a stand-alone node.
        logged: the position is the end of an intact AOF.
        is_final: the epoch's primary has stopped in order at this position.
    """

    id: str
    offset: int
    database: int = 0
    shard_id: str = ""
    epoch: int = -1
    logged: bool = field(default=False, compare=False)
    is_final: bool = field(default=False, compare=False)

    def facts(self) -> dict[bytes, bytes]:
        """The position as auxiliary fields of a snapshot. The `repl-` fields are Redis's."""
        return {
            b"repl-stream-db": b"%d" % self.database,
            b"repl-id": self.id.encode(),
            b"repl-offset": b"%d" % self.offset,
            b"grapevine-shard": self.shard_id.encode(),
            b"grapevine-epoch": b"%d" % self.epoch,
        }

    @classmethod
    def from_facts(cls, facts: Mapping[bytes, bytes]) -> StreamPosition | None:
        """Parses a snapshot's auxiliary fields. Returns None if they contain no position."""
        id, offset = facts.get(b"repl-id", b"").decode("latin-1"), _number(facts, b"repl-offset")
        if not is_replication_id(id) or offset < 0:
            return None
        shard_id = facts.get(b"grapevine-shard", b"").decode("latin-1")
        database = max(0, _number(facts, b"repl-stream-db"))
        return cls(id, offset, database, shard_id, _number(facts, b"grapevine-epoch"))


def _number(facts: Mapping[bytes, bytes], name: bytes) -> int:
    """The field as a number; -1 if it is missing or invalid."""
    word = facts.get(name, b"")
    return int(word) if word.isdigit() and len(word) <= 18 else -1


@dataclass(frozen=True, slots=True)
class Ring:
    """The range of the backlog: from offset `start` up to, but not including, `end`."""

    start: int
    end: int


@dataclass(frozen=True, slots=True)
class Continue:
    """A partial resync from `offset` is possible."""

    offset: int


@dataclass(frozen=True, slots=True)
class Full:
    """A full sync is needed. `reason` is for the log."""

    reason: str


@dataclass(frozen=True, slots=True)
class History:
    """Our current replication id, and the id from before the last fork.

    Attributes:
        id: forty characters, random for every history.
        second_id: the id before the fork, or empty.
        second_end: the offset of the fork. Both histories are identical before it.
    """

    id: str
    second_id: str = ""
    second_end: int = -1

    def __post_init__(self) -> None:
        if not is_replication_id(self.id):
            raise ValueError(f"a replication id is {ID_LENGTH} letters and digits, not {self.id!r}")

    def forked(self, new_id: str, offset: int) -> History:
        """The history of a replica that becomes primary at `offset`, or whose primary did."""
        return History(new_id, self.id, offset)

    def decide(self, asked_id: str, asked_offset: int, ring: Ring | None) -> Continue | Full:
        """Chooses the sync for a replica that has everything before byte `asked_offset` of `asked_id`.

        Args:
            asked_id: "?" when the replica has nothing.
            asked_offset: 0 for the first byte; anything below asks for a full sync.
            ring: None when no stream is kept.
        """
        if asked_id == "?" or asked_offset < 0:
            return Full("it has no data of ours yet")
        if asked_id != self.id:
            if not self.second_id or asked_id != self.second_id:
                return Full(f"its history {asked_id} is unknown here (ours is {self.id})")
            if asked_offset > self.second_end:
                return Full(
                    f"it went on with history {asked_id} up to offset {asked_offset}; "
                    f"we left that history at {self.second_end}"
                )
        if ring is None:
            return Full("there is no replication backlog")
        if asked_offset < ring.start:
            return Full(f"the backlog begins at offset {ring.start}, it needs {asked_offset}")
        if asked_offset > ring.end:
            return Full(f"it claims offset {asked_offset}, the stream ends at {ring.end}")
        return Continue(asked_offset)
