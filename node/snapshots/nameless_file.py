"""A file that loses its name at once, so its room returns however the process ends."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from pathlib import Path

from node.snapshots.disk import SYNC_BYTES, Files

log = logging.getLogger("grapevine.persistence")


class NamelessFile:
    """Is written once, and then read once. The caller must close it.

    Every method blocks, and all but `close` may raise OSError.
    """

    def __init__(self, files: Files, path: Path) -> None:
        self._files = files
        self._path = path
        self._writer = self._reader = -1
        self._unsynced_bytes = 0

    def create(self) -> None:
        try:
            self._writer = self._files.create(self._path)
            self._reader = self._files.open(self._path)
        finally:
            self._files.remove(self._path)

    def is_in_memory(self) -> bool:
        return self._files.is_in_memory(self._writer)

    def write(self, pieces: Sequence[bytes], *, flushes: bool = False) -> None:
        """Appends the pieces. It creates the file first if that has not happened yet."""
        if self._writer < 0:
            self.create()
        self._files.write(self._writer, pieces)
        self._unsynced_bytes += sum(map(len, pieces))

        # A container's limit counts the page cache, of which the kernel can drop only what is flushed.
        if flushes or self._unsynced_bytes >= SYNC_BYTES:
            self._files.sync(self._writer)
            self._unsynced_bytes = 0

    def read(self, count_bytes: int) -> bytes:
        """The next bytes; b"" at the end."""
        return b"" if self._reader < 0 else self._files.read(self._reader, count_bytes)

    def close(self) -> None:
        """Deletes the file, which takes long if it is large."""
        descriptors = self._writer, self._reader
        self._writer = self._reader = -1
        for descriptor in descriptors:
            try:
                if descriptor >= 0:
                    self._files.close(descriptor)
            except OSError as error:
                log.warning("cannot close %s: %s", self._path, error)
