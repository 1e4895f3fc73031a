"""Random use of what a connection remembers: tracking, subscriptions, watches and its login.

Each scene checks one promise that a single server keeps, so it needs no peer:

    cache       no value stays in a client's cache after it has changed
    messages    a message that is published after the subscription has reached the router arrives once
    events      so does the event of a write that follows the confirmation
    counter     WATCH loses no update
    login       a connection works on when its password is replaced
"""

from __future__ import annotations

import socket
from contextlib import ExitStack, closing, nullcontext, suppress
from random import Random
from typing import TYPE_CHECKING

from client.resp import encode_command
from tests.cluster.proxy_differential.clients import DEADLINE_S
from tests.cluster.proxy_differential.dialects import DATABASES
from tests.support.protocol import Incomplete, parse_reply, reply_end
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.cluster.proxy_differential.faults import Arena

SCENES = ("cache", "messages", "events", "counter", "login")
MODES = ("", "BCAST", "BCAST PREFIX k", "OPTIN", "OPTOUT", "REDIRECT")
KEYS = [f"k{number}" for number in range(6)]
LATE_S = 10  # for a push that the router owes


class Peer:
    """A client that reads one reply or push at a time."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.on_push = None
        self._data = b""

    def close(self) -> None:
        self.socket.close()

    def send(self, *lines: str) -> None:
        self.socket.sendall(b"".join(encode_command(*line.split()) for line in lines))

    def frame(self, within_s: float = DEADLINE_S) -> bytes:
        self.socket.settimeout(within_s)
        while True:
            with suppress(Incomplete):
                end = reply_end(self._data, 0)
                frame, self._data = self._data[:end], self._data[end:]
                return frame
            piece = self.socket.recv(1 << 16)
            assert piece, "the router has closed the connection"
            self._data += piece

    def reply(self, within_s: float = DEADLINE_S):
        while (frame := self.frame(within_s)).startswith(b">") and self.on_push:
            self.on_push(_value(frame))
        assert not frame.startswith(b"-"), frame
        return _value(frame)

    def __call__(self, *lines: str):
        self.send(*lines)
        return [self.reply() for _ in lines][-1]


def _value(frame: bytes):
    return parse_reply(b"*" + frame[1:] if frame.startswith(b">") else frame)[0]


class Scenes:
    """Plays one scene for a seed, which also draws the port, the database and the hot-key cache."""

    def __init__(self, arena: Arena, seed: int, faults: tuple[str, ...]) -> None:
        self._arena, self._chance, self._seed, self._faults = arena, Random(seed), seed, faults
        self._stack = ExitStack()
        self._port = self._chance.choice((arena.port, arena.port, arena.reader_port))
        self._select = f"SELECT {self._chance.choice((*DATABASES, *arena.spread))}"

    def play(self, scene: str) -> None:
        with self._stack:
            self._other = self._connect(self._arena.port)
            self._elsewhere = self._connect(self._arena.cluster.proxy_port)  # at another router
            self._other("FLUSHALL", f"CONFIG SET router-hot-key-ms {self._chance.choice((0, 100))}")
            self._stack.callback(self._other, "CONFIG SET router-hot-key-ms 0")
            getattr(self, f"_{scene}")()

    def _connect(self, port: int = 0) -> Peer:
        peer = self._stack.enter_context(closing(Peer(port or self._port)))
        peer(self._select)
        return peer

    def _disturb(self) -> None:
        if self._faults and self._chance.random() < 0.2:
            getattr(self._arena, self._chance.choice(self._faults))()

    def _cache(self) -> None:
        chance, cache, values = self._chance, {}, dict.fromkeys(KEYS)
        mode, client = chance.choice(MODES), self._connect()
        listener = self._connect() if mode == "REDIRECT" else client

        def invalidate(push) -> None:
            for key in list(cache) if push[1] is None else map(bytes.decode, push[1]):
                cache.pop(key, None)

        def write(key: str) -> None:
            values[key] = b"%d" % chance.getrandbits(30)
            self._elsewhere(f"SET {key} {values[key].decode()}")

        def is_fresh() -> bool:
            listener("PING")
            return all(values[key] == value for key, value in cache.items())

        listener.on_push = invalidate
        for each in (client, listener):
            each("HELLO 3")
        client(f"CLIENT TRACKING ON {mode} {listener('CLIENT ID') if mode == 'REDIRECT' else ''}")
        if "BCAST" in mode:  # such a client may fill its cache over other connections
            cache.update(values)
            write(chance.choice(KEYS))
        for _ in range(8):
            wait_until(is_fresh, f"{mode} at {self._port}", within_s=LATE_S, describe=lambda: (cache, values))
            keys = chance.sample(KEYS, chance.randint(1, 4))
            lines = [f"MGET {' '.join(keys)}"] if len(keys) > 1 else ["MULTI", f"GET {keys[0]}", "EXEC"]
            lines = ["CLIENT CACHING YES"] * (mode == "OPTIN") + lines
            with self._arena.slow_replies(chance) if chance.random() < 0.7 else nullcontext():
                client.send(*lines)
                for key in chance.sample(KEYS, 3):
                    write(key)
            cache.update(zip(keys, [client.reply() for _ in lines][-1], strict=True))
            wait_until(is_fresh, f"{mode} {lines}", within_s=LATE_S, describe=lambda: (cache, values))
            self._disturb()
            write(chance.choice(KEYS))

    def _messages(self) -> None:
        chance, client = self._chance, self._connect()
        client(f"HELLO {chance.choice((2, 3))}")
        for turn in range(6):
            kind = chance.choice(("", "P", "S"))
            names = [f"{self._seed}.{turn}.{each}" for each in range(chance.randint(2, 4))]
            client.send(*(f"{kind}SUBSCRIBE {name}" for name in names))
            client.reply()  # the others have arrived in one piece with it
            assert self._other(f"{kind.strip('P')}PUBLISH {names[-1]} hello") == 1, kind
            heard = [client.reply(LATE_S) for _ in names]
            assert [each[-2:] for each in heard if each[0].endswith(b"message")] == [
                [names[-1].encode(), b"hello"]
            ]

    def _events(self) -> None:
        self._other("CONFIG SET notify-keyspace-events E$")
        self._stack.callback(self._other, "GRAPEVINE CONFIG RESET notify-keyspace-events")
        client, keys = self._connect(), self._chance.choices(KEYS, k=8)
        client(f"{self._chance.choice(('', 'P'))}SUBSCRIBE __keyevent@{self._select.split()[1]}__:set")
        for key in keys:
            self._other(f"SET {key} 1")
            assert client.reply(LATE_S)[-1] == key.encode()
        assert client("PING")[0] == b"pong"

    def _counter(self) -> None:
        client, elsewhere = self._connect(), self._elsewhere
        elsewhere("INCR k")
        for _ in range(6):
            client(*["GET k"] * self._chance.choice((1, 40)))
            raised = elsewhere("INCR k")
            seen = client("WATCH k", self._chance.choice(("GET k", "MGET k other")))
            value = int(seen[0] if isinstance(seen, list) else seen) + 1
            raised += client("MULTI", f"SET k {value}", "EXEC") is not None
            assert elsewhere("INCRBY k 0") == raised

    def _login(self) -> None:
        client, password = self._connect(), f"p{self._seed}"
        self._arena.set_password("rotating", password)
        client(f"AUTH rotating {password}", "GET k")
        self._arena.set_password("rotating", f"{password}-new")
        uses = (
            "BLPOP l 0.01",
            "WATCH k|UNWATCH",
            "SELECT 1|GET k",
            "SELECT 0|GET k",
            "HELLO 3|GET k",
            "DBSIZE",
        )
        for use in self._chance.sample(uses, 4):
            self._disturb()
            client(*use.split("|"))
        client("SUBSCRIBE news")
        stranger = self._connect()
        stranger.send(f"AUTH rotating {password}")
        assert stranger.frame().startswith(b"-WRONGPASS")
