"""A group without cluster mode in the simulator: the promises hold, and they are looked at."""

import tomllib
from pathlib import Path

import pytest

from chaos.sim.events import Events
from chaos.sim.run import options_of, run
from chaos.sim.scenario import DIRECTORY, draw_from

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", [1, 8])
@pytest.mark.extended
def test_no_invariant_breaks_under_faults(seed: int) -> None:
    outcome = run(options_of("group", seed), seed)
    assert outcome.violation == ""
    assert outcome.failovers > 0


@pytest.mark.extended
def test_a_primary_that_ignores_its_lease_is_found() -> None:
    content = tomllib.loads(Path(DIRECTORY / "row-07-minority.toml").read_text())
    content["cluster"] = {"shards": 1, "nodes": 3, "voters": 3}
    content["settings"] = {"replication-group": "yes"}
    options = draw_from("minority", content, Events("minority/2").rng("options"))
    assert run(options, 2).violation == ""
    assert "one-serving" in run(options, 2, bugs=frozenset(["skip-lease"])).violation
