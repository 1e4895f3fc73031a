"""The INFO reply. It uses Redis's sections and field names, so that existing monitoring can read it.

All values are true. For a mechanism that Grapevine lacks, such as forks, a field has the value of a Redis
that never used it. A field that is not measured is left out.

Reads /proc and resource usage, so it is a shell: nothing in the cores depends on it.
"""

from __future__ import annotations

import os
import platform
import resource
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from functools import lru_cache
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from node.engine.data.survey import (
    average_ttl_ms,
    lazyfreed_objects,
    pending_objects,
    spared_bytes,
    stale_share,
)
from node.engine.memory.checkpoints import is_halted, is_write_halted
from node.engine.requests.info_lines import decimal, info_lines
from node.engine.requests.pubsub import BY_WORD
from node.engine.scripts.scripts import scripts_in
from node.engine.structures.module_types import MODULES
from node.memory.budget import Usage
from node.memory.usage import measure
from node.monitoring.hit_ratio import node_fields
from node.monitoring.meter import resident_bytes
from node.monitoring.slow_log import percentile_us
from node.namespaces.statistics import namespace_fields
from node.search_hooks import search_info
from node.version import GRAPEVINE_VERSION, REDIS_VERSION, VALKEY_VERSION

if TYPE_CHECKING:
    from node.context import ProcessContext

Fields: TypeAlias = Iterator[tuple[str, object]]

LOCAL: Final = "local"  # as an argument of INFO: a proxy leaves out the primaries' figures
_ACCOUNT_FIELDS: Final = tuple(f"mem_account_{name}" for name in Usage.__dataclass_fields__)
_account_sizes: Final = attrgetter(*Usage.__dataclass_fields__)
_OS: Final = f"{platform.system()} {platform.release()} {platform.machine()}"
_PYTHON_VERSION: Final = platform.python_version()


class MemoryAccount(NamedTuple):
    """The memory use of a process, in bytes.

    Attributes:
        used: by keys and values. maxmemory limits this.
        held: the pages that their allocator has taken from the system.
        resident: of the whole process.
        startup: see Meter.
        backlog: the replication backlog.
        replicas, clients: the buffers of their connections.
    """

    used: int
    held: int
    resident: int
    peak: int
    startup: int
    backlog: int
    replicas: int
    clients: int

    @classmethod
    def of(cls, node: ProcessContext) -> MemoryAccount:
        heap = node.engine.keyspace.memory()
        counts = node.pump.census.count()
        effects = node.engine.effects
        return cls(
            used=heap["used_bytes"],
            held=heap["held_bytes"],
            resident=resident_bytes(),
            peak=max(heap["used_bytes"], node.meter.peak_bytes),
            startup=node.meter.startup_bytes,
            backlog=effects.held_bytes if effects.active else 0,
            replicas=counts.replica_bytes,
            clients=counts.client_bytes,
        )

    @property
    def overhead(self) -> int:
        """The memory that the process needs besides keys and values."""
        return self.startup + self.backlog + self.replicas + self.clients

    @property
    def fragmentation(self) -> float:
        """Resident memory divided by memory with a known use. As in Redis, that includes `startup`."""
        return ratio(self.resident, self.used + self.overhead)

    @property
    def lost(self) -> int:
        """Resident memory without a known use; negative when some of it is not resident (yet)."""
        return self.resident - self.used - self.overhead


def ratio(part: int, whole: int) -> float:
    """part / whole, or 0 if whole is 0."""
    return part / whole if whole else 0.0


def render(node: ProcessContext, wanted: Sequence[str] = ()) -> str:
    """The text of INFO. See `section_names` for `wanted`."""
    names = section_names(wanted)
    return format_sections({name: fields(node) for name, (_, fields) in _SECTIONS.items() if name in names})


