"""The flush of a whole database reaches each reader of the stream in a form that it can apply."""

from __future__ import annotations

import pytest

from client.ports import free_port
from tests.node.replication.parts import caught_up, clients, running
from tests.node.replication.real_redis import eventually, redis_server
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import until

FILL = b"for i = 1, 3000 do redis.call('set', i, i) end"


async def fill_and_flush(client):
    await client(b"CLIENT", b"PREFIX", b"")
    await client(b"SET", b"spared", b"1")
    await client(b"CLIENT", b"PREFIX", b"{db1}:")
    await client(b"EVAL", FILL, b"0")
    assert await client(b"FLUSHDB") == b"OK"
    await client(b"SET", b"later", b"1")


async def test_our_replicas_get_one_command_and_pass_it_on():
    async with running(3) as (primary, replica, second), clients(primary) as (client,):
        await replica.replicate(primary)
        await second.replicate(replica)
        await fill_and_flush(client)
        await caught_up(primary, replica, second)

        assert b"DEL" not in primary.engine.effects.read(primary.engine.effects.start, 1 << 20)
        assert second.engine.keyspace.size(0) == 2
        assert [each.replication.feeder.full_sync_count for each in (primary, replica)] == [1, 1]


@pytest.mark.oracle
@pytest.mark.slow
@needs(SYSTEM)
@pytest.mark.parametrize(
    ("case", "full_sync_count"),
    [("attached", 1), ("too many names", 2), ("behind our replica", 2), ("away", 2)],
)
async def test_redis_gets_the_names_or_a_full_sync(tmp_path, monkeypatch, case, full_sync_count):
    if case == "too many names":
        monkeypatch.setattr("node.replication.shared_flushes.NAMES_MAX", 100)

    async with (
        running(2) as (primary, replica),
        redis_server(tmp_path) as port,
        clients(primary, port) as (to_us, to_redis),
    ):
        source = replica if case == "behind our replica" else primary
        if source is replica:
            await replica.replicate(primary)
        feeder = source.replication.feeder
        await to_redis(b"REPLICAOF", b"127.0.0.1", b"%d" % source.port)
        await eventually(to_redis, "master_link_status", "up")

        if case == "away":
            await to_redis(b"REPLICAOF", b"127.0.0.1", b"%d" % free_port())  # it keeps its offset
            await until(lambda: not list(feeder.source.attached()))
        await fill_and_flush(to_us)
        await to_redis(b"REPLICAOF", b"127.0.0.1", b"%d" % source.port)

        await eventually(to_redis, "slave_repl_offset", str(primary.replication.offset))
        assert sorted(await to_redis(b"KEYS", b"*")) == [b"spared", b"{db1}:later"]
        assert feeder.full_sync_count == full_sync_count
