from collections.abc import Callable
from typing import Final, final

from node.engine.requests.engine import Engine

SLICE_ELEMENTS: Final[int]
SLICE_KEYS: Final[int]
SLICES_MAX: Final[int]

@final
class Chores:
    """The background jobs of one engine. Housekeeping describes the arguments."""

    def __init__(
        self,
        engine: Engine,
        tidy_scripts: Callable[[], bool],
        clock_us: Callable[[], int],
        expiring: Callable[[], bool],
        on_cycle: Callable[[str, int], None],
    ) -> None: ...
    def run(self, duration_us: int) -> bool:
        """Runs slices of each job for at most about this time. Returns whether work is left."""
