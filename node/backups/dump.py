"""Produces one shard's part of a backup, on its primary. A core without clock or I/O.

    PREPARED --hold--> HOLDING --begin--> SENDING --all was read--> DONE
                          |                  |
                       time is up      too much waits, or nobody reads

All shards pause their writes before the first one starts its snapshot, so all snapshots show the same
instant. Starting one takes microseconds, and then writes resume. The pause ends by itself after the requested
time, because the client may have died. A `begin` that comes after that time is refused.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable
from typing import Final

from node.engine.data.rdb import SnapshotError
from node.snapshots.paced_snapshot import PacedSnapshot

# The most that is encoded ahead of the reader. It is one reply, which must fit the reserve of memory-limit.
AHEAD_BYTES: Final = 1 << 20
PIECE_BYTES: Final = 256 << 10  # the minimum size of each piece except the last
# The node and a router beside it hold twenty copies of a piece, for which a full container evicts keys.
CEILING_PARTS: Final = 2048
AHEAD_BYTES_MIN: Final = 64 << 10


class DumpStage(enum.Enum):
    """How far a backup has come."""

    PREPARED = "has not begun"
    HOLDING = "holds writes"
    SENDING = "is being read"
    DONE = "has been read"
    FAILED = "has failed"


class ShardDump:
    """A backup of this node, for one connection.

    Args:
        take_snapshot: starts the snapshot.
        silence_ms: the dump fails if its reader is idle for this long.
        ceiling_bytes: what memory-limit leaves for data, or 0 without one. Little room makes small pieces.

    Attributes:
        stage: see above. trouble: why it failed.
    """

    def __init__(
        self, take_snapshot: Callable[[], PacedSnapshot], now_ms: int, silence_ms: int, ceiling_bytes: int = 0
    ) -> None:
        self.stage = DumpStage.PREPARED
        self.trouble = ""
        self.snapshot: PacedSnapshot | None = None
        self._take_snapshot = take_snapshot
        self._silence_ms = silence_ms
        self._ahead_bytes = AHEAD_BYTES
        if ceiling_bytes:
            self._ahead_bytes = min(AHEAD_BYTES, max(AHEAD_BYTES_MIN, ceiling_bytes // CEILING_PARTS))
        self._received_ms = now_ms
        self._hold_until_ms = 0
        self._pieces: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._complete = False
        self._asked = False  # until the first read, `hand_over` can pass on the whole snapshot

    def hold(self, now_ms: int, hold_ms: int) -> int:
        """Begins the pause of writes. Returns the time at which it ends at the latest."""
        self._received_ms = now_ms
        self.stage = DumpStage.HOLDING
        self._hold_until_ms = now_ms + hold_ms
        return self._hold_until_ms

    def begin(self, now_ms: int, save: Callable[[], PacedSnapshot] | None = None) -> PacedSnapshot | None:
        """Starts the snapshot. Returns None if the pause has ended, since it would show a later instant.

        Args:
            save: takes the snapshot and writes it, so that nothing is left to read.
        Raises:
            SnapshotBusy, SnapshotError: no snapshot is possible now, or at all.
        """
        self._received_ms = now_ms
        if self.stage is not DumpStage.HOLDING or now_ms >= self._hold_until_ms:
            self.stage = DumpStage.PREPARED
            return None
        self.stage = DumpStage.PREPARED
        if save is not None:
            snapshot, self.stage = save(), DumpStage.DONE
            return snapshot

        self.snapshot = self._take_snapshot()
        self.stage = DumpStage.SENDING
        return self.snapshot

    def take(self, now_ms: int) -> bytes | None:
        """The next piece; empty after the last one. None if the piece is not ready yet."""
        self._received_ms = now_ms
        self._asked = True
        if not self._complete and self._waiting_bytes < min(PIECE_BYTES, self._ahead_bytes):
            return None
        piece = b"".join(self._pieces)
        self._pieces.clear()
        self._waiting_bytes = 0
        if not piece:
            self.stage = DumpStage.DONE
        return piece

    def hand_over(self) -> PacedSnapshot | None:
        """Passes the snapshot to another writer; None if it has not begun or was partly read."""
        if self.stage is not DumpStage.SENDING or self._asked:
            return None
        snapshot, self.snapshot, self.stage = self.snapshot, None, DumpStage.DONE
        return snapshot

    def advance(self, now_ms: int) -> int | None:
        """Does the work that is due. Returns the ms until the next call, or None to wait for a request."""
        if self.stage is DumpStage.HOLDING:
            if now_ms < self._hold_until_ms:
                return self._hold_until_ms - now_ms
            self.stage = DumpStage.PREPARED
        if self.stage in (DumpStage.DONE, DumpStage.FAILED):
            return None
        silent_ms = now_ms - self._received_ms
        if silent_ms >= self._silence_ms:
            self._fail(f"the client read nothing of the backup for {self._silence_ms} ms (repl-timeout)")
            return None
        if (
            self.snapshot is None
            or not self._asked
            or self._complete
            or self._waiting_bytes >= self._ahead_bytes
        ):
            return self._silence_ms - silent_ms
        rest_ms = self.snapshot.rest_ms(0.0)
        if rest_ms > 0:
            return rest_ms
        try:
            self._complete = not self.snapshot.step(self._receive, self._ahead_bytes)
        except SnapshotError as error:
            self._fail(str(error))
            return None
        return 0

    def close(self) -> None:
        """Ends the dump at any stage."""
        self._pieces.clear()
        if self.snapshot is not None:
            self.snapshot.close()

    def _receive(self, piece: bytes) -> None:
        self._pieces.append(piece)
        self._waiting_bytes += len(piece)

    def _fail(self, trouble: str) -> None:
        self.stage, self.trouble = DumpStage.FAILED, trouble
        self.close()
