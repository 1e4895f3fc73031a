"""Several clients of one server say anything, and each is told the same by ours and by a real one.

What a client is told unasked depends on all the others: channels, tracked keys, keyspace events, MONITOR,
keys that somebody waits for. So after each command we look at what every client has heard.

    python -m tests.support.conversations_oracle --sequences 20000 --length 50 \\
        --record build/oracle.json
"""

from __future__ import annotations

import argparse
import random
import re
import socket
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from node.engine.requests.session import Session
from tests.support.collections_oracle import Record
from tests.support.newer_differences import NESTED_MULTI_ABORTS, has_other_events
from tests.support.oracle import Ours, RedisServer
from tests.support.peers import Version
from tests.support.protocol import Words, reply_end, request

FAMILY = "messages"  # in the record
CLIENTS = 5
WRITER = CLIENTS - 1  # it asks for nothing but replies

CHANNELS = [b"a", b"b", b"ab", b"c"]
KEYS = [b"k", b"key", b"l", b"m"]
# With NOLOOP Redis still tells a client of what its scripts did, and 7.0 of a list what others took from it.
OWN_KEY = b"own"
LISTS = [b"q", b"r"]
PATTERNS = [b"a*", b"*", b"?", b"[ab]", b"__key*", b"__keyspace@0__:k*"]
CLASSES = [b"", b"KEA", b"KEAnm", b"K$lg", b"Eg"]
SCRIPTS = [
    (b"return redis.call('GET', KEYS[1])", 1),
    (b"return redis.call('INCR', KEYS[1])", 1),
    (b"redis.call('SET', KEYS[1], 's') return redis.call('DEL', KEYS[2])", 2),
    (b"return redis.call('PUBLISH', 'a', ARGV[1])", 0),
    (b"return redis.call('SPUBLISH', 'b', ARGV[1])", 0),
]

# Redis 7.0 lets these break the reply of EXEC, or tells of its keys as if they had come first.
_NOT_QUEUED = re.compile(rb"HELLO|.?SUBSCRIBE|CLIENT REPLY|CLIENT TRACKING |MONITOR")
_MESSAGE = re.compile(rb">|\*[34]\r\n\$[78]\r\n[ps]?message\r")
_SHOWN = re.compile(rb"\+\d+\.\d{6} \[(\d+ )(?:lua|[^\]]+)\] (.*)\r\n")
_CONTROL = b"control"


class Crowd:
    """The clients of one server. After each command we know what every one of them was told."""

    def __init__(self, server: Ours | RedisServer, clients: ExitStack, first_id: int = 0) -> None:
        self._ours = server if isinstance(server, Ours) else None
        self._sockets: list[socket.socket] = []
        self._sessions: list[Session] = []
        self.first_id = first_id
        if isinstance(server, Ours):
            # Ids stand in replies, and a client names others by them.
            server.engine.next_session_id = first_id
            self._sessions = [server.connect() for _ in range(CLIENTS)]
            server.pump.sessions.update({session.id: session for session in self._sessions})
            server.config.on_change(
                "notify-keyspace-events",
                lambda _: server.engine.observer.notify(server.config.text("notify-keyspace-events")),
            )
            return
        self._control = clients.enter_context(server.connect())
        # Since Redis 7.4, the reply to FLUSHALL would wait for a thread, and come after `say` has looked.
        self._control.call(b"CONFIG", b"SET", b"lazyfree-lazy-user-flush", b"yes")
        self.first_id = int(self._control.call(b"CLIENT", b"ID")[1:]) + 1
        for _ in range(CLIENTS):
            client = clients.enter_context(socket.create_connection(("127.0.0.1", server.port)))
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._sockets.append(client)

    def waits(self, who: int) -> bool:
        """Whether this client of ours waits in a command."""
        return self._sessions[who].blocked

    def say(self, who: int, words: Words) -> list[bytes]:
        """What each client was told since, the one that said it included."""
        if self._ours is not None:
            reported = [b""] * CLIENTS
            reported[who] = self._sessions[who].feed(request(words))
            while any(more := [session.take_output() + session.feed(b"") for session in self._sessions]):
                reported = [before + after for before, after in zip(reported, more, strict=True)]
            return reported
        self._sockets[who].sendall(request(words))
        for _ in range(2):  # the second is answered in a later turn than the command
            self._control.call(b"PING", _CONTROL)
        return [_received(each) for each in self._sockets]


def _received(client: socket.socket) -> bytes:
    """What is there already."""
    heard = b""
    with suppress(BlockingIOError):
        while more := client.recv(1 << 16, socket.MSG_DONTWAIT):
            heard += more
    return heard


