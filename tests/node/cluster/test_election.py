"""Elections: the state table and the single decisions."""

from __future__ import annotations

import itertools
import random
from dataclasses import replace

import pytest

from gossip.register import ChangeRefused
from gossip.topology import ShardView
from node.cluster.election import (
    FAILOVER_RECORDS_MAX,
    TABLE,
    Detach,
    Election,
    Lead,
    Propose,
    Replicate,
    StopStream,
    Withhold,
)
from node.cluster.shard_register import promotion, renewal, step_down_change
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

STATES = ["alone", "following", "waiting", "standing", "leading", "returning", "ceding"]
EVENTS = ["no_shard", "chosen", "primary_up", "primary_down", "refused", "timer", "won", "failed"]


def test_table_covers_the_product() -> None:
    assert set(TABLE) == set(itertools.product(STATES, EVENTS))
    assert set(TABLE.values()) == set(in_state("alone").handlers)


@pytest.mark.parametrize(("state", "event"), list(itertools.product(STATES, EVENTS)))
def test_every_event_in_every_state(state: str, event: str) -> None:
    """Whatever comes: a known state, and nobody leads a shard that the register gave to another."""
    election = in_state(state)
    me = election.member_id
    newer = replace(SHARD, primary=me, epoch=2, in_sync=(me,))
    others = replace(SHARD, primary=X, epoch=2, in_sync=(X,))
    happened = {
        "no_shard": lambda: election.observe(topology(None, member(me)), 50),
        "chosen": lambda: election.observe(topology(newer, member(me)), 50),
        "primary_up": lambda: election.observe(topology(others, member(me), member(X)), 50),
        "primary_down": lambda: election.observe(topology(others, member(me), member(X, status="dead")), 50),
        "refused": lambda: election.link_refused(50),
        "timer": lambda: election.tick(10_000),
        "won": lambda: election.won(newer, 50),
        "failed": lambda: election.failed("no majority", 50),
    }[event]()
    assert election.state in STATES
    if event in ("primary_up", "primary_down"):
        assert not election.leads
        assert election.state != "standing"
        if state != "alone" or event == "primary_up":
            assert Replicate("s", X, 2) in happened
    if event == "no_shard":
        assert election.state == "alone"
        assert (Detach() in happened) == (state != "alone")
    if Lead("s", 2) in happened:
        assert event in ("chosen", "won")
        assert election.leads
        assert current_epoch(election) == 2
    for action in happened:
        if (
            isinstance(action, Propose)
            and not isinstance(happened[0], Withhold)
            and state not in ("returning",)
        ):
            assert StopStream() in happened[: happened.index(action)], "asked while still taking the stream"


def test_best_replica_stands_at_once_and_the_next_waits_its_turn() -> None:
    best, second = replica(Q, offset=100), replica(R, offset=90)
    seen = topology(SHARD, member(P, status="dead"), member(Q, offset=100), member(R, offset=90))
    assert best.observe(seen, 10) == second.observe(seen, 10) == []
    assert [type(action) for action in best.tick(10)] == [StopStream, Propose]
    assert second.tick(10) == []
    assert second.tick(209) == []
    assert [type(action) for action in second.tick(210)] == [StopStream, Propose]
    record = second.failover_records[-1]
    assert (record.rank, record.attempts, record.old_primary) == (1, 1, P)
    assert record.rivals == ((Q, 100, True),)


def test_in_sync_goes_before_a_higher_offset_outside() -> None:
    shard = replace(SHARD, in_sync=(P, R))
    seen = topology(shard, member(P, status="dead"), member(Q, offset=500), member(R, offset=90))
    outside, inside = replica(Q, offset=500), replica(R, offset=90)
    outside.observe(seen, 10)
    inside.observe(seen, 10)
    assert outside.wake_ms == 210
    assert inside.wake_ms == 10


def test_better_candidate_that_dies_is_not_waited_for() -> None:
    second = replica(R, offset=90)
    second.observe(topology(SHARD, member(P, status="dead"), member(Q), member(R, offset=90)), 10)
    assert second.wake_ms == 210
    second.observe(topology(SHARD, member(P, status="dead"), member(Q, status="dead"), member(R)), 30)
    assert second.wake_ms == 30


def test_siblings_with_outdated_data_are_not_waited_for() -> None:
    election = replica(R, offset=90)
    election.observe(topology(SHARD, member(P, status="dead"), member(Q, offset=-1), member(R)), 10)
    assert election.wake_ms == 10


