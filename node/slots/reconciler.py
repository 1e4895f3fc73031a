"""Carries out this node's steps towards the desired shards and replicas (gossip/shape.py).

Every member computes the same next step from the same topology (shape_planner.py), and carries out its own
task in it. For example, a node without a shard becomes a replica where one is missing, and a primary migrates
slots to their planned owner. So there is no coordinator that could fail: a shard's next primary continues its
task. Each task is safe by itself. If two members briefly see different topologies, they at worst do needless
work, which a later step corrects.

Without a wanted shape, the only task is to keep copies apart (replica_swap.py).
"""

from __future__ import annotations

import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from client.text import some
from foundation.slots import SLOT_COUNT, slot_ranges
from gossip.pacing import pause_ms
from gossip.register import ChangeRefused, NoMajority
from gossip.shape import SHAPE_REGISTER, Wish, settling
from gossip.topology import SLOTS_REGISTER, ShardView, Topology
from node.engine.requests.reply import CommandError
from node.slot_databases import filled_slots, used_databases
from node.slots.replica_swap import ReplicaSwap
from node.slots.shape_planner import ShapeStep, due, nodes_in
from node.slots.slot_balance import Move
from node.slots.slot_host import SlotHost
from node.slots.slot_migrations import SlotMigrations

log = logging.getLogger("grapevine.cluster")

SETTLED_MS: Final = 300  # a role change starts when the task has stayed the same for this long
ABSENT_MS: Final = 5_000  # replaces SETTLED_MS while a node is down, so that it has time to restart
REPAIR_MS: Final = 10_000  # longer than a rollout pauses between two nodes
RETRY_INTERVAL_MS: Final = 500
REFUSED_MS: Final = 5_000
POLL_INTERVAL_MS: Final = 10
MOVES_AT_ONCE: Final = 4
PLAN_PAUSES: Final = 5  # pauses (gossip/pacing.py) between two plans of a node without a task
TOGETHER: Final = 1_024  # the most slots in one migration, which limits the work that a failure wastes


@dataclass(frozen=True, slots=True)
class NodeTask:
    """One node's part of a scaling step.

    Attributes:
        what: 'follow' (replicate from `whom`; '' leaves the shard), 'hand-over' (to `whom`), 'give' (`slots`
            to `whom`), 'settle' (record that the shape is reached) or 'unsettle' (record that it no longer
            is). 'repair' is a 'follow' that only keeps copies apart, and 'swap' is one that completes it
            without a wanted shape.
        slots_max: with 'give', the most slots that `whom` may own afterwards. Another source may still act
            on an earlier plan, and the two together must not overfill it.
    """

    what: str
    whom: str = ""
    slots: tuple[int, ...] = ()
    slots_max: int = SLOT_COUNT


def moves_in_turn(step: ShapeStep) -> Sequence[Move]:
    """The moves that may run now.

    Each move holds writes while it waits to change the slot map. So if there are many, only a few run at a
    time, to different targets.
    """
    if len({move.source for move in step.moves}) <= MOVES_AT_ONCE:
        return step.moves
    first_to: dict[str, Move] = {}
    for move in step.moves:
        first_to.setdefault(move.target, move)
    return list(first_to.values())[:MOVES_AT_ONCE]


def task_of(me: str, topology: Topology, wish: Wish) -> NodeTask | None:
    """This member's task in the next step; None if it has none."""
    step = due(topology, wish)
    for primary, successor in step.successors:
        if primary == me:
            return NodeTask("hand-over", successor)
    for node, primary in step.parts:
        if node == me:
            return NodeTask("follow", primary)
    if step.done != wish.settled and (step.done or step.moves):
        speaker = min((node for node in nodes_in(topology) if node.slots), key=lambda node: node.number)
        return NodeTask("settle" if step.done else "unsettle") if speaker.id == me else None
    for move in moves_in_turn(step):
        if move.source == me:
            return NodeTask(
                "give", move.target, move.slots[:TOGETHER], _share_of(move.target, step, topology)
            )
    if step.repair is not None and step.repair[0] == me:
        return NodeTask("repair", step.repair[1])
    return None


def _share_of(target: str, step: ShapeStep, topology: Topology) -> int:
    """The target's slots after all moves, and one more: a later plan may give it an odd slot."""
    shard = topology.shard_led_by(target)
    owned = sum(last + 1 - first for first, last in topology.ranges_of(shard.id)) if shard else 0
    return owned + sum(len(move.slots) for move in step.moves if move.target == target) + 1


