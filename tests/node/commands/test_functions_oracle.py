# ruff: noqa: E501 (each library stands in one line)
"""Functions to our engine and to a real redis-server: the same bytes must come back, and each reads the other's dump."""

import pytest

from node.engine.scripts.functions import dump_codes
from tests.support.oracle import Ours, Wire, compare_exactly
from tests.support.protocol import parse_reply

pytestmark = pytest.mark.oracle

# One after the other, on the same data.
COMMANDS = [
    [b"FUNCTION", b"FLUSH"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=lib1\nredis.register_function('f1', function(keys,args) return {keys[1],args[1],#keys,#args} end)\nredis.register_function{function_name='f2', callback=function(k,a) return redis.call('get',k[1]) end, flags={'no-writes'}, description='my d'}",
    ],
    [b"FCALL", b"f1", b"1", b"k", b"a", b"b"],
    [b"FCALL", b"f2", b"1", b"k"],
    [b"FCALL_RO", b"f2", b"1", b"k"],
    [b"FCALL_RO", b"f1", b"1", b"k"],
    [b"FCALL", b"nope", b"0"],
    [b"FCALL", b"f1", b"x"],
    [b"FCALL", b"f1", b"5", b"a"],
    [b"FCALL", b"f1", b"-1", b"a"],
    [b"FCALL", b"F1", b"0"],
    [b"FUNCTION", b"LIST"],
    [b"FUNCTION", b"LIST", b"WITHCODE"],
    [b"FUNCTION", b"LIST", b"LIBRARYNAME", b"lib*"],
    [b"FUNCTION", b"LIST", b"LIBRARYNAME", b"x*"],
    [b"FUNCTION", b"LIST", b"LIBRARYNAME"],
    [b"FUNCTION", b"LIST", b"foo"],
    [b"FUNCTION", b"LIST", b"WITHCODE", b"WITHCODE"],
    [b"FUNCTION", b"LIST", b"LIBRARYNAME", b"a", b"LIBRARYNAME", b"b"],
    [b"FUNCTION", b"LOAD", b"#!lua name=lib1\nredis.register_function('g1', function() return 1 end)"],
    [
        b"FUNCTION",
        b"LOAD",
        b"REPLACE",
        b"#!lua name=lib1\nredis.register_function('g1', function() return 1 end)",
    ],
    [b"FCALL", b"f1", b"0"],
    [b"FCALL", b"g1", b"0"],
    [b"FUNCTION", b"LOAD", b"#!lua name=lib2\nredis.register_function('g1', function() return 1 end)"],
    [b"FUNCTION", b"LOAD", b"#!lua name=lib2\n"],
    [b"FUNCTION", b"LOAD", b"return 1"],
    [b"FUNCTION", b"LOAD", b"#!lua\nreturn 1"],
    [b"FUNCTION", b"LOAD", b"#!py name=a\nreturn 1"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a b\nreturn 1"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a-b\nreturn 1"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a name=b\nreturn 1"],
    [b"FUNCTION", b"LOAD", b"#!lua foo=a name=b\nreturn 1"],
    [b"FUNCTION", b"LOAD", b"#!lua name=\nreturn 1"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nx x"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function()"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function('x')"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function('x',1)"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function(1,function() end)"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function('a-b',function() end)"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function('',function() end)"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=a\nredis.register_function('x',function() end) redis.register_function('x',function() end)",
    ],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function{function_name='x'}"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function{callback=function() end}"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=a\nredis.register_function{function_name='x',callback=function() end, foo=1}",
    ],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=a\nredis.register_function{function_name='x',callback=function() end, flags=1}",
    ],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=a\nredis.register_function{function_name='x',callback=function() end, flags={'x'}}",
    ],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=a\nredis.register_function{function_name='x',callback=function() end, description=1}",
    ],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function{function_name=1,callback=function() end}"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function{function_name='x',callback=1}"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function('x',function() end,3)"],
    [b"FUNCTION", b"LOAD", b"#!lua name=a\nredis.register_function(5)"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=a\nlocal n=0 redis.register_function('count',function() n=n+1 return n end)",
    ],
    [b"FCALL", b"count", b"0"],
    [b"FCALL", b"count", b"0"],
    [b"FCALL", b"err", b"0"],
    [b"FCALL", b"err2", b"0"],
    [b"FCALL", b"glob", b"0"],
    [b"FCALL", b"glob2", b"0"],
    [b"FCALL", b"w", b"0"],
    [b"FCALL_RO", b"w", b"0"],
    [b"FUNCTION", b"LOAD", b"#!lua name=c\nfoo=1 redis.register_function('c1',function() return foo end)"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=c\nlocal x=nosuch redis.register_function('c1',function() return foo end)",
    ],
    [b"FUNCTION", b"DELETE", b"nope"],
    [b"FUNCTION", b"DELETE", b"b"],
    [b"FCALL", b"err", b"0"],
    [b"FUNCTION", b"KILL"],
    [b"FUNCTION", b"RESTORE", b"xxx"],
    [b"FUNCTION", b"RESTORE", b"xxx", b"FOO"],
    [b"FUNCTION", b"FLUSH", b"X"],
    [b"FUNCTION", b"FLUSH", b"ASYNC", b"X"],
    [b"FUNCTION", b"FLUSH", b"SYNC"],
    [b"FUNCTION", b"LIST"],
    [b"FUNCTION", b"FOO"],
    [b"FUNCTION", b"LOAD"],
    [b"FUNCTION", b"LOAD", b"FOO", b"x"],
    [b"FUNCTION", b"LOAD", b"REPLACE"],
    [b"FUNCTION", b"LOAD", b"REPLACE", b"a", b"b"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=e\nredis.log(2,'x') redis.register_function('e1',function() return redis.setresp(3) end)",
    ],
    [b"FCALL", b"e1", b"0"],
    [
        b"FUNCTION",
        b"LOAD",
        b"#!lua name=g\nredis.register_function{function_name='nw',callback=function() return redis.call('set','a',1) end,flags={'no-writes','allow-stale','allow-oom','no-cluster','allow-cross-slot-keys'}}",
    ],
    [b"FCALL", b"nw", b"0"],
    [b"FUNCTION", b"LOAD", b"#!lua name=h\nwhile false do end return 5"],
]
LIBRARIES = [
    b"#!lua name=one\nredis.register_function('first', function(keys, args) return {keys[1], args[1]} end)",
    b"#!lua name=two\nlocal calls = 0\nredis.register_function('count', function() calls = calls + 1 return calls end)"
    + b"\n-- "
    + b"so long that it is packed " * 20,
]


