"""Databases that share a node database are counted, drawn from and flushed as if each had its own.

The oracle is a node with real databases. Snapshots, a replica, sweeps and slot moves run meanwhile.
"""

from __future__ import annotations

import random

import pytest

from node.engine.commands.places import flush_place
from node.engine.data.active_expiry import expire_keys
from node.engine.data.audit import audit
from node.engine.data.compaction import Compactor
from node.engine.data.database_layout import DatabaseLayout, Place
from node.engine.data.digest import digest
from node.engine.data.field_expiry import expire_fields
from node.engine.data.flushing import FEW_KEYS
from node.engine.data.idempotency_expiry import expire_idempotent_ids
from node.engine.data.survey import count_wholes, pending_objects
from node.engine.data.tag_metadata import sweep_tag_metadata
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.requests.reply import NULL_ARRAY
from node.engine.structures.whole_databases import home_of, prefix_of
from tests.node.engine.data.running_snapshot import Running
from tests.support.oracle import Ours
from tests.support.protocol import request
from tests.support.seeds import seeds

DATABASES = (0, 1, 2, 97, 520)  # the last two share a slot
# In database 0, most of these are neighbours of whole databases.
NAMES = [b"%b%d" % (tag, number) for tag in (b"", b"{db1}", b"{db97}") for number in range(3)]
NAMESPACES = (
    Limits("in one", 0, (b"{db1}:k",)),
    Limits("in several", 0, (b"{db1}:{", b"{db2}:", b"k1", b"{db9")),
)
FIELDS = " ".join(f"f{number} v" for number in range(600))
WRITES = (
    "SET @ v",
    "SET @ v PX 50",
    "SET @ v EX 9000 TAGS 1 t",
    "SET @ v TAGS 1 u",
    "PERSIST @",
    "DEL @|RPUSH @ a|RPUSH @ longer-than-the-first-element",
    "PEXPIRE @ 80",
    "DEL @",
    "DEL @|XADD @ IDMP p i * f v",
    f"DEL @|HSET @ {FIELDS}|HPEXPIRE @ 60 FIELDS 1 f1|HEXPIRE @ 9000 FIELDS 1 f2",
    "SET @ v TAGS 1 t|RENAME @ @x",
    "INVALIDATE GONE t",
)


class Clock:
    now_us = 1_000_000


class Shared:
    """A node with a spread database 0 and whole ones, as a proxy uses it."""

    def __init__(self, clock, *, cluster):
        self.node = Ours(f"cluster-enabled={'yes' if cluster else 'no'}", "databases=600", clock=clock)
        self.engine = self.node.engine
        self.keyspace = self.engine.keyspace
        if cluster:
            self.engine.set_owners([b"primary:1"])
            self.engine.set_slot_range(0, 16383, 0)
            self.engine.set_self_owner(0, True)

        self._sessions = {number: self.node.connect() for number in DATABASES}
        for number, session in self._sessions.items():
            session.proxy_layout = DatabaseLayout(600, frozenset({0}))
            session.prefix = prefix_of(number) if number else b""

    def ask(self, number, *words):
        self.node.session = self._sessions[number]
        return self.node.value(*words)

    def fill(self, number, count, tag=b""):
        self.node.session = self._sessions[number]
        self.node.feed(b"".join(request([b"SET", b"%bk%d" % (tag, each), b"v"]) for each in range(count)))


