"""A script that publishes is known to do so before it runs, however it names the command."""

import os
import time
from hashlib import sha1
from itertools import product

import pytest

from node.engine.scripts.publishing import TEXT_BYTES_MAX, text_may_publish
from node.engine.scripts.scripts import scripts_in

CALLS = [
    "redis.call(%s)",
    "redis . pcall (\n%s)",
    "server.call(%s)",
    "pcall(redis.call, %s)",
    "local run = redis.call; run(%s)",
    "local r = redis; r.call(%s)",
    "redis['ca' .. 'll'](%s)",
    "_G['re' .. 'dis']['call'](%s)",
    "_G.redis['call'](%s)",
    "redis.--\ncall(%s)",
    "redis.--[[ ]]call(%s)",
    "local s = [[\n-- ]] redis.call(%s)",
    "local s = '--' redis.call(%s)",
    r"local s = '\'' redis.call(%s) --'",
    "--[==[ ]] ' ]==] redis.call(%s) --'",
    "--[ x\rredis.call(%s) -- ]]",
    "local t = {} t[ [[a]] ] = 1 redis.call(%s)",
    "#!lua\nredis.call(%s)",
    "loadstring([=[redis.call(%s)]=])()",
    "local parts, run = {[=[redis.call(%s)]=]}, load; run(function() return table.remove(parts) end)()",
    "redis.call('get', 'k')\n-- get\nredis.call(%s)",
]
ARGUMENTS = [
    "'publish', 'news', 'm'",
    '"PUBLISH", "news", "m"',
    "'pub' .. 'lish', 'news', 'm'",
    r"'\112ublish', 'news', 'm'",
    "[[publish]], 'news', 'm'",
    "'get' and 'publish', 'news', 'm'",
    "unpack({'publish', 'news', 'm'})",
]
HARMLESS = [
    "return 1",
    "return redis.call( -- the count\n'get', KEYS[1])",
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end",
    '-- counts in redis\nlocal n = redis.pcall( "INCR", KEYS[1])\nreturn redis.status_reply(n)',
    "local loaded = redis.call('get', 'server:1') -- don't ask redis twice\r\nreturn 'rate:call'",
    "--[[ redis.call('publish', 'a', 'b') ]] return redis.call('get', [[redis]])",
    "return redis.call('spublish', KEYS[1], 'm') + redis.call('dbsize')",
]


def test_whatever_publishes_may_publish(ours):
    subscriber = ours.connect()
    subscriber.feed(b"SUBSCRIBE news\r\n")
    for call, arguments in product(CALLS, ARGUMENTS):
        text = (call % arguments).encode()
        assert scripts_in(ours.engine).may_publish("eval", text), text
        assert not ours.call(b"EVAL", text, b"0").startswith(b"-"), text
        assert b"news" in subscriber.take_output(), text
        assert scripts_in(ours.engine).may_publish("eval", text), text  # now it is cached


def test_pubsub_needs_the_same_channels():
    assert text_may_publish(b"return redis.call('PubSub', 'numsub', 'news')")


@pytest.mark.parametrize("text", HARMLESS)
def test_a_script_that_spells_out_other_commands_does_not(text):
    assert not text_may_publish(text.encode())
    assert text_may_publish(text.encode() + b" " * TEXT_BYTES_MAX)


@pytest.mark.skipif("asan" in os.environ.get("LD_PRELOAD", ""), reason="the sanitizer slows each allocation")
@pytest.mark.parametrize("piece", [b"[[", b"[=", b"=", b"'\\", b'"', b". ", b"redis ", b" ", b"--"])
def test_no_text_takes_long(piece):
    began_s = time.process_time()
    text_may_publish(b"[" + piece * (TEXT_BYTES_MAX // len(piece) - 1))
    assert time.process_time() - began_s < 0.5


def test_a_digest_and_a_function_stand_for_their_text(ours):
    may_publish = scripts_in(ours.engine).may_publish
    for name, publishes in ((b"get", False), (b"publish", True)):
        text = b"return redis.call('%b', 'a', 'b')" % name
        digest = sha1(text).hexdigest().upper().encode()
        assert not may_publish("evalsha", digest)  # it gets NOSCRIPT
        assert not may_publish("fcall", name)

        ours.call(b"SCRIPT", b"LOAD", text)
        library = b"#!lua name=%b\nredis.register_function('%b', function() %b end)" % (name, name, text)
        assert name in ours.call(b"FUNCTION", b"LOAD", library)
        assert may_publish("evalsha", digest) == publishes
        assert may_publish("fcall", name.upper()) == publishes
    assert not may_publish("fcall", b"get")
