"""The sections of INFO that consist of counters and sizes. node/monitoring/info.py has the others, and the rules for all.

Each function takes the ProcessContext and returns finished lines.
"""

cimport cython
from libc.stdint cimport int64_t
from libc.string cimport strlen
from posix.resource cimport RUSAGE_CHILDREN, RUSAGE_SELF, getrusage, rusage
from posix.unistd cimport getpid

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.span cimport span_of
from node.engine.requests.engine cimport Counters, Engine
from node.engine.requests.info_lines cimport Lines, ratio
from node.engine.requests.registry cimport Command
from node.engine.scripts.scripts cimport Scripts, scripts_of

import sys

from node.engine.data.accounts import HeapAccounts
from node.engine.data.survey import lazyfreed_objects, pending_objects, spared_bytes, stale_share
from node.engine.requests.pubsub import BY_WORD
from node.engine.requests.queries import QUERIES

cdef extern from "<sys/resource.h>":
    enum: RUSAGE_THREAD


def server_lines(node, tuple settled not None, str config_file not None):
    """The section `server`. `settled` has the runs of lines that depend only on parameters."""
    cdef Lines lines = Lines()
    cdef Engine engine = <Engine?> node.engine
    cdef int64_t now_us = node.clock_us()
    cdef int64_t up_s = max(0, engine.monotonic_ms - <int64_t> node.started_ms) // 1000
    versions, platform, supervised, port, hz, location = settled
    lines.add(versions)
    lines.field("redis_mode", "cluster" if engine.cluster else "standalone")
    lines.add(platform)
    lines.number("grapevine_python_blocks", node.meter.process().python_blocks)
    lines.number("process_id", getpid())
    lines.add(supervised)
    lines.field("run_id", node.run_id)
    lines.add(port)
    lines.number("server_time_usec", now_us)
    lines.number("uptime_in_seconds", up_s)
    lines.number("uptime_in_days", up_s // 86400)
    lines.add(hz)
    lines.number("lru_clock", now_us // 1000000 % (1 << 24))  # as Redis defines it
    lines.field("executable", sys.executable)
    lines.number("io_threads_active", 0)
    if (stops_in_ms := node.stops_in_ms) is not None:
        lines.number("shutdown_in_milliseconds", stops_in_ms)
    lines.field("config_file", config_file)
    lines.add(location)
    lines.add(node.info_sections.get("server", tuple)())
    return lines.text()


def clients_lines(node):
    """The section `clients`."""
    cdef Lines lines = Lines()
    cdef Engine engine = <Engine?> node.engine
    counts = node.pump.census.count()
    lines.number("connected_clients", len(node.pump.sessions) - counts.replication_links)
    lines.number("connected_priority_clients", len(node.pump.priority_clients))
    lines.number("maxclients", node.pump.max_clients)  # below the parameter if the system lacks descriptors
    lines.number("client_recent_max_input_buffer", counts.largest_input_bytes)
    lines.number("client_recent_max_output_buffer", counts.largest_output_bytes)
    lines.number("blocked_clients", counts.blocked)
    lines.number("tracking_clients", len(engine.observer.tracking.trackers))
    lines.number("pubsub_clients", counts.subscribed)
    lines.number("watching_clients", counts.watching)
    lines.number("clients_in_timeout_table", engine.waiters.deadline_count)
    lines.number("total_watched_keys", len(engine.watched))
    lines.number("total_blocking_keys", engine.waiters.key_count)
    lines.number("total_blocking_keys_on_nokey", engine.waiters.gone_key_count)
    return lines.text()


@cython.final
cdef class MemoryAccount:
    """The memory use of a process, in bytes.

    Attributes:
        used: by keys and values. maxmemory limits this.
        held: the pages that their allocator has taken from the system.
        resident: of the whole process.
        startup: see Meter.
        backlog: the replication backlog.
        replicas, clients: the buffers of their connections.
    """

    cdef readonly int64_t used, held, resident, peak, startup, backlog, replicas, clients

    @property
    def overhead(self):
        """The memory that the process needs besides keys and values."""
        return self.startup + self.backlog + self.replicas + self.clients

    @property
    def fragmentation(self):
        """Resident memory divided by memory with a known use. As in Redis, that includes `startup`."""
        return ratio(self.resident, self.used + self.overhead)

    @property
    def lost(self):
        """Resident memory without a known use; negative when some of it is not resident (yet)."""
        return self.resident - self.used - self.overhead


cpdef MemoryAccount memory_account(node, int64_t resident_bytes):
    """The account of the process at this moment."""
    cdef MemoryAccount memory = MemoryAccount.__new__(MemoryAccount)
    cdef Engine engine = <Engine?> node.engine
    counts = node.pump.census.count()
    meter = node.meter

    memory.used = engine.keyspace.store.heap.used_bytes
    memory.held = engine.keyspace.store.heap.held_bytes
    memory.resident = resident_bytes
    memory.peak = max(memory.used, <int64_t> meter.peak_bytes)
    memory.startup = meter.startup_bytes
    memory.backlog = (<object> engine.effects).held_bytes if engine.effects.active else 0
    memory.replicas = counts.replica_bytes
    memory.clients = counts.client_bytes
    return memory


def budget_accounts(pump, int64_t resident_bytes, int64_t set_aside_bytes):
    """The accounts of the memory budget, in the order of node.memory.budget.Usage, up to `process`.

    Args:
        set_aside_bytes: what running snapshots hold outside the keyspace's heap.
    """
    cdef Engine engine = <Engine?> pump.engine
    cdef Scripts lua = scripts_of(engine)
    keyspace = <object> engine.keyspace
    heap = HeapAccounts(keyspace)
    counts = pump.census.count()

    cdef int64_t held = heap.held, wanted = heap.wanted, loose = heap.loose, kept = heap.kept_for_snapshots
    cdef int64_t indexes = heap.indexes, old_copy = heap.old_copy
    cdef int64_t keys = max(0, wanted - indexes - old_copy)
    cdef int64_t fragmentation = max(0, held - wanted - loose - kept)

    cdef int64_t buffers = counts.client_bytes - counts.argument_bytes
    cdef int64_t replication = (<object> engine.effects).held_bytes + counts.replica_bytes
    cdef int64_t scripts = lua.used_bytes + lua.cache.text_bytes + lua.library_bytes
    cdef int64_t queries = QUERIES.used_bytes
    cdef int64_t namespaces = 0 if keyspace.namespaces is None else keyspace.namespaces.held_bytes
    cdef int64_t forecast = 0 if keyspace.forecast is None else keyspace.forecast.held_bytes

    cdef int64_t known = held + namespaces + forecast + buffers + replication + set_aside_bytes + scripts + queries
    return (
        keys, indexes, old_copy, fragmentation, buffers + loose, replication, set_aside_bytes + kept, scripts, queries,
        namespaces, forecast, max(0, resident_bytes - known),
    )


def memory_lines(node, int64_t resident_bytes, budget_fields):
    """The section `memory`, which ends with the fields of the memory budget."""
    cdef Lines lines = Lines()
    cdef Engine engine = <Engine?> node.engine
    cdef Scripts scripts = scripts_of(engine)
    cdef MemoryAccount memory = memory_account(node, resident_bytes)
    cdef int64_t lua_bytes = scripts.used_bytes
    cdef int64_t used = memory.used, held = memory.held, resident = memory.resident, overhead = memory.overhead
    meter = node.meter
    lines.size("used_memory", used)
    lines.size("used_memory_rss", resident)
    lines.size("used_memory_peak", memory.peak)
    lines.size("total_system_memory", meter.process().system_bytes)
    lines.size("maxmemory", node.config.integer("maxmemory"))
    lines.size("used_memory_lua", lua_bytes)
    lines.size("used_memory_vm_total", lua_bytes)
    lines.size("used_memory_scripts", scripts.cache.text_bytes + scripts.library_bytes)
    lines.number("used_memory_peak_time", meter.peak_s)
    lines.percent("used_memory_peak_perc", ratio(used, memory.peak))
    lines.number("used_memory_overhead", overhead)
    lines.number("used_memory_startup", memory.startup)
    lines.number("used_memory_dataset", used)
    lines.percent("used_memory_dataset_perc", ratio(used, used + overhead - memory.startup))
    lines.number("used_memory_vm_eval", lua_bytes)  # functions share the interpreter
    lines.number("used_memory_vm_functions", 0)
    lines.number("used_memory_scripts_eval", scripts.cache.text_bytes)
    lines.number("used_memory_functions", scripts.library_bytes)
    lines.number("number_of_cached_scripts", len(scripts.cache))
    lines.number("number_of_functions", len(scripts.functions))
    lines.number("number_of_libraries", len(scripts.libraries))
    lines.field("maxmemory_policy", node.config.text("maxmemory-policy"))
    lines.number("allocator_allocated", used)
    lines.number("allocator_active", held)
    lines.number("allocator_resident", held)
    lines.decimal("allocator_frag_ratio", ratio(held, used) or 1)
    lines.number("allocator_frag_bytes", max(0, held - used))
    lines.field("allocator_rss_ratio", "1.00")
    lines.number("allocator_rss_bytes", 0)
    lines.decimal("rss_overhead_ratio", ratio(resident, held) or 1)
    lines.number("rss_overhead_bytes", resident - held)
    lines.decimal("mem_fragmentation_ratio", memory.fragmentation)
    lines.number("mem_fragmentation_bytes", memory.lost)
    lines.number("mem_not_counted_for_evict", spared_bytes(engine.keyspace))
    lines.number("mem_replication_backlog", memory.backlog)
    lines.number("mem_total_replication_buffers", memory.backlog + memory.replicas)
    lines.number("mem_clients_slaves", memory.replicas)
    lines.number("mem_clients_normal", memory.clients)
    lines.number("mem_aof_buffer", 0)
    lines.field("mem_allocator", "grapevine")
    lines.number("active_defrag_running", engine.compactor.running_percent)
    lines.number("lazyfree_pending_objects", pending_objects(engine.keyspace))
    lines.number("lazyfreed_objects", lazyfreed_objects(engine.keyspace))
    lines.add(budget_fields)
    return lines.text()


def stats_lines(node):
    """The section `stats`."""
    cdef Lines lines = Lines()
    cdef Engine engine = <Engine?> node.engine
    cdef Counters counters = engine.counters
    cdef Keyspace keyspace = engine.keyspace
    cdef dict events = dict(engine.event_counts)  # a Counter is slow to read
    meter = node.meter
    rates = meter.rates()
    lines.number("total_connections_received", counters.connections)
    lines.number("total_commands_processed", counters.commands)
    lines.number("instantaneous_ops_per_sec", round(rates.commands))
    sync_bytes = events.get("sync_input_bytes", 0)
    lines.number("total_net_input_bytes", counters.net_input_bytes + sync_bytes)
    lines.number("total_net_output_bytes", counters.net_output_bytes + counters.net_repl_output_bytes)
    lines.number("total_net_repl_input_bytes", counters.net_repl_input_bytes + sync_bytes)
    lines.number("total_net_repl_output_bytes", counters.net_repl_output_bytes)
    lines.decimal("instantaneous_input_kbps", rates.received_bytes / 1024)
    lines.decimal("instantaneous_output_kbps", rates.sent_bytes / 1024)
    lines.decimal("instantaneous_input_repl_kbps", rates.received_from_primary_bytes / 1024)
    lines.decimal("instantaneous_output_repl_kbps", rates.sent_to_replicas_bytes / 1024)
    lines.number("rejected_connections", counters.rejected_connections)
    lines.number("rejected_priority_connections", counters.rejected_priority_connections)
    lines.add(node.info_sections.get("syncs", tuple)())
    lines.number("expired_keys", keyspace.expired)
    lines.number("expired_subkeys", keyspace.expired_fields)
    lines.decimal("expired_stale_perc", 100 * stale_share(keyspace))
    lines.number("expire_cycle_cpu_milliseconds", events.get("expire_cycle_us", 0) // 1000)
    for name in ("expired_keys_active", "expired_subkeys_active", "expired_time_cap_reached_count"):
        lines.number(name, events.get(name, 0))
    lines.number("evicted_keys", keyspace.evicted)
    lines.number("evicted_clients", events.get("evicted_clients", 0))
    lines.number("evicted_scripts", scripts_of(engine).cache.evicted)
    exceeding_ms = meter.exceeding_ms()
    lines.number("total_eviction_exceeded_time", meter.exceeded_ms + exceeding_ms)
    lines.number("current_eviction_exceeded_time", exceeding_ms)
    lines.number("keyspace_hits", keyspace.hits)
    lines.number("keyspace_misses", keyspace.misses)
    lines.add(engine.compactor.statistics().items())
    for name in _NEVER_HAPPENED:
        lines.number(name, 0)
    pubsub, tracking = engine.observer.pubsub, engine.observer.tracking
    lines.number("pubsub_channels", pubsub.name_count(BY_WORD["channels"]))
    lines.number("pubsub_patterns", pubsub.name_count(BY_WORD["patterns"]))
    lines.number("pubsubshard_channels", pubsub.name_count(BY_WORD["shard channels"]))
    lines.number("tracking_total_keys", tracking.key_count)
    lines.number("tracking_total_items", tracking.item_count)
    lines.number("tracking_total_prefixes", tracking.prefix_count)
    lines.number("unexpected_error_replies", counters.unexpected_errors)
    lines.number("total_error_replies", counters.errors)
    lines.number("total_reads_processed", counters.socket_reads)
    lines.number("total_writes_processed", counters.socket_writes)
    lines.number("acl_access_denied_auth", events.get("acl_access_denied_auth", 0))
    lines.number("acl_access_denied_cmd", events.get("acl_access_denied_command", 0))
    lines.number("acl_access_denied_key", events.get("acl_access_denied_key", 0))
    lines.number("acl_access_denied_channel", events.get("acl_access_denied_channel", 0))
    lines.number("acl_access_denied_db", events.get("acl_access_denied_database", 0))
    # Every payload is checked.
    lines.number("dump_payload_sanitizations", _calls(engine, "restore") + _calls(engine, "restore-asking"))
    lines.number("client_query_buffer_limit_disconnections", counters.query_limit_disconnections)
    lines.number("client_output_buffer_limit_disconnections", counters.output_limit_disconnections + events.get("replicas_over_limit", 0))
    lines.number("eventloop_cycles", meter.turns)
    lines.number("eventloop_duration_sum", meter.turns_us)
    lines.number("eventloop_duration_cmd_sum", meter.commands_us())
    lines.number("instantaneous_eventloop_cycles_per_sec", round(rates.turns))
    lines.number("instantaneous_eventloop_duration_usec", round(rates.turn_us))
    lines.number("grapevine_longest_turn_usec", meter.longest_turn_us)
    lines.number("grapevine_longest_step_usec", meter.longest_step_us)
    lines.number("grapevine_sleeps", meter.sleeps)
    lines.number("grapevine_looks_before_sleep", meter.busy_polls)
    lines.number("grapevine_looks_that_found", meter.finds)
    lines.number("grapevine_looked_usec", meter.busy_polled_us)
    return lines.text()


cdef int64_t _calls(Engine engine, const char *word) except -1:
    cdef void *row = engine.registry.find(span_of(word, strlen(word)))
    return 0 if row == NULL else (<Command> row).calls


# No process is forked, and one thread serves all clients.
_NEVER_HAPPENED = (
    "latest_fork_usec",
    "total_forks",
    "migrate_cached_sockets",
    "slave_expires_tracked_keys",
    "io_threaded_reads_processed",
    "io_threaded_writes_processed",
)


def cpu_lines(_node):
    """The section `cpu`."""
    cdef Lines lines = Lines()
    _add_times(lines, RUSAGE_SELF, "used_cpu_sys", "used_cpu_user")
    _add_times(lines, RUSAGE_CHILDREN, "used_cpu_sys_children", "used_cpu_user_children")
    _add_times(lines, RUSAGE_THREAD, "used_cpu_sys_main_thread", "used_cpu_user_main_thread")  # commands run in the main one
    return lines.text()


cdef int _add_times(Lines lines, int who, str system_name, str user_name) except -1:
    cdef rusage used
    if getrusage(who, &used) != 0:
        raise OSError(f"getrusage failed for {user_name}")
    lines.decimal(system_name, used.ru_stime.tv_sec + used.ru_stime.tv_usec / 1e6, 6)
    return lines.decimal(user_name, used.ru_utime.tv_sec + used.ru_utime.tv_usec / 1e6, 6)
