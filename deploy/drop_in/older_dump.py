"""Reads what a drop-in of 0.11 to 0.13 has recorded of its dump in Redis's form. All of it blocks."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from client.errors import Failed
from node.persistence.redis_files import digest_of, folder_digest, is_manifest

RECORD_FILE: Final = "redis-dump.json"
HISTORY_FILE: Final = "data-history.json"
OWN_FOLDER: Final = "for-redis"
FORMAT: Final = 1
_LEFTOVERS: Final = ("dump-path.wanted", "redis-dump.lock", "redis-dump.tmp", "data-history.tmp")


@dataclass(frozen=True, slots=True)
class OlderDump:
    """
    Attributes:
        path: where the drop-in kept it; None with `--no-dump`.
        redis_path: where Redis kept its own; '' if that is unknown.
        own: the digests of the last dump.
        replaced: those of Redis's files that the drop-in has loaded.
        knows_log: `replaced` has Redis's log, if there was one. Version 0.11 did not record it.
        loading: the file that the last start had begun to load.
        trouble: why the last dump could not be written.
        first_restore, restored: see Imports.
    """

    path: Path | None
    redis_path: str
    own: frozenset[str]
    replaced: frozenset[str]
    knows_log: bool
    loading: str
    trouble: str
    first_restore: str
    restored: dict[str, str]

    def supersedes(self, path: Path) -> bool:
        """Whether the nodes have the data of this dump or manifest, or later data."""
        try:
            if is_manifest(path):
                return not self.knows_log or folder_digest(path.parent) in self.replaced
            return digest_of(path) in self.own | self.replaced
        except OSError:
            return False


def read_older_dump(directory: Path) -> OlderDump | None:
    """None if no such drop-in has run in this directory since ours. Raises Failed."""
    try:
        record, history = (_read(directory / name) for name in (RECORD_FILE, HISTORY_FILE))
        return _combined(directory, record, history) if record or history else None
    except OSError as error:
        raise Failed(f"cannot read {error.filename}: {error.strerror}") from None
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise Failed(
            f"cannot use {RECORD_FILE} and {HISTORY_FILE} in {directory} ({error}): remove them, and start"
            " the drop-in again"
        ) from None


def _read(path: Path) -> dict[str, Any]:
    if not path.exists():
        return {}
    fields: dict[str, Any] = json.loads(path.read_bytes())
    if fields["format"] != FORMAT:
        raise ValueError("another version of Grapevine wrote them")
    return fields


def _combined(directory: Path, record: dict[str, Any], history: dict[str, Any]) -> OlderDump:
    path = None
    if record:
        path = Path(record["redis_path"]) if record["keeps_path"] else directory / OWN_FOLDER / record["name"]

    # Beside a running Redis, each start has recorded that server's latest dump as the original.
    replaced = set(history.get("replaces", ()))
    if record.get("original") and (record["keeps_path"] or not history):
        replaced.add(record["original"][0])

    return OlderDump(
        path,
        record.get("redis_path", ""),
        own=frozenset(digest for digest, _ in record.get("own", ())),
        replaced=frozenset(replaced),
        knows_log=bool(history),
        loading=record.get("loading", ""),
        trouble=record.get("trouble", "") if record.get("failures") or record.get("own") else "",
        first_restore=history.get("first_restore", ""),
        restored=dict(history.get("restored", {})),
    )


def forget_older_dump(directory: Path) -> None:
    """Raises OSError."""
    for name in (*_LEFTOVERS, HISTORY_FILE, RECORD_FILE):
        (directory / name).unlink(missing_ok=True)


def keeps_older_dump(directory: Path) -> bool:
    """For a running cluster: whether its launcher or its routers count on that dump."""
    return (directory / RECORD_FILE).exists()


def is_writing_older_dump(directory: Path) -> bool:
    """Its launcher writes the last one after the nodes have ended."""
    with suppress(Failed):  # the next start reports it
        older = read_older_dump(directory)
        return (
            older is not None and older.path is not None and os.path.exists(f"{older.path}.grapevine-partial")
        )
    return False


def older_dump_trouble(directory: Path) -> str:
    """After a stop: why that dump is outdated; '' if it is not, or there is none."""
    with suppress(Failed):  # the next start reports it
        older = read_older_dump(directory)
        return "" if older is None else older.trouble
    return ""
