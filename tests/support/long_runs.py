"""Long runs of one kind of write, on a node that stands at a limit and gets no time for its background.

They belong to the sequences of at_the_limit.py. After each request, memory is at most one request above the
limit, on a replica too. And a request takes about the processor time that its bytes and evictions explain.
"""

import os
import random
import statistics
import tempfile
import time

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.tiering.disk import Disk
from node.engine.tiering.tier import Tier
from node.memcached.listener import make_memcached
from tests.support.engines import Clocked
from tests.support.protocol import request
from tests.support.records import record

LIMIT = 4 << 20
SLACK_BYTES = LIMIT // 12
REQUESTS_MAX = 6_000
STRETCHES = 5  # of a run. The median of each counts, which a busy machine hardly moves
# The work that a request may take, in tiny SETs of a pipeline on a node with free memory.
REQUEST_WORK, EVICTION_WORK, BYTE_WORK = 30, 6, 0.1
LIMITS = ("maxmemory", "maxmemory", "quota", "memory-limit", "tiering")
POLICIES = ("allkeys-s3fifo", "allkeys-lru", "allkeys-lfu", "volatile-lru", "noeviction")
TTL = (b"EX", b"9999")
SET_MANY = b"for n = 1, 300 do redis.call('SET', KEYS[1] .. n, ARGV[1], 'EX', 9999) end"
SET_AND_EXPIRE = b"redis.call('SET', KEYS[1], ARGV[1]) redis.call('EXPIRE', KEYS[1], 9999)"


def _pairs(name, value, count):
    return [word for at in range(count) for word in (b"%b%d" % (name, at), value)]


def _transaction(*commands):
    return b"".join(map(request, [[b"MULTI"], *commands, [b"EXEC"]]))


def _expiring(*words):
    return _transaction(words, [b"EXPIRE", words[1], b"9999"])


# Each takes a new name, and a function that gives a value of about so many KB.
KINDS = {
    "SET": lambda name, value: request([b"SET", name, value(1), *TTL]),
    "large SET": lambda name, value: request([b"SET", name, value(300), *TTL]),
    "MSET": lambda name, value: request([b"MSET", *_pairs(name, value(1)[:400], 500)]),
    "SETRANGE": lambda name, _value: _expiring(b"SETRANGE", name, b"300000", b"x"),
    "transaction": lambda name, value: _expiring(b"SET", name, value(1)),
    "long transaction": lambda name, value: _transaction(
        *([b"SET", b"%b%d" % (name, at), value(1), *TTL] for at in range(200))
    ),
    "script": lambda name, value: request([b"EVAL", SET_AND_EXPIRE, b"1", name, value(1)]),
    "long script": lambda name, value: request([b"EVAL", SET_MANY, b"1", name, value(1)]),
    "session": lambda name, value: _expiring(b"HSET", name, b"user", name, b"data", value(1)),
    "large hash": lambda name, value: _expiring(b"HSET", name, *_pairs(b"f", value(1)[:80], 1500)),
    "list": lambda name, value: _expiring(b"RPUSH", name, *[value(1)] * 200),
    "JSON": lambda name, value: _expiring(b"JSON.SET", name, b"$", b'"%b"' % value(1).hex().encode()),
    "memcached": lambda name, value: b"set %b 0 9999 50000\r\n%b\r\n" % (name, value(60)[:50_000]),
}


class _Node(Clocked):
    def __init__(self, *settings):
        super().__init__(*settings, hash_key=b"k" * 16)
        self.keyspace = self.engine.keyspace
        self.memcached = make_memcached(self.engine)(self.engine)
        self.engine.effects.resize(1 << 24)
        self.engine.effects.activate()

    def set_limit(self, kind, policy):
        evictor = self.engine.evictor
        evictor.set_policy(policy)
        evictor.set_limit(LIMIT if kind in ("maxmemory", "tiering") else 64 * LIMIT)
        if kind == "quota":
            set_namespaces(self.engine, [Limits("n", 0, (b"n:",), LIMIT, True)])
        elif kind == "memory-limit":
            evictor.set_ceiling(LIMIT, 64 * LIMIT)
        elif kind == "tiering":
            with tempfile.TemporaryFile() as file:
                Tier(self.engine, Disk(os.dup(file.fileno()), align_bytes=512), 1 << 28)

    def used_bytes(self):
        if self.keyspace.namespaces is not None:
            return self.keyspace.namespaces.statistics()["n"]["bytes"]
        return self.keyspace.memory()["used_bytes"]

    def timed(self, data):
        """Returns the replies, and the processor time in ns."""
        session = self.session if data.startswith(b"*") else self.memcached
        began_ns = time.thread_time_ns()
        return session.feed(data), time.thread_time_ns() - began_ns


