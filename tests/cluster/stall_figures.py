"""Walks the command table with long requests, and measures how long the lease's renewal must wait.

    grapevine bench stalls [--count 1000000] [--only TEXT]

A node renews its lease in the halts of a long request, and answers PING in the same halts. So a wait is the
node's processor time between a PING and its reply, which other load does not inflate. The shard's replica is
probed too, and a single server on its memcached port. The walk fails after a failover, a full sync, an error
for a probe or a wait of over half the default lease.
"""

import argparse
import re
import socket
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import redis

from client.ports import free_ports
from tests.cluster.local import running_cluster
from tests.cluster.long_requests import REQUESTS, VALUES, encode, lines
from tests.support.oracle import NodeServer
from tests.support.protocol import request

WAIT_MS_MAX = 500
DEADLINE_S = 300
END = request([b"echo", b"the end"]), b"$7\r\nthe end\r\n"
MEMCACHED_END = b"mn\r\n", b"MN\r\n"


@dataclass
class Outcome:
    """`head`: the first bytes of the reply."""

    line: str
    head: bytes
    took_ms: float
    waits_ms: list[float]
    probe_errors: list[str]

    @property
    def wait_ms(self) -> float:
        return max(self.waits_ms)


def processor_ms(pid: int) -> float:
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e6


def exchange(port: int, data: bytes, end: tuple[bytes, bytes] = END) -> bytes:
    """Sends the bytes, and returns the first bytes of the replies when all of them have arrived."""
    with socket.create_connection(("127.0.0.1", port), timeout=DEADLINE_S) as connection:
        connection.sendall(data + end[0])
        head = tail = b""
        while not tail.endswith(end[1]) and (piece := connection.recv(1 << 20)):
            head += piece[: 200 - len(head)]
            tail = (tail + piece[-32:])[-32:]
        return head


class Probe:
    """A client that sends PING again and again."""

    def __init__(self, port: int) -> None:
        self.client = redis.Redis("127.0.0.1", port, socket_timeout=DEADLINE_S)
        self.pid = int(self.client.info("server")["process_id"])
        self.client.config_set("busy-reply-threshold", 1)  # until then, nobody is answered beside a script
        self.longest_ms = 0.0
        self.errors: list[str] = []

    def _run(self, done: threading.Event) -> None:
        while not done.wait(0.002):
            before_ms = processor_ms(self.pid)
            try:
                self.client.ping()
            except redis.ResponseError as error:
                if not str(error).startswith("BUSY"):
                    self.errors.append(str(error))
            self.longest_ms = max(self.longest_ms, processor_ms(self.pid) - before_ms)

    @contextmanager
    def running(self) -> Iterator[None]:
        self.longest_ms, self.errors = 0.0, []
        done = threading.Event()
        thread = threading.Thread(target=self._run, args=(done,))
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()


def measure(
    line: str, data: bytes, port: int, probes: Sequence[Probe], end: tuple[bytes, bytes] = END
) -> Outcome:
    """The first probe is the primary's."""
    with ExitStack() as stack:
        for probe in probes:
            stack.enter_context(probe.running())
        before_ms = processor_ms(probes[0].pid)
        head = exchange(port, data, end)
        took_ms = processor_ms(probes[0].pid) - before_ms
        _await_replicas(probes)
    return Outcome(
        line,
        head,
        took_ms,
        [probe.longest_ms for probe in probes],
        [each for probe in probes for each in probe.errors[:1]],
    )


def _await_replicas(probes: Sequence[Probe]) -> None:
    if len(probes) > 1:
        probes[0].client.pipeline(False).set("{w}mark", 1).wait(1, DEADLINE_S * 500).execute()


def walk(
    port: int, probes: Sequence[Probe], count: int, only: str = "", skipped: int = 0
) -> Iterator[Outcome]:
    for line in lines(VALUES):
        head = exchange(port, encode(line, count))
        assert not head.startswith(b"-"), (line, head)
    for line in lines(REQUESTS)[skipped:]:
        if re.search(only, line):
            source, _, commands = line.rpartition(" > ")
            exchange(port, encode(f"unlink @t; copy @{source or 'none'} @t", count))
            _await_replicas(probes)
            payload = probes[0].client.dump("{w}t") if "<payload>" in line else b""
            yield measure(line, encode(commands, count, payload), port, probes)


def walk_memcached(count: int) -> Iterator[Outcome]:
    port = free_ports(1).start
    with NodeServer("--set", f"memcached-port={port}") as server:
        probe = Probe(server.port)
        probe.client.set("k", "x" * 100)
        for verb in (b"get", b"gets"):
            line = verb + b" k" * count + b"\r\n"
            yield measure(f"memcached: {verb.decode()} of many keys", line, port, [probe], MEMCACHED_END)


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench stalls", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--count", type=int, default=1_000_000, help="elements in each collection")
    parser.add_argument("--only", default="", help="a regular expression that chooses requests")
    parser.add_argument("--skip", type=int, default=0, help="leave out so many of the first requests")
    parser.add_argument("--set", action="append", default=[], help="a parameter of the nodes, as name=value")
    options = parser.parse_args(words)
    outcomes = []

    def show(found: Iterator[Outcome]) -> None:
        for each in found:
            waits = " ".join(f"{wait_ms:6.0f}" for wait_ms in each.waits_ms)
            error = each.head[:70].decode("latin-1").split("\r")[0] if each.head.startswith(b"-") else ""
            print(f"{each.took_ms:7.0f} {waits:13}  {each.line}  {error}", *each.probe_errors, flush=True)
            outcomes.append(each)

    print("   took   wait replica  (ms of processor time)")
    began_s = time.monotonic()
    with (
        tempfile.TemporaryDirectory() as directory,
        running_cluster(Path(directory), shards=1, secured=False, settings=tuple(options.set)) as cluster,
    ):
        port = cluster.primaries()[0].port
        probes = [Probe(each) for each in sorted(cluster.ports, key=lambda each: each != port)]

        def history() -> tuple[int, int]:
            epoch = probes[0].client.execute_command("CLUSTER INFO")["cluster_my_epoch"]
            return epoch, probes[0].client.info("stats")["sync_full"]

        before = history()
        show(walk(port, probes, options.count, options.only, options.skip))
        steady = history() == before and cluster.primaries()[0].port == port
    if re.search(options.only, "memcached"):
        show(walk_memcached(options.count))
    longest = max(outcomes, key=lambda each: each.wait_ms)
    print(f"longest wait: {longest.wait_ms:.0f} ms, behind: {longest.line}")
    print(
        "no failover or full sync" if steady else "FAILOVER OR FULL SYNC",
        f"in {time.monotonic() - began_s:.0f} s",
    )
    return (
        0
        if steady and not any(each.probe_errors for each in outcomes) and longest.wait_ms <= WAIT_MS_MAX
        else 1
    )


if __name__ == "__main__":
    raise SystemExit(main())
