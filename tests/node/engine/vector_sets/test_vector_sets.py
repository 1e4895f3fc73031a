"""Vector sets: bad input, writes during snapshots, moves and searches, and the differences from Redis."""

import json
import socket
import struct
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from random import Random

import pytest

from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotError, SnapshotWriter
from node.engine.vector_sets.vector_set import link_some
from tests.support.oracle import Ours, decoded
from tests.support.protocol import request
from tests.support.vector_sets import additions, payload

COUNT = 500


@cache
def large_payload() -> bytes:
    maker = Ours()
    maker.pipeline(additions(Random(1), COUNT, reduce=True))
    return maker.value(b"DUMP", b"k")


@pytest.fixture
def filled(ours: Ours) -> Ours:
    assert ours.call(b"RESTORE", b"k", b"0", large_payload()) == b"+OK\r\n"
    return ours


def free_all(keyspace: Keyspace) -> int:
    """Returns the number of steps."""
    return sum(iter(lambda: keyspace.free_some(100), False))


def links(side: Ours) -> list[list[list[bytes]]]:
    return [[sorted(layer) for layer in side.value(b"VLINKS", b"k", b"%d" % n)] for n in range(COUNT)]


def test_a_bad_vector_is_refused_and_changes_nothing(ours: Ours) -> None:
    ours.feed(b"VADD k VALUES 2 1 2 a\n")
    before = digest(ours.engine.keyspace)
    blobs = (b"", bytes(7), bytes(4 * 65537), *(struct.pack("<2f", 1, float(x)) for x in ("nan", "-inf")))
    values = (b"2 1 nan", b"2 inf 1", b"2 1e39 1", b"9 1 1", b"0", b"-1", b"4294967298 1 1")
    for vector in (*([b"FP32", each] for each in blobs), *([b"VALUES", *each.split()] for each in values)):
        for words in (
            (b"VADD", b"k", *vector, b"a"),
            (b"VADD", b"new", *vector, b"a"),
            (b"VSIM", b"k", *vector),
        ):
            assert ours.call(*words) == b"-ERR invalid vector specification\r\n"
    assert b"got 3 but set has 2" in ours.feed(b"VADD k VALUES 3 1 2 3 a\n")
    assert b"invalid vector" in ours.feed(b"VADD new REDUCE 1 VALUES 2 3e38 3e38 a\n")
    assert b"must not exceed" in ours.call(b"VADD", b"new", b"REDUCE", b"4097", b"FP32", bytes(16384), b"a")
    assert b"out of range" in ours.feed(b"VRANDMEMBER k -9223372036854775808\n")
    assert digest(ours.engine.keyspace) == before


def test_a_syntax_error_in_a_filter_names_its_place(ours: Ours) -> None:
    ours.feed(b"VADD k VALUES 1 1 a\n")
    for text, place in {
        b"": b"its end (offset 0)",
        b".a = 1": b"= 1 (offset 3)",
        b".a.b": b".b (offset 2)",
        b"(.a > 1": b"its end (offset 7)",
        b".a + + 2": b"+ 2 (offset 5)",
        b".a in [1 2]": b"2] (offset 9)",
        b".a == 'x\r\n": b"'x   (offset 6)",
        b"1.2.3": b"1.2.3 (offset 0)",
        b"(" * 100_000: b"(" * 80 + b" (offset 1001)",
    }.items():
        reply = ours.call(b"VSIM", b"k", b"ELE", b"a", b"FILTER", text)
        assert reply == b"-ERR syntax error in FILTER expression near: %b\r\n" % place
    assert b"longer than" in ours.call(b"VSIM", b"k", b"ELE", b"a", b"FILTER", b"1+" * 200_000 + b"1")


def test_filters_match_where_redis_fails_to(ours: Ours) -> None:
    stored = json.dumps({"t": True, "n": None, "s": 'é€😀"\n', "list": ["x\t", "é"], "lone": "\ud83d"})
    stored = stored[:-1] + ', "deep": ' + "[" * 100_000 + "]" * 100_000 + "}"
    ours.call(b"VADD", b"k", b"VALUES", b"1", b"1", b"a", b"SETATTR", stored.encode())
    for text in (
        *(
            ".t == true",
            "!!.t",
            "(.n==null)",
            ".t > 1e-3",
            ".n in [false, null]",
            ".s == 'é€😀\"\n'",
            ".deep",
        ),
        *(r'"\u20AC\ud83d\ude00\"" in .s', "'é' in .list", r".lone == '\ud83d'", "1**" * 1000 + "1"),
    ):
        assert ours.value(b"VSIM", b"k", b"ELE", b"a", b"FILTER", text.encode()) == [b"a"], text


