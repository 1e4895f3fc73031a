"""The target's side of slot migration. Incoming slots stay hidden until the voters assign them to this shard.
Exported slots are hidden in the same way until their keys are dropped.

    ARRIVING   the snapshot and the changes since are being received
    ARRIVED    every key is here; the source waits for our files (saved_first.py), or asks the voters
    SERVED     the slot is ours, and clients are served

Each stage has its own databases (node/engine/data/hidden_databases.py).

A slot moves to the next stage in one step, however many keys it has. Replication, the AOF and snapshots carry
all three stages, so a promoted replica or a restarted node finds each slot in the same stage. Only the source
knows whether a migration is still running. If the connection to it is lost:

    ARRIVING   is deleted: the slots cannot become ours, because we never confirmed that we have them
    ARRIVED    is kept until the voters tell us who owns the slots

An exported slot is moved to ARRIVING with all its keys, where the first rule deletes it. All other keys in
SERVED stay there, whichever shard owns their slot, because they may be the only copy (misplaced_keys.py).
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from typing import TYPE_CHECKING, Final

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import ShardView, shard_register
from node.engine.data.hidden_databases import ARRIVED, ARRIVING, SERVED
from node.engine.requests.reply import OK, CommandError, Failure, Reply, Status
from node.engine.requests.slot_import import arriving_session
from node.memory.compression import loaded_bytes
from node.namespaces.statistics import unprotected_bytes
from node.replication.source import SyncStage
from node.shard_state import receive_with_slots
from node.slot_databases import databases_of, filled_slots, shift_slots, used_databases
from node.slots.import_pace import ImportPace
from node.slots.move_rules import MIXED_DATABASES, NOT_NOW, check_import, may_import
from node.slots.slot_export import Ranges, slots_in, write_ranges
from node.slots.slot_host import SlotHost
from node.slots.slot_register import confirmed_owners

if TYPE_CHECKING:
    from node.engine.requests.session import Session

log = logging.getLogger("grapevine.cluster")

REPLICAS_MS: Final = 900  # the time for our replicas to catch up, while the source holds its clients
FLUSH_MS: Final = 250  # the part of it in which we wait for a flush that `appendfsync` does not require
PACE_MS: Final = 10_000  # the longest wait for them after one piece; a frozen one leaves the set before that
QUIET_MS: Final = 2_000  # with `save` rules, a snapshot starts when no slots have arrived for this long
KEYS_PER_SLICE: Final = 200  # how many keys are deleted before other tasks get a turn
RECHECK_INTERVAL_MS: Final = 1_000
SILENT_MS: Final = 2_000  # an import ends after this much silence, if its source's shard has a new epoch
SOURCE_LEFT: Final = "the connection to the source ended"


@dataclass(slots=True)
class SlotImport:
    """One incoming slot migration, with the fields of SlotExport. `applier` executes the received
    commands."""

    name: str
    ranges: Ranges
    source_shard: str
    source_id: str
    target_id: str
    session: Session
    applier: Session
    slots: frozenset[int]
    begun_ms: int
    changed_ms: int
    heard_ms: int
    epoch: int  # our shard's epoch at the start; after a failover, received data may be lost
    source_epoch: int
    pace: ImportPace
    state: str = "receiving-snapshot"
    message: str = ""
    operation: str = field(default="IMPORT", init=False)
    remaining_bytes: int = field(default=0, init=False)
    saves: bool = field(default=False, init=False)  # its source has sent SAVE

    @property
    def active(self) -> bool:
        return self.state not in ("success", "failed", "cancelled")


class SlotImports:
    """The incoming slot migrations of one node. `on_begin` is called with each new one."""

    def __init__(self, node: SlotHost, on_begin: Callable[[SlotImport], None]) -> None:
        self._node = node
        self._on_begin = on_begin
        self._live: dict[str, SlotImport] = {}
        self._tidying = self._founding = False
        self._recheck_ms = 0

    # -- commands from the source (CLUSTER SYNCSLOTS)

    def establish(self, session: Session, name: str, source_shard: str, ranges: Ranges) -> Reply:
        """Starts an import, and replies with our shard's id.

        Raises:
            CommandError: the import is refused; TRYAGAIN if it should be possible in a moment.
        """
        node = self._node
        if node.election.state == "alone" and not self._founding:
            self._founding = node.background_jobs.start_own(self._found)
        topology, ours = node.topology, node.election.shard.id
        check_import(node, slots_in(ranges), source_shard, incoming=self.incoming(), occupied=self.occupied())
        source = topology.shards.get(source_shard, ShardView(source_shard))
        now_ms = node.engine.now_ms
        node.engine.effects.activate()
        made = SlotImport(
            name, ranges, source_shard, source.primary, node.id, session,
            arriving_session(node.engine, ARRIVING), frozenset(slots_in(ranges)), now_ms, now_ms, now_ms,
            node.election.shard.epoch, source.epoch, ImportPace(node.engine.effects.offset),
        )  # fmt: skip
        self._live[name] = made
        self._on_begin(made)
        log.info("importing slots %s from shard %s", write_ranges(ranges), source_shard)
        return Status(ours.encode())

    async def _found(self) -> None:
        """Founds a shard, because this node has none yet."""
        try:
            await self._node.found_shard()
        except (ChangeRefused, NoMajority) as error:
            log.warning("cannot create a shard for incoming slots: %s", error)
        finally:
            self._founding = False

    def _of(self, session: Session, name: str) -> SlotImport:
        found = self._live.get(name)
        if found is None or found.session is not session:
            raise CommandError("ERR no such slot import on this connection")
        if not may_import(self._node, found.epoch):
            self._end(found, "this node does not lead its shard any more")
            raise CommandError(NOT_NOW)
        if self._node.replication.feeder.databases.mixed:
            self._end(found, MIXED_DATABASES)
            raise CommandError(f"ERR {MIXED_DATABASES}")
        if why := self._node.why_not_keeping:
            self._end(found, why)
            raise CommandError(f"ERR this node cannot keep more slots: {why}")
        found.heard_ms = self._node.engine.now_ms
        return found

    def take_state(self, session: Session, name: str, kind: bytes, texts: list[bytes]) -> Reply:
        """Adopts the source's state besides keys.

        Raises:
            CommandError: the state cannot be adopted, which ends the import.
        """
        found, node = self._of(session, name), self._node
        new = not node.topology.ranges_of(node.election.shard.id)
        try:
            receive_with_slots(node.engine, kind, texts, new=new)
        except CommandError as error:
            self._end(found, error.text.decode("utf-8", "replace"))
            raise
        return OK

    def take(self, session: Session, name: str, data: bytes) -> Reply:
        """Applies more of the slots' data. A long command may come in several parts.

        The reply waits while our replicas are too far behind; for empty `data`, until they have everything.
        """
        found = self._of(session, name)
        engine = self._node.engine
        limit_bytes = engine.evictor.limit_bytes
        used_bytes = loaded_bytes(engine.keyspace)
        if engine.keyspace.compressor is not None:  # it may be a little behind
            used_bytes -= limit_bytes // 64
        if 0 < engine.evictor.load_limit_bytes < used_bytes and not self._can_evict(used_bytes):
            self._end(found, "memory is full")
            raise CommandError(
                f"OOM this node has {limit_bytes} bytes for its keys (maxmemory), and they are full"
            )
        before_bytes = engine.keyspace.memory()["used_bytes"]
        found.applier.feed(data)
        engine.evictor.accept_growth(engine.keyspace.memory()["used_bytes"] - before_bytes)
        self._node.files.save_soon(QUIET_MS)
        if found.applier.applied_failure:
            text = found.applier.applied_failure
            self._end(found, text)
            raise CommandError(f"ERR the slots cannot be taken: {text}")
        return self._pace(found, drains=not data)

    def _pace(self, found: SlotImport, *, drains: bool) -> Reply:
        node, feeder = self._node, self._node.replication.feeder

        def poll(offset: int) -> tuple[bool, Reply]:
            shard = node.election.shard
            offsets = [
                min(each.ack_offset, each.synced_offset) if shard.synced else each.ack_offset
                for each in feeder.source.attached()
                if each.stage is SyncStage.ONLINE and each.member_id in shard.in_sync
            ]
            confirmed = min(offsets, default=offset)
            has_room = found.pace.has_room(offset, confirmed, node.service.now_ms())
            return confirmed >= offset if drains else has_room, OK

        feeder.ask_offsets()
        return feeder.wait(found.session, PACE_MS, poll)

    def _can_evict(self, used_bytes: int) -> bool:
        """Whether the policy allows evicting any key. Hidden keys count: they can go once they are served."""
        evictor, keyspace = self._node.engine.evictor, self._node.engine.keyspace
        tier_has_room = evictor.load_limit_bytes > evictor.limit_bytes  # values move there without a TTL
        evictable_bytes = None if tier_has_room else unprotected_bytes(self._node.engine)
        if evictable_bytes is not None and used_bytes - evictable_bytes > evictor.limit_bytes:
            return False  # any hidden key may belong to a namespace with EVICT no
        needs_ttl = evictor.policy_name.startswith("volatile-") and not tier_has_room
        return evictor.evicts and (
            not needs_ttl or any(map(keyspace.expiring, range(keyspace.database_count)))
        )

    def save(self, session: Session, name: str) -> Reply:
        """Moves the slots to ARRIVED, where a restart keeps them. Replies with the offset that has them.

        Their further changes are applied there.

        Raises:
            CommandError: TRYAGAIN while another snapshot is being written, or is about to be.
        """
        found, engine = self._of(session, name), self._node.engine
        # A slot that changes its stage must give all its keys to a running snapshot at once.
        if self._node.files.is_saving or any(each.saves and each.active for each in self._live.values()):
            raise CommandError("TRYAGAIN this node is saving other data")
        self._shift(ARRIVING, ARRIVED, sorted(found.slots))
        found.applier.database += (ARRIVED - ARRIVING) * engine.keyspace.shown_count
        found.saves = True
        engine.saving_slots.update(found.slots)
        return engine.effects.offset

    def saved(self, offset: int, *, anyway: bool) -> Reply:
        """Replies OK when our files have the stream up to `offset`, and TRYAGAIN until then. In any role."""
        if not self._node.files.secure(offset, anyway=anyway):
            raise CommandError("TRYAGAIN the files of this node do not have that offset yet")
        return OK

    def prepare(self, session: Session, name: str) -> Reply:
        """Ends the transfer. Replies when our AOF and our replicas have the data too. The source may then
        ask the voters, and delete its copy."""
        found, node = self._of(session, name), self._node
        self._shift(ARRIVING, ARRIVED, sorted(found.slots))
        node.engine.saving_slots.difference_update(found.slots)
        found.state, found.changed_ms = "occurring-failover", node.engine.now_ms
        feeder = node.replication.feeder
        copies = [member for member in node.election.shard.in_sync if member != node.id]
        on_disk, flush_until_ms = node.election.shard.synced, node.service.now_ms() + FLUSH_MS

        def poll(offset: int) -> tuple[bool, Reply]:
            flushed = node.files.flush(offset)
            if node.replication.ending or not node.files.holds(offset):
                return False, Failure(b"TRYAGAIN the disk of this node does not have all of it in time")
            if not all(feeder.is_drained(offset, member, on_disk=on_disk) for member in copies):
                return False, Failure(b"TRYAGAIN the replicas of this node do not have all of it in time")
            return flushed or node.service.now_ms() >= flush_until_ms, OK

        return feeder.wait(session, REPLICAS_MS, poll, for_disk=True)

    def owned(self, name: str) -> Reply:
        """Replies OK if we serve the slots, and TRYAGAIN until then."""
        found = self._live.get(name)
        if found is not None and found.state != "success":
            raise CommandError("TRYAGAIN the slots are not known to be ours yet")
        return OK

    def on_close(self, session: Session) -> None:
        """Ends the imports of a closed connection. `tend` later deletes or adopts their data."""
        for found in [each for each in self._live.values() if each.session is session]:
            if found.state == "success":
                del self._live[found.name]
            elif found.state == "occurring-failover":
                self._release(found)
                if not self._node.background_jobs.start_own(partial(self._learn_outcome, found)):
                    self._fail(found, SOURCE_LEFT)
            else:
                self._end(found, SOURCE_LEFT)

    async def _learn_outcome(self, found: SlotImport) -> None:
        """Sets the last state of an import whose source has left, maybe before we heard of its success."""
        node = self._node
        try:
            owners = await confirmed_owners(node.service)
        except (ChangeRefused, NoMajority) as error:
            self._fail(found, f"{SOURCE_LEFT}, and the slots' owner is not known: {error}")
            return
        if owners[min(found.slots)] == node.election.shard.id:
            found.state, found.changed_ms = "success", node.engine.now_ms
        else:
            self._fail(found, SOURCE_LEFT)

    def cancel(self, name: str) -> bool:
        """Cancels an import, unless the source may be asking the voters already. Returns whether it did."""
        found = self._live.get(name)
        if found is None or found.state != "receiving-snapshot":
            return False
        self._end(found, "it was cancelled", "cancelled")
        return True

    def _end(self, found: SlotImport, why: str, state: str = "failed") -> None:
        self._fail(found, why, state)
        self._release(found)

    def _fail(self, found: SlotImport, why: str, state: str = "failed") -> None:
        if found.active:
            found.state, found.message = state, why
            found.changed_ms = self._node.engine.now_ms
            log.warning("import of slots %s failed: %s", write_ranges(found.ranges), why)

    def _release(self, found: SlotImport) -> None:
        """Leaves the import's data to `tend`."""
        self._live.pop(found.name, None)
        self._node.engine.saving_slots.difference_update(found.slots)
        self._recheck_ms = 0
        self._node.wake()

    # -- changes of the slot map

    def adopt(self) -> None:
        """Moves the ARRIVED slots that we now own to SERVED. A primary calls it before it serves them."""
        node = self._node
        topology, ours = node.topology, node.election.shard.id
        for found in self._live.values():
            if found.state == "occurring-failover" and topology.slot_owner(min(found.slots)) == ours:
                found.state, found.changed_ms = "success", node.engine.now_ms
        if slots := [slot for slot in self._prepared() if topology.slot_owner(slot) == ours]:
            self._shift(ARRIVED, SERVED, slots)
            node.files.save_soon(QUIET_MS)

    def _prepared(self) -> list[int]:
        """The ARRIVED slots that no source changes any more."""
        engine = self._node.engine
        return [slot for slot in filled_slots(engine.keyspace, ARRIVED) if slot not in engine.saving_slots]

    def flush(self, database: int) -> None:
        """Deletes the ARRIVED keys of a flushed database (-1: of all). They may be ours already.

        If the migration fails after all, the source still has them.
        """
        keyspace = self._node.engine.keyspace
        if database < 0 or keyspace.shown_count == 1:
            self._shift(ARRIVED, ARRIVING, self._prepared())
            return
        number = databases_of(keyspace, ARRIVED)[database]
        for slot in self._prepared():
            count = keyspace.slot_size(number, slot)
            self._drop_some(number, keyspace.keys_in_slot(number, slot, count, ended=True))

    # -- exported slots

    def dismiss(self, slots: Iterable[int]) -> None:
        """Hides our copy of these slots and schedules its deletion. Their new owner must have all keys."""
        keyspace = self._node.engine.keyspace
        filled = sorted(set(slots).intersection(filled_slots(keyspace)))
        if not filled:
            return
        # Normally, first delete any keys that an earlier export left in ARRIVING. If a replica has another
        # number of databases, it would misread the hidden ones, so delete the served keys directly instead.
        stage = SERVED if self._node.replication.feeder.databases.mixed else ARRIVING
        for number in used_databases(keyspace, stage):
            for slot in filled:
                count = keyspace.slot_size(number, slot)
                self._drop_some(number, keyspace.keys_in_slot(number, slot, count, ended=True))
        self._shift(SERVED, ARRIVING, filled)
        self._recheck_ms = 0
        self._node.wake()

    def incoming(self) -> set[int]:
        """The slots of all open imports."""
        return {slot for each in self._live.values() for slot in each.slots}

    def occupied(self) -> set[int]:
        """The slots of which this node holds keys, served or hidden."""
        keyspace = self._node.engine.keyspace
        return {slot for stage in (SERVED, ARRIVING, ARRIVED) for slot in filled_slots(keyspace, stage)}

    def drops(self, slot: int) -> bool:
        """Whether the slot has keys in ARRIVING, which are either being received or awaiting deletion."""
        keyspace = self._node.engine.keyspace
        return any(keyspace.slot_size(number, slot) for number in databases_of(keyspace, ARRIVING))

    def _shift(self, source: int, target: int, slots: list[int]) -> None:
        engine = self._node.engine
        moved = shift_slots(engine, source, target, slots)
        if moved:
            words = [b"CLUSTER", b"SYNCSLOTS", b"SHIFT", b"%d" % source, b"%d" % target]
            engine.effects.append(0, [*words, *(b"%d" % slot for slot in moved)])

    # -- abandoned imports

    def tend(self, now_ms: int) -> None:
        """Cleans up hidden slots that no source is sending. A serving primary calls it periodically."""
        # A lost machine closes no connection. The epoch alone proves nothing: we may have learned it late.
        for found in list(self._live.values()):
            source = self._node.topology.shards.get(found.source_shard)
            silent = self._node.engine.now_ms - found.heard_ms >= SILENT_MS
            if silent and source is not None and source.epoch > found.source_epoch:
                self._end(found, "the source is silent, and its shard has failed over")
        keyspace = self._node.engine.keyspace
        if self._tidying or now_ms < self._recheck_ms:
            return
        if not (used_databases(keyspace, ARRIVING) or used_databases(keyspace, ARRIVED)):
            return
        self._recheck_ms = now_ms + RECHECK_INTERVAL_MS
        self._tidying = self._node.background_jobs.start_own(self._tidy)

    async def _tidy(self) -> None:
        try:
            keyspace = self._node.engine.keyspace
            await self._drop(ARRIVING, self._orphans(ARRIVING))
            if slots := self._orphans(ARRIVED):
                await self._drop(ARRIVED, await self._given_up(slots))
            if not used_databases(keyspace, ARRIVED):
                self._recheck_ms = 0
        except (ChangeRefused, NoMajority) as error:
            log.info("the owner of imported slots is not known yet: %s", error)
        finally:
            self._tidying = False

    def _orphans(self, stage: int) -> list[int]:
        coming = self.incoming()
        return [slot for slot in filled_slots(self._node.engine.keyspace, stage) if slot not in coming]

    async def _given_up(self, slots: list[int]) -> list[int]:
        """The slots that we do not own and that no source can still give us.

        The order of the two reads matters. A source sets `giving` in its shard's register before it proposes
        the slot map, and clears it only when it knows the outcome. So we read `giving` first and the slot map
        second.
        """
        node = self._node
        giving: set[int] = set()
        for shard_id in {node.topology.slot_owner(slot) for slot in slots} - {"", node.election.shard.id}:
            data = await node.service.propose(shard_register(shard_id), lambda data: data)
            giving.update(ShardView.from_data(shard_id, data).given_slots())
        owners = await confirmed_owners(node.service)
        return [slot for slot in slots if slot not in giving and owners[slot] != node.election.shard.id]

    async def _drop(self, stage: int, slots: list[int]) -> None:
        node, keyspace = self._node, self._node.engine.keyspace
        for slot, number in product(slots, used_databases(keyspace, stage)):
            while node.election.leads and node.has_lease and keyspace.slot_size(number, slot):
                if any(slot in each.slots for each in self._live.values()):
                    break  # the slot became empty while we paused, and these keys belong to a new import
                self._drop_some(number, keyspace.keys_in_slot(number, slot, KEYS_PER_SLICE, ended=True))
                await node.background_jobs.pause(0)

    def _drop_some(self, number: int, names: list[bytes]) -> None:
        engine = self._node.engine
        for name in names:
            engine.keyspace.delete(number, name, ended=True)
            # Invalidate the key for clients that cached it while the slot was ours.
            engine.touch_key(number % engine.keyspace.shown_count, name)
            engine.effects.append(number, [b"DEL", name])


def parse_ranges(words: list[str]) -> Ranges:
    """The inverse of `write_ranges`.

    Raises:
        ValueError: a word is not a range.
    """
    pairs = [word.partition("-") for word in words]
    return tuple((int(first), int(last)) for first, _, last in pairs)
