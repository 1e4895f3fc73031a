"""Snapshots: round trips in any split, damage at every byte, and both ways with a real redis-server."""

from __future__ import annotations

import gc
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st

from client.ports import free_port
from foundation.slots import slot_of
from node.engine.data.accounts import HeapAccounts
from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SLOTS_ARRIVING, Decoder, SnapshotError, SnapshotWriter
from node.engine.memory.crc64 import crc64
from tests.support.halts import Intruders
from tests.support.oracle import Ours
from tests.support.peers import SYSTEM, needs, program
from tests.support.processes import ServerProcess, has_loaded
from tests.support.protocol import request
from tests.support.seeds import seeds

LIMIT = 64 << 20
NOW_MS = 1_700_000_000_000
Contents = dict[tuple[int, bytes], tuple[bytes, int]]


def keyspace_with(contents: Contents) -> Keyspace:
    keyspace = Keyspace(clock_ms=NOW_MS)
    for (database, key), (value, expire_ms) in contents.items():
        keyspace.set(database, key, value, expire_ms)
    return keyspace


def contents_of(keyspace: Keyspace) -> Contents:
    found: Contents = {}
    for database in range(keyspace.database_count):
        cursor = 0
        while True:
            cursor, keys = keyspace.scan(database, cursor, 1000)
            for key in keys:
                value = keyspace.get(database, key)
                assert value is not None
                found[database, key] = (value, keyspace.expiry_ms(database, key))
            if cursor == 0:
                break
    return found


def encoded(keyspace: Keyspace, step_bytes: int = 1 << 16, *, newest_version: int = 12) -> bytes:
    pieces = []
    with SnapshotWriter(
        keyspace, {b"redis-ver": b"7.2.4"}, limit_bytes=LIMIT, newest_version=newest_version
    ) as writer:
        while writer.step(step_bytes):
            pieces.append(writer.take())
        pieces.append(writer.take())
        assert writer.written_bytes == sum(map(len, pieces))
    return b"".join(pieces)


def test_a_step_ends_with_the_entry_that_makes_it_long_enough() -> None:
    keyspace = Keyspace(clock_ms=NOW_MS)
    for number in range(100):
        keyspace.set(0, b"%d" % number, b"v" * 100_000)
    taken = 0
    with SnapshotWriter(keyspace, {}, limit_bytes=LIMIT) as writer:
        more = True
        while more:
            more = writer.step(150_000)
            piece = writer.take()
            assert len(piece) <= 150_000 + 100_100
            taken += len(piece)
    assert 100 * 100_000 <= taken <= 100 * 100_100


@pytest.mark.parametrize("seed", seeds(6))
def test_long_strings_leave_in_pieces_and_keep_their_old_value(seed: int) -> None:
    node, roll = Ours(), random.Random(seed)
    keyspace, names = node.engine.keyspace, [b"%d" % number for number in range(5)]
    for name in names:
        node.call(b"SET", name, roll.randbytes((1 << 20) + roll.randrange(1 << 19)))
    node.call(b"SADD", b"set", *(b"m%d" % number for number in range(3000)))  # strings wait behind it
    before, pieces, more = digest(keyspace), [], True
    with SnapshotWriter(keyspace, {}, limit_bytes=1 << 20) as writer:
        node.call(b"SADD", b"set", b"new")
        while more:
            more = writer.step(4000)
            pieces.append(writer.take())
            name, other = roll.sample(names, 2)
            changes = (
                (b"SETRANGE", name, b"1000000", b"x"), (b"APPEND", name, b"x"), (b"DEL", name),
                (b"BITOP", b"NOT", name, name), (b"BITOP", b"XOR", name, name, other),
                (b"RENAME", name, other), (b"PING",), (b"PING",),
            )  # fmt: skip
            node.call(*roll.choice(changes))
    assert max(map(len, pieces)) < 300_000
    assert digest(decoded(b"".join(pieces))) == before
    with SnapshotWriter(keyspace, {}, limit_bytes=1 << 20):  # an abandoned one frees what it has pinned
        node.call(b"DEL", *names)
    assert HeapAccounts(keyspace).loose == 0


