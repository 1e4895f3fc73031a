"""A replica after READONLY, CLIENT PAUSE WRITE and maxmemory stop writes only."""

import pytest

from bench.harness.samples import rows, sample
from node.engine.scripts import shard_scripts
from node.engine.scripts.functions import flush_libraries
from tests.node.replication.replica_engine import replica
from tests.support.at_the_limit import is_move
from tests.support.oracle import Ours, compare_exactly
from tests.support.protocol import request

GET = b"return redis.call('GET', 'x')"
ONE = b"$1\r\n1\r\n"
NO_WRITES = [sample(spec) for spec in rows() if spec.key_specs and not {"write", "no_multi"} & spec.flags]


def script_calls(ours, flag):
    """The three ways to run a script that declares this flag."""
    body = b"#!lua flags=%b\n%b" % (flag, GET)
    library = b"#!lua name=l\nredis.register_function{function_name='f', flags={'%b'}," % flag
    assert ours.value(b"FUNCTION", b"LOAD", library + b"callback=function() %b end}" % GET) == b"l"
    ours.call(b"SET", b"x", b"1")
    digest = shard_scripts.keep(ours.engine, body)
    return [[*call, b"1", b"x"] for call in ((b"EVAL", body), (b"EVALSHA", digest), (b"FCALL", b"f"))]


def test_a_replica_serves_every_command_that_is_no_write():
    ours = replica(cluster=True)
    assert len(NO_WRITES) > 80
    flush_libraries(ours.engine)  # its function may write
    for words in NO_WRITES:
        for commands in ([words], [[b"MULTI"], words, [b"EXEC"]]):
            session = ours.connect()
            session.readonly_mode = True
            replies = session.feed(b"".join(map(request, commands)))
            assert replies
            assert b"MOVED" not in replies, commands
            assert b"EXECABORT" not in replies, commands
    assert ours.feed(b"WATCH x\r\n").startswith(b"-MOVED")
    ours.session.readonly_mode = True
    assert ours.feed(b"WATCH x\r\nMULTI\r\nGET x\r\nEXEC\r\n").endswith(b"*1\r\n" + ONE)
    assert ours.call(b"EVAL", GET, b"1", b"x") == ONE
    assert ours.call(b"EVAL", b"return redis.call('DEL', 'x')", b"1", b"x").startswith(b"-READONLY")


def test_the_primarys_stream_breaks_a_watch_at_a_replica():
    ours = replica(cluster=True)
    ours.session.readonly_mode = True
    ours.feed(b"WATCH x\r\nMULTI\r\nGET x\r\n")
    link = ours.connect()
    link.start_applying(0)
    link.feed(request([b"SET", b"x", b"2"]))
    assert ours.call(b"EXEC") == b"*-1\r\n"


@pytest.mark.parametrize(("flag", "reply"), [(b"no-writes", ONE), (b"allow-oom", b"-MOVED 16287 p:1\r\n")])
def test_a_replica_routes_a_script_by_its_flags(flag, reply):
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_owners([b"p:1"])
    ours.engine.set_slot_range(0, 16383, 0)
    ours.engine.set_self_owner(0, True)
    calls = script_calls(ours, flag)
    ours.engine.set_self_owner(0, False)
    ours.engine.keyspace.replica_mode = True
    ours.session.readonly_mode = True
    assert ours.pipeline(calls) == [reply] * 3


@pytest.mark.parametrize(("flag", "runs"), [(b"no-writes", True), (b"allow-oom", False)])
def test_a_write_pause_holds_only_scripts_that_may_write(ours, flag, runs):
    calls = script_calls(ours, flag)
    ours.call(b"CLIENT", b"PAUSE", b"600000", b"WRITE")
    for words in calls:
        assert ours.connect().feed(request(words)) == (ONE if runs else b"")
        assert ours.connect().feed(b"MULTI\r\n%bEXEC\r\n" % request(words)).endswith(ONE) == runs
    assert ours.connect().feed(request([b"EVAL", GET, b"0"])) == b""


@pytest.mark.oracle
@pytest.mark.parametrize("call", [b"'PUBLISH','c','m'", b"'SPUBLISH','c','m'", b"'PFCOUNT','x'"])
def test_a_read_only_script_sends_nothing_to_replicas(ours, theirs, call):
    words = b"EVAL_RO", b"return redis.call(%b)" % call, b"0"
    compare_exactly(ours, theirs, words)


def test_over_maxmemory_a_transaction_refuses_only_what_needs_memory(ours):
    calls = script_calls(ours, b"allow-stale")
    ours.engine.evictor.set_policy("noeviction")
    ours.engine.evictor.set_limit(1)
    assert ours.feed(b"MULTI\r\nGET x\r\nEXEC\r\n").endswith(b"*1\r\n" + ONE)
    needs = [
        (sample(spec), "denyoom" in spec.flags and not is_move(spec)) for spec in rows() if spec.key_specs
    ]
    for words, refused in [*needs, *((words, True) for words in calls)]:
        assert ours.pipeline([[b"MULTI"], words, [b"DISCARD"]])[1].startswith(b"-OOM") == refused, words
