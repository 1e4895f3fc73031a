"""Bloom filters forget no item, keep their error rate, and have the same bits on a replica."""

from __future__ import annotations

import struct

import pytest
import redis

from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.rdb import Decoder, SnapshotError, SnapshotWriter
from node.engine.memory.checkpoints import Job, set_debug_halts
from node.engine.requests.reply import OK
from node.engine.scripts.long_work import LongWork
from tests.support.module_values import Node, words_of
from tests.support.oracle import NodeServer, Ours
from tests.support.waiting import wait_until

FIXED_SEED = "bf.bloom-use-random-seed=no"
# The crate bloomfilter 3.0.1, which valkey-bloom uses, made this from ITEMS: capacity 10, error rate 0.01.
ITEMS = (b"", b"a", b"12345678", b"x" * 300)
BITMAP = bytes.fromhex(
    "010c0000000000000007000000590ff522ea7811daa714d8093b3e7bd91d898a733e988887307f97cd28073383"
    "920850546464811000012e30"
)
DUMP = struct.pack("<BIdd?QQ", 1, 2, 0.01, 0.5, False, 1, len(BITMAP)) + BITMAP + struct.pack("<qq", 4, 10)
EMPTY = DUMP[:30] + struct.pack("<Q", 45) + BITMAP[:45] + DUMP[-16:]


def items(prefix: str, count: int) -> str:
    return " ".join(f"{prefix}{number}" for number in range(count))


@pytest.mark.parametrize(
    ("settings", "low", "high"),
    [("0.01 10000 NONSCALING", 0.008, 0.012), ("0.1 10000", 0.09, 0.11), ("0.01 100", 0.01, 0.025)],
)
def test_no_item_is_lost_and_false_positives_keep_their_rate(settings: str, low: float, high: float) -> None:
    node = Node(FIXED_SEED)
    assert node.ask(f"BF.RESERVE k {settings}") == OK
    assert sum(node.ask(f"BF.MADD k {items('in', 10_000)}")) == node.ask("BF.CARD k")
    assert all(node.ask(f"BF.MEXISTS k {items('in', 10_000)}"))
    assert low < sum(node.ask(f"BF.MEXISTS k {items('out', 30_000)}")) / 30_000 < high


def test_a_filter_of_valkey_has_the_same_bits() -> None:
    node = Node(FIXED_SEED, "bf.bloom-capacity=10")
    node.call(b"BF.MADD", b"k", *ITEMS)
    assert BITMAP in node.ask("DUMP k")
    assert node.value(b"BF.LOAD", b"loaded", DUMP) == OK
    assert node.ask("DUMP loaded") == node.ask("DUMP k")
    node.ask("CONFIG SET bf.bloom-memory-usage-limit 100")
    assert b"memory limit" in node.call(b"BF.LOAD", b"large", DUMP)


def test_a_truncated_dump_is_refused_and_a_damaged_one_does_no_harm() -> None:
    node = Node("bf.bloom-memory-usage-limit=1mb")
    uses = [words_of(line) for line in (f"BF.MADD k {items('a', 20)}", "BF.INFO k", "DUMP k", "DEL k")]
    for at in range(len(DUMP)):
        assert node.call(b"BF.LOAD", b"k", DUMP[:at]).startswith(b"-ERR bloom object decoding failed")
        for byte in (b"\0", b"\2", b"\x7f", b"\xff"):
            node.pipeline([[b"BF.LOAD", b"k", DUMP[:at] + byte + DUMP[at + 1 :]], *uses])
            node.pipeline([[b"BF.LOADPART", b"k", b"EMPTY", EMPTY[:at] + byte + EMPTY[at + 1 :]], *uses])
    assert node.used_bytes() == 0


