"""One voter's rules, each by itself: what it refuses, and what must be on disk before it answers."""

from unittest.mock import Mock

import pytest

from gossip.acceptor import Acceptor
from gossip.votes import (
    VOTERS,
    Accept,
    Accepted,
    Ballot,
    Conflict,
    Declined,
    ListNames,
    MessageError,
    Names,
    Prepare,
    Promise,
    Stale,
    Value,
    VoterSet,
)

OLD, NOW, NEXT = (VoterSet(version, ("a", "b", "c")) for version in (1, 2, 3))
LOW, MIDDLE, HIGH = Ballot(1, "a"), Ballot(2, "a"), Ballot(3, "b")
VALUE = Value(5, "accepted")


def test_ballots_and_voter_sets_only_go_forward_also_across_restarts():
    state = Acceptor(NOW).durable_state()
    for request, kind, must_save in (
        (Prepare("r", LOW, OLD), Stale, False),
        (Prepare("r", LOW, VoterSet(2, ("x",))), Stale, False),
        (Prepare("r", LOW, NOW), Promise, True),
        (Prepare("r", LOW, NOW), Promise, False),
        (Accept("r", MIDDLE, NOW, VALUE), Accepted, True),
        (Accept("r", LOW, NOW, VALUE), Conflict, False),
        (Prepare("r", HIGH, NOW), Promise, True),
        (Accept("r", MIDDLE, NOW, VALUE), Accepted, False),
        (Prepare("r", MIDDLE, NOW), Conflict, False),
        (ListNames("r", LOW, NOW), Names, False),
        (Prepare("r", HIGH, NEXT), Promise, True),
        (Prepare("r", HIGH, NOW), Stale, False),
    ):
        voter = Acceptor(OLD)
        voter.restore(state)
        reply, changed = voter.handle(request, 0)
        assert (type(reply), changed) == (kind, must_save), request
        state = voter.durable_state()
    assert voter.handle(Prepare("r", HIGH, NEXT), 0)[0] == Promise("r", HIGH, MIDDLE, VALUE)


def test_only_the_next_and_usable_voter_set_is_accepted():
    voter = Acceptor(NOW)
    with pytest.raises(MessageError):
        voter.handle(Accept(VOTERS, LOW, NOW, Value(3, "nonsense")), 0)
    for version, kind in ((2, Declined), (4, Declined), (3, Accepted)):
        assert (
            type(voter.handle(Accept(VOTERS, LOW, NOW, VoterSet(version, ("a",)).as_value()), 0)[0]) is kind
        )


def test_a_change_is_declined_with_the_reason_of_the_rule():
    voter = Acceptor(NOW, may_change := Mock())
    for may_change.return_value, reason in (
        ("wait", "wait"),
        (True, ""),
        (False, "this voter may not change it now"),
    ):
        reply, _ = voter.handle(Accept("r", Ballot(may_change.call_count + 1, "a"), NOW, VALUE), 0)
        assert (may_change.call_args.args, getattr(reply, "reason", "")) == (("r", VALUE.data), reason)


@pytest.mark.parametrize("end", ["timeout", "accept", "rest"])
def test_a_round_under_way_keeps_other_proposers_out_until_it_ends(end):
    voter = Acceptor(NOW, busy_timeout_ms=10)
    voter.let_others_in("r", LOW)
    replies = [voter.handle(Prepare("r", ballot, NOW), 0)[0] for ballot in (LOW, MIDDLE)]
    voter.let_others_in("r", LOW)
    replies.append(voter.handle(Prepare("r", HIGH, NOW), 0)[0])
    if end == "accept":
        voter.handle(Accept("r", MIDDLE, NOW, VALUE), 0)
    if end == "rest":
        voter.let_others_in("r", MIDDLE)
    replies.append(voter.handle(Prepare("r", HIGH, NOW), 10 if end == "timeout" else 0)[0])
    assert list(map(type, replies)) == [Promise, Promise, Conflict, Promise]


def test_the_number_of_registers_is_bounded(monkeypatch):
    monkeypatch.setattr("gossip.acceptor.NAMES_MAX", 1)
    voter = Acceptor(NOW)
    assert [type(voter.handle(Prepare(name, LOW, NOW), 0)[0]) for name in "aba"] == [
        Promise,
        Declined,
        Promise,
    ]


def test_users_cannot_take_the_room_of_shards_or_of_their_lists(monkeypatch):
    monkeypatch.setattr("gossip.acceptor.USER_NAMES_MAX", 1)
    voter = Acceptor(NOW)
    names = ("user/a", "user/b", "user/ 7", "shard/c", "user/a")
    replies = [type(voter.handle(Prepare(name, LOW, NOW), 0)[0]) for name in names]
    assert replies == [Promise, Declined, Promise, Promise, Promise]


@pytest.mark.parametrize("ledgers", [None, {"r": 1}, {"r": (1, 2)}])
def test_a_damaged_memory_is_refused(ledgers):
    with pytest.raises(MessageError, match="ledger"):
        Acceptor(NOW).restore({"voter_set": NOW.to_wire(), "ledgers": ledgers})
