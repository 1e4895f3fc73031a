"""Writes samples and histograms in the Prometheus text format."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import accumulate


class Tally:
    """The counts of a histogram.

    Args:
        bounds: the upper bounds of all buckets except the last, in ascending order.
    """

    def __init__(self, bounds: tuple[int, ...]) -> None:
        self.bounds = bounds
        self.buckets = [0] * (len(bounds) + 1)
        self.total: float = 0
        self.count = 0

    def add(self, value: float, times: int = 1) -> None:
        self.buckets[bisect_left(self.bounds, value)] += times
        self.total += value * times
        self.count += times


@dataclass(slots=True)
class _Family:
    kind: str
    help: str
    samples: list[str] = field(default_factory=list)


class Exposition:
    """Collects samples and groups them by name, as the format requires."""

    def __init__(self) -> None:
        self._families: dict[str, _Family] = {}

    def add(self, name: str, value: object, /, kind: str = "gauge", text: str = "", **labels: str) -> None:
        """Adds one sample. `text` is its help text, and defaults to the name."""
        self._family(name, kind, text).samples.append(f"{name}{_labelled(labels)} {value}")

    def histogram(self, name: str, tally: Tally, text: str = "", **labels: str) -> None:
        bucket = f"{name}_bucket" + _labelled({**labels, "le": ""}).removesuffix('"}')
        counts = zip((*tally.bounds, "+Inf"), accumulate(tally.buckets), strict=True)
        self._family(name, "histogram", text).samples += [
            "\n".join([f'{bucket}{bound}"}} {seen}' for bound, seen in counts]),
            f"{name}_sum{_labelled(labels)} {tally.total}",
            f"{name}_count{_labelled(labels)} {sum(tally.buckets)}",
        ]

    def _family(self, name: str, kind: str, text: str) -> _Family:
        family = self._families.get(name)
        if family is None:
            family = self._families[name] = _Family(kind, text or name.replace("_", " "))
        return family

    def texts(self) -> Iterator[str]:
        """The finished lines of each name."""
        for name, family in self._families.items():
            yield "\n".join(
                [f"# HELP {name} {family.help}", f"# TYPE {name} {family.kind}", *family.samples, ""]
            )

    def __str__(self) -> str:
        return "".join(self.texts())


def _labelled(labels: Mapping[str, str]) -> str:
    if not labels:
        return ""
    return "{" + ",".join(f'{name}="{_escaped(value)}"' for name, value in labels.items()) + "}"


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
