"""The metrics that follow from a single field of INFO: `METRICS` by its name, `FAMILIES` by a pattern."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from client.inspection.member_health import CERTIFICATE_FIELDS
from node.monitoring.prometheus_format import Exposition

# INFO fields that redis_exporter renames. Each name gets the prefix `redis_`.
GAUGES: Final[Mapping[str, str]] = {
    "maxclients": "max_clients",
    "client_recent_max_output_buffer": "client_recent_max_output_buffer_bytes",
    "client_recent_max_input_buffer": "client_recent_max_input_buffer_bytes",
    "allocator_active": "allocator_active_bytes",
    "allocator_allocated": "allocator_allocated_bytes",
    "allocator_resident": "allocator_resident_bytes",
    "used_memory": "memory_used_bytes",
    "used_memory_rss": "memory_used_rss_bytes",
    "used_memory_peak": "memory_used_peak_bytes",
    "used_memory_lua": "memory_used_lua_bytes",
    "used_memory_vm_eval": "memory_used_vm_eval_bytes",
    "used_memory_scripts_eval": "memory_used_scripts_eval_bytes",
    "used_memory_overhead": "memory_used_overhead_bytes",
    "used_memory_startup": "memory_used_startup_bytes",
    "used_memory_dataset": "memory_used_dataset_bytes",
    "used_memory_vm_functions": "memory_used_vm_functions_bytes",
    "used_memory_scripts": "memory_used_scripts_bytes",
    "used_memory_functions": "memory_used_functions_bytes",
    "used_memory_vm_total": "memory_used_vm_total",
    "maxmemory": "memory_max_bytes",
    "mem_aof_buffer": "mem_aof_buffer_bytes",
    "mem_replication_backlog": "mem_replication_backlog_bytes",
    "mem_not_counted_for_evict": "mem_not_counted_for_eviction_bytes",
    "mem_total_replication_buffers": "mem_total_replication_buffers_bytes",
    "total_system_memory": "total_system_memory_bytes",
    "active_defrag_hits": "defrag_hits",
    "active_defrag_misses": "defrag_misses",
    "active_defrag_key_hits": "defrag_key_hits",
    "active_defrag_key_misses": "defrag_key_misses",
    "loading": "loading_dump_file",
    "rdb_last_save_time": "rdb_last_save_timestamp_seconds",
    "rdb_last_bgsave_time_sec": "rdb_last_bgsave_duration_sec",
    "rdb_current_bgsave_time_sec": "rdb_current_bgsave_duration_sec",
    "rdb_last_cow_size": "rdb_last_cow_size_bytes",
    "aof_last_rewrite_time_sec": "aof_last_rewrite_duration_sec",
    "aof_current_rewrite_time_sec": "aof_current_rewrite_duration_sec",
    "aof_last_cow_size": "aof_last_cow_size_bytes",
    "aof_current_size": "aof_current_size_bytes",
    "aof_base_size": "aof_base_size_bytes",
    "current_eviction_exceeded_time": "current_eviction_exceeded_time_ms",
    "expired_stale_perc": "expired_stale_percentage",
    "repl_backlog_size": "replication_backlog_bytes",
    "repl_backlog_active": "repl_backlog_is_active",
    "repl_backlog_histlen": "repl_backlog_history_bytes",
    "sync_full": "replica_resyncs_full",
    "sync_partial_ok": "replica_partial_resync_accepted",
    "sync_partial_err": "replica_partial_resync_denied",
}
SAME_GAUGES: Final = frozenset(
    [
        *CERTIFICATE_FIELDS.values(),
        "uptime_in_seconds",
        "process_id",
        "io_threads_active",
        "hz",
        "configured_hz",
        "connected_clients",
        "blocked_clients",
        "tracking_clients",
        "clients_in_timeout_table",
        "pubsub_clients",
        "watching_clients",
        "total_watched_keys",
        "total_blocking_keys",
        "allocator_frag_ratio",
        "allocator_frag_bytes",
        "allocator_rss_ratio",
        "allocator_rss_bytes",
        "number_of_cached_scripts",
        "number_of_functions",
        "number_of_libraries",
        "mem_fragmentation_ratio",
        "mem_fragmentation_bytes",
        "mem_clients_slaves",
        "mem_clients_normal",
        "lazyfree_pending_objects",
        "lazyfreed_objects",
        "active_defrag_running",
        "async_loading",
        "rdb_changes_since_last_save",
        "rdb_bgsave_in_progress",
        "rdb_last_bgsave_status",
        "aof_enabled",
        "aof_rewrite_in_progress",
        "aof_rewrite_scheduled",
        "aof_last_bgrewrite_status",
        "aof_last_write_status",
        "module_fork_in_progress",
        "pubsub_channels",
        "pubsub_patterns",
        "pubsubshard_channels",
        "latest_fork_usec",
        "tracking_total_keys",
        "tracking_total_items",
        "tracking_total_prefixes",
        "instantaneous_ops_per_sec",
        "instantaneous_input_kbps",
        "instantaneous_output_kbps",
        "connected_slaves",
        "repl_backlog_first_byte_offset",
        "master_repl_offset",
        "second_repl_offset",
        "slave_expires_tracked_keys",
        "slave_priority",
        "cluster_enabled",
        "instantaneous_eventloop_cycles_per_sec",
        "instantaneous_eventloop_duration_usec",
    ]
)
COUNTERS: Final[Mapping[str, str]] = {
    "total_connections_received": "connections_received_total",
    "total_commands_processed": "commands_processed_total",
    "rejected_connections": "rejected_connections_total",
    "total_net_input_bytes": "net_input_bytes_total",
    "total_net_output_bytes": "net_output_bytes_total",
    "total_net_repl_input_bytes": "net_repl_input_bytes_total",
    "total_net_repl_output_bytes": "net_repl_output_bytes_total",
    "expired_subkeys": "expired_subkeys_total",
    "expired_keys": "expired_keys_total",
    "expired_time_cap_reached_count": "expired_time_cap_reached_total",
    "evicted_keys": "evicted_keys_total",
    "evicted_clients": "evicted_clients_total",
    "total_eviction_exceeded_time": "eviction_exceeded_time_ms_total",
    "keyspace_hits": "keyspace_hits_total",
    "keyspace_misses": "keyspace_misses_total",
    "eventloop_cycles": "eventloop_cycles_total",
    "eventloop_duration_sum": "eventloop_duration_sum_usec_total",
    "used_cpu_sys": "cpu_sys_seconds_total",
    "used_cpu_user": "cpu_user_seconds_total",
    "used_cpu_sys_children": "cpu_sys_children_seconds_total",
    "used_cpu_user_children": "cpu_user_children_seconds_total",
    "used_cpu_sys_main_thread": "cpu_sys_main_thread_seconds_total",
    "used_cpu_user_main_thread": "cpu_user_main_thread_seconds_total",
    "unexpected_error_replies": "unexpected_error_replies",
    "total_error_replies": "total_error_replies",
    "total_reads_processed": "total_reads_processed",
    "total_writes_processed": "total_writes_processed",
    "dump_payload_sanitizations": "dump_payload_sanitizations",
    "rdb_saves": "rdb_saves_total",
    "migrate_cached_sockets": "migrate_cached_sockets_total",
    "client_query_buffer_limit_disconnections": "client_query_buffer_limit_disconnections_total",
    "client_output_buffer_limit_disconnections": "client_output_buffer_limit_disconnections_total",
}
OF_COMMANDS: Final[Mapping[str, str]] = {
    "calls": "commands_total",
    "usec": "commands_duration_seconds_total",
    "rejected_calls": "commands_rejected_calls_total",
    "failed_calls": "commands_failed_calls_total",
}
OF_DATABASES: Final[Mapping[str, tuple[str, float]]] = {
    "keys": ("db_keys", 1),
    "expires": ("db_keys_expiring", 1),
    "subexpiry": ("db_keys_with_expiring_fields", 1),
    "avg_ttl": ("db_avg_ttl_seconds", 0.001),
}
SEARCH_GAUGES: Final[Mapping[str, str]] = {
    "search_number_of_indexes": "Search indexes on this node.",
    "search_number_of_attributes": "Fields of all search indexes.",
    "search_total_indexed_documents": "Keys of this node in search indexes, once for each index.",
    "search_used_memory_bytes": "Memory of the search indexes.",
    "search_backfilling_indexes": "Search indexes that are still reading existing keys.",
    "search_indexing_failures": "Values that the present search indexes could not index.",
}
SEARCH_COUNTERS: Final[Mapping[str, str]] = {
    "search_fanout_requests": "Search commands that this node sent to all shards.",
    "search_fanout_retries": "Repetitions of those, after a moved slot or a missing answer.",
    "search_fanout_failures": "Search commands across shards that ended with an error.",
    "search_partial_results": "Replies with SOMESHARDS that may lack some slots.",
}
BUDGET_GAUGES: Final[Mapping[str, str]] = {
    "memory_limit": "The memory limit of the whole process; 0: none.",
    "memory_limit_for_data": "What memory-limit leaves for keys and indexes now; 0: no limit.",
    "maxmemory_clients": "The memory limit of all clients together; 0: none.",
}
COMPRESSION_GAUGES: Final[Mapping[str, str]] = {
    "compression_enabled": "Whether value-compression is on.",
    "compression_ratio": "The plain size of the data, divided by its real size.",
    "compression_plain_bytes": "The memory that the data would use without compression.",
    "compression_capacity_bytes": "An estimate of the plain size that fills maxmemory; 0: no limit.",
    "compression_values": "Values that are compressed.",
    "compression_saved_bytes": "The memory that compression saves.",
    "compression_dictionaries": "Dictionaries in use.",
    "compression_dictionary_bytes": "The memory of the dictionaries, outside maxmemory.",
}
COMPRESSION_COUNTERS: Final[Mapping[str, str]] = {
    "compression_compressions": "How often a value was compressed.",
    "compression_decompressions": "How often a value was decompressed.",
    "compression_failures": "Values that did not shrink.",
}
STATUS_NUMBERS: Final[Mapping[str, str]] = {"ok": "1", "err": "0"}


class FieldMetric(NamedTuple):
    """The metric of one field. `per_second` converts a time: so many of the field's units make a second."""

    name: str
    kind: str = "gauge"
    text: str = ""
    per_second: int = 0

    def add_to(self, out: Exposition, value: str) -> None:
        number = int(value) / self.per_second if self.per_second else STATUS_NUMBERS.get(value, value)
        out.add(self.name, number, self.kind, self.text)


