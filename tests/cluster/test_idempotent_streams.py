"""A producer's retry is recognized by whichever node serves its stream next."""

from __future__ import annotations

from typing import Any

import pytest
import redis

from foundation.slots import slot_of
from tests.cluster.local import LocalCluster
from tests.cluster.slot_moves import until_over
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

SIZES = {"{b}small": 5, "{b}large": 1000}  # a slot's large values travel in another way


def send(node: redis.Redis, batch: int) -> list[Any]:
    pipeline = node.pipeline(transaction=False)
    for key, size in SIZES.items():
        for number in range(size):
            pipeline.execute_command("XADD", key, "IDMP", f"{batch}:{number % 20}", number, "*", "a", "b")
    return list(pipeline.execute())


@pytest.mark.long
def test_retries_add_nothing_after_a_slot_migration_and_a_failover(cluster: LocalCluster) -> None:
    view, slot = cluster.whole(), slot_of(b"b")
    first, second, _ = sorted(view.primaries(), key=lambda each: each.first_slot)
    source, target = cluster.node(first.address.port), cluster.node(second.address.port)
    replica = view.replicas_of(second.id)[0]
    successor = cluster.node(replica.address.port)
    before = send(source, 0)
    source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", second.id)
    assert until_over(source)["state"] == until_over(target)["state"] == b"success"
    assert send(target, 0) == before
    after = send(target, 1)
    successor.execute_command("CLUSTER", "FAILOVER")
    wait_until(lambda: replica.id in [each.id for each in cluster.whole().primaries()], "it takes over")
    assert (send(successor, 0), send(successor, 1)) == (before, after)
    successor.delete(*SIZES)
    successor.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", first.id)
    assert until_over(successor)["state"] == b"success"
