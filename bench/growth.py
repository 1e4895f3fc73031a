"""Multiplies one thing by ten, and lists the costs that grow where those of Redis do not.

    grapevine bench growth [--things keys,idle,...] [--counts] [NAME ...]

It measures every command of the table, a connection, a SCAN to its end, and the state at rest. Two sets of
servers run side by side, one with ten times the keys, databases, shards or clients of the other. A cost
*grows* if it is 1.7 times as large there, in the best of several tries. It may do so, at most linearly, if

    it grows in the same run of redis-server too. At rest, it may grow by twice as much as there;
    the thing is shards, and every primary must be asked;
    OWN_WALKS gives the reason.

The cost is processor time, of the router and of the nodes apart. The exit status is 1 if anything is listed.

Other work on the machine can distort a time. With --counts, our cost is the number of Python calls and of the
engine's basic blocks. That is slow and needs deploy/sanitize.sh, so use it for the cases that a sweep lists.
"""

import argparse
import os
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import cache, partial
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from bench.harness import sites
from bench.harness.calls import ROUNDS, Calls, asks_all_primaries, left_out, make_calls, model_key
from bench.harness.client import Client, CommandRefused
from bench.harness.measure import cpu_ns, resting_cpu_ns
from bench.harness.python_calls import PythonCalls, sees_the_engine
from bench.harness.samples import rows
from bench.harness.servers import Kind, newest_kinds
from bench.harness.sites import TAG, Site
from chaos.launching import ServerFailed
from client.resp import encode_command
from node.command_table import CommandSpec
from node.network.listeners import allow_clients

FACTOR: Final = 10
GROWS: Final = 1.7
PEER_GROWS: Final = 1.3  # its constant part is mostly the system calls
LINEAR: Final = 3 * FACTOR  # a larger walk also misses the processor's caches more often
REST_SHARE_MAX: Final = 2  # of the peer's growth
TRIES: Final = 6
SLOW_S: Final = 0.005  # such a command needs no pipeline
NOISE_CALLS: Final = 20
REST_S: Final = 1.0  # all periodic work has run in this time

INDEX: Final = (
    "FT.CREATE x PREFIX 1 unused: SCHEMA x TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
)

REST: Final = "(at rest)"
CONNECT: Final = "(connect and close)"
WHOLE_SCAN: Final = "(scan to the end)"
# The costs that may grow although Redis's do not: the commands, the things, and the reason.
OWN_WALKS: Final = (
    ("memory|compression", "keys keys-elsewhere databases", "it compresses a sample, which has a limit"),
    ("memory|purge", "keys keys-elsewhere databases", "it gives back what they have left in malloc's heap"),
    ("dbsize randomkey scan", "databases", "database 0 subtracts the whole ones, so that no write has to"),
    ("flushall flushdb", "watching", "Redis walks the watched keys too, behind a larger constant part"),
    ("swapdb", "tracking", "it invalidates the clients' caches, which Redis leaves stale"),
    ("cluster|links cluster|nodes cluster|shards cluster|slots", "shards", "the reply lists them"),
)


class Thing(NamedTuple):
    """`add` puts so many at a site, while its block runs. `small` is the smaller number."""

    small: int
    add: Callable[[Site, int], AbstractContextManager[None]]


THINGS: Final = {
    "keys": Thing(5_000, sites.keys),
    "keys-elsewhere": Thing(5_000, sites.keys_elsewhere),
    **{kind: Thing(150, partial(sites.crowd, kind)) for kind in sites.CROWDS},
    "databases": Thing(50, sites.databases),
    "shards": Thing(2, lambda _site, _count: nullcontext()),
}
DATA: Final = ("keys", "keys-elsewhere", "databases")


class Meter(NamedTuple):
    """
    Attributes:
        read: returns what a process has spent so far.
        noise: a smaller growth counts as none.
        calls: how many of a command are measured in one pipeline.
        reads_nodes: also read the nodes behind a proxy. Counting slows each process that it reads.
    """

    read: Callable[[int], float]
    noise: float
    calls: int
    reads_nodes: bool = True


PROCESSOR: Final = Meter(lambda pid: cpu_ns(pid) / 1000, noise=4, calls=8)  # in us

type Costs = list[float]  # of the process at the port, and of the nodes behind it together
type Pair = tuple[Site, Site]  # the smaller first


# --- one measurement ----------------------------------------------------------------------------------------


