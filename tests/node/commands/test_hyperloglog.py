"""What the oracle does not show of sketches: their error, their own test, and damage that changes nothing."""

from __future__ import annotations

import pytest

from node.engine.requests.reply import Failure, Status
from tests.support.oracle import Ours, Wire, compare, decoded, fresh


def ask(ours: Ours, *words: bytes) -> object:
    (reply,) = ours.pipeline([list(words)])
    return decoded(reply)


@pytest.mark.slow
def test_the_error_stays_within_four_standard_errors(ours: Ours) -> None:
    for thousand in range(200):
        ours.pipeline([[b"PFADD", b"p", *(b"%d" % (thousand * 1000 + number) for number in range(1000))]])
        if thousand % 20 == 0:
            estimate = ask(ours, b"PFCOUNT", b"p")
            assert isinstance(estimate, int)
            assert abs(estimate / ((thousand + 1) * 1000) - 1) < 4 * 0.0081
    assert ask(ours, b"PFSELFTEST") == Status(b"OK")


def test_damage_is_told_and_changes_nothing(ours: Ours) -> None:
    ask(ours, b"PFADD", b"p", b"a", b"b")
    ask(ours, b"SETRANGE", b"p", b"16", b"\x00")  # a run that leaves registers uncovered
    before = ask(ours, b"GET", b"p")
    for words in ([b"PFCOUNT", b"p"], [b"PFMERGE", b"q", b"p"], [b"PFDEBUG", b"TODENSE", b"p"]):
        reply = ask(ours, *words)
        assert isinstance(reply, Failure)
        assert reply.text == b"INVALIDOBJ Corrupted HLL object detected"
    assert ask(ours, b"GET", b"p") == before
    assert ask(ours, b"EXISTS", b"q") == 0


@pytest.mark.parametrize("line", [b"PFMERGE p p", b"PFDEBUG TODENSE p", b"PFADD p a b c d e f g h"])
@pytest.mark.parametrize("runs", [b"\x00\x80" * 8192, b"\x00\x80" * 7000 + b"\x49\x4f"], ids=len)
def test_a_sparse_sketch_longer_than_a_dense_one_can_be_changed(ours: Ours, runs: bytes, line: bytes) -> None:
    """Redis writes such sketches under a high hll-sparse-max-bytes."""
    ask(ours, b"SET", b"p", b"HYLL\x01" + bytes(10) + b"\x80" + runs)
    assert ask(ours, b"PFMERGE", b"q", b"p") == Status(b"OK")
    assert ask(ours, *line.split()) in (1, Status(b"OK"))
    ask(ours, *line.replace(b"p", b"q").split())
    assert ask(ours, b"PFDEBUG", b"GETREG", b"p") == ask(ours, b"PFDEBUG", b"GETREG", b"q")


@pytest.mark.oracle
@pytest.mark.parametrize("count", [10, 300, 700, 1_400, 30_000])
def test_sketches_of_every_density_have_the_bytes_of_redis(ours: Ours, theirs: Wire, count: int) -> None:
    fresh(ours, theirs, 2)
    adding = [[b"PFADD", key, *(b"%b%d" % (key, each) for each in range(count))] for key in (b"p", b"q")]
    lines = "GET p|GET q|PFCOUNT p q|PFMERGE r p q|GET r|PFCOUNT r|PFMERGE s p|GET s"
    compare(ours, theirs, [*adding, *(line.encode().split() for line in lines.split("|"))])
