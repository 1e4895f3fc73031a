"""`grapevine bench vectors`: vector search beside Redis 8 and the bare libraries.

docs/internals/vector-index.md describes the method.
"""

import argparse
import itertools
import os
import re
import select
import socket
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, replace
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from bench.harness.client import REPLY_S, Client, CommandRefused
from bench.harness.load import LoadFailed
from bench.harness.probe import Probe
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, Server, grapevine_kind, redis_kind, running
from bench.vector_libraries import (
    DIMENSIONS,
    EF_CONSTRUCTION,
    LIBRARIES,
    NEIGHBOURS,
    Data,
    Figures,
    M,
    measure_library,
)
from chaos.launching import ServerFailed
from client.resp import encode_command

CONNECTIONS: Final = 4
INSERTS_PER_S: Final = 1_000
GETS_PER_S: Final = 1_000
LONG_EF: Final = 4_096  # the most that FT.SEARCH accepts
KEYS: Final = 100
BATCH: Final = 100
POLL_S: Final = 0.2
IDLE_SHARE: Final = 0.15  # of a processor; the GETs take less
SETTLE_S_MAX: Final = 600
CREATE: Final = (
    b"FT.CREATE i PREFIX 1 v: SCHEMA v VECTOR HNSW 10 TYPE FLOAT32 DIM %d DISTANCE_METRIC COSINE"
    b" M %d EF_CONSTRUCTION %d" % (DIMENSIONS, M, EF_CONSTRUCTION)
)
# By name: the quantisation option of VADD, or None for a search index.
SERVED: Final = {
    "redis-vsim": b"Q8",
    "vsim": b"Q8",
    "redis-vsim-float": b"NOQUANT",
    "vsim-float": b"NOQUANT",
    "ft": None,
}
DEFAULT: Final = ("redis-vsim", "vsim", "ft", "hnswlib", "usearch", "index")


@dataclass(frozen=True, slots=True)
class Waits:
    """The latency of another client's GETs during one activity."""

    name: str
    activity: str
    seconds: float
    p99_ms: float
    p999_ms: float
    longest_ms: float
    turn_ms: float | None  # the longest time between two polls of the clients; only Grapevine reports it


class _Link:
    """A connection whose replies have a known number of lines. Parsing would make the client the limit."""

    def __init__(self, port: int, stack: ExitStack) -> None:
        self._socket = stack.enter_context(socket.create_connection(("127.0.0.1", port), REPLY_S))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.due_lines = 0

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, request: bytes, lines: int) -> None:
        self._socket.sendall(request)
        self.due_lines += lines

    def receive(self) -> bytes:
        piece = self._socket.recv(65_536)
        if not piece or b"-" in piece:
            raise CommandRefused(piece.decode(errors="replace").strip() or "the connection ended")
        self.due_lines -= piece.count(b"\n")
        return piece

    def drain(self) -> bytes:
        replies = b""
        while self.due_lines:
            replies += self.receive()
        return replies


