"""The kinds of state: how each is written, what a write does to it, and how a client reads it.

To cover a new kind, add a class and a row of KINDS.
"""

from __future__ import annotations

import json
import re
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, ClassVar, Final, Literal

from chaos.lifecycle.clock import CLOCK
from chaos.lifecycle.model import Failure, Item, Model, State, Value, Words, Write, with_fields
from client.resp import ErrorReply

DATABASES: Final = 3  # the spread ones
SEARCHED_DATABASE: Final = DATABASES + 1  # a whole one
SEARCHED_PREFIX: Final = f"{{db{SEARCHED_DATABASE}}}:"
HOURS_MS: Final = 9_000_000  # outlives every run
LARGE_COUNT: Final = 900  # elements; beyond every compact encoding
TAGS: Final = 4

Change = tuple[Words, Callable[[Any], Any]]
"""A command, and the content after it as a function of the content before (None: no key)."""


def _deadline_ms(rng: Random) -> int:
    return CLOCK.latest_ms() // 100 * 100 + (rng.randrange(2, 80) * 100 if rng.random() < 0.3 else HOURS_MS)


def _text(rng: Random) -> bytes:
    return b"%x" % rng.getrandbits(48)


def _number(item: Item) -> int:
    return int(item.name.rpartition(":")[2])


