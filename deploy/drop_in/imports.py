"""DIR/imports.json: which Redis a drop-in stands for, and which files it has loaded."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from node.config.json_record import read_json_record, write_json_record
from node.persistence.redis_files import RedisFiles

IMPORTS_FILE: Final = "imports.json"
FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class Imports:
    """
    Attributes:
        directory: the cluster's at the last start. If the marker names that and it is gone, we have moved.
        redis: where the last start has looked for Redis's files.
        superseded: the digests of those that are still to be renamed.
        first_restore: the `--restore` of the command that has made the cluster.
        restored: the digests of the backups that `--restore` has loaded, by their names; '' if unknown.
        replacing: while `--restore` loads, the new path of each of the nodes' files. Both start at DIR.
    """

    directory: str = ""
    redis: RedisFiles | None = None
    superseded: list[str] = field(default_factory=list)
    first_restore: str = ""
    restored: dict[str, str] = field(default_factory=dict)
    replacing: dict[str, str] | None = None


def read_imports(directory: Path) -> Imports:
    """An empty record if there is none. Raises Failed."""

    def make(redis: dict[str, Any] | None, **fields: Any) -> Imports:
        return Imports(redis=None if redis is None else RedisFiles(**redis), **fields)

    return read_json_record(directory / IMPORTS_FILE, make, FORMAT, "start again with --config") or Imports()


def write_imports(directory: Path, imports: Imports) -> None:
    """Raises OSError; the old record then stays."""
    write_json_record(directory / IMPORTS_FILE, imports, FORMAT)
