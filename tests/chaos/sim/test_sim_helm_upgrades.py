"""Shards, replicas and memory of a simulated release go up and down."""

import pytest

from chaos.sim.checkers import Violation
from chaos.sim.helm_upgrades import PLANTED, HelmUpgrades
from tests.support.seeds import seeds

pytestmark = [pytest.mark.slow, pytest.mark.long]
FIRST_SEEDS = {"count-pods": 5, "no-machine": 2}  # the seeds before them only take time


@pytest.mark.parametrize("seed", seeds(3))
def test_upgrades_lose_nothing_and_leave_copies_apart(seed: int) -> None:
    release = HelmUpgrades(seed)
    release.run()
    assert len(release.steps) > 1


@pytest.mark.parametrize("bug", PLANTED)
def test_planted_bugs_are_found(bug: str) -> None:
    def search() -> None:
        for seed in range(FIRST_SEEDS.get(bug, 0), 40):
            HelmUpgrades(seed, bug).run()

    with pytest.raises(Violation, match=f"^{PLANTED[bug]}"):
        search()
