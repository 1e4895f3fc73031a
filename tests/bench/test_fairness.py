"""Whatever one client sends, and however, the next one is served within 10 ms of the server's time."""

from dataclasses import replace

import pytest

from bench.fairness import WORKLOADS, measure, targets
from bench.harness.servers import grapevine_kind
from node.network.listeners import allow_clients

pytestmark = pytest.mark.slow

WAIT_MS_MAX = 10
ROUNDS_MAX = 5  # a virtual machine's stalls count as processor time; an unfair server fails every round


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with targets(grapevine_kind(), tmp_path_factory.mktemp("fairness") / "ours") as found:
        yield found


@pytest.mark.parametrize("workload", [each for each in WORKLOADS if not each.atomic], ids=lambda w: w.name)
@pytest.mark.long
def test_a_busy_client_does_not_hold_up_another(servers, workload):
    crowd = min(workload.crowd, allow_clients(3_000))
    shorter = replace(workload, count=max(1, workload.count // 3), crowd=crowd)
    rounds = []
    while not rounds or rounds[-1].processor_ms > WAIT_MS_MAX:
        assert len(rounds) < ROUNDS_MAX, rounds
        rounds.append(measure(shorter, servers[workload.transport]))
    assert rounds[-1].count > 0


@pytest.mark.extended
def test_the_measurement_sees_a_wait_that_exists(servers):
    script = next(each for each in WORKLOADS if each.atomic and "script" in each.name)
    assert measure(replace(script, count=5), servers["plain"]).processor_ms > WAIT_MS_MAX
