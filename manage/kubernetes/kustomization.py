"""Renders a kustomization.yaml as `kubectl kustomize` does.

It supports the features that deploy/kubernetes uses and refuses others. Names get no hash suffix, so a
configuration change restarts no pod.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

import yaml

type Object = dict[str, Any]
_KNOWN: Final = frozenset(
    {"apiVersion", "kind", "resources", "configMapGenerator", "images", "replicas", "patches"}
)


class Unknown(Exception):
    """A kustomization uses an unsupported feature."""


def build(directory: Path) -> list[Object]:
    """Renders a kustomization. Raises Unknown for an unsupported feature, or OSError."""
    found: list[Object] = json.loads(_built(directory))
    return found


@cache
def _built(directory: Path) -> str:
    """Returns text, so that YAML aliases do not become shared objects."""
    file = directory / "kustomization.yaml"
    spec = yaml.safe_load(file.read_text())
    if unknown := sorted(spec.keys() - _KNOWN):
        raise Unknown(f"{file}: {', '.join(unknown)}")
    found: list[Object] = []
    for name in spec.get("resources", ()):
        path = (directory / name).resolve()
        found += build(path) if path.is_dir() else yaml.safe_load_all(path.read_text())
    found = json.loads(json.dumps(found))
    for each in spec.get("configMapGenerator", ()):
        _generate(found, directory, each)
    for each in spec.get("patches", ()):
        found = _patched(found, each["target"], yaml.safe_load(each["patch"]))
    for each in spec.get("replicas", ()):
        for item in found:
            if item["kind"] == "StatefulSet" and item["metadata"]["name"] == each["name"]:
                item["spec"]["replicas"] = each["count"]
    for each in spec.get("images", ()):
        set_image(found, each["name"], f"{each.get('newName', each['name'])}:{each['newTag']}")
    return json.dumps(found)


def _generate(found: list[Object], directory: Path, spec: Mapping[str, Any]) -> None:
    data = dict(each.split("=", 1) for each in spec.get("literals", ()))
    data |= {Path(name).name: (directory / name).read_text() for name in spec.get("files", ())}
    if spec.get("behavior") == "merge":
        known = next(
            each for each in found if (each["kind"], each["metadata"]["name"]) == ("ConfigMap", spec["name"])
        )
        known["data"] |= data
        return
    found.append({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": spec["name"]}, "data": data})


def set_image(found: list[Object], name: str, image: str) -> None:
    """Gives all containers whose image has this name another one."""
    for item in found:
        for container in item.get("spec", {}).get("template", {}).get("spec", {}).get("containers", ()):
            if container["image"].partition(":")[0] == name:
                container["image"] = image


def _patched(found: list[Object], target: Mapping[str, str], patch: Any) -> list[Object]:
    """`patch`: a list of changes (RFC 6902), or `$patch: delete`."""
    hit = [
        each
        for each in found
        if each["kind"] == target["kind"]
        and target.get("name", each["metadata"]["name"]) == each["metadata"]["name"]
    ]
    if isinstance(patch, dict):
        if patch.get("$patch") != "delete":
            raise Unknown(f"a patch of {target} that is neither a list nor $patch: delete")
        return [each for each in found if each not in hit]
    for each in hit:
        for change in patch:
            _change(each, change)
    return found


def _change(item: Any, change: Mapping[str, Any]) -> None:
    *parents, last = [part.replace("~1", "/").replace("~0", "~") for part in change["path"].split("/")[1:]]
    for part in parents:
        item = item[int(part) if isinstance(item, list) else part]
    value = copy.deepcopy(change.get("value"))
    match change["op"], item:
        case "remove", _:
            del item[int(last) if isinstance(item, list) else last]
        case "add", list():
            item.insert(len(item) if last == "-" else int(last), value)
        case "replace", list():
            item[int(last)] = value
        case "add" | "replace", dict():
            item[last] = value
        case _:
            raise Unknown(f"the change {change['op']} {change['path']}")


def named(found: list[Object], prefix: str, labels: Mapping[str, str]) -> None:
    """Applies `namePrefix`, and `labels` with `includeSelectors`."""
    known = {(each["kind"], each["metadata"]["name"]) for each in found}

    def new(kind: str, name: str) -> str:
        return prefix + name if (kind, name) in known else name

    for each in found:
        meta, spec = each["metadata"], each.get("spec", {})
        meta["name"] = prefix + meta["name"]
        meta.setdefault("labels", {}).update(labels)
        match each["kind"]:
            case "Service":
                spec["selector"].update(labels)
            case "PodDisruptionBudget":
                spec["selector"]["matchLabels"].update(labels)
            case "NetworkPolicy":
                spec["podSelector"]["matchLabels"].update(labels)
                for peer in [peer for rule in spec["ingress"] for peer in rule.get("from", ())]:
                    if "matchLabels" in peer.get("podSelector", {}):  # else it means any pod
                        peer["podSelector"]["matchLabels"].update(labels)
            case "StatefulSet":
                spec["serviceName"] = new("Service", spec["serviceName"])
                spec["selector"]["matchLabels"].update(labels)
                spec["template"]["metadata"]["labels"].update(labels)
                for claim in spec.get("volumeClaimTemplates", ()):
                    claim["metadata"].setdefault("labels", {}).update(labels)
                _name_pod(spec["template"]["spec"], new, labels)


def _name_pod(pod: Object, new: Any, labels: Mapping[str, str]) -> None:
    for constraint in pod.get("topologySpreadConstraints", ()):
        constraint["labelSelector"]["matchLabels"].update(labels)
    apart = pod.get("affinity", {}).get("podAntiAffinity", {})
    for preference in apart.get("preferredDuringSchedulingIgnoredDuringExecution", ()):
        preference["podAffinityTerm"]["labelSelector"]["matchLabels"].update(labels)
    for volume in pod.get("volumes", ()):
        if "configMap" in volume:
            volume["configMap"]["name"] = new("ConfigMap", volume["configMap"]["name"])
        if "secret" in volume:
            volume["secret"]["secretName"] = new("Secret", volume["secret"]["secretName"])
    for source in [source for container in pod["containers"] for source in container.get("envFrom", ())]:
        source["configMapRef"]["name"] = new("ConfigMap", source["configMapRef"]["name"])
