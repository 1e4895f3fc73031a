"""The Prometheus metrics of a process.

    redis_*       the fields of INFO, with the names and labels of redis_exporter, so that its dashboards and
                  alerts keep working
    grapevine_*   metrics that Redis lacks: leadership, leases, failovers and the sizes of slots

Histograms have fixed bounds, so they can be summed across nodes.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final

import trio

from client.inspection.problems import CERTIFICATE_FIELDS, disk_failure, is_left_out, write_refusal
from client.topology import parse_fields
from node.cluster.member_node import ClusterNode
from node.monitoring.http import HttpRequest, HttpResponse, Page
from node.monitoring.info import render
from node.monitoring.prometheus_format import Exposition, Tally
from node.monitoring.readiness import healthz, readyz
from node.monitoring.slot_metrics import SlotMetrics
from node.monitoring.usage_metrics import add_usage

if TYPE_CHECKING:
    from node.context import ProcessContext

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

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
TIERING_GAUGES: Final[Mapping[str, str]] = {
    "tiering_stored_bytes": "Size of the values on disk.",
    "tiering_stored_values": "Values on disk.",
    "tiering_capacity_bytes": "The most that the values on disk may take.",
    "tiering_file_bytes": "Size of the file in tiering-dir.",
    "tiering_file_system_full": "Whether the file system is full before tiering-max-bytes is reached.",
}
TIERING_COUNTERS: Final[Mapping[str, str]] = {
    "tiering_spilled_values": "Values that moved to disk.",
    "tiering_spilled_bytes": "Size of the values that moved to disk.",
    "tiering_fetched_values": "Values that moved back to RAM.",
    "tiering_blocking_fetches": "Reads from disk in the middle of a command.",
    "tiering_commands_waited_for_reads": "Commands that waited for values from disk.",
    "tiering_commands_waited_for_room": "Commands that waited until values had moved to disk.",
    "tiering_read_bytes": "Bytes read from the file in tiering-dir.",
    "tiering_written_bytes": "Bytes written to the file in tiering-dir, also by compaction.",
    "tiering_damaged_values": "Values whose checksum on disk was wrong.",
    "tiering_read_errors": "Failed reads of the file in tiering-dir.",
    "tiering_write_errors": "Failed writes to the file in tiering-dir.",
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
INSTANCE: Final = (
    *("role", "redis_version", "grapevine_version", "redis_mode", "os", "maxmemory_policy", "tcp_port"),
    *("run_id", "process_id", "master_replid"),
)
CALL_BOUNDS_US: Final = tuple((1024 << power) // 1000 for power in range(24))  # 1 us to 8.6 s, Redis's


async def metrics(process: ProcessContext, slots: SlotMetrics | None = None) -> str:
    """The text of /metrics for this process. It is built in steps, so that clients are served meanwhile.

    Args:
        slots: None leaves out the metrics of slots.
    """
    out = Exposition()
    out.add("redis_up", 1, text="Always 1 while the process is running.")
    info = parse_fields(render(process, ("everything",)))
    for name, value in info.items():
        _add_field(out, name, value)
    out.add(
        "redis_start_time_seconds", process.meter.started_s, text="Unix time at which the process started."
    )
    out.add(
        "redis_instance_info", 1, text="Version, mode and role of this process, as labels.",
        **{name: info.get(name, "") for name in INSTANCE},
    )  # fmt: skip
    _add_link(out, info)
    _add_following(out, info)
    _add_backups(out, info)
    _add_tiering(out, info)
    _add_health(out, info)
    _add_risks(out, process, info)
    await trio.lowlevel.checkpoint()
    await add_usage(out, info)
    await _add_calls(out, process)
    _add_cluster(out, process)
    if slots is not None:
        await slots.add_to(out, leads=not process.is_replica)
    return str(out)


def _add_field(out: Exposition, name: str, value: str) -> None:
    """Adds the metrics that redis_exporter derives from one INFO field."""
    if name in COUNTERS:
        wanted = f"redis_{COUNTERS[name]}"
        # Two of the exporter's counters lack the suffix _total, which the type `counter` requires.
        out.add(wanted, value, "counter" if wanted.endswith("_total") else "untyped")
    elif name in GAUGES or name in SAME_GAUGES:
        out.add(f"redis_{GAUGES.get(name, name)}", {"ok": 1, "err": 0}.get(value, value))
    elif name in SEARCH_GAUGES:
        out.add(f"grapevine_{name}", value, text=SEARCH_GAUGES[name])
    elif name in SEARCH_COUNTERS:
        out.add(f"grapevine_{name}_total", value, "counter", text=SEARCH_COUNTERS[name])
    elif name.startswith("compression_"):
        _add_compression(out, name, value)
    elif name in BUDGET_GAUGES:
        out.add(f"grapevine_{name}_bytes", value, text=BUDGET_GAUGES[name])
    elif name == "grapevine_crossslot_errors":
        text = "Requests that the proxy refused for keys in several slots."
        out.add("grapevine_crossslot_errors_total", value, "counter", text=text)
    elif name == "repl_throttle_active":
        text = "Whether writers have waited for a replica or a slot move within the last second."
        out.add("grapevine_repl_throttle_active", value, text=text)
    elif name == "repl_throttle_waited_ms":
        text = "Time for which writers have waited for replicas and slot moves."
        out.add("grapevine_repl_throttle_seconds_total", int(value) / 1000, "counter", text=text)
    elif name.startswith("mem_account_"):
        text = "Memory of this process, by account."
        out.add("grapevine_memory_account_bytes", value, text=text, account=name.removeprefix("mem_account_"))
    elif name.startswith("memory_limit_") and value.isdecimal():
        text = "How often the process gave way near memory-limit, by step."
        out.add(
            "grapevine_memory_limit_steps_total",
            value,
            "counter",
            text=text,
            step=name.removeprefix("memory_limit_"),
        )
    else:
        _add_record(out, name, value)


def _add_record(out: Exposition, name: str, value: str) -> None:
    """Adds a field of the form `a=1,b=2`: that of a command, an error, a database or a replica."""
    if name.startswith("cmdstat_"):
        command = name.removeprefix("cmdstat_")
        for key, number in _pairs(value):
            if key in OF_COMMANDS:
                amount = float(number) / 1e6 if key == "usec" else number
                out.add(f"redis_{OF_COMMANDS[key]}", amount, "counter", cmd=command)
    elif name.startswith("errorstat_"):
        (_, count), *_ = _pairs(value)
        out.add("redis_errors_total", count, "counter", err=name.removeprefix("errorstat_"))
    elif name.startswith("db") and name[2:].isdecimal():
        for key, number in _pairs(value):
            if key in OF_DATABASES:
                wanted, unit = OF_DATABASES[key]
                out.add(f"redis_{wanted}", float(number) * unit, db=name)
    elif name.startswith("slave") and name[5:].isdecimal():
        replica = dict(_pairs(value))
        labels = {f"slave_{key}": replica[key] for key in ("ip", "port", "state")}
        out.add("redis_connected_slave_offset_bytes", replica["offset"], **labels)
        out.add("redis_connected_slave_lag_seconds", replica["lag"], **labels)


def _pairs(value: str) -> Iterator[tuple[str, str]]:
    for part in value.split(","):
        key, _, number = part.partition("=")
        yield key, number


def _add_link(out: Exposition, info: Mapping[str, str]) -> None:
    """Adds the metrics of a replica's link to its primary."""
    if "master_host" not in info:
        return
    primary = {"master_host": info["master_host"], "master_port": info["master_port"]}
    out.add("redis_slave_info", 1, **primary, read_only=info["slave_read_only"])
    out.add("redis_master_link_up", int(info["master_link_status"] == "up"), **primary)
    out.add("redis_master_last_io_seconds_ago", info["master_last_io_seconds_ago"], **primary)
    out.add("redis_master_sync_in_progress", info["master_sync_in_progress"], **primary)
    out.add("redis_slave_repl_offset", info["slave_repl_offset"], **primary)


