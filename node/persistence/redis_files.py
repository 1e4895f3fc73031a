"""The dump and the AOF of one Redis, and the marker that says which drop-in has their data.

Several instances may share a `dir`, and even an `appendonlydir`. So each has a marker of its own, and only
its own files are touched. All of it blocks.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from node.config.json_record import read_json_record, write_json_record
from node.snapshots.disk import Files

if TYPE_CHECKING:
    from node.config.config import Config

MARKER_SUFFIX: Final = ".taken-over"
MARKER_FORMAT: Final = 1
RETIRED_SUFFIX: Final = ".before-grapevine"
MANIFEST_SUFFIX: Final = ".manifest"
SAMPLE_BYTES: Final = 4096


@dataclass(frozen=True, slots=True)
class _Marker:
    """`directory` is relative if it is below the marker's, so that both can move together."""

    directory: str


@dataclass(frozen=True, slots=True)
class RedisFiles:
    """The parameters that name the files. `dir` is absolute."""

    dir: str
    dbfilename: str
    appendonly: bool
    appenddirname: str
    appendfilename: str

    @classmethod
    def of(cls, config: Config) -> Self:
        return cls(
            str(Path(config.text("dir")).resolve()),
            config.text("dbfilename"),
            config.flag("appendonly"),
            config.text("appenddirname"),
            config.text("appendfilename"),
        )

    @property
    def dump(self) -> Path:
        return Path(self.dir, self.dbfilename)

    @property
    def manifest(self) -> Path:
        return Path(self.dir, self.appenddirname, self.appendfilename + MANIFEST_SUFFIX)

    @property
    def single_log(self) -> Path:
        """The AOF of a Redis before version 7."""
        return Path(self.dir, self.appendfilename)

    @property
    def marker(self) -> Path:
        return Path(self.dir, (self.dbfilename or self.appendfilename) + MARKER_SUFFIX)

    def existing(self) -> list[Path]:
        """The files that this user can see. Redis would load the first. A manifest stands for its log."""
        paths = [self.manifest, self.single_log] if self.appendonly else []
        if self.dbfilename:
            paths.append(self.dump)
        return list(filter(os.path.lexists, paths))

    def marked_directory(self) -> Path | None:
        """The drop-in's `--dir`; None without a marker. Raises Failed."""
        marker = read_json_record(self.marker, _Marker, MARKER_FORMAT, "start the drop-in with its --dir")
        return None if marker is None else Path(self.dir, str(marker.directory))

    def mark(self, directory: Path) -> None:
        """Raises OSError."""
        path = directory.resolve()
        named = path.relative_to(self.dir) if path.is_relative_to(self.dir) else path
        if self.marked_directory() != path:
            write_json_record(self.marker, _Marker(str(named)), MARKER_FORMAT)
            self.marker.chmod(0o644)  # another user's start must read it too


def is_manifest(path: Path) -> bool:
    return path.name.endswith(MANIFEST_SUFFIX)


def log_files(manifest: Path) -> list[Path]:
    """The files of this log, with the manifest last. Raises OSError."""
    part = re.compile(rf"{re.escape(manifest.stem)}\.\d+\.(base|incr)\.(rdb|aof)")
    return [*sorted(each for each in manifest.parent.iterdir() if part.fullmatch(each.name)), manifest]


def has_own_folder(manifest: Path) -> bool:
    """Whether no other instance keeps its log there. Raises OSError."""
    return sum(map(is_manifest, manifest.parent.iterdir())) == 1


def digest_of(path: Path) -> str:
    """Identifies a dump, or the log of a manifest. Raises OSError."""
    return _joint_digest(log_files(path)) if is_manifest(path) else _file_digest(path)


def folder_digest(folder: Path) -> str:
    """How the drop-ins of 0.12 and 0.13 have identified a log. Raises OSError."""
    return _joint_digest(filter(Path.is_file, sorted(folder.iterdir())))


def _joint_digest(paths: Iterable[Path]) -> str:
    return hashlib.sha256(" ".join(map(_file_digest, paths)).encode()).hexdigest()


def _file_digest(path: Path) -> str:
    """It covers the size and both ends, where a dump has its time and its checksum."""
    with path.open("rb") as file:
        size_bytes = os.fstat(file.fileno()).st_size
        head = file.read(SAMPLE_BYTES)
        tail = os.pread(file.fileno(), SAMPLE_BYTES, max(0, size_bytes - SAMPLE_BYTES))
    return hashlib.sha256(b"%d %b%b" % (size_bytes, head, tail)).hexdigest()


def next_name(kind: Path) -> Path:
    """The name for a new copy: `kind` for the first, and then `kind` with a rising number."""
    numbered = re.compile(rf"{re.escape(kind.name)}(?:-(\d{{1,7}}))?")
    numbers = [int(found[1] or 1) for found in map(numbered.fullmatch, os.listdir(kind.parent)) if found]
    return kind.with_name(f"{kind.name}-{max(numbers) + 1}") if numbers else kind


def retire(path: Path) -> Path:
    """Gives a dump, or a manifest's log, a name that no server loads. Returns the new path of that file.

    After a kill, the data is whole under one of the two names. Raises OSError.
    """
    renamed = path.parent if is_manifest(path) else path
    kept = next_name(renamed.with_name(renamed.name + RETIRED_SUFFIX))
    if is_manifest(path) and (os.path.ismount(renamed) or not has_own_folder(path)):
        _move_log(path, kept)
    else:
        renamed.rename(kept)

    Files().sync_directory(kept.parent)
    return kept / path.name if is_manifest(path) else kept


def reinstate(kept: Path, path: Path) -> None:
    """Undoes `retire`, unless a server has written a new file. Raises OSError."""
    if os.path.lexists(path):
        return

    if not is_manifest(path):
        kept.rename(path)
    elif path.parent.exists():
        _move_log(kept, path.parent)
    else:
        kept.parent.rename(path.parent)


def _move_log(manifest: Path, folder: Path) -> None:
    """A manifest comes last and goes first, so it always has all its files."""
    files, paths = Files(), log_files(manifest)
    folder.mkdir(exist_ok=True)
    for path in paths:
        files.link(path, folder / path.name)
    files.sync_directory(folder)

    for path in reversed(paths):
        path.unlink()
    files.sync_directory(manifest.parent)
