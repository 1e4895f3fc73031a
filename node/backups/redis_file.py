"""Merges the snapshots of any number of shards into one file in Redis's form.

The file has the names and databases that clients use. It has no users or settings, and no position from
which a replica could resume.
The shards take turns, because a primary buffers the keys that change until its snapshot has been read.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import Final

import trio

from client.errors import Failed, NotYet
from client.text import many
from node.backups.manifest import slot_set
from node.backups.primaries import Primary
from node.backups.receiver import read_piece
from node.backups.saved_layout import NAMES_FIELD, OWN_NAMES, Aux, saved_whole, translation_into
from node.backups.strays import divided_slots
from node.databases import DATABASES_MAX, SNAPSHOT_FIELD
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import VERSION_FIELDS, VERSION_VALKEY, SnapshotError
from node.engine.data.rdb_entries import EntryCopier, encode_text
from node.engine.data.translation import Translation
from node.engine.memory.crc64 import crc64
from node.namespaces.manager import NAMESPACES_FIELD
from node.snapshots.saved_indexes import CATALOG_FIELD

STEP_BYTES: Final = 256 << 10
HEAD_STEP_BYTES: Final = 4 << 10
# Redis skips the last three. They let a restore of the file bring back the indexes and namespaces.
KEPT_FIELDS: Final = (
    b"redis-ver",
    b"redis-bits",
    b"ctime",
    b"grapevine-ver",
    CATALOG_FIELD,
    NAMESPACES_FIELD,
)
AUX, FUNCTION, END = b"\xfa", b"\xf5", b"\xff"

type Write = Callable[[bytes], Awaitable[object]]


class ShardReader:
    """Reads the entries of one shard's snapshot.

    Args:
        name: the node or the file, for errors.
        read: returns the next piece of the snapshot; empty at its end.
        slots: the slots whose keys are wanted; None for all.
    """

    def __init__(
        self, name: str, read: Callable[[], Awaitable[bytes]], slots: Collection[int] | None
    ) -> None:
        self._name = name
        self._read = read
        self._unread = memoryview(b"")
        self.copier = EntryCopier(
            scratch_keyspace(), keep_expired=True, slots=slots, translate=self._translate
        )

    def _translate(self, aux: Aux) -> Translation | None:
        if SNAPSHOT_FIELD in aux:
            self.copier.only_prefixed = frozenset(saved_whole(aux))
        return translation_into(None, aux)

    async def read_head(self) -> None:
        """Reads up to the first key."""
        while not (self.copier.has_head or self.copier.done):
            await self._step(HEAD_STEP_BYTES)

    async def take_turn(self, write: Write) -> None:
        """Copies one piece of the snapshot, or more if an entry is longer than that."""
        while True:
            while not self.copier.done:
                await self._step(STEP_BYTES)
                if not self._unread:
                    break
            await write(self.copier.take())
            if not self.copier.is_inside_entry:
                return

    async def _step(self, step_bytes: int) -> None:
        await trio.lowlevel.checkpoint()
        piece = self._unread or memoryview(await self._read())
        if not piece:
            raise Failed(f"the snapshot of {self._name} ends in the middle of its data")

        self._unread = piece[step_bytes:]
        try:
            self.copier.feed(piece[:step_bytes])
        except SnapshotError as error:
            raise Failed(f"the snapshot of {self._name}: {error}") from None


def scratch_keyspace() -> Keyspace:
    """A keyspace for a decoder that stores nothing. It admits the hidden databases of a node's file."""
    return Keyspace(cluster=True, databases=DATABASES_MAX, hidden=2 * DATABASES_MAX)


def check_undivided(primaries: Sequence[Primary]) -> None:
    """Raises NotYet if two of their snapshots may have the same key. Redis would refuse the file."""
    if divided := divided_slots([each.facts for each in primaries]):
        raise NotYet(
            f"slot {min(divided)} is moving key by key: finish the move, or run redis-cli --cluster fix"
        )


def readers_of(primaries: Sequence[Primary]) -> list[ShardReader]:
    """The readers of the snapshots that these primaries have begun. Raises as `check_undivided`."""
    check_undivided(primaries)
    return [
        ShardReader(str(each.address), partial(read_piece, each), slot_set(each.ranges)) for each in primaries
    ]


async def merge(shards: Sequence[ShardReader], write: Write, *, with_keys: bool = True) -> None:
    """Passes the file to `write`, piece by piece. Without keys, it has only the functions.

    Raises:
        NotYet: a primary has failed.
        Failed: a snapshot was aborted or is damaged.
    """
    checksum = 0

    async def add(piece: bytes) -> None:
        nonlocal checksum
        checksum = crc64(piece, checksum)
        if piece:
            await write(piece)

    for shard in shards:
        await shard.read_head()
    await add(_head([each.copier for each in shards]))

    unfinished = shards if with_keys else ()
    while unfinished:
        for shard in unfinished:
            await shard.take_turn(add)
        unfinished = [each for each in unfinished if not each.copier.done]

    await write(END + crc64(END, checksum).to_bytes(8, "little"))


def describe_left_out(shards: Sequence[ShardReader]) -> str:
    """A warning about the keys that `merge` has left out; '' if there are none."""
    count = sum(each.copier.unwanted_count for each in shards)
    return (
        f"the file lacks {many(count, 'key')} that the nodes store, but no client of the proxy can read"
        * bool(count)
    )


def _head(copiers: Sequence[EntryCopier]) -> bytes:
    """Everything before the first key. All shards have the same functions, indexes and namespaces."""
    first = copiers[0]
    fields: dict[bytes, bytes] = {name: first.aux[name] for name in KEPT_FIELDS if name in first.aux}
    fields[NAMES_FIELD] = OWN_NAMES
    return b"".join(
        (
            _magic({each.version for each in copiers}),
            *(AUX + encode_text(name) + encode_text(value) for name, value in fields.items()),
            *(FUNCTION + encode_text(code) for code in first.functions),
        )
    )


def _magic(versions: set[int]) -> bytes:
    if max(versions) < VERSION_VALKEY:
        return b"REDIS%04d" % max(versions)
    if any(VERSION_FIELDS <= each < VERSION_VALKEY for each in versions):
        raise Failed("some shards write Redis's format and some Valkey's: set rdb-dialect to redis")
    return b"VALKEY%03d" % max(versions)
