"""Lets a member stop without taking the majority of the voters with it. No I/O.

A member cannot know whether it will come back, or which others were told to stop in the same moment. So it
holds a *roll call*: it pings the voters, and each answers whether it stops too. Every member begins to answer
so before it asks. Of two that stop at once, at least one therefore learns of the other.

    the voters that stay                           the member
    could lose one more                            exits after that one round trip
    are a bare majority or fewer                   waits until members that stay have taken the votes
    the same, but no other set would do better     exits, as when the whole cluster stops
    no majority answers                            exits, because nothing can be decided

A member without a vote does the same, because it may be getting one at this moment.

The set keeps its size while the members that stay can be its majority. A restart then needs no second change.

Rejected: a flag in the member's metadata. It would flood a large cluster that stops, and come back from the
state files at the next start.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from gossip.config import GossipConfig
from gossip.messages import INTEGER_MAX, Ack, Ping
from gossip.pacing import SMALL_CLUSTER
from gossip.topology import MemberView, Topology
from gossip.voters import choose_voters

REMEMBERED_LEASES: Final = 5
"""A member counts as stopping for this long after it last said so. By then it is dead, or has stayed."""
DELAYS_PER_ANSWER: Final = 6
"""An answer waits for a processor several times, and each wait may exceed the delay seen."""


def spare_votes(voters: Collection[str], staying: Collection[str]) -> int:
    """How many of the voters that stay may fail; negative if they are no majority."""
    return sum(voter in staying for voter in voters) - (len(voters) // 2 + 1)


def voters_after_stop(
    members: Mapping[str, MemberView],
    voters: tuple[str, ...],
    staying: Collection[str],
    returning: Collection[str] = (),
) -> tuple[str, ...]:
    """The voters for a cluster in which only `staying` go on; `voters` if no change is needed or helps.

    Args:
        returning: stopped members that may get the seats that are left over, as stopped voters do.
    """
    staying = [each for each in staying if each in voters or members[each].may_vote]
    if spare_votes(voters, staying) > 0 or not staying:
        return voters

    # The members that stay must be a majority of the new set, which limits its size.
    size = min(len(voters), 2 * len(staying) - 1)
    kept = [voter for voter in voters if voter in staying]
    chosen = choose_voters(kept, [members[each] for each in staying if each not in voters], members, size)

    # The other seats remain with those most likely to return. Routers are also scaled away without notice.
    absent = sorted(
        {*voters, *returning}.difference(staying),
        key=lambda voter: (voter not in members or members[voter].kind == "router", voter),
    )

    wanted = tuple(sorted([*chosen, *absent][:size]))
    return wanted if spare_votes(wanted, staying) > spare_votes(voters, staying) else voters


class StoppingMembers:
    """The other members that have said that they stop."""

    def __init__(self, config: GossipConfig) -> None:
        self._remembered_ms = REMEMBERED_LEASES * config.lease_ms
        self._runs: dict[str, tuple[int, int]] = {}  # by member: its process's start, and when to forget it

    def note(self, member: MemberView | None, now_ms: int) -> None:
        if member is not None:
            self._runs[member.id] = (member.started_ms, now_ms + self._remembered_ms)

    def among(self, members: Mapping[str, MemberView], now_ms: int) -> Collection[str]:
        """Those that gossip still takes for running, and that have not started again."""
        for name, (started_ms, until_ms) in list(self._runs.items()):
            member = members.get(name)
            if member is None or not member.usable or member.started_ms != started_ms or now_ms >= until_ms:
                del self._runs[name]
        return self._runs.keys()


class RollCall:
    """One member's stop, from the signal to its exit. Call `review` after each event, and at `due_ms`.

    Attributes:
        may_stop: the process may exit now.
        wanted: the voter set that this member should propose now, if any.
    """

    def __init__(self, me: str, config: GossipConfig, now_ms: int) -> None:
        self.may_stop = False
        self.wanted: tuple[str, ...] | None = None
        self.due_ms = now_ms

        self._me = me
        self._config = config
        self._needed_since_ms = now_ms
        self._sequence = INTEGER_MAX - now_ms  # far above those of probes
        self._voters_version = 0
        self._delay_ms = 0  # the most that our own timer was late

        self._called: set[str] = set()
        self._silent_since_ms: dict[str, int] = {}  # by member: its first ping without an answer
        self._answers: dict[str, int] = {}  # by member: its sum of register versions

    def on_ack(self, ack: Ack, sender: str, registers_sum: int) -> None:
        if ack.sequence == self._sequence:
            self._silent_since_ms.pop(sender, None)
            self._answers.setdefault(sender, registers_sum)

    def review(
        self, topology: Topology, stopping: Collection[str], registers_sum: int, now_ms: int
    ) -> list[Ping]:
        """Updates the attributes. Returns the pings to send, which must carry the topology's voter set.

        Args:
            stopping: the other members that stop.
            registers_sum: ours. A member with a higher one may know of a newer voter set.
        """
        self._delay_ms = max(self._delay_ms, now_ms - self.due_ms)
        current, members = topology.voter_set, topology.members

        if current.version != self._voters_version:  # those that stay must know the new set before we go
            self._voters_version = current.version
            self._sequence -= 1  # earlier answers no longer count
            self._answers.clear()
            self._called.clear()

        running = {each.id for each in members.values() if self._runs(each, now_ms)}
        leaving = running.intersection([self._me, *stopping])
        staying = running - leaving

        # An answer confirms that a member stays, unless it knows a decision that we have missed.
        confirmed = {each for each in staying if self._answers.get(each, INTEGER_MAX) <= registers_sum}
        target = current.joining or _target(topology, staying, leaving)
        is_certain = staying.intersection([*current.voters, *target]) <= confirmed
        proposers = sorted(leaving.intersection(current.everyone()))

        self.wanted = None
        if topology.replaced or not current.has_quorum(running):
            # No change could be decided, so waiting would not help.
            is_needed = False
        elif current.joining or (proposers and target != current.voters):
            is_needed = True
            if is_certain and now_ms >= self.due_ms and self._has_turn(proposers, now_ms):
                self.wanted = target
        else:
            # No change is planned. But without a vote to spare, the voters must confirm that they stay.
            is_needed = not is_certain and spare_votes(current.voters, confirmed) <= 0

        # The wait has a limit, which grows while this process is slow.
        if not is_needed:
            self._needed_since_ms = now_ms
        limit_ms = self._config.propose_timeout_ms * self._answer_ms // (self._config.lease_ms // 2)
        self.may_stop = not is_needed or now_ms - self._needed_since_ms >= limit_ms

        # In a large cluster all may be stopping, so only the voters look for members that stay.
        if len(members) <= SMALL_CLUSTER:
            others: Collection[str] = members
        else:
            others = target if self._me in proposers else ()
        return self._call({*current.everyone(), *others} - {self._me}, now_ms)

    @property
    def _answer_ms(self) -> int:
        """The silence after which a member counts as gone. The limit of the whole wait grows with it."""
        return max(self._config.lease_ms // 2, DELAYS_PER_ANSWER * self._delay_ms)

    def _runs(self, member: MemberView, now_ms: int) -> bool:
        silent_ms = now_ms - self._silent_since_ms.get(member.id, now_ms)
        return member.usable and silent_ms < self._answer_ms

    def _has_turn(self, proposers: list[str], now_ms: int) -> bool:
        """Even the first proposer waits, because signals that were sent together arrive one by one."""
        turns = (now_ms - self._needed_since_ms) // self._config.round_timeout_ms
        return self._me in proposers[:turns]

    def _call(self, members: set[str], now_ms: int) -> list[Ping]:
        """The pings for those of `members` that have had none in this probe timeout."""
        if now_ms >= self.due_ms:
            self.due_ms = now_ms + self._config.probe_timeout_ms
            self._called.clear()

        due = sorted(members - self._called)
        self._called.update(due)
        for member in due:
            self._silent_since_ms.setdefault(member, now_ms)
        return [Ping(self._sequence, member, stopping=True) for member in due]


def _target(topology: Topology, staying: set[str], leaving: set[str]) -> tuple[str, ...]:
    """The voters to hand over to. When all nodes stop, they count as returning: nothing is served before.

    Otherwise the votes would gather at the last router, which nobody expects the cluster to need.
    """
    members, voters = topology.members, topology.voter_set.voters
    nodes = {each.id for each in members.values() if each.kind == "node" and each.status != "left"}
    if nodes & staying:
        return voters_after_stop(members, voters, staying)

    if leaving.intersection(voters) <= nodes or spare_votes(voters, staying | nodes) >= 0:
        return voters

    primaries = nodes.intersection(shard.primary for shard in topology.shards.values())
    return voters_after_stop(members, voters, staying, primaries)