def _members(rng: Random, item: Item) -> list[bytes]:
    """A few members; the first item of each kind grows large."""
    count, among = (LARGE_COUNT // 4, LARGE_COUNT) if _number(item) == 0 else (rng.randint(1, 3), 12)
    return [b"m%d" % each for each in rng.sample(range(among), count)]


def _pairs(flat: Sequence[Any]) -> frozenset[Any]:
    return frozenset(zip(flat[::2], flat[1::2], strict=True))


def _merged(pairs: frozenset[Any] | None, new: dict[Any, Any]) -> frozenset[Any]:
    return frozenset((dict(pairs or ()) | new).items())


def _without(pairs: frozenset[Any] | None, names: Sequence[Any]) -> frozenset[Any]:
    gone = set(names)
    return frozenset(each for each in pairs or () if each[0] not in gone)


def _in_searched_database(commands: list[Words]) -> list[Words]:
    return [("CLIENT", "PREFIX", SEARCHED_PREFIX), *commands, ("CLIENT", "PREFIX", "")]


class Kind(ABC):
    """Attributes:
    scope: `key`: on the shard of its slot. `shard`: written to every primary, between events. `cluster`:
        written to any member, from which it spreads.
    in_backups: a restore brings back its state at the time of the backup.
    """

    name: ClassVar[str]
    scope: ClassVar[Literal["key", "shard", "cluster"]] = "key"
    in_backups: ClassVar[bool] = True

    @property
    def is_read_atomically(self) -> bool:
        """Whether its reads form a transaction."""
        return self.scope == "key"

    count: ClassVar[int] = 12
    databases: ClassVar[int] = 1

    def items(self) -> list[Item]:
        """All items of this kind. They share names across databases."""
        return [
            Item(self.name, f"{self.name}:{at // self.databases}", at % self.databases)
            for at in range(self.count)
        ]

    @abstractmethod
    def write(self, rng: Random, item: Item) -> Write:
        """A random write that is valid in every state."""

    @abstractmethod
    def reads(self, item: Item) -> list[Words]:
        """The commands that show the item's whole state."""

    @abstractmethod
    def parse(self, item: Item, replies: list[Any], model: Model) -> State:
        """The state that the replies to `reads` show."""


class Key(Kind):
    """A data type. It also gets DEL, PEXPIREAT and PERSIST."""

    databases = DATABASES

    @abstractmethod
    def change(self, rng: Random, item: Item) -> Change:
        """A random change that keeps the key's TTL. Empty content means that the key is gone."""

    @abstractmethod
    def read(self, key: str) -> Words:
        """The command that shows the content."""

    def content(self, reply: Any) -> Any:
        """The content that the reply to `read` shows."""
        return reply

    def write(self, rng: Random, item: Item) -> Write:
        roll = rng.random()
        if roll < 0.04:
            return Write((item,), ("DEL", item.name), lambda _state: None)
        if roll < 0.12:
            return expire(item, _deadline_ms(rng))
        if roll < 0.15:
            return Write((item,), ("PERSIST", item.name), lambda old: old and replace(old, expires_ms=-1))
        return self.changing(rng, item)

    def changing(self, rng: Random, item: Item) -> Write:
        """`change` as a write."""
        words, change = self.change(rng, item)

        def apply(old: State) -> State:
            data = change(old and old.data)
            return Value(data, old.expires_ms if old else -1) if data else None

        return Write((item,), words, apply)

    def reads(self, item: Item) -> list[Words]:
        return [("PEXPIRETIME", item.name), self.read(item.name)]

    def parse(self, _item: Item, replies: list[Any], _model: Model) -> State:
        return None if replies[0] == -2 else Value(self.content(replies[1]), replies[0])


def expire(item: Item, when_ms: int) -> Write:
    """Sets a key's TTL. The reply tells whether the key existed."""
    words = ("PEXPIREAT", item.name, when_ms)
    return Write(
        (item,), words, lambda old: old and replace(old, expires_ms=when_ms), lambda old: int(bool(old))
    )


class String(Key):
    name, count = "string", 60

    def change(self, rng: Random, item: Item) -> Change:
        text = _text(rng) * (4_000 if _number(item) == 0 else 1)
        if rng.random() < 0.4:
            return ("APPEND", item.name, text[:9]), lambda old: (old or b"") + text[:9]
        return ("SET", item.name, text, "KEEPTTL"), lambda _old: text

    def read(self, key: str) -> Words:
        return ("GET", key)


class Counter(String):
    """A counter reveals lost or doubled writes, in its value and in the replies."""

    name, count = "counter", 24

    def change(self, rng: Random, item: Item) -> Change:
        script = ("EVAL", "return redis.call('INCR', KEYS[1])", 1, item.name)
        return rng.choice([("INCR", item.name), script]), lambda old: b"%d" % (int(old or 0) + 1)

    def changing(self, rng: Random, item: Item) -> Write:
        return replace(super().changing(rng, item), reply=lambda old: int(old.data) + 1 if old else 1)


class Accounts(Kind):
    """Two fields whose sum is 0. A script or a transaction moves an amount between them, and pauses half way.

    Its reply has both balances and a random word, which shows that it answers this request.
    """

    name, count = "accounts", 24
    PAUSE: Final = (
        "local function now() local t = redis.call('TIME') return t[1] * 1e3 + t[2] / 1e3 end"
        " local stop = now() + ARGV[1] while now() < stop do end "
    )
    TRANSFER: Final = (
        f"local left = redis.call('HINCRBY', KEYS[1], 'from', -ARGV[3]) {PAUSE}"
        "return {left, ARGV[2], redis.call('HINCRBY', KEYS[1], 'to', ARGV[3])}"
    )

    def write(self, rng: Random, item: Item) -> Write:
        return self.transfer(rng, item, rng.choice((0, 0, 0, 8, 30)), through_proxy=rng.random() < 0.6)

    def transfer(self, rng: Random, item: Item, pause_ms: int, *, through_proxy: bool) -> Write:
        """A transfer that lasts for `pause_ms`."""
        amount, word = rng.randint(1, 1000), _text(rng)

        def balance(old: State) -> int:
            return amount + (old.data if old else 0)

        write = Write(
            (item,),
            ("EVAL", self.TRANSFER, 1, item.name, pause_ms, word, amount),
            lambda old: Value(balance(old)),
            lambda old: [-balance(old), word, balance(old)],
            through_proxy=through_proxy,
        )
        if rng.random() < 0.5:
            return write
        pause = ("EVAL", f"{self.PAUSE} return ARGV[2]", 1, item.name, pause_ms, word)
        first = ("HINCRBY", item.name, "from", -amount)
        return replace(write, words=("HINCRBY", item.name, "to", amount), transaction=(first, pause))

    def reads(self, item: Item) -> list[Words]:
        return [("HMGET", item.name, "from", "to")]

    def parse(self, item: Item, replies: list[Any], _model: Model) -> State:
        source, target = (int(each or 0) for each in replies[0])
        if source + target != 0:
            raise Failure(f"{item} shows half a transfer: {source} and {target}")
        return Value(target) if target else None


class HyperLogLog(Key):
    name = "hyperloglog"

    def change(self, rng: Random, item: Item) -> Change:
        count = rng.randint(1, 12)
        return ("PFADD", item.name, *range(count)), lambda old: max(old or 0, count)

    def read(self, key: str) -> Words:
        return ("PFCOUNT", key)


class List(Key):
    name = "list"

    def change(self, rng: Random, item: Item) -> Change:
        new = tuple(_members(rng, item))
        if rng.random() < 0.3:
            return ("LTRIM", item.name, -LARGE_COUNT, -2), lambda old: (old or ())[-LARGE_COUNT:-1]
        return ("RPUSH", item.name, *new), lambda old: (old or ()) + new

    def read(self, key: str) -> Words:
        return ("LRANGE", key, 0, -1)

    def content(self, reply: Any) -> Any:
        return tuple(reply)


class Set(Key):
    name = "set"

    def change(self, rng: Random, item: Item) -> Change:
        members = _members(rng, item)
        if rng.random() < 0.3:
            return ("SREM", item.name, *members), lambda old: (old or frozenset()).difference(members)
        return ("SADD", item.name, *members), lambda old: (old or frozenset()).union(members)

    def read(self, key: str) -> Words:
        return ("SMEMBERS", key)

    def content(self, reply: Any) -> Any:
        return frozenset(reply)


class SortedSet(Key):
    name = "zset"

    def change(self, rng: Random, item: Item) -> Change:
        new = {each: b"%d" % rng.randrange(1_000) for each in _members(rng, item)}
        if rng.random() < 0.3:
            return ("ZREM", item.name, *new), lambda old: _without(old, list(new))
        words = (word for member, score in new.items() for word in (score, member))
        return ("ZADD", item.name, *words), lambda old: _merged(old, new)

    def read(self, key: str) -> Words:
        return ("ZRANGE", key, 0, -1, "WITHSCORES")

    def content(self, reply: Any) -> Any:
        return _pairs(reply)


class Hash(Key):
    name = "hash"

    def change(self, rng: Random, item: Item) -> Change:
        new = {each: _text(rng) for each in _members(rng, item)}
        if rng.random() < 0.3:
            return ("HDEL", item.name, *new), lambda old: _without(old, list(new))
        return ("HSET", item.name, *(word for pair in new.items() for word in pair)), lambda old: _merged(
            old, new
        )

    def read(self, key: str) -> Words:
        return ("HGETALL", key)

    def content(self, reply: Any) -> Any:
        return _pairs(reply)


class ExpiringFields(Kind):
    name, count, databases = "fields", 90, DATABASES
    FIELDS: Final = (b"a", b"b", b"c", b"d")

    def write(self, rng: Random, item: Item) -> Write:
        field, when_ms = rng.choice(self.FIELDS), _deadline_ms(rng)
        if rng.random() < 0.3:
            return self.expire(item, field, when_ms)
        return self.put(item, field, _text(rng), when_ms)

    def put(self, item: Item, field: bytes, text: bytes, when_ms: int) -> Write:
        """Sets a field with its TTL."""
        return Write(
            (item,),
            ("HSETEX", item.name, "PXAT", when_ms, "FIELDS", 1, field, text),
            lambda old: with_fields(
                old, {*_without(old.data if old else None, [field]), (field, text, when_ms)}
            ),
        )

    def expire(self, item: Item, field: bytes, when_ms: int) -> Write:
        """Changes a field's TTL, if the field exists."""

        def apply(old: State) -> State:
            fields = old.data if old else ()
            return with_fields(
                old, ((field, each[1], when_ms) if each[0] == field else each for each in fields)
            )

        return Write((item,), ("HPEXPIREAT", item.name, when_ms, "FIELDS", 1, field), apply)

    def reads(self, item: Item) -> list[Words]:
        return [("HGETALL", item.name), ("HPEXPIRETIME", item.name, "FIELDS", len(self.FIELDS), *self.FIELDS)]

    def parse(self, _item: Item, replies: list[Any], _model: Model) -> State:
        deadlines = dict(zip(self.FIELDS, replies[1], strict=True))
        return with_fields(
            None, ((field, text, deadlines.get(field, -1)) for field, text in _pairs(replies[0]))
        )


class Stream(Key):
    name = "stream"

    def change(self, rng: Random, item: Item) -> Change:
        entry = (b"%d-0" % CLOCK.latest_us(), _text(rng))
        words = ("XADD", item.name, "MAXLEN", 20, entry[0], "f", entry[1])
        return words, lambda old: (*(old or ()), entry)[-20:]

    def read(self, key: str) -> Words:
        return ("XRANGE", key, "-", "+")

    def content(self, reply: Any) -> Any:
        return tuple((entry_id, fields[1]) for entry_id, fields in reply)


class ConsumerGroup(Key):
    """The content is a group's pending entries, of which half are released if the server has XNACK."""

    name = "group"
    DELIVER: Final = """
        redis.pcall('XGROUP', 'CREATE', KEYS[1], 'g', '0', 'MKSTREAM')
        redis.call('XADD', KEYS[1], ARGV[1], 'f', 'v')
        redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', KEYS[1], '>')
        if ARGV[1]:find('[0-4]%-0') then redis.pcall('XNACK', KEYS[1], 'g', 'FAIL', 'IDS', 1, ARGV[1]) end
        local pending = redis.call('XPENDING', KEYS[1], 'g')
        return pending[1] > 5 and redis.call('XACK', KEYS[1], 'g', pending[2]) or 0"""

    def change(self, _rng: Random, item: Item) -> Change:
        entry_id = b"%d-0" % CLOCK.latest_us()
        return ("EVAL", self.DELIVER, 1, item.name, entry_id), lambda old: (*(old or ()), entry_id)[-5:]

    def read(self, key: str) -> Words:
        return ("XPENDING", key, "g", "-", "+", 100)

    def content(self, reply: Any) -> Any:
        return reply if isinstance(reply, ErrorReply) else tuple(each[0] for each in reply)


class Json(Key):
    name = "json"

    def change(self, rng: Random, item: Item) -> Change:
        new = {each.decode(): _text(rng).decode() for each in _members(rng, item)}
        return ("JSON.MERGE", item.name, "$", json.dumps(new)), lambda old: _merged(old, new)

    def read(self, key: str) -> Words:
        return ("JSON.GET", key)

    def content(self, reply: Any) -> Any:
        return frozenset(json.loads(reply).items())


class BloomFilter(Key):
    name = "bloom"

    def change(self, rng: Random, item: Item) -> Change:
        added = rng.randrange(40)
        # The model has no false positives. A filter of a few hundred bits would have some at any error rate.
        words = ("BF.INSERT", item.name, "CAPACITY", 16, "ERROR", "1e-200", "ITEMS", added)
        return words, lambda old: (old or frozenset()) | {added}

    def read(self, key: str) -> Words:
        return ("BF.MEXISTS", key, *range(40))

    def content(self, reply: Any) -> Any:
        return frozenset(at for at, found in enumerate(reply) if found)


class VectorSet(Set):
    name = "vectors"

    def change(self, rng: Random, item: Item) -> Change:
        number = rng.randrange(30)
        member = b"m%d" % number
        if rng.random() < 0.3:
            return ("VREM", item.name, member), lambda old: (old or frozenset()) - {member}
        return (
            "VADD",
            item.name,
            "VALUES",
            2,
            number,
            7,
            member,
        ), lambda old: (old or frozenset()) | {member}

    def read(self, key: str) -> Words:
        return ("VRANGE", key, "-", "+")


class MemcachedItem(Kind):
    """An item that is written through a router's memcached port. Its flags equal the value's first word. They
    are checked at the router, because cluster nodes have no memcached port."""

    name = "memcached"

    def write(self, rng: Random, item: Item) -> Write:
        flags = rng.getrandbits(32)
        text = b"%d %b" % (flags, _text(rng))
        return Write((item,), ("set", item.name, flags, 0, len(text), text), lambda _old: Value(text))

    def reads(self, item: Item) -> list[Words]:
        return [("GET", item.name)]

    def parse(self, _item: Item, replies: list[Any], _model: Model) -> State:
        return None if replies[0] is None else Value(replies[0])


class Tagged(MemcachedItem):
    name, count, databases = "tagged", 48, DATABASES

    def write(self, rng: Random, item: Item) -> Write:
        tag, text = _number(item) % TAGS, _text(rng)
        if rng.random() < 0.04:
            return self.invalidate(tag)
        return Write((item,), ("SET", item.name, text, "TAGS", 1, f"tag{tag}"), lambda _old: Value(text))

    def invalidate(self, tag: int) -> Write:
        """Removes the keys of one tag."""
        items = tuple(each for each in self.items() if _number(each) % TAGS == tag)
        return Write(items, ("INVALIDATE", "GONE", f"tag{tag}"), lambda _old: None, idempotent=True)


class Document(MemcachedItem):
    """A hash that the indexes cover. The higher its number, the longer its text and the lower its score."""

    name, count = "document", 24

    def write(self, rng: Random, item: Item) -> Write:
        color = rng.choice([b"red", b"blue"])
        if rng.random() < 0.2:
            return Write((item,), ("DEL", item.name), lambda _old: None)
        return Write(
            (item,),
            ("HSET", item.name, "color", color, "text", b"The %b shoes" % color + b" lace" * _number(item)),
            lambda _old: Value(color),
        )

    def reads(self, item: Item) -> list[Words]:
        return [("HGET", item.name, "color")]


class WholeDocument(Document):
    """A document of a whole database. Its item has the stored name, which gives its slot."""

    name, count = "whole-document", 12

    @property
    def is_read_atomically(self) -> bool:
        return False  # a queued CLIENT PREFIX would come too late to find the slot

    def items(self) -> list[Item]:
        return [Item(self.name, f"{SEARCHED_PREFIX}document:{at}") for at in range(self.count)]

    def write(self, rng: Random, item: Item) -> Write:
        return replace(super().write(rng, self._as_seen(item)), items=(item,))

    def reads(self, item: Item) -> list[Words]:
        return _in_searched_database(super().reads(self._as_seen(item)))

    def parse(self, item: Item, replies: list[Any], model: Model) -> State:
        return super().parse(item, replies[1:-1], model)

    @staticmethod
    def _as_seen(item: Item) -> Item:
        return Item(item.kind, item.name.removeprefix(SEARCHED_PREFIX))


class Point(MemcachedItem):
    """A hash with a vector. All are on one shard, where they are too many for a search without the graph."""

    name, count = "point", 320
    END: Final = 5_000_000  # of their line. Each has a place of its own, which is exact in FLOAT32

    def items(self) -> list[Item]:
        return [Item(self.name, f"{{point}}:{at}") for at in range(self.count)]

    def write(self, rng: Random, item: Item) -> Write:
        if rng.random() < 0.05:
            return Write((item,), ("DEL", item.name), lambda _old: None)
        vector = self.vector(rng.randrange(_number(item), self.END, self.count))
        return Write((item,), ("HSET", item.name, "place", vector), lambda _old: Value(vector))

    def reads(self, item: Item) -> list[Words]:
        return [("HGET", item.name, "place")]

    @staticmethod
    def vector(place: int) -> bytes:
        """The vector of a place on the line."""
        return struct.pack("<2f", place, 1)

    def in_order(self, model: Model) -> list[bytes]:
        """The keys along the line."""
        known = ((state, item) for item in self.items() for state in model.states[item] if state)
        return [name.encode() for _, name in sorted((struct.unpack("<2f", s.data), i.name) for s, i in known)]


class Index(Kind):
    """The state tells whether it finds the right keys, and whether it has its alias."""

    name, scope, count = "index", "cluster", 2
    RIGHT: Final = Value("finds the right keys")
    ALIASED: Final = Value("finds the right keys, also by its alias")
    SCHEMA: Final = "color TAG text TEXT place VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    NEAREST: Final = 10
    RECALL_MIN: Final = 0.9
    documents: ClassVar[Document] = Document()

    def write(self, rng: Random, item: Item) -> Write:
        roll, alias, recent = rng.random(), f"alias:{item.name}", partial(Write, idempotent=True, recent=True)
        if roll < 0.1:
            return self.drop(item)
        if roll < 0.2:
            return recent((item,), ("FT.ALIASDEL", alias), lambda old: old and self.RIGHT)
        if roll < 0.45:
            return recent((item,), ("FT.ALIASUPDATE", alias, item.name), lambda old: old and self.ALIASED)
        words = ("FT.CREATE", item.name, *f"PREFIX 2 document: {{point}}: SCHEMA {self.SCHEMA}".split())
        return Write((item,), words, lambda old: old or self.RIGHT, idempotent=True)

    def drop(self, item: Item) -> Write:
        """Drops the index with its alias, and keeps the documents."""
        return Write((item,), ("FT.DROPINDEX", item.name), lambda _old: None, idempotent=True)

    def reads(self, item: Item) -> list[Words]:
        def search(name: str, query: str, *options: str | bytes | int) -> Words:
            return ("FT.SEARCH", name, query, "NOCONTENT", "LIMIT", 0, 100, *options)

        nearest = f"*=>[KNN {self.NEAREST} @place $q EF_RUNTIME 100]"
        return [
            ("FT._LIST",),
            ("FT.INFO", item.name, "LOCAL"),
            search(f"alias:{item.name}", "@color:{red} red shoe*"),
            search(item.name, "@color:{red} red shoe*"),
            search(item.name, "red shoe"),
            *(search(item.name, nearest, "PARAMS", 2, "q", Point.vector(end)) for end in (0, Point.END)),
        ]

    def parse(self, item: Item, replies: list[Any], model: Model) -> State:
        listed, info, by_alias, *found = replies
        if item.name.encode() not in listed:
            return Value("has left its alias behind") if isinstance(by_alias, list) else None
        if not all(isinstance(each, list) for each in (info, *found)):
            return Value(f"answers {found}")
        stored = (each.name for each in self.documents.items() if Value(b"red") in model.states[each])
        red = [name.removeprefix(SEARCHED_PREFIX).encode() for name in stored]
        stems = dict(zip(info[::2], info[1::2], strict=True)).get(b"index_version", 1) > 1
        filtered, ranked, *nearest = (each[1:] for each in found)
        for seen, expected in ((sorted(filtered), sorted(red)), (ranked, red if stems else [])):
            if seen != expected:
                return Value(f"finds {seen}, not {expected}")

        line = self.points(model)
        for seen, by_distance in zip(nearest, (line, line[::-1]), strict=True):
            if not self.are_nearest(seen, by_distance):
                return Value(f"finds {seen}, not {by_distance[: self.NEAREST]}")

        if not isinstance(by_alias, list):
            return self.RIGHT
        return self.ALIASED if sorted(by_alias[1:]) == sorted(red) else Value(f"its alias finds {by_alias}")

    def are_nearest(self, seen: list[bytes], by_distance: list[bytes]) -> bool:
        """HNSW may miss a neighbour. But it finds enough keys, only existing ones, and in their order."""
        best = by_distance[: self.NEAREST]
        is_sound = len(seen) == len(best) and seen == [key for key in by_distance if key in seen]
        return is_sound and len({*seen} & {*best}) >= self.RECALL_MIN * len(best)

    def points(self, model: Model) -> list[bytes]:
        """The keys with a vector, along their line."""
        return Point().in_order(model)


class WholeIndex(Index):
    """An index of a whole database. It has the name and the prefixes of one in database 0."""

    name, count = "whole-index", 1
    documents = WholeDocument()

    def items(self) -> list[Item]:
        return [Item(self.name, f"{Index.name}:0", SEARCHED_DATABASE)]

    def write(self, rng: Random, item: Item) -> Write:
        return replace(super().write(rng, item), recent=True)

    def drop(self, item: Item) -> Write:
        return replace(super().drop(item), recent=True)

    def reads(self, item: Item) -> list[Words]:
        return _in_searched_database(super().reads(item))

    def parse(self, item: Item, replies: list[Any], model: Model) -> State:
        return super().parse(item, replies[1:-1], model)

    def points(self, _model: Model) -> list[bytes]:
        return []


class Function(Kind):
    name, scope, count = "function", "shard", 2

    def write(self, rng: Random, item: Item) -> Write:
        text, name = _text(rng), item.name.replace(":", "")
        code = (
            f"#!lua name={name}\nredis.register_function{{function_name='{name}', flags={{'no-writes'}},"
            f" callback=function() return '{text.decode()}' end}}"
        )
        return Write(
            (item,), ("FUNCTION", "LOAD", "REPLACE", code), lambda _old: Value(text), idempotent=True
        )

    def reads(self, item: Item) -> list[Words]:
        return [("FCALL_RO", item.name.replace(":", ""), 0)]

    def parse(self, _item: Item, replies: list[Any], _model: Model) -> State:
        return None if replies[0] == ErrorReply("ERR Function not found") else Value(replies[0])


class User(Kind):
    name, scope, count, in_backups = "user", "cluster", 3, False

    def write(self, rng: Random, item: Item) -> Write:
        if rng.random() < 0.2:
            return Write((item,), ("ACL", "DELUSER", item.name), lambda _old: None, idempotent=True)
        pattern = b"~" + _text(rng)
        words = ("ACL", "SETUSER", item.name, "reset", "on", b">" + _text(rng), "+get", pattern)
        return Write((item,), words, lambda _old: Value(pattern), idempotent=True)

    def reads(self, item: Item) -> list[Words]:
        return [("ACL", "GETUSER", item.name)]

    def parse(self, _item: Item, replies: list[Any], _model: Model) -> State:
        return None if replies[0] is None else Value(replies[0][replies[0].index(b"keys") + 1])


class Setting(Kind):
    """A parameter of the whole cluster. The written values are far above the defaults."""

    name, scope, in_backups = "setting", "cluster", False
    LOWEST: Final = 2_000_000

    def items(self) -> list[Item]:
        return [Item(self.name, name, 0) for name in ("acllog-max-len", "tracking-table-max-keys")]

    def write(self, rng: Random, item: Item) -> Write:
        return self.giving(item, None if rng.random() < 0.2 else Value(self.LOWEST + rng.getrandbits(24)))

    def giving(self, item: Item, state: State) -> Write:
        """The write that results in this state."""
        words: Words = ("RESET", item.name) if state is None else ("SET", item.name, state.data)
        return Write(
            (item,), ("GRAPEVINE", "CONFIG", *words), lambda _old: state, idempotent=True, recent=True
        )

    def reads(self, item: Item) -> list[Words]:
        return [("CONFIG", "GET", item.name)]

    def parse(self, _item: Item, replies: list[Any], _model: Model) -> State:
        return Value(value) if (value := int(replies[0][1])) >= self.LOWEST else None


class Namespace(Kind):
    """It is read from INFO, which shows what the engine enforces. No key of the model reaches its quota."""

    name, scope, count, in_backups = "namespace", "cluster", 2, False

    def items(self) -> list[Item]:
        return [Item(self.name, name, 0) for name in (Counter.name, HyperLogLog.name)]

    def write(self, rng: Random, item: Item) -> Write:
        if rng.random() < 0.2:
            words: Words = ("NAMESPACE", "DEL", item.name)
            return Write((item,), words, lambda _old: None, idempotent=True, recent=True)
        quota_bytes = (256 << 10) + rng.getrandbits(16)
        words = ("NAMESPACE", "SET", item.name, "PREFIX", f"{item.name}:", "MAXMEMORY", quota_bytes)
        return Write((item,), words, lambda _old: Value(quota_bytes), idempotent=True, recent=True)

    def reads(self, _item: Item) -> list[Words]:
        return [("INFO", "namespaces")]

    def parse(self, item: Item, replies: list[Any], _model: Model) -> State:
        found = re.search(rf"namespace_{item.name}:.*maxmemory=(\d+)", replies[0].decode())
        return Value(int(found[1])) if found else None


KINDS: Final[dict[str, Kind]] = {
    kind.name: kind
    for kind in (
        Accounts(),
        String(), Counter(), HyperLogLog(), List(), Set(), SortedSet(), Hash(), ExpiringFields(), Stream(),
        ConsumerGroup(), Json(), BloomFilter(), VectorSet(), MemcachedItem(), Tagged(), Document(), Point(),
        WholeDocument(), Index(), WholeIndex(), Function(), User(), Setting(), Namespace(),
    )
}  # fmt: skip


def items_of(*scopes: str) -> list[Item]:
    """The items of all kinds with one of these scopes."""
    return [item for kind in KINDS.values() if kind.scope in scopes for item in kind.items()]
