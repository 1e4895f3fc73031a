"""The fields of INFO hitratio: of one node, and combined over the shards. A core without I/O.

A forecast is the real hit ratio plus what a simulation gains or loses against the real cache on the sampled
keys. A very hot key has the same outcome in both, so it does not matter whether it is in the sample.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import reduce
from typing import Final

from node.engine.forecast.miniatures import SAMPLED_KEYS_MIN
from node.engine.forecast.window import Counts, Figures, Report

PERCENTS: Final = (25, 50, 100, 200, 400)
CURVE: Final = tuple(f"hit_ratio_at_{percent}pct" for percent in PERCENTS)
REASONS: Final = ("misses_new", "misses_evicted", "misses_expired", "misses_deleted")
NAMESPACE_PREFIX: Final = "hitratio_"
SAMPLED_READS_MIN: Final = 500
LUCK_MAX: Final = 1.25  # if real and sampled misses differ by more than this factor, a hot key misses
COVERED_READS_MIN: Final = 0.75  # a cluster has a curve if shards with this share of its reads have one

_STATUS: Final = "hit_ratio_status"
_READS: Final = "hit_ratio_window_reads"
_REFUSED: Final = "hit_ratio_refused_writes"
# They compare the sample with the exact counters.
UNSAMPLED: Final = ("hit_ratio_unsampled_misses", "hit_ratio_unsampled_bytes")
_ACTUAL: Final = "hit_ratio_actual"
_AGE: Final = "eviction_age_seconds"


def node_fields(report: Report | None) -> dict[str, str]:
    """A node's fields. With None, its forecast is off."""
    if report is None:
        return {_STATUS: "off"}
    fields = _fields(report, reduce(Figures.plus, report.namespaces.values()))
    if len(report.namespaces) > 1:
        for name, figures in sorted(report.namespaces.items()):
            fields[NAMESPACE_PREFIX + name] = _line(_fields(report, figures))
    return fields


def combine(shards: Iterable[Mapping[str, str]]) -> dict[str, str]:
    """A cluster's fields, from the INFO of each primary. Fields of other sections are ignored.

    The status is `off` if any shard has no forecast, since the sizes would not be those of the cluster.
    """
    shards = list(shards)
    if not shards or any(each.get(_STATUS, "off") == "off" for each in shards):
        return {_STATUS: "off"}
    fields = _combined(shards)
    for name in sorted({name for each in shards for name in each if name.startswith(NAMESPACE_PREFIX)}):
        fields[name] = _line(_combined([namespace_fields(each[name]) for each in shards if name in each]))
    return fields


def namespace_fields(line: str) -> dict[str, str]:
    """The fields in the value of `hitratio_NAME`."""
    return {name: value for name, _, value in (pair.partition("=") for pair in line.split(","))}


def _line(fields: Mapping[str, str]) -> str:
    return ",".join(f"{name}={value}" for name, value in fields.items())


def _share(part: float, whole: float) -> str:
    margin = 0.0001 if 0 < part < whole else 0  # some must not read as none or all
    return f"{min(max(part / whole, margin), 1 - margin) if whole else 0:.4f}"


def _luck(counts: Counts) -> float:
    """The factor that corrects the sample for having more or fewer missing keys than its share."""
    factor = counts.misses / (sum(counts.reasons) or 1)
    return factor if 1 / LUCK_MAX <= factor <= LUCK_MAX else 1.0


def _unsampled_misses(counts: Counts) -> float:
    """The real misses beyond the sample's estimate and its luck. Negative if the sample has a hot key."""
    return counts.misses - sum(counts.reasons) * _luck(counts)


def _reasons(counts: Counts) -> list[float]:
    """Divides the real misses.

    What the sample does not explain are the misses of a few hot keys. Only a key that nobody writes goes on
    missing so often. So such keys are not evicted ones, and outside the sample they count as new.
    """
    new, evicted, expired, deleted = (each * _luck(counts) for each in counts.reasons)
    evicted, excess = min(evicted, counts.misses), -_unsampled_misses(counts)
    others = [new, expired, deleted]
    hot = others.index(max(others)) if excess > 0 else 0
    others[hot] = max(others[hot] - excess, 0)
    rest = counts.misses - evicted
    new, expired, deleted = (rest * each / sum(others) for each in others) if any(others) else (rest, 0, 0)
    return [new, evicted, expired, deleted]


def _fields(report: Report, figures: Figures) -> dict[str, str]:
    counts = figures.counts
    reads = counts.hits + counts.misses
    is_enough = counts.sampled_reads >= SAMPLED_READS_MIN and figures.sampled_keys >= SAMPLED_KEYS_MIN
    curve = [_share(counts.hits + gain * (_luck(counts) if gain > 0 else 1), reads) for gain in counts.gains]
    return {
        _STATUS: "ok" if is_enough else "too_few_reads",
        "sampled_reads": str(counts.sampled_reads),
        _READS: str(reads),
        _REFUSED: str(counts.refused_writes),
        "hit_ratio_window_seconds": str(report.window_ms // 1000),
        "hit_ratio_base_bytes": str(report.base_bytes),
        "hit_ratio_data_bytes": str(figures.data_bytes),
        _ACTUAL: _share(counts.hits, reads),
        **(dict(zip(CURVE, curve, strict=True)) if is_enough else {}),
        **{name: str(round(count)) for name, count in zip(REASONS, _reasons(counts), strict=True)},
        UNSAMPLED[0]: str(max(round(_unsampled_misses(counts)), 0)),
        UNSAMPLED[1]: str(max(figures.data_bytes - round(figures.estimated_bytes * LUCK_MAX), 0)),
        "never_read_ratio": _share(figures.never_read_bytes, figures.data_bytes),
        "never_read_bytes": str(figures.never_read_bytes),
        _AGE: f"{counts.eviction_ages_s / (counts.evictions or 1):.2f}",
    }


def _combined(shards: Sequence[Mapping[str, str]]) -> dict[str, str]:
    def total(name: str) -> int:
        return sum(int(each[name]) for each in shards)

    def hit_ratio(name: str) -> str:
        """A shard without a curve counts with its real hit ratio."""
        return _share(sum(float(each.get(name, each[_ACTUAL])) * int(each[_READS]) for each in shards), reads)

    reads = total(_READS)
    covered = sum(int(each[_READS]) for each in shards if each[_STATUS] == "ok")
    is_enough = covered >= COVERED_READS_MIN * reads > 0
    ages_s = [age_s for each in shards if (age_s := float(each[_AGE]))]
    return {
        _STATUS: "ok" if is_enough else "too_few_reads",
        **{name: str(total(name)) for name in ("sampled_reads", _READS, _REFUSED)},
        "hit_ratio_window_seconds": str(max(int(each["hit_ratio_window_seconds"]) for each in shards)),
        **{name: str(total(name)) for name in ("hit_ratio_base_bytes", "hit_ratio_data_bytes")},
        **{name: hit_ratio(name) for name in (_ACTUAL, *(CURVE if is_enough else ()))},
        **{name: str(total(name)) for name in REASONS},
        **{name: str(sum(int(each.get(name, 0)) for each in shards)) for name in UNSAMPLED},
        "never_read_ratio": _share(total("never_read_bytes"), total("hit_ratio_data_bytes")),
        "never_read_bytes": str(total("never_read_bytes")),
        _AGE: f"{sum(ages_s) / (len(ages_s) or 1):.2f}",
    }