class Trial:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.clock = Clock()
        is_cluster = self.rng.random() < 0.8
        self.ours = Shared(self.clock, cluster=is_cluster)
        self.theirs = Ours("databases=600", clock=self.clock)
        self.replica = Shared(self.clock, cluster=self.rng.random() < 0.8)
        self.snapshots = []

        if self.rng.random() < 0.7:
            set_namespaces(self.ours.engine, NAMESPACES)
        self.ours.engine.effects.activate()
        self.replica.keyspace.replica_mode = True
        self.link = self.replica.node.connect()
        self.link.start_applying(0)
        self.offset = 0

    def both(self, number, *words):
        self.theirs.call(b"SELECT", b"%d" % number)
        return self.ours.ask(number, *words), self.theirs.value(*words)

    def write(self, number):
        name = self.rng.choice(NAMES)
        name = name if b"{" in name else b"{%b}" % name  # RENAME needs one slot
        for line in self.rng.choice(WRITES).split("|"):
            self.both(number, *line.encode().replace(b"@", name).split())

    def fill(self, number):
        count = FEW_KEYS + 1
        self.ours.fill(number, count)
        self.theirs.call(b"SELECT", b"%d" % number)
        self.theirs.call(b"MSET", *(word for each in range(count) for word in (b"k%d" % each, b"v")))

    def flush(self, number):
        ours, theirs = self.both(number, b"FLUSHDB", b"ASYNC")
        assert ours == theirs

    def fill_and_flush(self, number):
        self.fill(number)
        self.snapshot(number)
        self.flush(number)

    def snapshot(self, _number):
        if len(self.snapshots) < 2 and self.rng.random() < 0.5:
            self.snapshots.append(Running(self.ours.keyspace))
            self.snapshots[-1].began_ms = self.ours.keyspace.now_ms
        if self.snapshots:
            running = self.rng.choice(self.snapshots)
            if not running.step(self.rng.choice((1, 2_000, 50_000))):
                self.finish(running)

    def finish(self, running):
        while running.step(1 << 20):
            pass
        loaded = running.loaded()
        loaded.set_clock_ms(running.began_ms)
        assert digest(loaded) == running.wanted
        self.snapshots.remove(running)

    def tend(self, _number):
        self.clock.now_us += self.rng.choice((0, 30_000, 100_000))
        self.ours.ask(0, b"PING")
        for sweep in (expire_keys, expire_fields, expire_idempotent_ids, sweep_tag_metadata):
            sweep(self.ours.keyspace, self.rng.choice((1, 100_000)))
        self.ours.keyspace.free_some(self.rng.choice((10, 100_000)))

    def compact(self, _number):
        Compactor(self.ours.keyspace).move_everything()

    def move_slot(self, number):
        """Out to a hidden database and back, as in a migration that is cancelled."""
        self.ours.keyspace.shift_slot(0, 1, home_of(number))
        assert audit(self.ours.keyspace) == []
        self.ours.keyspace.shift_slot(1, 0, home_of(number))

    def compare(self, number):
        ours, theirs = self.both(number, b"KEYS", b"*")
        assert sorted(ours) == sorted(theirs)
        assert self.ours.ask(number, b"RANDOMKEY") in (theirs or [None])

        for name in (*NAMES, *(b"{%b}" % each for each in NAMES)):  # an expired key counts until it is met
            self.ours.ask(number, b"EXISTS", name)
            self.ours.ask(number, b"EXISTS", name + b"x")
        assert self.ours.ask(number, b"DBSIZE") == len(theirs)

    def check(self):
        for number in DATABASES:
            self.compare(number)
        assert audit(self.ours.keyspace) == []

        self.replica.ask(0, b"PING")
        stream = self.ours.engine.effects.read(self.offset, 1 << 30) or b""
        self.offset += len(stream)
        self.link.feed(stream)
        assert self.link.applied_failure == ""
        assert digest(self.replica.keyspace) == digest(self.ours.keyspace)

    def run(self, step_count):
        rare = [
            self.fill,
            self.flush,
            self.fill_and_flush,
            self.snapshot,
            self.tend,
            self.compact,
            self.move_slot,
        ]
        steps = [self.write] * 5 + [self.fill_and_flush, *self.rng.sample(rare, 5)]
        for _ in range(step_count):
            step = self.rng.choice(steps)
            step(self.rng.choice(DATABASES))
            if step != self.write:
                self.check()

        for running in list(self.snapshots):
            self.finish(running)
        while self.ours.keyspace.free_some(1 << 20):
            pass
        assert audit(self.ours.keyspace) == []


