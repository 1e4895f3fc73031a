"""DUMP and RESTORE: a value goes to a real server and comes from it unchanged; damage is refused."""

from __future__ import annotations

import random
import struct

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.requests.reply import Failure, Status
from tests.support.foreign_formats import slow_crc64
from tests.support.oracle import Ours, Wire, compare, decoded, fresh

pytestmark = pytest.mark.oracle

SMALL = st.one_of(
    st.integers(-(2**63), 2**63 - 1).map(lambda number: b"%d" % number),
    st.integers(-5, 200).map(lambda number: b"%d" % number),
    st.binary(max_size=80),
)
KINDS = ("string", "hash", "list", "set", "stream", "zset")


def build(kind: str, elements: list[bytes]) -> list[list[bytes]]:
    """Commands that make key `k` of this type."""
    if kind == "string":
        return [[b"SET", b"k", elements[0]]]
    if kind == "hash":
        return [[b"HSET", b"k", element, bytes(reversed(element))] for element in elements]
    if kind == "set":
        return [[b"SADD", b"k", element] for element in elements]
    if kind == "list":
        return [[b"RPUSH", b"k", element] for element in elements]
    if kind == "zset":
        return [
            [
                b"ZADD",
                b"k",
                (b"%d", b"-%d.5", b"%de300", b"-inf")[number % 4].replace(b"%d", b"%d" % number),
                element,
            ]
            for number, element in enumerate(elements)
        ]
    if kind == "stream":
        return _stream(elements)
    raise ValueError(kind)


