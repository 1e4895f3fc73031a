"""Nobody can tell that a value was on disk, and a value that cannot be read changes nothing."""

import os
import random
import re

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotWriter
from tests.fuzz.grammar import KEYS
from tests.support.collections_oracle import Rolled, difference, families, paired, script, smaller
from tests.support.held_clock import HeldClock
from tests.support.module_values import words_of
from tests.support.oracle import COLD, Ours, same
from tests.support.seeds import seeds
from tests.support.tiering import KEYED_ROWS, TYPES, building, drawn_commands, type_for

FAMILIES = families()
# Chance or the layout in memory decides their replies.
UNPREDICTABLE = {"spop", "memory|usage", "json.debug", "dump", "object|tier"}


def run(node, *lines, key=b"k"):
    return [node.value(*words_of(line, key)) for line in lines][-1]


def build(node, name, count, key=b"k"):
    tier = node.engine.keyspace.tier
    if tier is not None:
        tier.set_moves_all(False)
    assert not [reply for reply in node.pipeline(building(name, key, count)) if reply.startswith(b"-")]
    if tier is not None:
        tier.set_moves_all(True)


@pytest.fixture(scope="module")
def pair(redis_server):
    with paired(settings=COLD) as both:
        yield both


@pytest.mark.oracle
@pytest.mark.parametrize("count", [8, pytest.param(200, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", FAMILIES)
def test_random_sequences_get_the_replies_of_redis(pair, name, count):
    tier = pair.ours.engine.keyspace.tier
    tier.reset_statistics()
    for seed in seeds(count):
        wanted = script(FAMILIES[name], Rolled(seed), 50, 50)
        if difference(pair, FAMILIES[name], wanted):
            pytest.fail(f"seed {seed}: " + smaller(pair, FAMILIES[name], wanted))
    assert tier.statistics()["fetched_values"] > 0 or tier is not pair.ours.engine.keyspace.tier
    assert audit(pair.ours.engine.keyspace) == []


@pytest.mark.parametrize("count", [3, pytest.param(150, marks=pytest.mark.long)])
def test_every_command_replies_as_with_values_in_ram(count):
    with HeldClock() as clock:
        nodes = [Ours(*settings, hash_key=b"h" * 16, clock=clock) for settings in ((), COLD)]
        for row in KEYED_ROWS:
            if row.name in UNPREDICTABLE or row.group in ("bloom", "vectorset"):  # these stay in RAM
                continue
            for node in nodes:
                node.call(b"FLUSHALL")
                for key in KEYS[:3]:
                    build(node, type_for(row), count, key)
            for words in drawn_commands(row, 4):
                warm, cold = (node.pipeline([[b"MULTI"], words, [b"EXEC"]])[2][4:] for node in nodes)
                assert same(words, cold, warm), (words, cold[:300], warm[:300])
            assert digest(nodes[0].engine.keyspace) == digest(nodes[1].engine.keyspace), row.name
        assert audit(nodes[1].engine.keyspace) == []


@pytest.mark.parametrize("count", [1, 3, 700])
@pytest.mark.parametrize("name", TYPES)
@pytest.mark.extended
def test_a_value_returns_as_it_was(name, count):
    questions = ["OBJECT ENCODING @", "PEXPIRETIME @", "DUMP @"]
    if name == "stream":
        questions += ["XINFO STREAM @ FULL COUNT 0", "XINFO CONSUMERS @ g", "XINFO GROUPS @"]
    with HeldClock() as clock:
        node = Ours(*COLD, clock=clock)
        tier = node.engine.keyspace.tier
        tier.set_moves_all(False)
        for words in [*building(name, b"k", count), [b"EXPIRE", b"k", b"9999"]]:
            node.call(*words)
            clock.advance(1)
        before = [run(node, each) for each in questions], digest(node.engine.keyspace)
        tier.set_moves_all(True)
        assert run(node, "OBJECT TIER @") == b"disk"
        after = [run(node, each) for each in questions], digest(node.engine.keyspace)
        if name in ("set", "hash"):  # a table's order within a bucket may differ
            before[0][2], after[0][2] = len(before[0][2]), len(after[0][2])
        assert after == before
        run(node, "DEL @")
        assert (tier.stored_bytes, audit(node.engine.keyspace)) == (0, [])


@pytest.mark.parametrize(
    ("name", "shrink"),
    [("hash", "HDEL @ m%d"), ("set", "SREM @ m%d"), ("zset", "ZREM @ m%d"), ("list", "LTRIM @ 0 %d")],
)
def test_a_shrunken_collection_keeps_its_encoding(name, shrink):
    nodes = [Ours(), Ours(*COLD)]
    for node in nodes:
        build(node, name, 700)
        if node is nodes[1]:
            node.engine.keyspace.tier.set_moves_all(False)
        run(node, *(shrink % number for number in range(699, 90, -1)))
    nodes[1].engine.keyspace.tier.set_moves_all(True)
    assert run(nodes[1], "OBJECT ENCODING @") == run(nodes[0], "OBJECT ENCODING @")


@pytest.mark.parametrize("name", ["hash", "set", "zset"])
def test_a_scan_across_moves_misses_no_member(name):
    node, cursor, found, steps = Ours(*COLD), b"0", set(), 0
    build(node, name, 1500)
    add = {"hash": "HSET @ new%d v", "set": "SADD @ new%d", "zset": "ZADD @ 1 new%d"}[name]
    while cursor != b"0" or not steps:
        cursor, part = run(node, f"{name[0]}SCAN @ {cursor.decode()} COUNT 40")
        found.update(part)
        run(node, add % steps)
        steps += 1
    assert steps > 10
    assert node.engine.keyspace.tier.statistics()["fetched_values"] >= steps
    assert found >= {b"m%d" % number for number in range(1500)}


def test_two_snapshots_get_the_values_of_their_own_moments():
    node, chance, copies = Ours(*COLD), random.Random(1), []
    keyspace, keys = node.engine.keyspace, [b"k%d" % number for number in range(120)]

    def change():
        key = chance.choice(keys)
        line = chance.choice(["DEL @", "EXPIRE @ 9999", "PERSIST @", "DUMP @", "COPY @ copy REPLACE", ""])
        if line:
            run(node, line, key=key)
        else:
            run(node, "DEL @", key=key)
            build(node, chance.choice(list(TYPES)), chance.choice((2, 200)), key)

    for key in keys:
        build(node, chance.choice(list(TYPES)), chance.choice((2, 200)), key)
    for step in range(100_000):
        if step in (0, 15):
            twin = Keyspace()
            writer = SnapshotWriter(keyspace, {}, limit_bytes=1 << 30)
            copies.append((writer, Decoder(twin, keep_expired=True), twin, digest(keyspace)))
        for writer, decoder, _, _ in copies:
            if not decoder.done:
                writer.step(3000)
                decoder.feed(writer.take())
        if step >= 15 and all(decoder.done for _, decoder, _, _ in copies):
            break
        change()
        if step == 40:
            run(node, "FLUSHALL")
    assert [digest(twin) for _, _, twin, _ in copies] == [wanted for _, _, _, wanted in copies]
    run(node, "FLUSHALL")
    while keyspace.free_some(1000):
        pass
    assert keyspace.tier.stored_bytes == 0


@pytest.mark.extended
def test_a_write_that_cannot_read_one_of_its_keys_changes_nothing():
    node, refused = Ours(*COLD), set()
    keyspace = node.engine.keyspace
    node.engine.effects.activate()  # with replicas, a lost file deletes no key
    for row in KEYED_ROWS:
        commands = [words for words in drawn_commands(row, 25) if len({*words} & {*KEYS[:3]}) > 1][:3]
        for words in commands if "write" in row.flags else ():
            run(node, "FLUSHALL")
            for key in KEYS[:3]:
                build(node, type_for(row), 3, key)
            run(node, "PING")
            keyspace.tier.set_moves_all(False)
            for key in {*KEYS[:3]} - {[word for word in words if word in KEYS[:3]][-1]}:
                run(node, "DUMP @", key=key)
            changes, content = keyspace.changes, os.pread(node.tier_fd, os.fstat(node.tier_fd).st_size, 0)
            os.ftruncate(node.tier_fd, 0)
            if b"-IOERR" in node.pipeline([[b"MULTI"], words, [b"EXEC"]])[2]:
                refused.add(row.name)
                assert keyspace.changes == changes, words
            os.pwrite(node.tier_fd, content, 0)
    assert {"smove", "sinterstore", "pfmerge"} <= refused


def test_a_key_is_deleted_again_if_its_new_record_is_damaged_at_the_same_place():
    node, places = Ours(*COLD), set()
    for number in range(3):
        node.pipeline([[b"SET", b"k", b"value %d" % number], [b"PING"]])
        (found,) = re.finditer(b"value %d" % number, os.pread(node.tier_fd, 8 << 20, 0))
        os.pwrite(node.tier_fd, b"V", found.start())
        places.add(found.start())
        assert node.call(b"GET", b"k").startswith(b"-IOERR")
        assert node.call(b"GET", b"k") == b"$-1\r\n"
    assert len(places) < 3


@pytest.mark.parametrize("name", TYPES)
def test_a_digest_leaves_no_value_in_ram(name):
    node = Ours(*COLD)
    build(node, name, 700)
    assert run(node, "OBJECT TIER @") == b"disk"
    keyspace = node.engine.keyspace
    used_bytes = keyspace.memory()["used_bytes"]
    digest(keyspace)
    assert keyspace.memory()["used_bytes"] <= used_bytes
