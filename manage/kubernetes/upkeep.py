"""Creates and updates the Kubernetes objects of groups."""

from __future__ import annotations

import logging
import secrets
from datetime import UTC, datetime
from typing import Final

import trio

from client.call import Refused
from deploy.kubernetes.pod_size import bytes_of
from deploy.kubernetes.retry import ApiError
from deploy.local.access.certificates import make_certificates
from deploy.local.access.tls_files import ca_file, tls_directory
from deploy.local.encryption_key import make_encryption_key
from manage.certificate_authority import share_ca
from manage.groups import access_lines
from manage.kubernetes.api import POLL_S, KubernetesApi
from manage.kubernetes.kustomization import Object
from manage.kubernetes.manifests import COMPONENT, KEYS, USERS, labels_of, objects_of, volumes_of
from manage.kubernetes.plan import PodPlan
from manage.kubernetes.pod_state import container_of, is_ready, memory_limit_of, resize_obstacle
from manage.settings import Kubernetes, ManagerSettings
from manage.state import AppliedConfig
from manage.tokens import renew_token_keys
from node.config.config_file import replace_file

log = logging.getLogger("grapevine.manage")

FORM_S: Final = 300.0  # for pods to be scheduled, images to be pulled, volumes to be attached
RESIZE_S: Final = 30.0
RESIZE_POLL_S: Final = 1.0
PAGE_BYTES_MAX: Final = 64 << 10  # the kernel rounds a limit down to whole pages
KEY_BYTES: Final = 32