def section_names(wanted: Sequence[str]) -> set[str]:
    """The sections that the arguments of INFO select.

    Args:
        wanted: names of sections, or `default`, `all`, `everything`; unknown ones are ignored; none
            means the default.
    """
    names = {name.lower() for name in wanted}
    if "default" in names or names <= {LOCAL}:
        names |= _DEFAULT
    if names & {"all", "everything"}:
        names |= _SECTIONS.keys()
    return names


def collect(node: ProcessContext, names: Set[str]) -> dict[str, list[tuple[str, object]]]:
    """The fields of these sections, in the order of INFO."""
    return {name: list(fields(node)) for name, (_, fields) in _SECTIONS.items() if name in names}


def format_sections(sections: Mapping[str, Iterable[tuple[str, object]]]) -> str:
    """The text of INFO for these sections and their fields."""
    parts = []
    for name, fields in sections.items():
        lines = info_lines(fields)
        if lines or name not in ("search", "namespaces", "prefixes"):  # Redis lacks these sections
            parts.append(f"# {_SECTIONS[name][0]}\r\n{lines}")
    return "\r\n".join(parts)


@lru_cache(maxsize=32)  # most sizes of one INFO are those of the last one
def human(size_bytes: int) -> str:
    """Bytes for people, as Redis writes them: `1.61M`."""
    if size_bytes < 1024:
        return f"{size_bytes}B"
    size = float(size_bytes)
    for unit in "KMGTP":
        size /= 1024
        if size < 1024 or unit == "P":
            break
    return decimal(size) + unit


def _server(node: ProcessContext) -> Fields:
    now_us = node.clock_us()
    up_s = max(0, node.engine.monotonic_now_ms - node.started_ms) // 1000
    yield "redis_version", REDIS_VERSION
    yield "valkey_version", VALKEY_VERSION
    yield "grapevine_version", GRAPEVINE_VERSION
    yield "redis_mode", "cluster" if node.engine.cluster else "standalone"
    yield "os", _OS
    yield "arch_bits", 64 if sys.maxsize > (1 << 32) else 32
    yield "monotonic_clock", "POSIX clock_gettime"
    yield "multiplexing_api", "epoll"
    yield "python_version", _PYTHON_VERSION
    yield "grapevine_python_blocks", sys.getallocatedblocks()
    yield "process_id", os.getpid()
    yield "process_supervised", node.config.text("supervised")
    yield "run_id", node.run_id
    yield "tcp_port", node.config.integer("port")
    yield "server_time_usec", now_us
    yield "uptime_in_seconds", up_s
    yield "uptime_in_days", up_s // 86400
    yield "hz", node.config.integer("hz")
    yield "configured_hz", node.config.integer("hz")
    yield "lru_clock", now_us // 1_000_000 % (1 << 24)  # as Redis defines it
    yield "executable", sys.executable
    yield "io_threads_active", 0
    if (stops_in_ms := node.stops_in_ms) is not None:
        yield "shutdown_in_milliseconds", stops_in_ms
    yield "config_file", "" if node.config.file is None else _real_path(node.config.file)
    yield from _listeners(node)
    yield "zone", node.config.text("zone")
    yield "availability_zone", node.config.text("zone")
    yield from node.info_sections.get("server", tuple)()


def _real_path(file: Path) -> Path:
    """The path without symbolic links, cached because resolving takes a system call for each part."""
    try:
        found = file.stat()
    except OSError:
        return file.resolve()
    return _resolved(file, found.st_ino, found.st_ctime_ns)


@lru_cache(maxsize=1)
def _resolved(file: Path, *_identity: int) -> Path:
    return file.resolve()


def _listeners(node: ProcessContext) -> Fields:
    binds = ",bind=".join(["", *node.config.text("bind").split()])
    for number, kind, parameter in ((0, "tcp", "port"), (2, "tls", "tls-port")):  # Redis's numbers
        if port := node.config.integer(parameter):
            yield f"listener{number}", f"name={kind}{binds},port={port}"


