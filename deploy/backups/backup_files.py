"""Opens and checks the input of `grapevine restore`: a Grapevine backup, or RDB files from any server."""

from __future__ import annotations

import errno
import hashlib
import os
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from client.errors import Failed
from foundation.slots import SLOT_COUNT
from node.backups.local_copies import LocalCopies
from node.backups.manifest import (
    BYTES_MAX,
    MANIFEST,
    BadManifest,
    Manifest,
    Ranges,
    ShardFile,
    joined,
    parse_manifest,
    slot_set,
    write_slots,
)
from node.backups.object_store import ObjectStore, StoredObject
from node.backups.s3_backup import is_shard_file, read_manifest, read_object
from node.config.s3_url import Location, S3Url
from node.persistence.file_keys import FileKeys
from node.persistence.sealed_files import SealedFiles
from node.snapshots.disk import Files
lazy from node.config.key_file import load_keyring  # only encrypted backups need it

READ_BYTES: Final = 1 << 20
ANY_SLOTS: Final[Ranges] = ((0, SLOT_COUNT - 1),)


def keys_in(key_file: str) -> FileKeys:
    """The keys in a file. With '', there are no keys and files are plain.

    Raises:
        Failed: it cannot be used.
    """
    if not key_file:
        return FileKeys()
    try:
        return FileKeys(load_keyring("encryption-key-file", key_file))
    except ValueError as error:
        raise Failed(str(error)) from None


def files_with(key_file: str) -> SealedFiles:
    """Files that are encrypted with the keys in `key_file`. Raises as `keys_in`."""
    return SealedFiles(keys_in(key_file))


@dataclass(frozen=True, slots=True)
class StoredFiles:
    """The objects of a store, and the keys that decrypt them. `copies` are read instead, if given."""

    store: ObjectStore
    keys: FileKeys
    copies: LocalCopies | None = None


@dataclass(frozen=True, slots=True)
class SnapshotFile:
    """One snapshot file. `known`: its entry in our manifest; None for another server's file."""

    path: Location
    size_bytes: int
    files: Files | StoredFiles
    known: ShardFile | None = None

    @property
    def ranges(self) -> Ranges:
        """The slots that its keys may be in."""
        return ANY_SLOTS if self.known is None else self.known.ranges

    @property
    def stray_ranges(self) -> Ranges:
        """The slots that the second pass of a restore takes from it."""
        return () if self.known is None else self.known.stray_ranges

    def pieces(self, most_bytes: int) -> Generator[bytes]:
        """Its content. The checksum is verified after the last piece, so that one download is enough.

        Raises:
            OSError, Failed: it cannot be read, or differs from the manifest.
        """
        digest = hashlib.sha256()
        with closing(self._read(most_bytes)) as content:
            for piece in content:
                if self.known is not None:
                    digest.update(piece)
                yield piece
        if self.known is not None and digest.hexdigest() != self.known.sha256:
            raise Failed(
                f"{self.path} was changed since it was written: its checksum differs. Use another copy"
            )

    def _read(self, most_bytes: int) -> Generator[bytes]:
        if isinstance(self.files, StoredFiles):
            assert isinstance(self.path, S3Url)
            objects = self.files.copies or self.files.store
            yield from read_object(objects, self.path, self.files.keys, most_bytes)
            return
        assert isinstance(self.path, Path)
        descriptor = self.files.open(self.path)
        try:
            while piece := self.files.read(descriptor, most_bytes):
                yield piece
        finally:
            self.files.close(descriptor)


@dataclass(frozen=True, slots=True)
class BackupSource:
    """All files of a backup. `manifest` is None unless Grapevine wrote it."""

    place: str
    parts: tuple[SnapshotFile, ...]
    manifest: Manifest | None = None


def find_source(paths: Sequence[Location], files: SealedFiles | None = None) -> BackupSource:
    """Finds the backup in a directory or below a prefix, or else the snapshot files. It blocks.

    Args:
        files: see `files_with`.

    Raises:
        Failed: there is no backup, a part is missing, or the store fails.
    """
    place = ", ".join(map(str, paths))
    files = files or files_with("")
    try:
        if len(paths) == 1 and isinstance(paths[0], Path) and paths[0].is_dir():
            return _in_directory(paths[0], files)
        urls = [path for path in paths if isinstance(path, S3Url)]
        parts = [
            SnapshotFile(path, _file_size(path, files), files) for path in paths if isinstance(path, Path)
        ]
        if urls:
            stored = StoredFiles(ObjectStore(), files.keys)
            if len(paths) == 1 and (objects := stored.store.below(urls[0])[0]):
                return _below_prefix(urls[0], objects, stored)
            parts += [_object(url, stored) for url in urls]
        return BackupSource(place, tuple(parts))
    except OSError as error:
        raise Failed(f"cannot read {error.filename or place}: {error.strerror}") from None


