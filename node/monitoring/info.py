"""The INFO reply. It uses Redis's sections and field names, so that existing monitoring can read it.

All values are true. For a mechanism that Grapevine lacks, such as forks, a field has the value of a Redis
that never used it. A field that is not measured is left out. The sections of counters and sizes are
compiled (node/engine/sockets/info_sections.pyx).

Reads /proc and resource usage, so it is a shell: nothing in the cores depends on it.
"""

from __future__ import annotations

import os
import platform
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from client.user_figures import user_fields
from node.databases import database_fields, prefix_fields
from node.engine.data.survey import average_ttl_ms, count_keys
from node.engine.memory.checkpoints import is_write_halted
from node.engine.requests.info_lines import Lines, commandstats_lines, latency_line, split_lines
from node.engine.requests.steps import Steps, at_once
from node.engine.scripts.scripts import scripts_in
from node.engine.sockets.info_sections import clients_lines, cpu_lines, memory_lines, stats_lines
from node.engine.structures.module_types import MODULES
from node.memory import compression
from node.memory.budget import Usage
from node.memory.usage import measure
from node.monitoring.hit_ratio import node_fields
from node.monitoring.user_figures import figures_by_user
from node.namespaces.statistics import namespace_fields
from node.recorders.meter import resident_bytes
from node.search_hooks import search_info
from node.version import GRAPEVINE_VERSION, REDIS_VERSION, VALKEY_VERSION

if TYPE_CHECKING:
    from node.config.config import Config
    from node.context import ProcessContext

type Fields = Iterator[tuple[str, object]]
type Section = str | Iterable[tuple[str, object]]  # finished lines, or fields

LOCAL: Final = "local"  # as an argument of INFO: a proxy leaves out the primaries' figures
_ACCOUNT_FIELDS: Final = tuple(f"mem_account_{name}" for name in Usage._fields)
_VERSIONS: Final = (
    f"redis_version:{REDIS_VERSION}\r\n"
    f"valkey_version:{VALKEY_VERSION}\r\n"
    f"grapevine_version:{GRAPEVINE_VERSION}\r\n"
)
_PLATFORM: Final = (
    f"os:{platform.system()} {platform.release()} {platform.machine()}\r\n"
    f"arch_bits:{64 if sys.maxsize > (1 << 32) else 32}\r\n"
    "monotonic_clock:POSIX clock_gettime\r\n"
    "multiplexing_api:epoll\r\n"
    f"python_version:{platform.python_version()}\r\n"
)


class _Long(NamedTuple):
    """A section that grows with the users or the commands, and so takes several steps."""

    steps: Steps[Section]


type _Source = "Callable[[ProcessContext], Section | _Long]"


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
    return at_once(render_in_steps(node, wanted))


def render_in_steps(node: ProcessContext, wanted: Sequence[str]) -> Steps[str]:
    """As `render`. The sections _AT_THE_REQUEST show the moment at which it arrived."""
    chosen = _chosen(section_names(wanted)) if wanted else _USUAL
    ready: dict[str, Section] = {}
    for title, source, _ in chosen:
        if title in _AT_THE_REQUEST:
            section = source(node)
            assert not isinstance(section, _Long), title
            ready[title] = section if isinstance(section, str) else list(section)

    lines = Lines()
    for title, source, is_optional in chosen:
        if title in _BEGIN_A_STEP and len(chosen) > 1:
            yield
        section = ready[title] if title in ready else source(node)
        if isinstance(section, _Long):
            section = yield from section.steps
        lines.add_section(title, section, is_optional)
    return str(lines)


def _chosen(names: Set[str]) -> list[tuple[str, _Source, bool]]:
    return [(*row, name in _OPTIONAL) for name, row in _SECTIONS.items() if name in names]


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


def collect(node: ProcessContext, names: Set[str]) -> Steps[dict[str, list[tuple[str, object]]]]:
    """The fields of these sections, in the order of INFO. A number may come as its text."""
    sections = {}
    for name, (_, source) in _SECTIONS.items():
        if name in names:
            section = source(node)
            if isinstance(section, _Long):
                section = yield from section.steps
            sections[name] = _as_fields(section)
            yield
    return sections