def _spent(meter: Meter, site: Site) -> Costs:
    resting_cpu_ns([site.pid, *site.node_pids])
    node_pids = site.node_pids if meter.reads_nodes else ()
    return [meter.read(site.pid), sum(map(meter.read, node_pids))]


def _cost_of(meter: Meter, site: Site, work: Callable[[], object], times: float) -> Costs:
    before = _spent(meter, site)
    work()
    return [(after - first) / times for first, after in zip(before, _spent(meter, site), strict=True)]


@cache
def _calls_of(spec: CommandSpec, count: int, node_id: bytes) -> Calls:
    return make_calls(spec, count, tag=TAG, node_id=node_id)


def _command(spec: CommandSpec, meter: Meter, site: Site) -> Costs:
    model, copies, keys, (first, *calls) = _calls_of(spec, 1 + meter.calls, site.node_id)
    try:
        with site.connect() as client:
            began_s = time.monotonic()
            # The first call may import a module, or open a connection.
            client.ask([*model, *copies, *first])
            if time.monotonic() - began_s > SLOW_S:
                del calls[1:]
            return _cost_of(meter, site, partial(client.ask, [*chain(*calls)]), len(calls))
    finally:
        if keys:
            with site.connect() as client:
                client.ask([encode_command("DEL", model_key(TAG), *keys)])


def _connection(meter: Meter, site: Site) -> Costs:
    def visit() -> None:
        for _ in range(meter.calls):
            with site.connect() as client:
                client.ask([encode_command("GET", TAG), encode_command("QUIT")])

    return _cost_of(meter, site, visit, meter.calls)


def _whole_scan(meter: Meter, site: Site) -> Costs:
    def scan(client: Client) -> None:
        cursor = client.scan(b"0")
        while cursor != b"0":
            cursor = client.scan(cursor)

    with site.connect() as client:
        return _cost_of(meter, site, partial(scan, client), 1)


def _rest(meter: Meter, pair: Sequence[Site]) -> list[Costs]:
    """In a hundredth of a second, so that the meter's noise suits it."""
    before = [_spent(meter, site) for site in pair]
    time.sleep(REST_S)
    after = [_spent(meter, site) for site in pair]
    return [
        [(last - first) / REST_S / 100 for first, last in zip(*costs, strict=True)]
        for costs in zip(before, after, strict=True)
    ]


@dataclass(frozen=True, slots=True, eq=False)
class Case:
    """
    Attributes:
        measure: returns the costs at each site. Raises CommandRefused.
        spec: its command, if it has one.
    """

    name: str
    measure: Callable[[Meter, Sequence[Site]], list[Costs]]
    spec: CommandSpec | None = None


def _at_both(measure: Callable[[Meter, Site], Costs]) -> Callable[[Meter, Sequence[Site]], list[Costs]]:
    return lambda meter, pair: [measure(meter, site) for site in pair]


def _asks_all(case: Case, site: Site) -> bool:
    """Whether this site must ask every primary, or tell every member."""
    if (spec := case.spec) is None:
        return case.name == WHOLE_SCAN and bool(site.node_pids)
    return asks_all_primaries(spec, is_at_proxy=bool(site.node_pids))


def cases(seed: int = 0) -> list[Case]:
    """Commands that share a round are measured once. Those that delete the sweep's data come last."""
    rounds = {requests: name for name, requests in reversed(ROUNDS.items())}
    specs = [each for each in rows() if not left_out(each)]
    specs = [each for each in specs if each.name not in ROUNDS or each.name in rounds.values()]
    random.Random(seed).shuffle(specs)  # a command may leave something behind that makes another one grow
    specs.sort(key=lambda each: (each.name == "flushall", each.name == "flushdb"))
    return [
        Case(REST, _rest),
        Case(CONNECT, _at_both(_connection)),
        Case(WHOLE_SCAN, _at_both(_whole_scan)),
        *(Case(each.name, _at_both(partial(_command, each)), each) for each in specs),
    ]


def prepare(site: Site) -> None:
    """Creates the user and the index that some calls name."""
    with site.connect() as client:
        client.ask([encode_command("ACL", "SETUSER", "sweep", "on", ">secret", "~*", "+@all")])
        client.lines(
            [encode_command(*INDEX.split())]
        )  # Redis may lack it, and a proxy's shard has it already


# --- the verdict --------------------------------------------------------------------------------------------