@pytest.mark.parametrize("seed", seeds(2))
def test_random_writes_and_flushes(seed):
    Trial(seed).run(40)


@pytest.mark.extended
@pytest.mark.parametrize("seed", seeds(5, first=2))
def test_more_random_writes_and_flushes(seed):
    Trial(seed).run(60)


@pytest.fixture
def shared():
    made = Shared(Clock(), cluster=True)
    made.engine.effects.activate()
    return made


@pytest.mark.parametrize(("number", "effect"), [(0, b"EXCEPT 1"), (1, b"ONLY 1")])
def test_a_flush_frees_later_and_is_one_step_in_the_stream(shared, number, effect):
    for each in (0, 1):
        shared.fill(each, 5_000)
    listener = shared.node.connect()
    shared.engine.observer.notify("KEg")
    listener.feed(b"PSUBSCRIBE *\r\n")
    offset, changes = shared.engine.effects.offset, shared.keyspace.changes

    shared.ask(number, b"FLUSHDB")
    assert shared.engine.effects.read(offset, 1 << 20) == request([b"FLUSHDB", b"ASYNC", *effect.split()])
    assert shared.keyspace.changes - changes == 5_000  # for the `save` rules
    assert pending_objects(shared.keyspace) > 4_990
    assert listener.feed(b"PING\r\n") == request([b"pong", b""])
    assert [shared.ask(each, b"DBSIZE") for each in (number, 1 - number)] == [0, 5_000]


@pytest.mark.parametrize("key_count", [3, FEW_KEYS + 1])
def test_a_flush_fails_only_the_watches_of_its_database(shared, key_count):
    for number in (0, 1, 2):
        shared.fill(number, key_count)
        shared.ask(number, b"WATCH", b"k0")
        shared.ask(number, b"MULTI")

    flusher = shared.node.connect()
    flusher.prefix = prefix_of(1)
    assert flusher.feed(b"FLUSHDB\r\n") == b"+OK\r\n"
    assert [shared.ask(number, b"EXEC") for number in (0, 1, 2)] == [[], NULL_ARRAY, []]


@pytest.mark.parametrize("number", [0, 1])
def test_a_flush_leaves_the_other_quotas_in_force(shared, number):
    set_namespaces(shared.engine, [Limits("queue", 0, (prefix_of(2),), 1000, False)])
    for each in (0, 1):
        shared.fill(each, FEW_KEYS + 1)
    shared.fill(2, 100)

    shared.ask(number, b"FLUSHDB")
    assert shared.ask(2, b"SET", b"more", b"v").text.startswith(b"OOM")
    default = shared.keyspace.namespaces.statistics()["default"]
    assert (default["keys"], default["counting"]) == (FEW_KEYS + 1, 0)


def test_a_snapshot_keeps_only_the_first_flushed_keys(shared):
    shared.fill(1, FEW_KEYS + 1)
    running = Running(shared.keyspace)
    for _ in range(3):
        shared.ask(1, b"FLUSHDB")
        shared.fill(1, FEW_KEYS + 1)
    while shared.keyspace.free_some(1 << 20):
        pass
    assert pending_objects(shared.keyspace) == FEW_KEYS + 1

    while running.step(1 << 20):
        pass
    assert digest(running.loaded()) == running.wanted


@pytest.mark.parametrize("number", [0, 1])
def test_a_hash_tag_may_crowd_the_slot_of_a_whole_database(shared, number):
    shared.fill(0, 33_000, tag=b"{db1}")
    shared.fill(1, 3_000)
    assert shared.ask(0, b"RANDOMKEY").startswith(b"{db1}k")
    assert shared.ask(1, b"RANDOMKEY").startswith(b"k")

    shared.ask(number, b"FLUSHDB")
    assert [shared.ask(each, b"DBSIZE") for each in (0, 1)] == ([33_000, 0] if number else [0, 3_000])
    assert audit(shared.keyspace) == []


