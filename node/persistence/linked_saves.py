"""Lets a drop-in's replica take its primary's snapshot file by a hard link, in place of a save of its own.

Both are on one disk, where a second file would only double the work. The replica cannot just skip its saves,
because its old file could be elected after a power cut. It saves itself if no file comes.
At a stop it takes a copy instead, because people then overwrite a node's file, and that must not change both.
"""

from __future__ import annotations

import os
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from node.replication.history import StreamPosition
from node.snapshots.disk import Files

LOOK_INTERVAL_MS: Final = 500
PATIENCE_LOOKS: Final = 6  # the primary's rule falls due at about the same time as ours
SAMPLES_MAX: Final = 1024

type Stamps = dict[Path, tuple[int, int, int]]  # of each file: its inode, time and size


def may_link(theirs: StreamPosition | None, own: StreamPosition | None, now: StreamPosition | None) -> bool:
    """Whether their file shows a moment of our data, which is at `now`, after that of our `own` file."""
    if theirs is None or now is None:
        return False
    is_our_data = (theirs.id, theirs.shard_id, theirs.epoch) == (now.id, now.shard_id, now.epoch)
    is_later = own is None or own.id != theirs.id or own.offset < theirs.offset
    return is_our_data and is_later and theirs.offset <= now.offset


@dataclass(slots=True)
class LinkedSaves:
    """What a replica knows of the other nodes' files. No I/O."""

    next_look_ms: int = 0
    is_looking: bool = False
    _seen: Stamps = field(default_factory=dict)
    _vain_looks: int = 0  # since a rule fell due: those that saw no node write
    _is_due: bool = False
    _samples: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=SAMPLES_MAX))

    def waits(self, *, is_due: bool) -> bool:
        """Whether a save by the rules is still left to the primary."""
        self._is_due = is_due
        if not is_due:
            self._vain_looks = 0
        return self._vain_looks < PATIENCE_LOOKS

    def note_look(self, stamps: Stamps, name: str) -> list[Path]:
        """Returns the complete files, which have this name, that are new since the last look."""
        changed = [path for path, stamp in stamps.items() if self._seen.get(path) != stamp]
        # Only growth counts, so that a node whose saves keep failing uses up the patience.
        is_writing = any(
            path.name != name and path in self._seen and stamps[path][2] > self._seen[path][2]
            for path in changed
        )

        self._seen = stamps
        self._vain_looks += self._is_due and not is_writing
        return [path for path in changed if path.name == name]

    def note_changes(self, offset: int, changes: int) -> None:
        """At this replication offset, the keyspace had counted so many changes."""
        if not self._samples or self._samples[-1][1] != changes:
            self._samples.append((offset, changes))

    def changes_in(self, offset: int) -> int:
        """The count of changes that a file at this offset is sure to have."""
        return max((changes for at, changes in self._samples if at <= offset), default=0)


def look_at_siblings(own: Path) -> Stamps:
    """The other nodes' snapshots, also unfinished ones. `own`: our file. It blocks, and raises OSError."""
    own = own.absolute()
    stamps = {}
    for directory in set(own.parents[1].glob("node-*")) - {own.parent}:
        for path in (directory / own.name, directory / f"{own.name}.new"):
            with suppress(FileNotFoundError, NotADirectoryError):
                status = path.stat()
                stamps[path] = (status.st_ino, status.st_mtime_ns, status.st_size)
    return stamps


def link_beside(source: Path, own: Path) -> Path:
    """Gives `source` a name beside our file. It blocks, and raises OSError."""
    link = own.with_name(f"{own.name}.link")  # a save would truncate NAME.new, and with it the primary's file
    link.unlink(missing_ok=True)
    os.link(source, link)
    return link


def copy_beside(source: Path, own: Path) -> Path:
    """Like `link_beside`, with a flushed copy. An encrypted file is copied as it is."""
    copy = own.with_name(f"{own.name}.new")  # the next save overwrites what a kill leaves of it
    Files().copy(source, copy)
    return copy
