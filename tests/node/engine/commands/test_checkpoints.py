"""A command counts all its work at checkpoints, so that it halts in time for the node's lease."""

import pytest

from node.engine.memory.checkpoints import in_steps, set_debug_halts
from tests.support.engines import Clocked, answers, commands

COUNT = 5000
MEMBERS = [b"%d" % number for number in range(COUNT)]


def halts(ours, line, work):
    """Runs a command with a halt after each `work`. Returns the offset of the effects at each."""
    set_debug_halts(work)
    try:
        return [ours.engine.effects.offset for _ in in_steps(lambda: ours.pipeline(commands(line)))]
    finally:
        set_debug_halts(0)


@pytest.mark.parametrize(
    "line",
    [
        "SINTERCARD 2 a b",
        "SDIFF a b",
        "SDIFFSTORE t a none",
        "SUNIONSTORE t a b",
        "ZINTERCARD 2 a z",
        "ZDIFF 2 z a",
        "ZRANGESTORE t z 0 -1",
    ],
)
def test_long_members_count_by_their_size(line):
    ours = Clocked()
    ours.call(b"SADD", b"a", *(member.ljust(20_000) for member in MEMBERS[:20]))
    answers(ours, "COPY a b|ZUNIONSTORE z 1 a")
    assert len(halts(ours, line, 20_000)) >= 20


def test_the_difference_of_many_sets_takes_linear_work():
    ours = Clocked()
    ours.call(b"SADD", b"a", *MEMBERS)
    ours.pipeline([[b"SADD", member, member] for member in MEMBERS[:100]])
    line = "SDIFF a " + b" ".join(MEMBERS[:100]).decode()
    assert sorted(answers(ours, line)[0], key=int) == MEMBERS[100:]
    assert len(halts(ours, line, 1)) < 5 * COUNT


@pytest.mark.parametrize(
    "line", ["SUNION a a", "SDIFF a" + " none" * 20, "ZUNION 1 a", "ZINTER 1 a", "ZDIFF 1 a"]
)
def test_temporary_results_do_not_pile_up_within_a_transaction(line):
    ours = Clocked()
    ours.call(b"SADD", b"a", *MEMBERS)
    answers(ours, f"MULTI|{line}|EXEC")
    assert not ours.engine.keyspace.reclaim_some(1)
