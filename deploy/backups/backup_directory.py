"""Creates a backup directory atomically.

It is named NAME.partial, and locked by its writer, until all files are on disk.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import time
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Final

from client.errors import Failed
from client.units import size
from deploy.backups.backup_files import keys_in
from node.backups.manifest import MANIFEST, Manifest
from node.backups.object_store import ObjectStore
from node.backups.receiver import BackupTarget, writing
from node.backups.s3_backup import S3Target
from node.config.s3_url import Location, S3Url
from node.persistence.sealed_files import SealedFiles
from node.snapshots.disk import Files, FreshFile

_OWN_FILE: Final = re.compile(rf"(shard-\d+\.rdb|{re.escape(MANIFEST)})(\.new)?")


def open_target(place: Location, key_file: str) -> AbstractAsyncContextManager[BackupTarget]:
    """A new backup in a directory or a store. `key_file`: the keys that encrypt it; '': it is plain.

    Raises:
        Failed: the place is in use, or the store or the key file is unusable. OSError: the disk fails.
    """
    keys = keys_in(key_file)
    if isinstance(place, S3Url):
        return writing(lambda: S3Target(ObjectStore(), place, keys))
    return writing(lambda: DirectoryTarget(place, SealedFiles(keys)))


def check_place(directory: Location) -> None:
    """Raises Failed if a new backup cannot become this directory. A store is not asked."""
    if isinstance(directory, S3Url):
        return
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise Failed(f"{directory} already exists: choose a new directory, or move that one away")
    if not directory.name or directory.is_symlink() or directory.is_mount():  # `commit` would fail
        raise Failed(f"{directory} cannot be replaced by a backup: name a new directory inside it")


class DirectoryTarget:
    """Implements BackupTarget. `beside`: the directory that holds the files until `commit`."""

    remote = False

    def __init__(self, directory: Path, files: Files) -> None:
        check_place(directory)
        self._directory, self._files = directory, files
        self.beside = directory.with_name(f"{directory.name}.partial")
        if self.beside.is_dir() and not all(_OWN_FILE.fullmatch(each.name) for each in self.beside.iterdir()):
            raise Failed(f"{self.beside} holds other files than a backup's: move it away")
        files.make_directory(directory.parent)
        self.beside.mkdir(exist_ok=True)
        self._lock = os.open(self.beside, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if not self._holds_lock():
                raise BlockingIOError  # another writer has just finished and renamed the directory
        except BlockingIOError:
            os.close(self._lock)
            raise Failed(
                f"another backup is being written to {directory}: choose another directory"
            ) from None

    def _holds_lock(self) -> bool:
        try:
            return os.path.samestat(os.fstat(self._lock), os.stat(self.beside))
        except FileNotFoundError:
            return False

    def begin(self) -> None:
        for left_over in self.beside.iterdir():  # includes the files of a backup that was killed
            left_over.unlink()

    def file_name(self, number: int) -> str:
        return f"shard-{number}.rdb"

    def create(self, name: str, expected_bytes: int) -> FreshFile:
        del expected_bytes
        return FreshFile(self._files, self.beside / name)

    def commit(self, manifest: Manifest) -> None:
        file = FreshFile(self._files, self.beside / MANIFEST)
        try:
            file.write([manifest.to_text().encode()])
            file.finish()
        finally:
            file.discard()
        os.rename(self.beside, self._directory)  # this replaces an empty directory of that name
        try:
            self._files.sync_directory(self._directory.parent)
        except OSError:  # a backup that a power failure could lose must not look finished
            os.rename(self._directory, self.beside)
            raise

    def discard(self) -> None:
        if self._holds_lock():
            shutil.rmtree(self.beside, ignore_errors=True)  # if this fails, `.partial` marks the remains
        os.close(self._lock)


def unreachable_warnings(manifest: Manifest | None) -> list[str]:
    """A line for each file with keys that a restore leaves out."""
    return [
        f"warning: a restore leaves out {each.unreachable_keys} keys of {each.file}, which no client could"
        " read: another shard owned their slots, and was not moving them there (docs/operate/backup.md)"
        for each in (manifest.shards if manifest else ())
        if each.unreachable_keys
    ]


def describe_backup(manifest: Manifest, place: Location, key_file: str) -> str:
    """A summary of a backup for the user. `key_file`: the keys that encrypt it; '' if it is plain."""
    when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(manifest.time_ms / 1000))
    count = len(manifest.shards)
    return (
        f"{place}: {manifest.keys} keys of {count} shard{'s' * (count != 1)} at {when}, "
        f"{size(manifest.bytes)}"
        + (
            f"\nencrypted with the key in {key_file}: you need this key to restore the backup"
            if key_file
            else ""
        )
        + "".join(f"\n{each}" for each in unreachable_warnings(manifest))
    )
