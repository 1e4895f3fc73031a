"""The vector index by itself. Python's arithmetic checks the exact search, and that checks the graph."""

import math
import os
import struct
import subprocess
import sys
from collections.abc import Callable, Sequence
from random import Random

import pytest

from node.engine.vectors.standalone import Index, Search

DIMENSIONS = 8


def packed(values: Sequence[float]) -> bytes:
    return struct.pack(f"{len(values)}f", *values)


def scattered(random: Random, dimensions: int = DIMENSIONS) -> bytes:
    return packed([random.uniform(-1, 1) for _ in range(dimensions)])


def clustered(random: Random) -> bytes:
    corner = random.randrange(16)
    return packed([20 * (corner >> axis & 1) + random.random() for axis in range(DIMENSIONS)])


def on_a_line(random: Random) -> bytes:
    return packed([random.random()] * DIMENSIONS)


def half_equal(random: Random) -> bytes:
    return scattered(random) if random.random() < 0.5 else packed([0.1] * DIMENSIONS)


def filled(count: int, draw: Callable[[Random], bytes] = scattered) -> Index:
    index, random = Index(DIMENSIONS, "l2", m=8, ef=32), Random(1)
    for label in range(count):
        index.add(draw(random), label)
    index.work()
    return index


def recall(index: Index, draw: Callable[[Random], bytes] = scattered, multiples_of: int = 1) -> float:
    random, good = Random(2), 0
    for _ in range(40):
        query = draw(random)
        _, limit = Search(index, query, 10, multiples_of=multiples_of).finish()[-1]
        hits = Search(index, query, 10, 24, multiples_of=multiples_of).finish()
        good += sum(distance <= limit and label % multiples_of == 0 for label, distance in hits)
    return good / 400


def steps(search: Search, budget_ns: int) -> int:
    return 1 + sum(iter(lambda: search.step(budget_ns), False))


def expected_distance(metric: str, form: str, a: Sequence[float], b: Sequence[float]) -> float:
    if form == "binary":
        return 2 * sum((x > 0) != (y > 0) for x, y in zip(a, b, strict=True)) / len(a)
    if metric == "l2":
        return math.dist(a, b) ** 2
    lengths = math.hypot(*a) * math.hypot(*b) if metric == "cosine" else 1
    if form == "int8":
        unit_a, unit_b = (max(map(abs, each)) / 127 for each in (a, b))
        a, b = [round(x / unit_a) * unit_a for x in a], [round(y / unit_b) * unit_b for y in b]
    return 1 - sum(x * y for x, y in zip(a, b, strict=True)) / lengths


@pytest.mark.parametrize("portable", [False, True])
@pytest.mark.parametrize(
    ("metric", "form", "borrows"),
    [
        *((metric, "float32", borrows) for metric in ("l2", "ip", "cosine") for borrows in (False, True)),
        ("cosine", "int8", False),
        ("cosine", "binary", False),
    ],
)
def test_distances_are_right_at_every_length(metric: str, form: str, borrows: bool, portable: bool) -> None:
    random = Random(3)
    for dimensions in (*range(1, 70), 127, 128, 384, 2_049):
        a, b = scattered(random, dimensions), scattered(random, dimensions)
        index = Index(dimensions, metric, form, borrows=borrows, portable=portable)
        index.add(a, 7)
        wanted = expected_distance(metric, form, *(struct.unpack(f"{dimensions}f", each) for each in (a, b)))
        assert Search(index, b, 1).finish() == [(7, pytest.approx(wanted, rel=1e-4, abs=1e-4))]


@pytest.mark.parametrize("metric", ["l2", "ip", "cosine"])
def test_every_processor_gets_the_same_digits(metric: str) -> None:
    random = Random(3)
    for dimensions in (*range(1, 70), 2_049):
        a, b = scattered(random, dimensions), scattered(random, dimensions)
        native, portable = (Index(dimensions, metric, "float32", portable=each) for each in (False, True))
        native.add(a, 7)
        portable.add(a, 7)

        assert Search(native, b, 1).finish() == Search(portable, b, 1).finish()


