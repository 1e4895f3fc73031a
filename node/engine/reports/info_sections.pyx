"""Writes the sections of INFO, for a node and a router alike. node/monitoring/info.py lists them.

Each `write_` function takes the Sources of a process, and the Lines. It reads the engine's counters directly. What is written in
Python hands over its fields as a Part (`ProcessContext.info_sections`), which keeps their text until they change (kept.pyx).
"""

cimport cython
from cpython.dict cimport PyDict_GetItemWithError
from cpython.object cimport PyObject
from libc.math cimport llrint
from libc.stdint cimport INT64_MAX, int64_t
from libc.string cimport strlen
from posix.resource cimport RUSAGE_CHILDREN, RUSAGE_SELF, getrusage, rusage
from posix.stat cimport stat, struct_stat
from posix.unistd cimport getpid

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.span cimport span_of
from node.engine.reports.kept cimport Kept, Part
from node.engine.requests.engine cimport Counters, Engine
from node.engine.requests.info_lines cimport Lines, ratio
from node.engine.requests.listeners cimport Listeners
from node.engine.requests.registry cimport Command
from node.engine.scripts.scripts cimport Scripts, scripts_of
from node.engine.sockets.census cimport Counts
from node.engine.sockets.outflow cimport Outflow

import time
from functools import partial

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
from node.engine.reports.kept import checked, keep_until_changed
from node.engine.requests.dialled_host import DIALLED
from node.engine.requests.info_lines import sections_text, total_ticks
from node.engine.requests.pubsub import BY_WORD
from node.engine.requests.queries import QUERIES
from node.engine.requests.reply import Verbatim
from node.engine.sockets.pump import boottime_ms

cdef extern from "<sys/resource.h>":
    enum: RUSAGE_THREAD

cdef enum:
    CHOICES_MAX = 64
    CHOICE_WORDS_MAX = 24
    CHOICE_BYTES_MAX = 256

cdef int CHANNELS = BY_WORD["channels"], PATTERNS = BY_WORD["patterns"], SHARD_CHANNELS = BY_WORD["shard channels"]


# ------------------------------------------------------------------------------------------------- sources

@cython.final
cdef class Sources:
    """What the sections of one process read."""

    cdef readonly object node
    cdef Engine engine
    cdef Kept _parts, _parameters, _sample, _process
    cdef dict own  # the Part or the Kept that a section has made for this process, by its function

    def __cinit__(self, node):
        self.node, self.engine = node, node.engine
        self._parts = Kept(partial(_parts_of, node))
        self._parameters = Kept(partial(_parameters_of, node.config))
        self._sample = Kept(partial(_sample_of, node))
        self._process = Kept(partial(_process_of, node))
        self.own = {}

    # Adds the fields that the process has under this name. False: it has no such part.
    cdef bint add_part(self, Lines lines, str name) except -1:
        part = (<dict> self._parts.get()).get(name)
        if part is None:
            return False

        if type(part) is Part:
            (<Part> part).write(lines)
        else:
            lines.add(part())
        return True

    cdef int add_own(self, Lines lines, fields, argument) except -1:
        cdef Part part = self.own.get(fields)
        if part is None:
            part = self.own[fields] = Part(partial(fields, argument))
        return part.write(lines)

    cdef object kept(self, compute):
        cdef Kept kept = self.own.get(compute)
        if kept is None:
            kept = self.own[compute] = Kept(partial(compute, self.node))
        return kept.get()


cpdef Sources sources_of(node):
    """Those of a ProcessContext."""
    cdef Sources sources = node.info_sources
    if sources is None:
        sources = node.info_sources = Sources(node)
    return sources


def _parts_of(node):
    keep_until_changed(node, node.info_sections)
    return dict(node.info_sections)


def _parameters_of(config):
    keep_until_changed(config)
    return config.integer("maxmemory"), config.text("maxmemory-policy"), config.integer("replica-priority")


def _process_of(node):
    keep_until_changed(node.meter)
    return tuple(node.meter.process())


