"""Figures that a user notices when they slip: time to ready, and what an idle process costs."""

import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from tests.cluster.local import LocalCluster, running_cluster

pytestmark = [pytest.mark.slow, pytest.mark.failure_detection, pytest.mark.alone]

FORMATION_LIMIT_S = 8.0  # measured: 1
PRIVATE_LIMIT_BYTES = 27 * 1024 * 1024  # measured: 21 to 23
# A second. One costs 0.6 ms, so 16 would be 1 % of a core, on any machine. Measured: 6 to 9, also at a load
# of 18. A busy machine brings processes off their common beat, so no single one is held to the mean.
WAKES_LIMIT = 16
WAKES_MEAN_LIMIT = 12
# Of one core, on the average. The same work takes 0.4 to 0.9 %, by the machine and its load, so this limit
# only finds a task that never sleeps. `grapevine bench cluster_size` compares the cost with Redis's.
CPU_LIMIT = 0.03
WATCH_S = 6.0


def private_bytes(pid: int) -> int:
    """Without mapped files, and without what it shares with the fork server."""
    words = Path(f"/proc/{pid}/smaps_rollup").read_text().split()
    return int(words[words.index("Private_Dirty:") + 1]) * 1024


def cpu_s(pid: int) -> float:
    """CPU time of the main thread, which does everything but saving files; the kernel counts it in ns."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


def wakes(pid: int) -> int:
    """How often the process went to sleep by itself, and so was woken, since it started."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("voluntary_ctxt_switches:"):
            return int(line.split()[1])
    raise AssertionError(f"/proc/{pid}/status does not count context switches")


def logged_at(line: str) -> datetime:
    return datetime.fromisoformat(" ".join(line.split()[:2]))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """The figures are those of the default settings."""
    directory = tmp_path_factory.mktemp("figures")
    with running_cluster(directory, settings=("appendonly=no",), secured=False) as running:
        yield running


def test_an_idle_cluster_costs_little(cluster: LocalCluster) -> None:
    cluster.whole()
    pids = {port: cluster.pid(port) for port in [*cluster.ports, cluster.router_port]}
    cluster.close()
    before = {port: (cpu_s(pid), wakes(pid)) for port, pid in pids.items()}
    time.sleep(WATCH_S)  # what is measured is the passing of time itself
    shares = {port: round((cpu_s(pid) - before[port][0]) / WATCH_S, 4) for port, pid in pids.items()}
    rates = {port: round((wakes(pid) - before[port][1]) / WATCH_S) for port, pid in pids.items()}
    sizes = {port: private_bytes(pid) for port, pid in pids.items()}
    print(f"idle CPU {shares}, wakes/s {rates}, private {sizes}")
    assert max(sizes.values()) <= PRIVATE_LIMIT_BYTES, sizes
    assert max(rates.values()) <= WAKES_LIMIT, rates
    assert sum(rates.values()) / len(rates) <= WAKES_MEAN_LIMIT, rates
    assert sum(shares.values()) / len(shares) <= CPU_LIMIT, shares


def test_the_cluster_forms_without_waiting_for_a_timeout(cluster: LocalCluster) -> None:
    """Counted from the first line of the last process: the imports before it depend on the machine."""
    logs = [path.read_text().splitlines() for path in cluster.directory.glob("node-*/node.log")]
    running = max(logged_at(lines[0]) for lines in logs)
    synced = [logged_at(line) for lines in logs for line in lines if " is in sync " in line]
    assert len(synced) >= cluster.shards, cluster.logs()
    assert (max(synced) - running).total_seconds() <= FORMATION_LIMIT_S, cluster.logs()