class Growth(NamedTuple):
    """The least costs of one process, or of all nodes, with one and with ten times the thing."""

    part: str
    small: float
    large: float

    def exceeds(self, ratio: float, noise: float) -> bool:
        return self.large > ratio * self.small and self.large - self.small > noise


def _least_costs(case: Case, meter: Meter, pair: Pair) -> Iterator[list[Growth]]:
    """The best costs so far, after each try. Whatever disturbs a try makes it dearer."""
    tries: list[list[Costs]] = []
    for _ in range(TRIES):
        tries.append(case.measure(meter, pair))
        yield [
            Growth(part, *(min(each[size][at] for each in tries) for size in range(len(pair))))
            for at, part in enumerate(("router", "nodes") if pair[0].node_pids else ("node",))
        ]


def growths(case: Case, meter: Meter, pair: Pair) -> list[Growth]:
    """The costs of this case that grow. Raises CommandRefused."""
    found: list[Growth] = []
    for costs in _least_costs(case, meter, pair):
        found = [each for each in costs if each.exceeds(GROWS, meter.noise)]
        if not found:
            break
    return found


class Peer:
    """Two servers of Redis with the thing. It measures only the cases that grow in Grapevine."""

    def __init__(self, pair: Pair) -> None:
        self._pair = pair
        self._known: dict[str, Growth | None] = {}

    def growth(self, case: Case) -> Growth | None:
        """None if it refuses the case."""
        if case.name not in self._known:
            try:
                with _on_one_processor(self._pair):
                    *_, [self._known[case.name]] = _least_costs(case, PROCESSOR, self._pair)
            except CommandRefused:
                self._known[case.name] = None
        return self._known[case.name]


def may_grow(
    case: Case, thing: str, site: Site, ours: Growth, theirs: Growth | None, *, is_timed: bool = True
) -> bool:
    """The rule in this module's docstring. Unless `ours` is timed too, only the ratios can be compared."""
    if ours.exceeds(LINEAR, 0):
        return False
    if thing == "shards" and _asks_all(case, site):
        return True
    if any(case.name in names.split() and thing in things.split() for names, things, _ in OWN_WALKS):
        return True
    if theirs is None:
        return False
    if case.name == REST and is_timed:
        return ours.large - ours.small <= REST_SHARE_MAX * (theirs.large - theirs.small)
    return theirs.exceeds(PEER_GROWS, 0)


# --- the sweep ----------------------------------------------------------------------------------------------


class Sweep:
    """Prints each finding at once.

    Attributes:
        count: the findings so far.
        unmeasured: the cases that no site has accepted so far.
    """

    def __init__(self, chosen: Sequence[Case], meter: Meter, *, shows_all: bool) -> None:
        self._cases = chosen
        self._meter = meter
        self._shows_all = shows_all
        self.count = 0
        self.unmeasured = {each.name for each in chosen}

    def run(self, thing: str, pairs: Sequence[Pair], peers: Pair) -> None:
        with ExitStack() as at_peers:
            self._add(thing, peers, at_peers)
            peer = Peer(peers)
            for pair in pairs:
                with ExitStack() as at_ours:
                    self._add(thing, pair, at_ours)
                    self._run_at(thing, pair, peer)

    def _run_at(self, thing: str, pair: Pair, peer: Peer) -> None:
        """A disturbance can outlast the tries in a row, so what grows is measured again after the others."""
        with _on_one_processor(pair):
            suspects = [each for each in self._cases if self._growths(each, thing, pair)]
            for site in pair:
                prepare(site)  # a flush has dropped the index
            for case in suspects:
                for ours in self._growths(case, thing, pair):
                    self._report(case, thing, pair[0], ours, peer.growth(case))

    def _add(self, thing: str, pair: Pair, stack: ExitStack) -> None:
        count, add = THINGS[thing]
        for site, factor in zip(pair, (1, FACTOR), strict=True):
            prepare(site)
            stack.enter_context(add(site, count * factor))

    def _growths(self, case: Case, thing: str, pair: Pair) -> list[Growth]:
        # A flush cannot be repeated on the keys that it deletes. Redis frees them one by one.
        if (case.name == "flushall" and thing in DATA) or (case.name, thing) == ("flushdb", "keys"):
            return []

        # Ten times the nodes cost ten times as much at rest. The router's cost shows how many it asks.
        meter = self._meter._replace(reads_nodes=thing != "shards")
        try:
            found = growths(case, meter, pair)
        except CommandRefused:
            return []
        self.unmeasured.discard(case.name)
        return found

    def _report(self, case: Case, thing: str, site: Site, ours: Growth, theirs: Growth | None) -> None:
        is_allowed = may_grow(case, thing, site, ours, theirs, is_timed=self._meter is PROCESSOR)
        self.count += not is_allowed
        if self._shows_all or not is_allowed:
            line = [thing, site.name, case.name.replace("|", " "), ours.part]
            line += [f"{each.small:.1f} -> {each.large:.1f}" if each else "-" for each in (ours, theirs)]
            print(*line, *["allowed"] * is_allowed, sep=" | ", flush=True)