@pytest.mark.parametrize(
    ("data_epoch", "reason"),
    [(0, "no complete copy"), (2, "epoch 2, the shard is at 3"), (4, "epoch 4, the shard is at 3")],
)
def test_never_stands_with_other_data_than_the_decided_epochs(data_epoch: int, reason: str) -> None:
    election = replica()
    shard = replace(SHARD, epoch=3)
    election.observe(topology(shard, member(P), member(Q)), 5)
    synced(election, data_epoch) if data_epoch else election.copy.lose()
    assert election.observe(topology(shard, member(P, status="dead"), member(Q)), 10) == []
    assert election.state == "following"
    assert reason in election.why_not
    assert election.tick(100_000) == []


def test_the_copy_of_another_shard_is_no_copy_though_the_epochs_are_equal() -> None:
    election = replica()
    other = ShardView("t", X, (X,), SHARD.epoch)  # founded at the same moment as ours
    alive, dead = member(X, shard_id="t"), member(X, shard_id="t", status="dead")
    mine = member(Q, shard_id="t")
    assert election.observe(topology(other, alive, mine), 10) == [Replicate("t", X, 1)]
    assert election.announced_offset == -1
    assert election.observe(topology(other, dead, mine), 20) == []
    assert election.link_refused(30) == []
    assert election.why_not == "this replica holds no complete copy"
    synced(election, 1)
    election.observe(topology(other, dead, mine), 40)
    assert election.state == "waiting"


def test_a_member_that_left_a_shard_and_is_elected_there_after_all_comes_without_its_data() -> None:
    """It stood, was told to go elsewhere, and then its votes came."""
    chosen = ShardView("s", Q, (Q, R), 2, quorum=True)
    left = replica()
    assert left.observe(topology(SHARD, member(P), member(Q, shard_id=""), member(R)), 10) == [Detach()]
    moved = replica()
    other = ShardView("t", X, (X,), 3)
    moved.observe(topology(other, member(X, shard_id="t"), member(Q, shard_id="t")), 10)
    synced(moved, 3)
    for election in (left, moved):
        actions = election.observe(topology(chosen, member(Q, shard_id="t"), member(R, offset=-1)), 20)
        assert actions == [Withhold("s")]
        actions = election.observe(topology(chosen, member(Q), member(R)), 30)
        assert isinstance(actions[-1], Propose)
        assert election.state == "ceding"


def test_full_sync_in_progress_makes_unelectable_until_complete() -> None:
    election = replica()
    election.copy.lose()
    election.observe(DOWN, 10)
    assert election.state == "following"
    synced(election, 1)
    election.observe(DOWN, 20)
    assert election.state == "waiting"


def test_full_sync_that_begins_while_waiting_ends_the_candidacy() -> None:
    election = replica()
    election.observe(DOWN, 10)
    election.copy.lose()
    assert election.tick(10) == []
    assert election.state == "following"
    assert "no complete copy" in election.failover_records[-1].outcome


def test_quorum_mode_keeps_outsiders_from_standing() -> None:
    shard = replace(SHARD, in_sync=(P, R), quorum=True)
    seen = topology(shard, member(P, status="dead"), member(Q), member(R, status="dead"))
    election = replica(Q)
    election.observe(seen, 10)
    assert election.state == "following"
    assert "in-sync" in election.why_not


def test_hearsay_is_called_off_when_the_primary_shows_up() -> None:
    election = replica(R, offset=90)
    election.observe(DOWN, 10)
    assert election.state == "waiting"
    election.observe(UP, 20)
    assert election.state == "following"
    assert "called off" in election.failover_records[-1].outcome


def test_refused_connection_needs_no_gossip() -> None:
    election = replica()
    assert election.link_refused(10) == []
    election.observe(UP, 11)  # gossip still believes in it
    actions = election.tick(11)
    assert [type(action) for action in actions] == [StopStream, Propose]
    assert "refused" in election.failover_records[-1].reason
    # The voters disagree: back to the stream, and not again at once.
    assert election.failed("lease runs", 20) == [Replicate("s", P, 1)]
    assert election.state == "following"
    election.link_refused(21)
    assert election.wake_ms is not None
    assert election.wake_ms > 50