def format_sections(sections: Mapping[str, Iterable[tuple[str, object]]]) -> str:
    """The text of INFO for these sections and their fields."""
    lines = Lines()
    for name, fields in sections.items():
        lines.add_section(_SECTIONS[name][0], fields, name in _OPTIONAL)
    return str(lines)


def _as_fields(section: Section) -> list[tuple[str, object]]:
    return split_lines(section) if isinstance(section, str) else list(section)


def _as_lines(fields: Iterable[tuple[str, object]]) -> str:
    lines = Lines()
    lines.add(fields)
    return str(lines)


def _server(node: ProcessContext) -> str:
    config, engine, now_us, stops_in_ms = node.config, node.engine, node.clock_us(), node.stops_in_ms
    up_s = max(0, engine.monotonic_now_ms - node.started_ms) // 1000
    supervised, port, hz, location = config.rendered(_configured_lines)
    stopping = "" if stops_in_ms is None else f"shutdown_in_milliseconds:{stops_in_ms}\r\n"
    return (
        f"{_VERSIONS}"
        f"redis_mode:{'cluster' if engine.cluster else 'standalone'}\r\n"
        f"{_PLATFORM}"
        f"grapevine_python_blocks:{node.meter.process().python_blocks}\r\n"
        f"process_id:{os.getpid()}\r\n"
        f"{supervised}"
        f"run_id:{node.run_id}\r\n"
        f"{port}"
        f"server_time_usec:{now_us}\r\n"
        f"uptime_in_seconds:{up_s}\r\n"
        f"uptime_in_days:{up_s // 86400}\r\n"
        f"{hz}"
        f"lru_clock:{now_us // 1_000_000 % (1 << 24)}\r\n"  # as Redis defines it
        f"executable:{sys.executable}\r\n"
        "io_threads_active:0\r\n"
        f"{stopping}"
        f"config_file:{'' if config.file is None else _real_path(config.file)}\r\n"
        f"{location}"
        f"{_as_lines(node.info_sections.get('server', tuple)())}"
    )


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


def _configured_lines(config: Config) -> tuple[str, str, str, str]:
    """The parts of the section `server` that depend only on parameters."""
    zone, hz = config.text("zone"), config.integer("hz")
    place = [("zone", zone), ("availability_zone", zone), ("machine", config.text("machine"))]
    return (
        _as_lines([("process_supervised", config.text("supervised"))]),
        _as_lines([("tcp_port", config.integer("port"))]),
        _as_lines([("hz", hz), ("configured_hz", hz)]),
        _as_lines([*_listeners(config), *place]),
    )


def _listeners(config: Config) -> Fields:
    binds = ",bind=".join(["", *config.text("bind").split()])
    for number, kind, parameter in ((0, "tcp", "port"), (2, "tls", "tls-port")):  # Redis's numbers
        if port := config.integer(parameter):
            yield f"listener{number}", f"name={kind}{binds},port={port}"


def _memory(node: ProcessContext) -> str:
    memory = MemoryAccount.of(node)
    return memory_lines(node, scripts_in(node.engine), memory, budget_fields(node, memory.resident))


def budget_fields(node: ProcessContext, resident: int | None = None) -> list[tuple[str, object]]:
    """The memory budget: its accounts as `mem_account_*`, its limits, and the counts of its steps."""
    usage = measure(node.pump, resident or resident_bytes())
    keeper = node.info_sections.get("memory")  # only the keeper measures the last account, `outside`
    return [
        ("maxmemory_clients", node.pump.clients_limit_bytes),
        *zip(_ACCOUNT_FIELDS, usage if keeper is None else usage[:-1], strict=False),
        *(() if keeper is None else keeper()),
    ]


def _persistence(node: ProcessContext) -> Iterable[tuple[str, object]]:
    section = node.info_sections.get("persistence")
    return [("loading", node.engine.loading)] if section is None else section()


def _replication(node: ProcessContext) -> Section:
    section = node.info_sections.get("replication")
    if section is None:
        return _without_replication(node)
    if node.is_replica:
        return [*section(), ("slave_priority", node.config.integer("replica-priority"))]
    return section()


