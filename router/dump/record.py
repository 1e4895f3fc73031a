"""Records where a drop-in's dump is, and whether we wrote the file that is there. All of it blocks.

The launcher creates DIR/redis-dump.json. Whoever changes it later holds the lock WRITING (locks.py).
"""

from __future__ import annotations

import hashlib
import json
import os
from dataclasses import asdict, dataclass, field, replace
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from client.errors import Failed
from gossip.state import replace_file
from node.config.file_access import Access, access_of, grant
from node.config.json_record import file_in, read_small_file
from node.snapshots.disk import Files, FreshFile
from router.dump.kept_copies import COPIED_SUFFIX, ORIGINAL_SUFFIX, next_name, prune

RECORD_FILE: Final = "redis-dump.json"
FORMAT: Final = 1
OWN_FOLDER: Final = "for-redis"
SAMPLE_BYTES: Final = 4096


class Stamp(NamedTuple):
    """Identifies a snapshot. `digest` covers its size and both ends, which hold its time and checksum."""

    digest: str
    mtime_ns: int


def stamp_of(path: Path) -> Stamp | None:
    """None if there is no such file. Raises OSError."""
    try:
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            head = file.read(SAMPLE_BYTES)
            tail = os.pread(file.fileno(), SAMPLE_BYTES, max(0, status.st_size - SAMPLE_BYTES))
    except FileNotFoundError:
        return None
    return Stamp(hashlib.sha256(b"%d %b%b" % (status.st_size, head, tail)).hexdigest(), status.st_mtime_ns)


@dataclass(frozen=True, slots=True)
class DumpRecord:
    """
    Attributes:
        name: the `dbfilename`.
        redis_path: where the replaced Redis kept its dump; '' if that is unknown.
        keeps_path: our dump is at `redis_path`.
        directory: the cluster's at its last start. A copy of it must not write `redis_path` too.
        access: that of the last dump. The next one gets it even if a job has moved that file away.
        original: Redis's own file, while it is at `redis_path`.
        own: our dump. While that is being replaced, the old and the new one.
        node_files: the nodes' snapshots when the dump was written, by the name of their directory.
        is_outdated: the dump must be written even if those have not changed.
        stopped_files: the nodes' snapshots after a stop; None while they run, and after a kill.
        is_disputed: a foreign file in the dump's place is older than the nodes' data. Only 0.11 stores that.
        loading: the file that a start has begun to load; '' afterwards.
        saved_s: LASTSAVE.
        saves, took_s: for INFO.
        trouble: why the last save has failed. `failures` counts such saves in a row; it stays 0 if the nodes
            have saved, and the dump has given way to them.
    """

    name: str
    redis_path: str = ""
    keeps_path: bool = False
    directory: str = ""
    access: Access | None = None
    original: Stamp | None = None
    own: tuple[Stamp, ...] = ()
    node_files: dict[str, Stamp] = field(default_factory=dict)
    is_outdated: bool = False
    stopped_files: dict[str, Stamp] | None = None
    is_disputed: bool = False
    loading: str = ""
    saved_s: int = 0
    saves: int = 0
    took_s: int = -1
    trouble: str = ""
    failures: int = 0

    def path(self, directory: Path) -> Path:
        """The dump of the cluster in `directory`."""
        return _places(directory.absolute(), self.name, self.redis_path)[self.keeps_path]

    def places(self, directory: Path) -> tuple[Path, ...]:
        """The paths that the dump may have had."""
        both = _places(directory.absolute(), self.name, self.redis_path)
        return both if self.redis_path else both[:1]

    def is_own(self, found: Stamp) -> bool:
        """Whether this file has the content of our dump."""
        return any(found.digest == each.digest for each in self.own)

    def has_dumped(self, snapshot: Stamp) -> bool:
        """Whether a node had this file when the dump was written. A replica may have linked it since."""
        return snapshot in self.node_files.values()

    def is_original(self, found: Stamp) -> bool:
        """Whether this file in the dump's place is still Redis's own."""
        return self.keeps_path and self.original is not None and found.digest == self.original.digest

    def has_foreign_file(self, directory: Path) -> bool:
        """Whether somebody has put a file in the dump's place. Raises OSError."""
        found = stamp_of(self.path(directory))
        return found is not None and not self.is_own(found) and not self.is_original(found)

    @property
    def abandoned_path(self) -> str:
        """Redis's dump, if it exists and no longer changes; else ''."""
        return self.redis_path if not self.keeps_path and os.path.exists(self.redis_path) else ""


