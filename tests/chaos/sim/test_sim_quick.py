"""A handful of simulated clusters for `make suite NAME=quick`; test_sim_run.py has every scenario."""

import pytest

from chaos.sim.run import options_of, run

SAFETY_MS = 5_000


@pytest.mark.parametrize(
    ("scenario", "seed"),
    [
        ("storm", 11),
        ("row-01-killed-mid-write", 11),
        ("row-07-minority", 11),
        ("planned-failover", 11),
        ("swarm", 3),
        ("full-restarts", 5),
        ("full-restarts", 12),
    ],
)
def test_no_invariant_breaks_under_faults(scenario: str, seed: int) -> None:
    found = run(options_of(scenario, seed, safety_ms_max=SAFETY_MS), seed)
    assert found.violation == ""
    assert found.acknowledged > 50