def test_a_damaged_payload_is_refused_and_leaves_no_memory_behind(ours: Ours) -> None:
    good: list[int | bytes] = [1, 2, 0x1001, 1, 1, struct.pack("<f", 1)]
    good += [b"a", b"\x7f", 6, 1, 0, 1, 32, 2, 0, b"b", b"\x7f", 6, 2, 0, 1, 32, 1, 0]
    damage: dict[int, tuple[int | bytes, ...]] = {
        0: (0, 65537, 2**32 + 1, b"x"),  # dimensions
        1: (0, 1, 3, 2**31 - 2, 2**63),  # count
        2: (0x1003, 0x101, 4097 << 8),  # format and M
        3: (0, 3, 5),  # flags
        4: (0, 2, 65537),  # input dimensions
        5: (b"", bytes(4)),  # matrix
        7: (b"", b"xx", 1),  # vector
        8: (0, 5, 7, 2**30),  # how many numbers
        10: (1, 17, 1 << 24, 2 << 24),  # level and version
        11: (0, 2, 2**64 - 1),  # link count
        12: (0,),  # room for links
        13: (1, 3),  # link
        15: (b"a",),  # the second name
        18: (1,),  # the second id
    }
    for at, values in damage.items():
        for value in values:
            reply = ours.call(b"RESTORE", b"k", b"0", payload(*good[:at], value, *good[at + 1 :]))
            assert reply.startswith(b"-ERR Bad data format"), (at, value)
    free_all(ours.engine.keyspace)
    assert (ours.value(b"DBSIZE"), audit(ours.engine.keyspace)) == (0, [])
    assert ours.call(b"RESTORE", b"k", b"0", payload(*good)) == b"+OK\r\n"


def test_a_replica_stores_the_same_vectors_and_links_them_in_the_background(ours: Ours) -> None:
    replica, effects, chance = Ours(), ours.engine.effects, Random(1)
    effects.activate()
    link = replica.connect()
    link.start_applying(effects.offset)
    ours.pipeline([*additions(chance, 30, reduce=True), *additions(chance, 5, reduce=True)])
    ours.feed(b"VREM k 7\nVSETATTR k 8 ''\n")
    link.feed(effects.read(link.applied_offset, 1 << 20))
    assert digest(replica.engine.keyspace) == digest(ours.engine.keyspace)
    assert replica.feed(b"VSIM k ELE 1 WITHSCORES\n") == ours.feed(b"VSIM k ELE 1 WITHSCORES\n")
    while link_some():
        pass
    assert replica.value(b"VLINKS", b"k", b"29")[-1]


@pytest.mark.parametrize("seed", range(3))
def test_snapshots_and_moves_get_the_set_as_it_was_when_they_began(filled: Ours, seed: int) -> None:
    chance, keyspace = Random(seed), filled.engine.keyspace
    writes = additions(chance, 2 * COUNT, b"CAS", reduce=True)
    writes += [[b"VREM", b"k", b"%d" % n] for n in range(COUNT)]
    writes += [[b"VSETATTR", b"k", b"%d" % n, b"x" * (n % 3)] for n in range(COUNT)]
    loaded, target = Keyspace(), Ours()
    filled.pipeline(chance.sample(writes, 50))
    saved_digest, saver = digest(keyspace), SnapshotWriter(keyspace, {}, limit_bytes=1 << 26)
    filled.pipeline(chance.sample(writes, 50))
    moved_digest, mover = digest(keyspace), SlotWriter(keyspace, None, limit_bytes=1 << 26)
    decoder, step_count, more = Decoder(loaded, keep_expired=True), 0, True
    while more:
        filled.pipeline(chance.sample(writes, 8))
        step_count += 1
        if step_count == 10 * seed:
            filled.call(b"DEL", b"k")
            keyspace.free_some(1_000_000)
        more = mover.step(1)
        assert set(target.feed(mover.take()).split()) <= {b"+OK"}
        if not decoder.done:
            more |= saver.step(1)
            decoder.feed(saver.take())
    assert step_count > 20
    assert (digest(loaded), digest(target.engine.keyspace)) == (saved_digest, moved_digest)
    assert audit(keyspace) == audit(loaded) == audit(target.engine.keyspace) == []


def test_a_slow_snapshot_fails_and_the_writes_succeed(filled: Ours) -> None:
    with SnapshotWriter(filled.engine.keyspace, {}, limit_bytes=10_000) as writer:
        assert set(filled.pipeline([(b"VREM", b"k", b"%d" % n) for n in range(300)])) == {b":1\r\n"}
        with pytest.raises(SnapshotError, match="changed faster"):
            writer.step(1000)


def test_a_moved_restored_or_copied_set_keeps_its_graph(filled: Ours) -> None:
    target, wanted = Ours(), links(filled)
    mover = SlotWriter(filled.engine.keyspace, None, limit_bytes=1 << 26)
    more = True
    while more:
        more = mover.step(5000)
        target.feed(mover.take())
        link_some()
    assert links(target) == wanted
    target.call(b"RESTORE", b"other", b"0", filled.value(b"DUMP", b"k"))
    target.feed(b"COPY other k REPLACE\nDEL other\n")
    assert free_all(target.engine.keyspace) > 10
    assert (links(target), audit(target.engine.keyspace)) == (wanted, [])


