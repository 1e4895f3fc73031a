"""The stream commands of Redis 8, compared with redis-server 8.6. STREAM_SEQUENCES=5000 compares more."""

from __future__ import annotations

import os
import random
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from tests.support.engines import answers
from tests.support.held_clock import HeldClock
from tests.support.oracle import NodeServer, Ours, RedisServer, Wire, decoded, fresh
from tests.support.peers import SYSTEM, needs
from tests.support.protocol import request
from tests.support.seeds import seeds
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.oracle, needs("redis-8")]

SEQUENCES = int(os.environ.get("STREAM_SEQUENCES", "60"))
FULL = (b"XINFO", b"STREAM", b"s", b"FULL", b"COUNT", b"0")
UNUSED = {b"idmp-duration": 100, b"idmp-maxsize": 100} | dict.fromkeys(
    (b"pids-tracked", b"iids-tracked", b"iids-added", b"iids-duplicates"), 0
)
ODD_WORDS = ("''", "x", "0", "-1", "2", "IDS", "ACKED", "IDMP", "IDMPAUTO", "CLAIM", "text", "99999")


@pytest.fixture(scope="module")
def clock() -> Iterator[HeldClock]:
    with HeldClock() as held:
        yield held


@pytest.fixture
def redis8(clock: HeldClock) -> Iterator[Wire]:
    with RedisServer(clock=clock, peer="redis-8") as server, server.connect() as wire:
        yield wire


def words_of(line: str) -> list[bytes]:
    return [word.encode() for word in shlex.split(line)]


def as_map(reply: Any) -> dict[bytes, Any]:
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def state(server: Ours | Wire) -> dict[bytes, Any]:
    """XINFO STREAM FULL without the differences that docs/reference/compatibility.md lists."""
    found = UNUSED | as_map(decoded(server.call(*FULL)))
    del found[b"radix-tree-keys"], found[b"radix-tree-nodes"]
    if found[b"max-deleted-entry-id"] == b"0-1":
        found[b"max-deleted-entry-id"] = b"0-0"
    found[b"groups"] = [as_map(group) for group in found[b"groups"]]
    return found


def replicated(server: Ours | Wire) -> dict[bytes, Any]:
    found = state(server)
    del found[b"iids-duplicates"]
    found[b"groups"] = [(each[b"last-delivered-id"], each[b"pending"]) for each in found[b"groups"]]
    return found


def random_line(rng: random.Random, ids: list[str], *, idempotent: bool) -> str:
    def pick(*choices: object) -> object:
        return rng.choice(choices)

    some = sorted(rng.choices(ids[-12:], k=rng.randint(1, 4)))
    named, group = " ".join(some), pick("g", "g", "h")
    references = pick("", "KEEPREF", "DELREF", "ACKED", "acked")
    how, limit = rng.choice((("", ""), ("=", ""), ("~", ""), ("~", f"LIMIT {rng.randrange(9)}")))
    trim = f"{pick(f'MAXLEN {how} {rng.randrange(14)}', f'MINID {how} {some[0]}')} {limit}"
    producer, iid = pick("p", "7"), rng.randrange(6)
    message = pick("", f"IDMP {producer} {iid}", f"IDMPAUTO {producer}") if idempotent else ""
    read = f"XREADGROUP GROUP {group} {pick('c', 'd')} COUNT {rng.randrange(5)} {pick('', '', 'NOACK')}"
    newer = [
        f"XADD s {references} {message} {trim} * a 1",
        f"XTRIM s {trim} {references}",
        f"XDELEX s {references} IDS {len(some)} {named}",
        f"XACKDEL s {group} {references} IDS {len(some)} {named}",
    ]
    if idempotent:
        setting = pick("IDMP-MAXSIZE 2", "IDMP-MAXSIZE 2 IDMP-DURATION 500", "IDMP-DURATION 100")
        newer.append(rng.choice((f"XCFGSET s {setting}", f"XIDMPRECORD s {producer} {iid} {ids[-1]}")))
    if rng.randrange(12) == 0:
        words = rng.choice(newer).split()
        at = rng.randrange(1, len(words) + 1)
        odd = [word for word in ODD_WORDS if idempotent or not word.startswith("IDMP")]
        words[at : at + rng.randrange(3)] = rng.choices(odd, k=rng.randrange(3))
        return " ".join(words)
    others = [
        *[f"XADD s {message} * {pick('a 1 b 2', 'b 2 a 1', f'a {iid}')}"] * 8,
        *[f"{read} CLAIM {pick(0, 0, 10, 30, 30, 9999, -1, 'x')} STREAMS s >"] * 2,
        f"{read} STREAMS s >",
        f"XACK s {group} {named}",
        f"XGROUP {pick(f'CREATE s {group} 0', f'SETID s {group} {some[0]}', f'DELCONSUMER s {group} c')}",
    ]
    return rng.choice(newer + others)