@lru_cache(maxsize=1)  # each INFO asks, and paths are slow to build
def _places(directory: Path, name: str, redis_path: str) -> tuple[Path, Path]:
    return directory / OWN_FOLDER / name, Path(redis_path)


def read_dump_record(directory: Path) -> DumpRecord | None:
    """None if the cluster in `directory` keeps no dump. Raises Failed if the record cannot be read."""
    path = file_in(directory, RECORD_FILE)
    try:
        return _parse_record(read_small_file(path))
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Failed(f"cannot read {path}: {error.strerror}") from None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Failed(f"cannot use {path} ({error}): remove it, and start the drop-in again") from None


@lru_cache(maxsize=1)  # each INFO reads the file, which seldom changes
def _parse_record(content: bytes) -> DumpRecord:
    fields = json.loads(content)
    if fields.pop("format") != FORMAT:
        raise ValueError("another version of Grapevine wrote it")

    record = DumpRecord(**fields)
    return replace(
        record,
        access=record.access and Access(*record.access),
        original=record.original and Stamp(*record.original),
        own=tuple(Stamp(*each) for each in record.own),
        node_files=_stamps(record.node_files),
        stopped_files=record.stopped_files and _stamps(record.stopped_files),
    )


def _stamps(pairs: dict[str, Stamp]) -> dict[str, Stamp]:
    return {name: Stamp(*pair) for name, pair in pairs.items()}


def write_dump_record(directory: Path, record: DumpRecord) -> None:
    """Raises OSError; the old record then stays."""
    replace_file(directory / RECORD_FILE, json.dumps({"format": FORMAT, **asdict(record)}, indent=1).encode())


def cannot_write_dump(path: Path, error: Exception) -> str:
    return f"cannot write {path}: {error.strerror if isinstance(error, OSError) else error}"


def install(directory: Path, file: FreshFile, before: DumpRecord, after: DumpRecord) -> list[str]:
    """Makes the complete `file` the dump. A kill at any step leaves a dump that the record knows.

    Returns:
        Notes for the owner, if another's file was in its place and is kept under a new name.
    Raises:
        OSError: the disk fails.
    """
    new = stamp_of(file.beside)
    if new is None:
        raise Failed(f"{file.beside} was removed while it was being written")
    Files().keep(file.beside)
    found = stamp_of(file.path)
    in_place = [each for each in before.own if found is not None and each.digest == found.digest]
    write_dump_record(directory, replace(before, own=(*(in_place or before.own)[:1], new)))

    if (access := access_of(file.path) or before.access) is not None:
        grant(file.beside, access)

    notes = []
    if found is None or before.is_own(found):
        file.finish()
    else:
        notes = _replace_foreign(directory, file, is_original=before.is_original(found))

    original = None if after.keeps_path else after.original
    after = replace(after, own=(new,), access=access, original=original)
    write_dump_record(directory, replace(after, is_disputed=False, trouble="", failures=0))
    return notes


def _replace_foreign(directory: Path, file: FreshFile, *, is_original: bool) -> list[str]:
    path = file.path
    kept = next_name(Path(f"{path}.{ORIGINAL_SUFFIX if is_original else COPIED_SUFFIX}"))
    Files().link(path, kept)
    try:
        file.finish()
    except OSError:
        if stamp_of(path) is not None and file.beside.exists():  # else each retry would leave another copy
            kept.unlink()
        raise

    if is_original:
        note = f"Redis's own {path.name} is kept as {kept}"
    else:
        note = (
            f"warning: {path} was copied in. A save has taken its place, and it is kept as {kept}: to"
            f" load it, run grapevine restore --replace --from {kept}"
        )
    return [note, *prune(directory, kept, [path])]
