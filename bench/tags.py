"""Measures the invalidation of a tag on a million keys, and reads of one hot key.

`grapevine bench patterns tags hot_key` measures them.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from bench.harness.load import Case, run
from bench.harness.measure import cpu_ns
from chaos.launching import launched
from client.ports import free_ports
from client.resp import encode_command

KEYS: Final = 1_000_000
AT_ONCE: Final = 5_000
VALUE: Final = b"v" * 64
WATCHED_S: Final = 10.0
FREED_S: Final = 120.0
PAUSE_S: Final = 0.0005
SECONDS: Final = 4.0
PIPELINES: Final = (1, 16)
HELP: Final = ("", "router-hot-key-ms=100", "hot-key-replica-ms=100")


class Watcher:
    """A client that asks all the time, and notes how long it waited at most."""

    def __init__(self, port: int) -> None:
        self._port, self._over = port, threading.Event()
        self._thread = threading.Thread(target=self._watch)
        self._worst_s = 0.0
        self._thread.start()

    def take_worst_ms(self) -> float:
        """Since this was asked last."""
        worst_s, self._worst_s = self._worst_s, 0.0
        return 1_000 * worst_s

    def end(self) -> None:
        self._over.set()
        self._thread.join()

    def _watch(self) -> None:
        with socket.create_connection(("127.0.0.1", self._port)) as link:
            while not self._over.wait(PAUSE_S):
                began = time.perf_counter()
                link.sendall(b"PING\r\n")
                link.recv(64)
                self._worst_s = max(self._worst_s, time.perf_counter() - began)


@contextmanager
def _cluster(directory: Path, *words: str) -> Iterator[dict[str, tuple[int, int]]]:
    """One shard with its router. Port and process id by name."""
    record_at = Path(mkdtemp(dir=directory))
    ports = free_ports(5)
    where = ["--port", str(ports[0]), "--router-port", str(ports[3])]
    with launched(record_at, ["--shards", "1", *where, *words]) as record:
        yield {each.name: (int(each.name.rpartition("-")[2]), each.key.pid) for each in record.started}


def tags(directory: Path) -> None:
    """A million keys of one node are invalidated at once."""
    with _cluster(directory, "--replicas", "0") as members:
        port = next(port for name, (port, _) in members.items() if name.startswith("node"))
        router = next(port for name, (port, _) in members.items() if name.startswith("router"))
        with socket.create_connection(("127.0.0.1", port)) as link, link.makefile("rb") as replies:

            def ask(*words: str) -> bytes:
                link.sendall(encode_command(*words))
                return replies.readline()

            for first in range(0, KEYS, AT_ONCE):
                numbers = range(first, first + AT_ONCE)
                sets = (encode_command("SET", f"key:{number}", VALUE, "TAGS", 1, "all") for number in numbers)
                link.sendall(b"".join(sets))
                for _ in numbers:
                    replies.readline()
            watcher, beside = Watcher(port), Watcher(router)
            try:
                time.sleep(WATCHED_S)
                before_ms = watcher.take_worst_ms()
                beside.take_worst_ms()
                began = time.perf_counter()
                assert ask("INVALIDATE", "GONE", "all") == b"+OK\r\n"
                took_ms = 1_000 * (time.perf_counter() - began)
                while ask("DBSIZE") != b":0\r\n" and time.perf_counter() - began < FREED_S:
                    time.sleep(0.1)
                freed_s = time.perf_counter() - began
                during_ms, beside_ms = watcher.take_worst_ms(), beside.take_worst_ms()
            finally:
                watcher.end()
                beside.end()
    print(
        f"   {KEYS:,} keys invalidated in {took_ms:.1f} ms, their memory free after {freed_s:.0f} s; others"
        f" waited for {during_ms:.0f} ms at most, {before_ms:.0f} ms before; for the router, which has"
        f" nothing to do with it, {beside_ms:.0f} ms meanwhile"
    )


def hot_key(directory: Path) -> None:
    """One key for 50 clients of a router, without help, with the router's and with that of two replicas."""
    for setting in HELP:
        words = ["--replicas", "2", "--router-mode", "proxy", *(["--set", setting] if setting else [])]
        with _cluster(directory, *words) as members:
            port, router = next(each for name, each in members.items() if name.startswith("router"))
            nodes = {name: pid for name, (_, pid) in members.items() if name.startswith("node")}
            for pipeline in PIPELINES:
                case = Case("GET hot", 50, pipeline)
                rate = run(case, port, router, 20_000 * pipeline).requests_per_s  # it gets hot
                before = {name: cpu_ns(pid) for name, pid in nodes.items()}
                requests = max(1_000, int(rate * SECONDS))
                sample = run(case, port, router, requests)
                used = [(cpu_ns(pid) - before[name]) / 1_000 / requests for name, pid in nodes.items()]
                print(
                    f"   {setting or 'no help'}, pipeline {pipeline}: {sample.requests_per_s:,.0f} a second;"
                    f" us of processor time for each: router {sample.cpu_us_per_request:.1f}, nodes"
                    f" {' '.join(f'{each:.2f}' for each in sorted(used, reverse=True))}"
                )
