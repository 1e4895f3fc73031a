"""Finds the backups that the nodes or a store keep, and copies one from the nodes."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from client.call import call_ok, connect
from client.connection import NotConnected
from client.errors import Failed
from client.inspection.discovery import discover, explain_no_answer
from client.inspection.node_view import NodeView
from client.topology import Address
from client.units import size
from deploy.backups.backup_directory import check_place, describe_backup, open_target
from deploy.backups.backup_files import keys_in
from deploy.backups.nodes_key import find_key_file
from node.backups.kept import Inventory, KeptBackup, take_inventory
from node.backups.manifest import Manifest, ShardFile
from node.backups.object_store import ObjectStore
from node.backups.primaries import Primary, first_failure
from node.backups.receiver import BackupTarget, Receiver
from node.backups.s3_backup import ListedBackup, inspect_backup
from node.config.s3_url import Location, S3Url

if TYPE_CHECKING:
    from deploy.local.report import Reporter


async def find_kept(address: Address) -> Inventory:
    """The backups that the nodes report.

    Raises:
        Failed: no member answers at `address`, or the nodes refuse to tell.
    """
    view, seen = await discover(address)
    if isinstance(view, str):
        raise Failed(explain_no_answer(address, view))
    nodes = {at: each.id for at, each in seen.items() if isinstance(each, NodeView) and each.role != "router"}
    found = await take_inventory(nodes)
    if found.refusing and not found.backups:
        raise Failed(f"cannot list the backups: {min(found.refusing)}")
    found.silent += (each for at, each in seen.items() if isinstance(each, str) and at not in view.routers)
    return found


def copy(
    address: Address,
    name: str,
    directory: Location,
    reporter: Reporter,
    key_file: str | None,
    *,
    dry_run: bool = False,
) -> int:
    """Copies all parts of a backup into a new directory or prefix. Returns 0 when the copy is complete.

    Args:
        key_file: as for deploy.backups.backup.backup.
    """
    try:
        if dry_run:
            check_place(directory)
            reporter.note(f"would copy {size(trio.run(_whole, address, name).manifest.bytes)} to {directory}")
            return 0
        if key_file is None:
            key_file = find_key_file(address)
        manifest = trio.run(_copy, address, name, directory, reporter, key_file)
    except Failed as error:
        reporter.failed(str(error))
        return 1
    except OSError as error:
        reporter.failed(f"cannot write {error.filename or directory}: {error.strerror}")
        return 1
    reporter.note(describe_backup(manifest, directory, key_file))
    return 0


async def _copy(
    address: Address, name: str, directory: Location, reporter: Reporter, key_file: str
) -> Manifest:
    async with open_target(directory, key_file) as target:
        await trio.to_thread.run_sync(target.begin)
        manifest = await _fetch(address, name, target, reporter)
        await trio.to_thread.run_sync(target.commit, manifest)
    return manifest


async def _whole(address: Address, name: str) -> KeptBackup:
    kept = (await find_kept(address)).backups.get(name)
    if kept is None:
        raise Failed(f"there is no backup {name}: grapevine backups lists them")
    if kept.missing:
        lost = ", ".join(f"{shard.place} (slots {shard.slots})" for shard in kept.missing)
        raise Failed(f"backup {name} is incomplete: restart the node that stores the missing part: {lost}")
    return kept


async def _fetch(address: Address, name: str, target: BackupTarget, reporter: Reporter) -> Manifest:
    kept = await _whole(address, name)
    manifest = kept.manifest
    receiver = Receiver(reporter.progress, manifest.bytes)
    shards = list(manifest.shards)

    async def fetch(number: int, shard: ShardFile) -> None:
        at = kept.places[number].address
        file = target.file_name(number + 1)
        try:
            async with connect(at) as connection:
                primary = Primary(at, connection)
                await primary.ask(*kept.places[number].open_words(name))
                size_bytes, digest = await receiver.receive(primary, target, file, shard.bytes)
        except NotConnected as error:
            raise Failed(str(error)) from None
        if digest != shard.sha256:
            raise Failed(f"the part that {at} keeps was changed since it was written: its checksum differs")
        shards[number] = replace(shard, file=file, place="", bytes=size_bytes)

    with first_failure():
        async with trio.open_nursery() as nursery:
            for number, shard in enumerate(manifest.shards):
                nursery.start_soon(fetch, number, shard)
    return replace(manifest, shards=tuple(shards))


async def parameter_at(address: Address, name: str) -> str:
    """A member's value of a parameter; '' if it does not tell."""
    try:
        reply = await call_ok(address, "CONFIG", "GET", name)
    except Failed:  # the user may lack the permission
        return ""
    value = reply[1] if isinstance(reply, list) and len(reply) > 1 else b""
    return value.decode() if isinstance(value, bytes) else ""


def find_stored(url: S3Url, key_file: str) -> list[ListedBackup]:
    """The backups at a prefix and directly below it, the oldest first. Raises Failed."""
    store, keys = ObjectStore(), keys_in(key_file)
    found = [each for place in (url, *store.below(url)[1]) if (each := inspect_backup(store, place, keys))]
    return sorted(found, key=lambda each: each.time_ms)
