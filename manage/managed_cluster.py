"""Adapts a managed cluster to the console: reads from its nodes, and changes it through the API."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import Final

import trio

from client.inspection.node_view import Views
from console import actions
from console.actions import ActionFailed, ConfirmedAction
from console.authentication import Json, browser_address
from console.members import observe_members
from console.scaling import wanted_shape
from deploy.local.report import Reporter
from manage.audit import audited
from manage.catalogue import CATALOGUE
from manage.groups import members_of, plan_of
from manage.manager import Manager
from manage.operations.responses import UNOBSERVED
from manage.parameters import CLUSTER
from manage.platform import Platform
from manage.reserved_commands import is_reserved
from manage.state import Group
from manage.wire.faults import Fault
from manage.wire.model import AwsService, Values
from node.command_table import CommandSpec

SERVICE: Final = "elasticache"
POLL_S: Final = 0.5  # while waiting for an operation
console_user: Final = ContextVar("console_user", default="")  # the access key; a job inherits it


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except Fault as fault:
        raise ActionFailed(fault.message) from None


class InProcessApi:
    """Calls the manager's API without HTTP."""

    def __init__(self, manager: Manager) -> None:
        self._manager = manager
        self._service = AwsService(SERVICE)

    def check(self, *requests: tuple[str, Values]) -> list[str]:
        """The warnings that these operations would cause. Raises ActionFailed if one would be refused now."""
        with _refusals():
            for operation, arguments in requests:
                self._service.check(operation, arguments)
            return self._manager.dry_run(SERVICE, requests)

    async def call(self, operation: str, arguments: Values) -> None:
        """Raises ActionFailed if it was refused. Then nothing has changed."""
        with _refusals(), audited(operation, arguments, console_user.get(), browser_address.get()):
            self._service.check(operation, arguments)
            await self._manager.perform(SERVICE, operation, arguments)

    async def settled(self, group_id: str, reporter: Reporter) -> None:
        """Waits until a cluster has reached its desired state. Raises ActionFailed if it never will."""
        while True:
            group = self._manager.reconciler.state.groups.get(group_id)
            if group is None:
                raise ActionFailed(f"{group_id} was deleted meanwhile")
            if group.failure:
                raise ActionFailed(f"{group_id}: {group.failure}")
            if group.status == "available":
                return
            troubles = self._manager.reconciler.observed.get(group_id, UNOBSERVED).troubles
            reporter.progress(f"{group_id} is {group.status}{': ' if troubles else ''}{'; '.join(troubles)}")
            await trio.sleep(POLL_S)

    async def gone(self, group_id: str, reporter: Reporter) -> None:
        """Waits until nothing is left of a cluster."""
        reporter.progress(f"{group_id} is being deleted.")
        while True:
            if group_id not in self._manager.reconciler.state.groups:
                return
            await trio.sleep(POLL_S)


