"""The longest wait of a client that sends one GET a millisecond while another sends as fast as it can.

    grapevine bench fairness [--rounds 3] [--only TEXT]

One row for each kind of command and each way of sending, beside the redis-server on PATH. A cell is the
median of the rounds. The last column is the processor time that our server spent while a GET waited: other
work on the machine does not add to it, so tests/bench/test_fairness.py holds the limit on that.
"""

from __future__ import annotations

import argparse
import select
import socket
import ssl
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import Final, Literal

from bench.harness.load import LoadFailed
from bench.harness.servers import Kind, newest_kinds, running, with_tls
from bench.proxies import carrying
from chaos.launching import ServerFailed
from client.ports import BUS_OFFSET, free_port
from client.resp import encode_command
from deploy.local.access.certificates import make_certificates
from node.network.listeners import allow_clients

Transport = Literal["plain", "tls", "memcached", "proxy"]

RUN_S_MAX: Final = 120.0
CHUNK_BYTES: Final = 128 * 1024
INTERVAL_S: Final = 0.001


@dataclass(frozen=True, slots=True)
class Workload:
    """What the busy client sends.

    Attributes:
        request: makes the request with this number, from 0 to `count`.
        setup: one command that runs before the measurement.
        crowd: further connections; each sends `crowd_request` first and then only reads.
        atomic: a single long step that no server may interrupt.
    """

    name: str
    request: Callable[[int], bytes]
    count: int
    transport: Transport = "plain"
    setup: Callable[[], bytes] = lambda: b"PING\r\n"
    crowd: int = 0
    crowd_request: bytes = b"PING\r\n"
    atomic: bool = False


@dataclass(frozen=True, slots=True)
class Target:
    """Where the two clients connect, and the process that executes their commands."""

    busy_port: int
    probe_port: int
    pid: int


@dataclass(slots=True)
class Waits:
    """The longest wait by the clock and by the server's processor time, and the number of GETs answered."""

    clock_ms: float = 0.0
    processor_ms: float = 0.0
    count: int = 0


def _numbered(text: str) -> Callable[[int], bytes]:
    """Requests in which the number stands for each #."""
    template = encode_command(*text.replace("#", "#" * 7).split())
    return lambda number: template.replace(b"#" * 7, b"%07d" % number)


def _repeated(part: str, count: int) -> str:
    return " ".join(part.format(at) for at in range(count))


def _list_of(count: int) -> Callable[[], bytes]:
    return lambda: encode_command("RPUSH", "list", *(str(at * 7919 % count) for at in range(count)))


def _script(calls: int) -> Callable[[int], bytes]:
    return lambda _: encode_command("EVAL", f"for i=1,{calls} do redis.call('INCR',KEYS[1]) end", "1", "n")


def _transaction(commands: int) -> Callable[[int], bytes]:
    return lambda number: b"MULTI\r\n" + _SET(number) * commands + b"EXEC\r\n"


_SET: Final = _numbered("SET key# value")
_HSET: Final = _numbered("HSET hash# " + _repeated("field{0} value{0}", 20))
_ZADD: Final = _numbered("ZADD zset " + _repeated("{0}# m{0}#", 100))
_SORT: Final = _numbered("SORT list LIMIT 0 1")


def _set_large(size_bytes: int) -> bytes:
    return encode_command("SET", "large", b"x" * size_bytes)