def test_functions_answer_as_a_real_servers(ours: Ours, theirs: Wire) -> None:
    theirs.call(b"FUNCTION", b"FLUSH")
    for command in COMMANDS:
        if command[1] == b"LIST":  # in any order
            assert sorted(ours.call(*command)) == sorted(theirs.call(*command)), command
        else:
            compare_exactly(ours, theirs, command)


@pytest.mark.parametrize(
    "argument", [b"Flags={'NO-WRITES'}", b"description=5", b"flags={'allow-stale','no-writes','no-writes'}"]
)
def test_named_arguments_are_read_as_by_a_real_server(ours: Ours, theirs: Wire, argument: bytes) -> None:
    code = b"#!lua name=l\nredis.register_function{function_name='f',callback=function() end,%b}" % argument
    for words in ([b"FLUSH"], [b"LOAD", code], [b"LIST"], [b"FLUSH"]):
        assert ours.call(b"FUNCTION", *words) == theirs.call(b"FUNCTION", *words)


def test_each_reads_the_others_dump(ours: Ours, theirs: Wire) -> None:
    theirs.call(b"FUNCTION", b"FLUSH")
    for code in LIBRARIES:
        theirs.call(b"FUNCTION", b"LOAD", code)
    dump = parse_reply(theirs.call(b"FUNCTION", b"DUMP"))[0]
    assert isinstance(dump, bytes)
    assert ours.call(b"FUNCTION", b"RESTORE", dump) == b"+OK\r\n"
    assert ours.call(b"FCALL", b"first", b"1", b"k", b"a") == b"*2\r\n$1\r\nk\r\n$1\r\na\r\n"
    assert [ours.call(b"FCALL", b"count", b"0") for _ in range(2)] == [b":1\r\n", b":2\r\n"]
    back = ours.value(b"FUNCTION", b"DUMP")
    assert isinstance(back, bytes)
    assert theirs.call(b"FUNCTION", b"RESTORE", back, b"FLUSH") == b"+OK\r\n"
    assert theirs.call(b"FCALL", b"count", b"0") == b":1\r\n"
    for at in range(len(dump)):
        damaged = dump[:at] + bytes((dump[at] ^ 1,)) + dump[at + 1 :]
        assert ours.call(b"FUNCTION", b"RESTORE", damaged, b"FLUSH").startswith(b"-ERR DUMP payload")
    assert ours.call(b"FCALL", b"count", b"0") == b":3\r\n"


