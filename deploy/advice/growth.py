"""How much more each namespace of a shard would hold with compression. No I/O.

A quota counts plain sizes, and only a full node compresses. So a namespace at its quota gains nothing, but
what its values save is room for the others.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from client.inspection.member_health import NEARLY_FULL
from client.inspection.namespace_usage import Usage, node_usage
from client.inspection.node_view import NodeView
from node.config.compression_parameters import COMPRESSION_FACTOR_MAX
from node.engine.namespaces.limits import DEFAULT

# While a node fills, no namespace is expected to grow this many times faster than all data together.
OUTGROWTH_MAX: Final = 2
UNLIMITED_BYTES: Final = 1 << 60


class Growth(NamedTuple):
    """What compression would do for one namespace of one shard.

    Attributes:
        keys: those that it has now.
        factor: how many times more it would hold.
        memory_factor: the simulated size that gives it as much. A simulation scales the quotas too.
        is_at_quota: its quota keeps it from holding more.
    """

    name: str
    keys: int
    factor: float
    memory_factor: float
    is_at_quota: bool = False


class _Part(NamedTuple):
    """A namespace's memory without and with compression, and how many times its size it can reach."""

    plain_bytes: float
    compressed_bytes: float
    scale_max: float
    has_quota: bool

    def bytes_at(self, scale: float) -> float:
        return self.plain_bytes * min(scale, self.scale_max)


def limit_bytes_of(shard: NodeView) -> int:
    """The size of the data at which the node begins to compress; 0: never."""
    return min(filter(None, map(shard.number, ("maxmemory", "memory_limit_for_data"))), default=0)


def is_full(shard: NodeView) -> bool:
    return 0 < NEARLY_FULL * limit_bytes_of(shard) <= shard.number("used_memory")


def growths(shard: NodeView, trial: Mapping[str, int]) -> list[Growth]:
    """Compares the full shard with and without compression. `trial` is the reply to MEMORY COMPRESSION."""
    usages = {name: usage for name, usage in node_usage(shard.info) if usage.bytes > 0}
    if not usages or not trial["compressed.bytes"]:
        factor = max(trial["plain.bytes"] / (trial["compressed.bytes"] or 1), 1.0)
        return [Growth(DEFAULT, shard.keys, factor, factor)]
    # On a full node, those that have never lacked room do not take more, such as a queue beside a cache.
    pressed = {name for name, usage in usages.items() if usage.evictions or usage.refusals}
    growing = pressed if pressed and is_full(shard) else set(usages)
    parts = dict(_parts(usages, growing, trial))
    before, after = _scales(list(parts.values()), limit_bytes_of(shard) or UNLIMITED_BYTES)

    def growth_of(some: Sequence[_Part]) -> float:
        return sum(each.bytes_at(after) for each in some) / sum(each.bytes_at(before) for each in some)

    without_quota = [each for each in parts.values() if not each.has_quota]
    return [
        Growth(
            name,
            usages[name].keys,
            factor=growth_of([part]),
            memory_factor=growth_of([part] if part.has_quota else without_quota),
            is_at_quota=name in growing and part.scale_max <= after,
        )
        for name, part in parts.items()
    ]


def _parts(
    usages: Mapping[str, Usage], growing: set[str], trial: Mapping[str, int]
) -> Iterator[tuple[str, _Part]]:
    counted_bytes = sum(each.bytes for each in usages.values())
    has_details = any(field.startswith("saved.bytes.") for field in trial)  # none if nothing is saved
    for name, usage in usages.items():
        share = usage.bytes / counted_bytes
        plain_bytes, compressed_bytes = share * trial["plain.bytes"], share * trial["compressed.bytes"]
        if has_details:
            compressed_bytes = max(plain_bytes - trial.get(f"saved.bytes.{name}", 0), 1)
        scale_max = 1 / usage.fullness if usage.maxmemory else math.inf
        yield (
            name,
            _Part(plain_bytes, compressed_bytes, scale_max if name in growing else 1, usage.maxmemory > 0),
        )


def _scales(parts: Sequence[_Part], limit_bytes: int) -> tuple[float, float]:
    """By how much the parts grow until the node is full, without and with compression."""
    expected_max = OUTGROWTH_MAX * limit_bytes / sum(each.plain_bytes for each in parts)
    before = _filling_scale(parts, lambda each: each.plain_bytes, limit_bytes)
    if before > expected_max:  # the quotas keep the node from becoming full
        return expected_max, expected_max
    return before, min(
        _filling_scale(parts, lambda each: each.compressed_bytes, limit_bytes),
        _filling_scale(parts, lambda each: each.plain_bytes, COMPRESSION_FACTOR_MAX * limit_bytes),
    )


def _filling_scale(parts: Sequence[_Part], size_of: Callable[[_Part], float], room_bytes: float) -> float:
    """All parts grow alike, each up to its own limit. Infinite if they never fill the room."""
    growing = sorted(parts, key=lambda each: -each.scale_max)
    while growing:
        scale = room_bytes / sum(map(size_of, growing))
        if scale <= growing[-1].scale_max:
            return scale
        stopped = growing.pop()
        room_bytes -= size_of(stopped) * stopped.scale_max
    return math.inf
