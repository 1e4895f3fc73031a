"""Failure detection and dissemination: SWIM with Lifeguard, as one core.

Events go in (a decoded datagram, a clock tick, a local call), and actions come out (send a packet, check a
port, a member changed). The caller provides `now_ms` and a seeded `random.Random`, so the shell, the tests
and the simulator drive the same object.

    probe       Each interval we probe one member, directly and then through others (probes.py). A member
                that answers neither is accused.
    suspicion   Members that receive the accusation probe the accused at once, and confirm it if that fails.
                The accused gets it with the next packet, and refutes it by raising its incarnation.
    news        Updates are piggybacked on every packet. While there are any, extra packets are sent too.
    reconnect   Dead members are probed periodically, so that a healed partition merges again.
    stall       A late timer shows that this process was paused. Silence in that time proves nothing, so
                probes and suspicions are extended by it.

Source: SWIM (Das, Gupta, Motivala 2002); Lifeguard (arXiv 1707.00788).
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable
from dataclasses import replace
from random import Random
from typing import Final

from foundation.timer_alignment import on_beat
from gossip.actions import (
    CheckPort,
    CopyChanged,
    DuplicateFound,
    ExchangeWith,
    FetchFrom,
    IncarnationRaised,
    MemberChanged,
    RegisterReceived,
    RolledBack,
    Send,
)
from gossip.arrivals import Arrivals
from gossip.awareness import Awareness
from gossip.broadcast import Broadcast
from gossip.config import GossipConfig
from gossip.duplicates import DuplicateWatch, is_younger
from gossip.member_role import Workload
from gossip.members import PRESENT, Change, Member, Members, MemberStatus
from gossip.messages import (
    HEADER_BYTES_MAX,
    NOTHING_STORED,
    Ack,
    Address,
    Alive,
    Claim,
    Envelope,
    Forgot,
    Left,
    MemberClaim,
    MemberRecord,
    Message,
    Meta,
    Nack,
    News,
    Ping,
    PortRefused,
    ProbeFor,
    RegisterNews,
    Suspect,
    Vitals,
    encode_claim,
    encode_news,
)
from gossip.pacing import SMALL_CLUSTER, TokenBucket, pause_ms
from gossip.probes import Probes
from gossip.refusal import Refusals
from gossip.suspicion import Suspicion

type Action = (
    Send
    | CheckPort
    | ExchangeWith
    | FetchFrom
    | MemberChanged
    | RegisterReceived
    | CopyChanged
    | IncarnationRaised
    | RolledBack
    | DuplicateFound
)


BURST_PAUSE_MS: Final = 10
"""The least time between two rounds of news. Updates that arrive meanwhile share the next round."""
SETTLE_MS: Final = 10_000
"""For this long after our start, a member's own report of having no data outranks second-hand offsets.

After a restart of all nodes those offsets are outdated. Later they may describe a copy that it has received.
"""
BEAT_LATE_MS: Final = 20
"""A timer may be delayed by at most this much to align it with a beat."""
REFUSED_RESEND_MS: Final = 100
FETCH_PAUSE_MS: Final = 50
CATCH_UP_PAUSE_MS_MIN: Final = 400
ROUTINE_BURST: Final = 5
"""More routine updates in a row than this count as a flood."""
FLOOD_PAUSES: Final = 3
"""In a flood, fetches and exchanges are this many pauses (pacing.py) apart. As many quiet ones end it."""
BUSY_STRETCH_MAX: Final = 3
"""That time grows up to so many times while we or the voters are slow."""
CROWDED_STRETCH_MAX: Final = 6
"""With long timings it grows by three quarters of their factor, up to this. The share was found by trial."""
MEMBERS_PER_HUB: Final = 16
CATCH_UP_EXCHANGES: Final = 2
"""After a flood of news (broadcast.py) we exchange state often, until this many bring nothing new."""
STRANGERS_MAX: Final = 256
STRANGER_PAUSE_MS: Final = 1_000
CONFIRMERS: Final = 8
"""About this many members probe a suspect at once to confirm, however large the cluster is."""
SILENCE_PROBES_MAX: Final = 4
"""Limits urgent probes. If more primaries fall silent, we are probably slow and they use other voters."""
BUSY_LEASES: Final = 3
"""After a voter's late reply, the voters count as busy for this many leases."""
FAREWELLS_MAX: Final = 32
MAJORITY_HOPS_MAX: Final = 12
"""Enough hops for thousands of members, and few enough that evidence caught in a loop soon ages."""