async def _add_calls(out: Exposition, process: ProcessContext) -> None:
    slow_log = process.slow_commands.slow_log
    out.add("redis_slowlog_length", len(slow_log), text="Entries in the slow log.")
    ticks_per_us = process.engine.ticks_per_us
    if not ticks_per_us:
        return
    for command in process.engine.registry.used():
        tally = Tally(CALL_BOUNDS_US)
        for ticks, calls in command.latencies():
            tally.add(ticks / ticks_per_us, calls)
        if tally.count:
            tally.total = round(command.ticks / ticks_per_us)
            text = "Command latency, in microseconds."
            out.histogram("redis_commands_latencies_usec", tally, text, cmd=command.name)
            await trio.lowlevel.checkpoint()


def _add_cluster(out: Exposition, process: ProcessContext) -> None:
    member = process.cluster
    if member is None:
        return
    topology, health = member.topology, member.health
    ranges = topology.ranges()
    served = sum(
        last - first + 1
        for first, last, shard_id in ranges
        if (primary := topology.primary_of(shard_id)) is not None and primary.usable
    )
    states = [each.status for each in topology.members.values()]
    for name, value in (
        ("state", int(health.ok)),
        ("slots_assigned", topology.slots_assigned()),
        ("slots_ok", served),
        ("slots_fail", topology.slots_assigned() - served),
        ("known_nodes", sum(each.kind == "node" for each in topology.members.values())),
        ("size", len({shard_id for _, _, shard_id in ranges})),
        ("current_epoch", topology.epoch),
    ):
        out.add(f"redis_cluster_{name}", value)
    for status in sorted(set(states)):
        out.add(
            "grapevine_members", states.count(status), text="Members by status, as seen from here.",
            status=status,
        )  # fmt: skip
    silence_ms = member.service.now_ms() - member.service.majority_heard_ms()
    out.add(
        "grapevine_majority_silence_seconds", max(0, silence_ms) / 1000,
        text="Time since the last contact with a majority of the voters.",
    )  # fmt: skip
    statistics = member.service.statistics()
    out.add("grapevine_gossip_received_bytes_total", statistics.bytes_in, "counter")
    out.add("grapevine_gossip_sent_bytes_total", statistics.bytes_out, "counter")
    for reason, count in sorted(statistics.dropped.items()):
        out.add(
            "grapevine_gossip_dropped_total", count, "counter", "Dropped cluster bus messages, by reason.",
            reason=reason,
        )  # fmt: skip
    if isinstance(member, ClusterNode):
        _add_shard(out, member)


