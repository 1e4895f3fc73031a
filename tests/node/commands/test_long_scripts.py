"""Scripts that take long, eat memory or never end: everybody else lives, and nobody sees half of one."""

from __future__ import annotations

import os
import platform
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from node.apply_config import watch_config
from node.engine.memory.checkpoints import EngineClosed, is_halted
from node.engine.scripts.scripts import scripts_in
from node.event_loop import drive_pump
from node.snapshots.paced_snapshot import take_functions
from tests.support.long_commands import SANITIZED
from tests.support.oracle import Ours
from tests.support.protocol import Incomplete, request, split_replies
from tests.support.waiting import until

KILLED = b"-ERR Error running script: Script killed by user with SCRIPT KILL. script: "
BUSY = b"-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n"
SPIN = "local stop = os.clock() + %s while os.clock() < stop do end"  # seconds of processor time


class Client:
    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream

    async def send(self, *words: str) -> None:
        await self._stream.send_all(request([word.encode() for word in words]))

    async def hear(self, count: int = 1) -> list[bytes]:
        data = b""
        with trio.fail_after(20):
            while True:
                data += await self._stream.receive_some(65536)
                try:
                    replies = split_replies(data)
                except Incomplete:
                    continue
                if len(replies) >= count:
                    return replies

    async def hear_to_end(self) -> bytes:
        with trio.fail_after(20):
            return b"".join([data async for data in self._stream])

    async def ask(self, *words: str) -> bytes:
        await self.send(*words)
        return (await self.hear())[0]

    def fileno(self) -> int:
        return self._stream.socket.fileno()

    async def close(self) -> None:
        await self._stream.aclose()


class Served:
    """A node of real parts, driven as in production."""

    def __init__(self, ours: Ours, port: int) -> None:
        self.ours = ours
        self.scripts = scripts_in(ours.engine)
        self._port = port
        self._clients: list[Client] = []

    async def connect(self) -> Client:
        self._clients.append(Client(await trio.open_tcp_stream("127.0.0.1", self._port)))
        return self._clients[-1]

    async def leave(self) -> None:
        for client in self._clients:
            await client.close()

    async def wait_halted(self) -> None:
        await until(is_halted)

    async def wait_ended(self) -> None:
        await until(lambda: not is_halted())


@asynccontextmanager
async def serving() -> AsyncIterator[Served]:
    ours = Ours()
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(50)
        listener.setblocking(False)
        async with trio.open_nursery() as nursery:
            await nursery.start(drive_pump, ours.pump)
            ours.pump.listen(listener.fileno())
            served = Served(ours, listener.getsockname()[1])
            yield served
            await served.leave()
            ours.pump.close_all()
            nursery.cancel_scope.cancel()
    assert not ours.errors


@pytest.fixture
async def served() -> AsyncIterator[Served]:
    async with serving() as found:
        yield found


@pytest.mark.slow
@pytest.mark.alone
async def test_tasks_live_and_clients_wait_while_a_script_runs(served: Served) -> None:
    served.scripts.busy_after_ms = 600_000  # however slow the machine is
    longest_s = 0.0
    one, other = await served.connect(), await served.connect()
    await one.send("EVAL", SPIN % 0.4 + " return 1", "0")
    await served.wait_halted()
    await other.send("SET", "a", "b")
    last_s = time.monotonic()
    while is_halted():
        await trio.sleep(0.001)
        now_s = time.monotonic()
        longest_s, last_s = max(longest_s, now_s - last_s), now_s
    assert await one.hear() == [b":1\r\n"]
    assert await other.hear() == [b"+OK\r\n"]
    assert longest_s < 0.25  # a slice is 5 ms; this machine may be busy


