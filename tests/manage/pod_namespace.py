"""A scripted Kubernetes namespace for the manager's pods."""

from __future__ import annotations

from dataclasses import replace

import trio

from deploy.kubernetes.retry import ApiError
from manage.kubernetes.manifests import COMPONENT, VERSION, labels_of
from manage.kubernetes.plan import PodPlan, name_of
from manage.state import AppliedConfig
from manage.steps import Scale
from node.version import GRAPEVINE_VERSION

CLAIM = "PersistentVolumeClaim"
NAME = name_of("my-app")


class Namespace:
    """Stands in for the API and for the members. `events`: what the manager did, in order."""

    def __init__(self, directory):
        self.objects, self.events, self.stuck = {}, [], False
        self.plan, other = (
            PodPlan(3, 0, 6379, 0, directory / "groups" / group, host="h", name=name_of(group), domain="d")
            for group in ("my-app", "other")
        )
        for plan in (self.plan, other):
            plan.directory.mkdir(parents=True)
            self._start_pods(plan)
            for kind in (
                "Pod",
                CLAIM,
                "Secret",
                "Service",
                "ConfigMap",
                "NetworkPolicy",
                "PodDisruptionBudget",
            ):
                self._add(plan, kind, f"{plan.name}-router-0", "router")

    def _add(self, plan, kind, name, component="node"):
        labels = {**labels_of(plan.directory.name), COMPONENT: component}
        self.objects[kind, name] = {
            "metadata": {
                "name": name,
                "uid": name,
                "labels": labels,
                "annotations": {VERSION: GRAPEVINE_VERSION},
            },
            "spec": {"replicas": plan.node_count},
            "status": {"podIP": f"ip{name[-1]}", "conditions": [{"type": "Ready", "status": "True"}]},
        }

    def _start_pods(self, plan):
        self._add(plan, "StatefulSet", plan.name)
        for number in range(12):
            self.objects.pop(("Pod", f"{plan.name}-{number}"), None)
        for number in range(plan.node_count):
            self._add(plan, "Pod", f"{plan.name}-{number}")
            self._add(plan, CLAIM, f"data-{plan.name}-{number}")

    async def apply(self, plan, config, **options):
        self.events.append(f"{plan.node_count} pods")
        removes = plan.node_count < self.objects["StatefulSet", plan.name]["spec"]["replicas"]
        if not self.stuck and (options.get("shrinks") or not removes):
            self._start_pods(plan)

    async def list(self, kind, labels):
        await trio.sleep(0.1)
        return [
            item
            for key, item in self.objects.items()
            if key[0] == kind and labels.items() <= item["metadata"]["labels"].items()
        ]

    async def get(self, kind, name):
        if (kind, name) not in self.objects:
            raise ApiError(404, "not found")
        return self.objects[kind, name]

    async def delete(self, kind, item, grace_s=None):
        del self.objects[kind, item["metadata"]["name"]]
        self.events.append(f"{'kill' if grace_s == 0 else 'delete'} {item['metadata']['name']}")

    async def annotate(self, kind, name, notes):
        self.objects[kind, name]["metadata"]["annotations"] |= notes

    async def record(self, address, what, *_):
        self.events.append(f"{address.host}: {what}")

    async def scale(self, shards, **changes):
        await self.pods.find(self.plan)
        return await self.pods.scale(Scale(replace(self.plan, **changes), shards, 0, AppliedConfig()))
