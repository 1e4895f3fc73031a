"""Records that a primary's last snapshot has all that it has ever written.

A restarted node cannot tell that from the snapshot itself, because the launcher's stop may keep an earlier
file. The record names an epoch and its last offset. A primary never leads an epoch again after a restart, so
the record stays true, and nothing has to delete it.
"""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Final

from node.replication.history import StreamPosition
from node.snapshots.disk import Files, replace_small_file

log = logging.getLogger("grapevine.persistence")

RECORD_FILE: Final = "clean-shutdown"
_BYTES_MAX: Final = 1024


def record_end(files: Files, directory: Path, position: StreamPosition) -> None:
    """Records that this primary's epoch ends at `position`. Blocks."""
    try:
        replace_small_file(files, directory / RECORD_FILE, _record_of(position))
    except OSError as error:  # the next start only waits longer for an absent replica
        log.warning("cannot write %s: %s", directory / RECORD_FILE, error.strerror)


def is_end(files: Files, directory: Path, position: StreamPosition) -> bool:
    """Whether the primary of that epoch is known to have stopped at `position`. Blocks."""
    try:
        return files.content(directory / RECORD_FILE, _BYTES_MAX) == _record_of(position)
    except OSError:  # missing or unreadable, which proves nothing
        return False


def _record_of(position: StreamPosition) -> bytes:
    return f"1 {position.shard_id} {position.epoch} {position.offset}\n".encode()
