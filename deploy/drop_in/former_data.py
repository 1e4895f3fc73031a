"""Keeps the nodes' files while `--restore` replaces a drop-in's data. Renames take no time and no space.

The record names the files before they move, and forgets them when the nodes have saved the new data. A start
that finds them there puts them back, so a load happens wholly or not at all. All of it raises OSError.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.drop_in.imports import Imports, read_imports, write_imports
from deploy.local.first_start import is_forming_anew
from deploy.local.node_directory import data_paths, new_former_directory
from node.snapshots.disk import Files

if TYPE_CHECKING:
    from deploy.local.record import ClusterRecord
    from deploy.spec.plan import ClusterPlan


def move_aside(plan: ClusterPlan, imports: Imports) -> dict[Path, Path]:
    """Leaves the nodes without data. Returns the new path of each file."""
    directory = plan.directory
    former_of = cache(new_former_directory)
    moves = {path: former_of(path.parent) / path.name for path in _data_of_nodes(plan)}

    names = {str(old.relative_to(directory)): str(new.relative_to(directory)) for old, new in moves.items()}
    write_imports(directory, replace(imports, replacing=names))
    for old, new in moves.items():
        _move(old, new)
    return moves


def put_back(record: ClusterRecord, directory: Path) -> bool:
    """Undoes a load that has not finished. Returns whether there was one. It may raise Failed too."""
    imports = read_imports(directory)
    if imports.replacing is None or is_forming_anew(directory, record):  # new members cannot serve old files
        return False

    moves = {directory / old: directory / new for old, new in imports.replacing.items()}
    for path in _data_of_nodes(record.plan(directory)):
        if path not in moves or moves[path].exists():  # otherwise it has never left, or is back already
            _remove(path)
    for old, new in moves.items():
        if new.exists():
            _move(new, old)

    write_imports(directory, replace(imports, replacing=None))
    for former in {each.parent for each in moves.values()}:
        if former.is_dir() and not any(former.iterdir()):
            former.rmdir()
    return True


def _data_of_nodes(plan: ClusterPlan) -> Iterator[Path]:
    for node in plan.nodes():
        yield from data_paths(plan.process_directory(node), plan.settings.values)


def _move(old: Path, new: Path) -> None:
    old.rename(new)
    for folder in (new.parent, old.parent):
        Files().sync_directory(folder)


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink()