def decoded(data: bytes, piece_bytes: int = 1 << 20, *, keep_expired: bool = False) -> Keyspace:
    keyspace = Keyspace(clock_ms=NOW_MS)
    decoder = Decoder(keyspace, keep_expired=keep_expired)
    for at in range(0, len(data), piece_bytes):
        assert decoder.feed(data[at : at + piece_bytes]) == b""
    assert decoder.done
    assert decoder.offset == len(data)
    return keyspace


def finished(body: bytes, head: bytes = b"REDIS0011") -> bytes:
    data = head + body + b"\xff"
    return data + crc64(data).to_bytes(8, "little")


VALUES = st.one_of(
    st.binary(max_size=80),
    st.integers(-(1 << 63), (1 << 63) - 1).map(lambda number: b"%d" % number),
    st.sampled_from(
        [b"-129", b"-128", b"127", b"128", b"-32769", b"32767", b"2147483648", b"007", b"+1", b"-0"]
    ),
    st.integers(60, 70000).map(lambda size: b"x" * size),
)
CONTENTS = st.dictionaries(
    st.tuples(st.integers(0, 15), st.binary(max_size=20)),
    st.tuples(VALUES, st.one_of(st.just(-1), st.integers(NOW_MS + 1, NOW_MS + (1 << 40)))),
    max_size=30,
)


@given(contents=CONTENTS, step_bytes=st.integers(1, 200), piece_bytes=st.integers(1, 300))
@pytest.mark.extended
def test_a_snapshot_loads_in_chunks_of_any_size(
    contents: Contents, step_bytes: int, piece_bytes: int
) -> None:
    data = encoded(keyspace_with(contents), step_bytes)
    assert contents_of(decoded(data, piece_bytes)) == contents


def test_a_snapshot_is_the_moment_it_began() -> None:
    contents: Contents = {(0, b"key:%d" % number): (b"old", -1) for number in range(2000)}
    keyspace = keyspace_with(contents)
    pieces = []
    with SnapshotWriter(keyspace, {}, limit_bytes=LIMIT) as writer:
        for number in range(2000):
            more = writer.step(1) if number % 10 == 0 else True
            if number % 3 == 0:
                keyspace.set(0, b"key:%d" % (1999 - number), b"new")
            else:
                keyspace.delete(0, b"key:%d" % number)
            keyspace.set(1, b"fresh:%d" % number, b"new")
            pieces.append(writer.take())
            assert more
        while writer.step(1 << 16):
            pieces.append(writer.take())
        pieces.append(writer.take())
    assert contents_of(decoded(b"".join(pieces))) == contents


def test_a_reader_that_stands_still_ends_the_snapshot_not_the_writes() -> None:
    keyspace = keyspace_with({(0, b"%d" % number): (bytes(1000), -1) for number in range(1000)})
    with SnapshotWriter(keyspace, {}, limit_bytes=50_000) as writer:
        for number in range(1000):
            keyspace.set(0, b"%d" % number, b"new")
        assert len(writer.take()) < 60_000
        with pytest.raises(SnapshotError, match="limit is 50000"):
            writer.step(1 << 20)
    assert keyspace.get(0, b"999") == b"new"


def test_what_follows_the_end_is_given_back() -> None:
    data = encoded(keyspace_with({(0, b"a"): (b"1", -1)}))
    decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=False)
    assert decoder.feed(data[:-3]) == b""
    assert not decoder.done
    assert decoder.feed(data[-3:] + b"*1\r\n") == b"*1\r\n"
    assert decoder.done
    assert decoder.feed(b"more") == b"more"
    assert decoder.aux == {b"redis-ver": b"7.2.4"}