@contextmanager
def _on_one_processor(pair: Pair) -> Iterator[None]:
    """Waking a process on another processor costs more, and the scheduler would treat the sites unequally."""
    pids = [0, *chain.from_iterable((each.pid, *each.node_pids[:1]) for each in pair)]
    allowed = os.sched_getaffinity(0)
    for pid in pids:
        os.sched_setaffinity(pid, {max(allowed)})
    try:
        yield
    finally:
        for pid in pids:
            os.sched_setaffinity(pid, allowed)


def _sweep(sweep: Sweep, things: Sequence[str], ours: Kind, peer: Kind, directory: Path) -> None:
    if alike := [each for each in things if each != "shards"]:
        with ExitStack() as stack:
            sizes = []
            for home in (directory / "small", directory / "large"):
                theirs, alone = (
                    stack.enter_context(sites.stand_alone(each, home / each.name)) for each in (peer, ours)
                )
                sizes.append([theirs, alone, *stack.enter_context(sites.cluster(1, home / "cluster"))])
            peers, *pairs = zip(*sizes, strict=True)
            for thing in alike:
                # To clients, a shard is like a stand-alone node, and the kinds of databases are alike.
                _, shard, spread, _ = pairs
                sweep.run(thing, pairs if thing in DATA else [shard, spread], peers)

    if "shards" in things:
        with ExitStack() as stack:
            sizes = []
            for count in (THINGS["shards"].small, THINGS["shards"].small * FACTOR):
                theirs = stack.enter_context(sites.peer_cluster(peer, count, directory / f"peer-{count}"))
                sizes.append([theirs, *stack.enter_context(sites.cluster(count, directory / str(count)))])
            peers, *pairs = zip(*sizes, strict=True)
            sweep.run("shards", pairs[:2], peers)


@contextmanager
def _counting(directory: Path) -> Iterator[Meter]:
    """A meter for the servers that start in this block."""
    counter = PythonCalls(directory)
    with counter.hooked():
        yield Meter(counter.of, NOISE_CALLS, calls=1)


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench growth", description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help="such as info or '(at rest)' (default: all)")
    parser.add_argument("--things", default=",".join(THINGS), help="what to multiply (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="decides the order of the commands (default: 0)")
    parser.add_argument("--allowed", action="store_true", help="also list the costs that may grow")
    parser.add_argument("--counts", action="store_true", help="count our work instead of timing it")
    options = parser.parse_args(words)

    chosen = [each for each in cases(options.seed) if not options.names or each.name in options.names]
    things = options.things.split(",")
    if unknown := {*options.names, *things} - {each.name for each in chosen} - THINGS.keys():
        parser.error(f"unknown: {', '.join(sorted(unknown))}")
    if options.counts and not sees_the_engine():
        parser.error("--counts needs the engine of deploy/sanitize.sh: put that script before the command")

    allow_clients(sites.CLIENTS_MAX)
    try:
        ours, *peers = newest_kinds()
        if not peers:
            raise ServerFailed("it needs redis-server or valkey-server to compare with")
        cost = "calls" if options.counts else "us"
        peer = f"{peers[0].name} {peers[0].version}, us"
        print("tenfold", "at", "what", "part", f"{cost} (at rest: in 10 ms)", peer, sep=" | ")

        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            meter = stack.enter_context(_counting(directory / "counts")) if options.counts else PROCESSOR
            sweep = Sweep(chosen, meter, shows_all=options.allowed)
            _sweep(sweep, things, ours, peers[0], directory)
    except (ServerFailed, CommandRefused) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1

    print(f"\n{sweep.count} costs grow where they may not")
    if sweep.unmeasured:
        print("refused everywhere:", *sorted(sweep.unmeasured))
    return int(sweep.count > 0)


if __name__ == "__main__":
    raise SystemExit(main())
