"""deploy/operations/autoscaling.py beside a cluster that does what it decides."""

from __future__ import annotations

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from deploy.commands.scale import parse_bounds
from deploy.operations.autoscaling import Autoscaler, Bounds, Decision, ScalingPolicy
from deploy.operations.scale_auto import AutoscaleOptions

STEP_MS = 1_000
GROW_MS, SHRINK_MS, COOL_DOWN_MS = 5_000, 20_000, 30_000
LONG = 200  # steps: every wait there is, several times

bounds = st.tuples(st.floats(0, 50), st.floats(1, 50)).map(lambda pair: Bounds(pair[0], pair[0] + pair[1]))
totals = st.fixed_dictionaries({"memory": st.floats(0, 600), "load": st.floats(0, 600)})


@st.composite
def policies(draw: st.DrawFn) -> ScalingPolicy:
    least = draw(st.integers(1, 5))
    return ScalingPolicy(
        {"memory": draw(bounds), "load": draw(bounds)}, least, draw(st.integers(least, 12)),
        GROW_MS, SHRINK_MS, COOL_DOWN_MS,
    )  # fmt: skip


class Model:
    """A cluster whose shards share everything evenly, and when it changed."""

    def __init__(self, policy: ScalingPolicy, shards: int) -> None:
        self.scaler = Autoscaler(policy)
        self.shards = shards
        self.now_ms = 0
        self.changes: list[tuple[int, int, Decision]] = []

    def run(self, total: dict[str, float], steps: int) -> None:
        for _ in range(steps):
            self.now_ms += STEP_MS
            reading = {name: amount / self.shards for name, amount in total.items()}
            decision = self.scaler.tick(self.now_ms, [reading] * self.shards)
            assert decision.stays == (decision.shards == self.shards)
            assert decision.reason
            if not decision.stays:
                self.changes.append((self.now_ms, self.shards, decision))
                self.shards = decision.shards
                self.scaler.acted(self.now_ms)


@given(policies(), st.integers(1, 12), totals)
def test_autoscaling_settles_under_constant_load(
    policy: ScalingPolicy, shards: int, total: dict[str, float]
) -> None:
    model = Model(policy, shards)
    model.run(total, LONG)
    allowed = policy.shards_min <= shards <= policy.shards_max
    assert len(model.changes) <= (1 if allowed else 2)  # the first only enters the limits
    assert policy.shards_min <= model.shards <= policy.shards_max
    means = {name: amount / model.shards for name, amount in total.items()}
    high = all(means[name] <= each.high * 1.0001 for name, each in policy.bounds.items())
    assert high or model.shards == policy.shards_max
    if model.shards > policy.shards_min:  # one less would be too few, or somebody is at work
        fewer = model.shards - 1
        assert any(
            means[name] >= each.low or total[name] / fewer > each.aim * 0.9999
            for name, each in policy.bounds.items()
        )


@given(policies(), st.lists(st.tuples(totals, st.integers(1, 40)), min_size=1, max_size=8))
def test_no_change_comes_too_early(policy: ScalingPolicy, phases: list[tuple[dict[str, float], int]]) -> None:
    model = Model(policy, policy.shards_min)
    began_ms = []
    for total, steps in phases:
        began_ms.append(model.now_ms + STEP_MS)
        model.run(total, steps)
    last_ms = -math.inf
    for at_ms, before, decision in model.changes:
        assert at_ms - last_ms >= COOL_DOWN_MS
        assert at_ms >= STEP_MS + (GROW_MS if decision.shards > before else SHRINK_MS)
        last_ms = at_ms


def test_autoscaling_reports_its_reason_and_remaining_wait() -> None:
    policy = ScalingPolicy({"memory": Bounds(30, 75)}, 1, 4, GROW_MS, SHRINK_MS, COOL_DOWN_MS)
    scaler = Autoscaler(policy)
    full = [{"memory": 80.0}, {"memory": 84.0}]
    assert scaler.tick(0, full) == Decision(
        2, True, "memory is at 82 % (at most 75 %); 3 shards if that lasts for 5 s"
    )
    assert scaler.tick(4_999, full).stays
    assert scaler.tick(5_000, full).reason == "memory is at 82 % (at most 75 %): 2 shards become 3"
    scaler.acted(6_000)
    assert scaler.tick(20_000, full).stays
    assert not scaler.tick(36_000, full).stays
    assert "more than 4 shards are not allowed" in Autoscaler(policy).tick(0, full * 2).reason


def test_a_shard_that_is_silent_begins_the_wait_anew() -> None:
    scaler = Autoscaler(ScalingPolicy({"load": Bounds(20, 70)}, 1, 4, GROW_MS, SHRINK_MS, COOL_DOWN_MS))
    busy = {"load": 90.0}
    assert scaler.tick(0, [busy, busy]).stays
    assert scaler.tick(4_000, [busy, None]).reason == "1 of 2 shards are not measured yet"
    assert scaler.tick(5_000, [busy, busy]).stays
    assert not scaler.tick(10_000, [busy, busy]).stays


def test_one_hot_shard_is_no_reason_for_more_of_them() -> None:
    scaler = Autoscaler(ScalingPolicy({"load": Bounds(20, 70)}, 1, 4))
    decision = scaler.tick(0, [{"load": 95.0}, {"load": 15.0}])
    assert (decision.stays, decision.uneven) == (True, "load")


def test_bounds_are_percent_or_sizes() -> None:
    assert parse_bounds("30-75%") == Bounds(30, 75)
    assert parse_bounds("512mb-2GB") == Bounds(512, 2048, " MB")
    for wrong in ("75-30", "30", "1gb-75", "", "a-b", "-1-5"):
        with pytest.raises(ValueError, match=r"bounds|neither"):
            parse_bounds(wrong)
    with pytest.raises(ValueError, match="5 to 2 shards"):
        AutoscaleOptions(shards_min=5, shards_max=2)
