"""Keeps a snapshot from returning after the `save` rules that kept it current were turned off.

This concerns only a file that the node's own rules have left. One that the owner has copied here, or has
saved by hand without rules, loads at every start, as in Redis. So does that of a stand-alone node that
was started with redis-server's command line.

    the process                      the file
    started with rules, has none     is *marked* once the data differs. Only a start with rules still loads
                                     it, because CONFIG SET may have been meant to end with the process
    started without rules            was loaded for the last time, and is marked. Once the data differs, it
                                     is *set aside* under a name that no start loads

Nothing is deleted, except a file that was set aside earlier.
"""

from __future__ import annotations

import enum
import hashlib
import logging
from pathlib import Path
from typing import Final

from node.persistence.loading import HEAD_BYTES, facts_in
from node.snapshots.disk import Files

log = logging.getLogger("grapevine.persistence")

_FACT: Final = b"saved-by-rules-1"
_MARK: Final = ".unkept-"


class Retirement(enum.IntEnum):
    """How far the snapshot file is taken out of use."""

    NONE = 0
    MARKED = 1
    SET_ASIDE = 2


def due_retirement(*, started_with_rules: bool, differs: bool) -> Retirement:
    """For a node that has no rules now. `differs`: the file lacks changes of the data."""
    if started_with_rules:
        return Retirement.MARKED if differs else Retirement.NONE
    return Retirement.SET_ASIDE if differs else Retirement.MARKED


def rules_facts(path: Path) -> dict[bytes, bytes]:
    """The auxiliary field of a snapshot that is written with rules. It is void for a copy elsewhere."""
    return {_FACT: _digest(bytes(path.absolute())).encode()}


def aside_path(path: Path) -> Path:
    return path.with_name(f"{path.name}.outdated")


def retire(files: Files, path: Path, step: Retirement, *, was_loaded_with_rules: bool) -> None:
    """Takes this step, if the file is one that rules have left. Blocks, and raises OSError."""
    if not files.size(path):
        return
    head = files.content(path, HEAD_BYTES, True)
    if not (was_loaded_with_rules or rules_facts(path).items() <= facts_in(head).items()):
        return

    if step is Retirement.SET_ASIDE:
        _set_aside(files, path)
        files.remove(_mark_path(path, head))
    else:
        files.close(files.create(_mark_path(path, head)))
        files.sync_directory(path.parent)
        log.info("save has no rules, so only a start with rules would load %s again", path)


def obey_mark(files: Files, path: Path, *, has_rules: bool) -> None:
    """Call it at a start, before the file is loaded. Blocks, and raises OSError."""
    marks = _marks_of(files, path)

    # A later save, or the owner, may have replaced the file that was marked.
    may_be_marked = marks and not has_rules and files.size(path)
    if may_be_marked and _mark_path(path, files.content(path, HEAD_BYTES, True)) in marks:
        _set_aside(files, path)
    for mark in marks:
        files.remove(mark)


def _set_aside(files: Files, path: Path) -> None:
    files.replace(path, aside_path(path))
    files.sync_directory(path.parent)
    log.warning(
        "%s is from before save was turned off, so it is renamed to %s, which no start loads",
        path,
        aside_path(path).name,
    )


def _mark_path(path: Path, head: bytes) -> Path:
    """The name tells which file is meant. Content would be encrypted, with a key that may go."""
    return path.with_name(f"{path.name}{_MARK}{_digest(head)}")


def _marks_of(files: Files, path: Path) -> list[Path]:
    return [path.with_name(name) for name in files.names(path.parent) if name.startswith(path.name + _MARK)]


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]
