"""The INFO reply. It uses Redis's sections and field names, so that existing monitoring can read it.

All values are true. For a mechanism that Grapevine lacks, such as forks, a field has the value of a Redis
that never used it. A field that is not measured is left out. This module lists the sections and chooses
among them. Compiled code writes them (node/engine/reports/info_sections.pyx).

Reads /proc and resource usage, so it is a shell: nothing in the cores depends on it.
"""

from __future__ import annotations

import os
import platform
import sys
from collections.abc import Iterable, Iterator, Sequence, Set
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from client.resp import as_bytes
from client.user_figures import user_fields
from node.databases import database_fields
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.reports import info_sections as compiled
from node.engine.reports.info_sections import Sources, sources_of
from node.engine.reports.kept import checked, do_not_keep, keep_until_changed
from node.engine.requests.info_lines import (
    Lines,
    Section,
    finished,
    lines_at_once,
    lines_by_section,
    sections_text,
    split_lines,
    text_of,
    write_latencies,
)
from node.engine.requests.steps import Steps, at_once
from node.engine.structures.module_types import MODULES
from node.memory import compression
from node.memory.budget import Usage
from node.memory.usage import set_aside_bytes
from node.monitoring.hit_ratio import node_fields
from node.monitoring.user_figures import figures_by_user
from node.namespaces.statistics import namespace_fields
from node.search_hooks import search_info
from node.snapshots.paced_snapshot import OPEN
from node.version import GRAPEVINE_VERSION, REDIS_VERSION, VALKEY_VERSION

if TYPE_CHECKING:
    from node.config.config import Config
    from node.context import ProcessContext
    from node.engine.requests.engine import Engine

type _Sections = tuple[Section[Sources], ...]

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
_WORD_BYTES_MAX: Final = 32  # more than the name of any section


class Choice(NamedTuple):
    """The sections that the arguments of one INFO select.

    Attributes:
        names: also LOCAL, if it was among the arguments.
        sections: in the order of INFO.
        is_quick: they are few and short enough for one step.
    """

    names: frozenset[str]
    sections: _Sections
    is_quick: bool


def render(node: ProcessContext, wanted: Sequence[str] = ()) -> str:
    """The text of INFO. See `section_names` for `wanted`."""
    choice = choose([as_bytes(each) for each in wanted])
    return at_once(render_in_steps(node, choice)).decode("utf-8", "surrogateescape")


def render_in_steps(node: ProcessContext, choice: Choice) -> Steps[bytes]:
    """The same for a Choice."""
    if choice.is_quick:
        return sections_text(sources_of(node), choice.sections)
    return format_sections((yield from lines_by_section(sources_of(node), choice.sections)))


def _choice(words: Sequence[bytes]) -> Choice:
    """Reads the arguments of INFO."""
    # A long word names no section. It is cut and not left out, because no words at all mean the default.
    wanted = {word[:_WORD_BYTES_MAX].lower().decode("latin-1") for word in with_checkpoints(words)}
    names = frozenset(section_names(wanted) & {*_SECTIONS, LOCAL})
    return Choice(names, _sections_named(names), names <= _QUICK)


@lru_cache(maxsize=64)
def _sections_named(names: frozenset[str]) -> _Sections:
    return tuple(section for name, section in _SECTIONS.items() if name in names)


choose: Final = compiled.Chooser(_choice)


def section_names(wanted: Iterable[str]) -> set[str]:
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


def collect_lines(node: ProcessContext, names: Set[str]) -> Steps[dict[str, bytes]]:
    """The lines of these sections, in the order of INFO."""
    return lines_by_section(sources_of(node), _sections_named(frozenset(names)))


def collect_at_once(node: ProcessContext, choice: Choice) -> dict[str, bytes]:
    """The same in one step."""
    return lines_at_once(sources_of(node), choice.sections)


def collect(node: ProcessContext, names: Set[str]) -> Steps[dict[str, list[tuple[str, object]]]]:
    """Like `collect_lines`, with each field's name and text."""
    sections = {}
    for name, lines in (yield from collect_lines(node, names)).items():
        yield
        sections[name] = split_lines(lines)
    return sections


def format_sections(sections: dict[str, bytes]) -> bytes:
    """The text of INFO for the lines of these sections."""
    return text_of(sections, _SECTIONS)


def _settled_lines(node: ProcessContext) -> tuple[bytes, bytes, bytes]:
    """The runs of the section `server` that depend only on parameters."""
    config = node.config
    keep_until_changed(config)
    mode = ("redis_mode", "cluster" if node.engine.cluster else "standalone")
    run = [
        ("process_supervised", config.text("supervised")),
        ("run_id", node.run_id),
        ("tcp_port", config.integer("port")),
    ]
    hz = [("hz", config.integer("hz")), ("configured_hz", config.integer("hz"))]
    return finished([*_VERSIONS, mode, *_PLATFORM]), finished(run), finished(hz)


