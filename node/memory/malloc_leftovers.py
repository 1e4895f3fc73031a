"""Decides when a process returns the pages that large requests have left with malloc. A core without I/O.

malloc keeps freed pages, which saves a busy process their faults. It returns only those at the top of its
heap, so one small block can hold back hundreds of megabytes for good, with or without a memory limit.
"""

from __future__ import annotations

from typing import Final

TOLERATED_BYTES: Final = 8 << 20


class Leftovers:
    """Watches `Usage.process`, which holds those pages.

    Args:
        process_bytes: its size at the start, or after the last return. That much cannot be returned.
    """

    def __init__(self, process_bytes: int) -> None:
        self._least_bytes = process_bytes
        self._was_above = False

    def are_due(self, process_bytes: int) -> bool:
        """Call it every few seconds. Growth counts at the second look, because its request may still run."""
        self._least_bytes = min(self._least_bytes, process_bytes)
        was_above, self._was_above = self._was_above, process_bytes > self._least_bytes + TOLERATED_BYTES
        return was_above and self._was_above