def test_the_time_of_an_entry_decides_whether_it_is_loaded() -> None:
    data = encoded(keyspace_with({(0, b"past"): (b"1", NOW_MS - 1), (0, b"future"): (b"2", NOW_MS + 1)}))
    keyspace = Keyspace(clock_ms=NOW_MS)
    decoder = Decoder(keyspace, keep_expired=False)
    decoder.feed(data)
    assert (decoder.key_count, decoder.expired_count) == (1, 1)
    assert contents_of(keyspace) == {(0, b"future"): (b"2", NOW_MS + 1)}
    assert decoded(data, keep_expired=True).size(0) == 2


def test_old_seconds_and_eviction_notes_are_read() -> None:
    entry = (
        b"\xfd"
        + (NOW_MS // 1000 + 9).to_bytes(4, "little")
        + b"\xf9\x07"
        + b"\xf8\x40\x10"
        + b"\x00\x01k\x01v"
    )
    keyspace = decoded(finished(b"\xfe\x00\xfb\x01\x01" + entry), 1)
    assert contents_of(keyspace) == {(0, b"k"): (b"v", (NOW_MS // 1000 + 9) * 1000)}


AT_MS = 2_000_000_000_123
_AT = AT_MS.to_bytes(8, "little")
_LATER = (AT_MS + 77).to_bytes(8, "little")
_NEVER = b"\xff" * 8
# Hashes small {a: 1, b: text} and big {a: 1, b: text, c: x}: a expires at AT_MS, in big also b, 77 ms later.
HASHES_THAT_EXPIRE = {
    "Redis 8": (
        b"REDIS0012",
        b"\x19\x05small" + _AT + b"!!\0\0\0\x06\0\x81a\x02\x01\x01\xf4" + _AT
        + b"\t\x81b\x02\x84text\x05\0\x01\xff"
        b"\x18\x03big" + _AT + b"\x03\0\x01c\x01x@N\x01b\x04text\x01\x01a\xc0\x01",
    ),
    "a preview of Redis 7.4": (
        b"REDIS0012",
        b"\x17\x05small!!\0\0\0\x06\0\x81a\x02\x01\x01\xf4" + _AT + b"\t\x81b\x02\x84text\x05\0\x01\xff"
        b"\x16\x03big\x03\0\x01c\x01x"
        b"\x81" + _LATER[::-1] + b"\x01b\x04text\x81" + _AT[::-1] + b"\x01a\xc0\x01",
    ),
    "Valkey 9": (
        b"VALKEY080",
        b"\x16\x05small\x02\x01a\xc0\x01" + _AT + b"\x01b\x04text" + _NEVER
        + b"\x16\x03big\x03\x01a\xc0\x01" + _AT
        + b"\x01b\x04text" + _LATER + b"\x01c\x01x" + _NEVER,
    ),
}  # fmt: skip


def hashes_that_expire() -> Keyspace:
    """The same, made by commands."""
    node = Ours()
    for line in (
        "HSET small a 1 b text",
        f"HPEXPIREAT small {AT_MS} FIELDS 1 a",
        "HSET big a 1 b text c x",
        f"HPEXPIREAT big {AT_MS} FIELDS 1 a",
        f"HPEXPIREAT big {AT_MS + 77} FIELDS 1 b",
    ):
        node.call(*line.encode().split())
    return node.engine.keyspace


@pytest.mark.parametrize("writer", HASHES_THAT_EXPIRE)
@pytest.mark.parametrize("piece_bytes", [1, 7, 1000])
def test_fields_that_expire_are_read_from_everybody(writer: str, piece_bytes: int) -> None:
    head, body = HASHES_THAT_EXPIRE[writer]
    loaded = decoded(finished(body, head), piece_bytes)
    assert digest(loaded) == digest(hashes_that_expire())
    assert audit(loaded) == []


@pytest.mark.parametrize(
    ("newest_version", "head"), [(12, b"REDIS0012"), (80, b"VALKEY080"), (81, b"VALKEY080")]
)
def test_fields_that_expire_are_written_for_whoever_knows_them(newest_version: int, head: bytes) -> None:
    keyspace = hashes_that_expire()
    data = encoded(keyspace, newest_version=newest_version)
    assert data.startswith(head)
    assert digest(decoded(data)) == digest(keyspace)


def test_fields_that_expire_are_not_written_for_others() -> None:
    with pytest.raises(SnapshotError, match=r"in database 0 has a field that expires.*version 11 cannot"):
        encoded(hashes_that_expire(), newest_version=11)


def test_a_file_says_no_more_than_it_needs() -> None:
    node = Ours()

    def version() -> bytes:
        return encoded(node.engine.keyspace, newest_version=11)[:9]

    node.call(b"HSET", b"h", b"f", b"v")
    assert version() == b"REDIS0009"
    node.call(b"HEXPIRE", b"h", b"100", b"FIELDS", b"1", b"f")
    node.call(b"HPERSIST", b"h", b"FIELDS", b"1", b"f")
    assert version() == b"REDIS0009"
    node.call(b"XADD", b"s", b"*", b"f", b"v")
    assert version() == b"REDIS0010"
    node.call(b"FLUSHALL")
    assert version() == b"REDIS0009"


@pytest.mark.parametrize("piece_bytes", [1, 1000])
def test_what_has_no_place_here_is_passed_over_and_named(piece_bytes: int) -> None:
    head, key = b"VALKEY080", b"\x00\x01k\x01v"
    code = b"#!lua name=events\nredis.register_function('f', function() return 1 end)"
    module = b"\xf7\x81" + (sum(1 << (10 + 6 * place) for place in range(9)) | 3).to_bytes(8, "big")
    values = b"\x02\x01" + b"\x01\x05" + b"\x03abcd" + b"\x04" + bytes(8) + b"\x05\x03abc" + b"\x00"
    body = (
        b"\xf5\x40"
        + bytes([len(code)])
        + code
        + b"\xf5\x04code"
        + module
        + values
        + b"\xf3\x03job\x02\x00\x05\x07\x09"
        + b"\xf4\x07\x01\x00"
        + key
    )
    data = finished(body, head)
    keyspace = Keyspace(clock_ms=NOW_MS)
    decoder = Decoder(keyspace, keep_expired=False)
    for at in range(0, len(data), piece_bytes):
        decoder.feed(data[at : at + piece_bytes])
    assert decoder.done
    assert contents_of(keyspace) == {(0, b"k"): (b"v", -1)}
    assert decoder.functions == [code, b"code"]
    assert decoder.left_out == ["what the module BBBBBBBBB keeps beside the keys"]


@pytest.mark.parametrize("piece_bytes", [1, 1000])
def test_only_what_belongs_to_the_chosen_slots_is_loaded(piece_bytes: int) -> None:
    node = Ours()
    for number in range(200):
        node.call(b"SET", b"s%d" % number, b"v")
        node.call(b"RPUSH", b"l%d" % number, b"a", b"b")
        node.call(b"SADD", b"large%d" % (number % 4), *(b"%d" % each for each in range(700)))
    keyspace = node.engine.keyspace
    keyspace.set(0, b"mortal", b"v", keyspace.now_ms + 100_000)
    names = {name: slot_of(name) for name in keyspace.scan(0, 0, 10_000)[1]}
    data = encoded(keyspace)
    halves = []
    for slots in (range(8000), range(8000, 16384)):
        half = Keyspace(clock_ms=keyspace.now_ms + 100_001)
        decoder = Decoder(half, keep_expired=False, slots=slots)
        for at in range(0, len(data), piece_bytes):
            decoder.feed(data[at : at + piece_bytes])
        assert decoder.done
        assert decoder.slots_met == sorted(set(names.values()))
        assert decoder.key_count + decoder.expired_count + decoder.other_count == len(names)
        wanted = {name for name, slot in names.items() if slot in slots} - {b"mortal"}
        assert set(half.scan(0, 0, 10_000)[1]) == wanted
        assert audit(half) == []
        halves.append(half)
    node.call(b"DEL", b"mortal")
    assert (digest(halves[0]) + digest(halves[1])) % (1 << 64) == digest(keyspace)


def test_a_checksum_of_zero_is_not_checked() -> None:
    assert contents_of(decoded(b"REDIS0009\x00\x01k\x01v\xff" + bytes(8))) == {(0, b"k"): (b"v", -1)}


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"RE*IS0011", "does not begin with REDIS or VALKEY .at byte 0"),
        (b"X", "does not begin with REDIS"),
        (b"REDIS00x1", "not a number"),
        (b"REDIS0004", "RDB version 4 cannot be read, only 5 and later"),
        (finished(b"\x00\x01k\x01v")[:-1] + b"\x00", "the checksum is [0-9a-f]{16}, the bytes add up to"),
        (finished(b"\xfe\x10"), "database 16 does not exist here: there are 16"),
        (finished(b"\xfe\xc0\x01"), "a packed string stands where a number belongs"),
        (finished(b"\xfc" + b"\xff" * 8), "expiry of 18446744073709551615 ms"),
        (
            finished(b"\x06\x06mylist\x01"),
            "key b'mylist' in database 0: a module value .type 6. is",
        ),
        (finished(b"\x63\x01k"), "value of unknown type .type 99."),
        (b"VALKEY079", "RDB version 79 of Valkey cannot be read, only 80 and later"),
        (b"VALKEYx80", "not a number"),
        (b"VALK=Y080", "does not begin with"),
        (finished(b"\x17\x01k", b"VALKEY080"), "a path hash of Valkey 9.2 .type 23."),
        (finished(b"\x18\x01k", b"VALKEY080"), "value of unknown type .type 24."),
        (finished(b"\x07\x01k\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x09"), "key b'k' .* vectorset in version 9"),
        (finished(b"\x1c\x01k"), "a sparse array of Redis 8.8 .type 28."),
        (finished(b"\xf2\0\0\xf2\0\0", b"REDIS0015"), "template 0 is defined twice"),
        (finished(b"\xf6"), "functions of a preview"),
        (finished(b"\xf3"), "metadata of a module"),
        (finished(b"\xf2"), "unknown opcode 0xf2 .* .at byte 9"),
        (finished(b"\xf7\x01\x06"), "a module with a value of unknown kind 6"),
        (finished(b"\xf3\x01j\x80\x00\x01\x00\x00", b"VALKEY080"), "65536 ranges of slots"),
        (finished(b"\x16\x01h\x01\x01f\x01v" + b"\xfe" + b"\xff" * 7, b"VALKEY080"), "expiry of -2 ms"),
        (finished(b"\x19\x01h" + b"\xff" * 8), "expiry of -1 ms"),
        (finished(b"\x17\x01h" + b"\x0d\0\0\0\x02\0" + b"\x81f\x02\x81v\x02\xff"), "packed hash"),
        (finished(b"\x00\x81" + b"\xff" * 8), "a string of 18446744073709551615 bytes is longer"),
        (finished(b"\x00\x80\xff\xff\xff\xff"), "a string of 4294967295 bytes is longer"),
        (finished(b"\x00\x82"), "0x82 does not begin a length"),
        (finished(b"\x00\xc4"), "0xc4 does not begin a string"),
        (finished(b"\x00\x01k\xc3\x02\x7fab"), "0x7f|2 bytes of LZF cannot become 1|packed"),
        (finished(b"\x00\x01k\xc3\x03\x41\x09abc"), "3 bytes of LZF cannot become 265"),
        (finished(b"\x00\x01k\xc3\x03\x04\x20\x00\x00"), "a packed string of 4 bytes is damaged"),
    ],
)
@pytest.mark.parametrize("piece_bytes", [1, 1000])
def test_damage_is_named_with_its_place(data: bytes, message: str, piece_bytes: int) -> None:
    decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=False)

    def feed_all() -> None:
        for at in range(0, len(data), piece_bytes):
            decoder.feed(data[at : at + piece_bytes])

    with pytest.raises(SnapshotError, match=message):
        feed_all()
    assert not decoder.done
    with pytest.raises(SnapshotError, match=message):
        decoder.feed(b"")


