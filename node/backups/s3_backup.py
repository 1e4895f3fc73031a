"""Backups below a prefix in an S3-compatible store: writing, reading, listing and deleting. All calls block.

    PREFIX/shard-1.TOKEN.rdb, ...   the same bytes as in a backup directory, encrypted or plain
    PREFIX/manifest.json            written last and deleted first

A store has neither renames nor locks. Each attempt therefore draws its own TOKEN: two writers never replace
each other's files, and such files without a manifest are known to be the remains of a failed attempt.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Generator, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import ClassVar, Final

from client.errors import Failed
from node.backups.local_copies import LocalCopies
from node.backups.manifest import BYTES_MAX, MANIFEST, BadManifest, Manifest, parse_manifest
from node.backups.object_store import ObjectStore, StoredObject, StoreError, Upload
from node.config.s3_url import S3Url
from node.persistence.file_keys import HEAD_BYTES, FileKeys, SealError, altered

_SHARD_FILE: Final = re.compile(r"shard-\d+\.[0-9a-f]{12}\.rdb")
_RECORD_BYTES_MAX: Final = (256 << 10) + 44
READ_BYTES: Final = 1 << 20


def is_shard_file(name: str) -> bool:
    """Whether a file of this name is valid only together with a manifest."""
    return _SHARD_FILE.fullmatch(name) is not None


class _SealedUpload:
    """An upload that is encrypted if there is a key."""

    def __init__(self, upload: Upload, keys: FileKeys) -> None:
        self._upload = upload
        made = keys.sealer()
        self._sealer = made[1] if made else None
        upload.write(made[0] if made else b"")

    def write(self, pieces: Iterable[bytes]) -> None:
        for piece in pieces:
            self._upload.write(piece if self._sealer is None else self._sealer.seal(piece))

    def finish(self) -> None:
        self._upload.finish()

    def discard(self) -> None:
        self._upload.discard()


class S3Target:
    """Implements BackupTarget for a new backup at `url`.

    Raises (as all methods but `discard`):
        Failed: the prefix is in use, or the store fails.
    """

    remote = True

    def __init__(self, store: ObjectStore, url: S3Url, keys: FileKeys) -> None:
        self._store, self._url, self._keys = store, url, keys
        self._token = ""
        self._written: list[S3Url] = []
        self._manifest_sent = False
        objects, prefixes = store.below(url)
        in_use = any(not is_shard_file(each.url.name) for each in objects)
        # Some stores go on listing a prefix for a while after its last object is deleted.
        if in_use or any(any(store.below(prefix)) for prefix in prefixes):
            raise Failed(f"{url} already exists: choose a new prefix, or delete that one")

    def begin(self) -> None:
        self.discard()
        self._token = secrets.token_hex(6)

    def file_name(self, number: int) -> str:
        return f"shard-{number}.{self._token}.rdb"

    def create(self, name: str, expected_bytes: int) -> _SealedUpload:
        self._written.append(self._url / name)
        return _SealedUpload(Upload(self._store, self._url / name, expected_bytes), self._keys)

    def commit(self, manifest: Manifest) -> None:
        objects, _ = self._store.below(self._url)
        present = {each.url for each in objects}
        if self._url / MANIFEST in present or not present.issuperset(self._written):
            raise Failed(f"another backup was written to {self._url} meanwhile: choose another prefix")
        self._manifest_sent = True
        try:
            self._store.create(self._url / MANIFEST, self._keys.seal(manifest.to_text().encode()))
        except StoreError as error:
            self._manifest_sent = error.code != "PreconditionFailed"
            raise
        with suppress(StoreError):  # the backup is complete, and the remains of other attempts do no harm
            _delete_files(self._store, self._url, present - set(self._written))

    def discard(self) -> None:
        if self._manifest_sent:  # it may have arrived, and then the backup needs its files
            return
        written, self._written = self._written, []
        with suppress(StoreError):  # the next backup to this prefix deletes the rest
            for url in written:
                self._store.delete(url, retry=False)


def read_object(
    store: ObjectStore | LocalCopies, url: S3Url, keys: FileKeys, most_bytes: int
) -> Generator[bytes]:
    """The decrypted content of an object, in pieces of up to `most_bytes`.

    Raises:
        StoreError: the store fails. SealError: the key is missing, or the object was changed.
    """
    with closing(store.read(url, READ_BYTES)) as stored:
        try:
            for piece in _decrypted(stored, keys):
                for at in range(0, len(piece), most_bytes):
                    yield piece[at : at + most_bytes]
        except SealError as error:
            error.filename = str(url)
            raise


def _decrypted(stored: Generator[bytes], keys: FileKeys) -> Generator[bytes]:
    data = b""
    while len(data) < HEAD_BYTES and (piece := next(stored, b"")):
        data += piece
    opener = keys.opener(data)
    if opener is None:
        yield data
        yield from stored
        return
    data, at, offset = data[HEAD_BYTES:], HEAD_BYTES, 0
    while True:
        content, used_bytes = opener.open(data, offset)
        yield content
        data, at, offset = data[used_bytes:], at + used_bytes, offset + len(content)
        if len(data) >= _RECORD_BYTES_MAX or not (piece := next(stored, b"")):
            break
        data += piece
    if data:
        raise altered(at)


def read_manifest(store: ObjectStore, found: StoredObject, keys: FileKeys) -> Manifest:
    """Raises as `read_object`, and BadManifest."""
    if found.size_bytes > BYTES_MAX:
        raise BadManifest("it is too large for a manifest")
    return parse_manifest(b"".join(read_object(store, found.url, keys, BYTES_MAX)))


@dataclass(frozen=True, slots=True)
class ListedBackup:
    """A backup in a store.

    Attributes:
        manifest: None if it is missing or unreadable.
        time_ms: Unix time of the backup, or without a manifest that of its last file.
        problem: the damage that a listing can show; '' if the backup is complete.
    """

    UNFINISHED: ClassVar = "unfinished"

    url: S3Url
    manifest: Manifest | None
    time_ms: int
    size_bytes: int
    problem: str = ""

    @property
    def unfinished(self) -> bool:
        return self.problem == self.UNFINISHED


def inspect_backup(store: ObjectStore, url: S3Url, keys: FileKeys) -> ListedBackup | None:
    """The backup at a prefix; None if there is no trace of one. Raises StoreError."""
    files = {each.url.name: each for each in store.below(url)[0]}
    if MANIFEST not in files and not any(map(is_shard_file, files)):
        return None
    time_ms = max(each.modified_ms for each in files.values())
    size_bytes = sum(each.size_bytes for each in files.values())
    if MANIFEST not in files:
        return ListedBackup(url, None, time_ms, size_bytes, ListedBackup.UNFINISHED)
    try:
        manifest = read_manifest(store, files[MANIFEST], keys)
    except (BadManifest, SealError, StoreError) as error:  # archived, or its key in the store is disabled
        reason = error.strerror if isinstance(error, SealError) else str(error)
        return ListedBackup(url, None, time_ms, size_bytes, f"{MANIFEST}: {reason}")
    lost = [
        shard.file
        for shard in manifest.shards
        if shard.file not in files or files[shard.file].size_bytes < shard.bytes
    ]
    problem = f"missing or truncated: {', '.join(lost)}" if lost else ""
    if manifest.lost_slots and not problem:
        problem = f"lacks slots {manifest.lost_slots}"
    return ListedBackup(url, manifest, manifest.time_ms, manifest.bytes, problem)


def delete_backup(store: ObjectStore, url: S3Url) -> None:
    """Deletes a backup or the remains of one, and nothing else below its prefix. Raises StoreError."""
    store.delete(url / MANIFEST)
    _delete_files(store, url, (each.url for each in store.below(url)[0]))


def _delete_files(store: ObjectStore, url: S3Url, files: Iterable[S3Url]) -> None:
    for file in files:
        if is_shard_file(file.name):
            store.delete(file)
    with suppress(StoreError):  # the permission is optional: a lifecycle rule of the bucket can do this
        for file, upload_id in store.unfinished_uploads(url):
            if file == url / file.name and is_shard_file(file.name):
                store.abort_upload(file, upload_id)
