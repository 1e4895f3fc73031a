"""Atomic file replacement, and the system calls that it needs.

    write beside (NAME.new) -> fsync -> rename over NAME -> fsync of the directory

So whatever happens, NAME is the old file or the new one. What a killed process left beside is written over by
the next: the directory belongs to one process.

Everything here blocks, for as long as the disk does. Who uses it has `Blocking` run it elsewhere; the
simulator has a disk of its own in the place of `Files`.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

if TYPE_CHECKING:
    from node.engine.files.records import RecordSealer

SYNC_BYTES: Final = 4 << 20  # so much at most waits in memory for the disk: the last fsync is short
_VECTORS_MAX: Final = 512
NO_ROOM: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


class Blocking(Protocol):
    """Runs a function that may block where nobody waits for it, and answers what it returned or raised."""

    def __call__(self, work: Callable[..., Any], /, *args: Any) -> Awaitable[Any]: ...


class Files:
    """The file operations of the operating system. Every method may raise OSError."""

    def create(self, path: Path) -> int:
        """An empty file to write to; one of that name is emptied. Returns its descriptor."""
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)

    @property
    def key_name(self) -> str:
        """The name of the key that encrypts new files; '' without encryption."""
        return ""

    def make_directory(self, path: Path) -> None:
        """With those above it, so that it lasts; one that is there is fine."""
        if not path.is_dir():
            self.make_directory(path.parent)
            path.mkdir(exist_ok=True)
            self.sync_directory(path.parent)

    def open(self, path: Path) -> int:
        """A file to read from."""
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def write(self, fd: int, pieces: Sequence[bytes]) -> None:
        """Writes all of the pieces at the end, however many calls it takes."""
        for at in range(0, len(pieces), _VECTORS_MAX):
            some = pieces[at : at + _VECTORS_MAX]
            wanted_bytes = sum(map(len, some))
            written_bytes = os.writev(fd, some)
            if written_bytes < wanted_bytes:  # the disk has no room for the rest, or a signal came
                rest = memoryview(b"".join(some))[written_bytes:]
                while rest:
                    rest = rest[os.write(fd, rest) :]

    def seek(self, fd: int, at: int) -> None:
        """The next bytes read are those from there on."""
        os.lseek(fd, at, os.SEEK_SET)

    def read(self, fd: int, count_bytes: int) -> bytes:
        """The next bytes; none at the end."""
        return os.read(fd, count_bytes)

    def content(self, path: Path, most_bytes: int, part: bool = False) -> bytes:
        """Reads a small file whole, or with `part` only its beginning."""
        fd = self.open(path)
        try:
            content = self.read(fd, most_bytes)
            if not part and self.read(fd, 1):
                raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
            return content
        finally:
            self.close(fd)

    def hand_over(self, fd: int) -> RecordSealer | None:
        """Somebody else writes this file from now on, and closes it. Returns who encrypts it; None: it is
        plain."""
        del fd
        return None

    def allow_holes(self, fd: int) -> None:
        """What of this file was changed on the disk is no error: other bytes are read there."""

    def sync(self, fd: int) -> None:
        """Returns when the file's content outlives a loss of power."""
        os.fsync(fd)

    def close(self, fd: int) -> None:
        os.close(fd)

    def replace(self, source: Path, target: Path) -> None:
        """Gives a file another name, in place of whatever has it."""
        os.replace(source, target)

    def link(self, source: Path, target: Path) -> None:
        """Gives a file one more name, in place of whatever has it."""
        self.remove(target)
        os.link(source, target)

    def copy_end(self, path: Path, begin: int, target: Path) -> None:
        """Writes what lies behind so many bytes into a file of its own."""
        source, into = self.open(path), self.create(target)
        try:
            self.seek(source, begin)
            while data := self.read(source, SYNC_BYTES):
                self.write(into, [data])
            self.sync(into)
        except OSError:
            self.remove(target)
            raise
        finally:
            self.close(source)
            self.close(into)

    def keep(self, path: Path) -> None:
        """Flushes what others may have written and not flushed."""
        fd = self.open(path)
        try:
            self.sync(fd)
        finally:
            self.close(fd)

    def truncate(self, path: Path, keep_bytes: int) -> None:
        """What lies behind so many bytes is gone for good."""
        fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.ftruncate(fd, keep_bytes)
            os.fsync(fd)
        finally:
            os.close(fd)

    def remove(self, path: Path) -> None:
        """Away with it; nothing where there is none."""
        path.unlink(missing_ok=True)

    def sync_directory(self, directory: Path) -> None:
        """Makes the names in it last."""
        fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)

    def size(self, path: Path) -> int | None:
        """In bytes; None: there is no such file."""
        try:
            return path.stat().st_size
        except (FileNotFoundError, NotADirectoryError):
            return None


class FreshFile:
    """A file that takes the place of `path` once it is whole.

    Args:
        sync_often: flushes while writing, not only at the end [rdb-save-incremental-fsync].

    Raises (as all methods):
        OSError: the disk is full or broken, or the directory is not there.
    """

    def __init__(self, files: Files, path: Path, *, sync_often: bool = True) -> None:
        self.path = path
        self.beside = path.with_name(f"{path.name}.new")
        self.written_bytes = 0
        self._files = files
        self._sync_often = sync_often
        self._unsynced_bytes = 0
        self._placed = False
        try:
            self._fd = files.create(self.beside)
        except OSError:
            with contextlib.suppress(OSError):  # an encrypted file may exist, without its header
                files.remove(self.beside)
            raise

    def write(self, pieces: Sequence[bytes]) -> None:
        """Adds to its end."""
        self._files.write(self._fd, pieces)
        count_bytes = sum(map(len, pieces))
        self.written_bytes += count_bytes
        self._unsynced_bytes += count_bytes
        if self._sync_often and self._unsynced_bytes >= SYNC_BYTES:
            self._files.sync(self._fd)
            self._unsynced_bytes = 0

    def finish(self) -> None:
        """Puts it in its place."""
        self._files.sync(self._fd)
        fd, self._fd = self._fd, -1
        self._files.close(fd)
        self._files.replace(self.beside, self.path)
        self._placed = True
        self._files.sync_directory(self.path.parent)

    def discard(self) -> None:
        """Away with it; the old file stays. After `finish` it does nothing."""
        if self._fd >= 0:
            fd, self._fd = self._fd, -1
            with contextlib.suppress(OSError):  # it is in nobody's way
                self._files.close(fd)
        if not self._placed:
            with contextlib.suppress(OSError):  # the next file of this name replaces it
                self._files.remove(self.beside)
