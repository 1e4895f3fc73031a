"""When a primary that shuts down may go, and what it reports as lost."""

import pytest

from node.replication.last_writes import LastWrites
from node.replication.source import Replica, SyncStage
from node.replication.write_throttle import Lag

END = 100


def heir(number: int, ack_offset: int, stage: SyncStage = SyncStage.ONLINE) -> Replica:
    return Replica(number, "host", 0, stage, port=number, ack_offset=ack_offset)


def test_writes_are_safe_once_one_whole_copy_has_confirmed_the_last_byte():
    assert not LastWrites([], END).are_safe
    for stage in SyncStage:
        verdicts = [LastWrites([heir(1, 0), heir(2, END + more, stage)], END).are_safe for more in (-1, 0, 1)]
        assert verdicts == ([False, True, True] if stage is SyncStage.ONLINE else [False] * 3)


@pytest.mark.parametrize(
    ("taken_bytes", "confirms", "copied", "has_advanced"),
    [
        pytest.param((10, 10), False, None, False, id="stands still"),
        pytest.param((END - 1, END), False, None, True, id="reads"),
        pytest.param((END, END), True, None, True, id="applies what it has read"),
        pytest.param((END, END + 14), False, None, False, id="takes only pings"),
        pytest.param((END, END + 14), False, 0.0, True, id="takes a snapshot"),
    ],
)
def test_one_heir_that_comes_closer_is_worth_waiting_for(taken_bytes, confirms, copied, has_advanced):
    gone, frozen, moving = heir(1, 0), heir(2, 0), heir(3, 0)
    writes = LastWrites([gone, frozen, moving], END)
    before, after = ({2: Lag("", 0, 0), 3: Lag("", 0, each, copied)} for each in taken_bytes)
    assert not writes.have_advanced(before)
    moving.ack_offset += confirms
    assert writes.have_advanced(after) == has_advanced
    assert not writes.have_advanced(after)


def test_the_loss_is_what_the_best_heir_lacks():
    def loss(*heirs):
        return LastWrites(heirs, END + 14).loss(END)

    loading = heir(9, END, SyncStage.SETTLING)
    assert loss() == loss(heir(1, 0), heir(2, END)) == loss(heir(1, END + 14)) == ""
    assert loss(loading) == "replica host:9 has not finished its full sync"
    assert loss(loading, heir(1, 0), heir(2, END - 1)) == "replica host:2 has not confirmed the last 1 bytes"
