"""The paired measurement: servers take short turns until the ratio of their costs is known.

A machine's speed drifts by tens of percent within seconds. Turns that follow each other share most of that
drift, so it cancels out of their ratio.
"""

import math
import random
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean, stdev
from typing import Final

OURS: Final = "grapevine"
PEERS: Final = ("redis", "valkey")
PRECISION: Final = 0.05
ROUNDS_MIN: Final = 12  # fewer rounds often agree by chance
NOT_SETTLED: Final = "?"
# Student's t for 95 %, from one degree of freedom on. Beyond these, 1.96 + 2.7 / degrees is right to 1 %.
_STUDENT: Final = (12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31)


@dataclass(frozen=True, slots=True)
class Ratio:
    """A ratio of costs with its 95 % interval. A single round has no interval."""

    value: float
    low: float | None = None
    high: float | None = None

    @property
    def settled(self) -> bool:
        """Whether the interval is within PRECISION of the value."""
        return self.high is not None and self.high <= self.value * (1 + PRECISION)

    def __str__(self) -> str:
        interval = "" if self.high is None else f" ({self.low:.2f}-{self.high:.2f})"
        return f"{self.value:.2f}{interval}{'' if self.settled else NOT_SETTLED}"


def ratio_of(ours: Sequence[float], theirs: Sequence[float]) -> Ratio | None:
    """The ratio of the totals, from the costs of the same rounds; None if a total is zero.

    A median would hide work that a server does in few of its turns, such as growing a table.
    """
    if not sum(ours) or not sum(theirs):
        return None
    value, degrees = sum(ours) / sum(theirs), len(ours) - 1
    if not degrees:
        return Ratio(value)
    scatter = stdev(one - value * other for one, other in zip(ours, theirs, strict=True)) / fmean(ours)
    student = _STUDENT[degrees - 1] if degrees <= len(_STUDENT) else 1.96 + 2.7 / degrees
    factor = math.exp(student * scatter / math.sqrt(len(ours)))
    return Ratio(value, value / factor, value * factor)


def to_better_peer(costs: Mapping[str, Sequence[float]], server: str = OURS) -> Ratio | None:
    """A server's ratio to the cheaper of PEERS, from each server's costs by round; None without a peer."""
    peers = [costs[name] for name in PEERS if name in costs]
    return ratio_of(costs[server], min(peers, key=fmean)) if peers and server in costs else None


def _is_known(costs: Mapping[str, Sequence[float]]) -> bool:
    better = to_better_peer(costs)
    ratios = [better] if better else [ratio_of(costs[OURS], each) for each in costs.values()]
    return all(ratio is not None and ratio.settled for ratio in ratios)


def alternate[Turn](
    turns: Mapping[str, Callable[[], Turn]],
    cost: Callable[[Turn], float],
    rounds_max: int,
    limit_s: float = math.inf,
) -> dict[str, list[Turn]]:
    """Runs rounds, in which each server has one turn, and returns the turns by server.

    It ends when the ratio of OURS to the better peer is settled (without a peer: to all others), after
    `rounds_max` rounds, or with the first round that ends after `limit_s`. The order changes, so that no
    server always follows the same one.
    """
    found: dict[str, list[Turn]] = {name: [] for name in turns}
    order, chance, end_s = list(turns), random.Random(0), time.monotonic() + limit_s
    for done in range(1, rounds_max + 1):
        for name in order:
            found[name].append(turns[name]())
        if time.monotonic() >= end_s:
            break
        if done >= ROUNDS_MIN and _is_known({name: [*map(cost, each)] for name, each in found.items()}):
            break
        order = order[::-1] if done % 2 else chance.sample(order, len(order))
    return found
