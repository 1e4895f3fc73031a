"""Random FT commands on hashes and JSON, in whole databases that use the same names for indexes and keys."""

from __future__ import annotations

import struct
from collections import Counter

from tests.cluster.proxy_differential.dialects import DATABASES
from tests.cluster.proxy_differential.refusals import ALONE, IN_MULTI, IN_SCRIPT, Refusals
from tests.cluster.proxy_differential.setting import Setting
from tests.cluster.proxy_differential.table import SCRIPT
from tests.support.command_table import plain
from tests.support.oracle import LOOSE, Wire, decoded

VECTOR = "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
# A word in angle brackets stands for one of its choices.
CHOICES = {
    "index": ("i", "i", "i", "j", "j", "nick"),
    "name": ("i", "j"),
    "key": ("doc:1", "doc:2", "doc:3", "doc:{x}4", "note:1", "{db1}:doc:1", "d"),
    "prefix": ("", "PREFIX 1 doc:", "PREFIX 2 doc: note:", "PREFIX 1 {db"),
    "schema": (
        f"ON HASH <prefix> SCHEMA t TEXT g TAG n NUMERIC v {VECTOR}",
        f"ON JSON <prefix> SCHEMA $.t AS t TEXT $.g AS g TAG $.n AS n NUMERIC $.v AS v {VECTOR}",
    ),
    "word": ("red", "green", "shoe"),
    "query": ("*", "*", "<word>", "@g:{<word>}", "@n:[0\t<number>]", "-@t:<word>", "@nosuch:1"),
    "shown": ("", "NOCONTENT", "RETURN 1 n", "RETURN 2 __key g", "WITHSCORES", "INKEYS 2 <key> <key>"),
    "stages": (
        "LOAD 2 @__key @n SORTBY 2 @n ASC",
        "LOAD 1 @__key APPLY strlen(@__key) AS size SORTBY 2 @__key DESC LIMIT 0 2",
        "LOAD 1 @__key FILTER startswith(@__key,'doc') SORTBY 2 @__key ASC",
        "GROUPBY 1 @g REDUCE COUNT 0 AS count SORTBY 2 @g ASC",
        "GROUPBY 1 @__key REDUCE SUM 1 @n AS sum SORTBY 2 @sum ASC",
    ),
}
WRITES = (
    *("HSET <key> t <word> g <word> n <number> v <vector>",) * 4,
    *('JSON.SET <key> $ {"t":"<word>","g":"<word>","n":<number>,"v":[<number>]}',) * 4,
    *("DEL <key>", "RENAME <key> <key>", "PEXPIREAT <key> 1", "SET <key> text"),
)
# By row. Numbers are unique, so an order by `n` or by distance has no ties.
REQUESTS = {
    "ft.create": ("<name> <schema>",) * 3,
    "ft.dropindex": ("<index>", "<index> DD"),
    "ft._list": ("",),
    "ft.info": ("<index>",),
    "ft.search": (
        *("<index> <query> <shown> SORTBY n",) * 4,
        "<index> <query> <shown> SORTBY n DESC LIMIT 1 2",
        "<index> *=>[KNN\t2\t@v\t$q\tAS\td] <shown> PARAMS 2 q <origin> DIALECT 2",
    ),
    "ft.aggregate": ("<index> <query> <stages>",) * 3,
    "ft.cursor": ("READ <index> <cursor>", "DEL <index> <cursor>"),
    "ft.hybrid": ("<index> SEARCH nothing VSIM @v $q KNN 2 K 2 PARAMS 2 q <origin>",),
    "ft.explain": ("<index> <query>",),
    "ft.tagvals": ("<index> g",),
    "ft.alter": ("<index> SCHEMA ADD <word> TAG",),
    "ft.aliasadd": ("nick <name>",),
    "ft.aliasupdate": ("nick <name>",),
    "ft.aliasdel": ("nick",),
    "ft.synupdate": ("<index> group <word> <word>",),
    "ft.syndump": ("<index>",),
    "ft.mget": ("<index> <key> <key>",),
}
WITH_CURSOR = "FT.AGGREGATE <index> * LOAD 2 @__key @n SORTBY 2 @n ASC WITHCURSOR COUNT 1"
# The other fields of FT.INFO measure the server.
INFO_FIELDS = ("index_name", "index_definition", "attributes", "num_docs", "hash_indexing_failures")


