"""The random requests of each protocol, and how replies and data are read."""

from __future__ import annotations

import hashlib
import re
import struct
from dataclasses import dataclass, field
from random import Random

from client.resp import encode_command
from node.engine.proxy.pipeline import OUTCOME_UNKNOWN
from tests.support import memcached_packets as binary
from tests.support.protocol import Incomplete, parse_reply, reply_end

TAGS = ("{a}", "{b}", "{c}")  # all clients share these slots, and each has its own keys in them
DATABASES = (0, 1, 2, 3)
USER = ("app", "on", ">secret", "~*[0-9]", "+@all")  # not the keys named `private`
SCRIPT = "redis.call('APPEND', KEYS[1], ARGV[1]) return redis.call('INCR', KEYS[2])"
KEYLESS = (
    *("PING", "PING a b", "ECHO text", "UNWATCH", "CLIENT GETNAME", "ACL WHOAMI", "COMMAND GETKEYS GET k"),
    *(f"SCRIPT EXISTS {'0' * 40}", "SCRIPT LOAD return(1)", "PUBSUB NUMSUB nobody", "KEYS nothing"),
    *("CLIENT GETREDIR", "CLIENT TRACKINGINFO", "CLIENT TRACKING OFF", "WAIT 0 0"),
    *("HELLO", "CONFIG GET list-compress-depth", "PUBSUB NUMSUB nobody none"),
    *("SUBSCRIBE a|UNSUBSCRIBE a", "PSUBSCRIBE a|PSUBSCRIBE b|PUNSUBSCRIBE b|PUNSUBSCRIBE"),
    *("SUBSCRIBE a|SUBSCRIBE b|PING|UNSUBSCRIBE a|SUBSCRIBE a|UNSUBSCRIBE b|UNSUBSCRIBE", "SUNSUBSCRIBE"),
)
# With OPTIN and no CLIENT CACHING ahead of a read, no invalidation comes among the replies.
SWITCHES = (
    "CLIENT TRACKING ON OPTIN|GET s0|CLIENT TRACKING OFF",
    "CLIENT TRACKING ON OPTIN|CLIENT CACHING YES|PING|CLIENT TRACKING OFF|CLIENT CACHING YES",
    "CLIENT TRACKING ON OPTIN|CLIENT TRACKING OFF|GET n0|CLIENT TRACKING ON OPTIN|CLIENT TRACKING OFF",
)
WAITS = ("BLPOP l0 0.002", "BLMOVE l0 l1 LEFT RIGHT 0.002", "BZPOPMIN z0 0.002", "BLPOP l0 -1")
# A worker's pipeline. Most of its pops find a job, and nothing behind the others may run early or twice.
JOBS = (*WAITS, *WAITS[:2], *("RPUSH l0 V V", "ZADD z0 3 M") * 2, "LLEN l0", "INCR n0", "BLPOP n0 0.002")
WATCHES = ("WATCH s0", "WATCH s0|GET s0", "WATCH s0 n0|WATCH l0|GET n0|LLEN l0", "WATCH s0|UNWATCH|WATCH n0")
READERS = {"s": "GET", "n": "GET", "p": "GET", "l": "LRANGE", "h": "HGETALL", "e": "SMEMBERS", "z": "ZRANGE"}

Key = tuple[int, str]  # with its database


@dataclass
class Unit:
    """What runs as a whole or not at all: a command or a transaction.

    Attributes:
        names: the command of each reply.
        parts: the requests that it is split into, if its keys are in several slots.
        sets_state: it changes the connection, so it runs whenever a later request does.
        may_abort: a transaction with WATCH, which the proxy may abort without a change.
    """

    request: bytes
    names: list[str]
    keys: list[Key] = field(default_factory=list)
    parts: list[bytes] = field(default_factory=list)
    sets_state: bool = False
    may_abort: bool = False


def command(line: str) -> bytes:
    return encode_command(*line.split())


