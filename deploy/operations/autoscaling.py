"""Chooses the number of shards that keeps their mean load within bounds. No I/O.

    measurements per shard --> Autoscaler.tick --> Decision: number of shards, and the reason
    scaling has finished ----> Autoscaler.acted

The caller supplies the metrics (memory and CPU for `grapevine scale --auto`). Only the mean counts, because
the number of shards changes only the mean. The decision also reports an imbalance, which `grapevine
rebalance` can fix.

Scaling out and scaling in aim at the same target between the bounds, so a constant load causes no
oscillation.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from client.text import many

AIM: Final = 2 / 3  # the target, as a fraction of the way from the lower bound to the upper one
SLACK: Final = 1e-9  # tolerance for floating-point rounding


@dataclass(frozen=True, slots=True)
class Bounds:
    """The wanted range of one metric per shard, in that metric's unit.

    Args:
        low: below this, scale in; 0: never.
        high: above this, scale out.
        unit: the text that follows the number in messages.
    """

    low: float
    high: float
    unit: str = " %"

    def __post_init__(self) -> None:
        if not 0 <= self.low < self.high < math.inf:
            raise ValueError(
                f"bounds from {self.low:g} to {self.high:g}: the upper bound must be larger than the lower"
                " one"
            )

    @property
    def aim(self) -> float:
        return self.low + AIM * (self.high - self.low)


@dataclass(frozen=True, slots=True)
class ScalingPolicy:
    """Decides when the number of shards changes.

    Args:
        bounds: by metric name, as in the readings.
        shards_min, shards_max: the limits of the number of shards; at least 1.
        grow_after_ms, shrink_after_ms: how long the mean must stay beyond its bound.
        cool_down_ms: the pause after a change, which causes load of its own.
    """

    bounds: Mapping[str, Bounds]
    shards_min: int
    shards_max: int
    grow_after_ms: int = 60_000
    shrink_after_ms: int = 600_000
    cool_down_ms: int = 300_000

    def __post_init__(self) -> None:
        if not self.bounds:
            raise ValueError("autoscaling needs bounds for at least one metric")
        if not 1 <= self.shards_min <= self.shards_max:
            raise ValueError(
                f"{self.shards_min} to {self.shards_max} shards: the minimum must be at least 1 and at most"
                " the maximum"
            )


@dataclass(frozen=True, slots=True)
class Decision:
    """What to do, and why.

    Attributes:
        shards: the wanted number of shards.
        stays: whether that is the current number.
        uneven: a metric that is too high on one shard although the mean is fine. More shards would not help.
    """

    shards: int
    stays: bool
    reason: str
    uneven: str = ""


class Autoscaler:
    """Decides the number of shards for one cluster."""

    def __init__(self, policy: ScalingPolicy) -> None:
        self._policy = policy
        self._wanted_more = False  # the pending direction; `_since_ms` is None while within bounds
        self._since_ms: int | None = None
        self._rests_until_ms: int | None = None

    def acted(self, now_ms: int) -> None:
        """Starts the cool-down. Call it when a change has finished or was abandoned."""
        self._since_ms = None
        self._rests_until_ms = now_ms + self._policy.cool_down_ms

    def tick(self, now_ms: int, readings: Sequence[Mapping[str, float] | None]) -> Decision:
        """Decides from one set of measurements.

        Args:
            now_ms: a monotonic time.
            readings: for each shard, its values by metric name; None if the shard does not answer.
        """
        policy, shards = self._policy, len(readings)
        known = [reading for reading in readings if reading is not None]
        if not shards or len(known) < shards:
            self._since_ms = None
            return Decision(shards, True, f"{shards - len(known)} of {shards} shards are not measured yet")
        means = {name: sum(each[name] for each in known) / shards for name in policy.bounds}
        wanted, why = self._judge(shards, means)
        if wanted == shards:
            self._since_ms = None
            return Decision(shards, True, why, self._uneven(known, means))
        more = wanted > shards
        if self._since_ms is None or self._wanted_more != more:
            self._since_ms, self._wanted_more = now_ms, more
        left_ms = self._since_ms + (policy.grow_after_ms if more else policy.shrink_after_ms) - now_ms
        if self._rests_until_ms is not None:
            left_ms = max(left_ms, self._rests_until_ms - now_ms)
        if left_ms > 0:
            left_s = math.ceil(left_ms / 1000)
            return Decision(shards, True, f"{why}; {wanted} shards if that lasts for {left_s} s")
        return Decision(wanted, False, f"{why}: {many(shards, 'shard')} become{'s' * (shards == 1)} {wanted}")

    def _judge(self, shards: int, means: Mapping[str, float]) -> tuple[int, str]:
        """The number of shards for these means, ignoring the waiting periods, and the reason."""
        policy = self._policy
        least, most, bounds = policy.shards_min, policy.shards_max, policy.bounds
        if not least <= shards <= most:
            return min(max(shards, least), most), f"{least} to {most} shards are allowed"
        needed = max(math.ceil(shards * means[name] / each.aim - SLACK) for name, each in bounds.items())
        above = [name for name, each in bounds.items() if means[name] > each.high]
        if above:
            summary = ", ".join(self._describe(name, means, "at most", bounds[name].high) for name in above)
            if shards == most:
                return shards, f"{summary}, but more than {many(most, 'shard')} are not allowed"
            return min(max(needed, shards + 1), most), summary
        if all(means[name] < each.low for name, each in policy.bounds.items()):
            summary = ", ".join(self._describe(name, means, "at least", bounds[name].low) for name in means)
            if shards == least:
                return shards, f"{summary}, but fewer than {many(least, 'shard')} are not allowed"
            if needed >= shards:
                return shards, f"{summary}, but too much for {many(shards - 1, 'shard')}"
            return max(needed, least), summary
        return shards, ", ".join(self._describe(name, means) for name in means) + ": within bounds"

    def _uneven(self, known: Sequence[Mapping[str, float]], means: Mapping[str, float]) -> str:
        for name, each in self._policy.bounds.items():
            if means[name] <= each.high < max(reading[name] for reading in known):
                return name
        return ""

    def _describe(self, name: str, means: Mapping[str, float], rule: str = "", bound: float = 0) -> str:
        unit = self._policy.bounds[name].unit
        text = f"{name} is at {_number(means[name])}{unit}"
        return f"{text} ({rule} {_number(bound)}{unit})" if rule else text


def _number(value: float) -> str:
    return f"{value:.0f}" if value >= 10 else f"{value:.2g}"