def heard(raw: bytes) -> tuple[bytes, list[bytes], list[bytes]]:
    """Replies, messages, and which copies are out of date.

    Redis 7.0 still puts what a client tells itself before or into the reply. Whose pattern comes first is
    nobody's promise, nor which of several copies, and whether a key's event comes before.
    """
    replies = b""
    messages = []
    outdated = []
    at = 0
    while at < len(raw):
        shown = _SHOWN.match(raw, at)
        message = _MESSAGE.match(raw, at) is not None
        # Of an array or a map the first line only: the rest follows as if it stood alone.
        end = raw.index(b"\n", at) + 1 if raw[at] in b"*%~" and not message else reply_end(raw, at)
        if shown is not None:
            # Who wants no replies hears nothing of MONITOR: perhaps from this command on.
            if _CONTROL not in shown[2] and not shown[2].startswith(b'"CLIENT" "REPLY"'):
                messages.append(shown[1] + shown[2])
        elif message and b"invalidate" in raw[at:end][:50]:
            # A client may be told in place of one that speaks another version: Redis then says null as to
            # that one.
            outdated.append(raw[at:end].removesuffix(b"_\r\n").removesuffix(b"$-1\r\n"))
        elif message and b"subscribe\r" not in raw[at:end][:30]:
            messages.append(raw[at:end])
        else:
            replies += raw[at:end]
        at = end
    by_pattern = sorted(each for each in messages if b"pmessage" in each[:16])
    messages = [by_pattern.pop(0) if b"pmessage" in each[:16] else each for each in messages]
    return replies, messages, sorted(outdated)


def any_command(rng: random.Random, ids: Sequence[int]) -> Words:
    names = rng.sample(CHANNELS, rng.randint(1, 3))
    key, other = rng.sample(KEYS, 2)
    queue, other_queue = rng.sample(LISTS, 2)
    script, key_count = rng.choice(SCRIPTS)
    return rng.choice(
        [
            [rng.choice([b"SUBSCRIBE", b"SSUBSCRIBE"]), *names],
            [b"PSUBSCRIBE", rng.choice(PATTERNS)], [b"PSUBSCRIBE", b"__key*"],
            [rng.choice([b"UNSUBSCRIBE", b"SUNSUBSCRIBE"]), names[0]],
            [b"PUNSUBSCRIBE", rng.choice(PATTERNS)],
            [rng.choice([b"PUBLISH", b"SPUBLISH"]), names[0], b"%d" % rng.randint(0, 99)],
            [b"PUBLISH", names[0], b"again"],
            [b"PUBSUB", b"NUMSUB", *CHANNELS], [b"PUBSUB", b"NUMPAT"], [b"PUBSUB", b"SHARDNUMSUB", *CHANNELS],
            [b"PING"], [b"PING", b"x"], [b"MULTI"], [b"EXEC"], [b"EXEC"], [b"DISCARD"], [b"RESET"],
            [b"HELLO", b"3"], [b"SET", key, b"1"], [b"SET", key, b"2", b"EX", b"1000"], [b"GET", key],
            [b"GET", other], [b"MGET", key, other], [b"DEL", key, other], [b"FLUSHALL"],
            [b"MSET", key, b"1", other, b"2"],
            [b"INCR", key], [b"EXPIRE", key, rng.choice([b"1000", b"-1"])], [b"RENAME", key, other],
            [b"STRLEN", key], [b"COPY", key, other, b"REPLACE"], [b"GETDEL", key], [b"APPEND", key, b"x"],
            [b"CLIENT", b"TRACKING", b"ON"], [b"CLIENT", b"TRACKING", b"ON", b"NOLOOP"],
            [b"CLIENT", b"TRACKING", b"ON", rng.choice([b"OPTIN", b"OPTOUT"])],
            [b"CLIENT", b"TRACKING", b"ON", b"REDIRECT", b"%d" % rng.choice(ids)],
            [b"CLIENT", b"TRACKING", b"ON", b"BCAST"],
            [b"CLIENT", b"TRACKING", b"ON", b"BCAST", b"NOLOOP", b"PREFIX", OWN_KEY],
            [b"CLIENT", b"TRACKING", b"ON", b"BCAST", b"PREFIX", rng.choice([b"k", b"ke", b"l", b"m"])],
            [b"CLIENT", b"TRACKING", b"OFF"], [b"CLIENT", b"TRACKINGINFO"], [b"CLIENT", b"GETREDIR"],
            [b"CLIENT", b"CACHING", rng.choice([b"YES", b"NO", b"x"])],
            [b"CLIENT", b"REPLY", rng.choice([b"ON", b"ON", b"SKIP", b"OFF"])],
            [b"CLIENT", b"NO-EVICT", rng.choice([b"ON", b"OFF"])],
            [b"CONFIG", b"SET", b"notify-keyspace-events", rng.choice(CLASSES)],
            [b"EVAL", script, b"%d" % key_count, *[key, other][:key_count], b"%d" % rng.randint(0, 99)],
            [rng.choice([b"LPUSH", b"RPUSH"]), queue, b"1", b"2"], [b"RPUSH", queue, b"3"], [b"LPOP", queue],
            [b"LMOVE", queue, other_queue, b"LEFT", b"RIGHT"], [b"LRANGE", queue, b"0", b"-1"],
            [b"BLPOP", queue, other_queue, b"0"], [b"BLMOVE", queue, other_queue, b"LEFT", b"RIGHT", b"0"],
            [b"MONITOR"], [b"INCR", OWN_KEY], [b"DEL", OWN_KEY],
        ]
    )  # fmt: skip