def _add_following(out: Exposition, info: Mapping[str, str]) -> None:
    if mode := info.get("grapevine_follow_mode"):
        text = "Whether this node refuses writes because its cluster follows another one or is fenced."
        out.add("grapevine_follow_read_only", int(mode != "none"), text=text)
    if source := info.get("grapevine_follow_source"):
        out.add("grapevine_follow_source_info", 1, text="The source that is followed.", source=source)
    if "grapevine_follow_in_sync" not in info:
        return
    in_sync, lag_bytes = info["grapevine_follow_in_sync"], info["grapevine_follow_lag_bytes"]
    out.add("grapevine_follow_in_sync", in_sync, text="Whether all slots receive the source's stream.")
    out.add("grapevine_follow_lag_bytes", lag_bytes, text="Bytes of the source that are not applied yet.")
    if (lag_ms := int(info["grapevine_follow_lag_ms"])) >= 0:
        out.add("grapevine_follow_lag_seconds", lag_ms / 1000, text="Upper bound of the copy's age.")


def _add_backups(out: Exposition, info: Mapping[str, str]) -> None:
    if age_s := info.get("grapevine_backup_age_seconds"):
        text = "Age of the newest whole automatic backup; without one, the time since scheduling began."
        out.add("grapevine_backup_age_seconds", age_s, text=text)
        failed = int(info["grapevine_backup_last_status"] == "err")
        out.add(
            "grapevine_backup_failed", failed, text="Whether the last automatic backup or listing failed."
        )


def _add_health(out: Exposition, info: Mapping[str, str]) -> None:
    """Adds what the rules need that match the problems of client/inspection/health.py."""
    if "grapevine_disk_failure" not in info:  # a router
        return
    text = "Whether this primary refuses all writes, because of its disk or for lack of replicas."
    out.add("grapevine_writes_refused", int(bool(write_refusal(info))), text=text)
    text = "Whether this node cannot write its AOF, or a snapshot that writes depend on."
    out.add("grapevine_disk_failed", int(bool(disk_failure(info))), text=text)
    if info["role"] == "slave" and (member_id := info.get("grapevine_member_id")):
        text = "Whether this replica is outside its shard's in-sync set."
        out.add("grapevine_replica_behind", int(is_left_out(member_id, info)), text=text)


