"""Ranked text against a brute-force computation, while keys change, expire and move."""

from __future__ import annotations

import math
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from node.engine.requests.reply import CommandError
from node.search.languages import STEM_MARK, stemmer
from node.search.local_index import LocalIndex
from node.search.query import And, Filter, Near, Not, Optionally, Or, Pattern, Query, Weighted, Word
from node.search.request_parser import parse_search
from node.search.schema_parser import parse_schema
from tests.fuzz.guide import Guide
from tests.node.engine.search.search_model import SearchNode, search

SCHEMA = parse_schema(b"i SCHEMA title TEXT WEIGHT 2.5 body TEXT n NUMERIC".split())
WEIGHTS = (2.5, 1.0)
WORDS = [stem + end for stem in (b"walk", b"jump", b"paint") for end in (b"", b"s", b"ing")]
WORDS += [b"w%d" % number for number in range(40)]
ZIPF = [1 / rank for rank in range(1, len(WORDS) + 1)]

# For each field, for each position: the word, and its stem if that differs.
Text = list[list[set[bytes]]]


def write(node: SearchNode, random: Random, texts: dict[bytes, Text], key: bytes) -> None:
    fields = [random.choices(WORDS, ZIPF, k=random.randint(0, most)) for most in (3, random.choice((9, 90)))]
    node.run("HSET", key, "title", b" ".join(fields[0]), "body", b", the ".join(fields[1]).upper())
    stem = stemmer("english")
    texts[key] = [[{w, STEM_MARK + stem(w)} - {STEM_MARK + w} for w in words] for words in fields]


class Model:
    def __init__(self, texts: dict[bytes, Text]) -> None:
        self.texts = texts
        self.counts = Counter(term for text in texts.values() for term in set().union(*text[0], *text[1]))
        self.mean_length = sum(map(self.length, texts.values())) / len(texts)

    def length(self, text: Text) -> int:
        return math.ceil(sum(weight * len(words) for weight, words in zip(WEIGHTS, text, strict=True)))

    def term_score(self, term: bytes, text: Text) -> float:
        frequency = sum(WEIGHTS[field] for field in (0, 1) for terms in text[field] if term in terms)
        rarity = math.log(1 + (len(self.texts) - self.counts[term] + 0.5) / (self.counts[term] + 0.5))
        return rarity * frequency * 2.2 / (frequency + 0.3 + 0.9 * self.length(text) / self.mean_length)

    def score(self, clause: Filter, text: Text) -> float | None:
        """None: no match."""
        if isinstance(clause, Pattern):
            forms = tuple(word for word in WORDS if word.startswith(clause.pattern[:-1]))
            clause = Word(clause.fields, forms)
        if isinstance(clause, Word):
            present = set().union(*(terms for field in clause.fields for terms in text[field]))
            found = present.intersection(clause.forms)
            return sum(self.term_score(term, text) for term in found) if found else None
        if isinstance(clause, (Not, Optionally, Weighted)):
            score = self.score(clause.operand, text)
            if isinstance(clause, Weighted):
                return score and score * clause.weight
            return score or 0 if isinstance(clause, Optionally) else 0 if score is None else None
        assert isinstance(clause, (And, Or, Near))
        scores = [score for each in clause.operands if (score := self.score(each, text)) is not None]
        if isinstance(clause, Near) and not any(are_near(clause, words) for words in text):
            return None
        return sum(scores) if len(scores) >= (1 if isinstance(clause, Or) else len(clause.operands)) else None


def are_near(clause: Near, words: list[set[bytes]]) -> bool:
    first, second = ([at for at, terms in enumerate(words) if terms & {*w.forms}] for w in clause.operands)
    gaps = [b - a if clause.in_order else abs(b - a) or 1 for a in first for b in second]
    return any(0 < gap <= clause.slop + 1 for gap in gaps)


SHAPES = (
    *("A", "A B", "A|B", "A|B|C|D", "A (B|C)", "A -B", "A ~B ~C", "-A", "@title:A|B", "w1*|A", '"A B"'),
    *("(A=>{$weight:3})|B", "(A B)=>{$slop:2}", "(A B)=>{$slop:3;$inorder:true}", "(A B)|(C -D)"),
)


