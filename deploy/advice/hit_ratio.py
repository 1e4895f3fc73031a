"""Turns the shards' `INFO hitratio` into a curve and a few sentences, for `advise` and the console. No I/O.

A sentence names only sizes that the nodes simulate, and only figures whose sample is large enough. Where an
exact counter contradicts the sample, the advice says so, and does not advise less memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from client.inspection.cluster_view import ClusterView
from client.inspection.databases import crowded_databases, held_by
from client.inspection.member_health import NEARLY_FULL
from client.inspection.namespace_usage import node_usage, total_usage
from client.inspection.node_view import NodeView, Views
from client.units import duration, percent, size
from foundation.slots import SLOT_COUNT
from node.monitoring.hit_ratio import (
    CURVE,
    NAMESPACE_PREFIX,
    PERCENTS,
    REASONS,
    UNSAMPLED,
    combine,
    namespace_fields,
)

SAMPLED_MISSES_MIN: Final = 50  # fewer do not tell the shares of the reasons
NAMESPACES_NAMED: Final = 3  # in each kind of sentence
SIMULATION_ERROR: Final = 0.03  # a larger gap at the present size is the cache's, and not the sample's
YOUNG_S: Final = 300  # only a forecast that has just begun has a shorter window
NEVER_READ_MIN: Final = 0.05  # of all data: less is not worth a sentence
UNSEEN_MIN: Final = 0.2  # of the misses, the data or the reads: if the sample lacks less, it is believed


@dataclass(frozen=True, slots=True)
class Point:
    """The hit ratio with `percent` of the present memory. `bytes` is the sum over the primaries."""

    percent: int
    bytes: int
    hit_ratio: float


@dataclass(frozen=True, slots=True)
class Measured:
    """The recent window of a cluster or a namespace. What was not measured is None or empty.

    Attributes:
        misses: the share of each reason, from 0 to 1.
        refused_writes: 0 unless they may have caused a hundredth of the misses. No simulation sees them.
    """

    reads: int
    sampled_reads: int
    refused_writes: int
    window_s: int
    hit_ratio: float | None
    curve: list[Point]
    misses: dict[str, float]
    data_bytes: int
    never_read_bytes: int
    eviction_age_s: float | None

    def at(self, part_percent: int) -> Point:
        return self.curve[PERCENTS.index(part_percent)]

    @property
    def larger(self) -> list[Point]:
        return [each for each in self.curve if each.percent > 100]

    @property
    def falls_short(self) -> bool:
        """Whether the real cache hits clearly less often than its simulation."""
        return self.at(100).hit_ratio - (self.hit_ratio or 0) > SIMULATION_ERROR

    def reachable(self) -> list[Point]:
        """The curve with the real hit ratio at the present size, and no higher one below it."""
        real = self.hit_ratio or 0
        smaller = [replace(each, hit_ratio=min(each.hit_ratio, real)) for each in map(self.at, (25, 50))]
        return [*smaller, replace(self.at(100), hit_ratio=real), *self.larger]


@dataclass(frozen=True, slots=True)
class HitRatioAdvice:
    """What `grapevine advise --json` prints.

    Attributes:
        status: `ok` or `too_few_reads`; without any figures `off` or `incomplete`.
        target: the smallest simulated size that reaches the wanted hit ratio.
    """

    status: str
    sentences: list[str]
    shards: int = 0
    total: Measured | None = None
    namespaces: dict[str, Measured] = field(default_factory=dict)
    target: Point | None = None


def hit_ratio_advice(members: Views, target: float | None = None) -> HitRatioAdvice:
    """The advice for a cluster or for stand-alone nodes. `target` is a wanted hit ratio, from 0 to 1."""
    shards = ClusterView.of(members).shards()
    slots = sum(last - first + 1 for each in shards for first, last in each.owned)
    if not shards or (shards[0].cluster and slots < SLOT_COUNT):
        why = "Some slots have no primary that answers, so there is no forecast. See grapevine status."
        return HitRatioAdvice("incomplete", [why])
    if why := next(filter(None, map(_why_off, shards)), ""):
        return HitRatioAdvice("off", [f"There is no forecast: {why}."])
    crowded = list(crowded_databases(shards))
    if crowded:  # a whole database cannot use the memory of other shards
        shards = [each.shard for each in crowded]
    elif {part.kind for each in shards for part in held_by(each)} == {"whole"}:
        shards = [each for each in shards if each.keys]
    fields = combine(each.info for each in shards)
    namespaces = {
        name.removeprefix(NAMESPACE_PREFIX): _measured(namespace_fields(line))
        for name, line in fields.items()
        if name.startswith(NAMESPACE_PREFIX)
    }
    total, reaching = _measured(fields, list(namespaces.values())), None
    if total.curve:
        at_replicas = list(_on_replicas(members))
        doubts = [*at_replicas, *_on_large_keys(total, fields)]
        sentences = [
            *(f"{each.what[:1].upper()}{each.what[1:]}. {each.do}" for each in crowded),
            *_on_memory(total, shards, may_shrink=not doubts),
            *doubts,
            *_on_limits(shards),
            *_on_quotas(namespaces, shards),
            *_on_misses(total, namespaces),
            *_on_hot_misses(total, fields),
            *(() if doubts else _on_unread(total, namespaces)),
        ]
        if target is not None:
            points = [each for each in total.reachable() if each.percent >= 100 or not doubts]
            reaching = next((each for each in points if each.hit_ratio >= target), None)
            sentences.append(_on_target(total, target, reaching, shards))
    else:
        sentences = [
            f"Too few reads for a forecast: {total.reads:,} in the last {duration(total.window_s)}, of which"
            f" {total.sampled_reads:,} were sampled. It needs more reads, of more different keys."
        ]
    return HitRatioAdvice(fields["hit_ratio_status"], sentences, len(shards), total, namespaces, reaching)


def _why_off(view: NodeView) -> str:
    if "hit_ratio_status" not in view.info:
        return f"the version of {view.address} has no INFO hitratio"
    if view.info["hit_ratio_status"] != "off":
        return ""
    if view.role == "replica":
        return f"{view.address} is a replica. Ask its primary"
    if view.info.get("grapevine_follow_mode") == "following":
        return f"{view.address} follows another cluster. Ask that one"
    return (
        f"{view.address} is loading its data"
        if view.loading
        else f"hit-ratio-forecast is off on {view.address}"
    )


def _measured(fields: Mapping[str, str], parts: Sequence[Measured] = ()) -> Measured:
    reads, sampled = int(fields["hit_ratio_window_reads"]), int(fields["sampled_reads"])
    base_bytes = int(fields["hit_ratio_base_bytes"])
    curve = [
        Point(part, base_bytes * part // 100, float(fields[name]))
        for part, name in zip(PERCENTS, CURVE, strict=True)
        if name in fields
    ]
    reasons = {name.removeprefix("misses_"): int(fields[name]) for name in REASONS}
    misses = sum(reasons.values())
    are_known = bool(curve) and misses * sampled >= SAMPLED_MISSES_MIN * reads
    refused = sum(each.refused_writes for each in parts) if parts else int(fields["hit_ratio_refused_writes"])
    measured = Measured(
        reads=reads,
        sampled_reads=sampled,
        refused_writes=refused if 100 * (refused + reasons["new"]) > misses > 0 else 0,
        window_s=int(fields["hit_ratio_window_seconds"]),
        hit_ratio=float(fields["hit_ratio_actual"]) if reads else None,
        curve=curve,
        misses={name: round(count / misses, 4) for name, count in reasons.items()} if are_known else {},
        data_bytes=int(fields["hit_ratio_data_bytes"]),
        never_read_bytes=int(fields["never_read_bytes"]),
        eviction_age_s=float(fields["eviction_age_seconds"]) or None,
    )
    if curve and measured.refused_writes and not _gains(measured):  # it is flat for want of those writes
        return replace(measured, curve=[each for each in curve if each.percent <= 100])
    return measured


def _is_better(ratio: float, than: float) -> bool:
    """By a point. Near 100%, a tenth of the misses is enough."""
    return ratio - than >= min(max((1 - than) / 10, 0.002), 0.01)


def _gains(measured: Measured) -> list[Point]:
    """The larger sizes that each hit more often than the one before."""
    found, best = [], max(measured.hit_ratio or 0, 0 if measured.falls_short else measured.at(100).hit_ratio)
    for point in measured.larger:
        if _is_better(point.hit_ratio, best):
            found.append(point)
            best = point.hit_ratio
    return found


def _on_memory(total: Measured, shards: Sequence[NodeView], *, may_shrink: bool) -> Iterator[str]:
    quarter, half, present = map(total.at, (25, 50, 100))
    hits = f"Hits are {percent(total.hit_ratio or 0)}."
    if not any(each.number("maxmemory") for each in shards):
        yield f"{hits} There is no maxmemory, so the sizes are relative to the {size(present.bytes)} of data."
    elif gains := _gains(total):
        first, *others = gains
        more = "".join(f", and {percent(each.hit_ratio)} with {size(each.bytes)}" for each in others)
        yield (
            f"{hits} With {size(first.bytes)} in place of {size(present.bytes)} they would be"
            f" {percent(first.hit_ratio)}{more}."
        )
    elif total.larger:
        yield f"{hits} Four times the memory would hit no more often."
    else:
        yield hits
    if total.refused_writes:
        yield (
            f"Writes were refused for lack of memory ({total.refused_writes:,}). What more memory would"
            " gain for their keys is measured only where keys may be evicted: see maxmemory-policy and EVICT."
        )
    if total.falls_short:
        simulated = percent(present.hit_ratio)
        yield f"A simulation hits {simulated} at the present size, so its curve may be too high."
    elif not may_shrink:
        yield "What less memory would do is unknown."
    elif _is_better(present.hit_ratio, half.hit_ratio):
        yield f"With half the memory they would be {percent(half.hit_ratio)}.{_caution(half, shards)}"
    elif _is_better(present.hit_ratio, quarter.hit_ratio):
        yield f"Half the memory would hit as often.{_caution(half, shards)}"
    else:
        yield f"Half the memory would hit as often, and so would a quarter.{_caution(quarter, shards)}"


def _caution(point: Point, shards: Sequence[NodeView]) -> str:
    """A hit ratio says nothing about writes, which fail where the data neither fits nor may be evicted."""

    def could_refuse(view: NodeView) -> bool:
        room_bytes = view.number("hit_ratio_base_bytes") * point.percent / 100
        return _protected_bytes(view) > NEARLY_FULL * room_bytes or any(
            not usage.evict and usage.fullness > point.percent / 100  # quotas shrink with the memory
            for _, usage in node_usage(view.info)
        )

    is_risky = point.percent < 100 and any(map(could_refuse, shards))
    return " But writes could fail, because not all keys may be evicted." if is_risky else ""


def _protected_bytes(view: NodeView) -> int:
    """The data that a node may not evict. Where it cannot tell, all of its data."""
    kept = [usage for _, usage in node_usage(view.info) if not usage.evict]
    if not view.info.get("maxmemory_policy", "").startswith("allkeys") or any(each.counting for each in kept):
        return view.number("hit_ratio_data_bytes")
    return sum(each.bytes for each in kept)


def _on_replicas(members: Views) -> Iterator[str]:
    reads = [
        (each.role == "replica", each.number("keyspace_hits") + each.number("keyspace_misses"))
        for each in members.values()
        if isinstance(each, NodeView)
    ]
    share = sum(count for is_replica, count in reads if is_replica) / (sum(count for _, count in reads) or 1)
    if share >= UNSEEN_MIN:
        yield f"Replicas have served {percent(share)} of the reads. These numbers leave those out."


def _on_large_keys(total: Measured, fields: Mapping[str, str]) -> Iterator[str]:
    if (unseen_bytes := int(fields[UNSAMPLED[1]])) > UNSEEN_MIN * total.data_bytes:
        yield (
            f"At least {size(unseen_bytes)} of the data is in a few very large keys, or in search indexes."
            " The sample does not know how they are used."
        )


def _on_hot_misses(total: Measured, fields: Mapping[str, str]) -> Iterator[str]:
    miss_count = sum(int(fields[name]) for name in REASONS)
    if total.misses and (share := int(fields[UNSAMPLED[0]]) / (miss_count or 1)) >= UNSEEN_MIN:
        yield f"A few hot keys outside the sample have {percent(share)} of the misses. They count as new."


def _on_limits(shards: Sequence[NodeView]) -> Iterator[str]:
    if any("tiering_state" in each.info for each in shards):
        yield "With data tiering, these sizes are the data in RAM and on disk together."
    if (window_s := min(each.number("hit_ratio_window_seconds") for each in shards)) < YOUNG_S:
        yield f"The measurement began only {duration(window_s)} ago, so the curve may still be too flat."


def _on_quotas(namespaces: Mapping[str, Measured], shards: Sequence[NodeView]) -> Iterator[str]:
    """A simulation scales the quotas too, so more `maxmemory` alone may buy nothing."""
    usages = total_usage(each.info for each in shards)
    if any(each.maxmemory for each in usages.values()):
        yield "These estimates assume that the quotas grow and shrink with the memory."
    held_back = [
        f"`{name}` is at its quota of {size(usage.maxmemory)}, and hits {percent(each.hit_ratio or 0)}. At"
        f" {'twice' if gains[0].percent == 200 else 'four times'} the size"
        f" it would hit {percent(gains[0].hit_ratio)}."
        for name, usage in usages.items()
        if usage.maxmemory and usage.fullness >= NEARLY_FULL
        if (each := namespaces.get(name)) and each.curve and (gains := _gains(each))
    ]
    yield from held_back[:NAMESPACES_NAMED]


def _on_misses(total: Measured, namespaces: Mapping[str, Measured]) -> Iterator[str]:
    """Names the main reason in the namespaces that miss most, or else in the whole cache."""
    known = [(f"In `{name}`, ", each) for name, each in namespaces.items() if each.misses]
    known.sort(key=lambda pair: pair[1].reads * ((pair[1].hit_ratio or 0) - 1))
    for where, each in known[:NAMESPACES_NAMED] or ([("", total)] if total.misses else []):
        reason, share = max(each.misses.items(), key=lambda pair: pair[1])
        text, gains = f"{where}{percent(share)} of the misses are {reason} keys", _gains(each)
        if reason != "evicted" and each.refused_writes:
            yield f"{text}, or keys whose write was refused."
        elif reason in ("expired", "deleted"):
            yield f"{text}: memory will not help{' with those' if gains else ''}."
        elif reason == "new" or each.eviction_age_s is None:  # a refused or forgotten key is "new" too
            yield f"{text}."
        else:
            yield f"{text}. Keys are evicted at an average age of {duration(each.eviction_age_s)}."


def _on_unread(total: Measured, namespaces: Mapping[str, Measured]) -> Iterator[str]:
    holders = {f"`{name}`": each for name, each in namespaces.items()} or {"The cache": total}
    for who, each in sorted(holders.items(), key=lambda pair: -pair[1].never_read_bytes)[:NAMESPACES_NAMED]:
        if each.never_read_bytes > NEVER_READ_MIN * total.data_bytes:
            yield f"{who} holds {size(each.never_read_bytes)} that was never read."


def _on_target(total: Measured, target: float, reaching: Point | None, shards: Sequence[NodeView]) -> str:
    wanted = f"{100 * target:g}%"
    if reaching is None and total.refused_writes:
        return f"The memory for {wanted} is unknown, because writes were refused."
    if reaching is None:
        best = max(each.hit_ratio for each in total.reachable())  # rounded down, to stay below the target
        return (
            f"No memory up to {size(total.at(400).bytes)}, the largest simulated size, reaches {wanted}:"
            f" the best is {round(best * 10_000) // 10 / 10:g}%."
        )
    per_shard = f" ({size(reaching.bytes / len(shards))} for each shard)" if len(shards) > 1 else ""
    smaller = [
        each for each in total.reachable() if each.percent < reaching.percent and each.hit_ratio < target
    ]
    short = f", and {size(smaller[-1].bytes)} does not" if smaller else ""
    return f"{size(reaching.bytes)}{per_shard} reaches {wanted}{short}.{_caution(reaching, shards)}"
