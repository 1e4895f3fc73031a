"""The objects of a stand-in for Kubernetes, and its StatefulSet controller.

Every object is checked strictly against the real schemas (package kubernetes-validate). What Kubernetes does
beside that is left out, as admission, access rights and scheduling are; a pod runs as soon as it is there.
"""

from __future__ import annotations

import copy
import hashlib
import json
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from typing import Any

import kubernetes_validate

type Object = dict[str, Any]
type Key = tuple[str, str, str]  # kind, namespace ('' for those of the whole cluster), name

GRACE_S = 30
PACE = 0.25  # probes and rolling updates wait so much less than their manifests say


class Refused(Exception):
    """An answer other than success, as the API server words it."""

    def __init__(self, code: int, reason: str, message: str) -> None:
        super().__init__(message)
        self.code, self.reason = code, reason


def stamp() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class Store:
    """Thread-safe. `changed` is notified at each change; `events` are (version, type, key, object)."""

    def __init__(self, version: str) -> None:
        self.kubernetes = version
        self.changed = threading.Condition(threading.RLock())
        self.objects: dict[Key, Object] = {}
        self.events: list[tuple[int, str, Key, Object]] = []
        self.ready_s: dict[str, float] = {}  # since when each pod is, by uid

    def check(self, item: Object) -> None:
        try:
            kubernetes_validate.validate(item, self.kubernetes, strict=True)
        except kubernetes_validate.ValidationError as error:
            path = ".".join(map(str, error.path))
            raise Refused(422, "Invalid", f"{item['kind']}: {path}: {error.message[:400]}") from error

    def get(self, kind: str, namespace: str, name: str) -> Object | None:
        with self.changed:
            return self.objects.get((kind, namespace, name))

    def all(self, kind: str, namespace: str = "") -> list[Object]:
        with self.changed:
            return [
                item
                for (of, space, _), item in self.objects.items()
                if of == kind and namespace in ("", space)
            ]

    def create(self, namespace: str, item: Object) -> Object:
        with self.changed:
            meta = item["metadata"]
            if namespace:
                meta["namespace"] = namespace
            key = (item["kind"], namespace, meta["name"])
            if key in self.objects:
                raise Refused(409, "AlreadyExists", f"{meta['name']} already exists")
            self.check(item)
            if item["kind"] == "StatefulSet":
                _fill_in(item["spec"])
            meta.update(uid=str(uuid.uuid4()), creationTimestamp=stamp(), generation=1)
            return self._put("ADDED", key, item)

    def replace(self, key: Key, item: Object) -> Object:
        with self.changed:
            old = self.objects[key]
            if item == old:
                return old
            if item.get("spec") != old.get("spec"):
                item["metadata"]["generation"] = old["metadata"]["generation"] + 1
            return self._put("MODIFIED", key, item)

    def edit(self, key: Key, change: Callable[[Object], None]) -> None:
        """Changes an object that may have gone meanwhile."""
        with self.changed:
            if key in self.objects:
                item = copy.deepcopy(self.objects[key])
                change(item)
                self.replace(key, item)

    def delete(self, key: Key, grace_s: int | None = None) -> Object:
        """A pod only gets told; whoever runs it calls `forget` when it has ended."""
        with self.changed:
            item = self.objects[key]
            if key[0] != "Pod":
                return self.forget(key)
            if "deletionTimestamp" not in item["metadata"]:
                wanted = item["spec"].get("terminationGracePeriodSeconds", GRACE_S)
                item = copy.deepcopy(item)
                item["metadata"].update(
                    deletionTimestamp=stamp(),
                    deletionGracePeriodSeconds=wanted if grace_s is None else grace_s,
                )
                self._put("MODIFIED", key, item)
            return item

    def forget(self, key: Key) -> Object:
        with self.changed:
            item = copy.deepcopy(self.objects.pop(key))
            self._tell("DELETED", key, item)
            return item

    def _put(self, what: str, key: Key, item: Object) -> Object:
        self.objects[key] = item
        self._tell(what, key, item)
        return item

    def _tell(self, what: str, key: Key, item: Object) -> None:
        version = len(self.events) + 1
        item["metadata"]["resourceVersion"] = str(version)
        self.events.append((version, what, key, copy.deepcopy(item)))
        self.changed.notify_all()


def _fill_in(spec: Object) -> None:
    """Defaults that kubectl relies on."""
    spec.setdefault("replicas", 1)
    spec.setdefault("podManagementPolicy", "OrderedReady")
    spec.setdefault("updateStrategy", {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}})


