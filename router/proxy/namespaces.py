"""Adds up the primaries' figures of each namespace, for NAMESPACE STATS and INFO."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from client.resp import encode_bulk
from node.namespaces.statistics import COUNTERS, INFO_PREFIX, info_value, summed

# Each is decided by a vote, which must not hold up a connection that clients share.
CHANGES: Final = frozenset({"namespace|set", "namespace|del"})
# A name or a field, and then the header of its map or its number. No name holds a line end.
_ITEM: Final = re.compile(rb"\$\d+\r\n([^\r]+)\r\n([*%:])(-?\d+)")


def summed_stats(replies: Sequence[bytes]) -> bytes:
    """Merges encoded replies to NAMESPACE STATS, none of which is an error."""
    shards: defaultdict[bytes, list[dict[str, int]]] = defaultdict(list)
    figures: dict[str, int] = {}
    for word, kind, number in _ITEM.findall(b"".join(replies)):
        if kind == b":":
            figures[word.decode()] = int(number)
        else:
            shards[word].append(figures := {})

    def encoded(items: Mapping[bytes, bytes]) -> bytes:
        head = b"%%%d\r\n" % len(items) if replies[0].startswith(b"%") else b"*%d\r\n" % (2 * len(items))
        return head + b"".join(encode_bulk(name) + value for name, value in items.items())

    return encoded(
        {
            name: encoded({field.encode(): b":%d\r\n" % total for field, total in summed(rows).items()})
            for name, rows in shards.items()
        }
    )


def summed_info(
    present: Sequence[Mapping[str, str]], former: Sequence[Mapping[str, str]]
) -> list[tuple[str, object]]:
    """The section `namespaces`, from the INFO of the primaries. The counters include former primaries."""
    lines = {name: line for each in present for name, line in each.items() if name.startswith(INFO_PREFIX)}
    fields: list[tuple[str, object]] = []
    for name, line in lines.items():
        sums = summed(_figures(present, name))
        for figures in _figures(former, name):
            sums |= {field: sums[field] + figures[field] for field in COUNTERS}
        fields.append((name, info_value(sums, evicts="evict=yes" in line)))
    return fields


def _figures(reports: Iterable[Mapping[str, str]], name: str) -> list[dict[str, int]]:
    lines = [report[name] for report in reports if name in report]
    return [{field: int(number) for field, number in re.findall(r"(\w+)=(-?\d+)", line)} for line in lines]
