"""Users' figures and rate limits at a stand-alone node, over sockets."""

from __future__ import annotations

import struct

import trio

from client.ports import free_port
from client.resp import encode_command
from node.engine.requests.steps import at_once
from node.monitoring.user_figures import figures_by_user
from tests.support.in_process import call, code_of, pipeline, start_node
from tests.support.pumps import receive_exactly
from tests.support.waiting import until


async def test_memcached_requests_count_and_wait(nursery, tmp_path):
    port = free_port()
    node, address = await start_node(
        nursery, tmp_path, f"memcached-port={port}", "user-rate-limits=default=200"
    )
    await until(node.pump.measure_ticks)
    requests = b"set k 0 0 1\r\n0\r\nget k x\r\nnothing\r\n" + b"incr k 1 noreply\r\n" * 40
    replies = b"STORED\r\nVALUE k 0 1\r\n0\r\nEND\r\nERROR\r\n"
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(requests)
        assert await receive_exactly(stream, len(replies)) == replies
    await until(lambda: not at_once(figures_by_user(node))["default"].connections)
    found = at_once(figures_by_user(node))["default"]
    assert found[1:7] == (43, 1, len(requests), len(replies), 1, 1)
    assert found.waits > 0
    assert await call(address, "GET k") == b"40"

    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        miss, unknown = struct.pack("!BBH4xI12xc", 0x80, 0, 1, 1, b"x"), struct.pack("!BB22x", 0x80, 0x70)
        await stream.send_all(miss + unknown)
        await until(lambda: at_once(figures_by_user(node))["default"].requests == 46)
    assert at_once(figures_by_user(node))["default"].errors == 2


async def test_a_close_behind_a_full_buffer_is_no_timeout(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "user-rate-limits=default=200")
    await until(node.pump.measure_ticks)
    padded = encode_command("SET", "k", "v" * 1_000)
    ends_slice = encode_command("EVAL", "for i=1,500000 do end return {ok='OK'}", 0)

    async def is_answered():
        async with await trio.open_tcp_stream(address.host, address.port) as stream:
            await stream.send_all(padded * 50 + (ends_slice + padded) * 5 + padded * 25)
            await stream.send_eof()
            return b"".join([each async for each in stream]).count(b"+OK") == 85

    await until(is_answered)  # a stall of this process can look like a timeout


async def test_hits_stay_with_the_user_that_wakes_another(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    await until(node.pump.measure_ticks)
    await pipeline(address, "ACL SETUSER worker on >pw ~* +@all", "SET k v", "GET k", "CONFIG RESETSTAT")
    async with trio.open_nursery() as clients:
        clients.start_soon(pipeline, address, "AUTH worker pw", "BLPOP q 0")
        await until(lambda: node.engine.waiters.count)
        await pipeline(address, "GET k", "GET k", "LPUSH q job", "GET k")
    found = at_once(figures_by_user(node))
    assert (found["default"].hits, found["worker"].hits, found["worker"].requests) == (3, 0, 2)


async def test_a_routers_name_exempts_nobody(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    replies = await pipeline(address, "CLIENT SETNAME grapevine-router", "HELLO ROUTER", "GET k")
    assert list(map(code_of, replies)) == [b"OK", "ERR", None]
    assert at_once(figures_by_user(node))["default"].requests == 3
