"""INFO replication, field by field: what a value means is tried out, here and on a real redis-server."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

import pytest

from node.engine.sockets.pump import boottime_ms
from tests.node.replication.parts import Client, clients, running
from tests.node.replication.real_redis import DISKLESS, eventually, info, redis_server
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import until

Pair = tuple[int, int]
Two = Callable[[Path], AbstractAsyncContextManager[Pair]]


@asynccontextmanager
async def our_two(_directory: Path) -> AsyncIterator[Pair]:
    async with running(2) as (primary, replica):
        yield primary.port, replica.port


@asynccontextmanager
async def their_two(directory: Path) -> AsyncIterator[Pair]:
    async with redis_server(directory, *DISKLESS) as primary, redis_server(directory) as replica:
        yield primary, replica


on_both = pytest.mark.parametrize(
    "two",
    [
        our_two,
        pytest.param(
            their_two,
            marks=[
                pytest.mark.oracle,
                pytest.mark.slow,
                needs(SYSTEM),
            ],
        ),
    ],
)


async def replicate(to_replica: Client, port: int) -> None:
    assert await to_replica(b"REPLICAOF", b"127.0.0.1", b"%d" % port) == b"OK"


@on_both
@pytest.mark.extended
async def test_the_second_offset_ends_the_old_history(two: Two, tmp_path: Path) -> None:
    async with two(tmp_path) as ports, clients(*ports, ports[1], ports[1]) as each:
        to_primary, to_replica, *askers = each
        assert (await info(to_replica))["second_repl_offset"] == "-1"
        await to_primary(b"SET", b"k", b"v")
        await replicate(to_replica, ports[0])
        await eventually(to_replica, "master_link_status", "up")
        await to_primary(b"SET", b"k", b"w")
        assert await to_primary(b"WAIT", b"1", b"10000") == 1
        old = await info(to_replica)
        assert await to_replica(b"REPLICAOF", b"NO", b"ONE") == b"OK"
        new = await info(to_replica)
        assert new["master_replid2"] == old["master_replid"] != new["master_replid"]
        assert int(new["second_repl_offset"]) == int(old["master_repl_offset"]) + 1
        await to_replica(b"SET", b"k", b"x")  # the new history goes on
        for asker, beyond, answer in zip(askers, (0, 1), (b"CONTINUE", b"FULLRESYNC"), strict=True):
            await asker(b"REPLCONF", b"capa", b"eof", b"capa", b"psync2")
            offset = int(new["second_repl_offset"]) + beyond
            await asker.send(b"PSYNC", new["master_replid2"].encode(), b"%d" % offset)
            assert (await asker.line()).lstrip(b"\n").startswith(b"+" + answer)


@on_both
async def test_a_link_is_down_since_it_was_lost(two: Two, tmp_path: Path) -> None:
    async def down() -> int:
        return int((await info(to_replica))["master_link_down_since_seconds"])

    async with two(tmp_path) as (primary, replica), clients(replica) as (to_replica,):
        await replicate(to_replica, 1)  # nobody listens there
        assert await down() == -1, "it never was up"
        await replicate(to_replica, primary)
        await eventually(to_replica, "master_link_status", "up")
        assert "master_link_down_since_seconds" not in await info(to_replica)
        await replicate(to_replica, 1)
        assert await down() in (0, 1)  # Redis counts in whole seconds of its clock


async def test_the_time_since_the_loss_goes_on_whoever_is_followed_next() -> None:
    async with running(2) as (primary, node), clients(node) as (client,):
        ahead_ms = 0
        node.replication._clock_ms = lambda: boottime_ms() + ahead_ms

        async def down() -> int:
            return int((await info(client))["master_link_down_since_seconds"])

        await node.replicate(primary)
        primary.kill()
        await until(lambda: not node.replication.link_up)
        ahead_ms = 7_100
        assert await down() == 7
        await replicate(client, 1)
        ahead_ms = 12_100
        assert await down() == 12
        assert await client(b"REPLICAOF", b"NO", b"ONE") == b"OK"
        await replicate(client, 1)
        assert await down() == -1, "it has been a primary since"