def _sample_of(node):
    """What changes only with the samples of the Meter. The texts are runs of the section `stats`."""
    cdef Lines traffic = Lines(), exceeded = Lines(), turns = Lines(), loop = Lines()
    meter = node.meter
    keep_until_changed(meter)
    rates = meter.rates()
    traffic.decimal("instantaneous_input_kbps", <double> rates.received_bytes / 1024)
    traffic.decimal("instantaneous_output_kbps", <double> rates.sent_bytes / 1024)
    traffic.decimal("instantaneous_input_repl_kbps", <double> rates.received_from_primary_bytes / 1024)
    traffic.decimal("instantaneous_output_repl_kbps", <double> rates.sent_to_replicas_bytes / 1024)

    cdef int64_t exceeding_ms = meter.exceeding_ms()
    exceeded.number("total_eviction_exceeded_time", <int64_t> meter.exceeded_ms + exceeding_ms)
    exceeded.number("current_eviction_exceeded_time", exceeding_ms)

    turns.number("eventloop_cycles", meter.turns)
    turns.number("eventloop_duration_sum", meter.turns_us)
    loop.number("instantaneous_eventloop_cycles_per_sec", llrint(rates.turns))
    loop.number("instantaneous_eventloop_duration_usec", llrint(rates.turn_us))
    loop.number("grapevine_longest_turn_usec", meter.longest_turn_us)
    loop.number("grapevine_longest_step_usec", meter.longest_step_us)
    loop.number("grapevine_sleeps", meter.sleeps)
    loop.number("grapevine_looks_before_sleep", meter.busy_polls)
    loop.number("grapevine_looks_that_found", meter.finds)
    loop.number("grapevine_looked_usec", meter.busy_polled_us)

    memory = meter.peak_bytes, meter.peak_s, meter.startup_bytes
    return memory, (llrint(rates.commands), traffic.text(), exceeded.text(), turns.text(), loop.text(), meter.timed_commands)


def of_part(str name not None):
    """Returns what writes a section that consists of the fields with this name in `info_sections`."""

    def write(Sources sources not None, Lines lines not None):
        sources.add_part(lines, name)

    return write


def of_engine(fields):
    """Returns what writes a section that consists of `fields(engine)`, as a Part does."""

    def write(Sources sources not None, Lines lines not None):
        sources.add_own(lines, fields, sources.engine)

    return write


def of_text(bytes text not None):
    """Returns what writes a section that never changes."""

    def write(_sources, Lines lines not None):
        lines.add(text)

    return write


# --------------------------------------------------------------------------------------------- the command

@cython.final
cdef class Chooser:
    """Remembers what `read` returns for the arguments of INFO, if they are short."""

    cdef object read
    cdef dict choices

    def __cinit__(self, read):
        self.read = read
        self.choices = {}

    def __call__(self, words):
        return self.choose(tuple(words))

    cdef object choose(self, tuple words):
        if len(words) > CHOICE_WORDS_MAX or sum([len(word) for word in words]) > CHOICE_BYTES_MAX:
            return self.read(words)

        choice = self.choices.get(words)
        if choice is None:
            if len(self.choices) == CHOICES_MAX:
                self.choices.clear()
            choice = self.choices[words] = self.read(words)
        return choice


def info_handler(Chooser chooser not None, in_steps, with_dialled_host):
    """Returns the handler of INFO. Clients ask on each new connection, so a quick Choice is answered at once.

    Args:
        in_steps: the handler for any other.
        with_dialled_host: takes the session and the text, if the members' addresses depend on the client.
    """

    def info(session, list args not None):
        _names, sections, is_quick = <tuple> chooser.choose(tuple(args[1:]))
        if not (is_quick and sections):
            return in_steps(session, args)

        text = sections_text(sources_of((<Engine?> session.engine).context), sections)
        return text_reply(text if DIALLED.find is None else with_dialled_host(session, text))

    return info


cpdef object text_reply(bytes text):
    """`Verbatim(b"txt", text)`, without running Python."""
    reply = Verbatim.__new__(Verbatim)
    reply.format, reply.data = b"txt", text
    return reply


# -------------------------------------------------------------- values that Parts evaluate for each request

def unix_us():
    """Unix time in microseconds."""
    return time.time_ns() // 1000


def ms_since(int64_t then_ms):
    """The time since this moment of `boottime_ms`; 0 before it."""
    return max(0, <int64_t> boottime_ms() - then_ms)


def needs_redis_7(Engine engine not None):
    """Whether the data has, or had, something that an older Redis cannot load."""
    return bool((<object> engine.keyspace).had_streams or scripts_of(engine).libraries)


def changes_since(Keyspace keyspace not None, int64_t changes):
    return max(0, <int64_t> keyspace.changes - changes)


