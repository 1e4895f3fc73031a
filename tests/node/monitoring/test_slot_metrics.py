"""What is told of slots, and that clients need not wait for it."""

from __future__ import annotations

import re

from foundation.slots import SLOT_COUNT, slot_of
from node.engine.requests.steps import at_once
from node.monitoring.prometheus_format import Exposition
from node.monitoring.slot_metrics import TOGETHER, SlotMetrics
from tests.support.oracle import Ours


def reported(out: Exposition, name: str) -> dict[int, int]:
    found = re.findall(rf'^{name}{{slot="(\d+)"}} (\d+)$', str(out), re.MULTILINE)
    return {int(slot): int(value) for slot, value in found}


def test_the_heaviest_and_the_busiest_slots() -> None:
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_owners([b"127.0.0.1:1"])
    ours.engine.set_slot_range(0, SLOT_COUNT - 1, 0)
    ours.engine.set_self_owner(0, True)
    metrics = SlotMetrics(ours.engine)
    ours.pipeline([[b"SET", b"heavy", b"x" * 100_000], *[[b"SET", b"key%d" % n, b"v"] for n in range(100)]])
    first = Exposition()
    assert len(list(metrics.add_to(first, leads=True))) >= SLOT_COUNT // TOGETHER
    assert next(iter(reported(first, "grapevine_heavy_slot_bytes"))) == slot_of(b"heavy")
    assert "grapevine_slot_keys_sum 101\n" in str(first)

    ours.pipeline([[b"GET", b"hot"]] * 50 + [[b"GET", b"heavy"]])
    second = Exposition()
    at_once(metrics.add_to(second, leads=False))
    assert list(reported(second, "grapevine_hot_slot_commands_total").items()) == [
        (slot_of(b"hot"), 50), (slot_of(b"heavy"), 2),
    ]  # fmt: skip
    assert "grapevine_slot_keys_sum 0\n" in str(second)
