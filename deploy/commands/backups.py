"""`grapevine backups`: lists the backups on the nodes or in a store, or copies one from the nodes."""

from __future__ import annotations

import argparse
import json
import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import call_ok, connect
from client.connection import NotConnected
from client.errors import Failed
from client.inspection.discovery import discover, explain_no_answer
from client.inspection.node_view import NodeView
from client.topology import Address
from deploy.backups.backup_directory import check_place, describe_backup, open_target
from deploy.backups.backup_files import keys_in
from deploy.backups.nodes_key import find_key_file
from deploy.commands.access import add_access
from deploy.commands.backup_options import add_encryption, chosen_key_file, location
from deploy.commands.common_options import BadOptions
from deploy.commands.target import any_member
from node.backups.kept import Inventory, KeptBackup, take_inventory
from node.backups.manifest import Manifest, ShardFile
from node.backups.object_store import ObjectStore
from node.backups.primaries import Primary, first_failure
from node.backups.receiver import BackupTarget, Receiver
from node.backups.s3_backup import ListedBackup, inspect_backup
from node.config.s3_url import Location, S3Url

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

COLUMNS: Final = ("backup", "moment", "shards", "keys", "size", "state")


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Lists the automatic backups of a cluster (parameters snapshot-retention-limit and"
        " snapshot-window): each shard stores its own part. --copy downloads all parts of one backup."
    )
    add_access(parser)
    parser.add_argument(
        "--copy", metavar="NAME", default="", help="download this backup into the directory given by --to"
    )
    parser.add_argument(
        "--to", type=location, metavar="DIR", dest="directory", help="a new directory, or s3://BUCKET/PREFIX"
    )
    parser.add_argument(
        "--from", type=location, metavar="URL", dest="store",
        help="list the backups below s3://BUCKET/PREFIX instead; this needs no cluster",
    )  # fmt: skip
    parser.add_argument("--json", action="store_true", help="print JSON")
    add_encryption(parser, "the download")


def run(options: argparse.Namespace, screen: Screen) -> int:
    address = any_member(options)
    key_file = chosen_key_file(options)
    if url := options.store:
        if isinstance(url, Path) or options.copy or options.directory:
            raise BadOptions("--from takes s3://BUCKET/PREFIX, without --copy or --to", 2)
        return stored_listing(url, screen, key_file or "", as_json=options.json)
    if bool(options.copy) != bool(options.directory):
        raise BadOptions("--copy NAME and --to DIR must be used together", 2)
    if options.copy:
        return copy(address, options.copy, options.directory, screen, key_file, dry_run=options.dry_run)
    return listing(address, screen, as_json=options.json)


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


def listing(address: Address, screen: Screen, *, as_json: bool) -> int:
    """Lists the backups on the nodes. Returns 1 if no member answers at `address`."""
    try:
        inventory = trio.run(find_kept, address)
    except Failed as error:
        screen.failed(str(error))
        return 1
    found = inventory.backups
    for reason in sorted((*inventory.silent, *inventory.refusing)):
        screen.warn(f"not asked for its backups: {reason}")
    if not as_json and (target := trio.run(_parameter, address, "snapshot-target")):
        screen.note(f"automatic backups go to {target}: grapevine backups --from {target} lists them")
        if not found:
            return 0
    if as_json:
        entries = [
            {
                "name": name,
                "time_ms": kept.manifest.time_ms,
                "keys": kept.manifest.keys,
                "bytes": kept.manifest.bytes,
                "shards": len(kept.manifest.shards),
                "missing": [shard.place for shard in kept.missing],
            }
            for name, kept in found.items()
        ]
        print(json.dumps(entries, indent=1))
        return 0
    if not found:
        if inventory.silent:
            screen.note("the nodes that answer have no backups")
        elif (days := trio.run(_parameter, address, "snapshot-retention-limit")) not in ("", "0"):
            screen.note(f"no automatic backups yet: the next snapshot-window takes one, and {days} are kept")
        else:
            screen.note(
                "no automatic backups: to enable them, run grapevine config set snapshot-retention-limit DAYS"
            )
        return 0
    rows = []
    for name, kept in found.items():
        lost = ", ".join(shard.place for shard in kept.missing)
        manifest = kept.manifest
        when = _moment(manifest.time_ms)
        state = f"missing: the part on {lost}" if lost else "whole"
        rows.append((name, when, str(len(manifest.shards)), str(manifest.keys), _size(manifest.bytes), state))
    screen.rows(COLUMNS, rows)
    return 0


