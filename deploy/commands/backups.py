"""`grapevine backups`: lists the automatic backups stored on the nodes, or downloads one."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from client.call import call_ok, connect
from client.connection import NotConnected
from client.discovery import discover, explain_no_answer
from client.errors import Failed
from client.node_view import NodeView
from client.topology import Address
from deploy.backups.backup_directory import describe_backup, finish, partial
from deploy.backups.backup_files import files_with
from deploy.backups.nodes_key import find_key_file
from deploy.backups.receiver import Receiver
from node.backups.manifest import BadManifest, Manifest, ShardFile, parse_manifest
from node.backups.primaries import Primary, first_failure

if TYPE_CHECKING:
    from deploy.screen import Screen
    from node.persistence.disk import Files


@dataclass(slots=True)
class StoredBackup:
    """A backup that nodes keep, and where each of its parts can be had now, by number."""

    manifest: Manifest
    places: dict[int, Address] = field(default_factory=dict)

    @property
    def missing(self) -> list[ShardFile]:
        """Parts whose node is not there."""
        return [shard for number, shard in enumerate(self.manifest.shards) if number not in self.places]


async def find_kept(address: Address) -> dict[str, StoredBackup]:
    """The backups that the nodes report, by name.

    Raises:
        Failed: nobody answers at `address`.
    """
    view, seen = await discover(address)
    if isinstance(view, str):
        raise Failed(explain_no_answer(address, view))
    found: dict[str, StoredBackup] = {}

    async def ask(at: Address, member_id: str) -> None:
        try:
            reply = await call_ok(at, "BACKUP", "LIST")
        except Failed:
            return  # its parts are listed as missing
        if isinstance(reply, list):
            for name, text in zip(reply[::2], reply[1::2], strict=False):
                if isinstance(name, bytes) and isinstance(text, bytes):
                    _note(found, name.decode(), text, at, member_id)

    async with trio.open_nursery() as nursery:
        for at, each in seen.items():
            if isinstance(each, NodeView) and each.role != "router":
                nursery.start_soon(ask, at, each.id)
    return dict(sorted(found.items()))


def _note(found: dict[str, StoredBackup], name: str, text: bytes, at: Address, member_id: str) -> None:
    try:
        kept = found.setdefault(name, StoredBackup(parse_manifest(text)))
    except BadManifest:
        return
    for number, shard in enumerate(kept.manifest.shards):
        if shard.member == member_id or shard.place == str(at):
            kept.places[number] = at


def listing(address: Address, screen: Screen, *, as_json: bool) -> int:
    """Shows them. Returns 1 when nobody answers at `address`."""
    try:
        found = trio.run(find_kept, address)
    except Failed as error:
        screen.failed(str(error))
        return 1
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
        screen.note(
            "no automatic backups: to enable them, run CONFIG SET snapshot-retention-limit DAYS on every node"
        )
        return 0
    rows = []
    for name, kept in found.items():
        lost = ", ".join(shard.place for shard in kept.missing)
        manifest = kept.manifest
        when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(manifest.time_ms / 1000))
        state = f"missing: the part on {lost}" if lost else "whole"
        rows.append((name, when, str(len(manifest.shards)), str(manifest.keys), _size(manifest.bytes), state))
    screen.rows(("backup", "moment", "shards", "keys", "size", "state"), rows)
    return 0


def _size(count_bytes: int) -> str:
    return f"{count_bytes / 1e6:.1f} MB"


def copy(address: Address, name: str, directory: Path, screen: Screen, key_file: str | None) -> int:
    """Brings all parts of one into a new directory. Returns 0 when it is whole there.

    Args:
        key_file: see deploy.backup.backup.
    """
    try:
        if key_file is None:
            key_file = find_key_file(address)
        files = files_with(key_file)
        with partial(directory) as beside:
            manifest = trio.run(_fetch, address, name, beside, screen, files)
            finish(beside, directory, manifest, files)
    except Failed as error:
        screen.failed(str(error))
        return 1
    except OSError as error:
        screen.failed(f"cannot write {error.filename or directory}: {error.strerror}")
        return 1
    screen.note(describe_backup(manifest, directory, key_file))
    return 0


async def _fetch(address: Address, name: str, directory: Path, screen: Screen, files: Files) -> Manifest:
    found = await find_kept(address)
    kept = found.get(name)
    if kept is None:
        raise Failed(f"there is no backup {name}: grapevine backups lists them")
    if kept.missing:
        lost = ", ".join(f"{shard.place} (slots {shard.slots})" for shard in kept.missing)
        raise Failed(f"backup {name} is incomplete: restart the node that stores the missing part: {lost}")
    manifest = kept.manifest
    receiver = Receiver(screen, manifest.bytes, files)
    shards = list(manifest.shards)

    async def fetch(number: int, shard: ShardFile) -> None:
        at = kept.places[number]
        path = directory / f"shard-{number + 1}.rdb"
        try:
            async with connect(at) as connection:
                primary = Primary(at, connection)
                await primary.ask("BACKUP", "OPEN", name)
                size_bytes, digest = await receiver.receive(primary, path)
        except NotConnected as error:
            raise Failed(str(error)) from None
        if digest != shard.sha256:
            raise Failed(f"the part that {at} keeps was changed since it was written: its checksum differs")
        shards[number] = replace(shard, file=path.name, place="", bytes=size_bytes)

    with first_failure():
        async with trio.open_nursery() as nursery:
            for number, shard in enumerate(manifest.shards):
                nursery.start_soon(fetch, number, shard)
    return replace(manifest, shards=tuple(shards))
