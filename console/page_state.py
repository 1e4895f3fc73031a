"""Builds the JSON that the page renders, from one poll of all members. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import asdict, replace
from typing import Any, Final

from client.inspection.cluster_view import ClusterView, Row, build_rows, missing_shards, parse_slot_text
from client.inspection.databases import databases_of
from client.inspection.failover_history import ElectionReport
from client.inspection.health import read_only_state
from client.inspection.node_view import NodeView, Views, keys_by_database
from client.text import many, plain
from console.advice import advise
from console.members import SampleRates, client_count, hit_ratio, percentile, shard_numbers, slow_log_of
from deploy.advice.compression import compression_in_use
from deploy.advice.hit_ratio import Measured, hit_ratio_advice
from foundation.slots import SLOT_COUNT
from gossip.shape import Shape

SLOW_ROWS_MAX: Final = 20
WORDS_MAX: Final = 8
WORD_CHARS: Final = 40
PHASES: Final = (
    ("detection", "suspected-for-ms"),
    ("election delay", "waited-ms"),
    ("votes", "voted-ms"),
    ("first lease", "served-after-ms"),
)

Json = dict[str, Any]


def build_state(
    members: Views, rates: Mapping[str, SampleRates], elections: Iterable[ElectionReport] = ()
) -> Json:
    """Builds the response of /console/state.

    Args:
        rates: by address, for each member that answered.
    """
    rows = build_rows(members)
    views = {str(address): each for address, each in members.items() if isinstance(each, NodeView)}
    names = {row.id: row.address for row in rows if row.id}
    shards = shard_numbers(members, rows)
    advice = advise(members, rows)
    forecast = hit_ratio_advice(members)
    return {
        "level": "good" if not advice else "bad" if advice[0].level == "bad" else "warn",
        "headline": f"{_headline(rows, [each.what for each in advice])} {read_only_state(members)}".rstrip(),
        "advice": [{"level": each.level, "what": each.what, "do": each.do} for each in advice],
        "missing": missing_shards(members),
        "shape": _shape(views),
        "slots": not any(each.plain for each in views.values()) and any(row.slots for row in rows),
        "totals": _totals(views, rates) | _hits(views, rates, forecast.total),
        "forecast": asdict(replace(forecast, namespaces={})),  # those have their own view
        "databases": [asdict(each) for each in databases_of(members)],
        "key_counts": _key_counts(members),
        "members": [_member(row, views.get(row.address), rates.get(row.address)) for row in rows],
        "slow": _slow(views),
        "failovers": [_failover(each, names, shards) for each in elections],
    }


def _shape(views: Mapping[str, NodeView]) -> str:
    """What the wanted shape still needs; '' for nothing."""
    shape = next((each.shape for each in views.values() if each.shape is not None), None)
    if shape is None or not shape.to_do:
        return ""
    return f"Scaling to {Shape(shape.shards, shape.replicas)}: {shape.to_do}."


def _headline(rows: list[Row], troubles: list[str]) -> str:
    if troubles:
        return troubles[0] if len(troubles) == 1 else f"{troubles[0]} And {len(troubles) - 1} more."
    if all(row.state == "stand-alone" for row in rows):
        who = "The node answers. It is" if len(rows) == 1 else f"All {len(rows)} nodes answer. Each is"
        return f"{who} stand-alone, so its data has no replica."
    shards = len({row.shard for row in rows if row.shard})
    nodes = sum(row.role in ("primary", "replica") for row in rows)
    parts = f"{many(shards, 'shard')}, {many(nodes, 'node')}"
    return f"Healthy: {parts}, all slots are served, all replicas are in sync."


def _totals(views: Mapping[str, NodeView], rates: Mapping[str, SampleRates]) -> Json:
    primaries = [each for each in views.values() if each.role == "primary"]
    latencies: Counter[int] = Counter()
    for each in rates.values():
        latencies.update(each.latencies)
    nodes = [each for at, each in rates.items() if views[at].role != "router"]  # or requests count twice
    requests = [each.requests_s for each in nodes if each.requests_s is not None]
    return {
        "requests_s": sum(requests) if requests else None,
        "p50_us": percentile(latencies, 50),
        "p99_us": percentile(latencies, 99),
        "keys": sum(each.keys for each in primaries),
        "memory_bytes": sum(each.number("used_memory") for each in primaries),
        "memory_max_bytes": sum(each.number("maxmemory") for each in primaries),
        "disk_bytes": sum(each.number("tiering_stored_bytes") for each in primaries),
        "compression": (found := compression_in_use(primaries))
        and {"factor": found.factor, "time_share": found.time_share},
        "clients": sum(map(client_count, views.values())),
        "evicted": sum(each.number("evicted_keys") for each in primaries),
    }


def _hits(views: Mapping[str, NodeView], rates: Mapping[str, SampleRates], measured: Measured | None) -> Json:
    """The hit ratio, and the time that it covers if that is longer than one poll.

    The forecast's window comes first. Its counts are exact without a curve, but lack the replicas' reads.
    """
    reads = sum(each.hits + each.misses for each in rates.values())
    if measured is not None and measured.reads and (measured.curve or measured.reads >= reads):
        return {"hit_ratio": measured.hit_ratio, "hit_ratio_window_s": measured.window_s}
    if (ratio := hit_ratio(rates.values())) is not None:
        return {"hit_ratio": ratio}
    hits = sum(each.number("keyspace_hits") for each in views.values())
    reads = hits + sum(each.number("keyspace_misses") for each in views.values())
    if not reads:
        return {"hit_ratio": None}
    return {"hit_ratio": hits / reads, "hit_ratio_window_s": max(each.uptime_s for each in views.values())}


def _key_counts(members: Views) -> list[tuple[int, int]]:
    """The number and the keys of each database that clients can reach, the one with the most keys first."""
    counts = Counter({each.number: each.keys for each in databases_of(members) if each.kind != "hidden"})
    for view in () if counts else ClusterView.of(members).shards():  # without cluster mode
        counts.update(keys_by_database(view.info))
    return counts.most_common()


def _member(row: Row, member: NodeView | None, rates: SampleRates | None) -> Json:
    entry: Json = {
        "name": row.node, "address": row.address, "role": row.role, "shard": row.shard, "state": row.state,
        "slots": row.slots, "part": sum(1 for _ in parse_slot_text(row.slots)) / SLOT_COUNT,
    }  # fmt: skip
    if member is None or rates is None:
        return entry
    return entry | {
        "zone": member.info.get("zone", ""),
        "version": member.version,
        "uptime_s": member.uptime_s,
        "keys": member.keys,
        "memory_bytes": member.number("used_memory"),
        "memory_max_bytes": member.number("maxmemory"),
        "tier_state": member.info.get("tiering_state", ""),
        "disk_bytes": member.number("tiering_stored_bytes"),
        "disk_max_bytes": member.number("tiering_capacity_bytes"),
        "clients": client_count(member),
        "hot_keys": member.number("grapevine_hot_keys"),
        "requests_s": rates.requests_s,
        "p99_us": percentile(rates.latencies, 99),
    }


def _slow(views: Mapping[str, NodeView]) -> list[Json]:
    """Of all nodes, the slowest first."""
    calls = [(each, address) for address, member in views.items() for each in slow_log_of(member)]
    calls.sort(key=lambda pair: -pair[0].duration_us)
    return [
        {
            "node": address,
            "time_s": call.unix_s,
            "us": call.duration_us,
            "command": " ".join(plain(word, WORD_CHARS) for word in call.words[:WORDS_MAX])
            + (f" ... ({len(call.words)} words)" if len(call.words) > WORDS_MAX else ""),
            "client": plain(call.client.encode()),
        }
        for call, address in calls[:SLOW_ROWS_MAX]
    ]


def _failover(entry: ElectionReport, names: Mapping[str, str], shards: Mapping[str, int]) -> Json:
    old = entry.text("old-primary")
    old = names.get(old, f"the former member {old[:8]}")
    won = bool(entry.ms("new-epoch"))

    # A primary that has restarted stands for election in its own shard.
    if old == str(entry.node):
        title = "became primary again" if won else f"asked to be primary again: {entry.text('outcome')}"
    else:
        title = f"took over from {old}" if won else f"asked to take over from {old}: {entry.text('outcome')}"
    number = shards.get(entry.text("shard"))
    title = f"{f'Shard {number}: ' if number else ''}{entry.node} {title}"

    steps = [("reason", entry.text("reason"))]
    if won:
        steps.append(("lost", entry.text("lost")))
    return {
        "time_ms": entry.unix_ms, "won": won, "title": title, "steps": steps, "took": entry.ms("took-ms"),
        "phases": [
            (name, int(entry.account[field]))
            for name, field in PHASES
            if entry.ms(field)
        ],
    }  # fmt: skip
