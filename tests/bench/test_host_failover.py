"""The failovers across machines that the results page shows."""

import pytest

from bench import host_failover
from chaos.lifecycle import machine


@pytest.mark.long
@pytest.mark.failure_detection
def test_each_fault_ends_in_a_failover_and_quorum_loses_no_write(tmp_path):
    try:
        machine.check_available()
    except machine.Unavailable as error:
        pytest.skip(str(error))

    outages = host_failover.measure(tmp_path / "hosts", None, quick=True)

    gaps_ms = {(each.server, each.fault): each.gap_median_ms for each in outages}
    assert len(gaps_ms) == 4
    assert gaps_ms["grapevine", "lose-machine"] > 3_000  # failover-patience-ms
    assert all(each.acknowledged for each in outages)
    assert [each.missing for each in outages if each.server == host_failover.WITH_QUORUM] == [0, 0]
