"""The data side of a simulated member: the real engine, replication and cluster glue, driven without trio.

A turn works as in the pump: execute, feed the replicas, recheck the lease, send the replies. Simulated
connections replace the pump's sockets. Everything else is the real node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final, cast

from chaos.sim.checkers import Violation
from chaos.sim.disk import MountedDisk
from chaos.sim.log_writer import SimulatedWriter
from chaos.sim.planted import plant
from chaos.sim.source_pipe import dial_source
from chaos.sim.streams import FULL_BYTES, End
from chaos.sim.tags import SimulatedPeers
from chaos.sim.tasks import Pending, SimulatedJobs
from gossip.register import RegisterError
from node.apply_config import watch_eviction
from node.backups.backup_commands import BackupCommands
from node.backups.manager import Backups
from node.cluster.applied_settings import AppliedSettings
from node.cluster.health import ClusterHealth
from node.cluster.serving import State
from node.cluster.settings import database_fields
from node.cluster.shard_change import join_shard, leave_shard
from node.cluster.shard_role import ShardRole
from node.cluster.tags import NodeTags
from node.commands import all_commands
from node.commands.tags import INVALIDATED
from node.config.config import Config
from node.engine.data.digest import digest
from node.engine.memory.smoothed_clock import SteadyClock
from node.engine.reports.info_sections import Sources
from node.engine.requests.reply import CommandError
from node.engine.requests.session import Session
from node.engine_factory import assemble_engine
from node.follow.manager import FollowManager
from node.lifecycle.housekeeping import Housekeeping
from node.persistence.append_log import EffectsWriter
from node.persistence.manager import Persistence
from node.replication import report
from node.replication.actions import Cause
from node.replication.data_set import OffsetMoved
from node.replication.link import LinkState
from node.replication.manager import ReplicationManager
from node.replication.spool import Spool
from node.write_refusals import WriteRefusals

if TYPE_CHECKING:
    from chaos.sim.process import Process

FEED_BYTES: Final = 1 << 20
SLOW_FEED_MS: Final = 20
NOBODY: Final = 1 << 62
CACHE_MS: Final = 30
TWICE: Final = 0.01
BLOCKING_MS: Final = (0, 3)


class Timer:
    """Calls `ring` when the process's clock reaches the time of the last `set`."""

    def __init__(self, process: Process, ring: Callable[[], None]) -> None:
        self._process, self._ring = process, ring
        self._due_ms = 0
        self._planned_ms = NOBODY  # the scheduled check, never later than `_due_ms`
        self._serial = 0

    def set(self, due_ms: int) -> None:
        """Sets the due time, on the process's clock."""
        self._due_ms = due_ms
        if due_ms < self._planned_ms:
            self._planned_ms = due_ms
            self._serial += 1
            self._process.at(due_ms, partial(self._tick_if_current, self._serial))

    def _tick_if_current(self, serial: int) -> None:
        if serial != self._serial:
            return
        self._planned_ms = NOBODY
        if self._process.now_ms() < self._due_ms:
            self.set(self._due_ms)
        else:
            self._ring()