def test_a_candidate_keeps_its_stream_until_the_pre_vote_says_yes() -> None:
    election = replica(R, offset=90)
    election.link_refused(10)
    assert election.pre_voted("open", 10) == election.tick(500) == []
    assert election.pre_voted("yes", 900) == election.tick(1_099) == [], "the better replica goes first"
    assert [type(action) for action in election.tick(1_100)] == [StopStream, Propose]


def test_a_no_ends_a_candidacy_and_repetitions_share_one_record() -> None:
    election = replica()
    for now_ms in (10, 1_000, 2_000):
        election.link_refused(now_ms)
        assert election.pre_voted("no", now_ms) == []
        assert election.state == "following"
    assert len(election.failover_records) == 1


def test_attempts_slow_down_but_never_end_while_the_primary_is_dead() -> None:
    election = replica()
    election.observe(DOWN, 0)
    now_ms, pauses = 0, []
    for _ in range(12):
        assert election.wake_ms is not None
        pauses.append(election.wake_ms - now_ms)
        now_ms = election.wake_ms
        assert [type(action) for action in election.tick(now_ms)] == [StopStream, Propose]
        election.failed("no majority", now_ms)
    assert pauses[0] == 0
    assert pauses[-1] >= POLICY.retry_cap_ms / 2
    assert max(pauses) <= POLICY.retry_cap_ms + 1
    assert election.failover_records[-1].attempts == 12


def test_late_decision_of_a_given_up_proposal_is_honoured() -> None:
    election = in_state("standing")
    election.failed("no majority, unknown whether applied", 20)
    won = replace(SHARD, primary=Q, epoch=2, in_sync=(Q,))
    assert election.won(won, 30) == [Lead("s", 2)]


def test_old_decision_is_history() -> None:
    election = replica()
    election.observe(topology(replace(SHARD, primary=R, epoch=5), member(Q), member(R)), 10)
    assert election.won(replace(SHARD, primary=Q, epoch=4), 20) == []
    assert not election.leads


def test_lagging_gossip_does_not_unseat_a_fresh_winner() -> None:
    election = in_state("standing")
    election.won(replace(SHARD, primary=Q, epoch=2, in_sync=(Q,)), 30)
    assert election.observe(DOWN, 31) == []
    assert election.observe(UP, 32) == []
    assert election.leads


def test_deposed_primary_follows_and_its_data_counts_no_more() -> None:
    election = primary()
    assert current_epoch(election) == 1
    shard = replace(SHARD, primary=Q, epoch=2, in_sync=(Q,))
    assert election.observe(topology(shard, member(P), member(Q)), 10) == [Replicate("s", Q, 2)]
    election.observe(topology(shard, member(P), member(Q, status="dead")), 20)
    assert election.state == "following"
    assert "no complete copy" in election.why_not


def test_follow_is_asked_once() -> None:
    election = replica()
    assert election.observe(UP, 10) == []
    shard = replace(SHARD, in_sync=(P, Q))  # the in-sync set is no news for the stream
    assert election.observe(topology(shard, member(P), member(Q)), 20) == []
    shard = replace(SHARD, epoch=2)
    assert election.observe(topology(shard, member(P), member(Q)), 30) == [Replicate("s", P, 2)]


# -- the primary that came back empty ------------------------------------------------------------------------


def test_empty_primary_cedes_to_the_replica_with_most_data() -> None:
    election = Election(P, random.Random(1), POLICY)
    seen = topology(SHARD, member(P), member(Q, offset=90), member(R, offset=100))
    withheld, proposal = election.observe(seen, 0)
    assert withheld == Withhold("s")
    assert isinstance(proposal, Propose)
    decided = ShardView.from_data("s", proposal.change(SHARD.to_data()))
    assert decided == ShardView("s", R, (R,), 2)
    assert election.won(decided, 10) == [Replicate("s", R, 2)]
    assert not election.leads


def test_after_a_restart_of_everything_primaries_stay_where_they_were() -> None:
    """What is known of the replicas' data then is of their last lives, until each speaks for itself."""
    election = Election(P, random.Random(1), POLICY)
    remembered = topology(SHARD, member(P), member(Q, epoch_seen=0), member(R, epoch_seen=0))
    assert election.observe(remembered, 0) == [Withhold("s")]
    empty = topology(SHARD, member(P), *(member(each, offset=-1, epoch_seen=1) for each in (Q, R)))
    election.refresh(empty)
    while election.state == "returning":
        assert election.wake_ms is not None
        now_ms, actions = election.wake_ms, election.tick(election.wake_ms)
    (proposal,) = actions
    assert now_ms <= 2100
    assert isinstance(proposal, Propose)
    assert ShardView.from_data("s", proposal.change(SHARD.to_data())) == ShardView("s", P, (P,), 2)