def _closing_fields(node: ProcessContext) -> Iterator[tuple[str, object]]:
    """The rest of the section `server`."""
    config = node.config
    keep_until_changed(node, config)
    yield "executable", sys.executable
    yield "io_threads_active", 0
    if (stops_in_ms := node.stops_in_ms) is not None:
        do_not_keep()
        yield "shutdown_in_milliseconds", stops_in_ms

    if config.file is not None:  # a symbolic link may lead to another file by now
        checked(compiled.file_identity, os.fsencode(config.file))
    yield "config_file", "" if config.file is None else config.file.resolve()

    yield from _listeners(config)
    yield "zone", config.text("zone")
    yield "availability_zone", config.text("zone")
    yield "machine", config.text("machine")


def _listeners(config: Config) -> Iterator[tuple[str, object]]:
    binds = ",bind=".join(["", *config.text("bind").split()])
    for number, kind, parameter in ((0, "tcp", "port"), (2, "tls", "tls-port")):  # Redis's numbers
        if port := config.integer(parameter):
            yield f"listener{number}", f"name={kind}{binds},port={port}"


_MODULES: Final = finished(
    ("module", f"name={module.name},ver={module.version},api=1,filters=0,usedby=[],using=[],options=[]")
    for module in MODULES
)


def _latencystats(sources: Sources, lines: Lines) -> Steps[None]:
    node: ProcessContext = sources.node
    if not node.config.flag("latency-tracking"):
        return
    percents = node.config.text("latency-tracking-info-percentiles").split()

    for command in node.engine.registry.used():
        write_latencies(lines, command, percents, node.engine.ticks_per_us)
        yield


def _users(sources: Sources, lines: Lines) -> Steps[None]:
    for name, figures in sorted((yield from figures_by_user(sources.node)).items()):
        lines.add(user_fields({name: figures}))
        yield


def _hitratio_fields(engine: Engine) -> Iterable[tuple[str, object]]:
    forecast = engine.keyspace.forecast
    return node_fields(None if forecast is None else forecast.report()).items()


# Monitors and tools compare the counters of the sections `at_the_request` with each other. Redis lacks the
# optional ones. Those `in_steps` grow with the commands or the users.
_IN_ORDER: Final[_Sections] = (
    Section("Server", compiled.server_writer(_settled_lines, _closing_fields)),
    Section("Clients", compiled.write_clients, at_the_request=True),
    Section("Memory", compiled.memory_writer(_ACCOUNT_FIELDS, OPEN, set_aside_bytes), at_the_request=True),
    Section("Tiering", compiled.of_part("tiering")),
    Section("Compression", compiled.of_engine(compression.info_fields), is_optional=True),
    Section("Persistence", compiled.write_persistence),
    Section("Stats", compiled.write_stats, at_the_request=True),
    Section("Replication", compiled.write_replication, at_the_request=True),
    Section("CPU", compiled.write_cpu),
    Section("Modules", compiled.of_text(_MODULES)),
    Section("Commandstats", compiled.write_commandstats, at_the_request=True),
    Section("Errorstats", compiled.write_errorstats, at_the_request=True),
    Section("Latencystats", _latencystats, in_steps=True),
    Section("Cluster", compiled.write_cluster),
    Section("Search", compiled.of_engine(search_info), is_optional=True),
    Section("Namespaces", compiled.of_engine(namespace_fields), is_optional=True),
    Section("Users", _users, is_optional=True, in_steps=True),
    Section("Hitratio", compiled.of_engine(_hitratio_fields)),
    Section("Prefixes", compiled.write_prefixes, is_optional=True),
    Section("Databases", compiled.of_engine(database_fields), is_optional=True),
    Section("Replicacalls", compiled.of_part("replicacalls"), is_optional=True),
    Section("Keyspace", compiled.write_keyspace, at_the_request=True),
)
_SECTIONS: Final = {section.name: section for section in _IN_ORDER}
_FOR_PROXIES: Final = frozenset({"prefixes", "replicacalls"})
_LONG: Final = frozenset({"latencystats", "users", "hitratio", "databases"})
_DEFAULT: Final = frozenset(_SECTIONS) - _LONG - _FOR_PROXIES - {"commandstats"}
_QUICK: Final = frozenset(_SECTIONS) - _LONG | {LOCAL}  # together, these take about one slice
