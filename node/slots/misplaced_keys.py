"""Handles local keys whose slot belongs to another shard. They may be the only copy.

Such keys remain if a tool started to move them here and stopped, or if their slot was assigned to another
shard while they were here. A primary that finds some marks their slot as IMPORTING, as Redis does at startup.
`redis-cli --cluster check` then reports the slot, and `--cluster fix` moves the keys to their owner.

Keys are deleted in only two cases:

- Their whole slot was migrated (slot_migrations.py).
- They were loaded from a file that was saved while we owned their slot, and the slot has another owner now.
  The voters must confirm that owner first, because our topology may be older than the file.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from gossip.register import ChangeRefused, NoMajority
from node.slots.databases import filled_slots, used_databases
from node.slots.shape_planner import some
from node.slots.slot_register import confirmed_owners

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole

log = logging.getLogger("grapevine.cluster")

RETRY_INTERVAL_MS: Final = 200


class MisplacedKeys:
    """Finds, marks or drops one node's misplaced keys. No I/O."""

    def __init__(self, node: ShardRole) -> None:
        self._node = node
        self._seen: tuple[object, ...] = ()
        self._saved: frozenset[int] | None = None
        self._outdated: frozenset[int] = frozenset()  # slots whose keys come from an old file

    def slots(self) -> frozenset[int]:
        """The slots of other shards for which this node may hold the only copy of some keys."""
        node = self._node
        keyspace, topology, ours = node.engine.keyspace, node.topology, node.election.shard.id
        if not used_databases(keyspace):
            return frozenset()
        gone = node.migrations.leaving() | self._outdated
        return frozenset(
            slot
            for slot in filled_slots(keyspace)
            if topology.slot_owner(slot) not in ("", ours) and slot not in gone
        )

    def remember(self, saved: frozenset[int] | None) -> None:
        """Records the value of `slots` stored in the file that we loaded; None if the file has none."""
        self._saved = saved

    def forget(self) -> None:
        """Called when a full sync replaces our data."""
        self._saved, self._outdated = None, frozenset()

    def check(self) -> None:
        """Looks for misplaced keys. A loaded primary calls it when the slot map or epoch may have changed."""
        node = self._node
        seen = (node.topology.ranges(), node.election.shard.id, node.election.shard.epoch)
        if seen == self._seen:
            return
        self._seen = seen
        found, (saved, self._saved) = self.slots(), (self._saved, None)
        if saved is not None and found - saved:
            self._outdated = found - saved
            node.background_jobs.start_own(partial(self._drop, self._outdated), urgent=True)
        self._mark(sorted(found - self._outdated - node.routes.importing.keys()))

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

    async def _drop(self, slots: frozenset[int]) -> None:
        node = self._node
        while node.election.leads and self._outdated is slots:
            try:
                owners = await confirmed_owners(node.service)
            except (NoMajority, ChangeRefused) as error:
                log.info("the owner of %d slots is not known yet: %s", len(slots), error)
                await node.background_jobs.pause(RETRY_INTERVAL_MS)
                continue
            if node.election.leads and self._outdated is slots:
                ours = node.election.shard.id
                node.migrations.imports.dismiss(
                    [slot for slot in sorted(slots) if owners[slot] not in ("", ours)]
                )
                self._outdated = frozenset()
