"""Our port for memcached clients beside memcached, each with one core and with two.

The same load for all (probe.c): keys of 16 bytes, values of 64, 50 connections. `get` and the meta command
`mg`, because memcached answers each of several pipelined `get` with a system call of its own. Processor time
is that of all processes of a server. Then what a million such items take: the slope of resident memory, as
bench/memory.py has it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

from bench.harness.measure import cpu_ns, resident_bytes
from bench.harness.paired import alternate
from bench.harness.probe import Probe
from bench.harness.servers import Kind, running
from chaos.launching import launched
from client.ports import free_port, free_ports
from deploy.local.spawn import grapevine_argv
from node.version import GRAPEVINE_VERSION

KEYS: Final = 100_000
VALUE_BYTES: Final = 64
CONNECTIONS: Final = 50
CASES: Final = tuple((command, pipeline) for command in ("set", "get", "mg") for pipeline in (1, 16))
TURNS: Final = 5
SECONDS: Final = 1.0
PILOT_REQUESTS: Final = 10_000
ITEMS: Final = 1_000_000  # between two looks at the memory; half as many are there at the first


@dataclass(frozen=True, slots=True)
class Cache:
    """A running server: its name, its port for memcached clients, its processes."""

    name: str
    port: int
    pids: tuple[int, ...]

    def cpu_ns(self) -> int:
        return sum(map(cpu_ns, self.pids))


@dataclass(frozen=True, slots=True)
class Row:
    """One case: by server the median of requests a second, and of processor time for each in us."""

    command: str
    pipeline: int
    requests_per_s: dict[str, float]
    cpu_us_per_request: dict[str, float]


def our_kind() -> Kind:
    """A stand-alone node, reached at its port for memcached clients."""
    return Kind(
        "grapevine",
        GRAPEVINE_VERSION,
        lambda port, directory: grapevine_argv(
            [
                *("node", "--engine", "memcached", "--port", str(free_port()), "--dir", str(directory)),
                *("--set", f"memcached-port={port}"),
            ]
        ),
        greeting=b"version\r\n",
        welcome=b"V",
    )


@contextmanager
def on_two_cores(directory: Path) -> Iterator[Cache]:
    """`grapevine up --engine memcached --threads 2`. Raises ServerFailed."""
    port = free_ports(5).start
    words = ["--engine", "memcached", "--threads", "2", "--port", str(port)]
    with launched(directory, [*words, "--set", "maxmemory=1gb"]) as record:
        yield Cache("grapevine, 2 threads", port, tuple(each.key.pid for each in record.started))


@contextmanager
def caches(theirs: Kind, directory: Path) -> Iterator[list[Cache]]:
    """All that are compared, at once. Raises ServerFailed."""
    two = replace(
        theirs,
        name="memcached, 2 threads",
        argv=lambda port, place: [
            "2" if last == "-t" else word for last, word in _pairs(theirs.argv(port, place))
        ],
    )
    with ExitStack() as stack:
        found = []
        for number, kind in enumerate((our_kind(), theirs, two)):
            server = stack.enter_context(running(kind, directory / str(number)))
            found.append(Cache(server.name, server.port, (server.pid,)))
        yield [*found, stack.enter_context(on_two_cores(directory / "threads"))]


def _pairs(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Each word with the one before it."""
    return zip(["", *words], words, strict=False)


def _run(server: Cache, probe: Probe, command: str, pipeline: int, count: int) -> tuple[float, float]:
    """Requests a second, and processor time of the server for each in us."""
    before_ns = server.cpu_ns()
    phase = probe.run(
        server.port,
        protocol="memcached-get" if command == "get" else "memcached",
        connections=CONNECTIONS,
        pipeline=pipeline,
        keys=KEYS,
        value_bytes=VALUE_BYTES,
        sets=100 if command == "set" else 0,
        count=count,
    )
    return phase.requests / phase.seconds, (server.cpu_ns() - before_ns) / 1000 / phase.requests


def measure(servers: Sequence[Cache], probe: Probe, *, quick: bool) -> Iterator[Row]:
    """Raises LoadFailed."""
    for server in servers:
        probe.run(
            server.port, protocol="memcached", fill=True, keys=KEYS, value_bytes=VALUE_BYTES, pipeline=32
        )
    for command, pipeline in CASES:
        pilots = [_run(server, probe, command, pipeline, PILOT_REQUESTS) for server in servers]
        seconds, turns = (0.05, 1) if quick else (SECONDS, TURNS)
        count = max(
            PILOT_REQUESTS // 10 if quick else PILOT_REQUESTS, int(min(pace for pace, _ in pilots) * seconds)
        )
        takers = {server.name: partial(_run, server, probe, command, pipeline, count) for server in servers}
        runs = alternate(takers, lambda run: run[1], turns)
        yield Row(
            command,
            pipeline,
            {name: median(pace for pace, _ in found) for name, found in runs.items()},
            {name: median(cpu_us for _, cpu_us in found) for name, found in runs.items()},
        )


def head(servers: Sequence[Cache]) -> str:
    return f"{'':9}" + "".join(f"{server.name:>26}" for server in servers) + "   (thousand/s, CPU us/request)"


def line(row: Row) -> str:
    cells = (
        f"{row.requests_per_s[name] / 1000:.0f}, {row.cpu_us_per_request[name]:.2f}"
        for name in row.requests_per_s
    )
    return f"{row.command:5}{row.pipeline:4}" + "".join(f"{cell:>26}" for cell in cells)


def bytes_per_item(kind: Kind, probe: Probe, directory: Path, *, quick: bool) -> float:
    """The slope of resident memory between half a million and one and a half million items."""
    items = ITEMS // 50 if quick else ITEMS
    fill = {"protocol": "memcached", "fill": True, "value_bytes": VALUE_BYTES, "pipeline": 100}
    with running(kind, directory) as server:
        probe.run(server.port, keys=items // 2, **fill)  # type: ignore[arg-type]
        before = resident_bytes(server.pid)
        probe.run(server.port, keys=items, first_key=items // 2, **fill)  # type: ignore[arg-type]
        return (resident_bytes(server.pid) - before) / items