def test_every_flipped_bit_and_every_cut_is_noticed() -> None:
    contents: Contents = {(3, b"number"): (b"12345", -1), (0, b"k"): (b"some text", NOW_MS + 5)}
    data = encoded(keyspace_with(contents))
    for at in range(len(data)):
        decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=True)
        decoder.feed(data[:at])
        assert not decoder.done
        for bit in range(8):
            damaged = bytearray(data)
            damaged[at] ^= 1 << bit
            decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=True)
            try:
                decoder.feed(bytes(damaged))
            except SnapshotError:
                continue
            assert not decoder.done  # a longer length waits for bytes that will not come


@given(noise=st.binary(max_size=200), piece_bytes=st.integers(1, 50))
def test_noise_is_refused_or_waits_for_more(noise: bytes, piece_bytes: int) -> None:
    decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=True)
    try:
        for at in range(0, len(noise), piece_bytes):
            decoder.feed(b"REDIS0011"[9 if at else 0 :] + noise[at : at + piece_bytes])
    except SnapshotError as error:
        assert "at byte" in str(error)  # noqa: PT017  # both outcomes are fine


@pytest.mark.parametrize("head", [b"\x00\x01k", b"\x01\x01l\x01", b"\x13\x01x\x01\x10" + bytes(16)])
def test_a_string_may_exceed_the_default_size_of_an_argument(head: bytes) -> None:
    decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=True)
    assert decoder.feed(b"REDIS0011" + head + b"\x80" + (600 << 20).to_bytes(4, "big") + b"abc") == b""
    assert not decoder.done


