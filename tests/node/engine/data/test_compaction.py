"""Compaction: every block can move, nothing notices it, and the memory comes back."""

from __future__ import annotations

import itertools
import os
import random
import struct

import pytest

from client.topology import parse_fields
from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import TYPE_NAMES, Keyspace
from node.engine.data.rdb import Decoder, SnapshotWriter
from tests.support import collections_oracle
from tests.support.module_values import SAMPLES, words_of
from tests.support.oracle import Ours, decoded

EVERY_BLOCK = "debug-compaction=1000000"
needs_arenas = pytest.mark.skipif(
    "asan" in os.environ.get("LD_PRELOAD", ""), reason="the sanitizers' build has no arenas"
)


def _stream(count):
    lines = [f"XADD @ IDMP p{n % 5} i{n} * f {n}" for n in range(count)]
    lines += ["XGROUP CREATE @ g 0", "XGROUP CREATE @ h 0"]
    lines += [
        f"XREADGROUP GROUP {group} c{n} COUNT {count // 5 + 1} STREAMS @ >"
        for group in "gh"
        for n in range(4)
    ]
    return [*lines, "XREADGROUP GROUP g c0 COUNT 1 CLAIM 0 STREAMS @ >"]


# By type: commands that build a value of so many elements, and a different write for each number.
VALUES = {
    "string": (lambda count: [f"SET @ {'v' * 20 * count}"], lambda n: f"APPEND @ {n}"),
    "list": (
        lambda count: [f"RPUSH @ {n:0{20_000 if n == 50 else 90}}" for n in range(count)],
        lambda n: f"LSET @ {n * 31 % 600} {n}",
    ),
    "set": (lambda count: [f"SADD @ m{n}" for n in range(count)], lambda n: f"SREM @ m{n * 3}"),
    "zset": (lambda count: [f"ZADD @ {n % 97} m{n}" for n in range(count)], lambda n: f"ZINCRBY @ 5 m{n}"),
    "hash": (
        lambda count: [f"HSETEX @ EX 9999 FIELDS 1 f{n} {n:0{9000 if n == 50 else 9}}" for n in range(count)],
        lambda n: f"HSET @ f{n * 3} longer-{n:030}",
    ),
    "stream": (_stream, lambda n: f"XAUTOCLAIM @ g c{n % 7} 0 0 COUNT 3" if n % 2 else "XADD @ * f v"),
    **{name: (sample.build, sample.change) for name, sample in SAMPLES.items()},
}  # fmt: skip
TYPES = [name.decode() for name in TYPE_NAMES.values()]


def run(node, lines, key=b"k"):
    for line in lines:
        reply = node.call(*words_of(line, key))
        assert not reply.startswith(b"-"), (line[:80], reply)


def settle(node):
    while node.engine.keyspace.free_some(1000) | node.engine.compactor.work_some():
        pass


def wasted_bytes(node):
    memory = node.engine.keyspace.memory()
    return memory["held_bytes"] - memory["used_bytes"]


def info(node):
    return {name: value for name, value in parse_fields(node.call(b"INFO")).items() if "defrag" in name}


@pytest.mark.parametrize("count", [3, 4000])
@pytest.mark.parametrize("name", TYPES)
def test_each_type_moves_every_byte_that_it_holds(name, count):
    node = Ours()
    keyspace = node.engine.keyspace
    run(
        node, VALUES[name][0](min(count, 1000) if name in SAMPLES else count)
    )  # larger ones have mapped parts
    before, used_bytes = digest(keyspace), keyspace.memory()["used_bytes"]
    assert node.engine.compactor.move_everything() == used_bytes
    for _ in range(3000):  # in the shortest steps
        node.engine.compactor.move_everything(1)
    assert (digest(keyspace), keyspace.memory()["used_bytes"], audit(keyspace)) == (before, used_bytes, [])


@pytest.mark.parametrize("name", TYPES)
def test_a_snapshot_gets_the_old_value_while_it_changes_and_moves(name):
    build, change = VALUES[name]
    node, twin = Ours(), Keyspace()
    keyspace = node.engine.keyspace
    run(node, build(800))
    before = digest(keyspace)
    writer = SnapshotWriter(keyspace, {}, limit_bytes=1 << 30)
    decoder, number = Decoder(twin, keep_expired=True), 0
    while writer.step(4000):
        decoder.feed(writer.take())
        node.engine.compactor.move_everything()
        run(node, [change(number)])
        number += 1
    decoder.feed(writer.take())
    assert decoder.done
    assert digest(twin) == before
    settle(node)
    assert audit(keyspace) == []