class Resp:
    """One Redis client's requests.

    Attributes:
        spread: the databases in which the proxy splits a request by slot.
    """

    name = "resp"
    spread = frozenset({0})

    def __init__(self, chance: Random) -> None:
        self.chance, self.prefix, self.serial = chance, "", 0
        self._select_share = chance.choice((0, 0.3))
        self._job_tags: list[str] = []  # of the next requests, which are among JOBS
        self._waits_next = False  # the last request may have been a write
        self.reset()

    def reset(self) -> None:
        self.user, self.protocol, self.database = "default", 2, 0

    def prelude(self) -> Unit:
        """Brings a connection into the present state."""
        lines = [f"HELLO {self.protocol} AUTH {self.user} secret", f"SELECT {self.database}"]
        return Unit(b"".join(map(command, lines)), ["hello", "select"])

    def _line(self, tag: str, keys: list[Key]) -> str:
        """A command with keys of one slot. The first letter of a key's name is its type."""
        self.serial += 1
        template = self.chance.choice((
            "SET s0 V", "SET s1 V NX", "SET s0 V GET", "SETEX s1 9000 V", "GET s0", "GET s1", "GETDEL s0",
            "APPEND s0 V", "INCR n0", "INCRBY n0 7", "GET n0", "DEL s0", "DEL l0 e0", "EXISTS s0 l0",
            "EXPIRE e0 9000", "PERSIST e0", "GETEX s0 EX 9000", "SETBIT s1 3 1", "RENAME s0 s1", "COPY s1 s0",
            "RPUSH l0 V", "RPUSH l0 V", "LPOP l0", "LRANGE l0 0 -1", "LMOVE l0 l1 LEFT RIGHT", "LTRIM l0 1 9",
            "HSET h0 M V", "HDEL h0 M", "HGET h0 M", "HINCRBY h0 n 1", "SADD e0 M", "SADD e1 M", "SREM e0 M",
            "SCARD e0", "SUNIONSTORE e1 e1 e0", "SDIFFSTORE e0 e1 e0", "ZADD z0 3 M", "ZREM z0 M",
            "ZRANGE z0 0 -1 WITHSCORES", "ZINTERSTORE z0 1 z0 WEIGHTS -1", "ZRANGESTORE z0 z0 1 -1",
            f"EVALSHA {hashlib.sha1(SCRIPT.encode()).hexdigest()} 2 s0 n0 V",
            *("EVAL redis.call('INCR',KEYS[1]);return{err=ARGV[1]..'\\032no'} 1 n0 E",) * 2,
            "LLEN n0", "SET s0 V EX 0", "INCRBY n0 x", "ZADD z0 x M", "GET", "SET private V", "NOSUCH s0",
        ))  # fmt: skip
        return self._fill(template, lambda: tag, keys)

    def _fill(self, template: str, tag, keys: list[Key]) -> str:
        words = []
        for word in template.split():
            if word == "private" or (len(word) == 2 and word[0] in READERS and word[1].isdigit()):
                words.append(f"{tag()}{self.prefix}:{word}")
                keys.append((self.database, words[-1]))
            else:
                errors = ("TRYAGAIN", "LOADING", "MOVED", "ASK", "READONLY", "EXECUTED")
                choices = {"V": (f"v{self.serial}",), "M": "xyz", "E": errors}
                words.append(self.chance.choice(choices.get(word, (word,))))
        return " ".join(words)

    def unit(self, *, may_wait: bool) -> Unit:
        chance, keys, tag = self.chance, [], self.chance.choice(TAGS)
        if may_wait and not self._job_tags and chance.random() < 0.03:
            self._job_tags = chance.choices((tag, tag, tag, *TAGS), k=8)
        if may_wait and self._job_tags:
            tag = self._job_tags.pop()
            line = self._fill(chance.choice(JOBS), lambda: tag, keys)
            return Unit(command(line), [line.split()[0].lower()], keys)
        if self._waits_next:
            self._waits_next = False
            return Unit(command("WAIT 0 0"), ["wait"])
        if chance.random() < self._select_share:
            return self._select()

        kind = chance.random()
        if kind < 0.06:
            return self._change_state()
        if kind < 0.12:
            return self._across_slots()
        if kind < 0.16:
            return self._batch()
        if kind < 0.19:
            lines = [chance.choice(("FLUSHDB 1", "FLUSHALL NOW", "SELECT x", "SCAN x", "EXEC", "DISCARD"))]
        elif kind < 0.24 and may_wait:
            lines = [self._fill(chance.choice(WAITS), lambda: tag, keys)]
        elif kind < 0.36:
            queued = [self._line(tag, keys) for _ in range(chance.randint(1, 4))]
            lines = ["MULTI", *queued, "DISCARD" if chance.random() < 0.1 else "EXEC"]
            if may_wait and chance.random() < 0.4:
                lines[:0] = [
                    self._fill(each, lambda: tag, keys) for each in chance.choice(WATCHES).split("|")
                ]
        elif kind < 0.38 and may_wait:
            template = chance.choice((*SWITCHES, "WATCH s0|GET s0|UNWATCH"))
            lines = [self._fill(each, lambda: tag, keys) for each in template.split("|")]
        elif kind < 0.47:
            lines = chance.choice(KEYLESS).split("|")
        else:
            lines = [self._line(tag, keys)]
            self._waits_next = chance.random() < 0.1
        names = [line.split()[0].lower() for line in lines]
        return Unit(b"".join(map(command, lines)), names, keys, may_abort=names[0] == "watch")

    def handover(self) -> tuple[Unit, Unit]:
        """A pop that waits, and the push that another connection sends meanwhile."""
        self.serial += 1
        key = f"{self.chance.choice(TAGS)}{self.prefix}:l{self.serial}"
        push, pop = command(f"RPUSH {key} first second"), command(f"BLPOP {key} 60")
        return Unit(push, ["rpush"], [(self.database, key)]), Unit(pop, ["blpop"], [(self.database, key)])

    def _change_state(self) -> Unit:
        match self.chance.randrange(4):
            case 0:
                self.user = self.chance.choice(("default", "app"))
                line = f"AUTH {self.user} secret"
            case 1:
                self.protocol = self.chance.choice((2, 3))
                line = f"HELLO {self.protocol}"
            case 2:
                return self._select()
            case _:
                line = "AUTH app wrong"
        return Unit(command(line), [line.split()[0].lower()], sets_state=True)

    def _select(self) -> Unit:
        self.database = self.chance.choice((0, *DATABASES))
        return Unit(command(f"SELECT {self.database}"), ["select"], sets_state=True)

    def _across_slots(self) -> Unit:
        self.serial += 1
        keys, tags = [], iter(self.chance.sample(TAGS, 2))
        templates = ("MSET s0 V s1 V", "MGET s0 n0", "DEL s0 s1", "EXISTS s0 h0", "MSET s0 V s1")
        template = self.chance.choice((*templates, "MSET s0 V private V", "DEL s0 private"))
        name, *words = self._fill(template, lambda: next(tags), keys).split()
        half = len(words) // 2
        parts = [encode_command(name, *each) for each in (words[:half], words[half:])]
        splits = (
            self.database in self.spread
            and len(words) % 2 == 0
            and (self.user != "app" or "private" not in template)
        )
        return Unit(encode_command(name, *words), [name.lower()], keys, parts if splits else [])

    def _batch(self) -> Unit:
        """A transaction with keys of two slots. In each part, PING stands for the other's commands."""
        self.serial += 1
        keys, tags = [], self.chance.sample(TAGS, 2)
        writes = ("SET s0 V", "SETEX s1 9000 V", "DEL s0 s1", "EXPIRE s0 9000", "SET s0 V EX 0")
        templates = self.chance.choice((writes, writes, ("GET s0", "MGET s0 s1", "LRANGE l0 0 -1")))
        queued = [
            (tag, self._fill(self.chance.choice(templates), lambda tag=tag: tag, keys))
            for tag in (*tags, *self.chance.choices(tags, k=self.chance.randrange(3)))
        ]

        def transaction(*chosen: str) -> bytes:
            lines = (line if tag in chosen else "PING" for tag, line in queued)
            return b"".join(map(command, ("MULTI", *lines, "EXEC")))

        names = ["multi", *(line.split()[0].lower() for _, line in queued), "exec"]
        parts = [*map(transaction, tags)] if self.database in self.spread else []
        return Unit(transaction(*tags), names, keys, parts)

    @staticmethod
    def reply_end(data: bytes, at: int, _name: str) -> int:
        return reply_end(data, at)

    @staticmethod
    def comparable(unit: Unit, replies: list[bytes]) -> list[object]:
        """Errors count by their code."""

        def plain(name: str, reply: bytes) -> object:
            if reply.startswith(b"-"):
                return reply.split()[0]
            if name == "exec" and reply[:1] == b"*" and reply != b"*-1\r\n":
                at, items = reply.index(b"\n") + 1, []
                for queued in unit.names[unit.names.index("multi") + 1 : -1]:
                    items.append(plain(queued, reply[at : (at := reply_end(reply, at))]))
                return items
            return reply[:1] if name in ("hello", "wait") else reply  # the peer has no replica

        return [plain(name, reply) for name, reply in zip(unit.names, replies, strict=True)]

    @staticmethod
    def error_of(reply: bytes) -> bytes:
        if reply.startswith(b"*") and OUTCOME_UNKNOWN in reply:  # of one part of a batch
            return OUTCOME_UNKNOWN[1:]
        return reply[1:] if reply.startswith(b"-") and not reply.endswith(b" no\r\n") else b""

    @staticmethod
    def reader(keys: list[Key]) -> Unit:
        lines = []
        for database, key in keys:
            name = READERS[key.rpartition(":")[2][0]]
            rest = {"LRANGE": "0 -1", "ZRANGE": "0 -1 WITHSCORES"}.get(name, "")
            lines += [f"SELECT {database}", f"{name} {key} {rest}", f"TTL {key}"]
        return Unit(b"".join(map(command, lines)), [line.split()[0].lower() for line in lines])

    @staticmethod
    def data(reader: Unit, replies: list[bytes]) -> list[object]:
        found = []
        for name, reply in zip(reader.names, replies, strict=True):
            value = parse_reply(reply)[0]
            if name == "hgetall":
                value = sorted(zip(value[::2], value[1::2], strict=True))
            found.append(min(value, 1) if name == "ttl" else sorted(value) if name == "smembers" else value)
        return found

    @staticmethod
    def restorer(keys: list[Key], data: list[object]) -> Unit:
        commands = []
        for (database, key), value, ttl in zip(keys, data[1::3], data[2::3], strict=True):
            commands += [("SELECT", database), ("DEL", key)]
            match READERS[key.rpartition(":")[2][0]], value:
                case _, None | []:
                    continue
                case "GET", _:
                    commands.append(("SET", key, value))
                case "HGETALL", _:
                    commands.append(("HSET", key, *(word for pair in value for word in pair)))
                case "ZRANGE", _:
                    commands.append(("ZADD", key, *reversed(value)))
                case name, _:
                    commands.append(("RPUSH" if name == "LRANGE" else "SADD", key, *value))
            commands += [("EXPIRE", key, 9000)] * (ttl > 0)
        return Unit(b"".join(encode_command(*words) for words in commands), ["any"] * len(commands))


