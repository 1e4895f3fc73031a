"""script-memory-limit ends a runaway script, and its garbage harms no later one."""

from __future__ import annotations

import hashlib
import random

import pytest

from node.engine.data.evictor import POLICIES
from node.engine.scripts.scripts import scripts_in
from tests.support.oracle import Ours

LIMIT_BYTES = 4 << 20
RUNAWAYS = [
    b"local t, s = {}, 'x' for i = 1, 1e7 do %b end" % step
    for step in (
        b"t[i] = i", b"t = {t}", b"t[i] = 'x' .. i", b"s = s .. s", b"t[i] = string.rep('x', 1000) .. i",
        b"pcall(function() t = {t} end)",
        b"coroutine.resume(coroutine.create(function() t = {t, s:rep(999) .. i} end))",
        b"t[i] = cjson.decode('[[1], [2]]')", b"t[i] = redis.call('TIME')", b"ARGV[1] = {ARGV[1]}",
    )
]  # fmt: skip


@pytest.mark.parametrize("runaway", RUNAWAYS)
@pytest.mark.extended
def test_the_next_script_works_after_a_runaway(ours: Ours, runaway: bytes) -> None:
    scripts = scripts_in(ours.engine)
    scripts.memory_limit_bytes = LIMIT_BYTES
    for number in range(3):
        assert ours.call(b"EVAL", runaway, b"0").startswith(b"-ERR not enough memory for the script")
        assert scripts.used_bytes < 2.2 * LIMIT_BYTES
        assert ours.value(b"EVAL", b"return %d" % number, b"0") == number
    assert ours.value(b"EVAL", b"return #string.rep('x', 1500000)", b"0") == 1_500_000
    while scripts.tidy():
        pass
    assert scripts.used_bytes < LIMIT_BYTES // 4


def test_a_small_script_does_not_wait_for_the_garbage_of_another(ours: Ours) -> None:
    scripts = scripts_in(ours.engine)
    scripts.memory_limit_bytes = LIMIT_BYTES
    assert b"not enough memory" in ours.call(b"FUNCTION", b"LOAD", b"#!lua name=big\n" + RUNAWAYS[1])
    assert ours.value(b"EVAL", b"return 1", b"0") == 1
    assert scripts.used_bytes > LIMIT_BYTES * 0.9


@pytest.mark.parametrize("kept_count", [0, 20_000])
@pytest.mark.parametrize("value_bytes", [20_000, 600_000])
def test_garbage_alone_ends_no_script(ours: Ours, kept_count: int, value_bytes: int) -> None:
    scripts_in(ours.engine).memory_limit_bytes = LIMIT_BYTES
    ours.call(b"SET", b"blob", random.Random(1).randbytes(value_bytes + 300))
    body = b"""local kept = {}
        for i = 1, ARGV[1] do kept[i] = 'id' .. i end
        for i = 1, 300 do redis.call('HSET', 'done', i, #redis.call('GETRANGE', 'blob', i, i + ARGV[2])) end
        return redis.call('HLEN', 'done')"""
    assert ours.value(b"EVAL", body, b"0", b"%d" % kept_count, b"%d" % value_bytes) == 300


def test_large_scripts_of_eval_do_not_fill_the_memory(ours: Ours) -> None:
    scripts = scripts_in(ours.engine)
    scripts.memory_limit_bytes = LIMIT_BYTES
    for number in range(100):
        assert ours.value(b"EVAL", b"return #'%b'" % (b"%04d" % number * 25_000), b"0") == 100_000
    assert len(scripts.cache) == 5
    ours.call(b"SCRIPT", b"FLUSH")
    assert scripts.cache.text_bytes == 0


def test_a_deleted_library_leaves_its_memory_to_the_next_script(ours: Ours) -> None:
    scripts = scripts_in(ours.engine)
    scripts.memory_limit_bytes = LIMIT_BYTES
    code = b"""#!lua name=big
        local t = {} for i = 1, 3000 do t[i] = i .. ('x'):rep(1000) end
        redis.register_function('f', function() return #t end)"""
    assert ours.value(b"FUNCTION", b"LOAD", code) == b"big"
    while scripts.tidy():
        pass
    ours.call(b"FUNCTION", b"DELETE", b"big")
    assert ours.value(b"EVAL", b"return #string.rep('x', 1500000)", b"0") == 1_500_000


def test_an_encoded_text_may_take_more_than_half_of_the_limit(ours: Ours) -> None:
    scripts_in(ours.engine).memory_limit_bytes = LIMIT_BYTES
    body = b"local s = ARGV[1] return #cjson.encode({s, s, s, s, s})"
    assert ours.value(b"EVAL", body, b"0", b"x" * 600_000) == 3_000_016


def test_a_script_in_use_is_not_evicted(ours: Ours) -> None:
    ours.call(b"EVAL", b"return -1", b"0")
    for number in range(600):
        ours.call(b"EVAL", b"return %d" % number, b"0")
        assert ours.value(b"EVALSHA", hashlib.sha1(b"return -1").hexdigest().encode(), b"0") == -1


INCR = b"return redis.call('INCR', 'n')"
LIBRARY = b"#!lua name=lib\nredis.register_function('incr', function() %b end)" % INCR


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("ttl", [(), (b"EX", b"999")])
def test_a_script_gets_oom_exactly_when_a_plain_write_does(ours: Ours, policy: str, ttl) -> None:
    ours.call(b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY)
    ours.pipeline([[b"SET", b"%d" % number, b"v" * 100, *ttl] for number in range(3_000)])
    ours.engine.evictor.set_policy(policy)
    ours.engine.evictor.set_limit(100_000)  # eviction takes many commands to catch up
    is_stuck = policy == "noeviction" or (policy.startswith("volatile") and not ttl)
    for commands in (
        [[b"INCR", b"n"]],
        [[b"EVAL", INCR, b"0"]],
        [[b"EVAL", b"#!lua\n" + INCR, b"0"]],
        [[b"FCALL", b"incr", b"0"]],
        [[b"MULTI"], [b"EVAL", INCR, b"0"], [b"EXEC"]],
    ):
        assert (b"OOM" in b"".join(ours.pipeline(commands))) == is_stuck, commands
    assert ours.engine.keyspace.memory()["used_bytes"] > 100_000