def clock_offset_ms(Engine engine not None, int64_t tolerated_ms):
    """How far the expiry clock is ahead of the machine's; 0 within the tolerance."""
    cdef int64_t now_ms = engine.keyspace.now_ms + <int64_t> boottime_ms() - engine.monotonic_ms
    cdef int64_t offset_ms = now_ms - <int64_t> time.time_ns() // 1000000
    return offset_ms if offset_ms > tolerated_ms or offset_ms < -tolerated_ms else 0


def file_identity(bytes path not None):
    """Something that differs once the file is written or replaced; None if it cannot be found."""
    cdef struct_stat found
    if stat(path, &found) != 0:
        return None
    return found.st_ino, found.st_size, found.st_ctim.tv_sec, found.st_ctim.tv_nsec


def replica_fields(dict replicas not None, dict stage_words not None, clock_ms):
    """The fields about the `replicas` of a Source. `stage_words` has the state for the name of each stage that is shown."""
    cdef list fields = [None]
    now_ms = clock_ms()
    for replica in replicas.values():
        state = stage_words.get(replica.stage._name_)
        if state is not None:
            lag_s = max(0, now_ms - replica.heard_ms) // 1000  # as `Replica.lag_s`
            place = f"ip={replica.address},port={replica.port}"
            fields.append((f"slave{len(fields) - 1}", f"{place},state={state},offset={replica.ack_offset},lag={lag_s}"))

    fields[0] = ("connected_slaves", len(fields) - 1)
    return fields


def backlog_fields(Engine engine not None, size_bytes):
    cdef bint is_active = engine.effects.active
    return (
        ("repl_backlog_active", <int> is_active),
        ("repl_backlog_size", size_bytes),
        ("repl_backlog_first_byte_offset", engine.effects.start + 1 if is_active else 0),
        ("repl_backlog_histlen", engine.effects.offset - engine.effects.start if is_active else 0),
    )


# ------------------------------------------------------------------------ persistence, replication, cluster

def write_persistence(Sources sources not None, Lines lines not None):
    if not sources.add_part(lines, "persistence"):
        lines.number("loading", sources.engine.loading)


def write_replication(Sources sources not None, Lines lines not None):
    if not sources.add_part(lines, "replication"):
        _add_lone_primary(sources.node, lines)
    elif sources.kept(_is_replica):
        _maxmemory, _policy, priority = <tuple> sources._parameters.get()
        lines.number("slave_priority", priority)


def _is_replica(node):
    keep_until_changed(node, getattr(node, "replication", node))  # a router has none
    return node.is_replica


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


def write_cluster(Sources sources not None, Lines lines not None):
    lines.number("cluster_enabled", sources.engine.cluster)
    sources.add_part(lines, "cluster")


# -------------------------------------------------------------------------------------------- server, clients

def server_writer(settled_lines, closing_fields):
    """Returns what writes the section `server`. Both functions take the ProcessContext, and say what they read.

    Args:
        settled_lines: returns the three runs of lines between those that change.
        closing_fields: returns the fields after `lru_clock`.
    """

    def write(Sources sources not None, Lines lines not None):
        _add_server(sources, lines, sources.kept(settled_lines))
        sources.add_own(lines, closing_fields, sources.node)
        sources.add_part(lines, "server")

    return write


