"""The INFO reply. It uses Redis's sections and field names, so that existing monitoring can read it.

All values are true. For a mechanism that Grapevine lacks, such as forks, a field has the value of a Redis
that never used it. A field that is not measured is left out. The sections of counters and sizes are
compiled (node/engine/reports/info_sections.pyx).

Reads /proc and resource usage, so it is a shell: nothing in the cores depends on it.
"""

from __future__ import annotations

import platform
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from client.resp import as_bytes
from client.user_figures import user_fields
from node.databases import database_fields, prefix_fields
from node.engine.data.survey import average_ttl_ms, count_keys
from node.engine.memory.checkpoints import is_write_halted, with_checkpoints
from node.engine.reports.info_sections import (
    clients_lines,
    cpu_lines,
    memory_lines,
    server_lines,
    stats_lines,
)
from node.engine.requests.info_lines import (
    Lines,
    commandstats_lines,
    finished,
    latency_line,
    sections_text,
    split_lines,
)
from node.engine.requests.steps import Steps, at_once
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
type Section = bytes | Iterable[tuple[str, object]]  # finished lines, or fields
type _Source = Callable[[ProcessContext], Section]
type _Row = tuple[str, _Source, bool]  # with the title, and whether it is optional

LOCAL: Final = "local"  # as an argument of INFO: a proxy leaves out the primaries' figures
_ACCOUNT_FIELDS: Final = tuple(f"mem_account_{name}" for name in Usage._fields)
_VERSIONS: Final = (
    ("redis_version", REDIS_VERSION),
    ("valkey_version", VALKEY_VERSION),
    ("grapevine_version", GRAPEVINE_VERSION),
)
_PLATFORM: Final = (
    ("os", f"{platform.system()} {platform.release()} {platform.machine()}"),
    ("arch_bits", 64 if sys.maxsize > (1 << 32) else 32),
    ("monotonic_clock", "POSIX clock_gettime"),
    ("multiplexing_api", "epoll"),
    ("python_version", platform.python_version()),
)
_REMEMBERED_BYTES_MAX: Final = 256  # of a request whose Choice is kept


class Choice(NamedTuple):
    """The sections that the arguments of one INFO select.

    Attributes:
        names: also LOCAL, if it was among the arguments.
        rows: those of the sections, in the order of INFO; None if they are too many or too long for one step.
    """

    names: frozenset[str]
    rows: tuple[_Row, ...] | None


def render(node: ProcessContext, wanted: Sequence[str] = ()) -> str:
    """The text of INFO. See `section_names` for `wanted`."""
    choice = choose([as_bytes(each) for each in wanted])
    return at_once(render_in_steps(node, choice)).decode("utf-8", "surrogateescape")


def render_in_steps(node: ProcessContext, choice: Choice) -> Steps[bytes]:
    """The same for a Choice."""
    if choice.rows is not None:
        return sections_text(node, choice.rows)
    return format_sections((yield from collect_lines(node, choice.names)))


def choose(words: Sequence[bytes]) -> Choice:
    """Reads the arguments of INFO."""
    if len(words) < len(_TITLES) and sum(map(len, words)) <= _REMEMBERED_BYTES_MAX:
        return _remembered_choice(*words)

    # A long word names no section. It is cut and not left out, because no words at all mean the default.
    return _choice(*{word[:_REMEMBERED_BYTES_MAX].lower() for word in with_checkpoints(words)})


def _choice(*words: bytes) -> Choice:
    names = section_names([word.decode("latin-1") for word in words]) & {*_TITLES, LOCAL}
    if not names <= _QUICK:
        return Choice(frozenset(names), None)

    rows = [(title, _SOURCES[name], name in _OPTIONAL) for name, title in _TITLES.items() if name in names]
    return Choice(frozenset(names), tuple(rows))


_remembered_choice: Final = lru_cache(maxsize=64)(_choice)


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
        names |= _TITLES.keys()
    return names


def collect_lines(node: ProcessContext, names: Set[str]) -> Steps[dict[str, bytes]]:
    """The lines of these sections, in the order of INFO. Those _AT_THE_REQUEST show the same moment."""
    ready = {name: finished(_SOURCES[name](node)) for name in _AT_THE_REQUEST if name in names}

    sections = {}
    for name in filter(names.__contains__, _TITLES):
        if name in ready:
            sections[name] = ready[name]
        elif name in _IN_STEPS:
            sections[name] = finished((yield from _IN_STEPS[name](node)))
        else:
            yield
            sections[name] = finished(_SOURCES[name](node))
    return sections


