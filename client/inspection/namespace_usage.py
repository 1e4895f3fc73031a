"""What each namespace uses, from `INFO namespaces` of one node or of all shards. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

_FIELD: Final = "namespace_"
_SUMMED: Final = (
    *("keys", "bytes", "hits", "misses", "writes", "evictions", "expirations", "refusals", "maxmemory"),
)


class Usage(NamedTuple):
    """The figures of NAMESPACE STATS.

    Attributes:
        maxmemory: the quota in bytes; 0 for none.
        fullness: the used part of the quota on the fullest shard; 0 without a quota.
        counting: a node is still counting existing keys, so `keys` and `bytes` are too low.
        whole: it is in a whole database, so one shard's quota is all that it has.
    """

    keys: int
    bytes: int
    hits: int
    misses: int
    writes: int
    evictions: int
    expirations: int
    refusals: int
    maxmemory: int
    fullness: float
    evict: bool
    counting: bool
    whole: bool = False


def node_usage(info: Mapping[str, str]) -> Iterator[tuple[str, Usage]]:
    """The namespaces in one node's INFO, with `default`. Yields nothing if none is defined."""
    for field, line in info.items():
        if field.startswith(_FIELD):
            given = dict(pair.split("=") for pair in line.split(","))
            amounts = {name: int(given[name]) for name in _SUMMED}
            fullness = amounts["bytes"] / amounts["maxmemory"] if amounts["maxmemory"] else 0.0
            evict, counting = given["evict"] == "yes", given["counting"] == "1"
            yield (
                field.removeprefix(_FIELD),
                Usage(**amounts, fullness=fullness, evict=evict, counting=counting, whole="whole" in given),
            )


def total_usage(infos: Iterable[Mapping[str, str]]) -> dict[str, Usage]:
    """Adds up the INFO of one node of each shard. The largest namespace comes first."""
    shards: dict[str, list[Usage]] = {}
    for info in infos:
        for name, usage in node_usage(info):
            shards.setdefault(name, []).append(usage)
    totals = [(name, _summed(parts)) for name, parts in shards.items()]
    return dict(sorted(totals, key=lambda pair: (-pair[1].bytes, pair[0])))


def _summed(shards: list[Usage]) -> Usage:
    """One shard without a quota lifts the quota of the whole."""
    total = Usage(
        **{field: sum(getattr(each, field) for each in shards) for field in _SUMMED},
        fullness=max(each.fullness for each in shards),
        evict=any(each.evict for each in shards),
        counting=any(each.counting for each in shards),
        whole=any(each.whole for each in shards),
    )
    if total.whole:
        return total._replace(maxmemory=max(each.maxmemory for each in shards))
    return total if all(each.maxmemory for each in shards) else total._replace(maxmemory=0)