@pytest.mark.parametrize(
    ("metric", "form"), [("l2", "float32"), ("ip", "float32"), ("cosine", "float32"), ("cosine", "int8")]
)
def test_extreme_values_give_no_nan(metric: str, form: str) -> None:
    values = (0, 1e-45, 1, 3e38, -3e38)
    vectors = [packed([x, y]) for x in values for y in values]
    index = Index(2, metric, form, m=2)
    for label, vector in enumerate(vectors):
        index.add(vector, label)
    index.work()
    for vector in vectors:
        distances = [distance for _, distance in Search(index, vector, 99).finish()]
        assert len(distances) == len(vectors)
        assert distances == sorted(each for each in distances if not math.isnan(each))
    for value in (math.nan, math.inf, -math.inf):
        with pytest.raises(ValueError, match="finite"):
            index.add(packed([1, value]), 0)


def test_an_exact_search_returns_the_nearest_in_order() -> None:
    index = Index(1, "l2", m=0)
    for label in Random(4).sample(range(1_100), 1_100):
        index.add(packed([label]), label)
    assert not index.work(0)
    for count in (0, 1, 50, 2**32 - 1):
        assert Search(index, packed([0]), count, 10).finish() == [(x, x * x) for x in range(1_100)[:count]]
    assert Search(index, packed([0]), 9, distance_max=36, multiples_of=3).finish() == [
        (0, 0),
        (3, 9),
        (6, 36),
    ]


@pytest.mark.parametrize("draw", [scattered, clustered, on_a_line, half_equal])
def test_recall_and_memory_survive_expiry_of_every_vector(draw: Callable[[Random], bytes]) -> None:
    index, random = filled(800, draw), Random(5)
    used_bytes = index.audit()
    recall_min = 0.85 if draw is half_equal else 0.95  # equal vectors crowd out the other candidates
    assert recall(index, draw) >= recall_min
    for label in range(1_600):
        index.remove(label % 800)
        assert index.add(draw(random), label) == label % 800
        index.work()
    assert recall(index, draw) >= recall_min
    assert index.audit() < 1.05 * used_bytes
    for each in range(500):
        index.remove(each)
    assert recall(index, draw) >= recall_min
    assert index.audit() < 0.5 * used_bytes


def test_filters_and_ranges_reach_beyond_ef() -> None:
    index, query = filled(1_000), packed([0] * DIMENSIONS)
    assert recall(index, multiples_of=20) >= 0.98
    assert {label for label, _ in Search(index, query, 10, 10, multiples_of=400).finish()} == {0, 400, 800}
    nearest = Search(index, query, 200).finish()
    within = Search(index, query, 2**32 - 1, 10, distance_max=nearest[-1][1]).finish()
    assert set(within) <= set(nearest)
    assert len(within) >= 195


def test_long_work_is_split_and_the_graph_saves_most_of_it() -> None:
    index, query = filled(3_000), scattered(Random(6))
    assert 3 < steps(Search(index, query, 10, 10), 3_000) < steps(Search(index, query, 10), 3_000) / 4
    index.add(query, 0)
    assert sum(iter(lambda: index.work(3_000), False)) > 3


def test_a_new_vector_is_found_once_whenever_it_gets_linked() -> None:
    index, random = filled(400), Random(7)
    for delay in range(50):
        vector = scattered(random)
        added = [index.add(vector, 1_000), *(index.add(scattered(random), 0) for _ in range(delay))]
        search = Search(index, vector, 5, 32)
        for _ in range(delay % 25):
            search.step(1)
        index.work()
        assert [hit for hit in search.finish() if hit[0] == 1_000] == [(1_000, 0)]
        for each in added:
            index.remove(each)


