"""Bugs that can be planted in the parts of a node, to show that a checker notices each."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from gossip.shape import Wish
from gossip.topology import SLOTS_REGISTER, Topology
from node.cluster.election import ElectionState
from node.cluster.serving import Held, Serving
from node.cluster.shard_role import ShardRole
from node.engine.data.hidden_databases import SERVED
from node.engine.requests.reply import Reply
from node.engine.requests.session import Session
from node.engine.requests.slot_import import arriving_session
from node.follow.manager import FollowManager
from node.follow.positions import LastCheckpoint
from node.replication.actions import Position
from node.replication.data_set import DataSet
from node.replication.manager import ReplicationManager
from node.slots.reconciler import NodeTask, Reconciler
from node.slots.setslot import ManualMoves
from node.slots.shape_planner import due
from node.slots.slot_export import Ranges, SlotExport
from node.slots.slot_import import SlotImports
from node.slots.slot_register import release, transfers


class _OldCheckpoint(LastCheckpoint):
    """Planted: a checkpoint stays valid although writes have followed it."""

    def note(self, words: Sequence[bytes], changes: int) -> None:
        if len(words) > 6:
            super().note(words, changes)
        self.changes = changes


class _Hasty(Serving):
    """Planted: clients are not paused during a planned failover."""

    def _hold(self, held: Held) -> None:
        del held


class _Unheard(Serving):
    """Planted: a new primary serves clients before it has learned the invalidated tags."""

    @property
    def _must_learn(self) -> bool:
        return False


class _DropsEarly(SlotExport):
    """Planted: slots are dropped once their snapshot is sent, before their new owner is decided."""

    async def _hold(self, began_ms: int) -> None:
        keyspace = self._node.engine.keyspace
        for slot in self._slots:
            for name in keyspace.keys_in_slot(0, slot, 1_000):
                keyspace.delete(0, name)
                self._node.engine.effects.append(0, [b"DEL", name])
        await super()._hold(began_ms)


class _ShowsEarly(SlotImports):
    """Planted: imported slots are served at once, while the source still serves them."""

    def establish(self, session: Session, name: str, source_shard: str, ranges: Ranges) -> Reply:
        reply = super().establish(session, name, source_shard, ranges)
        engine, node = self._node.engine, self._node
        self._live[name].applier = arriving_session(engine, SERVED)
        ours = node.topology.ranges_of(node.election.shard.id)
        for first, last in ranges if ours else ():
            engine.set_slot_range(first, last, engine.slot_state(ours[0][0])[0])
        return reply


class _KeepsArrived(SlotImports):
    """Planted: a flush spares the keys of a slot that is being handed over."""

    def flush(self, database: int) -> None:
        del database


class _EndsEarly(Reconciler):
    """Planted: a shard releases its slots before another shard has them."""

    async def _give(self, line: NodeTask, planned_for: Wish) -> None:
        del planned_for
        await self._node.service.propose(SLOTS_REGISTER, release(line.slots, self._node.election.shard.id))


class _GivesBare(Reconciler):
    """Planted: slots move to their new shards without their keys."""

    async def _give(self, line: NodeTask, planned_for: Wish) -> None:
        del planned_for
        source, target = self._node.election.shard.id, self._node.topology.shard_led_by(line.whom)
        if target is not None:
            moves = dict.fromkeys(line.slots, (source, target.id))
            await self._node.service.propose(SLOTS_REGISTER, transfers(moves))


class _TakesCopies(Reconciler):
    """Planted: replicas leave a shrinking shard while it still has slots."""

    def _task_of(self, topology: Topology, wish: Wish) -> NodeTask | None:
        line, election = super()._task_of(topology, wish), self._node.election
        if line is None and election.state == ElectionState.FOLLOWING:
            targets = [
                each.target for each in due(topology, wish).moves if each.source == election.shard.primary
            ]
            return NodeTask("follow", targets[0]) if targets else None
        return line


class _Forgetful(ManualMoves):
    """Planted: replicas do not learn which slots are migrating."""

    def on_mark(self, kind: bytes, slot: int, member_id: str) -> None:
        del kind, slot, member_id


class _Unmarked(ManualMoves):
    """Planted: a restart forgets which slots are migrating."""

    def on_mark(self, kind: bytes, slot: int, member_id: str) -> None:
        if not self._node.copy.is_loading:
            super().on_mark(kind, slot, member_id)


class _Trusting(ReplicationManager):
    """Planted: a copy counts as complete as soon as its link is up."""

    def continues(self, position: Position, proof_offset: int) -> None:
        del proof_offset
        super().continues(position, 0)


class _Restless(DataSet):
    """Planted: a copy that waits for its role or its primary expires and evicts keys."""

    def _apply_modes(self) -> None:
        super()._apply_modes()
        self._engine.keyspace.replica_mode = self.copy.is_linked or self.copy.is_loading
        self._engine.keyspace.is_sealed = False


class _KeepsHistory(DataSet):
    """Planted: a copy that has evicted keys while it loaded resumes replication."""

    def leave_history(self) -> None:
        pass


class _ShowsNothing(DataSet):
    """Planted: a replica answers reads before it has any data."""

    def follow(self, *, hidden: bool) -> None:
        del hidden
        super().follow(hidden=False)


def plant(bugs: frozenset[str], role: ShardRole, follow: FollowManager) -> None:
    """Changes the class of each affected part, because other parts hold references to it already."""
    parts: Mapping[str, tuple[object, type]] = {
        "hold-nobody": (role.serving, _Hasty),
        "serve-unheard": (role.serving, _Unheard),
        "show-early": (role.migrations.imports, _ShowsEarly),
        "keep-arrived": (role.migrations.imports, _KeepsArrived),
        "forget-marks": (role.manual_moves, _Forgetful),
        "forget-stored-marks": (role.manual_moves, _Unmarked),
        "end-early": (role.reconciler, _EndsEarly),
        "give-bare": (role.reconciler, _GivesBare),
        "take-copies": (role.reconciler, _TakesCopies),
        "trust-link": (role.replication, _Trusting),
        "expire-waiting": (role.replication.data, _Restless),
        "keep-history": (role.replication.data, _KeepsHistory),
        "read-empty": (role.replication.data, _ShowsNothing),
    }
    for bug, (part, faulty) in parts.items():
        if bug in bugs:
            part.__class__ = faulty
    if "drop-early" in bugs:
        role.migrations.export_type = _DropsEarly
    if "old-checkpoint" in bugs:
        follow.last_checkpoint = _OldCheckpoint()
