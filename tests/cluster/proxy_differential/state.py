"""Random use of what a connection remembers: tracking, subscriptions, watches and its login.

Each scene checks one promise that a single server keeps, so it needs no peer:

    cache       no value stays in a client's cache after it has changed
    refill      after an invalidation, a read on another connection has the new value
    messages    a message that is published after the subscription has reached the router arrives once
    events      so does the event of a write, or the client is closed
    counter     WATCH loses no update
    login       a connection works on when its password is replaced
    mixed       no kind of state ends another, in whatever order they come
    news        whoever gets a message finds what its sender has written before it
    scripts     every router and shard runs a script from its first mention until a flush, and no longer
"""

from __future__ import annotations

import hashlib
import socket
import time
from contextlib import ExitStack, closing, nullcontext, suppress
from typing import TYPE_CHECKING

from client.resp import encode_command
from router.time_limits import OTHERS_WAIT_S
from tests.cluster.proxy_differential.clients import DEADLINE_S
from tests.support.protocol import Incomplete, parse_reply, reply_end
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.cluster.proxy_differential.setting import Setting

SCENES = ("cache", "refill", "messages", "events", "counter", "login", "mixed", "news", "scripts")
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
            if not piece:
                raise ConnectionError("the router has closed the connection")
            self._data += piece

    def await_frames(self, count: int) -> None:
        """Returns when so many have arrived, and leaves them unread."""
        frames = [self.frame() for _ in range(count)]
        self._data = b"".join([*frames, self._data])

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
    """Plays one scene in a setting."""

    def __init__(self, setting: Setting) -> None:
        self._setting, self._arena, self._chance, self._seed = (
            setting,
            setting.arena,
            setting.chance,
            setting.seed,
        )
        self._stack = ExitStack()

    def play(self, scene: str) -> None:
        with self._stack:
            self._other = self._connect(self._arena.port)
            self._elsewhere = self._connect(self._arena.other_port)
            self._other("FLUSHALL")
            getattr(self, f"_{scene}")()

    def _connect(self, port: int = 0) -> Peer:
        """Without a port: a client under test."""
        peer = self._stack.enter_context(closing(Peer(port or self._setting.port)))
        peer(*([] if port else self._setting.login), f"SELECT {self._setting.database}")
        return peer

    def _disturb(self) -> bool:
        return self._setting.disturb(0.2)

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
            wait_until(
                is_fresh, f"{mode} in {self._setting}", within_s=LATE_S, describe=lambda: (cache, values)
            )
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

    def _refill(self) -> None:
        listener, reader = self._connect(), self._connect()
        listener("HELLO 3", "CLIENT TRACKING ON BCAST")
        for _ in range(3):
            reader(*["GET k"] * 40)
            value = self._elsewhere("INCR k")
            while listener.reply(LATE_S)[1] != [b"k"]:  # or all keys, whenever a node connection is new
                pass
            assert int(reader("GET k") or 0) == value or self._setting.read_port != self._arena.port

    def _after(self, client: Peer, lines: list[str], reply_count: int, *requests: str) -> tuple[object, bool]:
        """Sends requests when the router has taken `lines`. Returns the reply, and whether it had to wait.

        Several routers keep no order across connections, so there the client first gets all its replies.
        """
        begun_s = time.monotonic()
        client.send(*lines)
        if self._arena.has_several_routers:
            client.await_frames(reply_count)
        client.reply()  # the others have arrived in one piece with it
        reply = self._other(*requests)
        return reply, time.monotonic() - begun_s < OTHERS_WAIT_S

    def _messages(self) -> None:
        chance, client = self._chance, self._connect()
        client(f"HELLO {self._setting.protocol}")
        for turn in range(6):
            kind = chance.choice(("", "P", "S"))
            start = chance.choice(("", "", "__key", "*" if kind == "P" else ""))
            names = [f"{start}{self._seed}.{turn}.{each}" for each in range(chance.randint(2, 4))]
            publish = f"{kind.strip('P')}PUBLISH {names[-1]} hello"
            script = f"EVAL return(redis.call(unpack(ARGV))) 0 {publish}"
            ways = ([publish], ["MULTI", publish, "EXEC"], [script])
            way = chance.choice(ways[: 1 if kind == "S" else 3])
            lines = [f"{kind}SUBSCRIBE {name}" for name in names]
            if turn == 0 or (self._setting.protocol == 3 and chance.random() < 0.5):
                lines[:0] = ["PING", chance.choice(("SET k 1", "GET k", f"SELECT {self._setting.database}"))]
            _, is_owed = self._after(client, lines, len(lines), *way)
            self._other(*(line.replace("hello", "end") for line in way))
            heard = []
            while len(heard) < len(lines) - 1 or (is_owed and heard[-1][-1] != b"end"):
                heard.append(client.reply(LATE_S))
            if not is_owed:  # this machine is too slow for the promise
                return
            told = [each[-2:] for each in heard if isinstance(each, list) and each[0].endswith(b"message")]
            assert told == [[names[-1].encode(), word] for word in (b"hello", b"end")], (self._setting, way)
            if chance.random() < 0.2:
                self._setting.rotate()

    def _events(self) -> None:
        self._other("CONFIG SET notify-keyspace-events E$")
        self._stack.callback(self._other, "GRAPEVINE CONFIG RESET notify-keyspace-events")
        channel = f"__keyevent@{self._setting.database}__:set"
        ways = (f"SUBSCRIBE {channel}", f"PSUBSCRIBE {channel}", "PSUBSCRIBE *", "PSUBSCRIBE __key*:set")
        for _ in range(3):
            client, keys, is_disturbed = self._connect(), self._chance.choices(KEYS, k=4), False
            lines = [f"{self._chance.choice(ways)} {self._seed}.unused"]
            if not self._after(client, lines, 2, f"SET {keys[0]} 1")[1]:
                return
            first = [client.reply(LATE_S)[-1] for _ in range(2)]
            assert keys[0].encode() in first, (self._setting, lines)
            try:
                for key in keys[1:]:
                    is_disturbed |= self._disturb()
                    self._other(f"SET {key} 1")
                    assert client.reply(LATE_S)[-1] == key.encode(), (self._setting, lines)
                assert client("PING")[0] == b"pong"
            except ConnectionError:  # that is how a client learns of a gap
                assert is_disturbed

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
        self._setting.has_user = True
        self._setting.rotate()
        client, password = self._connect(), self._setting.password
        client("GET k")
        self._setting.rotate()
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
        stranger = self._connect(self._arena.port)
        stranger.send(f"AUTH rotating {password}")
        assert stranger.frame().startswith(b"-WRONGPASS")

    def _mixed(self) -> None:
        owed = {
            "CLIENT TRACKING ON": b"$10\r\ninvalidate",
            "SUBSCRIBE n": b"$7\r\nmessage",
            "MONITOR": b'"INCR"',
            "WATCH k": b"",
        }
        for _ in range(3):
            client, lines = self._connect(), self._chance.sample(list(owed), 3)
            if "MONITOR" in lines and "CLIENT TRACKING ON" in lines:  # a monitor may not read keys
                lines.remove("CLIENT TRACKING ON")
            client.send("HELLO 3", *lines, *(["MULTI", "GET k", "EXEC"] * ("MONITOR" not in lines)), "ECHO x")
            heard = b""
            while (frame := client.frame()) != b"$1\r\nx\r\n":
                heard = b"" if frame == b"+QUEUED\r\n" else heard + frame
            self._other("INCR k", "PUBLISH n m")
            while not all(owed[line] in heard for line in lines):
                heard += client.frame(LATE_S)
            client.close()

    def _news(self) -> None:
        chance, writer, listener = self._chance, self._connect(), self._connect(self._arena.other_port)
        listener("SUBSCRIBE news", "SSUBSCRIBE news")
        script = "return(redis.call('publish','news',1))"
        messages = ("PUBLISH news 1", "SPUBLISH news 1", f"EVAL {script} 1 k")
        messages += (f"EVALSHA {writer(f'SCRIPT LOAD {script}').decode()} 1 k",)
        for turn in range(12):
            key = chance.choice(KEYS)
            writes = ("SET {} {}", "MSET k 1 {} {}", "EVAL redis.call('set',KEYS[1],ARGV[1]) 1 {} {}")
            lines = (chance.choice(writes).format(key, turn), chance.choice(messages))
            with self._arena.slow_requests(chance):
                writer.send(*lines)
                listener.reply(LATE_S)
                seen = self._elsewhere(f"GET {key}")
            assert seen == b"%d" % turn, (self._setting, lines)
            for _ in lines:
                writer.reply()

    def _scripts(self) -> None:
        chance, cached, history = self._chance, set(), []
        clients = (self._other, self._elsewhere)
        self._other("HELLO 3", "SCRIPT FLUSH")
        for _ in range(60):
            client, number, key = chance.choice(clients), chance.randrange(3), chance.choice(KEYS)
            text = f"return({number})"
            digest = hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest()
            opening = chance.choice(([], [], ["MULTI"], [f"WATCH {key}", "MULTI"]))
            run, exists = f"EVALSHA {digest} 1 {key}", f"SCRIPT EXISTS {digest}"
            lines = (f"SCRIPT LOAD {text}", f"EVAL {text} 1 {key}", "SCRIPT FLUSH", exists, run)
            [line] = chance.choices(lines, (1, 2, 1, 2, 8))
            sent = [*opening, line, "EXEC"] if opening else [line]
            client.send(*sent)
            reply = [client.frame() for _ in sent][-1].removeprefix(b"*1\r\n" * bool(opening))
            history.append((clients.index(client), sent, reply))
            if reply in (b"*-1\r\n", b"_\r\n"):  # the watched key's slot has moved
                continue
            if line == run:
                assert reply.startswith(b":%d" % number if number in cached else b"-NOSCRIPT"), history
            elif line == exists:
                assert reply == b"*1\r\n:%d\r\n" % (number in cached), history
            else:
                assert not reply.startswith(b"-"), history
                cached = set() if line == "SCRIPT FLUSH" else {*cached, number}
            self._setting.disturb(0.05)
