"""The oracle's pair with our side at maxmemory, as a stand-alone node or as a shard with a part of the slots.

The ballast is in a database that no sequence names, and older than all keys of a sequence. So LRU evicts only
ballast, and every reply must still equal that of a Redis with free memory.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import count, islice

from client.ports import free_port
from foundation.slots import SLOT_COUNT, slot_of
from tests.support.collections_oracle import Chooser, Family, Pair, Script, Step
from tests.support.held_clock import HeldClock
from tests.support.newer_differences import SCRIPTS_STAY_IN_ONE_SLOT
from tests.support.oracle import RedisServer, Wire
from tests.support.peers import version
from tests.support.waiting import wait_until

BALLAST_DATABASE = 11
OWNED = ((0, 3999), (7000, 7999), (11_000, SLOT_COUNT - 1))  # with the slots of a, b and c
VALUE = b"v" * 4_000
LIMIT_BYTES = 3 << 20  # the ballast exceeds it so far that the first commands run above it
ALGEBRA = ("zunion", "zinter", "zdiff")


def _is_refused_otherwise(step: Step) -> bool:
    """Redis 7.0 has one database in cluster mode, and no patterns in SORT.

    It also routes a few odd commands by other keys: one with counted keys where a slot has no owner, one with
    two destinations, a WATCH that it refuses within MULTI, and a read with more ids than streams.
    """
    if isinstance(step, int) or not step:
        return False
    name, options = step[0].lower().decode("latin-1"), {word.upper() for word in step[1:]}
    if name in ("select", "move", "swapdb", "watch") or (name == "copy" and b"DB" in options):
        return True
    if {b"STORE", b"STOREDIST"} <= options:
        return True
    if name in ("xread", "xreadgroup") and b"STREAMS" in options:
        streams_at = [word.upper() for word in step].index(b"STREAMS")
        return len(step[streams_at + 1 :]) % 2 == 1
    is_plain_script = name.startswith("eval") and len(step) > 1 and not step[1].startswith(b"#!")
    if is_plain_script and b"call" in step[1] and version().is_in(SCRIPTS_STAY_IN_ONE_SLOT):
        return True
    if name.startswith("eval") and len(step) > 3 and step[2].isdigit():
        return _is_refused_otherwise(step[3 + int(step[2]) :])  # the script runs its arguments as a command
    if name in ("sort", "sort_ro"):
        return not options.isdisjoint((b"BY", b"GET"))
    counts_keys = name in ("sintercard", "zintercard", "lmpop", "zmpop") or name.startswith(ALGEBRA)
    return counts_keys and not all(map(_is_owned, step[1:]))


def _is_owned(name: bytes) -> bool:
    return any(first <= slot_of(name) <= last for first, last in OWNED)


class FullPair(Pair):
    def __init__(self, theirs: Wire, clock: HeldClock, *, is_shard: bool) -> None:
        self._is_shard = is_shard
        spread = filter(_is_owned, (b"ballast:%d" % number for number in count()))
        self._ballast = [*islice(spread, 600), *(b"{b}%d" % number for number in range(600))]
        super().__init__(theirs, clock, ["cluster-enabled=yes", "cluster-databases=12"] * is_shard)

    def renew(self) -> None:
        super().renew()
        engine = self.ours.engine
        engine.evictor.set_policy("allkeys-lru")
        engine.evictor.set_samples(64)
        engine.evictor.set_limit(LIMIT_BYTES)
        if self._is_shard:
            engine.set_owners([b"127.0.0.1:1"])
            for first, last in OWNED:
                engine.set_slot_range(first, last, 0)
            engine.set_self_owner(0, True)
            engine.set_serving(True)

    def fit(self, family: Family) -> Family:
        """For a shard, the family without the commands that Redis 7.0 refuses otherwise in cluster mode."""
        if not self._is_shard:
            return family

        def command(chooser: Chooser) -> Step:
            while _is_refused_otherwise(step := family.command(chooser)):
                pass
            return step

        questions = tuple(each for each in family.questions if not _is_refused_otherwise(each))
        return replace(family, command=command, questions=questions)

    def begin(self, wanted: Script) -> None:
        super().begin(wanted)
        for name in self._ballast:
            self.ours.engine.keyspace.set(BALLAST_DATABASE, name, VALUE)


@contextmanager
def full_pair(*, is_shard: bool) -> Iterator[FullPair]:
    """For a shard, Redis runs in cluster mode and owns the same slots."""
    options = ["--cluster-enabled", "yes", "--cluster-require-full-coverage", "no"]
    options += ["--cluster-port", str(free_port())]
    with (
        HeldClock() as clock,
        RedisServer(*options * is_shard, clock=clock) as server,
        server.connect() as theirs,
    ):

        def serves() -> bool:
            clock.advance(500)
            return b"cluster_state:ok" in theirs.call(b"CLUSTER", b"INFO")

        if is_shard:
            ranges = [b"%d" % slot for each in OWNED for slot in each]
            assert theirs.call(b"CLUSTER", b"ADDSLOTSRANGE", *ranges) == b"+OK\r\n"
            wait_until(serves, "redis-server's cluster is up")
        yield FullPair(theirs, clock, is_shard=is_shard)
