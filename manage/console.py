"""The manager's console: the list of clusters, and the ordinary console for each.

Every change goes through an API operation, so it is validated and stored like a request from `aws`.
"""

from __future__ import annotations

import hmac
import logging
import time
from collections.abc import Mapping
from functools import partial
from typing import Final

import trio

from client.login import Login
from client.units import size
from console.actions import ActionFailed, ConfirmedAction
from console.authentication import Authentication, HttpRefusal, Json, Work
from console.cluster import GETS, POSTS, ClusterPages
from console.command_box import hints
from console.history import INTERVAL_S
from console.jobs import Jobs
from console.pages import static_pages
from console.scaling import wanted_shape
from console.sessions import LoginSession
from deploy.local.report import Reporter
from deploy.spec.plan import MEMCACHED
from manage.catalogue import CATALOGUE
from manage.groups import members_of, plan_of
from manage.managed_cluster import InProcessApi, ManagedCluster, console_user
from manage.manager import Manager
from manage.operations.costs import costs_by_group
from manage.operations.request import Request
from manage.operations.responses import UNOBSERVED, replication_group
from manage.owner_key import OWNER, OWNER_FILE
from manage.state import Group
from manage.step_executor import StepExecutor
from manage.wire.faults import Fault
from manage.wire.model import Values
from node.monitoring.http import Page
from node.network.boundary import boundary

log = logging.getLogger("grapevine.console")

HINT: Final = (
    f"log in as {OWNER} with the secret in {OWNER_FILE} of the manager's directory, or with an access key of"
    " its --credentials file"
)


