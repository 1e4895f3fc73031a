"""Transactions, pops and logins in steady use: no task, no dial, and nothing left for the next client."""

from __future__ import annotations

import sys
import traceback
from collections import Counter
from contextlib import AsyncExitStack

import pytest
import trio

from tests.node.replication.parts import Client
from tests.router.proxy.one_shard import proxy_for
from tests.support.in_process import pipeline, start_node
from tests.support.waiting import until

pytestmark = pytest.mark.slow

EXCHANGES = {
    "MULTI|SET k 1|INCR k|EXEC": [b"OK", 2],
    "MULTI|EVAL return(7) 1 k|PUBLISH c m|EXEC": [7, 0],
    "WATCH k|WATCH {k}2|GET k|MULTI|SET k 1|EXEC": [b"OK"],
    "WATCH k|SET k 2|MULTI|SET k 1|EXEC": None,
    "WATCH k|UNWATCH": b"OK",
    "WATCH k|MULTI|DISCARD": b"OK",
    "LPUSH q job|BRPOP q 0": [b"q", b"job"],
    "BRPOP q 0.001": None,
    "XGROUP CREATE s g 0 MKSTREAM|XREADGROUP GROUP g c BLOCK 1 STREAMS s >": None,
    "XREAD STREAMS s 0": None,
    "KEYS none|DBSIZE|RANDOMKEY|PUBSUB NUMPAT": 0,
    f"SCRIPT LOAD return(7)|SCRIPT EXISTS {'0' * 40}": [0],
    "SCAN 0 MATCH none COUNT 100000": [b"0", []],
    "HELLO 2 AUTH default x|CLIENT SETINFO LIB-NAME a|AUTH default x|SELECT 2|GET k": None,
}


class Shard:
    def __init__(self, node, router, address, stack):
        self.node, self.router, self.address, self._stack = node, router, address, stack

    async def connect(self, lines="BRPOP q 0.001"):
        """A new client. By default it leaves an idle node connection behind."""
        stream = await self._stack.enter_async_context(
            await trio.open_tcp_stream(self.address.host, self.address.port)
        )
        client = Client(stream)
        await say(client, lines)
        return client

    async def until_waiting(self, count):
        await until(lambda: sum(each.blocked for each in self.node.pump.sessions.values()) == count)


async def say(client, lines):
    """The reply to the last of these commands."""
    await client.stream.send_all(lines.replace("|", "\r\n").encode() + b"\r\n")
    return [await client.reply() for _ in lines.split("|")][-1]