def play(ours: Ours, redis8: Wire, clock: HeldClock, seed: int, *, idempotent: bool) -> list[str]:
    """Runs one sequence on both, and returns its commands."""
    rng, ids, history = random.Random(seed), ["1-1"], [f"seed {seed}"]

    def both(line: str) -> Any:
        history.append(line)
        clock.advance(1)
        mine, its = ours.call(*words_of(line)), redis8.call(*words_of(line))
        assert mine == its, "|".join(history)
        return decoded(mine)

    both(f"CONFIG SET stream-node-max-entries {rng.choice((3, 100))}")
    for line in ("FLUSHALL", "SET text x", "XGROUP CREATE s g 0 MKSTREAM"):
        both(line)
    for _ in range(80):
        line = random_line(rng, ids, idempotent=idempotent)
        reply = both(line)
        if line.startswith("XADD s ") and isinstance(reply, bytes) and len(reply) > 13:
            ids.append(reply.decode())
        if line.startswith("XREADGROUP") and isinstance(reply, list | dict) and reply:
            # Redis keeps deliveries of one millisecond in their order, and we in that of their ids.
            entries = reply[b"s"] if isinstance(reply, dict) else reply[0][1]
            delivered = " ".join(sorted(entry[0].decode() for entry in entries))
            both(f"XCLAIM s {' '.join(line.split()[2:4])} 0 {delivered} JUSTID")
    assert state(ours) == state(redis8), "|".join(history)
    assert audit(ours.engine.keyspace) == []
    return history


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.extended
def test_random_sequences_match_redis_and_reach_a_replica(redis8: Wire, clock: HeldClock, resp: int) -> None:
    ours, replica = Ours(clock=clock), Ours("stream-node-max-entries=5", clock=clock)
    fresh(ours, redis8, resp)
    effects, link = ours.engine.effects, replica.connect()
    effects.activate()
    link.start_applying(0)
    for seed in range(resp % 2, SEQUENCES, 2):
        offset = effects.offset
        history = play(ours, redis8, clock, seed, idempotent=seed % 3 > 0)
        while offset < effects.offset:
            piece = effects.read(offset, 1 << 20)
            assert piece
            link.feed(piece)
            offset += len(piece)
        assert replicated(replica) == replicated(ours), history
        assert digest(replica.engine.keyspace) == digest(ours.engine.keyspace), history


@pytest.mark.parametrize("peer", [SYSTEM, "redis-8"])
@pytest.mark.extended
def test_redis_applies_our_effects(redis8: Wire, theirs: Wire, clock: HeldClock, peer: str) -> None:
    replica = redis8 if peer == "redis-8" else theirs
    for seed in seeds(10):
        ours = Ours(clock=clock)
        ours.engine.effects.activate()
        history = play(ours, redis8, clock, seed, idempotent=peer == "redis-8")
        # Only a primary may send "= ... LIMIT".
        sent = commands_in(ours.engine.effects.read(0, 1 << 20) or b"")
        replies = replica.pipeline([without_limit(words) for words in sent])
        assert b"-ERR" not in b"".join(replies)
        assert replicated(replica) == replicated(ours), history


