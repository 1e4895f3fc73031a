"""The Kubernetes platform: runs clusters as pods.

A group is a StatefulSet of nodes, one of routers, and supporting objects (manifests.py). The pods find each
other and assign their own roles (deploy/kubernetes/pod.py). The manager sets their number and monitors them.
"""

from __future__ import annotations

import argparse
import logging
import math
import shutil
import socket
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final, cast

import trio

from client.call import Refused, call_ok
from client.connection import NoAnswer
from client.errors import Failed
from client.tls import take_detour
from client.topology import Address, BadView
from deploy.backups.backup_files import files_with, find_source
from deploy.backups.restore import fill
from deploy.kubernetes.kubeconfig import Kubeconfig
from deploy.kubernetes.kubeconfig_files import kubeconfig_files
from deploy.kubernetes.retry import ApiError
from deploy.kubernetes.service_account import NoAccount, ServiceAccount
from deploy.operations.scale_memcached import HEARD_S
from deploy.operations.scale_remote import reach as reach_shape
from deploy.spec.arguments import memcached_nodes
from deploy.spec.plan import MEMCACHED, ClusterPlan
from gossip.shape import Shape
from manage.backup import RESTORED, start_anew
from manage.kubernetes.api import POLL_S, KubernetesApi
from manage.kubernetes.kustomization import Object
from manage.kubernetes.manifests import COMPONENT, RESTORES, VERSION, labels_of
from manage.kubernetes.plan import PodPlan
from manage.kubernetes.pod_state import ZONE, address_of, container_of, is_ready, missing, number_of
from manage.kubernetes.tunnels import Tunnels
from manage.kubernetes.upkeep import FORM_S, Upkeep
from manage.platform import Observe, PlatformStatus, Process
from manage.settings import USER_ID_FIELDS, Kubernetes, ManagerSettings
from manage.state import AppliedConfig, ManagerState, Restart
from manage.step_executor import LogReporter
from manage.steps import Encrypt, Scale, Scaled, Start, StepOutcome, started
from manage.tokens import renew_token_keys
from node.config.s3_url import parse_location
from node.version import GRAPEVINE_VERSION

log = logging.getLogger("grapevine.manage")

ROUTER_PORT: Final = 6379  # in their pods, whatever the Services say
COMES: Final = "its data is not restored yet"
SERVICES_S: Final = 2.0  # kube-proxy applies new endpoints once a second
END_S: Final = 120.0
RESTORE_TRIES: Final = 3  # a pod may restart during one
SHAPE_S: Final = 60.0  # of one step, which a revocation waits for; the nodes go on scaling by themselves
KINDS: Final = (  # the volumes last, when nobody uses them
    *("StatefulSet", "PodDisruptionBudget", "NetworkPolicy", "Service", "ConfigMap", "Secret"),
    "PersistentVolumeClaim",
)


async def open_kubernetes(
    options: argparse.Namespace, state: ManagerState, settings: ManagerSettings
) -> tuple[ManagerSettings, Pods]:
    """Connects to Kubernetes, notes in `state` which one it is, and completes the settings.

    A manager in a pod passes on its own image, pull secrets and user ids, unless the options name others.

    Raises:
        Refused: Kubernetes is unreachable or refuses, or it is not the one that has the groups.
    """
    context, files = options.context or state.options.get("context", ""), kubeconfig_files()
    try:
        client = await trio.to_thread.run_sync(Kubeconfig, files, context) if files else ServiceAccount()
    except (OSError, ValueError) as error:
        raise Refused(str(error)) from None
    except NoAccount as error:
        raise Refused(f"there is no kubeconfig, and {error}") from None
    await client.get("/version")
    named = options.namespace or state.options.get("namespace", "")
    namespace = named or (state.namespace if state.groups else client.namespace)
    api = KubernetesApi(client, namespace)
    if state.groups and namespace != state.namespace:
        raise Refused(f"the clusters of --dir {settings.directory} are in the namespace {state.namespace}")
    # A state of 0.7 has no URL, and a cluster can get another one. Only a kubeconfig can be mistaken.
    is_restored = RESTORED in state.options
    is_moved = state.server != client.server == options.move_to.rstrip("/")
    is_known = state.server == client.server or (not files and (is_restored or not state.server))
    expected = [name for name, group in state.groups.items() if group.formed or is_restored]
    sought = () if is_known or is_moved else expected
    if sought and not any([await api.list("Secret", labels_of(each)) for each in sought]):
        raise Refused(
            f"{client.server} has none of the clusters of --dir {settings.directory}: name their --context."
            f" To create them there from their snapshots, add --move-to {client.server}"
        )
    state.server, state.namespace, state.options["namespace"] = client.server, namespace, named
    state.options["context"] = client.context if isinstance(client, Kubeconfig) else ""
    own = {} if files else await _own_spec(api, needed=not options.image)
    cluster = Kubernetes(
        namespace,
        options.image or container_of(own).get("image") or f"grapevine:{GRAPEVINE_VERSION}",
        options.storage_class,
        options.cluster_domain,
        tuple(options.pull_secrets or (each["name"] for each in own.get("imagePullSecrets", ()))),
        _user_ids_of(own) if options.user_ids is None else options.user_ids,
    )
    settings = replace(settings, kubernetes=cluster)
    for group in state.groups.values() if is_restored or is_moved else ():
        kept = [
            await api.list(kind, labels_of(group.id)) for kind in ("StatefulSet", "PersistentVolumeClaim")
        ]
        if group.formed and not any(kept):
            log.info("%s", start_anew(state, group, settings))
    state.options.pop(RESTORED, None)
    return settings, Pods(settings, cluster, api, beside_pods=options.pod_network or not files)


