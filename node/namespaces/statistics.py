"""What each namespace uses, for NAMESPACE STATS and INFO. It reads only counters, so it works in a halt."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from node.config.namespace_definitions import DEFAULT
from node.engine.reports.kept import keep_while_none

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

INFO_PREFIX: Final = "namespace_"
COUNTERS: Final = ("hits", "misses", "writes", "evictions", "expirations", "refusals")
_AMOUNTS: Final = ("keys", "bytes", *COUNTERS, "maxmemory")


def statistics(engine: Engine) -> dict[str, dict[str, int]]:
    """The reply of NAMESPACE STATS: the figures of each namespace, and of `default`."""
    namespaces = engine.keyspace.namespaces
    if namespaces is None:
        return {DEFAULT: _of_whole_node(engine)}
    quotas = {each.name: each.quota_bytes for each in namespaces.limits}
    found = namespaces.statistics()
    for name, figures in found.items():
        figures.update(maxmemory=quotas.get(name, 0), counting=figures.pop("counting"))
    for name in _in_whole_databases(engine):
        found[name]["whole"] = 1
    return found


def _in_whole_databases(engine: Engine) -> set[str]:
    """The namespaces whose keys are all on one shard, so that their quota counts once."""
    namespaces, layout = engine.keyspace.namespaces, engine.database_layout
    limits = [each for each in namespaces.limits if each.name != DEFAULT] if namespaces else []
    is_spread = {
        each.name
        for each in limits
        if each.database or not all(map(layout.is_of_whole, each.prefixes or (b"",)))
    }
    return {each.name for each in limits} - is_spread


def _of_whole_node(engine: Engine) -> dict[str, int]:
    keyspace = engine.keyspace
    keys = sum(map(keyspace.size, range(keyspace.shown_count)))
    memory = keyspace.memory()
    return {
        "keys": keys,
        "bytes": keys and memory["used_bytes"] + memory["saved_bytes"],
        "hits": keyspace.hits,
        "misses": keyspace.misses,
        "writes": sum(row.calls - row.failed for row in engine.registry.used() if "write" in row.spec.flags),
        "evictions": keyspace.evicted,
        "expirations": keyspace.expired,
        "refusals": engine.errors_by_code.get(b"OOM", 0) + engine.event_counts["memcached_refusals"],
        "maxmemory": 0,
        "counting": 0,
    }


def unprotected_bytes(engine: Engine) -> int | None:
    """The size of the served keys outside namespaces with EVICT no; None without one, and while counting."""
    namespaces = engine.keyspace.namespaces
    if namespaces is None or not (protected := {each.name for each in namespaces.limits if not each.evicts}):
        return None
    found = namespaces.statistics()
    if any(figures["counting"] for figures in found.values()):
        return None
    plain_bytes = sum(figures["bytes"] for name, figures in found.items() if name not in protected)
    return plain_bytes - namespaces.unprotected_saved_bytes


def summed(shards: Sequence[Mapping[str, int]]) -> dict[str, int]:
    """One namespace's figures in a cluster. One shard without a quota lifts the quota of the whole."""
    sums = {field: sum(each[field] for each in shards) for field in _AMOUNTS}
    if not all(each["maxmemory"] for each in shards):
        sums["maxmemory"] = 0
    sums["counting"] = max(each["counting"] for each in shards)
    if any("whole" in each for each in shards):
        sums |= {"maxmemory": max(each["maxmemory"] for each in shards), "whole": 1}
    return sums


def info_value(figures: Mapping[str, int], *, evicts: bool) -> str:
    """One namespace's line of INFO, after the colon."""
    amounts = ",".join([f"{field}={figures[field]}" for field in _AMOUNTS])
    whole = ",whole=1" if "whole" in figures else ""
    return f"{amounts},evict={'yes' if evicts else 'no'},counting={figures['counting']}{whole}"


def namespace_fields(engine: Engine) -> Iterator[tuple[str, object]]:
    """The section `namespaces` of INFO."""
    if (namespaces := engine.keyspace.namespaces) is None:
        keep_while_none(engine.keyspace, "namespaces")
    else:
        protected = {each.name for each in namespaces.limits if not each.evicts}
        for name, figures in statistics(engine).items():
            yield INFO_PREFIX + name, info_value(figures, evicts=name not in protected)
