"""The state table: the whole product, and what it promises about orders of arrival and bounds."""

from dataclasses import replace
from itertools import permutations, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.members import LISTED, PRESENT, TABLE, Change, Effect, MemberEvent, Members, MemberStatus
from gossip.messages import Alive, Dead, Left, MemberClaim, Meta, Suspect
from gossip.suspicion import LocalError, Suspicion

ME, M, A, B = "0" * 40, "1" * 40, "a" * 40, "b" * 40


def meta(port: int = 7000) -> Meta:
    return Meta("10.0.0.1", port, port + 10_000, "node", "", "", 1, "test")


def members(**bounds: int) -> Members:
    limits = {"members_max": 100, "tombstones_max": 100, "dead_keep_ms": 3_600_000}
    limits.update(bounds)
    return Members(ME, lambda now_ms: Suspicion(now_ms, 600, 2_400, 2), **limits)


def never(_member: str) -> bool:
    return False


def in_state(status: MemberStatus, now_ms: int = 1_000) -> Members:
    """A list in which M has this status at incarnation 5."""
    table = members()
    if status is MemberStatus.UNKNOWN:
        return table
    table.claim(Alive(M, 5, meta()), now_ms)
    if status is MemberStatus.SUSPECT:
        table.claim(Suspect(M, 5, A), now_ms)
    elif status is MemberStatus.DEAD:
        table.claim(Dead(M, 5, A), now_ms)
    elif status is MemberStatus.LEFT:
        table.claim(Left(M, 5), now_ms)
    elif status is MemberStatus.BURIED:
        table.claim(Left(M, 5), now_ms)
        table.tick(now_ms + 3_600_000, never)
    assert table.status_of(M) is status
    return table


def test_the_table_covers_the_whole_product() -> None:
    assert set(TABLE) == set(MemberStatus)
    assert all(set(row) == set(MemberEvent) for row in TABLE.values())


def test_effects_fit_their_states() -> None:
    """Only the listed can be suspected, only presence is lost to death, and
    a tombstone is dropped where one is.
    """
    for status, event in product(MemberStatus, MemberEvent):
        outcome = TABLE[status][event]
        if outcome.becomes is MemberStatus.SUSPECT:
            assert status in PRESENT
        if Effect.ACCUSE in outcome.effects:
            assert (status, outcome.becomes) == (MemberStatus.ALIVE, MemberStatus.SUSPECT)
        if Effect.RELEASE in outcome.effects:
            assert status is MemberStatus.BURIED
        if outcome.becomes in LISTED and status not in LISTED:
            assert Effect.LEARN in outcome.effects
        if event is MemberEvent.STALE:
            assert (outcome.becomes, outcome.effects) == (status, ())
        if status is MemberStatus.SUSPECT and outcome.becomes is not MemberStatus.SUSPECT:
            assert Effect.CLEAR in outcome.effects


def apply(table: Members, event: MemberEvent) -> list[Change | None]:
    """Bring `event` about for M, which is at incarnation 5 (or unknown)."""
    now_ms = 2_000_000
    if event is MemberEvent.STALE:
        return [table.claim(Dead(M, 4, A), now_ms)] if table.status_of(M) is not MemberStatus.UNKNOWN else []
    if event is MemberEvent.ALIVE:
        return [table.claim(Alive(M, 6, meta()), now_ms)]
    if event is MemberEvent.SUSPECTED:
        return [table.claim(Suspect(M, 5, B), now_ms)]
    if event is MemberEvent.DECLARED_DEAD:
        return [table.claim(Dead(M, 5, B), now_ms)]
    if event is MemberEvent.EXCHANGED_DEAD:
        return [*table.exchanged("dead", Alive(M, 5, meta()), B, now_ms)]
    if event is MemberEvent.DECLARED_LEFT:
        return [table.claim(Left(M, 5), now_ms)]
    if event is MemberEvent.REFUSED:
        return [table.refused(M, 5, now_ms)]
    assert event is MemberEvent.TIMER
    return [*table.tick(50_000, never)]  # after any suspicion, before the dead are reaped


