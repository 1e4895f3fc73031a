"""Computes the slot moves that rebalance a cluster. No I/O.

Every shard that stays gets the same share. A shard with more gives away its highest slots, and a departing
shard gives away all. So a cluster that grows from 3 to 6 shards moves half of its slots, each once.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from foundation.slots import SLOT_COUNT

LEAST: Final = 0.01  # the weight of an empty slot relative to an average one; it may get keys later


@dataclass(frozen=True, slots=True)
class Move:
    """Slots, in ascending order, that move from one primary to another. Primaries are given by member id."""

    source: str
    target: str
    slots: tuple[int, ...]


def plan_moves(
    owned: Mapping[str, Sequence[int]], wanted: Sequence[str], weights: Sequence[float] | None = None
) -> list[Move]:
    """The moves that give the `wanted` primaries equal shares, and leave all others without slots.

    Args:
        owned: the slots of each primary, by member id.
        wanted: at least one primary. It may include primaries that have no slots yet.
        weights: the weight of each slot; None for equal weights.
    """
    if weights is None:
        return _plan_counts(owned, wanted)
    floor = LEAST * sum(weights) / SLOT_COUNT or 1.0
    weights = [weight + floor for weight in weights]
    loads = {owner: sum(weights[slot] for slot in slots) for owner, slots in owned.items()}
    targets = dict.fromkeys(wanted, sum(loads.values()) / len(wanted))
    given: list[tuple[str, int]] = []
    for owner, slots in owned.items():
        surplus = loads[owner] - targets.get(owner, 0.0)
        for slot in sorted(slots, reverse=True):
            if owner in targets and weights[slot] > surplus:
                continue  # a lighter slot may still fit
            surplus -= weights[slot]
            given.append((owner, slot))
    return _hand_out(sorted(given), {each: targets[each] - loads.get(each, 0.0) for each in wanted}, weights)


def _plan_counts(owned: Mapping[str, Sequence[int]], wanted: Sequence[str]) -> list[Move]:
    """`plan_moves` for equal weights. It avoids a loop over slots, as it runs on the serving thread."""
    counts = {owner: len(slots) for owner, slots in owned.items()}
    share, rest = divmod(sum(counts.values()), len(wanted))
    # The largest shards get the remainder. A shard that already has an extra slot keeps it. Otherwise it
    # would have to move a single slot when the plan is recomputed after its move.
    order = sorted(wanted, key=lambda each: (counts.get(each, 0) != share + 1, -counts.get(each, 0)))
    targets = {each: share + (place < rest) for place, each in enumerate(order)}
    takers = [(each, targets[each] - counts.get(each, 0)) for each in wanted]
    takers = [(each, lacks) for each, lacks in takers if lacks > 0]
    moves = []
    for source in sorted(owned):
        surplus = counts[source] - targets.get(source, 0)
        given = sorted(owned[source])[-surplus:] if surplus > 0 else []
        while given:
            target, lacks = takers.pop(0)
            moves.append(Move(source, target, tuple(given[:lacks])))
            if lacks > len(given):
                takers.insert(0, (target, lacks - len(given)))
            given = given[lacks:]
    return moves


def _hand_out(
    given: Sequence[tuple[str, int]], missing: Mapping[str, float], weights: Sequence[float]
) -> list[Move]:
    takers = [each for each, load in missing.items() if load > 0] or list(missing)[:1]
    moves: dict[tuple[str, str], list[int]] = {}
    at, got = 0, 0.0
    for source, slot in given:
        if at + 1 < len(takers) and got + weights[slot] / 2 > missing[takers[at]]:
            at, got = at + 1, 0.0
        got += weights[slot]
        moves.setdefault((source, takers[at]), []).append(slot)
    return [Move(source, target, tuple(slots)) for (source, target), slots in moves.items()]
