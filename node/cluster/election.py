"""Elects the primary of this node's shard: decides when a replica campaigns and when a primary steps down.

This core does no I/O: events and the time go in, actions come out. It only chooses when to propose a change.
The voters decide.

**The model.** Consensus covers a shard's configuration, not its writes, as in Vertical Paxos and PacificA.
The configuration is (epoch, primary, in-sync set, durability mode); the epoch corresponds to Raft's term. It
is stored in the CASPaxos register `shard/<id>` (gossip/register.py), whose acceptors are the cluster's
voters, not the shard's replicas. Writes go from the primary to its replicas in one ordered stream. Processes
may crash, pause, or restart without their memory. Messages may be lost, delayed or duplicated. A voter's disk
must keep what it has flushed.

**The promises**, by `write-durability`:

    async    The primary acknowledges alone. A failover may lose writes that the successor never received.
    quorum   The primary acknowledges when every member of the in-sync set has applied the write. No
             acknowledged write is lost as long as one member of the set keeps its memory.
    fsync    The same, but a member counts only when the write is on its disk. No acknowledged write is lost
             as long as one member of the set keeps its memory or an intact append-only file.

Despite its name, `quorum` is write-all: the write quorum is the whole set, so any single member intersects it
and may be elected. Candidates need not compare logs as in Raft.

**The invariants.** 1 and 2 hold in every mode, 3 to 5 with `quorum` and `fsync`.

1. Each epoch has at most one primary. The register's changes are linearizable, and every change of primary
   raises the epoch. A promotion is a compare-and-set on the epoch and primary that the candidate saw
   (shard_register.py).
2. At most one primary serves at a time. A primary serves only under a lease from a majority of the voters,
   and a voter accepts no other primary until its own grant has expired, was released, or the holder's process
   is proven dead (gossip/lease.py). This assumes bounded clock drift. It keeps a deposed primary from serving
   stale reads and, with `async`, from taking writes. Invariants 3 and 5 depend on no clock.
3. Every member of the in-sync set has received every acknowledged write. Within an epoch only the primary
   changes the set (in_sync.py). It adds only a replica that has all committed writes, including those of
   earlier epochs, and waits for that replica from the moment of the proposal. It stops waiting for a replica
   only after the removal is decided. So it always waits for every set that may be the decided one.
4. A new primary has every acknowledged write (Raft's Leader Completeness). The promotion checks that the
   candidate is in the set of the very register value that it replaces. A member that has lost its copy, by a
   restart or in a full sync, does not campaign until its offset proves that it has caught up (local_copy.py).
   It refills its copy only from a primary that holds a lease at that moment. By 2, no later epoch exists
   then, so the member has not confirmed, and forgotten, a write that this primary lacks. The new set is a
   subset of the old one, so 3 holds in the new epoch.
5. A deposed primary acknowledges no write that its successor lacks. By 3 it needs the successor's
   confirmation. The successor confirms only writes that it has applied, and closes the old stream before it
   leads. The old primary cannot remove the successor from the set instead, because the register orders the
   two changes: after the promotion the removal is refused, and after the removal the promotion is refused.

An unacknowledged write may or may not survive a failover. With `quorum` and `fsync` the primary holds replies
to reads like replies to writes (durability.py), so its clients never see a write that could still be undone.

In these modes the successor keeps the other members in the set, so a second failure loses nothing either.
That includes the deposed primary, which may only have been paused. It has every acknowledged write until the
successor removes it, so it stays eligible, and leads again if the successor crashes first. From here on,
`quorum` includes `fsync` unless both are named.

An operator can override these rules. CLUSTER FAILOVER FORCE promotes a replica with whatever complete
copy it has, even an old one from its disk. TAKEOVER also skips the check of the in-sync set. Both need a
majority of the voters; `grapevine recover` does not.

**Campaigning.** A replica becomes a candidate when gossip declares its primary dead, or when the primary
refuses connections or reports that it cannot serve. A false alarm is safe, because the voters check the lease
themselves. Candidates rank by membership in the in-sync set, then a working disk, highest offset and lowest
id. Rank k waits k * `turn_ms`, so they rarely compete. A candidate keeps replicating until a pre-vote shows
that it can win (gossip/pre_vote.py). Then it stops the stream and proposes itself.

With `async` the ranking only limits the loss, and a candidate must hold a complete copy of the current epoch.
An empty replica, or one that missed a whole epoch, would discard far more than the last writes. If no replica
is eligible, the shard waits for its primary or for an operator. With `quorum`, membership in the set replaces
the epoch check: by 3, a member has the acknowledged writes of every epoch. A deposed primary has missed
nothing if its successor never had a lease, and may then campaign (unused_epoch.py).

**Restarts.** Unlike a Raft node, a restarted node may have forgotten writes that it confirmed. A primary that
restarts before it is replaced is still named by the register, but it must neither serve nor let replicas copy
it. In this state (`returning`) it hands over to an in-sync replica that has more data in memory. If there is
none, the most complete copy in the shard leads in a new epoch, whether it was in sync or not. While no
reachable member has data and another member is unreachable, the shard waits, at most for
`missing_copy_timeout_ms`. With `quorum` it waits without a limit for every member of the in-sync set, because
that member may have acknowledged writes. A shard without slots does not wait for a member that has changed
its shard or left the cluster. A copy that was given up saves its data when it returns (given_up_copy.py).

Data loaded from disk is called *stored* until it has caught up with a primary, or its owner leads. It may be
older than the lost memory, so it counts only if no member of the in-sync set kept its memory. Then the
highest (epoch, offset) leads, and the returning primary wins a tie. With `fsync`, a member with an intact AOF
of the current epoch has every acknowledged write and need not wait for the others. If the primary does not
return within `return_wait_ms`, an in-sync replica campaigns with stored data: with `async` always, with
`fsync` in the case just named, with `quorum` never. A copy in memory that may not campaign is announced as
stored, too.

A snapshot may be hours old, unless the primary wrote it as it stopped in order (`LocalCopy.may_be_old`). Its
owner waits for the unreachable members as an empty primary does, as a candidate too. It also yields to any
in-sync replica with a copy in memory, because an announced offset may predate that replica's last writes.

Rejected: letting all replicas campaign at once and the voters choose. The voters would have to persist the
offsets, which change all the time.
"""

