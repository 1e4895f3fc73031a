"""Finds out the state of a cluster: its members, its data, and what is wrong."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from client.errors import Failed
from client.inspection.cluster_checks import check_cluster
from client.inspection.cluster_view import ClusterView, Row, build_rows
from client.inspection.crashes import recent_crash
from client.inspection.databases import databases_of, layout_of
from client.inspection.full_shards import find_full_shards
from client.inspection.health import (
    REPORTED,
    find_troubles,
    judge,
    majority_trouble,
    read_only_state,
    stand_alone_troubles,
)
from client.inspection.machine_loss import loss_trouble, machine_loss
from client.inspection.member_health import ProblemKind
from client.inspection.namespace_usage import total_usage
from client.inspection.node_view import NodeView, Views, is_stand_alone
from client.login import present_login
from client.tls import present_tls
from client.topology import Address, is_loopback
from deploy.advice.router_load import check_router_load
from deploy.following.follower import FollowProgress, read_progress
from deploy.following.side import Side, survey
from deploy.local.ports import cluster_directory
from deploy.local.record import RecordError, read_record
from deploy.processes import is_alive

_WARNED: Final = frozenset(
    {ProblemKind.SAVE_FAILED, ProblemKind.MEMORY_NEARLY_FULL, ProblemKind.CLIENTS_NEARLY_FULL}
)


class ClusterStatus:
    """What `status` has found out. The text and the JSON are two forms of it."""

    def __init__(self, address: Address, view: NodeView, seen: Views) -> None:
        """`view` is that of the member at `address`. Measures the routers, and a follower's lag."""
        answered = {where: each for where, each in seen.items() if isinstance(each, NodeView)}
        self.views = list(answered.values())
        self.rows = build_rows(seen)
        self.is_stand_alone = is_stand_alone(view)
        self.shape = view.shape
        self.plain = any(each.plain for each in self.views)
        self.endpoints = {at: each.endpoints for at, each in answered.items() if any(each.endpoints.ports())}
        self.routers = _client_addresses(answered)
        self.refuses_cluster_clients = any(map(_refuses_cluster_clients, self.views))

        self.usage = _shard_usage(self.rows, answered)
        self.databases = databases_of(seen)
        self.namespaces = total_usage(each.info for each in ClusterView.of(seen).shards())

        self.crashes = [f"{at} {crash}" for at, each in answered.items() if (crash := recent_crash(each))]
        self.read_only = read_only_state(seen)
        full = {} if self.read_only else trio.run(find_full_shards, seen)
        warned = [
            each
            for each in judge(seen, _WARNED)
            if each.kind is not ProblemKind.MEMORY_NEARLY_FULL or each.view not in full
        ]
        findings = [*warned, *check_cluster(seen), *trio.run(check_router_load, seen)]
        self.warnings = list(map(str, findings))
        self.loss = machine_loss(seen) if view.cluster else None
        self.orphaned = _without_launcher(view) if is_loopback(address.host) else ""

        if self.is_stand_alone:
            self.troubles = stand_alone_troubles(view)
        else:
            self.troubles = find_troubles(seen, REPORTED, plain=self.plain)
        if lost := majority_trouble(seen):
            self.troubles.append(lost)
        if not self.troubles and self.loss is not None and (risk := loss_trouble(seen, self.loss)):
            self.troubles.append(risk)  # beside another problem, it would only be that one's effect
        self.troubles += full.values()  # not in HEALTH: a restart or a change may be the remedy
        if view.removed:
            self.troubles.insert(0, f"{address} was removed from its cluster: ask another member")

        self.progress = self._ask_for_lag(address) if self.read_only and not lost else None

    def _ask_for_lag(self, address: Address) -> FollowProgress | None:
        try:
            return trio.run(_follow_progress, address)
        except Failed as error:
            self.troubles.append(f"the lag behind the source is unknown: {error}")
            return None


def _client_addresses(views: Mapping[Address, NodeView]) -> list[dict[str, str]]:
    """Each router's addresses for plain clients and for cluster clients; '' for one that it lacks."""
    found = []
    for where, each in sorted(views.items()):
        names_nodes = each.endpoints.sentinel and not each.number("grapevine_router_hides_cluster")
        if each.role == "router" and not (each.endpoints.primary or names_nodes):
            is_proxy = each.info.get("grapevine_router_mode") == "proxy"
            port = each.client_port if is_proxy else each.number("grapevine_proxy_port")
            plain = str(Address(where.host, port)) if port else ""
            port = _port_for_cluster_clients(each)
            cluster = str(Address(where.host, port)) if port else ""
            if (addresses := {"plain": plain, "cluster": cluster}) not in found:  # routers may share them
                found.append(addresses)
    return found


def _port_for_cluster_clients(router: NodeView) -> int:
    """The router's port at which they can use database 0; 0 if it has none."""
    hides_cluster = router.number("grapevine_router_hides_cluster")
    if _refuses_cluster_clients(router):
        return 0 if hides_cluster else router.number("grapevine_proxy_port")
    return 0 if hides_cluster and router.info.get("grapevine_router_mode") == "proxy" else router.client_port


def _refuses_cluster_clients(view: NodeView) -> bool:
    """Whether this is a router whose first port leads them to the nodes, which refuse database 0."""
    if view.role != "router" or view.plain or not layout_of(view).is_whole(0):
        return False
    if view.info.get("grapevine_router_mode") != "proxy":
        return True
    return bool(view.number("grapevine_proxy_port")) and not view.number("grapevine_router_hides_cluster")


def _shard_usage(rows: Sequence[Row], views: Mapping[Address, NodeView]) -> list[dict[str, int]]:
    """The data of each shard whose primary answers."""
    numbers = {row.address: row.shard for row in rows}
    found = (
        {
            "shard": numbers[str(at)],
            "keys": view.keys,
            "bytes": view.data_bytes,
            "bytes_max": view.data_bytes_max,
        }
        for at, view in views.items()
        if view.owned and view.role == "primary"
    )
    return sorted(found, key=lambda each: each["shard"])


async def _follow_progress(address: Address) -> FollowProgress:
    return await read_progress(await survey(Side((address,), present_login(), present_tls())))


def _without_launcher(view: NodeView) -> str:
    """The directory of the cluster that a local member belongs to, when its launcher has died; else ''."""
    directory = cluster_directory(view.pid)
    try:
        record = read_record(Path(directory)) if directory else None
    except RecordError:
        return ""
    launcher = record.launcher if record else None
    return directory if launcher is not None and not is_alive(launcher) else ""
