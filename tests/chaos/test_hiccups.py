"""The comparison with Valkey: its verdict, and one light run."""

import pytest

from chaos.hiccups.table import Harm
from chaos.lifecycle import machine
from tests.cluster.local import grapevine
from tests.support.peers import needs


@pytest.mark.parametrize(
    ("ours", "peer", "is_worse"),
    [
        (Harm(wait_s=3), Harm(), False),
        (Harm(errors=1), Harm(), True),
        (Harm(closed=1), Harm(), True),
        (Harm(timeouts=1), Harm(lost_jobs=1), True),
        (Harm(lost_writes=1), Harm(errors=9), True),
        (Harm(lost_jobs=1), Harm(), True),
        (Harm(errors=9, lost_jobs=2), Harm(closed=1, lost_writes=1), False),
    ],
)
def test_failures_and_losses_are_compared_separately(ours: Harm, peer: Harm, is_worse: bool) -> None:
    assert ours.is_worse_than(peer) == is_worse


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.failure_detection
@needs("valkey-9")
def test_a_short_pause_costs_only_time() -> None:
    try:
        machine.check_available()
    except machine.Unavailable as error:
        pytest.skip(str(error))
    run = grapevine("chaos", "hiccups", "--kinds", "pause-primary", timeout_s=300)
    assert run.returncode == 0, run.stdout + run.stderr
    names, _, *rows = (
        [cell.strip() for cell in line.split("|")] for line in run.stdout.splitlines() if line.startswith("|")
    )
    figures = [dict(zip(names, row, strict=True)) for row in rows]
    assert [each["client"] for each in figures] == ["proxy", "cluster", "peer"]
    for each in figures:
        assert int(each["writes"]) > 0
        assert float(each["longest wait"].removesuffix(" s")) >= 1, "the pause had no effect"
        assert (each["failovers"], each["full syncs"]) == ("0", "0"), run.stdout