def test_a_restore_that_fails_changes_nothing(ours: Ours) -> None:
    ours.call(b"FUNCTION", b"LOAD", LIBRARIES[0])
    dump = ours.value(b"FUNCTION", b"DUMP")
    assert isinstance(dump, bytes)
    assert ours.call(b"FUNCTION", b"RESTORE", dump) == b"-ERR Library one already exists\r\n"
    assert ours.call(b"FCALL", b"first", b"0") == b"*0\r\n"


def test_functions_are_replicated_in_their_own_words(ours: Ours) -> None:
    ours.engine.effects.activate()
    for command in ([b"FUNCTION", b"LOAD", LIBRARIES[0]], [b"FUNCTION", b"DELETE", b"one"]):
        before = ours.engine.effects.offset
        ours.call(*command)
        assert command[-1] in (ours.engine.effects.read(before, 10_000) or b"")


def library(name: bytes, function: bytes, value: bytes) -> bytes:
    """Its function returns what `value` was when the library was loaded."""
    code = b"#!lua name=%b\nlocal value = %b redis.register_function('%b', function() return value end)"
    return code % (name, value, function)


@pytest.mark.parametrize("policy", [b"APPEND", b"REPLACE", b"FLUSH"])
@pytest.mark.parametrize(
    "codes",
    [
        [library(b"new", b"first", b"1"), library(b"one", b"other", b"2")],  # a function changes its library
        [library(b"new", b"other", b"1"), library(b"newer", b"other", b"2")],
        [library(b"new", b"other", b"1"), b"#!lua name=broken\nx x"],
    ],
)
def test_a_restore_is_one_step(ours: Ours, theirs: Wire, codes: list[bytes], policy: bytes) -> None:
    for command in (
        [b"FUNCTION", b"RESTORE", dump_codes(LIBRARIES), b"FLUSH"],
        [b"FCALL", b"count", b"0"],
        [b"FUNCTION", b"RESTORE", dump_codes(codes), policy],
        *([b"FCALL", name, b"0"] for name in (b"count", b"first", b"other")),
    ):
        compare_exactly(ours, theirs, command)


@pytest.mark.parametrize("earlier", [None, b"cjson.decode_max_depth(1)", b"error('stop')"])
def test_a_library_loads_alike_whatever_ran_before(earlier: bytes | None) -> None:
    """A restarted node and a replica load it before any script has run."""
    ours = Ours()
    if earlier is not None:
        ours.call(b"EVAL", earlier, b"1", b"key", b"secret")
    value = b"rawget(_G, 'KEYS') or rawget(_G, 'ARGV') or cjson.encode(cjson.decode('[[125]]'))"
    assert ours.value(b"FUNCTION", b"LOAD", library(b"lib", b"get", value)) == b"lib"
    assert ours.value(b"FCALL", b"get", b"0") == b"[[125]]"
