"""`grapevine bench text`: ranked text search beside tantivy and RediSearch.

The documents have 8 to 24 words of a Zipf vocabulary. Queries draw their words from the same distribution,
without its ten most frequent ones. Each engine returns the number of matches and the best ten by BM25.
A server's times include its socket, and tantivy's do not: it runs in this process.
"""

import argparse
import json
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from bench.harness.client import Client, CommandRefused
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, grapevine_kind, redis_kind, running
from chaos.launching import ServerFailed
from client.resp import encode_command

VOCABULARY: Final = 100_000
STOP_WORDS: Final = 10
BATCH: Final = 1_000
KINDS: Final = 20  # the different tags
PAGES: Final = 50
CHECKED: Final = 5  # queries of each shape that are compared with an exact computation
MODULE: Final = Path("/usr/lib/redis/modules/redisearch.so")  # Debian's redis-redisearch
# The number of words, and whether a match needs all of them.
SHAPES: Final = ((1, False), (2, False), (3, False), (5, False), (2, True), (3, True), (5, True))
AS_JSON: Final = "return cjson.encode(redis.call(unpack(ARGV)))"

Figures = dict[str, float]


def spelled(rank: int) -> str:
    """Frequent words are short, as in a language."""
    word = "w"
    while rank:
        rank, letter = divmod(rank, 20)
        word += "bcdfghjklmnpqrtvwxzy"[letter]
    return word + "oa"


class Corpus:
    """Seeded documents and queries."""

    def __init__(self, count: int, queries: int) -> None:
        np = self._np = import_module("numpy")
        random, odds = np.random.default_rng(1), 1 / np.arange(1, VOCABULARY + 1)
        self.count, self.lengths = count, random.integers(8, 25, count)
        self._tokens = random.choice(VOCABULARY, self.lengths.sum(), p=odds / odds.sum()).astype(np.int32)
        self._owners = np.repeat(np.arange(count, dtype=np.int32), self.lengths)
        words = np.array([spelled(rank) for rank in range(VOCABULARY)], dtype=object)[self._tokens].tolist()
        self.texts = [" ".join(words[a:b]) for a, b in pairwise([0, *self.lengths.cumsum().tolist()])]
        odds[:STOP_WORDS] = 0
        odds /= odds.sum()
        self.queries: dict[tuple[int, bool], list[list[int]]] = {
            shape: [random.choice(VOCABULARY, shape[0], False, odds).tolist() for _ in range(queries)]
            for shape in SHAPES
        }

    def exact(self, ranks: list[int], needs_all: bool) -> tuple[int, list[float]]:
        """The number of matches and the best ten scores."""
        np = self._np
        scores, found = np.zeros(self.count), np.zeros(self.count, dtype=int)
        norms = 1.2 * (0.25 + 0.75 * self.lengths / self.lengths.mean())
        for rank in ranks:
            frequencies = np.bincount(self._owners[self._tokens == rank], minlength=self.count)
            documents = np.count_nonzero(frequencies)
            rarity = np.log(1 + (self.count - documents + 0.5) / (documents + 0.5))
            scores += rarity * frequencies * 2.2 / (frequencies + norms)
            found += frequencies > 0
        matches = scores[found >= (len(ranks) if needs_all else 1)]
        return len(matches), np.sort(matches)[:-11:-1].tolist()


def _query(ranks: list[int], needs_all: bool) -> str:
    return (" " if needs_all else "|").join(map(spelled, ranks))


def _time_queries(
    corpus: Corpus, run: Callable[[list[int], bool], object], cpu_s: Callable[[], float]
) -> Figures:
    figures = {}
    for (count, needs_all), queries in corpus.queries.items():
        before_s = cpu_s()
        for ranks in queries:
            run(ranks, needs_all)
        name = f"{'all' if needs_all else 'any'} of {count}, us"
        figures[name] = (cpu_s() - before_s) / len(queries) * 1e6
    return figures


def _cpu_s(client: Client) -> float:
    fields = client.info("cpu")
    return float(fields["used_cpu_user"]) + float(fields["used_cpu_sys"])


