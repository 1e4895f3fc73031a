"""Decides when a write is acknowledged, from the replicas' offsets and the in-sync set, and drives the reply
gate.

    replica's ACK -> feeder -> InSync.commit -> Gate.commit -> replies are sent
    time, gossip  -> InSync.tick -> the wanted set -> a proposal (primary_duties.py) -> note_decided

The guarantee of `quorum` starts when the shard's register records that mode. The gate closes earlier, when
the parameter is set. So a write that runs after the parameter changed is never acknowledged under the old
mode. A switch to `async` has the opposite order: first the register changes, then the gate opens. The
register takes a stricter mode only when the set has the earlier writes as that mode requires, so that a
failover under it loses none of them either.

A reply is held for at most twice write-quorum-timeout-ms plus one second. After one timeout (up to two,
depending on when the tick falls) the primary proposes to remove the slow member. If nothing is committed
within the whole limit, held replies end with an error that states what is known about the write. These times
stand still during a long request, because no acknowledgement is read then, and no replica can confirm half a
transaction.

While a replica that `write-quorum` requires is away, as in a restart, a write could not be confirmed, and a
pop would lose its job. So writes wait before they run, and held replies stay held, until the replica is back
or `absent_copy_ms` have passed. A replica that stops by plan first confirms all that has run. New writes
then wait in the same way, until it is back or out of the set. A successor cannot know who has stopped, so it
waits like that for each member of the set that it inherits.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from gossip.topology import ShardView, Topology
from node.cluster.in_sync import Copy, InSync, Standing
from node.cluster.time_limits import absent_copy_ms
from node.config.config import Config
from node.engine.reports.kept import checked, keep_until_changed, live
from node.engine.requests.engine import Engine
from node.engine.requests.phrases import unconfirmed_read
from node.replication.manager import ReplicationManager
from node.replication.sessions import Sessions
from node.replication.source import SyncStage
from node.write_refusals import Reason, WriteRefusals

log = logging.getLogger("grapevine.cluster")

ASYNC_BOUND_MS = 1000  # a replica may reconnect within this time and stay in the set, which saves votes
TICKS_PER_BOUND = 5
VOTES_MS = 1000  # the time to decide a new set on a busy machine
ABANDONED_MS = 500  # after a shorter wait, as in a planned failover, no client has closed for a timeout
# A replica that `write-quorum` can spare makes writes wait in every rolling restart, until it is voted out.
SPARE_ABANDONED_MS = 3000


class Durability:
    """Keeps the in-sync set and the gate of a primary.

    Args:
        changed: called when `tick` should run early.

    Attributes:
        write_refusal: the error for writes while there are too few copies; otherwise None. Clients get it
            only after their wait for an absent replica.
        on_long_wait: called with a reason before writes go on whose clients may have timed out.
        awaits_catch_up: a replica's next acknowledgement may change the set or the mode.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        replication: ReplicationManager,
        config: Config,
        refusals: WriteRefusals,
        member_id: str,
        clock_ms: Callable[[], int],
        changed: Callable[[], None],
    ) -> None:
        self.write_refusal: bytes | None = None
        self.awaits_catch_up = False
        self.on_long_wait: Callable[[str], None] = lambda _: None
        self._absent_since_ms: int | None = None  # None unless a required replica is away, or catches up
        self._stopped: set[str] = set()  # the members of the set that have stopped by plan, or may have
        self._abandoned_ms = ABANDONED_MS  # for the present wait
        self._holds_writes = False
        self._told_refusal: bytes | None = None  # the one that clients get
        self._stricter_from = 0  # while a stricter mode is not decided yet: the offset at which it was set

        self._engine = engine
        self._pump = pump
        self._feeder = replication.feeder
        self._throttling = replication.throttling
        self._config = config
        self._refusals = refusals
        self._member_id = member_id
        self._clock_ms: Callable[[], int] = lambda: clock_ms() - engine.halted_ms
        self._changed = changed

        self._shard = ShardView("")  # the shard that we lead
        self._in_sync: InSync | None = None  # None unless we lead
        self._progress_ms = 0  # when the last commit happened, or when no write was last waiting

        for name in ("write-durability", "write-quorum", "write-quorum-timeout-ms"):
            config.on_change(name, lambda _: self._configured())

    # -- queries

    @property
    def quorum_wanted(self) -> bool:
        """Whether the parameter is `quorum` or `fsync`. The register may lag behind it."""
        return self._config.text("write-durability") != "async"

    @property
    def synced_wanted(self) -> bool:
        """Whether the parameter is `fsync`: a copy counts only when the write is on its disk."""
        return self._config.text("write-durability") == "fsync"

    @property
    def copies_min(self) -> int:
        """How many copies an acknowledgement needs, including the primary's."""
        return self._config.integer("write-quorum")

    @property
    def blocking_copies(self) -> frozenset[str]:
        """The overdue in-sync replicas that had kept up earlier. Empty unless writes are refused."""
        if self._in_sync is None or self.write_refusal is None:
            return frozenset()
        return self._in_sync.fallen_behind

    @property
    def required_copies(self) -> frozenset[str]:
        """The replicas for which each commit waits, even before the vote on them; none unless we lead."""
        return frozenset() if self._in_sync is None else self._in_sync.required

    @property
    def in_sync_count(self) -> int:
        """The size of the decided set, which gossip may not show yet; 0 unless we lead."""
        return len(self._shard.in_sync)

    @property
    def awaits_vote(self) -> bool:
        """Whether no write can be committed until the voters record `quorum`, or a smaller set."""
        if self._in_sync is None:
            return False
        return self._in_sync.awaits_removal or (self.quorum_wanted and not self._shard.quorum)

    @property
    def expects_commit(self) -> bool:
        """Whether writes have run that are not committed, and enough copies are left to confirm them."""
        gate = self._engine.gate
        return gate.closed and not gate.settled and self.write_refusal is None

    @property
    def tick_ms(self) -> int | None:
        """The time within which a primary should call `tick` again; None if the idle beat is enough."""
        gate = self._engine.gate
        in_sync = self._in_sync
        is_busy = not gate.settled or self._holds_writes or (in_sync is not None and in_sync.has_applicants)
        return self._bound_ms // TICKS_PER_BOUND if gate.closed and is_busy else None

    @property
    def _bound_ms(self) -> int:
        if self.quorum_wanted or self._shard.quorum:
            return self._config.integer("write-quorum-timeout-ms")
        return ASYNC_BOUND_MS

    def has_lagged(self, member_id: str) -> bool:
        """As `InSync.has_lagged`; False unless we lead."""
        if self._in_sync is None:
            return False
        return member_id in self._feeder.source.overrun or self._in_sync.has_lagged(member_id)

    def info_fields(self, shard: ShardView) -> list[tuple[str, object]]:
        """Fields for INFO cluster. `shard` is this node's shard, as primary or as replica."""
        gate, effects = self._engine.gate, self._engine.effects
        keep_until_changed(self, self._config, self._refusals)
        is_closed = checked(getattr, gate, "closed")
        committed = live(getattr, gate, "copied") if is_closed else live(getattr, effects, "offset")

        if self._in_sync is not None:  # a primary knows of its own changes before gossip does
            shard = self._shard
        mode = "fsync" if shard.synced else "quorum" if shard.quorum else "async"

        refusal = self.write_refusal or self._refusals.fault or b""
        awaits_vote = self._in_sync is not None and self.quorum_wanted and not self._shard.quorum
        if awaits_vote and not refusal:
            refusal = b"NOREPLICAS write-durability quorum is not decided yet"  # writes would have to wait

        return [
            ("grapevine_write_durability", mode),
            ("grapevine_committed_offset", committed),
            ("grapevine_clients_held", live(getattr, gate, "waiting_count")),
            ("grapevine_writes_refused", refusal.decode()),
        ]

    # -- events from the shard role

    def lead(self, shard: ShardView, deposed: str) -> None:
        """Starts to lead this shard. `deposed` is the previous primary, if it did not hand over.

        A second call for the same epoch does nothing: only we change the in-sync set within an epoch, so our
        set is at least as new as gossip's.
        """
        if self._in_sync is not None and (shard.id, shard.epoch) == (self._shard.id, self._shard.epoch):
            return

        now_ms = self._clock_ms()
        self._in_sync = InSync(self._member_id, deposed=deposed, began_offset=self._engine.effects.offset)
        self._progress_ms = now_ms
        self._stricter_from = self._engine.effects.offset

        # After a handover we cannot know who has stopped, so writes wait for each member of the set.
        self._stopped = set() if deposed else set(shard.in_sync) - {self._member_id}

        if self._engine.gate.closed:
            self._engine.gate.close(self._engine.effects.offset)  # nothing is committed yet in a new epoch
        self._take_over(shard, now_ms)

    def step_down(self, why: str) -> None:
        """Stops leading. Held replies end with an error, because we may no longer acknowledge them."""
        if self._in_sync is None:
            return

        self._in_sync = None
        self.awaits_catch_up = False
        self._shard = ShardView("")

        # Opening the gate would send the held replies, so they are replaced first.
        self._end_held(why)
        self._engine.gate.open()
        self._pump.interrupt()

        self._refuse("")
        self._hold_writes(False)
        self._absent_since_ms = None
        self._stopped.clear()

    def propose(self, topology: Topology) -> tuple[str, ...] | None:
        """Returns the set that the caller must now propose, with the wanted mode; None for no change.

        The replicas are checked in this call. So each proposed member has every committed write, and every
        later commit waits for it.
        """
        in_sync = self._in_sync
        if in_sync is None or not self.tick(topology):
            return None
        in_sync.note_proposed(in_sync.wanted)
        return in_sync.wanted

    def decided(self, shard: ShardView) -> None:
        """Adopts the result of our proposal. No proposal is pending after this."""
        if self._in_sync is not None and (shard.id, shard.epoch) == (self._shard.id, self._shard.epoch):
            self._take_over(shard, self._clock_ms())

    def _take_over(self, shard: ShardView, now_ms: int) -> None:
        assert self._in_sync is not None
        self._shard = shard
        self._apply(self._in_sync)
        self._in_sync.note_decided(shard.in_sync, now_ms)

        # Without a replica in the set, no acknowledgement arrives to commit a write.
        self._engine.gate.on_uncommitted = None if self._in_sync.required else self.replica_acknowledged
        self.tick(None)

    def tick(self, topology: Topology | None) -> bool:
        """Checks the replicas. Returns True if a new set or durability mode should be proposed."""
        in_sync = self._in_sync
        if in_sync is None:
            return False

        now_ms = self._clock_ms()
        self.replica_acknowledged()
        while self._feeder.source.overrun:
            in_sync.note_overrun(self._feeder.source.overrun.pop(), now_ms)

        behind = self._behind()
        self.awaits_catch_up = bool(behind)
        if topology is not None:
            self._judge_replicas(in_sync, topology, behind, now_ms)

        # Writes are refused while there are too few copies, or nothing is committed.
        gate = self._engine.gate
        if not gate.closed or gate.settled:
            self._progress_ms = now_ms
        short = in_sync.short
        stuck = now_ms - self._progress_ms >= 2 * in_sync.bound_ms + VOTES_MS
        if stuck and not short:
            short = f"nothing was committed for {now_ms - self._progress_ms} ms"

        self._mind_absence(in_sync, now_ms, can_confirm=not short, behind=behind)
        self._let_replicas_leave()

        # While writes wait for an absent replica, held replies wait too: it may still confirm them.
        holds_replies = gate.closed and not gate.settled and gate.waiting_count
        if short and holds_replies and not self._holds_writes:
            self._end_held(short)
            self._pump.interrupt()
        self._refuse(short)

        # A stricter mode is proposed only when the set has the earlier writes as that mode requires.
        if self._wants_stricter:
            lagging = behind | (set(in_sync.wanted[1:]) - self._acknowledgements().keys())
            if any(in_sync.state(name) is Standing.LATE for name in lagging):
                return False  # until it has caught up, or is overdue

        is_decided_as_wanted = (
            in_sync.settled
            and frozenset(in_sync.wanted) == frozenset(self._shard.in_sync)
            and self.quorum_wanted == self._shard.quorum
            and self.synced_wanted == self._shard.synced
        )
        return not is_decided_as_wanted

    # -- inside

    def _judge_replicas(self, in_sync: InSync, topology: Topology, behind: set[str], now_ms: int) -> None:
        """Gives the in-sync set each replica's offset, and what gossip says about it."""
        members = topology.members
        offsets = self._acknowledgements()
        known = {*offsets, *in_sync.decided}
        usable = {name for name in known if name in members and members[name].usable}

        copies = {name: Copy(offset, name in usable - behind) for name, offset in offsets.items()}
        in_sync.tick(copies, self._engine.effects.offset, now_ms, dead=frozenset(known - usable))

    def _mind_absence(self, in_sync: InSync, now_ms: int, *, can_confirm: bool, behind: set[str]) -> None:
        """Holds writes from a required replica's departure until they can be confirmed, or time is up."""
        leaving = {each.member_id for each in self._feeder.source.attached() if each.is_leaving}
        present = (self._acknowledgements().keys() - leaving).intersection(in_sync.decided)
        self._stopped = (self._stopped | leaving).intersection(in_sync.decided) - present

        # The 1 is our own copy.
        are_too_few = 1 + len(present) < in_sync.copies_min <= len(in_sync.decided)
        are_enough = 1 + len(present - behind) >= in_sync.copies_min
        is_missed = in_sync.quorum and (are_too_few or bool(self._stopped))
        is_back = not in_sync.quorum or (can_confirm and are_enough and not self._stopped)

        if self.write_refusal is None:
            may_begin = self._absent_since_ms is None
        else:  # the refusal ends when a replica enters the set, even if it has stopped during that vote
            may_begin = can_confirm and not self._holds_writes

        if is_back:
            self._hold_writes(False)
            self._absent_since_ms = None
        elif is_missed and may_begin:
            self._absent_since_ms = now_ms
            self._hold_writes(True)
        elif self._absent_since_ms is not None:
            limit_ms = max(in_sync.bound_ms, absent_copy_ms(self._config.integer("router-timeout-ms")))
            if now_ms - self._absent_since_ms >= limit_ms:
                self._hold_writes(False)

        self._abandoned_ms = SPARE_ABANDONED_MS if can_confirm and are_enough else ABANDONED_MS

    def _hold_writes(self, holds: bool) -> None:
        if holds == self._holds_writes:
            return

        assert self._absent_since_ms is not None
        if holds:
            log.info("writes wait for a replica of the in-sync set")
        elif self._clock_ms() - self._absent_since_ms >= self._abandoned_ms:
            self.on_long_wait("it has left while its write waited for a replica")

        self._holds_writes = holds
        self._throttling.await_copy(holds)

    def _let_replicas_leave(self) -> None:
        """Closes the links of the replicas that want to stop, unless a write still depends on them."""
        if self._holds_writes and not self._engine.gate.settled:
            return
        for replica in [each for each in self._feeder.source.attached() if each.is_leaving]:
            if (session := self._pump.sessions.get(replica.session_id)) is not None:
                self._pump.close(session, "it is shutting down")

    def _configured(self) -> None:
        if self._in_sync is not None:
            self._stricter_from = self._engine.effects.offset
            self._apply(self._in_sync)
            if self._wants_stricter:
                self._feeder.ask_offsets()
            self._changed()

    @property
    def _wants_stricter(self) -> bool:
        return (self.quorum_wanted, self.synced_wanted) > (self._shard.quorum, self._shard.synced)

    def _behind(self) -> set[str]:
        """The online replicas whose acknowledgements do not prove yet that they have caught up."""
        offsets = self._acknowledgements()
        # For a stricter mode, a replica must also have all that was written before the mode was set.
        floor = self._stricter_from if self._wants_stricter else 0
        return {
            replica.member_id
            for replica in self._feeder.source.attached()
            if replica.member_id in offsets and offsets[replica.member_id] < max(floor, replica.proof_offset)
        }

    def _apply(self, in_sync: InSync) -> None:
        """Configures the gate and the in-sync set from the parameters and the register."""
        in_sync.quorum = self._shard.quorum
        in_sync.copies_min = self.copies_min
        in_sync.bound_ms = self._bound_ms

        # The gate closes as soon as the parameter asks for it, and opens only when the register agrees.
        gate = self._engine.gate
        if self.quorum_wanted or self._shard.quorum:
            if not gate.closed:
                self._engine.effects.activate()
                gate.close(self._engine.effects.offset)
                self._feeder.ask_always(True)
        elif gate.closed:
            gate.open()
            self._feeder.ask_always(False)
            self._pump.interrupt()

    def _acknowledgements(self) -> dict[str, int]:
        """The acknowledged offset of each online replica of our shard, by member id."""
        on_disk = self.synced_wanted or self._shard.synced

        offsets = {}
        for replica in self._feeder.source.replicas.values():
            is_ours = replica.shard_id == self._shard.id and replica.member_id
            if replica.stage is SyncStage.ONLINE and is_ours:
                offset = replica.ack_offset
                offsets[replica.member_id] = min(offset, replica.synced_offset) if on_disk else offset
        return offsets

    def replica_acknowledged(self) -> None:
        """Commits further writes after a replica has reported its offset."""
        in_sync = self._in_sync
        gate = self._engine.gate
        if in_sync is None or not in_sync.quorum or not gate.closed:
            return

        committed = in_sync.commit(self._acknowledgements(), self._engine.effects.offset)
        if committed > gate.copied:
            self._progress_ms = self._clock_ms()
            if gate.commit(committed):
                self._pump.interrupt()

            # Only a tick ends the refusal, so it should come at once.
            if self.write_refusal is not None and gate.settled:
                self._changed()

    def replica_online(self) -> None:
        """Called when a replica starts to receive our stream."""
        if self._in_sync is not None:
            if self._engine.gate.closed:
                self._feeder.ask_always(True)
            self._changed()

    def _refuse(self, short: str) -> None:
        refusal = f"NOREPLICAS not applied: shard {self._shard.id}: {short}".encode() if short else None
        self.write_refusal = refusal

        # Writes that wait for an absent replica get the error only when that wait ends.
        if self._holds_writes:
            refusal = None

        if refusal != self._told_refusal:
            if refusal is not None and self._told_refusal is None:
                log.warning("writes are refused: %s", short)
            elif refusal is None:
                log.info("writes are accepted again")
            self._told_refusal = refusal
            self._refusals.note(Reason.COPIES, refusal)

    def _end_held(self, why: str) -> None:
        ended = self._engine.gate.end_held(
            self._pump.sessions.values(),
            f"UNKNOWN applied here, and whether it stays is unknown: {why}".encode(),
            unconfirmed_read(why),
        )
        if ended:
            log.warning("%d replies ended without an acknowledgement: %s", ended, why)
