"""An election's decisions as tables: who stands when, who inherits a shard, and what is reported as lost."""

from __future__ import annotations

import random
from dataclasses import replace
from unittest.mock import Mock

import pytest

from gossip.topology import ShardView
from node.cluster.election import Election, ElectionPolicy, Lead, Propose, Replicate
from node.cluster.shard_role import ShardRole
from node.replication.copy_states import CopyState
from tests.node.cluster.elections import (
    DOWN,
    POLICY,
    SHARD,
    UP,
    P,
    Q,
    R,
    X,
    current_epoch,
    in_state,
    member,
    primary,
    replica,
    synced,
    topology,
)

EMPTY, DEAD = {"offset": -1, "epoch_seen": 2}, {"status": "dead"}
QUORUM, FSYNC, ALONE = {"quorum": True}, {"quorum": True, "synced": True}, {"in_sync": (P,)}
WITHOUT_R = {"in_sync": (P, Q)}
START_MS, LATE_MS, TURN_MS = 50_000, POLICY.return_wait_ms, POLICY.turn_ms


def memory(offset):
    return {"offset": offset, "epoch_seen": 2}


def disk(offset, epoch=2):
    return EMPTY | {"stored_epoch": epoch, "stored_offset": offset}


def restarted(member_id, stored=None, shard_id="s", *, loading=False, keyless=False, old=False, **fields):
    election = Election(member_id, random.Random(1), POLICY, **fields)
    election.copy.state = CopyState.LOADING if loading else CopyState.UNDECIDED
    election.copy.has_keys = lambda: not keyless
    if stored:
        election.copy.found(shard_id, *stored, logged=not old, may_be_old=old)
    return election


def first_proposal(election, shard, *members):
    """The primary that it proposes and after how many ms; None if it is still waiting after 10 s."""
    now_ms, actions = START_MS, election.observe(topology(shard, *members), START_MS)
    while not (actions and isinstance(actions[-1], Propose)):
        if election.wake_ms is None or now_ms > START_MS + 10_000:
            return None
        now_ms = election.wake_ms
        actions = election.tick(now_ms)
    return ShardView.from_data("s", actions[-1].change(shard.to_data())).primary, now_ms - START_MS


STORED = {"stored": (2, 50)}
OLD = STORED | {"old": True, "missing_copy_timeout_ms": 5_000}
MOVED, LEFT = memory(99) | {"shard_id": "other"}, {"status": "left"}