class Text:
    """One memcached client's requests, in the text and meta protocols."""

    name = "text"

    def __init__(self, chance: Random) -> None:
        self.chance, self.prefix, self.serial = chance, "", 0

    def reset(self) -> None:
        """A memcached connection has no state."""

    def prelude(self) -> Unit:
        return Unit(b"", [])

    def _key(self, name: str) -> str:
        return f"{self.chance.choice(TAGS)}{self.prefix}:{name}"

    def unit(self, *, may_wait: bool) -> Unit:
        del may_wait
        self.serial += 1
        key, other, number = self._key("s0"), self._key("s1"), self._key("n0")
        value = f"{self.serial % 1000:03}"
        line = self.chance.choice((
            f"set {key} 0 0 3|{value}", f"set {other} 0 0 3 noreply|{value}", f"add {key} 0 0 3|{value}",
            f"replace {key} 0 0 3|{value}", f"append {key} 0 0 3|{value}", f"add {number} 0 0 3|100",
            f"prepend {other} 0 0 3 noreply|{value}", f"incr {number} 1", f"incr {number} 5 noreply",
            f"get {key}", f"get {key} {other} {number}", f"gat 9000 {key}", f"touch {key} 9000",
            f"delete {key}", f"delete {other} noreply", f"ms {key} 3|{value}", f"ms {key} 3 MA|{value}",
            f"mg {key} v", f"md {key}", f"ma {number} N0 J100 v",
            f"ma {number} N0 J100 T9000 t", f"incr {number} x", "nosuch", "mn",
        ))  # fmt: skip
        names = [] if "noreply" in line else [line.split()[0]]
        keys = [(0, each) for each in (key, other, number) if each in line]
        return Unit(line.replace("|", "\r\n").encode() + b"\r\n", names, keys)

    @staticmethod
    def reply_end(data: bytes, at: int, _name: str) -> int:
        while True:
            end = data.find(b"\r\n", at)
            line = data[at:end]
            if end >= 0 and line.startswith((b"VALUE ", b"VA ")):
                end = data.find(b"\r\n", end + 2)
            if end < 0:
                raise Incomplete
            at = end + 2
            if not line.startswith(b"VALUE "):
                return at

    @staticmethod
    def comparable(unit: Unit, replies: list[bytes]) -> list[object]:
        del unit
        replies = [re.sub(rb"^(?:HD|OK) t\d+", b"HD expires", reply) for reply in replies]
        return [b"HD\r\n" if reply == b"OK\r\n" else reply.replace(b" \r\n", b"\r\n") for reply in replies]

    @staticmethod
    def error_of(reply: bytes) -> bytes:
        return reply.removeprefix(b"SERVER_ERROR ") if reply.startswith(b"SERVER_ERROR ") else b""

    @staticmethod
    def reader(keys: list[Key]) -> Unit:
        return Unit("".join(f"get {key}\r\n" for _, key in keys).encode(), ["get"] * len(keys))

    @staticmethod
    def data(_reader: Unit, replies: list[bytes]) -> list[object]:
        return [reply.split(b"\r\n")[1] if reply.startswith(b"VALUE") else None for reply in replies]

    @staticmethod
    def restorer(keys: list[Key], data: list[object]) -> Unit:
        lines = [
            b"delete %b\r\n" % key.encode()
            if value is None
            else b"set %b 0 0 %d\r\n%b\r\n" % (key.encode(), len(value), value)
            for (_, key), value in zip(keys, data, strict=True)
        ]
        return Unit(b"".join(lines), ["any"] * len(lines))