def test_the_garbage_collector_frees_a_half_loaded_value() -> None:
    keyspace = Keyspace()
    cycle = [Decoder(keyspace, keep_expired=True)]
    cycle.append(cycle)
    cycle[0].feed(b"REDIS0009\x02\x01k\x3f\x40\x50" + b"x" * 80)
    (builder,) = (each for each in gc.get_referents(cycle[0]) if type(each).__name__ == "Builder")
    gc.collect()  # puts the builder, which a variable holds, ahead of its decoder in the collector's list
    del builder, cycle
    gc.collect()
    assert keyspace.memory()["used_bytes"] == 0


@pytest.mark.parametrize("head", [b"\x12\x01\x02", b"\x1e"], ids=["list", "compact hash"])
def test_restore_can_halt_within_a_listpack(head: bytes) -> None:
    listpack = (207).to_bytes(4, "little") + b"\x64\x00" + b"\x07\x01" * 100 + b"\xff"
    payload = head + b"\x40\xcf" + listpack + b"\x0f\x00"
    payload += crc64(payload).to_bytes(8, "little")
    ours = Ours()
    intruders = Intruders(ours)
    intruders.feed(ours.session, request([b"RESTORE", b"k", b"0", payload]))
    assert intruders.halt_count >= 50


def test_an_announced_length_allocates_nothing() -> None:
    import resource

    before_kb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    for _ in range(200):
        decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=True)
        decoder.feed(b"REDIS0011\x00\x01k\x80\x1f\xff\xff\xffabc")  # says half a gigabyte, sends three bytes
        decoder = Decoder(Keyspace(clock_ms=NOW_MS), keep_expired=True)
        decoder.feed(b"REDIS0011\x00\x01k\xc3\x80\x01\x00\x00\x00\x80\x1f\xff\xff\xffabc")
    assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before_kb < 100_000


