"""Decides how long a supervised process waits for its restart. No I/O; child.py owns the process.

The back-off doubles while its runs are short, and is reset after a long run. The first pause is deliberately
not zero: a replica should be able to take over before its old primary returns without data and has to be
refused.
"""

from typing import Final

BACKOFF_FIRST_MS: Final = 500
BACKOFF_MOST_MS: Final = 10_000
LONG_LIFE_MS: Final = 10_000  # a run of this length resets the back-off
TERMINATE_MS: Final = 10_000  # time to flush the state and exit; usually it takes far less


class Backoff:
    """The pauses between the runs of one process."""

    def __init__(self) -> None:
        self._next_ms = BACKOFF_FIRST_MS

    def pause_ms(self, life_ms: int, *, hurries: bool = False) -> int:
        """The pause after a run of this length. `hurries`: skip the first one, because its clients wait."""
        pause_ms = BACKOFF_FIRST_MS if life_ms >= LONG_LIFE_MS else self._next_ms
        self._next_ms = min(2 * pause_ms, BACKOFF_MOST_MS)
        return 0 if hurries and pause_ms == BACKOFF_FIRST_MS else pause_ms
