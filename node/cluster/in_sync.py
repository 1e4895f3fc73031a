"""The in-sync set: the copies that must have a write before the primary acknowledges it. No I/O.

The shard's register stores the decided set. With this module the primary classifies each replica by its
acknowledgements, and computes the set to propose next. It also computes the *committed* offset, which every
member of the set has reached. While a proposal is pending, either set may be the decided one, so a commit
needs the members of both.

Under steady writes, a replica that is farther away than the members never has every committed write. So once
it lags by less than the timeout, commits wait for it for a moment (it is *awaited*), and it becomes ready.
A member that is never overdue but sets the writers' pace is removed too (slow_members.py).

With `quorum` off (write-durability async) no write waits for acknowledgements. A member then keeps up as long
as it is connected and at most ASYNC_LEAVE_MS behind, and the set shows which replicas would lose little.
A full sync makes any replica look fresh, so one that has lagged must keep up for a while before it returns.

The set never shrinks below `copies_min`, so that enough electable copies have every acknowledged write. If
that rule keeps an overdue member in the set, nothing can be committed and writes are refused (`short`). Only
members that have kept up in this epoch count towards the minimum, because the others may be dead.

A primary that was replaced without its cooperation (`deposed`) stays in its successor's set. It is probably
dead, so it is overdue at once unless it is connected. It is removed as soon as enough other members have kept
up. With only two copies that never happens, and it can lead again if its successor loses its memory.

Rejected: judging by the lag in bytes. A replica that applies a large value is far behind but healthy. A
frozen replica may be one byte behind and still block every write.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from node.cluster.slow_members import SlowMembers
from node.replication.timeline import Timeline

# Lags with `async`, where replicas acknowledge once a second. The gap keeps the set from flapping.
ASYNC_JOIN_MS: Final = 2_000
ASYNC_LEAVE_MS: Final = 4_000
# In multiples of the timeout with `quorum`.
NEAR_BOUNDS: Final = 0.9  # the lag of a replica that is worth waiting for
AWAIT_BOUNDS: Final = 1.5  # how long commits wait for it
REST_BOUNDS: Final = 4  # before each such wait, so that the lag is measured while writers run freely


class Standing(StrEnum):
    """What the primary makes of a replica."""

    OUTSIDE = "outside"  # not in the decided set
    READY = "ready"  # not in the set, but has every committed write: propose to add it
    IN = "in"  # a member that keeps up
    LATE = "late"  # a member that lacks a write; its timeout is running
    OVERDUE = "overdue"  # a member that has timed out: propose to remove it, if enough others remain


# The next state of a replica for each event. A test checks that every pair is listed.
#
#   keeps_up   it is connected, usable according to gossip, and has acknowledged its due offset
#   lags       it does not keep up
#   time_up    it has lagged for longer than the bound, or gossip declares it dead
#   decided_in, decided_out: the decided set contains it, or does not
TABLE: Final[Mapping[tuple[Standing, str], Standing]] = {
    (Standing.OUTSIDE, "keeps_up"): Standing.READY,
    (Standing.OUTSIDE, "lags"): Standing.OUTSIDE,
    (Standing.OUTSIDE, "time_up"): Standing.OUTSIDE,
    (Standing.OUTSIDE, "decided_in"): Standing.LATE,  # inherited; it has not acknowledged to us yet
    (Standing.OUTSIDE, "decided_out"): Standing.OUTSIDE,
    (Standing.READY, "keeps_up"): Standing.READY,
    (Standing.READY, "lags"): Standing.OUTSIDE,
    (Standing.READY, "time_up"): Standing.OUTSIDE,
    (Standing.READY, "decided_in"): Standing.IN,
    (Standing.READY, "decided_out"): Standing.READY,
    (Standing.IN, "keeps_up"): Standing.IN,
    (Standing.IN, "lags"): Standing.LATE,
    (Standing.IN, "time_up"): Standing.OVERDUE,  # dead by gossip
    (Standing.IN, "decided_in"): Standing.IN,
    (Standing.IN, "decided_out"): Standing.OUTSIDE,
    (Standing.LATE, "keeps_up"): Standing.IN,
    (Standing.LATE, "lags"): Standing.LATE,
    (Standing.LATE, "time_up"): Standing.OVERDUE,
    (Standing.LATE, "decided_in"): Standing.LATE,
    (Standing.LATE, "decided_out"): Standing.OUTSIDE,
    (Standing.OVERDUE, "keeps_up"): Standing.IN,
    (Standing.OVERDUE, "lags"): Standing.OVERDUE,
    (Standing.OVERDUE, "time_up"): Standing.OVERDUE,
    (Standing.OVERDUE, "decided_in"): Standing.OVERDUE,
    (Standing.OVERDUE, "decided_out"): Standing.OUTSIDE,
}


@dataclass(frozen=True, slots=True)
class Copy:
    """A replica that receives the stream: its acknowledged offset, and whether it may count at all.

    It may if gossip considers it alive and its offset has proven it complete (local_copy.py).
    """

    ack_offset: int
    usable: bool = True


@dataclass(slots=True)
class _Judged:
    state: Standing = Standing.OUTSIDE
    due_offset: int = 0  # the offset that it must acknowledge next
    since_ms: int = 0  # when `due_offset` was the end of the stream
    sure: bool = False  # it has kept up at least once in this epoch


@dataclass(slots=True)
class InSync:
    """The in-sync set of a shard, kept by its primary `member_id` for one epoch.

    Args:
        quorum: whether acknowledgements count (decided in the register).
        copies_min: `write-quorum`: the minimum size of the set, including the primary.
        bound_ms: how long a member may lag.
        deposed: the previous primary, if it did not hand over; '' otherwise.
        began_offset: the offset at our promotion. Earlier primaries may have acknowledged everything before
            it.
    """

    member_id: str
    quorum: bool = False
    copies_min: int = 1
    bound_ms: int = 1000
    deposed: str = ""
    began_offset: int = 0
    decided: tuple[str, ...] = ()  # the register's set, with the primary
    committed: int = 0  # every required replica has reached this offset. It never decreases
    _proposed: frozenset[str] = frozenset()  # the members of all sets that were proposed since `decided`
    _members: dict[str, _Judged] = field(default_factory=dict)  # the replicas that are members, or ready
    _stream: Timeline = field(default_factory=Timeline)  # our offset in the recent past
    _lagged_ms: dict[str, int] = field(default_factory=dict)  # with `async`: when a slow one last fell short
    _slow: SlowMembers = field(default_factory=SlowMembers)
    _awaited: frozenset[str] = frozenset()  # no members, but commits wait for them for a moment
    _outside_since_ms: dict[str, int] = field(default_factory=dict)  # or since its last wait began

    # -- events

    def note_decided(self, in_sync: Iterable[str], now_ms: int) -> None:
        """Adopts the register's set, at our promotion and after each of our proposals is decided.

        No earlier proposal can take effect after that, even if its outcome was unknown.
        """
        self.decided = tuple(in_sync)
        self._proposed = self._awaited = frozenset()

        for member_id in {*self._members, *self.decided} - {self.member_id}:
            self._members.setdefault(member_id, _Judged(since_ms=now_ms))
            self._happens(member_id, "decided_in" if member_id in self.decided else "decided_out")

    def note_proposed(self, in_sync: Iterable[str]) -> None:
        """Records a proposed set. It may be the decided one until `note_decided` is called."""
        self._proposed |= frozenset(in_sync)

    def note_overrun(self, member_id: str, now_ms: int) -> None:
        """A replica has lost its link because it fell too far behind. It must prove that it keeps up."""
        if not self.quorum:
            self._lagged_ms[member_id] = now_ms

    def tick(self, copies: Mapping[str, Copy], offset: int, now_ms: int, *, dead: frozenset[str]) -> None:
        """Updates the state of every replica.

        Args:
            copies: the replicas of this shard that receive the stream, by member id.
            offset: the end of our stream.
            dead: the members that gossip considers dead or departed.
        """
        self._stream.note(offset, now_ms, keep_ms=max(ASYNC_LEAVE_MS, self.bound_ms))

        for member_id in {*copies, *self._members} - {self.member_id}:
            self._judge(member_id, copies.get(member_id), offset, now_ms, is_dead=member_id in dead)

        for member_id in [name for name, each in self._members.items() if each.state == Standing.OUTSIDE]:
            del self._members[member_id]

        # Time without a link does not prove that a slow replica keeps up.
        for member_id in self._lagged_ms.keys() - copies.keys():
            self._lagged_ms[member_id] = now_ms

        self._await_near_ones(copies if self.quorum else {}, now_ms)
        offsets = {name: copy.ack_offset for name, copy in copies.items() if name in self.decided}
        self._slow.note(offsets if self.quorum else {}, self._replicas_needed, now_ms)

    def _judge(self, member_id: str, copy: Copy | None, offset: int, now_ms: int, *, is_dead: bool) -> None:
        """Updates the state of one replica. `copy` is None if it does not receive the stream."""
        judged = self._members.setdefault(member_id, _Judged())
        is_member = judged.state in (Standing.IN, Standing.LATE, Standing.OVERDUE)
        if not self.quorum:
            due = self._async_due(member_id, copy, offset, now_ms)
        elif is_member:
            due = judged.due_offset
        else:  # it needs every write that may have been acknowledged, also by earlier primaries
            due = max(self.committed, self.began_offset)

        if copy is not None and copy.usable and copy.ack_offset >= due:
            self._happens(member_id, "keeps_up")
            judged.due_offset = offset
            judged.since_ms = now_ms
            judged.sure = True
            if is_member and self.quorum and copy.ack_offset < offset:
                self._happens(member_id, "lags")  # the timeout for the newer writes starts now
            return

        self._happens(member_id, "lags")

        # A deposed primary that has not come back is probably dead, so writes do not wait out its timeout.
        is_deposed_and_absent = copy is None and member_id == self.deposed and not judged.sure
        is_gone = is_deposed_and_absent or is_dead
        if is_gone or now_ms - judged.since_ms >= self.bound_ms:
            self._happens(member_id, "time_up")

    def _async_due(self, member_id: str, copy: Copy | None, offset: int, now_ms: int) -> int:
        """The offset that a replica needs to stay in the set with `async`, or to enter it."""
        is_member = member_id in self.decided
        due = self._stream.at(now_ms - (ASYNC_LEAVE_MS if is_member else ASYNC_JOIN_MS))

        # A full sync makes any replica look fresh. So one that has lagged must keep up for a while, or have
        # the whole stream.
        if copy is not None and copy.usable and copy.ack_offset < due:
            self._lagged_ms[member_id] = now_ms
        elif copy is not None and member_id in self._lagged_ms:
            has_kept_up = now_ms - self._lagged_ms[member_id] >= ASYNC_LEAVE_MS
            if has_kept_up or copy.ack_offset >= offset:
                del self._lagged_ms[member_id]

        return offset if member_id in self._lagged_ms else due

    def _await_near_ones(self, copies: Mapping[str, Copy], now_ms: int) -> None:
        """Lets commits wait for a moment for the replicas that are nearly in sync, so that they can join."""
        since_ms = {
            name: self._outside_since_ms.get(name, now_ms)
            for name, copy in copies.items()
            if copy.usable and name not in self.decided
        }
        self._outside_since_ms = since_ms

        near_offset = self._stream.at(now_ms - int(NEAR_BOUNDS * self.bound_ms))
        awaited = set()
        for name, began_ms in since_ms.items():
            bounds = (now_ms - began_ms) / self.bound_ms
            is_near = copies[name].ack_offset >= near_offset
            if name in self._awaited and bounds < AWAIT_BOUNDS:
                awaited.add(name)
            elif bounds >= REST_BOUNDS and is_near:
                awaited.add(name)
                since_ms[name] = now_ms
        self._awaited = frozenset(awaited)

    def commit(self, acknowledged: Mapping[str, int], offset: int) -> int:
        """Returns the committed offset, which never decreases. Runs on every acknowledgement: keep it cheap.

        Args:
            acknowledged: the offset of each connected replica, by member id.
            offset: the end of our stream.
        """
        for member_id in self.required:
            offset = min(offset, acknowledged.get(member_id, 0))
        self.committed = max(self.committed, offset)
        return self.committed

    def _happens(self, member_id: str, event: str) -> None:
        judged = self._members[member_id]
        judged.state = TABLE[judged.state, event]

    # -- queries

    @property
    def required(self) -> frozenset[str]:
        """The replicas that must acknowledge each commit."""
        return self._proposed.union(self.decided, self._awaited) - {self.member_id}

    @property
    def _replicas_needed(self) -> int:
        return max(1, self.copies_min - 1)

    def has_lagged(self, member_id: str) -> bool:
        """With `async`: whether a replica is outside the set, or has fallen behind lately."""
        return member_id in self._lagged_ms or member_id not in self.decided

    @property
    def has_applicants(self) -> bool:
        """Whether a usable replica is outside the set with `quorum`. Its lag needs frequent ticks."""
        return bool(self._outside_since_ms)

    @property
    def settled(self) -> bool:
        """Whether no proposal is pending and none has an unknown outcome."""
        return not self._proposed

    def state(self, member_id: str) -> Standing:
        """The state of a member, for reports."""
        judged = self._members.get(member_id)
        return Standing.OUTSIDE if judged is None else judged.state

    @property
    def wanted(self) -> tuple[str, ...]:
        """The set to propose, with this primary first. It equals the decided set if no change is needed."""
        staying = self._staying()
        sure = {name for name in staying if self._members[name].sure}

        # Only those that have kept up in this epoch count, because the others may be dead. If enough of them
        # are fast, the slow ones go. If too few are left, even the overdue ones stay.
        if len(sure - self._slow.found) >= self._replicas_needed:
            staying -= self._slow.found
        elif self.quorum and 1 + len(sure) < self.copies_min:
            staying |= {name for name, each in self._members.items() if each.state == Standing.OVERDUE}
        return (self.member_id, *sorted(staying))

    @property
    def awaits_removal(self) -> bool:
        """Whether commits wait for a replica that the next decided set will leave out."""
        return self.quorum and not self._proposed.union(self.decided).issubset(self.wanted)

    @property
    def fallen_behind(self) -> frozenset[str]:
        """The overdue members that had kept up earlier in this epoch."""
        return frozenset(
            name for name, each in self._members.items() if each.state == Standing.OVERDUE and each.sure
        )

    def _staying(self) -> set[str]:
        """The members that are not overdue, and the replicas that are ready to join."""
        return {
            name
            for name, each in self._members.items()
            if each.state in (Standing.READY, Standing.IN, Standing.LATE)
        }

    @property
    def short(self) -> str:
        """The reason why no write can be acknowledged now; '' if writes can be."""
        if not self.quorum:
            return ""
        if len(self.decided) < self.copies_min:
            return f"the in-sync set has {len(self.decided)} of {self.copies_min} copies (write-quorum)"

        # An overdue member blocks writes for good only if the set cannot do without it.
        overdue = sorted(
            name
            for name, each in self._members.items()
            if each.state == Standing.OVERDUE and name in self.decided
        )
        if overdue and 1 + len(self._staying()) < self.copies_min:
            names = ", ".join(name[:8] for name in overdue)
            return (
                f"{names} did not acknowledge within {self.bound_ms} ms (write-quorum-timeout-ms) and cannot "
                f"be left out: write-quorum {self.copies_min}"
            )
        return ""
