"""A kept value follows each fact that its function names, and is computed only then."""

from collections import Counter
from collections.abc import Iterator

import pytest

from node.engine.reports.kept import (
    Kept,
    Part,
    checked,
    do_not_keep,
    keep_before,
    keep_until_changed,
    live,
    live_fields,
    verify_kept,
)
from node.engine.sockets.pump import boottime_ms
from node.monitoring.info import render
from tests.support.oracle import Ours


class Owner:
    def __init__(self) -> None:
        self.value = 0
        self.items: list[int] = []

    def change(self, value: int) -> None:
        self.value = value


@pytest.fixture(autouse=True)
def _unverified() -> Iterator[None]:
    verify_kept(False)
    yield
    verify_kept(True)


def test_each_assignment_is_noticed_even_once_python_has_specialized_it() -> None:
    owner, counts, runs = Owner(), Counter[str](), []

    def compute() -> tuple[int, int]:
        runs.append(1)
        keep_until_changed(owner, counts)
        return owner.value, counts["a"]

    for number in range(10_000):
        owner.change(number)

    kept = Kept(compute)
    for number in range(1_000):
        owner.change(number)
        assert kept.get() == kept.get() == (number, number)
        counts["a"] += 1
        assert kept.get() == (number, number + 1)

    assert len(runs) == 2_000
    counts.clear()
    assert kept.get() == (999, 0)


def test_a_checked_fact_is_compared_each_time() -> None:
    owner = Owner()
    kept = Kept(lambda: keep_until_changed() or [checked(len, owner.items)])
    assert kept.get() is kept.get()

    owner.items.append(1)
    assert kept.get() == [1]


def refuse() -> None:
    keep_until_changed()
    do_not_keep()


def end_now() -> None:
    keep_until_changed()
    keep_before(boottime_ms())


def read_another() -> None:
    keep_until_changed()
    Kept(keep_until_changed).get()


@pytest.mark.parametrize("describe", [lambda: None, refuse, end_now, read_another])
def test_what_is_not_fully_described_is_computed_each_time(describe) -> None:
    kept = Kept(lambda: [describe()])
    assert kept.get() is not kept.get()


def test_a_failure_keeps_nothing() -> None:
    owner = Owner()
    kept = Kept(lambda: keep_until_changed() or owner.items[0])
    with pytest.raises(IndexError):
        kept.get()

    owner.items.append(7)
    assert (kept.get(), live(int, "8")) == (7, 8)


def test_the_verification_finds_a_fact_that_was_not_named() -> None:
    owner = Owner()
    kept = Kept(lambda: keep_until_changed(owner) or len(owner.items))
    kept.get()
    owner.items.append(1)

    verify_kept(True)
    with pytest.raises(AssertionError, match="does not name: 0 is kept for 1"):
        kept.get()


def test_live_values_stand_between_kept_lines(ours: Ours) -> None:
    owner, runs = Owner(), []

    def fields() -> list[tuple[str, object]]:
        runs.append(1)
        keep_until_changed()
        run = live_fields(lambda: [(f"item{each}", True) for each in owner.items])
        return [
            ("first", live(getattr, owner, "value")),
            ("kept", "a"),
            *run,
            ("last", live(len, owner.items)),
        ]

    ours.info_sections = {"tiering": (part := Part(fields))}
    assert render(ours, ["tiering"]) == "# Tiering\r\nfirst:0\r\nkept:a\r\nlast:0\r\n"

    owner.value, owner.items[:] = 5, [3]
    assert render(ours, ["tiering"]) == "# Tiering\r\nfirst:5\r\nkept:a\r\nitem3:1\r\nlast:1\r\n"
    assert len(runs) == 1
    assert part() == [("first", 5), ("kept", "a"), ("item3", True), ("last", 1)]
