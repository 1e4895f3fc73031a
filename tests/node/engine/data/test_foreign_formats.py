"""What newer servers and modules write for our types, and the types that are left behind."""

import json
import random
import sys

import cbor2
import pytest

from node.engine.data.rdb import Decoder, SnapshotError, UnsupportedData
from node.engine.structures.foreign_types import parse_types, type_of_payload
from tests.fuzz.mutation import mutate
from tests.fuzz.targets import Rdb
from tests.support import foreign_formats as foreign
from tests.support.oracle import Ours


def loaded(data, piece_bytes=1 << 20, **options):
    ours = Ours()
    decoder = Decoder(ours.engine.keyspace, keep_expired=True, **options)
    for at in range(0, len(data), piece_bytes):
        assert not decoder.done
        assert decoder.feed(data[at : at + piece_bytes]) == b""
    assert decoder.done
    return ours


def restored(value):
    ours = Ours()
    assert ours.call(b"RESTORE", b"k0", b"0", foreign.payload(value)) == b"+OK\r\n"
    return ours


def fields(ours):
    words = ours.value(b"HGETALL", b"k0")
    return dict(zip(words[::2], words[1::2], strict=True))


@pytest.mark.parametrize("value", foreign.HASHES_WITH_NAMES + foreign.HASHES_BY_TEMPLATE)
def test_a_compact_hash_becomes_an_ordinary_one(value):
    assert fields(loaded(foreign.snapshot(value), 1)) == foreign.HASH
    ours = Ours()
    reply = ours.call(
        b"RESTORE", b"k0", b"0", foreign.payload(value)[:-8] + bytes(8)
    )  # as HIMPORT is replicated
    if value in foreign.HASHES_WITH_NAMES:
        assert fields(ours) == foreign.HASH
    else:
        assert reply == b"-ERR Bad data format\r\n"


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (b"\x20\x08", "unknown template 8"),
        (b"\x1e" + foreign.listpack(7, b"a"), "3 fields and 1 values"),
        (b"\x1f\2", "unknown form"),
        (b"\x1f\1\2\1a\1a\1b\1b", "twice"),
        (foreign.json_value(b"\x81" * 200 + b"\0"), "too deeply"),
        (foreign.json_value(b"\x9b" + b"\xff" * 8), "too early"),
        (foreign.json_value({1: 2}), "no text"),
        (foreign.json_value([b"bytes"]), "no JSON value"),
        (foreign.json_value(cbor2.CBORTag(85, b"abc")), "packed array"),
        (foreign.bloom_value(options=1), "32-bit hash"),
        (foreign.bloom_value(foreign.BLOOM_FILTERS[::-1]), "number of items"),
        (foreign.ARRAY, "--skip-types"),
        (foreign.TIME_SERIES, "TSDB-TYPE.*--skip-types"),
    ],
)
def test_a_value_that_cannot_be_loaded_is_named(value, reason):
    with pytest.raises(SnapshotError, match=f"key b'k0'.*{reason}"):
        loaded(foreign.snapshot(value))


@pytest.mark.parametrize(
    ("written", "document"),
    [(foreign.DOCUMENT, foreign.DOCUMENT), (foreign.PACKED_ARRAYS, [[1.5, -2.0], [1.5]]), ("text", "text")],
)
def test_a_document_in_cbor_is_read_and_written_as_text(written, document):
    ours = loaded(foreign.snapshot(foreign.json_value(written)), 3)
    assert repr(json.loads(ours.value(b"JSON.GET", b"k0"))) == repr(document)
    assert ours.value(b"DUMP", b"k0").startswith(foreign.module_value("ReJSON-RL", 3)[:-1])


def test_a_filter_of_redisbloom_keeps_its_items_and_grows_to_the_same_bits():
    whole = loaded(foreign.snapshot(foreign.bloom_value()), 5)
    dump = whole.value(b"DUMP", b"k0")
    for ours in (whole, restored(dump[:-10])):
        assert ours.value(b"BF.MEXISTS", b"k0", *foreign.BLOOM_ITEMS, b"other") == [1] * 35 + [0]
    grown = restored(foreign.bloom_value(foreign.BLOOM_FILTERS[:1]))
    grown.call(b"BF.MADD", b"k0", *foreign.BLOOM_ITEMS)
    assert grown.value(b"DUMP", b"k0") == dump
    fixed = restored(foreign.bloom_value(foreign.BLOOM_FILTERS[:1], options=13))
    assert b"is full" in fixed.call(b"BF.ADD", b"k0", b"other")


def test_a_released_entry_stays_pending():
    ((entry, consumer, _, deliveries),) = restored(foreign.RELEASED).value(
        b"XPENDING", b"k0", b"g", b"-", b"+", b"9"
    )
    assert (entry, consumer, deliveries) == (b"0-1", b"", 2)


