"""Marks a cluster's directory while its launcher stops it.

The members then keep their votes, which would otherwise gather at those that the launcher stops last.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def mark_stopping(directory: Path) -> Iterator[None]:
    """Makes `is_stopping` true. The mark is a lock on the directory itself, so it needs no disk space."""
    descriptor = -1
    with suppress(OSError):  # the directory is deleted or cannot be locked; stop anyway
        descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    try:
        yield
    finally:
        if descriptor >= 0:
            os.close(descriptor)


def is_stopping(directory: Path) -> bool:
    """Whether the launcher of this cluster is stopping it."""
    return is_locked(directory)


def is_locked(path: Path) -> bool:
    """Whether a launcher holds its lock. Raises OSError if it cannot be opened."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    finally:
        os.close(descriptor)
    return False


def stops_with_cluster(member_directory: Path) -> bool:
    """Whether a launcher is stopping the whole cluster of the member with this directory."""
    try:
        return is_stopping(member_directory.absolute().parent)
    except OSError:  # deleted or unreadable, so no launcher's
        return False