def collect(node: ProcessContext, names: Set[str]) -> Steps[dict[str, list[tuple[str, object]]]]:
    """Like `collect_lines`, with each field's name and text."""
    sections = {}
    for name, lines in (yield from collect_lines(node, names)).items():
        yield
        sections[name] = split_lines(lines)
    return sections


def format_sections(sections: Mapping[str, Section]) -> bytes:
    """The text of INFO for these sections."""
    lines = Lines()
    for name, fields in sections.items():
        lines.add_section(_TITLES[name], fields, name in _OPTIONAL)
    return bytes(lines)


def _server(node: ProcessContext) -> bytes:
    config = node.config
    config_file = "" if config.file is None else str(_real_path(config.file))
    return server_lines(node, config.rendered(_settled_lines), config_file)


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


def _settled_lines(config: Config) -> tuple[bytes, ...]:
    """The parts of the section `server` that depend only on parameters."""
    zone, hz = config.text("zone"), config.integer("hz")
    place = [("zone", zone), ("availability_zone", zone), ("machine", config.text("machine"))]
    return (
        finished(_VERSIONS),
        finished(_PLATFORM),
        finished([("process_supervised", config.text("supervised"))]),
        finished([("tcp_port", config.integer("port"))]),
        finished([("hz", hz), ("configured_hz", hz)]),
        finished([*_listeners(config), *place]),
    )


def _listeners(config: Config) -> Fields:
    binds = ",bind=".join(["", *config.text("bind").split()])
    for number, kind, parameter in ((0, "tcp", "port"), (2, "tls", "tls-port")):  # Redis's numbers
        if port := config.integer(parameter):
            yield f"listener{number}", f"name={kind}{binds},port={port}"


def _memory(node: ProcessContext) -> bytes:
    resident = resident_bytes()
    return memory_lines(node, resident, budget_fields(node, resident))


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


_MODULES: Final = finished(
    ("module", f"name={module.name},ver={module.version},api=1,filters=0,usedby=[],using=[],options=[]")
    for module in MODULES
)


def _commandstats(node: ProcessContext) -> bytes:
    return commandstats_lines(node.engine.registry.used(), node.engine.ticks_per_us)


def _latencystats(node: ProcessContext) -> Steps[Section]:
    if not node.config.flag("latency-tracking"):
        return b""
    percents = node.config.text("latency-tracking-info-percentiles").split()

    lines = []
    for command in node.engine.registry.used():
        lines.append(latency_line(command, percents, node.engine.ticks_per_us))
        yield
    return b"".join(lines)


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


_ORDER: Final = """
    Server Clients Memory Tiering Compression Persistence Stats Replication CPU Modules Commandstats
    Errorstats Latencystats Cluster Search Namespaces Users Hitratio Prefixes Databases Replicacalls Keyspace
"""
_TITLES: Final = {title.lower(): title for title in _ORDER.split()}
_SOURCES: Final[dict[str, _Source]] = {
    "server": _server,
    "clients": clients_lines,
    "memory": _memory,
    "tiering": lambda node: node.info_sections.get("tiering", tuple)(),
    "compression": lambda node: compression.info_fields(node.engine),
    "persistence": _persistence,
    "stats": stats_lines,
    "replication": _replication,
    "cpu": cpu_lines,
    "modules": lambda _: _MODULES,
    "commandstats": _commandstats,
    "errorstats": _errorstats,
    "cluster": _cluster,
    "search": lambda node: search_info(node.engine),
    "namespaces": lambda node: namespace_fields(node.engine),
    "hitratio": _hitratio,
    "prefixes": lambda node: prefix_fields(node.engine),
    "databases": lambda node: database_fields(node.engine),
    "replicacalls": lambda node: node.info_sections.get("replicacalls", tuple)(),
    "keyspace": _keyspace,
}
# These grow with the commands or the users.
_IN_STEPS: Final[dict[str, Callable[[ProcessContext], Steps[Section]]]] = {
    "latencystats": _latencystats,
    "users": _users,
}
# Redis lacks these sections.
_FOR_PROXIES: Final = frozenset({"prefixes", "replicacalls"})
_OPTIONAL: Final = _FOR_PROXIES | {"compression", "search", "namespaces", "users", "databases"}
# Monitors and tools compare the counters of these with each other.
_AT_THE_REQUEST: Final = (
    "clients",
    "memory",
    "stats",
    "replication",
    "commandstats",
    "errorstats",
    "keyspace",
)
_DEFAULT: Final = frozenset(_TITLES) - {"commandstats", "hitratio", "databases", *_FOR_PROXIES, *_IN_STEPS}
# Together, these take about one slice.
_QUICK: Final = _DEFAULT | _FOR_PROXIES | {"commandstats", LOCAL}
