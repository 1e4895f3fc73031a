"""Transparent encryption of files on disk.

Offsets and sizes refer to the decrypted content. A file is encrypted if a key is configured when it is
created. Both plain and encrypted files can be read. So adding, changing or removing a key takes effect when a
file is next rewritten.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from gossip.sealing import key_id
from node.engine.files.records import RecordOpener, RecordSealer, find_record, skip_records, skip_zeros
from node.engine.reports.kept import keep_until_changed
from node.persistence.file_keys import HEAD_BYTES, MAGIC, FileKeys, SealError, altered
from node.snapshots.disk import SYNC_BYTES, Files, FreshFile

_READ_BYTES: Final = 4 * ((256 << 10) + 44)  # four of the largest records
_HOLE_BYTES: Final = 1 << 20
_NOTHING: Final = memoryview(b"")


@dataclass(slots=True)
class _Reading:
    """A file that is being read.

    Attributes:
        path: the file's name, for errors.
        at: the position of the next record on disk.
        offset: the position of that record in the decrypted content.
        opened: decrypted bytes that have not been returned yet.
        skip_bytes: the bytes still to skip after a seek.
        hole_bytes: the remaining length of a damaged range that is followed by a valid record.
        holes: damaged ranges are read as `filler` instead of raising an error.
        filler: zero if the disk has zeros there, as in a plain file with a hole; otherwise 0xff.
    """

    opener: RecordOpener
    path: Path
    at: int = HEAD_BYTES
    offset: int = 0
    opened: memoryview = _NOTHING
    skip_bytes: int = 0
    hole_bytes: int = 0
    holes: bool = False
    filler: bytes = b"\0"


class SealedFiles(Files):
    """File operations that encrypt and decrypt with the keys of one process."""

    def __init__(self, keys: FileKeys) -> None:
        self.keys = keys
        self._written: dict[int, RecordSealer] = {}  # by descriptor
        self._read: dict[int, _Reading] = {}

    @property
    def key_name(self) -> str:
        keep_until_changed(self.keys)  # INFO shows it
        key = self.keys.keyring.keys[0]
        return "" if key is None else key_id(key).hex()

    # --- writing ------------------------------------------------------------------------------------------
    def create(self, path: Path) -> int:
        fd = super().create(path)
        try:
            made = self.keys.sealer()
            if made is not None:
                super().write(fd, [made[0]])
                self._written[fd] = made[1]
        except BaseException:
            super().close(fd)
            raise
        return fd

    def write(self, fd: int, pieces: Sequence[bytes]) -> None:
        sealer = self._written.get(fd)
        super().write(fd, pieces if sealer is None else [sealer.seal(b"".join(pieces))])

    def hand_over(self, fd: int) -> RecordSealer | None:
        return self._written.pop(fd, None)

    # --- reading ------------------------------------------------------------------------------------------
    def open(self, path: Path) -> int:
        fd = super().open(path)
        try:
            opener = self._opener(fd, path)
            if opener is not None:
                self._read[fd] = _Reading(opener, path)
        except BaseException:
            super().close(fd)
            raise
        return fd

    def read(self, fd: int, count_bytes: int) -> bytes:
        reading = self._read.get(fd)
        if reading is None:
            return super().read(fd, count_bytes)
        while not reading.opened:
            content = self._next(fd, reading)
            if not content:
                return b""
            skipped_bytes = min(reading.skip_bytes, len(content))
            reading.skip_bytes -= skipped_bytes
            reading.opened = memoryview(content)[skipped_bytes:]
        piece, reading.opened = reading.opened[:count_bytes], reading.opened[count_bytes:]
        return bytes(piece)

    def seek(self, fd: int, at: int) -> None:
        reading = self._read.get(fd)
        if reading is None:
            super().seek(fd, at)
            return
        reading.at, reading.offset = skip_records(fd, os.fstat(fd).st_size, at)
        reading.opened = _NOTHING
        reading.skip_bytes, reading.hole_bytes = at - reading.offset, 0

    def allow_holes(self, fd: int) -> None:
        if fd in self._read:
            self._read[fd].holes = True

    def close(self, fd: int) -> None:
        self._written.pop(fd, None)
        self._read.pop(fd, None)
        super().close(fd)

    # --- whole files --------------------------------------------------------------------------------------
    def copy_end(self, path: Path, begin: int, target: Path) -> None:
        """Saves an encrypted file whole, because its damaged records cannot be copied as content."""
        if self._is_sealed(path):
            self.link(path, target)
        else:
            super().copy_end(path, begin, target)

    def truncate(self, path: Path, keep_bytes: int) -> None:
        """Rewrites an encrypted file, because the new end may fall inside a record."""
        if not self._is_sealed(path):
            super().truncate(path, keep_bytes)
            return
        source = self.open(path)
        try:
            file = FreshFile(self, path, like=path)
            try:
                while keep_bytes > 0 and (data := self.read(source, min(SYNC_BYTES, keep_bytes))):
                    file.write([data])
                    keep_bytes -= len(data)
                file.finish()
            finally:
                file.discard()
        finally:
            self.close(source)

    def keep(self, path: Path) -> None:
        fd = super().open(path)
        try:
            self.sync(fd)
        finally:
            super().close(fd)

    def size(self, path: Path) -> int | None:
        """The size of the decrypted content. Bytes after the last whole record count as they are."""
        size_bytes = super().size(path)
        if not size_bytes or not self._is_sealed(path):
            return size_bytes
        fd = super().open(path)
        try:
            at, offset = skip_records(fd, size_bytes, 1 << 62)
        finally:
            super().close(fd)
        return offset + size_bytes - at

    # --- inside -------------------------------------------------------------------------------------------
    def _is_sealed(self, path: Path) -> bool:
        fd = super().open(path)
        try:
            return os.pread(fd, len(MAGIC), 0) == MAGIC
        finally:
            super().close(fd)

    def _opener(self, fd: int, path: Path) -> RecordOpener | None:
        try:
            return self.keys.opener(os.pread(fd, HEAD_BYTES, 0))
        except SealError as error:
            error.filename = str(path)
            raise

    def _next(self, fd: int, reading: _Reading) -> bytes:
        """The next decrypted bytes; b"" at the end of the file."""
        if not reading.hole_bytes:
            data = os.pread(fd, _READ_BYTES, reading.at)
            content, used_bytes = reading.opener.open(data, reading.offset)
            reading.at += used_bytes
            reading.offset += len(content)
            if content or not data:
                return content
            # Version 0.5.0 left zeros after a full disk. The next offset proves that no record is missing.
            behind = skip_zeros(fd, reading.at)
            content, used_bytes = reading.opener.open(os.pread(fd, _READ_BYTES, behind), reading.offset)
            if content:
                reading.at = behind + used_bytes
                reading.offset += len(content)
                return content
            if not reading.holes:
                error = altered(reading.at)
                error.filename = str(reading.path)
                raise error
            if not self._find_next(fd, reading):
                return b""
        hole_bytes = min(reading.hole_bytes, _HOLE_BYTES)
        reading.hole_bytes -= hole_bytes
        reading.offset += hole_bytes
        return reading.filler * hole_bytes

    def _find_next(self, fd: int, reading: _Reading) -> bool:
        """Searches for the next valid record after a damaged one. Returns whether it found one."""
        at = reading.at + 1
        while data := os.pread(fd, _READ_BYTES, at):
            found = find_record(data)
            if found is None:
                at += max(1, len(data) - HEAD_BYTES)
                continue
            place, offset = found
            at += place
            if offset > reading.offset:
                content, _ = reading.opener.open(os.pread(fd, _READ_BYTES, at), offset)
                if content:
                    reading.at, reading.hole_bytes = at, offset - reading.offset
                    reading.filler = b"\xff" if any(os.pread(fd, 4, at - 4)) else b"\0"
                    return True
            at += 1
        return False