def _in_directory(directory: Path, files: Files) -> BackupSource:
    path = directory / MANIFEST
    if not path.exists():
        found = [directory / name for name in _snapshots(directory, os.listdir(directory))]
        return BackupSource(
            str(directory), tuple(SnapshotFile(each, _file_size(each, files), files) for each in found)
        )
    try:
        manifest = parse_manifest(files.content(path, BYTES_MAX))
    except BadManifest as error:
        raise Failed(f"{path}: {error}") from None
    return _ours(directory, manifest, files, lambda shard: files.size(directory / shard.file))


def _below_prefix(url: S3Url, objects: Sequence[StoredObject], stored: StoredFiles) -> BackupSource:
    by_name = {each.url.name: each for each in objects}
    if MANIFEST not in by_name:
        found = [by_name[name] for name in _snapshots(url, list(by_name))]
        return BackupSource(
            str(url), tuple(SnapshotFile(each.url, each.size_bytes, stored) for each in found)
        )
    try:
        manifest = read_manifest(stored.store, by_name[MANIFEST], stored.keys)
    except BadManifest as error:
        raise Failed(f"{url / MANIFEST}: {error}") from None

    def size_of(shard: ShardFile) -> int | None:
        """Encryption makes an object larger than its content, so only the checksum reveals extra bytes."""
        return min(by_name[shard.file].size_bytes, shard.bytes) if shard.file in by_name else None

    return _ours(url, manifest, stored, size_of)


def _snapshots(place: Location, names: Sequence[str]) -> list[str]:
    """The names to restore from a place that has no manifest."""
    if place.name.endswith(".partial") or any(map(is_shard_file, names)):
        raise Failed(f"{place} was never finished: take another backup")
    found = sorted(name for name in names if name.endswith(".rdb"))
    if not found:
        raise Failed(f"{place} holds no backup: there is neither {MANIFEST} nor a file *.rdb")
    return found


def _file_size(path: Path, files: Files) -> int:
    if path.is_dir():
        raise Failed(f"{path} is a directory: pass one directory, or snapshot files")
    size_bytes = files.size(path)
    if size_bytes is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
    return size_bytes


def _object(url: S3Url, stored: StoredFiles) -> SnapshotFile:
    found = stored.store.find(url)
    if found is None or not found.size_bytes:  # some stores show a prefix as an empty object
        raise Failed(
            f"{url} is neither a backup nor a snapshot file: grapevine backups --from s3://BUCKET/PREFIX"
            " lists the backups below a prefix"
        )
    return SnapshotFile(url, found.size_bytes, stored)


def _ours(
    directory: Location,
    manifest: Manifest,
    files: Files | StoredFiles,
    size_of: Callable[[ShardFile], int | None],
) -> BackupSource:
    path = directory / MANIFEST
    missing = slot_set(ANY_SLOTS) - {slot for shard in manifest.shards for slot in slot_set(shard.ranges)}
    if missing:
        raise Failed(f"{path}: slots {write_slots(joined(missing))} are in no file: use another copy")
    if len(manifest.shards) > 1 and any(shard.place for shard in manifest.shards):
        raise Failed(
            f"{directory} has one shard's part of a backup: grapevine backups --copy {directory.name} --to"
            " DIR collects all parts"
        )
    parts = []
    for shard in manifest.shards:
        beside = directory / shard.file
        size_bytes = size_of(shard)
        if size_bytes is None:
            raise Failed(f"{beside} is missing, with slots {shard.slots}: copy the whole backup")
        if size_bytes != shard.bytes:
            raise Failed(f"{beside} has {size_bytes} bytes and was written with {shard.bytes}: copy it again")
        parts.append(SnapshotFile(beside, size_bytes, files, shard))
    return BackupSource(str(directory), tuple(parts), manifest)


def stored_bytes(source: BackupSource) -> int:
    """How much of a backup is in a store."""
    return sum(part.size_bytes for part in source.parts if isinstance(part.files, StoredFiles))


def downloaded(
    source: BackupSource, copies: LocalCopies, progress: Callable[[str, float], None]
) -> BackupSource:
    """The same backup, which needs no store any more. It blocks, and raises as `SnapshotFile.pieces`."""
    total_bytes = max(1, stored_bytes(source))
    done_bytes = 0

    def count(piece_bytes: int) -> None:
        nonlocal done_bytes
        done_bytes += piece_bytes
        progress(f"downloading {source.place}", min(1.0, done_bytes / total_bytes))

    def copy_of(part: SnapshotFile) -> SnapshotFile:
        if not isinstance(part.files, StoredFiles):
            return part
        assert isinstance(part.path, S3Url)
        copies.download(part.files.store, part.path, count)
        return replace(part, files=replace(part.files, copies=copies))

    return replace(source, parts=tuple(map(copy_of, source.parts)))


def check_sum(part: SnapshotFile) -> None:
    """Reads a file of ours to verify its checksum. Raises as `SnapshotFile.pieces`."""
    if part.known is not None:
        for _ in part.pieces(READ_BYTES):
            pass
