"""Namespaces: a flood beside Celery and a cache, the memory of a key, and processor time."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from importlib.util import find_spec
from itertools import count, islice
from pathlib import Path
from random import Random
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Final

from bench.harness.client import Client
from bench.harness.cluster import grapevine_cluster
from bench.harness.measure import resident_bytes, resting_cpu_ns
from bench.harness.paired import OURS, alternate, ratio_of
from client.resp import encode_command
lazy from bench.namespace_flood import flood

KEYS: Final = 300_000
NAMESPACES: Final = 100
VALUE: Final = b"v" * 64
PIPELINE: Final = 32
TURN_PIPELINES: Final = 150
ROUNDS_MAX: Final = 240
LIMIT_S: Final = 10.0  # of one comparison


def _key(number: int) -> bytes:
    return b"team%02d:%09d" % (number % NAMESPACES, number)


class _Primary:
    """The only node of a cluster."""

    def __init__(self, client: Client) -> None:
        self.client, self.pid = client, int(client.info("server")["process_id"])

    def call(self, line: str) -> None:
        self.client.ask([encode_command(*line.split())])

    def fill(self) -> None:
        for first in range(0, KEYS, 1_000):
            self.client.ask([encode_command("SET", _key(at), VALUE) for at in range(first, first + 1_000)])

    def memory(self, field: str) -> int:
        return int(self.client.info("memory")[field])

    def turns(self, commands: Iterator[bytes]) -> Callable[[], float]:
        """A function that sends the next commands, and returns the processor time of one in us."""

        def turn() -> float:
            pipelines = [list(islice(commands, PIPELINE)) for _ in range(TURN_PIPELINES)]
            before_ns = resting_cpu_ns([self.pid])
            for each in pipelines:
                self.client.ask(each)
            return (resting_cpu_ns([self.pid]) - before_ns) / 1000 / (PIPELINE * TURN_PIPELINES)

        return turn


@contextmanager
def _primary(directory: Path, namespaces: int) -> Iterator[_Primary]:
    lines = " ; ".join(f"team{at:02} PREFIX team{at:02}: MAXMEMORY 50%" for at in range(namespaces))
    settings = ["maxmemory=1gb", "maxmemory-policy=allkeys-s3fifo", f"namespace={lines}"]
    with (
        grapevine_cluster(directory / str(namespaces), settings, shards=1, replicas=0) as (port, _),
        Client(port) as client,
    ):
        yield _Primary(client)


def _compare(title: str, shared: Callable[[], float], plain: Callable[[], float]) -> None:
    for warm_up in (shared, plain) * 8:
        warm_up()
    found = alternate({OURS: shared, "plain": plain}, float, ROUNDS_MAX, LIMIT_S)
    ours_us, plain_us = found[OURS], found["plain"]
    print(f"{title}: {fmean(ours_us):.2f} against {fmean(plain_us):.2f} us, {ratio_of(ours_us, plain_us)}")


def costs(directory: Path) -> None:
    """Memory and processor time with NAMESPACES and without any."""

    def on_old_keys(name: str, *more: bytes) -> Iterator[bytes]:
        rng = Random(1)
        return (encode_command(name, _key(rng.randrange(KEYS)), *more) for _ in count())

    with _primary(directory, NAMESPACES) as shared, _primary(directory, 0) as plain:
        for title, node in ((f"with {NAMESPACES} namespaces", shared), ("without", plain)):
            before_bytes = resident_bytes(node.pid)
            node.fill()
            used_bytes, grown_bytes = node.memory("used_memory"), resident_bytes(node.pid) - before_bytes
            print(f"bytes of a key {title}: {used_bytes / KEYS:.1f} used, {grown_bytes / KEYS:.1f} resident")
        for name, more in (("GET", ()), ("SET", (VALUE,))):
            turns = (node.turns(on_old_keys(name, *more)) for node in (shared, plain))
            _compare(f"{name} in pipelines of {PIPELINE}, {NAMESPACES} namespaces against none", *turns)
        used_bytes = plain.memory("used_memory")
        plain.call(f"CONFIG SET maxmemory {used_bytes}")
        shared.call(f"NAMESPACE SET team00 PREFIX team00: MAXMEMORY {used_bytes // NAMESPACES}")
        turns = (
            node.turns(encode_command("SET", _key(at), VALUE) for at in count(KEYS, NAMESPACES))
            for node in (shared, plain)
        )
        _compare("SET in a full namespace with a hundredth of the keys, against a full node", *turns)
        print(f"the namespaces then hold {shared.memory('mem_account_namespaces'):,} bytes of their own")


def main(words: Sequence[str]) -> int:
    """Returns 1 if a job is lost."""
    parser = argparse.ArgumentParser(prog="grapevine bench namespaces", description=__doc__)
    parser.add_argument("part", nargs="?", choices=("flood", "costs"), help="only this part (default: both)")
    part = parser.parse_args(words).part
    if part != "costs" and not (find_spec("celery") and find_spec("redis")):
        parser.error("the flood needs Celery: pip install celery redis")
    with TemporaryDirectory() as directory:
        if part != "flood":
            costs(Path(directory))
        if part == "costs":
            return 0
        return 1 if flood(Path(directory)) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
