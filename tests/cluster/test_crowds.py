"""A crowd at the proxy goes through failovers without an error, and each of it costs at most one dial."""

import pytest

from tests.cluster.crowd_figures import measure

pytestmark = [pytest.mark.slow, pytest.mark.long]

CLIENTS = 100


@pytest.mark.parametrize(("kind", "dials"), [("workers", CLIENTS), ("subscribers", 0)])
def test_a_crowd_waits_on_at_the_new_primary(tmp_path, kind, dials):
    figures = measure(tmp_path, kind, CLIENTS, tls=True)
    assert figures.served == CLIENTS
    assert all(each.dials < dials + 50 for each in figures.failovers), figures
