"""Atomic file replacement, and the system calls that it needs.

    write NAME.new -> fsync -> rename over NAME -> fsync of the directory

So after any crash NAME is either the old file or the new one. The next attempt overwrites a NAME.new that a
killed process left behind; only one process uses that name.

Every call here blocks for as long as the disk takes. Callers use `Blocking` to run it in another thread. The
simulator replaces `Files` with its own disk.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

from node.config.file_access import access_of, grant

if TYPE_CHECKING:
    from node.engine.files.records import RecordSealer

log = logging.getLogger("grapevine.persistence")

SYNC_BYTES: Final = 4 << 20  # flush after this many bytes, so that the last fsync is short
_VECTORS_MAX: Final = 512
NO_ROOM: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


class Blocking(Protocol):
    """Runs a blocking function off the event loop, and returns its result or raises its exception."""

    def __call__(self, work: Callable[..., Any], /, *args: Any) -> Awaitable[Any]: ...


class Files:
    """The file operations of the operating system. Every method may raise OSError."""

    def create(self, path: Path) -> int:
        """Creates or truncates a file for writing. Returns its descriptor."""
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)

    @property
    def key_name(self) -> str:
        """The name of the key that encrypts new files; '' without encryption."""
        return ""

    def make_directory(self, path: Path) -> None:
        """Creates a directory and its parents durably. An existing directory is no error."""
        if not path.is_dir():
            self.make_directory(path.parent)
            path.mkdir(exist_ok=True)
            self.sync_directory(path.parent)

    def open(self, path: Path) -> int:
        """Opens a file for reading. Returns its descriptor."""
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)

    def write(self, fd: int, pieces: Sequence[bytes]) -> None:
        """Appends all of the pieces, however many system calls that takes."""
        for at in range(0, len(pieces), _VECTORS_MAX):
            some = pieces[at : at + _VECTORS_MAX]
            wanted_bytes = sum(map(len, some))
            written_bytes = os.writev(fd, some)
            if written_bytes < wanted_bytes:  # the disk is full, or a signal interrupted the call
                rest = memoryview(b"".join(some))[written_bytes:]
                while rest:
                    rest = rest[os.write(fd, rest) :]

    def seek(self, fd: int, at: int) -> None:
        """Sets the position of the next read."""
        os.lseek(fd, at, os.SEEK_SET)

    def read(self, fd: int, count_bytes: int) -> bytes:
        """Reads up to `count_bytes`; b"" at the end of the file."""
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
        """Passes the file to another writer, which must close it. Returns its encryptor; None if plain."""
        del fd
        return None

    def allow_holes(self, fd: int) -> None:
        """Makes reads return filler bytes instead of failing where an encrypted file is damaged."""

    def sync(self, fd: int) -> None:
        """Flushes the file, so that its content survives a power loss."""
        os.fsync(fd)

    def is_in_memory(self, fd: int) -> bool:
        """Whether the file's file system keeps its files in RAM."""
        device = os.fstat(fd).st_dev
        numbers = f"{os.major(device)}:{os.minor(device)}"
        try:
            mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
        except FileNotFoundError:  # a sandbox may hide it
            return False

        for line in mounts.splitlines():
            mount, _, source = line.partition(" - ")
            if mount.split(" ")[2] == numbers:
                kind, name, *_ = source.split(" ")
                return kind in ("tmpfs", "ramfs", "devtmpfs") or name.startswith(("/dev/zram", "/dev/ram"))
        return False

    def close(self, fd: int) -> None:
        os.close(fd)

    def replace(self, source: Path, target: Path) -> None:
        """Renames a file, replacing `target` if it exists."""
        os.replace(source, target)

    def link(self, source: Path, target: Path) -> None:
        """Creates a hard link, or else a copy, replacing `target` if it exists."""
        self.remove(target)
        try:
            os.link(source.resolve(), target)
        except OSError:  # another user's file, another file system, or one without hard links
            self.copy(source, target)

    def copy(self, source: Path, target: Path) -> None:
        """Replaces `target` with a flushed copy, which a later write to `source` does not change."""
        self.remove(target)
        Files().copy_end(source, 0, target)  # a subclass would decrypt it

    def copy_or_link(self, source: Path, target: Path) -> None:
        """Like `copy`. Without room for one, it links: a node must start on a tight disk too."""
        try:
            self.copy(source, target)
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            self.link(source, target)
            log.warning("no free space to copy %s: do not write to it until the log is rewritten", source)

    def copy_end(self, path: Path, begin: int, target: Path) -> None:
        """Copies the file from byte `begin` on into the new file `target`."""
        source, into = self.open(path), self.create(target)
        try:
            self.seek(source, begin)
            while data := self.read(source, SYNC_BYTES):
                self.write(into, [data])
                if len(data) == SYNC_BYTES:  # a container's limit counts the pages that are not flushed
                    self.sync(into)
            self.sync(into)
        except OSError:
            self.remove(target)
            raise
        finally:
            self.close(source)
            self.close(into)

    def keep(self, path: Path) -> None:
        """Flushes a file that another process may have left unflushed."""
        fd = self.open(path)
        try:
            self.sync(fd)
        finally:
            self.close(fd)

    def truncate(self, path: Path, keep_bytes: int) -> None:
        """Durably truncates the file to `keep_bytes`."""
        fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.ftruncate(fd, keep_bytes)
            os.fsync(fd)
        finally:
            os.close(fd)

    def copy_access(self, source: Path, target: Path) -> None:
        """Gives `target` the owner and mode of `source`, if that exists, and as far as this user may."""
        if (access := access_of(source)) is not None:
            grant(target, access)

    def touch(self, path: Path) -> None:
        """Sets the time of the file's last change to now."""
        os.utime(path)

    def remove(self, path: Path) -> None:
        """Deletes the file, if it exists."""
        path.unlink(missing_ok=True)

    def sync_directory(self, directory: Path) -> None:
        """Flushes the directory, so that its entries survive a power loss."""
        fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)

    def names(self, directory: Path) -> list[str]:
        """The names in a directory, sorted; none if it is missing or unreadable."""
        try:
            return sorted(each.name for each in directory.iterdir())
        except FileNotFoundError, NotADirectoryError, PermissionError:
            return []

    def size(self, path: Path) -> int | None:
        """The file's size in bytes; None if it does not exist."""
        try:
            return path.stat().st_size
        except FileNotFoundError, NotADirectoryError:
            return None