def _clients(node: ProcessContext) -> Fields:
    counts = node.pump.census.count()
    yield "connected_clients", len(node.pump.sessions) - counts.replication_links
    yield "maxclients", node.pump.max_clients  # below the parameter if the system lacks descriptors
    yield "client_recent_max_input_buffer", counts.largest_input_bytes
    yield "client_recent_max_output_buffer", counts.largest_output_bytes
    yield "blocked_clients", counts.blocked
    yield "tracking_clients", len(node.engine.observer.tracking.trackers)
    yield "pubsub_clients", counts.subscribed
    yield "watching_clients", counts.watching
    yield "clients_in_timeout_table", node.engine.waiters.deadline_count
    yield "total_watched_keys", len(node.engine.watched)
    yield "total_blocking_keys", node.engine.waiters.key_count
    yield "total_blocking_keys_on_nokey", node.engine.waiters.gone_key_count


def _memory(node: ProcessContext) -> Fields:
    memory = MemoryAccount.of(node)
    scripts = scripts_in(node.engine)
    used, held, resident, overhead = memory.used, memory.held, memory.resident, memory.overhead
    for name, size in (
        ("used_memory", used),
        ("used_memory_rss", resident),
        ("used_memory_peak", memory.peak),
        ("total_system_memory", os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()),
        ("maxmemory", node.config.integer("maxmemory")),
        ("used_memory_lua", scripts.used_bytes),
        ("used_memory_vm_total", scripts.used_bytes),
        ("used_memory_scripts", scripts.cache.text_bytes + scripts.library_bytes),
    ):
        yield name, size
        yield f"{name}_human", human(size)
    yield "used_memory_peak_time", node.meter.peak_s
    yield "used_memory_peak_perc", decimal(100 * ratio(used, memory.peak)) + "%"
    yield "used_memory_overhead", overhead
    yield "used_memory_startup", memory.startup
    yield "used_memory_dataset", used
    beside = overhead - memory.startup
    yield "used_memory_dataset_perc", decimal(100 * ratio(used, used + beside)) + "%"
    yield "used_memory_vm_eval", scripts.used_bytes  # functions share the interpreter
    yield "used_memory_vm_functions", 0
    yield "used_memory_scripts_eval", scripts.cache.text_bytes
    yield "used_memory_functions", scripts.library_bytes
    yield "number_of_cached_scripts", len(scripts.cache)
    yield "number_of_functions", len(scripts.functions)
    yield "number_of_libraries", len(scripts.libraries)
    yield "maxmemory_policy", node.config.text("maxmemory-policy")
    yield "allocator_allocated", used
    yield "allocator_active", held
    yield "allocator_resident", held
    yield "allocator_frag_ratio", decimal(ratio(held, used) or 1)
    yield "allocator_frag_bytes", max(0, held - used)
    yield "allocator_rss_ratio", "1.00"
    yield "allocator_rss_bytes", 0
    yield "rss_overhead_ratio", decimal(ratio(resident, held) or 1)
    yield "rss_overhead_bytes", resident - held
    yield "mem_fragmentation_ratio", decimal(memory.fragmentation)
    yield "mem_fragmentation_bytes", memory.lost
    yield "mem_not_counted_for_evict", spared_bytes(node.engine.keyspace)
    yield "mem_replication_backlog", memory.backlog
    yield "mem_total_replication_buffers", memory.backlog + memory.replicas
    yield "mem_clients_slaves", memory.replicas
    yield "mem_clients_normal", memory.clients
    yield "mem_aof_buffer", 0
    yield "mem_allocator", "grapevine"
    yield "active_defrag_running", node.engine.compactor.running_percent
    yield "lazyfree_pending_objects", pending_objects(node.engine.keyspace)
    yield "lazyfreed_objects", lazyfreed_objects(node.engine.keyspace)
    yield from budget_fields(node, resident)


