"""A producer's retry adds nothing, wherever its stream has gone in between; expired ids free their memory."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from node.engine.data.audit import audit
from node.engine.data.idempotency_expiry import expire_idempotent_ids, idempotent_stream
from node.engine.data.rdb import Decoder, SnapshotError, SnapshotWriter
from node.engine.memory.crc64 import crc64
from tests.node.persistence.parts import Lasting
from tests.support.engines import Clocked, answers
from tests.support.waiting import wait_until


def send(node: Clocked, numbers: range, *, key: str = "s", producers: int = 30) -> list[bytes]:
    return node.pipeline([f"XADD {key} IDMP p{n % producers} {n} * a b".encode().split() for n in numbers])


def info(node: Clocked, key: str = "s") -> dict[bytes, Any]:
    reply: Any = node.value(b"XINFO", b"STREAM", key.encode())
    return dict(zip(reply[::2], reply[1::2], strict=True))


def sweep(node: Clocked, after_ms: int) -> int:
    """Returns the number of steps."""
    node.advance(after_ms)
    steps = 1
    while expire_idempotent_ids(node.engine.keyspace, 100):
        steps += 1
    return steps


def apply(node: Clocked, data: bytes) -> None:
    link = node.connect()
    link.start_applying(0)
    link.feed(data)
    assert not link.applied_failure


def test_only_the_newest_ids_are_kept_and_only_for_their_duration() -> None:
    node = Clocked("stream-idmp-maxsize=50", "stream-idmp-duration=2")
    ids = send(node, range(1000), producers=1)
    node.advance(2000)
    assert send(node, range(950, 1000), producers=1) == ids[950:]
    assert send(node, range(949, 950), producers=1)[0] not in ids
    node.advance(1)
    again = send(node, range(990, 1000), producers=1)
    assert not set(again) & set(ids)
    assert send(node, range(990, 1000), producers=1) == again
    assert audit(node.engine.keyspace) == []


@pytest.mark.parametrize(
    ("move", "key"),
    [
        ("EXPIRE s 1000", "s"),
        ("RENAME s t", "t"),
        ("COPY s t|SET s x", "t"),
        ("MOVE s 1|SELECT 1", "s"),
        ("SWAPDB 0 1|SELECT 1", "s"),
    ],
)
def test_ids_follow_their_key_count_as_memory_and_are_freed_in_steps(move: str, key: str) -> None:
    node = Clocked()
    ids = send(node, range(1500))
    answers(node, f"XTRIM s MAXLEN 0|{move}")
    sweep(node, 99_000)
    assert send(node, range(1500), key=key) == ids
    before: Any = node.value(b"MEMORY", b"USAGE", key.encode())
    assert sweep(node, 2000) > 10
    after: Any = node.value(b"MEMORY", b"USAGE", key.encode())
    assert after < 1000 < 1500 * 32 < before
    send(node, range(1), key=key)  # a stream that was swept empty is swept again
    sweep(node, 100_001)
    assert info(node, key)[b"pids-tracked"] == 0
    assert audit(node.engine.keyspace) == []
    assert idempotent_stream(node.engine.keyspace) is not None
    answers(node, f"DEL {key}")
    assert idempotent_stream(node.engine.keyspace) is None


@pytest.mark.parametrize("count", [40, 2000])  # in one piece, and in many
@pytest.mark.parametrize("change", ["PING", "XCFGSET s IDMP-MAXSIZE 3", "DEL s", "FLUSHALL"])
def test_a_snapshot_has_the_ids_of_its_first_moment(count: int, change: str) -> None:
    node, loaded = Clocked(), Clocked()
    keyspace = node.engine.keyspace
    ids = send(node, range(count))
    answers(node, "XGROUP CREATE s g 0|XREADGROUP GROUP g c COUNT 5 STREAMS s >|XTRIM s MAXLEN 3")
    wanted = info(node)
    writer, abandoned = (SnapshotWriter(keyspace, {}, limit_bytes=1 << 24) for _ in range(2))
    decoder = Decoder(loaded.engine.keyspace, keep_expired=True)
    more = True
    while more:
        send(node, range(count, count + 600), producers=3)
        answers(node, change)
        sweep(node, 60_000)
        keyspace.free_some(1000)
        more = writer.step(3000)
        data = writer.take()
        assert len(data) < 15_000
        for at in range(0, len(data), 7):
            decoder.feed(data[at : at + 7])
    abandoned.close()
    assert decoder.done
    assert info(loaded) == wanted
    assert send(loaded, range(count)) == ids
    while keyspace.free_some(1000):
        pass
    assert audit(keyspace) == audit(loaded.engine.keyspace) == []


def test_a_stream_that_gets_its_first_id_during_a_snapshot_keeps_the_old_format() -> None:
    node, loaded = Clocked(), Clocked()
    answers(node, "XADD s * a b|" * 600 + "XGROUP CREATE s g 0|XGROUP CREATECONSUMER s g c")
    wanted = info(node)
    writer = SnapshotWriter(node.engine.keyspace, {}, limit_bytes=1 << 24)
    send(node, range(3))
    assert not writer.step(1 << 20)
    Decoder(loaded.engine.keyspace, keep_expired=True).feed(writer.take())
    assert info(loaded) == wanted


def test_a_replica_with_other_parameters_and_a_slow_clock_gets_the_same_ids() -> None:
    primary, replica = Clocked(), Clocked("stream-idmp-maxsize=1")
    primary.engine.effects.activate()
    send(primary, range(90))
    sweep(primary, 200_000)
    ids = send(primary, range(90))
    apply(replica, primary.engine.effects.read(0, 1 << 20) or b"")
    assert info(replica) == info(primary)
    assert send(replica, range(90)) == ids


def test_a_duplicate_in_an_old_aof_of_redis_adds_nothing() -> None:
    node = Clocked()
    apply(node, b"XADD s IDMP p i 1-0 a b\r\nXADD s IDMP p i * a b\r\nXADD s IDMP p i 500000-0 a b\r\n")
    assert (info(node)[b"length"], info(node)[b"iids-duplicates"]) == (2, 1)


def test_a_truncated_payload_is_refused_and_a_damaged_one_does_no_harm() -> None:
    def restore(body: bytes) -> bytes:
        body += b"\x0d\0"
        return node.call(b"RESTORE", b"t", b"0", body + crc64(body).to_bytes(8, "little"), b"REPLACE")

    node = Clocked()
    send(node, range(4), producers=2)
    payload: Any = answers(node, "XTRIM s MAXLEN 0|DUMP s")[1]
    body = payload[:-10]
    assert restore(body) == b"+OK\r\n"
    for at in range(1, len(body)):
        assert restore(body[:at]) == b"-ERR Bad data format\r\n"
        for byte in (b"\0", b"\1", b"0", b"\x81", b"\xff"):
            restore(body[:at] + byte + body[at + 1 :])
            sweep(node, 1)
    while node.engine.keyspace.free_some(1000):
        pass
    assert audit(node.engine.keyspace) == []


def test_a_stream_of_redis_8_8_loads_unless_it_releases_what_is_not_pending() -> None:
    def load(released: bytes) -> Clocked:
        node = Clocked()
        empty_with_a_group = bytes(9) + b"\x01\x01g" + bytes(5)
        data = b"REDIS0014\xfe\0\x1b\x01s" + empty_with_a_group + released + b"@d@d\0\0\0\xff" + bytes(8)
        Decoder(node.engine.keyspace, keep_expired=True).feed(data)
        return node

    assert info(load(b"\0"))[b"groups"] == 1
    with pytest.raises(SnapshotError, match="not its group's"):
        load(b"\1" + bytes(16))


@pytest.mark.extended
def test_ids_survive_a_crash_in_the_aof_and_expire_by_themselves(tmp_path: Path) -> None:
    first, second = (f"XADD s IDMPAUTO p * a {n}".encode().split() for n in range(2))
    with Lasting(tmp_path, "appendonly=yes", "appendfsync=always").start() as node:
        ids = [node.call(*first)]
        node.call(b"BGREWRITEAOF")
        wait_until(lambda: node.info("aof_rewrite_in_progress") == "0", "the AOF is rewritten")
        ids.append(node.call(*second))
        node.kill()
        node.start()
        assert [node.call(*first), node.call(*second)] == ids
        node.call(b"XCFGSET", b"s", b"IDMP-DURATION", b"1")
        assert node.call(*first) not in ids
        with node.wire() as wire:
            wait_until(lambda: b"iids-tracked\r\n:0" in wire.call(b"XINFO", b"STREAM", b"s"), "it expires")