def _stream(elements: list[bytes]) -> list[list[bytes]]:
    """Entries of several shapes, some deleted; two groups, with and without something pending."""
    commands = [
        [
            b"XADD",
            b"k",
            b"%d-%d" % (1 + number // 3, 1 + number % 3),
            b"f",
            element,
            *([b"g", b"7"] * (number % 4 // 3)),
        ]
        for number, element in enumerate(elements)
    ]
    commands += [
        [b"XGROUP", b"CREATE", b"k", b"g1", b"0"],
        [b"XGROUP", b"CREATE", b"k", b"12", b"$", b"ENTRIESREAD", b"3"],
        [b"XREADGROUP", b"GROUP", b"g1", b"c1", b"COUNT", b"3", b"STREAMS", b"k", b">"],
        [b"XREADGROUP", b"GROUP", b"g1", b"5", b"COUNT", b"2", b"STREAMS", b"k", b">"],
        [b"XGROUP", b"CREATECONSUMER", b"k", b"g1", b"idle"],
        [b"XACK", b"k", b"g1", b"1-2"],
    ]
    return [*commands, *([b"XDEL", b"k", b"%d-1" % ms] for ms in range(2, 1 + len(elements) // 3, 3))]


def ask(ours: Ours, *words: bytes) -> object:
    (reply,) = ours.pipeline([list(words)])
    return decoded(reply)


def dumped(theirs: Wire, kind: str, elements: list[bytes]) -> bytes:
    theirs.pipeline([[b"DEL", b"k"], *build(kind, elements)])
    payload = decoded(theirs.pipeline([[b"DUMP", b"k"]])[0])
    assert isinstance(payload, bytes)
    return payload


@pytest.mark.slow
@settings(max_examples=120, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    kind=st.sampled_from(KINDS),
    elements=st.one_of(
        st.lists(SMALL, min_size=1, max_size=30),
        st.lists(
            st.integers(0, 2000).map(lambda number: b"%d" % number), min_size=1, max_size=700, unique=True
        ),
    ),
)
def test_there_and_back(ours: Ours, theirs: Wire, kind: str, elements: list[bytes]) -> None:
    fresh(ours, theirs, 2)
    payload = dumped(theirs, kind, elements)
    assert ask(ours, b"RESTORE", b"k", b"0", payload) == Status(b"OK")
    assert audit(ours.engine.keyspace) == []
    before = digest(ours.engine.keyspace)
    back = ask(ours, b"DUMP", b"k")
    assert isinstance(back, bytes)
    assert decoded(theirs.pipeline([[b"RESTORE", b"k2", b"0", back]])[0]) == Status(b"OK")
    again = decoded(theirs.pipeline([[b"DUMP", b"k2"]])[0])
    assert isinstance(again, bytes)
    assert ask(ours, b"RESTORE", b"k", b"0", again, b"REPLACE") == Status(b"OK")
    assert digest(ours.engine.keyspace) == before


def test_refusals(ours: Ours, theirs: Wire) -> None:
    fresh(ours, theirs, 2)
    good = dumped(theirs, "string", [b"value"])
    fresh(ours, theirs, 2)
    flipped = good[:-1] + bytes([good[-1] ^ 1])
    compare(
        ours,
        theirs,
        [
            [b"RESTORE", b"k", b"0", good],
            [b"GET", b"k"],
            [b"RESTORE", b"k", b"0", good],
            [b"RESTORE", b"k", b"0", flipped, b"REPLACE"],
            [b"RESTORE", b"k", b"-1", good, b"REPLACE"],
            [b"RESTORE", b"k", b"x", good, b"REPLACE"],
            [b"RESTORE", b"k", b"0", good, b"REPLACE", b"IDLETIME", b"-1"],
            [b"RESTORE", b"k", b"0", good, b"REPLACE", b"IDLETIME", b"10", b"FREQ", b"3"],
            [b"RESTORE", b"k", b"0", good, b"REPLACE", b"FREQ", b"256"],
            [b"RESTORE", b"k", b"0", good, b"REPLACE", b"FREQ", b"255"],
            [b"RESTORE", b"k", b"0", good, b"REPLACE", b"NOSUCH"],
            [b"RESTORE", b"k", b"1", good, b"REPLACE", b"ABSTTL"],
            [b"EXISTS", b"k"],
            [b"RESTORE", b"k", b"100000", good],
            [b"GET", b"k"],
            [b"RESTORE", b"k", b"0", b"", b"REPLACE"],
            [b"RESTORE", b"k", b"0", b"short", b"REPLACE"],
            [b"RESTORE", b"k"],
            [b"DUMP", b"missing"],
            [b"DUMP"],
        ],
    )


@pytest.mark.parametrize("read", [-1, -2, -5, -(2**63), 2**63 - 1])
def test_a_count_of_read_entries_that_cannot_be_is_unknown(ours: Ours, theirs: Wire, read: int) -> None:
    # Redis takes it over, and its own replicas refuse what XREADGROUP makes of it.
    fresh(ours, theirs, 2)
    ours.pipeline([[b"XADD", b"k", b"1-1", b"f", b"v"], [b"XADD", b"k", b"2-1", b"f", b"v"]])
    ours.call(b"XGROUP", b"CREATE", b"k", b"g", b"0", b"ENTRIESREAD", b"2")
    body = ours.value(b"DUMP", b"k")  # in the format of Redis 7.0, which every peer reads
    assert isinstance(body, bytes)
    body = body[:-8]
    assert body[-10:-2] == b"\x01\x01g\0\0\x02\0\0"
    body = body[:-5] + b"\x81" + struct.pack(">q", read) + body[-4:]
    payload = body + struct.pack("<Q", slow_crc64(body))
    for server in (ours, theirs):
        restored = server.pipeline([[b"RESTORE", b"k", b"0", payload, b"REPLACE"]])[0]
        assert decoded(restored) == Status(b"OK")
    effects = ours.engine.effects
    effects.activate()
    before = effects.offset
    for _ in range(2):
        ask(ours, b"XREADGROUP", b"GROUP", b"g", b"c", b"COUNT", b"1", b"STREAMS", b"k", b">")
    reported = effects.read(before, 1 << 20)
    assert reported is not None
    counts = [int(part.split(b"\r\n")[2]) for part in reported.split(b"ENTRIESREAD")[1:]]
    assert counts == [1, 2]


def test_a_restored_idle_time_is_told(ours: Ours) -> None:
    ours.pipeline([[b"CONFIG", b"SET", b"maxmemory-policy", b"noeviction"], [b"SET", b"k", b"v"]])
    payload = ask(ours, b"DUMP", b"k")
    assert isinstance(payload, bytes)
    ask(ours, b"RESTORE", b"k", b"0", payload, b"REPLACE", b"IDLETIME", b"1000")
    idle = ask(ours, b"OBJECT", b"IDLETIME", b"k")
    assert isinstance(idle, int)
    assert 1000 <= idle <= 1010


@pytest.mark.slow
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    kind=st.sampled_from(KINDS),
    elements=st.lists(SMALL, min_size=1, max_size=20),
    seed=st.integers(0, 1 << 30),
)
def test_damage_behind_a_right_checksum(
    ours: Ours, theirs: Wire, kind: str, elements: list[bytes], seed: int
) -> None:
    fresh(ours, theirs, 2)
    body = dumped(theirs, kind, elements)[:-8]
    roll = random.Random(seed)
    for _ in range(20):
        damaged = bytearray(body)
        for _ in range(roll.randrange(1, 4)):
            damaged[roll.randrange(len(damaged))] = roll.randrange(256)
        if roll.random() < 0.3:
            del damaged[roll.randrange(1, len(damaged)) : -2]
        payload = bytes(damaged) + struct.pack("<Q", slow_crc64(bytes(damaged)))
        reply = ask(ours, b"RESTORE", b"k", b"0", payload, b"REPLACE")
        assert reply == Status(b"OK") or isinstance(reply, Failure), reply
        if isinstance(reply, Failure):
            assert b"Bad data format" in reply.text or b"version or checksum" in reply.text
        assert audit(ours.engine.keyspace) == []


def _plain_payload(kind: int, elements: list[bytes]) -> bytes:
    body = bytes([kind]) + (0x4000 | len(elements)).to_bytes(2, "big") + b"".join(elements) + b"\x09\0"
    return body + slow_crc64(body).to_bytes(8, "little")


@pytest.mark.parametrize("is_shuffled", [False, True])
@pytest.mark.parametrize("count", [3, 100, 400, 700])
@pytest.mark.parametrize(("kind", "prefix"), [(2, b""), (2, b"m"), (4, b"m"), (5, b"m")])
def test_elements_may_come_in_any_order_but_not_twice(
    ours: Ours, kind: int, prefix: bytes, count: int, is_shuffled: bool
) -> None:
    numbers = random.Random(count).sample(range(count), count) if is_shuffled else list(range(count))
    names = [b"%b%d" % (prefix, number) for number in numbers]
    tails = [{2: b"", 4: b"\1v", 5: struct.pack("<d", number // 3)}[kind] for number in numbers]
    elements = [bytes([len(name)]) + name + tail for name, tail in zip(names, tails, strict=True)]

    for repeated in (0, count // 2, count - 1):
        payload = _plain_payload(kind, [*elements, elements[repeated]])
        assert ours.call(b"RESTORE", b"k", b"0", payload) == b"-ERR Bad data format\r\n"
    assert ours.call(b"RESTORE", b"k", b"0", _plain_payload(kind, elements)) == b"+OK\r\n"

    written = Ours()
    for name, number in zip(names, numbers, strict=True):
        commands = {2: [b"SADD", name], 4: [b"HSET", name, b"v"], 5: [b"ZADD", b"%d" % (number // 3), name]}
        written.call(commands[kind][0], b"k", *commands[kind][1:])
    assert digest(ours.engine.keyspace) == digest(written.engine.keyspace)
    assert ours.call(b"OBJECT", b"ENCODING", b"k") == written.call(b"OBJECT", b"ENCODING", b"k")
    if kind == 5:
        assert ours.call(b"ZRANGE", b"k", b"0", b"-1") == written.call(b"ZRANGE", b"k", b"0", b"-1")
    assert audit(ours.engine.keyspace) == []


def _sealed(body: bytes) -> bytes:
    return body + slow_crc64(body).to_bytes(8, "little")


def _restored_like(written: Ours, payload: bytes, *limits: str) -> Ours:
    """A node that has restored the payload, and holds just what `written` does."""
    restored = Ours(*limits)
    assert restored.call(b"RESTORE", b"k", b"0", payload) == b"+OK\r\n"
    assert audit(restored.engine.keyspace) == []
    assert digest(restored.engine.keyspace) == digest(written.engine.keyspace)
    assert restored.call(b"OBJECT", b"ENCODING", b"k") == written.call(b"OBJECT", b"ENCODING", b"k")
    return restored


def _mixed(count: int) -> list[bytes]:
    """Texts of many lengths, and integers of each width."""
    roll = random.Random(count)
    return [
        b"x" * roll.choice([0, 5, 63, 64, 200, 9_000] if number % 50 == 0 else [1, 9])
        if roll.random() < 0.5
        else b"%d" % (roll.choice([1, -1]) << roll.randrange(63))
        for number in range(count)
    ]


@pytest.mark.parametrize("count", [1, 63, 64, 65, 3_000])
def test_a_list_is_restored_as_it_was_written(ours: Ours, theirs: Wire, count: int) -> None:
    fresh(ours, theirs, 2)
    ours.pipeline(build("list", _mixed(count)))
    for payload in (ours.value(b"DUMP", b"k"), dumped(theirs, "list", _mixed(count))):
        assert isinstance(payload, bytes)
        restored = _restored_like(ours, payload)
        assert restored.value(b"RPOP", b"k", b"%d" % count) == _mixed(count)[::-1]


@pytest.mark.parametrize("width", [2, 4, 8])
def test_an_intset_may_be_unordered_but_has_no_number_twice(width: int) -> None:
    def payload(numbers: list[int]) -> bytes:
        blob = struct.pack("<II", width, len(numbers))
        blob += b"".join(number.to_bytes(width, "little", signed=True) for number in numbers)
        return _sealed(b"\x0b" + (0x4000 | len(blob)).to_bytes(2, "big") + blob + b"\x09\0")

    limit = "set-max-intset-entries=1000"
    for count in (600, 1_100):
        numbers = [(number - 500) << (8 * width - 12) for number in range(count)]
        written = Ours(limit)
        written.call(b"SADD", b"k", *(b"%d" % number for number in numbers))
        for order in (numbers, numbers[512:] + numbers[:512]):
            _restored_like(written, payload(order), limit)

        for place in (1, 511, 512, count):
            twice = [*numbers[:place], numbers[place - 1], *numbers[place:]]
            assert written.call(b"RESTORE", b"twice", b"0", payload(twice)) == b"-ERR Bad data format\r\n"


@pytest.mark.parametrize("name_bytes", [4, 20, 63])
def test_a_repeated_member_is_found_under_a_raised_limit(name_bytes: int) -> None:
    ours = Ours("set-max-listpack-entries=5000")
    elements = [bytes([name_bytes]) + (b"m%x" % number).ljust(name_bytes, b".") for number in range(2_500)]
    for repeated in (0, 100, 511, 513, 2_499):
        payload = _plain_payload(2, [*elements, elements[repeated]])
        assert ours.call(b"RESTORE", b"k", b"0", payload) == b"-ERR Bad data format\r\n"
    assert ours.call(b"RESTORE", b"k", b"0", _plain_payload(2, elements)) == b"+OK\r\n"
    assert ours.value(b"OBJECT", b"ENCODING", b"k") == b"listpack"


@pytest.mark.parametrize(
    "limits",
    [(), ("stream-node-max-entries=7",), ("stream-node-max-entries=0", "stream-node-max-bytes=30000")],
    ids=["usual", "few", "large"],
)
def test_a_restored_stream_ends_its_nodes_where_a_written_one_does(limits: tuple[str, ...]) -> None:
    def entry(number: int, value: bytes) -> list[bytes]:
        more = [b"other", b"1"] if number % 333 == 332 else []
        return [b"XADD", b"k", b"%d-%d" % (1 + number // 5, number % 5 * 70), b"f", value, b"7", b"7", *more]

    entries = [entry(number, value) for number, value in enumerate(_mixed(1_500))]
    whole = Ours("stream-node-max-entries=0", "stream-node-max-bytes=0")
    written = Ours(*limits)
    for each in (whole, written):
        each.pipeline(entries[:1_000])

    # One payload has the nodes of these limits, and the other a single node that must be divided.
    payloads = [each.value(b"DUMP", b"k") for each in (written, whole)]
    restored = [_restored_like(written, bytes(payload), *limits) for payload in payloads]
    for each in (written, *restored):
        each.pipeline(entries[1_000:])
        assert each.call(b"DUMP", b"k") == written.call(b"DUMP", b"k")


@pytest.mark.parametrize(
    "damaged", [b"\x02\x01\x00\x01\x08\x01\x81v\x02\x04", b"\x02\x01\x00\x01\x09\x01\x81v\x02\x05"]
)
def test_a_damaged_entry_among_like_ones_is_refused(damaged: bytes) -> None:
    ours = Ours()
    ours.pipeline([[b"XADD", b"k", b"1-%d" % number, b"f", b"v"] for number in range(20)])
    body = bytes(ours.value(b"DUMP", b"k"))[:-8]
    tenth = b"\x02\x01\x00\x01\x09\x01\x81v\x02\x04"  # flags, id, value and the number of elements
    assert body.count(tenth) == 1
    payload = _sealed(body.replace(tenth, damaged))
    assert ours.call(b"RESTORE", b"other", b"0", payload) == b"-ERR Bad data format\r\n"


def test_replicas_get_a_payload_that_is_no_newer_than_ours(ours: Ours) -> None:
    ours.call(b"XADD", b"k", b"1-1", b"f", b"v")
    own = bytes(ours.value(b"DUMP", b"k"))
    effects = ours.engine.effects
    effects.activate()
    for payload in (own, _sealed(own[:-10] + b"\x0c\0")):
        before = effects.offset
        assert ours.call(b"RESTORE", b"k", b"0", payload, b"REPLACE") == b"+OK\r\n"
        assert own in (effects.read(before, 1 << 20) or b"")


@pytest.mark.parametrize("odd_score", [-0.0, float("inf"), 1.5, -30.0])
@pytest.mark.parametrize("limits", [(), ("zset-max-listpack-value=8",), ("zset-max-listpack-value=24",)])
def test_a_small_sorted_set_may_have_an_odd_member_anywhere(
    odd_score: float, limits: tuple[str, ...]
) -> None:
    for place in (0, 20, 64, 99):
        scored = [(b"m%d" % number, number - 20.5) for number in range(100)]
        scored[place] = (b"a name of thirty bytes, or so", odd_score)
        written = Ours(*limits)
        written.pipeline([[b"ZADD", b"k", b"%r" % score, name] for name, score in scored])
        elements = [bytes([len(name)]) + name + struct.pack("<d", score) for name, score in scored]
        restored = _restored_like(written, _plain_payload(5, elements), *limits)
        assert restored.call(b"ZRANGE", b"k", b"0", b"-1") == written.call(b"ZRANGE", b"k", b"0", b"-1")

        for wrong in (b"\1n" + struct.pack("<d", float("nan")), b"\2m1" + struct.pack("<d", place - 20.75)):
            payload = _plain_payload(5, [*elements[:place], wrong, *elements[place:]])
            assert written.call(b"RESTORE", b"other", b"0", payload) == b"-ERR Bad data format\r\n"
