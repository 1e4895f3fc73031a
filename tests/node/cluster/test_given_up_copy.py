"""A copy that its shard has given up is saved before a full sync replaces it."""

import errno
import random
from dataclasses import replace

import pytest

from gossip.messages import NOTHING_STORED
from gossip.topology import ShardView, shard_register
from node.cluster import given_up_copy
from node.cluster.election import Election
from node.cluster.shard_register import renewal
from tests.node.cluster.elections import POLICY, SHARD, P, Q, R, member, topology
from tests.node.follow.clusters import run, start_ours
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("mine", "status", "lost"),
    [(None, "dead", [(0, 5), (1, 100), (1, 101)]), (100, "dead", [(1, 101)]), (100, "alive", [])],
)
def test_a_new_epoch_names_the_copies_that_it_has_not_waited_for(mine, status, lost):
    election = Election(P, random.Random(1), POLICY, missing_copy_timeout_ms=1)
    if mine is not None:
        election.copy.found("s", 1, mine)
    others = [member(each, offset=-1, epoch_seen=1, status=status) for each in (Q, R)]
    actions = election.observe(topology(SHARD, member(P, offset=-1), *others), 0)
    *_, proposal = actions + election.tick(POLICY.return_wait_ms)

    shard = ShardView.from_data("s", proposal.change(SHARD.to_data()))
    positions = [NOTHING_STORED, (0, 5), (1, 100), (1, 101), (shard.epoch, 500)]
    assert list(filter(shard.has_given_up, positions)) == lost


def test_a_second_fallback_does_not_hide_the_first():
    shard = replace(SHARD, epoch=2).fallen_back_to(NOTHING_STORED)
    assert replace(shard, epoch=3).fallen_back_to((2, 900)).has_given_up((1, 100))


@pytest.mark.slow
async def test_the_copy_stays_until_its_file_is_written(nursery, tmp_path, monkeypatch):
    ours = await start_ours(nursery, tmp_path, 1, replica=True)
    primary, replica = ours.nodes
    await run(ours.address, "SET precious 1")
    await until(lambda: replica.engine.keyspace.size(0) and len(primary.cluster.election.shard.in_sync) == 2)

    failures = []
    sync = replica.files.sync

    def fail_twice(descriptor):
        if len(failures) < 2 and list(tmp_path.glob("*/given-up-*")):
            failures.append((replica.engine.keyspace.size(0), replica.cluster.shard_role.may_go()))
            raise OSError(errno.ENOSPC, "full")
        sync(descriptor)

    monkeypatch.setattr(replica.files, "sync", fail_twice)
    monkeypatch.setattr(given_up_copy, "RETRY_MS", 1)

    # The primary loses its data, and goes on as if it had waited for the replica in vain.
    replica.replication.stop_replicating()
    await run(ours.address, "FLUSHALL")
    primary.replication.leave_history()
    shard = primary.cluster.election.shard
    change = renewal(shard.primary, shard, fallback=NOTHING_STORED)
    await primary.service.propose(shard_register(shard.id), change)

    await until(lambda: replica.replication.link_up and not replica.engine.keyspace.size(0))
    (kept,) = tmp_path.glob("*/given-up-*.rdb")
    assert b"precious" in kept.read_bytes()
    assert failures == [(1, False)] * 2
    assert dict(replica.persistence.info_fields())["grapevine_given_up_copy"] == str(kept)