# -- the controller


def ready(pod: Object) -> bool:
    if "deletionTimestamp" in pod["metadata"]:
        return False
    conditions = pod.get("status", {}).get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def control(store: Store, ended: threading.Event) -> None:
    """Makes pods of StatefulSets, until `ended`."""
    with store.changed:
        while not ended.is_set():
            seen = len(store.events)
            for item in store.all("StatefulSet"):
                _reconcile(store, item)
            for pod in store.all("Pod"):
                owner = pod["metadata"]["ownerReferences"][0]["name"]
                if store.get("StatefulSet", pod["metadata"]["namespace"], owner) is None:
                    store.delete(("Pod", pod["metadata"]["namespace"], pod["metadata"]["name"]))
            if len(store.events) == seen:
                store.changed.wait(0.25)


def _reconcile(store: Store, item: Object) -> None:
    meta, spec = item["metadata"], item["spec"]
    space, name = meta["namespace"], meta["name"]
    digest = hashlib.sha256(json.dumps(spec["template"], sort_keys=True).encode()).hexdigest()
    revision = f"{name}-{digest[:10]}"
    pods = {pod["metadata"]["name"]: pod for pod in store.all("Pod", space) if _owner(pod) == name}
    wanted = [f"{name}-{number}" for number in range(spec["replicas"])]
    for number, pod_name in enumerate(wanted):
        if pod_name not in pods:
            pods[pod_name] = _make(store, item, pod_name, number, revision)
        if spec["podManagementPolicy"] != "Parallel" and not ready(pods[pod_name]):
            break
    for pod_name in pods.keys() - set(wanted):
        store.delete(("Pod", space, pod_name))
    old = [each for each in wanted if each in pods and _revision(pods[each]) != revision]
    available = _available(store, list(pods.values()), spec.get("minReadySeconds", 0) * PACE)
    if old and available == len(wanted) == len(pods):
        store.delete(("Pod", space, old[-1]))
    count, new = len(pods), sum(_revision(pod) == revision for pod in pods.values())
    up = sum(map(ready, pods.values()))
    status = {
        "replicas": count, "readyReplicas": up, "availableReplicas": available, "updatedReplicas": new,
        "currentReplicas": new, "observedGeneration": meta["generation"], "updateRevision": revision,
        "currentRevision": revision if new == count else "older",
    }  # fmt: skip
    if item.get("status") != status:
        store.replace(("StatefulSet", space, name), {**item, "status": status})


def _available(store: Store, pods: list[Object], least_s: float) -> int:
    """How many are ready, and have been for so long."""
    now_s = time.monotonic()
    for pod in pods:
        if not ready(pod):
            store.ready_s.pop(pod["metadata"]["uid"], None)
        else:
            store.ready_s.setdefault(pod["metadata"]["uid"], now_s)
    return sum(now_s - store.ready_s.get(pod["metadata"]["uid"], now_s + 1) >= least_s for pod in pods)


def _owner(pod: Object) -> str:
    return str(pod["metadata"]["ownerReferences"][0]["name"])


def _revision(pod: Object) -> str:
    return str(pod["metadata"]["labels"]["controller-revision-hash"])


def _make(store: Store, owner: Object, name: str, number: int, revision: str) -> Object:
    meta, spec = owner["metadata"], owner["spec"]
    template = copy.deepcopy(spec["template"])
    labels = {**template["metadata"]["labels"], "controller-revision-hash": revision}
    labels |= {"statefulset.kubernetes.io/pod-name": name, "apps.kubernetes.io/pod-index": str(number)}
    refs = [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": meta["name"], "uid": meta["uid"]}]
    template["spec"].update(hostname=name, subdomain=spec.get("serviceName", ""))
    for claim in spec.get("volumeClaimTemplates", []):
        volume = claim["metadata"]["name"]
        source = {"claimName": f"{volume}-{name}"}
        template["spec"].setdefault("volumes", []).append({"name": volume, "persistentVolumeClaim": source})
    pod = {
        "apiVersion": "v1", "kind": "Pod", "spec": template["spec"],
        "metadata": {**template["metadata"], "name": name, "labels": labels, "ownerReferences": refs},
    }  # fmt: skip
    return store.create(meta["namespace"], pod)


def selected(item: Object, selector: dict[str, str]) -> bool:
    labels = item["metadata"].get("labels", {})
    return all(labels.get(name) == value for name, value in selector.items())


def containers(pod: Object) -> Iterator[Object]:
    yield from pod["spec"]["containers"]
