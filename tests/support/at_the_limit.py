"""Random requests of every row of the command table, and of memcached, on a node that stands at a limit.

    python -m tests.support.at_the_limit --seeds 2000 [--compression value|debug]

A seed chooses the limit, the policy, tiering and a few rows. `Scene.check` holds the promises: a refused
request has changed nothing, only what cannot fit is refused, and the limit holds at rest. A replica follows.
Each seed also makes a long run of one kind of write (long_runs.py), and one with two features
(feature_pairs.py).
"""

import argparse
import os
import random
import tempfile
from collections import Counter

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.tiering.disk import Disk
from node.engine.tiering.tier import Tier
from node.memcached.listener import make_memcached
from tests.support.drawn_requests import MEMCACHED, Drawing
from tests.support.engines import Clocked
from tests.support.feature_pairs import pair_problems
from tests.support.long_runs import run_problems
from tests.support.protocol import request
from tests.support.tiering import KEYED_ROWS, building, type_for

LIMIT = 2 << 20
BALLAST_BYTES = 20_000
SLACK_BYTES = 150_000  # two arenas, and the tables of new slots
RESULT_BYTES = (50, 50, 30_000, LIMIT // 8, LIMIT * 3 // 4, 2 * LIMIT)
LIMITS = ("maxmemory", "quota", "protected", "memory-limit")
POLICIES = ("allkeys-s3fifo", "allkeys-lru", "allkeys-lfu", "volatile-lru", "volatile-ttl", "noeviction")
FORMS = ("alone", "alone", "transaction", "script", "late in a script", "burst")
WRITES = [row for row in KEYED_ROWS if "denyoom" in row.flags]
REPEATING = [row for row in WRITES if "..." in row.arguments]
# They keep only hashes of their arguments. All others are refused if the arguments alone cannot fit.
SKETCHES = ("hyperloglog", "bloom")
CALL = b"return redis.call(unpack(ARGV))"
MARK_AND_CALL = b"redis.call('SET', KEYS[1], 1, 'EX', 60) " + CALL
SCRIPT_WORDS_MAX = 7_000  # of Lua's unpack


def is_move(row):
    return len(row.key_specs) == 2 and "delete" in row.key_specs[0].access


class Scene:
    def __init__(self, seed, compression=""):
        self.chance = chance = random.Random(seed)
        self.kind, self.policy = chance.choice(LIMITS), chance.choice(POLICIES)
        self.is_tiered = self.kind != "memory-limit" and chance.random() < 0.3 and not compression
        settings = [f"{compression}-compression=yes"] if compression else []
        self.ours, self.replica = Clocked(*settings, hash_key=b"k" * 16), Clocked(*settings)
        # Half of this value shrinks to nothing, so more of it fills the limit. Quotas count its plain size.
        self.ballast = chance.randbytes(BALLAST_BYTES // 2) if compression else b""
        self.ballast_factor = 2 if compression and self.kind in ("maxmemory", "memory-limit") else 1
        self.engine, self.keyspace = self.ours.engine, self.ours.engine.keyspace
        self.memcached = make_memcached(self.engine)(self.engine)
        self.engine.evictor.set_policy(self.policy)
        self.engine.effects.resize(1 << 25)
        self.engine.effects.activate()
        self.replica.engine.keyspace.replica_mode = self.replica.engine.keyspace.is_sealed = True
        self.replica.session.start_applying(0)
        self.offset = 0
        if self.is_tiered:
            with tempfile.TemporaryFile() as file:
                Tier(self.engine, Disk(os.dup(file.fileno()), align_bytes=512), 1 << 28)
        self.rows = [
            *chance.sample(WRITES, 2),
            chance.choice(REPEATING),
            chance.choice((None, *KEYED_ROWS[seed % 40 :: 40])),
        ]
        self.sizes, self.has_many = chance.sample(RESULT_BYTES, 3), chance.random() < 0.25

    def set_limit(self, limit_bytes):
        if self.kind in ("quota", "protected"):
            set_namespaces(self.engine, [Limits("n", 0, (b"n:",), limit_bytes, self.kind == "quota")])
            self.engine.evictor.set_limit(LIMIT if self.is_tiered and limit_bytes else 0)
        elif self.kind == "maxmemory":
            self.engine.evictor.set_limit(limit_bytes)
        else:
            self.engine.evictor.set_limit(64 * limit_bytes)
            self.engine.evictor.set_ceiling(limit_bytes, 3 << 20)  # the smallest reserve

    def used_bytes(self):
        if self.keyspace.namespaces is not None:
            return self.keyspace.namespaces.statistics()["n"]["bytes"]
        return self.keyspace.memory()["used_bytes"]

    def rest(self):
        """Does the work of the background."""
        namespaces, tier = self.keyspace.namespaces, self.keyspace.tier
        while self.keyspace.free_some(1 << 20) or self.engine.evictor.evict_some():
            pass
        while namespaces is not None and namespaces.work_some():
            pass
        if tier is not None:
            self.ours.call(b"PING")  # it waits for the disk
        self.keyspace.free_some(1 << 20)

    def fill(self, type_name):
        """A source of this type, and ballast up to the limit or just past it. Returns the room left."""
        chance, ours = self.chance, self.ours
        self.set_limit(0)
        ours.call(b"FLUSHALL")
        self.rest()
        ours.pipeline(building(type_name, b"n:source", chance.choice((3, 3, 300)), b"t" * 3000))
        ours.call(b"SET", b"n:expired", b"1", b"PX", b"1")
        ours.advance(5)
        lacking = LIMIT * (4 if self.is_tiered and self.kind == "maxmemory" else 1) - self.used_bytes()
        lacking += chance.choice((-LIMIT // 2, -100_000, 50_000))
        ttl, value = [b"EX", b"9999"], self.ballast.ljust(BALLAST_BYTES, b"\0")
        lasting = chance.choice((0, 0.5, 1))
        ours.pipeline(
            [
                [b"SET", b"n:%d" % number, value, *ttl * (chance.random() >= lasting)]
                for number in range(self.ballast_factor * lacking // BALLAST_BYTES)
            ]
        )
        self.set_limit(LIMIT)
        self.rest()
        self.set_limit(LIMIT)
        return LIMIT - self.used_bytes()

    def state(self):
        return digest(self.keyspace), self.keyspace.evicted

    def draw(self):
        """Returns the row, the form, the bytes to send, and a name for them."""
        chance = self.chance
        row, result_bytes = chance.choice(self.rows), chance.choice(self.sizes)
        if row is None:
            line = chance.choice(MEMCACHED).replace(b"@", chance.choice((b"n:source", b"n:new")))
            size = min(result_bytes, 1_000_000)
            return None, "memcached", line.replace(b"#", b"%d" % size).replace(b"$", b"v" * size), line
        words, form = Drawing(chance, row, result_bytes, self.has_many).words, chance.choice(FORMS)
        if len(words) > SCRIPT_WORDS_MAX and form != "transaction":
            form = "alone"
        if form == "alone" and "blocking" in row.flags:
            form = "transaction"
        data = {
            "alone": [words],
            "transaction": [[b"MULTI"], words, [b"EXEC"]],
            "script": [[b"EVAL", CALL, b"0", *words]],
        }.get(form) or [[b"EVAL", MARK_AND_CALL, b"1", b"n:mark", *words]]
        about = b"%b, %d words" % (b" ".join(word[:12] for word in words[:6]), len(words))
        return row, form, b"".join(map(request, data)), about

    def send(self, form, data):
        """Returns whether it was refused for lack of memory."""
        if form == "memcached":
            return self.memcached.feed(data).startswith(b"SERVER_ERROR out of memory")
        reply = self.ours.session.feed(data)[:200]
        self.ours.errors.clear()  # what they break shows in the checks
        return b"-OOM " in reply

    def check(self):
        """Runs one request, and yields each promise that it breaks."""
        row, form, data, self.about = self.draw()
        self.form = form
        room_bytes = self.fill("string" if row is None else type_for(row))
        if form == "burst":
            yield from self._check_burst(data)
            return
        before, used_bytes, breaks = self.state(), self.used_bytes(), self.engine.effects.breaks
        is_refused = self.send(form, data)
        if self.engine.effects.breaks != breaks:
            yield "it has cost the replica a full sync"
        # At the brink of memory-limit, a script is stopped wherever it is.
        if is_refused and (form, self.kind) != ("late in a script", "memory-limit"):
            self.rest()
            if self.state() != before:
                yield "refused, but keys were changed or evicted"
            yield from self._check_refusal(row, form, data, room_bytes)
        elif not is_refused:
            yield from self._check_limit(row, used_bytes, len(data))

    def _can_evict(self):
        spills = self.is_tiered and self.kind == "maxmemory"
        return spills or (self.policy.startswith("allkeys") and self.kind != "protected")

    def _check_refusal(self, row, form, data, room_bytes):
        if row is not None and form != "late in a script" and ("denyoom" not in row.flags or is_move(row)):
            yield "refused, though it adds nothing"
        # Near memory-limit, each of very many arguments counts with the most that it could take.
        if len(data) > LIMIT // 4 and (
            row is None or row.group not in SKETCHES or self.kind == "memory-limit"
        ):
            return
        self.set_limit(0)
        used_bytes = self.used_bytes()
        self.send(form, data)
        self.rest()
        if max(self.used_bytes() - used_bytes, 0) + SLACK_BYTES < (
            LIMIT // 2 if self._can_evict() else room_bytes
        ):
            yield "refused, though its result fits"

    def _check_limit(self, row, before_bytes, request_bytes):
        peak_bytes, key_count = self.used_bytes(), self.keyspace.size(0)
        has_giant = any(
            self.keyspace.key_bytes(0, name) > LIMIT for name in (b"n:source", b"n:new", b"n:expired")
        )
        is_amplifier = row is not None and ("offset" in row.arguments or "capacity" in row.arguments)
        if self.is_tiered and not is_amplifier and peak_bytes > 3 * LIMIT + 8 * request_bytes:
            yield "it has brought the disk's values into RAM"
        if self.kind == "memory-limit" and peak_bytes - before_bytes > (3 << 20) + SLACK_BYTES:
            yield "it has taken more than the reserve of memory-limit"
        self.rest()
        if (
            has_giant
            and self.kind == "maxmemory"
            and self.policy.startswith("allkeys")
            and self.keyspace.size(0) < key_count // 4
        ):
            yield "other keys were evicted for one that can never fit"
        is_relieved = self._can_evict() and not self.is_tiered  # some values cannot move
        if self.used_bytes() > (LIMIT if is_relieved else max(peak_bytes, LIMIT) + SLACK_BYTES):
            yield "the limit does not hold at rest"

    def _check_burst(self, data):
        """The same write to new keys, again and again, with no rest between."""
        largest_bytes, start_bytes = 0, self.used_bytes()
        for number in range(min(100, 4 * LIMIT // len(data))):
            used_bytes = self.used_bytes()
            self.send("burst", data.replace(b"\nn:new", b"\nn:+%02d" % number))
            largest_bytes = max(largest_bytes, self.used_bytes() - used_bytes)
            if self.kind == "memory-limit":
                self.set_limit(LIMIT)
            self.follow()
        self.rest()
        if self.used_bytes() > max(LIMIT, start_bytes) + largest_bytes + SLACK_BYTES and not self.is_tiered:
            yield "the limit does not hold at rest"

    def follow(self):
        effects = self.engine.effects
        self.replica.now_ms = self.ours.now_ms
        self.replica.feed(effects.read(self.offset, 1 << 30) or b"")
        self.replica.engine.keyspace.free_some(1 << 20)
        self.offset = effects.offset


def problems(seed, request_count=8, compression=""):
    """What one seed finds: (the broken promise, the circumstances)."""
    scene = Scene(seed, compression)
    for _ in range(request_count):
        found = list(scene.check())
        scene.follow()
        if not found and digest(scene.replica.engine.keyspace) != digest(scene.keyspace):
            found.append("the replica differs")
        where = f"seed {seed}, {scene.kind}{', tiered' * scene.is_tiered}, {scene.policy}, {scene.form}"
        if found := found + audit(scene.keyspace):
            return [(each, f"{where}: {scene.about!r}") for each in found]
    return []


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=500)
    parser.add_argument("--compression", choices=("value", "debug"), default="")
    options, counts = parser.parse_args(), Counter()
    for seed in range(options.first, options.first + options.seeds):
        found = problems(seed, compression=options.compression) + run_problems(seed, options.compression)
        for promise, where in found + pair_problems(seed):
            counts[promise] += 1
            print(f"{promise}: {where}", flush=True)
    print(dict(counts) or "nothing found")
    return bool(counts)


if __name__ == "__main__":
    raise SystemExit(main())
