"""Pieces of backups, for the tests of this folder."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from deploy.backups.backup_directory import DirectoryTarget
from deploy.backups.backup_files import files_with
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SnapshotWriter
from node.snapshots.disk import FreshFile

HALVES = {"shard-1.rdb": "0-8191", "shard-2.rdb": "8192-16383"}


class Progress:
    """Keeps what was reported."""

    def __init__(self) -> None:
        self.failures: list[str] = []
        self.notes: list[str] = []
        self.parts: list[float] = []

    def progress(self, text: str, part: float | None = None) -> None:
        assert part is None or 0 <= part <= 1
        self.parts += [] if part is None else [part]

    def note(self, text: str) -> None:
        self.notes.append(text)

    def failed(self, text: str) -> None:
        self.failures.append(text)


@contextmanager
def partial(directory: Path) -> Iterator[DirectoryTarget]:
    target = DirectoryTarget(directory, files_with(""))
    try:
        target.begin()
        yield target
    finally:
        target.discard()


def contents(directory: Path) -> dict[str, bytes]:
    """All files below a directory."""
    files = (each for each in directory.rglob("*") if each.is_file())
    return {str(each.relative_to(directory)): each.read_bytes() for each in files}


def key_file(path: Path, *keys: str) -> str:
    """Each key is a hexadecimal digit, or `none`."""
    path.touch(0o600)
    path.write_text("\n".join(each * 64 if len(each) == 1 else each for each in keys))
    return str(path)


def seal(path: Path, keys: str) -> None:
    """Encrypts a file with the first key of a `key_file`."""
    file = FreshFile(files_with(keys), path)
    file.write([path.read_bytes()])
    file.finish()


def snapshot(names: list[bytes]) -> bytes:
    keyspace = Keyspace(clock_ms=0)
    for name in names:
        keyspace.set(0, name, b"value")
    with SnapshotWriter(keyspace, {}, limit_bytes=1 << 20) as writer:
        while writer.step(1 << 20):
            pass
        return writer.take()
