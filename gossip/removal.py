"""Removes a member permanently when an operator requests that at any other member.

A removed member must not reappear, neither through its own alive claims nor through those of a member that
missed the removal. Both depend on its incarnation, which it raises only in small steps. So a removal is a
leave claim in its name, with an incarnation that is a large *leap* higher. That outdates all earlier claims
about it, and every version of the bus understands it.

    remover                            other members                      removed member
      takes it out of the voter set      |                                  |
      leave claim, one leap higher ----> | mark it as left                  | probes a member
                                         | -- leave claim with the Ack ---> |
                                                                            | forms a cluster of its own

In its own cluster it continues with an incarnation above the leap. To rejoin, it needs a meeting like any new
member. A member may also refuse its removal, for example if it was just elected. It then refutes the leave
claim like any accusation.

A member that was down or cut off may still take itself for a primary, so its own opinion does not count. It
asks for the cluster's state, and stays only if that still counts on its copy. It knows that it was absent if
the claim is about an earlier run, or has two leaps, which a remover takes for a dead member. The others
remember the claim for its return (former_members.py). Before it goes, it saves data that they may lack.

Rejected: banning its id for a while, as Redis does. Here any unknown sender triggers a state exchange, so the
member would be back when the ban ended.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from gossip.actions import Removed
from gossip.former_members import LEAP
from gossip.messages import Claim, Left, MemberRecord
from gossip.saved_state import SavedState
from gossip.topology import MemberView, ShardView, Topology


def farewell(record: MemberRecord) -> MemberRecord:
    """The claim that is gossiped about a removed member."""
    leaps = 2 if record.status == "dead" else 1
    return replace(record, status="left", incarnation=record.incarnation + leaps * LEAP, dead_ms=0)


def dismissal(
    me: str, incarnation: int, saved_incarnation: int, claims: Iterable[Claim | MemberRecord]
) -> Removed | None:
    """Our removal, if another member has made a leave claim in our name.

    Args:
        incarnation: our own incarnation. The remover may have known a slightly older one.
        saved_incarnation: the last one of our previous run.
    """
    for each in claims:
        if not isinstance(each, (Left, MemberRecord)):
            continue
        if isinstance(each, MemberRecord) and each.status != "left":
            continue

        # Half a leap tells a removal from our own farewell, even if the remover knew an older incarnation.
        if each.member == me and each.incarnation > incarnation + LEAP // 2:
            known = each.incarnation - LEAP
            was_dead = known > incarnation + LEAP // 2  # it took a second leap
            is_about_earlier_run = known <= saved_incarnation
            return Removed(each.incarnation, was_absent=was_dead or is_about_earlier_run)
    return None


def is_counted_on(me: str, topology: Topology, records: Iterable[MemberRecord]) -> bool:
    """Whether we lead slots, or are in sync with a primary that is down or has no data.

    Args:
        topology: with the newest registers.
        records: of a member that was not absent.
    """
    with_data = _with_data(records)
    return any(
        me in (shard.primary, *shard.in_sync) and shard.primary not in with_data
        for shard in topology.shards.values()
        if topology.ranges_of(shard.id)
    )


def served_shard(shard_id: str, topology: Topology, records: Iterable[MemberRecord]) -> ShardView | None:
    """That shard, if it has slots and a live primary with data. The arguments are as for `is_counted_on`."""
    shard = topology.shards.get(shard_id)
    return shard if shard and topology.ranges_of(shard_id) and shard.primary in _with_data(records) else None


def _with_data(records: Iterable[MemberRecord]) -> set[str]:
    return {each.member for each in records if each.status == "alive" and each.offset >= 0}


def was_removed(saved_state: SavedState) -> bool:
    """Whether the member was removed before its restart, and has met no member since.

    Such a member must not join by itself, even though its command line may still name seeds.
    """
    return saved_state.incarnation >= LEAP and not saved_state.members and not saved_state.former


def voters_without(member_id: str, topology: Topology) -> tuple[str, ...] | None:
    """The next voter set on the way to one without this member; None if it is not a voter.

    The change must be decided before the member leaves, because it may be the only voter.
    """
    current = topology.voter_set
    if member_id not in current.everyone():
        return None
    if current.joining:  # finish the change in progress; proposing another would keep blocking it
        return current.joining

    kept = [voter for voter in current.voters if voter != member_id]
    members = topology.members
    if len(kept) % 2 == 0:  # an even set survives no more failures than the smaller odd one
        others = [
            member
            for member in members.values()
            if member.status == "alive" and member.id not in kept and member.id != member_id
        ]

        able = [member for member in others if member.may_vote]
        # A member that may not vote is taken only if the set would be empty otherwise.
        if able or (others and not kept):
            kept.append(min(able or others, key=_rank).id)
        elif kept:
            kept.remove(max(kept, key=lambda voter: _rank_of(members.get(voter))))

    return tuple(sorted(kept))


def _rank(member: MemberView) -> tuple[bool, int, str]:
    """A sort key for new voters: routers before nodes, then the longest uptime."""
    return member.kind != "router", member.started_ms, member.id


def _rank_of(member: MemberView | None) -> tuple[bool, bool, tuple[bool, int, str]]:
    if member is None:
        return True, True, (True, 0, "")
    return not member.usable, not member.may_vote, _rank(member)
