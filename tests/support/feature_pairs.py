"""Two optional features on a full primary and its replica, and one request that goes over all keys.

The request is of a row that a full node does not refuse at once: a read, or a write without `denyoom`. Both
nodes have the same limit and do their own background work, and the replica gets the reads too.
The promises: memory stays near the limit, and the replica changes only by its stream.
"""

import json
import os
import random
import tempfile
from itertools import combinations

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.tiering.disk import Disk
from node.engine.tiering.tier import Tier
from node.memcached.listener import make_memcached
from tests.support.drawn_requests import MEMCACHED, Drawing
from tests.support.engines import BEGAN_MS, Clocked
from tests.support.records import record
from tests.support.tiering import KEYED_ROWS

LIMIT = 1 << 20
KEYS_MAX = 3_500
BATCH = 100
STEPS_MAX = 20_000  # of the background at one rest
FEATURES = ("compression", "tiering", "quota", "late index", "index of new names", "tags")
PAIRS = [each for each in combinations(FEATURES, 2) if each != ("compression", "tiering")]
POLICIES = ("noeviction", "volatile-lru", "allkeys-lru")
FORMS = ("alone", "transaction", "script")
VALUES = {
    "string": lambda key, text: [b"SET", key, text],
    "hash": lambda key, text: [b"HSET", key, b"0", b"1", b"text", text],
    "small hash": lambda key, text: [
        *(b"HSET", key, b"0", b"1"),
        *(str(word).encode()[:6] for pair in json.loads(text).items() for word in pair),
    ],
    "json": lambda key, text: [b"JSON.SET", key, b"$", text],
    "vectorset": lambda key, _: [b"VADD", key, b"VALUES", b"2", b"1", b"1", b"0".ljust(1_000, b"x")],
}
KINDS = {"generic": ("hash", "json", "string"), "hash": ("hash", "small hash"), "bitmap": ("string",)}
ROWS = [row for row in KEYED_ROWS if "denyoom" not in row.flags and row.group in {*VALUES, *KINDS}]
WRITES = [row for row in ROWS if "write" in row.flags]
UPDATES = [row for row in WRITES if row.group != "generic" and "update" in row.key_specs[0].access]


