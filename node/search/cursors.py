"""The cursors of FT.AGGREGATE: rows that wait on this node until a client reads them. No I/O."""

from __future__ import annotations

import secrets
import time
from typing import Final, cast

import msgspec

from node.engine.requests.queries import QUERIES, QueryMemory
from node.engine.requests.reply import CommandError
from node.search.expressions import Row

CURSORS_MAX: Final = 128
IDLE_MS_MAX: Final = 300_000
NOT_FOUND: Final = "Cursor not found"  # Redis's text. The proxy then asks the next primary
_ROW_BYTES: Final = 48  # a bytes object and the reference to it


class Cursor:
    """Attributes:
    owner: the database, the index and the user. Nobody else can read the rows.
    count: the rows of one reply.
    """

    def __init__(self, owner: tuple[object, ...], count: int, idle_ms: int) -> None:
        self.owner, self.count, self.idle_ms = owner, count, idle_ms
        self.memory = QueryMemory()
        self.ends_s = 0.0
        self._rows: list[bytes] = []
        self._read = 0

    def add(self, row: Row) -> None:
        """Raises CommandError if queries have no room for it."""
        text_bytes = sum(len(value) for value in row.values() if isinstance(value, bytes))
        self.memory.add(text_bytes)  # before the copy: a row may have one long value under many names
        # Freeing many dictionaries would delay other clients. The hook gets each JsonScalar.
        self._rows.append(msgspec.msgpack.encode(row, enc_hook=bytes))
        self.memory.add(len(self._rows[-1]) - text_bytes + _ROW_BYTES)

    def take(self) -> Row:
        """The next row, with lists in place of its tuples. One must be left."""
        self._read += 1
        return cast("Row", msgspec.msgpack.decode(self._rows[self._read - 1]))

    @property
    def rows_left(self) -> int:
        return len(self._rows) - self._read


class Cursors:
    """The open cursors. Together they get half of the queries' memory, so forgotten ones stop no search."""

    def __init__(self) -> None:
        self._open: dict[int, Cursor] = {}

    def __len__(self) -> int:
        return len(self._open)

    def keep(self, cursor: Cursor, id: int = 0) -> int:
        """Returns the cursor's id, or 0 if no row is left. Raises CommandError if a new one has no room."""
        if not cursor.rows_left:
            return 0
        if not id:
            self.expire()
            held_bytes = sum(each.memory.held_bytes for each in (cursor, *self._open.values()))
            if len(self._open) >= CURSORS_MAX or 0 < QUERIES.limit_bytes < 2 * held_bytes:
                raise CommandError(
                    f"ERR no capacity for another cursor beside {len(self._open)} open ones: read them to"
                    " their end, delete them with FT.CURSOR DEL, or narrow the query"
                )
            id = secrets.randbelow(2**53 - 1) + 1  # exact in JavaScript
        cursor.ends_s = time.monotonic() + cursor.idle_ms / 1000
        self._open[id] = cursor
        return id

    def take(self, owner: tuple[object, ...], id: int) -> Cursor:
        """Removes a cursor and returns it. Raises CommandError if this owner has none with the id."""
        self.expire()
        if id not in self._open or self._open[id].owner != owner:
            raise CommandError(f"ERR {NOT_FOUND}, id: {id}")
        return self._open.pop(id)

    def expire(self) -> None:
        """Drops those that were idle for too long."""
        now_s = time.monotonic()
        self._open = {id: cursor for id, cursor in self._open.items() if cursor.ends_s > now_s}