from __future__ import annotations

import random as random_module
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from gossip.messages import NOTHING_STORED
from gossip.pre_vote import Verdict
from gossip.recovery_register import generation
from gossip.register import Change
from gossip.topology import MemberView, ShardView, Topology
from node.cluster.failover_record import FORCED, HANDED_OVER, RECOVERED, UNKNOWN, FailoverRecord
from node.cluster.shard_register import promotion, renewal, step_down_change
from node.replication.local_copy import Freshness, LocalCopy


class ElectionState(StrEnum):
    """Where a member stands in its shard. INFO and the metrics show the values."""

    ALONE = "alone"  # it belongs to no shard
    FOLLOWING = "following"  # a replica, connected to its primary or waiting for one
    WAITING = "waiting"  # a candidate that waits for its turn, or for a successful pre-vote
    STANDING = "standing"  # a candidate that has proposed itself
    LEADING = "leading"  # the decided primary
    RETURNING = "returning"  # the decided primary, but without current data in memory
    CEDING = "ceding"  # a returning primary that has proposed a successor, or itself in a new epoch


# The reaction to each event in each state. A test checks that every pair is listed.
#
#   primary_up    another member is the decided primary, and is usable
#   primary_down  that member is not usable, or the shard has no primary
TABLE: Final[Mapping[tuple[ElectionState, str], str]] = {
    (ElectionState.ALONE, "no_shard"): "ignore",
    (ElectionState.ALONE, "chosen"): "take_leadership",
    (ElectionState.ALONE, "primary_up"): "replicate",
    (ElectionState.ALONE, "primary_down"): "replicate",
    (ElectionState.ALONE, "refused"): "ignore",
    (ElectionState.ALONE, "timer"): "ignore",
    (ElectionState.ALONE, "won"): "ignore",  # for a shard that we have left since
    (ElectionState.ALONE, "failed"): "ignore",
    (ElectionState.FOLLOWING, "no_shard"): "detach",
    (ElectionState.FOLLOWING, "chosen"): "take_leadership",
    (ElectionState.FOLLOWING, "primary_up"): "replicate",
    (ElectionState.FOLLOWING, "primary_down"): "replicate",  # switch to it, then consider a campaign
    (ElectionState.FOLLOWING, "refused"): "consider",
    (ElectionState.FOLLOWING, "timer"): "ignore",
    (ElectionState.FOLLOWING, "won"): "win",  # a proposal that we had abandoned
    (ElectionState.FOLLOWING, "failed"): "ignore",
    (ElectionState.WAITING, "no_shard"): "detach",
    (ElectionState.WAITING, "chosen"): "take_leadership",
    (ElectionState.WAITING, "primary_up"): "reconsider",
    (ElectionState.WAITING, "primary_down"): "rerank",
    (ElectionState.WAITING, "refused"): "ignore",
    (ElectionState.WAITING, "timer"): "campaign",
    (ElectionState.WAITING, "won"): "win",
    (ElectionState.WAITING, "failed"): "ignore",
    (ElectionState.STANDING, "no_shard"): "detach",
    (ElectionState.STANDING, "chosen"): "take_leadership",
    (ElectionState.STANDING, "primary_up"): "yield_to_successor",
    (ElectionState.STANDING, "primary_down"): "yield_to_successor",
    (ElectionState.STANDING, "refused"): "ignore",
    (ElectionState.STANDING, "timer"): "ignore",
    (ElectionState.STANDING, "won"): "win",
    (ElectionState.STANDING, "failed"): "retry",
    (ElectionState.LEADING, "no_shard"): "detach",
    (ElectionState.LEADING, "chosen"): "note_epoch",
    (ElectionState.LEADING, "primary_up"): "step_down",
    (ElectionState.LEADING, "primary_down"): "step_down",
    (ElectionState.LEADING, "refused"): "ignore",
    (ElectionState.LEADING, "timer"): "ignore",
    (ElectionState.LEADING, "won"): "note_epoch",
    (ElectionState.LEADING, "failed"): "ignore",
    (ElectionState.RETURNING, "no_shard"): "detach",
    (ElectionState.RETURNING, "chosen"): "seek_successor",
    (ElectionState.RETURNING, "primary_up"): "step_down",
    (ElectionState.RETURNING, "primary_down"): "step_down",
    (ElectionState.RETURNING, "refused"): "ignore",
    (ElectionState.RETURNING, "timer"): "seek_successor",
    (ElectionState.RETURNING, "won"): "win",
    (ElectionState.RETURNING, "failed"): "ignore",
    (ElectionState.CEDING, "no_shard"): "detach",
    (ElectionState.CEDING, "chosen"): "note_shard",
    (ElectionState.CEDING, "primary_up"): "step_down",
    (ElectionState.CEDING, "primary_down"): "step_down",
    (ElectionState.CEDING, "refused"): "ignore",
    (ElectionState.CEDING, "timer"): "ignore",
    (ElectionState.CEDING, "won"): "win",
    (ElectionState.CEDING, "failed"): "retry_return",
}

FAILOVER_RECORDS_MAX: Final = 32
NO_SHARD: Final = ShardView("")
NOT_PROMOTABLE: Final = "replica-priority 0 or cluster-replica-no-failover forbids its promotion"