def _load(client: Client, corpus: Corpus, command: Callable[[int, str], bytes]) -> None:
    batch = []
    for number, text in enumerate(corpus.texts, 1):
        batch.append(command(number, text))
        if len(batch) == BATCH or number == corpus.count:
            client.ask(batch)
            batch = []


@contextmanager
def _waits(port: int) -> Iterator[list[float]]:
    """Collects the waits of one GET every 5 ms, in seconds."""
    waits_s, over = list[float](), threading.Event()

    def read() -> None:
        with Client(port) as client:
            while not waits_s or not over.wait(0.005):
                began_s = time.perf_counter()
                client.ask([encode_command("GET", "other")])
                waits_s.append(time.perf_counter() - began_s)

    reader = threading.Thread(target=read)
    reader.start()
    try:
        yield waits_s
    finally:
        over.set()
        reader.join()


def _time_page(client: Client, count: int, index: str, query: str, field: str) -> float:
    """The microseconds of a first page, sorted by a field."""
    before_s = _cpu_s(client)
    for _ in range(count):
        client.ask([encode_command("FT.SEARCH", index, query, "SORTBY", field, "NOCONTENT")])
    return (_cpu_s(client) - before_s) / count * 1e6


def _indexes_mb(client: Client) -> float:
    return int(client.info("search")["search_used_memory_bytes"]) / 1e6


def _add_index(client: Client, name: str, fields: str) -> float:
    """Builds another index of the same keys, and returns its megabytes."""
    before_mb = _indexes_mb(client)
    client.ask([encode_command("FT.CREATE", name, "SCHEMA", *fields.split())])
    while int(client.info("search")["search_backfilling_indexes"]):
        try:  # a search hurries the backfill, but may time out on a busy machine
            client.ask([encode_command("FT.SEARCH", name, "*", "LIMIT", "0", "0")])
        except CommandRefused as error:
            if "timeout" not in str(error):
                raise
    return _indexes_mb(client) - before_mb


def _measure_server(kind: Kind, corpus: Corpus, directory: Path) -> Figures:
    """Debian's RediSearch 1.2 takes documents by FT.ADD, needs SORTABLE, and has only the older BM25."""
    ours = kind.name == "grapevine"
    with running(kind, directory / kind.name) as server, Client(server.port) as client:
        schema = "FT.CREATE i STOPWORDS 0 SCHEMA text TEXT NOSTEM n NUMERIC"
        client.ask([encode_command(*schema.split(), *([] if ours else ["SORTABLE"]))])

        def write(number: int, text: str) -> bytes:
            start = ("HSET", f"d{number}") if ours else ("FT.ADD", "i", f"d{number}", "1", "FIELDS")
            kind = ("kind", spelled(number % KINDS)) if ours else ()
            return encode_command(*start, "text", text, "n", str(number * 7919 % 1_000_003), *kind)

        def search(*words: str) -> None:
            client.ask([encode_command("FT.SEARCH", "i", *words, "NOCONTENT")])

        def rank(ranks: list[int], needs_all: bool) -> None:
            search(_query(ranks, needs_all), "WITHSCORES", "SCORER", "BM25STD" if ours else "BM25")

        before_s = _cpu_s(client)
        _load(client, corpus, write)
        search(spelled(VOCABULARY))  # waits for the last writes
        figures = {"indexing, s": _cpu_s(client) - before_s}
        figures |= _time_queries(corpus, rank, partial(_cpu_s, client))
        figures["page by number, us"] = _time_page(client, PAGES if ours else 3, "i", "*", "n")
        with _waits(server.port) as waits_s:
            for ranks in corpus.queries[5, False]:
                rank(ranks, False)
        figures["longest GET, ms"] = max(waits_s) * 1000
        if ours:
            figures["index, MB"] = _indexes_mb(client)
            figures["its words, MB"] = figures["index, MB"] - _add_index(client, "plain", "n NUMERIC")
            _add_index(client, "tags", "kind TAG SORTABLE n NUMERIC")
            figures["page by tag, us"] = _time_page(client, PAGES, "tags", "*", "kind")
            figures["of half, us"] = _time_page(client, PAGES, "tags", "@n:[0 500000]", "kind")
            figures["wrong answers"] = _wrong_answers(client, corpus)
        return figures