@pytest.mark.parametrize("size_bytes", [20, 300, 3000, 9000, 20_000, 200_000])
@needs_arenas
def test_memory_returns_after_nine_of_ten_keys_are_deleted(size_bytes):
    node, roll = Ours(), random.Random(size_bytes)
    keyspace = node.engine.keyspace
    names = [b"%d" % n for n in range((30 << 20) // (size_bytes + 150))]
    for name in names:
        keyspace.set(0, name, name.ljust(size_bytes, b"."))
    roll.shuffle(names)
    for name in names[len(names) // 10 :]:
        keyspace.delete(0, name)
    assert wasted_bytes(node) > 4 * keyspace.memory()["used_bytes"]
    settle(node)
    assert node.engine.compactor.fragmented_bytes < 2 << 20
    assert wasted_bytes(node) < 3 << 20
    while node.engine.compactor.purge_some():
        pass
    assert wasted_bytes(node) < keyspace.memory()["used_bytes"] * 0.05 + (256 << 10)
    assert all(keyspace.get(0, name) == name.ljust(size_bytes, b".") for name in names[: len(names) // 10])
    assert audit(keyspace) == []


@pytest.mark.extended
@needs_arenas
def test_blocks_of_all_sizes_survive_writes_between_the_steps():
    node, roll, model = (
        Ours("active-defrag-ignore-bytes=1", "active-defrag-threshold-lower=0"),
        random.Random(1),
        {},
    )
    keyspace = node.engine.keyspace
    for step in range(30_000):
        name = b"%d" % roll.randrange(2000)
        if roll.random() < (0.2, 0.9)[step // 5000 % 2]:
            keyspace.delete(0, name)
            model.pop(name, None)
        elif name in model and roll.random() < 0.4:
            size_bytes = int(len(model[name]) * roll.uniform(0.3, 1.8))
            keyspace.resize(0, name, size_bytes)
            model[name] = model[name][:size_bytes].ljust(size_bytes, b"\0")
        else:
            model[name] = bytes([65 + step % 26]) * int(2 ** roll.uniform(10, 17.5))
            keyspace.set(0, name, model[name])
        if step % 20 == 0:
            node.engine.compactor.purge_some()
        if step % 2500 == 0:
            assert all(keyspace.get(0, name) == value for name, value in model.items())
            assert audit(keyspace) == []
    assert node.engine.compactor.statistics()["active_defrag_hits"] > 100
    keyspace.clear(-1)
    settle(node)
    keyspace.trim()
    assert keyspace.memory()["held_bytes"] == 0


def fragmented(*settings):
    node = Ours(*settings)
    for n in range(10_000):
        node.engine.keyspace.set(0, b"%05d" % n, b"v" * 1000)
    for n in range(0, 10_000, 2):
        node.engine.keyspace.delete(0, b"%05d" % n)
    return node


@pytest.mark.parametrize(
    ("name", "holds", "releases"),
    [
        ("activedefrag", "no", "yes"),
        ("active-defrag-ignore-bytes", "6mb", "4mb"),
        ("active-defrag-threshold-lower", "120", "80"),
    ],
)
@needs_arenas
def test_each_threshold_holds_compaction_back(name, holds, releases):
    node = fragmented(f"{name}={holds}")
    settle(node)
    assert info(node)["active_defrag_hits"] == "0"
    run(node, [f"CONFIG SET {name} {releases}"])
    assert node.engine.compactor.work_some()
    assert info(node)["active_defrag_running"] == "50"
    settle(node)
    fields = info(node)
    assert fields["active_defrag_running"] == "0"
    assert 2000 < int(fields["active_defrag_key_hits"]) <= int(fields["active_defrag_hits"]) < 3000
    assert int(fields["active_defrag_key_misses"]) > 2000
    run(node, ["CONFIG RESETSTAT"])
    assert set(info(node).values()) == {"0"}


@pytest.mark.parametrize("name", TYPES)
@needs_arenas
def test_a_pass_ends_even_with_the_fewest_fields_per_step(name):
    node = fragmented("active-defrag-max-scan-fields=1")
    run(node, VALUES[name][0](300))
    assert not all(node.engine.compactor.purge_some() for _ in range(10_000))
    assert node.engine.compactor.fragmented_bytes < 2 << 20


@needs_arenas
def test_max_scan_fields_sets_the_length_of_a_step():
    def most_moved(fields):
        compactor, hits = fragmented(f"active-defrag-max-scan-fields={fields}").engine.compactor, [0]
        while compactor.purge_some():
            hits.append(compactor.statistics()["active_defrag_hits"])
        return max(after - before for before, after in itertools.pairwise(hits))

    assert most_moved(100_000) > 3 * most_moved(1000) > 0


@needs_arenas
def test_freeing_in_steps_leaves_little_for_trim():
    """The memory keeper calls `trim` afterwards, without a time limit."""
    keyspace = fragmented().engine.keyspace
    for n in range(100):
        keyspace.set(0, b"large%d" % n, bytes(300_000))
    keyspace.clear(-1)
    while keyspace.free_some(500):
        pass
    held_bytes = keyspace.memory()["held_bytes"]
    keyspace.trim()
    assert held_bytes - keyspace.memory()["held_bytes"] <= 17 << 16  # 16 kept arenas, and header pages


@needs_arenas
def test_turning_it_off_ends_the_pass_and_frees_the_marked_arenas_for_use():
    node = fragmented()
    node.engine.compactor.work_some()
    run(node, ["CONFIG SET activedefrag no"])
    settle(node)
    arenas = node.engine.keyspace.memory()["arenas"]
    for n in range(0, 9000, 2):
        node.engine.keyspace.set(0, b"%05d" % n, b"v" * 1000)
    assert node.engine.keyspace.memory()["arenas"] <= arenas + 2


@pytest.mark.parametrize("lines", [["MEMORY PURGE"], ["MULTI", "MEMORY PURGE", "EXEC"]])
@needs_arenas
def test_memory_purge_compacts_even_if_activedefrag_is_off(lines):
    node = fragmented("activedefrag=no")
    run(node, lines)
    settle(node)
    assert wasted_bytes(node) < 512 << 10


@pytest.mark.parametrize("algorithm", ["FLAT", "HNSW"])
def test_a_search_index_moves_and_follows_the_vectors_in_hashes(algorithm):
    def answers(node):
        roll, found = random.Random(2), []
        schema = f"t TAG n NUMERIC v VECTOR {algorithm} 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2"
        run(node, [f"FT.CREATE i SCHEMA {schema}"])
        for step in range(200):
            vector, key = struct.pack("4f", *(roll.random() for _ in range(4))), b"%d" % roll.randrange(150)
            padding = b"x" * roll.choice((1, 100))  # a small hash, or one with a table
            node.call(
                b"HSET", key, b"t", b"t%d" % (step % 3), b"n", b"%d" % step, b"v", vector, b"p", padding
            )
            node.call(b"DEL", b"%d" % roll.randrange(600))
            query = (b"@t:{t1} @n:[5 +inf]=>[KNN 3 @v $q]", b"PARAMS", b"2", b"q", vector, b"DIALECT", b"2")
            found.append(node.call(b"FT.SEARCH", b"i", *query))
        return found

    moving = Ours(EVERY_BLOCK)
    found = answers(moving)
    assert decoded(found[-1])[0] == 3
    assert found == answers(Ours())
    assert moving.engine.compactor.move_everything() == moving.engine.keyspace.memory()["used_bytes"]
    assert audit(moving.engine.keyspace) == []


# Not marked `oracle`, so that the sanitizers run it.
@pytest.mark.usefixtures("redis_server")
@pytest.mark.extended
def test_random_sequences_agree_with_redis_while_every_block_moves():
    with collections_oracle.paired() as pair:
        for family in collections_oracle.families().values():
            pair.renew()
            run(pair.ours, [f"CONFIG SET {EVERY_BLOCK.replace('=', ' ')}"])
            assert collections_oracle.run(pair, family, sequences=8, length=50, seed=0, record=None)
            assert audit(pair.ours.engine.keyspace) == []