class Pair:
    """What a seed draws. A test may choose some of it by name."""

    def __init__(self, seed, *, features=(), row="", kind="", policy="", form=""):
        self.chance = chance = random.Random(f"pair {seed}")
        self.features = features or PAIRS[seed % len(PAIRS)]
        self.row = chance.choice(
            [each for each in ROWS if each.name == row] or chance.choice((ROWS, WRITES, UPDATES))
        )
        self.kind = kind or chance.choice(KINDS.get(self.row.group, (self.row.group,)))
        self.policy, self.form = policy or chance.choice(POLICIES), form or chance.choice(FORMS)
        self.primary, self.replica = self._node(), self._node()
        self.stream, self.offset = self.replica.connect(), 0
        self.stream.start_applying(0)
        self.replica.engine.read_only = self.replica.engine.keyspace.replica_mode = True
        self.replica.engine.keyspace.is_sealed = True

    def __str__(self):
        return ", ".join((*self.features, self.policy, self.kind, self.row.name, self.form))

    def _node(self):
        node = Clocked(*["value-compression=yes"] * ("compression" in self.features), hash_key=b"k" * 16)
        engine = node.engine
        engine.effects.resize(1 << 25)
        engine.effects.activate()
        if "tiering" in self.features:
            with tempfile.TemporaryFile() as file:
                Tier(engine, Disk(os.dup(file.fileno()), align_bytes=512), 1 << 28)
        engine.evictor.set_policy(self.policy)
        engine.evictor.set_limit(LIMIT)
        if "quota" in self.features:
            set_namespaces(engine, [Limits("n", 0, (b"n:",), LIMIT * 3 // 4, evicts=False)])
        return node

    def settle(self):
        """The replica goes first, as when its primary is slow."""
        for node in (self.replica, self.primary, self.replica):
            effects = self.primary.engine.effects
            self.stream.feed(effects.read(self.offset, 1 << 30))
            self.offset = effects.offset
            rest(node)

    def index(self, prefix):
        kind, field = (b"JSON", b"$.n") if self.kind == "json" else (b"HASH", b"0")
        self.primary.call(
            b"FT.CREATE", prefix, b"ON", kind, b"PREFIX", b"1", prefix, b"SCHEMA", field, b"NUMERIC"
        )
        self.settle()

    def fill(self):
        """Writes until the node refuses or evicts. Returns how many keys it has tried."""
        if "index of new names" in self.features:
            self.index(b"n:new")
        for first in range(0, KEYS_MAX, BATCH):
            names = [b"n:old%d" % number for number in range(first, first + BATCH)]
            writes = [VALUES[self.kind](name, record(at)) for at, name in enumerate(names)]
            replies = self.primary.pipeline(writes)
            if "tags" in self.features:
                self.primary.pipeline([[b"TAG", name, name[-1:]] for name in names])
            self.settle()
            if replies[-1].startswith(b"-OOM") or self.primary.engine.keyspace.evicted:
                break
        if "tags" in self.features:
            self.primary.call(b"INVALIDATE", b"GONE", b"0")
        if "late index" in self.features:
            self.index(b"n:old")
        return first + BATCH

    def draw(self):
        """Returns a function from a key's number to its request."""
        words = Drawing(self.chance, self.row, 1_000, False, repeats=1).words
        if self.row.name.endswith("expireat"):
            words[2] = b"%d" % (2 * BEGAN_MS // (1 if "pexpire" in self.row.name else 1000))
        places = [at for at, word in enumerate(words) if word.startswith(b"n:")]

        def request_for(number):
            names = dict(zip(places, (b"n:old%d" % number, b"n:new%d" % number), strict=False))
            return [names.get(at, word) for at, word in enumerate(words)]

        return request_for

    def send(self, requests):
        if self.form == "transaction":
            requests = [[b"MULTI"], *requests, [b"EXEC"]]
        elif self.form == "script":
            requests = [[b"EVAL", b"return redis.call(unpack(ARGV))", b"0", *each] for each in requests]
        self.primary.pipeline(requests)
        if self.row not in WRITES:
            self.replica.pipeline(requests)
        self.settle()

    def run(self):
        """Yields each promise that is broken."""
        count, request_for = self.fill(), self.draw()
        filled_bytes = max(LIMIT, used_bytes(self.primary))
        for first in range(0, count, BATCH):
            self.send([request_for(number) for number in range(first, first + BATCH)])
        memcached = make_memcached(self.replica.engine)(self.replica.engine)
        for line in MEMCACHED:
            memcached.feed(line.replace(b"@", b"n:old%d" % (count // 2 + 1)).replace(b"#", b"1"))

        ours, theirs = self.primary.engine.keyspace, self.replica.engine.keyspace
        if used_bytes(self.primary) > 1.3 * filled_bytes:
            yield f"the primary holds {used_bytes(self.primary) / LIMIT:.1f} times its limit"
        if used_bytes(self.replica) > 1.5 * filled_bytes:
            yield f"the replica holds {used_bytes(self.replica) / LIMIT:.1f} times its limit"
        if ours.namespaces is not None and ours.namespaces.statistics()["n"]["bytes"] > LIMIT:
            yield "the quota does not hold"
        if self.replica.engine.effects.offset != self.offset or digest(theirs) != digest(ours):
            yield f"the replica differs {self.stream.applied_failure}"
        yield from map(repr, self.primary.errors + self.replica.errors)
        yield from audit(ours) + audit(theirs)


def used_bytes(node):
    return node.engine.keyspace.memory()["used_bytes"]


def rest(node):
    """Does the work of the background."""
    keyspace = node.engine.keyspace
    for _ in range(STEPS_MAX):
        parts = (keyspace.indexer, keyspace.compressor, keyspace.namespaces)
        more = [each.work_some() for each in parts if each is not None]
        if keyspace.tier is not None:
            node.call(b"PING")  # it waits for the disk
        if not any([*more, node.engine.evictor.evict_some(), keyspace.free_some(1 << 20)]):
            return
    raise AssertionError("the background does not come to rest")


def pair_problems(seed, **chosen):
    """What one seed finds: (the broken promise, the circumstances)."""
    pair = Pair(seed, **chosen)
    return [(each, f"seed {seed}, {pair}") for each in pair.run()]