METRICS: Final[Mapping[str, FieldMetric]] = {
    **{field: FieldMetric(f"redis_{field}") for field in SAME_GAUGES},
    **{field: FieldMetric(f"redis_{name}") for field, name in GAUGES.items()},
    # Some of the exporter's counters lack the suffix _total, which the type `counter` requires.
    **{
        field: FieldMetric(f"redis_{name}", "counter" if name.endswith("_total") else "untyped")
        for field, name in COUNTERS.items()
    },
    **{
        field: FieldMetric(f"grapevine_{field}", text=text)
        for field, text in {**SEARCH_GAUGES, **COMPRESSION_GAUGES}.items()
    },
    **{
        field: FieldMetric(f"grapevine_{field}_total", "counter", text)
        for field, text in {**SEARCH_COUNTERS, **COMPRESSION_COUNTERS}.items()
    },
    **{field: FieldMetric(f"grapevine_{field}_bytes", text=text) for field, text in BUDGET_GAUGES.items()},
    "compression_time_us": FieldMetric(
        "grapevine_compression_seconds_total",
        "counter",
        "Time spent on compressing and decompressing.",
        per_second=1_000_000,
    ),
    "grapevine_crossslot_errors": FieldMetric(
        "grapevine_crossslot_errors_total",
        "counter",
        "Requests that the proxy refused for keys in several slots.",
    ),
    "repl_throttle_active": FieldMetric(
        "grapevine_repl_throttle_active",
        text="Whether writers have waited for a replica or a slot move within the last second.",
    ),
    "repl_throttle_waited_ms": FieldMetric(
        "grapevine_repl_throttle_seconds_total",
        "counter",
        "Time for which writers have waited for replicas and slot moves.",
        per_second=1_000,
    ),
}


