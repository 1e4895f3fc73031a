"""A primary that loses its role never confirms a write that its replicas lack."""

import pytest
import trio

from node.cluster.election import Detach, Replicate, Withhold
from tests.node.cluster.parts import accepting, error, members, stop_applying
from tests.node.replication.parts import clients
from tests.support.waiting import until


@pytest.mark.slow
@pytest.mark.parametrize("how", ["follow", "withhold", "detach"])
async def test_held_replies_end_with_an_error(tmp_path, how):
    replies = {}

    async def ask(*words):
        replies[words[0]] = await primary.call(*words)

    settings = ("write-durability=quorum", "write-quorum-timeout-ms=20000")
    async with members(tmp_path, *settings) as cluster:
        primary, replica = await cluster.shard(1)
        await accepting(primary)
        stop_applying(replica)
        gate, shard = primary.node.engine.gate, primary.cluster.election.shard
        actions = {
            "follow": Replicate(shard.id, replica.id, shard.epoch + 1),
            "withhold": Withhold(shard.id),
            "detach": Detach(),
        }
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask, "SET", "k", "lost")
            await until(lambda: gate.waiting_count == 1)
            nursery.start_soon(ask, "GET", "k")
            await until(lambda: gate.waiting_count == 2)
            primary.cluster.shard_role.react([actions[how]])
    assert error(replies["SET"]).startswith("UNKNOWN")
    assert error(replies["GET"]).startswith("TRYAGAIN")


@pytest.mark.slow
async def test_a_primary_logs_in_to_ask_whether_its_successor_leads(tmp_path):
    async with members(tmp_path, "masterauth=secret") as cluster:
        primary, replica = await cluster.shard(1)
        async with clients(replica.port) as (client,):
            assert await client(b"CONFIG", b"SET", b"requirepass", b"secret") == b"OK"
            assert await client(b"AUTH", b"secret") == b"OK"
            await until(lambda: replica.id in replica.cluster.election.shard.in_sync)
            assert await client(b"CLUSTER", b"FAILOVER") == b"OK"
            await until(lambda: replica.leads and not primary.leads)
            assert b"NOAUTH" not in await client(b"INFO", b"errorstats")
