"""The decisions of `grapevine recover`, on hand-made reports. tests/chaos/sim runs them in whole clusters."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.messages import MemberRecord, Meta
from gossip.recovery_messages import DataCopy, RecoveryOrder, SurvivorReport
from gossip.recovery_plan import RecoveryRefused, RecoveryUnclear, plan_recovery
from gossip.recovery_register import RECOVERY_REGISTER, generation
from gossip.topology import ShardView, ranges_from_data
from gossip.votes import MessageError, Value, VoterSet

A, B, C, D, E, F, R = IDS = tuple(digit * 40 for digit in "abcdef0")  # R is a router
OLD, NEW, NEWER = "1" * 40, "2" * 40, "3" * 40
S, T = ShardView("s", A, (A, B, C), 5), ShardView("t", D, (D, E, F), 6)
REGISTERS = {
    "voters": VoterSet(3, (A, B, D, E, R)).as_value(),
    "slots": Value(2, ((0, 99, "s"), (100, 16383, "t"))),
    "shard/s": Value(9, S.to_data()),
    "shard/t": Value(9, T.to_data()),
    "user/app": Value(1, "on nopass"),
}


def record(member_id, status="dead", offset=-1):
    meta = Meta("127.0.0.1", 7000 + IDS.index(member_id), 17000, "node", "", "", 0, "")
    return MemberRecord(status, member_id, 1, meta, offset)


def report(member_id, *, shard=None, **data):
    home = S if member_id in S.in_sync else T
    copy = None if member_id == R else replace(DataCopy(home.id, home.epoch, 100, 10), **data)
    records = (record(member_id, "alive"), *(record(each) for each in IDS if each != member_id))
    decided = REGISTERS if shard is None else {**REGISTERS, f"shard/{shard.id}": Value(10, shard.to_data())}
    return SurvivorReport(OLD, records, decided, {}, (), False, copy)


def plan(*reports, refusals=None, cluster_id=NEW):
    found = plan_recovery(
        [SurvivorReport.decode(each.encode()) for each in reports], refusals or {}, cluster_id, 1
    )
    assert RecoveryOrder.decode(found.order.encode()) == found.order
    return found


def shard_in(found, shard_id):
    return ShardView.from_data(shard_id, found.order.decided[f"shard/{shard_id}"].data)


def entered(survivor, order):
    others = tuple(each for each in order.records if each.member != survivor.id)
    records = (survivor.record, *(replace(each, status="dead") for each in others))
    return replace(survivor, cluster_id=order.recovery.cluster_id, records=records, decided=order.decided)


def with_notice(member, order):
    notice = Value(order.decided[RECOVERY_REGISTER].version, order.recovery.notice_for(member.id).to_data())
    return replace(member, decided={**member.decided, RECOVERY_REGISTER: notice})


QUORUM = replace(S, quorum=True)


@pytest.mark.parametrize(
    ("copies", "leader", "missing"),
    [
        ([report(A), report(C)], A, "nothing known: this is the last known primary"),
        ([report(B), report(C, offset=101)], C, "nothing known"),
        ([report(B), report(C, epoch=4, offset=999)], B, "nothing known"),
        ([report(A, from_disk=True, offset=90), report(C)], C, "nothing known"),
        ([report(A, from_disk=True, offset=110), report(C)], A, "writes that had not reached"),
        ([report(A, epoch=0, offset=-1, keys=0), report(C, epoch=4)], C, "all writes after epoch 4"),
        ([report(C, epoch=0, offset=-1, keys=0)], C, "all its keys"),
        ([report(C, shard=replace(S, in_sync=(A,)))], C, "the writes since this replica fell out"),
        ([report(B, shard=replace(QUORUM, in_sync=(A, B)), epoch=4), report(C)], B, "seen in sync"),
        ([report(C, shard=QUORUM, from_disk=True)], C, "writes that had not reached"),
        ([report(C, shard=replace(QUORUM, synced=True), from_disk=True)], C, "seen in sync"),
        ([replace(report(C), records=(record(C), record(A, offset=130)))], C, "at least 30 bytes"),
    ],
)  # fmt: skip
def test_the_most_complete_copy_leads(copies, leader, missing) -> None:
    for reports in (copies, copies[::-1]):
        found = plan(*reports, report(F))
        assert shard_in(found, "s").primary == leader
        assert missing in found.shards[0].missing


def test_the_order_keeps_the_newest_registers_in_a_new_generation() -> None:
    newer = replace(report(F), decided={**REGISTERS, "user/app": Value(2, "off")})
    voter = replace(report(R), accepted={"user/new": Value(1, "on")})
    found = plan(report(C), newer, voter)
    decided = found.order.decided
    assert (decided["user/app"].data, decided["user/new"].data) == ("off", "on")
    assert decided["slots"].data == REGISTERS["slots"].data
    assert {generation(each.version) for each in decided.values()} == {1}
    assert [shard_in(found, each).epoch for each in "st"] == [1_000_001, 1_000_002]
    assert found.order.voter_set.voters == (R, C, F)
    assert [each.member for each in found.survivors.lost] == [A, B, D, E]


def test_with_quorum_every_whole_copy_stays_electable() -> None:
    assert shard_in(plan(report(B, shard=QUORUM, offset=101), report(C), report(F)), "s").in_sync == (B, C)
    assert shard_in(plan(report(B, offset=101), report(C), report(F)), "s").in_sync == (B,)


def test_the_slots_of_a_lost_shard_get_an_owner() -> None:
    merged = plan(report(C))
    assert ranges_from_data(merged.order.decided["slots"].data) == ((0, 16383, "s"),)
    assert (shard_in(merged, "t").primary, merged.shards[1].missing) == ("", "all its keys: no copy survives")
    assert shard_in(plan(report(C), report(F, shard_id="", keys=0)), "t").primary == F
    assert shard_in(plan(report(C), report(F, shard_id="", keys=3)), "t").primary == ""


def test_slots_that_were_moving_to_a_lost_shard_go_back() -> None:
    three = {
        **REGISTERS,
        "slots": Value(3, ((0, 99, "s"), (100, 9999, "t"), (10000, 16383, "u"))),
        "shard/t": Value(10, replace(T, giving="move u 10000-10009").to_data()),
    }
    slots = plan(report(C), replace(report(F), decided=three)).order.decided["slots"]
    assert slots.data == ((0, 99, "s"), (100, 10009, "t"), (10010, 16383, "s"))


@pytest.mark.parametrize(
    ("reports", "refusals", "kind", "text"),
    [
        ([report(A), report(D), report(R)], {}, RecoveryRefused, "3 of 5 voters answer"),
        ([report(R)], {}, RecoveryRefused, "no node of any shard"),
        ([report(C, shard_id="")], {}, RecoveryRefused, "no node of any shard"),
        ([replace(report(C), reaches_majority=True)], {}, RecoveryUnclear, "reaches a majority"),
        ([replace(report(C), heard=(F,))], {}, RecoveryUnclear, "7005 is running"),
        ([replace(report(C), records=(record(C), record(F, "alive")))], {F: "ERR"}, RecoveryUnclear, "ERR"),
        ([report(C, loading=True)], {}, RecoveryUnclear, "is loading"),
    ],
)  # fmt: skip
def test_refusals(reports, refusals, kind, text) -> None:
    with pytest.raises(kind, match=text) as refusal:
        plan(*reports, refusals=refusals)
    assert refusal.type is kind


def test_a_majority_of_only_one_of_two_joined_voter_sets_is_none() -> None:
    joint = {**REGISTERS, "voters": VoterSet(4, (C, F, R), (A, B, C, D, E)).as_value()}
    assert plan(replace(report(C), decided=joint), report(F)).order.voter_set.joining == ()


def test_strangers_at_the_addresses_of_lost_members_do_not_count() -> None:
    strangers = [replace(report(each), cluster_id=NEWER) for each in (A, B, D)]
    found = plan(report(C), *strangers, report(F), refusals={E: "ERR unknown command"})
    assert found.order.recovery.survivors == (C, F)


@pytest.mark.parametrize("first", range(3))
def test_an_interrupted_recovery_is_resumed_from_any_survivor(first) -> None:
    order = plan(report(C), report(F), report(R)).order
    reports = [entered(report(C), order), with_notice(report(F), order), report(R), report(A)]
    reports.insert(0, reports.pop(first))
    found = plan(*reports, cluster_id=NEWER)
    assert found.resumes
    assert found.order.decided == order.decided
    assert {each.id for each in found.targets} == {F, R}


def test_an_interrupted_recovery_that_loses_its_majority_is_planned_again() -> None:
    order = plan(report(B), report(C), report(E), report(F)).order
    pending = next(each for each in (C, F, B, E) if each not in order.voter_set.voters)
    voter = order.voter_set.voters[0]
    for reports in ([entered(report(voter), order), report(pending)], [with_notice(report(pending), order)]):
        again = plan(*reports, cluster_id=NEWER).order
        assert set(again.recovery.predecessors) == {OLD, NEW}
        assert again.recovery.survivors == tuple(sorted(each.id for each in reports))
        assert generation(again.voter_set.version) == 2


def test_members_that_were_left_out_cannot_replace_the_recovered_cluster() -> None:
    order = plan(report(C), report(F)).order
    with pytest.raises(RecoveryRefused, match=r"recovered without it, and runs at 127\.0\.0\.1:7002"):
        plan(report(A), entered(report(C), order))
    majority = [with_notice(report(each), order) for each in (A, B, D)]
    assert plan(*majority, cluster_id=NEWER).order.recovery.predecessors == (OLD,)


@given(st.data())
def test_damaged_messages_are_refused_or_usable(data) -> None:
    order = plan(report(C), report(F)).order
    message = data.draw(st.sampled_from([report(C), order]))
    damaged = bytearray(message.encode())
    damaged[data.draw(st.integers(0, len(damaged) - 1))] = data.draw(st.integers(0, 255))
    try:
        decoded = type(message).decode(bytes(damaged[: data.draw(st.sampled_from([None, 9, 99]))]))
    except MessageError:
        return
    assert type(message).decode(decoded.encode()).records == decoded.records
