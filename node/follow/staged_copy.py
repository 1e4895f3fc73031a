"""Loads a source's snapshot beside our data, then turns it into commands that replace our slots. No I/O.

Our data stays untouched until the whole snapshot has arrived, so a source that dies meanwhile costs nothing.
Commands carry the new data to our replicas and our log like any other write.
"""

from __future__ import annotations

import contextlib
import weakref
from collections.abc import Callable, Collection, Iterator
from itertools import chain
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node import shard_state
from node.engine.commands.slot_writer import SlotWriter
from node.engine.compression.compressor import set_compression
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotError, UnsupportedData
from node.engine.requests.followed_stream import CannotFollow
from node.engine.structures.whole_databases import home_of
from node.follow.names import UNCHANGED, Names
from node.follow.slot_set import ALL_SLOTS, SlotSet, members, union
from node.memory.compression import loaded_bytes
from node.namespaces.manager import NAMESPACES_COMMAND, NAMESPACES_FIELD
from node.replication.actions import Load
from node.snapshots.saved_indexes import CATALOG_COMMAND, CATALOG_FIELD, catalog_fields

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

BATCH_BYTES: Final = 256 << 10
BATCH_SLOTS: Final = 512
ATOMIC_BYTES_MAX: Final = 16 << 20  # a larger slot is replaced in pieces, or clients and leases would wait
KEYS_PER_STEP: Final = 1_000
SWEPT_PER_STEP: Final = 20_000
MULTI, EXEC = encode_command(b"MULTI"), encode_command(b"EXEC")


class MustStop(CannotFollow):
    """Another full sync would only load the source and fail again, so the link waits for FOLLOW START."""