class Reconciler:
    """Plans and runs the scaling tasks of one node.

    Args:
        join: makes this node a replica of the given primary, or removes it from its shard ('').
        rng: generates the names of migrations.
        nominate: makes this primary hand its shard to the given member.
        may_go: returns whether this node may give up its copy.
        may_move: returns whether its parameters let this node move to a better place now.
    """

    def __init__(
        self,
        node: SlotHost,
        migrations: SlotMigrations,
        rng: random.Random,
        *,
        join: Callable[[str], Awaitable[None]],
        nominate: Callable[[str, ShardView], Awaitable[None]],
        may_go: Callable[[], bool],
        may_move: Callable[[], bool],
    ) -> None:
        self._node, self._migrations, self._rng = node, migrations, rng
        self._join, self._nominate, self._may_go, self._may_move = join, nominate, may_go, may_move
        self.swap = ReplicaSwap()
        self._version = self._slots_version = 0
        self._plan_due_ms = 0
        self._line: NodeTask | None = None
        self._since_ms = 0
        self._rests_until_ms = 0
        self._busy = False

    def tick(self, now_ms: int) -> int | None:
        """Starts a task if one is due. Returns the next call's time; None means after a topology change."""
        node = self._node
        topology = node.topology
        wish = topology.wish
        if self._busy or node.replication.ending or node.replication.copy.is_loading:
            return None
        if topology.version != self._version:
            our_turn_may_come = node.election.leads and topology.slots_version != self._slots_version
            if now_ms < self._plan_due_ms and self._line is None and not our_turn_may_come:
                return self._plan_due_ms
            self._plan_due_ms = now_ms + PLAN_PAUSES * pause_ms(len(topology.members))
            self._version, self._slots_version = topology.version, topology.slots_version
            line = self._swap_task(topology) if wish is None else self._task_of(topology, wish)
            if line != self._line:
                self._line, self._since_ms = line, now_ms
        if self._line is None:
            return None
        due_ms = max(self._since_ms + self._delay_ms(topology), self._rests_until_ms)
        if now_ms < due_ms:
            return due_ms
        if self._line.what == "repair" and not self._may_move():
            return now_ms + REPAIR_MS
        self._busy = node.background_jobs.start_own(partial(self._carry_out, self._line, wish))
        return None if self._busy else now_ms + RETRY_INTERVAL_MS

    def _task_of(self, topology: Topology, wish: Wish) -> NodeTask | None:
        return task_of(self._node.id, topology, wish)

    def _swap_task(self, topology: Topology) -> NodeTask | None:
        me = self._node.id
        move = None if topology.shard_led_by(me) else self.swap.next_move(topology, me)
        return None if move is None else NodeTask("swap" if move.completes else "repair", move.primary_id)

    def _delay_ms(self, topology: Topology) -> int:
        if self._line is not None and self._line.what == "give":
            return 0  # no delay: the slots' owner is decided, and only the owner migrates them
        if self._line is not None and self._line.what == "repair":
            return REPAIR_MS
        members = topology.members.values()
        absent = any(each.kind == "node" and each.status in ("suspect", "dead") for each in members)
        return ABSENT_MS if absent else SETTLED_MS

    async def _carry_out(self, line: NodeTask, wish: Wish | None) -> None:
        node = self._node
        why = "keeping copies apart" if wish is None or line.what == "repair" else f"scaling to {wish.shape}"
        try:
            if wish is None or line.what in ("follow", "repair"):
                log.info("%s: this node follows %s", why, line.whom or "nobody")
                await self._check_copy()
                await self._join(line.whom)
            elif line.what == "give":
                await self._give(line, wish)
            elif line.what == "hand-over":
                shard = node.election.shard
                log.info("%s: handing shard %s over to %s", why, shard.id, line.whom)
                await self._nominate(line.whom, shard)
                await node.background_jobs.pause(RETRY_INTERVAL_MS)
            else:
                await node.service.propose(SHAPE_REGISTER, settling(wish.shape, line.what == "settle"))
        except (CommandError, ChangeRefused, NoMajority) as error:
            log.info("%s: step %s failed: %s", why, line.what, error)
        finally:
            self._busy = False
            self._version = 0  # plan again even if the topology is unchanged
            self._rests_until_ms = node.service.now_ms() + (0 if line.what == "give" else RETRY_INTERVAL_MS)
            node.wake()

    async def _check_copy(self) -> None:
        """Refuses to leave a shard while ours may be the last copy of some keys.

        A shard without slots may have keys that a tool has moved here by hand.

        Raises:
            CommandError: there are such keys, or our primary is not known to have the shard's data.
        """
        node = self._node
        if node.replication.is_replica and not self._may_go():
            raise CommandError("this replica may have the last copy of its shard")
        shard, keyspace = node.election.shard, node.engine.keyspace
        if shard.primary and not node.topology.ranges_of(shard.id) and used_databases(keyspace):
            await node.background_jobs.pause(REFUSED_MS)
            if node.election.is_returning or not used_databases(keyspace):
                raise CommandError(f"shard {shard.id} had not sorted out its old keys yet")

            slots = some([str(slot) for slot in filled_slots(keyspace)])
            raise CommandError(
                f"shard {shard.id} still has keys of slots {slots}, which other shards own: redis-cli"
                " --cluster fix brings them there"
            )

    async def _give(self, line: NodeTask, planned_for: Wish) -> None:
        node, name = self._node, f"{self._rng.getrandbits(160):040x}"
        try:
            (export,) = self._migrations.begin([(name, tuple(slot_ranges(line.slots)), line.whom)])
        except CommandError:  # a tool is moving the slots by hand
            await node.background_jobs.pause(REFUSED_MS)
            raise
        export.target_slots_max = line.slots_max

        while export.active:
            await node.background_jobs.pause(POLL_INTERVAL_MS)
            wish = node.topology.wish
            if wish is None or wish.shape != planned_for.shape or set(wish.spare) - set(planned_for.spare):
                self._migrations.cancel(name)  # other shards may be the ones that stay now

        if export.state != "success":
            await node.background_jobs.pause(RETRY_INTERVAL_MS)
        elif (wish := node.topology.wish) is not None:  # notify the next sources, as gossip is slow now
            node.service.notify(
                SLOTS_REGISTER, dict.fromkeys(move.source for move in moves_in_turn(due(node.topology, wish)))
            )
