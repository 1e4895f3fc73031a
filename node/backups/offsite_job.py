"""Takes one automatic backup into a store and applies the retention, in a process of its own.

botocore would cost a node 40 MB for good, and would compete with clients for the interpreter. The scheduler
therefore starts this module. It reads a Job from standard input and prints a Result, each as one line of
JSON. It cleans up and ends when its standard input closes, so it does not outlive the node.
"""

from __future__ import annotations

import json
import os
import signal
import ssl
import sys
import threading
import time
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final

import trio

from client.errors import Failed
from client.login import Login, log_in_as
from client.tls import as_member, speak_tls, trusting
from client.topology import Address
from node.backups.local_backup import HOLD_MS
from node.backups.manifest import Manifest
from node.backups.object_store import ObjectStore, StoreError
from node.backups.offsite import Job, Result
from node.backups.primaries import close_all, first_failure, open_all, take_moment
from node.backups.receiver import receive_all, writing
from node.backups.s3_backup import ListedBackup, S3Target, delete_backup, inspect_backup
from node.backups.schedule import expendable_in_store, is_stored_name, stored_name
from node.config.key_file import load_keyring
from node.config.s3_url import S3Url
from node.memory.cgroup import Cgroup, CgroupLimit
from node.persistence.file_keys import PARAMETER, FileKeys

MARGIN_PARTS: Final = 128  # of the cgroup's limit; the node itself stays twice as far below it
MARGIN_BYTES_MAX: Final = 32 << 20
WATCH_S: Final = 0.005


async def perform(job: Job) -> Result:
    """Takes the backup and deletes old ones. Failures are returned in the result, not raised."""
    result = Result()
    try:
        keys = _enter(job)
        store, root = ObjectStore(), S3Url.parse(job.target)
        found = await trio.to_thread.run_sync(
            _own_backups, store, root, job.cluster, keys, abandon_on_cancel=True
        )
        whole = [name for name, each in found.items() if not each.problem]
        result.newest_ms = max((found[name].time_ms for name in whole), default=0)
        result.warnings += [
            f"backup {each.url} does not count: {each.problem}"
            for _, each in sorted(found.items())
            if each.problem and not each.unfinished
        ]
        if not job.name:
            return result
        name = stored_name(job.name, job.cluster)
        if name not in whole:
            manifest = await _take(job, store, root / name, keys)
            result.newest_ms = manifest.time_ms
            result.notes.append(f"backup {root / name}: {manifest.keys} keys, {manifest.bytes} bytes")
            whole.append(name)
    except (Failed, ValueError) as error:
        result.error = str(error)
        return result
    unfinished = [name for name, each in found.items() if each.unfinished]
    for old in expendable_in_store(job.keep, found, whole, unfinished):
        try:
            await trio.to_thread.run_sync(delete_backup, store, root / old, abandon_on_cancel=True)
        except StoreError as error:
            result.warnings.append(f"an old backup stays: {error}")
        else:
            result.notes.append(f"dropped backup {root / old}")
    return result


def _enter(job: Job) -> FileKeys:
    """Sets up the node's login and TLS, and returns its file keys. Raises ValueError for a bad file."""
    log_in_as(Login(job.user, job.password))
    if job.tls is not None:
        context = as_member(job.tls["file"]) if "file" in job.tls else trusting(**job.tls)
        if not job.verify:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        speak_tls(context)
    return FileKeys(load_keyring(PARAMETER, job.key_file))


def _own_backups(store: ObjectStore, root: S3Url, cluster: str, keys: FileKeys) -> dict[str, ListedBackup]:
    """This cluster's automatic backups, and the remains of failed ones, by name."""
    places = {place for place in store.below(root)[1] if is_stored_name(place.name, cluster)}
    found = {place.name: each for place in places if (each := inspect_backup(store, place, keys))}
    with suppress(StoreError):  # the permission is optional
        for file, _ in store.unfinished_uploads(root):  # a killed attempt may leave only these
            name = file.key.removeprefix(root.prefix).partition("/")[0]
            if is_stored_name(name, cluster):
                found.setdefault(name, ListedBackup(root / name, None, 0, 0, ListedBackup.UNFINISHED))
    return found


async def _take(job: Job, store: ObjectStore, url: S3Url, keys: FileKeys) -> Manifest:
    if not job.primaries:
        raise Failed("no shard has a primary")
    async with writing(lambda: S3Target(store, url, keys)) as target:
        primaries = await open_all([Address(host, port) for host, port in job.primaries])
        try:
            await take_moment(primaries, HOLD_MS)
            manifest = await receive_all(primaries, target, lambda _text, _part: None)
        finally:
            close_all(primaries)
        await trio.to_thread.run_sync(target.commit, manifest)
    return manifest


async def _until_orphaned(job: Job) -> Result:
    result = Result(error="the node has stopped")

    async def watch() -> None:
        await trio.lowlevel.wait_readable(sys.stdin)
        nursery.cancel_scope.cancel()

    with first_failure():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            result = await perform(job)
            nursery.cancel_scope.cancel()
    return result


def _end_before_the_limit(limit: CgroupLimit) -> None:
    """Ends this process before the kernel does, which could take the node along."""
    used_bytes_max = limit.limit_bytes - min(limit.limit_bytes // MARGIN_PARTS, MARGIN_BYTES_MAX)
    with suppress(OSError):  # the cgroup is gone
        while limit.used_bytes() < used_bytes_max:
            time.sleep(WATCH_S)
        _report(Result(error=f"the memory limit of {limit.limit_bytes >> 20} MB is too low for a backup"))
        os._exit(1)


def _report(result: Result) -> None:
    with suppress(BrokenPipeError):
        os.write(sys.stdout.fileno(), json.dumps(asdict(result)).encode() + b"\n")


def main() -> None:
    for number in (signal.SIGINT, signal.SIGTERM):  # a supervisor signals the node's whole group
        signal.signal(number, signal.SIG_IGN)
    with suppress(OSError):  # without memory, the kernel should kill this process and not the node
        Path("/proc/self/oom_score_adj").write_text("1000")
    job = Job(**json.loads(sys.stdin.readline()))
    if job.heeds_cgroup and (limit := Cgroup().limit()) is not None:
        threading.Thread(target=_end_before_the_limit, args=(limit,), daemon=True).start()
    _report(trio.run(_until_orphaned, job))


if __name__ == "__main__":
    main()
