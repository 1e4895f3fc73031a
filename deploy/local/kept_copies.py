"""Lists and bounds the directories `former-*` with replaced data. It blocks, and may raise OSError.

Of each process, the first copy and the latest two stay. So a start that fails again and again does not push
out the data that was there before it.
"""

import os
import re
import shutil
from collections import defaultdict
from pathlib import Path
from typing import Final

from client.units import size
from deploy.local.disk import bytes_in

LATEST_COUNT: Final = 2

# 0.11 drew eight letters.
_FORMER: Final = re.compile(r"(former-(?:node|router)-\d+)(?:-(\d{1,7})|-[a-z0-9_]{8})?")


def kept_copies(directory: Path) -> list[list[Path]]:
    """The copies in a cluster's directory: a list for each process, the oldest first."""
    kinds = defaultdict(list)
    names = os.listdir(directory) if os.access(directory, os.R_OK | os.X_OK) else ()
    for found in filter(None, map(_FORMER.fullmatch, names)):
        path = directory / found[0]
        kinds[found[1]].append((int(found[2] or 1), path.lstat().st_mtime_ns, path))
    return [[path for *_, path in sorted(copies)] for copies in kinds.values()]


def describe_kept(directory: Path) -> str:
    """The `kept_copies` with their sizes; '' if there are none."""
    paths = (path for copies in kept_copies(directory) for path in copies)
    return ", ".join(f"{path} ({size(bytes_in(path))})" for path in paths)


def prune(new: Path) -> list[str]:
    """Deletes the surplus copies of the process that has just got the copy `new`. Returns a note for each."""
    kinds = (copies for copies in kept_copies(new.parent) if new in copies)
    surplus = [each for each in next(kinds, [])[1:-LATEST_COUNT] if each != new]
    for path in surplus:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    return [
        f"deleted {path}: only the first and the latest {LATEST_COUNT} such copies stay" for path in surplus
    ]