@pytest.fixture
async def shard(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    async with proxy_for(address, tmp_path) as (router, proxy), AsyncExitStack() as stack:
        yield Shard(node, router, proxy, stack)


async def test_steady_work_starts_no_task_and_dials_nothing(shard, monkeypatch):
    async def work():
        for database in (0, 1):
            for lines, reply in EXCHANGES.items():
                assert (await pipeline(shard.address, f"SELECT {database}", *lines.split("|")))[
                    -1
                ] == reply, lines

    await work()
    shard.router.proxy.states.end_unused()  # between two of a site's short connections
    await work()
    proxy, tasks, sessions = shard.router.proxy, [], set(shard.node.pump.sessions)
    answer = proxy._answer
    monkeypatch.setattr(proxy, "_answer", lambda *args: tasks.append(args) or answer(*args))
    await work()
    proxy.states.end_unused()
    assert (tasks, set(shard.node.pump.sessions)) == ([], sessions)
    proxy.states.end_unused()
    assert await pipeline(shard.address, "SELECT 1", "GET k") == [b"OK", b"2"]


async def test_a_search_starts_no_task(shard, monkeypatch):
    client = await shard.connect()
    monkeypatch.delitem(shard.router.proxy._ways, "search")
    assert await say(client, "FT._LIST|FT._LIST") == []


async def test_a_tracking_client_costs_one_node_connection_once_its_options_are_known(shard):
    tracked = "CLIENT TRACKING ON OPTIN|GET k"
    await shard.connect(tracked)
    first_id = shard.node.engine.next_session_id
    client = await shard.connect(tracked)
    assert shard.node.engine.next_session_id == first_id + 1
    assert "not compatible" in str(await say(client, "CLIENT TRACKING OFF|CLIENT TRACKING ON OPTIN BCAST"))


async def test_the_result_of_a_job_takes_few_python_calls(shard):
    waiter, worker = await shard.connect(), await shard.connect()
    calls = []

    async def deliver(name):
        await say(waiter, f"SUBSCRIBE {name}")
        assert await say(worker, f"MULTI|SETEX {name} 60 v|PUBLISH {name} v|EXEC") == [b"OK", 1]
        assert await waiter.reply() == [b"message", name.encode(), b"v"]
        await say(waiter, f"UNSUBSCRIBE {name}")

    def note_call(frame, event, _):
        if event == "call" and frame.f_globals["__name__"].startswith("router."):
            stack = [each.f_code.co_qualname for each, _ in traceback.walk_stack(frame)]
            if "Proxy._tick" not in stack:  # a slower machine has more ticks
                calls.append(stack[0])

    await deliver("first")
    sys.setprofile(note_call)
    try:
        for number in range(100):
            await deliver(f"result:{number}")
    finally:
        sys.setprofile(None)
    assert len(calls) < 100 * 20, Counter(calls)  # 10 for each, and the timers


async def test_one_command_may_subscribe_to_more_names_than_a_node_gets_at_once(shard):
    names = [f"channel:{number}" for number in range(2001)]
    listener = await shard.connect(f"SUBSCRIBE {' '.join(names)}")
    assert [await listener.reply() for _ in names[1:]][-1] == [b"subscribe", b"channel:2000", 2001]
    assert await pipeline(shard.address, *(f"PUBLISH {name} v" for name in names)) == [1] * len(names)


async def test_no_watch_stays_on_a_connection_for_the_next_client(shard):
    other = await shard.connect()
    for ending in (
        "UNWATCH",
        "MULTI|DISCARD",
        "MULTI|EXEC",
        "MULTI|NONSENSE|EXEC",
        "RESET",
        "SELECT 1|UNWATCH",
        "QUIT",
    ):
        await shard.connect(f"WATCH a|{ending}")
        await until(lambda: not shard.node.engine.watched, ending)
        assert await say(other, "WATCH b|SET a 1|MULTI|SET b 1|EXEC") == [b"OK"], ending


async def test_a_waiting_pop_is_seen_and_can_be_ended(shard):
    admin = await shard.connect()
    for mode, outcome in (("TIMEOUT", "[]"), ("ERROR", "UNBLOCKED")):
        worker = await shard.connect()
        number = await say(worker, "CLIENT ID")
        await worker.stream.send_all(b"BRPOP q {q}2 0\r\n")
        await shard.until_waiting(1)
        assert {b"blocked_clients:1", b"total_blocking_keys:2"} <= set(
            (await say(admin, "INFO clients")).split()
        )
        assert await say(admin, f"CLIENT UNBLOCK {number} {mode}") == 1
        assert str(await worker.reply()).startswith(outcome)
        assert await say(worker, "LPUSH q job|BRPOP q 0") == [b"q", b"job"]


async def test_a_worker_that_has_gone_takes_no_job(shard):
    admin = await shard.connect()
    for is_killed in (True, False):
        worker = await shard.connect()
        number = await say(worker, "CLIENT ID")
        await worker.stream.send_all(b"BRPOP q 0\r\n")
        await shard.until_waiting(1)
        await (say(admin, f"CLIENT KILL ID {number}") if is_killed else worker.stream.aclose())
        await shard.until_waiting(0)
        assert await say(admin, "LPUSH q job|RPOP q") == b"job"


async def test_the_replies_before_a_wait_do_not_wait(shard):
    await shard.connect("SELECT 0|BRPOP q 0.001")
    for lines in (b"SELECT 0\r\nBRPOP q 0\r\n", b"MULTI\r\n", b"SELECT 0\r\nGET"):
        client = await shard.connect("PING")
        await client.stream.send_all(lines)
        with trio.fail_after(10):
            assert await client.reply() == b"OK"


async def test_a_closing_worker_cannot_end_the_wait_of_its_connections_next_borrower(shard):
    admin, closing, worker = [await shard.connect() for _ in range(3)]
    number = await say(closing, "CLIENT ID")
    session = shard.router.pump.sessions[number]
    await closing.stream.send_all(b"BRPOP q 0\r\n")
    await shard.until_waiting(1)
    session.write(bytes(16 << 20))  # unread output delays the close
    session.close_after_reply("a test")
    await say(admin, "LPUSH q first")
    await until(lambda: session.pool.idle[0])
    await worker.stream.send_all(b"BRPOP q 0\r\n")
    await shard.until_waiting(1)
    await say(admin, f"CLIENT UNBLOCK {number}")
    await say(admin, "PING|GET k|LPUSH q second")
    assert await worker.reply() == [b"q", b"second"]