WORKLOADS: Final = (
    Workload("pipeline: SET", _SET, 500_000),
    Workload("pipeline: HSET of 20 fields", _HSET, 100_000),
    Workload("pipeline: ZADD of 100 members", _ZADD, 5_000),
    Workload("pipeline: SADD of 100 members", _numbered("SADD set " + _repeated("m{}#", 100)), 10_000),
    Workload("pipeline: RPUSH of 100 elements", _numbered("RPUSH list " + _repeated("e{}", 100)), 30_000),
    Workload("pipeline: XADD", _numbered("XADD stream * field #"), 300_000),
    Workload("pipeline: PFADD of 100 elements", _numbered("PFADD sketch " + _repeated("e{}#", 100)), 20_000),
    Workload("pipeline: LRANGE of 1,000", _numbered("LRANGE list 0 -1"), 10_000, setup=_list_of(1_000)),
    Workload("pipeline: SORT of 1,000", _SORT, 2_000, setup=_list_of(1_000)),
    Workload("pipeline: SET of 1 MB", lambda _: _set_large(1 << 20), 200),
    Workload("pipeline: GET of 1 MB", _numbered("GET large"), 300, setup=lambda: _set_large(1 << 20)),
    Workload("pipeline: MULTI of 100 SETs", _transaction(100), 2_000),
    Workload("pipeline: scripts of 100 calls", _script(100), 4_000),
    Workload("one SET of 100 MB", lambda _: _set_large(100 << 20), 1),
    Workload("one GET of 100 MB", _numbered("GET large"), 1, setup=lambda: _set_large(100 << 20)),
    Workload(
        "PUBLISH to 5,000 subscribers", _numbered("PUBLISH news #"), 300,
        crowd=5_000, crowd_request=b"SUBSCRIBE news\r\n",
    ),
    Workload("INFO with 9,000 connections", _numbered("INFO"), 500, crowd=9_000),
    Workload("CLIENT LIST of 9,000 connections", _numbered("CLIENT LIST"), 1, crowd=9_000),
    Workload("TLS: HSET of 20 fields", _HSET, 100_000, "tls"),
    Workload("TLS: GET of 1 MB", _numbered("GET large"), 200, "tls", lambda: _set_large(1 << 20)),
    Workload("memcached: set", lambda number: b"set key%d 0 0 1\r\nx\r\n" % number, 500_000, "memcached"),
    Workload("memcached: get of 100 keys", lambda _: b"get" + b" key" * 100 + b"\r\n", 30_000, "memcached"),
    Workload("proxy: HSET of 20 fields", _HSET, 100_000, "proxy"),
    Workload("proxy: ZADD of 100 members", _ZADD, 5_000, "proxy"),
    Workload("one RPUSH of 1,000,000", lambda _: _list_of(1_000_000)(), 1, atomic=True),
    Workload("one LRANGE of 1,000,000", _numbered("LRANGE list 0 -1"), 1, setup=_list_of(10**6), atomic=True),
    Workload("one MULTI of 100,000 SETs", _transaction(100_000), 1, atomic=True),
    Workload("one script of 100,000 calls", _script(100_000), 1, atomic=True),
)  # fmt: skip


@contextmanager
def targets(kind: Kind, directory: Path, *options: str) -> Iterator[dict[Transport, Target]]:
    """Running servers for every transport that this kind has; `options` go to ours. Raises: ServerFailed."""
    directory.mkdir()
    make_certificates(directory, ())
    ours, memcached_port = kind.name == "grapevine", free_port()
    secure = with_tls(kind, directory)
    more = ["--set", f"memcached-port={memcached_port}", *options] if ours else []
    with ExitStack() as stack:
        complete = replace(secure, argv=lambda port, home: [*secure.argv(port, home), *more])
        server = stack.enter_context(running(complete, directory / "server"))
        found: dict[Transport, Target] = {
            "plain": Target(server.port, server.port, server.pid),
            "tls": Target(server.port + BUS_OFFSET, server.port, server.pid),
        }
        if ours:
            router, _, node = stack.enter_context(carrying(directory / "cluster", *options))
            found["memcached"] = Target(memcached_port, server.port, server.pid)
            found["proxy"] = Target(router.port, router.port, node.pid)
        yield found


def measure(workload: Workload, target: Target) -> Waits:
    """One round.

    Raises:
        LoadFailed: the server refused a request, closed a connection or took too long, or the limit on open
            files is too low for the crowd.
    """
    if workload.crowd > allow_clients(workload.crowd):
        raise LoadFailed(f"{workload.name}: raise the limit on open files (ulimit -n)")
    with ExitStack() as stack:

        def connect(port: int, *requests: bytes) -> socket.socket:
            link = stack.enter_context(socket.create_connection(("127.0.0.1", port), RUN_S_MAX))
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for request in requests:
                link.sendall(request)
                _receive(link)
            return link

        probe = connect(target.probe_port, b"FLUSHALL\r\n", workload.setup())
        crowd = [connect(target.probe_port, workload.crowd_request) for _ in range(workload.crowd)]
        busy = connect(target.busy_port)
        if workload.transport == "tls":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            busy = stack.enter_context(context.wrap_socket(busy))
        last = b"mn\r\n" if workload.transport == "memcached" else b"ECHO MN\r\n"  # both replies end alike
        requests = b"".join([*map(workload.request, range(workload.count)), last])
        return _flood(busy, memoryview(requests), crowd, _Probe(probe, target.pid))


