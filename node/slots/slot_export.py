"""The source's side of one slot migration. Runs as a background job, also in the simulator.

    clients served   send our state besides keys (node/shard_state.py), then a snapshot of the slots, then
                     the changes since, in rounds; all at the pace of the target's replicas (import_pace.py)
                     if we keep files, wait until the target's files have the slots (saved_first.py)
                     record in our shard's register that the slots may leave (ShardView.giving)
                     get the voters' promises for the new slot map
    writes held      send the last changes; wait until the target's replicas have everything
    slots held       the voters accept the new slot map; the target starts to serve the slots
    clients resume   they are redirected to the target; we delete our copy and clear `giving`

A failure before the slot map is decided has no effect: the target deletes what it has received. Only the
shard's primary may give slots away. A successor that finds `giving` set asks the voters for the outcome
before it serves those slots (slot_migrations.py). So it never acknowledges a write to a slot that has already
left.

Other slots are never held. But if clients change the slots faster than the target reads, all writers are
slowed down (node/replication/write_throttle.py). Several migrations may send snapshots at once, but only one
is decided at a time.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from foundation.slots import SLOT_COUNT
from gossip.register import ChangeRefused, NoMajority
from gossip.topology import SLOTS_REGISTER, ShardView, shard_register
from node.engine.data.rdb import SnapshotError
from node.engine.data.snapshot import SnapshotBusy
from node.engine.requests.reply import CommandError
from node.engine.requests.slot_changes import SlotChanges
from node.halting import recent_halt_ms
from node.network.member_requests import LoginRefused, dial_within
from node.replication.received_requests import run_received
from node.replication.write_throttle import Lag
from node.shard_state import sent_with_slots
from node.slot_databases import spread_count
from node.slots.move_rules import may_export
from node.slots.saved_first import until_saved
from node.slots.slot_host import SlotHost
from node.slots.slot_register import await_owners, gift, handover

if TYPE_CHECKING:
    from node.network.background_jobs import PeerConnection
    from node.snapshots.paced_snapshot import Paced

log = logging.getLogger("grapevine.cluster")

Ranges = tuple[tuple[int, int], ...]

CONNECT_MS: Final = 5_000
READY_MS: Final = 10_000  # the time for the target to lead a shard and be ready for the slots
ANSWER_MS: Final = 60_000  # the time for the target to answer one command
DRAIN_MS: Final = 1_000  # the longest time for which writes are held while the last changes are sent
RECEIVED_MS: Final = 250  # for the requests that have arrived; their changes must fit into DRAIN_MS
VOTES_MS: Final = 5_000
HOLD_MS: Final = DRAIN_MS + VOTES_MS
OWNER_MS: Final = 250  # we wait this long for the target to serve the slots, then redirect anyway
RETRY_INTERVAL_MS: Final = 100
POLL_INTERVAL_MS: Final = 1
FILES_POLL_MS_MAX: Final = 250  # the pauses while the target saves grow to this
READ_BYTES: Final = 1 << 20
PIECE_BYTES: Final = 128 << 10  # the data in one command: about 1 ms of work for the target
SLICE_BYTES: Final = 1 << 20
NEAR_BYTES: Final = 64 << 10  # the target has caught up when fewer bytes than this remain
ROUNDS_MAX: Final = 50  # after this many catch-up rounds we try to finish even if the target lags


class MigrationAborted(Exception):
    """The migration ends without effect. The text gives the reason."""


def write_ranges(ranges: Ranges) -> str:
    """Formats ranges for CLUSTER GETSLOTMIGRATIONS and `giving`."""
    return " ".join(f"{first}-{last}" for first, last in ranges)


def slots_in(ranges: Ranges) -> list[int]:
    return [slot for first, last in ranges for slot in range(first, last + 1)]


class SlotExport:
    """One outgoing slot migration.

    Attributes:
        name: the migration's name, on both sides.
        state, message: as CLUSTER GETSLOTMIGRATIONS shows them.
        begun_ms, changed_ms, heard_ms: the Unix times of the start, the last change of state, and the
            target's last reply.
        held_ms: how long writes to the slots had to wait.
    """

    operation: Final = "EXPORT"

    def __init__(
        self,
        node: SlotHost,
        name: str,
        ranges: Ranges,
        target_id: str,
        turn: Callable[[], bool],
        conclude: Callable[[ShardView, Sequence[int]], Awaitable[None]],
    ) -> None:
        """
        Args:
            turn: returns whether this migration may be decided now. Only one may at a time.
            conclude: as `SlotMigrations.conclude`.
        """
        self._conclude_in_shard = conclude
        self.name = name
        self.ranges = ranges
        self.source_id = node.id
        self.target_id = target_id
        self.state = "connecting"
        self.message = ""
        self.begun_ms = self.changed_ms = self.heard_ms = node.engine.now_ms
        self.held_ms = 0
        self.target_slots_max = SLOT_COUNT  # the move fails if the target would own more
        self._node = node
        self._turn = turn
        self.has_turn = False
        self._cancelled = False
        self._deciding = False
        self._slots = slots_in(ranges)
        self._shard = node.election.shard
        self._target_shard = ""
        self._line: PeerConnection | None = None
        self._snapshot: Paced | None = None
        self._changes = SlotChanges(node.engine.registry, self._slots, node.engine.keyspace.shown_count)
        self._offset = 0
        self._breaks = 0
        self._waiting: deque[bytes] = deque()
        self.remaining_bytes = 0
        self._sent_bytes = 0
        self._files_poll_ms = 2 * POLL_INTERVAL_MS
        self._sent_state: dict[bytes, frozenset[bytes]] = {}  # the non-key state sent so far, by kind

    @property
    def active(self) -> bool:
        return self.state not in ("success", "failed", "cancelled")

    def cancel(self) -> None:
        """Cancels the migration, unless writes are already held for its decision."""
        self._cancelled = True

    async def until_established(self) -> bool:
        """Waits until the target has accepted the migration. False if the migration ended before."""
        while self.active and not self._target_shard:
            await self._node.background_jobs.pause(POLL_INTERVAL_MS)
        return bool(self._target_shard)

    async def run(self) -> None:
        """Runs the migration until it succeeds, fails or is cancelled."""
        try:
            await self._establish()
            await self._send_state()
            await self._send_snapshot()
            await self._catch_up()
            if self._node.files.keeps_data and self._sent_bytes:
                await self._await_files()
                await self._catch_up()
            await self._decide()
            self._enter("success")
        except MigrationAborted as error:
            self._enter("cancelled" if self._cancelled else "failed", str(error))
        except (OSError, SnapshotError, ChangeRefused, NoMajority) as error:
            self._enter("failed", str(error))
        finally:  # also at shutdown, when the awaits below do not run
            self._forget()
        if self._line is not None:  # closing makes the target delete an unfinished import
            await self._line.close()
        if self.has_turn:
            await self._withdraw()

    def _enter(self, state: str, message: str = "") -> None:
        self.state, self.message = state, message
        self.changed_ms = self._node.engine.now_ms
        if state in ("failed", "cancelled"):
            log.warning("export of slots %s aborted: %s", write_ranges(self.ranges), message)
        elif state == "success":
            log.info(
                "slots %s migrated to %s in %d ms; clients waited for them for %d ms",
                write_ranges(self.ranges), self.target_id, self.changed_ms - self.begun_ms, self.held_ms,
            )  # fmt: skip

    def _check(self) -> None:
        if self._cancelled and not self._deciding:
            raise MigrationAborted("it was cancelled")
        if not self._may_give():
            raise MigrationAborted("this node does not lead the slots' shard any more")

    def _may_give(self) -> bool:
        return may_export(self._node, self._shard)

    # -- the connection

    async def _establish(self) -> None:
        node = self._node
        self._check()
        try:
            self._line = await dial_within(node, self.target_id, CONNECT_MS, insist=True)
        except LoginRefused as error:
            raise MigrationAborted(f"the target refuses masteruser and masterauth: {error}") from None
        except OSError as error:
            raise MigrationAborted(f"the target cannot be reached: {error}") from None
        words = [b"ESTABLISH", self._shard.id.encode(), write_ranges(self.ranges).encode()]
        if (count := spread_count(node.engine)) > 1:
            words.append(b"%d" % count)
        began_ms = node.service.now_ms()
        while (answer := await self._send_request(*words)).startswith(b"-TRYAGAIN"):
            self._check()
            if node.service.now_ms() - began_ms > READY_MS:
                raise MigrationAborted(f"the target is not ready: {_text(answer)}")
            await node.background_jobs.pause(RETRY_INTERVAL_MS)
        if not answer.startswith(b"+"):
            raise MigrationAborted(f"the target refuses: {_text(answer)}")
        self._target_shard = _text(answer)

    async def _send_request(self, word: bytes, *more: bytes) -> bytes:
        return await self._ask(encode_command(b"CLUSTER", b"SYNCSLOTS", word, self.name.encode(), *more))

    async def _ask(self, request: bytes, limit_ms: int = ANSWER_MS) -> bytes:
        answers: list[bytes] = []

        async def ask() -> None:
            assert self._line is not None
            answers.append(await self._line.ask(request, b"\r\n"))

        if not await self._node.background_jobs.within(limit_ms, ask()):
            raise MigrationAborted(f"the target did not answer within {limit_ms} ms")
        self.heard_ms = self._node.engine.now_ms
        return answers[0]

    async def _send_state(self) -> None:
        """Sends our state besides keys, except the parts that we have already sent."""
        for kind, texts in sent_with_slots(self._node.engine):
            known = self._sent_state.get(kind, frozenset())
            rest = [text for text in texts if text not in known]
            while rest:
                piece = [rest.pop(0)]
                while rest and sum(map(len, piece)) + len(rest[0]) <= PIECE_BYTES:
                    piece.append(rest.pop(0))
                answer = await self._send_request(b"STATE", kind, *piece)
                if not answer.startswith(b"+"):
                    raise MigrationAborted(
                        f"the target cannot take over our {kind.decode().lower()}: {_text(answer)}"
                    )
            self._sent_state[kind] = frozenset(texts)

    async def _send(self, data: bytes) -> None:
        """Sends a large value in slices, so that neither node needs further copies of it."""
        for at in range(0, len(data) or 1, SLICE_BYTES):
            if at:
                self._check()
                self._collect()
            await self._send_slice(data[at : at + SLICE_BYTES])

    async def _send_slice(self, data: bytes) -> None:
        answer = await self._send_request(b"DATA", data)
        if not answer.startswith(b"+"):
            raise MigrationAborted(f"the target refuses: {_text(answer)}")
        self._sent_bytes += len(data)

    # -- while clients are served

    async def _send_snapshot(self) -> None:
        node = self._node
        effects = node.engine.effects
        self._enter("snapshotting")
        while self._snapshot is None:
            self._check()
            try:
                self._snapshot = node.replication.snapshot_of(self._slots)
            except SnapshotBusy:
                await node.background_jobs.pause(RETRY_INTERVAL_MS)
        effects.activate()
        effects.reselect()
        self._offset, self._breaks = effects.offset, effects.breaks
        self._keep_stream()
        node.replication.throttling.moves[self] = self._lag
        node.replication.throttling.review()
        pieces: list[bytes] = []
        more = True
        while more:
            rest_ms = self._snapshot.rest_ms(self._pressure())
            if rest_ms > 0:
                await node.background_jobs.pause(rest_ms)
                self._check()
                continue
            more = self._snapshot.step(pieces.append)
            if sum(map(len, pieces)) >= PIECE_BYTES or not more:
                if sum(map(len, pieces)) <= SLICE_BYTES:
                    pieces[:] = [b"".join(pieces)]
                self._collect()
                while pieces:
                    if pieces[0]:
                        await self._send(pieces[0])
                    del pieces[0]
                self._check()
            else:
                await node.background_jobs.pause(0)

    def _pressure(self) -> float:
        assert self._snapshot is not None
        progress = max(self._snapshot.progress, 0.01)
        return min(1.0, self.remaining_bytes / self._node.replication.settings.window_bytes / progress)

    def _keep_stream(self) -> None:
        feeder = self._node.replication.feeder
        feeder.kept_for[self] = self._offset
        feeder.check_ring()

    def _lag(self) -> Lag:
        assert self._snapshot is not None
        self._read_stream()  # only the changes to our slots count
        return Lag(
            f"the slot move to {self.target_id}",
            max(self.remaining_bytes, self._snapshot.waiting_bytes),
            self._sent_bytes,
            self._snapshot.progress if self.state == "snapshotting" else None,
            must_finish=True,
        )

    def _read_stream(self) -> None:
        """Queues the changes to the slots that the replication stream has recorded, up to the limit."""
        effects, limit_bytes = self._node.engine.effects, self._node.replication.settings.window_bytes
        while self._breaks == effects.breaks and self.remaining_bytes <= limit_bytes:
            if not (data := effects.read(self._offset, READ_BYTES)):
                break
            self._offset += len(data)
            found = self._changes.take(data)
            if found:
                self._waiting.append(found)
                self.remaining_bytes += len(found)
        self._keep_stream()

    def _collect(self) -> None:
        """Queues all changes to the slots so far, or raises MigrationAborted."""
        effects = self._node.engine.effects
        self._read_stream()
        if self.remaining_bytes > self._node.replication.settings.window_bytes:
            raise MigrationAborted(
                f"clients changed {self.remaining_bytes} bytes in the slots before the target had them"
                " (its limit is that of client-output-buffer-limit replica)"
            )
        if self._offset != effects.offset or self._breaks != effects.breaks:
            raise MigrationAborted("the stream of changes does not go on from where it was; try again")
        if self._changes.cleared:
            raise MigrationAborted("a database was flushed meanwhile; try again")

    async def _send_changes(self) -> None:
        """Sends the changes that are queued now. `_lag` may queue more meanwhile."""
        due_bytes = self.remaining_bytes
        while due_bytes > 0:
            data = bytearray()
            while self._waiting and len(data) < PIECE_BYTES:
                data += self._waiting.popleft()
            await self._send(bytes(data))
            self.remaining_bytes -= len(data)
            due_bytes -= len(data)

    async def _catch_up(self) -> None:
        self._enter("streaming")
        self._node.replication.throttling.review()
        await self._send(b"")  # answered when the target's replicas have the snapshot
        for _ in range(ROUNDS_MAX):
            self._check()
            self._collect()
            near = self.remaining_bytes < NEAR_BYTES
            await self._send_changes()
            if near:
                return

    async def _await_files(self) -> None:
        """Waits until a power cut cannot take the slots from the target's shard."""
        while (answer := await self._send_request(b"SAVE")).startswith(b"-TRYAGAIN"):
            await self._keep_up()
        if not answer.startswith(b":"):
            raise MigrationAborted(f"the target cannot save the slots: {_text(answer)}")
        await until_saved(self._node, self.target_id, int(answer[1:]), self._keep_up)

    async def _keep_up(self) -> None:
        self._files_poll_ms = min(2 * self._files_poll_ms, FILES_POLL_MS_MAX)
        await self._node.background_jobs.pause(self._files_poll_ms)
        self._check()
        self._collect()
        await self._send_changes()
        await self._send(b"")  # fails if the target has given the import up

    # -- the decision

    async def _decide(self) -> None:
        node, shard = self._node, self._shard
        while not (self.has_turn or self._turn()):
            await node.background_jobs.pause(POLL_INTERVAL_MS)
            self._check()
            self._collect()
            await self._send_changes()
        self.has_turn = True
        del node.replication.throttling.moves[self]  # the target reads nothing during the votes
        self._check()
        mark = f"{self.name} {self._target_shard} {write_ranges(self.ranges)}"
        change = handover(self._slots, shard.id, self._target_shard, self._may_give, self.target_slots_max)
        began_ms = 0

        async def hold() -> None:
            nonlocal began_ms
            await self._run_received()
            began_ms = node.service.now_ms()
            await self._hold(began_ms)

        if recent_halt_ms(node.engine, node.service.now_ms()) > DRAIN_MS // 10:
            await self._run_received()
            node.engine.pause(node.service.now_ms() + HOLD_MS, True, "slot move")
        try:
            await node.service.propose(shard_register(shard.id), gift(node.id, shard, mark))
            try:
                await node.service.propose(SLOTS_REGISTER, change, timeout_ms=VOTES_MS, half_way=hold)
            except NoMajority as error:
                if not error.unknown or not await self._find_out():
                    raise
            node.service.notify(SLOTS_REGISTER, [self.target_id])
            await node.background_jobs.within(OWNER_MS, self._until_owned())
        finally:
            if began_ms:
                self.held_ms = node.service.now_ms() - began_ms
            node.observe()
            if node.handing_over:  # `observe` did nothing, and clients resume here if the failover fails
                node.route()
            node.engine.release_slots(list(self.ranges))
            node.engine.unpause("slot move")
            node.replication.pump.resume_stalled()

    async def _run_received(self) -> None:
        node = self._node
        await run_received(node.engine, node.replication.pump, node.background_jobs, RECEIVED_MS)

    async def _hold(self, began_ms: int) -> None:
        """Holds writes to the slots, and sends the last changes to the target. Then holds reads too."""
        node = self._node
        self._check()
        self._deciding = True
        self._enter("failover-paused")
        node.engine.hold_slots(list(self.ranges), False, began_ms + HOLD_MS)
        if not await node.background_jobs.within(DRAIN_MS, self._drain()):
            raise MigrationAborted(f"the target did not catch up within {DRAIN_MS} ms")
        self._check()
        self._collect()  # most flushes have no slot, so they were not held
        node.engine.hold_slots(list(self.ranges), True, began_ms + HOLD_MS)

    async def _drain(self) -> None:
        search = self._node.engine.search
        while search is not None and not search.is_settled(self._slots):
            await self._node.background_jobs.pause(POLL_INTERVAL_MS)

        self._collect()
        await self._send_changes()
        await self._send_state()
        answer = await self._send_request(b"PREPARE")
        if not answer.startswith(b"+"):
            raise MigrationAborted(f"the target cannot take over: {_text(answer)}")

    async def _find_out(self) -> bool:
        """Reads the slot map after a vote with an unknown outcome. Returns whether the slots have moved.

        The slots are not served until the answer is known.
        """
        owners = await await_owners(self._node, lambda: True)
        return owners is not None and owners[self._slots[0]] == self._target_shard

    async def _until_owned(self) -> None:
        try:
            while not (await self._send_request(b"OWNED")).startswith(b"+"):
                await self._node.background_jobs.pause(POLL_INTERVAL_MS)
            await self._send_state()  # a client may have changed it here during the handover
        except OSError:
            return  # the failure detector handles a dead target
        except MigrationAborted as error:
            log.warning("slots %s have migrated, but %s", write_ranges(self.ranges), error)

    # -- afterwards

    def _forget(self) -> None:
        feeder = self._node.replication.feeder
        feeder.kept_for.pop(self, None)
        self._node.replication.throttling.moves.pop(self, None)
        feeder.check_ring()
        if self._snapshot is not None:
            self._snapshot.close()
        self._waiting.clear()
        self.remaining_bytes = 0

    async def _withdraw(self) -> None:
        node = self._node
        try:
            await self._conclude_in_shard(self._shard, self._slots if self.state == "success" else ())
        except (CommandError, ChangeRefused, NoMajority) as error:  # the primary settles it later
            log.info("shard %s: %s", self._shard.id, error)
            self.has_turn = False
            node.observe()
        self.has_turn = False


def _text(answer: bytes) -> str:
    return answer[1:].strip().decode("utf-8", "replace")