@pytest.mark.parametrize("piece_bytes", [1, 1 << 20])
def test_named_types_are_left_behind_with_their_expiry(piece_bytes):
    data = foreign.snapshot(foreign.ARRAY, foreign.TIME_SERIES, foreign.json_value(1), foreign.bloom_value())
    data = data.replace(b"\7\2k1", b"\xfc" + b"\x7f" * 8 + b"\7\2k1")
    left = []
    types = parse_types("array,timeseries,BLOOM")
    ours = loaded(data, piece_bytes, skip_types=types, on_skip=lambda *key: left.append(key))
    assert left == [(0, b"k0", "array"), (0, b"k1", "TSDB-TYPE"), (0, b"k3", "MBbloom--")]
    assert (ours.value(b"KEYS", b"*"), ours.value(b"TTL", b"k2")) == ([b"k2"], -1)
    assert [type_of_payload(each) for each in (foreign.ARRAY, foreign.TIME_SERIES, b"\0\1a")] == [
        *types[:2],
        "",
    ]


@pytest.mark.parametrize("text", ["", "hash", "ReJSON-RL", "vectorset", "array,"])
def test_our_own_types_cannot_be_left_behind(text):
    with pytest.raises(ValueError, match="timeseries"):
        parse_types(text)


def head_of(version):
    return (b"REDIS%04d" if version < 80 else b"VALKEY%03d") % version


@pytest.mark.parametrize("version", [17, 18, 79, 81, 82, 100])
def test_a_newer_version_with_known_types_is_read(version):
    value = b"\4\1\1f\1v"
    ours = loaded(foreign.snapshot(value, head=head_of(version)))
    assert ours.call(b"RESTORE", b"k1", b"0", foreign.payload(value, version)) == b"+OK\r\n"
    assert [ours.value(b"HGET", key, b"f") for key in (b"k0", b"k1")] == [b"v", b"v"]

    library = b"#!lua name=l\nredis.register_function('f', function() return 7 end)"
    ours.call(b"FUNCTION", b"RESTORE", foreign.payload(b"\xf5" + foreign.text(library), version))
    assert ours.value(b"FCALL", b"f", b"0") == 7


@pytest.mark.parametrize(("version", "is_taken"), [(14, False), (15, True), (17, True), (81, False)])
def test_only_newer_redis_may_leave_out_the_checksum_of_a_payload(version, is_taken):
    payload = foreign.payload(b"\0\1v", version)[:-8] + bytes(8)
    assert (Ours().call(b"RESTORE", b"k", b"0", payload) == b"+OK\r\n") == is_taken


@pytest.mark.parametrize(
    ("version", "kind", "name"),
    [
        (17, 33, "Roaring bitmap"),
        (17, 34, "expiring members"),
        (17, 35, "expiring members"),
        (17, 36, "GCRA"),
        (17, 241, "BLESS"),
        (18, 37, "type 37"),
        (18, 239, "type 239"),
        (81, 23, "path hash"),
        (82, 24, "type 24"),
        (82, 241, "type 241"),
        (82, 242, "type 242"),
    ],
)
def test_what_a_newer_version_adds_is_refused_by_name(version, kind, name):
    value = bytes([kind]) + b"\1v"
    data = foreign.snapshot(b"\0\1v", value, head=head_of(version))
    for file in (data, foreign.compressed(data)):
        with pytest.raises(UnsupportedData, match=f"{name}.* remove such data"):
            loaded(file)

    ours = restored(b"\0\3old")
    assert name.encode() in ours.call(b"RESTORE", b"k0", b"0", foreign.payload(value, version), b"REPLACE")
    assert ours.value(b"GET", b"k0") == b"old"


def test_a_compressed_file_is_complete_only_with_its_frame():
    large = b"\0" + foreign.text(b"x" * 1_000_000)
    data = foreign.compressed(foreign.snapshot(foreign.HASHES_BY_TEMPLATE[0], large))
    for piece_bytes in (1, 1000, 1 << 20):
        ours = loaded(data, piece_bytes)
        assert (fields(ours), ours.value(b"STRLEN", b"k1")) == (foreign.HASH, 1_000_000)
    assert Decoder(Ours().engine.keyspace, keep_expired=True).feed(data + b"more") == b"more"
    for damaged, reason in (
        (data[:-1] + bytes([data[-1] ^ 1]), "frame is damaged"),
        (b"VCS\1\2" + data[5:], "only LZ4"),
        (foreign.compressed(foreign.snapshot()[:-1]), "in the middle"),
        (foreign.compressed(foreign.snapshot() + b"x"), "goes on"),
    ):
        with pytest.raises(SnapshotError, match=reason):
            loaded(damaged)


def test_without_lz4_a_compressed_file_says_what_to_install(monkeypatch):
    data = foreign.compressed(foreign.snapshot())
    monkeypatch.setitem(sys.modules, "lz4.frame", None)
    with pytest.raises(SnapshotError, match="pip install lz4"):
        loaded(data)


def test_damage_is_refused_or_gives_a_sound_value():
    chance, target = random.Random(1), Rdb()
    for _ in range(6_000):
        value = mutate(chance, chance.choice(foreign.VALUES), chance.choice(foreign.VALUES), target.words)
        data = foreign.snapshot(value)
        if chance.random() < 0.1:
            data = mutate(chance, foreign.compressed(data, checksum=False), b"", target.words)
        target.run(data)
