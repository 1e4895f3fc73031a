"""deploy/shares.py: who ends up with which slots."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from foundation.slots import SLOT_COUNT
from node.slots.slot_balance import Move, plan_moves


def even(count: int) -> dict[str, list[int]]:
    return {
        str(shard): list(range(shard * SLOT_COUNT // count, (shard + 1) * SLOT_COUNT // count))
        for shard in range(count)
    }


def after(owned: dict[str, list[int]], moves: list[Move]) -> dict[str, set[int]]:
    """Who has what then; a move of what its source does not have is a failure."""
    there = {owner: set(slots) for owner, slots in owned.items()}
    for move in moves:
        assert there[move.source].issuperset(move.slots)
        there[move.source].difference_update(move.slots)
        there.setdefault(move.target, set()).update(move.slots)
    return there


@pytest.mark.extended
@given(before=st.integers(1, 40), wanted=st.integers(1, 40))
def test_shards_end_up_even_and_each_slot_moves_once_at_most(before: int, wanted: int) -> None:
    owned = even(before)
    names = [str(number) for number in range(wanted)]
    moves = plan_moves(owned, names)
    moved = [slot for move in moves for slot in move.slots]
    assert len(set(moved)) == len(moved)
    sizes = [len(after(owned, moves).get(name, ())) for name in names]
    assert sum(sizes) == SLOT_COUNT
    assert max(sizes) - min(sizes) <= 1
    if wanted >= before:  # nobody gets something to give it away again
        assert not {move.source for move in moves} & {move.target for move in moves}


def test_three_to_six_moves_half_in_as_many_runs_as_there_are_new_shards() -> None:
    moves = plan_moves(even(3), [str(number) for number in range(6)])
    assert sum(len(move.slots) for move in moves) in range(SLOT_COUNT // 2 - 3, SLOT_COUNT // 2 + 3)
    assert all(len(move.slots) == move.slots[-1] - move.slots[0] + 1 for move in moves)


def test_a_member_that_is_even_already_keeps_all() -> None:
    assert plan_moves(even(3), ["0", "1", "2"]) == []


@given(st.integers(0, SLOT_COUNT - 1), st.floats(1, 1000))
def test_heavy_slots_count_for_what_they_weigh(hot: int, weight: float) -> None:
    weights = [1.0] * SLOT_COUNT
    weights[hot] = weight
    owned = even(4)
    there = after(owned, plan_moves(owned, list(owned), weights))
    loads = [sum(weights[slot] for slot in slots) for slots in there.values()]
    assert max(loads) - min(loads) <= weight + 8
