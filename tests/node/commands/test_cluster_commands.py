"""Commands of a cluster's member that have a second way in, or that walk a whole slot."""

import pytest
import trio

from client.topology import Address
from foundation.slots import slot_of
from node.network.background_jobs import JOBS_MAX
from tests.node.cluster.parts import members
from tests.support.in_process import call, code_of, pipeline, start_node
from tests.support.oracle import Ours
from tests.support.waiting import until

pytestmark = pytest.mark.slow


def test_grapevine_cluster_needs_the_permission_of_its_subcommand():
    ours = Ours()
    ours.feed(b"ACL SETUSER viewer on >p +grapevine +cluster|nodes\r\nAUTH viewer p\r\n")
    for line in (b"RESET", b"FAILOVER TAKEOVER", b"FLUSHSLOTS"):
        assert ours.feed(b"GRAPEVINE CLUSTER %b\r\n" % line).startswith(b"-NOPERM")
    assert b"support disabled" in ours.feed(b"GRAPEVINE CLUSTER NODES\r\n")
    ours.engine.members_user = b"viewer"
    assert b"support disabled" in ours.feed(b"GRAPEVINE CLUSTER FAILOVER FORCE\r\n")


async def test_psync_cannot_promote_the_replica_of_a_group(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "replication-group=yes")
    _, primary = await start_node(nursery, tmp_path)
    node.replication.replicate(*primary)
    await until(lambda: node.replication.link_up)
    reply = await call(address, f"PSYNC {node.replication.history.id} 1 FAILOVER")
    assert (code_of(reply), node.replication.is_replica) == ("ERR", True)


async def test_clusterscan_finds_a_type_with_capitals_and_flushslot_works_across_halts(tmp_path):
    async with members(tmp_path, "debug-halts=1") as cluster:
        (member,) = await cluster.shard(0)
        address = Address("127.0.0.1", member.port)
        await pipeline(address, "JSON.SET k $ 1", "SET {k}2 1")
        assert (await call(address, "CLUSTERSCAN 0-{k}-0 TYPE ReJSON-RL"))[1] == [b"k"]
        assert await pipeline(address, f"CLUSTER FLUSHSLOT {slot_of(b'k')}", "DBSIZE") == [b"OK", 0]


async def test_addslots_in_a_transaction_is_refused_at_the_job_limit(tmp_path):
    async with members(tmp_path) as cluster:
        member = await cluster.add()
        for _ in range(JOBS_MAX):
            member.cluster.background_jobs.start_own(trio.sleep_forever, urgent=True)
        *_, (reply,) = await pipeline(
            Address("127.0.0.1", member.port), "MULTI", "CLUSTER ADDSLOTS 1", "EXEC"
        )
        assert code_of(reply) == "ERR"
        assert "not applied" in reply.text
