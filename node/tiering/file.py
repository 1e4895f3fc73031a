"""Creates, locks and removes the file in `tiering-dir`."""

from __future__ import annotations

import errno
import fcntl
import logging
import mmap
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from node.config.config import StartError
from node.snapshots.disk import Files

FILE_NAME: Final = "values.tier"
PAGE_BYTES: Final = 4096
SECTOR_BYTES: Final = 512

log = logging.getLogger("grapevine.tiering")


@dataclass(frozen=True, slots=True)
class TierFile:
    """An open, locked and empty file.

    Attributes:
        align_bytes: the smallest read that the disk accepts.
        is_direct: reads and writes go past the page cache.
        is_in_memory: the file system keeps its files in RAM.
        free_bytes: what the file system had left when the file was opened.
    """

    path: Path
    fd: int
    inode: int
    align_bytes: int
    is_direct: bool
    is_in_memory: bool
    free_bytes: int

    def remove(self) -> None:
        """Removes the file, unless it is gone or another process has made a new one."""
        try:
            if self.path.stat().st_ino == self.inode:
                self.path.unlink()
        except OSError as error:
            log.warning("cannot remove %s: %s", self.path, error.strerror)


def open_tier_file(directory: Path) -> TierFile:
    """Creates the directory and the file. What an earlier run has left in the file is discarded.

    Raises:
        StartError: another process uses the directory, or it cannot be written.
    """
    path = directory / FILE_NAME
    fd = -1
    try:
        directory.mkdir(parents=True, exist_ok=True)
        fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        os.ftruncate(fd, 0)
        align_bytes = _go_direct(fd)
        space = os.fstatvfs(fd)
        return TierFile(
            path, fd, os.fstat(fd).st_ino, align_bytes or SECTOR_BYTES, align_bytes > 0,
            Files().is_in_memory(fd), space.f_bavail * space.f_frsize,
        )  # fmt: skip
    except OSError as error:
        if fd >= 0:
            os.close(fd)
        if isinstance(error, BlockingIOError):
            raise StartError(
                f"tiering-dir {directory}: another node uses it. Give each node a directory of its own"
            ) from None
        raise StartError(f"tiering-dir {directory}: cannot write {FILE_NAME}: {error.strerror}") from None


def _go_direct(fd: int) -> int:
    """Turns the page cache off, and returns the alignment of reads; 0 if the file system cannot do that.

    A cgroup counts the page cache, and it would only hold a second copy of what was just evicted from RAM.
    """
    flags = fcntl.fcntl(fd, fcntl.F_GETFL)
    with mmap.mmap(-1, PAGE_BYTES) as page, memoryview(page) as view:
        for align_bytes in (SECTOR_BYTES, PAGE_BYTES):
            try:
                fcntl.fcntl(fd, fcntl.F_SETFL, flags | os.O_DIRECT)
                os.pwrite(fd, view, 0)
                with view[:align_bytes] as sector:
                    os.preadv(fd, [sector], PAGE_BYTES - align_bytes)
            except OSError as error:
                if error.errno in (errno.ENOSPC, errno.EDQUOT):  # the disk may have room later
                    return PAGE_BYTES
                if error.errno != errno.EINVAL:
                    raise
            else:
                return align_bytes
    fcntl.fcntl(fd, fcntl.F_SETFL, flags)
    return 0