def _without_replication(node: ProcessContext) -> Fields:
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


_MODULES: Final = _as_lines(
    ("module", f"name={module.name},ver={module.version},api=1,filters=0,usedby=[],using=[],options=[]")
    for module in MODULES
)


def _commandstats(node: ProcessContext) -> str:
    return commandstats_lines(node.engine.registry.used(), node.engine.ticks_per_us)


def _latencystats(node: ProcessContext) -> Steps[Section]:
    if not node.config.flag("latency-tracking"):
        return ""
    percents = node.config.text("latency-tracking-info-percentiles").split()

    lines = []
    for command in node.engine.registry.used():
        lines.append(latency_line(command, percents, node.engine.ticks_per_us))
        yield
    return "".join(lines)


def _users(node: ProcessContext) -> Steps[Section]:
    fields = []
    for name, figures in sorted((yield from figures_by_user(node)).items()):
        fields += user_fields({name: figures})
        yield
    return fields


def _errorstats(node: ProcessContext) -> Fields:
    for code, count in sorted(node.engine.errors_by_code.items()):
        yield f"errorstat_{code.decode('ascii', 'backslashreplace')}", f"count={count}"


def _cluster(node: ProcessContext) -> Section:
    return [("cluster_enabled", node.engine.cluster), *node.info_sections.get("cluster", tuple)()]


def _hitratio(node: ProcessContext) -> Fields:
    forecast = node.engine.keyspace.forecast
    yield from node_fields(None if forecast is None else forecast.report()).items()


def _keyspace(node: ProcessContext) -> Fields:
    counts = node.meter.key_counts if is_write_halted() else count_keys(node.engine.keyspace)
    for number, (keys, expires, hashes) in counts.items():
        average_ms = average_ttl_ms(node.engine.keyspace, number)
        yield f"db{number}", f"keys={keys},expires={expires},avg_ttl={average_ms},subexpiry={hashes}"


_SECTIONS: Final[dict[str, tuple[str, _Source]]] = {
    "server": ("Server", _server),
    "clients": ("Clients", clients_lines),
    "memory": ("Memory", _memory),
    "tiering": ("Tiering", lambda node: node.info_sections.get("tiering", tuple)()),
    "compression": ("Compression", lambda node: compression.info_fields(node.engine)),
    "persistence": ("Persistence", _persistence),
    "stats": ("Stats", lambda node: stats_lines(node, scripts_in(node.engine))),
    "replication": ("Replication", _replication),
    "cpu": ("CPU", cpu_lines),
    "modules": ("Modules", lambda _: _MODULES),
    "commandstats": ("Commandstats", _commandstats),
    "errorstats": ("Errorstats", _errorstats),
    "latencystats": ("Latencystats", lambda node: _Long(_latencystats(node))),
    "cluster": ("Cluster", _cluster),
    "search": ("Search", lambda node: search_info(node.engine)),
    "namespaces": ("Namespaces", lambda node: namespace_fields(node.engine)),
    "users": ("Users", lambda node: _Long(_users(node))),
    "hitratio": ("Hitratio", _hitratio),
    "prefixes": ("Prefixes", lambda node: prefix_fields(node.engine, node.clock_us() // 1000)),
    "databases": ("Databases", lambda node: database_fields(node.engine)),
    "keyspace": ("Keyspace", _keyspace),
}
# Redis lacks these sections.
_OPTIONAL: Final = frozenset({"compression", "search", "namespaces", "users", "prefixes", "databases"})
# Monitors and tools compare the counters of these with each other.
_AT_THE_REQUEST: Final = frozenset(
    {"Clients", "Memory", "Stats", "Replication", "Commandstats", "Errorstats", "Keyspace"}
)
# These divide the rest into steps of about equal cost.
_BEGIN_A_STEP: Final = frozenset({"Server", "Cluster", "Hitratio"})
_DEFAULT: Final = frozenset(_SECTIONS) - {
    "commandstats",
    "latencystats",
    "users",
    "hitratio",
    "prefixes",
    "databases",
}
_USUAL: Final = _chosen(_DEFAULT)
