"""How the libraries' comparison reads and judges the loss of a machine."""

from math import inf

import pytest

from tests.frameworks.hiccups import build_parser
from tests.frameworks.lost_machine.roles import Handled, recovery_s
from tests.frameworks.lost_machine.run import COLUMNS, LOSSES, table, too_late


def steady(first_s, last_s):
    return [Handled(at_s, at_s) for at_s in range(first_s, last_s)]


@pytest.mark.parametrize(
    ("messages", "wanted_s"),
    [
        (steady(0, 70), 1),
        (steady(0, 10) + steady(15, 70), 5),
        ([Handled(9, 11), *steady(13, 70)], 3),
        (steady(15, 30) + steady(40, 70), 30),
        (steady(15, 30), inf),
        (steady(0, 10), inf),
    ],
    ids=["undisturbed", "pause", "old message", "relapse", "lasting relapse", "deaf"],
)
def test_a_role_has_recovered_when_it_handles_new_messages_for_good(messages, wanted_s):
    assert recovery_s(messages, 10, 70) == wanted_s


def test_only_the_recommended_ways_are_judged():
    good = dict.fromkeys(COLUMNS, inf) | {"own": 8, "haproxy": 9}
    assert too_late({"a": good, "b": good | {"own": 8.1}, "c": good | {"haproxy": inf}}) == ["b", "c"]
    assert table({"a": good}).endswith("| a | over 60 | 8.0 | 9.0 | over 60 | over 60 |")


def test_the_losses_are_a_group_of_the_hiccups():
    assert build_parser().parse_args(["--peer", "true", "--kinds", "cut,machines"]).kinds == ["cut", *LOSSES]
    assert set(LOSSES) < set(build_parser().parse_args(["--peer", "true"]).kinds)