class _Run:
    """Measures one of SERVED on a fresh server."""

    def __init__(self, name: str, server: Server, probe: Probe, data: Data, stack: ExitStack) -> None:
        self._name, self._server, self._probe, self._data = name, server, probe, data
        self._option = SERVED[name]
        self._lines = 2 * NEIGHBOURS + (1 if self._option else 2)
        self._client = stack.enter_context(Client(server.port))
        self._writer, *self._readers = (_Link(server.port, stack) for _ in range(1 + CONNECTIONS))
        self.waits: list[Waits] = []

    def measure(self, seconds: float) -> Figures:
        data, ask, count = self._data, self._client.ask, len(self._data.vectors)
        self._probe.run(self._server.port, fill=True, keys=KEYS)
        with self._watched("idle"):
            time.sleep(seconds)
        empty_bytes, began_s = self._used_bytes(), self._cpu_s()
        self._build()
        insert_us = (self._cpu_s() - began_s) * 1e6 / count
        vector_bytes = (self._used_bytes() - empty_bytes) / count

        ef, recall = data.lowest_ef(self._found)
        queries = self._queries(ef)
        began_s = self._cpu_s()
        answered, _ = self._load(queries, [], seconds)
        query_us = (self._cpu_s() - began_s) * 1e6 / answered

        inserts = [self._insert(count + number, row) for number, row in enumerate(data.extra)]
        with self._watched(""):
            searched, inserted = self._load(queries, inserts, seconds)
        activity = f"{searched / seconds:,.0f} queries and {inserted / seconds:,.0f} inserts/s"
        self.waits[-1] = replace(self.waits[-1], activity=activity)
        with self._watched(f"queries with ef {LONG_EF}"):
            self._load(self._queries(LONG_EF), [], seconds / 2)
        ask([encode_command(b"CONFIG", b"SET", b"repl-diskless-sync-delay", b"0")])
        with self._watched("sending a full sync"), Client(self._server.port) as replica:
            replica.full_sync()
        with self._watched("removing a tenth"):
            words = (b"VREM", b"s") if self._option else (b"DEL",)
            self._send(encode_command(*words, b"v:%d" % number) for number in range(count // 10))
        dump = ask([encode_command(b"DUMP", b"s")])[0]
        with self._watched("deleting all"):
            self._send(
                [encode_command(b"DEL", b"s") if self._option else encode_command(b"FT.DROPINDEX", b"i")]
            )
        if dump is not None:
            restore = encode_command(b"RESTORE", b"s", b"0", dump)
            with self._watched("RESTORE"):
                self._send([restore])
        return Figures(self._name, ef, recall, query_us, insert_us, vector_bytes, answered / seconds)

    def _build(self) -> None:
        inserts = itertools.starmap(self._insert, enumerate(self._data.vectors))
        if self._option is None:
            self._send(itertools.islice(inserts, len(self._data.vectors) // 2))
            with self._watched("indexing existing keys"):
                self._send([encode_command(*CREATE.split())])
        with self._watched("inserting at full speed"):
            self._send(inserts)

    def _insert(self, number: int, row: Any) -> bytes:
        if self._option is None:
            return encode_command(b"HSET", b"v:%d" % number, b"v", row.tobytes())
        options = b"v:%d %b M %d EF %d" % (number, self._option, M, EF_CONSTRUCTION)
        return encode_command(b"VADD", b"s", b"FP32", row.tobytes(), *options.split())

    def _queries(self, ef: int) -> list[bytes]:
        if self._option is None:
            knn = b"*=>[KNN %d @v $q EF_RUNTIME %d]" % (NEIGHBOURS, ef)
            before, after = [b"FT.SEARCH", b"i", knn, b"NOCONTENT", b"PARAMS", b"2", b"q"], b"DIALECT 2"
        else:
            before, after = [b"VSIM", b"s", b"FP32"], b"COUNT %d EF %d" % (NEIGHBOURS, ef)
        return [encode_command(*before, row.tobytes(), *after.split()) for row in self._data.queries]

    def _found(self, ef: int) -> Iterator[Iterable[int]]:
        for query in self._queries(ef):
            self._readers[0].send(query, self._lines)
            yield map(int, re.findall(rb"v:(\d+)", self._readers[0].drain()))

    def _load(self, queries: Sequence[bytes], inserts: Sequence[bytes], seconds: float) -> tuple[int, int]:
        """Keeps one query open on each reader, and paces the inserts. Returns how many of each were done."""
        links = [self._writer, *self._readers]
        asked = sent = 0
        began_s = time.monotonic()
        while (passed_s := time.monotonic() - began_s) < seconds:
            for reader in self._readers:
                if not reader.due_lines:
                    reader.send(queries[asked % len(queries)], self._lines)
                    asked += 1
            while sent < min(len(inserts), passed_s * INSERTS_PER_S) and self._writer.due_lines < BATCH:
                self._writer.send(inserts[sent], 1)
                sent += 1
            for link in select.select(links, [], [], 1 / INSERTS_PER_S)[0]:
                link.receive()
        inserted = sent - self._writer.due_lines
        for link in links:
            link.drain()
        return asked, inserted

    def _send(self, commands: Iterable[bytes]) -> None:
        """Sends the commands in pipelines, and waits for the end of the server's background work."""
        pending = iter(commands)
        while batch := list(itertools.islice(pending, BATCH)):
            self._client.ask(batch)
        for _ in range(int(SETTLE_S_MAX / POLL_S)):
            before_s = self._cpu_s()
            time.sleep(POLL_S)
            if self._cpu_s() - before_s < IDLE_SHARE * POLL_S:
                return
        raise LoadFailed(f"{self._name}: the server is still busy after {SETTLE_S_MAX} s")

    @contextmanager
    def _watched(self, activity: str) -> Iterator[None]:
        with self._probe.start(self._server.port, rate=GETS_PER_S, keys=KEYS, connections=4) as gets:
            time.sleep(POLL_S / 4)
            self._client.ask([encode_command(b"CONFIG", b"RESETSTAT")])
            gets.end_phase("connecting")
            yield
            phase = gets.end_phase("watched")
        turn_us = self._client.info("stats").get("grapevine_longest_turn_usec")
        turn_ms = None if turn_us is None else int(turn_us) / 1000
        p99, p999, longest = (phase.gets.percentiles_us[each] / 1000 for each in ("99", "99.9", "100"))
        self.waits.append(Waits(self._name, activity, phase.seconds, p99, p999, longest, turn_ms))

    def _used_bytes(self) -> int:
        return int(self._client.info("memory")["used_memory"])

    def _cpu_s(self) -> float:
        # Not measure.cpu_ns, which misses ended threads: Redis starts one for each VSIM.
        info = self._client.info("cpu")
        return float(info["used_cpu_sys"]) + float(info["used_cpu_user"])


def _line(figures: Figures) -> str:
    rest = (figures.query_us, figures.insert_us, figures.vector_bytes, figures.queries_per_s)
    cells = "".join(f"{'-' if each is None else f'{each:,.0f}':>12}" for each in rest)
    return f"{figures.name:18}{figures.ef:5}{figures.recall:8.3f}{cells}"


def _measure(options: argparse.Namespace, directory: Path) -> None:
    data, probe = Data(options.count, int(options.seconds * INSERTS_PER_S)), Probe(directory)
    measured: list[Figures] = []
    waits: list[Waits] = []
    kinds: list[Kind] = []
    print(f"{'':18}   ef  recall    us/query   us/insert    B/vector   queries/s")
    for name in options.names or DEFAULT:
        figures = None
        if name in LIBRARIES:
            figures = measure_library(name, data)
        elif kind := redis_kind(options.redis) if name.startswith("redis") else grapevine_kind():
            if kind.name == "redis" and int(kind.version.partition(".")[0]) < 8:
                print(f"{name:18}Redis {kind.version} has no vector sets: name Redis 8 with --redis")
                continue
            with running(kind, directory / name) as server, ExitStack() as stack:
                run = _Run(name, server, probe, data, stack)
                figures = run.measure(options.seconds)
            waits += run.waits
            kinds.append(kind)
        print(_line(figures) if figures else f"{name:18}not installed", flush=True)
        measured += [figures] if figures else []
    if waits:
        print(f"\n{'GETs of another client':56} seconds    p99 ms  p99.9 ms    max ms   turn ms")
    for each in waits:
        times_ms = (each.p99_ms, each.p999_ms, each.longest_ms, each.turn_ms)
        cells = "".join(f"{ms:10.2f}" for ms in times_ms if ms is not None)
        print(f"{each.name:18}{each.activity:38}{each.seconds:8.1f}{cells}")
    if options.out is not None:
        results = {"indexes": [asdict(each) for each in measured], "waits": [asdict(each) for each in waits]}
        write_figures(options.out, {"count": options.count, **results}, kinds)


def main(words: Sequence[str] | None = None) -> int:
    """Measures and prints; returns the exit status."""
    names = [*SERVED, *LIBRARIES]
    parser = argparse.ArgumentParser(
        prog="grapevine bench vectors", description="Vector search beside Redis 8, hnswlib and usearch."
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help=f"of {', '.join(names)} (default: {' '.join(DEFAULT)})")
    add("--count", type=int, default=100_000, help="vectors, at least 100 (default: %(default)s)")
    add("--seconds", type=float, default=4, help="of each query load (default: %(default)s)")
    add("--redis", default="redis-server", metavar="PROGRAM", help="Redis 8 (default: %(default)s)")
    add("--out", type=Path, metavar="FILE", help="also write the results as JSON")
    options = parser.parse_args(words)
    if unknown := [name for name in options.names if name not in names]:
        parser.error(f"unknown name {unknown[0]}: choose from {', '.join(names)}")
    if options.count < 100 or options.seconds <= 0:
        parser.error("--count must be at least 100, and --seconds above 0")
    if find_spec("numpy") is None:
        parser.error("numpy is missing: pip install numpy hnswlib usearch")
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # its idle threads spin
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            _measure(options, Path(directory))
    except (LoadFailed, ServerFailed, CommandRefused, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
