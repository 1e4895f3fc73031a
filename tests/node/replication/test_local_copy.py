"""A copy is complete when its offset proves it, and not before."""

from dataclasses import replace

import pytest

from gossip.topology import ShardView
from node.replication.copy_states import CopyState
from node.replication.local_copy import Freshness, LocalCopy

QUORUM = ShardView("s", "p", ("p", "r"), 3, quorum=True)
FSYNC = replace(QUORUM, synced=True)


def restarted(*, logged: bool, epoch: int = 3) -> LocalCopy:
    copy = LocalCopy(state=CopyState.FOLLOWING)
    copy.found("s", epoch, 100, logged=logged)
    return copy


@pytest.mark.parametrize("epoch", [2, 3])
@pytest.mark.parametrize("shard", [QUORUM, FSYNC])
def test_an_old_snapshot_is_electable_only_from_the_proof_offset_on(shard: ShardView, epoch: int) -> None:
    copy = restarted(logged=False, epoch=epoch)
    copy.follow("s", 3, 500, 100)
    copy.advance(499)
    assert copy.why_not_electable(shard, "r")
    assert (copy.stored, copy.is_catching_up) == ((epoch, 499), True)
    copy.advance(500)
    assert not copy.why_not_electable(shard, "r")
    assert (copy.position, copy.is_catching_up) == ((3, 500), False)


def test_only_an_intact_log_of_the_current_epoch_is_a_proof_by_itself() -> None:
    assert restarted(logged=True).has_acknowledged(FSYNC, "r")
    assert not restarted(logged=True).has_acknowledged(FSYNC, "outside")
    assert not restarted(logged=True).has_acknowledged(QUORUM, "r")
    assert not restarted(logged=True, epoch=2).has_acknowledged(FSYNC, "r")


def test_a_log_that_continues_an_old_snapshot_is_no_proof_until_it_has_caught_up() -> None:
    copy, labels = restarted(logged=False), []
    copy.on_change = lambda: labels.append(copy.label)
    assert not restarted(logged=True, epoch=copy.label[1]).has_acknowledged(FSYNC, "r")
    copy.follow("s", 3, 500, 100)
    assert not labels
    copy.advance(500)
    assert labels == [("s", 3)]


@pytest.mark.parametrize("event", [LocalCopy.lose, lambda copy: copy.enter("other")])
def test_a_proof_ends_with_the_data_that_it_was_for(event) -> None:
    copy = restarted(logged=False)
    copy.follow("s", 3, 500, 100)
    event(copy)
    copy.advance(600)
    assert copy.freshness is Freshness.EMPTY
