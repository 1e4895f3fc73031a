"""Decides how far the target of a slot move may be ahead of its replicas. No I/O.

The move ends only when they have everything, and writes to the slots wait for that last step. So the data
under way is limited to a minimum plus what the replicas have confirmed within the last moment. The window
grows for a far replica with a fast link, as in TCP's slow start, and stays small for a slow one.
"""

from __future__ import annotations

from typing import Final

from node.replication.timeline import Timeline

AHEAD_BYTES_MIN: Final = 256 << 10
AHEAD_MS: Final = 200  # well below write-quorum-timeout-ms, as the target's own writes queue behind the move


class ImportPace:
    """The window of one import, which begins at this offset of the target's stream."""

    def __init__(self, offset: int) -> None:
        self._began_offset = offset
        self._confirmed = Timeline(offset)

    def has_room(self, offset: int, confirmed_offset: int, now_ms: int) -> bool:
        """Whether the source may send more. `confirmed_offset` is that of the slowest replica in sync."""
        confirmed_offset = max(confirmed_offset, self._began_offset)
        self._confirmed.note(confirmed_offset, now_ms, keep_ms=AHEAD_MS)
        recent_bytes = max(0, confirmed_offset - self._confirmed.at(now_ms - AHEAD_MS))
        return offset - confirmed_offset <= AHEAD_BYTES_MIN + recent_bytes