class SimulatedWire:
    """Implements node.replication.replicator.Wire."""

    def __init__(self, process: Process, node: Node) -> None:
        self._process, self._node = process, node
        self._end: End | None = None
        self._attempt = 0
        self._held: bytearray | None = None  # what has arrived while we do not read

    def dial(self, host: str, port: int, connect_timeout_ms: int, timeout_ms: int) -> None:
        self._attempt += 1
        attempt = self._attempt

        def time_out() -> None:
            if attempt == self._attempt and self._node.replication.link.state is LinkState.DIALING:
                self._node.replication.replicator.broken(Cause.UNREACHABLE, "cannot be reached: timed out")
                self._process.settle()

        def done(end: End | None) -> None:
            if attempt != self._attempt:
                if end is not None:
                    end.close()
                return
            self._end = end
            replicator = self._node.replication.replicator
            if end is None:
                replicator.broken(Cause.REFUSED, "refused the connection")
            else:
                end.timeout_ms = timeout_ms
                end.on_message = self._on_message
                end.gone = self._gone
                replicator.connected()
            self._process.settle()

        self._process.dial(host, port, done)
        if connect_timeout_ms:
            self._process.later(connect_timeout_ms, time_out)

    def send(self, data: bytes) -> None:
        if self._end is not None:
            self._end.send(data)

    def hold(self, is_held: bool) -> None:
        if is_held and self._held is None:
            self._held = bytearray()
        elif not is_held and self._held is not None:
            unread, self._held = bytes(self._held), None
            if unread:
                self._node.replication.replicator.received(unread)

    def hang_up(self) -> None:
        self._attempt += 1
        self._held = None
        end, self._end = self._end, None
        if end is not None:
            end.close()

    def adopt(self, session: Session, received: bytes) -> None:
        end, self._end = self._end, None
        assert end is not None
        self._node.link = session
        unread, self._held = bytes(self._held or b""), None
        self._node.adopt(end, session, received + unread)

    def close(self, session: Session, reason: str) -> None:
        self._node.close(session, reason)

    def _on_message(self, data: bytes) -> None:
        if self._held is not None:
            self._held += data
            return
        self._node.update_time()
        self._node.replication.replicator.received(data)
        self._process.settle()

    def _gone(self, reset: bool) -> None:
        self._end = None
        text = "ended the connection: reset" if reset else "closed the connection"
        self._node.replication.replicator.broken(Cause.RESET, text)
        self._process.settle()


class SimulatedShardRole(ShardRole):
    """Stands in for the ClusterMember that commands use on a real node."""

    on_handover = None  # a simulated router has no primary endpoint

    tags: NodeTags

    @property
    def health(self) -> ClusterHealth:
        return self

    @property
    def shard_role(self) -> ShardRole:
        return self

    def myself_for(self, _session: Session) -> str:
        return self.id

    def pongs_ms(self, _member_ids: Iterable[str]) -> dict[str, int]:
        return {}


