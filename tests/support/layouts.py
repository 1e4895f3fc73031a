"""Clusters with any layout of databases, seeded writes for them, and their contents as clients see them."""

from __future__ import annotations

from random import Random

from client.call import call_ok, connect
from client.resp import ErrorReply
from node.engine.structures.whole_databases import prefix_of
from tests.node.follow.clusters import Ours, start_ours

GROUP, UNSET = "group", "unset"
LAYOUTS = (GROUP, UNSET, "1", "0 1", "none", "0 2 15")
DATABASES = (0, 1, 2, 15)
_ONE_KEY = (
    *("SET s@ #", "SET s@ # EX 9000", "APPEND s@ #", "RPUSH l@ # x y", "LPOP l@", "HSET h@ f# v"),
    *("SADD e@ # 1", "SPOP e@", "ZADD z@ # m#", "XADD x@ * f #", "XGROUP CREATE x@ g 0 MKSTREAM"),
    *("XREADGROUP GROUP g c STREAMS x@ >", "EXPIRE l@ 9000", "MSET s@ # s@ #", "DEL s@ l@ h@"),
)
_SEVERAL_KEYS = (
    *("RENAME s@ s@", "LMOVE l@ l@ LEFT RIGHT", "SUNIONSTORE e@ e@ e@", "ZUNIONSTORE z@ 2 z@ z@"),
    *("COPY h@ h@ REPLACE", "BITOP OR s@ s@ s@", "SORT e@ STORE l@ BY s* GET s* ALPHA", "LMPOP 2 l@ l@ LEFT"),
    "EVAL redis.call('rpush',KEYS[1],1)redis.call('hset',ARGV[1],1,2) 1 l@ h@",
)
_READS = {
    b"string": [("GET",)],
    b"list": [("LRANGE", 0, -1)],
    b"hash": [("HGETALL",)],
    b"set": [("SMEMBERS",)],
    b"zset": [("ZRANGE", 0, -1, "WITHSCORES")],
    b"stream": [("XRANGE", "-", "+"), ("XPENDING", "g")],
}


async def start_layout(nursery, directory, layout: str, *settings: str, shards: int = 2, **more) -> Ours:
    if layout == GROUP:
        return await start_ours(nursery, directory, 1, *settings, group=True, **more)
    ours = await start_ours(nursery, directory, shards, "spread-databases-limit=16", *settings, **more)
    if layout != UNSET:
        await call_ok(ours.address, "GRAPEVINE", "CONFIG", "SET", "spread-databases", layout)
    return ours


def writes(rng: Random, count: int, whole) -> list[str]:
    """Commands for one server. Only those in the `whole` databases use any keys together."""
    choices = {"@": ("1", "2", "3", "{a}", "{db1}:"), "#": "12345"}
    lines = ["SELECT 1", "SET {db2}:looks-stored 1", "SELECT 0", "SET {db42}:no-such-database 1"]
    for _ in range(count):
        number = rng.choice(DATABASES)
        forms = rng.choices(_ONE_KEY + _SEVERAL_KEYS * (number in whole), k=3)
        commands = ["".join(rng.choice(choices.get(each, each)) for each in form) for form in forms]
        lines += [f"SELECT {number}", *(["MULTI", *commands, "EXEC"] if rng.random() < 0.3 else commands)]
    return lines


async def contents(server) -> dict:
    """Each key's expiry and value, by its database and name. `server`: an Ours, or a peer."""
    if not isinstance(server, Ours):
        return await _contents_at(server.address, ())
    found = {}
    for node, address in zip(server.nodes, server.addresses, strict=True):
        if not node.is_replica:
            found |= await _contents_at(address, node.engine.database_layout.whole)
    assert len(found) == server.keys(), "some keys are stored where no client finds them"
    return found


async def _contents_at(address, whole) -> dict:
    found = {}
    for number in DATABASES:
        async with connect(address, 60_000) as link:
            enter = ("CLIENT", "PREFIX", prefix_of(number)) if number in whole else ("SELECT", number)
            assert await link.request(*enter) == b"OK"
            names = await link.request("KEYS", "*")
            for name in () if isinstance(names, ErrorReply) and names.code == "MOVED" else names:
                kind = await link.request("TYPE", name)
                values = [await link.request(word, name, *rest) for word, *rest in _READS[kind]]
                values = sorted(values[0]) if kind in (b"hash", b"set") else values
                values = [each.code if isinstance(each, ErrorReply) else each for each in values]
                found[number, name] = await link.request("PEXPIRETIME", name), values
    return found
