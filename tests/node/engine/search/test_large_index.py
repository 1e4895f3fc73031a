"""Counts, best tens and sorted pages against an exact computation, with enough keys for every shortcut."""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Callable, Iterable
from itertools import accumulate, chain, count, product
from random import Random
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from node.search.local_index import LocalIndex
from node.search.query import Query
from node.search.request_parser import parse_search
from node.search.schema_parser import parse_schema
from tests.node.engine.search.search_model import SearchNode, search

FIELDS = b"text TEXT NOSTEM kind TAG SORTABLE name TAG SORTABLE n NUMERIC n AS same NUMERIC SORTABLE"
SCHEMA = parse_schema([b"i", b"SCHEMA", *FIELDS.split()])
WORDS = [f"w{rank}" for rank in range(600)]
ZIPF = list(accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))


def colliding_tags() -> tuple[str, str]:
    """Two tags with one posting key."""
    seen: dict[int, str] = {}
    for tag in (f"xx{number}" for number in count()):
        mixed = 2166136261
        for byte in tag.encode():
            mixed = (mixed ^ byte) * 16777619 % 2**32
        if (other := seen.setdefault((mixed ^ mixed >> 20) & 0xFFFFF, tag)) != tag:
            return other, tag
    raise AssertionError


KINDS = ("red", "Red", "rose", "blue", "blue,red", *colliding_tags())


class Key(NamedTuple):
    words: list[str]
    kind: str
    name: str | None
    n: float | None

    @property
    def same(self) -> float | None:
        return self.n

    def has(self, *tags: str) -> bool:
        return not {*tags}.isdisjoint(self.kind.lower().split(","))

    def within(self, low: float, high: float) -> bool:
        return self.n is not None and low <= self.n <= high