@pytest.mark.slow
async def test_others_are_told_that_it_is_busy_and_can_end_it(served: Served) -> None:
    served.scripts.busy_after_ms = 50
    one, other, third = [await served.connect() for _ in range(3)]
    assert await other.ask("SCRIPT", "KILL") == b"-NOTBUSY No scripts in execution right now.\r\n"
    await one.send("EVAL", "while true do end", "0")
    await one.send("PING")
    await served.wait_halted()
    assert await other.ask("GET", "a") == BUSY
    assert await other.ask("SCRIPT", "LOAD", "return 1") == BUSY
    assert await other.ask("FUNCTION", "KILL") == BUSY
    assert await other.ask("NOSUCH") == b"-ERR unknown command 'NOSUCH', with args beginning with: \r\n"
    assert await third.ask("MULTI") == b"+OK\r\n"
    assert await third.ask("SET", "a", "b") == BUSY
    assert (await third.ask("EXEC")).startswith(b"-EXECABORT")
    assert await other.ask("SCRIPT", "KILL") == b"+OK\r\n"
    replies = await one.hear(2)
    assert replies[0].startswith(KILLED)
    assert replies[1] == b"+PONG\r\n"
    assert await third.ask("GET", "a") == b"$-1\r\n"


async def test_a_short_script_that_was_paused_makes_nobody_hear_busy(served: Served) -> None:
    served.scripts.busy_after_ms = 20
    one, other = await served.connect(), await served.connect()
    assert await other.ask("PING") == b"+PONG\r\n"
    halt = served.scripts.halt

    def stand_still_and_halt():
        os.write(other.fileno(), b"GET a\r\n")
        time.sleep(0.05)  # as if the process were stopped
        served.scripts.slice_us = 100_000_000  # the rest fits into one slice, on any machine
        halt()

    served.scripts.halt = stand_still_and_halt
    assert await one.ask("EVAL", SPIN % 0.05 + " return 1", "0") == b":1\r\n"
    assert await other.hear() == [b"$-1\r\n"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "script",
    [
        "while true do pcall(function() while true do end end) end",
        "local function f() while true do pcall(f) end end f()",
        "while true do pcall(coroutine.wrap(function() while true do end end)) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "while true do pcall(table.foreach, {1, 2}, function() while true do end end) end",
        "while true do redis.pcall('get', 'a') end",
        "while true do pcall(redis.call, 'nosuch') end",
        "for i = 1, 1e9 do string.rep('x', 1e6) end",
        "table.sort({1, 2, 3, 4}, function() while true do end end)",
        "string.gsub('aaa', 'a', function() while true do end end)",
        "setmetatable({}, {__index = function(t, k) while true do end end}).x()",
        "local t = {} while true do pcall(function() while true do t[#t + 1] = 'xxxxxx' .. #t end end) end",
    ],
)
async def test_nothing_survives_its_end(served: Served, script: str) -> None:
    served.scripts.busy_after_ms = 20
    one, other = await served.connect(), await served.connect()
    await one.send("EVAL", script, "0")
    await served.wait_halted()
    assert await other.ask("SCRIPT", "KILL") == b"+OK\r\n"
    assert (await one.hear())[0].startswith(KILLED)
    assert await one.ask("EVAL", "return redis.call('SET', 'a', 'b')", "0") == b"+OK\r\n"


@pytest.mark.slow
async def test_a_script_that_has_written_is_not_killed(served: Served) -> None:
    served.scripts.busy_after_ms = 20
    one, other = await served.connect(), await served.connect()
    await one.send("EVAL", "redis.call('SET', 'a', 1) " + SPIN % 0.3 + " return redis.call('INCR', 'a')", "0")
    await served.wait_halted()
    assert (await other.ask("SCRIPT", "KILL")).startswith(b"-UNKILLABLE")
    assert await one.hear() == [b":2\r\n"]


