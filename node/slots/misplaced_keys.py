"""Handles local keys whose slot belongs to another shard. They may be the only copy.

Such keys remain if a tool started to move them here and stopped, or if their slot was assigned to another
shard while they were here. A primary that finds some marks their slot as IMPORTING, as Redis does at startup.
`redis-cli --cluster check` then reports the slot, and `--cluster fix` moves the keys to their owner.

An old snapshot or a lagging replica also has keys of slots that have left since, and those must not return.
No file can tell the two cases apart, because it was written before the slot left. So the shard's register
records the slots that have left *with* their keys (`ShardView.emptied`), until they come back. Only keys of
those slots are deleted, and only after the voters have confirmed that another shard owns them.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Final

from client.text import some
from foundation.slots import SLOT_COUNT
from gossip.register import ChangeRefused, NoMajority
from gossip.topology import shard_register
from node.slot_databases import filled_slots, slot_size
from node.slots.slot_host import SlotHost
from node.slots.slot_migrations import SlotMigrations
from node.slots.slot_register import await_owners, emptying

log = logging.getLogger("grapevine.cluster")

GATHER_MS: Final = 100  # between two votes, so that one covers many slots of a tool's move

type Ranges = tuple[tuple[int, int], ...]


class MisplacedKeys:
    """Finds, marks or drops one node's misplaced keys. No I/O."""

    def __init__(self, node: SlotHost, migrations: SlotMigrations) -> None:
        self._node, self._migrations = node, migrations
        self._seen: tuple[object, ...] = ()
        self._term = ("", 0)
        self._owned: Ranges = ()
        self._unrecorded: dict[int, bool] = {}  # slots that have left empty (True), or have come back
        self._must_confirm = self._is_settling = False

    def slots(self) -> frozenset[int]:
        """The slots of other shards for which this node may hold the only copy of some keys."""
        return self._foreign() - self.superseded()

    def superseded(self) -> frozenset[int]:
        """The slots whose keys here are old copies of what their new owner has. They are deleted soon."""
        node = self._node
        emptied = {slot for slot in node.election.shard.emptied_slots() if self._unrecorded.get(slot, True)}
        gone = self._migrations.leaving() | (emptied - node.routes.importing.keys())
        return self._foreign() & gone if gone else frozenset()

    def _foreign(self) -> frozenset[int]:
        topology, ours = self._node.topology, self._node.election.shard.id
        filled = filled_slots(self._node.engine.keyspace)
        return frozenset(slot for slot in filled if topology.slot_owner(slot) not in ("", ours))

    def note_import(self, slot: int) -> None:
        """Keys of this slot may arrive one by one from now on."""
        if slot in self._node.election.shard.emptied_slots() or slot in self._unrecorded:
            self._unrecorded[slot] = False
            self._settle_soon()

    def note_import_ended(self, slot: int) -> None:
        """The slot stays with its owner. If no key of it is left here, a tool has brought them there."""
        node = self._node
        is_foreign = node.topology.slot_owner(slot) not in ("", node.election.shard.id)
        if is_foreign and not slot_size(node.engine.keyspace, slot):
            self._unrecorded[slot] = True
            self._settle_soon()

    def check(self) -> None:
        """Looks for misplaced keys. A loaded primary calls it when the slot map or epoch may have changed."""
        node, shard = self._node, self._node.election.shard
        seen = (node.topology.ranges(), shard.id, shard.epoch)
        if seen == self._seen:
            return
        self._seen = seen
        before, self._owned = self._owned, node.topology.ranges_of(shard.id)
        if self._term != (shard.id, shard.epoch):
            self._term, self._unrecorded = (shard.id, shard.epoch), {}
            emptied = shard.emptied_slots()
            self._unrecorded |= dict.fromkeys(emptied & node.routes.importing.keys(), False)
            self._must_confirm = any(node.topology.slot_owner(slot) == shard.id for slot in emptied)
        elif before != self._owned:
            self._note_change(before)
        self._must_confirm |= bool(self.superseded() - self._migrations.leaving())
        self._settle_soon()
        self._mark(sorted(self.slots() - node.routes.importing.keys()))

    def _note_change(self, before: Ranges) -> None:
        node = self._node
        recorded = node.election.shard.emptied_slots() | self._unrecorded.keys()
        self._unrecorded |= {slot: False for slot in _slots_beyond(self._owned, before) if slot in recorded}
        # The end of a migration records its own slots.
        left = set(_slots_beyond(before, self._owned)) - self._migrations.leaving()
        left.difference_update(filled_slots(node.engine.keyspace))
        self._unrecorded |= {slot: True for slot in left if node.topology.slot_owner(slot)}

    def _mark(self, slots: list[int]) -> None:
        topology, routes = self._node.topology, self._node.routes
        for slot in slots:
            owner = topology.primary_of(topology.slot_owner(slot))
            if owner is None:
                self._seen = ()  # check again when the owner's primary is known
            else:
                routes.importing[slot] = owner.id
                routes.mark(slot, topology)
        if slots:
            log.warning(
                "there are keys of slots %s here, which other shards own: redis-cli --cluster fix brings them"
                " there",
                some([str(slot) for slot in slots]),
            )

    def _settle_soon(self) -> None:
        if (self._unrecorded or self._must_confirm) and not self._is_settling:
            self._is_settling = self._node.background_jobs.start_own(self._settle, urgent=True)

    async def _settle(self) -> None:
        node = self._node
        while node.election.leads and (self._unrecorded or self._must_confirm):
            if self._must_confirm:
                await self._drop_superseded()
            if news := dict(self._unrecorded):
                shard = node.election.shard
                try:
                    await node.service.propose(shard_register(shard.id), emptying(node.id, shard, news))
                except (NoMajority, ChangeRefused) as error:
                    log.info("cannot record yet that %d slots have moved: %s", len(news), error)
                    news = {}
                await node.background_jobs.pause(GATHER_MS)
                self._unrecorded = dict(self._unrecorded.items() - news.items())
        self._is_settling = False

    async def _drop_superseded(self) -> None:
        node, term = self._node, self._term
        self._must_confirm = False
        owners = await await_owners(node, lambda: node.election.leads and self._term == term)
        if owners is None:
            return
        emptied = node.election.shard.emptied_slots()
        self._unrecorded |= {slot: False for slot in emptied if owners[slot] == term[0]}
        gone = [slot for slot in self.superseded() & emptied if owners[slot] not in ("", term[0])]
        if gone:
            names = some([str(slot) for slot in sorted(gone)])
            log.info("dropping old keys of slots %s, which have moved to other shards since", names)
            self._migrations.imports.dismiss(gone)


def _slots_beyond(ranges: Ranges, others: Ranges) -> Iterator[int]:
    """The slots that only `ranges` have. A set of all slots would take 2 MB, which the process keeps."""
    is_other = bytearray(SLOT_COUNT)
    for first, last in others:
        is_other[first : last + 1] = b"\1" * (last + 1 - first)
    return (slot for first, last in ranges for slot in range(first, last + 1) if not is_other[slot])
