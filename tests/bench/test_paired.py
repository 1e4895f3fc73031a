"""bench/harness/paired.py: the interval holds the truth, and the rounds end when they should."""

import random
from collections import Counter
from functools import partial
from itertools import cycle

import pytest

from bench.harness.paired import ROUNDS_MIN, Ratio, alternate, ratio_of, to_better_peer


def test_the_interval_of_few_rounds():
    # The standard error is 1 / 10 / sqrt(3), and t is 4.30.
    assert str(ratio_of([9, 10, 11], [20, 20, 20])) == "0.50 (0.39-0.64)?"
    assert str(ratio_of([1], [2])) == "0.50?"
    assert ratio_of([1], []) is None


def test_drift_that_both_share_cancels_out():
    assert ratio_of([1, 5, 2], [2, 10, 4]) == Ratio(0.5, 0.5, 0.5)


def test_the_better_peer_is_the_cheaper_of_redis_and_valkey():
    assert to_better_peer({"grapevine": [2], "redis": [8], "valkey": [4], "floor": [1]}) == Ratio(0.5)
    assert to_better_peer({"grapevine": [2], "grapevine-other": [4]}) is None


def test_intervals_hold_the_true_ratio_although_the_rounds_end_by_them():
    chance, held = random.Random(1), 0
    turns = {"grapevine": partial(chance.gauss, 8, 0.7), "redis": partial(chance.gauss, 10, 0.9)}
    for _ in range(200):
        ratio = to_better_peer(alternate(turns, float, 1_000))
        assert ratio.settled
        held += ratio.low <= 0.8 <= ratio.high
    assert 180 <= held < 200


@pytest.mark.parametrize(
    ("costs", "limit_s", "rounds", "settled"),
    [([1], 1e9, ROUNDS_MIN, True), ([1, 9], 1e9, 30, False), ([1], 0, 1, False)],
)
def test_a_limit_ends_the_rounds_and_the_ratio_says_so(costs, limit_s, rounds, settled):
    found = alternate({"grapevine": cycle(costs).__next__, "redis": lambda: 2}, float, 30, limit_s)
    assert [len(each) for each in found.values()] == [rounds, rounds]
    assert str(to_better_peer(found)).endswith("?") != settled


def test_each_server_is_as_often_first_as_last():
    order = []
    alternate(
        {name: partial(order.append, name) for name in ("grapevine", "redis", "valkey")}, lambda _: 1, 12
    )
    assert Counter(order[::3]) == Counter(order[2::3])
    assert len(set(order[::3])) == 3