class ManagedCluster:
    """Implements console.cluster.Cluster."""

    def __init__(self, group_id: str, manager: Manager, platform: Platform, api: InProcessApi) -> None:
        self._id = group_id
        self._platform = platform
        self._reconciler = manager.reconciler
        self._api = api

    @property
    def _group(self) -> Group:
        group = self._reconciler.state.groups.get(self._id)
        if group is None:
            raise ActionFailed(f"{self._id} was deleted")
        return group

    async def observe(self) -> Views:
        plan = plan_of(self._group, self._reconciler.settings)
        found = [each.address for each in (await self._platform.find(plan)).processes]
        return await observe_members(found or [plan.address_of(each.port) for each in plan.processes()])

    async def plan(self, name: str, asked: Mapping[str, str], members: Views) -> ConfirmedAction:
        if self._group.serverless and name not in ("backup", "rebalance"):
            raise ActionFailed(
                f"{self._id} is serverless and scales automatically: change its limits with aws elasticache"
            )
        match name:
            case "failover":
                return self._failover(asked, members)
            case "backup":
                actions.require_all_shards(members)
                return self._snapshot(asked)
            case "scale":
                return self._scale(asked)
            case "rebalance" if self._group.status == "available":
                return actions.plan(name, asked, members)
            case "parameter":
                return self._parameter(asked.get("name", ""), asked.get("value", ""))
        raise ActionFailed(f"{self._id} is {self._group.status}: wait until it is available")

    def _named(self) -> Values:
        return {"CacheClusterId" if self._group.alone else "ReplicationGroupId": self._id}

    def _failover(self, asked: Mapping[str, str], members: Views) -> ConfirmedAction:
        action = actions.plan("failover", asked, members)
        group = self._group
        known = members_of(group, plan_of(group, self._reconciler.settings))
        name = next(each.id for each in known if str(self._platform.reach(each.asked)) == asked["node"])
        wanted = {**self._named(), "PrimaryClusterId": name, "ApplyImmediately": True}
        self._api.check(("ModifyReplicationGroup", wanted))

        async def do(_reporter: Reporter) -> str:
            await self._api.call("ModifyReplicationGroup", wanted)
            return f"{name} takes over; the map shows it within a few seconds."

        return replace(action, do=do)

    def _snapshot(self, asked: Mapping[str, str]) -> ConfirmedAction:
        name = actions.backup_name(asked, self._id)
        operation, wanted = "CreateSnapshot", {**self._named(), "SnapshotName": name}
        if self._group.serverless:
            operation = "CreateServerlessCacheSnapshot"
            wanted = {"ServerlessCacheName": self._id, "ServerlessCacheSnapshotName": name}
        text = (
            f"All primaries pause writes for up to half a second, so that snapshot {name} captures one"
            " point in time. It is kept until you delete it, even if the cluster is deleted."
        )
        action = self._action(text, [(operation, wanted)], f"The snapshot {name} is available.")
        return replace(action, pinned={"backup": name})

    def _scale(self, asked: Mapping[str, str]) -> ConfirmedAction:
        group, shape = self._group, wanted_shape(asked)
        wanted: Values = {**self._named(), "ApplyImmediately": True}
        if group.alone:
            return self._resize(shape.shards, wanted)
        if shape.shards != group.shards and shape.replicas != group.replicas:
            raise ActionFailed("change the number of shards and the number of replicas in separate steps")
        if shape.shards != group.shards:
            operation = "ModifyReplicationGroupShardConfiguration"
            wanted["NodeGroupCount"] = shape.shards
        else:
            more = shape.replicas > group.replicas
            operation = "IncreaseReplicaCount" if more else "DecreaseReplicaCount"
            wanted["NewReplicaCount"] = shape.replicas
        change = shape.nodes - group.shards * (1 + group.replicas)
        text = (
            f"The cluster scales to {shape}: {abs(change)} nodes"
            f" {'start' if change > 0 else 'stop'}"
            f"{', and slots move with their keys' if shape.shards != group.shards else ''}."
            " It stays available."
        )
        return self._action(text, [(operation, wanted)], f"{self._id} has {shape}.")

    def _resize(self, count: int, wanted: Values) -> ConfirmedAction:
        """Changes the number of memcached nodes. The newest are removed first."""
        numbers = [
            each.number for each in members_of(self._group, plan_of(self._group, self._reconciler.settings))
        ]
        wanted |= {"NumCacheNodes": count}
        text = (
            f"{self._id} scales from {len(numbers)} nodes to {count}. Clients must update their node lists."
        )
        if count < len(numbers):
            wanted["CacheNodeIdsToRemove"] = [f"{number:04d}" for number in sorted(numbers)[count:]]
            text += " The items on removed nodes are lost."
        elif count == len(numbers):
            raise ActionFailed(f"the node count of {self._id} is already {count}")
        return self._action(
            text, [("ModifyCacheCluster", wanted)], f"The node count of {self._id} is {count}."
        )

    def _parameter(self, name: str, value: str) -> ConfirmedAction:
        """Changes a parameter. A cluster with a default parameter group gets its own."""
        group, state = self._group, self._reconciler.state
        used, shown = group.parameter_group, actions.describe_value(name, value)
        pairs = [{"ParameterName": name, "ParameterValue": value}]
        steps: list[tuple[str, Values]] = []
        if used not in state.parameter_groups:
            # A deleted cluster of this name may have left its parameters behind.
            names = (f"{self._id}-parameters{f'-{number}' * (number > 1)}" for number in itertools.count(1))
            used = next(each for each in names if each not in state.parameter_groups)
            family = CATALOGUE.find_version(group.engine, group.engine_version).family
            made = {"CacheParameterGroupFamily": family, "Description": f"Of {self._id}"}
            steps.append(("CreateCacheParameterGroup", {"CacheParameterGroupName": used, **made}))
            if group.cluster_mode:
                pairs.append({"ParameterName": CLUSTER, "ParameterValue": "yes"})
        steps.append(
            ("ModifyCacheParameterGroup", {"CacheParameterGroupName": used, "ParameterNameValues": pairs})
        )
        if used != group.parameter_group:
            modify = "ModifyCacheCluster" if group.alone else "ModifyReplicationGroup"
            wanted = {"CacheParameterGroupName": used, "ApplyImmediately": True}
            steps.append((modify, {**self._named(), **wanted}))
        others = [
            each.id for each in state.groups.values() if each.parameter_group == used and each is not group
        ]
        text = f"{name} becomes {shown} in the parameter group {used}, permanently."
        if others:
            text += f" This also affects: {', '.join(others)}."
        return self._action(text, steps, f"{name} is {value or 'empty'} on all nodes.")

    def _action(self, text: str, steps: list[tuple[str, Values]], done: str) -> ConfirmedAction:
        """An action that calls operations and waits for their effect."""
        for warning in self._api.check(*steps):
            text += f" {warning}."

        async def do(reporter: Reporter) -> str:
            for step in steps:
                await self._api.call(*step)
            await self._api.settled(self._id, reporter)
            return done

        return ConfirmedAction(text, do, long=True)

    async def backups(self, members: Views) -> list[Json]:
        del members
        found = [each for each in self._reconciler.state.snapshots.values() if each.group.id == self._id]
        return [
            {
                "name": each.name, "time_ms": 1000 * (each.taken_s or each.asked_s), "keys": None,
                "bytes": sum(each.shard_bytes), "missing": [], "state": each.failure or each.status,
            }
            for each in sorted(found, key=lambda each: -each.asked_s)
        ]  # fmt: skip

    def why_not(self, spec: CommandSpec | None) -> str:
        """Refuses commands that would conflict with the manager's desired state."""
        if spec is None or spec.console == "run" or not is_reserved(spec):
            return ""
        return (
            f"{spec.name.replace('|', ' ').upper()} is reserved for the manager: use the buttons or aws"
            " elasticache"
        )
