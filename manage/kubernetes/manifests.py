"""Builds a group's Kubernetes objects from deploy/kubernetes, with its shape, names and memory limit."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from importlib.resources import as_file, files
from typing import Final

from client.ports import BUS_OFFSET
from deploy.kubernetes.last_copy import GRACE_S, GRACE_VARIABLE
from deploy.spec.plan import MEMCACHED
from manage.groups import HEADING, TIER_FOLDER
from manage.kubernetes.kustomization import Object, build, named, set_image
from manage.kubernetes.plan import NAME, PodPlan
from manage.settings import USER_ID_FIELDS, Kubernetes
from manage.state import AppliedConfig
from node.config.compression_parameters import COMPRESSION_FACTOR_MAX
from node.config.config_text import parameter_line
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.version import GRAPEVINE_VERSION

KEYS: Final = "/etc/grapevine/keys"  # where pods find the Secret
DATA: Final = "/data"  # a pod's `dir`
SECRET: Final = f"{NAME}-gossip"
CONFIGURATION: Final = "grapevine.conf"
USERS: Final = "users.conf"
INSTANCE: Final = "app.kubernetes.io/instance"
MANAGER: Final = "app.kubernetes.io/managed-by"
COMPONENT: Final = "app.kubernetes.io/component"
VERSION: Final = "grapevine/version"  # whose manifests they are
RESTORES: Final = "grapevine/restores"  # there until the data of a snapshot is back
# Written for nodes that listen here; a group has the port that was asked for.
PORTS: Final = {"redis": 7000, MEMCACHED: 11211}
_DATABASE_DEFAULTS: Final = ("--set=router-proxy-port=", "--set=spread-databases-limit=")
PROCESS_BYTES: Final = 160 << 20  # a node without keys, with buffers and clients
COPY_PERCENT: Final = 25  # of keys and values, while a replica takes its copy or a snapshot is written
PROMISED_BYTES: Final = 128 << 20  # a pod's memory request without --strict-capacity
DISK_BYTES: Final = 128 << 20  # without data
FILES_PERCENT: Final = 220  # of the data: the old and the new file, and the file system's own needs


def labels_of(group_id: str) -> dict[str, str]:
    """The labels that select a group's objects."""
    return {INSTANCE: group_id, MANAGER: "grapevine-manage"}


def objects_of(
    plan: PodPlan,
    config: AppliedConfig,
    secrets: Mapping[str, bytes],
    cluster: Kubernetes,
    *,
    reserves: bool,
    restores: bool,
) -> list[Object]:
    """A group's objects, in creation order.

    Args:
        secrets: files that only pods may read.
        reserves: each pod is sure of all the memory that it may use.
        restores: mark the nodes as those of a group whose data is still to come.
    """
    group_id = plan.directory.name
    with as_file(files("deploy") / "kubernetes") as root:
        found = build(root / _kind_of(plan, config))
    _without_databases(found)
    _without_live_parameters(found)
    by_name = {(each["kind"], each["metadata"]["name"]): each for each in found}
    settings = by_name["ConfigMap", NAME]["data"]
    settings |= {"SHARDS": str(plan.shards), "REPLICAS": str(plan.replicas)}
    settings["MAXMEMORY"] = config.parameters["maxmemory"]
    # These pods cannot read their StatefulSet, and would delay its deletion.
    settings[GRACE_VARIABLE] = "0"
    settings["MEMCACHED_NODES"] = " ".join(str(plan.client_address_of(port)) for port in plan.node_ports)
    # Below this heading, pods take values that an earlier release has stored.
    settings[CONFIGURATION] = f"{HEADING}\n{settings[CONFIGURATION]}{_configuration(config)}"
    data = {name: base64.b64encode(content).decode() for name, content in secrets.items()}
    found.insert(0, {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET}, "data": data})
    nodes = by_name["StatefulSet", NAME]
    _shape(nodes, plan, config, reserves=reserves)
    usual = PORTS[plan.engine]
    for port in by_name["Service", NAME]["spec"]["ports"]:
        port["port"] = plan.port if port["port"] == usual else port["port"]
    for item in found:
        if item["kind"] == "Service" and item["metadata"]["name"] != NAME:
            for port in item["spec"]["ports"]:
                port["port"] = port["port"] if port["name"] == "sentinel" else plan.port
        if item["kind"] != "StatefulSet":
            continue
        # The manager decides on restarts, by maintenance window and data safety.
        item["spec"]["updateStrategy"] = {"type": "OnDelete"}
        item["metadata"]["annotations"] = {VERSION: GRAPEVINE_VERSION}
        pod = item["spec"]["template"]["spec"]
        pod["terminationGracePeriodSeconds"] = GRACE_S
        _admit(pod, cluster)
        (container,) = pod["containers"]
        container["readinessProbe"].pop("successThreshold", None)  # it only paces rolling updates
        if plan.engine != MEMCACHED:
            container["args"].append(f"--nodes=:{plan.port}")
        if cluster.storage_class:
            for claim in item["spec"]["volumeClaimTemplates"]:
                claim["spec"]["storageClassName"] = cluster.storage_class
    if restores:
        nodes["metadata"]["annotations"][RESTORES] = "yes"
    set_image(found, NAME, cluster.image)
    named(found, plan.name.removesuffix(NAME), labels_of(group_id))
    return sorted(found, key=lambda each: each["kind"] == "StatefulSet")


