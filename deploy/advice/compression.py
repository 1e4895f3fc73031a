"""Says what value compression would gain, or what it gains and costs, for `advise` and `status`."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from statistics import fmean
from typing import TYPE_CHECKING, Final, cast

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.node_view import NodeView
from client.text import some
from client.units import percent, size
from deploy.advice.growth import Growth, growths, is_full, limit_bytes_of
from node.config.compression_parameters import maxmemory_for

if TYPE_CHECKING:
    from deploy.advice.hit_ratio import Measured

WORTHWHILE_FACTOR: Final = 1.1
TRIAL_TIMEOUT_MS: Final = 30_000  # it has hundreds of steps, and a busy node serves its clients between them
OBSTACLE_SHARE_MIN: Final = 0.1  # of the data: less is not named
UNKNOWN_MISSES_MAX: Final = 0.01  # of all reads, in a namespace that would grow and has no curve
OBSTACLES: Final = {
    "other-type.bytes": "types other than strings, hashes and JSON",
    "too-small.bytes": "values below 128 bytes",
    "too-large.bytes": "values above 1 MB or hashes of more than 1,000 fields",
    "field-ttl.bytes": "hashes with field TTLs",
    "indexed.bytes": "search indexes and their keys",
    "incompressible.bytes": "values that hardly shrink, such as compressed or encrypted ones",
}

Trial = Mapping[str, int]  # a reply to MEMORY COMPRESSION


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


async def compression_advice(
    shards: Sequence[NodeView], total: Measured | None, namespaces: Mapping[str, Measured] | None = None
) -> CompressionAdvice | None:
    """Lets each primary try a sample of its values. None without keys, with tiering, or at other servers."""
    in_use, holding = compression_in_use(shards), [each for each in shards if each.keys]
    if not holding or any("tiering_state" in each.info for each in shards):
        return in_use
    if in_use is not None and (in_use.factor or 0) >= WORTHWHILE_FACTOR:
        return _with(in_use, *_on_turning_off(holding))
    tried: list[tuple[NodeView, Trial]] = []
    failures: list[str] = []

    async def ask(view: NodeView) -> None:
        try:
            tried.append((view, await _trial(view)))
        except Failed as error:  # another kind of server, no permission, or no library
            failures.append(str(error))

    async with trio.open_nursery() as nursery:
        for view in holding:
            nursery.start_soon(ask, view)
    if in_use is not None:
        prospects = [] if failures else [advice_from(tried, None, {}).sentence]
        return _with(in_use, *prospects, *_on_turning_off(holding))
    if failures:
        why = [each for each in failures if "unknown subcommand" not in each]
        return CompressionAdvice(f"What compression would gain is unknown: {why[0]}") if why else None
    return advice_from(tried, total, namespaces or {})


async def _trial(view: NodeView) -> Trial:
    reply = await call_ok(view.address, "MEMORY", "COMPRESSION", "DETAILS", timeout_ms=TRIAL_TIMEOUT_MS)
    words = cast("list[bytes]", reply)
    return {name.decode(): int(value) for name, value in zip(words[::2], words[1::2], strict=True)}


def _with(advice: CompressionAdvice, *sentences: str) -> CompressionAdvice:
    return replace(advice, sentence=" ".join((advice.sentence, *sentences)))


def _on_turning_off(shards: Sequence[NodeView]) -> Iterator[str]:
    if any(each.number("compression_values") for each in shards):
        needed = maxmemory_for(max(each.number("compression_plain_bytes") for each in shards))
        yield f"Without it, these keys need maxmemory={needed}."


def advice_from(
    tried: Sequence[tuple[NodeView, Trial]], total: Measured | None, namespaces: Mapping[str, Measured]
) -> CompressionAdvice:
    """What compression would gain on these shards, each with keys, and what keeps it from gaining more."""
    shards, trials = zip(*tried, strict=True)
    grown = [growth for view, trial in tried for growth in growths(view, trial)]
    factor = fmean([each.factor for each in grown], [each.keys or 1 for each in grown])
    at_quota = some(sorted({f"`{each.name}`" for each in grown if each.is_at_quota}))
    by_quota = f"a quota limits {at_quota}, and quotas count plain sizes"
    shrinks = _sum(trials, "plain.bytes") >= WORTHWHILE_FACTOR * _sum(trials, "compressed.bytes")
    if factor < WORTHWHILE_FACTOR and not shrinks:
        return _with(forecast(factor, total), *_on_obstacles(trials))
    if factor < WORTHWHILE_FACTOR:
        why = by_quota if at_quota else "most keys are in namespaces or shards that would not hold more"
        return CompressionAdvice(f"Compression would not pay: {why}.", factor)
    hits = _hits_after(grown, total, namespaces)
    advice = forecast(factor, None if hits is None else total, hits)
    if at_quota:
        advice = _with(advice, f"But {by_quota}.")
    if not any(map(limit_bytes_of, shards)):
        return _with(advice, "Only a full node compresses, so it needs a maxmemory.")
    return advice if any(map(is_full, shards)) else _with(advice, "It begins when a node is full.")


def _sum(trials: Sequence[Trial], field: str) -> int:
    return sum(each.get(field, 0) for each in trials)


def _on_obstacles(trials: Sequence[Trial]) -> Iterator[str]:
    sizes = {text: _sum(trials, field) for field, text in OBSTACLES.items()}
    plain_bytes = max(_sum(trials, "plain.bytes"), sum(sizes.values()))
    if (rest_bytes := plain_bytes - sum(sizes.values())) > max(sizes.values()):
        sizes["the node's own tables, or a few large keys that the sample has missed"] = rest_bytes
    named = [
        f"{percent(size_bytes / plain_bytes)} is in {text}"
        for text, size_bytes in sorted(sizes.items(), key=lambda pair: -pair[1])
        if size_bytes >= OBSTACLE_SHARE_MIN * plain_bytes
    ]
    yield f"Of the memory, {'; '.join(named)}."


def _hits_after(
    grown: Sequence[Growth], total: Measured | None, namespaces: Mapping[str, Measured]
) -> float | None:
    """The hit ratio after this growth, if it is known. At a quota, each namespace has its own curve."""
    if total is None or total.hit_ratio is None:
        return None
    if not any(each.is_at_quota for each in grown):  # the curve of the whole has the largest sample
        return _hits_at(total, _memory_factor(grown))
    hits = total.hit_ratio
    for name, measured in namespaces.items():
        own = [each for each in grown if each.name == name]
        if measured.hit_ratio is None or not any(each.factor > 1 for each in own):
            continue
        share = measured.reads / total.reads
        if not measured.larger and share * (1 - measured.hit_ratio) > UNKNOWN_MISSES_MAX:
            return None
        hits += share * (_hits_at(measured, _memory_factor(own)) - measured.hit_ratio)
    return hits


def _memory_factor(grown: Sequence[Growth]) -> float:
    return fmean([each.memory_factor for each in grown], [each.keys or 1 for each in grown])


def _hits_at(measured: Measured, factor: float) -> float:
    """With `factor` times the memory. Hit ratios rise about evenly with each doubling of the size."""
    if not measured.larger:
        return measured.hit_ratio or 0
    points = [each for each in measured.reachable() if each.percent >= 100]
    low, high = next(
        (pair for pair in pairwise(points) if 100 * factor <= pair[1].percent), (points[-2], points[-1])
    )
    way = min(math.log(100 * factor / low.percent) / math.log(high.percent / low.percent), 1)
    return max(low.hit_ratio + way * (high.hit_ratio - low.hit_ratio), points[0].hit_ratio)


def forecast(factor: float, total: Measured | None, hits: float | None = None) -> CompressionAdvice:
    """The advice for `factor` times the keys, from 1 on. `hits` replaces what the curve of `total` gives."""
    if factor < WORTHWHILE_FACTOR:
        return CompressionAdvice("Compression would not pay for these values.", factor)
    text = f"Compression would hold {factor:.1f} times the keys"
    if total is None or total.hit_ratio is None or not total.larger:
        return CompressionAdvice(f"{text}.", factor)
    hits = _hits_at(total, factor) if hits is None else hits
    if percent(hits) == percent(total.hit_ratio):
        return CompressionAdvice(f"{text}, but hit no more often.", factor, hits)
    return CompressionAdvice(
        f"{text}, and hits would be {percent(hits)} in place of {percent(total.hit_ratio)}.", factor, hits
    )