class _Probe:
    """The client that waits."""

    def __init__(self, link: socket.socket, pid: int) -> None:
        link.setblocking(False)
        self.link = link
        self.waits = Waits()
        self.waiting = False
        self._server_clock = ~pid << 3 | 2  # what clock_getcpuclockid(3) returns on Linux
        self._sent_s = self._sent_processor_s = 0.0

    def step(self) -> None:
        # The server's clock is read after the send and before a receive that finds nothing, so a pause of
        # this process cannot add to the result.
        waits = self.waits
        if self.waiting:
            spent_s = time.clock_gettime(self._server_clock) - self._sent_processor_s
            try:
                _receive(self.link)
            except BlockingIOError:
                waits.processor_ms = max(waits.processor_ms, spent_s * 1000)
                return
            waits.clock_ms = max(waits.clock_ms, (time.monotonic() - self._sent_s) * 1000)
            waits.count += 1
            self.waiting = False
        elif time.monotonic() >= self._sent_s + INTERVAL_S:
            self._sent_s = time.monotonic()
            self.link.send(b"GET probe\r\n")
            self._sent_processor_s = time.clock_gettime(self._server_clock)
            self.waiting = True


def _flood(busy: socket.socket, unsent: memoryview, crowd: list[socket.socket], probe: _Probe) -> Waits:
    busy.setblocking(False)
    readers = {link.fileno(): link for link in crowd}
    deadline_s = time.monotonic() + RUN_S_MAX
    would_block = suppress(BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
    tail = b""
    with select.epoll() as poller:
        for link in (*crowd, probe.link):
            poller.register(link, select.EPOLLIN)
        poller.register(busy, select.EPOLLIN | select.EPOLLOUT)
        while tail != b"MN\r\n" or probe.waiting:
            if time.monotonic() > deadline_s:
                raise LoadFailed(f"the load did not end within {RUN_S_MAX:.0f} s")
            for fd, _ in poller.poll(INTERVAL_S, 8):
                if fd in readers:
                    _receive(readers[fd])
            probe.step()
            with would_block:
                if unsent and not (unsent := unsent[busy.send(unsent[:CHUNK_BYTES]) :]):
                    poller.modify(busy, select.EPOLLIN)
            with would_block:
                tail = (tail + _receive(busy)[-4:])[-4:]
    return probe.waits


def _receive(link: socket.socket) -> bytes:
    data = link.recv(CHUNK_BYTES)
    if not data or data.startswith((b"-ERR", b"-OOM", b"-WRONGTYPE", b"-CLUSTERDOWN", b"ERROR", b"CLIENT_E")):
        raise LoadFailed(f"the server refused a request or closed the connection: {data[:200]!r}")
    return data


def _row(workload: Workload, servers: Sequence[dict[Transport, Target]], rounds: int) -> str:
    found: list[list[Waits]] = [[] for _ in servers]
    for _ in range(rounds):
        for results, server in zip(found, servers, strict=True):
            if workload.transport in server:
                results.append(measure(workload, server[workload.transport]))
    cells = [f"{median(each.clock_ms for each in results):.1f}" if results else "" for results in found]
    return f"| {workload.name} | {' | '.join(cells)} | {median(each.processor_ms for each in found[0]):.1f} |"


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench fairness")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="for each row (%(default)s)")
    parser.add_argument("--only", default="", metavar="TEXT", help="rows whose name contains this")
    options = parser.parse_args(argv)
    kinds = [kind for kind in newest_kinds() if kind.name != "valkey"]
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as name, ExitStack() as stack:
            servers = [stack.enter_context(targets(kind, Path(name, kind.name))) for kind in kinds]
            titles = " | ".join(f"{kind.name} {kind.version}" for kind in kinds)
            print(f"| longest wait, ms | {titles} | our processor time |")
            for workload in WORKLOADS:
                if options.only in workload.name:
                    print(_row(workload, servers, options.rounds), flush=True)
    except (LoadFailed, ServerFailed) as error:
        print(f"fairness: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
