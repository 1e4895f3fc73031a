"""Copies slots from one primary of the source. Runs as a background job, also in the simulator.

    connecting --> loading --> installing --> streaming --> waiting --> connecting ...
         +---------- partial resync ------------^

A link loses slots at any time, but gains them only by a full sync. No two links write to the same slot.
"""

from __future__ import annotations

import contextlib
import logging
from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from client.follow_status import LinkStatus
from client.topology import Address
from node.engine.requests.followed_stream import CannotFollow, applying_session
from node.follow.names import UNCHANGED, names_for
from node.follow.positions import Copied
from node.follow.slot_set import CLUSTER_WIDE_SLOT, SlotSet, contains, to_text
from node.follow.source_map import Report
from node.follow.staged_copy import MustStop, StagedCopy
from node.follow.stream_rules import FollowedStream
from node.follow.sync_connection import POLL_INTERVAL_MS, SyncConnection
from node.follow.wipe_guard import Origin, objection, with_origin
from node.halting import run_as_request
from node.replication.actions import Load, Position

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.follow.shard_follower import ShardFollower

log = logging.getLogger("grapevine.follow")

RETRY_MS: Final = 250
RETRY_MS_MAX: Final = 60_000
STEADY_MS: Final = 30_000  # a stream that lasted so long has made its full sync worthwhile
SETTLE_MS: Final = 1_000  # new slots wait for more, since a resharding brings them one by one
SETTLE_MS_MAX: Final = 30_000
CONFIRM_MS: Final = 10_000
WAIT_MS: Final = 5
GATHER_MS: Final = 2  # after a small batch: fewer batches need fewer checkpoints
SMALL_BYTES: Final = 8 << 10
SLOW_LINK_MS: Final = 5  # round trip
SAMPLES_MAX: Final = 4_096
REPEATED_SYNCS: Final = 3
NO_LIMIT: Final = (1 << 63) - 1


class _Obsolete(Exception):
    """The connection has no slots left."""