class StagedCopy:
    """The chosen slots of one snapshot.

    Args:
        hidden_from: see Report. hash_key: 16 secret bytes. skip_types: see Decoder.
        names: how the keys are stored here.

    Attributes:
        rest: the bytes that followed the snapshot.
    """

    def __init__(
        self,
        engine: Engine,
        load: Load,
        slots: SlotSet,
        hidden_from: int,
        hash_key: bytes,
        *,
        skip_types: Collection[str] = (),
        names: Names = UNCHANGED,
    ) -> None:
        self._names = names
        self._engine, self._load, self._hidden_from = engine, load, hidden_from
        shown = engine.keyspace.shown_count
        self._staged = Keyspace(
            cluster=True, databases=shown, hidden=2 * shown, hash_key=hash_key, clock_ms=engine.now_ms
        )
        self._staged.replica_mode = self._staged.applying = True
        if engine.keyspace.tier is not None:
            engine.keyspace.tier.attach(self._staged)
        if engine.keyspace.compressor is not None:
            set_compression(self._staged, engine.keyspace.compressor.is_on, engine.evictor.limit_bytes, False)
        if self._staged.compressor is not None:  # or an abandoned copy would wait for the garbage collector
            weakref.finalize(self, self._staged.compressor.detach)
        self.decoder = Decoder(
            self._staged,
            keep_expired=True,
            slots=None if names.into_cluster else members(slots),
            slots_here=members(slots) if names.into_cluster else None,
            translate=lambda _aux: names.translation,
            skip_types=skip_types,
        )
        self._databases: list[int] = []  # with old or new keys
        self.rest = b""

    @property
    def used_bytes(self) -> int:
        return loaded_bytes(self._staged)

    def feed(self, data: bytes) -> bool:
        """Returns True when the snapshot is complete. Raises CannotFollow if it cannot be loaded."""
        decoder, load = self.decoder, self._load
        try:
            self.rest += decoder.feed(data)
        except UnsupportedData as error:
            raise MustStop(f"its snapshot cannot be loaded: {error}. Then start following again") from None
        except SnapshotError as error:
            raise CannotFollow(f"its snapshot cannot be loaded: {error}") from None
        if self._names.must_stay and decoder.renamed:
            raise CannotFollow(self._engine.database_layout.cannot_take(min(decoder.renamed)))
        if not decoder.done or len(self.rest) < len(load.mark):
            return False
        if not self.rest.startswith(load.mark) or 0 <= load.length_bytes != decoder.offset:
            raise CannotFollow("its snapshot does not end as announced")
        self.rest = self.rest[len(load.mark) :]
        staged, ours = self._staged, self._engine.keyspace
        for number in range(min(self._hidden_from, ours.shown_count), staged.database_count):
            if number >= ours.shown_count or number not in decoder.renamed:
                staged.clear(number)  # slots that were migrating at the source
        self._databases = [each for each in range(ours.shown_count) if staged.size(each) or ours.size(each)]
        return True

    def shard_state(self, *, sole_source: bool) -> bytes:
        """Commands for the state besides keys."""
        source = shard_state.SourceCopy(self._staged, self.decoder, sole_source)
        return b"".join(encode_command(*words) for words in shard_state.follow(self._engine, source))

    def search_indexes(self) -> bytes:
        """The command that copies a Grapevine's search indexes. With another source, ours stay."""
        catalog = self.decoder.aux.get(CATALOG_FIELD, b"")
        if catalog or (b"grapevine-ver" in self.decoder.aux and catalog_fields(self._engine)):
            return encode_command(*CATALOG_COMMAND, catalog)
        return b""

    def namespaces(self) -> bytes:
        """The command that copies the source's namespaces. If it has never set one, ours stay."""
        changes = self.decoder.aux.get(NAMESPACES_FIELD)
        return b"" if changes is None else encode_command(*NAMESPACES_COMMAND, changes)

    def commands(self, slots: Callable[[], SlotSet], on_torn: Callable[[SlotSet], None]) -> Iterator[bytes]:
        """Yields the replacement in short steps. Apply each at once, before asking for the next.

        Args:
            slots: returns the slots that are still ours.
            on_torn: called before a slot is replaced in several steps.
        """
        renames = self._names.into_group and bool(self.decoder.renamed)
        if renames:
            on_torn(slots() & union(1 << home_of(number) for number in self.decoder.renamed))
        if not self._engine.cluster:
            yield from self._delete_missing(slots())
        if renames:  # the new names are in any slots. A group loses all its slots at once, or none
            yield from self._replace(
                lambda: ALL_SLOTS if slots() else 0, lambda torn: on_torn(torn & slots())
            )
        else:
            yield from self._replace(slots, on_torn)

    def _replace(self, slots: Callable[[], SlotSet], on_torn: Callable[[SlotSet], None]) -> Iterator[bytes]:
        for batch, size_bytes in self._batches(slots()):
            if size_bytes <= ATOMIC_BYTES_MAX:
                yield from self._replace_at_once(batch, slots)
            else:
                yield from self._prepare_snapshot()
                on_torn(batch)
                for data in chain(self._old_keys(members(batch)), self._new_keys(members(batch))):
                    yield data if batch & slots() else b""
            self._free(members(batch))
            while self._staged.free_some(SWEPT_PER_STEP):
                yield b""

    def _batches(self, slots: SlotSet) -> Iterator[tuple[SlotSet, int]]:
        sides = [(self._staged, number) for number in self._databases]
        if self._engine.cluster:
            sides += [(self._engine.keyspace, number) for number in self._databases]
        filled = {slot for keyspace, number in sides for slot in keyspace.filled_slots(number)}
        batch: list[int] = []
        total_bytes = 0
        for slot in sorted(filled.intersection(members(slots))):
            size_bytes = _slot_bytes(sides, slot)
            if batch and (total_bytes + size_bytes > BATCH_BYTES or len(batch) == BATCH_SLOTS):
                yield union(1 << each for each in batch), total_bytes
                batch, total_bytes = [], 0
            batch.append(slot)
            total_bytes += size_bytes
        yield union(1 << each for each in batch), total_bytes

    def _prepare_snapshot(self) -> Iterator[bytes]:
        while not self._staged.snapshot_ready():
            self._staged.sweep_some(SWEPT_PER_STEP)
            yield b""

    def _replace_at_once(self, batch: SlotSet, slots: Callable[[], SlotSet]) -> Iterator[bytes]:
        chosen: SlotSet | None = None
        pieces: list[bytes] = []
        while chosen != batch & slots():  # a slot may leave while its values are read from disk
            yield from self._prepare_snapshot()
            chosen, pieces = batch & slots(), []
            for piece in self._new_keys(members(chosen)):
                pieces.append(piece)
                if not piece and self._staged.tier is not None:
                    yield b""
        yield b"".join((MULTI, *self._old_keys(members(batch & slots())), *pieces, EXEC))

    def _old_keys(self, slots: list[int]) -> Iterator[bytes]:
        # Without cluster mode our keys are not stored by slot. `_delete_missing` has removed the others.
        named_by = self._engine.keyspace if self._engine.cluster else self._staged
        for number in self._databases:
            for slot in slots:
                yield from _deletions(number, _names(named_by, number, slot))

    def _new_keys(self, slots: list[int]) -> Iterator[bytes]:
        yield encode_command(b"SELECT", b"0")
        with contextlib.closing(SlotWriter(self._staged, slots, limit_bytes=1 << 40)) as writer:
            while writer.step(BATCH_BYTES):
                yield writer.take()
            yield writer.take()

    def _free(self, slots: list[int]) -> None:
        """Drops these slots, so that their data is not held twice."""
        staged = self._staged
        for number in self._databases:
            for slot in slots:
                staged.shift_slot(number, staged.shown_count, slot)
            staged.clear(staged.shown_count)

    def _delete_missing(self, slots: SlotSet) -> Iterator[bytes]:
        ours, chosen = self._engine.keyspace, frozenset(members(slots))
        for number in self._databases:
            tables = ours.filled_slots(number)
            step = max(1, KEYS_PER_STEP * len(tables) // max(1, ours.size(number)))
            for at in range(0, len(tables), step):
                names = [name for table in tables[at : at + step] for name in _names(ours, number, table)]
                gone = [
                    name
                    for name in names
                    if self._names.slot_at_source(number, name) in chosen
                    and not self._staged.exists(number, name)
                ]
                yield b"".join(_deletions(number, gone))


def _slot_bytes(sides: list[tuple[Keyspace, int]], slot: int) -> int:
    """The slot's size in these databases. Above ATOMIC_BYTES_MAX it is only a lower bound.

    Counting the bytes on disk, or those that compression saves, visits every key and cannot halt. So the
    size in RAM limits that walk.
    """
    size_bytes = sum(keyspace.slot_bytes(database, slot) for keyspace, database in sides)
    for keyspace, database in sides:
        if keyspace.tier is not None and size_bytes <= ATOMIC_BYTES_MAX:
            size_bytes += keyspace.tier.cold_bytes(keyspace, database, slot)
        if keyspace.compressor is not None and size_bytes <= ATOMIC_BYTES_MAX:
            size_bytes += keyspace.compressor.saved_in_slot(database, slot)
    return size_bytes


def _names(keyspace: Keyspace, database: int, slot: int) -> list[bytes]:
    return keyspace.keys_in_slot(database, slot, keyspace.slot_size(database, slot), ended=True)


def _deletions(database: int, names: list[bytes]) -> Iterator[bytes]:
    for at in range(0, len(names), KEYS_PER_STEP):
        yield encode_command(b"SELECT", b"%d" % database) + encode_command(
            b"UNLINK", *names[at : at + KEYS_PER_STEP]
        )