def test_empty_primary_goes_by_hearsay_when_nobody_speaks_for_itself() -> None:
    election = Election(P, random.Random(1), POLICY)
    assert election.observe(topology(SHARD, member(P), member(Q, epoch_seen=0)), 0) == [Withhold("s")]
    assert election.tick(1999) == []
    (proposal,) = election.tick(2000)
    assert isinstance(proposal, Propose)
    assert ShardView.from_data("s", proposal.change(SHARD.to_data())).primary == Q


def test_empty_primary_waits_for_replicas_it_has_not_heard_of() -> None:
    election = Election(P, random.Random(1), POLICY, missing_copy_timeout_ms=9_000)
    nobody = topology(SHARD, member(P), member(Q, status="dead"), member(R, offset=-1))
    assert election.observe(nobody, 0) == [Withhold("s")]
    assert election.tick(8_000) == []
    assert Q in election.why_not
    (proposal,) = election.tick(9_000)
    assert isinstance(proposal, Propose)
    decided = ShardView.from_data("s", proposal.change(SHARD.to_data()))
    renewed = ShardView("s", P, (P,), 2, fallback=(2, 0, -1))
    assert decided == renewed, "a new epoch, so that old copies can never win"
    assert election.won(decided, 9_010) == [Lead("s", 2)]
    lost = election.failover_records[-1].lost
    assert lost.startswith("possibly all earlier writes")
    assert f"given up: {Q}" in lost


def test_empty_primary_that_never_had_replicas_leads_at_once() -> None:
    election = Election(P, random.Random(1), POLICY)
    alone = topology(replace(SHARD, in_sync=(P,)), member(P), member(Q))
    withheld, proposal = election.observe(alone, 0)
    assert withheld == Withhold("s")
    assert isinstance(proposal, Propose)


def test_empty_primary_tries_again_when_the_voters_do_not_answer() -> None:
    election = in_state("ceding")
    assert election.failed("no majority", 10) == []
    assert election.state == "returning"
    assert election.wake_ms is not None
    (proposal,) = election.tick(election.wake_ms)
    assert isinstance(proposal, Propose)


def test_empty_primary_goes_by_what_it_hears_while_it_waits() -> None:
    """Offsets alone make no new picture; the next look must see them all the same."""
    shard = replace(SHARD, in_sync=(P, Q), quorum=True)
    election = Election(P, random.Random(1), POLICY)
    assert election.observe(topology(shard, member(P), member(Q, offset=-1)), 0) == [Withhold("s")]
    for now_ms in (2_000, 9_000):
        assert election.tick(now_ms) == []
    election.refresh(topology(shard, member(P), member(Q, epoch_seen=1)))
    assert election.wake_ms is not None
    (proposal,) = election.tick(election.wake_ms)
    assert isinstance(proposal, Propose)
    assert election.state == "ceding"


def test_own_cession_heard_twice_does_not_void_the_copy_made_since() -> None:
    election = in_state("ceding")
    shard = replace(SHARD, primary=Q, epoch=2, in_sync=(Q,))
    election.observe(topology(shard, member(P), member(Q)), 10)  # gossip was faster than the answer
    synced(election, 2)
    assert election.won(shard, 20) == []
    assert current_epoch(election) == 2
    assert election.observe(topology(replace(shard, primary=P, epoch=3), member(P), member(Q)), 30) == [
        Lead("s", 3)
    ]


def test_replica_elected_meanwhile_is_followed() -> None:
    election = in_state("ceding")
    shard = replace(SHARD, primary=R, epoch=2, in_sync=(R,))
    assert election.observe(topology(shard, member(P), member(R)), 10) == [Replicate("s", R, 2)]


# -- the proposed changes ------------------------------------------------------------------------------------


def test_changes_recognise_their_own_effect() -> None:
    for change in (promotion(Q, SHARD), step_down_change(P, Q, SHARD)):
        once = change(SHARD.to_data())
        assert ShardView.from_data("s", once).epoch == 2
        assert change(once) == once


