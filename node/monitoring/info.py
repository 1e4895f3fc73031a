"""The INFO reply. It uses Redis's sections and field names, so that existing monitoring can read it.

All values are true. For a mechanism that Grapevine lacks, such as forks, a field has the value of a Redis
that never used it. A field that is not measured is left out. This module lists the sections and chooses
among them. Compiled code writes them (node/engine/reports/info_sections.pyx).

Reads /proc and resource usage, so it is a shell: nothing in the cores depends on it.
"""

from __future__ import annotations

import platform
import sys
from collections.abc import Iterator, Sequence, Set
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from client.resp import as_bytes
from client.user_figures import user_fields
from node.databases import database_fields
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.reports import info_sections as compiled
from node.engine.requests.info_lines import (
    Lines,
    Section,
    finished,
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
from node.version import GRAPEVINE_VERSION, REDIS_VERSION, VALKEY_VERSION

if TYPE_CHECKING:
    from node.config.config import Config
    from node.context import ProcessContext

type _Sections = tuple[Section[ProcessContext], ...]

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
        return sections_text(node, choice.sections)
    return format_sections((yield from lines_by_section(node, choice.sections)))


def choose(words: Sequence[bytes]) -> Choice:
    """Reads the arguments of INFO."""
    if len(words) < len(_SECTIONS) and sum(map(len, words)) <= _REMEMBERED_BYTES_MAX:
        return _remembered_choice(*words)

    # A long word names no section. It is cut and not left out, because no words at all mean the default.
    return _choice(*{word[:_REMEMBERED_BYTES_MAX].lower() for word in with_checkpoints(words)})


def _choice(*words: bytes) -> Choice:
    names = frozenset(section_names([word.decode("latin-1") for word in words]) & {*_SECTIONS, LOCAL})
    return Choice(names, _sections_named(names), names <= _QUICK)


@lru_cache(maxsize=64)
def _sections_named(names: frozenset[str]) -> _Sections:
    return tuple(section for name, section in _SECTIONS.items() if name in names)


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
        names |= _SECTIONS.keys()
    return names


def collect_lines(node: ProcessContext, names: Set[str]) -> Steps[dict[str, bytes]]:
    """The lines of these sections, in the order of INFO."""
    return lines_by_section(node, _sections_named(frozenset(names)))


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


def _server(node: ProcessContext, lines: Lines) -> None:
    config = node.config
    config_file = "" if config.file is None else str(_real_path(config.file))
    compiled.write_server(node, lines, config.rendered(_settled_lines), config_file)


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


def _listeners(config: Config) -> Iterator[tuple[str, object]]:
    binds = ",bind=".join(["", *config.text("bind").split()])
    for number, kind, parameter in ((0, "tcp", "port"), (2, "tls", "tls-port")):  # Redis's numbers
        if port := config.integer(parameter):
            yield f"listener{number}", f"name={kind}{binds},port={port}"


def _memory(node: ProcessContext, lines: Lines) -> None:
    compiled.write_memory(node, lines, set_aside_bytes(node.engine), _ACCOUNT_FIELDS)


_MODULES: Final = finished(
    ("module", f"name={module.name},ver={module.version},api=1,filters=0,usedby=[],using=[],options=[]")
    for module in MODULES
)


def _latencystats(node: ProcessContext, lines: Lines) -> Steps[None]:
    if not node.config.flag("latency-tracking"):
        return
    percents = node.config.text("latency-tracking-info-percentiles").split()

    for command in node.engine.registry.used():
        write_latencies(lines, command, percents, node.engine.ticks_per_us)
        yield


def _users(node: ProcessContext, lines: Lines) -> Steps[None]:
    for name, figures in sorted((yield from figures_by_user(node)).items()):
        lines.add(user_fields({name: figures}))
        yield


def _hitratio(node: ProcessContext, lines: Lines) -> None:
    forecast = node.engine.keyspace.forecast
    lines.add(node_fields(None if forecast is None else forecast.report()).items())


# Monitors and tools compare the counters of the sections `at_the_request` with each other. Redis lacks the
# optional ones. Those `in_steps` grow with the commands or the users.
_IN_ORDER: Final[_Sections] = (
    Section("Server", _server),
    Section("Clients", compiled.write_clients, at_the_request=True),
    Section("Memory", _memory, at_the_request=True),
    Section("Tiering", compiled.of_part("tiering")),
    Section("Compression", compiled.of_engine(compression.info_fields), is_optional=True),
    Section("Persistence", compiled.write_persistence),
    Section("Stats", compiled.write_stats, at_the_request=True),
    Section("Replication", compiled.write_replication, at_the_request=True),
    Section("CPU", compiled.write_cpu),
    Section("Modules", lambda _, lines: lines.add(_MODULES)),
    Section("Commandstats", compiled.write_commandstats, at_the_request=True),
    Section("Errorstats", compiled.write_errorstats, at_the_request=True),
    Section("Latencystats", _latencystats, in_steps=True),
    Section("Cluster", compiled.write_cluster),
    Section("Search", compiled.of_engine(search_info), is_optional=True),
    Section("Namespaces", compiled.of_engine(namespace_fields), is_optional=True),
    Section("Users", _users, is_optional=True, in_steps=True),
    Section("Hitratio", _hitratio),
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