async def _parameter(address: Address, name: str) -> str:
    try:
        reply = await call_ok(address, "CONFIG", "GET", name)
    except Failed:  # the user may lack the permission
        return ""
    value = reply[1] if isinstance(reply, list) and len(reply) > 1 else b""
    return value.decode() if isinstance(value, bytes) else ""


def stored_listing(url: S3Url, screen: Screen, key_file: str, *, as_json: bool) -> int:
    """Shows the backups at a prefix and directly below it. This needs no cluster."""
    try:
        store, keys = ObjectStore(), keys_in(key_file)
        found = [
            each for place in (url, *store.below(url)[1]) if (each := inspect_backup(store, place, keys))
        ]
    except Failed as error:
        screen.failed(str(error))
        return 1
    found.sort(key=lambda each: each.time_ms)
    entries = [
        {
            "name": str(each.url),
            "time_ms": each.time_ms,
            "keys": each.manifest and each.manifest.keys,
            "bytes": each.size_bytes,
            "shards": each.manifest and len(each.manifest.shards),
            "state": each.problem or "whole",
        }
        for each in found
    ]
    if as_json:
        print(json.dumps(entries, indent=1))
    elif found:
        screen.rows(COLUMNS, [_row(each) for each in found])
    else:
        screen.note(f"there are no backups below {url}")
    return 0


def _row(backup: ListedBackup) -> tuple[str, ...]:
    manifest = backup.manifest
    counts = (str(len(manifest.shards)), str(manifest.keys)) if manifest else ("?", "?")
    state = backup.problem or "whole"
    return (
        backup.url.name or str(backup.url),
        _moment(backup.time_ms),
        *counts,
        _size(backup.size_bytes),
        state,
    )


def _moment(time_ms: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time_ms / 1000))


def _size(count_bytes: int) -> str:
    return f"{count_bytes / 1e6:.1f} MB"


def copy(
    address: Address,
    name: str,
    directory: Location,
    screen: Screen,
    key_file: str | None,
    *,
    dry_run: bool = False,
) -> int:
    """Copies all parts of a backup into a new directory or prefix. Returns 0 when the copy is complete.

    Args:
        key_file: as for deploy.commands.backup.backup.
    """
    try:
        if dry_run:
            check_place(directory)
            screen.note(f"would copy {_size(trio.run(_whole, address, name).manifest.bytes)} to {directory}")
            return 0
        if key_file is None:
            key_file = find_key_file(address)
        manifest = trio.run(_copy, address, name, directory, screen, key_file)
    except Failed as error:
        screen.failed(str(error))
        return 1
    except OSError as error:
        screen.failed(f"cannot write {error.filename or directory}: {error.strerror}")
        return 1
    screen.note(describe_backup(manifest, directory, key_file))
    return 0


async def _copy(address: Address, name: str, directory: Location, screen: Screen, key_file: str) -> Manifest:
    async with open_target(directory, key_file) as target:
        await trio.to_thread.run_sync(target.begin)
        manifest = await _fetch(address, name, target, screen)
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


async def _fetch(address: Address, name: str, target: BackupTarget, screen: Screen) -> Manifest:
    kept = await _whole(address, name)
    manifest = kept.manifest
    receiver = Receiver(screen.progress, manifest.bytes)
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
