"""A simulated disk: files in memory that track which bytes were flushed.

A power loss keeps all flushed bytes and names. Of a file's unflushed bytes, a prefix survives, and so does a
prefix of a directory's unflushed changes. A disk can also be full, fail, flip bits, or ignore flushes.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Final

from node.snapshots.disk import Files

ROOT: Final = Path("/")
PLENTY_BYTES: Final = 1 << 40


@dataclass(slots=True, eq=False)
class Inode:
    """A file's content, and how much of it was flushed."""

    content: bytearray = field(default_factory=bytearray)
    kept_bytes: int = 0
    doomed: bool = False  # a flush has failed: the bytes not flushed by then never will be


Change = Callable[[dict[Path, Inode]], object]


class DataDisk:
    """The data disk of a machine.

    Attributes:
        room_bytes: its capacity.
        broken: flushes and changes of names fail.
        lies: it confirms flushes without performing them.
        lied: it has done so since the last power loss.
        names: the files by path.
    """

    def __init__(self) -> None:
        self.room_bytes = PLENTY_BYTES
        self.broken = self.lies = self.lied = False
        self.names: dict[Path, Inode] = {}
        self.directories = {ROOT}
        self._kept_names: dict[Path, Inode] = {}
        self._unflushed: list[tuple[Path, Change]] = []  # changes of names, with their directory

    @property
    def free_bytes(self) -> int:
        return self.room_bytes - sum(len(inode.content) for inode in dict.fromkeys(self.names.values()))

    @property
    def ill(self) -> bool:
        """Whether the disk is broken or has limited space, so that writes may fail."""
        return self.broken or self.room_bytes != PLENTY_BYTES

    def change(self, directory: Path, do: Change) -> None:
        """Applies a change to the names in a directory. It is durable only after `flush_names`."""
        self.check()
        do(self.names)
        self._unflushed.append((directory, do))

    def check(self) -> None:
        if self.broken:
            raise error(errno.EIO)

    def flush(self, inode: Inode) -> None:
        if self.broken:
            inode.doomed = True
        self.check()
        if self.lies:
            self.lied = True
        elif not inode.doomed:
            inode.kept_bytes = len(inode.content)

    def flush_names(self, directory: Path) -> None:
        self.check()
        if self.lies:
            self.lied = True
            return
        later = []
        for where, do in self._unflushed:
            if where == directory:
                do(self._kept_names)
            else:
                later.append((where, do))
        self._unflushed = later

    def lose_power(self, rng: Random) -> None:
        """Simulates a power loss: unflushed data survives in part, or not at all."""
        left: dict[Path, int] = {}
        for where, do in self._unflushed:
            if where not in left:
                left[where] = rng.choice((0, rng.randint(0, len(self._unflushed)), len(self._unflushed)))
            if left[where] > 0:
                left[where] -= 1
                do(self._kept_names)
        self.names, self._unflushed = self._kept_names, []
        self._kept_names = dict(self.names)
        for inode in dict.fromkeys(self.names.values()):
            most_bytes = inode.kept_bytes if inode.doomed else len(inode.content)
            torn_bytes = rng.randint(inode.kept_bytes, most_bytes)
            keep_bytes = rng.choice((inode.kept_bytes, torn_bytes, most_bytes))
            del inode.content[keep_bytes:]
            inode.kept_bytes, inode.doomed = keep_bytes, False
        self.lied = False

    def rot(self, rng: Random) -> str:
        """Flips one random bit, and returns its place; '' if there is no data.

        It spares the bytes after a log's last mark: they have no checksum, so the damage could not be
        detected.
        """
        ends = {
            path: inode.content.rfind(b"#gv1 ") + 1 if path.suffix == ".aof" else len(inode.content)
            for path, inode in self.names.items()
        }
        paths = [path for path, end in ends.items() if end > 0]
        if not paths:
            return ""
        path = rng.choice(paths)
        inode = self.names[path]
        at = rng.randrange(ends[path])
        inode.content[at] ^= 1 << rng.randrange(8)
        return f"byte {at} of {path.name}"

    def mend(self) -> None:
        """Repairs the disk and lifts its space limit."""
        self.room_bytes = PLENTY_BYTES
        self.broken = self.lies = False

    def overwrite(self, path: Path, content: bytes | None) -> None:
        """Copies `content` over a file as cp does, which keeps its inode. None deletes the file."""
        for names in (self.names, self._kept_names):
            if content is None:
                names.pop(path, None)
            else:
                inode = names[path] = self.names.get(path) or Inode()
                inode.content[:], inode.kept_bytes = content, len(content)

    def wipe(self) -> None:
        """Deletes all files."""
        self.names.clear()
        self._kept_names.clear()
        self._unflushed.clear()


