"""Keeps the files that a start replaces. Links and renames take no time and no further space."""

from __future__ import annotations

import errno
import shutil
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.local.node_directory import new_former_directory
from node.snapshots.disk import Files
from router.dump.kept_copies import ASIDE_SUFFIX, next_name, prune

if TYPE_CHECKING:
    from deploy.backups.start_data import StartData


class SettingAside:
    """Gives the files their second names. The start then records what it loads, and calls `finish`.

    So a kill at any step loses no file. Both steps raise OSError.

    Attributes:
        names: the new path of each file, by its old one.
    """

    def __init__(self, data: StartData) -> None:
        self._choice = data.choice
        self._dump = None if data.found.dump is None else data.found.dump.path
        self.names: dict[Path, Path] = {}

        former_of = cache(new_former_directory)
        for path in (*self._choice.moved, *self._choice.kept):
            if path == self._dump:
                self.names[path] = next_name(Path(f"{path}.{ASIDE_SUFFIX}"))
            else:
                self.names[path] = former_of(path.parent) / path.name
            _link(path, self.names[path])
            Files().sync_directory(path.parent if path == self._dump else path.parent.parent)

    def finish(self) -> Iterator[str]:
        """Removes the first names of the moved files. Yields notes for the owner."""
        for path, kept in self.names.items():
            if path in self._choice.moved:
                _remove(path)
            yield f"{path} is kept as {kept}. grapevine restore --replace --from loads such a copy"

    def prune(self) -> Iterator[str]:
        """Bounds the copies. Call it after the load, which may read one of them. Yields notes."""
        for path, kept in self.names.items():
            copy = kept if path == self._dump else kept.parent
            yield from prune(copy.parent, copy, [path])


def _link(path: Path, target: Path) -> None:
    if path.is_dir():
        target.mkdir()
        for each in path.iterdir():
            _link(each, target / each.name)
    else:
        Files().link(path, target)
    Files().sync_directory(target.parent)


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
        return
    try:
        path.unlink()
    except OSError as error:
        if error.errno != errno.EBUSY:  # a file that is mounted there can be neither removed nor replaced
            raise
