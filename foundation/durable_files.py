"""Replaces a small file atomically and durably, even on a full disk. The functions here block.

A temporary file is written, flushed and renamed over the file, and the directory is flushed. After a crash
either the old or the new content is there. The next temporary file is allocated in advance.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

SPARE_BYTES: Final = 4096


def replace_file(path: Path, content: bytes) -> None:
    """Replaces a file that one process writes; when this returns the new content survives a power loss.

    A file with the suffix `.tmp` remains next to it, to reserve disk space for the next content. Only on
    a full disk is that the replaced file itself, because another process may still be reading it.

    Raises:
        OSError: it could not be written; the old content is still there.
    """
    beside = path.with_suffix(".tmp")
    replaced = beside.with_suffix(".old")

    if beside.exists() and beside.stat().st_nlink > 1:  # after a crash it may be a link to `path`
        beside.unlink()
    descriptor = _open_private(beside, path)
    try:
        view = memoryview(content)
        while view:
            view = view[os.write(descriptor, view) :]
        os.ftruncate(descriptor, len(content))
        os.fsync(descriptor)
    finally:
        os.close(descriptor)

    # A second name keeps the old file's disk space, in case no new space can be reserved below.
    replaced.unlink(missing_ok=True)
    with contextlib.suppress(OSError):  # the first write, or a file system without hard links
        os.link(path, replaced)

    os.replace(beside, path)
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)

    spare_bytes = (len(content) // SPARE_BYTES + 2) * SPARE_BYTES
    try:
        _reserve(beside, path, spare_bytes)
        replaced.unlink(missing_ok=True)
    except OSError:
        with contextlib.suppress(OSError):  # no space to reserve; the next write reports a full disk
            os.replace(replaced, beside)
            _reserve(beside, path, spare_bytes)


def _reserve(path: Path, replaced: Path, size_bytes: int) -> None:
    descriptor = _open_private(path, replaced)
    try:
        os.posix_fallocate(descriptor, 0, size_bytes)
    finally:
        os.close(descriptor)


def _open_private(path: Path, replaced: Path) -> int:
    """Opens a file for writing that only its owner may read: a state file holds digests of passwords."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)

    # A temporary file that an older version left would otherwise keep its open mode.
    with contextlib.suppress(OSError):  # a volume without modes, or with another owner
        os.fchmod(descriptor, 0o600)
        if os.geteuid() == 0 and (user := replaced.stat().st_uid) != 0:  # or root would lock that user out
            os.fchown(descriptor, user, -1)
    return descriptor
