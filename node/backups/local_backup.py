"""Creates a backup that stays on the nodes: each shard writes its part to its own disk."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.topology import Address
from node.backups.backup_store import PART
from node.backups.manifest import Manifest, ShardFile
from node.backups.primaries import (
    Primary,
    all_ask,
    all_learn,
    close_all,
    manifest_of,
    open_all,
    take_moment,
)

HOLD_MS: Final = 500
# Time for a shard to write its part; a closed connection ends the wait earlier.
WRITE_MS: Final = 4 * 3_600_000


async def make_kept(addresses: Sequence[Address], name: str) -> Manifest:
    """Creates the backup. Returns when all parts are on disk.

    Args:
        addresses: all primaries that own slots.

    Raises:
        Failed: the backup failed, and nothing of it is kept. NotYet means that a retry may succeed.
    """
    primaries = await open_all(addresses)
    try:
        for primary in primaries:  # the clean-up after a failure would delete that backup
            listed = await primary.ask("BACKUP", "LIST")
            if isinstance(listed, list) and name.encode() in listed[::2]:
                raise Failed(f"{primary.address} has a backup {name} already")
        await take_moment(primaries, HOLD_MS)
        try:
            await all_learn(primaries, "BACKUP", "KEEP", name, timeout_ms=WRITE_MS)
            manifest = manifest_of(primaries, [_part(primary) for primary in primaries])
            await all_ask(primaries, "BACKUP", "SEAL", name, manifest.to_text())
        except Failed:
            close_all(primaries)
            await send_to_all(addresses, "BACKUP", "DROP", name)
            raise
    finally:
        close_all(primaries)
    # The second SEAL deletes the previous backup.
    await send_to_all(addresses, "BACKUP", "SEAL", name, manifest.to_text())
    return manifest


async def send_to_all(addresses: Sequence[Address], *words: str) -> None:
    """Sends a clean-up command. If a node misses it, the next backup cleans up instead."""

    async def send_to(address: Address) -> None:
        with suppress(NoAnswer):
            await call(address, *words)

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(send_to, address)


def _part(primary: Primary) -> ShardFile:
    return primary.part(
        PART,
        place=str(primary.address),
        size_bytes=primary.number("file-bytes"),
        sha256=str(primary.facts["sha256"]),
    )