def commands_in(data: bytes) -> list[list[bytes]]:
    commands: list[Any] = []
    while data:
        commands.append(decoded(data))
        data = data[len(request(commands[-1])) :]
    return commands


def without_limit(words: list[bytes]) -> list[bytes]:
    at = words.index(b"LIMIT") if b"LIMIT" in words else len(words)
    return words[:at] + words[at + 2 :]


def test_retries_are_recognized_after_dump_and_restore_in_both_directions(
    redis8: Wire, clock: HeldClock
) -> None:
    ours, rng = Ours(clock=clock), random.Random(1)
    # Every length at which the hash of IDMPAUTO changes its method.
    sends = [
        [
            *words_of(f"XADD s IDMPAUTO {size % 7} *"),
            rng.randbytes(size // 3),
            rng.randbytes(size - size // 3),
        ]
        for size in (*range(300), 1015, 1016, 1017, 5000)
    ]
    sends += [words_of(f"XADD s IDMPAUTO p * a {n} b {n} c {n} a {n}") for n in range(20)]
    sends += [words_of(f"XADD s IDMP 12 {iid} * a b") for iid in ("7", "-1", "x" * 500)]
    group = [words_of("XGROUP CREATE s g 0"), words_of("XREADGROUP GROUP g c COUNT 3 STREAMS s >")]
    servers: list[Ours | Wire] = [ours, redis8]
    for source, target in (servers, servers[::-1]):
        source.call(b"DEL", b"s")
        ids = source.pipeline(sends)
        source.pipeline(group)
        payload: Any = decoded(source.call(b"DUMP", b"s"))
        assert target.call(b"RESTORE", b"s", b"0", payload, b"REPLACE") == b"+OK\r\n"
        assert state(target) == state(source)
        assert target.pipeline(sends) == ids


def test_a_plain_stream_of_redis_8_stays_readable_for_redis_7(ours: Ours, redis8: Wire, theirs: Wire) -> None:
    redis8.call(*words_of("XADD s 1 a b"))
    payload: Any = decoded(redis8.call(b"DUMP", b"s"))
    ours.call(b"RESTORE", b"s", b"0", payload)
    (payload,) = answers(ours, "DUMP s")
    assert theirs.call(b"RESTORE", b"s", b"0", payload) == b"+OK\r\n"
    assert b"idmp" not in ours.call(*FULL[:3])


@pytest.mark.extended
def test_a_node_follows_redis_8_as_its_own_replica_does(redis8: Wire, clock: HeldClock) -> None:
    """The primary is no yardstick: it does not replicate all that DELREF and ACKED change."""
    port: Any = decoded(redis8.call(b"CONFIG", b"GET", b"port"))
    redis8.call(*words_of("CONFIG SET repl-diskless-sync no"))
    redis8.call(*words_of("XADD s 99999999999999 a b"))  # later ids expire by neither clock
    rng, ids = random.Random(1), ["1-1"]

    def caught_up(replica: Wire) -> dict[bytes, Any]:
        replica.call(b"REPLICAOF", b"127.0.0.1", port[1])
        redis8.call(b"INCR", b"mark")
        wait_until(lambda: replica.call(b"GET", b"mark") == redis8.call(b"GET", b"mark"), "it catches up")
        return replicated(replica)

    with (
        NodeServer() as node,
        node.connect() as mine,
        RedisServer(peer="redis-8") as peer,
        peer.connect() as its,
    ):
        for _ in range(max(5, SEQUENCES // 20)):
            for _ in range(300):
                clock.advance(1)
                reply = decoded(redis8.call(*words_of(random_line(rng, ids, idempotent=True))))
                if isinstance(reply, bytes) and len(reply) > 13:
                    ids.append(reply.decode())
            assert caught_up(mine) == caught_up(its)
    assert b"sync_full:2\r" in redis8.call(b"INFO", b"stats")