class ManagedConsole:
    """The manager's web pages. Start `run` as a task, and serve `pages`.

    Args:
        secrets_of: secrets by access key.
    """

    def __init__(self, manager: Manager, executor: StepExecutor, secrets_of: Mapping[str, str]) -> None:
        self._manager = manager
        self._executor = executor
        self._secrets = secrets_of
        self._api = InProcessApi(manager)
        self._jobs = Jobs()
        self._clusters: dict[str, ClusterPages] = {}
        self._authentication = Authentication(self._check, (), lambda _: False, HINT)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs background jobs and records the history of each cluster until cancelled."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._jobs.run)
            task_status.started()
            while True:
                await trio.sleep(INTERVAL_S)
                groups = self._manager.reconciler.state.groups
                self._clusters = {each: pages for each, pages in self._clusters.items() if each in groups}
                async with trio.open_nursery() as polls:
                    for group in groups.values():
                        if group.status not in ("creating", "create-failed", "deleting"):
                            polls.start_soon(self._record_history, group)

    async def _record_history(self, group: Group) -> None:
        try:
            pages = self._pages_of(group)
        except (OSError, ValueError) as error:  # the CA's file cannot be read
            log.warning("no history of %s: %s", group.id, error)
        else:
            with boundary(f"a poll for the history of {group.id}"):
                await pages.record_history()

    def pages(self) -> dict[str, Page]:
        guard = self._authentication.guard
        gets: dict[str, Work] = {
            **{name: partial(self._of_cluster, name) for name in GETS},
            "state": self._state, "commands": self._commands, "offers": self._offers,
        }  # fmt: skip
        posts: dict[str, Work] = {
            **{name: partial(self._of_cluster, name) for name in POSTS},
            "act": self._act,
        }
        return {
            **static_pages(),
            **{f"/console/{name}": guard(work) for name, work in gets.items()},
            **{f"POST /console/{name}": guard(work, changes=True) for name, work in posts.items()},
            **self._authentication.pages(),
        }

    async def _check(self, login: Login) -> str:
        known = self._secrets.get(login.user, "")
        if known and hmac.compare_digest(known.encode(), login.password.encode()):
            return ""
        return f"wrong access key or secret: {HINT}"

    # -- one cluster

    def _group(self, arguments: Json) -> Group:
        group = self._manager.reconciler.state.groups.get(str(arguments.get("cluster", "")))
        if group is None:
            raise HttpRefusal(404, f"there is no cluster {arguments.get('cluster', '')}")
        return group

    def _pages_of(self, group: Group) -> ClusterPages:
        """A cluster's handlers. Sets this task's login and TLS context for them."""
        self._executor.use_access_of(plan_of(group, self._manager.reconciler.settings))
        if group.id not in self._clusters:
            cluster = ManagedCluster(group.id, self._manager, self._executor.platform, self._api)
            self._clusters[group.id] = ClusterPages(cluster, self._jobs)
        return self._clusters[group.id]

    async def _of_cluster(self, name: str, session: LoginSession, arguments: Json) -> Json:
        """Runs a handler of one cluster's console."""
        pages = self._pages_of(self._group(arguments))
        try:
            return await pages.handlers[name](session, arguments)
        except ActionFailed as error:  # it was deleted meanwhile
            raise HttpRefusal(409, str(error)) from None

    # -- all of them

    async def _state(self, session: LoginSession, arguments: Json) -> Json:
        reconciler = self._manager.reconciler
        body: Json = {
            "clusters": [self._describe(each) for each in reconciler.state.groups.values()],
            "token": session.token,
            "user": session.login.user,
            "jobs": self._jobs.to_json(),
        }
        if not arguments.get("cluster"):
            try:
                return body | {"costs": costs_by_group(Request(reconciler, {}, time.time()))}
            except Fault as fault:
                return body | {"costs": {"error": fault.message}}
        try:
            return await self._of_cluster("state", session, arguments) | body
        except HttpRefusal as error:
            group = reconciler.state.groups.get(str(arguments["cluster"]))
            why = f"{group.id} is {group.status}: {group.failure or error}" if group else str(error)
            coming = group is not None and group.status in ("creating", "deleting")
            return body | {"level": "warn" if coming else "bad", "headline": why, "advice": []}

    def _describe(self, group: Group) -> Json:
        """A group's entry in the cluster list, with the API's endpoints."""
        reconciler = self._manager.reconciler
        plan = plan_of(group, reconciler.settings)
        endpoints: dict[str, Values | None] = {}
        if group.alone:
            members = members_of(group, plan)
            named = ("endpoint",) if len(members) == 1 else tuple(f"node {each.number}" for each in members)
            endpoints = {
                name: {"Address": each.address.host, "Port": each.address.port}
                for name, each in zip(named, members, strict=True)
            }
        else:
            body = replication_group(Request(reconciler, {}, time.time()), group)
            first = body["NodeGroups"][0]
            endpoints = {
                "endpoint": body.get("ConfigurationEndpoint") or first.get("PrimaryEndpoint"),
                "reader": first.get("ReaderEndpoint"),
            }
        return {
            "id": group.id,
            "status": group.status,
            "why": group.failure or "; ".join(reconciler.observed.get(group.id, UNOBSERVED).problems),
            "engine": f"{group.engine} {group.engine_version}",
            "node_type": group.node_type,
            "shards": group.shards,
            "replicas": group.replicas,
            "serverless": group.serverless,
            "tls": group.tls,
            "encrypts": group.encrypts,
            "password": bool(group.tokens or group.user_groups),
            "endpoints": [
                {"name": name, "address": f"{each['Address']}:{each['Port']}"}
                for name, each in endpoints.items()
                if each
            ],
        }

    async def _offers(self, _session: LoginSession, _arguments: Json) -> Json:
        """The engines and node types for a new cluster."""
        return {
            "engines": [f"{each.engine} {each.version}" for each in reversed(CATALOGUE.engines)],
            "node_types": [
                [name, f"{name}: {memory:g} GiB{' and an SSD' if name in CATALOGUE.disks else ''}"]
                for name, memory in sorted(CATALOGUE.node_types.items(), key=lambda each: each[1])
            ],
        }

    async def _commands(self, _session: LoginSession, _arguments: Json) -> Json:
        return {"commands": hints()}

    async def _act(self, session: LoginSession, arguments: Json) -> Json:
        name = arguments.get("name")
        console_user.set(session.login.user)
        if name not in ("create", "delete"):
            return await self._of_cluster("act", session, arguments)
        try:
            action = self._create(arguments) if name == "create" else self._delete(self._group(arguments))
            return await self._jobs.act(str(name), action, arguments)
        except ActionFailed as error:
            raise HttpRefusal(409, str(error)) from None

    def _create(self, arguments: Json) -> ConfirmedAction:
        engine, _, version = str(arguments.get("engine", "")).partition(" ")
        name = str(arguments.get("id", "")).lower()
        shape = wanted_shape(arguments if engine != MEMCACHED else {**arguments, "replicas": "0"})
        wanted: Values = {
            "CacheNodeType": str(arguments.get("node_type", "")),
            "Engine": engine,
            "EngineVersion": version,
        }
        if engine == MEMCACHED:
            if arguments.get("tls") or arguments.get("password"):
                raise ActionFailed("memcached has no password and no encryption here: choose redis or valkey")
            operation = "CreateCacheCluster"
            wanted |= {"CacheClusterId": name, "NumCacheNodes": shape.shards}
        else:
            operation = "CreateReplicationGroup"
            copies = shape.replicas > 0
            wanted |= {
                "ReplicationGroupId": name, "ReplicationGroupDescription": "created in the console",
                "NumNodeGroups": shape.shards, "ReplicasPerNodeGroup": shape.replicas,
                "AutomaticFailoverEnabled": copies, "MultiAZEnabled": copies,
                "TransitEncryptionEnabled": bool(arguments.get("tls") or arguments.get("password")),
                "AtRestEncryptionEnabled": arguments.get("tls") == "all",
                "DataTieringEnabled": wanted["CacheNodeType"] in CATALOGUE.disks,
            }  # fmt: skip
            if arguments.get("password"):
                wanted["AuthToken"] = str(arguments["password"])
        self._api.check((operation, wanted))

        async def do(reporter: Reporter) -> str:
            await self._api.call(operation, wanted)
            await self._api.settled(name, reporter)
            return f"{name} is available."

        memory = size(CATALOGUE.memory_bytes(wanted["CacheNodeType"]))
        where = (
            "in Kubernetes" if self._manager.reconciler.settings.kubernetes is not None else "on this machine"
        )
        nodes = f"{shape.nodes} nodes start" if shape.nodes > 1 else "One node starts"
        return ConfirmedAction(
            f"{nodes} {where}, each with a limit of {memory} for keys and values. The memory is not"
            f" reserved. {name} keeps running when grapevine manage stops.",
            do,
            long=True,
        )

    def _delete(self, group: Group) -> ConfirmedAction:
        operation, key = "DeleteReplicationGroup", "ReplicationGroupId"
        if group.alone:
            operation, key = "DeleteCacheCluster", "CacheClusterId"
        elif group.serverless:
            operation, key = "DeleteServerlessCache", "ServerlessCacheName"
        self._api.check((operation, {key: group.id}))

        async def do(reporter: Reporter) -> str:
            await self._api.call(operation, {key: group.id})
            await self._api.gone(group.id, reporter)
            return f"{group.id} is deleted."

        return ConfirmedAction(
            f"The nodes of {group.id} stop, and its data is deleted permanently. Snapshots are kept: to"
            " save the data, use 'Back up now' first.",
            do,
            long=True,
            typed=group.id,
        )
