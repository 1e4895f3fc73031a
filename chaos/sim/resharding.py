"""Simulates `redis-cli --cluster reshard` and `--cluster fix`, which move slots key by key.

Like redis-cli, a move stops at the first error, and leaves its slot open on both sides. After healing, open
slots are moved to completion. If the target shard no longer exists, their keys go back.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from chaos.sim.operator import QUIET_MS
from client.resp import encode_command
from gossip.register import RegisterError
from node.engine.requests.reply import CommandError
from node.slots.setslot import ManualMoves
from node.snapshots.slot_marks import IMPORTING, MIGRATING, STABLE

if TYPE_CHECKING:
    from chaos.sim.cluster import Cluster
    from chaos.sim.process import Process
    from node.network.background_jobs import PeerConnection

STEP_MS: Final = (0, 200)  # between two commands
KEYS: Final = 10
CONNECT_MS: Final = 3_000
MIGRATE_MS: Final = 1_000
TRIES: Final = 20  # attempts for a key that keeps changing
STEPS_MAX: Final = 4  # IMPORTING, MIGRATING, some keys, all keys
UNDONE: Final = -1  # in place of a number of steps
REPAIR_INTERVAL_MS: Final = 500


class Resharding:
    """All key-by-key slot moves of one run."""

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self._cluster, self._rng = cluster, rng
        self._open: dict[int, tuple[str, str]] = {}  # (source, target) shard of each migrating slot
        self._busy: dict[int, Process] = {}  # the process that runs each move; the move ends with it

    def begin(self, source: Process, *, partly: bool = False, undone: bool = False) -> None:
        """Starts moving one of this primary's slots to another shard.

        Args:
            partly: it stops at some step.
            undone: after some keys have moved, the source removes its mark.
        """
        if source.leadership is None:
            return
        shard = source.leadership[0]
        others = [each for each in self._shards() if each != shard]
        operator = self._cluster.operator
        owned = [
            key.slot
            for key in (self._cluster.keys if operator is None else operator.keys)
            if source.topology.slot_owner(key.slot) == shard
            and key.slot not in self._open
            and (operator is None or key.slot not in operator.avoided)
            # redis-cli requires a fix of an open slot first.
            and key.slot not in source.node.cluster.routes.migrating
        ]
        if owned and others:
            ending = [each for each in others if not source.topology.ranges_of(each)]
            steps = UNDONE if undone else self._rng.randint(1, STEPS_MAX) if partly else None
            self._move(self._rng.choice(owned), shard, self._rng.choice(ending or others), steps)

    def _shards(self) -> Sequence[str]:
        """The shards that have a primary, including an empty one that is about to be removed."""
        if not self._cluster.reshaping:
            return self._cluster.shards
        return sorted(
            {each.leadership[0] for each in self._cluster.processes() if each.leadership is not None}
        )

    def mend(self) -> None:
        """After healing: completes the open slots, and retries until none is left."""
        events = self._cluster.events
        if self._cluster.reshaping or self._cluster.operator is not None:
            events.at(events.now_ms + REPAIR_INTERVAL_MS, self.mend)
            self.fix()
            return
        for slot, (source, target) in list(self._open.items()):
            if slot not in self._busy or not self._busy[slot].alive:
                self._move(slot, source, target)
        if self._open:
            events.at(events.now_ms + REPAIR_INTERVAL_MS, self.mend)

    def fix(self) -> None:
        """Continues the moves that both sides have marked, and returns other keys to their owner.

        Like redis-cli, it waits until all shards have a primary: a shard without one may hold some of the
        keys.
        """
        newest = self._cluster.newest_topology()
        if not self._cluster.all_lead():
            return
        leaders = [each for each in self._cluster.processes() if each.leadership is not None]
        marks = [each.node.cluster.routes for each in leaders]
        for slot in sorted({slot for each in marks for slot in (*each.importing, *each.migrating)}):
            owner = newest.slot_owner(slot)
            giver = self._primary(owner)
            if giver is None or (slot in self._busy and self._busy[slot].alive):
                continue
            takers = [each for each in leaders if slot in each.node.cluster.routes.importing]
            awaited = slot in giver.node.cluster.routes.migrating
            if giver in takers:
                continue  # it has not heard yet that the move is over
            if awaited and len(takers) == 1 and takers[0].leadership is not None:
                self._move(slot, owner, takers[0].leadership[0])
            else:
                if self._cluster.operator is not None:
                    self._cluster.operator.avoid(slot)
                self._cluster.events.trace(f"slot {slot} is brought back to {owner}")
                self._busy[slot] = giver
                giver.node.jobs.start_own(partial(self._bring_back, giver, takers, slot))

    async def _bring_back(self, owner: Process, holders: list[Process], slot: int) -> None:
        """Moves stray keys back. It runs in the owner's process, whose own keys are newer and stay."""
        try:
            owner.node.cluster.manual_moves.mark(STABLE, slot)
            for holder in holders:
                line = await _connect(owner, holder)
                for key in holder.node.engine.keyspace.keys_in_slot(0, slot, 1_000):
                    if owner.node.engine.keyspace.exists(0, key):
                        await line.ask(encode_command(b"ASKING") + encode_command(b"DEL", key), b"\r\n", 2)
                await line.close()
                await self._move_keys(owner, holder, owner, slot)
                holder.node.cluster.manual_moves.mark(STABLE, slot)
                holder.later(0, holder.settle)
        except (CommandError, OSError) as error:
            self._cluster.events.trace(f"slot {slot} stays open: {error}")
        finally:
            self._busy.pop(slot, None)

    def _move(self, slot: int, source: str, target: str, steps: int | None = None) -> None:
        giver = self._primary(source)
        if self._cluster.operator is not None:
            self._cluster.operator.opens(slot, target)
        self._open[slot] = source, target
        if giver is None:
            return
        self._busy[slot] = giver
        self._cluster.events.trace(f"slot {slot} goes key by key from {source} to {target}")
        giver.node.jobs.start_own(partial(self._carry_out, giver, slot, source, target, steps))

    def _primary(self, shard: str) -> Process | None:
        machine = self._cluster.primary_of(shard)
        return None if machine is None or machine.paused else machine.process

    async def _carry_out(
        self, giver: Process, slot: int, source: str, target: str, steps: int | None
    ) -> None:
        """Moves one slot, or stops after `steps`. It runs in the source's process, and ends with it."""
        jobs = giver.node.jobs

        def stop_after(step: int) -> None:
            if step == steps:
                raise CommandError(f"ERR the tool is stopped after step {step}")

        try:
            if giver.topology.slot_owner(slot) != target:
                taker = self._primary(target)
                if taker is None:
                    raise CommandError("ERR nobody leads the other shard")
                there = taker.id
                self._say(target, lambda moves: moves.mark(IMPORTING, slot, giver.id))
                stop_after(1)
                await jobs.pause(self._rng.randint(*STEP_MS))
                if giver.topology.slot_owner(slot) != source:  # as CLUSTER SETSLOT refuses it
                    raise CommandError(f"ERR I'm not the owner of hash slot {slot}")
                self._say(source, lambda moves: moves.mark(MIGRATING, slot, there))
                stop_after(2)
                await self._move_keys(giver, giver, taker, slot, only_some=steps in (3, UNDONE))
                if steps == UNDONE:
                    await self._call_off(giver, slot, source)
                    return
                stop_after(3)
                stop_after(4)
                for shard in (target, source):
                    await jobs.pause(self._rng.randint(*STEP_MS))
                    self._say(shard, lambda moves: moves.assign_soon(slot, there))
            self._open.pop(slot, None)
        except (CommandError, RegisterError, OSError) as error:
            self._cluster.events.trace(f"slot {slot} stays open: {error}")
        finally:
            if self._busy.get(slot) is giver:
                del self._busy[slot]

    async def _call_off(self, giver: Process, slot: int, source: str) -> None:
        """CLUSTER SETSLOT STABLE at the source, which leaves the moved keys where no client finds them."""
        operator = self._cluster.operator
        assert operator is not None
        operator.avoid(slot, QUIET_MS)
        await giver.node.jobs.pause(QUIET_MS)
        self._say(source, lambda moves: moves.mark(STABLE, slot))
        self._cluster.events.trace(f"the move of slot {slot} is called off")
        operator.split(slot)

    def _say(self, shard: str, what: Callable[[ManualMoves], object]) -> None:
        process = self._primary(shard)
        if process is None or process.leadership is None:
            raise CommandError(f"ERR nobody leads {shard}")
        if what(process.node.cluster.manual_moves) is False:
            raise CommandError(f"ERR {process.life} does not have the marks")
        process.later(0, process.settle)

    async def _move_keys(
        self, tool: Process, giver: Process, taker: Process, slot: int, *, only_some: bool = False
    ) -> None:
        """`tool`: the process that runs this job. Only its own connections tell it of the giver's death."""
        line = await _connect(tool, giver)
        host, port = taker.client_address
        try:
            for _ in range(TRIES):
                keys = giver.node.engine.keyspace.keys_in_slot(0, slot, 2 if only_some else KEYS)
                if not keys:
                    return
                words = [b"MIGRATE", host.encode(), b"%d" % port, b"", b"0", b"%d" % MIGRATE_MS, b"REPLACE"]
                # As in Redis, a MIGRATE that does not succeed may leave a copy, which a deletion then misses.
                ledger, moment = self._cluster.ledger, self._cluster.moment()
                for key in keys:
                    ledger.excuse(key, moment)
                answer = await line.ask(encode_command(*words, b"KEYS", *keys), b"\r\n")
                for key in keys if answer.startswith(b"+") else ():
                    ledger.withdraw_excuse(key, moment)
                if answer.startswith(b"-") and b"reading from target" not in answer:
                    raise CommandError(answer[1:-2].decode())
                if only_some:
                    return
        finally:
            await line.close()
        raise CommandError("ERR its keys change all the time")


async def _connect(tool: Process, node: Process) -> PeerConnection:
    """Raises OSError after CONNECT_MS, because a simulated dial into a cut is never answered."""
    lines: list[PeerConnection] = []

    async def dial() -> None:
        lines.append(await tool.node.jobs.dial(*node.client_address))

    if not await tool.node.jobs.within(CONNECT_MS, dial()):
        raise OSError(f"connecting to {node.life} timed out")
    return lines[0]