@pytest.mark.parametrize(
    ("ours", "shard", "q", "r", "decision"),
    [
        ({}, {}, memory(0), EMPTY, (Q, 0)),
        ({}, {}, memory(5), memory(6), (R, 0)),
        ({}, {}, memory(5) | {"epoch_seen": 0}, EMPTY, (Q, LATE_MS)),
        ({}, {}, disk(6), disk(5), (Q, LATE_MS)),
        ({}, {}, EMPTY, EMPTY, (P, LATE_MS)),
        ({}, {}, DEAD, EMPTY, None),
        ({}, {}, DEAD, disk(5), None),
        ({"missing_copy_timeout_ms": 3_000}, {}, DEAD, disk(5), (R, 3_000)),
        ({}, WITHOUT_R, DEAD, memory(5), (R, LATE_MS)),
        (OLD, {}, DEAD, EMPTY, (P, 5_000)),
        (OLD, {}, DEAD, disk(51), (R, 5_000)),
        (OLD, WITHOUT_R, EMPTY, DEAD, (P, 5_000)),
        (OLD, {}, disk(49), EMPTY, (P, 0)),
        (OLD, {}, DEAD, memory(51), (R, 0)),
        (OLD, {}, EMPTY, memory(10), (R, 0)),
        (OLD, WITHOUT_R, EMPTY, memory(10), (P, 0)),
        (OLD | {"missing_copy_timeout_ms": 0}, {}, DEAD, EMPTY, None),
        ({"stored": (1, 50)}, {}, DEAD, EMPTY, None),
        ({"missing_copy_timeout_ms": 3_000}, {}, DEAD, EMPTY, (P, 3_000)),
        ({"missing_copy_timeout_ms": 1}, {}, DEAD, EMPTY, (P, LATE_MS)),
        ({"missing_copy_timeout_ms": 3_000}, QUORUM, DEAD, EMPTY, None),
        ({"slotless": True}, {}, DEAD, EMPTY, (P, LATE_MS)),
        ({"slotless": True}, ALONE, DEAD, DEAD, (P, 0)),
        ({"slotless": True}, QUORUM, MOVED, MOVED | DEAD, (P, LATE_MS)),
        ({"slotless": True}, QUORUM, LEFT, EMPTY, (P, LATE_MS)),
        ({"slotless": True}, QUORUM | {"in_sync": (P, X)}, EMPTY, EMPTY, (P, LATE_MS)),
        ({"slotless": True}, QUORUM, DEAD, EMPTY, None),
        ({"slotless": True}, QUORUM, MOVED, memory(5), (R, LATE_MS)),
        ({}, QUORUM, MOVED, memory(5), (R, 0)),
        (STORED, QUORUM, MOVED, EMPTY, None),
        (STORED, QUORUM, MOVED | {"epoch_seen": 0}, EMPTY, None),
        (STORED, QUORUM, LEFT, EMPTY, None),
        (STORED, {}, memory(50), disk(50), (P, 0)),
        (STORED, {}, memory(51), EMPTY, (Q, 0)),
        (STORED, {}, disk(99, epoch=1), disk(51), (R, 0)),
        (STORED, {}, DEAD, EMPTY, (P, LATE_MS)),
        (STORED, QUORUM, DEAD, EMPTY, None),
        (STORED, QUORUM | WITHOUT_R, EMPTY, DEAD, (P, LATE_MS)),
        (STORED, FSYNC, DEAD, EMPTY, (P, LATE_MS)),
        (STORED, FSYNC | ALONE, DEAD, disk(99), (P, 0)),
        (STORED | {"keyless": True}, {}, DEAD, EMPTY, None),
        (STORED | {"loading": True}, {}, EMPTY, EMPTY, None),
        (STORED | {"loading": True}, {}, disk(51), EMPTY, (Q, 0)),
        (STORED | {"shard_id": "other"}, {}, memory(1), EMPTY, (Q, 0)),
        ({"stored": (1, 50)}, {}, memory(1), EMPTY, (Q, 0)),
        (STORED, WITHOUT_R, EMPTY, memory(51), (R, 0)),
        ({}, ALONE, memory(0), {"status": "left"}, (Q, 0)),
        ({}, ALONE, EMPTY, EMPTY | DEAD, None),
        ({}, ALONE, EMPTY, EMPTY | {"epoch_seen": 1}, None),
        ({}, QUORUM | ALONE, EMPTY, memory(0), None),
        ({}, QUORUM | ALONE, disk(5), DEAD, None),
        ({}, FSYNC | ALONE, disk(5), EMPTY, (Q, 0)),
    ],
)
def test_a_restarted_primary_yields_to_the_best_copy_and_waits_for_a_missing_one(ours, shard, q, r, decision):
    election = restarted(P, **ours)
    assert (
        first_proposal(election, replace(SHARD, epoch=2, **shard), member(P), member(Q, **q), member(R, **r))
        == decision
    )
    assert ("may have it" in election.why_not) == (decision is None and not election.copy.is_loading)
    assert ("on its disk" in election.failover_records[0].reason) == election.copy.has_data
    assert election.failover_records[0].attempts == bool(decision)