def test_an_empty_primary_leads_under_no_epoch_that_a_former_life_of_it_led() -> None:
    """It led anew and died before its disk knew: in the simulator it led once more under the same epoch,
    with nothing, and its replicas could not tell."""
    seen = replace(SHARD, in_sync=(P,))
    once = renewal(P, seen)(seen.to_data())
    assert ShardView.from_data("s", once).epoch == 2
    assert ShardView.from_data("s", renewal(P, seen)(once)).epoch == 3


def test_what_is_decided_while_an_empty_primary_proposes_counts_for_its_next_attempt() -> None:
    """Its former life had taken a replica in, and nobody had heard of that yet: in the simulator it was
    refused for ever, since it never asked that one."""
    election = in_state("ceding")
    newer = replace(SHARD, in_sync=(P, R))
    there = topology(newer, member(P, offset=-1), member(R, offset=70))
    assert election.observe(there, 10) == []
    assert election.failed("copies in sync that were not asked", 20) == []
    (proposal,) = election.tick(10_000)
    assert isinstance(proposal, Propose)
    handed_over = ShardView.from_data("s", proposal.change(newer.to_data()))
    assert (handed_over.primary, handed_over.epoch) == (R, 2)


def test_an_empty_primary_does_not_lead_past_copies_that_it_had_forgotten() -> None:
    """Its disk was older than the in-sync set: in the simulator it voided the replica's copy."""
    seen = replace(SHARD, in_sync=(P,))
    with pytest.raises(ChangeRefused, match="copies in sync that were not asked: qqqqqqqq, rrrrrrrr"):
        renewal(P, seen)(SHARD.to_data())


def test_promotion_is_refused_once_somebody_else_was_decided() -> None:
    taken = replace(SHARD, primary=R, epoch=2).to_data()
    with pytest.raises(ChangeRefused, match="epoch 2 with primary rrrr"):
        promotion(Q, SHARD)(taken)
    forced = ShardView.from_data("s", promotion(Q, SHARD, force=True)(taken))
    assert forced == ShardView("s", Q, (Q,), 3)


def test_cession_needs_the_heir_in_sync() -> None:
    with pytest.raises(ChangeRefused, match="in-sync"):
        step_down_change(P, X, SHARD)(SHARD.to_data())


def test_accounts_are_bounded() -> None:
    election = replica(R, offset=90)
    for number in range(FAILOVER_RECORDS_MAX + 10):
        election.observe(DOWN, 10 * number)
        election.observe(UP, 10 * number + 5)
        synced(election, 1)
    assert len(election.failover_records) == FAILOVER_RECORDS_MAX


def test_a_failover_record_has_every_step() -> None:
    election = replica(R, offset=90)
    election.heard_ms = 5
    election.note_accusers([X], 8)
    election.observe(topology(SHARD, member(P, status="dead", offset=120), member(Q), member(R)), 10)
    election.tick(210)
    election.failed("no majority: q said nothing", 230)
    assert election.wake_ms is not None
    retry_ms = election.wake_ms
    election.tick(retry_ms)
    election.won(replace(SHARD, primary=R, epoch=2, in_sync=(R,)), retry_ms + 20)
    (record,) = election.take_ended()
    assert election.take_ended() == []
    record.served_ms = retry_ms + 25
    reported = dict(record.fields())
    assert reported["outcome"] == "won"
    assert (reported["old-primary"], reported["old-epoch"], reported["new-epoch"]) == (P, 1, 2)
    assert reported["accusers"] == f"{X}@-2ms"
    assert reported["rivals"] == f"{Q}@100"
    assert (reported["rank"], reported["attempts"], reported["suspected-for-ms"], reported["waited-ms"]) == (
        1,
        2,
        2,
        200,
    )
    assert reported["answers"] == "no majority: q said nothing"
    assert reported["voted-ms"] == retry_ms + 20 - 210
    assert (reported["served-after-ms"], reported["took-ms"]) == (5, retry_ms + 15)
    assert reported["lost"] == "at least 30 bytes that the old primary had announced"
    record.discarded_bytes = 44
    assert "44 bytes of the stream, dropped when the old primary came back" in dict(record.fields())["lost"]  # type: ignore[operator]


def test_a_failover_record_reports_no_loss_with_quorum() -> None:
    shard = replace(SHARD, quorum=True)
    election = replica()
    election.observe(topology(shard, member(P, status="dead"), member(Q), member(R, offset=90)), 10)
    election.tick(10)
    election.won(replace(shard, primary=Q, epoch=2, in_sync=(Q, R)), 20)
    (record,) = election.take_ended()
    assert record.lost.startswith("nothing acknowledged (quorum)")


