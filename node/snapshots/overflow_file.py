"""Takes the old values of a snapshot file that clients have outrun before, so that they need no memory.

The order of a snapshot's entries is free, so these are read back and appended at its end.
The serving thread calls it inside a client's write, and waits for the kernel. That is why a first attempt
keeps old values in memory: there, a disk that hangs holds no client.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from node.snapshots.disk import Files

READ_BYTES: Final = 64 << 10


class OverflowFile:
    """A file that is made at the first write, and has no name after that. Methods raise OSError.

    The caller must close it.
    """

    def __init__(self, files: Files, path: Path) -> None:
        self._files = files
        self._path = path
        self._writer = self._reader = -1

    def write(self, piece: bytes) -> None:
        if self._writer < 0:
            self._create()
        self._files.write(self._writer, [piece])

    def read(self) -> bytes:
        """The next piece; b"" at the end."""
        return b"" if self._reader < 0 else self._files.read(self._reader, READ_BYTES)

    def close(self) -> None:
        descriptors = self._writer, self._reader
        self._writer = self._reader = -1
        for descriptor in descriptors:
            if descriptor >= 0:
                self._files.close(descriptor)

    def _create(self) -> None:
        try:
            self._writer = self._files.create(self._path)
            self._reader = self._files.open(self._path)
        finally:
            self._files.remove(self._path)