class Shop:
    """A node with an index, and what its keys should be."""

    def __init__(self, seed: int) -> None:
        self.node, self.random = SearchNode(), Random(seed)
        self.index = LocalIndex(self.node.engine, 0, SCHEMA)
        self.keys: dict[bytes, Key] = {}
        self.hidden: set[bytes] = set()  # expired, but still in the statistics

    def write(self, numbers: Iterable[int]) -> None:
        random = self.random
        for number in numbers:
            words = random.choices(WORDS, cum_weights=ZIPF, k=random.choice((3, 4, 5, 6, 9) * 20 + (200,)))
            name = random.choice(("", "Émile", "émile", "long" * 16)) + str(random.randrange(3000))
            n = random.choice((random.randrange(50), 2**30 + random.randrange(3000), -random.random()))
            key = Key(words, random.choice(KINDS), *((name, n) if number % 10 else (None, None)))
            fields = ("name", name, "n", n) if number % 10 else ()
            self.node.run("HSET", number, "text", " ".join(words), "kind", key.kind, *fields)
            self.keys[b"%d" % number] = key

    def delete(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            assert self.node.run("DEL", number) == (self.keys.pop(b"%d" % number, None) is not None)

    def query(self, text: str, *options: str) -> Query:
        words = [word.encode() for word in ("FT", "i", text, "NOCONTENT", *options)]
        return parse_search(SCHEMA, words).query

    def steps(self, text: str, *options: str) -> int:
        return sum(1 for _ in self.index.search(self.query(text, *options)))

    def check(self) -> None:
        counts = Counter(word for key in self.keys.values() for word in set(key.words))
        mean_length = sum(len(key.words) for key in self.keys.values()) / len(self.keys)

        def score(key: Key, words: list[str]) -> float:
            damping, total = 0.3 + 0.9 * len(key.words) / mean_length, 0.0
            for word in words:
                rarity = math.log(1 + (len(self.keys) - counts[word] + 0.5) / (counts[word] + 0.5))
                total += rarity * key.words.count(word) * 2.2 / (key.words.count(word) + damping)
            return round(total, 9)

        visible = {name: key for name, key in self.keys.items() if name not in self.hidden}
        for text, scoring, matches in QUERIES:
            found = {name: key for name, key in visible.items() if matches(key)}
            assert search(self.index, self.query(text, "LIMIT", "0", "0")).total == len(found), text
            result = search(self.index, self.query(text))
            names = [hit[0] for hit in result.hits]
            assert (result.total, len(found.keys() & names)) == (len(found), min(len(found), 10)), text
            if scoring:
                best = sorted((-score(key, scoring.split()), name) for name, key in found.items())[:10]
                assert names == [name for _, name in best], text
                assert [-hit[2] for hit in result.hits] == pytest.approx([each for each, _ in best]), text
            field, direction = (
                self.random.choice(("kind", "name", "n", "same")),
                self.random.choice(("ASC", "DESC")),
            )
            self.check_page(text, found, field, direction, self.random.choice((1, 10, 40)))
        for field, limit in (
            ("kind", 10),
            ("name", 10),
            ("name", len(visible) // 3),
            ("n", 10),
            ("same", 10),
        ):
            for direction in ("ASC", "DESC"):
                self.check_page("*", visible, field, direction, limit)

    def check_page(self, text: str, found: dict[bytes, Key], field: str, direction: str, limit: int) -> None:
        values = {name: getattr(found[name], field) for name in sorted(found)}
        present = {
            name: v if field in ("n", "same") else v.lower().encode()
            for name, v in values.items()
            if v is not None
        }
        ordered = sorted(present, key=present.__getitem__, reverse=direction == "DESC")
        ordered += [name for name in values if name not in present]
        result = search(self.index, self.query(text, "SORTBY", field, direction, "LIMIT", "0", str(limit)))
        assert result.total == len(found), text
        assert [hit[0] for hit in result.hits] == ordered[:limit], (text, field, direction)


def has(*words: str) -> Callable[[Key], bool]:
    return lambda key: all(word in key.words for word in words)


def has_any(*words: str) -> Callable[[Key], bool]:
    return lambda key: any(word in key.words for word in words)


# The query, the words that score, and its matches.
QUERIES: tuple[tuple[str, str, Callable[[Key], bool]], ...] = (
    *((word, word, has(word)) for word in ("w0", "w7", "w90", "w599")),
    *((" ".join(words), " ".join(words), has(*words)) for words in (("w0", "w1"), ("w2", "w0", "w150"))),
    *(("|".join(words), " ".join(words), has_any(*words)) for words in (("w1", "w40"), ("w400", "w500"))),
    ("w300 ~w2", "w300 w2", has("w300")),
    ("~w300 ~w20", "w300 w20", lambda _: True),
    ("w3 -w0", "w3", lambda key: "w3" in key.words and "w0" not in key.words),
    ('"w1 w0"', "w1 w0", lambda key: " w1 w0 " in f" {' '.join(key.words)} "),
    ('w5 -"w0 w0"', "w5", lambda key: "w5" in key.words and " w0 w0 " not in f" {' '.join(key.words)} "),
    ("w2 @kind:{red}", "w2", lambda key: "w2" in key.words and key.has("red")),
    ("w200 @n:[0 20]", "w200", lambda key: "w200" in key.words and key.within(0, 20)),
    ("w200|@kind:{rose}", "w200", lambda key: "w200" in key.words or key.has("rose")),
    ("@kind:{blue|rose}", "", lambda key: key.has("blue", "rose")),
    ("@kind:{r*}", "", lambda key: key.has("red", "rose")),
    (f"@kind:{{{KINDS[-1]}}}", "", lambda key: key.has(KINDS[-1])),
    ("-@kind:{red} @n:[-0.5 7]", "", lambda key: not key.has("red") and key.within(-0.5, 7)),
    ("@n:[(7 (9]", "", lambda key: key.n == 8),
    (f"@n:[{2**30 + 500} {2**30 + 2500}]", "", lambda key: key.within(2**30 + 500, 2**30 + 2500)),
)


@pytest.mark.long
@pytest.mark.parametrize("step_ns", [350_000, 2_000])
def test_every_shortcut_gives_the_exact_answer(monkeypatch, step_ns: int) -> None:
    monkeypatch.setattr("node.search.local_index.STEP_NS", step_ns)
    shop = Shop(step_ns)
    node, random = shop.node, shop.random
    shop.write(range(8500))
    shop.check()
    shop.delete([*range(1000, 3000), *random.sample(range(8500), 4000)])
    shop.write(random.sample(range(9000), 2500))
    node.settle()
    assert node.engine.compactor.move_everything() > 0
    shop.check()
    shop.hidden = set(random.sample(sorted(shop.keys), 500))
    for name in shop.hidden:
        node.run("PEXPIRE", name, 1)
    node.wait(5)
    shop.check()
    node.run("DEL", *shop.keys)
    node.settle()
    assert shop.index.stats().words == 0
    assert shop.index.stats().memory_bytes < 30_000


@pytest.mark.extended
def test_keys_that_stay_are_counted_while_others_change_between_the_steps(monkeypatch) -> None:
    shop = Shop(6)
    shop.write(range(4500))
    monkeypatch.setattr("node.search.local_index.STEP_NS", 5_000)
    random, changed = shop.random, set()

    def change() -> None:
        if len(changed) < 40:
            numbers = random.sample(range(5000), 8)
            changed.update(b"%d" % number for number in numbers)
            shop.delete(numbers)
            shop.write(numbers[:4])
            if len(changed) > 32:
                shop.node.engine.compactor.move_everything()

    for text, _, matches in QUERIES:
        for options in ((), ("SORTBY", random.choice(("kind", "name", "n", "same")), "DESC")):
            changed.clear()
            result = search(shop.index, shop.query(text, *options), change)
            stayed = sum(matches(key) for name, key in shop.keys.items() if name not in changed)
            assert stayed - 10 <= result.total <= stayed + 2 * len(changed), (text, options)
            assert all(matches(shop.keys[hit[0]]) for hit in result.hits if hit[0] not in changed), text
    shop.node.settle()


def test_a_sorted_page_does_not_read_every_match(monkeypatch) -> None:
    shop = Shop(1)
    shop.write(range(6000))
    shop.node.run("EXPIRE", 1, 1000)
    shop.node.settle()
    monkeypatch.setattr("node.search.local_index.STEP_NS", 10_000)
    for text in ("*", "w0", "@kind:{red}", "@n:[0 inf]", "w0|w1 -@kind:{rose}"):
        walked = shop.steps(text, "SORTBY", "text")
        for field, direction in (
            ("kind", "ASC"),
            ("kind", "DESC"),
            ("name", "DESC"),
            ("n", "ASC"),
            ("same", "DESC"),
        ):
            assert shop.steps(text, "SORTBY", field, direction) < walked / 10, (text, field, direction)


def test_json_keys_are_sorted_by_their_first_values() -> None:
    node, random = SearchNode(), Random(5)
    fields = b"$.t[*] AS t TAG SORTABLE UNF $.n[*] AS n NUMERIC SORTABLE"
    schemas = [
        b"i ON JSON SCHEMA " + each for each in (fields, b"$.t[*] AS t TAG CASESENSITIVE $.n[*] AS n NUMERIC")
    ]
    ordered, plain = (LocalIndex(node.engine, 0, parse_schema(schema.split())) for schema in schemas)
    for number in range(400):
        tags = random.choices(("a", "B", "", True, False, None, "é"), k=random.randrange(3))
        numbers = random.choices((-1.5, -0.0, 0, 1e300, 7, None), k=random.randrange(3))
        node.run("JSON.SET", number, "$", json.dumps({"t": tags, "n": numbers}))
    for field, descending, limit in product((0, 1), (False, True), (5, 90)):
        query = Query(sort_by=field, descending=descending, limit=limit, load=())
        assert search(ordered, query) == search(plain, query)


@pytest.mark.parametrize("field_count", [1, 3, 6])
def test_a_word_is_found_only_in_the_fields_that_the_query_names(field_count: int) -> None:
    node, random, names = SearchNode(), Random(field_count), "abcdef"[:field_count]
    schema = parse_schema(("i SCHEMA" + "".join(f" {name} TEXT" for name in names)).encode().split())
    index, keys = LocalIndex(node.engine, 0, schema), {}
    for number in (*range(600), *range(0, 600, 3)):
        keys[number] = {name: random.choice(("x", "y", "y x", "z", "z", "z")) for name in names}
        keys[number][names[-1]] += " rare" * (number in (3, 500)) + " once" * (number == 7)
        node.run("HSET", number, *chain(*keys[number].items()))
    for scope, word in product((names, names[0], names[-1], names[1:3] or names), ("x", "rare", "once")):
        found = sum(any(word in texts[name].split() for name in scope) for texts in keys.values())
        for sign, total in (("", found), ("-", 600 - found)):
            args = [b"FT", b"i", f"{sign}@{'|'.join(scope)}:{word}".encode(), b"NOCONTENT"]
            query = parse_search(schema, args).query
            best, walked = search(index, query), search(index, replace(query, limit=600))
            assert (best.total, walked.total, best.hits) == (total, total, walked.hits[:10]), args


def test_a_field_that_has_expired_neither_matches_nor_sorts() -> None:
    shop = Shop(2)
    shop.write(range(600))
    for number in range(1, 600, 10):
        shop.node.run("HPEXPIRE", number, 1, "FIELDS", 2, "name", "n")
        shop.keys[b"%d" % number] = shop.keys[b"%d" % number]._replace(name=None, n=None)
    shop.node.wait(5)
    shop.check()
    found = {name: key for name, key in shop.keys.items() if not key.within(0, 40)}
    shop.check_page("-@n:[0 40]", found, "n", "ASC", 10)


def test_the_words_of_an_index_take_less_than_their_text() -> None:
    node, random = SearchNode(), Random(3)
    texts = [" ".join(random.choices(WORDS, cum_weights=ZIPF, k=16)).replace("w", "wor") for _ in range(5000)]
    for number, text in enumerate(texts):
        node.run("HSET", number, "text", text)
    schemas = (b"i SCHEMA text TEXT", b"i SCHEMA other TAG")
    indexes = [LocalIndex(node.engine, 0, parse_schema(schema.split())) for schema in schemas]
    node.settle()
    with_words, without = (index.stats().memory_bytes for index in indexes)
    assert with_words - without < 0.7 * sum(map(len, texts))
