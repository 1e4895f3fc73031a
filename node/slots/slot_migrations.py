"""Starts, lists and cancels this node's slot migrations, and settles those of a former primary."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import ShardView, shard_register
from node.engine.requests.reply import CommandError
from node.slots.move_rules import check_export
from node.slots.slot_export import Ranges, SlotExport, slots_in
from node.slots.slot_host import SlotHost
from node.slots.slot_import import SlotImport, SlotImports
from node.slots.slot_register import await_owners, gift

log = logging.getLogger("grapevine.cluster")

REPLICAS_MS: Final = 900
REPLICAS_POLL_MS: Final = 1
HISTORY_MAX: Final = 1_000  # finished migrations to keep, like Valkey's cluster-slot-migration-log-max-len
RETRY_INTERVAL_MS: Final = 100
OTHERS_MS: Final = 2_000


class SlotMigrations:
    """The slot migrations of one node. `export` creates an outgoing one.

    Attributes:
        history: the migrations that CLUSTER GETSLOTMIGRATIONS lists, oldest first.
        imports: the incoming migrations.
    """

    def __init__(self, node: SlotHost) -> None:
        self.export_type = SlotExport
        self.history: list[SlotExport | SlotImport] = []
        self.imports = SlotImports(node, self._record)
        self._node = node
        self._others_since_ms = 0  # since when we have waited for another shard's handover
        self._settling = ""  # the former primary's `giving` that we are settling

    # -- commands

    def begin(self, moves: list[tuple[str, Ranges, str]]) -> list[SlotExport]:
        """CLUSTER MIGRATESLOTS: starts all moves, or none.

        Args:
            moves: (name, ranges, id of the target's primary).
        Raises:
            CommandError: a move is not allowed, or the limit of background jobs is reached.
        """
        check_export(self._node, (slots_in(ranges) for _name, ranges, _target in moves), self.outgoing())
        if not self._node.background_jobs.has_room_for(len(moves)):
            raise CommandError(
                "ERR too many changes of the cluster are under way on this node;"
                " try again, or with fewer moves"
            )
        exports = [self.export_type(self._node, *move, self._is_free, self.conclude) for move in moves]
        for export in exports:
            self._node.background_jobs.start_own(export.run)
            self._record(export)
        return exports

    def flush_arrived(self, database: int) -> None:
        """See `SlotImports.flush`."""
        self.imports.flush(database)

    def _record(self, migration: SlotExport | SlotImport) -> None:
        self.history.append(migration)
        over = [each for each in self.history if not each.active]
        for each in over[: max(0, len(over) - HISTORY_MAX)]:
            self.history.remove(each)

    def outgoing(self) -> set[int]:
        """The slots of all active exports."""
        return {slot for each in self._exports() for slot in slots_in(each.ranges)}

    def gives(self, slot: int) -> bool:
        """Whether the slot is being exported, or may have been already."""
        begun = any(first <= slot <= last for each in self._exports() for first, last in each.ranges)
        return begun or slot in self.leaving()

    def cancel(self, name: str = "") -> int:
        """CLUSTER CANCELSLOTMIGRATIONS: cancels all exports, or the named one. Returns how many."""
        exports = [each for each in self._exports() if name in ("", each.name)]
        for export in exports:
            export.cancel()
        return len(exports)

    def _exports(self) -> list[SlotExport]:
        return [each for each in self.history if isinstance(each, SlotExport) and each.active]

    def _is_free(self) -> bool:
        """Whether a migration may be decided now. Our shard's register records only one at a time.

        We also wait up to OTHERS_MS for other shards' handovers. Concurrent proposals for the slot map
        conflict and must be retried, while clients are held.
        """
        ours = self._node.election.shard
        if ours.giving or any(isinstance(each, SlotExport) and each.has_turn for each in self.history):
            return False
        now_ms = self._node.service.now_ms()
        if not any(shard.giving for shard in self._node.topology.shards.values() if shard.id != ours.id):
            self._others_since_ms = 0
            return True
        self._others_since_ms = self._others_since_ms or now_ms
        return now_ms - self._others_since_ms >= OTHERS_MS

    # -- the end of a migration

    def leaving(self) -> set[int]:
        """The slots whose handover has begun and is not concluded."""
        ours = self._node.election.shard
        deciding = [each for each in self.history if isinstance(each, SlotExport) and each.has_turn]
        return {
            *ours.given_slots(),
            *(slot for each in deciding for slot in slots_in(each.ranges)),
        }

    async def conclude(self, shard: ShardView, gone: Sequence[int]) -> None:
        """Finishes a handover whose outcome is known.

        It deletes our copy of the slots that are `gone`, and only then clears `giving`. So a successor that
        takes over between the two steps asks the voters again, and deletes the same keys.

        Raises:
            CommandError: our replicas do not answer in time, and the durability is `quorum` or `fsync`.
            ChangeRefused, NoMajority: as `Membership.propose`.
        """
        node = self._node
        if gone and node.election.leads and node.election.shard.epoch == shard.epoch:
            self.imports.dismiss(gone)
            await until_replicas_know(node)
        await node.service.propose(shard_register(shard.id), gift(node.id, shard, "", gone))

    # -- unfinished migrations of a former primary

    def withheld(self) -> set[int]:
        """The slots that a former primary may have given away. They are not served until the voters confirm
        the owner.
        """
        shard = self._node.election.shard
        if not shard.giving or any(isinstance(each, SlotExport) and each.has_turn for each in self.history):
            return set()
        if self._settling != shard.giving and self._node.election.leads:
            self._settling = shard.giving
            self._node.background_jobs.start_own(partial(self._settle, shard), urgent=True)
        return set(shard.given_slots())

    async def _settle(self, shard: ShardView) -> None:
        """Reads the slot map with a new ballot, after which the former primary's proposal cannot succeed."""
        node = self._node

        def leads() -> bool:
            return node.election.leads and node.election.shard.epoch == shard.epoch

        while owners := await await_owners(node, leads):
            try:
                went = [slot for slot in shard.given_slots() if owners[slot] not in ("", shard.id)]
                await self.conclude(shard, went)
            except (CommandError, NoMajority) as error:
                log.info("the outcome of slot migration %s is not known yet: %s", shard.giving, error)
                await node.background_jobs.pause(RETRY_INTERVAL_MS)
            except ChangeRefused:
                break
            else:
                log.info("settled a slot migration of the previous primary: %s", shard.giving)
                break
        self._settling = ""
        node.observe()


async def until_replicas_know(node: SlotHost) -> None:
    """Waits until the in-sync replicas have the stream so far. Otherwise a promoted replica could serve a
    slot that has moved, and lose acknowledged writes.

    Raises:
        CommandError: they do not answer in time, and the shard's durability is `quorum` or `fsync`.
    """
    feeder = node.replication.feeder
    shard, offset = node.election.shard, node.engine.effects.offset
    copies = [member for member in shard.in_sync if member != node.id]
    if not copies:
        return
    feeder.ask_offsets()
    ends_ms = node.service.now_ms() + REPLICAS_MS
    while not all(feeder.is_drained(offset, member) for member in copies):
        if node.service.now_ms() > ends_ms:
            if shard.quorum:
                raise CommandError("TRYAGAIN not applied: the replicas of this node do not answer in time")
            return
        await node.background_jobs.pause(REPLICAS_POLL_MS)
