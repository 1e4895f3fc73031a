"""Finds the backups that a cluster keeps on its nodes' disks, and the node that has each part now.

A part belongs to its shard. It stays on the node that wrote it, in any role, until that node is to leave the
cluster and another adopts it.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from client.call import connect
from client.connection import NoAnswer
from client.resp import ErrorReply, Reply
from client.topology import Address
from node.backups.backup_store import PART, adopted_file
from node.backups.manifest import BadManifest, Manifest, ShardFile, parse_manifest


class KeptPart(NamedTuple):
    address: Address
    file: str

    def open_words(self, name: str) -> tuple[str, ...]:
        """The command that opens it."""
        return ("BACKUP", "OPEN", name, self.file)


@dataclass(slots=True)
class KeptBackup:
    """Attributes:
    places: by the part's index in the manifest.
    holders: the nodes that have a backup of this name.
    """

    manifest: Manifest
    places: dict[int, KeptPart] = field(default_factory=dict)
    holders: list[Address] = field(default_factory=list)

    @property
    def missing(self) -> list[ShardFile]:
        """The parts that no answering node has."""
        return [shard for index, shard in enumerate(self.manifest.shards) if index not in self.places]


@dataclass(slots=True)
class Inventory:
    """Attributes:
    backups: by name, in order.
    silent, refusing: the reason for each node that has not told its backups.
    """

    backups: dict[str, KeptBackup] = field(default_factory=dict)
    silent: list[str] = field(default_factory=list)
    refusing: list[str] = field(default_factory=list)


async def take_inventory(nodes: Mapping[Address, str]) -> Inventory:
    """Asks these nodes, given with their member ids, for their backups."""
    found = Inventory()
    answers: dict[Address, tuple[dict[bytes, Reply], dict[bytes, Reply]]] = {}

    async def ask(address: Address) -> None:
        try:
            async with connect(address) as node:
                listed = await node.request("BACKUP", "LIST")
                parts = await node.request("BACKUP", "PARTS")
        except NoAnswer as error:
            found.silent.append(str(error))
            return

        if isinstance(listed, ErrorReply):
            found.refusing.append(f"{address} answers BACKUP LIST with: {listed.text}")
        elif isinstance(parts, ErrorReply):
            found.refusing.append(f"{address} answers BACKUP PARTS with: {parts.text}")
        else:
            answers[address] = _by_name(listed), _by_name(parts)

    async with trio.open_nursery() as nursery:
        for address in nodes:
            nursery.start_soon(ask, address)
    for address, (manifests, files) in sorted(answers.items()):
        for name, text in manifests.items():
            with suppress(BadManifest):  # of a newer version
                manifest = parse_manifest(text if isinstance(text, bytes) else b"")
                kept = found.backups.setdefault(name.decode(), KeptBackup(manifest))
                kept.holders.append(address)
                if manifest == kept.manifest:
                    _locate(kept, address, nodes[address], files.get(name))
    found.backups = dict(sorted(found.backups.items()))
    return found


def _by_name(reply: Reply) -> dict[bytes, Reply]:
    pairs = zip(reply[::2], reply[1::2], strict=False) if isinstance(reply, list) else ()
    return {name: value for name, value in pairs if isinstance(name, bytes)}


def _locate(kept: KeptBackup, address: Address, member_id: str, files: Reply) -> None:
    """Notes which of the backup's parts are among this node's `files`."""
    if not isinstance(files, list):  # the backup was deleted between the two questions
        return

    shards = kept.manifest.shards
    for index in range(len(shards)):
        if adopted_file(index).encode() in files:
            kept.places[index] = KeptPart(address, adopted_file(index))
    if PART.encode() in files:
        by_id = [index for index, shard in enumerate(shards) if member_id and shard.member == member_id]
        by_place = [index for index, shard in enumerate(shards) if shard.place == str(address)]
        for index in (by_id or by_place or [0] * (len(shards) == 1))[:1]:
            kept.places[index] = KeptPart(address, PART)
