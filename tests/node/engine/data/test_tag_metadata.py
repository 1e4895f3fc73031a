"""Tags against a simple model: what is invalidated is gone or stale at once and stays so.

On the primary, on its replica, in what was loaded from a snapshot, and in slots that have moved.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.audit import audit
from node.engine.data.rdb import Decoder, SnapshotWriter
from node.engine.data.tag_metadata import invalidate, invalidated, learn_invalidated, sweep_tag_metadata
from node.engine.requests.session import Session
from node.engine.requests.slot_import import arriving_session
from tests.support.oracle import Ours
from tests.support.protocol import parse_reply, request

NAMES = [b"a", b"b", b"c", b"d"]
TAGS = [b"x", b"y", b"z"]
SLOTS = range(16384)


@dataclass(frozen=True)
class Known:
    """What the model knows of a key."""

    tags: frozenset[bytes] = frozenset()
    stale: bool = False
    large: bool = False  # a hash of many fields


@dataclass
class Model:
    keys: dict[bytes, Known] = field(default_factory=dict)

    def run(self, words: tuple[bytes, ...]) -> None:
        keys, name, key = self.keys, words[0], words[1]
        tags = frozenset(words[words.index(b"TAGS") + 2 :]) if b"TAGS" in words else frozenset()
        known = keys.get(key)
        match name:
            case b"SET" if b"KEEPTTL" in words and known is not None:
                keys[key] = Known(known.tags)
            case b"SET":
                keys[key] = Known(tags)
            case b"APPEND" | b"HSET":
                keys.setdefault(key, Known(large=name == b"HSET"))
            case b"TAG" if known is not None:
                keys[key] = replace(known, tags=frozenset(words[2:]))
            case b"RENAME" if known is not None:
                del keys[key]
                keys[words[2]] = known
            case b"COPY" if known is not None and words[2] != key:
                keys[words[2]] = known
            case b"DEL":
                keys.pop(key, None)
            case b"INVALIDATE":
                for each, found in list(keys.items()):
                    if found.tags & set(words[2:]) and key == b"GONE":
                        del keys[each]
                    elif found.tags & set(words[2:]):
                        keys[each] = replace(found, stale=True)


_names, _tags = st.sampled_from(NAMES), st.lists(st.sampled_from(TAGS), min_size=1, max_size=3, unique=True)
_fields = tuple(b"%d" % number for number in range(1200))
COMMANDS = st.one_of(
    st.tuples(st.just(b"SET"), _names, st.sampled_from([b"1", b"text", b"v" * 20_000])),
    st.builds(lambda key, tags: (b"SET", key, b"tagged", b"TAGS", b"%d" % len(tags), *tags), _names, _tags),
    st.tuples(st.just(b"SET"), _names, st.just(b"kept"), st.just(b"KEEPTTL")),
    st.tuples(st.just(b"APPEND"), _names, st.just(b"more")),
    st.builds(lambda key: (b"HSET", key, *_fields), _names),
    st.builds(lambda key, tags: (b"TAG", key, *tags), _names, _tags),
    st.tuples(st.just(b"TAG"), _names),
    st.tuples(st.just(b"RENAME"), _names, _names),
    st.tuples(st.just(b"COPY"), _names, _names, st.just(b"REPLACE")),
    st.tuples(st.sampled_from([b"DEL", b"PERSIST"]), _names),
    st.tuples(st.just(b"PEXPIRE"), _names, st.just(b"1000000000")),
    st.builds(lambda mode, tags: (b"INVALIDATE", mode, *tags), st.sampled_from([b"GONE", b"STALE"]), _tags),
    st.just((b"look", b"")),
)


def keys_of(node: Ours) -> set[bytes]:
    found = node.value(b"KEYS", b"*")
    assert isinstance(found, list)
    return set(found)  # type: ignore[arg-type]


def check(node: Ours, model: Model) -> None:
    assert keys_of(node) == set(model.keys)
    for key, known in model.keys.items():
        assert node.value(b"EXISTS", key) == 1
        if not known.large:
            answer = node.value(b"GETEX", key, b"LEASE", b"1000")
            assert isinstance(answer, list)
            assert answer[1] == (b"stale" if known.stale else b"fresh"), key
    assert audit(node.engine.keyspace) == []


def tick(node: Ours) -> None:
    while sweep_tag_metadata(node.engine.keyspace, 2):
        pass


def run(model: Model, node: Ours, commands: list[tuple[bytes, ...]]) -> None:
    for words in commands:
        if words[0] == b"look":
            tick(node)
        elif not node.call(*words).startswith(b"-"):
            model.run(words)


@pytest.mark.extended
@settings(max_examples=100)
@given(st.lists(COMMANDS, max_size=25))
def test_clients_see_tags_and_invalidations(commands: list[tuple[bytes, ...]]) -> None:
    node, model = Ours(), Model()
    for at in range(len(commands)):
        run(model, node, commands[at : at + 1])
        assert keys_of(node) == set(model.keys), commands[at]
    check(node, model)


@pytest.mark.extended
@settings(max_examples=60)
@given(st.lists(COMMANDS, max_size=25), st.lists(COMMANDS, max_size=8))
def test_replicas_snapshots_and_slots_that_move(
    commands: list[tuple[bytes, ...]], later: list[tuple[bytes, ...]]
) -> None:
    node, replica, model = Ours(), Ours(), Model()
    node.engine.effects.activate()
    replica.engine.keyspace.replica_mode = True
    link = replica.connect()
    link.start_applying(0)
    run(model, node, commands)
    restored, moved = Ours(), Ours()
    learn_invalidated(moved.engine.keyspace, invalidated(node.engine.keyspace))
    with SnapshotWriter(node.engine.keyspace, {}, limit_bytes=1 << 30) as writer:
        while writer.step(1 << 16):
            pass
        Decoder(restored.engine.keyspace, keep_expired=True).feed(writer.take())
    slots = SlotWriter(node.engine.keyspace, SLOTS, limit_bytes=1 << 30)
    while slots.step(1 << 16):
        pass
    arriving = arriving_session(moved.engine, 0)
    arriving.database = 1  # a stand-alone node has no hidden databases
    arriving.feed(slots.take())
    assert arriving.applied_failure == ""
    for slot in moved.engine.keyspace.filled_slots(1):
        moved.engine.keyspace.shift_slot(1, 0, slot)
    link.feed(node.engine.effects.read(0, 1 << 30) or b"")
    for copy in (restored, moved, replica):
        assert keys_of(copy) == set(model.keys)
    for copy in (restored, moved):
        known = Model(dict(model.keys))
        run(known, copy, later)
        check(copy, known)


def test_options_of_set_that_are_wrong() -> None:
    node = Ours()
    for options, error in (
        (b"TAGS", b"ERR syntax error"),
        (b"TAGS 0", b"ERR TAGS needs a count followed by that many tags"),
        (b"TAGS 2 a", b"ERR TAGS needs a count followed by that many tags"),
        (b"TAGS x a", b"ERR value is not an integer or out of range"),
        (b"TAGS 65 " + b" ".join(b"%d" % each for each in range(65)), b"ERR a key has at most 64 tags"),
        (b"STALE 5", b"ERR STALE needs one of"),
        (b"EX 5 STALE -1", b"ERR invalid expire time in 'set' command"),
        (b"EX 5 STALE 99999999999999999", b"ERR invalid expire time in 'set' command"),
        (b"EX 5 STALE 5 STALE 5", b"ERR syntax error"),
    ):
        assert node.call(b"SET", b"k", b"v", *options.split()).startswith(b"-" + error), options
    assert node.value(b"EXISTS", b"k") == 0
    assert node.call(b"INVALIDATE", b"AWAY", b"a") == b"-ERR syntax error\r\n"


def test_a_million_keys_cost_what_one_costs() -> None:
    """To invalidate changes no entry, and looking at them afterwards is work in small pieces."""
    node = Ours()
    for number in range(2_000):
        node.engine.keyspace.set(0, b"%d" % number, b"v")
        node.call(b"TAG", b"%d" % number, b"all")
    before = node.engine.keyspace.changes
    assert node.call(b"INVALIDATE", b"GONE", b"all") == b"+OK\r\n"
    assert node.engine.keyspace.changes == before
    assert node.value(b"DBSIZE") == 2_000
    assert keys_of(node) == set()
    steps = 0
    while sweep_tag_metadata(node.engine.keyspace, 20):
        steps += 1
    assert steps > 50
    assert node.value(b"DBSIZE") == 0


def test_what_was_forgotten_does_not_come_back() -> None:
    node = Ours()
    node.call(b"SET", b"old", b"v", b"TAGS", b"1", b"tag")
    invalidate(node.engine.keyspace, [b"tag"], False)
    for start in range(0, 400_000, 1_000):  # more tags than are remembered
        invalidate(node.engine.keyspace, [b"%d" % number for number in range(start, start + 1_000)], False)
    assert node.value(b"EXISTS", b"old") == 0
    assert len(invalidated(node.engine.keyspace)) < 300_000 * 24


def test_what_another_member_says_takes_all_that_was_written_before() -> None:
    """Whatever it knew of our versions."""
    node = Ours()
    invalidate(node.engine.keyspace, [b"other"], False)
    for _ in range(3):
        node.call(b"SET", b"k", b"v", b"TAGS", b"1", b"tag")
        version = invalidate(node.engine.keyspace, [b"tag"], False, 5)
        assert version > 5
        assert node.value(b"EXISTS", b"k") == 0
    node.call(b"SET", b"k", b"v", b"TAGS", b"1", b"tag")
    invalidate(node.engine.keyspace, [b"tag"], False, version, True)
    assert node.value(b"EXISTS", b"k") == 1, "that was known"


@pytest.mark.parametrize("ending", [b"DEL k", b"SET k new", b"INVALIDATE GONE tag", b"wait"])
def test_a_client_that_has_lost_the_lease_stores_nothing(ending: bytes) -> None:
    node = Ours()
    answer = node.value(b"GETEX", b"k", b"LEASE", b"1000")
    assert isinstance(answer, list)
    value, state, token = answer
    assert (value, state) == (None, b"missing")
    assert isinstance(token, bytes)
    assert node.value(b"GETEX", b"k", b"LEASE", b"1000") == [None, b"missing", None]
    if ending == b"wait":
        node.engine.set_clock_ms(node.engine.now_ms, node.engine.monotonic_now_ms + 1_000)
        words = request((b"SET", b"k", b"old", b"LEASE", token))
        assert Session(node.engine).feed(words) == b"$-1\r\n"
        return
    node.call(*ending.split())
    node.call(b"SET", b"k", b"old", b"TAGS", b"1", b"tag", b"LEASE", token)
    assert node.value(b"GET", b"k") == (b"new" if ending.startswith(b"SET") else None)


def test_a_value_is_fresh_then_stale_then_gone() -> None:
    node = Ours()
    began_ms = node.engine.now_ms
    assert node.call(b"SET", b"k", b"v", b"PX", b"1000", b"STALE", b"5000") == b"+OK\r\n"
    session = node.connect()

    def ask(after_ms: int) -> bytes:
        node.engine.set_clock_ms(began_ms + after_ms)
        return session.feed(request((b"GETEX", b"k", b"LEASE", b"100")))

    assert b"fresh" in ask(900)
    first, second = ask(1_500), ask(1_500)
    assert b"stale" in first
    assert not first.endswith(b"$-1\r\n")
    assert b"stale" in second
    assert second.endswith(b"$-1\r\n")
    assert b"missing" in ask(6_500)


def test_one_of_a_thousand_clients_computes() -> None:
    node = Ours()
    began_ms = node.engine.now_ms
    clients = [node.connect() for _ in range(1_000)]
    ask = request((b"GETEX", b"k", b"LEASE", b"10000"))

    def tokens() -> list[bytes]:
        answers = [parse_reply(client.feed(ask))[0] for client in clients]
        assert {(value, state) for value, state, _ in answers} == {(kept, b"stale" if kept else b"missing")}
        return [token for *_, token in answers if token is not None]

    for kept in (None, b"v0", b"v1"):  # nobody has it, then it has grown old twice
        (token,) = tokens()
        value = b"v%d" % (0 if kept is None else int(kept[1:]) + 1)
        store = (b"SET", b"k", value, b"PX", b"100", b"STALE", b"60000", b"LEASE", token)
        assert clients[7].feed(request(store)) == b"+OK\r\n"
        assert clients[8].feed(request(store)) == b"$-1\r\n"
        assert parse_reply(clients[9].feed(ask))[0] == [value, b"fresh", None]
        began_ms += 101
        node.engine.set_clock_ms(began_ms, began_ms)


def test_get_takes_the_options_about_leases_and_no_other() -> None:
    node = Ours()
    first = node.value(b"GET", b"k", b"LEASE", b"1000")
    assert isinstance(first, list)
    assert first[:2] == [None, b"missing"]
    assert isinstance(first[2], bytes)
    assert node.value(b"GET", b"k", b"lease", b"1000") == [None, b"missing", None]
    assert node.value(b"GET", b"k", b"RELEASE", first[2]) is None
    assert (
        node.value(b"EVAL", b"return redis.call('GET', KEYS[1], 'LEASE', 1000)[2]", b"1", b"k") == b"missing"
    )
    for words in ([b"LEASE"], [b"EX", b"10"], [b"LEASE", b"1", b"2"], [b"", b""]):
        assert node.call(b"GET", b"k", *words) == b"-ERR wrong number of arguments for 'get' command\r\n"