class MountedDisk(Files):
    """One process's view of the disk. Operations after the process has exited have no effect."""

    def __init__(self, disk: DataDisk, alive: Callable[[], bool]) -> None:
        self.disk = disk
        self._alive = alive
        self._open: dict[int, tuple[Inode, int]] = {}
        self._next_fd = 1000

    def create(self, path: Path) -> int:
        inode = Inode()
        self._change(path, lambda names: names.__setitem__(path, inode))
        return self._opened(inode)

    def copy_access(self, source: Path, target: Path) -> None:
        """The simulated files have no owners."""

    def make_directory(self, path: Path) -> None:
        self.disk.directories |= {path, *path.parents}

    def open(self, path: Path) -> int:
        return self._opened(self._at(path))

    def write(self, fd: int, pieces: Sequence[bytes]) -> None:
        inode = self._inode(fd)  # a broken disk does not fail yet: the page cache takes the data
        data, free_bytes = b"".join(pieces), self.disk.free_bytes
        inode.content += data[: max(0, free_bytes)]
        if free_bytes < len(data):
            raise error(errno.ENOSPC)

    def seek(self, fd: int, at: int) -> None:
        self._open[fd] = self._inode(fd), at

    def read(self, fd: int, count_bytes: int) -> bytes:
        inode, at = self._inode(fd), self._open[fd][1]
        data = bytes(inode.content[at : at + count_bytes])
        self._open[fd] = inode, at + len(data)
        return data

    def sync(self, fd: int) -> None:
        self.disk.flush(self._inode(fd))

    def is_in_memory(self, fd: int) -> bool:
        del fd
        return False

    def close(self, fd: int) -> None:
        self._open.pop(fd, None)

    def replace(self, source: Path, target: Path) -> None:
        self._at(source)

        def do(names: dict[Path, Inode]) -> None:
            if source in names:
                names[target] = names.pop(source)

        self._change(target, do)

    def link(self, source: Path, target: Path) -> None:
        inode = self._at(source)
        self._change(target, lambda names: names.__setitem__(target, inode))

    def copy(self, source: Path, target: Path) -> None:
        self.remove(target)
        self.copy_end(source, 0, target)

    def truncate(self, path: Path, keep_bytes: int) -> None:
        fd = self.open(path)
        self.shorten(fd, keep_bytes)
        self.sync(fd)
        self.close(fd)

    def shorten(self, fd: int, keep_bytes: int) -> None:
        """ftruncate."""
        inode = self._inode(fd)
        del inode.content[keep_bytes:]
        inode.kept_bytes = min(inode.kept_bytes, keep_bytes)

    def remove(self, path: Path) -> None:
        if path in self.disk.names:
            self._change(path, lambda names: names.pop(path, None))

    def sync_directory(self, directory: Path) -> None:
        if self._alive():
            self.disk.flush_names(directory)

    def names(self, directory: Path) -> list[str]:
        return sorted(path.name for path in self.disk.names if path.parent == directory)

    def size(self, path: Path) -> int | None:
        inode = self.disk.names.get(path)
        return None if inode is None else len(inode.content)

    # -- inside ----------------------------------------------------------------------------------------------

    def _opened(self, inode: Inode) -> int:
        self._next_fd += 1
        self._open[self._next_fd] = inode, 0
        return self._next_fd

    def _inode(self, fd: int) -> Inode:
        if not self._alive():
            raise error(errno.EBADF)
        return self._open[fd][0]

    def _at(self, path: Path) -> Inode:
        inode = self.disk.names.get(path)
        if inode is None:
            raise error(errno.ENOENT)
        return inode

    def _change(self, path: Path, do: Change) -> None:
        if not self._alive():
            raise error(errno.EBADF)
        if path.parent not in self.disk.directories:
            raise error(errno.ENOENT)
        self.disk.change(path.parent, do)


def error(number: int) -> OSError:
    """The OSError that the operating system would raise for this errno."""
    return OSError(number, os.strerror(number))