def test_handovers_have_failover_records_too() -> None:
    successor = replica()
    assert successor.observe(topology(replace(SHARD, primary=Q, epoch=2), member(P), member(Q)), 50) == [
        Lead("s", 2)
    ]
    forced = replica()
    assert forced.won(replace(SHARD, primary=Q, epoch=2), 50) == [Lead("s", 2)]
    assert [each.take_ended()[0].reason for each in (successor, forced)] == [
        "its predecessor handed over",
        "a person asked for it (CLUSTER FAILOVER FORCE)",
    ]


# -- quorum: the in-sync set decides ----------------------------------------------------------------------


def test_with_quorum_a_member_of_the_set_stands_with_data_of_an_older_epoch() -> None:
    shard = replace(SHARD, epoch=3, primary=P, in_sync=(P, Q), quorum=True)
    election = replica()
    election.observe(topology(shard, member(P), member(Q)), 5)
    assert election.announced_offset == 100
    election.observe(topology(shard, member(P, status="dead"), member(Q)), 10)
    assert election.state == "waiting", "nothing was acknowledged in epoch 2 and 3 without it"


def test_with_quorum_a_successor_keeps_the_others_in_the_set() -> None:
    shard = replace(SHARD, quorum=True)
    data = shard.to_data()
    promoted = ShardView.from_data("s", promotion(Q, shard)(data))
    assert promoted == ShardView("s", Q, (Q, P, R), 2, quorum=True), "P may have stood still only"
    assert ShardView.from_data("s", step_down_change(P, Q, shard)(data)).in_sync == (Q, R)
    assert ShardView.from_data("s", step_down_change(P, Q, shard, with_data=True)(data)).in_sync == (Q, P, R)
    assert ShardView.from_data("s", renewal(P, shard)(data)) == ShardView("s", P, (P,), 2, quorum=True)


def test_with_quorum_a_deposed_primary_keeps_the_claim_of_its_data() -> None:
    """It stood still, its successor died with its memory, and nothing was acknowledged in between."""
    election = primary()
    election.copy.offset = 100
    deposed = replace(SHARD, primary=Q, epoch=2, in_sync=(Q, P), quorum=True)
    there = topology(deposed, member(P), member(Q))
    assert election.observe(there, 50) == [Replicate("s", Q, 2)]
    assert election.announced_offset == 100
    gone = topology(deposed, member(P), member(Q, status="dead"))
    election.observe(gone, 60)
    _stop, proposal = election.tick(60)
    assert isinstance(proposal, Propose)
    again = ShardView.from_data("s", proposal.change(deposed.to_data()))
    assert again == ShardView("s", P, (P, Q), 3, quorum=True)


def test_a_deposed_primary_that_was_voted_out_has_no_claim() -> None:
    election = primary()
    for shard in (
        replace(SHARD, primary=Q, epoch=2, in_sync=(Q, R), quorum=True),  # more may be acknowledged
        replace(SHARD, primary=Q, epoch=2, in_sync=(Q, P)),  # async: its successor acknowledged by itself
    ):
        election = primary()
        election.observe(topology(shard, member(P), member(Q, status="dead"), member(R)), 50)
        assert (election.state, election.announced_offset) == ("following", -1)


def test_a_deposed_primary_that_came_back_empty_has_no_claim() -> None:
    election = in_state("returning")
    shard = replace(SHARD, primary=Q, epoch=2, in_sync=(Q, P), quorum=True)
    election.observe(topology(shard, member(P), member(Q, status="dead")), 50)
    assert (election.state, election.announced_offset) == ("following", -1)


def test_an_empty_successor_gives_the_leadership_back() -> None:
    """It was elected, died with its memory, and its predecessor is there but was not heard of at first."""
    shard = replace(SHARD, primary=Q, epoch=2, in_sync=(Q, P), quorum=True)
    election = Election(Q, random.Random(1), POLICY)
    unheard = topology(shard, member(Q), member(P, offset=-1))
    assert election.observe(unheard, 0) == [Withhold("s")]
    for _ in range(50):
        assert election.wake_ms is not None
        assert election.tick(election.wake_ms) == [], "alive by hearsay, and nothing heard of its data"
    heard = topology(shard, member(Q), member(P, offset=100, epoch_seen=1))
    (proposal,) = election.observe(heard, 20_000)
    assert isinstance(proposal, Propose)
    assert ShardView.from_data("s", proposal.change(shard.to_data())).primary == P
    election = Election(Q, random.Random(1), POLICY)
    empty = topology(shard, member(Q), member(P, offset=-1, epoch_seen=2))
    assert election.observe(empty, 0) == [Withhold("s")]
    (renewed,) = election.tick(POLICY.return_wait_ms)
    assert isinstance(renewed, Propose), "both lost their memory: nobody has anything"


