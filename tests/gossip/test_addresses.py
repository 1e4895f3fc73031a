"""A member that listens at several addresses: sockets that look like one."""

from __future__ import annotations

import socket

import pytest
import trio

from client.ports import free_port
from gossip.transport import DatagramSockets


async def received(sockets: DatagramSockets) -> list[tuple[bytes, str]]:
    with trio.fail_after(5):
        await sockets.wait_readable()
    return [(data, source[0]) for data, source in sockets.receive(1_000, 10)]


@pytest.mark.parametrize("hosts", [["127.0.0.1"], ["127.0.0.1", "127.0.0.2", "127.0.0.1"]])
async def test_each_address_hears_and_speaks(hosts: list[str]) -> None:
    port, other = free_port(), free_port()
    ours, theirs = DatagramSockets(hosts, port), DatagramSockets(["127.0.0.2"], other)
    for host in dict.fromkeys(hosts):
        assert theirs.send(host.encode(), (host, port))
        assert await received(ours) == [(host.encode(), "127.0.0.2")]
    assert ours.send(b"x", ("127.0.0.2", other))
    ((data, source),) = await received(theirs)
    assert data == b"x"
    assert source in hosts
    theirs.close()
    ours.send(b"x", ("127.0.0.2", other))
    await received(ours)
    assert ours.take_unreachable() == [("127.0.0.2", other)]
    assert ours.take_unreachable() == []
    ours.close()


def test_a_port_that_is_taken_leaves_nothing_open() -> None:
    port = free_port()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.2", port))
        with pytest.raises(OSError, match="in use"):
            DatagramSockets(["127.0.0.1", "127.0.0.2"], port)
    DatagramSockets(["127.0.0.1", "127.0.0.2"], port).close()