# What is believed of M afterwards, written out, not looked up where it is decided. `!`: passed on as it came;
# `!!`: as a verdict of our own.
BELIEVED = """
              unknown   alive      suspect    dead     left     buried
STALE         unknown   alive      suspect    dead     left     buried
ALIVE         alive!    alive!     alive!     alive!   alive!   alive!
SUSPECTED     unknown   suspect!   suspect!   dead     left     buried
DECLARED_DEAD unknown   dead!      dead!      dead     left     buried
EXCHANGED_DEAD dead     suspect!   suspect!   dead     left     buried
DECLARED_LEFT unknown   left!      left!      left!    left     buried
REFUSED       unknown   dead!!     dead!!     dead     left     buried
TIMER         unknown   alive      dead!!     dead     left     buried
"""
_FIRST, *_ROWS = (line.split() for line in BELIEVED.strip().splitlines())
CELLS = [
    (MemberStatus(before), MemberEvent[row[0]], cell)
    for row in _ROWS
    for before, cell in zip(_FIRST, row[1:], strict=True)
]


def test_all_that_can_happen_is_written_out() -> None:
    """But for the passing of much time, which has tests of its own."""
    lasting = {MemberEvent.REAP, MemberEvent.EXPIRE}
    assert {cell[:2] for cell in CELLS} == set(product(MemberStatus, set(MemberEvent) - lasting))


@pytest.mark.parametrize(("status", "event", "cell"), CELLS)
def test_what_is_believed_afterwards(status: MemberStatus, event: MemberEvent, cell: str) -> None:
    table = in_state(status)
    changes = [change for change in apply(table, event) if change is not None]
    expected = MemberStatus(cell.rstrip("!"))
    assert table.status_of(M) is expected
    spread = [change.spread for change in changes if change.spread is not None]
    assert len(spread) == ("!" in cell)
    if cell.endswith("!!"):
        assert spread == [Dead(M, 5, ME)]
    elif spread and not isinstance(spread[0], Alive | Left):
        assert spread[0].accuser == B, "whoever said so, not us"
    listed = table.get(M)
    assert (listed is not None) == (expected.value in ("alive", "suspect", "dead", "left"))
    if listed is not None:
        assert listed.incarnation == (6 if event is MemberEvent.ALIVE else 5)
        assert (listed.suspicion is not None) == (expected is MemberStatus.SUSPECT)
    assert table.present == (expected.value in ("alive", "suspect"))


@pytest.mark.parametrize(
    ("status", "after"), [(MemberStatus.DEAD, MemberStatus.BURIED), (MemberStatus.LEFT, MemberStatus.BURIED)]
)
def test_the_long_dead_are_buried_unless_they_matter(status: MemberStatus, after: MemberStatus) -> None:
    table = in_state(status)
    table.tick(3_700_000, lambda member: member == M)
    assert table.status_of(M) is status
    table.tick(3_800_000, never)
    assert table.status_of(M) is after
    assert table.get(M) is None


def test_the_buried_rise_with_a_higher_incarnation_only() -> None:
    table = in_state(MemberStatus.BURIED)
    assert table.claim(Alive(M, 5, meta()), 4_000_000) is None
    assert table.status_of(M) is MemberStatus.BURIED
    table.claim(Alive(M, 6, meta()), 4_000_000)
    assert table.status_of(M) is MemberStatus.ALIVE
    assert table.tombstones == 0


def test_a_member_told_dead_by_an_exchange_may_speak_first() -> None:
    table = in_state(MemberStatus.ALIVE)
    (change,) = table.exchanged("dead", Alive(M, 5, meta()), A, 2_000)
    assert change.after is MemberStatus.SUSPECT
    assert change.spread == Suspect(M, 5, A)


def test_an_unknown_dead_member_is_learned_quietly() -> None:
    table = members()
    (change,) = table.exchanged("dead", Alive(M, 5, meta()), A, 2_000)
    assert (change.after, change.spread) == (MemberStatus.DEAD, None)


def test_accusations_shorten_the_wait_and_only_new_ones_travel() -> None:
    table = in_state(MemberStatus.SUSPECT, 1_000)
    assert table.next_due_ms() == 1_000 + 2_400
    change = table.claim(Suspect(M, 5, B), 1_100)
    assert change is not None
    assert change.spread == Suspect(M, 5, B)
    assert not change.visible
    assert table.claim(Suspect(M, 5, B), 1_100) is None
    table.claim(Suspect(M, 5, "c" * 40), 1_200)
    assert table.next_due_ms() == 1_000 + 600
    (verdict,) = table.tick(1_600, never)
    assert verdict.spread == Dead(M, 5, ME)


def test_an_accusation_of_a_later_incarnation_begins_anew() -> None:
    table = in_state(MemberStatus.SUSPECT, 1_000)
    table.claim(Suspect(M, 7, B), 2_000)
    listed = table.get(M)
    assert listed is not None
    assert listed.incarnation == 7
    assert listed.suspicion is not None
    assert list(listed.suspicion.accusers) == [B]
    assert table.claim(Alive(M, 6, meta()), 2_100) is None


