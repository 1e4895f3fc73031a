"""Polls all members for the page, and computes their rates between two polls."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import trio

from client.call import connect
from client.connection import NoAnswer
from client.inspection.cluster_view import Row
from client.inspection.discovery import strangers_among
from client.inspection.failover_history import ElectionReport, parse_accounts
from client.inspection.node_view import POLLING, QUESTIONS, NodeView, Views, observe_all
from client.resp import ErrorReply, Reply, encode_command
from client.topology import Address, BadView, parse_info
from node.commands import all_commands
from node.engine.requests.steps import Steps
from router.commands import has_keys

PAGE_TIMEOUT_MS: Final = 1_000  # one frozen member delays the page this long
SLOW_LOG_MAX: Final = 30
FAILOVERS_MAX: Final = 10
READS_MIN: Final = 20  # between two polls. The hit ratio of fewer is that of some idle worker
FORWARDED_PER_POLL: Final = 5  # a proxy counts the poll's AUTH, HELLO, INFO, LATENCY and SLOWLOG as forwarded


INTERNAL_COMMANDS: Final = frozenset(
    (b"cluster", b"config", b"ft._shard", b"invalidated", b"psync", b"replconf")
)
"""Commands that nodes and tools send. The slow log hides them."""
PAGE_COMMANDS: Final = (  # their replies are in NodeView.extra
    ("LATENCY", "HISTOGRAM"),
    ("SLOWLOG", "GET", str(SLOW_LOG_MAX)),
    ("CLUSTER", "FAILOVER-LOG", str(FAILOVERS_MAX)),
)


@dataclass(frozen=True, slots=True)
class Sample:
    """Counters of one node since its start.

    Attributes:
        reads, writes: counts of data commands, by the upper bound of their latency (us).
        replica: its writes come from its primary, not from clients.
        forwarded: a router's requests that it did not answer itself; None for a node.
    """

    run_id: str = ""
    at_s: float = 0.0
    hits: int = 0
    misses: int = 0
    reads: Mapping[int, int] = field(default_factory=dict)
    writes: Mapping[int, int] = field(default_factory=dict)
    replica: bool = False
    evictions: int = 0
    forwarded: int | None = None


@dataclass(frozen=True, slots=True)
class SampleRates:
    """A node's activity between two samples.

    Attributes:
        requests_s: None: there is one sample only.
        latencies: as in Sample.
    """

    requests_s: float | None
    hits: int
    misses: int
    latencies: Mapping[int, int]
    evictions_s: float = 0.0


@dataclass(frozen=True, slots=True)
class SlowLogRow:
    unix_s: int
    duration_us: int
    words: tuple[bytes, ...]
    client: str


def between(before: Sample | None, now: Sample) -> SampleRates:
    """Computes a node's rates between two samples.

    A replica counts replicated writes as calls, so writes count only if the node was primary in both samples.

    Args:
        before: None: use the totals since the node's start, and report no request rate.
    """
    known = before is not None and before.run_id == now.run_id
    writes = not now.replica and not (known and before is not None and before.replica)
    calls = Counter(now.reads)
    if writes:
        calls.update(now.writes)
    if before is None or not known:
        return SampleRates(None, now.hits, now.misses, calls)
    calls.subtract(before.reads)
    if writes:
        calls.subtract(before.writes)
    latencies = {bound: count for bound, count in calls.items() if count > 0}
    seconds = max(0.001, now.at_s - before.at_s)
    hits, misses = max(0, now.hits - before.hits), max(0, now.misses - before.misses)
    requests = sum(latencies.values())
    if now.forwarded is not None and before.forwarded is not None:
        requests = max(0, now.forwarded - before.forwarded - FORWARDED_PER_POLL)
    evictions = max(0, now.evictions - before.evictions)
    return SampleRates(requests / seconds, hits, misses, latencies, evictions / seconds)


def hit_ratio(rates: Collection[SampleRates]) -> float | None:
    """The share of reads that hit, from 0 to 1; None if there are too few to tell."""
    reads = sum(each.hits + each.misses for each in rates)
    return sum(each.hits for each in rates) / reads if reads >= READS_MIN else None


def client_count(view: NodeView) -> int:
    """The applications' connections. Those between members do not count."""
    return sum(each.connections for each in view.users.values())


def percentile(latencies: Mapping[int, int], percent: float) -> int | None:
    """The time (us) that `percent` of the calls did not exceed; None without any."""
    wanted = sum(latencies.values()) * percent / 100
    for bound, count in sorted(latencies.items()):
        wanted -= count
        if wanted <= 0:
            return bound
    return None


async def observe_cluster(seeds: Sequence[Address]) -> dict[Address, NodeView | str]:
    """Polls the cluster of the first seed that answers. An unreachable member maps to the reason."""
    found: dict[Address, NodeView | str] = {}
    for seed in seeds:
        found[seed] = first = (await observe_members([seed]))[seed]
        if isinstance(first, NodeView):
            break
    else:
        return found
    others = [
        each
        for each in dict.fromkeys([*(line.address for line in first.lines), *first.routers])
        if each != seed
    ]
    views = await observe_members(others)
    views |= strangers_among(views, first)

    # Others may know the one that we asked first by another address.
    twice = any(
        isinstance(each, NodeView) and each.info.get("run_id") == first.info.get("run_id")
        for each in views.values()
    )
    return {**({} if twice else {seed: first}), **views}


