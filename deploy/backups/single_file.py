"""Writes a backup as one file in Redis's form. It appears only when it is complete."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.units import size
from node.backups.primaries import Primary
from node.backups.receiver import fresh_file
from node.backups.redis_file import describe_left_out, merge, readers_of
from node.snapshots.disk import Files

if TYPE_CHECKING:
    from deploy.local.report import Reporter


def names_a_file(path: Path) -> bool:
    """Whether the user wants one file, and not a directory."""
    return path.suffix == ".rdb" and not path.is_dir()


def check_new(path: Path) -> None:
    """Raises Failed if the file exists."""
    if os.path.lexists(path):
        raise Failed(f"{path} already exists: choose a new name, or move that file away")


@contextmanager
def claimed(path: Path, files: Files) -> Iterator[None]:
    """Keeps other backups from writing this file. Raises Failed if it is taken, or OSError."""
    check_new(path)
    files.make_directory(path.parent)
    lock_path = path.with_name(f"{path.name}.grapevine-lock")
    with lock_path.open("ab") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failed(f"another backup is being written to {path}: choose another name") from None
        try:
            yield
        finally:
            lock_path.unlink(missing_ok=True)


async def receive_file(path: Path, files: Files, reporter: Reporter, primaries: Sequence[Primary]) -> str:
    """Writes the snapshots that these primaries have begun. Returns a summary for the user.

    Raises:
        OSError, and as `merge`. Nothing is kept then.
    """
    shards = readers_of(primaries)
    total_keys = max(1, sum(each.number("keys") for each in primaries))

    def count_keys() -> int:
        return sum(each.copier.key_count for each in shards)

    async def write(piece: bytes) -> None:
        await trio.to_thread.run_sync(file.write, [piece])
        reporter.progress(f"saving: {size(file.written_bytes)}", min(1.0, count_keys() / total_keys))

    async with fresh_file(files, path) as file:
        await merge(shards, write)
        check_new(path)
        await trio.to_thread.run_sync(file.finish)

    if warning := describe_left_out(shards):
        reporter.note(f"warning: {warning}")
    summary = f"{path}: {count_keys()} keys in Redis's form, {size(file.written_bytes)}"
    if files.key_name:
        summary += f"\nencrypted with key {files.key_name}: Redis needs a file made with --no-encryption"
    return summary
