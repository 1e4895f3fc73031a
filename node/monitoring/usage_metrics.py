"""Metrics of namespaces and of the hit ratio forecast, from the fields of INFO.

A namespace's label is `name`, because Kubernetes's namespace has the label `namespace`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from client.inspection.namespace_usage import Usage, node_usage
from node.engine.requests.steps import Steps
from node.monitoring.hit_ratio import CURVE, NAMESPACE_PREFIX, PERCENTS, REASONS, namespace_fields
from node.monitoring.prometheus_format import Exposition

READ_COUNTERS: Final[Mapping[str, str]] = {
    "hits": "Reads that found their key.",
    "misses": "Reads that found no key.",
}
WRITE_COUNTERS: Final[Mapping[str, str]] = {
    "writes": "Writes to the namespace's keys.",
    "evictions": "Evicted keys.",
    "expirations": "Expired keys.",
    "refusals": "Writes refused with OOM.",
}


def add_usage(out: Exposition, info: Mapping[str, str]) -> Steps[None]:
    """Adds the metrics of one node. A replica reports only its reads, so that sums count each key once."""
    _add_forecast(out, "grapevine_forecast", info)
    for name, usage in node_usage(info):
        yield
        _add_namespace(out, name, usage, leads=info["role"] == "master")
        if line := info.get(NAMESPACE_PREFIX + name):
            _add_forecast(out, "grapevine_namespace_forecast", namespace_fields(line), name=name)


def _add_namespace(out: Exposition, name: str, usage: Usage, *, leads: bool) -> None:
    for field, text in ({**READ_COUNTERS, **WRITE_COUNTERS} if leads else READ_COUNTERS).items():
        out.add(f"grapevine_namespace_{field}_total", getattr(usage, field), "counter", text, name=name)
    if not leads:
        return
    out.add("grapevine_namespace_quota_bytes", usage.maxmemory, text="The quota here; 0: none.", name=name)
    out.add("grapevine_namespace_evicts", int(usage.evict), text="0 with EVICT no.", name=name)
    if not usage.counting:  # a gap in a chart is truer than a dip
        out.add("grapevine_namespace_keys", usage.keys, text="Keys of the namespace.", name=name)
        out.add("grapevine_namespace_bytes", usage.bytes, text="Memory of its keys.", name=name)


def _add_forecast(out: Exposition, prefix: str, fields: Mapping[str, str], **labels: str) -> None:
    """Hits are counts and not ratios, so that a query can add up shards with different loads."""
    if fields.get("hit_ratio_status", "off") == "off":
        return

    def add(suffix: str, value: object, text: str, **more: str) -> None:
        out.add(f"{prefix}_{suffix}", value, "gauge", text, **labels, **more)

    add("sampled_reads", fields["sampled_reads"], "Sampled reads in the forecast's window.")
    add("never_read_bytes", fields["never_read_bytes"], "Memory of keys that were written and never read.")
    if age_s := float(fields["eviction_age_seconds"]):
        add("eviction_age_seconds", age_s, "Average age of the keys that were evicted in the window.")
    if fields["hit_ratio_status"] != "ok":
        return
    reads = int(fields["hit_ratio_window_reads"])
    add("reads", reads, "All reads in the forecast's window.")
    sizes = {"actual": "hit_ratio_actual"} | {
        f"{at}%": name for at, name in zip(PERCENTS, CURVE, strict=True)
    }
    for size, name in sizes.items():
        add("hits", round(reads * float(fields[name])), "Hits in the window, by simulated size.", size=size)
    for name in REASONS:
        add("misses", fields[name], "Misses in the window, by reason.", reason=name.removeprefix("misses_"))