def _without_databases(found: list[Object]) -> None:
    """Removes the chart's defaults for databases: a managed group has only ElastiCache's endpoints."""
    for item in found:
        spec = item.get("spec", {})
        containers = spec.get("template", {}).get("spec", {}).get("containers", [])
        for each in (spec, *containers, *spec.get("ingress", ())):
            if "ports" in each:
                each["ports"] = [port for port in each["ports"] if "proxy" not in port.values()]
        for container in containers:
            container["args"] = [
                each for each in container["args"] if not each.startswith(_DATABASE_DEFAULTS)
            ]


def _without_live_parameters(found: list[Object]) -> None:
    """Keeps running pods from following their ConfigMap: the manager decides when a parameter changes."""
    found[:] = [each for each in found if each["metadata"]["name"] != f"{NAME}-live"]
    for pod in (each["spec"]["template"]["spec"] for each in found if each["kind"] == "StatefulSet"):
        pod["volumes"] = [each for each in pod["volumes"] if each["name"] != "live"]
        (container,) = pod["containers"]
        container["volumeMounts"] = [
            each for each in container["volumeMounts"] if not each["mountPath"].endswith(("/live", "/stated"))
        ]


def _admit(pod: Object, cluster: Kubernetes) -> None:
    """Gives a pod's spec what the registry and the namespace's policy demand."""
    if cluster.pull_secrets:
        pod["imagePullSecrets"] = [{"name": name} for name in cluster.pull_secrets]
    if cluster.user_ids is not None:
        others = {name: value for name, value in pod["securityContext"].items() if name not in USER_ID_FIELDS}
        pod["securityContext"] = {**others, **cluster.user_ids}


def _kind_of(plan: PodPlan, config: AppliedConfig) -> str:
    """The manifest directory that best fits the group."""
    if plan.engine == MEMCACHED:
        return "memcached"
    if not plan.router_port:
        return "single"
    if plan.plain:
        return "plain"
    return "proxy" if config.parameters.get("router-mode") == "proxy" else "base"


def _configuration(config: AppliedConfig) -> str:
    """The group's configuration, which follows the common one."""
    own = {"maxmemory", "router-mode", "router-reader-port"}  # set by the manifests
    lines = [parameter_line(*each) for each in sorted(config.parameters.items()) if each[0] not in own]
    return "\n".join([*lines, f"include {KEYS}/{USERS}", ""])


def _shape(nodes: Object, plan: PodPlan, config: AppliedConfig, *, reserves: bool) -> None:
    spec = nodes["spec"]
    spec["replicas"] = plan.node_count
    (container,) = spec["template"]["spec"]["containers"]
    usual = PORTS[plan.engine]
    moved = {usual: plan.port, usual + BUS_OFFSET: plan.port + BUS_OFFSET}
    for port in container["ports"]:
        port["containerPort"] = moved.get(port["containerPort"], port["containerPort"])
    container["args"] = [
        re.sub(r"(?<==)\d+$", lambda found: str(moved.get(int(found[0]), found[0])), each)
        for each in container["args"]
    ]
    if plan.engine != MEMCACHED:
        container["args"].append("--set=maxmemory=$(MAXMEMORY)")
    data_bytes = int(config.parameters["maxmemory"])
    limit = data_bytes * (100 + COPY_PERCENT) // 100 + PROCESS_BYTES
    promised = limit if reserves else min(limit, PROMISED_BYTES)
    container["resources"]["limits"]["memory"] = str(limit)
    container["resources"]["requests"] = {"cpu": "100m", "memory": str(promised)}
    tier_bytes = int(config.parameters.get("tiering-max-bytes", 0))
    if tier_bytes:  # no sizeLimit: a running pod could not follow a larger node type
        spec["template"]["spec"]["volumes"].append({"name": "tier", "emptyDir": {}})
        container["volumeMounts"].append({"name": "tier", "mountPath": f"{DATA}/{TIER_FOLDER}"})
    if config.parameters.get("value-compression") == "yes":  # the files are not compressed
        data_bytes *= COMPRESSION_FACTOR_MAX
    on_disk = (data_bytes + tier_bytes) * FILES_PERCENT // 100 if _keeps_on_disk(config) else 0
    for volume in volumes_of(nodes):
        volume["storage"] = str(DISK_BYTES + on_disk)


def volumes_of(nodes: Object) -> list[Object]:
    """The volume claims of a StatefulSet, with their sizes."""
    return [claim["spec"]["resources"]["requests"] for claim in nodes["spec"].get("volumeClaimTemplates", ())]


def _keeps_on_disk(config: AppliedConfig) -> bool:
    """Whether nodes write their data to their volumes."""
    rules = config.parameters.get("save", DEFAULT_SAVE_RULES)
    return config.parameters.get("appendonly") == "yes" or bool(rules.strip('"'))
