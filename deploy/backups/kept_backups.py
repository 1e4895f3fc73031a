"""Finds the automatic backups that the nodes keep, and copies one from them."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from client.call import connect
from client.connection import NotConnected
from client.errors import Failed
from client.inspection.discovery import discover, explain_no_answer
from client.inspection.node_view import NodeView
from client.topology import Address
from deploy.backups.backup_directory import check_place, describe_backup, open_target
from deploy.backups.nodes_key import find_key_file
from node.backups.kept import Inventory, KeptBackup, take_inventory
from node.backups.manifest import Manifest, ShardFile
from node.backups.primaries import Primary, first_failure
from node.backups.receiver import BackupTarget, Receiver
from node.config.s3_url import Location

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


def size_text(count_bytes: int) -> str:
    return f"{count_bytes / 1e6:.1f} MB"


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
            reporter.note(
                f"would copy {size_text(trio.run(_whole, address, name).manifest.bytes)} to {directory}"
            )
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
