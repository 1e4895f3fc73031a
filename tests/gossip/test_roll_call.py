"""What a member that stops must know before it proposes new voters, and before it exits."""

from dataclasses import replace

import pytest

from gossip.config import GossipConfig
from gossip.messages import INTEGER_MAX, Ack
from gossip.vote_handover import REMEMBERED_LEASES, RollCall, StoppingMembers, voters_after_stop
from gossip.votes import VoterSet
from tests.support.views import topology_of

CONFIG = GossipConfig()
TURN_MS = CONFIG.round_timeout_ms
REGISTERS_SUM = 7
ROUTER, DEAD = {"kind": "router"}, {"status": "dead"}


class Stop:
    """The roll call of one member. The first of `members` is the primary."""

    def __init__(self, me="a", members="abcde", voters="abc", stopping="", **changes):
        self.topology = topology_of({"s": members[0]}, (), free=members[1:], voters=voters, **changes)
        self.call, self.stopping, self.now_ms = RollCall(me, CONFIG, 1_000), stopping, 1_000
        self.sums = dict.fromkeys(members, REGISTERS_SUM)  # of those that answer
        self.proposals = {}  # by the time since the start

    def review(self):
        pings = self.call.review(self.topology, self.stopping, REGISTERS_SUM, self.now_ms)
        if self.call.wanted:
            self.proposals[self.now_ms - 1_000] = "".join(self.call.wanted)
        return pings

    def answer(self, pings):
        for ping in pings:
            assert ping.stopping
            assert ping.sequence <= INTEGER_MAX
            if ping.target in self.sums:
                self.call.on_ack(Ack(ping.sequence), ping.target, self.sums[ping.target])

    def exits_within(self, duration_ms=TURN_MS):
        for _ in range(duration_ms // 10 + 1):
            self.answer(self.review())
            self.now_ms += 10
            if self.call.may_stop:
                return True
        return False

    def learn(self, voters, joining=""):
        version = self.topology.voter_set.version + 1
        self.topology = replace(self.topology, voter_set=VoterSet(version, tuple(voters), tuple(joining)))


def test_it_exits_only_when_those_that_stay_know_the_new_voters():
    stop = Stop(stopping="b")
    delayed = stop.review()
    assert not stop.exits_within()
    assert stop.proposals == {TURN_MS: "cde"}
    stop.learn("abc", joining="cde")
    assert not stop.exits_within()
    stop.learn("cde")
    pings = stop.review()
    stop.answer(delayed)
    assert (stop.review(), stop.call.may_stop) == ([], False)
    stop.answer(pings)
    assert stop.exits_within(0)


@pytest.mark.parametrize(("me", "turns"), [("a", 1), ("b", 2), ("f", None)])
def test_voters_propose_in_turn_and_the_others_wait_for_them(me, turns):
    stop = Stop(me, "abcdef", stopping="abf".replace(me, ""))
    assert not stop.exits_within(3 * TURN_MS)
    times_ms = range(turns * TURN_MS, 3 * TURN_MS + 1, CONFIG.probe_timeout_ms) if turns else ()
    assert stop.proposals == dict.fromkeys(times_ms, "cde")


def test_a_change_that_has_begun_is_finished_first():
    stop = Stop("d")
    stop.learn("abc", joining="bcd")
    assert not stop.exits_within()
    assert stop.proposals == {TURN_MS: "bcd"}


@pytest.mark.parametrize("members", ["abc", "abcd"])
def test_it_decides_nothing_while_another_member_knows_more(members):
    stop = Stop(members=members)
    stop.sums[members[-1]] += 1
    assert (stop.exits_within(), stop.proposals) == (False, {})


def test_no_vote_goes_to_a_member_that_is_silent_or_dead():
    stop = Stop(members="abcdef", d=DEAD)
    del stop.sums["e"]
    assert not stop.exits_within(CONFIG.lease_ms // 2)
    assert stop.proposals == {CONFIG.lease_ms // 2: "bcf"}


@pytest.mark.parametrize(("silent", "exits"), [("e", True), ("de", False)])
def test_it_goes_without_all_answers_only_if_a_vote_is_spare(silent, exits):
    stop = Stop("f", "abcdef", voters="abcde")
    stop.sums = {name: each for name, each in stop.sums.items() if name not in silent}
    assert stop.exits_within() == exits


def test_a_member_without_a_vote_does_not_wait_for_the_repair_of_a_dead_voter():
    assert Stop("e", c=DEAD).exits_within()


@pytest.mark.parametrize(("me", "asked"), [("a", "bcd"), ("m", "abc")])
def test_in_a_large_cluster_only_voters_look_for_members_that_stay(me, asked):
    assert "".join(ping.target for ping in Stop(me, "abcdefghijklm").review()) == asked


@pytest.mark.parametrize(
    ("me", "voters", "wanted"), [("a", "abr", None), ("r", "abr", None), ("r", "brs", "atu")]
)
def test_when_all_nodes_stop_the_votes_do_not_gather_at_routers(me, voters, wanted):
    stop = Stop(me, "abrstu", voters, "abrs".replace(me, ""), **dict.fromkeys("rstu", ROUTER))
    assert stop.exits_within(2 * TURN_MS) == (wanted is None)
    assert stop.proposals.get(2 * TURN_MS) == wanted


def test_a_seat_that_is_left_over_stays_with_a_node():
    members = Stop(a=ROUTER).topology.members
    assert voters_after_stop(members, ("A", "a", "b"), "de") == tuple("bde")


@pytest.mark.parametrize("end", ["time", "restart", "death", "removal"])
def test_a_member_counts_as_stopping_until_it_is_gone_or_has_stayed(end):
    stopping, member = StoppingMembers(CONFIG), Stop().topology.members["a"]
    stopping.note(None, 50)
    stopping.note(member, 50)
    last_ms = 50 + REMEMBERED_LEASES * CONFIG.lease_ms - 1
    assert list(stopping.among({"a": member}, last_ms)) == ["a"]
    changed = replace(member, **{"restart": {"started_ms": 99}, "death": DEAD}.get(end, {}))
    assert not stopping.among({} if end == "removal" else {"a": changed}, last_ms + (end == "time"))


def test_it_does_not_wait_for_a_change_that_no_majority_can_decide():
    assert Stop(b=DEAD, c=DEAD).exits_within(0)


def test_a_member_without_a_vote_waits_while_the_voters_change():
    stop = Stop("e")
    stop.learn("abc", joining="bcd")
    assert not stop.exits_within()


def test_the_limit_of_the_wait_begins_when_the_need_does():
    stop = Stop(members="abc")
    while stop.now_ms < 2 * CONFIG.propose_timeout_ms:  # as a router that still drains
        assert stop.exits_within()
    stop.stopping = "b"
    assert not stop.exits_within(CONFIG.propose_timeout_ms - 20)
    assert stop.exits_within(0)
