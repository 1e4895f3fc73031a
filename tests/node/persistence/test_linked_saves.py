"""When a replica takes its primary's file, and when it saves itself."""

from dataclasses import replace
from pathlib import Path

import pytest

from node.persistence.linked_saves import PATIENCE_LOOKS, LinkedSaves, may_link
from node.replication.history import StreamPosition

NOW = StreamPosition("a" * 40, 100, 0, "shard", 3)
OWN = replace(NOW, offset=50)


@pytest.mark.parametrize(
    "other",
    [{"id": "b" * 40}, {"shard_id": "other"}, {"epoch": 2}, {"offset": 101}, {"offset": 50}, {"offset": 49}],
)
def test_a_file_of_other_or_older_data_is_never_linked(other):
    assert not may_link(replace(NOW, **other), OWN, NOW)


@pytest.mark.parametrize("own", [OWN, None, replace(NOW, id="b" * 40, offset=900)])
def test_a_later_moment_of_our_data_is_linked(own):
    assert may_link(replace(NOW, offset=51), own, NOW)
    assert not may_link(None, own, NOW)


@pytest.mark.parametrize("stuck", [[99], [100, 0]], ids=["left behind", "failing"])
def test_it_waits_only_while_a_node_makes_progress(stuck):
    linked = LinkedSaves()
    for size_bytes in (*range(100), *stuck * (PATIENCE_LOOKS - 1)):
        assert linked.waits(is_due=True)
        assert not linked.note_look({Path("node-1/dump.rdb.new"): (1, 1, size_bytes)}, "dump.rdb")
    assert not linked.waits(is_due=True)


def test_changes_after_the_linked_file_stay_unsaved():
    linked = LinkedSaves()
    for offset, changes in ((10, 1), (20, 5), (30, 5), (40, 9)):
        linked.note_changes(offset, changes)
    assert [linked.changes_in(offset) for offset in (9, 19, 25, 39, 40)] == [0, 1, 5, 5, 9]