ERRORS = {
    "BF.RESERVE k 0.1 1": "item exists",
    "BF.RESERVE n x 1": "bad error rate",
    "BF.RESERVE n 1 1": "(0 < error rate range < 1)",
    "BF.RESERVE n 0.1 0": "larger than 0",
    "BF.RESERVE n 0.1 -1": "bad capacity",
    "BF.RESERVE n 0.1 9223372036854775807": "memory limit",
    "BF.RESERVE n 0.1 1 EXPANSION 4294967296": "bad expansion",
    "BF.RESERVE n 0.1 1 EXPANSION": "syntax error",
    "BF.RESERVE n 0.1 1 EXPANSION 2 NONSCALING": "wrong number",
    "BF.INSERT n NOCREATE ITEMS a": "not found",
    "BF.INSERT n ITEMS": "wrong number",
    "BF.INSERT n ERROR": "wrong number",
    "BF.INSERT n SEED short": "invalid seed",
    "BF.INSERT n TIGHTENING 0": "(0 < tightening ratio range < 1)",
    "BF.INSERT n OTHER": "unknown argument",
    "BF.INSERT n NONSCALING EXPANSION 2": "together",
    "BF.INSERT n EXPANSION 2 NONSCALING": "together",
    "BF.INSERT n NONSCALING VALIDATESCALETO 5": "together",
    "BF.INSERT n VALIDATESCALETO 26214301": "exceed memory limit",
    "BF.INSERT n EXPANSION 1 VALIDATESCALETO 101601": "degrade to 0",
    "BF.INSERT n EXPANSION 1 TIGHTENING 0.99 VALIDATESCALETO 102401": "max number of filters",
    "BF.ADD k b": "non scaling filter is full",
    "BF.INFO n": "not found",
    "BF.INFO k TIGHTENING": "invalid information value",
    "BF.LOADPART k 1 xx": "within one sub-filter",
    "BF.LOADPART k -1 x": "within one sub-filter",
    "BF.LOADPART n 0 x": "not found",
    "BF.LOAD k x": "BUSYKEY",
    "BF.LOAD n x": "Unsupported version",
    "CONFIG SET bf.bloom-fp-rate nan": "above 0 and below 1",
    **dict.fromkeys(("BF.ADD s a", "BF.EXISTS s a", "BF.CARD s", "BF.RESERVE s 0.1 1"), "WRONGTYPE"),
}


def test_a_refused_command_names_the_reason_and_changes_nothing() -> None:
    node = Node(FIXED_SEED)
    node.feed(b"SET s v\r\nBF.INSERT k CAPACITY 1 NONSCALING ITEMS a\r\n")
    before = node.digest()
    for line, text in ERRORS.items():
        assert text.encode() in node.call(*words_of(line)), line
    assert [node.ask("BF.MEXISTS n a b"), node.ask("BF.CARD n")] == [[0, 0], 0]
    assert node.digest() == before
    assert node.ask("BF.INSERT n VALIDATESCALETO 26214300") == []
    assert node.ask("BF.INFO n MAXSCALEDCAPACITY") == 26214300


def test_a_replica_with_other_parameters_gets_the_same_bits_and_no_refused_item() -> None:
    primary = Node("bf.bloom-memory-usage-limit=1000", "bf.bloom-fp-rate=1e-3", "bf.bloom-expansion=3")
    replica = Node("bf.bloom-memory-usage-limit=0", "bf.bloom-capacity=7", "bf.bloom-tightening-ratio=0.9")
    primary.engine.effects.activate()
    primary.feed(b"BF.ADD a x\r\nBF.ADD b x\r\nBF.RESERVE c 0.3 5 NONSCALING\r\nBF.ADD c x\r\n")
    assert primary.ask("DUMP a") != primary.ask("DUMP b")  # the seeds
    assert [primary.ask("BF.INFO a ERROR"), primary.ask("BF.INFO a EXPANSION")] == [b"0.001", 3]
    for key in "ad":
        assert primary.call(*words_of(f"BF.MADD {key} {items('i', 2000)}")).endswith(b"memory limit\r\n")
    replica.apply(primary.engine.effects.read(0, 1 << 20))
    assert replica.digest() == primary.digest()


