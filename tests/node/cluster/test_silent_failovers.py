"""When the node `c` tells its clients that `b` has replaced `a`."""

import pytest

from node.cluster.silent_failovers import REMINDERS_MS, Maps, SilentFailovers
from tests.support.views import topology_of


def view(copies, status):
    return topology_of({"s": copies, "t": "c"}, [(0, 99, "s"), (100, 16_383, "t")], a={"status": status})


def watching(after, *, me="c", has_ended=False):
    failovers = SilentFailovers(me, lambda _: has_ended)
    failovers.observe(view("ab", "alive"), 0)
    failovers.observe(after, 0)
    return failovers


@pytest.mark.parametrize(
    ("after", "options", "expected_ms"),
    [
        (view("ba", "dead"), {}, REMINDERS_MS),
        (view("ba", "suspect"), {}, REMINDERS_MS),
        (view("ba", "dead"), {"has_ended": True}, ()),
        (view("ba", "dead"), {"me": "b"}, ()),
        (view("ba", "alive"), {}, ()),
        (view("ab", "dead"), {}, ()),
    ],
)
def test_only_a_failover_from_a_silent_primary_is_told(after, options, expected_ms):
    failovers = watching(after, **options)
    assert tuple(at for at in range(0, 30_000, 100) if failovers.tick(after, at) is Maps.STALE) == expected_ms


def test_its_return_ends_the_reminders():
    failovers = watching(view("ba", "dead"))
    assert [failovers.tick(view("ba", "alive"), at) for at in (500, 5_000)] == [Maps.HARMLESS, Maps.NO_NEWS]
