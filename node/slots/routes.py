"""Installs slot owners and migration marks in the engine.

    decided topology, our shard --> owners' addresses, ranges, own slots --> Engine
    CLUSTER SETSLOT -------------> migrating (ASK), importing (ASKING) ----> Engine
    SETSLOT NODE, votes under way > leaving (TRYAGAIN) ---------------------> Engine

The engine's slot table is rewritten only when one of these inputs has changed. That matters because the
topology changes with every suspected member, while slots rarely change.

slot_migrations.py and setslot.py decide what happens to keys whose slot belongs to another shard.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from typing import Final

from foundation.slots import SLOT_COUNT
from gossip.topology import ShardView, Topology
from node.engine.requests.engine import Engine
from node.network.endpoints import redirection
from node.replication.feeder import Feeder
from node.replication.source import SyncStage
from node.slots.replicated_slots import ReplicatedSlots
from node.slots.shard_ids import shard_id_of

_ADDRESS: Final = attrgetter("host", "hostname", "port", "tls_port")  # all that a redirection can name


class Routes:
    """The only writer of the engine's slot table. No I/O.

    Attributes:
        migrating: our slots marked with CLUSTER SETSLOT MIGRATING, each with its target member.
        importing: the slots marked as IMPORTING, each with its source member.
        leaving: our slots whose transfer is being voted on, and may already be decided. They are empty and
            must stay empty, because a write would be lost with the slot.
        unsettled: our slots that a former primary may have given away. They are not served until the owner is
            confirmed.
        own_ranges: the slots of our shard, as installed in the engine.
        replicated: the slots of our shard according to the replication stream.
        transfers_begun, transfers_running: the calls of MIGRATE so far, and those that have not ended.
        preferred: how redirections name members (node/network/endpoints.py).
    """

    def __init__(self, engine: Engine) -> None:
        self.migrating: dict[int, str] = {}
        self.importing: dict[int, str] = {}
        self.leaving: set[int] = set()
        self.unsettled: set[int] = set()
        self.own_ranges: tuple[tuple[int, int], ...] = ()
        self.transfers_begun = 0
        self.transfers_running = 0
        self.preferred = "ip"
        self.replicated = ReplicatedSlots()
        self._engine = engine
        self._installed: object = None
        self._marked: set[int] = set()  # the slots that have a migration mark in the engine
        self._index_of: dict[str, int] = {}  # each shard's index in the engine's list of owners

    def moving(self) -> Iterator[str]:
        """The migrating and importing slots, in the format of CLUSTER NODES."""
        for slot in sorted(self.migrating):
            yield f"[{slot}->-{self.migrating[slot]}]"
        for slot in sorted(self.importing):
            yield f"[{slot}-<-{self.importing[slot]}]"

    def apply(
        self, topology: Topology, mine: ShardView, *, leads: bool, follows: bool = False, stands: bool = False
    ) -> bool:
        """Installs the slot owners and our role in the engine. Returns whether they have changed.

        Args:
            mine: our shard. Right after an election it is newer than the one in `topology`.
            leads: we are its primary.
            follows: we are a replica, which remembers migration marks but does not install them.
            stands: we are a candidate. Another one may have won, and gained slots that we lack.
        """
        shards = dict(topology.shards)
        if mine.id and (mine.id not in shards or mine.epoch >= shards[mine.id].epoch):
            shards[mine.id] = mine  # we may know of a decision before the topology shows it

        members = topology.members
        primaries = {
            each: members[shard.primary] for each, shard in shards.items() if shard.primary in members
        }
        addresses = {each: _ADDRESS(primary) for each, primary in primaries.items()}
        ranges = topology.ranges()
        moves = (
            tuple(sorted(self.migrating.items())),
            tuple(sorted(self.importing)),
            tuple(sorted(self.leaving | self.unsettled)),
        )
        held = self.replicated.held if follows or stands else None
        own_id = mine.id if mine.id in primaries else ""
        wanted = (ranges, addresses, self.preferred, own_id, leads, follows, moves, held)
        if wanted == self._installed:
            return False
        self._installed = wanted

        index_of = {shard_id: index for index, shard_id in enumerate(sorted(primaries))}
        endpoints = [redirection(primaries[each], self.preferred) for each in index_of]
        secure_endpoints = [redirection(primaries[each], self.preferred, secure=True) for each in index_of]
        own = index_of.get(mine.id, -1)
        self._index_of = index_of
        self.own_ranges = topology.ranges_of(mine.id) if own >= 0 else ()

        engine = self._engine
        engine.set_self_owner(-1, False)
        for slot in self._marked:
            engine.set_migrating(slot, -1)
            engine.set_importing(slot, False)
        engine.set_slot_range(0, SLOT_COUNT - 1, -1)
        lacking = [] if held is None else list(self.replicated.lacking(self.own_ranges))
        if lacking:  # our primary once more, as an owner that the engine does not take for our shard
            endpoints = [*endpoints, endpoints[own]]
            secure_endpoints = [*secure_endpoints, secure_endpoints[own]]
        engine.set_owners(endpoints, secure_endpoints)
        for first, last, shard_id in ranges:
            engine.set_slot_range(first, last, index_of.get(shard_id, -1))
        for first, last in lacking:
            engine.set_slot_range(first, last, len(endpoints) - 1)

        if leads:  # other copies hear of it in the stream, and their topology may lag behind that
            self._end_moves(topology, mine.id)
        else:
            self.leaving.clear()
        self._marked = set()
        if not follows:
            for slot in (*self.migrating, *self.importing, *self.leaving, *self.unsettled):
                self.mark(slot, topology)
        engine.set_self_owner(own, leads)
        return True

    def tell_replicas(self, feeder: Feeder) -> None:
        """On a primary: names our slots in the stream, if they have changed or a replica is new."""
        readers = frozenset(
            each.session_id
            for each in feeder.source.attached()
            if each.member_id and each.stage is not SyncStage.WAITING
        )
        if words := self.replicated.tell(self.own_ranges, readers):
            feeder.append(words)

    def _end_moves(self, topology: Topology, mine: str) -> None:
        """Removes the marks of slots whose move has ended."""
        for slot in [slot for slot in self.migrating if topology.slot_owner(slot) != mine]:
            del self.migrating[slot]
        for slot in [slot for slot in self.importing if topology.slot_owner(slot) == mine]:
            del self.importing[slot]
        self.leaving.intersection_update([slot for slot in self.leaving if topology.slot_owner(slot) == mine])
        self.unsettled = {slot for slot in self.unsettled if topology.slot_owner(slot) == mine}

    def mark(self, slot: int, topology: Topology) -> None:
        """Installs the migration mark of a single slot. This is cheap, since tools mark thousands."""
        target = -1
        if slot in self.migrating:
            target = self._index_of.get(shard_id_of(topology, self.migrating[slot]), -1)
        self._engine.set_migrating(slot, target)
        self._engine.set_importing(slot, slot in self.importing)
        if slot in self.leaving or slot in self.unsettled:
            self._engine.set_leaving(slot)
        elif target < 0 and slot not in self.importing:
            self._marked.discard(slot)  # `apply` resets marked slots, which would end a migration's hold
            return
        self._marked.add(slot)