def test_a_snapshot_misses_later_sub_filters_and_fails_alone_if_it_falls_behind() -> None:
    node, loaded = Node(), Node()
    node.ask(f"BF.INSERT k CAPACITY 200 ERROR 1e-200 EXPANSION 4 ITEMS {items('a', 990)}")
    before = node.digest()
    writer, slow = (SnapshotWriter(node.engine.keyspace, {}, limit_bytes=each) for each in (1 << 24, 1000))
    assert all(node.ask(f"BF.MADD k {items('b', 20)}"))
    assert node.ask("BF.INFO k FILTERS") == 3
    assert not writer.step(1 << 24)
    Decoder(loaded.engine.keyspace, keep_expired=True).feed(writer.take())
    assert loaded.digest() == before
    with pytest.raises(SnapshotError, match="changed faster"):
        slow.step(1 << 24)


def test_a_filter_moves_in_parts_and_a_replica_can_join_halfway() -> None:
    source, target, replica = Node(), Node(), Node()
    source.ask(f"BF.INSERT k ERROR 1e-200 ITEMS {items('a', 990)}")
    move = SlotWriter(source.engine.keyspace, range(16384), limit_bytes=1 << 24)
    assert move.step(30_000)
    target.apply(move.take())
    halfway, sync = target.digest(), SnapshotWriter(target.engine.keyspace, {}, limit_bytes=1 << 24)
    assert not move.step(1 << 24)
    target.apply(rest := move.take())
    assert not sync.step(1 << 24)
    Decoder(replica.engine.keyspace, keep_expired=True).feed(sync.take())
    assert replica.digest() == halfway
    replica.apply(rest)
    assert source.digest() == target.digest() == replica.digest() != halfway


def test_a_huge_filter_counts_at_once_and_is_freed_in_steps() -> None:
    node = Node()
    node.ask("BF.INSERT k CAPACITY 10000000 ITEMS a")
    assert 11_900_000 < node.ask("BF.INFO k SIZE") < node.used_bytes() < 12_000_000
    node.ask("DEL k")
    assert node.engine.keyspace.free_some(1000)
    assert node.used_bytes() == 0


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_works_unmodified(node_server: NodeServer, protocol: int) -> None:
    with redis.Redis(port=node_server.port, protocol=protocol, decode_responses=True) as client:
        bloom = client.bf()
        assert bloom.create("bloom", 0.0001, 1000, expansion=4)
        assert [bloom.add("bloom", "a"), bloom.madd("bloom", "a", "b")] == [1, [0, 1]]
        assert [bloom.exists("bloom", "a"), bloom.mexists("bloom", "b", "c")] == [1, [1, 0]]
        assert bloom.insert("fixed", ["a"], capacity=5, error=0.01, noScale=True) == [1]
        assert bloom.card("bloom") == 2
        field = "expansionRate" if protocol == 2 else "Expansion rate"
        assert [bloom.info("bloom")[field], bloom.info("fixed")[field]] == [4, None]
        assert client.delete("bloom", "fixed") == 2


@pytest.mark.parametrize("command", [b"BF.MADD", b"BF.MEXISTS"])
def test_hashing_long_items_counts_as_work(ours: Ours, command: bytes) -> None:
    item = b"x" * 10_000
    ours.call(b"BF.ADD", b"k", item)
    wait_until(ours.pump.measure_ticks)
    turns, halt_count = LongWork(ours.pump), 0
    set_debug_halts(len(item))
    try:
        job = Job(lambda: ours.call(command, b"k", *[item] * 50))
        while turns.halted:
            halt_count += 1
            turns.run(0, 0)
    finally:
        set_debug_halts(0)
        turns.close()
    assert job.result().startswith(b"*50")
    assert halt_count >= 25
