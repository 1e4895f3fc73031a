"""Deleted data is freed in the background, unless requests make it faster than that."""

import pytest

from node.engine.data.audit import audit
from tests.support.engines import answers
from tests.support.oracle import Ours

MB = 1 << 20


def with_list(megabytes: int) -> Ours:
    ours = Ours()
    for _ in range(megabytes):
        ours.call(b"RPUSH", b"list", *[bytes(4000)] * 256)
    return ours


def used_bytes(ours: Ours) -> int:
    return ours.engine.keyspace.memory()["used_bytes"]


@pytest.mark.parametrize(
    "step", ["COPY list copy REPLACE", "COPY list copy|DEL copy", f"SETRANGE text {16 * MB} x|SET text x"]
)
def test_values_that_one_request_replaces_do_not_pile_up(step: str) -> None:
    ours = with_list(8)
    answers(ours, "|".join(["MULTI", *[step] * 12, "EXEC"]))
    assert used_bytes(ours) < 50 * MB
    assert audit(ours.engine.keyspace) == []


def test_deleting_many_large_values_frees_none_at_once() -> None:
    ours = with_list(8)
    answers(ours, "COPY list a|COPY list b|COPY list c")
    before_bytes = used_bytes(ours)
    assert answers(ours, "DEL list a b c") == [4]
    assert used_bytes(ours) > before_bytes - MB
