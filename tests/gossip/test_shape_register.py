"""The limits of a wanted shape, and changes of its register that must do nothing."""

import pytest

from gossip.shape import (
    COPIES_MAX,
    NO_WISH,
    SHARDS_MAX,
    SPARE_MAX,
    Shape,
    ShapeError,
    Wish,
    configured,
    filling,
    settling,
    sparing,
    wanting,
)
from gossip.votes import MessageError

SHAPE = Shape(3, 1)
SETTLED = Wish(SHAPE, settled=True, spare=("a",), asked=SHAPE).to_data()


def test_limits_are_inclusive_and_named():
    assert Shape(SHARDS_MAX, COPIES_MAX - 1).nodes == SHARDS_MAX * COPIES_MAX
    for shards, replicas in ((0, 0), (SHARDS_MAX + 1, 0), (1, -1), (1, COPIES_MAX)):
        with pytest.raises(ShapeError, match=f"to {COPIES_MAX - 1 if replicas else SHARDS_MAX}$"):
            Shape(shards, replicas)
    assert [str(Shape(*each)) for each in ((1, 0), (1, 2), (2, 1))] == [
        "1 shard without replicas",
        "1 shard with 2 replicas",
        "2 shards with 1 replica each",
    ]


def test_a_change_without_effect_moves_no_slots():
    for change in (
        filling(7),
        configured(SHAPE, 3),
        settling(Shape(2, 1), False),
        sparing("a", "ab"),
    ):
        assert (change(SETTLED), change(NO_WISH)) == (SETTLED, NO_WISH)


def test_every_other_change_has_to_be_carried_out():
    for change in (filling(8), configured(Shape(2, 1), 3), wanting(SHAPE), sparing("b", "ab")):
        assert not Wish.from_data(change(SETTLED)).settled
    assert Wish.from_data(filling(1)(SETTLED)).shape == Shape(1, 1)


def test_the_first_config_map_does_not_undo_a_manual_scale():
    assert Wish.from_data(configured(Shape(1, 0), 3)(Wish(SHAPE).to_data())) == Wish(SHAPE, asked=Shape(1, 0))


@pytest.mark.parametrize(
    "damage", [{"shards": "3"}, {"replicas": "1"}, {"spare": "a"}, {"spare": ["a"] * (SPARE_MAX + 1)}]
)
def test_a_damaged_register_is_refused(damage):
    with pytest.raises(MessageError):
        Wish.from_data(SETTLED | damage)
