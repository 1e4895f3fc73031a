"""Random sequences of every family give Redis's replies on a node that stands at maxmemory and evicts."""

from collections.abc import Iterator

import pytest

from tests.support.collections_oracle import Rolled, difference, families, script, smaller
from tests.support.full_shard import FullPair, full_pair
from tests.support.seeds import seeds

pytestmark = [pytest.mark.oracle, pytest.mark.slow]

FAMILIES = families()


@pytest.fixture(scope="module", params=["stand-alone", "shard"])
def pair(request: pytest.FixtureRequest, redis_server: object) -> Iterator[FullPair]:
    with full_pair(is_shard=request.param == "shard") as both:
        yield both


@pytest.mark.parametrize("name", FAMILIES)
def test_sequences_of_fifty(pair: FullPair, name: str) -> None:
    evicted = pair.ours.engine.keyspace.evicted
    for seed in seeds(6):
        family = pair.fit(FAMILIES[name])
        wanted = script(family, Rolled(seed), 50, 50)
        if difference(pair, family, wanted):
            pytest.fail(f"seed {seed}: " + smaller(pair, family, wanted))
    assert pair.ours.engine.keyspace.evicted > evicted
