"""A time of day that a test shifts for the processes that it starts (shifted_clock.c)."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path


class ShiftedClock:
    """It runs like the machine's clock, `shift_s` seconds ahead. Its files lie below `place`."""

    def __init__(self, place: Path, shift_s: int = 0) -> None:
        folder = Path(tempfile.mkdtemp(dir=place))
        self._library, self._file = folder / "shifted_clock.so", folder / "shift"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(
            ["cc", "-std=gnu23", "-O2", "-shared", "-fPIC", "-o", self._library, source], check=True
        )
        self._file.touch()
        self.shift(shift_s)

    def shift(self, shift_s: int) -> None:
        """Steps the clock, at once in all its processes."""
        with self._file.open("r+b") as file:
            file.write(shift_s.to_bytes(8, "little", signed=True))

    def environment(self) -> dict[str, str]:
        """What a process needs in its environment to live by this clock."""
        preloaded = f"{os.environ.get('LD_PRELOAD', '')} {self._library}"
        return {"LD_PRELOAD": preloaded, "SHIFTED_CLOCK": str(self._file)}