class FreshFile:
    """A new file that atomically replaces `path` once it is complete.

    Args:
        sync_often: flushes while writing, not only at the end [rdb-save-incremental-fsync].
        suffix: of its name until then.
        like: a file whose owner and mode it gets. Without one, only this user can read it.

    Raises (as all methods):
        OSError: the disk is full or broken, or the directory does not exist.
    """

    def __init__(
        self,
        files: Files,
        path: Path,
        *,
        sync_often: bool = True,
        suffix: str = "new",
        like: Path | None = None,
    ) -> None:
        self.path = path
        self.beside = path.with_name(f"{path.name}.{suffix}")
        self.written_bytes = 0
        self._files = files
        self._sync_often = sync_often
        self._unsynced_bytes = 0
        self._placed = False
        self._fd = -1
        try:
            self._fd = files.create(self.beside)
            if like is not None:
                files.copy_access(like, self.beside)
        except OSError:
            self.discard()  # even a failed `create` may leave an encrypted file, without its header
            raise

    @property
    def descriptor(self) -> int:
        """For a forked child that writes the file."""
        return self._fd

    def write(self, pieces: Sequence[bytes]) -> None:
        """Appends the pieces."""
        self._files.write(self._fd, pieces)
        count_bytes = sum(map(len, pieces))
        self.written_bytes += count_bytes
        self._unsynced_bytes += count_bytes
        if self._sync_often and self._unsynced_bytes >= SYNC_BYTES:
            self._files.sync(self._fd)
            self._unsynced_bytes = 0

    def finish(self) -> None:
        """Flushes the file and renames it to `path`."""
        self._files.sync(self._fd)
        fd, self._fd = self._fd, -1
        self._files.close(fd)
        self._files.replace(self.beside, self.path)
        self._placed = True
        self._files.sync_directory(self.path.parent)

    def discard(self) -> None:
        """Deletes the new file and keeps the old one. After `finish` it does nothing."""
        if self._fd >= 0:
            fd, self._fd = self._fd, -1
            with contextlib.suppress(OSError):  # the content no longer matters
                self._files.close(fd)
        if not self._placed:
            with contextlib.suppress(OSError):  # the next file of this name replaces it
                self._files.remove(self.beside)


def replace_small_file(files: Files, path: Path, content: bytes) -> None:
    """Replaces the file atomically. Raises OSError."""
    fresh = FreshFile(files, path)
    try:
        fresh.write([content])
        fresh.finish()
    finally:
        fresh.discard()
