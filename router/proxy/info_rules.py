"""Where each field of the proxy's INFO and CLIENT LIST comes from. A field without a rule fails a test.

router       describes this router, or counts its traffic
one_server   is fixed, so that clients see one stand-alone primary
clients      counts what node connections remember for this router's clients (client_state.py)
sum          is added up over the primaries
counter      the same, with former primaries. Otherwise a failover would look like a reset
smallest, largest   of the primaries' values
worst        is the first word among the primaries' that names a problem, or else the first
derived      is computed from the members' figures by info.py, info_join.pyx, namespaces.py or user_figures.py
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final, Literal

type Rule = Literal[
    "router", "one_server", "clients", "sum", "counter", "smallest", "largest", "worst", "derived"
]

# Cluster clients go by cluster_enabled.
ONE_SERVER: Final = {"redis_mode": "standalone", "role": "master", "master_failover_state": "no-failover"}

# A name wins over a pattern, and an earlier pattern over a later one. A pattern has one star, or
# ends in # for a number.
INFO: Final[dict[Rule, str]] = {
    "one_server": " ".join(ONE_SERVER),
    "clients": """
        connected_clients blocked_clients tracking_clients pubsub_clients watching_clients total_watched_keys
        total_blocking_keys pubsub_channels pubsub_patterns pubsubshard_channels
    """,
    "derived": """
        used_memory*_human maxmemory maxmemory_human used_memory_peak_perc used_memory_dataset_perc
        allocator_frag_ratio rss_overhead_ratio mem_fragmentation_ratio grapevine_silent_primaries cmdstat_*
        db# namespace_* hit_ratio_* hitratio_* sampled_reads misses_* never_read_* eviction_age_seconds
        compression_ratio user_* loading slave# used_cpu_*
    """,
    "smallest": "rdb_last_save_time tiering_direct_io connected_slaves",
    "largest": """
        used_memory_peak_time number_of_cached_scripts number_of_functions number_of_libraries
        active_defrag_running current_eviction_exceeded_time current_active_defrag_time
        tracking_total_prefixes rdb_bgsave_in_progress rdb_*_sec aof_*_sec *_consecutive_failures aof_enabled
        aof_rewrite_in_progress aof_rewrite_scheduled tiering_enabled tiering_file_system_full
        tiering_dir_in_memory search_number_of_indexes search_number_of_attributes compression_enabled
        repl_backlog_active second_repl_offset async_loading
    """,
    "worst": "maxmemory_policy rdb_*_status aof_*_status tiering_state tiering_problem master_replid*",
    "counter": """
        keyspace_hits keyspace_misses expired_keys expired_keys_active expired_subkeys expired_subkeys_active
        expired_time_cap_reached_count expire_cycle_cpu_milliseconds evicted_keys evicted_scripts
        total_eviction_exceeded_time lazyfreed_objects active_defrag_hits active_defrag_misses
        active_defrag_key_hits active_defrag_key_misses total_active_defrag_time dump_payload_sanitizations
        sync_full sync_partial_ok sync_partial_err
    """,
    "sum": """
        used_memory used_memory_rss used_memory_peak used_memory_overhead used_memory_startup
        used_memory_dataset used_memory_lua used_memory_vm_total used_memory_vm_eval used_memory_vm_functions
        used_memory_scripts used_memory_scripts_eval used_memory_functions allocator_allocated
        allocator_active allocator_resident allocator_frag_bytes allocator_rss_bytes rss_overhead_bytes
        mem_fragmentation_bytes mem_not_counted_for_evict mem_replication_backlog mem_aof_buffer
        mem_total_replication_buffers mem_clients_slaves lazyfree_pending_objects tracking_total_keys
        tracking_total_items rdb_* aof_* tiering_* search_* compression_*
        master_repl_offset repl_backlog_size repl_backlog_first_byte_offset repl_backlog_histlen
    """,
    "router": """
        *_version os arch_bits monotonic_clock multiplexing_api process_id process_supervised run_id tcp_port
        server_time_usec uptime_in_* hz configured_hz lru_clock executable io_thread* config_file listener*
        zone availability_zone machine shutdown_in_milliseconds tls_* module
        connected_priority_clients rejected_priority_connections
        maxclients client_recent_max_* clients_in_timeout_table total_blocking_keys_on_nokey
        total_system_memory* allocator_rss_ratio mem_clients_normal mem_allocator maxmemory_clients
        mem_account_* memory_limit*
        total_connections_received total_commands_processed instantaneous_* total_net_* rejected_connections
        expired_stale_perc evicted_clients latest_fork_usec total_forks migrate_cached_sockets
        slave_expires_tracked_keys unexpected_error_replies total_error_replies total_reads_processed
        total_writes_processed acl_access_denied_* client_*_limit_disconnections eventloop_*
        errorstat_* latency_percentiles_usec_*
        cluster_* grapevine_*
    """,
}

# The fields with the rule `clients` come from ConnectionState (node/engine/requests/connection_state.py).
CLIENT_LIST: Final[dict[Rule, str]] = {
    "clients": "flags sub psub ssub watch redir",
    "router": """
        id addr laddr fd name age idle db multi qbuf qbuf-free argv-mem multi-mem rbs rbp obl oll omem tot-mem
        events cmd user resp lib-name lib-ver io-thread tot-net-in tot-net-out tot-cmds capa
    """,
}

# The router's own figures that are added up over the routers of one port (router/siblings/).
OVER_ROUTERS: Final = """
    maxclients connected_priority_clients rejected_priority_connections total_connections_received
    total_commands_processed instantaneous_ops_per_sec instantaneous_*_kbps total_net_* rejected_connections
    evicted_clients unexpected_error_replies total_error_replies total_reads_processed total_writes_processed
    acl_access_denied_* client_*_limit_disconnections used_cpu_*
"""

_RULES: Final = {name: rule for rule, names in INFO.items() for name in names.split()}
_PATTERNS: Final = [name for name in _RULES if "*" in name]


def _fits(name: str, pattern: str) -> bool:
    """Not fnmatch, which would compile each pattern during the first INFO."""
    head, star, tail = pattern.partition("*")
    return name.startswith(head) and name.endswith(tail, len(head)) if star else name == pattern


@lru_cache(maxsize=1024)
def rule_of(name: str) -> Rule | None:
    """The rule for a field of INFO; None if it has none."""
    named = _RULES.get(name) or _RULES.get(name.rstrip("0123456789") + "#")
    return named or next((_RULES[each] for each in _PATTERNS if _fits(name, each)), None)


@lru_cache(maxsize=1024)
def is_added_over_routers(name: str) -> bool:
    """Whether OVER_ROUTERS names this field."""
    return any(_fits(name, each) for each in OVER_ROUTERS.split())
