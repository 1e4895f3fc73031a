"""CLIENT PAUSE and changes of office: neither ends the other's hold on clients."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from tests.node.cluster.parts import Member, members
from tests.node.replication.parts import Client
from tests.support.waiting import until


def stalled(member: Member) -> int:
    assert member.node is not None
    return sum(session.stalled for session in member.node.pump.sessions.values())


@pytest.mark.slow
async def test_a_failover_leaves_the_pause_of_a_client_alone(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        old, successor = await cluster.shard(1)
        for member in (old, successor):
            assert await member.call("CLIENT", "PAUSE", "1000000", "WRITE") == b"OK"
        assert await successor.call("CLUSTER", "FAILOVER") == b"OK"
        await until(lambda: cluster.leader() is successor)
        async with await trio.open_tcp_stream("127.0.0.1", successor.port) as stream:
            writer = Client(stream)
            await writer.send(b"SET", b"k", b"v")
            await until(lambda: stalled(successor) == 1)
            assert await successor.call("GET", "k") is None, "only writes are paused, and they still are"
            assert await successor.call("CLIENT", "UNPAUSE") == b"OK"
            assert await writer.reply() == b"OK"
        assert str(await old.call("SET", "k", "v")).startswith("MOVED ")


async def test_a_client_does_not_end_the_pause_of_an_office(tmp_path: Path) -> None:
    async with members(tmp_path) as cluster:
        (alone,) = await cluster.shard(0)
        shard_role = alone.cluster.shard_role
        shard_role.serving.handing_over = True
        shard_role.serving.serve_or_not()
        async with await trio.open_tcp_stream("127.0.0.1", alone.port) as stream:
            writer = Client(stream)
            await writer.send(b"SET", b"k", b"v")
            await until(lambda: stalled(alone) == 1)
            assert await alone.call("CLIENT", "UNPAUSE") == b"OK"
            await until(lambda: stalled(alone) == 1)
            shard_role.serving.handing_over = False
            shard_role.serving.serve_or_not()
            assert await writer.reply() == b"OK"
