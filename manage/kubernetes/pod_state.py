"""Interprets the status of pods and StatefulSets. Pure."""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from manage.kubernetes.kustomization import Object

ZONE: Final = "topology.kubernetes.io/zone"
_OURS: Final = ("node", "router", "manage")  # a service mesh adds other containers, anywhere in the list
_COMING: Final = frozenset({"ContainerCreating", "PodInitializing"})


def address_of(pod: Object) -> str:
    """The pod's IP address; '' if it has none or is terminating."""
    if "deletionTimestamp" in pod["metadata"]:
        return ""
    return str(pod.get("status", {}).get("podIP", ""))


def container_of(spec: Mapping[str, Any], field: str = "containers") -> Object:
    """Grapevine's entry in a list of containers of a pod's spec or status; empty if there is none."""
    return next((each for each in spec.get(field, ()) if each["name"] in _OURS), {})


def number_of(pod: Object) -> int:
    """A number that changes with each start of Grapevine's container."""
    started = container_of(pod.get("status", {}), "containerStatuses").get("containerID", "")
    return zlib.crc32(f"{pod['metadata']['uid']} {started}".encode())


def memory_limit_of(pod: Object) -> str:
    """The limit that is in force, or ''. After a resize the spec is ahead of it, possibly for ever."""
    places = container_of(pod.get("status", {}), "containerStatuses"), container_of(pod["spec"])
    return next(
        filter(None, (each.get("resources", {}).get("limits", {}).get("memory") for each in places)), ""
    )


def resize_obstacle(pod: Object) -> str:
    """The kubelet's reason for not resizing a pod (Deferred, Infeasible, Error) and its message, or ''."""
    for condition in pod.get("status", {}).get("conditions", ()):
        if condition["type"] in ("PodResizePending", "PodResizeInProgress") and condition.get("reason"):
            return f"{condition['reason']}: {condition.get('message', '')}"
    return ""


def is_ready(pod: Object) -> bool:
    if "deletionTimestamp" in pod["metadata"]:
        return False
    conditions = pod.get("status", {}).get("conditions", ())
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def missing(item: Object, pods: Sequence[Object]) -> Iterator[str]:
    """Which pods of a StatefulSet do not serve yet, and why, a line for each."""
    name = item["metadata"]["name"]
    there: Mapping[str, Object] = {each["metadata"]["name"]: each for each in pods}
    for number in range(item["spec"]["replicas"]):
        pod = there.get(f"{name}-{number}")
        if pod is None:
            yield f"the pod {name}-{number} does not exist yet"
        elif not is_ready(pod):
            yield f"the pod {name}-{number} is not ready{_reason(pod)}"


def _reason(pod: Object) -> str:
    """In Kubernetes's words, where it has some."""
    status = pod.get("status", {})
    for container in status.get("containerStatuses", ()):
        waiting = container.get("state", {}).get("waiting")
        if waiting and waiting.get("reason") not in _COMING:
            return f": {waiting.get('reason', '')} {waiting.get('message', '')}".rstrip()
    for condition in status.get("conditions", ()):
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            return f": {condition.get('message', '')}"
    return ""