@pytest.mark.parametrize(
    ("ours", "shard", "r", "wait_ms"),
    [
        (STORED, {}, disk(50), LATE_MS),
        (OLD, {}, disk(50), 5_000),
        (STORED, {}, disk(51), LATE_MS + TURN_MS),
        (STORED, WITHOUT_R, disk(51), LATE_MS),
        (STORED, WITHOUT_R, memory(0), LATE_MS + TURN_MS),
        (STORED, FSYNC | WITHOUT_R, memory(99), LATE_MS),
        (STORED, FSYNC, memory(1), LATE_MS + TURN_MS),
        (STORED, QUORUM, EMPTY, None),
        (STORED, ALONE, EMPTY, None),
        (STORED | {"loading": True}, {}, EMPTY, None),
    ],
)
def test_a_replica_with_data_from_its_disk_stands_last(ours, shard, r, wait_ms):
    members = member(P, **DEAD), member(Q), member(R, **r)
    assert first_proposal(restarted(Q, **ours), replace(SHARD, epoch=2, **shard), *members) == (
        wait_ms and (Q, wait_ms)
    )


def test_a_sync_replaces_what_came_from_the_disk():
    started, done = restarted(Q, **STORED), restarted(Q, **STORED)
    started.copy.lose()
    synced(done, 2)
    assert started.copy.stored == done.copy.stored == restarted(Q).copy.stored


@pytest.mark.parametrize(
    ("shard", "primary_offset", "elected", "missing"),
    [
        ({}, 0, False, ""),
        ({}, -1, True, ""),
        (QUORUM, -1, False, ""),
        ({"successor": Q}, -1, False, ""),
        ({}, -1, False, "the old primary had lost its data"),
        (ALONE, 5, True, ""),
        (ALONE, 5, False, "this copy was not in sync"),
        (ALONE | QUORUM, 5, True, "this copy was not in sync"),
    ],
)
def test_a_new_primary_reports_what_it_may_lack(shard, primary_offset, elected, missing):
    election, members = replica(), (member(P, offset=primary_offset), member(Q))
    election.observe(topology(replace(SHARD, **shard), *members), 0)
    decided = replace(SHARD, primary=Q, epoch=2)
    actions = election.won(decided, 0) if elected else election.observe(topology(decided, *members), 0)
    (record,) = election.take_ended()
    assert (actions, record.missing.partition(": ")[2]) == ([Lead("s", 2)], missing)
    assert (election.deposed, election.take_ended()) == (P if elected else "", [])


@pytest.mark.parametrize(
    ("ours", "shard", "missing"),
    [
        ({}, {}, "this node had no copy of the shard"),
        ({"slotless": True}, {}, ""),
        (STORED, {}, "no current copy was left in memory"),
        (STORED, FSYNC, ""),
    ],
)
def test_a_restarted_primary_reports_what_it_may_lack(ours, shard, missing):
    election = restarted(P, **ours)
    first_proposal(election, replace(SHARD, epoch=2, **ALONE, **shard), member(P))
    election.won(replace(SHARD, epoch=3), START_MS)
    assert election.failover_records[-1].missing.partition(": ")[2] == missing
    assert (election.deposed, election.copy.stored) == ("", restarted(P).copy.stored)


def test_a_primary_acts_on_newer_decisions_only():
    election = primary()
    assert not election.failover_records
    for change, actions, data_epoch in (
        ({"epoch": 3}, [Lead("s", 3)], 3), ({"epoch": 3}, [], 3), ({"epoch": 2, "primary": Q}, [], 3),
        ({"id": "t"}, [Lead("t", 1)], 1), ({"id": "t", "epoch": 2, "primary": Q}, [Replicate("t", Q, 2)], 0),
    ):  # fmt: skip
        assert (election.won(replace(SHARD, **change), 0), current_epoch(election)) == (actions, data_epoch)


def test_a_deposed_primary_that_is_chosen_again_still_has_its_data():
    election = primary()
    election.copy.offset = 70
    election.won(replace(SHARD, primary=Q, epoch=2), 0)
    assert first_proposal(
        election, replace(SHARD, epoch=3, **WITHOUT_R), member(P), member(Q, **disk(60, 1))
    ) == (P, 0)


