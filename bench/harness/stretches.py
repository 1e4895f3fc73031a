"""How long a server's thread works without a poll of its clients, as stretches.c records it.

A stretch is processor time, so it leaves out the time in which the machine runs something else.
"""

from array import array
from dataclasses import dataclass, replace
from itertools import batched
from pathlib import Path
from typing import Final

from bench.harness.servers import Kind, built

STEP_US: Final = 10  # as in stretches.c
LONG_US: Final = 100  # a turn that serves one GET is shorter


@dataclass(frozen=True, slots=True)
class Stretches:
    """A histogram: for each STEP_US of length, the number of stretches and their total time in ns."""

    steps: tuple[tuple[int, int], ...]

    def since(self, earlier: Stretches) -> Stretches:
        pairs = zip(self.steps, earlier.steps, strict=True)
        return Stretches(tuple((new[0] - old[0], new[1] - old[1]) for new, old in pairs))

    @property
    def long_ms(self) -> float:
        """The total time of the stretches of LONG_US or more."""
        return sum(total_ns for _, total_ns in self.steps[LONG_US // STEP_US :]) / 1e6

    def wait_us(self, share: float, seconds: float) -> int:
        """The wait for the next poll that only this share of the moments in `seconds` exceeds."""
        count = total_us = 0.0
        for step in reversed(range(len(self.steps))):
            count += self.steps[step][0]
            total_us += self.steps[step][1] / 1000
            # Only a stretch's beginning is further than this from its end.
            if total_us - count * step * STEP_US > share * seconds * 1e6:
                return round((total_us - share * seconds * 1e6) / count)
        return 0


class Recorder:
    """The built library. The servers' histograms are files beside it.

    Raises:
        ServerFailed: no C compiler, or it refuses.
    """

    def __init__(self, directory: Path) -> None:
        self._library = built("stretches.c", directory, "-shared", "-fPIC")

    def recorded(self, kind: Kind) -> Kind:
        """The same server, with the library preloaded."""

        def argv(port: int, directory: Path) -> list[str]:
            variables = [f"STRETCHES_PORT={port}", f"STRETCHES_FILE={self._file(port)}"]
            return ["env", f"LD_PRELOAD={self._library}", *variables, *kind.argv(port, directory)]

        return replace(kind, argv=argv)

    def read(self, port: int) -> Stretches:
        """All stretches so far of the server at this port. Raises OSError."""
        numbers = array("Q", self._file(port).read_bytes())
        return Stretches(tuple((count, total_ns) for count, total_ns in batched(numbers, 2, strict=True)))

    def _file(self, port: int) -> Path:
        return self._library.with_name(f"stretches-{port}")
