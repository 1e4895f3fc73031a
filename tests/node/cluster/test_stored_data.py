"""Who leads with what its disk had, when the memory of a shard is gone."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from gossip.topology import ShardView
from node.cluster.election import Action, Election, Lead, Propose, Replicate, Withhold
from tests.node.cluster.elections import (
    POLICY,
    SHARD,
    P,
    Q,
    R,
    member,
    primary,
    replica,
    synced,
    topology,
)

QUORUM = replace(SHARD, quorum=True)
EMPTY = {"offset": -1}


def returning(
    shard: ShardView, offset: int | None, *others: object, epoch: int = 1
) -> tuple[Election, list[Action]]:
    """The primary P came back with this on its disk; and what it does at once, but for holding clients."""
    election = Election(P, random.Random(1), POLICY)
    if offset is not None:
        election.copy.found("s", epoch, offset)
    first = election.observe(topology(shard, member(P, **EMPTY), *others), 0)  # type: ignore[arg-type]
    assert first[0] == Withhold("s")
    return election, first[1:]


def chosen(actions: list[Action], shard: ShardView = SHARD) -> str:
    """Whom a proposal would have lead."""
    (proposal,) = actions
    assert isinstance(proposal, Propose)
    decided = ShardView.from_data("s", proposal.change(shard.to_data()))
    assert decided.epoch == shard.epoch + 1
    return decided.primary


def stored(member_id: str, offset: int, epoch: int = 1, **more: object) -> object:
    return member(member_id, offset=-1, epoch_seen=1, stored_epoch=epoch, stored_offset=offset, **more)


@pytest.mark.parametrize("shard", [SHARD, QUORUM])
@pytest.mark.parametrize(
    ("mine", "others", "leads"),
    [
        (100, [stored(Q, 100), stored(R, 90)], P),  # nobody has more
        (100, [stored(Q, 101), stored(R, 90)], Q),
        (100, [stored(Q, 500, 0), stored(R, 90)], P),  # of an older epoch: its history may have forked
        (500, [stored(Q, 90, 1), stored(R, 80)], P),
        (100, [member(Q, offset=101, epoch_seen=1), stored(R, 200)], Q),  # it kept its memory
        (None, [stored(Q, 10), stored(R, 90)], R),
    ],
)
def test_once_all_were_heard_the_one_with_most_leads(
    shard: ShardView, mine: int | None, others: list[object], leads: str
) -> None:
    election, given = returning(shard, mine, *others)
    if mine is None:  # nothing tells it from a shard that never had any, so it hopes for somebody with memory
        assert given == []
        given = election.tick(POLICY.return_wait_ms)
    assert chosen(given, shard) == leads


@pytest.mark.parametrize("announced", [0, 99, 100])
@pytest.mark.parametrize(("shard", "leads"), [(SHARD, P), (QUORUM, Q)])
def test_with_quorum_memory_beats_a_snapshot_whatever_offset_was_announced(shard, leads, announced):
    _, given = returning(shard, 100, member(Q, offset=announced, epoch_seen=1), stored(R, 90))
    assert chosen(given, shard) == leads


@pytest.mark.parametrize("last", [100, 101])
def test_with_quorum_a_snapshot_awaits_the_last_offset_of_a_replica_that_cannot_lead(last):
    def others(offset):
        return member(Q, offset=offset, epoch_seen=1, promotable=False), stored(R, 90)

    election, given = returning(QUORUM, 100, *others(99))
    assert given == []
    assert election.observe(topology(QUORUM, member(P, **EMPTY), *others(last)), 1) == []
    given = election.tick(POLICY.return_wait_ms)
    assert chosen(given, QUORUM) == P if last == 100 else given == []


def test_a_member_that_is_silent_is_waited_for_a_while_and_with_quorum_for_ever() -> None:
    silent = member(Q, offset=-1, epoch_seen=0)
    gone = member(R, status="dead")
    for shard, patient in ((SHARD, False), (QUORUM, True)):
        election, given = returning(shard, 100, silent, gone)
        assert given == []
        assert election.tick(POLICY.return_wait_ms - 1) == []
        given = election.tick(POLICY.return_wait_ms + POLICY.return_poll_ms)
        if patient:
            assert given == []
            assert Q in election.why_not
        else:
            assert chosen(given) == P


def test_an_old_copy_of_another_shard_is_none() -> None:
    election = Election(P, random.Random(1), POLICY)
    election.copy.found("other", 1, 100)
    election.observe(topology(SHARD, member(P), member(Q, status="dead"), member(R, status="dead")), 0)
    assert not election.copy.has_data


def waiting_replica(shard: ShardView) -> Election:
    election = Election(Q, random.Random(1), POLICY)
    election.copy.found("s", 1, 100)
    assert election.announced_offset == -1
    gone = topology(shard, member(P, status="dead"), stored(Q, 100), stored(R, 90))  # type: ignore[arg-type]
    assert election.observe(gone, 0) == [Replicate("s", P, 1)]
    return election


def test_a_replica_waits_for_its_primary_before_it_stands_with_stored_data() -> None:
    election = waiting_replica(SHARD)
    assert election.tick(POLICY.return_wait_ms - 1) == []
    *_, proposal = election.tick(POLICY.return_wait_ms)
    assert chosen([proposal]) == Q
    leads = replace(SHARD, primary=Q, in_sync=(Q,), epoch=2)
    assert election.won(leads, 3_000) == [Lead("s", 2)]
    assert election.announced_offset == election.copy.offset


def test_it_does_not_stand_where_others_may_have_what_was_acknowledged() -> None:
    assert "others may have more" in waiting_replica(QUORUM).why_not
    assert "it was not in sync" in waiting_replica(replace(SHARD, in_sync=(P, R))).why_not


def test_data_is_stored_no_more_once_a_primary_confirmed_it() -> None:
    election = waiting_replica(SHARD)
    synced(election, 1)
    election.copy.offset = 120
    assert election.announced_offset == 120
    assert election.copy.stored == (0, -1)


@pytest.mark.parametrize("mode", [SHARD, QUORUM, replace(QUORUM, synced=True)])
def test_an_empty_set_waits_for_the_copy_outside_and_lets_it_lead(mode: ShardView) -> None:
    shard, empty = replace(mode, in_sync=(P, Q)), member(Q, offset=-1, epoch_seen=1)
    election, given = returning(shard, None, empty, member(R, status="dead"))
    assert given == election.tick(1_000_000) == []
    back = topology(shard, member(P), empty, stored(R, 50))  # type: ignore[arg-type]
    assert chosen(election.observe(back, 1_000_001), shard) == R


def test_a_file_without_keys_is_no_reason_to_give_copies_up() -> None:
    election, _ = returning(SHARD, 0, member(Q, status="dead"), member(R, status="dead"))
    election.copy.has_keys = lambda: False
    assert election.tick(1_000_000) == []


def test_a_copy_outside_the_set_announces_its_data_and_says_what_it_may_lack() -> None:
    election = replica(R, offset=50)
    election.observe(topology(replace(QUORUM, in_sync=(P, Q)), member(P), member(R)), 10)
    assert (election.announced_offset, election.announced_stored) == (-1, (1, 50))
    election.observe(topology(replace(QUORUM, primary=R, in_sync=(R,), epoch=2), member(P), member(R)), 20)
    assert "any writes after offset 50, acknowledged ones too" in election.failover_records[-1].lost


def test_a_deposed_primary_announces_its_data_until_a_sync_replaces_it() -> None:
    election = primary()
    election.copy.offset = 70
    election.observe(topology(ShardView("s", Q, (Q,), 2), member(P), member(Q)), 10)
    assert election.announced_stored == (1, 70)
    election.copy.lose()
    assert election.announced_stored == (0, -1)