async def _own_spec(api: KubernetesApi, *, needed: bool) -> Object:
    """The spec of the manager's pod."""
    try:
        spec: Object = (await api.get("Pod", socket.gethostname()))["spec"]
    except ApiError as error:
        if needed or error.status != 404:  # a pod can have another host name, or another namespace
            raise
        return {}
    return spec if container_of(spec) else spec | {"containers": [spec["containers"][0] | {"name": "manage"}]}


def _user_ids_of(spec: Object) -> dict[str, int] | None:
    """The ids that admission has accepted for a pod. OpenShift puts the user into the container's context."""
    context = spec.get("securityContext", {}) | container_of(spec).get("securityContext", {})
    ids = {name: context[name] for name in USER_ID_FIELDS if name in context}
    return ids if ids.get("runAsUser") and "fsGroup" in ids else None  # never root, and volumes need a group


class Pods:
    """Implements Platform.

    Args:
        beside_pods: the manager can connect directly to pod addresses.
    """

    def __init__(
        self, settings: ManagerSettings, cluster: Kubernetes, api: KubernetesApi, *, beside_pods: bool
    ) -> None:
        self._settings = settings
        self._api = api
        self._upkeep = Upkeep(settings, cluster, api)
        self._at: dict[str, dict[str, str]] = {}  # by group: the address of each pod, by its name there
        self._healthy: dict[str, PlatformStatus] = {}  # by group: its last status, if that was healthy
        self._routed_s: dict[str, float] = {}  # by group: when its Services reach its new pods
        self._keys_due: set[str] = set()  # groups whose Secret lacks the newest token keys
        self._tunnels = None if beside_pods else Tunnels(api, self._pod_at)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        if self._tunnels is None:
            task_status.started()
            return
        take_detour(self._tunnels.connect)
        await self._tunnels.run(task_status=task_status)

    def _pod_at(self, address: str) -> str:
        """Members name each other by address, or by name."""
        for pods in self._at.values():
            for host, at in pods.items():
                if address in (host, at):
                    return host.partition(".")[0]
        return ""

    # --- the machine ---------------------------------------------------------------------------------
    # Kubernetes checks the capacity.

    def memory_bytes(self) -> int:
        return 1 << 62

    def free_memory_bytes(self) -> int:
        return 1 << 62

    def can_listen(self, host: str, port: int) -> bool:
        del host, port
        return True

    def memory_metrics(self, info: Mapping[str, str]) -> dict[str, float]:
        limit = int(info.get("maxmemory") or info.get("limit_maxbytes") or 0)
        used = int(info.get("used_memory") or info.get("bytes") or 0)
        return {"FreeableMemory": float(max(0, limit - used)), "SwapUsage": 0.0}

    # --- looking -------------------------------------------------------------------------------------

    async def find(self, plan: ClusterPlan) -> PlatformStatus:
        """While the API fails, a healthy group keeps its last pods, and their own replies decide."""
        plan, group_id = cast(PodPlan, plan), plan.directory.name
        labels = labels_of(group_id)
        try:
            sets = await self._api.list("StatefulSet", labels)
            pods = await self._api.list("Pod", labels)
        except Refused as error:
            log.warning("%s: cannot list its pods: %s", group_id, error)
            unknown = PlatformStatus(there=True, launched=True, running=True, troubles=(str(error),))
            return self._healthy.get(group_id, unknown)
        self._healthy.pop(group_id, None)
        nodes = next((each for each in sets if each["metadata"]["name"] == plan.name), None)
        if nodes is None:
            return PlatformStatus(there=bool(sets), running=bool(pods))
        there = {plan.pod_host(each["metadata"]["name"]): each for each in pods if address_of(each)}
        self._at[group_id] = {host: address_of(pod) for host, pod in there.items()}
        client_port = plan.address_of(plan.node_ports[0]).port
        processes = []
        for host, pod in there.items():
            marks = pod["metadata"]["labels"]
            port = ROUTER_PORT if marks[COMPONENT] == "router" else client_port
            at = Address(address_of(pod), port)
            processes.append(Process(host, at, number_of(pod), marks.get(ZONE, "")))
        notes = nodes["metadata"].get("annotations") or {}
        troubles = [line for each in sets for line in missing(each, pods)]
        routed = self._is_routed(group_id, ready=not troubles)
        if RESTORES in notes:
            troubles.append(COMES)
        if not troubles and not routed:
            troubles.append("its Services do not reach the new pods yet")
        launched = notes.get(VERSION) == GRAPEVINE_VERSION and RESTORES not in notes
        status = PlatformStatus(True, launched, bool(pods), tuple(processes), tuple(troubles))
        if launched and not troubles:
            self._healthy[group_id] = status
        return status

    def _is_routed(self, group_id: str, *, ready: bool) -> bool:
        """A Service refuses connections for a moment after its first pod is ready. No object shows that."""
        now_s = trio.current_time()
        due_s = min(self._routed_s.get(group_id, now_s), now_s + SERVICES_S) if ready else math.inf
        self._routed_s[group_id] = due_s
        return due_s <= now_s

    def reach(self, address: Address) -> Address:
        at = next((pods[address.host] for pods in self._at.values() if address.host in pods), address.host)
        return Address(at, address.port)

    # --- doing ---------------------------------------------------------------------------------------

    def token_file(self, plan: ClusterPlan) -> str:
        return self._upkeep.token_file(cast(PodPlan, plan))

    async def renew_token_keys(self, plan: ClusterPlan, config: AppliedConfig) -> None:
        file = self._settings.token_file(plan.directory.name)
        before = file.read_bytes() if file.exists() else b""
        renew_token_keys(self._settings, plan.directory.name, config.token_users, datetime.now(UTC))
        if config.token_users and file.read_bytes() != before:
            self._keys_due.add(plan.directory.name)
        if plan.directory.name in self._keys_due:
            await self.configure(plan, config)
            self._keys_due.discard(plan.directory.name)

    async def configure(self, plan: ClusterPlan, config: AppliedConfig) -> None:
        await self._upkeep.apply(cast(PodPlan, plan), config)
        self._healthy.pop(plan.directory.name, None)  # pods may have been replaced

    async def start(self, step: Start, observe: Observe) -> StepOutcome:
        plan = cast(PodPlan, step.plan)
        try:
            await self._upkeep.apply(plan, step.config, tls=step.tls, restores=bool(step.restore))
        except ApiError as error:
            return StepOutcome(str(error), final=error.final)
        reporter = LogReporter()
        if step.restore:
            for _ in range(RESTORE_TRIES):
                if not (failure := await self._restore(step, observe, reporter)):
                    break
            else:
                return StepOutcome(failure, final=True)
            await self._upkeep.apply(plan, step.config)
        return started(reporter.notes)

    async def _restore(self, step: Start, observe: Observe, reporter: LogReporter) -> str:
        """Restores a snapshot, or returns why not. It can start over: the group is not available yet."""
        keys = str(self._settings.encryption_keys()) if step.config.encrypts else ""
        places = [parse_location(each) for each in step.restore]
        with trio.move_on_after(FORM_S) as limit:
            while (observed := await observe()).troubles != (COMES,):  # noqa: ASYNC110  no event
                await trio.sleep(POLL_S)
        if limit.cancelled_caught:
            raise Refused(f"the data is not restored yet: {'; '.join(observed.troubles)}")
        primaries = [host for host, node in observed.nodes.items() if node.role == "primary"]
        addresses = [self.reach(Address(host, step.plan.port)) for host in primaries]
        for address in addresses:
            await call_ok(address, "FLUSHALL")
            await call_ok(address, "FUNCTION", "FLUSH")
        try:
            source = await trio.to_thread.run_sync(
                find_source, places, files_with(keys), abandon_on_cancel=True
            )
            await fill(addresses[0], source, reporter)
        except Failed as error:
            return str(error)
        return ""

    async def scale(self, step: Scale) -> StepOutcome:
        """Starts new pods before slots move, and removes surplus pods afterwards."""
        plan = cast(PodPlan, step.plan)
        wanted = replace(plan, shards=step.shards, replicas=step.replicas, ports=())
        # An unfinished scaling may have added pods that the plan lacks, and moved slots to them.
        sets = await self._api.list("StatefulSet", labels_of(plan.directory.name))
        counts = [each["spec"]["replicas"] for each in sets if each["metadata"]["name"] == plan.name]
        grows = wanted.node_count >= max(counts, default=plan.node_count)
        if grows:
            await self._resize(wanted, step.config)
        if plan.engine == MEMCACHED:
            await self._name_nodes(wanted, goes=not grows)
        else:
            await self._reach(wanted)
        if not grows:
            await self._resize(wanted, step.config)
        first_shards = plan.first_shards or plan.shards
        return StepOutcome(scaled=Scaled(step.shards, step.replicas, tuple(wanted.node_ports), first_shards))

    async def _resize(self, plan: PodPlan, config: AppliedConfig) -> None:
        """Sets the number of pods, and deletes the volumes of removed ones."""
        await self._upkeep.apply(plan, config, shrinks=True)
        nodes = {**labels_of(plan.directory.name), COMPONENT: "node"}
        pods: list[Object] = []
        is_there = is_ready if plan.engine == MEMCACHED else address_of  # others wait for their part
        with trio.move_on_after(FORM_S) as limit:
            while len(pods) != plan.node_count or not all(map(is_there, pods)):
                await trio.sleep(POLL_S)
                pods = await self._api.list("Pod", nodes)
        if limit.cancelled_caught:
            raise Refused(f"{len(pods)} of {plan.node_count} nodes have a pod")
        staying = {f"{plan.name}-{number}" for number in range(plan.node_count)}
        for claim in await self._api.list("PersistentVolumeClaim", nodes):
            if claim["metadata"]["name"].partition("-")[2] not in staying:
                await self._api.delete("PersistentVolumeClaim", claim)
        self._healthy.pop(plan.directory.name, None)
        await self.find(plan)  # learns the addresses of new ones

    async def _reach(self, plan: PodPlan) -> None:
        """Redistributes slots and replicas."""
        first = self.reach(plan.address_of(plan.node_ports[0]))
        shape = Shape(plan.shards, plan.replicas)
        with trio.move_on_after(SHAPE_S):
            while True:
                why = "slots or replicas are still moving"
                try:
                    await reach_shape(first, shape, LogReporter(), trio.Event())
                except (Failed, NoAnswer, BadView) as error:  # new ones come one by one
                    why = str(error)
                    await trio.sleep(POLL_S)
                else:
                    return
        raise Refused(why)

    async def _name_nodes(self, plan: PodPlan, *, goes: bool) -> None:
        """Updates memcached auto discovery. A node is unlisted shortly before it stops."""
        names = memcached_nodes(plan, plan.node_ports)
        for port in plan.node_ports:
            await call_ok(self.reach(plan.address_of(port)), "CONFIG", "SET", "memcached-nodes", names)
        if goes:
            await trio.sleep(HEARD_S)

    async def end(self, restart: Restart) -> None:
        """Its StatefulSet makes the pod anew. On SIGTERM a primary hands over first."""
        try:
            pod = await self._api.get("Pod", restart.host.partition(".")[0])
        except ApiError as error:
            if error.status != 404:
                raise
            return
        if number_of(pod) == restart.pid:
            await self._api.delete("Pod", pod, 0 if restart.kill else None)

    async def relaunch(self, plan: ClusterPlan) -> None:
        """Removes the version from a group's objects, which makes the reconciler update them."""
        await self._api.annotate("StatefulSet", cast(PodPlan, plan).name, {VERSION: None})

    async def encrypt(self, step: Encrypt, observe: Observe) -> None:
        del observe
        raise Refused(f"{step.plan.directory.name}: in Kubernetes, TLS can only be enabled at creation")

    async def stop(self, plan: ClusterPlan, *, discards: bool = False) -> StepOutcome:
        del discards  # a pod is killed after its grace period
        labels = labels_of(plan.directory.name)
        for item in await self._api.list("StatefulSet", labels):
            await self._api.delete("StatefulSet", item)
        with trio.move_on_after(END_S):
            while await self._api.list("Pod", labels):  # noqa: ASYNC110  the same
                await trio.sleep(POLL_S)
            return StepOutcome()
        return StepOutcome("its pods have not stopped yet")

    async def erase(self, plan: ClusterPlan) -> None:
        labels = labels_of(plan.directory.name)
        for kind in KINDS:
            for item in await self._api.list(kind, labels):
                await self._api.delete(kind, item)
        self._at.pop(plan.directory.name, None)
        self._routed_s.pop(plan.directory.name, None)
        self._healthy.pop(plan.directory.name, None)
        if plan.directory.exists():
            await trio.to_thread.run_sync(shutil.rmtree, plan.directory)