def _is_known_to_differ(peer: Version, words: Words, *, is_queued: bool) -> bool:
    line = b" ".join(words)
    if is_queued and (_NOT_QUEUED.match(line) or (line == b"MULTI" and peer.is_in(NESTED_MULTI_ABORTS))):
        return True
    return has_other_events(peer, line.decode())


def converse(server: RedisServer, seed: int, length: int) -> None:
    """Raises AssertionError where somebody hears something else."""
    rng = random.Random(seed)
    said: list[str] = []
    queues: set[int] = set()  # who is between MULTI and EXEC
    prefixes: set[int] = set()  # who is told of keys that scripts change
    with ExitStack() as clients:
        theirs = Crowd(server, clients)
        crowds = Crowd(Ours(), clients, theirs.first_id), theirs

        def say(who: int, words: Words) -> None:
            said.append(f"{who}: {b' '.join(words).decode()}")
            mine, its = (crowd.say(who, words) for crowd in crowds)
            if words[0] == b"HELLO":
                mine[who] = its[who] = b""
            assert [*map(heard, mine)] == [*map(heard, its)], "\n".join([f"seed {seed}", *said[-25:]])

        say(WRITER, [b"CONFIG", b"SET", b"notify-keyspace-events", b""])
        say(WRITER, [b"FLUSHALL"])
        for who in (0, 1):
            say(who, [b"HELLO", b"3"])
        for _ in range(length):
            who = rng.randrange(CLIENTS - 1)
            words = any_command(rng, range(theirs.first_id, theirs.first_id + CLIENTS))
            if crowds[0].waits(who):
                continue  # what it would say then is heard when several others have said more
            if _is_known_to_differ(server.version, words, is_queued=who in queues):
                continue
            if b"NOLOOP" in words and b"PREFIX" in words and who in prefixes:
                continue  # Redis tells such a client what its own scripts did
            if words[0] == b"RESET" or words == [b"CLIENT", b"TRACKING", b"OFF"]:
                prefixes.discard(who)
            elif b"BCAST" in words:
                prefixes.add(who)
            if words[0] == b"MULTI":
                queues.add(who)
            elif words[0] in (b"EXEC", b"DISCARD", b"RESET"):
                queues.discard(who)
            say(who, words)
            if words[0] == b"RESET" or words[-1] == b"OFF":
                # Redis goes on telling who begins anew of keys that it had read before.
                say(WRITER, [b"MSET", *(word for key in KEYS for word in (key, b"0"))])
                for name in LISTS:
                    say(WRITER, [b"RPUSH", name, b"0"])


def main() -> int:
    """Long runs; the first difference ends them with its seed."""
    parser = argparse.ArgumentParser(prog="python -m tests.support.conversations_oracle")
    parser.add_argument("--sequences", type=int, default=1000)
    parser.add_argument("--length", type=int, default=50, help="commands of each sequence")
    parser.add_argument("--seed", type=int, help="of the first sequence (default: 0, or the record's next)")
    parser.add_argument("--record", type=Path, help="a file that counts what was run")
    options = parser.parse_args()
    record = Record(options.record) if options.record else None
    first: int = record.next_seed(FAMILY) if record and options.seed is None else options.seed or 0
    began = time.monotonic()
    with RedisServer() as server:
        for seed in range(first, first + options.sequences):
            converse(server, seed, options.length)
    seconds = time.monotonic() - began
    if record is not None:
        record.add(FAMILY, options.sequences, options.length, first, seconds)
    print(f"{options.sequences} sequences of {options.length} commands, no difference, {seconds:.0f} s")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
