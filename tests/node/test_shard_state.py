"""The table of the kinds of state, and the events that walk it."""

from __future__ import annotations

import time
from dataclasses import MISSING, fields
from unittest.mock import Mock

import pytest

from chaos.lifecycle import kinds as tested
from node import shard_state
from node.engine.data.rdb import Decoder
from node.engine.requests.reply import CommandError
from node.engine.scripts.functions import functions_snapshot, load_library
from node.shard_state import KINDS, StateKind, receive_with_slots, sent_with_slots
from tests.node.replication.parts import caught_up, clients, running
from tests.support.oracle import Ours
from tests.support.waiting import until

LIBRARY = b"#!lua name=%b\nredis.register_function('%b', function() return '%b' end)"


def give(source: Ours, target: Ours, *, new: bool) -> None:
    for kind, texts in sent_with_slots(source.engine):
        receive_with_slots(target.engine, kind, texts, new=new)


def test_a_shard_without_slots_has_all_of_it_afterwards() -> None:
    source, target = Ours(), Ours()
    source.call(b"FUNCTION", b"LOAD", LIBRARY % (b"a", b"f", b"new"))
    source.call(b"FUNCTION", b"LOAD", LIBRARY % (b"b", b"g", b"same"))
    target.call(b"FUNCTION", b"LOAD", LIBRARY % (b"a", b"f", b"old"))
    digest = source.value(b"SCRIPT", b"LOAD", b"return 7")
    give(source, target, new=True)
    assert [target.value(b"FCALL", name, b"0") for name in (b"f", b"g")] == [b"new", b"same"]
    assert isinstance(digest, bytes)
    assert target.value(b"EVALSHA", digest, b"0") == 7


def test_a_shard_with_slots_takes_what_it_lacks() -> None:
    source, target = Ours(), Ours()
    source.call(b"FUNCTION", b"LOAD", LIBRARY % (b"a", b"f", b"theirs"))
    source.call(b"FUNCTION", b"LOAD", LIBRARY % (b"b", b"g", b"theirs"))
    target.call(b"FUNCTION", b"LOAD", LIBRARY % (b"a", b"f", b"ours"))
    give(source, target, new=False)
    assert [target.value(b"FCALL", name, b"0") for name in (b"f", b"g")] == [b"ours", b"theirs"]


def test_functions_that_cannot_be_loaded_keep_the_first_slots_away() -> None:
    target = Ours()
    for new in (True, False):
        if new:
            with pytest.raises(CommandError, match="No functions"):
                receive_with_slots(target.engine, b"FUNCTIONS", [b"#!lua name=empty\n"], new=new)
        else:
            receive_with_slots(target.engine, b"FUNCTIONS", [b"#!lua name=empty\n"], new=new)
    with pytest.raises(CommandError, match="does not know"):
        receive_with_slots(target.engine, b"WISHES", [b"x"], new=True)


# The kind of the lifecycle test that covers each row, or the reason why none does.
COVERED_BY = {
    b"KEYS": "string",
    b"MOVING-SLOTS": None,  # the simulator's swarm takes them through restarts, flushes and backups
    b"FUNCTIONS": "function",
    b"SCRIPTS": None,  # tests/cluster/test_proxy_promises.py takes both through the events
    b"EVAL-SCRIPTS": None,
    b"TAGS": "tagged",
    b"INDEXES": "index",
    b"USERS": "user",
    b"NAMESPACES": "namespace",
    b"FOLLOW-POSITIONS": "counter",  # a wrong position loses or repeats increments
}


def test_every_kind_answers_every_event_and_is_in_the_lifecycle_test() -> None:
    assert all(each.default is each.default_factory is MISSING for each in fields(StateKind))
    assert [kind.name for kind in KINDS] == list(COVERED_BY)
    assert set(COVERED_BY.values()) <= {*tested.KINDS, None}
    for kind in KINDS:
        for column in fields(StateKind):
            cell = getattr(kind, column.name)
            assert cell.text if isinstance(cell, shard_state.Note) else cell


def test_data_that_is_taken_back_has_its_invalidations_again() -> None:
    node = Ours()
    node.call(b"SET", b"gone", b"1", b"TAGS", b"1", b"t")
    node.call(b"SET", b"kept", b"1", b"TAGS", b"1", b"u")
    node.call(b"INVALIDATE", b"GONE", b"t")
    take_back = shard_state.set_aside(node.engine)
    node.call(b"INVALIDATE", b"GONE", b"u")
    take_back()
    assert node.value(b"MGET", b"gone", b"kept") == [None, b"1"]


