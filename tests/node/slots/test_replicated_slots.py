"""A replica answers for the slots that both the slot map and its primary's stream name."""

import random

from foundation.slots import slot_ranges
from node.slots.replicated_slots import ReplicatedSlots
from node.slots.slot_export import slots_in


def test_it_lacks_what_the_stream_has_not_named():
    rng = random.Random(1)
    for _ in range(300):
        own, told = (sorted(rng.sample(range(20), rng.randrange(21))) for _ in range(2))
        replica, ranges = ReplicatedSlots(), tuple(slot_ranges(own))
        assert not list(replica.lacking(ranges)), "before the first note"
        replica.hear(ReplicatedSlots().tell(tuple(slot_ranges(told)), frozenset({1}))[-1])
        assert slots_in(tuple(replica.lacking(ranges))) == sorted(set(own) - set(told))


def test_a_primary_tells_new_replicas_and_changes_only():
    primary = ReplicatedSlots()
    steps = [(5, ()), (5, (1,)), (5, (1,)), (5, (1, 2)), (5, ()), (6, ())]
    told = [bool(primary.tell(((0, last),), frozenset(readers))) for last, readers in steps]
    assert told == [False, True, False, True, False, True]


def test_a_deposed_primary_lacks_what_its_successor_gains():
    deposed = ReplicatedSlots()
    deposed.hear(b"0-9")  # as a replica, long ago
    deposed.tell(((0, 5),), frozenset())
    assert list(deposed.lacking(((0, 7),))) == [(6, 7)]
