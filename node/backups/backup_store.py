"""Stores this node's parts of each backup in `dir`/backups/NAME. All calls block.

NAME.partial/shard.rdb                     while other shards may still fail
NAME/shard.rdb, manifest.json              whole: the manifest names the other parts and their places
NAME/part-2.rdb                            the manifest's second part, adopted from a node that has left
"""

from __future__ import annotations

import errno
import hashlib
import logging
import re
import shutil
from pathlib import Path
from typing import Final

from node.backups.manifest import BYTES_MAX, MANIFEST, BadManifest, parse_manifest
from node.engine.memory.crc64 import crc64
from node.snapshots.disk import Files, FreshFile

log = logging.getLogger("grapevine.backups")

PART: Final = "shard.rdb"
PARTIAL: Final = ".partial"
READ_BYTES: Final = 1 << 20
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,99}\Z")
_ADOPTED: Final = re.compile(r"part-([1-9][0-9]{0,4})\.rdb\Z")


def adopted_file(index: int) -> str:
    """The file's name for an adopted part, by its index in the manifest."""
    return f"part-{index + 1}.rdb"


def is_part(file: str) -> bool:
    return file == PART or _ADOPTED.match(file) is not None


class BackupStore:
    """The backups in one directory.

    Raises (as all methods):
        OSError: the disk is full or broken.
    """

    def __init__(self, directory: Path, files: Files) -> None:
        self._directory = directory
        self._files = files

    @staticmethod
    def is_name(name: str) -> bool:
        """A backup's name may contain only letters, digits, - and _."""
        return _NAME.match(name) is not None

    def begin(self, name: str) -> Path:
        """Returns the path for the part of a new backup. Deletes all unfinished earlier backups."""
        for left_over in list(self._directory.glob(f"*{PARTIAL}")):
            shutil.rmtree(left_over, ignore_errors=True)
        self._files.make_directory(self._directory)
        partial = self._directory / f"{name}{PARTIAL}"
        partial.mkdir()
        return partial / PART

    def sum(self, name: str) -> str:
        """SHA-256 of the part just written.

        Raises:
            OSError: also if the file differs from the data that was written.
        """
        digest, crc = hashlib.sha256(), 0
        path = self._directory / f"{name}{PARTIAL}" / PART
        descriptor = self._files.open(path)
        try:
            while piece := self._files.read(descriptor, READ_BYTES):
                digest.update(piece)
                crc = crc64(piece, crc)
        finally:
            self._files.close(descriptor)
        if crc != 0:  # the CRC of a snapshot, including its trailing checksum, is 0
            raise OSError(errno.EIO, "the file on disk differs from the data written", str(path))
        return digest.hexdigest()

    def seal(self, name: str, manifest: str) -> None:
        """Completes a backup by writing its manifest. Call it when all shards have their part."""
        partial, whole = self._directory / f"{name}{PARTIAL}", self._directory / name
        self._write_manifest(partial, manifest)
        self._files.replace(partial, whole)
        self._files.sync_directory(self._directory)

    def _write_manifest(self, directory: Path, manifest: str) -> None:
        file = FreshFile(self._files, directory / MANIFEST)
        try:
            file.write([manifest.encode()])
            file.finish()
        finally:
            file.discard()

    def begin_adopted(self, name: str, index: int, manifest: str) -> FreshFile:
        """The file for a part that comes from another node. It counts once it is finished.

        Raises:
            OSError: also if this node has another backup of that name.
        """
        directory = self._directory / name
        if name not in self.names():
            self._files.make_directory(self._directory)
            self._files.make_directory(directory)
            self._write_manifest(directory, manifest)
        elif parse_manifest(self._manifest(name)) != parse_manifest(manifest.encode()):
            raise OSError(errno.EEXIST, "another backup has this name", str(directory))
        return FreshFile(self._files, directory / adopted_file(index))

    def is_sealed(self, name: str, manifest: bytes) -> bool:
        """Whether `seal` has succeeded with exactly this manifest."""
        return name in self.names() and self._manifest(name) == manifest

    def drop(self, name: str) -> None:
        """Deletes a backup, complete or partial."""
        for path in (self._directory / name, self._directory / f"{name}{PARTIAL}"):
            if path.exists():
                self._files.remove(path / MANIFEST)  # first, so that a half-deleted backup is not listed
                shutil.rmtree(path)

    def names(self) -> list[str]:
        """The names of the complete backups."""
        found = filter(self.is_name, self._files.names(self._directory))
        return [name for name in found if MANIFEST in self._files.names(self._directory / name)]

    def manifests(self) -> dict[str, str]:
        """The text of each readable manifest, by backup name."""
        found = {}
        for name in self.names():
            try:
                text = self._manifest(name)
                parse_manifest(text)
            except (BadManifest, OSError) as error:
                log.warning("backup %s is skipped: %s", name, error)
                continue
            found[name] = text.decode()
        return found

    def _manifest(self, name: str) -> bytes:
        return self._files.content(self._directory / name / MANIFEST, BYTES_MAX)

    def part(self, name: str, file: str = PART) -> Path:
        return self._directory / name / file

    def parts(self, name: str) -> list[str]:
        """The names of the files that this node keeps of a backup."""
        return list(filter(is_part, self._files.names(self._directory / name)))
