"""The ways in which applications read and fill a cache, on one trace and with room for as many keys.

    python -m tests.support.ways_of_use [POLICY]

prints each way's hit ratio, and its forecasts beside real runs at half and twice the size.
"""

import random
import sys
from functools import cache
from itertools import accumulate
from typing import NamedTuple

from node.engine.data.audit import audit
from node.engine.forecast.forecast import set_forecast
from node.memcached.listener import make_memcached
from node.monitoring.hit_ratio import node_fields
from tests.support.engines import Clocked

KEY_COUNT = 2_000  # that fit
WARM_COUNT, MEASURED_COUNT = 30_000, 20_000
PARTS = "abcd"


class Way(NamedTuple):
    """Commands with `|` between them. @ is the key, and $ a text of 40 bytes."""

    read: str
    fill: str
    is_memcached: bool = False


def _each(command):
    return "|".join(command.replace("#", part) for part in PARTS)


def _once(command, part):
    return command + "".join(part.replace("#", each) for each in PARTS)


def _script(*calls):
    body = " ".join(f"redis.call({each.replace('@', 'KEYS[1]')})" for each in calls)
    return f'EVAL "{body}" 1 @'


SET, TTL = "SET @ $$$$", "EXPIRE @ 9999"
WAYS = {
    "GET, SET": Way("GET @", SET),
    "SET, then EXPIRE": Way("GET @", f"{SET}|{TTL}"),
    "EXPIRE, then GET": Way(f"{TTL}|GET @", f"{SET} EX 9999"),
    "GET, then EXPIRE": Way(f"GET @|{TTL}", f"{SET} EX 9999"),
    "GET and TTL": Way("GET @|TTL @", f"{SET} EX 9999"),
    "GETEX": Way("GETEX @ EX 9999", f"{SET} EX 9999"),
    "MGET, MSET": Way("MGET @", "MSET @ $$$$"),
    "APPEND in parts": Way("GET @", _each("APPEND @ $")),
    "hash at once": Way("HGETALL @", _once("HSET @", " # $")),
    "hash by field": Way("HGETALL @", _each("HSET @ # $")),
    "hash, DEL first, EXPIRE": Way("HGETALL @", f"MULTI|DEL @|{_each('HSET @ # $')}|{TTL}|EXEC"),
    "set at once": Way("SMEMBERS @", _once("SADD @", " #$")),
    "set by member, EXPIRE": Way("SMEMBERS @", f"{_each('SADD @ #$')}|{TTL}"),
    "sorted set at once": Way("ZRANGE @ 0 -1", _once("ZADD @", " 1 #$")),
    "list, DEL first": Way("LRANGE @ 0 -1", f"DEL @|{_each('RPUSH @ $')}"),
    "stream": Way("XRANGE @ - +", _each("XADD @ * f $")),
    "JSON": Way("JSON.GET @", "JSON.SET @ . {}|" + _each("JSON.SET @ .# '\"$\"'")),
    "scripts": Way(
        _script("'HGETALL', @"),
        _script(*(f"'HSET', @, '{each}', '$'" for each in PARTS), "'EXPIRE', @, 9999"),
    ),
    "memcached get, set": Way("get @", "set @ 0 0 160|$$$$", True),
    "memcached gat, add": Way("gat 9999 @", "add @ 0 9999 160|$$$$", True),
    "memcached mg, ms": Way("mg @ v", "ms @ 160|$$$$", True),
}


@cache
def trace():
    weights = list(accumulate(rank**-0.8 for rank in range(1, 20 * KEY_COUNT)))
    ranks = random.Random(1).choices(range(len(weights)), cum_weights=weights, k=WARM_COUNT + MEASURED_COUNT)
    return [b"key:%06d" % rank for rank in ranks]