@pytest.mark.slow
async def test_nobody_sees_or_changes_half_of_a_script(served: Served) -> None:
    served.scripts.busy_after_ms = 20
    one, waits = await served.connect(), await served.connect()
    await waits.send("BLPOP", "list", "0")
    await until(lambda: any(each.blocked for each in served.ours.pump.sessions.values()))
    await one.send("MULTI")
    await one.send("SET", "short", "lived", "PX", "100")
    await one.send(
        "EVAL",
        "redis.call('RPUSH', 'list', 'x') " + SPIN % 0.3 + " return {redis.call('LLEN', 'list'),"
        " redis.call('EXISTS', 'short')}",
        "0",
    )
    await one.send("SET", "after", "1")
    await one.send("EXEC")
    assert (await one.hear(5))[4] == b"*3\r\n+OK\r\n*2\r\n:1\r\n:1\r\n+OK\r\n"
    assert await waits.hear() == [b"*2\r\n$4\r\nlist\r\n$1\r\nx\r\n"]
    assert await one.ask("EXISTS", "short") == b":0\r\n"


@pytest.mark.slow
async def test_a_client_that_leaves_its_script_harms_nobody(served: Served) -> None:
    served.scripts.busy_after_ms = 20
    one, other = await served.connect(), await served.connect()
    await one.send("EVAL", SPIN % 0.2 + " return redis.call('SET', 'a', 'b')", "0")
    await served.wait_halted()
    await one.close()
    await served.wait_ended()
    assert await other.ask("GET", "a") == b"$1\r\nb\r\n"


@pytest.mark.slow
async def test_the_process_can_end_in_the_midst_of_a_script() -> None:
    async with serving() as served:
        served.ours.engine.effects.activate()
        one = await served.connect()
        await one.send("EVAL", "redis.call('SET', 'a', 1) while true do end", "0")
        await served.wait_halted()
        before = served.ours.engine.effects.offset
    assert not served.ours.engine.effects.can_continue_from(before)  # nobody goes on from half of a script


def test_memory_has_a_limit_and_comes_back(ours: Ours) -> None:
    scripts = scripts_in(ours.engine)
    scripts.memory_limit_bytes = 4 << 20
    greedy = b"local t = {} for i = 1, 1e8 do t[i] = 'x' .. i end"
    for _ in range(3):
        assert ours.call(b"EVAL", greedy, b"0").startswith(b"-ERR not enough memory for the script")
        assert ours.call(b"EVAL", b"return #string.rep('x', 100000)", b"0") == b":100000\r\n"
    assert b"not enough memory" in ours.call(b"EVAL", b"return string.rep('x', 1e12)", b"0")


@pytest.mark.parametrize(
    ("script", "said"),
    [
        (b"local t = {} t[1] = t return t", b"-ERR reached lua stack limit\r\n"),
        (b"local function f() return 1 + f() end return f()", b"stack overflow"),
        (b"string.rep = nil", b"Attempt to modify a readonly table"),
        (b"redis.call = nil", b"Attempt to modify a readonly table"),
        (b"rawset(_G, 'x', 1)", b"Attempt to modify a readonly table"),
        (b"setmetatable(_G, {})", b"Attempt to modify a readonly table"),
        (
            b"for name, value in pairs(string) do string[name] = nil end",
            b"Attempt to modify a readonly table",
        ),
        (b"getmetatable(_G).__index.redis = nil", b"attempt to index"),
        (b"rawget(_G, 'redis').call = nil", b"Attempt to modify a readonly table"),
        (
            b"for _, value in pairs(_G) do if type(value) == 'table' then value.x = 1 end end",
            b"readonly table",
        ),
        (b"return io", b"nonexistent global variable 'io'"),
        (b"return require('os')", b"nonexistent global variable 'require'"),
        (b"return dofile('/dev/null')", b"nonexistent global variable 'dofile'"),
        (b"return setfenv(1, {})", b"nonexistent global variable 'setfenv'"),
        (b"return loadstring(string.dump(function() end))()", b"attempt to call a nil value"),
        (b"return newproxy(true)", b"nonexistent global variable 'newproxy'"),
        (b"getmetatable('').__index = nil", b"attempt to index"),
        (b"return python", b"nonexistent global variable 'python'"),
        (b"return debug", b"nonexistent global variable 'debug'"),
        (b"return os.execute('true')", b"attempt to call field 'execute'"),
        (b"return getfenv(0)", b"nonexistent global variable 'getfenv'"),
    ],
)
def test_strangers_scripts_get_an_error_and_leave_no_trace(ours: Ours, script: bytes, said: bytes) -> None:
    assert said in ours.call(b"EVAL", script, b"0")
    assert ours.call(b"EVAL", b"return redis.call('ECHO', ('x'):rep(2))", b"0") == b"$2\r\nxx\r\n"