def budget_fields(node: ProcessContext, resident: int | None = None) -> Fields:
    """The memory budget: its accounts as `mem_account_*`, its limits, and the counts of its steps."""
    usage = measure(node.pump, resident or resident_bytes())
    yield "maxmemory_clients", node.pump.clients_limit_bytes
    fields: dict[str, object] = dict(zip(_ACCOUNT_FIELDS, _account_sizes(usage), strict=True))
    fields.update(node.info_sections.get("memory", tuple)())
    yield from fields.items()


def _persistence(node: ProcessContext) -> Iterable[tuple[str, object]]:
    section = node.info_sections.get("persistence")
    return [("loading", node.engine.loading)] if section is None else section()


def _stats(node: ProcessContext) -> Fields:
    counters = node.engine.statistics()
    keyspace = node.engine.keyspace
    rates = node.meter.rates()
    events = node.engine.event_counts  # read with `get`: a Counter's default for a missing name is slow
    yield "total_connections_received", counters["connections"]
    yield "total_commands_processed", counters["commands"]
    yield "instantaneous_ops_per_sec", round(rates.commands)
    sync_bytes = events.get("sync_input_bytes", 0)
    yield "total_net_input_bytes", counters["net_input_bytes"] + sync_bytes
    yield "total_net_output_bytes", counters["net_output_bytes"] + counters["net_repl_output_bytes"]
    yield "total_net_repl_input_bytes", counters["net_repl_input_bytes"] + sync_bytes
    yield "total_net_repl_output_bytes", counters["net_repl_output_bytes"]
    yield "instantaneous_input_kbps", decimal(rates.received_bytes / 1024)
    yield "instantaneous_output_kbps", decimal(rates.sent_bytes / 1024)
    yield "instantaneous_input_repl_kbps", decimal(rates.received_from_primary_bytes / 1024)
    yield "instantaneous_output_repl_kbps", decimal(rates.sent_to_replicas_bytes / 1024)
    yield "rejected_connections", counters["rejected_connections"]
    yield from node.info_sections.get("syncs", tuple)()
    yield "expired_keys", keyspace.expired
    yield "expired_subkeys", keyspace.expired_fields
    yield "expired_stale_perc", decimal(100 * stale_share(keyspace))
    yield "expire_cycle_cpu_milliseconds", events.get("expire_cycle_us", 0) // 1000
    for name in ("expired_keys_active", "expired_subkeys_active", "expired_time_cap_reached_count"):
        yield name, events.get(name, 0)
    yield "evicted_keys", keyspace.evicted
    yield "evicted_clients", events.get("evicted_clients", 0)
    yield "evicted_scripts", scripts_in(node.engine).cache.evicted
    exceeding_ms = node.meter.exceeding_ms()
    yield "total_eviction_exceeded_time", node.meter.exceeded_ms + exceeding_ms
    yield "current_eviction_exceeded_time", exceeding_ms
    yield "keyspace_hits", keyspace.hits
    yield "keyspace_misses", keyspace.misses
    yield from node.engine.compactor.statistics().items()
    for name in _NEVER_HAPPENED:
        yield name, 0
    pubsub, tracking = node.engine.observer.pubsub, node.engine.observer.tracking
    yield "pubsub_channels", pubsub.name_count(BY_WORD["channels"])
    yield "pubsub_patterns", pubsub.name_count(BY_WORD["patterns"])
    yield "pubsubshard_channels", pubsub.name_count(BY_WORD["shard channels"])
    yield "tracking_total_keys", tracking.key_count
    yield "tracking_total_items", tracking.item_count
    yield "tracking_total_prefixes", tracking.prefix_count
    yield "unexpected_error_replies", counters["unexpected_errors"]
    yield "total_error_replies", counters["errors"]
    yield "total_reads_processed", counters["socket_reads"]
    yield "total_writes_processed", counters["socket_writes"]
    yield "acl_access_denied_auth", events.get("acl_access_denied_auth", 0)
    yield "acl_access_denied_cmd", events.get("acl_access_denied_command", 0)
    yield "acl_access_denied_key", events.get("acl_access_denied_key", 0)
    yield "acl_access_denied_channel", events.get("acl_access_denied_channel", 0)
    yield "acl_access_denied_db", events.get("acl_access_denied_database", 0)
    # Every payload is checked.
    yield "dump_payload_sanitizations", _calls(node, "restore") + _calls(node, "restore-asking")
    yield "client_query_buffer_limit_disconnections", counters["query_limit_disconnections"]
    yield "client_output_buffer_limit_disconnections", counters["output_limit_disconnections"]
    yield "eventloop_cycles", node.meter.turns
    yield "eventloop_duration_sum", node.meter.turns_us
    yield "eventloop_duration_cmd_sum", node.meter.commands_us()
    yield "instantaneous_eventloop_cycles_per_sec", round(rates.turns)
    yield "instantaneous_eventloop_duration_usec", round(rates.turn_us)
    yield "grapevine_longest_turn_usec", node.meter.longest_turn_us
    yield "grapevine_longest_step_usec", node.meter.longest_step_us
    yield "grapevine_sleeps", node.meter.sleeps
    yield "grapevine_looks_before_sleep", node.meter.busy_polls
    yield "grapevine_looks_that_found", node.meter.finds
    yield "grapevine_looked_usec", node.meter.busy_polled_us