def test_random_members_are_distinct_and_equally_likely(ours: Ours) -> None:
    ours.pipeline(additions(Random(1), 6))
    samples = [set(ours.value(b"VRANDMEMBER", b"k", b"3")) for _ in range(600)]
    counts = Counter(name for sample in samples for name in sample)
    assert counts.total() == 1800
    assert all(220 < count < 380 for count in counts.values())


def test_a_query_is_projected_even_if_reduce_keeps_the_dimensions(ours: Ours) -> None:
    ours.feed(b"VADD k REDUCE 2 VALUES 2 1 0 a\nVADD k REDUCE 2 VALUES 2 1 1 b\n")
    assert decoded(ours.feed(b"VSIM k VALUES 2 1 0\n")) == [b"a", b"b"]


# The long list makes the search take many steps.
SLOW_SEARCH = b"VSIM k ELE 0 TRUTH WITHATTRIBS FILTER '.n < 3 or .n in [%b]'\nPING\n" % (b"-1," * 3000)


@contextmanager
def searching(filled: Ours, setup: bytes = b"") -> Iterator[Callable[[], bytes]]:
    """Another client is in the middle of SLOW_SEARCH. The function returns its replies."""
    near, far = socket.socketpair()
    near.setblocking(False)
    session = filled.connect()
    filled.pump.adopt(near.detach(), session)

    def finish() -> bytes:
        for _ in range(1000):
            filled.pump.run(0, 0)
        return far.recv(1 << 16, socket.MSG_DONTWAIT)

    with far:
        far.sendall(setup + SLOW_SEARCH)
        for _ in range(3):
            filled.pump.run(0, 0)
        assert session.blocked
        yield finish
        filled.pump.close_all()


@pytest.mark.parametrize(
    "change",
    [
        b"PING",
        b"VREM k 1",
        b"VSETATTR k 1 '{\"n\":9}'",
        b"DEL k",
        b"SET k text",
        b"RENAME k secret\nVSETATTR secret 1 '{\"n\":0}'",
        b"SWAPDB 0 1",
        b"VADD new VALUES 1 1 0 SETATTR '{\"n\":2}'\nRENAME new k",
    ],
)
def test_other_clients_may_change_the_set_during_a_long_search(filled: Ours, change: bytes) -> None:
    with searching(filled) as finish:
        filled.feed(change + b"\n")
        free_all(filled.engine.keyspace)
        assert finish() == filled.feed(SLOW_SEARCH)


def test_a_long_search_does_not_answer_from_a_half_loaded_replica(filled: Ours) -> None:
    with searching(filled) as finish:
        filled.engine.loading = True
        filled.engine.keyspace.clear(-1)
        free_all(filled.engine.keyspace)
        assert finish().startswith(b"-LOADING ")


def test_a_long_search_hides_unconfirmed_writes_if_its_primary_steps_down(filled: Ours) -> None:
    filled.engine.gate.close(1)
    with searching(filled) as finish:
        filled.engine.gate.open()
        assert finish().startswith(b"-TRYAGAIN ")


@pytest.mark.parametrize(
    ("mode", "change", "invalidated"),
    [
        (b"", b"VREM k 1", True),
        (b"", b"SET other 1", False),
        (b"BCAST", b"VREM k 1", True),
        (b"BCAST PREFIX x", b"VREM k 1", False),
    ],
)
def test_a_client_does_not_cache_a_search_that_overlapped_a_write(
    filled: Ours, mode: bytes, change: bytes, invalidated: bool
) -> None:
    with searching(filled, b"HELLO 3\nCLIENT TRACKING ON %b\n" % mode) as finish:
        filled.feed(change + b"\n")
        last = b"invalidate\r\n*1\r\n$1\r\nk" if invalidated else b"}"
        assert finish().endswith(last + b"\r\n+PONG\r\n")


def test_a_client_may_leave_during_its_search(filled: Ours) -> None:
    with searching(filled):
        filled.pump.close_all()
    filled.feed(b"FLUSHALL\n")
    free_all(filled.engine.keyspace)
    assert filled.engine.keyspace.memory()["used_bytes"] == 0


@pytest.mark.parametrize("name", [b"old", b"new"])
def test_an_element_that_does_not_fit_is_refused_without_a_full_sync(ours: Ours, name: bytes) -> None:
    ours.call(b"VADD", b"k", b"VALUES", b"1", b"1", b"old")
    before = digest(ours.engine.keyspace)
    data = request([b"VADD", b"k", b"VALUES", b"1", b"2", name, b"SETATTR", b"x" * (4 << 20)])
    ours.feed(data[:-100])  # an argument that arrives in parts is in the heap, so the command is admitted
    ours.engine.evictor.set_ceiling(1 << 30, 1 << 20)
    assert ours.feed(data[-100:]).startswith(b"-OOM command not allowed")
    assert digest(ours.engine.keyspace) == before
