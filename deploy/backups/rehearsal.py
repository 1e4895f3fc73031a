"""Loads a backup in the tool's process, a portion at a time, to find what would stop its restore. Blocks."""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.units import size
from deploy.backups.decoding import check_key_count, decode
from node.backups.manifest import slot_set
from node.backups.saved_layout import translation_into
from node.databases import DATABASES_MAX
from node.engine.data.database_layout import DatabaseLayout
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from node.memory.guests import is_guest

if TYPE_CHECKING:
    from deploy.backups.backup_files import BackupSource
    from deploy.local.report import Reporter
    from node.backups.primaries import Primary
    from node.backups.restore_order import RestoreOrder

PORTION_BYTES: Final = 64 << 20
GUEST_PORTION_BYTES: Final = 2 << 20  # in the nodes' container. Small portions are slower, and less exact
STEP_BYTES: Final = 64 << 10  # of a file, whose compressed values may grow eightyfold
FREED_PER_STEP: Final = 1 << 20


def rehearse(
    source: BackupSource, order: RestoreOrder, primaries: Sequence[Primary], reporter: Reporter
) -> tuple[int, list[str]]:
    """Returns the number of keys that the restore would bring, and warnings about the room for them.

    Args:
        primaries: with the facts of BACKUP RESTORE CHECK.
    Raises:
        Failed: a file is damaged, a database is missing, or a shard has too little memory.
        OSError: a file cannot be read.
    """
    scale = _Scale(min(each.number("databases") for each in primaries))
    translate = partial(translation_into, _layout_of(primaries[0]), adopts=order.databases is None)
    total_bytes = max(1, sum(part.size_bytes for part in source.parts))
    portion_bytes = GUEST_PORTION_BYTES if is_guest() else PORTION_BYTES
    keys = done_bytes = 0
    for part in source.parts:
        decoder = Decoder(
            scale.keyspace,
            keep_expired=False,
            skip_types=order.skip_types,
            translate=translate,
            databases=order.databases,
        )
        for piece_bytes in decode(part, decoder, STEP_BYTES):
            done_bytes += piece_bytes
            reporter.progress(f"verifying {source.place}", done_bytes / total_bytes)
            if scale.keyspace.memory()["used_bytes"] > portion_bytes:
                scale.weigh()
        check_key_count(part, decoder.key_count + decoder.expired_count + decoder.unwanted_count)
        keys += decoder.key_count
    scale.weigh()

    needs = [(each, sum(scale.slot_bytes[slot] for slot in slot_set(each.ranges))) for each in primaries]
    doubts = [_check_room(primary, needed_bytes) for primary, needed_bytes in needs]
    warnings = [each for each in doubts if each][:1]

    exposed = [str(each.address) for each, needed_bytes in needs if _may_lose_keys(each, needed_bytes, order)]
    if exposed:
        warnings.append(
            f"{', '.join(exposed)} may have to delete the old keys before the new ones are whole. If the"
            " restore fails then, they are lost. To keep a copy, first run grapevine backup"
        )
    return keys, warnings


def loaded_bytes(source: BackupSource) -> int:
    """The memory that the keys of a backup take in a node. Raises as `decode`."""
    keyspace = Keyspace(databases=DATABASES_MAX, hash_key=os.urandom(16), clock_ms=int(time.time() * 1000))
    total_bytes = 0
    for part in source.parts:
        for _ in decode(part, Decoder(keyspace, keep_expired=False), STEP_BYTES):
            total_bytes += keyspace.memory()["used_bytes"]
            _empty(keyspace)
            total_bytes -= keyspace.memory()["used_bytes"]  # a value that is not complete yet
    return total_bytes


def _empty(keyspace: Keyspace) -> None:
    keyspace.clear(-1)
    while keyspace.free_some(FREED_PER_STEP):
        pass


def _layout_of(primary: Primary) -> DatabaseLayout | None:
    if not primary.number("cluster"):
        return None
    count, spread = primary.number("database-count"), str(primary.facts["spread"])
    return DatabaseLayout.parse(count, spread, isolated=bool(primary.number("spread-is-set")))


def _check_room(primary: Primary, needed_bytes: int) -> str:
    """Raises Failed if the keys cannot fit. Returns a warning if only loading them can tell."""
    if 0 <= (room_bytes := primary.number("room-bytes-max")) < needed_bytes:
        raise Failed(
            f"the data does not fit: {primary.address} would get {size(needed_bytes)}, and can hold"
            f" {size(room_bytes)}. Raise maxmemory, or add shards for a spread database"
        )
    if 0 <= (room_bytes := primary.number("room-bytes")) < needed_bytes:
        return (
            f"{primary.address} would get {size(needed_bytes)}, and has memory for {size(room_bytes)}. If"
            " tiering or compression cannot take the rest, it evicts restored keys, or fails after it has"
            " deleted the replaced ones"
        )
    return ""


def _may_lose_keys(primary: Primary, needed_bytes: int, order: RestoreOrder) -> bool:
    """Whether a failed restore may leave it without the keys that it was to replace."""
    return order.replaces and 0 <= primary.number("spare-bytes") <= needed_bytes


class _Scale:
    """Adds up the memory of each slot over the portions that pass through `keyspace`."""

    def __init__(self, databases: int) -> None:
        self.keyspace = Keyspace(
            cluster=True,
            databases=databases,
            hidden=2 * databases,
            hash_key=os.urandom(16),
            clock_ms=int(time.time() * 1000),
        )
        self.slot_bytes = Counter[int]()

    def weigh(self) -> None:
        """Counts the present portion, and frees it."""
        keyspace = self.keyspace
        for number in filter(keyspace.size, range(keyspace.shown_count)):
            for slot in keyspace.filled_slots(number):
                self.slot_bytes[slot] += keyspace.slot_bytes(number, slot)
        _empty(keyspace)
