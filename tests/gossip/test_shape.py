"""The register of the wanted shape: what it holds, who may read it, and how it changes."""

from __future__ import annotations

import pytest

from gossip.shape import SHAPE_REGISTER, Shape, Wish, configured, filling, settling, sparing, wanting
from gossip.topology import SHARD_PREFIX, ShardView
from gossip.votes import MessageError, Plain, freeze

THREE, SIX = Shape(3, 1), Shape(6, 1)
WISH = Wish(THREE, settled=True, spare=("a",), asked=THREE)


def wish(data: Plain) -> Wish:
    found = Wish.from_data(data)
    assert found is not None
    return found


def test_what_is_written_is_read_again() -> None:
    assert Wish.from_data(freeze(WISH.to_data())) == WISH
    assert Wish.from_data(None) is None
    assert Wish.from_data(wanting(None)(WISH.to_data())) is None


@pytest.mark.parametrize("data", [WISH.to_data(), wanting(None)(None)])
def test_older_members_take_it_for_a_shard_that_nobody_leads(data: Plain) -> None:
    assert SHAPE_REGISTER.startswith(SHARD_PREFIX)
    assert ShardView.from_data("shape", data) == ShardView("shape")


@pytest.mark.parametrize(
    "data", ["3x1", {"shards": 501, "replicas": 0}, {"shards": "3"}, {"shards": 3, "replicas": 1, "spare": 5}]
)
def test_nonsense_is_refused(data: Plain) -> None:
    with pytest.raises(MessageError, match="shard/shape"):
        Wish.from_data(data)


def test_another_shape_has_to_be_reached_first() -> None:
    other = wish(wanting(SIX)(WISH.to_data()))
    assert (other.shape, other.settled, other.spare) == (SIX, False, ("a",))
    assert wish(settling(SIX, True)(other.to_data())).settled
    assert settling(THREE, True)(other.to_data()) == other.to_data(), "it says so of what is wanted no more"


def test_a_wanted_shape_takes_back_a_removal() -> None:
    assert wish(wanting(THREE)(Wish(THREE, spare=("a",)).to_data())) == Wish(THREE)


def test_a_configuration_is_followed_when_it_changes() -> None:
    assert configured(THREE, 4)(None) is None, "somebody has other shards, and never wanted a shape"
    first = configured(THREE, 3)(None)
    assert wish(first) == Wish(THREE, settled=True, asked=THREE)
    by_hand = wanting(SIX)(first)
    assert configured(THREE, 6)(by_hand) == by_hand
    assert wish(configured(Shape(4, 1), 6)(by_hand)).shape == Shape(4, 1)
    assert wish(configured(THREE, 6)(Wish(SIX).to_data())) == Wish(SIX, asked=THREE)
    nothing = wanting(None)(first)
    assert configured(SIX, 6)(nothing) == nothing, "somebody said that nothing is to change by itself"


def test_pods_that_come_and_go() -> None:
    grown = filling(13)(WISH.to_data())
    assert wish(grown).shape == SIX
    more = wish(sparing("c", ["b", "c"])(sparing("b", ["b", "c"])(grown)))
    assert (more.shape, more.spare) == (SIX, ("b", "c"))
    assert wish(sparing("b", ["b", "c"], spare=False)(more.to_data())).spare == ("c",)
