"""Writes the sections of INFO, for a node and a router alike. node/monitoring/info.py lists them.

Each `write_` function takes the ProcessContext and the Lines. The parts of a process that are written in Python hand over their
fields as pairs of name and value (`ProcessContext.info_sections`).
"""

cimport cython
from cpython.dict cimport PyDict_GetItemWithError
from cpython.object cimport PyObject
from libc.math cimport llrint
from libc.stdint cimport INT64_MAX, int64_t
from libc.string cimport strlen
from posix.resource cimport RUSAGE_CHILDREN, RUSAGE_SELF, getrusage, rusage
from posix.unistd cimport getpid

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.span cimport span_of
from node.engine.requests.engine cimport Counters, Engine
from node.engine.requests.info_lines cimport Lines, ratio
from node.engine.requests.registry cimport Command
from node.engine.scripts.scripts cimport Scripts, scripts_of
from node.engine.sockets.outflow cimport Outflow

import sys

from node.engine.data.accounts import HeapAccounts
from node.engine.data.survey import (
    average_ttl_ms,
    count_keys,
    count_wholes,
    lazyfreed_objects,
    pending_objects,
    spared_bytes,
    stale_share,
    whole_average_ttl_ms,
)
from node.engine.memory.checkpoints import is_halted, is_write_halted
from node.engine.memory.resident import resident_bytes as resident_now_bytes
from node.engine.requests.pubsub import BY_WORD
from node.engine.requests.queries import QUERIES

cdef extern from "<sys/resource.h>":
    enum: RUSAGE_THREAD

cdef object CHANNELS = BY_WORD["channels"], PATTERNS = BY_WORD["patterns"], SHARD_CHANNELS = BY_WORD["shard channels"]


# ----------------------------------------------------------------------------------- the fields of Python parts

# Adds the fields that the process has under this name. False: it has no such part.
cdef bint _add_part(node, Lines lines, str name) except -1:
    fields = node.info_sections.get(name)
    if fields is None:
        return False
    lines.add(fields())
    return True


def of_part(str name not None):
    """Returns what writes a section that consists of the fields with this name in `info_sections`."""

    def write(node, Lines lines not None):
        _add_part(node, lines, name)

    return write


def of_engine(fields):
    """Returns what writes a section that consists of `fields(engine)`."""

    def write(node, Lines lines not None):
        lines.add(fields(node.engine))

    return write


def write_persistence(node, Lines lines not None):
    if not _add_part(node, lines, "persistence"):
        lines.number("loading", (<Engine?> node.engine).loading)


def write_replication(node, Lines lines not None):
    if not _add_part(node, lines, "replication"):
        _add_lone_primary(node, lines)
    elif node.is_replica:
        lines.number("slave_priority", node.config.integer("replica-priority"))


cdef int _add_lone_primary(node, Lines lines) except -1:
    effects = node.engine.effects
    lines.value("role", "master")
    lines.number("connected_slaves", 0)
    lines.value("master_failover_state", "no-failover")
    lines.value("master_replid", node.run_id)
    lines.value("master_replid2", "0" * 40)
    lines.number("master_repl_offset", effects.offset)
    lines.number("second_repl_offset", -1)
    lines.number("repl_backlog_active", effects.active)
    lines.number("repl_backlog_size", node.config.integer("repl-backlog-size"))
    lines.number("repl_backlog_first_byte_offset", effects.start)
    return lines.number("repl_backlog_histlen", effects.offset - effects.start)


def write_cluster(node, Lines lines not None):
    lines.number("cluster_enabled", (<Engine?> node.engine).cluster)
    _add_part(node, lines, "cluster")


# -------------------------------------------------------------------------------------------- server, clients

