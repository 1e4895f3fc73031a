"""A request with `noreply` has no reply that could wait for the AOF or the replicas."""

import pytest
import trio

from client.ports import free_port
from tests.support.in_process import start_node
from tests.support.waiting import until


def packet(opcode: int) -> bytes:
    return bytes([0x80, opcode]) + bytes(22)


@pytest.mark.parametrize(
    ("version", "quiet"),
    [
        pytest.param(b"version\r\n", b"flush_all noreply\r\n", id="flush_all"),
        pytest.param(b"version\r\n", b"set k 0 0 1 noreply\r\nv\r\n", id="set"),
        pytest.param(packet(0x0B), packet(0x18), id="binary flush"),
    ],
)
async def test_an_uncommitted_request_leaves_the_next_reply_intact(nursery, tmp_path, version, quiet):
    port = free_port()
    node, _ = await start_node(nursery, tmp_path, f"memcached-port={port}")
    node.engine.effects.activate()
    node.engine.gate.close(node.engine.effects.offset)

    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(version)
        reply = await stream.receive_some()

        await stream.send_all(version * 2 + quiet)
        assert await stream.receive_some() == reply * 2
        await until(lambda: not node.engine.gate.settled)

        await stream.send_all(version)
        assert await stream.receive_some() == reply
