"""A machine with clusters that obeys the manager's steps at once, and remembers how often somebody died
half-way."""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field, replace
from typing import Any

from deploy.spec.plan import MEMCACHED, ClusterPlan
from manage.group_reconciler import GroupReconciler
from manage.groups import plan_of
from manage.maintenance import maintain
from manage.metrics_store import MetricsStore
from manage.observed_group import ObservedGroup, ObservedNode
from manage.operations import perform
from manage.settings import ManagerSettings
from manage.snapshots import keep_automatic
from manage.state import AppliedConfig, ManagerState, decode, encode
from manage.steps import (
    ApplyConfig,
    Encrypt,
    End,
    Erase,
    Follow,
    Promote,
    Relaunch,
    Save,
    Saved,
    Scale,
    Scaled,
    Start,
    Step,
    StepOutcome,
    Stop,
    Switch,
    TakeWrites,
)
from manage.wire.model import AwsService
from node.version import GRAPEVINE_VERSION

ELASTICACHE = AwsService("elasticache")
CLOUDWATCH = AwsService("cloudwatch")
AUTO_SCALING = AwsService("application-autoscaling")


@dataclass
class Cluster:
    """What is there of a group: its directory, its processes, what they know."""

    plan: ClusterPlan
    launched: bool = False
    config: AppliedConfig = field(default_factory=AppliedConfig)
    pids: dict[str, int] = field(default_factory=dict)  # by address
    versions: dict[str, str] = field(default_factory=dict)  # those that are not ours, by address
    mode: str = ""  # of TLS
    source: object = None  # a plan or addresses, if it follows
    fenced: bool = False
    unfit: tuple[str, ...] = ()
    restarted: list[str] = field(default_factory=list)  # addresses, in their order
    primaries: dict[int, str] = field(default_factory=dict)  # by shard


def hosts_of(plan: ClusterPlan) -> dict[str, int]:
    """The shard of each node's address; primaries of the first start come first."""
    return {plan.address_of(node.port).host: node.shard for node in plan.nodes()}


class World:
    """Implements what Machine asks, too."""

    def __init__(self) -> None:
        self.clusters: dict[str, Cluster] = {}
        self.snapshots: dict[str, int] = {}
        self.pid = 1
        self.memory = 64 << 30

    def memory_bytes(self) -> int:
        return self.memory

    def free_memory_bytes(self) -> int:
        return self.memory

    def can_listen(self, host: str, port: int) -> bool:
        return True

    def observe(self, plan: ClusterPlan) -> ObservedGroup:
        cluster = self.clusters.get(plan.directory.name)
        if cluster is None:
            return ObservedGroup()
        if not cluster.pids:
            return ObservedGroup(there=True, launched=cluster.launched)
        nodes = {}
        for host, shard in hosts_of(cluster.plan).items():
            if host in cluster.pids:
                role = "primary" if cluster.primaries[shard] == host else "replica"
                version = cluster.versions.get(host, GRAPEVINE_VERSION)
                nodes[host] = ObservedNode(cluster.pids[host], role, shard, version=version)
        missing = () if len(nodes) == cluster.plan.node_count else ("some are missing",)
        return ObservedGroup(
            True,
            cluster.launched,
            True,
            nodes,
            missing,
            in_sync=cluster.source is not None,
            unfit=cluster.unfit,
        )

    def spawn(self, cluster: Cluster, hosts: list[str]) -> None:
        for host in hosts:
            self.pid += 1
            cluster.pids.setdefault(host, self.pid)

    def perform(self, step: Step, *, half: bool = False) -> StepOutcome:  # noqa: C901 (a table)
        """`half`: whoever does it dies in the midst of it."""
        match step:
            case Start():
                cluster = self.clusters.setdefault(step.plan.directory.name, Cluster(step.plan))
                cluster.config = step.config
                if half:  # the directory is there, and the launcher was not started yet
                    return StepOutcome()
                cluster.launched = True
                hosts = hosts_of(step.plan)
                for host, shard in hosts.items():
                    cluster.primaries.setdefault(shard, host)
                self.spawn(cluster, list(hosts))
            case ApplyConfig():
                cluster = self.clusters[step.plan.directory.name]
                cluster.config = (
                    AppliedConfig(step.config.parameters, cluster.config.users) if half else step.config
                )
            case End():
                if not half:
                    self._replace(step.restart.host, step.restart.pid)
            case Encrypt():
                self.clusters[step.plan.directory.name].mode = "" if half else step.mode
            case Relaunch():
                self.clusters[step.plan.directory.name].launched = half
            case Promote():
                for cluster in self.clusters.values():
                    led = hosts_of(cluster.plan).get(step.address.host)
                    if led is not None and not half:
                        cluster.primaries[led] = step.address.host
            case Save():
                if not half:
                    self.snapshots[step.name] = self.snapshots.get(step.name, 0) + 1
                shards = step.plan.shards
                return StepOutcome(saved=Saved(1.0, (7,) * shards, ("0-1",) * shards))
            case Scale():
                if half:
                    return StepOutcome()
                plan = replace(
                    step.plan, shards=step.shards, replicas=step.replicas, ports=(), first_shards=0
                )
                ports = tuple(plan.node_ports)
                if (
                    step.plan.engine == MEMCACHED
                    or step.leaving
                    or (plan.plain and step.replicas > step.plan.replicas)
                ):
                    first = step.plan.port
                    there = [port for port in step.plan.node_ports if port - first not in step.leaving]
                    free = (port for port in itertools.count(first + 1) if port not in there)
                    ports = tuple(sorted([*there, *itertools.islice(free, plan.node_count - len(there))]))
                cluster = self.clusters[step.plan.directory.name]
                cluster.plan = replace(plan, ports=ports)
                hosts = hosts_of(cluster.plan)
                cluster.pids = {host: pid for host, pid in cluster.pids.items() if host in hosts}
                cluster.primaries = {}
                for host, shard in hosts.items():
                    cluster.primaries.setdefault(shard, host)
                self.spawn(cluster, list(hosts))
                return StepOutcome(scaled=Scaled(step.shards, step.replicas, ports, step.plan.shards))
            case Stop():
                cluster = self.clusters[step.plan.directory.name]
                if half:
                    cluster.pids.popitem()
                else:
                    cluster.pids.clear()
                cluster.launched = False
            case Follow() | TakeWrites() if not half:
                cluster = self.clusters[step.plan.directory.name]
                cluster.source, cluster.fenced = getattr(step, "source", None), False
            case Switch():
                if isinstance(step.source, ClusterPlan):
                    self.clusters[step.source.directory.name].fenced = True
                if not half:
                    self.clusters[step.plan.directory.name].source = None
            case Erase():
                if not half:
                    self.clusters.pop(step.plan.directory.name, None)
        return StepOutcome()

    def _replace(self, host: str, pid: int) -> None:
        """A process ends: its replica takes over, and the launcher starts it again."""
        for cluster in self.clusters.values():
            if cluster.pids.get(host) == pid:
                del cluster.pids[host]
                cluster.versions.pop(host, None)
                cluster.restarted.append(host)
                hosts = hosts_of(cluster.plan)
                shard = hosts[host]
                others = [each for each in hosts if hosts[each] == shard and each != host]
                if cluster.primaries[shard] == host and others:
                    cluster.primaries[shard] = others[0]
                self.spawn(cluster, [host])


