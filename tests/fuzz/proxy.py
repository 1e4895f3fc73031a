"""What nodes answer a router and clients ask it, damaged and in pieces."""

from __future__ import annotations

import random
import zlib
from collections.abc import Sequence

from node.commands import all_commands
from node.engine.compiled_commands import install_compiled
from node.engine.proxy.backends import Backend, Pool
from node.engine.proxy.forwarding import Client
from node.engine.requests.engine import Engine
from router.commands import router_commands
from router.proxy.command_routing import routings_of
from tests.fuzz.blocks import cut, fed
from tests.fuzz.target import HASH_KEY, NOW_MS, Target, must

REPLIES = (
    b"+OK\r\n", b"-ERR x\r\n", b":1\r\n", b"$3\r\nabc\r\n", b"$-1\r\n", b"$0\r\n\r\n", b"*0\r\n", b"*-1\r\n",
    b"*2\r\n:1\r\n*1\r\n+x\r\n", b"%1\r\n+a\r\n:1\r\n", b"~1\r\n,1.5\r\n", b"_\r\n", b"#t\r\n", b"(123\r\n",
    b"=7\r\ntxt:abc\r\n", b"|1\r\n+a\r\n+b\r\n:1\r\n", b">2\r\n+a\r\n+b\r\n", b"-MOVED 1 a:1\r\n",
)  # fmt: skip
REQUESTS = (b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", b"*3\r\n$4\r\nMGET\r\n$1\r\na\r\n$1\r\nb\r\n", b"PING\r\n")


class Proxy(Target):
    """The first byte says who speaks: a node, or a client. Whole and in pieces the same comes out."""

    name = "proxy"
    words = (*REPLIES, *REQUESTS, b"\r\n", b"$536870912\r\n", b"*1048576\r\n", b"9223372036854775807")

    def __init__(self) -> None:
        self._errors: list[BaseException] = []
        self._engine = Engine(cluster=True, databases=1, hash_key=HASH_KEY, clock_ms=NOW_MS)
        self._engine.on_python_error = self._errors.append
        install_compiled(self._engine.registry)
        for spec in router_commands(all_commands()):
            self._engine.add_command(spec)
        self._engine.set_owners([b"a:1"])
        self._engine.set_slot_range(0, 16_383, 0)
        self._routings = routings_of(self._engine.registry, all_commands())

    def generate(self, chance: random.Random) -> bytes:
        node = chance.random() < 0.6
        pieces = [chance.choice(REPLIES if node else REQUESTS) for _ in range(1 + chance.randrange(8))]
        return (b"n" if node else b"c") + b"".join(pieces)

    def run(self, data: bytes) -> None:
        speak = self._node if data[:1] == b"n" else self._client
        whole = speak([data[1:]])
        parts = speak(cut(data[1:], zlib.crc32(data) | 1))
        must(parts == whole, f"in pieces: {parts!r:.300}, whole: {whole!r:.300}")
        must(not self._errors, self._errors)

    def _pool(self) -> tuple[Pool, Backend]:
        pool, backend = Pool(self._engine, self._routings), Backend(self._engine)
        backend.join(None, pool)
        pool.handle_in_python = lambda client, _name, _words: client.finish(b"+aside\r\n")
        pool.on_retry = lambda _client: None
        pool.connect([backend])
        return pool, backend

    def _node(self, pieces: Sequence[bytes]) -> object:
        """What those are told who wait for a node's answers."""
        _, backend = self._pool()
        reported: list[bytes] = []
        backend.on_push = reported.append
        for _ in range(5):
            backend.ask(b"PING\r\n", reported.append)
        for piece in pieces:
            with fed(piece) as block:
                backend.feed(block)
        return reported, backend.closing

    def _client(self, pieces: Sequence[bytes]) -> object:
        """What a node is asked, and what the router answers itself."""
        pool, backend = self._pool()
        client = Client(self._engine)
        client.join(None, pool)
        out = b""
        for piece in pieces:
            with fed(piece) as block:
                out += client.feed(block)
        return out, backend.take_output(), client.closing
