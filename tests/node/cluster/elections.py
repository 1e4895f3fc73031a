"""Members and topologies for the tests of elections."""

from __future__ import annotations

import random

from gossip.topology import MemberView, ShardView, Topology
from gossip.votes import VoterSet
from node.cluster.election import (
    Election,
    ElectionPolicy,
    Lead,
    Replicate,
)
from node.replication.copy_states import CopyState

P, Q, R, X = ("p" * 40, "q" * 40, "r" * 40, "x" * 40)
POLICY = ElectionPolicy(turn_ms=200, retry_floor_ms=100, retry_cap_ms=1000, return_wait_ms=2000)


def member(member_id: str, **more: object) -> MemberView:
    facts: dict[str, object] = {"shard_id": "s", "offset": 100} | more
    facts.setdefault("epoch_seen", int(facts["offset"] != -1))  # it told us itself that it has data
    return MemberView(member_id, "127.0.0.1", 7000, 17000, **facts)  # type: ignore[arg-type]


def topology(shard: ShardView | None, *members: MemberView) -> Topology:
    return Topology.build(
        version=1,
        cluster_id="k",
        members={view.id: view for view in members},
        shards={} if shard is None else {shard.id: shard},
        ranges=(),
        voter_set=VoterSet(1, (P,)),
    )


SHARD = ShardView("s", P, (P, Q, R), 1)
UP = topology(SHARD, member(P), member(Q), member(R))
DOWN = topology(SHARD, member(P, status="dead"), member(Q), member(R))


def synced(election: Election, epoch: int) -> None:
    """The link to that epoch's primary is up, and we have all of its stream."""
    election.copy.state = CopyState.FOLLOWING
    election.copy.follow(election.shard.id, epoch, 0, election.copy.offset)
    election.link_up()


def current_epoch(election: Election) -> int:
    return election.copy.epoch if election.copy.is_current else 0


def replica(member_id: str = Q, *, offset: int = 100, policy: ElectionPolicy = POLICY) -> Election:
    """A replica in sync with P at epoch 1."""
    election = Election(member_id, random.Random(1), policy)
    assert election.observe(UP, 0) == [Replicate("s", P, 1)]
    synced(election, 1)
    election.copy.offset = offset
    return election


def primary() -> Election:
    election = Election(P, random.Random(1), POLICY)
    election.found("s")
    assert election.observe(UP, 0) == [Lead("s", 1)]
    return election


def in_state(state: str) -> Election:
    """An election brought into a state by the events that lead there."""
    if state == "alone":
        return Election(Q, random.Random(1), POLICY)
    if state == "leading":
        return primary()
    if state in ("returning", "ceding"):
        election = Election(P, random.Random(1), POLICY)
        successors = member(Q, status="dead") if state == "returning" else member(Q)
        election.observe(topology(SHARD, member(P), successors, member(R, status="dead")), 0)
    else:
        election = replica()
        if state in ("waiting", "standing"):
            election.observe(DOWN, 10)
        if state == "standing":
            election.tick(10)
    assert election.state == state
    return election
