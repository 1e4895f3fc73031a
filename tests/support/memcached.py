"""memcached's protocol from both ends: a real memcached, ours without sockets, a node of ours with them."""

from __future__ import annotations

import os
import re
import socket
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Self

from pymemcache.client.base import Client as Pymemcache

from client.ports import free_port
from node.commands import all_commands
from node.config.config import Config
from node.engine.compiled_commands import install_compiled
from node.engine.proxy.backends import Backend, Pool
from node.engine.proxy.forwarding import Client
from node.engine.proxy.memcached_client import MemcachedClient
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.memcached.listener import make_memcached
from router.commands import router_commands
from router.proxy.command_routing import routings_of
from router.proxy.fan_out import Join
from router.proxy.memcached import WholeCluster
from tests.support import oracle
from tests.support.peers import needs
from tests.support.processes import ServerProcess

DEADLINE_S = 30.0
HASH_KEY = b"memcached oracle"
NOW_MS = 1_800_000_000_000

needs_memcached = needs("memcached")


END_ASKED = b"mn\r\nmg . Oend\r\n"
END_SAID = b"EN Oend\r\n"
"""What tells where answers end. The first request is for a value that was announced a byte too long."""


class Wire:
    """A connection to a server; `ask` sends anything and returns all that it answers."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=DEADLINE_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def close(self) -> None:
        self._socket.close()

    def ask(self, data: bytes) -> bytes:
        """The answers to `data` and END_ASKED; up to the end where the server hung up."""
        received = b""
        with suppress(ConnectionError):
            self._socket.sendall(data + END_ASKED)
            while not received.endswith(END_SAID):
                part = self._socket.recv(1 << 16)
                if not part:
                    return received
                received += part
        return received


class Process:
    """A server process on a free port, in a directory of its own."""

    def __init__(self, command: Callable[[int, Path], Sequence[str]]) -> None:
        self._command = command
        self.port = 0

    def __enter__(self) -> Self:
        self.port = free_port()
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="grapevine-memcached-")))
            self.process = ServerProcess("the cache", self._command(self.port, directory), directory / "log")
            stack.enter_context(self.process).wait_ready(self._answers)
            self._started = stack.pop_all()
        return self

    def _answers(self) -> bool:
        with suppress(OSError), self.connect() as wire:
            return wire.ask(b"version\r\n").startswith((b"VERSION ", b"CLIENT_ERROR unauth"))
        return False

    def __exit__(self, *_: object) -> None:
        self._started.close()

    @contextmanager
    def connect(self) -> Iterator[Wire]:
        wire = Wire(self.port)
        try:
            yield wire
        finally:
            wire.close()


def told_nodes(port: int) -> list[tuple[str, int]]:
    """Asks for the nodes of the cluster as clients of ElastiCache do; pymemcache reads the answer."""
    client = Pymemcache(("127.0.0.1", port), timeout=DEADLINE_S)
    answer = client.raw_command(b"config get cluster", end_tokens=b"\n\r\nEND\r\n")
    client.close()
    head, version, nodes = answer.splitlines()
    assert head.startswith(b"CONFIG cluster 0 ")
    assert int(version) > 0
    return [(ip.decode(), int(port)) for _host, ip, port in (node.split(b"|") for node in nodes.split(b" "))]


def real_memcached(*options: str) -> Process:
    user = ("-u", "root") if os.getuid() == 0 else ()
    return Process(
        lambda port, _: [
            "memcached",
            "-p",
            str(port),
            "-l",
            "127.0.0.1",
            "-U",
            "0",
            "-t",
            "1",
            *user,
            *options,
        ]
    )


def node(*settings: str, redis_port: int = 0, config: Path | None = None) -> Process:
    """A stand-alone node of ours; `port` is its memcached-port."""

    def command(port: int, directory: Path) -> list[str]:
        said = [f"memcached-port={port}", *oracle.MODES, *settings]
        words = [
            sys.executable,
            "-m",
            "node",
            "--port",
            str(redis_port or free_port()),
            "--dir",
            str(directory),
        ]
        words += ["--config", str(config)] if config else []
        return words + [word for setting in said for word in ("--set", setting)]

    return Process(command)


def give_halves(engine: Engine) -> None:
    """Two owners, with half of the slots each."""
    engine.set_owners([b"node:0", b"node:1"])
    engine.set_slot_range(0, 8191, 0)
    engine.set_slot_range(8192, 16383, 1)


class Ours:
    """Our side without sockets: an engine that both kinds of clients use."""

    def __init__(self, owner: int = -1, **options: int) -> None:
        """`owner`: which half of a cluster's slots it has; -1: it stands alone."""
        self.errors: list[BaseException] = []
        self.engine = Engine(hash_key=HASH_KEY, clock_ms=NOW_MS, cluster=owner >= 0)
        if owner >= 0:
            give_halves(self.engine)
            self.engine.set_self_owner(owner, True)
        self.engine.on_python_error = self.errors.append
        install_compiled(self.engine.registry)
        for spec in all_commands():
            self.engine.add_command(spec)
        self.shared = make_memcached(self.engine)
        for name, value in options.items():
            setattr(self.shared, name, value)
        context = SimpleNamespace(memcached=SimpleNamespace(protocol=self.shared))
        self.engine.bind_context(context)  # type: ignore[arg-type]
        if oracle.IS_COLD:
            oracle.attach_tier(self.engine)

    def connect(self) -> Session:
        return self.shared(self.engine)

    def redis(self) -> Session:
        return Session(self.engine)

    def pass_time(self, ms: int) -> None:
        self.engine.set_clock_ms(self.engine.now_ms + ms, self.engine.monotonic_now_ms + ms)


