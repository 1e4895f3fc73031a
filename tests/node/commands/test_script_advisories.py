# ruff: noqa: E501 (each script stands in one line)
"""The known faults of Lua 5.1 and of its use in Redis and Valkey. docs/use/scripting.md has the same table."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from node.engine.scripts.lua_image import hash_shifts, hashes_every_byte
from node.engine.scripts.scripts import scripts_in
from tests.support.oracle import Ours

MANY_PARAMETERS = ",".join(f"p{number}" for number in range(190))

# advisory, script, a part of the reply
CASES = [
    ("CVE-2014-5461", f"local function f({MANY_PARAMETERS}, ...) return select('#', ...) end for i = 1, 300 do coroutine.wrap(function() f() end)() end return f()", ":0"),
    # The guard itself, since only valgrind sees the overflow reliably.
    ("CVE-2014-5461", "return loadstring('return function() return function(a, b, c, ...) local d = ... return type(arg) end end')()()()", "table"),
    ("CVE-2015-4335", "return select(2, loadstring(string.dump(function() end)))", "unexpected symbol"),
    ("CVE-2015-4335", "local code = string.dump(function() end) return select(2, load(function() local c = code code = nil return c end))", "unexpected symbol"),
    ("CVE-2015-4335", "\x1bLuaQ", "Error compiling script"),
    ("CVE-2015-8080", "return struct.pack('>I2147483648', '10')", "integral size overflow"),
    ("CVE-2020-14147", "return struct.pack('I4294967300', 1)", "integral size overflow"),
    ("CVE-2018-11218", "local t = {} for i = 1, 7990 do t[i] = i end return #cmsgpack.pack(unpack(t))", ":23588"),
    ("CVE-2018-11218", r"return cmsgpack.unpack(('\1'):rep(100000))", "too many values"),
    ("CVE-2018-11218", r"return cmsgpack.unpack(('\145'):rep(1000000))", "too many nested"),
    ("CVE-2018-11219", r"return struct.unpack('bc0', '\255')", "data string too short"),
    ("CVE-2018-11219", "return struct.unpack('b', 'a', -5)", "data string too short"),
    ("CVE-2018-11219", "return struct.unpack('c2147483647', 'a', 2^63)", "data string too short"),
    ("CVE-2021-32626", "local t = {} for i = 1, 100000 do t = {t} end return t", "reached lua stack limit"),
    ("CVE-2021-32626", "local t = {} t.map = {[t] = t} return t", "reached lua stack limit"),
    ("CVE-2021-32626", "local t = {} for i = 1, 7990 do t[i] = 'k' end return #redis.call('MGET', unpack(t))", ":7990"),
    ("CVE-2022-0543", "return package.loadlib", "nonexistent global variable 'package'"),
    ("CVE-2022-24735", "redis.call = function() end", "readonly table"),
    ("CVE-2022-24735", "rawset(cjson, 'encode', 1)", "readonly table"),
    ("CVE-2022-24736", "setmetatable(_G, nil)", "readonly table"),
    ("CVE-2022-24736", "error(setmetatable({}, {__index = error, __tostring = error}))", "no field err"),
    ("CVE-2022-24834", "local s = ('x'):rep(1e6) local t = {} for i = 1, 5000 do t[i] = s end return cmsgpack.pack(t)", "not enough memory"),
    ("CVE-2022-24834", r"return cjson.encode(('\1'):rep(3e6))", "not enough memory"),
    ("CVE-2022-24834", "cjson.decode_max_depth(2^31 - 1) return cjson.decode(('['):rep(1e6))", "too many nested"),
    ("CVE-2022-24834", "cjson.encode_max_depth(2^31 - 1) local t = {} t[1] = t return cjson.encode(t)", "excessive nesting"),
    ("CVE-2024-31449", "return bit.tohex(65535, -2147483648)", "0000FFFF"),
    ("CVE-2024-46981", "return newproxy(true)", "nonexistent global variable 'newproxy'"),
    ("CVE-2024-46981", "setmetatable({}, {__gc = error}) collectgarbage('stop') collectgarbage('setstepmul', 0) return collectgarbage()", ":0"),
    ("CVE-2025-46817", "return {unpack({1, 2, 3}, 0, 2147483647)}", "too many results to unpack"),
    ("CVE-2025-46817", "return {unpack({1, 2, 3}, -2147483648, 2147483647)}", "too many results to unpack"),
    ("CVE-2025-46817", "return {unpack({1, 2, 3}, -2, 2147483646)}", "too many results to unpack"),
    ("CVE-2025-46817", "return select('#', unpack({1, 2, 3}, 2147483647, 2147483647))", ":1"),
    ("CVE-2025-46817", "local t = {1, 2, 3} t[-2147483648] = 7 return t[-2147483648] + unpack(t, -2147483648, -2147483648)", ":14"),
    ("CVE-2025-46818", "getmetatable('').__index = {}", "attempt to index"),
    ("CVE-2025-46818", "setmetatable(1, {})", "table expected"),
    ("CVE-2025-46818", "return getfenv(1)", "nonexistent global variable 'getfenv'"),
    ("CVE-2025-46818", "return setfenv(1, {})", "nonexistent global variable 'setfenv'"),
    ("CVE-2025-46819", "local signs = ('='):rep(1e6) return loadstring('return [' .. signs .. '[x]' .. signs .. ']')()", "$1\r\nx"),
    ("CVE-2025-49844", "local n = 0 return select(2, load(function() n = n + 1 collectgarbage() return ({'return ', '+'})[n] end, '=' .. ('n'):rep(3)))", "nnn:1: unexpected symbol"),
    ("CVE-2025-49844", "for i = 1, 5000 do local _, e = loadstring('local a, b = 1, 2 +', '=n' .. i) assert(e:find('n' .. i .. ':', 1, true)) end return 1", ":1"),
    ("CVE-2025-67733", r"return redis.error_reply('ERR a\r\n+OK')", "-ERR a  +OK\r\n"),
    ("CVE-2025-67733", r"error({err = 'ERR a\r\n+OK'})", "-ERR a  +OK script"),
    ("CVE-2025-67733", r"error('a\r\n+OK')", "a  +OK script"),
    ("CVE-2025-67733", r"return {ok = 'a\r\n+OK'}", "+a  +OK\r\n"),
    ("patterns", "return {string.find(('a'):rep(300000), ('a?'):rep(300000))}", ":300000"),
    ("patterns", "return {string.find('a', ('.-'):rep(300000))}", ":0"),
    ("patterns", "return string.match('a', ('.-'):rep(2e6))", "not enough memory"),
    ("patterns", "return string.match('a', ('('):rep(300000))", "too many captures"),
    ("C stack", "local function f() return string.gsub('a', 'a', f) end return f()", "stack overflow"),
    ("C stack", "local function f() table.sort({1, 2}, f) end return f()", "stack overflow"),
    ("C stack", "local function f() return coroutine.wrap(f)() end return f()", "stack overflow"),
    ("C stack", "local t = setmetatable({}, {__index = function(t, k) return t[k] end}) return t.x", "stack overflow"),
    ("C stack", "return " + "(" * 100_000, "too many syntax levels"),
    ("C stack", "return string.byte(('x'):rep(1e6), 1, -1)", "string slice too long"),
]  # fmt: skip


@pytest.mark.parametrize(("_advisory", "script", "part"), CASES, ids=[case[0] for case in CASES])
def test_the_node_answers_and_lives_on(ours: Ours, _advisory: str, script: str, part: str) -> None:
    scripts_in(ours.engine).memory_limit_bytes = 16 << 20
    assert part.encode() in ours.call(b"EVAL_RO", script.encode(), b"0")
    assert ours.value(b"EVAL", b"collectgarbage() return redis.call('ECHO', ('x'):rep(2))", b"0") == b"xx"


def test_there_is_no_debugger(ours: Ours) -> None:
    """CVE-2021-32672."""
    assert b"no debugger" in ours.call(b"SCRIPT", b"DEBUG", b"YES")


def test_the_manual_lists_the_advisories_that_are_tested() -> None:
    here = Path(__file__)
    texts = [here, here.with_name("test_long_scripts.py")]
    tested = {name for path in texts for name in re.findall(r"CVE-\d+-\d+", path.read_text())}
    assert set(re.findall(r"CVE-\d+-\d+", (here.parents[3] / "docs/use/scripting.md").read_text())) == tested


@pytest.mark.parametrize(
    "script",
    [
        "error(1.23456789)",
        "local c = coroutine.wrap(function() while true do coroutine.yield() end end) c() c(('x'):rep(300):byte(1, -1))",
        "local function f() return coroutine.wrap(f)() end f()",
        "local function f() xpcall(f, f) end f()",
        "return loadstring('return function(a, b, c, ...) return {...} end')()(1, 2, 3, 4)",
        "return {string.gsub(('ab'):rep(5000), '(a)(b)', '%2%1'), cjson.decode('[[1],{\"a\":2}]')}",
    ],
)
def test_memory_may_run_out_at_any_allocation(ours: Ours, script: str) -> None:
    """Lua calls exit() if an allocation fails outside of a pcall."""
    scripts = scripts_in(ours.engine)
    for room_bytes in [*range(0, 1500, 12), *range(1500, 40_000, 700)]:
        scripts.memory_limit_bytes = 64 << 20
        digest = ours.value(b"SCRIPT", b"LOAD", script.encode())
        while scripts.tidy():
            pass
        assert ours.value(b"EVAL", b"return collectgarbage()", b"0") == 0
        scripts.memory_limit_bytes = scripts.used_bytes + room_bytes
        assert b"internal error" not in ours.call(b"EVALSHA", digest, b"0")
        assert ours.call(b"SCRIPT", b"FLUSH") == b"+OK\r\n"


def test_similar_values_are_no_slower_than_different_ones(ours: Ours) -> None:
    assert hashes_every_byte(), "this build of lupa has other machine code: see lua_image.pyx"

    def processor_s(value: bytes) -> float:
        script = b"local x, t = ('x'):rep(500), {} for i = 10001, 15000 do t[%b] = i end" % value
        began_s = time.thread_time()
        assert ours.call(b"EVAL", script, b"0") == b"$-1\r\n"
        return time.thread_time() - began_s

    assert processor_s(b"x .. i .. x") < 10 * processor_s(b"(i .. ':'):rep(167)")


def test_only_whole_copies_of_the_hash_are_changed() -> None:
    length, right, left = bytes.fromhex("48c1e905"), bytes.fromhex("c1ee02"), bytes.fromhex("c1e005")
    whole = length + bytes(20) + right + left
    assert hash_shifts(whole, "x86_64") == {3: 14}
    assert hash_shifts(whole + bytes(200) + length + right, "x86_64") == {3: 14}
    assert hash_shifts(whole + bytes(200) + right + left, "x86_64") == {}
    assert hash_shifts(length + whole, "x86_64") == {}
    assert hash_shifts(bytes.fromhex("00fc45d3 817e0253 2114040b"), "aarch64") == {2: 0x4E}
    assert hash_shifts(whole, "riscv64") == {}


@pytest.mark.extended
def test_scripts_run_where_code_cannot_be_changed() -> None:
    program = """if True:
        import ctypes, sys
        if ctypes.CDLL(None).prctl(65, *map(ctypes.c_ulong, (1, 0, 0, 0))):  # PR_SET_MDWE, since Linux 6.3
            sys.exit(77)
        from node.config.config import Config
        from node.engine.requests.session import Session
        from node.engine.scripts.lua_image import hashes_every_byte
        from node.server import Node
        session = Session(Node(Config.load(None, [])).engine)
        assert session.feed(b"eval \\"return ('x'):rep(99) == 'x' .. ('x'):rep(98)\\" 0\\r\\n") == b":1\\r\\n"
        assert not hashes_every_byte()
    """
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    if ended.returncode == 77:
        pytest.skip("this kernel cannot forbid writable code")
    assert ended.returncode == 0, ended.stderr
    assert "cannot change Lua's string hash" in ended.stderr