class Node:
    """Implements replication.sessions.Sessions and, for the commands that run here, node.context.NodeContext.

    Attributes:
        sessions: the connections of clients and replicas, and the one to our primary.
        link: the connection to our primary.
        persistence: the data on the machine's disk.
        glue_woken, replication_woken: `tick` has something to do.
    """

    def __init__(self, process: Process, config: Config, rng: Random) -> None:
        self._process = process
        self.config = config
        self.active_expiry = True
        self.sessions: dict[int, Session] = {}
        self.link: Session | None = None
        self.lease_check_ms = 0
        self.on_lease_check: Callable[[], None] | None = None
        self.stream_check_offset = 0
        self.on_stream_check: Callable[[], None] | None = None
        self.throttled = False
        self._ends: dict[int, End] = {}
        self._sent: dict[int, int] = {}  # the stream offset sent to each replica, by session id
        self._fed_ms: dict[int, int] = {}  # when each replica was last fed, while that is slow
        self._replies: list[tuple[Session, bytes]] = []
        self._withheld: dict[Session, bytes] = {}  # replies that wait for the next lease
        self._errors: list[BaseException] = []
        self._cache: dict[bytes, tuple[int, bytes]] = {}
        self._rng = rng
        self.run_id = f"{rng.getrandbits(160):040x}"
        self.started_ms = process.now_ms()
        self._steady = SteadyClock()
        clock = process.clock
        self.engine = assemble_engine(
            self,
            [*all_commands(), INVALIDATED],
            cluster=not config.flag("replication-group"),
            cluster_databases=config.integer("cluster-databases"),
            hash_key=rng.randbytes(16),
            clock_ms=clock.wall_ms,
            on_error=self._errors.append,
        )
        self.update_time()
        jobs = self.jobs = SimulatedJobs(self._later, process.dial)
        self._disk = MountedDisk(process.machine.data, lambda: process.alive)
        self.replication = ReplicationManager(
            self.engine,
            self,
            SimulatedWire(process, self),
            Spool(config, jobs, self._disk, self._blocking, process.now_ms),
            config,
            Random(rng.getrandbits(64)),
            clock_ms=process.now_ms,
            work_us=lambda: 0,
            new_id=lambda: "a" * 40 if "same-history" in process.bugs else f"{rng.getrandbits(160):040x}",
        )
        self.replication.feeder.retransmissions = lambda session: self._ends[session.id].retransmissions
        self.replication.feeder.fed_offset = lambda session: self._sent.get(session.id, session.feed_offset)
        refusals = WriteRefusals(self.engine)
        self.cluster = SimulatedShardRole(
            self.engine,
            self.replication,
            process,
            config,
            Random(rng.getrandbits(64)),
            jobs,
            refusals,
            migrate=self._move,
        )
        self.cluster.tags = NodeTags(cast("Any", self.cluster), self.cluster, SimulatedPeers(jobs))
        self._add_following(refusals)
        plant(process.bugs, self.cluster, self.follow)
        self._log: SimulatedWriter | None = None
        self._disk_rng = process.events.rng(f"{process.life} data")
        self._at_once = True  # disk calls take no time until the process has started
        self.persistence = Persistence(
            self.engine,
            self,
            self.replication,
            config,
            jobs,
            refusals,
            files=self._disk,
            blocking=self._blocking,
            clock_ms=process.now_ms,
            now_s=lambda: clock.wall_ms / 1000,
            work_us=lambda: 0,
            make_writer=self._make_writer,
            attach=self._attach,
        )
        self.cluster.files = self.persistence
        self.backups = Backups(
            self.engine,
            self,
            self.replication,
            config,
            lambda: cast("Any", self.cluster),
            BackupCommands(config, jobs, self._disk, self._blocking),
            clock_ms=process.now_ms,
            now_s=lambda: clock.wall_ms / 1000,
            work_us=lambda: 0,
        )
        self._settings = AppliedSettings(config)
        self._loaded = False
        watch_eviction(config, self.engine)
        self.housekeeping = Housekeeping(
            self.engine,
            now_ms=self.started_ms,
            work_us=lambda: 0,
            clock_us=lambda: 0,
            expiring=lambda: self.active_expiry and not self.replication.copy.is_loading,
        )
        self.glue_woken = self.replication_woken = True
        self.cluster.wake = self._wake_glue
        self.replication.wake = self._wake_replication
        self._glue_timer = Timer(process, self._ring_glue)
        self._replication_timer = Timer(process, self._ring_replication)

    def _add_following(self, refusals: WriteRefusals) -> None:
        process = self._process
        self.follow = FollowManager(
            self.cluster,
            self.config,
            refusals,
            self.jobs,
            process.events.rng(f"{process.life} follow"),
            dial=partial(dial_source, process, self._later),
            peers=SimulatedPeers(self.jobs),
            users=None,
            unix_ms=lambda: process.clock.wall_ms,
            work_us=lambda: 0,
        )
        self.follow.cluster_id = lambda: process.cluster.prefix

        self.info_sources: Sources | None = None
        self.info_sections = {
            "replication": lambda: report.info_fields(self.replication, process.now_ms),
            "cluster": lambda: (
                *self.cluster.info_fields(),
                *self.follow.info_fields(),
                *database_fields(self.config),
            ),
        }

    async def _move(self, primary: str) -> None:
        """Like ClusterNode's, but without its lock, because no operator sends commands here."""
        try:
            await (join_shard(self.cluster, primary) if primary else leave_shard(self.cluster))
        except (CommandError, RegisterError) as error:
            self._process.events.trace(f"{self._process.life} stays what it is: {error}")

    @property
    def is_replica(self) -> bool:
        return self.replication.is_replica

    @property
    def digest(self) -> int:
        """The digest of all data. It includes expired keys, because each machine has its own clock."""
        keyspace = self.engine.keyspace
        keyspace.set_clock_ms(0)
        try:
            return digest(keyspace)
        finally:
            self.update_time()

    def clock_us(self) -> int:
        return self._process.clock.wall_ms * 1000

    def update_time(self) -> None:
        """Updates the engine's clocks and checks the lease, as the pump does before it executes."""
        clock = self._process.clock
        wall_ms, now_ms = clock.wall_ms, clock.now_ms
        if "jumping-clock" not in self._process.bugs:
            wall_ms = self._steady.now_ms(wall_ms, now_ms)
        self.engine.set_clock_ms(wall_ms, now_ms)
        engine = self.engine
        if 0 < self.lease_check_ms <= now_ms and self.on_lease_check is not None and not self._replies:
            self.lease_check_ms = 0
            self.on_lease_check()
        is_over = 0 < engine.lease_until_ms <= now_ms
        if is_over and not (engine.cluster or engine.stale) and self.cluster.serving.state is State.CUT_OFF:
            engine.stale = True
            self.end_clients("the lease of this primary ended")

    # -- time ------------------------------------------------------------------------------------------------

    def holds(self, history: str, offset: int) -> bool:
        """Whether everything before `offset` of that history is in our data."""
        ours, replication = self.replication.history, self.replication
        if not replication.copy.is_whole:
            return False
        return (ours.id == history and replication.offset >= offset) or (
            ours.second_id == history and ours.second_end >= offset
        )

    def _wake_glue(self) -> None:
        self.glue_woken = True

    def _wake_replication(self) -> None:
        self.replication_woken = True

    def _ring_glue(self) -> None:
        self.glue_woken = True
        self._process.settle()

    def _ring_replication(self) -> None:
        self.replication_woken = True
        self._process.settle()

    def _later(self, delay_ms: int, do: Callable[[], None]) -> None:
        self._process.later(delay_ms, lambda: self._job(do))

    def _job(self, do: Callable[[], None]) -> None:
        self.update_time()
        if not self._loaded:  # a real load lasts many beats
            self.housekeeping.step()
        do()
        self._process.settle()

    # -- the disk --------------------------------------------------------------------------------------------

    async def find(self) -> bool:
        """Finds the data on disk before gossip starts, as node/server.py does.

        Raises:
            LoadError: the data on disk is invalid.
        """
        with self.persistence.before_loading():
            self._settings.follow(self._process.topology)
        found = await self.persistence.stored.find(log_is_switched=self._settings.decides("appendonly"))
        self.replication.data.begin_loading(self.persistence.stored.found)
        return found

    async def load(self, found: bool) -> None:
        """Loads the data, while the member already votes.

        Raises:
            LoadError: as `find`.
        """
        self._at_once = not found
        await self.persistence.load(keep_expired=True)
        if (stored := self.persistence.stored.found) is not None and self.engine.keyspace.evicted:
            self._process.cluster.terms.trimmed(stored.id, self.replication.history.id)
        self._at_once = False
        self.cluster.loaded()
        self._loaded = True
        self.follow_settings()
        self._beat()

    def follow_settings(self) -> None:
        """Applies the cluster's settings, once the data is loaded."""
        if self._loaded:
            self._settings.follow(self._process.topology)

    def _beat(self) -> None:
        """The periodic work of node/server.py. docs/internals/simulator.md lists what is left out."""
        self.persistence.tick()
        self.housekeeping.tick()
        self.housekeeping.step()
        self._later(self._process.cluster.beat_ms, self._beat)

    async def _blocking(self, work: Callable[..., Any], /, *args: Any) -> Any:
        if not self._at_once:
            done: Pending[None] = Pending()
            self._later(self._disk_rng.randint(*BLOCKING_MS), lambda: done.settle(None))
            await done
        return work(*args)

    def _make_writer(self) -> EffectsWriter:
        return SimulatedWriter(
            self._disk,
            self._disk_rng,
            self._process.now_ms,
            self._later,
            forgetful="trust-fsync" in self._process.bugs,
        )

    def _attach(self, writer: EffectsWriter | None) -> None:
        self._log = cast("SimulatedWriter | None", writer)

    def has_on_disk(self, history: str, offset: int) -> bool:
        """Like `holds`, but the data must also be on disk."""
        return self._log is not None and self._log.kept >= offset and self.holds(history, offset)

    def tick(self) -> None:
        """Ticks the cluster glue and replication, if they were woken."""
        now_ms = self._process.now_ms()
        if self.glue_woken:
            self.glue_woken = False
            self._glue_timer.set(max(now_ms + 1, self.cluster.tick(now_ms)))
        if self.replication_woken:
            self.replication_woken = False
            self.update_time()
            self._replication_timer.set(max(now_ms + 1, self.replication.tick(now_ms)))

    # -- connections -----------------------------------------------------------------------------------------

    def accept(self, end: End, address: str) -> None:
        """Accepts a new connection."""
        self.adopt(end, Session(self.engine, address=address), b"")

    def adopt(self, end: End, session: Session, received: bytes) -> None:
        """Attaches `session` to the connection `end`."""
        self.sessions[session.id] = session
        self._ends[session.id] = end
        end.on_message = lambda data: self._on_message(session, data)
        end.gone = lambda reset: self._gone(session, reset)
        end.room = self._process.settle
        if received:
            self._on_message(session, received)

    def close(self, session: Session, reason: str = "") -> None:
        """Closes a session as the pump does. Unsent output is lost."""
        if self.sessions.get(session.id) is not session:
            return
        if reason and not session.close_reason:
            session.close_reason = reason
        del self.sessions[session.id]
        self._sent.pop(session.id, None)
        self._fed_ms.pop(session.id, None)
        self._ends.pop(session.id).close()
        session.unwatch()
        resume, session.on_resume, session.on_drained = session.on_resume, None, None
        if resume is not None:
            resume(session)
        self.replication.on_close(session)
        self.cluster.migrations.imports.on_close(session)

    @property
    def pump(self) -> Node:
        """The simulated node is its own pump."""
        return self

    def interrupt(self) -> None:
        """Does nothing, because replicas are fed at the end of every event."""

    def end_clients(self, reason: str, *, spares_proxies: bool = False) -> None:
        """Closes all client connections, as the pump does. No simulated client is a proxy."""
        del spares_proxies
        for session in list(self.sessions.values()):
            if session.is_client:
                self.close(session, reason)

    def release_replies(self) -> None:
        """Sends the withheld replies, as the pump does."""
        withheld, self._withheld = self._withheld, {}
        for session, reply in withheld.items():
            self._send_reply(session, reply)

    def drop_replies(self) -> None:
        """Closes their clients instead, so the outcome is *unknown* to them."""
        while self._withheld:
            self.close(self._withheld.popitem()[0], "the lease ended before the reply could leave")

    def drop_closed_clients(self, reason: str) -> None:
        """Does nothing, because a simulated client's requests end with its connection."""

    def backlog(self, earlier: dict[Session, int] | None = None) -> dict[Session, int]:
        """Always empty, because a simulated request runs when it arrives."""
        del earlier
        return {}

    def resume_stalled(self) -> None:
        """Resumes the paused clients, as the pump does."""
        for session in list(self.sessions.values()):
            if session.stalled:
                session.resume()
                self._process.later(0, partial(self._on_message, session, b""))

    @property
    def replies_waiting(self) -> bool:
        """Whether an executed command's reply has not been sent yet."""
        return bool(self._replies)

    @property
    def _writes(self) -> int:
        """Counts the changes that commands make. A read may evict, and is no write."""
        return self.engine.keyspace.changes - self.engine.keyspace.evicted

    def _on_message(self, session: Session, data: bytes) -> None:
        self.update_time()
        if self.sessions.get(session.id) is not session:
            return
        before = self._writes
        reply = self._execute(session, data)
        if session.applied_failure:  # the stream does not fit the replica's data
            raise Violation(f"prefix: {self._process.life}: {session.applied_failure}")
        if session.id not in self.sessions:
            self._process.turn()  # the command closed the session
            return
        if self._writes > before and not session.apply_stream:
            self._process.executed(self._ends[session.id])
        if reply and not session.is_client:
            self._ends[session.id].send(reply)  # the last reply of the handshake must precede the stream
        elif reply:
            self._replies.append((session, reply))
        self._process.turn()

    def _execute(self, session: Session, data: bytes) -> bytes:
        """Executes the data, and returns the reply. A planted bug may alter either."""
        bugs = self._process.bugs
        if "early-reply" in bugs:
            self.engine.gate.open()
        if not session.is_client or not bugs:
            return session.feed(data)
        now_ms, reading = self._process.now_ms(), b"\r\nGET\r\n" in data
        if "cached-read" in bugs and reading:
            kept_ms, kept = self._cache.get(data, (0, b""))
            if now_ms - kept_ms < CACHE_MS:
                return kept
            reply = session.feed(data)
            self._cache[data] = now_ms, reply
            return reply
        if "twice" in bugs and not reading and self._rng.random() < TWICE:
            session.feed(data)
        return session.feed(data)

    def _gone(self, session: Session, reset: bool) -> None:
        self.close(session, "connection reset" if reset else "closed by the client")
        self._process.settle()

    # -- the second half of a turn ---------------------------------------------------------------------------

    def feed_replicas(self) -> None:
        """Sends the new effects to the log and the replicas. This comes before any reply."""
        effects = self.engine.effects
        log = self._log
        if log is not None:
            log.take(effects)
            self.engine.gate.log(log.safe)
            if self.link is not None and self.link.id in self.sessions:
                self.link.note_synced(log.kept, log.promises_disk)
        if not self.sessions:
            effects.keep_for_feeds(None)
            return
        feeds = [each for each in self.sessions.values() if each.is_feed]
        oldest: int | None = None
        for session in feeds:
            end = self._ends[session.id]
            self._say(session, end)
            at = self._sent.setdefault(session.id, session.feed_offset)
            has_room = end.flying_bytes < FULL_BYTES and not session.output_pending_bytes
            if at < effects.offset and has_room and (feed_bytes := self._feed_bytes(session)):
                data = effects.read(at, feed_bytes)
                if data is None:
                    self.close(session, f"the replica fell behind the backlog (wants {at})")
                    continue
                end.send(data)
                at = self._sent[session.id] = at + len(data)
            undelivered = max(at - end.flying_bytes, effects.start)
            oldest = undelivered if oldest is None else min(oldest, undelivered)
        effects.keep_for_feeds(oldest)
        if 0 < self.stream_check_offset <= effects.offset and self.on_stream_check is not None:
            self.stream_check_offset = 0
            self.on_stream_check()

    def _feed_bytes(self, session: Session) -> int:
        """How much of the stream this replica may get now."""
        process, limit_bytes = self._process, self._process.machine.feed_bytes
        if not limit_bytes:
            return FEED_BYTES
        if process.events.now_ms < self._fed_ms.get(session.id, 0) + SLOW_FEED_MS:
            return 0
        self._fed_ms[session.id] = process.events.now_ms
        process.later(SLOW_FEED_MS, process.settle)
        return limit_bytes

    def let_replies_leave(self) -> None:
        """Sends the replies. If the lease has expired meanwhile, it withholds them."""
        for error in self._errors:
            if isinstance(error, OffsetMoved):
                raise Violation(f"only-leader: {self._process.life}: {error}")
            raise error
        if self._replies:
            self._send_replies()
        if not self.sessions:
            return
        self.engine.gate.take_released()  # all sessions are checked below anyway
        for session in [
            each
            for each in self.sessions.values()
            if each.output_pending_bytes or each.closing or each.on_drained is not None
        ]:
            self._say(session, self._ends[session.id])
            if session.closing:
                self.close(session)

    def _send_replies(self) -> None:
        engine, process = self.engine, self._process
        lease_ran = engine.lease_until_ms != 0 and engine.monotonic_now_ms < engine.lease_until_ms
        late = lease_ran and process.now_ms() >= engine.lease_until_ms and not process.careless
        replies, self._replies = self._replies, []
        for session, reply in replies:
            if late or session in self._withheld:
                self._withheld[session] = self._withheld.get(session, b"") + reply
            else:
                self._send_reply(session, reply)

    def _send_reply(self, session: Session, reply: bytes) -> None:
        end = self._ends.get(session.id)
        if end is not None:
            self._process.answers(end, reply, held=False)
            end.send(reply)

    def _say(self, session: Session, end: End) -> None:
        """Sends the output that a session got outside its own turn."""
        if session.output_pending_bytes and end.flying_bytes < FULL_BYTES:
            data = session.take_output()  # excludes held replies
            if data and session.is_client:
                self._process.answers(end, data, held=True)
            end.send(data)
        if session.on_drained is not None and not session.output_pending_bytes:
            session.on_drained(session)