def test_meta_changes_are_visible() -> None:
    table = in_state(MemberStatus.ALIVE)
    change = table.claim(Alive(M, 6, meta(8000)), 2_000)
    assert change is not None
    assert change.visible
    again = table.claim(Alive(M, 7, meta(8000)), 2_000)
    assert again is not None
    assert not again.visible


def test_claims_about_ourselves_are_not_its_business() -> None:
    with pytest.raises(LocalError, match="belongs to the detector"):
        members().claim(Alive(ME, 1, meta()), 0)


def test_a_member_that_leaves_them_all_knows_nobody() -> None:
    for status in MemberStatus:
        table = in_state(status)
        table.clear()
        assert table.status_of(M) is MemberStatus.UNKNOWN
        assert (len(table), table.present, table.tombstones, table.next_due_ms()) == (0, 0, 0, None)


def test_lists_are_bounded() -> None:
    table = members(members_max=10, tombstones_max=5)
    ids = [f"{number:040x}" for number in range(1, 31)]
    for member in ids:
        table.claim(Alive(member, 1, meta()), 1_000)
    assert len(table) == table.present == 10
    for member in ids:
        table.claim(Left(member, 1), 2_000)
    table.tick(4_000_000, never)
    assert len(table) == table.present == 0
    assert table.tombstones == 5


def claims() -> st.SearchStrategy[MemberClaim]:
    incarnation = st.integers(0, 3)
    return st.one_of(
        st.builds(Alive, st.just(M), incarnation, st.builds(meta, st.just(7000))),
        st.builds(Suspect, st.just(M), incarnation, st.sampled_from([A, B])),
        st.builds(Dead, st.just(M), incarnation, st.sampled_from([A, B])),
    )


@settings(deadline=None, max_examples=60)
@given(st.lists(claims(), max_size=5))
def test_any_order_ends_alike_once_the_owner_has_spoken(heard: list[MemberClaim]) -> None:
    """Whatever was said before, in whatever order: the owner's word with the highest incarnation settles
    it.
    """
    for order in permutations(heard):
        table = members()
        table.claim(Alive(M, 0, meta()), 1_000)
        for claim in order:
            table.claim(claim, 1_000)
        table.claim(Alive(M, 4, meta()), 1_000)
        assert table.status_of(M) is MemberStatus.ALIVE
        assert table.next_due_ms() is None


@settings(deadline=None)
@given(st.lists(claims(), max_size=30))
def test_incarnations_never_fall_and_counts_agree(heard: list[MemberClaim]) -> None:
    table = members()
    table.claim(Alive(M, 0, meta()), 1_000)
    known = 0
    for claim in heard:
        table.claim(claim, 1_000)
        listed = table.get(M)
        assert listed is not None
        assert listed.incarnation >= known
        known = listed.incarnation
        assert table.present == (listed.status in PRESENT)


@pytest.mark.parametrize(
    "newer",
    [
        {"tls_port": 7100},
        {"promotable": False},
        {"tls_port": 7100, "promotable": False},
        {"last_choice": True},
        {"machine": "m1"},
        {"pinned": True},
    ],
)
def test_what_an_older_member_left_out_is_learned(newer: dict) -> None:
    """It passes on what it understands of a claim, under the same incarnation."""
    whole = replace(meta(), **newer)
    table = in_state(MemberStatus.ALIVE)
    change = table.claim(Alive(M, 5, whole), 2_000)
    assert change is not None
    assert change.visible
    assert table.get(M).meta == whole  # type: ignore[union-attr]
    assert table.claim(Alive(M, 5, meta()), 2_001) is None  # and is not forgotten
    assert table.claim(Alive(M, 5, whole), 2_002) is None
    # An incarnation says one thing otherwise, and refutes no suspicion of itself.
    assert in_state(MemberStatus.ALIVE).claim(Alive(M, 5, replace(meta(7001), tls_port=7100)), 2_000) is None
    assert in_state(MemberStatus.SUSPECT).claim(Alive(M, 5, whole), 2_000) is None


@pytest.mark.parametrize("status", ["alive", "suspect", "dead"])
def test_an_old_state_file_brings_back_no_member_that_has_left(status) -> None:
    table = members()
    table.exchanged("left", Alive(M, 5, meta()), A, 0)

    table.exchanged(status, Alive(M, 5, meta()), B, 0)
    assert table.get(M) is None

    table.exchanged(status, Alive(M, 6, meta()), B, 0)  # it has returned
    assert table.get(M).status.value == status