class Searches:
    """
    Attributes:
        counts: by `ran NAME` for a row that has run without an error.
    """

    def __init__(self, setting: Setting, refusals: Refusals, ours: Wire, node: Wire) -> None:
        self._setting, self._chance, self._refusals = setting, setting.chance, refusals
        self._ours, self._node = ours, node
        self._databases = self._chance.sample(
            [each for each in DATABASES if each not in setting.arena.spread], 3
        )
        self._numbers = self._chance.sample(range(1, 4000), 3999)
        self._history: list[object] = []
        self.counts: Counter[str] = Counter()

    def play(self, steps: int) -> None:
        for number in self._databases:
            self._compare(f"SELECT {number}", ALONE)
            for template in (*self._chance.sample(WRITES[:8], 6), "FT.CREATE i <schema>"):
                self._compare(template, ALONE)

        templates = [f"{name} {each}" for name, requests in REQUESTS.items() for each in requests]
        templates += [*WRITES, *(f"SELECT {number}" for number in self._databases), "FLUSHDB"]
        for template in self._chance.choices(templates, k=steps):
            place = self._chance.choice((ALONE, ALONE, IN_MULTI, IN_SCRIPT))
            if "<cursor>" in template:
                self._use_cursor(template)
            else:
                self._compare(template, ALONE if template.startswith("SELECT") else place)

        for number in self._databases:
            for template in (f"SELECT {number}", "KEYS *", "FT._LIST"):
                self._compare(template, ALONE)

    def _words(self, template: str) -> list[bytes]:
        while "<" in template.replace("<vector>", "").replace("<origin>", "").replace("<cursor>", ""):
            for name, choices in CHOICES.items():
                template = template.replace(f"<{name}>", self._chance.choice(choices), 1)
            if "<number>" in template:
                template = template.replace("<number>", str(self._numbers.pop()), 1)

        vectors = {"<vector>": struct.pack("<f", self._numbers.pop()), "<origin>": bytes(4)}
        return [vectors.get(word, word.replace("\t", " ").encode()) for word in template.split(" ") if word]

    def _compare(self, template: str, place: str) -> None:
        words = self._words(template)
        name = words[0].decode().lower()
        commands = {
            ALONE: [words],
            IN_MULTI: [[b"MULTI"], words, [b"EXEC"]],
            IN_SCRIPT: [[b"EVAL", SCRIPT, b"0", *words]],
        }[place]
        self._history.append((place, words))

        own = self._ours.pipeline(commands)
        if not self._refusals.explain(name, words, place, own):
            its = self._node.pipeline(commands)
            unwrapped = (each[-1].removeprefix(b"*1\r\n" * (place == IN_MULTI)) for each in (own, its))
            self._judge(name, *unwrapped)

    def _use_cursor(self, template: str) -> None:
        """Each side draws its own numbers for cursors."""
        opening, words = self._words(WITH_CURSOR), self._words(template)
        words[2] = opening[1]
        self._history.append((ALONE, opening, words))

        replies = []
        for side in (self._ours, self._node):
            first = decoded(side.call(*opening))
            cursor = first[1] if isinstance(first, list) else 0
            replies.append(side.call(*words[:-1], b"%d" % cursor))
        self._judge("ft.cursor", *replies)

    def _judge(self, name: str, own: bytes, its: bytes) -> None:
        if own.startswith(b"-") or its.startswith(b"-"):
            is_same = own == its
        elif name in ("keys", "ft._list", "ft.tagvals"):
            is_same = LOOSE[b"keys"](own, its)
        else:
            is_same = _comparable(name, own) == _comparable(name, its)
        if not is_same:
            self._setting.differs("search", self._history[-1], own[:600], its[:600], self._history[-30:])
        self.counts[f"ran {name}"] += not own.startswith(b"-")


def _comparable(name: str, raw: bytes) -> object:
    reply = decoded(raw)
    if name == "ft.cursor" and isinstance(reply, list):
        return reply[0], reply[1] != 0
    if name not in ("ft.info", "ft.hybrid"):
        return raw
    fields = plain(reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True)))
    if name == "ft.info":
        return [fields[each] for each in INFO_FIELDS]
    return fields | {"execution_time": 0}
