"""Names, lists and bounds the copies of data that were set aside. All of it blocks, and may raise OSError.

Of each kind, the first copy and the latest two stay. So a start that fails again and again does not push out
the data that was there before it.
"""

from __future__ import annotations

import os
import re
import shutil
from collections import defaultdict
from collections.abc import Iterable
from functools import lru_cache
from pathlib import Path
from typing import Final

from client.units import size

ORIGINAL_SUFFIX: Final = "before-grapevine"
COPIED_SUFFIX: Final = "copied-in"
ASIDE_SUFFIX: Final = "set-aside"
LATEST_COUNT: Final = 2

_SUFFIXES: Final = rf"{ORIGINAL_SUFFIX}|{COPIED_SUFFIX}|{ASIDE_SUFFIX}|from-node-\d+"
_FORMER: Final = r"(former-(?:node|router)-\d+)(?:-(\d{1,7})|-[a-z0-9_]{8})?"  # 0.11 drew eight letters


def next_name(kind: Path) -> Path:
    """The name for a new copy: `kind` for the first, and then `kind` with a rising number."""
    numbered = re.compile(rf"{re.escape(kind.name)}(?:-(\d{{1,7}}))?")
    numbers = [int(found[1] or 1) for found in map(numbered.fullmatch, os.listdir(kind.parent)) if found]
    return kind.with_name(f"{kind.name}-{max(numbers) + 1}") if numbers else kind


def kept_copies(directory: Path, dumps: Iterable[Path] = ()) -> list[list[Path]]:
    """The copies in a cluster's directory and beside these dumps: a list for each kind, the oldest first."""
    places = {(each.parent, rf"({re.escape(each.name)}\.(?:{_SUFFIXES}))(?:-(\d{{1,7}}))?") for each in dumps}
    kinds = defaultdict(list)
    for folder, pattern in (*sorted(places), (directory, _FORMER)):
        names = os.listdir(folder) if os.access(folder, os.R_OK | os.X_OK) else ()
        for found in filter(None, map(re.compile(pattern).fullmatch, names)):
            path = folder / found[0]
            kinds[folder, found[1]].append((int(found[2] or 1), path.lstat().st_mtime_ns, path))
    return [[path for *_, path in sorted(copies)] for copies in kinds.values()]


def describe_kept(directory: Path, dumps: tuple[Path, ...]) -> str:
    """The `kept_copies` with their sizes; '' if there are none."""
    changed_ns = []
    for folder in _folders(directory, dumps):
        try:
            changed_ns.append(os.stat(folder).st_mtime_ns)
        except OSError:  # `kept_copies` passes over it too
            changed_ns.append(0)
    return _describe_kept(directory, dumps, tuple(changed_ns))


@lru_cache(maxsize=1)
def _folders(directory: Path, dumps: tuple[Path, ...]) -> tuple[str, ...]:
    return str(directory), *(str(each.parent) for each in dumps)


@lru_cache(maxsize=1)  # each INFO asks, and the folders seldom change
def _describe_kept(directory: Path, dumps: tuple[Path, ...], _changed_ns: tuple[int, ...]) -> str:
    paths = (path for copies in kept_copies(directory, dumps) for path in copies)
    return ", ".join(f"{path} ({size(bytes_in(path))})" for path in paths)


def prune(directory: Path, new: Path, dumps: Iterable[Path] = ()) -> list[str]:
    """Deletes the surplus copies of the kind that has just got the copy `new`. Returns a note for each."""
    kinds = (copies for copies in kept_copies(directory, dumps) if new in copies)
    surplus = [each for each in next(kinds, [])[1:-LATEST_COUNT] if each != new]
    for path in surplus:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    return [
        f"deleted {path}: only the first and the latest {LATEST_COUNT} such copies stay" for path in surplus
    ]


def bytes_in(path: Path) -> int:
    """The size of a file, or of all files below a directory; 0 if it is gone."""
    try:
        is_folder = path.is_dir() and not path.is_symlink()
        return sum(map(bytes_in, path.iterdir())) if is_folder else path.stat().st_size
    except FileNotFoundError:
        return 0
