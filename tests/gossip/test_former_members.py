"""Which unlisted members are remembered, and for how long."""

from dataclasses import replace

import pytest

from gossip.actions import Removed
from gossip.former_members import DEPARTED, KEPT_MAX, LEAP, LOST, REMOVED, FormerMembers
from gossip.messages import MemberRecord, Meta
from gossip.removal import dismissal, farewell
from gossip.saved_state import SavedState

META = Meta("10.0.0.1", 7000, 17000, "node", "", "", 1, "")


def record(number, status=REMOVED, incarnation=LEAP, age_ms=0):
    return MemberRecord(status, f"{number:040x}", incarnation, META, -1, 0, age_ms)


def test_the_oldest_of_a_kind_goes_first_even_if_it_is_taught_again():
    former, count = FormerMembers(), KEPT_MAX[REMOVED]
    former.add(record(999, LOST), 0)
    for number in range(count + 1):
        former.add(record(number), number)
    former.add(record(0, age_ms=count), count)
    kept = tuple(record(number, age_ms=count - number) for number in range(1, count + 1))
    assert former.aged(count, REMOVED) == kept
    assert former.with_status(LOST) == [record(999, LOST)]


def test_members_that_leave_push_out_no_removed_one():
    former, count = FormerMembers(), KEPT_MAX[REMOVED]
    former.add(record(0), 0)
    departed = [record(number, incarnation=5) for number in range(1, count + 1)]
    for now_ms, each in enumerate(departed, 1):
        former.add(replace(each, offset=100), now_ms)

    assert former.with_status(REMOVED) == [record(0), *departed[-KEPT_MAX[DEPARTED] :]]


def test_only_the_newest_record_counts_and_only_a_removal_bars():
    former, member = FormerMembers(), record(1).member
    for status, incarnation, barred, revision in [
        (LOST, 5, -1, 1),
        (REMOVED, 5, 5, 2),  # it has left by itself
        (LOST, 5, 5, 2),
        (LOST, 6, -1, 3),
        (REMOVED, LEAP + 6, LEAP + 6, 4),
        (REMOVED, LEAP + 6, LEAP + 6, 4),
        (LOST, 7, LEAP + 6, 4),
        (LOST, LEAP + 7, -1, 5),  # it was added again
    ]:
        former.add(record(1, status, incarnation), 0)
        assert (former.removal_of(member), former.revision) == (barred, revision)
    former.clear()
    assert former.get(member) is None


@pytest.mark.parametrize("base", [0, LEAP])
@pytest.mark.parametrize(
    ("status", "known", "was_absent"), [("alive", 5, True), ("alive", 6, False), ("dead", 6, True)]
)
def test_a_member_was_absent_if_it_was_taken_for_dead_or_has_restarted(base, status, known, was_absent):
    claim = farewell(record(1, status, base + known))
    assert dismissal(claim.member, base + 7, base + 5, [claim]) == Removed(claim.incarnation, was_absent)


def test_the_state_file_keeps_them_and_one_of_version_0_9_has_none():
    state = SavedState(False, "a" * 40, "b" * 40, registers={}, former=(record(1, age_ms=5), record(2, LOST)))
    plain = state.to_plain()
    assert SavedState.from_plain(plain) == state
    del plain["former"]
    assert SavedState.from_plain(plain) == replace(state, former=())
