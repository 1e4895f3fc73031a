"""What a drop-in remembers in order to tell its copies of the data apart. All of it blocks.

It is apart from record.py, whose file the members of 0.12 must still read. The same lock guards both.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Final

from client.errors import Failed
from gossip.state import replace_file
from node.backups.dump_label import Position, parse_position

HISTORY_FILE: Final = "data-history.json"
FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class DataHistory:
    """
    Attributes:
        dumped: the position of the nodes' snapshots at the last dump.
        passed: the digest of another file in the dump's place, after which the nodes have saved.
        replaces: see DumpLabel.
        first_restore: the `--restore` of the command that has made the cluster.
        restored: the digests of the backups that `--restore` has loaded, by their names; '' if unknown.
        has_dump: False after `--no-dump`.
        keeps_path: the dump belongs at Redis's path, also while there is none.
    """

    dumped: Position = field(default_factory=dict)
    passed: str = ""
    replaces: tuple[str, ...] = ()
    first_restore: str = ""
    restored: dict[str, str] = field(default_factory=dict)
    has_dump: bool = True
    keeps_path: bool = False


def read_history(directory: Path) -> DataHistory:
    """An empty one if the cluster in `directory` has none. Raises Failed if it cannot be read."""
    path = directory / HISTORY_FILE
    try:
        fields = json.loads(path.read_bytes())
        if fields.pop("format") != FORMAT:
            raise ValueError("another version of Grapevine wrote it")
        history = DataHistory(**fields)
        return replace(history, dumped=parse_position(history.dumped), replaces=tuple(history.replaces))
    except FileNotFoundError:
        return DataHistory()
    except OSError as error:
        raise Failed(f"cannot read {path}: {error.strerror}") from None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Failed(f"cannot use {path} ({error}): remove it, and start the drop-in again") from None


def write_history(directory: Path, history: DataHistory) -> None:
    """Raises OSError, and the old history then stays; or as `read_history`."""
    if history != read_history(directory):
        content = json.dumps({"format": FORMAT, **asdict(history)}, indent=1)
        replace_file(directory / HISTORY_FILE, content.encode())
