"""Work in steps: its slices, and how clients share it."""

from itertools import count

import pytest

from node.engine.requests import steps
from node.engine.requests.reply import Constant, Rows
from node.engine.requests.steps import SLICE_S, SharedSteps, at_once, in_slices


def work(taken, step_count=10):
    for number in range(step_count):
        taken.append(number)
        yield
    return "done"


def test_a_slice_ends_with_the_step_that_uses_up_its_time(monkeypatch):
    taken = []
    monkeypatch.setattr(steps, "perf_counter", lambda: len(taken) * SLICE_S * 0.3)
    assert [len(taken) for _ in in_slices(work(taken))] == [4, 8]
    assert at_once(in_slices(work(taken))) == "done"


def test_slices_grow_beside_long_turns_up_to_a_limit(monkeypatch):
    taken = []
    ends = []
    monkeypatch.setattr(steps, "perf_counter", lambda: len(ends) + len(taken) * SLICE_S * 0.3)
    ends.extend(len(taken) for _ in in_slices(work(taken, 30)))
    assert ends == [4, 16, 28]


def test_shared_work_is_done_once_and_outlasts_a_client():
    taken = []
    shared = SharedSteps(lambda: work(taken))
    leaver = shared.follow()
    assert not shared.has_begun

    next(leaver)
    leaver.close()
    assert shared.has_begun
    assert at_once(shared.follow()) == at_once(shared.follow()) == "done"
    assert taken == list(range(10))


def test_after_an_error_the_next_client_begins_again():
    attempts = count()

    def failing_once():
        yield
        return 1 / next(attempts)

    shared = SharedSteps(failing_once)
    other = shared.follow()
    next(other)
    with pytest.raises(ZeroDivisionError):
        at_once(shared.follow())
    assert at_once(other) == 1


@pytest.mark.parametrize("resp", [2, 3])
def test_a_transaction_finishes_a_constant_that_another_client_has_begun(resp):
    lazy = Constant(lambda: [Rows(list, [b"ab", b"c"]), Rows(list, {b"k": b"d"})])
    begun = lazy.prepare(resp)
    next(begun)
    assert lazy.encoded(resp) == Constant(lambda: [[[97, 98], [99]], {b"k": [100]}]).encoded(resp)
    assert at_once(begun) is lazy
