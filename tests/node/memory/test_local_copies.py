"""A primary does not take the memory of a replica that is away."""

from node.memory.budget import Usage
from node.memory.local_copies import LocalCopies


def test_a_replica_that_is_away_keeps_room_for_all_the_data():
    copies = LocalCopies()
    whole = Usage(keys=100, outside=50 + 100 + 30)
    copies.note(whole, 30, 1, are_whole=True)
    assert copies.with_their_room(whole, 30) == whole

    away = Usage(keys=120, outside=40)
    copies.note(away, 0, 1, are_whole=False)
    assert copies.with_their_room(away, 0).outside == 50 + 120
    assert copies.with_their_room(Usage(keys=120, outside=300), 0).outside == 300


def test_a_replica_that_has_left_for_good_keeps_no_room():
    copies = LocalCopies()
    copies.note(Usage(keys=100, outside=180), 0, 1, are_whole=True)
    copies.note(Usage(keys=100, outside=80), 0, 0, are_whole=False)
    assert copies.with_their_room(Usage(keys=100, outside=10), 0).outside == 10


def test_a_neighbours_passing_buffer_takes_no_room_after_it_has_gone():
    copies = LocalCopies()
    for buffer_bytes in (0, 90 << 20):
        copies.note(Usage(keys=100, outside=100 + buffer_bytes), 0, 1, are_whole=True)
    copies.note(Usage(keys=100), 0, 1, are_whole=False)
    assert copies.with_their_room(Usage(keys=100), 0).outside < 1 << 20


def test_a_replica_that_lagged_gets_the_room_of_all_the_data():
    copies = LocalCopies()
    copies.note(Usage(outside=50), 0, 1, are_whole=True)
    copies.note(Usage(keys=100, outside=50 + 60), 0, 1, are_whole=True, lag_bytes=40)
    copies.note(Usage(keys=100), 0, 1, are_whole=False)
    assert copies.with_their_room(Usage(keys=100), 0).outside == 50 + 100


def test_the_room_is_learnt_again_under_steady_writes():
    copies, megabyte = LocalCopies(), 1 << 20
    data = Usage(keys=150 * megabyte)
    for outside_mb in [60 + 150, 60 + 50] + [70 + 150] * 600:
        copies.note(
            data._replace(outside=outside_mb * megabyte), 0, 1, are_whole=True, lag_bytes=2 * megabyte
        )
    copies.note(data, 0, 1, are_whole=False)
    assert copies.with_their_room(data, 0).outside == (70 + 150) * megabyte