def _wrong_answers(client: Client, corpus: Corpus) -> int:
    wrong = 0
    for (_, needs_all), queries in corpus.queries.items():
        for ranks in queries[:CHECKED]:
            words = ("FT.SEARCH", "i", _query(ranks, needs_all), "NOCONTENT", "WITHSCORES")
            reply = json.loads(client.ask([encode_command("EVAL", AS_JSON, "0", *words)])[0] or b"")
            total, best = corpus.exact(ranks, needs_all)
            wrong += (reply[0], len(reply) // 2) != (total, len(best)) or any(
                abs(float(ours) - exact) > 1e-9 for ours, exact in zip(reply[2::2], best, strict=True)
            )
    return wrong


def _measure_tantivy(corpus: Corpus, directory: Path) -> Figures:
    tantivy: Any = import_module("tantivy")
    directory.mkdir()
    builder = tantivy.SchemaBuilder()
    builder.add_text_field("text")
    index, before_s = tantivy.Index(builder.build(), str(directory)), time.process_time()
    writer = index.writer(512_000_000, 1)
    for text in corpus.texts:
        writer.add_document(tantivy.Document(text=text))
    writer.commit()
    writer.wait_merging_threads()
    index.reload()
    searcher, figures = index.searcher(), {"indexing, s": time.process_time() - before_s}

    def rank(ranks: list[int], needs_all: bool) -> None:
        query = index.parse_query(" ".join("+" * needs_all + spelled(rank) for rank in ranks), ["text"])
        searcher.search(query, 10, count=True)

    figures["index, MB"] = sum(each.stat().st_size for each in directory.iterdir()) / 1e6
    return figures | _time_queries(corpus, rank, time.process_time)


def _measure(options: argparse.Namespace, directory: Path) -> dict[str, Figures]:
    corpus, kinds = Corpus(options.count, options.queries), [grapevine_kind()]
    if (redis := redis_kind()) is not None and options.module.is_file():
        # Without its threads it indexes three times as fast.
        loading = ["--loadmodule", str(options.module.resolve()), "TIMEOUT", "0", "SAFEMODE", "NOGC"]
        kinds.append(replace(redis, name="redisearch", argv=lambda *where: redis.argv(*where) + loading))
    results = {kind.name: _measure_server(kind, corpus, directory) for kind in kinds}
    if find_spec("tantivy") is not None:
        results["tantivy"] = _measure_tantivy(corpus, directory / "tantivy")
    text_mb = sum(map(len, corpus.texts)) / 1e6
    print(f"{corpus.count} documents with {text_mb:.1f} MB of text; times are processor time")
    print(f"{'':18}" + "".join(f"{name:>12}" for name in results))
    for row in results["grapevine"]:
        cells = (f"{each[row]:.1f}" if row in each else "" for each in results.values())
        print(f"{row:18}" + "".join(f"{cell:>12}" for cell in cells))
    if options.out:
        write_figures(options.out, {"documents": corpus.count, "text_mb": text_mb, "engines": results}, kinds)
    return results


def main(words: Sequence[str] | None = None) -> int:
    """Measures and prints; returns the exit status, which is 1 after a wrong answer."""
    parser = argparse.ArgumentParser(
        prog="grapevine bench text", description="Ranked text search beside tantivy and RediSearch."
    )
    add = parser.add_argument
    add("--count", type=int, default=1_000_000, help="documents (default: %(default)s)")
    add("--queries", type=int, default=200, help="of each kind (default: %(default)s)")
    add("--module", type=Path, default=MODULE, metavar="FILE", help="RediSearch (default: %(default)s)")
    add("--out", type=Path, metavar="FILE", help="also write the results as JSON")
    options = parser.parse_args(words)
    if options.count < 1 or options.queries < 1:
        parser.error("--count and --queries must be at least 1")
    if find_spec("numpy") is None:
        parser.error("numpy is missing: pip install numpy tantivy")
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            return int(_measure(options, Path(directory))["grapevine"]["wrong answers"] > 0)
    except (ServerFailed, CommandRefused, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    raise SystemExit(main())
