"""Simulates node/engine/files/log_writer.pyx with events instead of threads."""

from __future__ import annotations

import errno
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Final

from chaos.sim.disk import MountedDisk
from node.engine.files.marks import Framer
from node.engine.structures.effects import Effects

WRITE_MS: Final = (0, 2)
SYNC_MS: Final = (1, 8)
SYNC_PAUSE_MS: Final = 1000
RETRY_MS: Final = 100
MARK_EVERY_BYTES: Final = 4096  # less than in the real writer, because simulated logs are small


@dataclass(slots=True)
class _Piece:
    end: int
    data: bytes = b""
    fd: int = -1  # if set, a new file begins
    history: bytes = b""  # if set, a new history begins, with or without a new file


class SimulatedWriter:
    """Implements node.persistence.append_log.Writer.

    Args:
        later: runs a function after a delay in ms, followed by a turn, unless the process has exited.
        forgetful: the planted bug of continuing in a file whose flush has failed.
    """

    def __init__(
        self,
        disk: MountedDisk,
        rng: Random,
        now_ms: Callable[[], int],
        later: Callable[[int, Callable[[], None]], None],
        *,
        forgetful: bool = False,
    ) -> None:
        self.taken = self.written = self.synced = 0
        self._file_bytes = self.queued_bytes = self.delayed = self.trouble = 0
        self.lost, self.broken, self.complete = True, False, False
        self._disk, self._rng, self._now_ms, self._later = disk, rng, now_ms, later
        self._forgetful = forgetful
        self._policy = "everysec"
        self._awaits = "nothing"
        self._kept_last = 0
        self._queue: list[_Piece] = []
        self._framer = Framer(b"0" * 40)
        self._fd = -1
        self._breaks = 0
        self._at_work = self._flushing = False
        self._synced_ms = 0
        self._ended = False

    # -- the main thread's side ------------------------------------------------------------------------------

    def take(self, effects: Effects) -> None:
        """Queues the new effects, at the end of a turn."""
        if self.lost:
            return
        if effects.breaks != self._breaks or not effects.can_continue_from(self.taken):
            if effects.breaks != self._breaks:
                self._kept_last = 0
            self.let_go(effects)
            return
        if self.taken < effects.offset:
            data = effects.read(self.taken, effects.offset - self.taken)
            assert data is not None
            self.taken = effects.offset
            self._hand(_Piece(self.taken, data))
        effects.keep_for_log(self.taken)

    @property
    def safe(self) -> int | None:
        """The offset up to which replies may be sent; None if replies do not wait for the log."""
        if self.kept >= 0:
            self._kept_last = self.kept
        safe = {"nothing": None, "written": self.written, "synced": self.synced, "kept": self._kept_last}
        return safe[self._awaits]

    @property
    def kept(self) -> int:
        """The offset up to which the stream is on disk; -1 if the files are incomplete."""
        return self.synced if self.complete and not self.lost else -1

    @property
    def is_switching(self) -> bool:
        return any(piece.fd >= 0 for piece in self._queue)

    @property
    def file_bytes(self) -> int:
        return 0 if self.is_switching else self._file_bytes

    @property
    def promises_disk(self) -> bool:
        return self._awaits == "kept"

    def begin(
        self, effects: Effects, fd: int, history: bytes, head: bytes = b"", sealer: object = None
    ) -> None:
        assert sealer is None, "simulated files are plain"
        if not self.lost and self.taken != effects.offset:
            raise ValueError(f"the log has {self.taken} bytes of {effects.offset}")
        self.taken, self._breaks, self.lost = effects.offset, effects.breaks, False
        effects.keep_for_log(self.taken)
        self._hand(_Piece(self.taken, head, fd, history))

    def caught_up(self, effects: Effects) -> bool:
        self.take(effects)
        return not self.lost

    def rename(self, effects: Effects, history: bytes) -> None:
        if self.caught_up(effects):
            self._hand(_Piece(self.taken, history=history))

    def note(self, effects: Effects, line: bytes) -> None:
        if self.caught_up(effects):
            self._hand(_Piece(self.taken, b"#%b\r\n" % line))

    def let_go(self, effects: Effects) -> None:
        self.lost = True
        effects.keep_for_log(None)

    def wait_for(self, what: str) -> None:
        self._awaits = what

    def set_policy(self, policy: str, stamped: bool) -> None:
        del stamped
        self._policy = policy
        self._work_soon()

    def end(self) -> None:
        """Writes and flushes the queue at once, as the real caller blocks until the thread has ended."""
        while self._queue and not self.trouble:
            self._write_first()
        if not self.trouble:
            self._mark()
            self._sync(self.written)
        self._ended = True

    # -- the writer threads' side ----------------------------------------------------------------------------

    def _hand(self, piece: _Piece) -> None:
        self._queue.append(piece)
        self.queued_bytes += len(piece.data)
        self._work_soon()

    def _work_soon(self, delay_ms: int | None = None) -> None:
        if not self._at_work and not self._ended:
            self._at_work = True
            self._later(self._rng.randint(*WRITE_MS) if delay_ms is None else delay_ms, self._work)

    def _work(self) -> None:
        self._at_work = False
        if self._ended:
            return
        self.trouble = 0
        while self._queue and not self.trouble:
            self._write_first()
        if self.trouble:
            self._work_soon(RETRY_MS)
        elif self.synced != self.written and not self.broken and not self._flushing:
            if self._policy == "always":
                self._flush_soon()
            elif self._policy == "everysec":
                rest_ms = self._synced_ms + SYNC_PAUSE_MS - self._now_ms()
                if rest_ms > 0:
                    self._work_soon(rest_ms)
                else:
                    self._flush_soon()

    def _flush_soon(self) -> None:
        self._mark()
        self._flushing = True
        fd, offset = self._fd, self.written
        self._synced_ms = self._now_ms()
        self._later(self._rng.randint(*SYNC_MS), lambda: self._flushed(fd, offset))

    def _flushed(self, fd: int, offset: int) -> None:
        self._flushing = False
        if self._ended:
            return
        if fd == self._fd:
            self._sync(offset)
        self._work_soon(0)

    def _sync(self, offset: int) -> None:
        if self._fd < 0 or self.broken:
            return
        try:
            self._disk.sync(self._fd)
        except OSError as error:
            if not self._forgetful:
                self.trouble, self.broken = error.errno or errno.EIO, True
        else:
            self.synced = offset

    def _write_first(self) -> None:
        piece = self._queue[0]
        if self.broken and piece.fd < 0:
            self._drop_first()  # the next base file will contain it
            return
        if piece.fd >= 0:
            if self._fd >= 0:
                self._mark()
                self._sync(self.written)
                self._disk.close(self._fd)
            self._fd, self.broken, self.trouble, self._file_bytes = piece.fd, False, 0, 0
            self._framer = Framer(piece.history)
            self.written = piece.end
            self._add(piece.data)
            self._mark(always=True)
            if self.trouble:
                self.broken = True
        elif piece.history:
            self._mark(always=True)
            if not self.trouble:
                self._framer.rename(piece.history)
                self._mark(always=True)
        else:
            self._add(piece.data)
        if self.trouble and not self.broken:
            return
        self.written = piece.end
        self._drop_first()
        if self._framer.unmarked_bytes >= MARK_EVERY_BYTES:
            self._mark()

    def _drop_first(self) -> None:
        self.queued_bytes -= len(self._queue.pop(0).data)

    def _add(self, data: bytes) -> None:
        if self._put(data):
            self._framer.add(data)

    def _mark(self, *, always: bool = False) -> None:
        if self._fd >= 0 and not self.broken and (always or self._framer.unmarked_bytes):
            line = self._framer.mark(self.written)
            if not self._put(line):
                self.broken = True  # simplified: the real writer can undo a mark that did not fit

    def _put(self, data: bytes) -> bool:
        """Writes all of the data, or nothing."""
        try:
            self._disk.write(self._fd, [data])
        except OSError as error:
            self.trouble = error.errno or errno.EIO
            try:
                self._disk.shorten(self._fd, self._file_bytes)
            except OSError:
                self.broken = True
            return False
        self._file_bytes += len(data)
        return True