def _calls(node: ProcessContext, name: str) -> int:
    row = node.engine.registry.get(name)
    return 0 if row is None else row.calls


# No process is forked, and one thread serves all clients.
_NEVER_HAPPENED: Final = (
    "latest_fork_usec",
    "total_forks",
    "migrate_cached_sockets",
    "slave_expires_tracked_keys",
    "io_threaded_reads_processed",
    "io_threaded_writes_processed",
)


def _replication(node: ProcessContext) -> Fields:
    section = node.info_sections.get("replication")
    if section is not None:
        yield from section()
        if node.is_replica:
            yield "slave_priority", node.config.integer("replica-priority")
        return
    effects = node.engine.effects
    yield "role", "master"
    yield "connected_slaves", 0
    yield "master_failover_state", "no-failover"
    yield "master_replid", node.run_id
    yield "master_replid2", "0" * 40
    yield "master_repl_offset", effects.offset
    yield "second_repl_offset", -1
    yield "repl_backlog_active", effects.active
    yield "repl_backlog_size", node.config.integer("repl-backlog-size")
    yield "repl_backlog_first_byte_offset", effects.start
    yield "repl_backlog_histlen", effects.offset - effects.start


def _cpu(_node: ProcessContext) -> Fields:
    own = resource.getrusage(resource.RUSAGE_SELF)
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    yield "used_cpu_sys", decimal(own.ru_stime, 6)
    yield "used_cpu_user", decimal(own.ru_utime, 6)
    yield "used_cpu_sys_children", decimal(children.ru_stime, 6)
    yield "used_cpu_user_children", decimal(children.ru_utime, 6)
    thread = resource.getrusage(resource.RUSAGE_THREAD)  # commands run in the main one
    yield "used_cpu_sys_main_thread", decimal(thread.ru_stime, 6)
    yield "used_cpu_user_main_thread", decimal(thread.ru_utime, 6)


_MODULES: Final = tuple(
    ("module", f"name={module.name},ver={module.version},api=1,filters=0,usedby=[],using=[],options=[]")
    for module in MODULES
)


def _commandstats(node: ProcessContext) -> Fields:
    ticks_per_us = node.engine.ticks_per_us
    for row in node.engine.registry.used():
        if row.calls or row.rejected or row.failed:
            spent_us = row.ticks / ticks_per_us if ticks_per_us else 0.0
            yield (
                f"cmdstat_{row.name}",
                f"calls={row.calls},usec={spent_us:.0f},usec_per_call={spent_us / (row.calls or 1):.2f},"
                f"rejected_calls={row.rejected},failed_calls={row.failed}",
            )