# --- the real thing -----------------------------------------------------------------------------------------


@contextmanager
def redis_server(directory: Path, *options: str) -> Iterator[redis.Redis]:
    port = free_port()
    words = [program(), "--port", str(port), "--dir", str(directory), "--save", "", *options]
    with ServerProcess("redis-server", words, directory / "log") as process:
        process.wait_ready(lambda: has_loaded(port))
        with redis.Redis(port=port, socket_timeout=30) as client:
            yield client


@pytest.mark.oracle
@pytest.mark.slow
@needs(SYSTEM)
def test_a_real_server_loads_what_we_write(tmp_path: Path) -> None:
    expire_ms = int(time.time() * 1000) + 3_600_000
    contents: Contents = {
        **{(0, b"key:%d" % number): (b"value %d" % number, -1) for number in range(1000)},
        **{
            (9, b"%d" % number): (b"%d" % number, expire_ms)
            for number in (0, -128, 40000, -(1 << 31), 1 << 40)
        },
        (2, b""): (b"", -1),
        (2, bytes(range(256))): (bytes(range(256)) * 300, -1),
        (2, b"k" * 70_000): (b"long key", expire_ms),
    }
    (tmp_path / "dump.rdb").write_bytes(encoded(keyspace_with(contents)))
    with redis_server(tmp_path) as client:
        assert client.info("keyspace")["db0"]["keys"] == 1000
        for (database, key), (value, expires_ms) in contents.items():
            client.execute_command("SELECT", database)
            assert client.get(key) == value
            assert client.execute_command("PEXPIRETIME", key) == expires_ms