def _add_risks(out: Exposition, process: ProcessContext, info: Mapping[str, str]) -> None:
    """Adds what the rules need that match the warnings of client/inspection/risks.py."""
    out.add("grapevine_clock_seconds", process.clock_us() / 1e6, text="Unix time on this process's machine.")
    if "grapevine_parameters" not in info:
        return
    text = "Whether this member's login at the others would fail."
    out.add("grapevine_member_login_fails", int(bool(info.get("grapevine_login_problem"))), text=text)
    text = "Whether this member cannot apply a setting of the cluster."
    out.add("grapevine_settings_refused", int(bool(info["grapevine_settings_refused"])), text=text)
    if together := info.get("grapevine_copies_together"):
        text = "Whether one machine or zone, of several, has all copies of this primary's shard."
        out.add("grapevine_copies_together", together, text=text)
    out.add(
        "grapevine_parameters_checksum", zlib.crc32(info["grapevine_parameters"].encode()),
        text="Checksum of the parameters that members of one kind should agree in.",
        member_kind=info.get("grapevine_kind", "node"),
    )  # fmt: skip


def _add_compression(out: Exposition, name: str, value: str) -> None:
    if name in COMPRESSION_GAUGES:
        out.add(f"grapevine_{name}", value, text=COMPRESSION_GAUGES[name])
    elif name in COMPRESSION_COUNTERS:
        out.add(f"grapevine_{name}_total", value, "counter", text=COMPRESSION_COUNTERS[name])
    elif name == "compression_time_us":
        text = "Time spent on compressing and decompressing."
        out.add("grapevine_compression_seconds_total", int(value) / 1e6, "counter", text=text)


def _add_tiering(out: Exposition, info: Mapping[str, str]) -> None:
    if "tiering_state" not in info:
        return
    failed = int(info["tiering_state"] == "failed")
    out.add("grapevine_tiering_failed", failed, text="Whether the disk of tiering-dir fails or hangs.")
    for name, text in TIERING_GAUGES.items():
        out.add(f"grapevine_{name}", info[name], text=text)
    for name, text in TIERING_COUNTERS.items():
        out.add(f"grapevine_{name}_total", info[name], "counter", text=text)


def _add_shard(out: Exposition, node: ClusterNode) -> None:
    election = node.election
    out.add(
        "grapevine_shard_info", 1, text="The shard of this node, as a label.",
        member=node.id, shard=election.shard.id, state=election.state,
    )  # fmt: skip
    out.add("grapevine_leads", int(election.leads), text="Whether this node is the primary of its shard.")
    out.add("grapevine_lease", int(node.shard_role.has_lease), text="Whether this node holds a lease.")
    out.add("grapevine_shard_epoch", election.shard.epoch, text="Shard epoch; each new primary raises it.")
    out.add("grapevine_in_sync", len(election.shard.in_sync), text="Members of the shard's in-sync set.")
    won = [record for record in election.failover_records if record.won]
    out.add(
        "grapevine_failovers", len(won), text="Elections that this node won, among those in its failover log."
    )  # fmt: skip
    if won and won[-1].served_ms >= 0:
        lasted_ms = won[-1].served_ms - won[-1].noticed_ms
        out.add("grapevine_last_failover_duration_seconds", lasted_ms / 1000)
        out.add("grapevine_last_failover_timestamp_seconds", won[-1].unix_ms // 1000)


def pages(process: ProcessContext) -> dict[str, Page]:
    """The HTTP pages of a process, by path."""
    slots = SlotMetrics(process.engine) if process.engine.cluster else None

    async def show_metrics(_request: HttpRequest) -> HttpResponse:
        has_slots = isinstance(process.cluster, ClusterNode)  # a router has none
        return HttpResponse(await metrics(process, slots if has_slots else None), content_type=CONTENT_TYPE)

    async def show_health(_request: HttpRequest) -> HttpResponse:
        return healthz()

    async def show_readiness(_request: HttpRequest) -> HttpResponse:
        return readyz(process)

    return {"/metrics": show_metrics, "/healthz": show_health, "/readyz": show_readiness}