def check(index: LocalIndex, random: Random, model: Model, hidden: set[bytes]) -> None:
    for shape in SHAPES:
        words = dict(zip("ABCD", random.choices(WORDS, ZIPF, k=4), strict=True))
        text = b"".join(words.get(letter, letter.encode()) for letter in shape)
        query = parse_search(SCHEMA, [b"FT", b"i", text, b"NOCONTENT", b"WITHSCORES"]).query
        scores = {key: model.score(query.filter, each) for key, each in model.texts.items()}
        best = sorted((-round(s, 9), key) for key, s in scores.items() if s is not None and key not in hidden)
        result = search(index, query)
        assert result.total == len(best), text
        assert [hit[2] for hit in result.hits] == pytest.approx([-score for score, _ in best[:10]]), text
        assert all(hit[2] == pytest.approx(scores[hit[0]]) for hit in result.hits), text
        assert search(index, Query(query.filter, limit=0)).total == len(best), text


@pytest.mark.parametrize("step_ns", [350_000, 300])
@pytest.mark.extended
def test_the_best_ten_are_those_of_an_exact_computation(monkeypatch, step_ns: int) -> None:
    monkeypatch.setattr("node.search.local_index.STEP_NS", step_ns)
    node, random, texts = SearchNode(), Random(step_ns), {}
    index = LocalIndex(node.engine, 0, SCHEMA)
    for number in range(500):
        write(node, random, texts, b"k%d" % number)
    check(index, random, Model(texts), set())
    for key in random.sample(sorted(texts), 200):
        if random.random() < 0.5:
            write(node, random, texts, key)
        else:
            assert node.run("DEL", key) == 1
            del texts[key]
    node.settle()
    assert node.engine.compactor.move_everything() > 0
    check(index, random, Model(texts), set())
    expired = set(random.sample(sorted(texts), 100))
    for key in expired:
        node.run("PEXPIRE", key, 1)
    node.wait(5)
    check(index, random, Model(texts), expired)
    node.run("DEL", *texts)
    node.settle()
    assert index.stats().words == 0
    index.drop()
    node.settle()


def count_steps(index: LocalIndex, query: Query) -> int:
    return sum(1 for _ in index.search(query))


def test_a_first_page_does_not_read_every_match(monkeypatch) -> None:
    node, random = SearchNode(), Random(1)
    index = LocalIndex(node.engine, 0, SCHEMA)
    for number in range(4000):
        node.run(
            "HSET", number, "body", b" ".join(random.choices(WORDS, ZIPF, k=9 + number % 30)), "n", number
        )
    node.settle()
    monkeypatch.setattr("node.search.local_index.STEP_NS", 5_000)
    words = Or((Word((0, 1), (b"walk",)), Word((0, 1), (b"w30",))))
    walked = count_steps(index, Query(words, load=(), scorer="TFIDF"))
    assert count_steps(index, Query(words, load=(), scorer="BM25STD")) < walked / 5
    for descending, first in ((False, 0), (True, 3999)):
        page = Query(sort_by=2, descending=descending, load=())
        assert count_steps(index, page) < 20
        result = search(index, page)
        assert (result.total, [abs(hit[2] - first) for hit in result.hits]) == (4000, list(range(10)))


def finished(steps):
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return end.value


def test_a_word_that_takes_the_id_of_a_deleted_one_is_not_taken_for_it(monkeypatch) -> None:
    monkeypatch.setattr("node.search.local_index.STEP_NS", 1)
    node = SearchNode()
    index = LocalIndex(node.engine, 0, SCHEMA)
    node.run("HSET", "a", "body", "old")
    steps = index.search(Query(Word((1,), (b"old",)), load=()))
    node.settle()
    next(steps)
    node.run("DEL", "a")
    node.settle()
    node.run("HSET", "a", "body", "new")
    result = finished(steps)
    assert result.hits == []


def test_huge_and_broken_text_is_bounded() -> None:
    node = SearchNode()
    index = LocalIndex(node.engine, 0, SCHEMA)
    node.run("HSET", "many", "body", b" ".join(b"x%d" % number for number in range(10_001)))
    node.run("HSET", "long", "body", b"y" * 1_000_000)
    node.run("HSET", "too long", "body", b"y" * (1 << 20))
    node.run("HSET", "broken", "body", b"caf\xff\xfe\xc3s \x80\x80")
    assert search(index, Query(limit=0)).total == 3
    assert index.stats().failures > 0
    with pytest.raises(CommandError, match="more than 10000 words"):
        search(index, Query(Pattern((1,), b"x*")))
    for text, key in (
        (b"*yy*", b"long"),
        (b"%caf\xff\xfe\xc3%", b"broken"),
        (b"CAF\xff\xfe\xc3s", b"broken"),
    ):
        query = parse_search(SCHEMA, [b"FT", b"i", text, b"NOCONTENT"]).query
        assert [hit[0] for hit in search(index, query).hits] == [key]
    assert index.stats().memory_bytes > 1_000_000
    node.settle()


