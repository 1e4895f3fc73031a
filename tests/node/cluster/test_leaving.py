"""When a node may leave its shard: for good, or for a primary that has no replica."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from gossip.shape import Shape, Wish
from gossip.topology import ShardView
from node.cluster.given_up_copy import GivenUpCopy
from node.cluster.replica_migration import WAIT_MS, ReplicaMigration, destination
from node.cluster.shard_role import ShardRole
from node.config.config import Config
from node.persistence.data_files import DataFiles
from node.replication.local_copy import Freshness, LocalCopy
from node.slots.replica_swap import ReplicaSwap
from tests.support.views import topology_of

HALVES = ((0, 8191, "s"), (8192, 16383, "t"))
DEAD, EMPTY = {"status": "dead"}, {"offset": -1}


def replica(members="abc", *settings, state="following", quorum=False, **view):
    """What the decisions of a ShardRole read, for the member b. The shard t has no replica."""
    node = SimpleNamespace(
        copy=LocalCopy(Freshness.CURRENT),
        id="b",
        topology=topology_of({"s": members, "t": "z"}, HALVES, **view),
        background_jobs=Mock(),
        election=SimpleNamespace(
            state=state, leads=state == "leading", shard=ShardView("s", "a", quorum=quorum)
        ),
        _config=Config.load(None, settings),
        _migration=ReplicaMigration(),
        _migrate=Mock(),
        reconciler=SimpleNamespace(swap=ReplicaSwap()),
    )
    node.files = DataFiles()
    node._given_up_copy = GivenUpCopy(node.copy, node.background_jobs, Mock())
    node.may_go = lambda: ShardRole.may_go(node)
    return node


def moves(node):
    for now_ms in (WAIT_MS, 2 * WAIT_MS - 1, 2 * WAIT_MS):
        assert not node.background_jobs.start_own.called
        ShardRole._consider_moving(node, now_ms)
    return node.background_jobs.start_own.called


@pytest.mark.parametrize("barrier", [0, 1, 2])
@pytest.mark.parametrize("copies", [1, 2, 3])
def test_a_replica_leaves_enough_copies_for_the_barrier_and_the_write_quorum(barrier, copies):
    settings = (f"cluster-migration-barrier={barrier}", f"write-quorum={copies}")
    for members in ("ab", "abc", "abcd"):
        left = len(members) - 1
        assert moves(replica(members, *settings)) == (left > barrier)
        assert moves(replica(members, *settings, quorum=True)) == (left > barrier and left >= copies)


def test_a_replica_stays_when_it_is_needed_or_told_to():
    assert moves(replica())
    assert not moves(replica("abc", "cluster-allow-replica-migration=no"))
    for reason in (
        {"state": "waiting"},
        {"wish": Wish(Shape(2, 1))},
        {"a": DEAD},
        {"a": EMPTY},
        {"c": DEAD},
        {"z": DEAD},
    ):
        assert not moves(replica(**reason)), reason
    assert destination(replica().topology, "unknown", 1) == ""


def test_only_a_replica_of_a_living_primary_may_leave_a_shard_with_slots():
    assert ShardRole.may_go(replica())
    assert not ShardRole.may_go(replica("cb"))
    for node in (replica(state="leading"), replica(state="waiting"), replica(a=DEAD), replica(a=EMPTY)):
        assert not ShardRole.may_go(node)