@dataclass(frozen=True, slots=True)
class ElectionPolicy:
    """The timing of elections.

    Attributes:
        turn_ms: how long a candidate waits for each better one. A decision takes a few round trips and disk
            writes.
        retry_floor_ms, retry_cap_ms: the randomized backoff between attempts doubles from the floor to the
            cap.
        return_wait_ms: how long a returning primary searches for a replica with data. Such a replica must be
            able to announce itself in this time after a restart of all nodes.
        return_poll_ms: the interval between two checks in that search.
    """

    turn_ms: int = 200
    retry_floor_ms: int = 100
    retry_cap_ms: int = 5000
    return_wait_ms: int = 2000
    return_poll_ms: int = 50

    def __post_init__(self) -> None:
        if not 0 < self.retry_floor_ms <= self.retry_cap_ms:
            raise ValueError("retry_floor_ms must be positive and at most retry_cap_ms")
        if self.turn_ms < 0 or self.return_wait_ms < 0:
            raise ValueError("turn_ms and return_wait_ms must not be negative")


# -- actions -------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Replicate:
    """Replicate from this member, or reconnect to it.

    If `primary` is empty, stay a replica without a primary.
    """

    shard_id: str
    primary: str
    epoch: int


@dataclass(frozen=True, slots=True)
class StopStream:
    """Stop applying the old primary's stream. This precedes the proposal to replace that primary."""


@dataclass(frozen=True, slots=True)
class Propose:
    """Propose the change to the voters, and report the outcome with `won` or `failed`."""

    shard_id: str
    change: Change


@dataclass(frozen=True, slots=True)
class Lead:
    """Serve the shard's slots as primary of this epoch."""

    shard_id: str
    epoch: int


@dataclass(frozen=True, slots=True)
class Withhold:
    """The register names us as primary, but we must not serve clients or replicas yet.

    `new_shard`: another member has just founded the shard for us, so no data is missing.
    """

    shard_id: str
    new_shard: bool = False


@dataclass(frozen=True, slots=True)
class Detach:
    """Leave the shard."""


type Action = Replicate | StopStream | Propose | Lead | Withhold | Detach


@dataclass(frozen=True, slots=True)
class ElectionEvent:
    """An event and its details."""

    kind: str
    now_ms: int
    shard: ShardView = NO_SHARD
    why: str = ""


