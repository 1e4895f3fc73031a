"""docs/operate/kubernetes.md on a real Kubernetes: see namespace.py for which one."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.kubernetes.cluster import MANIFESTS
from tests.kubernetes.namespace import Namespace
from tests.kubernetes.overlays import OVERLAYS
from tests.kubernetes.shape import CLIENT, has_shape
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]


@pytest.fixture(scope="module")
def cluster(kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Namespace]:
    """As the documentation makes it from an empty namespace, with rights to read its StatefulSet."""
    made = Namespace(kubeconfig, tmp_path_factory.mktemp("user"))
    with ExitStack() as ends:
        ends.callback(made.close)
        made.make_secret()
        made.apply(MANIFESTS / "scaling")
        made.wait_ready()
        made.start_client()
        yield made


@pytest.mark.parametrize("directory", OVERLAYS, ids=lambda path: str(path.relative_to(MANIFESTS.parent)))
def test_the_api_server_takes_them(cluster: Namespace, directory: Path) -> None:
    """Without a warning, also none about what pods may do where they may do least."""
    overlay = cluster.overlay(directory, "namePrefix: other-")
    made = cluster.kubectl("apply", "--dry-run=server", "-k", str(overlay)).splitlines()
    assert made
    assert all(line.endswith(" created (server dry run)") for line in made), made


def test_nothing_changes_when_it_is_applied_again(cluster: Namespace) -> None:
    assert cluster.kubectl("diff", "-k", str(cluster.overlay(MANIFESTS / "scaling"))) == ""


def test_a_deleted_pod_is_missed_by_nobody(cluster: Namespace) -> None:
    with cluster.writing() as felt:
        cluster.kubectl("delete", "pod", "grapevine-0")
        cluster.wait_ready()
    (outage,) = felt
    assert outage.acknowledged > 0
    assert (outage.lost, outage.unread) == (0, ""), outage


def test_a_rolling_update_loses_nothing(cluster: Namespace) -> None:
    with cluster.writing() as felt:
        cluster.kubectl("rollout", "restart", "statefulset/grapevine", "statefulset/grapevine-router")
        cluster.wait_ready(within_s=400)
    (outage,) = felt
    assert (outage.lost, outage.unread) == (0, ""), outage


def test_a_drained_machine_keeps_the_budget(cluster: Namespace) -> None:
    """One pod may be away, and no second one while it is, whether node or router."""
    assert evicted(cluster, "grapevine-1")
    assert not evicted(cluster, "grapevine-2")
    assert not evicted(cluster, "grapevine-router-0")
    wait_until(lambda: evicted(cluster, "grapevine-router-0"), "the node's return", within_s=120)
    assert not evicted(cluster, "grapevine-2")
    wait_until(lambda: evicted(cluster, "grapevine-2"), "the router's return", within_s=120)
    cluster.wait_ready()


def evicted(made: Namespace, pod: str) -> bool:
    """Whether Kubernetes lets a pod go, as `kubectl drain` asks it for each one."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    path = f"/api/v1/namespaces/{made.name}/pods/{pod}/eviction"
    return made.succeeds("create", "--raw", path, "-f", "-", text=json.dumps(eviction))


def test_kubectl_scale_makes_shards_and_takes_them_away(cluster: Namespace) -> None:
    whole = cluster.keys(*CLIENT)
    for shards in (4, 2, 3):
        cluster.kubectl("scale", "statefulset/grapevine", f"--replicas={2 * shards}")
        wait_until(lambda shards=shards: has_shape(cluster, shards), within_s=180, describe=cluster.troubles)
        cluster.wait_ready()
        assert whole()


def test_the_data_outlives_a_scale_to_zero(cluster: Namespace) -> None:
    def has_only_routers() -> bool:
        return all("router" in name for name in cluster.pods())

    whole = cluster.keys(*CLIENT)
    cluster.kubectl("scale", "statefulset/grapevine", "--replicas=0")
    wait_until(has_only_routers, "the nodes' end", within_s=90, describe=cluster.troubles)

    cluster.kubectl("scale", "statefulset/grapevine", "--replicas=6")
    cluster.wait_ready()
    assert whole()
