"""Computes a node's CloudWatch metrics from two INFO replies. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final

from node.commands import all_commands

NAMESPACE: Final = "AWS/ElastiCache"

# Counters, reported as the increase since the last sample.
COUNTERS: Final = {
    "CacheHits": "keyspace_hits",
    "CacheMisses": "keyspace_misses",
    "Evictions": "evicted_keys",
    "Reclaimed": "expired_keys",
    "NewConnections": "total_connections_received",
    "NetworkBytesIn": "total_net_input_bytes",
    "NetworkBytesOut": "total_net_output_bytes",
    "ReplicationBytes": "total_net_repl_output_bytes",
}
TIERING_COUNTERS: Final = {
    "BytesReadFromDisk": "tiering_read_bytes",
    "BytesWrittenToDisk": "tiering_written_bytes",
    "NumItemsReadFromDisk": "tiering_fetched_values",
    "NumItemsWrittenToDisk": "tiering_spilled_values",
}
TIER_MARK: Final = "/"  # between a metric's name and its dimension Tier, in the metrics store
LEVELS: Final = {
    "BytesUsedForCache": "used_memory",
    "CurrConnections": "connected_clients",
    "MemoryFragmentationRatio": "mem_fragmentation_ratio",
    "SaveInProgress": "rdb_bgsave_in_progress",
}
_BASED: Final = {
    "bitmap": "BitmapBasedCmds",
    "bloom": "BloomFilterBasedCmds",
    "generic": "KeyBasedCmds",
    "geo": "GeoSpatialBasedCmds",
    "hash": "HashBasedCmds",
    "hyperloglog": "HyperLogLogBasedCmds",
    "json": "JsonBasedCmds",
    "list": "ListBasedCmds",
    "pubsub": "PubSubBasedCmds",
    "scripting": "EvalBasedCmds",
    "search": "SearchBasedCmds",
    "set": "SetBasedCmds",
    "sorted-set": "SortedSetBasedCmds",
    "stream": "StreamBasedCmds",
    "string": "StringBasedCmds",
}
_UNITS: Final = {
    "BytesReadFromDisk": "Bytes",
    "BytesReadIntoMemcached": "Bytes",
    "BytesUsedForCache": "Bytes",
    "BytesUsedForCacheItems": "Bytes",
    "BytesWrittenOutFromMemcached": "Bytes",
    "BytesWrittenToDisk": "Bytes",
    "CPUUtilization": "Percent",
    "DatabaseCapacityUsagePercentage": "Percent",
    "DatabaseMemoryUsagePercentage": "Percent",
    "EngineCPUUtilization": "Percent",
    "FreeableMemory": "Bytes",
    "NetworkBytesIn": "Bytes",
    "NetworkBytesOut": "Bytes",
    "ReplicationBytes": "Bytes",
    "ReplicationLag": "Seconds",
    "SwapUsage": "Bytes",
    "UnusedMemory": "Bytes",
    "CacheHitRate": "None",
    "MemoryFragmentationRatio": "None",
}
_KINDS: Final = {spec.name: spec for spec in all_commands()}


def unit_of(name: str) -> str:
    return _UNITS.get(name, "Count")


def node_metrics(
    now: Mapping[str, str], before: Mapping[str, str] | None, elapsed_s: float
) -> dict[str, float]:
    """Computes the available metrics.

    Args:
        now: the fields of INFO, `commandstats` included.
        before: the same `elapsed_s` ago, of the same process; None: rates are not known yet.
    """
    found = {name: _number(now, field) for name, field in LEVELS.items()}
    limit = _number(now, "maxmemory")
    if limit:
        found["DatabaseMemoryUsagePercentage"] = 100 * _number(now, "used_memory") / limit
        used = _number(now, "used_memory") + _number(now, "tiering_stored_bytes")
        used += _number(now, "compression_saved_bytes")
        room = _number(now, "compression_capacity_bytes") or limit + _number(now, "tiering_capacity_bytes")
        found["DatabaseCapacityUsagePercentage"] = 100 * used / room
    databases = [
        dict(_pairs(value)) for name, value in now.items() if name[:2] == "db" and name[2:].isdigit()
    ]
    found["CurrItems"] = float(sum(int(each.get("keys", 0)) for each in databases))
    found["CurrVolatileItems"] = float(sum(int(each.get("expires", 0)) for each in databases))
    if "tiering_state" in now:
        found |= _by_tier(now, found["CurrItems"])
    is_primary = now.get("role") != "slave"
    found["IsPrimary"] = found["IsMaster"] = float(is_primary)
    if not is_primary:
        found["MasterLinkHealthStatus"] = float(now.get("master_link_status") == "up")
    if before is None or before.get("run_id") != now.get("run_id"):
        return found
    for name, field in COUNTERS.items():
        found[name] = _grown(now, before, field)
    if "tiering_state" in now:
        found |= {name: _grown(now, before, field) for name, field in TIERING_COUNTERS.items()}
        found["NumItemsWrittenToDisk"] -= _grown(now, before, "tiering_spills_without_write")
    asked = found["CacheHits"] + found["CacheMisses"]
    if asked:
        found["CacheHitRate"] = found["CacheHits"] / asked
    for name, part in (("CPUUtilization", ""), ("EngineCPUUtilization", "_main_thread")):
        used_s = _grown(now, before, f"used_cpu_sys{part}") + _grown(now, before, f"used_cpu_user{part}")
        found[name] = min(100.0, 100 * used_s / elapsed_s)
    return found | _commands(now, before)


def _by_tier(info: Mapping[str, str], keys: float) -> dict[str, float]:
    on_disk = min(keys, _number(info, "tiering_stored_values"))  # a full sync holds two data sets
    return {
        f"CurrItems{TIER_MARK}Memory": keys - on_disk,
        f"CurrItems{TIER_MARK}SSD": on_disk,
        f"BytesUsedForCache{TIER_MARK}Memory": _number(info, "used_memory"),
        f"BytesUsedForCache{TIER_MARK}SSD": _number(info, "tiering_stored_bytes"),
    }


def _commands(now: Mapping[str, str], before: Mapping[str, str]) -> dict[str, float]:
    """How many commands of each kind there were."""
    found = Counter(dict.fromkeys((*_BASED.values(), "GetTypeCmds", "SetTypeCmds"), 0))
    for field, value in now.items():
        name = field.removeprefix("cmdstat_")
        spec = _KINDS.get(name.partition("|")[0])
        if name == field or spec is None:
            continue
        calls = _calls(value) - _calls(before.get(field, ""))
        if spec.group in _BASED:
            found[_BASED[spec.group]] += calls
        if "write" in spec.flags:
            found["SetTypeCmds"] += calls
        elif "readonly" in spec.flags:
            found["GetTypeCmds"] += calls
    return {name: float(count) for name, count in found.items()}


def _calls(value: str) -> int:
    return int(dict(_pairs(value)).get("calls", 0))


def _pairs(value: str) -> list[tuple[str, str]]:
    """`keys=3,expires=1`"""
    return [(name, text) for name, found, text in (each.partition("=") for each in value.split(",")) if found]


def _number(info: Mapping[str, str], field: str) -> float:
    return float(info.get(field) or 0)


def _grown(now: Mapping[str, str], before: Mapping[str, str], field: str) -> float:
    return max(0.0, _number(now, field) - _number(before, field))
