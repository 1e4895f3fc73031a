"""The dump never takes the space that a node's save needs."""

import os
import sys
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from router.dump.room import Room, free_bytes_at

SIZES = st.integers(1, 30)


@given(st.integers(0, 100), SIZES, st.lists(SIZES, max_size=3).map(tuple))
def test_a_first_dump_that_fits_need_not_give_way(free_bytes, dump_bytes, saves_bytes):
    after = Room(free_bytes - dump_bytes, dump_bytes, dump_bytes, saves_bytes)
    if Room(free_bytes, dump_bytes, 0, saves_bytes).is_enough:
        assert not after.must_give_way(has_node_failed=False)
    else:
        assert after.free_bytes < sum(saves_bytes)


def test_a_dump_is_deleted_only_if_that_lets_a_node_save():
    assert Room(12, 20, 20, (20,)).must_give_way(has_node_failed=False)
    assert Room(22, 20, 20, (20,)).must_give_way(has_node_failed=True)
    assert not Room(22, 20, 20, (20,)).must_give_way(has_node_failed=False)
    assert not Room(0, 20, 10, (20,)).must_give_way(has_node_failed=True)
    assert not Room(0, 20, 20, ()).must_give_way(has_node_failed=True)


@pytest.mark.parametrize(
    ("free_bytes", "old_bytes", "is_ample", "is_enough"),
    [(30, 0, True, True), (29, 0, False, False), (10, 1, False, True), (9, 1, False, False)],
)
def test_only_a_dump_that_replaces_one_may_take_the_space_of_the_nodes(
    free_bytes, old_bytes, is_ample, is_enough
):
    room = Room(free_bytes, 10, old_bytes, (5, 15))
    assert (room.is_ample, room.is_enough) == (is_ample, is_enough)


@pytest.mark.parametrize(
    ("free_bytes", "old_bytes", "gives_way"), [(20, 5, False), (19, 1, True), (18, 1, False), (19, 0, False)]
)
def test_the_largest_save_decides_to_the_byte(free_bytes, old_bytes, gives_way):
    assert Room(free_bytes, 10, old_bytes, (5, 20)).must_give_way(has_node_failed=False) == gives_way
    assert not Room(99, 10, 0, (20,)).must_give_way(has_node_failed=True)
    assert Room(0, 10, 1, (1,)).must_give_way(has_node_failed=False)


@pytest.mark.parametrize(
    ("user", "options", "blocks", "free_bytes"),
    [(0, {}, 9, 70), (1, {}, 9, 50), (0, {"with_reserve": False}, 9, 50), (0, {}, 0, sys.maxsize)],
)
def test_only_root_may_use_the_reserve(tmp_path, monkeypatch, user, options, blocks, free_bytes):
    disk = SimpleNamespace(f_blocks=blocks, f_bfree=7, f_bavail=5, f_frsize=10)
    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", lambda _: disk)
        patch.setattr(os, "geteuid", lambda: user)
        assert free_bytes_at(tmp_path, **options) == free_bytes