cdef int _add_server(Sources sources, Lines lines, tuple settled) except -1:
    node = sources.node
    cdef int64_t now_us = node.clock_us()
    cdef int64_t up_s = max(0, sources.engine.monotonic_ms - <int64_t> node.started_ms) // 1000
    software, run, hz = settled
    python_blocks, _system_bytes = <tuple> sources._process.get()

    lines.add(software)
    lines.number("grapevine_python_blocks", python_blocks)
    lines.number("process_id", getpid())
    lines.add(run)
    lines.number("server_time_usec", now_us)
    lines.number("uptime_in_seconds", up_s)
    lines.number("uptime_in_days", up_s // 86400)
    lines.add(hz)
    return lines.number("lru_clock", now_us // 1000000 % (1 << 24))  # as Redis defines it


def write_clients(Sources sources not None, Lines lines not None):
    cdef Engine engine = sources.engine
    cdef Outflow pump = <Outflow?> sources.node.pump
    counts = pump.census.count()
    lines.number("connected_clients", len(pump.sessions) - <Py_ssize_t> counts.replication_links)
    lines.number("connected_priority_clients", len(pump.priority_clients))
    lines.number("maxclients", pump.max_clients)  # below the parameter if the system lacks descriptors
    lines.number("client_recent_max_input_buffer", counts.largest_input_bytes)
    lines.number("client_recent_max_output_buffer", counts.largest_output_bytes)
    lines.number("blocked_clients", counts.blocked)
    lines.number("tracking_clients", len((<Listeners?> engine.observer).tracking.trackers))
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
    cdef int64_t peak_s
    cdef readonly int64_t overhead  # what the process needs besides keys and values
    cdef readonly int64_t lost  # resident without a known use; negative when some of it is not resident (yet)
    cdef readonly double fragmentation  # resident memory divided by that with a known use. As in Redis, this includes `startup`


cdef const Counts *_counts(Outflow pump) except NULL:
    pump.census.update()
    return &pump.census._sums


def memory_account(node, int64_t resident_bytes):
    """The account of the process at this moment."""
    return _memory_account(sources_of(node), resident_bytes, _counts(node.pump))


cdef MemoryAccount _memory_account(Sources sources, int64_t resident_bytes, const Counts *counts):
    cdef MemoryAccount memory = MemoryAccount.__new__(MemoryAccount)
    cdef Engine engine = sources.engine
    peak_bytes, memory.peak_s, memory.startup = <tuple> (<tuple> sources._sample.get())[0]

    memory.used = engine.keyspace.store.heap.used_bytes
    memory.held = engine.keyspace.store.heap.held_bytes
    memory.resident = resident_bytes
    memory.peak = max(memory.used, <int64_t> peak_bytes)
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
    return _budget_accounts(pump.engine, resident_bytes, set_aside_bytes, _counts(pump))


cdef tuple _budget_accounts(Engine engine, int64_t resident_bytes, int64_t set_aside_bytes, const Counts *counts):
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


def memory_writer(tuple account_names not None, set open_snapshots not None, set_aside):
    """Returns what writes the section `memory`.

    Args:
        account_names: the field of each account.
        set_aside: takes the engine, and returns the `set_aside_bytes` of `budget_accounts`. They are 0 without `open_snapshots`.
    """

    def write(Sources sources not None, Lines lines not None):
        _add_memory(sources, lines, set_aside(sources.engine) if open_snapshots else 0, account_names)

    return write


cdef int _add_memory(Sources sources, Lines lines, int64_t set_aside_bytes, tuple account_names) except -1:
    cdef int64_t resident = resident_now_bytes()
    cdef Py_ssize_t index
    cdef Outflow pump = <Outflow?> sources.node.pump
    cdef const Counts *counts = _counts(pump)
    _add_memory_use(sources, lines, _memory_account(sources, resident, counts))

    cdef tuple accounts = _budget_accounts(sources.engine, resident, set_aside_bytes, counts)
    lines.number("maxmemory_clients", pump.clients_limit_bytes)
    for index in range(len(accounts)):
        lines.field(account_names[index], accounts[index])
    if not sources.add_part(lines, "memory"):  # only the keeper measures the last account, `outside`
        lines.field(account_names[len(accounts)], 0)
    return 0


cdef int _add_memory_use(Sources sources, Lines lines, MemoryAccount memory) except -1:
    cdef Engine engine = sources.engine
    cdef Keyspace keyspace = engine.keyspace
    cdef Scripts scripts = scripts_of(engine)
    cdef int64_t lua_bytes = scripts.used_bytes, text_bytes = scripts.cache.text_bytes, library_bytes = scripts.library_bytes
    cdef int64_t used = memory.used, held = memory.held, resident = memory.resident, overhead = memory.overhead
    _python_blocks, system_bytes = <tuple> sources._process.get()
    maxmemory_bytes, policy, _priority = <tuple> sources._parameters.get()

    lines.size("used_memory", used)
    lines.size("used_memory_rss", resident)
    lines.size("used_memory_peak", memory.peak)
    lines.size("total_system_memory", system_bytes)
    lines.size("maxmemory", maxmemory_bytes)
    lines.size("used_memory_lua", lua_bytes)
    lines.size("used_memory_vm_total", lua_bytes)
    lines.size("used_memory_scripts", text_bytes + library_bytes)
    lines.number("used_memory_peak_time", memory.peak_s)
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
    lines.value("maxmemory_policy", policy)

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

def write_stats(Sources sources not None, Lines lines not None):
    cdef Engine engine = sources.engine
    commands_per_s, traffic, exceeded, turns, loop, timed_commands = <tuple> (<tuple> sources._sample.get())[1]
    _add_traffic(engine, lines, commands_per_s, traffic)
    sources.add_part(lines, "syncs")
    _add_key_events(engine, lines, exceeded)
    _add_never_happened(lines)
    _add_listeners(engine, lines)
    _add_client_events(engine, lines)

    cdef double ticks = total_ticks(timed_commands)
    lines.add(turns)
    lines.number("eventloop_duration_cmd_sum", <int64_t> (ticks / engine.ticks_per_us) if ticks else 0)
    lines.add(loop)


# A Counter's own lookup would run Python for each event that has not happened.
cdef int64_t _events(Engine engine, str name) except? -1:
    cdef PyObject *count = PyDict_GetItemWithError(engine.event_counts, name)
    return 0 if count == NULL else <int64_t> <object> count


cdef int _add_traffic(Engine engine, Lines lines, int64_t commands_per_s, bytes traffic) except -1:
    cdef Counters *counters = &engine.counters
    cdef int64_t sync_bytes = _events(engine, "sync_input_bytes")
    lines.number("total_connections_received", counters.connections)
    lines.number("total_commands_processed", counters.commands)
    lines.number("instantaneous_ops_per_sec", commands_per_s)
    lines.number("total_net_input_bytes", counters.net_input_bytes + sync_bytes)
    lines.number("total_net_output_bytes", counters.net_output_bytes + counters.net_repl_output_bytes)
    lines.number("total_net_repl_input_bytes", counters.net_repl_input_bytes + sync_bytes)
    lines.number("total_net_repl_output_bytes", counters.net_repl_output_bytes)
    lines.add(traffic)
    lines.number("rejected_connections", counters.rejected_connections)
    return lines.number("rejected_priority_connections", counters.rejected_priority_connections)


cdef int _add_key_events(Engine engine, Lines lines, bytes exceeded) except -1:
    cdef Keyspace keyspace = engine.keyspace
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
    lines.add(exceeded)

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
    cdef Listeners listeners = <Listeners?> engine.observer
    cdef tuple receivers = listeners.pubsub.receivers
    tracking = listeners.tracking
    lines.number("pubsub_channels", len(receivers[CHANNELS]))
    lines.number("pubsub_patterns", len(receivers[PATTERNS]))
    lines.number("pubsubshard_channels", len(receivers[SHARD_CHANNELS]))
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


cdef int64_t _calls(Engine engine, const char *word) except -1:
    cdef void *row = engine.registry.find(span_of(word, strlen(word)))
    return 0 if row == NULL else (<Command> row).calls


def write_commandstats(Sources sources not None, Lines lines not None):
    cdef Engine engine = sources.engine
    cdef Command command
    cdef double spent_us
    for command in (<object> engine.registry).used():
        if command.calls or command.rejected or command.failed:
            spent_us = command.ticks / engine.ticks_per_us if engine.ticks_per_us else 0
            lines.command(command.name, command.calls, spent_us, command.rejected, command.failed)


def write_errorstats(Sources sources not None, Lines lines not None):
    cdef dict errors = sources.engine.errors_by_code
    for code in sorted(errors):
        lines.word("errorstat_", code.decode("ascii", "backslashreplace"))
        lines.count(":count=", errors[code])
        lines.end_line()


# ----------------------------------------------------------------------------------------------------- cpu

def write_cpu(_sources, Lines lines not None):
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

def write_keyspace(Sources sources not None, Lines lines not None):
    keyspace = sources.engine.keyspace
    cdef dict counts = sources.node.meter.key_counts if is_write_halted() else count_keys(keyspace)
    for number, figures in counts.items():
        lines.count("db", number)
        _add_key_counts(lines, figures, average_ttl_ms(keyspace, number))


def write_prefixes(Sources sources not None, Lines lines not None):
    """From this section, a proxy tells the whole databases from database 0."""
    cdef Engine engine = sources.engine
    cdef dict counts = {} if is_halted() else count_wholes(engine.keyspace, 0)
    if not counts:
        return

    cdef int first = sources.kept(_first_prefixed)
    cdef list numbers = [number for number in counts if first <= number < engine.layout_count]
    for number in numbers:
        figures = counts[number]
        lines.count("prefix_db", number)
        _add_key_counts(lines, figures, whole_average_ttl_ms(engine.keyspace, number, len(numbers)) if figures[1] else 0)


def _first_prefixed(node):
    keep_until_changed()
    return 0 if checked(getattr, node.engine, "database_layout").is_prefixed(0) else 1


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
