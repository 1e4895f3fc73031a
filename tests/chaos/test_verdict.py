"""chaos/scenarios/verdict.py: which rounds fail a run."""

import pytest

from chaos.checkers.gaps import Gap, tally
from chaos.scenarios.hurt_primary import Fault, Plan, Result, RoundResult
from chaos.scenarios.timings import Timings
from chaos.scenarios.verdict import judge
from client.topology import Address

VICTIM, REPLICA = Address("10.0.0.1", 7000), Address("10.0.0.2", 7000)


def verdict(fault, promoted, gap_ms, *, other_ms=10, barred=(), ended_early=""):
    only = RoundResult(
        number=1, victim=VICTIM, pid=7, slot_count=1, replica_ids=frozenset("ab"), replica_lag_bytes=0,
        promoted=promoted, healed_ms=1, victim_gap=Gap(0, gap_ms), other_gap=Gap(0, other_ms), hurt_ms=0,
        counts=tally([]), losses=(), false_refusals=(), unread="",
    )  # fmt: skip
    plan, timings = Plan(VICTIM, fault, freeze_ms=gap_ms), Timings(5_500, 8_750, frozenset(barred))
    return judge(Result(plan, timings, {}, (only,), (), (), "", 1, ended_early))


@pytest.mark.parametrize("fault", Fault)
def test_any_long_gap_fails_also_a_run_that_ends_early(fault):
    assert verdict(fault, REPLICA, 8_750).status == 0
    assert verdict(fault, REPLICA, 8_751).status == 1
    assert verdict(fault, REPLICA, 100, other_ms=8_751).status == 1
    assert verdict(fault, REPLICA, 8_751, ended_early="interrupted").status == 1
    assert verdict(fault, REPLICA, 100, ended_early="interrupted").status == 3


@pytest.mark.parametrize(
    ("fault", "gap_ms", "barred", "fails"),
    [
        (Fault.FREEZE, 6_000, "", True),
        (Fault.FREEZE, 3_000, "", False),
        (Fault.KILL, 1_000, "ab", True),
        (Fault.KILL, 1_000, "a", False),
    ],
)
def test_a_round_without_a_failover_fails_or_is_named(fault, gap_ms, barred, fails):
    found = verdict(fault, VICTIM, gap_ms, barred=barred)
    assert (len(found.failures), len(found.notes)) == (fails, not fails)