class Application:
    """A client that fills the cache after a miss."""

    def __init__(self, way, policy="allkeys-s3fifo", size=1.0):
        self.ours = Clocked(hash_key=b"k" * 16)
        self.engine = engine = self.ours.engine
        self.session = make_memcached(engine)(engine) if way.is_memcached else self.ours.session
        self.read, self.fill = (
            (each.replace("$", "v" * 40).replace("|", "\r\n") + "\r\n").encode() for each in way[:2]
        )
        for number in range(int(size * KEY_COUNT)):
            reply = self.session.feed(self.fill.replace(b"@", b"key:%06d" % number))
        assert b"ERR" not in reply, reply
        self.limit_bytes = engine.keyspace.memory()["used_bytes"]
        self.ours.call(b"FLUSHALL", b"SYNC")
        engine.evictor.set_policy(policy)
        engine.evictor.set_limit(self.limit_bytes)
        set_forecast(engine, True)

    def run(self, keys):
        """Returns the share of the keys that were there."""
        feed, exists, miss_count = self.session.feed, self.engine.keyspace.exists, 0
        for key in keys:
            feed(self.read.replace(b"@", key))
            if not exists(0, key):
                miss_count += 1
                feed(self.fill.replace(b"@", key))
        return 1 - miss_count / len(keys)

    def measure(self):
        """Returns the hit ratio after a warm-up, and the fields of INFO hitratio."""
        self.run(trace()[:WARM_COUNT])
        self.engine.keyspace.reset_statistics()
        ratio = self.run(trace()[WARM_COUNT:])
        assert audit(self.engine.keyspace) == []
        return ratio, node_fields(self.engine.keyspace.forecast.report())


@cache
def _measured(name, policy, size):
    return Application(WAYS[name], policy, size).measure()


def measured(name, policy="allkeys-s3fifo", size=1.0):
    return _measured(name, policy, size)


def forecasts(name, policy="allkeys-s3fifo"):
    """(real, forecast) at half and at twice the size."""
    fields = measured(name, policy, 1.0)[1]
    return [
        (float(measured(name, policy, size)[1]["hit_ratio_actual"]), float(fields[f"hit_ratio_at_{part}pct"]))
        for size, part in ((0.5, 50), (2.0, 200))
    ]


def _reload(application):
    """As a restart or a full sync: the keys come back in another order, without their history."""
    keyspace = application.engine.keyspace
    keys = keyspace.scan(0, 0, 1 << 30)[1]
    application.ours.call(b"FLUSHALL", b"SYNC")
    for key in keys:
        application.session.feed(application.fill.replace(b"@", key))


def _fail_over(application):
    """The cache becomes its replica, which has seen the writes and none of the reads."""
    engine, replica = application.engine, Application(WAYS["GET, SET"])
    application.ours.call(b"FLUSHALL", b"SYNC")
    engine.effects.resize(1 << 24)
    engine.effects.activate()
    application.run(trace()[:10_000])
    replica.engine.keyspace.replica_mode = True
    link = replica.ours.connect()
    link.start_applying(0)
    link.feed(engine.effects.read(0, 1 << 30))
    replica.engine.keyspace.replica_mode = False
    vars(application).update(vars(replica))


def _after(policy="allkeys-s3fifo", size=1.0, days=0):
    """An event: the cache has run with this policy and size, and gets the usual ones."""

    def event(application):
        evictor = application.engine.evictor
        application.ours.advance(days * 86_400_000)  # the clock's bits become those of the next policy
        application.ours.call(b"FLUSHALL", b"SYNC")
        evictor.set_policy(policy)
        evictor.set_limit(int(size * application.limit_bytes))
        application.run(trace()[:10_000])
        evictor.set_policy("allkeys-s3fifo")
        evictor.set_limit(application.limit_bytes)

    return event


EVENTS = {
    "restart": _reload,
    "failover": _fail_over,
    **{f"from {name}": _after(name) for name in ("allkeys-lru", "allkeys-lfu", "allkeys-random")},
    **{f"first maxmemory, day {days}": _after(size=0, days=days) for days in (0, 50, 100, 150)},
    **{f"from {size} times the size": _after(size=size) for size in (0.25, 4)},
}


def after_event(name):
    application = Application(WAYS["GET, SET"])
    application.run(trace()[:10_000])
    EVENTS[name](application)
    return application.measure()[0]


def main(policy="allkeys-s3fifo"):
    print("| way | hits | half: real | forecast | twice: real | forecast |\n|---|---|---|---|---|---|")
    for name in WAYS:
        ratios = [
            measured(name, policy, 1.0)[0],
            *(each for pair in forecasts(name, policy) for each in pair),
        ]
        print(f"| {name} |", *(f"{100 * each:.1f} |" for each in ratios), flush=True)
    for name in EVENTS if policy == "allkeys-s3fifo" else ():
        print(f"| {name} | {100 * after_event(name):.1f} | | | | |", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