async def observe_members(addresses: Iterable[Address]) -> dict[Address, NodeView | str]:
    """Polls exactly these members. `samples_of`, `slow_log_of` and `failovers_of` read the views."""
    return await observe_all(addresses, PAGE_TIMEOUT_MS, PAGE_COMMANDS, turns=trio.Lock())


def samples_of(views: Iterable[NodeView]) -> Steps[dict[Address, Sample]]:
    """The members' counters. Latencies are empty if the user may not read them."""
    samples = {}
    for view in views:
        samples[view.address] = yield from _sample_of(view)
    return samples


def _sample_of(view: NodeView) -> Steps[Sample]:
    histogram, _, _ = view.extra
    yield
    reads = read_histogram(histogram, writes=False)
    yield
    return Sample(
        run_id=view.info.get("run_id", ""),
        at_s=view.number("server_time_usec") / 1e6,
        hits=view.number("keyspace_hits"),
        misses=view.number("keyspace_misses"),
        reads=reads,
        writes=read_histogram(histogram, writes=True),
        replica=view.role == "replica",
        evictions=view.number("evicted_keys"),
        forwarded=_forwarded(view, histogram) if view.role == "router" else None,
    )


def _forwarded(router: NodeView, histogram: Reply) -> int | None:
    """A router times only the commands that it answers itself, but counts all."""
    if not isinstance(histogram, list):
        return None
    own = [entry[1] for entry in histogram[1::2] if isinstance(entry, list)]
    return router.number("total_commands_processed") - sum(each for each in own if isinstance(each, int))


def refusals_of(view: NodeView) -> tuple[bool, bool]:
    """Whether the user was refused the latency histogram, and the failover log."""
    histogram, _, log = (isinstance(each, ErrorReply) and each.code == "NOPERM" for each in view.extra)
    return histogram, log


def failovers_of(view: NodeView) -> list[ElectionReport]:
    """A member's failover log."""
    _, _, reply = view.extra
    return parse_accounts(view.address, reply)


def shard_numbers(members: Views, rows: Iterable[Row]) -> dict[str, int]:
    """The number of each shard that has an answering member, by the id that a failover log has."""
    numbers = {row.address: row.shard for row in rows if row.shard}
    return {
        view.info["grapevine_shard_id"]: numbers[str(address)]
        for address, view in members.items()
        if isinstance(view, NodeView) and "grapevine_shard_id" in view.info and str(address) in numbers
    }


def _about_keys(writes: bool) -> frozenset[bytes]:
    """The names of data commands. Counting only these excludes the console's own polling."""
    rows = [sub for spec in all_commands() for sub in (spec.subcommands or (spec,))]
    return frozenset(
        spec.name.encode()
        for spec in rows
        if (has_keys(spec) or spec.group == "search")
        and "admin" not in spec.flags
        and ("write" in spec.flags) is writes
    )


_DATA_COMMANDS: Final = {writes: _about_keys(writes) for writes in (False, True)}


def read_histogram(reply: Reply, *, writes: bool) -> dict[int, int]:
    """Sums LATENCY HISTOGRAM over data commands, and converts cumulative counts to counts per bucket.

    Args:
        writes: those that may write, or all others.
    """
    calls: Counter[int] = Counter()
    if not isinstance(reply, list):
        return {}
    for name, entry in zip(reply[::2], reply[1::2], strict=False):
        if (
            name not in _DATA_COMMANDS[writes]
            or not isinstance(entry, list)
            or not isinstance(entry[-1], list)
        ):
            continue
        so_far = 0
        for bound, count in zip(entry[-1][::2], entry[-1][1::2], strict=False):
            if isinstance(bound, int) and isinstance(count, int):
                calls[bound] += count - so_far
                so_far = count
    return dict(calls)


def slow_log_of(view: NodeView) -> Iterable[SlowLogRow]:
    """A member's slow log, without internal commands."""
    _, reply, _ = view.extra
    for row in reply if isinstance(reply, list) else ():
        match row:
            case [int(), int(unix_s), int(duration_us), [*words], bytes(address), bytes(name), *_]:
                arguments = tuple(word for word in words if isinstance(word, bytes))
                if arguments and arguments[0].lower() in INTERNAL_COMMANDS:
                    continue
                if tuple(word.decode("latin-1").upper() for word in arguments) in (
                    *QUESTIONS,
                    *PAGE_COMMANDS,
                ):
                    continue  # the polls of tools and of the console
                client = (address + b" " + name).strip().decode("utf-8", "replace")
                yield SlowLogRow(unix_s, duration_us, arguments, client)


async def denied_commands(members: Views) -> list[str]:
    """The commands that the logged-in user may not run. Empty if no node can tell."""
    for address, view in members.items():
        if isinstance(view, NodeView) and view.role != "router":
            try:
                async with connect(address, PAGE_TIMEOUT_MS) as connection:
                    _, reply = await connection.pipeline([POLLING, encode_command("INFO", "permissions")])
                info = parse_info(reply, address)
            except NoAnswer, BadView:
                break  # the next poll asks again, and the node refuses what the page offers in vain
            return [name for name in info.get("denied_commands", "").split(",") if name]
    return []
