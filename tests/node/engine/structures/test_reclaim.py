"""Deleted data is freed in the background, unless requests make it faster than that."""

import pytest

from node.engine.data.audit import audit
from node.engine.memory.crc64 import crc64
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


def test_a_half_built_value_is_only_queued() -> None:
    """The garbage collector may drop it anywhere, so that must neither halt nor free other values."""
    ours = with_list(8)
    members = b"".join(b"\x3c%060d" % number for number in range(150_000))
    cut_set = b"\x02\x80" + (150_001).to_bytes(4) + members + b"\x09\x00"
    answers(ours, "DEL list")
    before_bytes = used_bytes(ours)
    ours.call(b"RESTORE", b"set", b"0", cut_set + crc64(cut_set).to_bytes(8, "little"))
    assert answers(ours, "DBSIZE") == [0]
    assert used_bytes(ours) > before_bytes + len(members)


@pytest.mark.parametrize("line", [b"XGROUP CREATECONSUMER s g %d", b"XGROUP CREATE s %d 0"])
def test_idle_groups_and_consumers_are_freed_in_steps(line: bytes) -> None:
    ours = Ours()
    answers(ours, "XGROUP CREATE s g 0 MKSTREAM")
    ours.pipeline([(line % number).split() for number in range(2000)])
    answers(ours, "DEL s")
    steps = 0
    while ours.engine.keyspace.free_some(100):
        steps += 1
    assert steps >= 15
    assert audit(ours.engine.keyspace) == []
