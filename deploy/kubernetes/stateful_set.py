"""Reads a pod's own StatefulSet and ConfigMap, to learn the shape and to tell scaling from a restart."""

from __future__ import annotations

import logging
from typing import Any, Final

import trio

from deploy.advice.room import NodeSize
from deploy.kubernetes.pod_rules import Stated
from deploy.kubernetes.pod_size import is_smaller, node_size, size_of
from deploy.kubernetes.retry import LIMIT_S, ApiError
from deploy.kubernetes.service_account import ServiceAccount
from gossip.shape import Shape

log = logging.getLogger("grapevine.pod")

BRIEF_S: Final = 2.0
ALLOW_EVICTION: Final = "grapevine/allow-eviction"  # an annotation, because that restarts no pod


class StatefulSet:
    """The StatefulSet `name` in the pod's namespace. `account`: None if the pod has none.

    Attributes:
        grace_s: its terminationGracePeriodSeconds; 0 until it has been read.
        is_denied: `stated` has last found it deleted or forbidden.
        file_maxmemory: what a new pod would find in its configuration files, which the API does not show.
    """

    def __init__(self, account: ServiceAccount | None, name: str) -> None:
        self._account, self.name = account, name
        self.grace_s = 0
        self.is_denied = False
        self.file_maxmemory: int | None = None
        self._first_size: NodeSize | None = None
        self._last_problem = ""

    async def stated(self, limit_s: float | None = None) -> Stated:
        """The number of pods and the shape. Tools write the ConfigMap first, so the shape is never older.

        Args:
            limit_s: how long to retry. None means half of the last known grace period, which leaves a
                terminating pod the other half to move its slots.
        """
        if self._account is None:
            return Stated()
        limit_s = limit_s or self.grace_s / 2 or LIMIT_S
        deadline_s = trio.current_time() + limit_s
        pods = None
        self.is_denied = allows_eviction = False

        try:
            found = await self._read(limit_s)
            allows_eviction = found.get("metadata", {}).get("annotations", {}).get(ALLOW_EVICTION) == "true"
            spec = found["spec"]
            pods, pod = int(spec["replicas"]), spec["template"]["spec"]
            self.grace_s = pod.get("terminationGracePeriodSeconds") or self.grace_s
            data = await self._settings(pod, max(BRIEF_S, deadline_s - trio.current_time()))
            shape = Shape(int(data["SHARDS"]), int(data["REPLICAS"]))
        except (ApiError, KeyError, ValueError) as error:
            is_denied = isinstance(error, ApiError) and error.final  # the permission is optional
            self.is_denied = is_denied and pods is None
            what = "the StatefulSet" if pods is None else "SHARDS and REPLICAS in the ConfigMap"
            if (problem := f"cannot read {what}, so this pod misses changes: {error}") != self._last_problem:
                log.log(logging.INFO if is_denied else logging.WARNING, "%s", problem)
            self._last_problem = problem
            return Stated(pods, allows_eviction=allows_eviction)

        self._last_problem = ""
        counts_pods = data.get("SCALE_BY_POD_COUNT") == "yes"
        return Stated(pods, shape, counts_pods, self._smaller_size(pod, data), allows_eviction)

    def note_maxmemory(self, maxmemory: int, limit_bytes: int) -> None:
        """The running node has taken this value from the manifests. A new pod is compared with that."""
        if self._first_size is not None:
            self._first_size = node_size(str(maxmemory), limit_bytes, self._first_size.tiering_bytes)

    def _smaller_size(self, pod: dict[str, Any], settings: dict[str, str]) -> NodeSize | None:
        container = next(each for each in pod["containers"] if each["name"] == "node")
        size = size_of(container, settings, self.file_maxmemory)
        self._first_size = self._first_size or size
        return size if size and self._first_size and is_smaller(size, self._first_size) else None

    async def _settings(self, pod: dict[str, Any], limit_s: float) -> dict[str, str]:
        """The ConfigMap that new pods get. With kustomize, its name changes with its content."""
        assert self._account is not None
        containers = (each for each in pod["containers"] if each["name"] == "node")
        for source in (source for each in containers for source in each["envFrom"]):
            if named := source.get("configMapRef"):
                path = f"/api/v1/namespaces/{self._account.namespace}/configmaps/{named['name']}"
                return dict((await self._account.get(path, limit_s))["data"])
        return {}

    async def is_stopped(self) -> bool | None:
        """Whether it is deleted or scaled to zero; None if it cannot be read just now."""
        if self._account is None:
            return None
        try:
            found = await self._read(BRIEF_S)
        except ApiError as error:
            return True if error.status == 404 else None
        return not found["spec"]["replicas"] or "deletionTimestamp" in found.get("metadata", {})

    async def is_rolling(self, *, was_rolling: bool) -> bool | None:
        """Whether Kubernetes is replacing its pods; None if it cannot be read just now.

        Args:
            was_rolling: the last answer. The status does not show that a rollback's last pod is not ready.
        """
        if self._account is None:
            return None
        try:
            found = await self._read(BRIEF_S)
        except ApiError as error:
            return False if error.status == 404 else None
        pods, status = found["spec"]["replicas"], found.get("status", {})
        strategy = found["spec"].get("updateStrategy", {})
        if strategy.get("type") == "OnDelete":
            return False
        if status.get("observedGeneration", 0) < found["metadata"]["generation"]:
            return True
        if status.get("updatedReplicas", 0) < pods - strategy.get("rollingUpdate", {}).get("partition", 0):
            return True
        has_begun = was_rolling or status.get("currentRevision") != status.get("updateRevision")
        return bool(has_begun and status.get("readyReplicas", 0) < pods)

    async def has_dropped(self, number: int) -> bool:
        """Whether it goes on without the pod of this number; False if it cannot be read just now."""
        if self._account is None or number == 0:
            return False
        try:
            return 0 < int((await self._read(BRIEF_S))["spec"]["replicas"]) <= number
        except ApiError as error:
            log.info("cannot read the StatefulSet, so this pod stops as for a restart: %s", error)
            return False

    async def _read(self, limit_s: float) -> dict[str, Any]:
        assert self._account is not None
        path = f"/apis/apps/v1/namespaces/{self._account.namespace}/statefulsets/{self.name}"
        return await self._account.get(path, limit_s)
