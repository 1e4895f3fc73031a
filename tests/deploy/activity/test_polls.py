"""A real node's counters, closed connections and MONITOR, with exact counts."""

import pytest
import trio

from client.call import call
from client.ports import free_ports
from client.topology import Address
from deploy.activity.monitor import read_monitor
from deploy.activity.polls import KeySample, poll
from deploy.activity.rates import activity_between
from node.recorders.closed_clients import KEPT
from tests.support.oracle import NodeServer


def totals(before, now, rows):
    (old,), (new,) = before.counts.values(), now.counts.values()
    return [round(each.requests_s * (new.at_s - old.at_s)) for each in rows]


@pytest.mark.extended
async def test_more_brief_connections_than_a_node_keeps_all_count():
    with NodeServer() as server:
        before = await poll([address := Address("127.0.0.1", server.port)])
        for _ in range(KEPT + 50):
            await call(address, "GET", "k")
        now = await poll([address])
    found = activity_between(before, now, {})
    assert totals(before, now, [*found.users, *found.clients, *found.commands]) == [KEPT + 50] * 3


@pytest.mark.extended
async def test_memcached_requests_and_their_keys_count():
    async def watch():
        lines, rest = await read_monitor(address, 20, 2_000)
        sample.add([*lines, rest])

    port, sample = free_ports(1)[0], KeySample()
    with NodeServer("--set", f"memcached-port={port}") as server:
        before = await poll([address := Address("127.0.0.1", server.port)])
        async with trio.open_nursery() as nursery, await trio.open_tcp_stream("127.0.0.1", port) as stream:
            nursery.start_soon(watch)
            sent = 0
            while nursery.child_tasks:
                for request in (b"gets a", b"add b 0 0 1\r\nx", b"mg c v", b"delete d"):
                    await stream.send_all(request + b"\r\n")
                    await stream.receive_some()
                    sent += 1
        now = await poll([address])
    found = activity_between(before, now, {address: sample})
    assert ([each.command for each in found.commands], totals(before, now, found.commands)) == (
        ["memcached"],
        [sent],
    )
    assert {each.key for each in found.keys} == {*"abcd"}
