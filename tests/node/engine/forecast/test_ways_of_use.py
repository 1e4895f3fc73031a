"""However a cache is read and filled, it hits as with GET and SET, and the forecast holds."""

import random

import pytest

from node.engine.data.audit import audit
from node.monitoring.hit_ratio import node_fields
from tests.support.drawn_requests import Drawing
from tests.support.namespace_engine import shared
from tests.support.tiering import KEYED_ROWS, building, type_for
from tests.support.ways_of_use import EVENTS, WAYS, Application, after_event, forecasts, measured

QUICK = ("from allkeys-lru",)


def marked(names):
    return [pytest.param(name, marks=() if name in QUICK else pytest.mark.extended) for name in names]


@pytest.mark.extended
@pytest.mark.parametrize("name", WAYS)
def test_a_way_hits_as_get_and_set_do_and_its_forecast_holds(name):
    assert measured(name)[0] == pytest.approx(measured("GET, SET")[0], abs=0.02)
    for real, forecast in forecasts(name):
        assert forecast == pytest.approx(real, abs=0.04)
    assert float(measured(name)[1]["never_read_ratio"]) < 0.5


@pytest.mark.parametrize("name", marked(EVENTS))
def test_an_event_leaves_no_trace(name):
    assert after_event(name) == pytest.approx(measured("GET, SET")[0], abs=0.02)


@pytest.mark.parametrize("flag", [b"flag:%d" % number for number in range(8)])  # some are in the sample
def test_a_hot_key_that_nobody_writes_misses_as_a_new_one(flag):
    ours = Application(WAYS["GET, SET"]).ours
    ours.feed(b"".join(b"SET %d v PX 10\r\n" % number for number in range(1000)))
    ours.advance(1000)
    ours.feed(b"".join(b"GET %d\r\n" % number + b"GET %b\r\n" % flag * 9 for number in range(1000)))
    fields = node_fields(ours.engine.keyspace.forecast.report())
    assert int(fields["misses_new"]) == pytest.approx(9000, rel=0.05)


def test_no_command_counts_twice_for_a_key():
    ours, chance = shared(policy="allkeys-lfu"), random.Random(1)
    ours.engine.evictor.set_frequency(0, 0)  # every use counts
    for row in (each for each in KEYED_ROWS if "blocking" not in each.flags):
        for count in (3, 3, 200, 200):
            words = Drawing(chance, row, 50, False).words
            ours.pipeline([[b"DEL", b"n:source", b"n:new"], *building(type_for(row), b"n:source", count)])
            before = ours.value(b"OBJECT", b"FREQ", b"n:source")
            ours.call(*words)
            for name, most in (
                (b"n:source", before + words.count(b"n:source")),
                (b"n:new", 4 + words.count(b"n:new")),
            ):
                assert (ours.value(b"OBJECT", b"FREQ", name) or 0) <= most, words[:8]
    assert audit(ours.engine.keyspace) == []
