"""Groups as objects of Kubernetes: what they are made of, and what the API tells of them."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from deploy.kubernetes.pod_size import bytes_of
from manage.groups import plan_of, wanted_of
from manage.kubernetes.kustomization import build, named
from manage.kubernetes.manifests import labels_of, objects_of
from manage.kubernetes.plan import LONGEST, ROUTERS, PodPlan, prefix_of
from manage.kubernetes.pod_state import missing, number_of
from manage.settings import Kubernetes, ManagerSettings
from tests.manage.world import Driver, World

MANIFESTS = Path(__file__).parents[2] / "deploy/kubernetes"
KINDS = ("base", "plain", "single", "memcached", "proxy")
TYPE = "cache.t4g.micro"
SETTINGS = ManagerSettings(
    Path("/somewhere"), "secret", kubernetes=Kubernetes("caches", "grapevine:test", "fast")
)


def by_name(objects: list[dict[str, Any]]) -> dict[tuple[str, str], dict[str, Any]]:
    return {(each["kind"], each["metadata"]["name"]): each for each in objects}


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.extended
def test_manifests_are_read_as_kubectl_reads_them(kind: str, tmp_path: Path) -> None:
    shutil.copytree(MANIFESTS, tmp_path / "kubernetes")
    for file in tmp_path.rglob("kustomization.yaml"):
        with file.open("a") as stream:
            stream.write("generatorOptions: {disableNameSuffixHash: true}\n")
    labels = labels_of("prod")
    overlay = {
        "resources": [f"../kubernetes/{kind}"],
        "namePrefix": "prod-",
        "labels": [{"pairs": labels, "includeSelectors": True}],
    }
    (tmp_path / "own").mkdir()
    (tmp_path / "own/kustomization.yaml").write_text(yaml.safe_dump(overlay))
    words = ["kubectl", "kustomize", str(tmp_path / "own")]
    config = subprocess.run(words, capture_output=True, text=True, timeout=60, check=True).stdout
    found = build(MANIFESTS / kind)
    named(found, "prod-", labels)
    assert by_name(found) == by_name([each for each in yaml.safe_load_all(config) if each])


def made(driver: Driver, group_id: str) -> tuple[PodPlan, list[dict[str, Any]]]:
    group = driver.reconciler.state.groups[group_id]
    plan = plan_of(group, SETTINGS)
    assert isinstance(plan, PodPlan)
    assert SETTINGS.kubernetes is not None
    config = wanted_of(driver.reconciler.state, group)
    objects = objects_of(
        plan, config, {"users.conf": b"x"}, SETTINGS.kubernetes, reserves=False, restores=False
    )
    return plan, objects


@pytest.fixture
def driver() -> Driver:
    return Driver(World(), SETTINGS)


def create(driver: Driver, group_id: str, **more: Any) -> Any:
    wanted = {"ReplicationGroupDescription": "", "CacheNodeType": TYPE, **more}
    return driver.call("CreateReplicationGroup", ReplicationGroupId=group_id, **wanted)["ReplicationGroup"]


def test_endpoints_are_names_of_services_that_lead_to_pods(driver: Driver) -> None:
    group = create(driver, "prod", NumCacheClusters=3, Port=6390)
    _, objects = made(driver, "prod")
    services = {name: each["spec"] for (kind, name), each in by_name(objects).items() if kind == "Service"}
    (shard,) = group["NodeGroups"]
    for way in ("Primary", "Reader"):
        endpoint = shard[f"{way}Endpoint"]
        name, _, domain = endpoint["Address"].partition(".")
        assert domain == "caches.svc.cluster.local"
        assert services[name]["ports"][0]["port"] == endpoint["Port"] == 6390
    member = shard["NodeGroupMembers"][0]["ReadEndpoint"]
    assert member == {"Address": "prod-grapevine-0.prod-grapevine.caches.svc.cluster.local", "Port": 6390}
    assert services["prod-grapevine"]["ports"][0]["port"] == 6390
    driver.call(
        "CreateCacheCluster", CacheClusterId="mem", CacheNodeType=TYPE, Engine="memcached", NumCacheNodes=2
    )
    plan, objects = made(driver, "mem")
    data = by_name(objects)["ConfigMap", "mem-grapevine"]["data"]
    assert data["MEMCACHED_NODES"].split()[1] == str(plan.client_address_of(plan.node_ports[1]))


@pytest.mark.slow
@pytest.mark.extended
def test_generated_objects_are_valid_for_kubernetes(driver: Driver) -> None:
    create(driver, "sharded", NumNodeGroups=2, ReplicasPerNodeGroup=1)
    create(driver, "long" + "-name" * 7, NumCacheClusters=1)
    driver.call(
        "CreateCacheCluster", CacheClusterId="mem", CacheNodeType=TYPE, Engine="memcached", NumCacheNodes=2
    )
    driver.call("CreateCacheCluster", CacheClusterId="one", CacheNodeType=TYPE, Engine="redis")
    driver.call("CreateServerlessCache", ServerlessCacheName="easy", Engine="valkey")
    for group_id in driver.reconciler.state.groups:
        plan, objects = made(driver, group_id)
        nodes = by_name(objects)["StatefulSet", plan.name]["spec"]
        assert nodes["replicas"] == plan.node_count
        for each in objects:
            kubernetes_validate.validate(each, "1.37", strict=True)
            assert each["metadata"]["labels"].items() >= labels_of(group_id).items()
            if each["kind"] == "StatefulSet":
                assert {
                    container["image"] for container in each["spec"]["template"]["spec"]["containers"]
                } == {"grapevine:test"}


def test_long_names_are_cut_and_stay_different() -> None:
    one, other = ("a" * 39 + end for end in "xy")
    assert prefix_of("prod") == "prod-"
    assert prefix_of(one) != prefix_of(other)
    assert len(prefix_of(one) + ROUTERS) <= 63 - 11
    assert prefix_of("a" * LONGEST) == "a" * LONGEST + "-"


def test_features_that_pods_lack_are_refused_with_an_alternative(driver: Driver) -> None:
    create(driver, "prod", NumCacheClusters=2)
    driver.settle()
    mode = {"TransitEncryptionEnabled": True, "TransitEncryptionMode": "preferred"}
    with pytest.raises(Exception, match="from a snapshot"):
        driver.call("ModifyReplicationGroup", ReplicationGroupId="prod", **mode)
    driver.call(
        "CreateCacheCluster", CacheClusterId="mem", CacheNodeType=TYPE, Engine="memcached", NumCacheNodes=3
    )
    driver.settle()
    with pytest.raises(Exception, match="0003"):
        driver.call(
            "ModifyCacheCluster", CacheClusterId="mem", NumCacheNodes=2, CacheNodeIdsToRemove=["0001"]
        )


@pytest.mark.parametrize(
    ("quantity", "expected"),
    [
        ("128Mi", 128 << 20), ("1342k", 1342000), ("5", 5), ("1.5Gi", 3 << 29), ("12e6", 12 * 10**6),
        ("1E3", 1000), ("1E", 10**18), ("1288490188800m", 1288490189), ("+.5u", 1), ("2000000000n", 2),
    ],
)  # fmt: skip
def test_quantities_are_read_as_kubernetes_writes_them(quantity: str, expected: int) -> None:
    assert bytes_of(quantity) == expected


def pod(name: str, **status: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "uid": name}, "status": status}


def test_unready_pods_are_reported_with_the_reason() -> None:
    nodes = {"metadata": {"name": "n"}, "spec": {"replicas": 4}}
    full = {"type": "PodScheduled", "status": "False", "message": "0/1 nodes are available"}
    pods = [
        pod("n-0", conditions=[{"type": "Ready", "status": "True"}]),
        pod("n-1", conditions=[full]),
        pod(
            "n-2",
            containerStatuses=[{"state": {"waiting": {"reason": "ImagePullBackOff", "message": "none"}}}],
        ),
    ]
    assert list(missing(nodes, pods)) == [
        "the pod n-1 is not ready: 0/1 nodes are available",
        "the pod n-2 is not ready: ImagePullBackOff none",
        "the pod n-3 does not exist yet",
    ]


def test_a_container_that_started_again_is_another_process() -> None:
    before, after = (
        pod("n-0", containerStatuses=[{"name": "mesh"}, {"name": "node", "containerID": each}])
        for each in "ab"
    )
    assert number_of(before) != number_of(after)