class Binary(Text):
    """The same in memcached's binary protocol."""

    name = "binary"

    def unit(self, *, may_wait: bool) -> Unit:
        del may_wait
        self.serial += 1
        key, number, value = self._key("s0").encode(), self._key("n0").encode(), b"%d" % self.serial
        used, request = self.chance.choice((
            (key, binary.store(key, value)), (key, binary.store(key, value, binary.ADD)),
            (key, binary.store(key, value, binary.REPLACE)), (key, binary.packet(binary.APPEND, key, value)),
            (key, binary.packet(binary.GET, key)), (key, binary.packet(binary.GETK, key)),
            (key, binary.packet(binary.DELETE, key)), (key, binary.packet(binary.NOOP)),
            (number, binary.packet(binary.INCR, number, extras=struct.pack(">QQI", 1, 100, 0))),
        ))  # fmt: skip
        return Unit(request, [f"opcode {request[1]}"], [(0, used.decode())])

    @staticmethod
    def reply_end(data: bytes, at: int, _name: str) -> int:
        end = at + binary.HEADER.size + int.from_bytes(data[at + 8 : at + 12])
        if end > len(data):
            raise Incomplete
        return end

    @staticmethod
    def comparable(unit: Unit, replies: list[bytes]) -> list[object]:
        del unit
        return [each._replace(cas=0) for each in binary.packets(b"".join(replies))]

    @staticmethod
    def error_of(reply: bytes) -> bytes:
        [packet] = binary.packets(reply)
        return packet.value.removeprefix(b"SERVER_ERROR ") if packet.status > 0x80 else b""

    @staticmethod
    def reader(keys: list[Key]) -> Unit:
        return Unit(b"".join(binary.packet(binary.GET, key.encode()) for _, key in keys), ["get"] * len(keys))

    @staticmethod
    def data(_reader: Unit, replies: list[bytes]) -> list[object]:
        return [None if each.status else each.value for each in binary.packets(b"".join(replies))]

    @staticmethod
    def restorer(keys: list[Key], data: list[object]) -> Unit:
        requests = [
            binary.packet(binary.DELETE, key.encode()) if value is None else binary.store(key.encode(), value)
            for (_, key), value in zip(keys, data, strict=True)
        ]
        return Unit(b"".join(requests), ["any"] * len(requests))
