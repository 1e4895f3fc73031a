"""The file in which a replica receives a snapshot, before it gives up its old data."""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from node.snapshots.disk import Blocking, Files
from node.snapshots.nameless_file import NamelessFile

BUFFER_BYTES: Final = 1 << 20  # so much may wait for the disk, while as much is being written
PIECE_BYTES: Final = 64 << 10  # decoded in one step, like a read from the socket
POLL_INTERVAL_MS: Final = 5  # while nothing waits to be written


class SyncFile:
    """Is written once, and then read once. Every coroutine but `close` may raise OSError.

    Args:
        pause: sleeps for the given ms; 0 only yields to other tasks.

    Attributes:
        is_complete: the snapshot's last byte has been appended.
    """

    def __init__(
        self, path: Path, files: Files, blocking: Blocking, pause: Callable[[int], Awaitable[None]]
    ) -> None:
        self.path = path
        self.pause = pause
        self.is_complete = False
        self._file = NamelessFile(files, path)
        self._blocking = blocking
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0

    @property
    def takes_more(self) -> bool:
        """Whether the connection should be read."""
        return not self.is_complete and self._waiting_bytes < BUFFER_BYTES

    def append(self, data: bytes, *, is_last: bool) -> None:
        """Queues the data for `write_some`."""
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        self.is_complete = is_last

    async def create(self, *, may_use_memory: bool) -> None:
        """`may_use_memory`: a file system that keeps its files in RAM will do."""
        await self._blocking(self._file.create)
        if not may_use_memory and await self._blocking(self._file.is_in_memory):
            raise OSError(errno.ENOMEM, "its file system is in memory, which has no headroom for it")

    async def write_some(self) -> bool:
        """Writes what is queued. Returns True once the whole snapshot is on the disk."""
        if not self._waiting:
            await self.pause(POLL_INTERVAL_MS)
            return False

        pieces = self._waiting
        is_last = self.is_complete  # more may be appended during the write
        self._waiting = []
        self._waiting_bytes = 0

        # Some disks report a failure only at a flush, which must come while we still have the old data.
        await self._blocking(partial(self._file.write, pieces, flushes=is_last))
        return is_last

    async def read_some(self) -> list[bytes]:
        """The next pieces; none at the end of the file."""
        data: bytes = await self._blocking(self._file.read, BUFFER_BYTES)
        return [data[at : at + PIECE_BYTES] for at in range(0, len(data), PIECE_BYTES)]

    async def close(self) -> None:
        await self._blocking(self._file.close)
