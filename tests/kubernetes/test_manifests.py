"""The manifests as kubectl makes them: what Kubernetes would say to them, and whether they fit together."""

from __future__ import annotations

import json
import shutil
import subprocess
import tomllib
from functools import cache
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest

from node.version import GRAPEVINE_VERSION
from tests.kubernetes.cluster import MANIFESTS, ROOT
from tests.kubernetes.overlays import OVERLAYS

OLDEST, NEWEST = "1.25", "1.37"

pytestmark = pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")


@cache
def built(directory: Path) -> list[dict[str, Any]]:
    """All objects of a kustomization."""
    done = subprocess.run(
        ["kubectl", "kustomize", str(directory)], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    return kubernetes_objects(done.stdout)


def kubernetes_objects(text: str) -> list[dict[str, Any]]:
    import yaml

    return [each for each in yaml.safe_load_all(text) if each]


def of_kind(objects: list[dict[str, Any]], kind: str) -> dict[str, dict[str, Any]]:
    return {each["metadata"]["name"]: each for each in objects if each["kind"] == kind}


def everywhere(test: Any) -> Any:
    return pytest.mark.parametrize(
        "directory", OVERLAYS, ids=lambda path: str(path.relative_to(MANIFESTS.parent))
    )(test)


@everywhere
@pytest.mark.extended
def test_every_version_of_kubernetes_takes_them(directory: Path) -> None:
    for item in built(directory):
        for version in (OLDEST, NEWEST):
            kubernetes_validate.validate(item, version, strict=True)


@everywhere
@pytest.mark.extended
def test_as_many_pods_as_the_shape_needs(directory: Path) -> None:
    objects = built(directory)
    for each in of_kind(objects, "StatefulSet").values():
        container = each["spec"]["template"]["spec"]["containers"][0]
        if container["command"][-1] == "node":
            shape = of_kind(objects, "ConfigMap")[container["envFrom"][0]["configMapRef"]["name"]]["data"]
            assert each["spec"]["replicas"] == int(shape["SHARDS"]) * (1 + int(shape["REPLICAS"]))


@everywhere
def test_what_is_named_exists(directory: Path) -> None:
    objects = built(directory)
    services, maps = of_kind(objects, "Service"), of_kind(objects, "ConfigMap")
    pods = [each["spec"]["template"] for each in of_kind(objects, "StatefulSet").values()]
    for each in of_kind(objects, "StatefulSet").values():
        assert services[each["spec"]["serviceName"]]["spec"]["clusterIP"] == "None"
        spec = each["spec"]["template"]["spec"]
        volumes = {volume["name"] for volume in spec["volumes"]}
        volumes |= {claim["metadata"]["name"] for claim in each["spec"]["volumeClaimTemplates"]}
        container = spec["containers"][0]
        assert {mount["name"] for mount in container["volumeMounts"]} == volumes
        assert {volume["configMap"]["name"] for volume in spec["volumes"] if "configMap" in volume} <= set(
            maps
        )
        ports = {port["name"] for port in container["ports"]}
        probes = [probe for name, probe in container.items() if name.endswith("Probe")]
        assert {(each.get("httpGet") or each["tcpSocket"])["port"] for each in probes} <= ports
    for service in services.values():
        selector = service["spec"]["selector"].items()
        led_to = [pod for pod in pods if selector <= pod["metadata"]["labels"].items()]
        assert led_to, service
        ports = {port["name"] for pod in led_to for port in pod["spec"]["containers"][0]["ports"]}
        numbers = {port["containerPort"] for pod in led_to for port in pod["spec"]["containers"][0]["ports"]}
        for port in service["spec"]["ports"]:
            assert port.get("targetPort", port["port"]) in ports | numbers, service


@everywhere
def test_all_members_share_one_disruption_budget(directory: Path) -> None:
    objects = built(directory)
    for each in of_kind(objects, "StatefulSet").values():
        labels = each["spec"]["template"]["metadata"]["labels"]
        budgets = {
            name: budget["spec"]["maxUnavailable"]
            for name, budget in of_kind(objects, "PodDisruptionBudget").items()
            if budget["spec"]["selector"]["matchLabels"].items() <= labels.items()
        }
        assert budgets == ({} if directory.name == "manage" else {"grapevine": 1})


@everywhere
def test_rights_are_for_what_exists(directory: Path) -> None:
    objects = built(directory)
    names = {f"{each['kind'].lower()}s": set() for each in objects}
    for each in objects:
        names[f"{each['kind'].lower()}s"].add(each["metadata"]["name"])
    sets = of_kind(objects, "StatefulSet").items()
    names["pods"] = {f"{name}-{number}" for name, each in sets for number in range(each["spec"]["replicas"])}

    roles = [*of_kind(objects, "Role").values(), *of_kind(objects, "ClusterRole").values()]
    for rule in (rule for role in roles for rule in role["rules"]):
        for resource in rule["resources"]:
            assert set(rule.get("resourceNames", ())) <= names.get(resource, set()), rule


def test_nobody_is_root_and_nothing_can_be_written_but_data() -> None:
    for each in of_kind(built(MANIFESTS), "StatefulSet").values():
        spec = each["spec"]["template"]["spec"]
        assert spec["securityContext"]["runAsNonRoot"]
        assert spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        limits = spec["containers"][0]["securityContext"]
        assert limits["readOnlyRootFilesystem"]
        assert not limits["allowPrivilegeEscalation"]
        assert limits["capabilities"] == {"drop": ["ALL"]}


def test_no_key_is_in_the_manifests() -> None:
    assert not of_kind(built(MANIFESTS), "Secret")
    assert "gossip.keys" in json.dumps(built(MANIFESTS))


def test_the_image_is_this_version() -> None:
    images = {
        each["spec"]["template"]["spec"]["containers"][0]["image"]
        for each in of_kind(built(MANIFESTS), "StatefulSet").values()
    }
    assert images == {f"grapevine:{GRAPEVINE_VERSION}"}


def test_the_image_is_built_from_all_packages() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    packages = project["tool"]["setuptools"]["packages"]["find"]["include"]
    taken = (ROOT / ".dockerignore").read_text().splitlines()
    assert {f"!{name.rstrip('*')}" for name in packages} <= set(taken)