@pytest.mark.parametrize(("m", "borrows"), [(0, False), (2, True), (5, False), (40, True)])
def test_any_change_may_come_between_two_steps(m: int, borrows: bool) -> None:
    index, random = Index(DIMENSIONS, "l2", m=m, ef=12, borrows=borrows), Random(m)
    empty_bytes = index.audit()
    live: dict[int, tuple[int, bytes]] = {}
    history: dict[int, list[tuple[float, ...]]] = {}
    searches: list[Search] = []
    for turn in range(3_000):
        vector, chance = half_equal(random), random.random()
        label = random.choice(list(live)) if live else turn
        if not live or chance < (0.65 if turn < 1_700 else 0.1):
            label = turn
            live[label] = index.add(vector, label), vector
        elif chance < 0.9:
            index.remove(live.pop(label)[0])
        else:
            live[label] = live[label][0], vector
            index.replace(*live[label])
        history.setdefault(label, []).append(struct.unpack("8f", vector))
        index.work(random.randrange(15_000))
        if len(searches) < 3:
            searches.append(Search(index, bytes(32), 20, random.choice((0, 20, 20))))
        search = random.choice(searches)
        if not search.step(random.randrange(3_000)):
            searches.remove(search)
            hits = search.finish()
            assert len(dict(hits).keys() & live.keys()) == len(hits)
            for found, distance in hits:
                assert any(abs(math.hypot(*each) ** 2 - distance) < 1e-4 for each in history[found])
        if turn % 100 == 0:
            index.audit()
    while live:
        index.remove(live.popitem()[1][0])
    assert [search.finish() for search in searches] == [[]] * len(searches)
    assert index.audit() == empty_bytes


def test_a_copy_is_equal_and_searches_of_a_freed_index_end() -> None:
    index, query = filled(600), scattered(Random(8))
    index.add(query, 600)
    index.remove(5)
    assert index.work(1_000)
    before = Search(index, query, 10, 10).finish(), index.audit()
    searches = [Search(index, query, 10, ef) for ef in (0, 10)]
    assert all(search.step(500) for search in searches)
    index.swap_for_copy()
    assert (Search(index, query, 10, 10).finish(), index.audit()) == before
    for search in searches:
        with pytest.raises(LookupError):
            search.step(500)
    assert index.add(query, 5) == 5
    index.work()
    assert index.links(600)[0]


def test_a_loaded_graph_needs_no_linking() -> None:
    source, index = filled(600), Index(DIMENSIONS, "l2", m=8)
    for each in range(600):
        index.load(source, each)
        for layer, links in enumerate(source.links(each)):
            assert [index.load_link(each, other, layer) for other in links] == [x < each for x in links]
    assert not index.work(0)
    assert index.audit() == source.audit()
    assert recall(index) >= 0.95


def test_a_damaged_graph_loses_no_vector() -> None:
    source, index, random = filled(400), Index(DIMENSIONS, "l2", m=2), Random(9)
    for each in range(400):
        index.load(source, each)
        index.load_link(each, each ^ 1, 0)  # islands of two
    assert recall(index) == 1
    for _ in range(5_000):
        index.load_link(random.randrange(420), random.randrange(420), random.choice((0, 1, 2, 2**32 - 1)))
    index.audit()
    assert len(Search(index, bytes(32), 399, 399).finish()) == 399


def test_rewriting_a_vector_unchanged_costs_no_linking() -> None:
    index = filled(20)
    index.replace(0, scattered(Random(1)))
    assert not index.work(0)
    index.replace(0, bytes(32))
    assert index.work(0)


@pytest.mark.parametrize(("form", "bytes_max"), [("float32", 1_750), ("int8", 570), ("binary", 240)])
def test_memory_is_close_to_the_vectors_own(form: str, bytes_max: int) -> None:
    index, vector = Index(384, "cosine", form), scattered(Random(10), 384)
    index.add(vector, 0)
    assert index.audit() < bytes_max + 200
    for label in range(1, 500):
        index.add(vector, label)
    assert index.audit() < 500 * bytes_max


EXHAUSTED = """
import resource, struct
from node.engine.vectors.standalone import Index, Search

index, limits = Index(1_000, "l2", m=4, ef=4), resource.getrlimit(resource.RLIMIT_AS)
with open("/proc/self/statm") as statm:
    mapped = int(statm.read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (mapped + (1 << 20), limits[1]))
try:
    for count in range(9_999):
        index.add(struct.pack("f", count) * 1_000, count)
except MemoryError:
    try:
        index.swap_for_copy()
    except MemoryError:
        index.work()
        index.remove(0)
        index.audit()
        print(len(Search(index, bytes(4_000), count).finish()) == count - 1)
"""


@pytest.mark.skipif("asan" in os.environ.get("LD_PRELOAD", ""), reason="the sanitizer needs address space")
def test_an_index_stays_whole_when_memory_runs_out() -> None:
    assert subprocess.check_output([sys.executable, "-c", EXHAUSTED], timeout=60) == b"True\n"
