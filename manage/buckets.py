"""Snapshots in an S3-compatible store: exports, and the checks that precede a request (`--s3`). Blocks.

An export has the names that AWS gives it, NAME-0001.rdb and so on, and is plain RDB that any Redis reads.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress
from typing import Final

from deploy.backups.backup_files import files_with, find_source
from deploy.backups.decoding import exported
from manage.settings import ManagerSettings
from manage.state import Snapshot
from manage.wire.faults import bad_value
from manage.wire.model import Values
from node.backups.object_store import ObjectStore, StoreError, Upload
from node.config.s3_url import S3Url

ARN: Final = "arn:aws:s3:::"
# The fields with the bucket and the name of an export, by operation.
EXPORTS: Final = {
    "CopySnapshot": ("TargetBucket", "TargetSnapshotName"),
    "ExportServerlessCacheSnapshot": ("S3BucketName", "ServerlessCacheSnapshotName"),
}


def url_of_arn(arn: str) -> S3Url:
    """Raises a Fault unless it is `arn:aws:s3:::BUCKET/KEY`."""
    with suppress(ValueError):
        if arn.startswith(ARN) and (url := S3Url.parse(f"s3://{arn.removeprefix(ARN)}")).key:
            return url
    raise bad_value(f"SnapshotArns: write {arn!r} as {ARN}BUCKET/KEY")


def export_url(bucket: str, name: str) -> S3Url:
    """The common beginning of an export's keys. Raises a Fault if the names are malformed."""
    try:
        return S3Url.parse(f"s3://{bucket.removesuffix('/')}/{name}")
    except ValueError:
        raise bad_value(
            f"{bucket!r} is not the name of a bucket, or {name!r} not that of a snapshot"
        ) from None


def _file(export: S3Url, number: int) -> S3Url:
    return S3Url(export.bucket, f"{export.key}-{number:04}.rdb")


def names_store(operation: str, arguments: Values) -> bool:
    """Whether `check_store` has anything to do for a request."""
    return bool(_arns(arguments) or (operation in EXPORTS and arguments.get(EXPORTS[operation][0])))


def _arns(arguments: Values) -> list[str]:
    serverless = [each for each in arguments.get("SnapshotArnsToRestore") or () if each.startswith(ARN)]
    return [*(arguments.get("SnapshotArns") or ()), *serverless]


def check_store(operation: str, arguments: Values) -> None:
    """Raises a Fault if a request's files are missing, or its export would overwrite another one."""
    urls = [url_of_arn(arn) for arn in _arns(arguments)]
    try:
        store = ObjectStore()
        for url in urls:
            if store.find(url) is None and (len(urls) > 1 or not store.below(url)[0]):
                raise bad_value(f"SnapshotArns: {url} does not exist")
        if operation in EXPORTS:
            bucket, name = (str(arguments.get(field, "")) for field in EXPORTS[operation])
            first = _file(export_url(bucket, name), 1)
            # Unlike a HEAD request, a listing distinguishes a missing bucket from a missing key.
            if store.call("list", first, "list_objects_v2", Prefix=first.key, MaxKeys=1).get("Contents"):
                raise bad_value(f"{first} already exists: delete that export, or choose another name")
    except StoreError as error:
        raise bad_value(str(error)) from None


def export_snapshot(settings: ManagerSettings, snapshot: Snapshot) -> None:
    """Writes the files of `snapshot.export`. A restarted manager repeats this.

    An export has no manifest that could reveal a missing shard. So no file appears until all data is
    uploaded, the first file appears last, and a failure removes the others.

    Raises:
        Failed, OSError: the store fails, or the snapshot is damaged.
    """
    keys = str(settings.encryption_keys()) if snapshot.group.encrypts else ""
    source = find_source([settings.snapshot_directory(snapshot.folder)], files_with(keys))
    store, export = ObjectStore(), S3Url.parse(snapshot.export)
    with ExitStack() as undo:
        uploads = []
        for number, part in enumerate(source.parts, 1):
            url = _file(export, number)
            upload = Upload(store, url, part.size_bytes)
            undo.callback(upload.discard)
            for piece in exported(part):
                upload.write(piece)
            upload.flush()
            uploads.append((url, upload))
        for url, upload in reversed(uploads):
            undo.callback(_delete, store, url)
            upload.finish()
        undo.pop_all()


def _delete(store: ObjectStore, url: S3Url) -> None:
    with suppress(StoreError):  # the caller reports the failure that led here
        store.delete(url, retry=False)