def test_turns_begin_when_the_voters_agree_and_shorten_when_a_rival_dies():
    election = replica(R)
    election.observe(DOWN, 0)
    for verdict, now_ms, wake_ms in (("no", 50, 200), ("no", 60, 200), ("yes", 100, 300), ("yes", 150, 300)):
        election.pre_voted(verdict, now_ms)
        assert election.wake_ms == wake_ms
    election.observe(topology(SHARD, member(P, **DEAD), member(Q, **DEAD), member(R)), 160)
    assert (election.wake_ms, election.failover_records[-1].rank) == (160, 0)
    election.pre_voted("no", 160)
    assert election.tick(1_000) == []


def test_a_candidate_keeps_its_proposal_and_a_new_epoch_resets_its_backoff():
    election = in_state("waiting")
    election.note_accusers([R], 5)
    election.copy.offset, election.heard_ms = 120, 0
    election.tick(10)
    record = election.failover_records[-1]
    assert (election.observe(UP, 11), election.observe(DOWN, 12), election.state) == ([], [], "standing")
    assert (record.offset, record.silent_ms, record.accusers) == (120, 10, {R: 5})
    newer = replace(SHARD, primary=X, epoch=2, **QUORUM)
    assert first_proposal(election, newer, member(X, **DEAD), member(Q)) == (Q, 0)
    assert (record.outcome, election.failover_records[-1].accusers) == ("somebody else was decided", {})


def test_the_log_leaves_out_a_suspicion_that_the_primary_has_refuted():
    election = in_state("following")
    role = Mock(election=election, handing_over=False)
    suspected = topology(SHARD, member(P, status="suspect"), member(Q), member(R))
    for now_ms, view, accusers in ((1, suspected, [X]), (2, UP, []), (3, suspected, [R]), (4, DOWN, [])):
        role.service = Mock(
            topology=view, **{"accusers.return_value": accusers, "now_ms.return_value": now_ms}
        )
        ShardRole.observe(role)
    election.tick(election.wake_ms)
    assert election.failover_records[-1].accusers == {R: 3}


def test_false_alarms_take_one_place_in_the_log():
    election = replica()
    for seen in (DOWN, UP) * 3:
        election.observe(seen, 0)
    assert [each.outcome for each in election.take_ended()] == ["called off: the primary is there"]
    election.observe(DOWN, 0)
    election.observe(topology(replace(SHARD, primary=R, epoch=2), member(Q), member(R)), 0)
    assert [each.outcome for each in election.failover_records][1:] == ["somebody else was decided"]


def test_a_member_that_knows_nothing_yet_does_nothing():
    election = restarted(X)
    election.refresh(UP)
    assert election.pre_voted("yes", 0) == election.observe(UP, 0) == []


def test_impossible_timings_are_refused():
    assert ElectionPolicy(0, 1, 1, 0).retry_cap_ms == 1
    for name, value in (("retry_floor_ms", 0), ("retry_cap_ms", 1), ("turn_ms", -1), ("return_wait_ms", -1)):
        with pytest.raises(ValueError, match=name):
            ElectionPolicy(**{name: value})


@pytest.mark.parametrize("state", ["waiting", "standing"])
@pytest.mark.parametrize("status", ["alive", "dead"])
def test_a_new_epoch_of_the_same_primary_ends_a_candidacy(state, status):
    election = in_state(state)
    seen = topology(replace(SHARD, epoch=2), member(P, status=status), member(Q))
    assert (election.observe(seen, 20), election.state) == ([Replicate("s", P, 2)], "following")
    assert election.failover_records[-1].outcome == "somebody else was decided"


def test_a_candidate_that_lost_a_vote_replicates_again():
    assert in_state("standing").failed("no majority", 20) == [Replicate("s", P, 1)]


def test_a_restarted_primary_that_is_replaced_closes_its_record():
    election = in_state("returning")
    election.tick(LATE_MS)
    assert election.why_not
    election.won(replace(SHARD, primary=Q, epoch=2), LATE_MS)
    (record,) = election.take_ended()
    assert (record.rivals, election.why_not) == (((Q, 100, True), (R, 100, True)), "")
