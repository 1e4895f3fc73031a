"""Chooses the next voter set from the current members and voters.

This is a pure policy. The live voter with the lowest id evaluates it periodically. The result goes through
`Registers.change_voters`, so it is harmless if two members do that at once.

Principles, in order:

1. Leave a working set alone. A change rewrites every register and needs two majorities for a moment.
2. Keep the set odd and small: 1, 3, 5 or 7. An even set needs as many votes as the next odd size, and
   survives no more failures than the previous one. So a cluster of two has one voter: with two, losing either
   would stop it.
3. Spread the voters over zones, and then over machines, so that the loss of one costs as few votes as
   possible. A working set is changed for this only if one of them holds a majority and that can be avoided,
   because losing it would stop all decisions. Voters then move one at a time, or become fewer.
4. Replace dead voters only after a long time, and only while a majority is alive to decide it. A restart is
   no reason.
5. Prefer routers, which hold no data and act as witnesses. Among nodes, prefer a long uptime. Of the
   routers that share a machine's ports, only the first may vote.
6. Replace a voter that may not vote. Every member begins as the voter of a cluster of its own, and any of
   these clusters can be the one that the others join.

The set grows from one voter to three in a single joint change, because two voters would be worse than either.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from gossip.topology import MemberView
from gossip.votes import VOTERS_MAX, VoterSet

VOTERS_WANTED: Final = 5  # survives two failures at once; more voters make decisions wait for more disks


@dataclass(frozen=True, slots=True)
class VoterPolicy:
    """The size of the voter set, and when to replace a voter.

    Attributes:
        wanted: the number of voters; odd, at most 7.
        dead_ms: how long a voter must be dead before it is replaced. It should be longer than any restart,
            and much shorter than the likely time to the next failure. Half a minute is an estimate.
    """

    wanted: int = VOTERS_WANTED
    dead_ms: int = 30_000

    def __post_init__(self) -> None:
        if not 1 <= self.wanted <= VOTERS_MAX or self.wanted % 2 == 0:
            raise ValueError(f"wanted voters must be odd and at most {VOTERS_MAX}, not {self.wanted}")
        if self.dead_ms < 0:
            raise ValueError("dead_ms must not be negative")


def next_voters(
    members: Mapping[str, MemberView],
    current: VoterSet,
    dead_since_ms: Mapping[str, int],
    now_ms: int,
    policy: VoterPolicy,
    spare: Collection[str] = (),
) -> tuple[str, ...] | None:
    """The voter set to move to, or None to leave things as they are.

    Args:
        members: all members as gossip sees them, including the voters.
        dead_since_ms: for each dead or departed member, since when.
        now_ms: the time on the same clock.
        spare: members that are about to be removed. Other members take over their votes, if possible.
    """
    if current.joining:
        return current.joining  # a change in progress must finish first
    if not _has_majority(current.voters, members):
        return None  # no change could be decided

    gone = {
        member_id
        for member_id in current.voters
        if member_id in spare
        or _is_gone(members.get(member_id), dead_since_ms.get(member_id), now_ms, policy)
    }

    # A voter that may not vote is replaced only while all voters are alive. Otherwise the others could be
    # left with a majority of voters that are down.
    if all(voter in members and members[voter].status == "alive" for voter in current.voters):
        gone.update(voter for voter in current.voters if not members[voter].may_vote)

    candidates = [
        members[member_id]
        for member_id in sorted(members)
        if _is_candidate(members[member_id], current) and member_id not in spare
    ]

    chosen = _best_set(members, current, gone, candidates, policy)
    return chosen if chosen and _has_majority(chosen, members) else None


def _has_majority(voters: Collection[str], members: Mapping[str, MemberView]) -> bool:
    return 2 * sum(voter in members and members[voter].usable for voter in voters) > len(voters)


def _best_set(
    members: Mapping[str, MemberView],
    current: VoterSet,
    gone: Collection[str],
    candidates: list[MemberView],
    policy: VoterPolicy,
) -> tuple[str, ...] | None:
    """The set without the voters that are `gone`, at the best size and spread; None for no change."""
    kept = [voter for voter in current.voters if voter not in gone]
    if not kept and not candidates:
        return None

    size = _odd_at_most(min(policy.wanted, len(kept) + len(candidates)))
    # A smaller set is better than one whose majority is on a single machine.
    if fewer := _size_that_spreads([*(members[voter] for voter in kept), *candidates], size):
        if len(current.voters) > fewer:
            return choose_voters(kept, candidates, members, fewer)
        size = fewer

    if not gone and len(current.voters) == size:
        return _moved_out(kept, candidates, members)
    is_larger_but_odd = len(current.voters) > size and len(current.voters) % 2 == 1
    if not gone and is_larger_but_odd:
        return None  # it works, so shrinking it is not worth a change

    return choose_voters(kept, candidates, members, size)


def first_voters(members: Sequence[MemberView]) -> tuple[str, ...]:
    """The voters of a cluster that starts with these members."""
    able = [each for each in members if each.may_vote] or list(members)
    size = _odd_at_most(min(VOTERS_WANTED, len(able)))
    return choose_voters([], able, {each.id: each for each in members}, size)


def _is_gone(member: MemberView | None, since_ms: int | None, now_ms: int, policy: VoterPolicy) -> bool:
    if member is None or member.status == "left":
        return True
    return member.status == "dead" and since_ms is not None and now_ms - since_ms >= policy.dead_ms


def _is_candidate(member: MemberView, current: VoterSet) -> bool:
    return member.status == "alive" and member.may_vote and member.id not in current.voters


def _odd_at_most(count: int) -> int:
    return max(1, count if count % 2 == 1 else count - 1)


def _size_that_spreads(pool: Sequence[MemberView], size: int) -> int:
    """A smaller size, if only that keeps the majority off each machine, as with 3 + 1 + 1 members; else 0."""
    has_0_13 = any(member.version.startswith("0.13.") for member in pool)
    if has_0_13 and not all(member.machine_name for member in pool):  # it would enlarge the set again
        return 0

    # A size spreads if its seats can be filled with at most a minority of them from each machine.
    counts = Counter(member.machine for member in pool).values()
    spreading = (each for each in range(size, 1, -2) if sum(min(n, each // 2) for n in counts) >= each)
    largest = next(spreading, size)
    return largest if largest < size else 0


def choose_voters(
    kept: list[str], candidates: list[MemberView], members: Mapping[str, MemberView], size: int
) -> tuple[str, ...]:
    """Grows or shrinks `kept` to `size`, one pick at a time, evening out the zones and machines."""
    chosen = list(kept)
    pool = list(candidates)
    while len(chosen) < size and pool:
        best = _next_to_join(pool, _Load(chosen, members))
        pool.remove(best)
        chosen.append(best.id)

    while len(chosen) > size:
        chosen.remove(_next_to_go(chosen, members, _Load(chosen, members)))

    return tuple(sorted(chosen))


def _moved_out(
    voters: list[str], candidates: list[MemberView], members: Mapping[str, MemberView]
) -> tuple[str, ...] | None:
    """Swaps one voter out of a zone or machine that holds a majority. None if that would not help."""
    crowding = _Load(voters, members).crowding
    in_zone, on_machine = crowding
    zones = {members[voter].zone for voter in voters} | {each.zone for each in candidates}
    can_leave_zone = in_zone and len(zones) > 1
    if not on_machine and not can_leave_zone:
        return None

    # Candidates in the same zone and on the same machine help equally, so one stands for all.
    places = {(each.zone, each.machine): each.id for each in candidates}
    untried = list(voters)
    while untried:
        goes = _next_to_go(untried, members, _Load(voters, members))
        untried.remove(goes)
        staying = [voter for voter in voters if voter != goes]

        helps = {at for at, each in places.items() if _Load([*staying, each], members).crowding < crowding}
        if better := [each for each in candidates if (each.zone, each.machine) in helps]:
            return tuple(sorted([*staying, _next_to_join(better, _Load(staying, members)).id]))

    return None


class _Load:
    """The number of voters in each zone and on each machine."""

    def __init__(self, voters: Sequence[str], members: Mapping[str, MemberView]) -> None:
        self._zones = Counter(members[voter].zone for voter in voters)
        self._machines = Counter(members[voter].machine for voter in voters)
        self._minority = len(voters) // 2

    def beside(self, member: MemberView) -> tuple[int, int]:
        """The voters in this member's zone, and on its machine."""
        return self._zones[member.zone], self._machines[member.machine]

    @property
    def crowding(self) -> tuple[int, ...]:
        """The votes beyond a minority in the fullest zone, and on the fullest machine."""
        return tuple(max(0, max(each.values()) - self._minority) for each in (self._zones, self._machines))


def _next_to_join(pool: list[MemberView], load: _Load) -> MemberView:
    """The best new voter: from where the fewest voters are, then a router, then the longest uptime."""
    return min(
        pool, key=lambda member: (load.beside(member), member.kind != "router", member.started_ms, member.id)
    )


def _next_to_go(among: list[str], members: Mapping[str, MemberView], load: _Load) -> str:
    """The voter to drop: a dead one, one that may not vote, one from where the most voters are, a node."""

    def rank(member: MemberView) -> tuple[object, ...]:
        return not member.usable, not member.may_vote, load.beside(member), member.kind != "router", member.id

    return max((members[voter] for voter in among), key=rank).id