def _latencystats(node: ProcessContext) -> Fields:
    if not node.config.flag("latency-tracking"):
        return
    percents = node.config.text("latency-tracking-info-percentiles").split()
    for row in node.engine.registry.used():
        if percents and row.latencies():
            yield (
                f"latency_percentiles_usec_{row.name}",
                ",".join(
                    f"p{percent}={percentile_us(row, float(percent), node.engine.ticks_per_us):.3f}"
                    for percent in percents
                ),
            )


def _errorstats(node: ProcessContext) -> Fields:
    for code, count in sorted(node.engine.errors_by_code.items()):
        yield f"errorstat_{code.decode('ascii', 'backslashreplace')}", f"count={count}"


def _cluster(node: ProcessContext) -> Fields:
    yield "cluster_enabled", node.engine.cluster
    yield from node.info_sections.get("cluster", tuple)()


def _hitratio(node: ProcessContext) -> Fields:
    forecast = node.engine.keyspace.forecast
    yield from node_fields(None if forecast is None else forecast.report()).items()


def _keyspace(node: ProcessContext) -> Fields:
    counts = node.meter.key_counts if is_write_halted() else node.meter.count_keys()
    for number, (keys, expires, hashes) in counts.items():
        average_ms = average_ttl_ms(node.engine.keyspace, number)
        yield f"db{number}", f"keys={keys},expires={expires},avg_ttl={average_ms},subexpiry={hashes}"


def _prefixes(node: ProcessContext) -> Fields:
    """The routers' prefix databases, which are part of database 0 here.

    An exact count would walk the whole slot, so the figures of a large slot come from a sample.
    """
    keyspace, count = node.engine.keyspace, node.config.integer("databases")
    if not node.engine.cluster or not keyspace.size(0) or is_halted():
        return
    now_ms = node.clock_us() // 1000
    for number in range(1, count):
        prefix = b"{db%d}:" % number
        slot = keyspace.slot_of(prefix)
        if not (size := keyspace.slot_size(0, slot)):
            continue
        sample = keyspace.keys_in_slot(0, slot, max(1, _SAMPLED_KEYS // count))
        if expiries := [keyspace.expiry_ms(0, name) for name in sample if name.startswith(prefix)]:
            ttls_ms = [max(0, each - now_ms) for each in expiries if each != -1]
            keys, expires = (size * len(each) // len(sample) for each in (expiries, ttls_ms))
            if keys == keyspace.size(0) or expires > keyspace.expiring(0):
                expires = keyspace.expiring(0)
            average_ms = sum(ttls_ms) // (len(ttls_ms) or 1)
            yield f"prefix_db{number}", f"keys={keys},expires={expires},avg_ttl={average_ms}"


_SAMPLED_KEYS: Final = 4_096  # for all prefix databases together
_SECTIONS: Final[dict[str, tuple[str, Callable[[ProcessContext], Iterable[tuple[str, object]]]]]] = {
    "server": ("Server", _server),
    "clients": ("Clients", _clients),
    "memory": ("Memory", _memory),
    "tiering": ("Tiering", lambda node: node.info_sections.get("tiering", tuple)()),
    "persistence": ("Persistence", _persistence),
    "stats": ("Stats", _stats),
    "replication": ("Replication", _replication),
    "cpu": ("CPU", _cpu),
    "modules": ("Modules", lambda _: _MODULES),
    "commandstats": ("Commandstats", _commandstats),
    "errorstats": ("Errorstats", _errorstats),
    "latencystats": ("Latencystats", _latencystats),
    "cluster": ("Cluster", _cluster),
    "search": ("Search", lambda node: search_info(node.engine)),
    "namespaces": ("Namespaces", lambda node: namespace_fields(node.engine)),
    "hitratio": ("Hitratio", _hitratio),
    "prefixes": ("Prefixes", _prefixes),
    "keyspace": ("Keyspace", _keyspace),
}
_DEFAULT: Final = frozenset(_SECTIONS) - {"commandstats", "latencystats", "hitratio", "prefixes"}