@pytest.mark.extended
async def test_only_clients_have_to_load_functions_quickly(served: Served) -> None:
    """What a primary or a file brings was loaded before, and this node may be slower."""
    code = "#!lua name=slow\n" + SPIN % 0.55 + " redis.register_function('f', function() return 1 end)"
    client = await served.connect()
    assert b"FUNCTION LOAD timeout" in await client.ask("FUNCTION", "LOAD", code)
    stream = served.ours.connect()
    stream.start_applying(0)
    stream.feed(request([b"FUNCTION", b"LOAD", code.encode()]))
    assert await client.ask("FCALL", "f", "0") == b":1\r\n"
    assert take_functions(served.ours.engine, [code.encode()]) == []


SPARSE = "local t = {" + ", ".join(f"[{2**power}] = 1" for power in range(30)) + "} "  # its length is 2^29
SHARED = "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t, t, t} end "
PAUSE_S_MAX = 1.0 if SANITIZED else 0.25  # of processor time; the sanitizers make the same work slower
# Each of these is one call, or a few instructions, that would take seconds or years.
LONG_CALLS = {
    "trim": "string.gsub((' '):rep(400000) .. 'x', '%s+$', '')",
    "backtracking": "string.find(('a'):rep(60), ('a?'):rep(60) .. ('a'):rep(60) .. 'b')",
    "lazy": "string.match(('a'):rep(5000), '.-.-.-.-b')",
    "balance": "for _ in string.gmatch(('('):rep(3e6), '%b()') do end",
    "set": "string.find(('a'):rep(1e6), '[' .. ('b'):rep(1e6) .. 'a]*c')",
    "template": "string.gsub(('a'):rep(1e5), '', ('%0'):rep(1e6))",
    "sort": "local t, s = {}, ('x'):rep(2e7) for i = 1, 1e5 do t[i] = s end table.sort(t)",
    "insert": "table.insert({}, -2^31, 1)",
    "remove": SPARSE + "table.remove(t, 1)",
    "foreachi": SPARSE + "table.foreachi(t, redis.debug)",
    "compare": "local s = ('x'):rep(3e7) while s <= s do end",
    "coroutine": "local s = ('x'):rep(3e7) coroutine.wrap(function() while s <= s do end end)()",
    "concat": "local t = {} for i = 1, 1e5 do t[i] = i / 7 end while true do table.concat(t) end",
    "format": "local s = ('\\0'):rep(1e7) while true do string.format('%q', s) end",
    "cjson": SHARED + "cjson.encode(t)",
    "cmsgpack": SHARED + "cmsgpack.pack(t)",
    "decode": "local s = '[' .. ('1e-300,'):rep(3e6) .. '1]' while true do cjson.decode(s) end",
    "struct": "local s = (' '):rep(3e7) while true do struct.size(s) end",
    "compile": "loadstring('local a return a' .. (' and a'):rep(100000))",
    "collect": "local t = {} for i = 1, 1e5 do t[i] = {} end while true do collectgarbage() end",
    "reply": SHARED + "return t",
}


@pytest.mark.extended
@pytest.mark.parametrize("name", LONG_CALLS)
async def test_a_long_library_call_lets_tasks_live_and_can_be_killed(served: Served, name: str) -> None:
    one = await served.connect()
    await one.send("EVAL", LONG_CALLS[name], "0")
    await served.wait_halted()
    began_s = last_s = time.thread_time()
    while last_s < began_s + 0.15:
        await trio.lowlevel.checkpoint()
        assert time.thread_time() - last_s < PAUSE_S_MAX
        last_s = time.thread_time()
    served.scripts.kill(function=False)
    assert (await one.hear())[0].startswith(KILLED)
    assert time.thread_time() - last_s < 2 * PAUSE_S_MAX
    assert await one.ask("EVAL", "return 1", "0") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.skipif(platform.machine() not in ("x86_64", "aarch64"), reason="needs the interrupted address")
