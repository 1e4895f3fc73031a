"""Which changes of a shard's register count as a failure of its primary."""

from dataclasses import replace

import pytest

from router.failures import failed_shards
from tests.support.views import topology_of

BEFORE = topology_of({"s": "ab", "t": "c"}, [(0, 99, "s"), (100, 16_383, "t")])


@pytest.mark.parametrize(
    ("handovers", "failed"),
    [
        ([], []),
        ([True], []),
        ([True, True], []),
        ([False], ["s"]),
        ([False, True], ["s"]),
        ([True, False], ["s"]),
    ],
)
def test_any_epoch_that_began_without_a_handover_is_a_failure(handovers, failed):
    shard = BEFORE.shards["s"]
    for is_handover in handovers:
        shard = shard.in_epoch(shard.epoch + 1, intact=is_handover)
    assert failed_shards(BEFORE, replace(BEFORE, shards={**BEFORE.shards, "s": shard})) == failed


def test_a_shard_that_begins_or_ends_has_not_failed():
    unborn = replace(BEFORE, shards={"s": replace(BEFORE.shards["s"], primary="", epoch=0)})
    assert failed_shards(unborn, BEFORE) == failed_shards(BEFORE, replace(BEFORE, shards={})) == []