class Upkeep:
    """Applies a group's objects. Methods raise OSError, or Refused with the message from Kubernetes."""

    def __init__(self, settings: ManagerSettings, cluster: Kubernetes, api: KubernetesApi) -> None:
        self._settings = settings
        self._cluster = cluster
        self._api = api

    async def apply(
        self,
        plan: PodPlan,
        config: AppliedConfig,
        *,
        tls: bool = False,
        restores: bool = False,
        shrinks: bool = False,
    ) -> None:
        """Creates or updates a group's objects.

        Args:
            tls: enable TLS, permanently.
            restores: mark the group as waiting for its snapshot.
            shrinks: remove the pods beyond the plan. Otherwise they stay, because an unfinished scaling
                may have moved slots to them.
        """
        files = await trio.to_thread.run_sync(self._secrets, plan, config, tls)
        labels = labels_of(plan.directory.name)
        there = {each["metadata"]["name"]: each for each in await self._api.list("StatefulSet", labels)}
        wanted = objects_of(
            plan, config, files, self._cluster, reserves=self._settings.strict_capacity, restores=restores
        )
        nodes = next(
            each for each in wanted if (each["kind"], each["metadata"]["name"]) == ("StatefulSet", plan.name)
        )
        if plan.name in there and not shrinks:
            nodes["spec"]["replicas"] = max(plan.node_count, there[plan.name]["spec"]["replicas"])
        resources = container_of(nodes["spec"]["template"]["spec"])["resources"]
        small = await self._smaller_pods(plan, resources)
        # The ConfigMap has maxmemory: a container that restarts must not get it before the higher limit.
        later = [each for each in wanted if small and each["kind"] == "ConfigMap"]
        for item in wanted:
            known = there.get(item["metadata"]["name"])
            if item["kind"] == "StatefulSet" and known is not None:
                await self._keep_volumes(known, item)
            if item not in later:
                await self._api.apply(item)
        if small:
            await self._fit(plan, small, resources)
        for item in later:
            await self._api.apply(item)

    # --- files that only pods may read ---------------------------------------------------------------

    def token_file(self, plan: PodPlan) -> str:
        return f"{KEYS}/{self._settings.token_file(plan.directory.name).name}"

    def _secrets(self, plan: PodPlan, config: AppliedConfig, tls: bool) -> dict[str, bytes]:
        """By their names."""
        group_id = plan.directory.name
        plan.directory.mkdir(parents=True, exist_ok=True)
        access = access_lines(config, self._settings.secret_of(group_id), self.token_file(plan))
        found = {USERS: "\n".join([*access, ""]).encode()}
        bus, files = plan.directory / "gossip.keys", tls_directory(plan.directory)
        if tls and not (files / "node.crt").exists():
            self._make_certificate(plan)
        if ca_file(plan.directory).exists():
            bus = files / "gossip.keys"
            names = {"tls.crt": "node.crt", "tls.key": "node.key", "ca.crt": "ca.crt"}
            found |= {name: (files / file).read_bytes() for name, file in names.items()}
        if not bus.exists():
            replace_file(bus, secrets.token_hex(KEY_BYTES).encode())
        found["gossip.keys"] = bus.read_bytes()
        if config.encrypts:
            if self._settings.key_file is None:
                make_encryption_key(self._settings.directory)
            found["encryption.keys"] = self._settings.encryption_keys().read_bytes()
        if config.token_users:
            renew_token_keys(self._settings, group_id, config.token_users, datetime.now(UTC))
            file = self._settings.token_file(group_id)
            found[file.name] = file.read_bytes()
        return found

    def _make_certificate(self, plan: PodPlan) -> None:
        """Clients are sent to pods by name, and begin at a Service."""
        share_ca(self._settings, plan.directory)
        services = [f"{plan.name}-{kind}" for kind in ("client", "primary", "reader", "sentinel")]
        names = [name for each in services for name in (each, f"{each}.{plan.domain}")]
        make_certificates(plan.directory, [*names, f"*.{plan.name}.{plan.domain}"])

    # --- what is larger than before ------------------------------------------------------------------

    async def _keep_volumes(self, known: Object, wanted: Object) -> None:
        """Expands the volumes if needed, and replaces the StatefulSet, whose claims are immutable."""
        claims = (each["spec"].get("volumeClaimTemplates", ()) for each in (wanted, known))
        for new, old in zip(*claims, strict=True):  # another --storage-class is only for new groups
            new["spec"].pop("storageClassName", None)
            if "storageClassName" in old["spec"]:
                new["spec"]["storageClassName"] = old["spec"]["storageClassName"]
        is_going = "deletionTimestamp" in known["metadata"]  # a crash has interrupted its replacement
        for new, old in zip(volumes_of(wanted), volumes_of(known), strict=True):
            grows = bytes_of(new["storage"]) > bytes_of(old["storage"])
            if grows and await self._enlarge_volumes(known, new["storage"]):
                is_going = True
            else:
                new["storage"] = old["storage"]
        if is_going:
            await self._api.delete("StatefulSet", known, keeps_pods=True)

    async def _enlarge_volumes(self, nodes: Object, size: str) -> bool:
        """False: they stay as they are, which may be enough."""
        for claim in await self._api.list("PersistentVolumeClaim", nodes["spec"]["selector"]["matchLabels"]):
            if bytes_of(claim["spec"]["resources"]["requests"]["storage"]) >= bytes_of(size):
                continue
            try:
                await self._api.enlarge(claim, size)
            except ApiError as error:
                if not error.final:
                    raise
                log.warning("cannot expand the volumes, so the data may not fit: %s", error)
                return False
        return True

    async def _smaller_pods(self, plan: PodPlan, resources: Object) -> list[Object]:
        pods = await self._api.list("Pod", {**labels_of(plan.directory.name), COMPONENT: "node"})
        wanted_bytes = bytes_of(resources["limits"]["memory"]) - PAGE_BYTES_MAX
        return [each for each in pods if (limit := memory_limit_of(each)) and bytes_of(limit) < wanted_bytes]

    async def _fit(self, plan: PodPlan, small: list[Object], resources: Object) -> None:
        """Raises the memory limit of pods, and waits until it is in force. A lower one needs a restart."""
        for pod in small:
            await self._enlarge(plan, pod, resources)
        with trio.move_on_after(RESIZE_S):
            while small := await self._smaller_pods(plan, resources):  # noqa: ASYNC110  no event
                await trio.sleep(RESIZE_POLL_S)
            return
        raise Refused(
            f"maxmemory stays until the pod {small[0]['metadata']['name']} has its higher memory limit"
            f" ({resize_obstacle(small[0]) or 'in progress'}). If its machine is full, free memory there, or"
            " delete the pod so that it moves to another"
        )

    async def _enlarge(self, plan: PodPlan, pod: Object, resources: Object) -> None:
        name = pod["metadata"]["name"]
        try:
            await self._api.resize(name, container_of(pod["spec"])["name"], resources)
        except ApiError as error:
            if not plan.replicas or error.status != 404:
                raise
            # Kubernetes before 1.33: another pod. It hands over, and the next one waits for it.
            await self._api.delete("Pod", pod)
            with trio.move_on_after(FORM_S):
                while await self._is_missing(name, pod["metadata"]["uid"]):  # noqa: ASYNC110  no event
                    await trio.sleep(POLL_S)
                return
            raise Refused(f"the pod {name} did not restart") from None

    async def _is_missing(self, name: str, before: str) -> bool:
        try:
            pod = await self._api.get("Pod", name)
        except ApiError:
            return True
        return bool(pod["metadata"]["uid"] == before) or not is_ready(pod)
