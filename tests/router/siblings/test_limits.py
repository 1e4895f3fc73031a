"""The shares of a rate limit."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from router.siblings.limits import share_of


def shares(limit, demands):
    return [share_of(limit, own, demands[:at] + demands[at + 1 :]) for at, own in enumerate(demands)]


@pytest.mark.parametrize(
    ("demands", "expected"),
    [
        ([0, 0, 0], [300, 300, 300]),
        ([900, 0, 0], [900, 1, 1]),
        ([900, 900, 100], [400, 400, 100]),
        ([300, 0, 0], [500, 200, 200]),
    ],
)
def test_a_router_gets_what_the_others_leave(demands, expected):
    assert shares(900, demands) == expected


@given(st.integers(1, 10_000), st.lists(st.integers(0, 10_000), min_size=1, max_size=8))
def test_the_shares_add_up_to_the_limit_but_for_rounding(limit, demands):
    assert abs(sum(shares(limit, demands)) - limit) < len(demands)
