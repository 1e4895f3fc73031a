"""A namespace of a real API server and controller manager. The test plays the kubelet, and no pod runs."""

from __future__ import annotations

import json
import secrets
from contextlib import suppress
from dataclasses import replace

import trio
import yaml

from deploy.helm.export import MANIFESTS
from deploy.kubernetes.kubeconfig import Kubeconfig
from deploy.kubernetes.retry import ApiError
from manage.cli import build_parser, find_platform
from manage.kubernetes.api import PLACES
from manage.kubernetes.plan import PodPlan, name_of
from manage.settings import ManagerSettings
from manage.state import AppliedConfig, ManagerState

CONTROLLERS = (
    "statefulset-controller,garbage-collector-controller,persistentvolumeclaim-protection-controller"
)
CLAIM = "PersistentVolumeClaim"
NAME = name_of("my-app")
SMALL, LARGE = (AppliedConfig({"maxmemory": str(size << 30)}) for size in (1, 2))
MERGE = "application/merge-patch+json"
RBAC = "/apis/rbac.authorization.k8s.io/v1"


class Namespace:
    """The manager has only the rights that its manifests give it."""

    def __init__(self, plane, directory):
        self.plane, self.directory, self.name = plane, directory, f"n{secrets.token_hex(4)}"
        self.state = ManagerState()
        self.kubeconfig = directory / "kubeconfig"
        self.plan = self.plan_of("my-app")

    def plan_of(self, group, shards=3):
        return PodPlan(
            shards, 0, 6379, 0, self.directory / "groups" / group, host="h", name=name_of(group), domain="d"
        )

    async def create(self):
        self.admin = await trio.to_thread.run_sync(Kubeconfig, [self.plane.admin])
        await self.admin.create("/api/v1/namespaces", {"metadata": {"name": self.name}})
        accounts = f"/api/v1/namespaces/{self.name}/serviceaccounts"
        await self.admin.create(accounts, {"metadata": {"name": "default"}})
        for item in yaml.safe_load_all((MANIFESTS / "manage/access.yaml").read_text()):
            place = f"{RBAC}/namespaces/{self.name}/{item['kind'].lower()}s"
            await self.admin.create(accounts if item["kind"] == "ServiceAccount" else place, item)
        answer = await self.admin.send("POST", f"{accounts}/grapevine-manage/token", {"spec": {}})
        self.token = answer["status"]["token"]
        self.write_kubeconfig()

    def write_kubeconfig(self, current="caches", server="", namespace="", user=None, more=()):
        """The context `other` has a server that does not exist. `more`: fields of the clusters."""
        cluster = json.loads(self.plane.admin.read_text())["clusters"][0]["cluster"] | dict(more)
        servers = {"caches": server or cluster["server"], "other": "https://127.0.0.1:1"}
        spaces = {"caches": namespace or self.name, "other": "payments"}
        config = {
            "current-context": current,
            "clusters": [
                {"name": name, "cluster": cluster | {"server": url}} for name, url in servers.items()
            ],
            "users": [{"name": "manager", "user": user or {"token": self.token}}],
            "contexts": [
                {"name": name, "context": {"cluster": name, "user": "manager", "namespace": space}}
                for name, space in spaces.items()
            ],
        }
        self.kubeconfig.write_text(json.dumps(config))

    async def start_manager(self, *words):
        options = build_parser().parse_args(["--kubernetes", *words])
        self.settings, self.pods = await find_platform(
            options, self.state, ManagerSettings(self.directory, "s")
        )

    def path(self, kind, name=""):
        version, plural = PLACES[kind]
        return (
            f"/{'apis' if '/' in version else 'api'}/{version}/namespaces/{self.name}/{plural}/{name}".rstrip(
                "/"
            )
        )

    async def all(self, kind):
        """By name."""
        return {each["metadata"]["name"]: each for each in (await self.admin.get(self.path(kind)))["items"]}

    async def patch(self, kind, name, body):
        await self.admin.send("PATCH", self.path(kind, name), body, MERGE)

    async def until(self, kind, condition):
        with trio.fail_after(120):
            while not condition(found := await self.all(kind)):  # noqa: ASYNC110  no event
                await trio.sleep(0.1)
        return found

    async def report(self, name, *, ready=True, **more):
        conditions = [{"type": "Ready", "status": str(ready)}]
        address = f"192.0.2.{name.rpartition('-')[2]}"  # nobody connects to it
        status = {"podIP": address, "podIPs": [{"ip": address}], "conditions": conditions, **more}
        await self.patch("Pod", f"{name}/status", {"status": status})

    async def kubelet(self):
        """Reports each new pod as ready."""
        while True:
            for name, pod in (await self.all("Pod")).items():
                if "podIP" not in pod["status"]:
                    with suppress(ApiError):  # it may be gone
                        await self.report(name)
            await trio.sleep(0.2)

    async def add_group(self, plan=None, config=SMALL, **changes):
        plan = replace(plan or self.plan, **changes)
        await self.pods.configure(plan, config)
        names = [f"{plan.name}-{number}" for number in range(plan.node_count)]
        await self.until("Pod", lambda found: found.keys() >= set(names))
        for name in names:
            await self.report(name)
        await self.pods.find(plan)
        return plan