class SourceLink:
    """Attributes:
    wanted: the slots that the source's server supplies. The link ends when there are none.
    slots: those that the present connection copies.
    awaits_report: data is held back until the next poll.
    """

    def __init__(self, follower: ShardFollower, address: Address, report: Report) -> None:
        self._follower, self._manager, self._address = follower, follower.manager, address
        self._engine = follower.manager.role.engine
        self._report = report
        self._names = UNCHANGED  # of the present connection
        self._status = LinkStatus(str(address))
        self._samples: deque[Report] = deque(maxlen=SAMPLES_MAX)  # whose offsets are not applied yet
        self.wanted: SlotSet = 0
        self.slots: SlotSet = 0
        self.awaits_report = False
        self._installing: SlotSet = 0
        self._grown_ms = self._lacking_ms = 0
        self._needs_snapshot = False
        self._redisjson_version = 0
        self._may_resume = True  # False after a handshake that no stream followed
        self._wasted_syncs = 0  # full syncs in a row that no lasting stream followed

    @property
    def held(self) -> SlotSet:
        """The slots that no other link may write to."""
        return self.slots | self._installing

    @property
    def streaming(self) -> SlotSet:
        return self.slots if self._status.state == "streaming" else 0

    def assign(self, wanted: SlotSet, report: Report | None) -> None:
        """Takes the server's latest report together with the slots that follow from it."""
        if wanted & ~self.wanted:
            self._grown_ms = self._manager.now_ms()
        self.wanted = wanted
        self.slots &= wanted
        self._installing &= self._follower.ours
        if report is not None and report is not self._report:
            self._report = report
            self._samples.append(replace(report, slots=0, peers={}))

    def status(self) -> LinkStatus:
        status, report = self._status, self._report
        until_ms = self._follower.complete_until_ms(self.wanted)
        return replace(
            status,
            slots=to_text(self.wanted),
            source_offset=max(report.offset, status.offset),
            lag_bytes=max(0, report.offset - status.offset) if status.replid in report.histories else 0,
            lag_ms=max(0, self._manager.unix_ms() - until_ms) if until_ms else -1,
            last_contact_ms=report.asked_unix_ms,
        )

    async def run(self) -> None:
        """Connects again and again, while there are slots to copy."""
        manager, status, retry_ms = self._manager, self._status, 0
        while self.wanted:
            if (
                manager.now_ms() < retry_ms
                or status.state == "stopped"
                or self._follower.held() & self.wanted
            ):
                await manager.jobs.pause(POLL_INTERVAL_MS)
                continue
            full_syncs = status.full_syncs
            try:
                await self._connect()
            except _Obsolete:
                retry_ms = manager.now_ms() + RETRY_MS
            except (OSError, CannotFollow, MemoryError) as error:
                wasted = status.full_syncs > full_syncs
                self._wasted_syncs += wasted
                doublings = min(self._wasted_syncs - 1, 10) if wasted else 0
                retry_ms = manager.now_ms() + min(RETRY_MS << doublings, RETRY_MS_MAX)
                self._report_failure(error)
                if isinstance(error, MustStop):
                    status.state = "stopped"
            self.slots = self._installing = 0
            self.awaits_report = False
            if status.state != "stopped":
                status.state = "waiting"

    def _report_failure(self, error: Exception) -> None:
        text = f"{self._address}: {error}"
        if isinstance(error, OSError) and self._wasted_syncs >= REPEATED_SYNCS:
            text += (
                f"; {self._wasted_syncs} full syncs in a row did not last: raise repl-backlog-size and"
                " client-output-buffer-limit replica at the source"
            )
        if text != self._status.error:
            log.warning("cannot follow %s", text)
        self._status.error = text

    def _check(self) -> None:
        self._manager.observe()
        if not self.held:
            raise _Obsolete

    async def _connect(self) -> None:
        follower, status, report = self._follower, self._status, self._report
        self.slots, status.state = self.wanted, "connecting"
        copied = None if self._needs_snapshot else follower.positions.resumable(self.slots, report.histories)
        self._needs_snapshot = False
        self._names = names_for(report, self._engine)
        if copied is not None and not self._names.can_continue(copied.names):
            copied = None
        position = None if copied is None else Position(copied.history, copied.offset)
        began_unix_ms = self._manager.unix_ms()
        with contextlib.closing(await follower.client.connect(self._address)) as pipe:
            slow = follower.round_trip_ms >= SLOW_LINK_MS
            status.compressed = report.feeds and {"yes": True, "no": False}.get(
                follower.setting.compress, slow
            )
            valkey = report.cluster and not report.feeds and await follower.client.is_valkey(pipe)
            self._redisjson_version = 0 if report.feeds else await follower.client.redisjson_version(pipe)
            resumes = self._may_resume and position is not None and position.offset >= report.backlog_from
            self._may_resume = False
            connection = SyncConnection(
                self._manager, pipe, self._address, position, status,
                feed=report.feeds, valkey_cluster=valkey, resumes=resumes,
            )  # fmt: skip
            while (begun := await connection.negotiate()) is None:
                self._check()
            self._check()
            status.replid, status.offset = begun.position.id, begun.position.offset
            if isinstance(begun, Load):
                # Redis may attach us to a snapshot that began earlier. Its age is known once we catch up.
                until_ms = began_unix_ms if report.feeds else follower.complete_until_ms(self.slots)
                rest = await self._full_sync(connection, begun)
                copied = Copied(0, "", "", begun.position.offset, 0, until_ms)
                slots = self._installing
            else:
                assert copied is not None
                status.partial_syncs += 1
                self.slots &= copied.slots
                rest, slots = begun.leftover, self.slots
            copied = replace(
                copied, slots=slots, history=status.replid, address=status.address, names=self._names.label
            )
            follower.positions.record(copied)
            self._installing = 0
            await self._stream(connection, copied, rest)

    # -- a full sync

    async def _full_sync(self, connection: SyncConnection, load: Load) -> bytes:
        """Returns the bytes of the stream that came with the snapshot."""
        manager, status = self._manager, self._status
        status.state, status.sync_bytes, status.sync_total_bytes = "loading", 0, load.length_bytes
        status.full_syncs += 1
        log.info("full sync of slots %s from %s", to_text(self.slots)[:200], self._address)
        began_ms = manager.now_ms()
        staged = StagedCopy(
            self._engine,
            load,
            self.slots,
            self._report.hidden_from,
            manager.rng.randbytes(16),
            skip_types=self._follower.setting.skip_types,
            names=self._names,
        )
        data = load.leftover
        while not staged.feed(data):
            status.sync_bytes = staged.decoder.offset
            self._follower.check_memory(staged.used_bytes)
            await connection.keep_alive()
            data = await connection.receive()
            self._check()
        status.sync_bytes = staged.decoder.offset
        for what in staged.decoder.left_out:
            log.warning("skipped unsupported data from %s: %s", self._address, what)
        await self._confirm_snapshot(began_ms)
        await self._guard_copy(staged)
        await self._install(connection, staged)
        return staged.rest

    async def _confirm_snapshot(self, began_ms: int) -> None:
        """Waits for a report that is younger than the snapshot: slots may have left just before it."""
        deadline_ms = self._manager.now_ms() + CONFIRM_MS
        self.awaits_report = True
        while self._report.asked_ms < began_ms and self._manager.now_ms() < deadline_ms:
            await self._manager.jobs.pause(WAIT_MS)
            self._check()
        self.awaits_report = False
        if self._report.asked_ms < began_ms or self._report.histories[0] != self._status.replid:
            raise OSError(
                "INFO does not confirm its snapshot: it failed, or the address leads to several servers"
            )

    async def _guard_copy(self, staged: StagedCopy) -> None:
        """Returns when the voters know that the snapshot may replace our slots."""
        follower, status = self._follower, self._status
        setting = await follower.confirm_setting()
        self._check()
        origin = Origin(status.replid, status.address, self.slots)
        if why := await objection(follower, setting, origin, self._report.histories, staged.decoder):
            raise MustStop(why)
        await follower.confirm_setting(partial(with_origin, origin))
        self._check()

    async def _install(self, connection: SyncConnection, staged: StagedCopy) -> None:
        """Goes on if the source fails meanwhile."""
        follower, session = self._follower, applying_session(self._engine)
        self._status.state, self._installing = "installing", self.slots
        follower.positions.void(self.slots)

        def on_torn(slots: SlotSet) -> None:
            follower.positions.forget(slots)
            follower.checkpoint()

        def install() -> Iterator[bool]:
            self._apply(session, staged.shard_state(sole_source=self._installing == follower.ours))
            if contains(self._installing, CLUSTER_WIDE_SLOT):
                self._apply(session, staged.search_indexes() + staged.namespaces())
            for commands in staged.commands(lambda: self._installing, on_torn):
                self._apply(session, commands)
                follower.checkpoint()
                yield True

        steps = install()
        await self._until_writable(connection)
        while await run_as_request(lambda: next(steps, False)):  # one step may list millions of keys
            await self._manager.jobs.pause(POLL_INTERVAL_MS if follower.replicas_lag else 0)
            await self._until_writable(connection)

    # -- the stream

    async def _stream(self, connection: SyncConnection, copied: Copied, data: bytes) -> None:
        """Returns when new slots need a full sync."""
        manager, follower, status = self._manager, self._follower, self._status
        stream = FollowedStream(
            self._engine,
            self._report,
            self.slots,
            lambda: follower.ours,
            copied.offset,
            copied.database,
            skip_types=follower.setting.skip_types,
            names=self._names,
        )
        session = applying_session(self._engine, redisjson_version=self._redisjson_version)
        began_ms = self._lacking_ms = manager.now_ms()
        status.state, self._may_resume = "streaming", True
        log.info("following %s from offset %d", self._address, copied.offset)
        while not self._needs_snapshot:
            await self._until_writable(connection)
            if manager.now_ms() - began_ms > STEADY_MS:
                self._wasted_syncs = 0
            if self._wasted_syncs < REPEATED_SYNCS:
                status.error = ""
            follower.check_memory(0)
            if self._report.asked_ms > began_ms and self._report.histories[0] != status.replid:
                raise OSError("its replication id has changed")
            if names_for(self._report, self._engine) != self._names:
                raise OSError("a database has changed its kind")
            copied = await run_as_request(partial(self._advance, stream, session, copied, data))
            self._needs_snapshot = self._new_slots_are_due()
            if self.awaits_report or 0 < len(data) < SMALL_BYTES:
                await manager.jobs.pause(WAIT_MS if self.awaits_report else GATHER_MS)
            data = b"" if self.awaits_report else await connection.receive()

    def _advance(self, stream: FollowedStream, session: Session, copied: Copied, data: bytes) -> Copied:
        """Applies a batch and records the new position, in one step."""
        positions = self._follower.positions
        stream.drop(~self.slots)
        try:
            try:
                stream.filter.feed(data)
                self.awaits_report = not stream.filter.advance(self._confirmed_offset())
            finally:
                commands = stream.filter.take()
                self._apply(session, commands)
        except CannotFollow, MemoryError:
            positions.void(self.slots)
            raise
        if stream.slots != self.slots:
            positions.void(self.slots)
            self.slots = stream.slots
        offset = self._status.offset = stream.filter.offset
        until_ms, samples = copied.complete_until_ms, self._samples
        while samples and (samples[0].offset <= offset or samples[0].histories[0] != copied.history):
            sample = samples.popleft()
            if sample.histories[0] == copied.history:
                until_ms = max(until_ms, sample.asked_unix_ms)
        copied = Copied(
            self.slots, copied.history, copied.address, offset, stream.filter.database, until_ms, copied.names
        )
        positions.record(copied)
        if commands:
            self._follower.checkpoint()
        return copied

    def _confirmed_offset(self) -> int:
        """In a Redis Cluster's stream, a migrated key looks deleted. So we apply it only as far as a later
        CLUSTER NODES shows the slots in place. Grapevine announces migrations in its stream."""
        report = self._report
        if report.feeds or not report.cluster:
            return NO_LIMIT
        return report.offset if report.histories[0] == self._status.replid else 0

    def _new_slots_are_due(self) -> bool:
        now_ms = self._manager.now_ms()
        if self.wanted == self.slots:
            self._lacking_ms = now_ms
        waited_ms = now_ms - self._lacking_ms
        return min(waited_ms, now_ms - self._grown_ms) >= SETTLE_MS or waited_ms >= SETTLE_MS_MAX

    async def _until_writable(self, connection: SyncConnection) -> None:
        """The caller may write to its slots until its next await."""
        while True:
            # What has arrived is still applied. The next `receive` reports the broken connection.
            with contextlib.suppress(OSError):
                await connection.keep_alive(self._status.offset)
            self._check()
            if self._follower.writable:
                return
            await self._manager.jobs.pause(WAIT_MS)

    def _apply(self, session: Session, commands: bytes) -> None:
        if commands:
            session.feed(commands)
        if session.closing:
            raise CannotFollow(session.applied_failure or session.close_reason)
