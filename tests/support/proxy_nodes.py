"""Scripted nodes behind the proxy's engine."""

from __future__ import annotations

from client.resp import encode_command
from foundation.slots import slot_of
from node.commands import all_commands
from node.engine.compiled_commands import install_compiled
from node.engine.proxy.backends import Backend, Pool
from node.engine.proxy.forwarding import Client
from node.engine.requests.engine import Engine
from router.commands import router_commands
from router.proxy.command_routing import routings_of
from router.proxy.repeats import commands_of
from tests.support.protocol import split_replies

OWNERS = 3


class Nodes:
    """Three nodes that answer when they are told to. They share one dict: no key is of two of them."""

    def __init__(self) -> None:
        self.engine = Engine(cluster=True, databases=1, hash_key=b"k" * 16, clock_ms=1_000)
        install_compiled(self.engine.registry)
        for spec in router_commands(all_commands()):
            self.engine.add_command(spec)
        self.engine.set_owners([b"node:%d" % owner for owner in range(OWNERS)])
        for owner in range(OWNERS):
            first, last = (16_384 * part // OWNERS for part in (owner, owner + 1))
            self.engine.set_slot_range(first, last - 1, owner)
        self.pool = Pool(self.engine, routings_of(self.engine.registry, all_commands()))
        self.pool.uses_hot = True
        self.refused: list[Client] = []
        self.aside: list[tuple[str, list[bytes]]] = []
        self.pool.on_retry = self.refused.append
        self.pool.handle_in_python = lambda _client, name, words: self.aside.append((name, words))
        self.backends = [self.connected() for _ in range(OWNERS)]
        self.pool.connect(list(self.backends), None, True)
        self.data: dict[bytes, bytes] = {}
        self.waiting: list[bytes] = [b""] * OWNERS  # requests that a node has not answered

    def connected(self) -> Backend:
        backend = Backend(self.engine)
        backend.join(None, self.pool)
        return backend

    def client(self) -> Client:
        client = Client(self.engine)
        client.join(None, self.pool)
        return client

    def listen(self) -> None:
        for owner, backend in enumerate(self.backends):
            self.waiting[owner] += backend.take_output()

    def answer(self, owner: int, count: int = 1 << 30, refusal: bytes = b"") -> bytes:
        """The replies to the oldest of what this node was asked; it executes them unless it refuses."""
        self.listen()
        replies = b""
        for request in split_replies(self.waiting[owner])[:count]:
            self.waiting[owner] = self.waiting[owner][len(request) :]
            replies += refusal or self.execute(owner, next(commands_of(request)))
        return replies

    def execute(self, owner: int, words: list[bytes]) -> bytes:
        assert slot_of(words[1]) * OWNERS // 16_384 == owner
        match words[0].lower(), words[1:]:
            case b"get", [key]:
                return bulk(self.data.get(key))
            case b"mget", keys:
                return b"*%d\r\n" % len(keys) + b"".join(bulk(self.data.get(key)) for key in keys)
            case b"set" | b"mset", [key, value]:
                self.data[key] = value
                return b"+OK\r\n"
            case b"append", [key, value]:
                self.data[key] = self.data.get(key, b"") + value
                return b":%d\r\n" % len(self.data[key])
            case b"del", keys:
                return b":%d\r\n" % sum(self.data.pop(key, None) is not None for key in keys)
        raise AssertionError(words)

    def tell_all(self, refusal: bytes = b"") -> None:
        for owner, backend in enumerate(self.backends):
            backend.feed(self.answer(owner, refusal=refusal))


def bulk(value: bytes | None) -> bytes:
    return b"$-1\r\n" if value is None else b"$%d\r\n%b\r\n" % (len(value), value)


def keys_of_all(name: str = "k") -> list[bytes]:
    """A key for each node."""
    found: dict[int, bytes] = {}
    number = 0
    while len(found) < OWNERS:
        key = b"%b%d" % (name.encode(), number)
        found.setdefault(slot_of(key) * OWNERS // 16_384, key)
        number += 1
    return [found[owner] for owner in range(OWNERS)]


class Pipelined:
    """A client that has sent these commands, with `|` between them. `tries`: the nodes know ROUTER-TRY."""

    def __init__(self, lines: str, *, tries: bool = True) -> None:
        self.nodes = Nodes()
        self.backend = self.nodes.backends[0]
        for each in self.nodes.backends:
            each.tries = tries
        self.client = self.nodes.client()
        assert self.client.feed(b"".join(encode_command(*line.split()) for line in lines.split("|"))) == b""

    def sent(self, owner: int = 0) -> list[str]:
        return [b" ".join(each).decode() for each in commands_of(self.nodes.backends[owner].take_output())]

    def runs_alone(self, name: str) -> bool:
        """Whether the client has got no reply, and that command has gone to Python."""
        return self.client.feed(b"") == b"" and [each for each, _ in self.nodes.aside] == [name]
