"""Turns the forecast's running totals into counts over a recent window."""

import struct
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

PERIOD_MS: Final = 120_000
PERIODS: Final = 5  # in the window, with the one that is running
# On a quiet node a period goes on until it has this many sampled reads, or has lasted this long.
PERIOD_READS_MIN: Final = 250
PERIOD_MS_MAX: Final = 3_600_000
_PACKED_COUNTS: Final = struct.Struct("4q11d")  # as objects, those of 1,000 namespaces would take megabytes


class Counts(NamedTuple):
    """The events of one namespace. Integers are exact, and floats are the sample's estimates for all keys.

    Attributes:
        eviction_ages_s: the sum over `evictions`.
        reasons: the misses of new, evicted, expired and deleted keys.
        gains: simulated hits minus real hits, for each size from the smallest.
    """

    hits: int
    misses: int
    refused_writes: int
    sampled_reads: int
    evictions: float
    eviction_ages_s: float
    reasons: Sequence[float]
    gains: Sequence[float]

    def plus(self, other: Counts, sign: int = 1) -> Counts:
        return Counts(
            self.hits + sign * other.hits,
            self.misses + sign * other.misses,
            self.refused_writes + sign * other.refused_writes,
            self.sampled_reads + sign * other.sampled_reads,
            self.evictions + sign * other.evictions,
            self.eviction_ages_s + sign * other.eviction_ages_s,
            [ours + sign * theirs for ours, theirs in zip(self.reasons, other.reasons, strict=True)],
            [ours + sign * theirs for ours, theirs in zip(self.gains, other.gains, strict=True)],
        )


class Figures(NamedTuple):
    """A namespace's counts, and its present state.

    Attributes:
        sampled_keys: with those that are gone.
        estimated_bytes: `data_bytes` as the sample would estimate it.
    """

    counts: Counts
    sampled_keys: int
    data_bytes: int
    never_read_bytes: int
    estimated_bytes: int

    def plus(self, other: Figures) -> Figures:
        return Figures(
            self.counts.plus(other.counts),
            self.sampled_keys + other.sampled_keys,
            self.data_bytes + other.data_bytes,
            self.never_read_bytes + other.never_read_bytes,
            self.estimated_bytes + other.estimated_bytes,
        )


class Report(NamedTuple):
    """The figures of a window by namespace, with `default`. `base_bytes` is the size that 100 % means."""

    window_ms: int
    base_bytes: int
    namespaces: Mapping[str, Figures]


def _packed(totals: Mapping[str, Figures]) -> bytes:
    counts = (each.counts for each in totals.values())
    return b"".join(_PACKED_COUNTS.pack(*each[:6], *each.reasons, *each.gains) for each in counts)


def _since(packed: bytes, totals: Mapping[str, Figures]) -> Iterator[Figures]:
    for now, row in zip(totals.values(), _PACKED_COUNTS.iter_unpack(packed), strict=True):
        yield now._replace(counts=now.counts.plus(Counts._make((*row[:6], row[6:10], row[10:])), -1))


class Window:
    """Keeps the totals at the beginning of each period. They always have the same names in the same order."""

    def __init__(self, now_ms: int, totals: Mapping[str, Figures]) -> None:
        self._beginnings = deque([(now_ms, _packed(totals))], PERIODS)
        self.due_ms = now_ms + PERIOD_MS
        self.held_bytes = PERIODS * len(totals) * _PACKED_COUNTS.size

    def advance(self, now_ms: int, totals: Mapping[str, Figures]) -> None:
        """Ends the running period, if it is complete. Call it when `due_ms` has come."""
        began_ms, before = self._beginnings[-1]
        reads = sum(each.counts.sampled_reads for each in _since(before, totals))
        if reads >= PERIOD_READS_MIN or now_ms - began_ms >= PERIOD_MS_MAX:
            self._beginnings.append((now_ms, _packed(totals)))
        self.due_ms = now_ms + PERIOD_MS

    def report(self, now_ms: int, totals: Mapping[str, Figures], base_bytes: int) -> Report:
        began_ms, before = self._beginnings[0]
        recent = dict(zip(totals, _since(before, totals), strict=True))
        return Report(max(now_ms - began_ms, 0), base_bytes, recent)