async def test_tasks_live_during_one_long_instruction(served: Served) -> None:
    """These numbers collide in a table of 16,384 places, so growing to that size takes quadratic time."""
    script = (
        "local t = {} for i = 1, 8192 do t[2^52 + i * 16383] = 1 end"
        " redis.call('SET', 'at', 'before') t[0.5] = 1 redis.call('SET', 'at', 'after')"
    )
    one = await served.connect()
    await one.send("EVAL", script, "0")
    await served.wait_halted()
    turns = 0
    while is_halted():
        turns += served.ours.engine.keyspace.changes == 1
        await trio.lowlevel.checkpoint()
    assert await one.hear() == [b"$-1\r\n"]
    assert turns > 4


@pytest.mark.slow
async def test_a_full_sync_cannot_replace_the_function_that_runs(served: Served) -> None:
    """CVE-2026-23631."""
    library = "#!lua name=a\nredis.register_function('f', function() %s end)"
    one = await served.connect()
    await one.ask("FUNCTION", "LOAD", library % (SPIN % 0.1 + " collectgarbage() return 'old'"))
    await one.send("FCALL", "f", "0")
    await served.wait_halted()
    with pytest.raises(EngineClosed):
        take_functions(served.ours.engine, [(library % "return 'new'").encode()])
    assert await one.hear() == [b"$3\r\nold\r\n"]


@pytest.mark.slow
@pytest.mark.parametrize("command", ["EVAL", "SCRIPT LOAD", "FUNCTION LOAD"])
async def test_a_long_compilation_can_be_killed(served: Served, command: str) -> None:
    served.scripts.busy_after_ms = 20
    one, other = await served.connect(), await served.connect()
    kind = "FUNCTION" if command == "FUNCTION LOAD" else "SCRIPT"
    code = ("#!lua name=a\n" if kind == "FUNCTION" else "") + "local a return a" + " and a" * 100_000
    await one.send(*command.split(), code, *(["0"] if command == "EVAL" else []))
    await served.wait_halted()
    assert (await other.ask("PING")).startswith(b"-BUSY")
    assert await other.ask(kind, "KILL") == b"+OK\r\n"
    assert b"killed by user" in (await one.hear())[0]
    assert await one.ask("EVAL", "return 1", "0") == b":1\r\n"


@pytest.mark.slow
async def test_a_reply_ends_at_the_output_limit_and_the_writes_stay(served: Served) -> None:
    watch_config(served.ours.config, served.ours.engine, served.ours.pump)
    one, other = await served.connect(), await served.connect()
    assert await other.ask("CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0") == b"+OK\r\n"
    served.ours.engine.effects.activate()
    before = served.ours.engine.effects.offset
    await one.send("EVAL", "redis.call('SET', 'a', 1) " + SHARED + "return t", "0")
    assert await one.hear_to_end() == b""  # an error would say that the write has not run
    assert await other.ask("GET", "a") == b"$1\r\n1\r\n"
    assert served.ours.engine.effects.can_continue_from(before)


@pytest.mark.slow
async def test_tasks_live_while_a_replica_loads_a_slow_library(served: Served) -> None:
    primary = await served.connect()
    assert await primary.ask("PING") == b"+PONG\r\n"
    (session,) = served.ours.pump.sessions.values()
    session.start_applying(0)
    await primary.send("FUNCTION", "LOAD", f"#!lua name=a\n{SPIN % 0.2} redis.register_function('f', type)")
    await served.wait_halted()
    await served.wait_ended()
    assert list(served.scripts.functions) == [b"f"]


def test_a_reply_of_repeated_strings_has_a_limit(ours: Ours) -> None:
    script = b"local t, s = {}, ('x'):rep(1e7) for i = 1, 1e5 do t[i] = s end return t"
    assert b"reply is larger than" in ours.call(b"EVAL", script, b"0")
