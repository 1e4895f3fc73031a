"""Takes away what processes have written and not flushed, as a loss of power may (power_switch.c).

    with PowerSwitch(tmp_path) as power:
        start(environment=power.environment())
        ...
        kill()
        power.cut(tmp_path / "data")

The worst case: nothing is left but what a flush has confirmed, in files and in directories.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path
from typing import Final, Self

_SOURCE: Final = Path(__file__).with_suffix(".c")


class PowerSwitch:
    """A context manager. `beside`: a directory on the file system of the data."""

    def __init__(self, beside: Path) -> None:
        self._beside = beside

    def __enter__(self) -> Self:
        self._directory = tempfile.TemporaryDirectory(prefix="power-", dir=self._beside)
        folder = Path(self._directory.name)
        self._notes, self._library = folder / "notes", folder / "power_switch.so"
        self._notes.mkdir()
        subprocess.run(
            ["cc", "-std=gnu23", "-O2", "-shared", "-fPIC", "-o", str(self._library), str(_SOURCE)],
            check=True,
        )
        return self

    def __exit__(self, *_: object) -> None:
        self._directory.cleanup()

    def environment(self) -> dict[str, str]:
        """What the processes need in theirs."""
        return {"LD_PRELOAD": str(self._library), "POWER_SWITCH": str(self._notes)}

    def cut(self, directory: Path) -> int:
        """The processes have ended. Returns how many bytes of files that stay are gone.

        Logs for people stay as they are. A directory that was never flushed loses all its other files.
        """
        lost_bytes = 0
        for folder in (directory, *(path for path in directory.rglob("*") if path.is_dir())):
            listed = self._notes / f"d-{folder.stat().st_ino}"
            for path in folder.iterdir():
                if path.is_file() and not path.name.endswith("log"):
                    path.unlink()
            for line in listed.read_text().splitlines() if listed.exists() else ():
                inode, name = line.split(" ", 1)
                if name.endswith("log"):
                    continue
                path, kept = folder / name, self._notes / f"s-{inode}"
                os.link(self._notes / f"i-{inode}", path)
                kept_bytes = int.from_bytes(kept.read_bytes(), "little") if kept.exists() else 0
                lost_bytes += path.stat().st_size - kept_bytes
                os.truncate(path, kept_bytes)
        return lost_bytes