class Run:
    """The seed chooses the kind of write in turn, and the limit, the policy and the values by chance."""

    def __init__(self, seed, compression):
        self.chance = chance = random.Random(seed)
        self.kind, self.compression = list(KINDS)[seed % len(KINDS)], compression
        self.limit, self.policy = (
            chance.choice(LIMITS[: -1 if compression else None]),
            chance.choice(POLICIES),
        )
        self.is_among_tiny_keys = chance.random() < 0.5 and compression != "debug"
        self.shrinks = chance.random() < 0.75
        settings = [f"{compression}-compression=yes"] if compression else []
        self.ours, self.replica, self.roomy = _Node(*settings), _Node(*settings), _Node()
        for node in (self.ours, self.replica):
            node.set_limit(self.limit, self.policy)
        self.replica.keyspace.replica_mode = True
        self.replica.session.start_applying(0)
        self.offset = 0

    def __str__(self):
        values = (
            "records" if self.shrinks else "random values"
        ) + " among tiny keys" * self.is_among_tiny_keys
        return f"{self.limit}, {self.policy}, a run of {self.kind} with {values}"

    def value(self, size_kb):
        if not self.shrinks:
            return self.chance.randbytes(900 * size_kb)
        # They shrink to about a third, which is short of the cap on the plain size.
        chance = self.chance
        return b"".join(
            record(chance.randrange(1000))[:600] + chance.randbytes(150).hex().encode()
            for _ in range(size_kb)
        )

    def follow(self):
        effects = self.ours.engine.effects
        self.replica.feed(effects.read(self.offset, 1 << 30) or b"")
        self.replica.keyspace.free_some(1 << 20)
        self.offset = effects.offset

    def fill(self):
        # The debug mode walks over all keys before each command.
        count, size_kb = (10, 100) if self.compression == "debug" else (500, 1)
        keyspace, reply = self.ours.keyspace, b""
        while not keyspace.evicted and b"-OOM" not in reply and self.offset < 4 * LIMIT:
            values = [b"v" if self.is_among_tiny_keys else self.value(size_kb) for _ in range(count)]
            writes = ([b"SET", b"n:%d" % at, value, *TTL] for at, value in enumerate(values, self.offset))
            reply = self.ours.feed(b"".join(map(request, writes)))
            self.follow()

    def _work_ns(self):
        data = b"".join(request([b"SET", b"%d" % at, b"v", *TTL]) for at in range(200))
        return statistics.median(self.roomy.timed(data)[1] for _ in range(5)) / 200

    def _send(self, number, work_ns, broken):
        """Returns the request's time, as a part of what it may take."""
        data, evicted = KINDS[self.kind](b"n:%d:" % number, self.value), self.ours.keyspace.evicted
        _, roomy_ns = self.roomy.timed(data)
        reply, took_ns = self.ours.timed(data)
        self.follow()
        if self.policy.startswith("allkeys") and (b"OOM" in reply or b"out of memory" in reply):
            broken.add("refused, though keys can be evicted")
        if self.ours.used_bytes() > LIMIT + self.added_bytes + SLACK_BYTES:
            broken.add("memory outgrows the limit")
        elif self.replica.used_bytes() > LIMIT + self.added_bytes + SLACK_BYTES:
            broken.add("the replica outgrows the limit")
        evicted = self.ours.keyspace.evicted - evicted
        work = REQUEST_WORK + EVICTION_WORK * evicted + BYTE_WORK * self.added_bytes
        if self.limit == "tiering":
            # It also looks for values to move. Among tiny keys, each takes a sweep over thousands of keys.
            work *= 6 if self.is_among_tiny_keys else 3
        return took_ns / (2 * roomy_ns + work * work_ns)

    def _has_no_plain_values(self):
        keyspace = self.ours.keyspace
        if self.compression != "value" or not self.policy.startswith("allkeys") or self.added_bytes > 4096:
            return False
        return keyspace.compressor.value_count > 0.98 * keyspace.size(0)

    def problems(self):
        self.fill()
        self.roomy.timed(KINDS[self.kind](b"n:first", self.value))
        self.added_bytes, self.work_shares, broken = self.roomy.used_bytes(), [], set()
        count = min(REQUESTS_MAX, 2 * LIMIT // self.added_bytes) // STRETCHES
        if self.compression == "debug":
            count = count // 10 + 1
        for first in range(0, count * STRETCHES, count):
            work_ns = self._work_ns()
            shares = [self._send(number, work_ns, broken) for number in range(first, first + count)]
            self.work_shares.append(statistics.median(shares))
        # One stretch may pay for the first search, or meet a busy processor.
        if sorted(self.work_shares)[-2] > 1 and self.compression != "debug":
            broken.add("a request takes far more work than what it adds")
        if self._has_no_plain_values():
            broken.add("nearly all values are compressed, though keys are evicted")
        if digest(self.replica.keyspace) != digest(self.ours.keyspace):
            broken.add("the replica differs")
        return sorted(broken) + audit(self.ours.keyspace)


def run_problems(seed, compression=""):
    """What one seed finds: (the broken promise, the circumstances)."""
    run = Run(seed, compression)
    return [(each, f"seed {seed}, {run}") for each in run.problems()]