def changing(shared, number):
    """Makes that database one that has keys in both places."""
    shared.engine.set_database_layout(DatabaseLayout(4, frozenset({0}), reserved=number), frozenset())
    return shared.engine


@pytest.mark.parametrize(
    ("place", "effect"), [(Place(0, whole=False), b"EXCEPT 0 1 2 3"), (Place(1, whole=True), b"ONLY 1")]
)
def test_the_surplus_of_a_change_of_kind_goes_in_one_step(shared, place, effect):
    for each in (0, 1, 2):
        shared.fill(each, 5_000)
    engine = changing(shared, place.number)
    offset = engine.effects.offset

    for _ in range(2):  # a successor begins again
        assert flush_place(engine, place)
        assert engine.effects.read(offset, 1 << 20) == request([b"FLUSHDB", b"ASYNC", *effect.split()])
    assert [shared.ask(each, b"DBSIZE") for each in (place.number, 1 - place.number, 2)] == [0, 5_000, 5_000]


def test_a_surplus_that_needs_a_walk_is_left_to_short_steps(shared):
    shared.fill(0, 33_000, tag=b"{db1}")
    shared.fill(1, 3_000)
    for place in (Place(0, whole=False), Place(1, whole=True), Place(1, whole=False)):
        assert not flush_place(changing(shared, place.number), place)
    assert shared.keyspace.size(0) == 36_000


def test_randomkey_reaches_each_key_of_a_small_database_beside_a_large_one(shared):
    shared.fill(1, 5_000)
    names = {b"a", b"b", b"{db1}c"}
    for name in names:
        shared.ask(0, b"SET", name, b"v")
    assert {shared.ask(0, b"RANDOMKEY") for _ in range(200)} == names


def test_only_the_stream_may_name_a_scope(shared):
    shared.fill(1, 1)
    assert shared.node.call(b"FLUSHDB", b"ASYNC", b"ONLY", b"1") == b"-ERR syntax error\r\n"
    assert count_wholes(shared.keyspace, 0) == {1: (1, 0, 0)}


def scan_all(node, *options):
    """The names, and the number of calls."""
    cursor, names, calls = b"0", [], 0
    while cursor != b"0" or not calls:
        cursor, found = node.ask(0, b"SCAN", cursor, *options)
        names += found
        calls += 1
    return names, calls


@pytest.mark.parametrize("cluster", [True, False])
@pytest.mark.parametrize("neighbour_count", [0, 3, 300, 3_000])
def test_a_search_of_the_spread_database_passes_the_whole_ones(cluster, neighbour_count):
    node = Shared(Clock(), cluster=cluster)
    for number in DATABASES[1:]:
        node.fill(number, 2_000)
    node.fill(0, 20)
    node.fill(0, neighbour_count, b"{db1}")
    node.fill(0, 2, b"{db97}")
    node.fill(0, 2, b"{db600}:")  # there is no such database
    counts = {b"": 20, b"{db1}": neighbour_count, b"{db97}": 2, b"{db600}:": 2}
    own = sorted(b"%bk%d" % (tag, each) for tag, count in counts.items() for each in range(count))

    names, calls = scan_all(node)
    assert sorted(names) == sorted(node.ask(0, b"KEYS", b"*")) == own
    assert calls <= len(own) // 5 + 2
    assert node.ask(0, b"DBSIZE") == len(own)

    ones = [each for each in own if each.endswith(b"k1")]
    assert sorted(scan_all(node, b"MATCH", b"*k1")[0]) == sorted(node.ask(0, b"KEYS", b"*k1")) == ones
    assert scan_all(node, b"TYPE", b"list")[0] == []
    assert node.ask(0, b"KEYS", b"{db2}:*") == []