def write_server(node, Lines lines not None, tuple settled not None, str config_file not None):
    """`settled` has the runs of lines that depend only on parameters."""
    cdef Engine engine = <Engine?> node.engine
    cdef int64_t now_us = node.clock_us()
    cdef int64_t up_s = max(0, engine.monotonic_ms - <int64_t> node.started_ms) // 1000
    versions, platform, supervised, port, hz, location = settled
    lines.add(versions)
    lines.value("redis_mode", "cluster" if engine.cluster else "standalone")
    lines.add(platform)
    lines.number("grapevine_python_blocks", node.meter.process().python_blocks)
    lines.number("process_id", getpid())
    lines.add(supervised)
    lines.value("run_id", node.run_id)
    lines.add(port)
    lines.number("server_time_usec", now_us)
    lines.number("uptime_in_seconds", up_s)
    lines.number("uptime_in_days", up_s // 86400)
    lines.add(hz)
    lines.number("lru_clock", now_us // 1000000 % (1 << 24))  # as Redis defines it
    lines.value("executable", sys.executable)
    lines.number("io_threads_active", 0)
    if (stops_in_ms := node.stops_in_ms) is not None:
        lines.number("shutdown_in_milliseconds", stops_in_ms)
    lines.value("config_file", config_file)
    lines.add(location)
    _add_part(node, lines, "server")


def write_clients(node, Lines lines not None):
    cdef Engine engine = <Engine?> node.engine
    cdef Outflow pump = <Outflow?> node.pump
    counts = pump.census.count()
    lines.number("connected_clients", len(pump.sessions) - <Py_ssize_t> counts.replication_links)
    lines.number("connected_priority_clients", len(pump.priority_clients))
    lines.number("maxclients", pump.max_clients)  # below the parameter if the system lacks descriptors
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


# -------------------------------------------------------------------------------------------------- memory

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
    cdef readonly int64_t overhead  # what the process needs besides keys and values
    cdef readonly int64_t lost  # resident without a known use; negative when some of it is not resident (yet)
    cdef readonly double fragmentation  # resident memory divided by that with a known use. As in Redis, this includes `startup`


def memory_account(node, int64_t resident_bytes):
    """The account of the process at this moment."""
    return _memory_account(node, resident_bytes, node.pump.census.count())


cdef MemoryAccount _memory_account(node, int64_t resident_bytes, counts):
    cdef MemoryAccount memory = MemoryAccount.__new__(MemoryAccount)
    cdef Engine engine = <Engine?> node.engine
    meter = node.meter

    memory.used = engine.keyspace.store.heap.used_bytes
    memory.held = engine.keyspace.store.heap.held_bytes
    memory.resident = resident_bytes
    memory.peak = max(memory.used, <int64_t> meter.peak_bytes)
    memory.startup = meter.startup_bytes
    memory.backlog = (<object> engine.effects).held_bytes if engine.effects.active else 0
    memory.replicas = counts.replica_bytes
    memory.clients = counts.client_bytes

    memory.overhead = memory.startup + memory.backlog + memory.replicas + memory.clients
    memory.lost = memory.resident - memory.used - memory.overhead
    memory.fragmentation = ratio(memory.resident, memory.used + memory.overhead)
    return memory


def budget_accounts(pump, int64_t resident_bytes, int64_t set_aside_bytes):
    """The accounts of the memory budget, in the order of node.memory.budget.Usage, up to `process`.

    Args:
        set_aside_bytes: what running snapshots hold outside the keyspace's heap.
    """
    return _budget_accounts(pump.engine, resident_bytes, set_aside_bytes, pump.census.count())


cdef tuple _budget_accounts(Engine engine, int64_t resident_bytes, int64_t set_aside_bytes, counts):
    cdef Scripts lua = scripts_of(engine)
    keyspace = <object> engine.keyspace
    heap = HeapAccounts(keyspace)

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


def write_memory(node, Lines lines not None, int64_t set_aside_bytes, tuple account_names not None):
    """`set_aside_bytes` is for `budget_accounts`, and `account_names` has the field of each account."""
    cdef Engine engine = <Engine?> node.engine
    cdef Outflow pump = <Outflow?> node.pump
    cdef int64_t resident = resident_now_bytes()
    cdef Py_ssize_t index
    counts = pump.census.count()
    _add_memory_use(node, lines, _memory_account(node, resident, counts))

    cdef tuple accounts = _budget_accounts(engine, resident, set_aside_bytes, counts)
    lines.number("maxmemory_clients", pump.clients_limit_bytes)
    for index in range(len(accounts)):
        lines.field(account_names[index], accounts[index])
    if not _add_part(node, lines, "memory"):  # only the keeper measures the last account, `outside`
        lines.field(account_names[len(accounts)], 0)


cdef int _add_memory_use(node, Lines lines, MemoryAccount memory) except -1:
    cdef Engine engine = <Engine?> node.engine
    cdef Keyspace keyspace = engine.keyspace
    cdef Scripts scripts = scripts_of(engine)
    cdef int64_t lua_bytes = scripts.used_bytes, text_bytes = scripts.cache.text_bytes, library_bytes = scripts.library_bytes
    cdef int64_t used = memory.used, held = memory.held, resident = memory.resident, overhead = memory.overhead
    meter = node.meter

    lines.size("used_memory", used)
    lines.size("used_memory_rss", resident)
    lines.size("used_memory_peak", memory.peak)
    lines.size("total_system_memory", meter.process().system_bytes)
    lines.size("maxmemory", node.config.integer("maxmemory"))
    lines.size("used_memory_lua", lua_bytes)
    lines.size("used_memory_vm_total", lua_bytes)
    lines.size("used_memory_scripts", text_bytes + library_bytes)
    lines.number("used_memory_peak_time", meter.peak_s)
    lines.percent("used_memory_peak_perc", ratio(used, memory.peak))
    lines.number("used_memory_overhead", overhead)
    lines.number("used_memory_startup", memory.startup)
    lines.number("used_memory_dataset", used)
    lines.percent("used_memory_dataset_perc", ratio(used, used + overhead - memory.startup))

    lines.number("used_memory_vm_eval", lua_bytes)  # functions share the interpreter
    lines.number("used_memory_vm_functions", 0)
    lines.number("used_memory_scripts_eval", text_bytes)
    lines.number("used_memory_functions", library_bytes)
    lines.number("number_of_cached_scripts", len(scripts.cache))
    lines.number("number_of_functions", len(scripts.functions))
    lines.number("number_of_libraries", len(scripts.libraries))
    lines.value("maxmemory_policy", node.config.text("maxmemory-policy"))

    lines.number("allocator_allocated", used)
    lines.number("allocator_active", held)
    lines.number("allocator_resident", held)
    lines.decimal("allocator_frag_ratio", ratio(held, used) or 1)
    lines.number("allocator_frag_bytes", max(0, held - used))
    lines.value("allocator_rss_ratio", "1.00")
    lines.number("allocator_rss_bytes", 0)
    lines.decimal("rss_overhead_ratio", ratio(resident, held) or 1)
    lines.number("rss_overhead_bytes", resident - held)
    lines.decimal("mem_fragmentation_ratio", memory.fragmentation)
    lines.number("mem_fragmentation_bytes", memory.lost)

    lines.number("mem_not_counted_for_evict", spared_bytes(keyspace))
    lines.number("mem_replication_backlog", memory.backlog)
    lines.number("mem_total_replication_buffers", memory.backlog + memory.replicas)
    lines.number("mem_clients_slaves", memory.replicas)
    lines.number("mem_clients_normal", memory.clients)
    lines.number("mem_aof_buffer", 0)
    lines.value("mem_allocator", "grapevine")
    lines.number("active_defrag_running", engine.compactor.running_percent)
    lines.number("lazyfree_pending_objects", pending_objects(keyspace))
    return lines.number("lazyfreed_objects", lazyfreed_objects(keyspace))


# --------------------------------------------------------------------------------------------------- stats

def write_stats(node, Lines lines not None):
    cdef Engine engine = <Engine?> node.engine
    meter = node.meter
    rates = meter.rates()
    _add_traffic(engine, lines, rates)
    _add_part(node, lines, "syncs")
    _add_key_events(engine, lines, meter)
    _add_never_happened(lines)
    _add_listeners(engine, lines)
    _add_client_events(engine, lines)
    _add_loop_times(lines, meter, rates)


# A Counter's own lookup would run Python for each event that has not happened.
cdef int64_t _events(Engine engine, str name) except? -1:
    cdef PyObject *count = PyDict_GetItemWithError(engine.event_counts, name)
    return 0 if count == NULL else <int64_t> <object> count


cdef int _add_traffic(Engine engine, Lines lines, rates) except -1:
    cdef Counters *counters = &engine.counters
    cdef int64_t sync_bytes = _events(engine, "sync_input_bytes")
    lines.number("total_connections_received", counters.connections)
    lines.number("total_commands_processed", counters.commands)
    lines.number("instantaneous_ops_per_sec", llrint(rates.commands))
    lines.number("total_net_input_bytes", counters.net_input_bytes + sync_bytes)
    lines.number("total_net_output_bytes", counters.net_output_bytes + counters.net_repl_output_bytes)
    lines.number("total_net_repl_input_bytes", counters.net_repl_input_bytes + sync_bytes)
    lines.number("total_net_repl_output_bytes", counters.net_repl_output_bytes)
    lines.decimal("instantaneous_input_kbps", <double> rates.received_bytes / 1024)
    lines.decimal("instantaneous_output_kbps", <double> rates.sent_bytes / 1024)
    lines.decimal("instantaneous_input_repl_kbps", <double> rates.received_from_primary_bytes / 1024)
    lines.decimal("instantaneous_output_repl_kbps", <double> rates.sent_to_replicas_bytes / 1024)
    lines.number("rejected_connections", counters.rejected_connections)
    return lines.number("rejected_priority_connections", counters.rejected_priority_connections)


cdef int _add_key_events(Engine engine, Lines lines, meter) except -1:
    cdef Keyspace keyspace = engine.keyspace
    cdef int64_t exceeding_ms = meter.exceeding_ms()
    lines.number("expired_keys", keyspace.expired)
    lines.number("expired_subkeys", keyspace.expired_fields)
    lines.decimal("expired_stale_perc", 100 * <double> stale_share(keyspace))
    lines.number("expire_cycle_cpu_milliseconds", _events(engine, "expire_cycle_us") // 1000)
    lines.number("expired_keys_active", _events(engine, "expired_keys_active"))
    lines.number("expired_subkeys_active", _events(engine, "expired_subkeys_active"))
    lines.number("expired_time_cap_reached_count", _events(engine, "expired_time_cap_reached_count"))

    lines.number("evicted_keys", keyspace.evicted)
    lines.number("evicted_clients", _events(engine, "evicted_clients"))
    lines.number("evicted_scripts", scripts_of(engine).cache.evicted)
    lines.number("total_eviction_exceeded_time", <int64_t> meter.exceeded_ms + exceeding_ms)
    lines.number("current_eviction_exceeded_time", exceeding_ms)

    lines.number("keyspace_hits", keyspace.hits)
    lines.number("keyspace_misses", keyspace.misses)
    lines.add(engine.compactor.statistics().items())
    return 0


# No process is forked, and one thread serves all clients.
cdef int _add_never_happened(Lines lines) except -1:
    lines.number("latest_fork_usec", 0)
    lines.number("total_forks", 0)
    lines.number("migrate_cached_sockets", 0)
    lines.number("slave_expires_tracked_keys", 0)
    lines.number("io_threaded_reads_processed", 0)
    return lines.number("io_threaded_writes_processed", 0)


cdef int _add_listeners(Engine engine, Lines lines) except -1:
    pubsub, tracking = engine.observer.pubsub, engine.observer.tracking
    lines.number("pubsub_channels", pubsub.name_count(CHANNELS))
    lines.number("pubsub_patterns", pubsub.name_count(PATTERNS))
    lines.number("pubsubshard_channels", pubsub.name_count(SHARD_CHANNELS))
    lines.number("tracking_total_keys", tracking.key_count)
    lines.number("tracking_total_items", tracking.item_count)
    return lines.number("tracking_total_prefixes", tracking.prefix_count)


cdef int _add_client_events(Engine engine, Lines lines) except -1:
    cdef Counters *counters = &engine.counters
    lines.number("unexpected_error_replies", counters.unexpected_errors)
    lines.number("total_error_replies", counters.errors)
    lines.number("total_reads_processed", counters.socket_reads)
    lines.number("total_writes_processed", counters.socket_writes)
    lines.number("acl_access_denied_auth", _events(engine, "acl_access_denied_auth"))
    lines.number("acl_access_denied_cmd", _events(engine, "acl_access_denied_command"))
    lines.number("acl_access_denied_key", _events(engine, "acl_access_denied_key"))
    lines.number("acl_access_denied_channel", _events(engine, "acl_access_denied_channel"))
    lines.number("acl_access_denied_db", _events(engine, "acl_access_denied_database"))

    # Every payload is checked.
    lines.number("dump_payload_sanitizations", _calls(engine, "restore") + _calls(engine, "restore-asking"))
    lines.number("client_query_buffer_limit_disconnections", counters.query_limit_disconnections)
    return lines.number(
        "client_output_buffer_limit_disconnections", counters.output_limit_disconnections + _events(engine, "replicas_over_limit")
    )


cdef int _add_loop_times(Lines lines, meter, rates) except -1:
    lines.number("eventloop_cycles", meter.turns)
    lines.number("eventloop_duration_sum", meter.turns_us)
    lines.number("eventloop_duration_cmd_sum", meter.commands_us())
    lines.number("instantaneous_eventloop_cycles_per_sec", llrint(rates.turns))
    lines.number("instantaneous_eventloop_duration_usec", llrint(rates.turn_us))
    lines.number("grapevine_longest_turn_usec", meter.longest_turn_us)
    lines.number("grapevine_longest_step_usec", meter.longest_step_us)
    lines.number("grapevine_sleeps", meter.sleeps)
    lines.number("grapevine_looks_before_sleep", meter.busy_polls)
    lines.number("grapevine_looks_that_found", meter.finds)
    return lines.number("grapevine_looked_usec", meter.busy_polled_us)


cdef int64_t _calls(Engine engine, const char *word) except -1:
    cdef void *row = engine.registry.find(span_of(word, strlen(word)))
    return 0 if row == NULL else (<Command> row).calls


def write_commandstats(node, Lines lines not None):
    cdef Engine engine = <Engine?> node.engine
    cdef Command command
    cdef double spent_us
    for command in (<object> engine.registry).used():
        if command.calls or command.rejected or command.failed:
            spent_us = command.ticks / engine.ticks_per_us if engine.ticks_per_us else 0
            lines.command(command.name, command.calls, spent_us, command.rejected, command.failed)


def write_errorstats(node, Lines lines not None):
    cdef dict errors = (<Engine?> node.engine).errors_by_code
    for code in sorted(errors):
        lines.word("errorstat_", code.decode("ascii", "backslashreplace"))
        lines.count(":count=", errors[code])
        lines.end_line()


# ----------------------------------------------------------------------------------------------------- cpu

def write_cpu(_node, Lines lines not None):
    _add_times(lines, RUSAGE_SELF, "used_cpu_sys", "used_cpu_user")
    _add_times(lines, RUSAGE_CHILDREN, "used_cpu_sys_children", "used_cpu_user_children")
    _add_times(lines, RUSAGE_THREAD, "used_cpu_sys_main_thread", "used_cpu_user_main_thread")  # commands run in the main one


cdef int _add_times(Lines lines, int who, const char *system_name, const char *user_name) except -1:
    cdef rusage used
    if getrusage(who, &used) != 0:
        raise OSError(f"getrusage failed for {user_name.decode()}")
    lines.decimal(system_name, used.ru_stime.tv_sec + used.ru_stime.tv_usec / 1e6, 6)
    return lines.decimal(user_name, used.ru_utime.tv_sec + used.ru_utime.tv_usec / 1e6, 6)


# ------------------------------------------------------------------------------------------------ keyspace

def write_keyspace(node, Lines lines not None):
    keyspace = node.engine.keyspace
    cdef dict counts = node.meter.key_counts if is_write_halted() else count_keys(keyspace)
    for number, figures in counts.items():
        lines.count("db", number)
        _add_key_counts(lines, figures, average_ttl_ms(keyspace, number))


def write_prefixes(node, Lines lines not None):
    """From this section, a proxy tells the whole databases from database 0."""
    cdef Engine engine = <Engine?> node.engine
    cdef dict counts = {} if is_halted() else count_wholes(engine.keyspace, 0)
    if not counts:
        return

    cdef int first = 0 if engine.database_layout.is_prefixed(0) else 1
    cdef list numbers = [number for number in counts if first <= number < engine.layout_count]
    for number in numbers:
        figures = counts[number]
        lines.count("prefix_db", number)
        _add_key_counts(lines, figures, whole_average_ttl_ms(engine.keyspace, number, len(numbers)) if figures[1] else 0)


cdef int _add_key_counts(Lines lines, tuple figures, average_ms) except -1:
    keys, expires, expiring_hashes = figures
    lines.count(":keys=", keys)
    lines.count(",expires=", expires)
    if average_ms <= INT64_MAX:
        lines.count(",avg_ttl=", average_ms)
    else:  # it was rounded up
        lines.word(",avg_ttl=", str(average_ms))
    lines.count(",subexpiry=", expiring_hashes)
    return lines.end_line()
