"""Says what value compression would gain, or what it gains and costs, for `advise` and `status`."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import TYPE_CHECKING, Final

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.node_view import NodeView
from client.units import percent, size

if TYPE_CHECKING:
    from deploy.advice.hit_ratio import Measured

WORTHWHILE_FACTOR: Final = 1.1


@dataclass(frozen=True, slots=True)
class CompressionAdvice:
    """Attributes:
    factor: how many times more keys compression holds; None if that is unknown.
    hit_ratio: the forecast with compression, while it is off.
    time_share: of the primaries' processor time since their start, while it is on.
    """

    sentence: str
    factor: float | None = None
    hit_ratio: float | None = None
    time_share: float = 0.0


def compression_in_use(shards: Sequence[NodeView]) -> CompressionAdvice | None:
    """The ratio and its cost; None if no primary compresses."""

    def total(name: str) -> int:
        return sum(each.number(name) for each in shards)

    if not total("compression_enabled"):
        return None
    used_bytes = total("used_memory")
    plain_bytes = used_bytes + total("compression_saved_bytes")
    factor = plain_bytes / used_bytes if used_bytes else 1.0
    if not total("compression_values"):
        return CompressionAdvice("Compression is on, and no value is compressed yet.", factor)
    share = min(total("compression_time_us") / 1e6 / (sum(each.busy_s for each in shards) or 1), 1)
    return CompressionAdvice(
        f"Compression holds {size(plain_bytes)} in {size(used_bytes)}, {factor:.1f} times as much. It has"
        f" taken {percent(share)} of the primaries' processor time.",
        factor,
        time_share=share,
    )


async def compression_advice(shards: Sequence[NodeView], total: Measured | None) -> CompressionAdvice | None:
    """Lets each primary try a sample of its values. None without keys, with tiering or older nodes."""
    if (in_use := compression_in_use(shards)) is not None:
        return in_use
    if not any(each.keys for each in shards) or any("tiering_state" in each.info for each in shards):
        return None
    sizes: list[tuple[int, int]] = []
    failures: list[str] = []

    async def ask(view: NodeView) -> None:
        try:
            match await call_ok(view.address, "MEMORY", "COMPRESSION"):
                case [_, int(plain_bytes), _, int(compressed_bytes)]:
                    sizes.append((plain_bytes, compressed_bytes))
        except Failed as error:  # an older version, no permission, or no library
            failures.append(str(error))

    async with trio.open_nursery() as nursery:
        for view in shards:
            nursery.start_soon(ask, view)
    if len(sizes) < len(shards):
        why = [each for each in failures if "unknown subcommand" not in each]
        return CompressionAdvice(f"What compression would gain is unknown: {why[0]}") if why else None
    plain_bytes, compressed_bytes = map(sum, zip(*sizes, strict=True))
    return forecast(plain_bytes / compressed_bytes if compressed_bytes else 1.0, total)


def forecast(factor: float, total: Measured | None) -> CompressionAdvice:
    """The advice for values that compress by `factor`, from 1 to 4."""
    if factor < WORTHWHILE_FACTOR:
        return CompressionAdvice("Compression would not pay for these values.", factor)
    text = f"Compression would hold {factor:.1f} times the keys"
    if total is None or total.hit_ratio is None or not total.larger:
        return CompressionAdvice(f"{text}.", factor)
    # Hit ratios rise about evenly with each doubling of the size.
    points = [each for each in total.reachable() if each.percent >= 100]
    low, high = next(
        (pair for pair in pairwise(points) if 100 * factor <= pair[1].percent), (points[-2], points[-1])
    )
    way = min(math.log(100 * factor / low.percent) / math.log(high.percent / low.percent), 1)
    hits = max(low.hit_ratio + way * (high.hit_ratio - low.hit_ratio), total.hit_ratio)
    if percent(hits) == percent(total.hit_ratio):
        return CompressionAdvice(f"{text}, but hit no more often.", factor, hits)
    return CompressionAdvice(
        f"{text}, and hits would be {percent(hits)} in place of {percent(total.hit_ratio)}.", factor, hits
    )
