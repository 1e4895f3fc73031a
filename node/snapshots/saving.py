"""Writes a paced snapshot to a file while the node serves clients.

The serving thread encodes the snapshot in short steps. Another thread writes it, and may block for as long as
the disk takes. Entries that clients change meanwhile are buffered in memory, and the save hurries as that
buffer fills.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from node.snapshots.disk import Blocking, Files, FreshFile
from node.snapshots.paced_snapshot import PacedSnapshot

# The size of one write. The kernel copies it without yielding, so with few processors a write of 1 MB would
# delay clients by 2 ms.
PIECES_BYTES: Final = 128 << 10
# The writes of one hand-off to the other thread. A hand-off costs as much processor time as encoding one
# write, and on a busy machine both threads then wait for a processor.
WRITES_AT_ONCE: Final = 8
FINISH_PAUSE_MS: Final = 1
HURRY_FILL: Final = 1 / 32  # of the buffer's limit; steps get all of the time from half of this on


class SaveCancelled(Exception):
    """The save was cancelled."""


async def write_snapshot(
    snapshot: PacedSnapshot,
    path: Path,
    *,
    files: Files,
    blocking: Blocking,
    pause: Callable[[int], Awaitable[None]],
    pressure: Callable[[], float] = lambda: 0.0,
    wanted: Callable[[], bool] = lambda: True,
    may_finish: Callable[[], bool] = lambda: True,
    sync_often: bool = True,
    like: Path | None = None,
) -> int:
    """Writes the whole snapshot and atomically replaces `path`. Returns the file's size in bytes.

    Args:
        path: an existing file stays until the new one is complete and flushed, also after an error.
        pause: sleeps for the given ms; 0 only yields to other tasks.
        pressure: see Throttle.rest_ms.
        wanted: polled throughout; False cancels the save.
        may_finish: polled once all is written; the file replaces `path` only after it has returned True.
        sync_often, like: see FreshFile.

    Raises:
        OSError: the disk is full or broken.
        SnapshotError: an entry cannot be encoded. SnapshotOverrun: the buffer is full.
        SaveCancelled: `wanted` returned False.
    """
    file: FreshFile = await blocking(partial(FreshFile, files, path, sync_often=sync_often, like=like))
    try:
        more = True
        while more:
            pieces: list[bytes] = []
            began_bytes = snapshot.written_bytes
            while more and snapshot.written_bytes - began_bytes < WRITES_AT_ONCE * PIECES_BYTES:
                rest_ms = snapshot.rest_ms(max(pressure(), snapshot.fill / HURRY_FILL))
                if rest_ms == 0:
                    more = snapshot.step(pieces.append)
                await pause(rest_ms)
                if not wanted():
                    raise SaveCancelled
            await blocking(_write, file, pieces)
        while not may_finish():
            await pause(FINISH_PAUSE_MS)
            if not wanted():
                raise SaveCancelled
        await blocking(file.finish)
    except Exception:
        await blocking(file.discard)
        raise
    except BaseException:  # cancelled at exit: we cannot await, and blocking delays no client
        file.discard()
        raise
    return file.written_bytes


def _write(file: FreshFile, pieces: list[bytes]) -> None:
    """Appends the pieces in writes of about PIECES_BYTES."""
    first = joined_bytes = 0
    for end, piece in enumerate(pieces, 1):
        joined_bytes += len(piece)
        if joined_bytes >= PIECES_BYTES or end == len(pieces):
            file.write(pieces[first:end])
            first, joined_bytes = end, 0