def add_field(out: Exposition, name: str, value: str) -> None:
    """Adds the metrics of one field of INFO, if it has any."""
    if metric := METRICS.get(name):
        metric.add_to(out, value)
        return
    for pattern, add in FAMILIES.items():
        if found := pattern.fullmatch(name):
            add(out, found[1], value)
            return


def _add_account(out: Exposition, account: str, value: str) -> None:
    text = "Memory of this process, by account."
    out.add("grapevine_memory_account_bytes", value, text=text, account=account)


def _add_limit_step(out: Exposition, step: str, value: str) -> None:
    if value.isdecimal():
        text = "How often the process gave way near memory-limit, by step."
        out.add("grapevine_memory_limit_steps_total", value, "counter", text=text, step=step)


def _add_command(out: Exposition, command: str, value: str) -> None:
    for key, number in _pairs(value).items():
        if key in OF_COMMANDS:
            amount = float(number) / 1e6 if key == "usec" else number
            out.add(f"redis_{OF_COMMANDS[key]}", amount, "counter", cmd=command)


def _add_error(out: Exposition, code: str, value: str) -> None:
    count, *_ = _pairs(value).values()
    out.add("redis_errors_total", count, "counter", err=code)


def _add_database(out: Exposition, database: str, value: str) -> None:
    for key, number in _pairs(value).items():
        if key in OF_DATABASES:
            name, unit = OF_DATABASES[key]
            out.add(f"redis_{name}", float(number) * unit, db=database)


def _add_replica(out: Exposition, _number: str, value: str) -> None:
    replica = _pairs(value)
    labels = {f"slave_{key}": replica[key] for key in ("ip", "port", "state")}
    out.add("redis_connected_slave_offset_bytes", replica["offset"], **labels)
    out.add("redis_connected_slave_lag_seconds", replica["lag"], **labels)


def _pairs(value: str) -> dict[str, str]:
    """Reads a value of the form `a=1,b=2`."""
    parts = (part.partition("=") for part in value.split(","))
    return {key: number for key, _, number in parts}


# Each function gets the pattern's group, which names what the field is about, and the field's value.
FAMILIES: Final[Mapping[re.Pattern[str], Callable[[Exposition, str, str], None]]] = {
    re.compile(r"cmdstat_(.*)"): _add_command,
    re.compile(r"errorstat_(.*)"): _add_error,
    re.compile(r"(db\d+)"): _add_database,
    re.compile(r"slave(\d+)"): _add_replica,
    re.compile(r"mem_account_(.*)"): _add_account,
    re.compile(r"memory_limit_(.*)"): _add_limit_step,
}