class Detector:
    """The failure detector of one member.

    Every public method that takes `now_ms` may queue actions, which `actions()` returns. `now_ms` must not
    decrease.

    Args:
        me: our member id.
        meta: the metadata that we announce.
        incarnation: must exceed every incarnation that we used before.
    """

    def __init__(
        self, me: str, meta: Meta, incarnation: int, config: GossipConfig, rng: Random, now_ms: int
    ) -> None:
        self.me = me
        self.meta = meta
        self.incarnation = incarnation
        self.leaving = self.stopping = False
        self.workload: Callable[[], Workload] = Workload

        self.offset = -1
        self.stored = NOTHING_STORED
        self.epoch_seen = 0
        self.registers_sum = 0
        self.serial = 0
        """The serial of our state file as it is on disk."""
        self.voters: tuple[str, ...] = ()
        self.has_slot_map = False
        """Whether we know any decided slot map. The core sets it."""

        self.config = config
        self.awareness = Awareness(config.awareness_max)
        self.members = Members(
            me,
            self._new_suspicion,
            members_max=config.members_max,
            tombstones_max=config.tombstones_max,
            dead_keep_ms=config.dead_keep_ms,
        )
        self.refusals = Refusals(me)
        self.news: Broadcast[Claim] = Broadcast(config.news_max)

        self._duplicates = DuplicateWatch()
        self._rng = rng
        self._out: list[Action] = []
        self._arrivals = Arrivals()
        self._probes = Probes(self.members, self.awareness, config, rng, self._send, self._gets_only_pings)

        self._checked_ms: OrderedDict[str, int] = OrderedDict()  # by member: when its port was last checked
        self._strangers_ms: OrderedDict[str, int] = OrderedDict()  # by sender: our last greeting
        self._fetch_due_ms = now_ms
        self._catch_up_left = 0  # how many more exchanges the flood needs
        self._routine_news = TokenBucket(ROUTINE_BURST)
        self._flooded_until_ms = 0
        self._voters_busy_until_ms = 0
        self._overdue_voters_ms: dict[str, int] = {}  # when each was reported silent
        self._stall_ms = max(config.stall_ms, config.probe_timeout_ms * 4 // 5)
        self._behind_until_ms = 0  # one lease after our last late timer

        self.majority_ms = 0
        """When a majority of the voters was last known to be reachable, directly or by gossip; 0: never."""
        self._majority_hops = 0
        self.last_answer_ms = 0
        """When any member last answered a probe or request of ours; 0: never."""
        self.vitals_revision = 0
        """Counts changes of other members' offsets and epochs, which are too frequent to announce singly."""
        self.vitals_moved: set[str] = set()
        """The members whose vitals have changed. The reader empties the set."""
        self._stale_accuser = False  # the message at hand holds an accusation that we have refuted
        self._kept: Callable[[str], bool] = lambda _member: False

        self._now_ms = now_ms
        self._settled_ms = now_ms + SETTLE_MS
        self._probe_due_ms = now_ms + rng.randrange(config.probe_interval_ms)
        self._gossip_due_ms = now_ms
        # A longer probe interval is meant to reduce load and lengthens suspicions, so news may be slower too.
        self._gossip_interval_ms = max(config.gossip_interval_ms, config.probe_interval_ms // 4)
        self._gossiped_ms = now_ms - self._gossip_interval_ms
        self._exchange_due_ms = now_ms + self.exchange_pause_ms()
        self._reconnect_due_ms = now_ms + config.reconnect_interval_ms

    # -- queries ----------------------------------------------------------------------------------------

    def actions(self) -> list[Action]:
        """Returns the queued actions in order, and empties the queue."""
        out, self._out = self._out, []
        return out

    def next_due_ms(self) -> int:
        """When to call `tick` next, unless something else happens before."""
        due_ms = min(self._probe_due_ms, self._exchange_due_ms, self._reconnect_due_ms)
        if self._gossip_due_ms < due_ms and len(self.news):
            due_ms = self._gossip_due_ms
        due_ms = self._probes.next_due_ms(due_ms)

        suspicion_ms = self.members.next_due_ms()
        if suspicion_ms is not None and suspicion_ms < due_ms:
            due_ms = suspicion_ms

        resend_ms = self.refusals.next_due_ms(REFUSED_RESEND_MS)
        return due_ms if resend_ms is None or resend_ms > due_ms else resend_ms

    @property
    def quiet(self) -> bool:
        """Whether there is no news to send, no suspected member, and no evidence to report."""
        return (
            not len(self.news)
            and self.members.next_due_ms() is None
            and self.refusals.next_due_ms(REFUSED_RESEND_MS) is None
        )

    @property
    def is_catching_up(self) -> bool:
        """Whether there was more news than gossip can carry, so that we rely on state exchanges."""
        return self._catch_up_left > 0

    def is_behind(self, now_ms: int) -> bool:
        """Whether this process has stalled within the last lease, or its timers are overdue now."""
        return now_ms < self._behind_until_ms or now_ms - self.next_due_ms() > self._stall_ms

    def envelope(self, message: Message, news: tuple[Claim, ...] = ()) -> Envelope:
        """Wraps `message` with our id and vitals."""
        age_ms = max(0, self._now_ms - self.majority_ms) if self.majority_ms else -1
        vitals = Vitals(
            self.incarnation,
            self.offset,
            self.epoch_seen,
            self.registers_sum,
            age_ms,
            self._majority_hops,
            self.serial,
            *self.stored,
        )
        return Envelope(self.me, vitals, message, news)

    def records(self) -> tuple[MemberRecord, ...]:
        """Our half of a state exchange: our own record first, then all listed members."""
        status = "left" if self.leaving else "alive"
        mine = MemberRecord(status, self.me, self.incarnation, self.meta, self.offset, self.serial)
        return (mine, *[member.record(self._now_ms) for member in self.members])

    def failure_reports(self, member: str) -> tuple[str, ...]:
        """The current accusers of `member`, in order of arrival; empty unless it is suspect."""
        listed = self.members.get(member)
        return () if listed is None or listed.suspicion is None else tuple(listed.suspicion.accusers)

    def neighbours(self) -> list[Member]:
        """The present members from our id on, voters last. Members that ask the first few share the load."""
        return sorted(
            self.members.all_present(), key=lambda each: (each.id in self.voters, each.id < self.me, each.id)
        )

    def hubs(self) -> list[Member]:
        """The few members with which all exchange state in a flood, so that two or three rounds do.

        Voters are avoided, because they are busy enough.
        """
        ranked = sorted(self.members.all_present(), key=lambda each: (each.id in self.voters, each.id))
        return ranked[: 2 + len(ranked) // MEMBERS_PER_HUB]

    def has_refused_evidence(self, member: str) -> bool:
        """Whether our kernel reported the end of the member's process, and it has been silent since.

        The report must be about its current incarnation.
        """
        listed = self.members.get(member)
        return listed is not None and self.refusals.evidence(member, listed.incarnation)

    # -- calls of our own process -----------------------------------------------------------------------

    def set_decided(
        self, voters: tuple[str, ...], registers_sum: int, epoch_seen: int, kept: Callable[[str], bool]
    ) -> None:
        """Updates the values derived from the registers.

        `kept` returns whether a register names a member. Such a member stays listed even if it is dead.
        """
        self.voters = voters
        self.registers_sum = registers_sum
        self.epoch_seen = epoch_seen
        self._kept = kept

    def update_self(self, meta: Meta, now_ms: int) -> None:
        """Announces a change of this member to the cluster."""
        self._now_ms = max(self._now_ms, now_ms)
        if meta != self.meta:
            self.meta = meta
            self._raise_above(self.incarnation)

    def update_offset(self, offset: int) -> None:
        """Sets our replication offset. A small cluster hears at once that we have gained a copy.

        CLUSTER SLOTS lists a replica only then, and a client keeps the first map that it gets.
        """
        has_gained = self.offset < 0 <= offset
        self.offset = offset
        if has_gained and self._small:
            for member in self.members.all_present():
                self._out.append(Send(member.meta.bus_address, self.envelope(News())))

    def announce(self, now_ms: int) -> None:
        """Spread our own alive claim (after a start, or after joining)."""
        self._now_ms = max(self._now_ms, now_ms)
        self._arrivals.prolong(self._now_ms)
        self._spread(Alive(self.me, self.incarnation, self.meta))

    def resume(self, records: tuple[MemberRecord, ...], now_ms: int) -> None:
        """Lists the members of our state file. In a large cluster they are awaited (arrivals.py).

        We then drop the file's suspicions and offsets, which would spread as news. An awaited member counts
        as alive, so its old offset could also make it a primary before it runs.
        """
        if len(records) > SMALL_CLUSTER:
            records = tuple(
                replace(each, offset=-1, status="alive" if each.status == "suspect" else each.status)
                for each in records
            )

        self.merge(records, self.me, now_ms)

        # The merge has queued every member as news, which would count as a flood.
        if len(records) > SMALL_CLUSTER:
            self.news.clear()
            self.news.overflowed = False
            self._catch_up_left = 0

        self._arrivals.expect([each.member for each in records], now_ms)

    def spread_register(self, news: RegisterNews, now_ms: int) -> None:
        """Gossips a decided value. For a large value only its name and version are sent."""
        self._now_ms = max(self._now_ms, now_ms)
        encoded = encode_news(news)
        if len(encoded) > self._room_bytes() // 2:
            # The receivers fetch it when they see our higher sum of versions.
            news = replace(news, data=None)
            encoded = encode_news(news)
        self._queue(("register", news.name), news, len(encoded), routine=True)

    def merge(self, records: tuple[MemberRecord, ...], sender: str, now_ms: int) -> None:
        """Merges the state that `sender` sent in a state exchange."""
        self._now_ms = max(self._now_ms, now_ms)
        for record in records:
            if self._knows(record):  # true for nearly all records
                continue
            if record.status in ("suspect", "dead") and self._is_awaited(record):
                continue  # the sender may have saved that when all members stopped

            alive = Alive(record.member, record.incarnation, record.meta)
            if record.member == self.me:
                # An exchange has no accusers, so the sender stands in for one.
                reported: MemberClaim = alive
                if record.status in ("suspect", "dead"):
                    reported = Suspect(self.me, record.incarnation, sender)
                elif record.status == "left":
                    reported = Left(self.me, record.incarnation)
                self._about_me(reported)
                self._compare(record.serial, sender)
                continue

            for change in self.members.exchanged(record.status, alive, sender, now_ms, record.dead_ms):
                self._changed(change)

            listed = self.members.get(record.member)
            if listed is None:
                continue

            # A second-hand offset may be from before the member's restart: see SETTLE_MS.
            reported_no_data = listed.epoch_seen > 0 and listed.offset < 0
            trusts_own_report = reported_no_data and self._now_ms < self._settled_ms
            if record.offset > listed.offset and not trusts_own_report:
                self._note_vitals(listed, record.offset)
            listed.serial = max(listed.serial, record.serial)

    def _is_awaited(self, record: MemberRecord) -> bool:
        """Whether the record is about an awaited member (arrivals.py), and no newer than our own."""
        listed = self.members.get(record.member) if record.member in self._arrivals else None
        return listed is not None and record.incarnation <= listed.incarnation

    def _knows(self, record: MemberRecord) -> bool:
        """A quick test that a record holds nothing new. False only means that it takes the long way."""
        listed = self.members.get(record.member)
        return (
            listed is not None
            and record.status == "alive"
            and record.meta is listed.meta
            and record.incarnation <= listed.incarnation
            and record.offset <= listed.offset
            and record.serial <= listed.serial
        )

    def leave(self, now_ms: int) -> None:
        """Announces that we leave, and stops refuting claims about us.

        The voters and some other members are told directly, and the rest by gossip.
        """
        self._now_ms = max(self._now_ms, now_ms)
        self.leaving = True
        farewell = Left(self.me, self.incarnation)
        self._spread(farewell)

        first = [member for member in self.members if member.id in self.voters and member.status in PRESENT]
        rest = [member for member in self.members.all_present() if member not in first]
        self._rng.shuffle(rest)

        for member in (first + rest)[:FAREWELLS_MAX]:
            self._out.append(Send(member.meta.bus_address, self.envelope(News(), (farewell,))))

    def majority_there(self, at_ms: int, hops: int = 0) -> None:
        """Notes that we, or a member `hops` hops away, reached a majority of the voters at `at_ms`."""
        if at_ms > self.majority_ms:
            self.majority_ms = at_ms
            self._majority_hops = hops

    def answered(self, member: str, now_ms: int) -> None:
        """Counts a member's reply to a lease or register request as an answered probe."""
        listed = self.members.get(member)
        if listed is not None:
            listed.answered_ms = now_ms
            self.last_answer_ms = now_ms

    def answered_late(self, member: str, now_ms: int) -> None:
        """Notes a reply that took longer than a probe waits. From a voter, it shows that they are busy."""
        if member in self.voters:
            self._voters_busy_until_ms = now_ms + BUSY_LEASES * self.config.lease_ms

    def report_silent(self, member: str, now_ms: int) -> None:
        """Probes `member` at once, directly and indirectly, because an expected message is overdue."""
        self._now_ms = max(self._now_ms, now_ms)
        if member in self.voters and not self._small:
            self._overdue_voters_ms[member] = self._now_ms

        listed = self.members.get(member)
        room = self._small or len(self._probes) < SILENCE_PROBES_MAX
        if listed is not None and listed.status in PRESENT and room:
            self._probes.start(listed, self._now_ms, urgent=True)

    def report_broken(self, member: str, now_ms: int) -> None:
        """Probes `member` and checks its port at once, after a refused or reset connection."""
        self._now_ms = max(self._now_ms, now_ms)
        listed = self.members.get(member)
        if listed is None or listed.status not in PRESENT or member in self._arrivals:
            return
        self._probes.start(listed, self._now_ms, urgent=True)
        self._check_port(listed)

    def probe(self, member: str, now_ms: int) -> None:
        """Probes `member` for the vitals in its reply.

        In a large cluster every shard may be doing this at once, so helpers are asked only after a timeout.
        A dead member is probed too, because the news of its start may be slow there.
        """
        self._now_ms = max(self._now_ms, now_ms)
        listed = self.members.get(member)
        if self._small:
            self.report_broken(member, now_ms)
        elif listed is not None and listed.status is not MemberStatus.LEFT:
            self._probes.start(listed, self._now_ms)

    def ask_if_busy(self, member: str, now_ms: int) -> tuple[int, bool]:
        """Probes `member`, and returns its `busy_ms` and `refuses` so far."""
        self._now_ms = max(self._now_ms, now_ms)
        listed = self.members.get(member)
        if listed is None or listed.status not in PRESENT:
            return 0, False
        self._probes.start(listed, self._now_ms)
        return listed.busy_ms, listed.refuses

    def check_port(self, member: str, now_ms: int) -> None:
        """Checks whether the process has ended, even for a dead member: our voter needs its own proof."""
        self._now_ms = max(self._now_ms, now_ms)
        listed = self.members.get(member)
        if listed is not None and listed.status is not MemberStatus.LEFT:
            self._check_port(listed)

    def datagram_refused(self, address: Address, now_ms: int) -> None:
        """Handles an ICMP port unreachable from `address`."""
        for member in self.members:
            if member.meta.bus_address == address and (self._small or self._watches(member)):
                self.report_broken(member.id, now_ms)

    @property
    def _small(self) -> bool:
        return len(self.members) <= SMALL_CLUSTER

    def _watches(self, member: Member) -> bool:
        """Whether we are a voter or share the member's shard.

        In a large cluster only such members react to its failure. Every primary notices when a voter dies,
        and all their reports would overload the remaining voters.
        """
        return self.me in self.voters or self._shares_shard(member)

    def _shares_shard(self, member: Member) -> bool:
        return member.meta.shard_id == self.meta.shard_id != ""

    def checked(self, member: str, incarnation: int, refused: bool, now_ms: int) -> None:
        """Handles a certain result of CheckPort. `refused` means that the process has ended."""
        self._now_ms = max(self._now_ms, now_ms)
        listed = self.members.get(member)
        if listed is None or listed.status is MemberStatus.LEFT or listed.incarnation != incarnation:
            return

        if not refused:
            self.refusals.contradicted(member)
            return

        issued_ms = self._checked_ms.get(member)
        if issued_ms is not None and listed.heard_ms >= issued_ms:
            # A packet from it arrived during the check. It is either a late one, or from a restarted process
            # that may be serving by now. Check again.
            del self._checked_ms[member]
            self._check_port(listed)
            return

        self.refusals.found(member, incarnation, now_ms)
        if listed.status is MemberStatus.DEAD:
            return  # already dead; the evidence still shows our voter that its lease is unused

        self._changed(self.members.claim(Suspect(member, incarnation, self.me), now_ms))
        self._report_refusal(member, incarnation)
        self._judge(member)

    # -- the clock --------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Does the work that is due. Drain the socket first, or a waiting reply would count as missed."""
        # A late timer shows that this process was paused, so the silence of others proves nothing.
        late_ms = now_ms - self.next_due_ms()
        if late_ms > self._stall_ms:
            self._was_paused(late_ms)
            self._behind_until_ms = now_ms + self.config.lease_ms
        self._now_ms = max(self._now_ms, now_ms)

        if self._arrivals.gives_up(now_ms):
            self._exchange_due_ms = now_ms  # for the verdicts that we have ignored

        for silent in self._probes.tick(now_ms):
            if self._is_excused(silent):
                continue
            self._changed(self.members.claim(Suspect(silent.id, silent.incarnation, self.me), now_ms))

        # Suspicions that nobody has refuted become verdicts.
        for change in self.members.tick(now_ms, self._kept):
            self._changed(change)

        # Reports of an ended process are datagrams, so they are repeated until the member is dead.
        for member, incarnation in self.refusals.due(now_ms, REFUSED_RESEND_MS):
            listed = self.members.get(member)
            if listed is None or listed.incarnation != incarnation:
                self.refusals.contradicted(member)
            elif listed.status in PRESENT:
                self._report_refusal(member, incarnation)
            else:
                self.refusals.settled(member)

        if self._probe_due_ms <= now_ms:
            self._probe_due_ms = self._on_beat(now_ms + self._probe_pause_ms())
            self._probes.next_in_turn(now_ms)
            self._probe_overdue_voters()

        if self._reconnect_due_ms <= now_ms:
            self._reconnect_due_ms = self._on_beat(now_ms + self.config.reconnect_interval_ms)
            self._reconnect()

        if self._exchange_due_ms <= now_ms:
            self._exchange(now_ms)

        if len(self.news) and self._gossip_due_ms <= now_ms:
            self._gossip()

    def _probe_overdue_voters(self) -> None:
        """A silence is reported once, when a busy voter is still excused. Its turn may be minutes away."""
        for voter, reported_ms in list(self._overdue_voters_ms.items()):
            listed = self.members.get(voter)
            if listed is None or listed.status is not MemberStatus.ALIVE or listed.heard_ms >= reported_ms:
                del self._overdue_voters_ms[voter]
            elif not self._is_excused(listed):
                self._probes.start(listed, self._now_ms)

    def _gets_only_pings(self, member: Member) -> bool:
        """A probe that fails sends a dozen datagrams, which is worth it only before an accusation."""
        return member.id in self._arrivals or self._is_excused(member)

    def _is_excused(self, silent: Member) -> bool:
        """Whether we do not accuse this member although it is silent."""
        return self._leaves_to_others(silent) or (self._slow and self._may_be_busy(silent))

    def _leaves_to_others(self, silent: Member) -> bool:
        """Whether we are a voter of a large cluster who has fallen behind, and so finds everybody silent.

        Each false alarm reaches all members twice, which feeds the overload. The silent member's own shard
        still accuses it, so no failover is lost.
        """
        if self._small or self.me not in self.voters or self._shares_shard(silent):
            return False
        return self._now_ms < self._behind_until_ms

    def _may_be_busy(self, silent: Member) -> bool:
        """Whether to withhold an accusation because a voter may only be overloaded.

        Voters have much more work than other members and starve first, and accusations add to that load. So a
        voter accuses, or is accused, only after a whole lease of silence. Only voters and the silent member's
        own shard accuse then.
        """
        if self._watches(silent) and self._now_ms - silent.heard_ms >= self.config.lease_ms:
            return False
        return silent.id in self.voters or self.me in self.voters

    def _probe_pause_ms(self) -> int:
        """The time until the next probe. It grows while we are slow, but only up to a limit.

        A replica learns only from replies that the voters are reachable, and stops serving after three leases
        without that.
        """
        interval_ms = self.config.probe_interval_ms
        stretched_ms = self.awareness.stretch_ms(interval_ms)
        if not self.majority_ms:
            return stretched_ms

        left_ms = self.majority_ms + 3 * self.config.lease_ms // 2 - self._now_ms
        return max(interval_ms, min(stretched_ms, left_ms))

    def _exchange(self, now_ms: int) -> None:
        self._exchange_due_ms = self._on_beat(now_ms + self.exchange_pause_ms())

        present = self.members.all_present()
        if self._catch_up_left:
            present = self.hubs()
            self._catch_up_left -= 1
        if self._catch_up_left:
            self._plan_catch_up()

        if present:
            self._out.append(ExchangeWith(self._rng.choice(present).meta.bus_address))

    def _flood_pause_ms(self) -> int:
        """The time between two fetches or exchanges in a flood. It grows when we or the voters are slow."""
        are_voters_busy = self._now_ms < self._voters_busy_until_ms
        stretch = BUSY_STRETCH_MAX if are_voters_busy else min(BUSY_STRETCH_MAX, 1 + self.awareness.score)

        # On a crowded machine, exchanges take the voters' processor time. Only the first slot map is urgent.
        if self.has_slot_map:
            timing_factor = self._gossip_interval_ms // self.config.gossip_interval_ms
            stretch = max(stretch, timing_factor * 3 // 4)
        return min(stretch, CROWDED_STRETCH_MAX) * FLOOD_PAUSES * pause_ms(len(self.members))

    def _plan_catch_up(self) -> None:
        least_ms = max(CATCH_UP_PAUSE_MS_MIN, self._flood_pause_ms())
        due_ms = self._now_ms + self._rng.randint(least_ms, 2 * least_ms)
        self._exchange_due_ms = min(self._exchange_due_ms, due_ms)

    def _on_beat(self, due_ms: int) -> int:
        return on_beat(due_ms, self.config.beat_ms, BEAT_LATE_MS)

    def _was_paused(self, late_ms: int) -> None:
        self.awareness.worse()
        self.members.on_pause(late_ms)
        self._probes.on_pause(late_ms)

    # -- incoming messages ------------------------------------------------------------------------------

    def receive(self, envelope: Envelope, source: Address, now_ms: int) -> None:
        """Handles a datagram from `source`. From other cores' messages it takes only news and vitals."""
        self._now_ms = max(self._now_ms, now_ms)
        sender = envelope.sender
        if sender == self.me:
            return

        self._stale_accuser = False
        for claim in envelope.news:
            self._claim(claim)
        self._note_sender(envelope, source)

        message = envelope.message
        if isinstance(message, Ping):
            if message.target == self.me:
                ack = Ack(message.sequence, self.stopping, *self.workload())
                self._send(source, ack, sender, with_claim=self._stale_accuser)
        elif isinstance(message, Ack):
            answered = self._probes.acknowledged(message.sequence)
            if answered is not None:
                self.answered(answered, self._now_ms)
            elif self._probes.has_failed(message.sequence):
                self.answered_late(sender, self._now_ms)
            elif self._slow:  # a plain ping has no probe
                self.answered(sender, self._now_ms)

            if message.busy and (listed := self.members.get(sender)) is not None:
                listed.busy_ms = self._now_ms
                listed.refuses = message.refuses
        elif isinstance(message, ProbeFor):
            self._probes.relay(message, source, self._now_ms)
        elif isinstance(message, Nack):
            self._probes.nacked(message.sequence)
        elif isinstance(message, PortRefused):
            self._on_refusal(message, sender)
        elif isinstance(message, Forgot):
            self._compare(message.serial, sender)

    def _note_sender(self, envelope: Envelope, source: Address) -> None:
        """Note the sender's vitals. The port of `source` is 0 for a message that came over TCP."""
        listed = self.members.get(envelope.sender)
        if not source[1]:
            if listed is None:
                return  # its next datagram shows its address
            source = source[0], listed.meta.bus_port

        if listed is None:
            self._greet_stranger(envelope.sender, source)
            return

        if envelope.vitals.serial < listed.serial and not isinstance(envelope.message, Forgot):
            self._send(source, Forgot(listed.serial))  # the sender checks whether its disk was rolled back

        vitals = envelope.vitals
        listed.serial = max(listed.serial, vitals.serial)
        listed.heard_ms = self._now_ms
        self._arrivals.heard_of(listed.id, self._now_ms, started=vitals.incarnation > listed.incarnation)
        self.refusals.contradicted(envelope.sender)  # any packet overrides older evidence of its death

        # Every hop makes the evidence look younger by its time in transit, so the hops are limited.
        if vitals.majority_age_ms >= 0 and vitals.majority_hops < MAJORITY_HOPS_MAX:
            self.majority_there(self._now_ms - vitals.majority_age_ms, vitals.majority_hops + 1)

        # Vitals from an earlier incarnation are outdated.
        if vitals.incarnation >= listed.incarnation:
            stored = vitals.stored_epoch, vitals.stored_offset
            have_moved = (
                listed.offset != vitals.offset
                or listed.epoch_seen != vitals.epoch_seen
                or (listed.stored_epoch, listed.stored_offset) != stored
            )
            if have_moved:
                listed.epoch_seen = vitals.epoch_seen
                listed.stored_epoch, listed.stored_offset = stored
                self._note_vitals(listed, vitals.offset)

        if self._catch_up_left and listed.status is MemberStatus.ALIVE:
            return  # the next exchange delivers whatever we have missed

        if vitals.incarnation > listed.incarnation and not listed.behind:
            listed.behind = True  # we missed its alive claim; a probe requests it (`_accusation`)
            self._probes.start(listed, self._now_ms)
            if not self._small and source != listed.meta.bus_address:  # it has moved, and gets no probe
                self._out.append(ExchangeWith(source))
        elif listed.status is MemberStatus.DEAD and self._small and not isinstance(envelope.message, Ack):
            self._probes.start(listed, self._now_ms)  # it refutes now, and not at its turn in `_reconnect`

        # Versions only rise, so a higher sum means that the sender knows a decision that we have missed.
        if vitals.registers_sum > self.registers_sum and self._now_ms >= self._fetch_due_ms:
            wait_ms = self._flood_pause_ms() if self._flooded else pause_ms(len(self.members))
            self._fetch_due_ms = self._now_ms + FETCH_PAUSE_MS + wait_ms
            self._out.append(FetchFrom(listed.meta.bus_address, vitals.registers_sum))

    def _greet_stranger(self, sender: str, source: Address) -> None:
        """Gets an unlisted sender listed. If we have buried it, it must first refute that."""
        if self._catch_up_left and self.me not in self.voters:
            return  # one of many new members; the next exchange lists them all

        last_ms = self._strangers_ms.get(sender)
        if last_ms is not None and self._now_ms - last_ms < STRANGER_PAUSE_MS:
            return

        self._strangers_ms.pop(sender, None)
        if len(self._strangers_ms) >= STRANGERS_MAX:
            self._strangers_ms.popitem(last=False)
        self._strangers_ms[sender] = self._now_ms

        if burial := self.members.burial_of(sender):
            self._out.append(Send(source, self.envelope(News(), (burial,))))
        self._out.append(ExchangeWith(source))

    def _note_vitals(self, member: Member, offset: int) -> None:
        if (offset < 0) != (member.offset < 0):
            self._out.append(CopyChanged(member.id))
        member.offset = offset
        self.vitals_revision += 1
        self.vitals_moved.add(member.id)

    def has_forgotten(self, envelope: Envelope) -> bool:
        """Whether the message carries a lower state file serial than its sender has announced before."""
        listed = self.members.get(envelope.sender)
        return listed is not None and envelope.vitals.serial < listed.serial

    def _compare(self, serial: int, sender: str) -> None:
        """Reports a rollback if `sender` has seen a higher serial of our state file than we have."""
        if serial > self.serial:
            self._out.append(RolledBack(sender, self.serial, serial))

    def _claim(self, claim: Claim) -> None:
        if isinstance(claim, RegisterNews):
            self._out.append(RegisterReceived(claim))
        elif claim.member == self.me:
            self._about_me(claim)
        else:
            self._changed(self.members.claim(claim, self._now_ms))

    def _about_me(self, claim: MemberClaim) -> None:
        """Refutes a false claim about us with a higher incarnation, unless it is outdated or we are leaving.

        A false alive claim comes from an earlier run, or from a copy of our directory (duplicates.py).
        """
        if claim.incarnation < self.incarnation:
            self._stale_accuser = not isinstance(claim, Alive)  # the sender missed our refutation: repeat it
        elif self.leaving or self._is_true(claim):
            return
        elif not isinstance(claim, Alive):
            self.awareness.worse()  # the accuser may have a reason
            self._raise_above(claim.incarnation)
        elif self._duplicates.is_alive(claim) and is_younger(self.meta, claim.meta):
            self._out.append(DuplicateFound(claim.meta.bus_address))
        else:
            self._raise_above(self._duplicates.leap(claim, self.meta))

    def _is_true(self, claim: MemberClaim) -> bool:
        is_current = claim.incarnation == self.incarnation
        return is_current and isinstance(claim, Alive) and self.meta.extends(claim.meta)

    def _raise_above(self, incarnation: int) -> None:
        self.incarnation = max(self.incarnation, incarnation) + 1
        self._out.append(IncarnationRaised(self.incarnation))
        self._spread(Alive(self.me, self.incarnation, self.meta))

    # -- suspicion -------------------------------------------------------------------------------------

    def _reconnect(self) -> None:
        """Probes one dead member. The probe carries our accusation, so that a live member can refute it."""
        dead = [member for member in self.members.all_gone() if member.status is MemberStatus.DEAD]
        if dead:
            self._probes.start(self._rng.choice(dead), self._now_ms)

    def _new_suspicion(self, now_ms: int) -> Suspicion:
        count = self.members.present + 1  # with ourselves
        floor_ms = self.config.suspicion_floor_ms(count)
        # Neither the suspect nor its first accuser can confirm.
        wanted = max(0, min(self.config.suspicion_confirmations, count - 2))
        return Suspicion(now_ms, floor_ms, int(floor_ms * self.config.suspicion_stretch), wanted)

    # -- the fast path ----------------------------------------------------------------------------------

    def _check_port(self, member: Member) -> None:
        last_ms = self._checked_ms.get(member.id)
        if last_ms is not None and self._now_ms - last_ms < self.config.refused_check_ms:
            return

        self._checked_ms.pop(member.id, None)
        if len(self._checked_ms) >= STRANGERS_MAX:
            self._checked_ms.popitem(last=False)
        self._checked_ms[member.id] = self._now_ms

        self._out.append(CheckPort(member.id, member.incarnation, member.meta.bus_address))

    def _report_refusal(self, member: str, incarnation: int) -> None:
        self.refusals.reported(member, self._now_ms)
        for voter in self.voters:
            listed = self.members.get(voter)
            if listed is not None and voter != member and listed.status in PRESENT:
                self._send(listed.meta.bus_address, PortRefused(member, incarnation), voter)

    def _on_refusal(self, message: PortRefused, sender: str) -> None:
        """Handles another member's report of an ended process. We need our own proof too (refusal.py)."""
        listed = self.members.get(message.member)
        if message.member == self.me or listed is None or listed.status is MemberStatus.LEFT:
            return
        if message.incarnation < listed.incarnation:
            return

        self.refusals.add_witness(message.member, message.incarnation, sender)
        if not self.refusals.evidence(message.member, message.incarnation):
            self._check_port(listed)
        self._judge(message.member)

    def _judge(self, member: str) -> None:
        """Declares the member dead without a suspicion, if we and a majority of the voters have proof."""
        listed = self.members.get(member)
        if listed is not None and self.refusals.majority(member, listed.incarnation, self.voters):
            self._changed(self.members.refused(member, listed.incarnation, self._now_ms))

    # -- changes and news -------------------------------------------------------------------------------

    def _changed(self, change: Change | None) -> None:
        """Spreads a change of the member list, tells our observers, and starts the checks that it needs."""
        if change is None:
            return

        if change.spread is not None:
            # A new incarnation without a visible change refutes an accusation that we missed: not routine.
            unaccused = change.after is MemberStatus.ALIVE and (
                change.before in (MemberStatus.UNKNOWN, MemberStatus.ALIVE) or change.member in self._arrivals
            )
            self._spread(change.spread, routine=unaccused and change.visible)

        is_refuted = change.before is MemberStatus.SUSPECT and change.after is MemberStatus.ALIVE
        if is_refuted and not self._small:
            self.awareness.false_alarm(self._now_ms, self.config.probe_interval_ms)

        if change.visible:
            self._arrivals.heard_of(change.member, self._now_ms, started=change.after is MemberStatus.ALIVE)
            self._out.append(MemberChanged(change.member, change.before, change.after))

        if change.before is change.after and not change.visible:
            return

        if change.after in PRESENT and change.before not in PRESENT:
            self._probes.arrived(change.member)

        is_accused_by_another = (
            change.before is MemberStatus.ALIVE
            and isinstance(change.spread, Suspect)
            and change.spread.accuser != self.me
        )
        if change.after is MemberStatus.DEAD:
            listed = self.members.get(change.member)
            if listed is not None and self.me in self.voters and not self.has_refused_evidence(change.member):
                self._check_port(listed)  # with its own proof, our voter need not wait for the lease
        elif change.after is not MemberStatus.SUSPECT:
            self.refusals.contradicted(change.member)
        elif is_accused_by_another:
            self._confirm(change.member)

    def _confirm(self, member: str) -> None:
        """Probes a member that another has accused, if we watch it or are randomly chosen to confirm."""
        listed = self.members.get(member)
        if listed is None:
            return
        if self._watches(listed) or self._rng.random() * (self.members.present + 1) < CONFIRMERS:
            self._probes.start(listed, self._now_ms, urgent=True)

    def _spread(self, claim: MemberClaim, *, routine: bool = False) -> None:
        self._queue(claim.member, claim, len(encode_claim(claim)), routine=routine)

    def _queue(self, subject: Hashable, claim: Claim, size_bytes: int, *, routine: bool) -> None:
        self.news.add(subject, claim, size_bytes, routine=routine)

        # Gossip cannot carry this much, so state exchanges take over until the news has stopped.
        if self.news.overflowed or (routine and self._catch_up_left):
            if not self._catch_up_left:
                self._plan_catch_up()
            self.news.overflowed = False
            self._catch_up_left = CATCH_UP_EXCHANGES

        # Routine news that exceeds its budget is a flood.
        if routine and self._now_ms >= self._routine_news.due_ms:
            self._routine_news.spend(len(self.members), self._now_ms)
        elif routine:
            self._flooded_until_ms = self._now_ms + FLOOD_PAUSES * pause_ms(len(self.members))

        if self._gossip_due_ms < self._now_ms:  # the timer has not run since the queue was last empty
            self._plan_gossip()

        # In a slow cluster, accusations wait for the next round, because the election needs the processors.
        may_wait = self._flooded if routine else self._slow
        if not may_wait:
            soon_ms = max(self._now_ms, self._gossiped_ms + BURST_PAUSE_MS)
            self._gossip_due_ms = min(self._gossip_due_ms, soon_ms)

    @property
    def _flooded(self) -> bool:
        """Whether routine news arrives so fast that we only piggyback it on other packets."""
        return self._catch_up_left > 0 or self._now_ms < self._flooded_until_ms

    @property
    def _slow(self) -> bool:
        """Whether this is a large cluster with busy voters, or with long timings as on a crowded machine."""
        has_long_timings = self._gossip_interval_ms > self.config.gossip_interval_ms
        return not self._small and (has_long_timings or self._now_ms < self._voters_busy_until_ms)

    def _plan_gossip(self) -> None:
        interval_ms = self._gossip_interval_ms
        # With aligned timers, a member receives the rounds of several others in one wake-up.
        beat_ms = min(self.config.beat_ms, interval_ms)
        self._gossip_due_ms = on_beat(self._now_ms + interval_ms, beat_ms, interval_ms)

    def _gossip(self) -> None:
        self._plan_gossip()
        if self._flooded and self.news.only_routine:
            return

        fanout = self.config.gossip_fanout
        if self._slow:  # half the transmissions reach nearly all members; probes carry the rest
            limit = self.config.retransmit_limit(self.members.present + 1)
            if 2 * self.news.least_sent >= limit:
                return
            fanout = min(fanout, 1 if self.awareness.score else 2)

        self._gossiped_ms = self._now_ms
        present = self.members.all_present()
        for member in self._rng.sample(present, min(fanout, len(present))):
            if not len(self.news):
                return
            self._send(member.meta.bus_address, News(), member.id)

    def _room_bytes(self) -> int:
        return self.config.datagram_bytes_max - HEADER_BYTES_MAX - ENCRYPTION_BYTES

    def _send(
        self, address: Address, message: Message, to: str | None = None, *, with_claim: bool = False
    ) -> None:
        """Queues a datagram, filled with news. An accusation of the receiver comes first, to be refuted."""
        room_bytes = self._room_bytes()
        news: list[Claim] = []
        if with_claim:
            mine = Alive(self.me, self.incarnation, self.meta)
            news.append(mine)
            room_bytes -= len(encode_claim(mine))

        listed = None if to is None else self.members.get(to)
        if listed is not None:
            accusation = self._accusation(listed)
            if accusation is not None:
                news.append(accusation)
                room_bytes -= len(encode_claim(accusation))

        if len(self.news):
            limit = self.config.retransmit_limit(self.members.present + 1)
            news.extend(claim for claim in self.news.take(room_bytes, limit) if claim not in news)
        self._out.append(Send(address, self.envelope(message, tuple(news))))

    def _accusation(self, listed: Member) -> MemberClaim | None:
        """The claim that this member should refute, if there is one."""
        if listed.behind:  # an outdated accusation makes the member resend the alive claim that we missed
            return Suspect(listed.id, listed.incarnation, self.me)
        if listed.status in (MemberStatus.SUSPECT, MemberStatus.DEAD):
            accusers = () if listed.suspicion is None else tuple(listed.suspicion.accusers)
            return Suspect(listed.id, listed.incarnation, accusers[0] if accusers else self.me)
        if listed.status is MemberStatus.LEFT:
            return Left(listed.id, listed.incarnation)
        return None

    def exchange_pause_ms(self) -> int:
        """The time until our next state exchange, randomly shortened by up to a quarter.

        Beyond 32 members it grows with their number, as the size of an exchange does.
        """
        count = self.members.present + 1
        scale = min(max(1.0, count / 32), EXCHANGE_SCALE_MAX)
        longest_ms = int(self.config.exchange_interval_ms * scale)
        return longest_ms - self._rng.randrange(longest_ms // 4 + 1)


EXCHANGE_SCALE_MAX: Final = 40
"""The interval stops growing at 1,280 members. Outdated state should not last longer than 20 minutes."""
ENCRYPTION_BYTES: Final = 48
"""Space kept in each datagram for a nonce, a tag and a key id."""