@dataclass  # without slots, so that INFO can watch it
class Election:
    """The election state machine of one member, for its own shard.

    Members announce their replication offset by gossip, or -1 if they have no eligible copy
    (`announced_offset`). Right after a restart, a member that has not announced anything yet also shows -1.
    So a returning primary waits before it concludes that no copy exists.

    Attributes:
        copy: our data. While it is loading we may hand over to a member that has more, but never lead.
        heard_ms: when the replication stream last delivered data.
        wake_ms: when `tick` has something to do; None if only an event can change the state.
        why_not: why we do not campaign, or what we wait for while `returning`; '' if nothing is in the way.
        slotless: the shard that we are to lead owns no slots, so it has no data to lose.
        missing_copy_timeout_ms: the parameter of that name; 0 for no limit.
        deposed: the primary that we replaced without its cooperation; '' after a handover.
        leads_from_disk: we began this epoch with data from our disk, so our replicas may be starting too.
        forced: an operator's CLUSTER FAILOVER FORCE or TAKEOVER is being voted on.
        promotable: False with `replica-priority 0`. Such a replica never campaigns and is never chosen. If it
            has the fullest copy, a returning primary waits for it as for an unreachable member.
        last_choice: our disk has failed lately. We campaign after the other replicas that are in sync.
        ending: this process is shutting down. It does not campaign: its files would outrank fuller ones.
        unused_epoch: an epoch up to which, as the voters say, no primary has served since we did.
        failover_records: the last few elections. `take_ended` returns each once, when it has ended.
    """

    member_id: str
    random: random_module.Random
    policy: ElectionPolicy = ElectionPolicy()
    state: ElectionState = ElectionState.ALONE
    shard: ShardView = NO_SHARD
    copy: LocalCopy = field(default_factory=LocalCopy)
    slotless: bool = False
    missing_copy_timeout_ms: int = 0
    heard_ms: int = UNKNOWN
    wake_ms: int | None = None
    why_not: str = ""
    deposed: str = ""
    leads_from_disk: bool = False
    forced: bool = False
    promotable: bool = True
    last_choice: bool = False
    ending: bool = False
    unused_epoch: int | None = None
    failover_records: deque[FailoverRecord] = field(
        default_factory=lambda: deque(maxlen=FAILOVER_RECORDS_MAX)
    )
    _topology: Topology | None = None  # the last one observed
    _followed: tuple[str, str, int] | None = None  # the shard, primary and epoch of the last Replicate
    _founded: str = ""  # the shard that we are creating, until we lead it
    _refused: bool = False  # our primary has refused us, which justifies one attempt although it looks alive
    _attempts: int = 0  # our proposals in this election; the backoff grows with them
    _verdict: Verdict = "yes"  # of the pre-vote
    _returned_ms: int = 0  # when `returning` began
    _is_wait_over: bool = False  # we were given the shard after a wait for its unreachable copies
    _called_off: FailoverRecord | None = None  # the last cancelled election since the link was up
    _record: FailoverRecord | None = None  # of the election under way
    _ended: list[FailoverRecord] = field(default_factory=list)  # for `take_ended`
    _accusers: dict[str, int] = field(default_factory=dict)  # when each first accused our primary
    _actions: list[Action] = field(default_factory=list)  # of the event that is being handled

    # -- events

    def observe(self, topology: Topology, now_ms: int) -> list[Action]:
        """Handles the current topology. Most transitions start here."""
        self._topology = topology

        # The register comes before the shard that we announce, because another member may found one for us.
        shard = topology.shard_led_by(self.member_id)
        if shard is None:
            me = topology.members.get(self.member_id)
            shard = topology.shards.get(me.shard_id) if me is not None and me.shard_id else None
        if shard is None:
            return self._happens(ElectionEvent("no_shard", now_ms))

        if shard.id == self.shard.id and shard.epoch < self.shard.epoch:
            return []  # the topology lags behind a decision that we proposed

        if shard.primary == self.member_id:
            return self._happens(ElectionEvent("chosen", now_ms, shard))
        primary = topology.members.get(shard.primary)
        up = primary is not None and primary.usable
        return self._happens(ElectionEvent("primary_up" if up else "primary_down", now_ms, shard))

    def found(self, shard_id: str) -> None:
        """Notes that we are about to create this shard as its primary, so we may lead it without data."""
        self._founded = shard_id

    def link_refused(self, now_ms: int, why: str = "its connections were refused") -> list[Action]:
        """Handles evidence against our primary: its process has ended, or it reports that it cannot serve."""
        return self._happens(ElectionEvent("refused", now_ms, self.shard, why))

    def link_up(self) -> None:
        """Our primary has accepted us, so earlier evidence against it is void."""
        self._refused = False
        self._called_off = None
        self._attempts = 0

    def pre_voted(self, verdict: Verdict, now_ms: int) -> list[Action]:
        """Handles the pre-vote's current verdict. Call it before `tick`. We campaign only after a yes."""
        before = self._verdict
        self._verdict = verdict
        if self.state != ElectionState.WAITING:
            return []

        # The voters still back our primary, so its refusal of our connection justifies no attempt.
        if verdict == "no":
            self._refused = False

        # The other candidates got a yes at the same time, so the turns count from now.
        if verdict == "yes" and before != "yes":
            rank, _ = self._rank()
            self.wake_ms = max(self.wake_ms or 0, now_ms + rank * self.policy.turn_ms)
        return self._reevaluate(now_ms)

    def won(self, shard: ShardView, now_ms: int) -> list[Action]:
        """Our proposal was decided; `shard` is the decided configuration."""
        return self._happens(ElectionEvent("won", now_ms, shard))

    def failed(self, why: str, now_ms: int) -> list[Action]:
        """Our proposal was refused or found no majority."""
        return self._happens(ElectionEvent("failed", now_ms, self.shard, why))

    def refresh(self, topology: Topology) -> None:
        """Updates the members' offsets in the last observed topology. This triggers no action, but later
        decisions use it.
        """
        if self._topology is not None and topology.version == self._topology.version:
            self._topology = topology

    def tick(self, now_ms: int) -> list[Action]:
        if self.wake_ms is None or now_ms < self.wake_ms:
            return []
        self.wake_ms = None
        return self._happens(ElectionEvent("timer", now_ms, self.shard))

    @property
    def announced_offset(self) -> int:
        """The replication offset to announce by gossip."""
        whole = self.copy.is_current and not self.copy.why_not_electable(self.shard, self.member_id)
        return self.copy.offset if whole or self.state == ElectionState.LEADING else -1

    @property
    def announced_stored(self) -> tuple[int, int]:
        """The (epoch, offset) to announce for data that `announced_offset` omits: a last resort."""
        return self.copy.position if self.announced_offset < 0 else NOTHING_STORED

    @property
    def is_candidate(self) -> bool:
        return self.state in (ElectionState.WAITING, ElectionState.STANDING)

    @property
    def follows(self) -> bool:
        """Whether we take a primary's stream. A candidate does until it proposes itself."""
        return self.state in (ElectionState.FOLLOWING, ElectionState.WAITING)

    @property
    def is_returning(self) -> bool:
        return self.state in (ElectionState.RETURNING, ElectionState.CEDING)

    @property
    def _has_served_last(self) -> bool:
        """Whether we were deposed by a successor that never served, so that our copy lacks nothing."""
        return self.copy.is_deposed and self.unused_epoch == self.shard.epoch

    @property
    def _floor(self) -> int:
        """The highest known epoch of any shard, which a new epoch must exceed."""
        return 0 if self._topology is None else self._topology.epoch

    @property
    def leads(self) -> bool:
        return self.state == ElectionState.LEADING

    @property
    def handlers(self) -> Mapping[str, Callable[[ElectionEvent], None]]:
        """The method for each reaction in TABLE."""
        return {
            "ignore": self._ignore,
            "take_leadership": self._take_leadership,
            "replicate": self._replicate,
            "detach": self._detach,
            "consider": self._consider,
            "win": self._win,
            "reconsider": self._reconsider,
            "rerank": self._rerank,
            "campaign": self._campaign,
            "yield_to_successor": self._yield_to_successor,
            "retry": self._retry,
            "note_epoch": self._note_epoch,
            "step_down": self._step_down,
            "seek_successor": self._seek_successor,
            "note_shard": self._note_shard,
            "retry_return": self._retry_return,
        }

    def _happens(self, event: ElectionEvent) -> list[Action]:
        self.handlers[TABLE[self.state, event.kind]](event)
        actions = self._actions
        self._actions = []
        return actions

    # -- reactions

    def _ignore(self, event: ElectionEvent) -> None:
        pass

    def _detach(self, event: ElectionEvent) -> None:
        self._close_record("left the shard", event.now_ms)

        self.state = ElectionState.ALONE
        self.shard = NO_SHARD
        self.wake_ms = None
        self._followed = None
        self.copy.lose()
        self._refused = False

        self._actions.append(Detach())

    def _replicate(self, event: ElectionEvent) -> None:
        """Becomes a replica of the decided primary. Reconnects only if shard, primary or epoch changed."""
        shard = event.shard

        # What we have noted against the previous primary says nothing about this one.
        if shard.epoch != self.shard.epoch or shard.id != self.shard.id:
            self._refused = False
            self._attempts = 0
            self._accusers = {}
        if self.is_candidate:
            self.why_not = ""

        self.copy.enter(shard.id)
        self.state = ElectionState.FOLLOWING
        self.shard = shard
        self.wake_ms = None
        self._ask_for_stream()

        if event.kind == "primary_down":
            self._consider(event)

    def _ask_for_stream(self) -> None:
        wanted = (self.shard.id, self.shard.primary, self.shard.epoch)
        if wanted != self._followed:
            self._followed = wanted
            self._actions.append(Replicate(*wanted))

    def _consider(self, event: ElectionEvent) -> None:
        """Our primary seems to have failed. Becomes a candidate if eligible, and schedules our turn."""
        self.shard = event.shard
        if event.kind == "refused":
            self._refused = True

        self.why_not = self._reason_to_stand_back()
        if self.why_not:
            return

        rank, rivals = self._rank()
        self.state = ElectionState.WAITING
        self.wake_ms = event.now_ms + rank * self.policy.turn_ms + self._backoff_ms()
        if not self.copy.is_current:  # the primary may be restarting, with more data than we have
            self.wake_ms += self.policy.return_wait_ms

        if self._record is None:
            reason = event.why if event.kind == "refused" else "dead by gossip"
            self._open_record(self.shard, reason, event.now_ms, rank, rivals)

    def _reason_to_stand_back(self) -> str:
        if self.ending:
            return "this replica is shutting down"
        if not self.promotable:
            return NOT_PROMOTABLE
        return "" if self._has_served_last else self.copy.why_not_electable(self.shard, self.member_id)

    def _rank(self) -> tuple[int, tuple[tuple[str, int, bool], ...]]:
        """Returns how many usable replicas rank before us, and (id, offset, in sync) for all of them."""
        assert self._topology is not None
        in_sync = self.shard.in_sync

        # The lowest tuple is the best candidate.
        mine = (self.member_id not in in_sync, self.last_choice, -self.copy.offset, self.member_id)
        if not self.copy.is_current:  # replicas that kept their memory rank first
            mine = (True, True, 1, self.member_id)

        rank = 0
        rivals: list[tuple[str, int, bool]] = []
        for sibling in self._topology.replicas_of(self.shard.id):
            may_campaign = sibling.usable and sibling.promotable
            if sibling.id == self.member_id or not may_campaign:
                continue
            rivals.append((sibling.id, sibling.offset, sibling.id in in_sync))

            theirs = (sibling.id not in in_sync, sibling.last_choice, -sibling.offset, sibling.id)
            has_eligible_copy = sibling.offset >= 0 and (sibling.id in in_sync or not self.shard.quorum)
            if has_eligible_copy and theirs < mine:
                rank += 1
            elif not self.copy.is_current:
                # The ids are crossed, so that the lower id wins a tie.
                has_more_stored = (_stored(sibling), self.member_id) > (self.copy.stored, sibling.id)
                if has_more_stored and sibling.id in in_sync:
                    rank += 1

        return rank, tuple(rivals)

    def _rerank(self, event: ElectionEvent) -> None:
        """Updates our rank, as a better candidate may have failed. A new epoch ends the candidacy."""
        if not self._has_same_primary(event.shard):
            self._close_record("somebody else was decided", event.now_ms)
            self._replicate(event)
            return

        self.shard = event.shard
        rank, _ = self._rank()
        # After the first attempt, `wake_ms` includes the backoff, which a better rank must not shorten.
        if self._record is not None and rank < self._record.rank and self._attempts == 0:
            self._record.rank = rank
            self.wake_ms = min(self.wake_ms or event.now_ms, event.now_ms + rank * self.policy.turn_ms)

    def _has_same_primary(self, shard: ShardView) -> bool:
        """Whether `shard` still has the primary and the epoch that we want to replace."""
        return shard.epoch == self.shard.epoch and shard.primary == self.shard.primary

    def _reconsider(self, event: ElectionEvent) -> None:
        """Cancels the candidacy because gossip shows a live primary.

        If this primary refused our connection, we still make one attempt.
        """
        same = self._has_same_primary(event.shard)
        if same and self._refused:
            self.shard = event.shard
            return

        record = self._record
        last = self._called_off
        repeats_last = record and last and (record.epoch, record.attempts) == (last.epoch, 0)
        if same and repeats_last:
            self.failover_records.pop()  # a link that stays down must not push real elections out of the log
            self._record = None
        self._called_off = record

        outcome = "called off: the primary is there" if same else "somebody else was decided"
        self._close_record(outcome, event.now_ms)
        self._replicate(event)

    def _campaign(self, event: ElectionEvent) -> None:
        self.why_not = self._reason_to_stand_back()
        if self.why_not:
            self._close_record(self.why_not, event.now_ms)
            self.state = ElectionState.FOLLOWING
            return

        assert self._record is not None
        fresher = self._maybe_fresher()
        if fresher and not self._has_waited_for_copies(self._record.noticed_ms, event.now_ms):
            self.why_not = f"this replica's snapshot may be old, and {', '.join(fresher)} may have newer data"
            self.wake_ms = event.now_ms + self.policy.turn_ms
            return

        if self._verdict != "yes":
            return  # `pre_voted` sets the timer again

        self.state = ElectionState.STANDING
        self._followed = None  # reconnect afterwards, even to the same primary
        self._attempts += 1

        if self._record.campaigned_ms < 0:
            self._record.campaigned_ms = event.now_ms
        self._record.attempts = self._attempts
        self._record.offset = self.copy.offset
        if self.heard_ms >= 0:
            self._record.silent_ms = event.now_ms - self.heard_ms

        self._actions.append(StopStream())
        # The register then records our position, so that a fuller copy saves its data when it returns.
        fallback = self.copy.position if fresher else None
        change = promotion(self.member_id, self.shard, floor=self._floor, fallback=fallback)
        self._actions.append(Propose(self.shard.id, change))

    def _maybe_fresher(self) -> list[str]:
        """If our data may be old: the primary, and the replicas that cannot tell us what they have."""
        assert self._topology is not None
        if not self.copy.may_be_old(self.shard):
            return []

        silent = [each for each in self._topology.replicas_of(self.shard.id) if not each.usable]
        members = (self._topology.members.get(self.shard.primary), *silent)
        return [each.id for each in members if each is not None and each.status != "left"]

    def _has_waited_for_copies(self, since_ms: int, now_ms: int) -> bool:
        return 0 < self.missing_copy_timeout_ms <= now_ms - since_ms

    def _retry(self, event: ElectionEvent) -> None:
        """Our proposal is not known to be decided. Resumes replication and backs off."""
        self.state = ElectionState.WAITING
        self.wake_ms = event.now_ms + self._backoff_ms()
        self._refused = False  # a refused connection justifies only one attempt
        if self._record is not None:
            self._record.note_answer(event.why)

        # During the vote we ignored the old primary's health. It may be back by now.
        if self._topology is not None:
            self._actions = self._reevaluate(event.now_ms)
        if self.state == ElectionState.WAITING:
            self._ask_for_stream()

    def _backoff_ms(self) -> int:
        """The delay before the next attempt; 0 before the first."""
        if self._attempts == 0:
            return 0

        doublings = min(self._attempts - 1, 16)
        span_ms = min(self.policy.retry_cap_ms, self.policy.retry_floor_ms << doublings)

        # A random share keeps two candidates from outbidding each other in step.
        share = 0.5 + self.random.random() / 2
        return 1 + round(span_ms * share)

    def _reevaluate(self, now_ms: int) -> list[Action]:
        """Returns the pending actions, followed by the actions that the current topology requires."""
        assert self._topology is not None
        kept = self._actions
        self._actions = []
        return kept + self.observe(self._topology, now_ms)

    def _yield_to_successor(self, event: ElectionEvent) -> None:
        """Ends our campaign if another primary or epoch was decided. The old primary's health is ignored."""
        if not self._has_same_primary(event.shard):
            self._close_record("somebody else was decided", event.now_ms)
            self._replicate(event)

    def _win(self, event: ElectionEvent) -> None:
        if event.shard.id != self.shard.id or event.shard.epoch < self.shard.epoch:
            return  # a late result that a newer decision has superseded
        if event.shard.primary != self.member_id:
            self._step_down(event)
            return

        # An operator's promotion (manual_failover.py) had no campaign that would have opened a record.
        needs_record = self.forced or not self.is_returning
        if needs_record and self._record is None:
            self._open_record(self.shard, FORCED, event.now_ms)
            self.failover_records[-1].campaigned_ms = event.now_ms

        self._record_win(event)
        self._lead(event.shard, deposed=self.shard.primary)

    def _take_leadership(self, event: ElectionEvent) -> None:
        """The register names us. Leads if we have data or found the shard; otherwise starts `returning`."""
        assert self._topology is not None
        founded = self._founded == event.shard.id
        recovered = bool(self.shard.id) and generation(event.shard.epoch) > generation(self.shard.epoch)
        if recovered:
            self._close_record("ended by a recovery", event.now_ms)

        self.copy.enter(event.shard.id)

        has_all_data = founded or self.copy.is_current or self._has_served_last
        if has_all_data:
            if self._record is None and not founded:
                reason = RECOVERED if recovered else FORCED if self.forced else HANDED_OVER
                self._open_record(self.shard, reason, event.now_ms)
            self._record_win(event)
            self._lead(event.shard)
            return

        # We have no current data, so we withhold service and look for the best copy.
        before = self.shard
        self.state = ElectionState.RETURNING
        self.shard = event.shard
        self.copy.recall()
        self._returned_ms = event.now_ms

        # A fallback in this epoch means that our predecessor has already waited for the other copies.
        is_new_primary = before.id == event.shard.id and before.primary != self.member_id
        self._is_wait_over = is_new_primary and event.shard.fallback[:1] == (event.shard.epoch,)
        self._attempts = 0

        # A shard that was just founded for us has no data to look for, and needs no record.
        me = self._topology.members.get(self.member_id)
        joins = me is not None and me.shard_id != event.shard.id
        new_shard = joins and self.slotless and not self.copy.has_data
        if recovered:
            self._open_record(before, RECOVERED, event.now_ms)
        elif not new_shard:
            what = "without data" if self.copy.stored == NOTHING_STORED else "with what was on its disk"
            reason = "this node was given a shard without data" if joins else f"this primary came back {what}"
            self._open_record(event.shard, reason, event.now_ms, 0, self._successors_known())

        self._actions.append(Withhold(event.shard.id, new_shard))
        self._seek_successor(event)

    def _lead(self, shard: ShardView, deposed: str = "") -> None:
        self.deposed = "" if deposed == self.member_id else deposed
        self.leads_from_disk = not self.copy.is_current

        self.state = ElectionState.LEADING
        self.shard = shard
        self.wake_ms = None
        self.copy.lead(shard.id, shard.epoch)

        self.why_not = ""
        self._founded = ""
        self._followed = None
        self._refused = False
        self._attempts = 0

        self._actions.append(Lead(shard.id, shard.epoch))

    def _note_epoch(self, event: ElectionEvent) -> None:
        if event.shard.id == self.shard.id and event.shard.epoch < self.shard.epoch:
            return  # a late result that a newer decision has superseded
        if event.shard.primary != self.member_id:
            self._step_down(event)  # our own proposal made a successor the primary
            return

        moved = (event.shard.id, event.shard.epoch) != (self.shard.id, self.shard.epoch)
        self.shard = event.shard
        if moved:
            self.leads_from_disk = False
            self.copy.lead(event.shard.id, event.shard.epoch)
            self._actions.append(Lead(event.shard.id, event.shard.epoch))

    def _step_down(self, event: ElectionEvent) -> None:
        """Becomes a replica because another primary was decided. Our unreplicated writes may be discarded.

        With `quorum` we stay eligible while we are in the in-sync set: no write is acknowledged without us.
        """
        self._close_record("another member is the decided primary", event.now_ms)
        self._founded = ""
        self.why_not = ""

        counted_on = event.shard.quorum and self.member_id in event.shard.in_sync
        was_primary = self.leads or self.is_returning
        if was_primary and not counted_on:
            self.copy.depose()

        self._replicate(event)

    # -- the returning primary

    def _successors_known(self) -> tuple[tuple[str, int, bool], ...]:
        assert self._topology is not None
        members = self._topology.members
        return tuple(
            (member_id, members[member_id].offset, True)
            for member_id in self.shard.in_sync
            if member_id != self.member_id and member_id in members
        )

    def _seek_successor(self, event: ElectionEvent) -> None:
        """Proposes who leads after we have lost our memory, or waits for more news. See "Restarts" above."""
        assert self._topology is not None
        self.shard = event.shard
        members = self._topology.members
        others = [member_id for member_id in self.shard.in_sync if member_id != self.member_id]
        deadline_ms = self._returned_ms + self.policy.return_wait_ms
        late = event.now_ms >= deadline_ms

        # The set may name members that have gone elsewhere, and whose offsets are those of other shards.
        # That is usual after scaling in, so a shard without slots first lets gossip correct our state file.
        if late:
            others = [other for other in others if not self._has_given_up_copy(members.get(other))]
        elif self.slotless and others:
            self.wake_ms = deadline_ms
            return

        known = [members[other] for other in others if other in members]
        there = [member for member in known if member.usable and member.shard_id == self.shard.id]

        # The offset of stored data from an older epoch is not comparable: that history may have forked.
        enough = self.copy.stored[1] if self.copy.stored[0] == self.shard.epoch else -1
        may_lack_writes = self.shard.quorum and not self.copy.has_acknowledged(self.shard, self.member_id)
        if may_lack_writes or self.copy.may_be_old(self.shard):
            enough = -1  # a replica may have confirmed more than it has announced

        # An offset that we know from other members or from our state file may predate that member's restart.
        # We rely on it only after the deadline. Otherwise, after a restart of all nodes, primaries would hand
        # over to replicas that are empty too.
        fuller = [member for member in there if member.offset > enough and (late or member.epoch_seen)]
        successors = [member for member in fuller if member.promotable]
        if successors:
            successor = min(successors, key=lambda member: (-member.offset, member.last_choice, member.id))
            self._propose_successor(
                step_down_change(self.member_id, successor.id, self.shard, floor=self._floor)
            )
            return

        # No replica has more in memory. Gather the other copies, and the members that have not reported.
        copies = {member.id: _stored(member) for member in there}
        copies |= {member.id: (self.shard.epoch, member.offset) for member in fuller}
        unheard = [other for other in others if other not in copies or not members[other].epoch_seen]

        # Without `fsync`, or with empty disks, a member outside the set may have the fullest copy.
        set_has_data = max((self.copy.stored, *copies.values())) != NOTHING_STORED
        on_disks = self.shard.synced and set_has_data  # the disks have every acknowledged write
        if not on_disks and not self.slotless:
            outside = self._copies_outside()
            copies |= {other: copy for other, copy in outside.items() if copy is not None}
            unheard += [other for other, copy in outside.items() if copy is None]

        # Choose the fullest copy that may lead.
        barred = {other: copies.pop(other) for other in list(copies) if not members[other].promotable}
        best = max(copies, key=lambda other: (copies[other], other), default="")
        successor_id = best if best and copies[best] > self.copy.stored else ""
        fullest = max((self.copy.stored, *copies.values()))

        # A fuller copy that may not lead is waited for, so that an operator can promote it.
        unheard += [other for other, copy in barred.items() if copy > fullest and other not in unheard]
        if may_lack_writes and not late:  # those that cannot lead get the time to announce their last offset
            unheard += [member.id for member in fuller if member.id not in unheard]

        # Find the members that are still worth waiting for. Only a recent copy with keys ends the wait early.
        # With `quorum`, the in-sync set must also have some data.
        has_keys = bool(successor_id) or (self.copy.has_data and self.copy.has_keys())
        is_in_memory = bool(successor_id) and members[successor_id].offset >= 0
        is_recent = is_in_memory or (self.copy.has_data and not self.copy.may_be_old(self.shard))
        may_go_on = has_keys and (is_recent or self._is_wait_over)
        usable = self.slotless or (may_go_on and (set_has_data or not self.shard.quorum))
        awaited = self._awaited(unheard, event.now_ms, usable=usable)

        self.why_not = f"no current data, and {', '.join(awaited)} may have it" if late and awaited else ""
        if self.why_not and (reachable := [other for other in awaited if other in barred]):
            self.why_not += f"; {reachable[0]} is promoted only by CLUSTER FAILOVER FORCE on it"

        # Before the deadline, an offset of -1 may only mean that a member has not announced its copy yet. So
        # an empty primary does not conclude that its in-sync replicas are empty too.
        settled = not awaited if late else not unheard and (self.copy.has_data or not others)
        has_leader = bool(successor_id) or not self.copy.is_loading
        if settled and has_leader:
            if self._record is not None:
                self._record.given_up = tuple(unheard)
            # No in-sync replica has more in memory. The new epoch outranks every copy of the old one.
            fallback = fullest if unheard else None
            self._propose_successor(
                renewal(
                    self.member_id, self.shard, successor=successor_id, floor=self._floor, fallback=fallback
                )
            )
        else:
            soon_ms = min(event.now_ms + self.policy.return_poll_ms, deadline_ms)
            self.wake_ms = event.now_ms + self.policy.turn_ms if late else soon_ms

    def _has_given_up_copy(self, member: MemberView | None) -> bool:
        """Whether a member of the in-sync set is no longer worth waiting for. None: it is not listed."""
        # Gossip may be behind on a member's shard, so a shard with slots does not stake its data on that.
        return self.slotless and (
            member is None or member.status == "left" or member.shard_id != self.shard.id
        )

    def _copies_outside(self) -> dict[str, tuple[int, int] | None]:
        """The (epoch, offset) of each shard member outside the in-sync set; None if not reported yet."""
        assert self._topology is not None
        shard = self.shard
        copies: dict[str, tuple[int, int] | None] = {}
        for member in self._topology.replicas_of(shard.id):
            if member.id in shard.in_sync or member.status == "left":
                continue

            # With `quorum`, only a member of the set announces an offset. So either its view or ours is old.
            believes_in_sync = shard.quorum and member.offset >= 0
            has_reported = member.usable and member.epoch_seen >= shard.epoch
            if not has_reported or believes_in_sync:
                copies[member.id] = None
            else:
                copies[member.id] = (shard.epoch, member.offset) if member.offset >= 0 else _stored(member)
        return copies

    def _note_shard(self, event: ElectionEvent) -> None:
        """Adopts the newest configuration for the next attempt.

        This member may have had it decided just before its restart, and learn of it only now.
        """
        self.shard = event.shard

    def _awaited(self, unheard: list[str], now_ms: int, *, usable: bool) -> list[str]:
        """The members in `unheard` that the shard still waits for. `usable`: a suitable copy exists."""
        if self.copy.has_acknowledged(self.shard, self.member_id):
            return []

        # With `quorum`, a member of the set may have acknowledged writes, so no time limit applies to it.
        if usable or self._has_waited_for_copies(self._returned_ms, now_ms):
            return [other for other in unheard if self.shard.quorum and other in self.shard.in_sync]
        return unheard

    def _propose_successor(self, change: Change) -> None:
        self.state = ElectionState.CEDING
        self.wake_ms = None
        self._attempts += 1
        if self._record is not None:
            self._record.attempts = self._attempts
        self._actions.append(Propose(self.shard.id, change))

    def _retry_return(self, event: ElectionEvent) -> None:
        self.state = ElectionState.RETURNING
        self.wake_ms = event.now_ms + self._backoff_ms()
        if self._record is not None:
            self._record.note_answer(event.why)

    # -- records for the failover log

    def note_accusers(self, accusers: Iterable[str], now_ms: int, *, is_alive: bool = False) -> None:
        """Records the members that currently accuse our primary. A refuted suspicion is forgotten."""
        if is_alive:
            self._accusers = {}
        for accuser in accusers:
            self._accusers.setdefault(accuser, now_ms)

    def take_ended(self) -> list[FailoverRecord]:
        """The records of elections that ended since the last call."""
        ended = self._ended
        self._ended = []
        return ended

    def _open_record(
        self,
        shard: ShardView,
        reason: str,
        now_ms: int,
        rank: int = 0,
        rivals: tuple[tuple[str, int, bool], ...] = (),
    ) -> None:
        primary = None if self._topology is None else self._topology.members.get(shard.primary)
        self._record = FailoverRecord(
            shard_id=shard.id,
            epoch=shard.epoch,
            old_primary=shard.primary,
            reason=reason,
            noticed_ms=now_ms,
            rank=rank,
            offset=self.copy.offset,
            rivals=rivals,
            quorum=shard.quorum,
            primary_offset=UNKNOWN if primary is None else primary.offset,
            accusers=self._accusers,
        )
        self.failover_records.append(self._record)

    def _record_win(self, event: ElectionEvent) -> None:
        """Closes the record of an election that made us primary."""
        if self._record is not None:
            self._record.decided_ms = event.now_ms
            self._record.new_epoch = event.shard.epoch
            self._record.missing = self._may_lack(self._record)
        self._close_record("won", event.now_ms)

    def _may_lack(self, record: FailoverRecord) -> str:
        """Describes the acknowledged writes that our data may lack at promotion; '' for a current copy."""
        if self.copy.freshness is Freshness.EMPTY:
            return "" if self.slotless else "all earlier writes: this node had no copy of the shard"

        behind = f"any writes after offset {self.copy.offset}, acknowledged ones too"
        if generation(self.copy.epoch) < generation(record.new_epoch):
            # The lost majority may have changed the in-sync set or the primary, unknown to all survivors.
            return f"{behind}: the lost members may have gone on without this copy"

        if self.copy.has_acknowledged(self.shard, self.member_id) or self._has_served_last:
            return ""
        if not self.copy.is_current:
            return f"{behind}: no current copy was left in memory"

        appointed = record.campaigned_ms < 0
        needs_set = self.shard.quorum or appointed
        if needs_set and self.member_id not in self.shard.in_sync:
            return f"{behind}: this copy was not in sync"

        handed_over = appointed and record.reason not in (FORCED, RECOVERED)
        # A primary that hands over with its data keeps our link up until we have all of it.
        is_drained = self.copy.is_linked and (record.primary_offset >= 0 or bool(self.shard.successor))
        if handed_over and not is_drained:
            return f"{behind}: the old primary had lost its data"
        return ""

    def _close_record(self, outcome: str, now_ms: int) -> None:
        if self._record is not None:
            self._record.outcome = outcome
            self._record.ended_ms = now_ms
            self._ended.append(self._record)
            self._record = None


def _stored(member: MemberView) -> tuple[int, int]:
    return member.stored_epoch, member.stored_offset