class Died(Exception):
    """The manager was killed."""


class Driver:
    """A manager without tasks: what it would do, one thing after another.

    Args:
        dies_at: how many boundaries it lives to see; then it begins anew from what is on disk.
        disk: what an earlier one left; None: nothing.
    """

    def __init__(
        self,
        world: World,
        settings: ManagerSettings,
        *,
        dies_at: int = -1,
        half: bool = False,
        disk: bytes | None = None,
    ) -> None:
        self.world = world
        self.settings = settings
        self.disk = disk or encode(ManagerState())
        self.now_s = 1_000_000.0
        self.boundaries = 0
        self._dies_at, self._half = dies_at, half
        self.samples = MetricsStore(None)
        self.reconciler = self._born()

    def _born(self) -> GroupReconciler:
        return GroupReconciler(decode(self.disk), self.settings, self.world, self.samples)

    def call(
        self, operation: str, service: AwsService = ELASTICACHE, region: str = "", **arguments: Any
    ) -> Any:
        """A request, checked against the model as one that came by HTTP."""
        service.check(operation, arguments)
        try:
            result = perform(self.reconciler, service.name, operation, arguments, self.now_s, region)
        except BaseException:
            self.reconciler = self._born()
            raise
        self._keep()
        return result

    def _keep(self) -> None:
        self.disk = encode(self.reconciler.state)

    def _boundary(self) -> None:
        self.boundaries += 1
        if self.boundaries == self._dies_at:
            raise Died

    def settle(self) -> None:
        """Until there is nothing left to do, whoever dies on the way."""
        for _ in range(200):
            try:
                if not self.step():
                    return
            except Died:
                self.reconciler = self._born()
        raise AssertionError("it never comes to rest")

    def step(self) -> bool:
        """Looks at each group, and does what is next; whether there was anything."""
        busy, before = False, self.disk
        keep_automatic(self.reconciler, self.now_s)
        maintain(self.reconciler, self.now_s)
        for group_id in list(self.reconciler.state.groups):
            self.now_s += 1
            group = self.reconciler.state.groups[group_id]
            plan = plan_of(group, self.settings)
            self.reconciler.on_observed(group, observed=self.world.observe(plan), now_s=self.now_s)
            self._boundary()
            self._keep()
            self._boundary()
            step = self.reconciler.next_step(group)
            if step is None:
                continue
            busy = True
            if isinstance(step, ApplyConfig):
                self.reconciler.begin(group, step=step, now_s=self.now_s)
                self._keep()
            if self._half and self.boundaries + 1 == self._dies_at:
                self.world.perform(step, half=True)
                self._boundary()
            outcome = self.world.perform(step)
            self._boundary()
            self.reconciler.done(group, step=step, outcome=outcome, now_s=self.now_s)
            self._keep()
            self._boundary()
        return busy or self.disk != before
