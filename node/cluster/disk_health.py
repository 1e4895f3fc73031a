"""Decides what a failing disk means for this node's role. No I/O.

    the disk fails          the node is a *last choice*: others prefer any other successor
    for HAND_OVER_AFTER_MS  a primary hands over to a replica in sync that is no last choice
    it works again          the node stays a last choice for a while, twice as long after each relapse

So members whose disks all fail keep their roles, and disks that come and go move a shard ever more rarely.
Nothing moves a shard back when a disk has recovered.
"""

from __future__ import annotations

from typing import Final

HAND_OVER_AFTER_MS: Final = 1_000  # the log's writer has tried again by then
DISTRUST_FIRST_MS: Final = 10_000
DISTRUST_MAX_MS: Final = 3_600_000  # a disk that has been trusted for this long starts again from the first


class DiskHealth:
    """The recent past of one disk.

    Args:
        distrust_first_ms: how long the disk is not trusted after its first failure.

    Attributes:
        failure: why the disk cannot be used now; '' if it can.
    """

    def __init__(self, distrust_first_ms: int = DISTRUST_FIRST_MS) -> None:
        self.failure = ""
        self._first_ms = distrust_first_ms
        self._distrust_ms = 0  # how long it stays distrusted after the present or last failure
        self._failed_since_ms = 0  # when that failure began
        self._trusted_from_ms = 0

    def note(self, failure: str, now_ms: int) -> None:
        """Takes the disk's present state. Call it a few times a second."""
        if failure and not self.failure:
            self._failed_since_ms = now_ms
            is_forgiven = now_ms >= self._trusted_from_ms + DISTRUST_MAX_MS
            if is_forgiven:
                self._distrust_ms = 0

            # A failure during the distrust belongs to the one before, and does not double the time.
            if self.is_trusted(now_ms):
                self._distrust_ms = min(2 * self._distrust_ms or self._first_ms, DISTRUST_MAX_MS)

        if failure:
            self._trusted_from_ms = now_ms + self._distrust_ms
        self.failure = failure

    def is_trusted(self, now_ms: int) -> bool:
        return not self.failure and now_ms >= self._trusted_from_ms

    def lasting_failure(self, now_ms: int) -> str:
        """The failure, once it has lasted long enough to be worth a handover."""
        return self.failure if now_ms - self._failed_since_ms >= HAND_OVER_AFTER_MS else ""