@pytest.mark.parametrize("load", ["swapdb", "disabled", "flush-before-load"])
async def test_a_full_sync_replaces_the_invalidations(load: str) -> None:
    async with (
        running(2, f"repl-diskless-load={load}") as (primary, replica),
        clients(primary, replica) as (to_primary, to_replica),
    ):
        await to_primary(b"SET", b"k", b"1", b"TAGS", b"1", b"t")
        assert await to_replica(b"INVALIDATE", b"GONE", b"t") == b"OK"
        await replica.replicate(primary)
        await until(lambda: replica.replication.link_up)
        await caught_up(primary, replica)
        assert await to_replica(b"GET", b"k") == b"1"


class Counted(bytes):
    """A library's code that counts how often it is compared."""

    comparisons = 0
    __hash__ = bytes.__hash__

    def __eq__(self, other: object) -> bool:
        Counted.comparisons += 1
        return bytes.__eq__(self, other)


def test_libraries_are_not_compared_each_with_each() -> None:
    node, codes = Ours(), [LIBRARY % ((b"l%d" % number,) * 3) for number in range(300)]
    node.pipeline([[b"FUNCTION", b"LOAD", code] for code in codes])
    theirs, Counted.comparisons = [Counted(code) for code in codes], 0
    receive_with_slots(node.engine, b"FUNCTIONS", theirs, new=False)
    (kind,) = (each for each in KINDS if each.name == b"FUNCTIONS")
    assert list(kind.follow(node.engine, Mock(sole=True, decoder=Mock(functions=theirs)))) == []
    assert Counted.comparisons <= 3 * len(codes)


def test_the_size_of_the_libraries_follows_every_change() -> None:
    node, short, long = Ours(), LIBRARY % (b"a", b"f", b""), LIBRARY % (b"a", b"f", b"longer")
    for words, size in (
        ([b"LOAD", short], len(short)),
        ([b"LOAD", long], len(short)),
        ([b"LOAD", b"REPLACE", long], len(long)),
        ([b"FLUSH"], 0),
    ):
        node.call(b"FUNCTION", *words)
        assert b"used_memory_functions:%d\r\n" % size in node.call(b"INFO", b"memory")


def test_a_library_with_many_functions_loads_in_linear_time() -> None:
    code = b"#!lua name=l\nfor n = 1, 1e4 do redis.register_function('f' .. n, function() return n end) end"
    node = Ours()
    began_s = time.process_time()
    load_library(node.engine, code, False, limited=False)
    assert time.process_time() - began_s < 2
    assert node.value(b"FCALL", b"f10000", b"0") == 10_000


@pytest.mark.parametrize("name", [b"name=a", b'name="a"', b"name='a'", b"NAME=a"])
def test_a_follower_deletes_a_library_that_its_sole_source_lacks(name: bytes) -> None:
    node, empty = Ours(), Ours().engine.keyspace
    code = b"#!lua %b\nredis.register_function{function_name='f', callback=function() end}" % name
    assert node.value(b"FUNCTION", b"LOAD", code) == b"a"
    for sole in (False, True):
        source = shard_state.SourceCopy(empty, Decoder(empty, keep_expired=True), sole)
        assert shard_state.follow(node.engine, source) == [(b"FUNCTION", b"DELETE", b"a")] * sole


def test_a_follower_with_several_sources_takes_a_renamed_library() -> None:
    node, source = Ours(), Ours()
    node.call(b"FUNCTION", b"LOAD", LIBRARY % (b"v1", b"f", b"old"))
    node.call(b"FUNCTION", b"LOAD", LIBRARY % (b"other", b"new", b"kept"))  # v2 only quotes this name
    source.call(b"FUNCTION", b"LOAD", LIBRARY % (b"v2", b"f", b"new"))
    decoder = Decoder(source.engine.keyspace, keep_expired=True)
    decoder.feed(functions_snapshot(source.engine))
    for words in shard_state.follow(
        node.engine, shard_state.SourceCopy(source.engine.keyspace, decoder, False)
    ):
        assert not node.call(*words).startswith(b"-")
    assert [node.value(b"FCALL", name, b"0") for name in (b"f", b"new")] == [b"new", b"kept"]


@pytest.mark.parametrize(
    "body",
    [
        b"redis.register_function{function_name = 'f', callback = function() end}",
        b"local add = redis.register_function add('f', function() end)",
        b"local name = 'f' redis.register_function(name, function() end)",
    ],
)
def test_a_follower_finds_a_moved_function_however_it_is_registered(body: bytes) -> None:
    node, source = Ours(), Ours()
    node.call(b"FUNCTION", b"LOAD", LIBRARY % (b"v1", b"f", b"old"))
    assert source.value(b"FUNCTION", b"LOAD", b"#!lua name=v2\n" + body) == b"v2"
    decoder = Decoder(source.engine.keyspace, keep_expired=True)
    decoder.feed(functions_snapshot(source.engine))
    copy = shard_state.SourceCopy(source.engine.keyspace, decoder, False)
    assert shard_state.follow(node.engine, copy)[0] == (b"FUNCTION", b"DELETE", b"v1")