@pytest.mark.oracle
@pytest.mark.slow
@needs(SYSTEM)
def test_we_load_what_a_real_server_writes(tmp_path: Path) -> None:
    with redis_server(tmp_path) as client:
        contents: Contents = {}
        values = [
            b"12",
            b"-300",
            b"70000",
            b"-3000000000",
            b"text",
            b"",
            b"again and again " * 500,
            bytes(30_000),
        ]
        for database in (0, 5):
            client.execute_command("SELECT", database)
            for number, value in enumerate(values):
                key = b"key:%d" % number
                expire_ms = NOW_MS * 2 + number if number % 2 else -1
                client.set(key, value)
                if expire_ms > 0:
                    client.pexpireat(key, expire_ms)
                contents[database, key] = (value, expire_ms)
        client.save()
        data = (tmp_path / "dump.rdb").read_bytes()
        assert len(data) < 5_000  # packed with LZF
        for piece_bytes in (1, 100, 1 << 20):
            assert contents_of(decoded(data, piece_bytes)) == contents


def test_a_cluster_takes_hidden_databases_from_its_own_members_only() -> None:
    """There lie slots on their way here; what is in such databases of others would be dropped."""
    stranger = finished(b"\xfe\x01")
    with pytest.raises(SnapshotError, match="database 1 does not exist here: there are 1"):
        Decoder(Keyspace(cluster=True, databases=1, hidden=2), keep_expired=True).feed(stranger)
    name = SLOTS_ARRIVING
    member = finished(b"\xfa" + bytes([len(name)]) + name + b"\x011\xfe\x01")
    Decoder(Keyspace(cluster=True, databases=1, hidden=2), keep_expired=True).feed(member)


@pytest.mark.parametrize("piece_bytes", [1 << 20, 1 << 30])
def test_a_large_string_takes_the_pages_of_the_buffer_and_not_the_callers(piece_bytes: int) -> None:
    contents = {(0, b"large"): (random.Random(0).randbytes(9 << 20), -1), (0, b"small"): (b"1", -1)}
    snapshot = encoded(keyspace_with(contents))
    checksum = crc64(snapshot)

    loaded = Keyspace(clock_ms=NOW_MS)
    decoder = Decoder(loaded, keep_expired=True)
    for at in range(0, len(snapshot), piece_bytes):
        decoder.feed(memoryview(snapshot)[at : at + piece_bytes])

    assert decoder.done
    assert (contents_of(loaded), crc64(snapshot)) == (contents, checksum)