class Cold(Ours):
    """Every value goes to disk before each request."""

    def __init__(self) -> None:
        super().__init__()
        if not oracle.IS_COLD:
            oracle.attach_tier(self.engine)


class Routed:
    """Two nodes behind a router, without sockets: what memcached clients of a cluster have."""

    def __init__(self) -> None:
        self.nodes = Ours(0), Ours(1)
        self.engine = Engine(cluster=True, databases=1, hash_key=HASH_KEY, clock_ms=NOW_MS)
        install_compiled(self.engine.registry)
        for spec in router_commands(all_commands()):
            self.engine.add_command(spec)
        give_halves(self.engine)
        self.pool = Pool(self.engine, routings_of(self.engine.registry, all_commands()))
        self.pool.handle_in_python = self._answer
        self.backends = [Backend(self.engine), Backend(self.engine)]
        for backend in self.backends:
            backend.join(None, self.pool)  # type: ignore[arg-type]
        self.links = [node.redis() for node in self.nodes]
        self.pool.connect(list(self.backends), None, True)
        self._whole = WholeCluster(Config.load(None, []), self._ask_all, self._ask_all)

    @property
    def errors(self) -> list[BaseException]:
        return [error for node in self.nodes for error in node.errors]

    def connect(self) -> RoutedClient:
        client = MemcachedClient(self.engine)
        client.join(None, self.pool)
        client.speak(make_memcached(self.engine))
        return RoutedClient(self, client)

    def pass_on(self) -> bool:
        """Requests to the nodes, and their replies back; whether there were any."""
        moved = False
        for backend, link in zip(self.backends, self.links, strict=True):
            if asked := backend.take_output():
                backend.feed(link.feed(asked))
                moved = True
        return moved

    async def _ask_all(self, _links: object, request: bytes, join: Join, _is_flush: bool = False) -> bytes:
        return join([link.feed(request) for link in self.links])

    def _answer(self, client: Client, name: str, words: list[bytes]) -> None:
        assert name == "memcached"
        assert isinstance(client, MemcachedClient)
        # Of the node connections, it needs only `pool`.
        answer = self._whole.answer(client, self, words)  # type: ignore[arg-type]
        try:
            answer.send(None)
        except StopIteration as ended:
            client.finish(ended.value)
        else:
            raise AssertionError("it waits for something")


@dataclass(frozen=True)
class RoutedClient:
    """A conversation with a router; `feed` returns when all has been answered."""

    routed: Routed
    client: MemcachedClient

    def feed(self, data: bytes) -> bytes:
        said = self.client.feed(data)
        while self.routed.pass_on():
            said += self.client.take_output()
            said += self.client.feed(b"")
        return said


# What differs between two servers that do the same.
_NUMBERS = (
    (re.compile(rb"^(VALUE \S+ \d+ \d+) \d+\r\n", re.MULTILINE), rb"\1 CAS\r\n"),
    (re.compile(rb"^((?:HD|VA|NS|EX|NF|EN)\b.*?) c[1-9]\d*", re.MULTILINE), rb"\1 cCAS"),
    (re.compile(rb"^((?:HD|VA)\b.*?) t\d+", re.MULTILINE), rb"\1 tTIME"),
    (re.compile(rb"^((?:HD|VA)\b.*?) l\d+", re.MULTILINE), rb"\1 lAGE"),
)


# Memcached leaves blanks behind a number that has become shorter.
_PADDED = re.compile(rb"^(VALUE \S+ \d+) \d+( CAS)?\r\n(\d+) +\r\n", re.MULTILINE)


def comparable(answer: bytes) -> bytes:
    for pattern, instead in _NUMBERS:
        answer = pattern.sub(instead, answer)
    return _PADDED.sub(lambda it: b"%b %d%b\r\n%b\r\n" % (it[1], len(it[3]), it[2] or b"", it[3]), answer)


def cas_in(answer: bytes) -> bytes | None:
    """The cas that a server has just told, to be given back to it."""
    found = re.search(rb"^VALUE \S+ \d+ \d+ (\d+)\r\n|^(?:HD|VA).*? c(\d+)", answer, re.MULTILINE)
    return None if found is None else found[1] or found[2]
