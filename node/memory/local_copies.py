"""Keeps the room of a primary's replicas in the same container while they are away. A core without I/O.

A replica that restarts or loads a full sync holds little. If its primary took that memory, the replica could
never hold the data again.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from node.memory.budget import Usage

RISE_BYTES: Final = 128 << 10  # for each measurement, so that a passing buffer of a neighbour hardly counts


@dataclass(slots=True)
class LocalCopies:
    """The other copies of one node's data. Make a new one when the container's nodes change."""

    count: int = 0
    are_whole: bool = True
    _rest_bytes: int | None = None  # of `Usage.outside` without copies and guests, while all were whole

    def note(
        self, usage: Usage, guest_bytes: int, count: int, *, are_whole: bool, lag_bytes: int = 0
    ) -> None:
        """Call it with each measurement.

        Args:
            count: it includes the copies that are away.
            lag_bytes: of the stream that a copy may lack yet. The rest is then only known within a range.
        """
        if count != self.count:
            self._rest_bytes = None
        self.count, self.are_whole = count, are_whole or not count

        if self.are_whole and self.count:
            least_bytes = usage.outside - guest_bytes - self.count * usage.data
            rest_bytes = least_bytes + self.count * min(usage.data, lag_bytes)
            if (known_bytes := self._rest_bytes) is not None:
                risen_bytes = min(least_bytes, known_bytes + RISE_BYTES)
                rest_bytes = min(rest_bytes, max(known_bytes, risen_bytes))
            self._rest_bytes = max(0, rest_bytes)  # a short command can make a large value

    @property
    def is_room_kept(self) -> bool:
        """Whether a copy is missing whose room is known."""
        return not self.are_whole and self._rest_bytes is not None

    def with_their_room(self, usage: Usage, guest_bytes: int) -> Usage:
        """The usage once all copies are whole."""
        if self.are_whole:
            return usage
        needed_bytes = (self._rest_bytes or 0) + guest_bytes + self.count * usage.data
        return usage._replace(outside=max(usage.outside, needed_bytes))
