"""The sections of `grapevine bench all`. Each prints its lines and returns the figures for its JSON file."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from importlib.util import find_spec
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Final

from bench import (
    commands,
    compare,
    cores,
    eviction,
    exchanges,
    failover,
    host_failover,
    large_drop_in,
    mass_expiry,
    memcached,
    memory,
    messages,
    neighbours,
    pauses,
    peers,
    proxies,
    rate_limits,
    shapes,
    slot_migration,
    timing,
)
from bench.harness.cluster import grapevine_cluster
from bench.harness.load import LoadFailed
from bench.harness.probe import Probe
from bench.harness.servers import Kind, Server, floor_kind, memcached_kind, newest_kinds, running
from bench.neighbour_tables import neighbour_tables
from bench.shape_rows import PUBLISHED
from chaos.launching import ServerFailed
from chaos.lifecycle import machine
lazy from bench import sentinel  # the other sections work without redis-py

Figures = dict[str, object]
SMALL_BYTES: Final = 64  # compared with the bare loop, which knows no larger ones


@dataclass(frozen=True, slots=True)
class Workspace:
    """What a section works with.

    Attributes:
        directory: for servers and built programs; a section takes folders of its own name in it.
        kinds: ours, and redis-server and valkey-server if installed; a section may add others.
        quick: one short run, too noisy to quote.
        traces: for the hit ratios, as `grapevine bench eviction` takes them.
    """

    directory: Path
    kinds: list[Kind]
    quick: bool
    traces: Sequence[str] = ()

    def servers(self, stack: ExitStack, kinds: Sequence[Kind], name: str) -> list[Server]:
        return [stack.enter_context(running(kind, self.directory / name / kind.name)) for kind in kinds]


def say(text: str) -> None:
    print(text, flush=True)


def get_and_set(place: Workspace) -> Figures:
    kinds = [*place.kinds, floor_kind(place.directory)]
    small_cases = [case for case in compare.suite_cases() if case.value_bytes == SMALL_BYTES]
    large_cases = [case for case in compare.suite_cases() if case.value_bytes != SMALL_BYTES]
    found: list[compare.Comparison] = []
    for name, cases, used, repeats in (
        ("small", small_cases, kinds, 20),
        ("large", large_cases, place.kinds, 12),
    ):
        with ExitStack() as stack:
            servers = place.servers(stack, used, f"compare-{name}")
            say(compare.head([kind.name for kind in used]))
            often, seconds = (1, 0.05) if place.quick else (repeats, 0.2)
            for each in compare.compare(cases, servers, repeats=often, seconds=seconds):
                found.append(each)
                say(compare.line(each))
    return {"cases": compare.as_json(found)}


def shape_costs(place: Workspace) -> Figures:
    limits = shapes.Limits(rounds=1) if place.quick else shapes.Limits()
    costs = [*shapes.measure(newest_kinds(), place.directory / "shapes", PUBLISHED, limits)]
    if failed := [text for cost in costs for text in shapes.failures(cost)]:
        raise LoadFailed("; ".join(failed))
    return {"costs": [asdict(cost) for cost in costs]}


def exchange_costs(place: Workspace) -> Figures:
    rounds = 1 if place.quick else exchanges.ROUNDS
    return {"rows": exchanges.measure(list(exchanges.TITLES), place.directory / "exchanges", rounds)}


def core_shares(place: Workspace) -> Figures:
    return {"rows": cores.measure(cores.NAMES, place.directory / "cores", 1 if place.quick else cores.ROUNDS)}


def limited_flood(place: Workspace) -> Figures:
    rows = rate_limits.measure(place.directory / "rate_limits", 1 if place.quick else rate_limits.ROUNDS)
    say("\n".join(rate_limits.table_lines(rows)))
    return {"rows": rows}


def command_list(
    place: Workspace, named_cases: Callable[[Sequence[Server]], commands.NamedCases] = commands.cases
) -> Figures:
    """Several times over, on servers just started: the same one differs by 5 % from start to start."""
    repeats, seconds = (1, 0.02) if place.quick else (commands.REPEATS, commands.SECONDS)
    found: list[compare.Comparison] = []
    for number in range(1 if place.quick else commands.STARTS):
        with ExitStack() as stack:
            servers = place.servers(stack, place.kinds, f"commands-{number}")
            named, missing = named_cases(servers)
            say(compare.head([kind.name for kind in place.kinds]))
            runs = compare.compare([case for _, case in named], servers, repeats=repeats, seconds=seconds)
            for at, each in enumerate(runs):
                say(compare.line(each))
                if number == 0:
                    found.append(each)
                else:
                    found[at].add(each)
    say("all of them together:")
    for each in found:
        say(compare.line(each))
    for name in missing:
        say(f"{name}: a server does not know it")
    rows = compare.as_json(found)
    return {
        "starts": 1 if place.quick else commands.STARTS,
        "cases": [{"name": name, **row} for (name, _), row in zip(named, rows, strict=True)],
        "missing": missing,
    }


def message_rates(place: Workspace) -> Figures:
    rows: list[dict[str, object]] = []
    with ExitStack() as stack:
        servers = place.servers(stack, place.kinds, "messages")
        say(compare.head([kind.name for kind in place.kinds]))
        for scene, each in messages.measure(servers, place.directory, quick=place.quick):
            rows += [{"name": scene.name, **row} for row in compare.as_json([each])]
            say(f"{scene.name}:\n{compare.line(each)}")
    return {"cases": rows}


def save_pauses(place: Workspace) -> Figures:
    probe = Probe(place.directory)
    found: list[pauses.Pause] = []
    missing: dict[str, list[str]] = {}
    say(pauses.HEAD)
    for kind in place.kinds:
        measured, missing[kind.name] = pauses.measure(
            kind, probe, place.directory / "pauses" / kind.name, quick=place.quick
        )
        for each in measured:
            say(pauses.line(each))
        for what in missing[kind.name]:
            say(f"{kind.name:10}{what:10} is not there")
        found += measured
    return {**pauses.as_json(found, missing), "drop_in": _drop_in_pauses(place, probe)}


def _drop_in_pauses(place: Workspace, probe: Probe) -> Figures:
    plan, kinds = neighbours.QUICK if place.quick else neighbours.Plan(), exchanges.compared_kinds()
    say(f"\nthe drop-in, and Redis with a replica: {' / '.join(kind.name for kind in kinds)}")
    runs = []
    for size_mb in plan.sizes_mb:
        for kind in kinds:
            with TemporaryDirectory(dir=place.directory) as home:
                runs.append(neighbours.measure(kind, probe, Path(home), size_mb, plan))

    say("\n".join(neighbour_tables(runs)))
    return {"versions": {kind.name: kind.version for kind in kinds}, "runs": runs}


def expiry_storm(place: Workspace) -> Figures:
    probe = Probe(place.directory)
    found = []
    say(mass_expiry.HEAD)
    for turn in range(1 if place.quick else mass_expiry.REPEATS):
        for kind in place.kinds if turn % 2 == 0 else reversed(place.kinds):
            each = mass_expiry.measure(
                kind, probe, place.directory / f"storm-{turn}" / kind.name, quick=place.quick
            )
            found.append(each)
            say(mass_expiry.line(each))
    return mass_expiry.as_json(found)


def bytes_per_entry(place: Workspace) -> Figures:
    empty = {
        kind.name: memory.empty_cost(kind, place.directory / "empty" / kind.name) for kind in place.kinds
    }
    for name, cost in empty.items():
        say(
            f"{name}, empty: {cost['resident_bytes'] / (1 << 20):.1f} MB,"
            f" {cost['cpu_share']:.2%} of a processor"
        )
    say(memory.head(place.kinds))
    rows = []
    entries = 10 * memory.BATCH if place.quick else memory.ENTRIES
    for shape, slopes in memory.measure(place.kinds, place.directory / "memory", entries):
        rows.append((shape, slopes))
        say(memory.line(shape, place.kinds, slopes))
    return memory.as_json(rows, empty)


def peer_costs(place: Workspace) -> Figures:
    memcached = memcached_kind()
    kinds = [*place.kinds, *([memcached] if memcached is not None else []), floor_kind(place.directory)]
    if memcached is None:
        say("memcached is not installed (Debian, Ubuntu: apt-get install memcached)")
    rows = []
    with ExitStack() as stack:
        servers = place.servers(stack, kinds, "peers")
        say(peers.head([kind.name for kind in kinds]))
        repeats, seconds = (1, 0.05) if place.quick else (3, 0.6)
        for row in peers.measure(servers, Probe(place.directory), repeats=repeats, seconds=seconds):
            rows.append(row)
            say(peers.line(row))
    return peers.as_json(rows)


def memcached_port(place: Workspace) -> Figures:
    theirs = memcached_kind()
    if theirs is None:
        raise ServerFailed("memcached is not installed (Debian, Ubuntu: apt-get install memcached)")
    probe = Probe(place.directory)
    rows = []
    with memcached.caches(theirs, place.directory / "memcached") as servers:
        say(memcached.head(servers))
        for row in memcached.measure(servers, probe, quick=place.quick):
            rows.append(row)
            say(memcached.line(row))
    taken = {}
    for kind in (memcached.our_kind(), theirs):
        there = place.directory / "memcached-items" / kind.name
        taken[kind.name] = memcached.bytes_per_item(kind, probe, there, quick=place.quick)
        say(f"{kind.name}: {taken[kind.name]:.1f} bytes an item")
    return {"cases": [asdict(row) for row in rows], "bytes_per_item": taken}


def hit_ratios(place: Workspace) -> Figures:
    requests = eviction.REQUESTS if place.traces else eviction.SHAPE_REQUESTS
    traces = eviction.traces_of(place.traces, 3_000 if place.quick else requests)
    return eviction.measure(place.directory / "eviction", traces, newest_kinds()[1:])


def timing_cost(place: Workspace) -> Figures:
    directory = place.directory / "timing"
    directory.mkdir(exist_ok=True)
    counts = None if place.quick else timing.instructions(directory)
    if counts is None:
        say("instructions are not counted" + ("" if place.quick else ": valgrind is not installed"))
    repeats, requests = (1, 1_000) if place.quick else (7, 400_000)
    cpu = timing.cpu_us(Probe(place.directory), directory, repeats=repeats, requests=requests)
    for text in timing.lines(counts, cpu):
        say(text)
    return {"instructions_per_get": counts, "cpu_us_per_get": cpu}


def proxy_costs(place: Workspace) -> Figures:
    redis = next((kind for kind in place.kinds if kind.name == "redis"), None)
    rows = []
    say("command | connections x pipeline | CPU us of the proxy/twemproxy | ratio")
    for each in proxies.measure_proxies(redis, place.directory / "proxies", quick=place.quick):
        case, ratio = each.case, each.paired(compare.CPU, "nutcracker")
        cpu_us = {name: fmean(map(compare.CPU, samples)) for name, samples in each.samples.items()}
        rows.append({**asdict(case), "cpu_us": cpu_us, "ratio": asdict(ratio) if ratio else None})
        times = "/".join(f"{us:.1f}" for us in cpu_us.values())
        say(f"{compare.title(case)} | {case.connections}x{case.pipeline} | {times} | {ratio or '-'}")

    twemproxy = proxies.nutcracker_kind([])
    return {"rows": rows, "twemproxy": twemproxy.version if twemproxy else ""}


def route_costs(place: Workspace) -> Figures:
    redis = next((kind for kind in place.kinds if kind.name == "redis"), None)
    found: list[compare.Comparison] = []
    for each in proxies.measure_routes(redis, place.directory / "routes", quick=place.quick):
        if not found:
            say(compare.head(list(each.samples)))
        found.append(each)
        say(compare.line(each))
    return {"cases": compare.as_json(found)}


def outages(place: Workspace) -> Figures:
    directory = place.directory / "cluster"
    found: list[failover.Outage] = []
    say(failover.HEAD)
    with grapevine_cluster(directory) as (port, up_s):
        members = failover.idle(directory, 1.0 if place.quick else failover.IDLE_S)
        for each in failover.ours(port, place.quick):
            found.append(each)
            say(failover.line(each))

    redis_program = next((kind.argv(0, directory)[0] for kind in place.kinds if kind.name == "redis"), None)
    if redis_program is not None:
        for each in failover.theirs(redis_program, place.quick):
            found.append(each)
            say(failover.line(each))

    say("across machines:")
    try:
        machine.check_available()
    except machine.Unavailable as error:
        say(f"not measured: {error}")
        across_machines = []
    else:
        across_machines = host_failover.measure(place.directory / "hosts", redis_program, quick=place.quick)

    say(f"up: {up_s:.1f} s; while idle:")
    for member in members:
        say(
            f"{member.name:12} {member.cpu_share:.2%} of a core, {member.wakes_per_s:.0f} wake-ups/s,"
            f" {member.resident_bytes / (1 << 20):.0f} MB"
        )
    return failover.as_json(up_s, members, found, across_machines)


def beside_sentinel(place: Workspace) -> Figures:
    if find_spec("redis") is None:
        raise LoadFailed("redis-py is not installed (pip install redis)")

    return sentinel.measure(place.directory, quick=place.quick)


def large_routine(place: Workspace) -> Figures:
    keys = large_drop_in.QUICK_KEYS if place.quick else large_drop_in.KEYS
    return large_drop_in.measure(place.directory / "large", keys)


def slot_moves(place: Workspace) -> Figures:
    found = []
    say(slot_migration.HEAD)
    for kind in place.kinds:
        for each in slot_migration.measure(kind, place.directory / "moves" / kind.name, quick=place.quick):
            found.append(each)
            say(slot_migration.line(each))
    return slot_migration.as_json(found)