def test_a_member_that_stood_knows_whom_it_deposed() -> None:
    election = in_state("standing")
    election.won(replace(SHARD, primary=Q, epoch=2, in_sync=(Q,)), 50)
    assert election.deposed == P
    successor = replica()
    successor.observe(topology(replace(SHARD, primary=Q, epoch=2, in_sync=(Q, P)), member(P), member(Q)), 50)
    assert (successor.state, successor.deposed) == ("leading", ""), "P handed over and is about to follow"


def test_with_quorum_only_takeover_elects_an_outsider() -> None:
    shard = replace(SHARD, in_sync=(P, R), quorum=True)
    for force in (False, True):
        with pytest.raises(ChangeRefused, match="not in the in-sync set"):
            promotion(Q, shard, force=force)(shard.to_data())
    taken = ShardView.from_data("s", promotion(Q, shard, takeover=True)(shard.to_data()))
    assert taken == ShardView("s", Q, (Q,), 2, quorum=True)


def test_with_quorum_an_empty_primary_waits_for_who_may_have_the_data() -> None:
    shard = replace(SHARD, quorum=True)
    election = Election(P, random.Random(1), POLICY)
    missing = topology(shard, member(P), member(Q, status="dead"), member(R, offset=-1))
    assert election.observe(missing, 0) == [Withhold("s")]
    for _ in range(50):
        assert election.wake_ms is not None
        assert election.tick(election.wake_ms) == [], "Q may have what was acknowledged"
    assert Q in election.why_not
    back = topology(shard, member(P), member(Q), member(R, offset=-1))
    (proposal,) = election.observe(back, 20_000)
    assert isinstance(proposal, Propose)
    assert ShardView.from_data("s", proposal.change(shard.to_data())).primary == Q


# -- the failover log says what is known ------------------------------------------------------------------


@pytest.mark.parametrize(
    ("announced", "discarded_bytes", "lost"),
    [
        (100, -1, "nothing known: this node has all that the old primary had announced"),
        (-1, -1, "nothing known; the old primary's last writes may not have been replicated"),
        (100, 0, "nothing known: the old primary came back with no write that this node lacks"),
        (130, -1, "at least 30 bytes that the old primary had announced"),
        (130, 0, "at least 30 bytes that the old primary had announced"),
        (100, 44, "44 bytes of the stream, dropped when the old primary came back"),
    ],
)
@pytest.mark.parametrize("forced", [False, True])
def test_a_loss_is_reported_only_with_evidence(announced, discarded_bytes, lost, forced) -> None:
    election, won = replica(), replace(SHARD, primary=Q, epoch=2, in_sync=(Q,))
    election.heard_ms, election.forced = 5, forced
    old = member(P, status="alive" if forced else "dead", offset=announced)
    election.observe(topology(SHARD, old, member(Q)), 10_000)
    election.tick(10_000)
    election.observe(topology(won, old, member(Q)), 10_020)  # gossip may be faster than the proposal
    (record,) = election.take_ended()
    record.discarded_bytes = discarded_bytes
    assert (record.lost, "FORCE" in record.reason) == (lost, forced)


def test_a_new_shard_is_no_failover() -> None:
    election = Election(P, random.Random(1), POLICY, slotless=True)
    founded = ShardView("s", P, (P,), 1)
    withhold, proposal = election.observe(topology(founded, member(P, shard_id="", offset=-1)), 0)
    assert (withhold, type(proposal)) == (Withhold("s", new_shard=True), Propose)
    assert election.won(replace(founded, epoch=2), 10) == [Lead("s", 2)]
    assert not election.failover_records


def test_a_recovery_is_no_handover() -> None:
    election = replica()
    election.observe(DOWN, 10)
    election.observe(topology(ShardView("s", Q, (Q,), 1_000_001), member(Q)), 20)
    waited, recovered = election.take_ended()
    assert (waited.outcome, recovered.old_primary) == ("ended by a recovery", P)
    assert "grapevine recover" in recovered.reason
    assert "acknowledged ones too" in recovered.lost
