"""Machines, zones and volumes go while clients write. Runs only on the cluster of local_cluster.py."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.kubernetes.disruptions import EVENTS, Release
from tests.kubernetes.machines import machines_of
from tests.kubernetes.namespace import Namespace

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

GAP_MAX_MS = 20_000  # far less than Kubernetes needs to notice a lost machine


@pytest.fixture(scope="module", params=["drop_in", "cluster"])
def release(
    request: pytest.FixtureRequest, kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Release]:
    if not (machines := machines_of(kubeconfig)):
        pytest.skip("these tests break machines, so they need the cluster of local_cluster.py")
    with closing(Namespace(kubeconfig, tmp_path_factory.mktemp("user"))) as space:
        yield Release(space, machines, "quorum", is_drop_in=request.param == "drop_in")


@pytest.mark.parametrize("event", EVENTS)
def test_writers_lose_nothing(release: Release, event: str) -> None:
    outage = release.measure(event)
    print(outage)
    assert (outage.lost, outage.unread) == (0, "")
    assert max(outage.gaps_ms) < GAP_MAX_MS