@pytest.mark.parametrize("meanwhile", ["nothing", "HSET", "DEL", "move", "FLUSHALL"])
def test_a_long_text_is_indexed_in_steps(meanwhile: str) -> None:
    node = SearchNode()
    index = LocalIndex(node.engine, 0, SCHEMA)
    node.run("HSET", "small", "body", "old5 new5")
    for word in (b"old", b"new"):
        node.settle()
        before = index._index.statistics()
        node.run("HSET", "big", "body", b" ".join(b"%b%d" % (word, number) for number in range(12_000)))
        after = index._index.statistics()
        assert after[5] == 1, "it is pending"
        assert after[6] - before[6] < 4000, "the write has added only some of its words"
        assert after[3] - before[3] > 100_000, "the waiting text counts as memory of the index"
    steps = 0
    while index._index.statistics()[5]:
        node.engine.keyspace.indexer.work_some()
        steps += 1
        if steps % 100 == 0 and meanwhile == "move":
            node.engine.compactor.move_everything()
        elif steps == 100 and meanwhile != "nothing":
            node.run(
                *{"HSET": ("HSET", "big", "body", "new7"), "DEL": ("DEL", "big")}.get(meanwhile, [meanwhile])
            )
    assert steps >= 100
    node.settle()
    words = {"HSET": 3, "DEL": 2, "FLUSHALL": 0}.get(meanwhile, 12_001)
    assert index.stats().words == words
    for word, total in ((b"old5", words > 0), (b"old7", 0), (b"new7", words > 2), (b"new11999", words > 3)):
        assert search(index, Query(Word((1,), (word,)))).total == total


def test_a_pattern_fits_the_words_that_a_regular_expression_does() -> None:
    node, random = SearchNode(), Random(4)
    index = LocalIndex(node.engine, 0, SCHEMA)
    words = {"".join(random.choices("abé語", k=random.randint(1, 6))) for _ in range(150)} | {"a" * 128}
    for word in words:
        node.run("HSET", word, "body", word)
    patterns = ["".join(random.choices("abé語??**", k=random.randint(1, 6))) for _ in range(200)]
    for pattern in (*patterns, "a" * 128, "?" * 128, "?" * 127, "a" * 127 + "*"):
        expression = re.compile(pattern.replace("?", ".").replace("*", ".*"))
        hits = search(index, Query(Pattern((1,), pattern.encode()), limit=999, load=())).hits
        assert {hit[0].decode() for hit in hits} == set(filter(expression.fullmatch, words)) - {"a"}, pattern


def test_the_words_that_go_to_other_shards_are_bounded() -> None:
    node = SearchNode()
    index = LocalIndex(node.engine, 0, SCHEMA)
    for number in range(5):
        node.run("HSET", number, "body", b"y" * 1_000_000 + b"%d" % number)
    query = Query(Pattern((1,), b"*" + b"y" * 126 + b"?"), load=())
    assert search(index, query).total == 5
    with pytest.raises(CommandError, match="more than 4 MiB of words"):
        finished(index.word_statistics(query))


REFUSED_MEMORY = """
import contextlib, resource
from tests.node.engine.search.test_ranking import *

node = SearchNode()
for n in range(1500):
    node.run("HSET", n, "body", " ".join(f"all w{n}x{each}ing" for each in range(20)))
keyspace, index = node.engine.keyspace, LocalIndex(node.engine, 0, SCHEMA)
index.stats()
fillers = [b"filler%d" % n for n in range(4000)]
limits = resource.getrlimit(resource.RLIMIT_AS)
mapped = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (mapped + (3 << 20), limits[1]))
with contextlib.suppress(MemoryError):
    for name in fillers:
        keyspace.set(1, name, bytes(7900))
refusals = 0
for name in fillers[:300]:
    keyspace.delete(1, name)
    try:
        search(index, Query(limit=0))
    except MemoryError:
        refusals += 1
resource.setrlimit(resource.RLIMIT_AS, limits)
assert refusals > 10, refusals
assert search(index, Query(Word((0, 1), (b"all",)), limit=0)).total == 1500
node.run("DEL", *range(1500))
node.settle()
assert index.stats().words == 0
"""


@pytest.mark.extended
@pytest.mark.skipif(Guide().informed, reason="the sanitizers cannot run with a limit on address space")
def test_no_word_is_lost_or_left_over_after_the_system_refused_memory() -> None:
    root = Path(__file__).parents[4]
    done = subprocess.run([sys.executable, "-c", REFUSED_MEMORY], cwd=root, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
