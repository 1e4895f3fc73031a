"""The source's side of FOLLOW SYNC. Runs as background jobs, also in the simulator.

A feed sends what PSYNC would, in frames (frames.py). It is not attached as a replica, so it never counts for
WAIT, min-replicas-to-write, the in-sync set or an election.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from node.engine.data.rdb import SnapshotError
from node.engine.data.snapshot import SnapshotBusy
from node.engine.reports.kept import do_not_keep, keep_until_changed
from node.engine.requests.call import SessionKind
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import CommandError
from node.follow.frames import FRAME_BYTES, FrameWriter
from node.namespaces.manager import resend_namespaces
from node.replication.actions import Position
from node.replication.capabilities import GRAPEVINE
from node.replication.data_set import keep_backlog
from node.replication.history import Continue
from node.snapshots.paced_snapshot import PacedSnapshot
from node.snapshots.saved_indexes import resend_indexes

if TYPE_CHECKING:
    from node.engine.requests.session import Session
    from node.follow.manager import FollowManager

log = logging.getLogger("grapevine.follow")

FEEDS_MAX: Final = 1_024
POLL_INTERVAL_MS: Final = 5
IDLE_POLL_INTERVAL_MS: Final = 20
IDLE_MS: Final = 200
HEARTBEAT_MS: Final = 1_000
LINGER_MS: Final = 30_000  # the backlog is kept so long for a follower that lost its connection


class Feeds:
    """The feeds of one node, by the id of the following shard."""

    def __init__(self, manager: FollowManager) -> None:
        self._manager = manager
        self._feeds: dict[bytes, _Feed] = {}

    @property
    def connected_count(self) -> int:
        keep_until_changed(self, self._feeds)  # INFO shows it
        if self._feeds:
            do_not_keep()
        return sum(feed.connected for feed in self._feeds.values())

    def begin(self, session: Session, name: bytes, position: Position, *, compress: bool) -> None:
        """Makes this connection a feed, in place of an earlier one of that name.

        Raises:
            CommandError: this node cannot feed now.
        """
        if not self._manager.serving:
            raise CommandError("TRYAGAIN this node does not lead its shard just now")
        if session.engine.database_layout.reserved is not None:
            raise CommandError(f"TRYAGAIN {Cause.KIND_CHANGING.told()}")
        if session.receives_stream or len(self._feeds) >= FEEDS_MAX:
            raise CommandError(f"ERR a connection carries one feed, and a node at most {FEEDS_MAX}")
        if name in self._feeds:
            self._feeds[name].close("its shard has connected again")
        resend_indexes(session.engine)
        resend_namespaces(session.engine)
        feed = self._feeds[name] = _Feed(self._manager, session, position, compress=compress)
        self._manager.jobs.start_own(partial(self._run, name, feed), urgent=True)

    def acknowledged(self, session: Session, offset: int) -> None:
        for feed in self._feeds.values():
            if feed.session is session:
                feed.keep_from(offset)

    async def _run(self, name: bytes, feed: _Feed) -> None:
        try:
            await feed.run()
        except (OSError, SnapshotError, SnapshotBusy, MemoryError) as error:
            log.info("the feed to follower %s has ended: %s", feed.session.address, error)
            feed.close(str(error))
        until_ms = self._manager.now_ms() + LINGER_MS
        while self._feeds.get(name) is feed and feed.is_current and self._manager.now_ms() < until_ms:
            await self._manager.jobs.pause(IDLE_MS)
        if self._feeds.get(name) is feed:
            del self._feeds[name]
        feed.keep_from(None)


class _Feed:
    def __init__(
        self, manager: FollowManager, session: Session, position: Position, *, compress: bool
    ) -> None:
        self.session = session
        self._manager, self._replication = manager, manager.role.replication
        self._effects = session.engine.effects
        keep_backlog(session.engine)
        self._frames = FrameWriter(compress=compress)
        self._history = self._replication.history.id, self._effects.breaks
        decision = self._replication.history.decide(
            position.id, position.offset, self._replication.feeder.ring()
        )
        self._flushes = self._replication.feeder.flushes
        self._resumes = isinstance(decision, Continue) and position.offset >= self._flushes.last_end
        self._offset = position.offset if self._resumes else self._effects.offset
        self._sent_ms = self._received_ms = manager.now_ms()
        self._received_bytes = 0
        session.kind = SessionKind.FOLLOWER
        self.keep_from(self._offset)

    @property
    def connected(self) -> bool:
        return self._replication.pump.sessions.get(self.session.id) is self.session

    @property
    def is_current(self) -> bool:
        same = self._history == (self._replication.history.id, self._effects.breaks)
        is_readable = self._effects.can_continue_from(self._offset) and self._offset >= self._flushes.last_end
        return same and is_readable and not self._replication.is_replica

    def close(self, reason: str) -> None:
        if self.connected:
            self._replication.pump.close(self.session, reason)

    def keep_from(self, offset: int | None) -> None:
        feeder = self._replication.feeder
        if offset is None:
            del feeder.kept_for[self]
        else:
            feeder.kept_for[self] = max(self._effects.start, min(offset, self._offset))
        feeder.check_ring()

    async def run(self) -> None:
        """Feeds until it raises."""
        await self._pause(0)
        if self._resumes:
            await self._send(b"+CONTINUE %b\r\n" % self._history[0].encode())
        else:
            await self._send_snapshot()
        while True:
            data = self._effects.read(self._offset, FRAME_BYTES) or b""
            self._offset += len(data)
            await self._send(data)
            if len(data) < FRAME_BYTES:
                await self._pause(
                    IDLE_POLL_INTERVAL_MS
                    if self._manager.now_ms() - self._sent_ms > IDLE_MS
                    else POLL_INTERVAL_MS
                )

    async def _send_snapshot(self) -> None:
        engine, settings = self.session.engine, self._replication.settings
        snapshot = PacedSnapshot(
            engine,
            {},
            limit_bytes=settings.window_bytes,
            newest_version=GRAPEVINE.newest_version,
            databases=range(engine.keyspace.shown_count),
            step_us=settings.step_us,
            step_share=settings.step_share,
            clock_ms=self._manager.now_ms,
            work_us=self._manager.work_us,
        )
        try:
            self._effects.reselect()
            self._offset = self._effects.offset
            history = self._history[0].encode()  # also the end mark: the decoder finds the end by itself
            await self._send(b"+FULLRESYNC %b %d\r\n$EOF:%b\r\n" % (history, self._offset, history))
            more = True
            while more:
                filled = (self._effects.offset - self._offset) / settings.window_bytes
                rest_ms = snapshot.rest_ms(min(1.0, filled / max(snapshot.progress, 0.01)))
                pieces: list[bytes] = []
                more = rest_ms > 0 or snapshot.step(pieces.append)
                await (self._send(pieces[0]) if any(pieces) else self._pause(rest_ms))
            await self._send(history)
        finally:
            snapshot.close()

    async def _send(self, data: bytes) -> None:
        for at in range(0, len(data), FRAME_BYTES):
            self._write(data[at : at + FRAME_BYTES])
            await self._pause(0)
            while self.session.output_pending_bytes >= self._replication.settings.pending_bytes:
                await self._pause(1)

    def _write(self, data: bytes) -> None:
        self.session.write(self._frames.frame(data))
        self._sent_ms = self._manager.now_ms()

    async def _pause(self, pause_ms: int) -> None:
        """Raises OSError if the feed cannot go on afterwards."""
        await self._manager.jobs.pause(pause_ms)
        now_ms = self._manager.now_ms()
        if not self.connected:
            raise OSError(self.session.close_reason)
        if not self.is_current:
            raise OSError("our role has changed, or it fell behind by client-output-buffer-limit replica")
        if self.session.input_bytes != self._received_bytes:
            self._received_bytes, self._received_ms = self.session.input_bytes, now_ms
        if now_ms - self._received_ms > self._replication.settings.timeout_ms:
            raise OSError("it was silent for longer than repl-timeout")
        if now_ms - self._sent_ms >= HEARTBEAT_MS:
            self._write(b"")
