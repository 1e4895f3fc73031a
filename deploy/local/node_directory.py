"""Empties the directory of a node that leaves a local cluster, or joins it."""

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from node.persistence.redis_files import next_name

KEPT_FOLDER: Final = "backups"  # survives the removal of a node, because its shard's backups need these files


def clear_directory(directory: Path) -> None:
    """Empties a node's directory, so that the next process there is a new member. Backups stay, and so does
    data that the shard has given up.

    Raises:
        OSError: something could not be removed.
    """
    for path in directory.glob("*"):
        if path.name == KEPT_FOLDER or path.match("given-up-*.rdb"):
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    if directory.exists() and not any(directory.iterdir()):
        directory.rmdir()


def data_paths(directory: Path, settings: Mapping[str, str]) -> list[Path]:
    """The snapshot and the log that a node with these settings has left there."""
    snapshot = directory / settings.get("dbfilename", "dump.rdb")
    log = directory / settings.get("appenddirname", "appendonlydir")
    return [snapshot] * snapshot.is_file() + [log] * log.is_dir()


def has_data(directory: Path, settings: Mapping[str, str]) -> bool:
    return bool(data_paths(directory, settings))


def new_former_directory(directory: Path) -> Path:
    """Makes a place for the earlier files of the process with this directory. Raises OSError."""
    former = next_name(directory.with_name(f"former-{directory.name}"))
    former.mkdir(mode=0o700)
    return former


def set_aside(directory: Path) -> Path | None:
    """Empties the directory of a new node. No record says whose files it holds, so they are only moved.

    Returns where they are; None if there were none.

    Raises:
        OSError: something could not be moved.
    """
    found = [path for path in directory.glob("*") if path.name != KEPT_FOLDER]
    if not found:
        return None
    aside = new_former_directory(directory)
    for path in found:
        path.rename(aside / path.name)
    return aside
