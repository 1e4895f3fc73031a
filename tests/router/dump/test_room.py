"""The dump never takes the space that a node's save needs."""

from hypothesis import given
from hypothesis import strategies as st

from router.dump.room import Room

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
