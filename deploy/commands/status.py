"""`grapevine status`: shows the members of a cluster and its health problems."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.cluster_view import ClusterView, Row, build_rows
from client.inspection.crashes import recent_crash
from client.inspection.databases import Database, databases_of
from client.inspection.discovery import discover, explain_no_answer
from client.inspection.failover_history import collect
from client.inspection.health import REPORTED, find_troubles, judge, majority_trouble, read_only_state
from client.inspection.machine_loss import machine_loss
from client.inspection.namespace_usage import Usage, total_usage
from client.inspection.node_view import NodeView
from client.inspection.problems import ProblemKind
from client.inspection.risks import find_risks
from client.login import present_login
from client.tls import present_tls
from client.topology import Address
from client.units import percent, size
from deploy.advice.compression import compression_in_use
from deploy.commands.access import add_access
from deploy.commands.follow import show_progress
from deploy.commands.target import any_member, is_here
from deploy.following.follower import FollowProgress, read_progress
from deploy.following.side import Side, survey
from deploy.local.ports import cluster_directory
from deploy.local.processes import is_alive
from deploy.local.record import RecordError, read_record
from gossip.shape import Shape

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

NAMESPACES_SHOWN: Final = 20
_WARNED: Final = frozenset({ProblemKind.SAVE_FAILED, ProblemKind.MEMORY_NEARLY_FULL})


def add_options(parser: argparse.ArgumentParser) -> None:
    add_access(parser)
    parser.add_argument("--json", action="store_true", help="print JSON")
    parser.add_argument("--failovers", action="store_true", help="show the failover history instead")


def run(options: argparse.Namespace, screen: Screen) -> int:
    show = failovers if options.failovers else status
    return show(any_member(options), screen, as_json=options.json)


def failovers(address: Address, screen: Screen, *, as_json: bool) -> int:
    """Shows the elections that all members report. Returns 1 if they cannot be read."""
    view, seen = trio.run(discover, address)
    if isinstance(view, str):
        screen.failed(explain_no_answer(address, view))
        return 1
    try:
        reports = trio.run(collect, seen)
    except Failed as error:
        screen.failed(str(error))
        return 1
    names = {line.id: str(line.address) for line in view.lines}
    if as_json:
        screen.failovers_json(reports)
    else:
        screen.failovers(reports, names)
    return 0


def status(address: Address, screen: Screen, *, as_json: bool) -> int:
    """Shows the cluster that `address` belongs to. Returns 1 if it is unreachable or unhealthy."""
    view, seen = trio.run(discover, address)
    if isinstance(view, str):
        screen.failed(explain_no_answer(address, view))
        return 1
    if not view.cluster and "grapevine_election_state" in view.info:  # it would pass for a stand-alone node
        screen.failed(
            f"{address} belongs to a replication group, and this login lacks the permission for GRAPEVINE"
            " CLUSTER. For a group of grapevine manage, use the user grapevine or describe-replication-groups"
        )
        return 1
    rows = build_rows(seen)
    answered = {where: each for where, each in seen.items() if isinstance(each, NodeView)}
    crashes = [f"{where} {crash}" for where, each in answered.items() if (crash := recent_crash(each))]
    warnings = [*(each.text for each in judge(seen, _WARNED)), *map(str, find_risks(seen))]
    plain = any(each.plain for each in answered.values())
    endpoints = {where: each.endpoints for where, each in answered.items() if any(each.endpoints.ports())}
    troubles = find_troubles(seen, REPORTED, plain=plain)
    if lost := majority_trouble(seen):
        troubles.append(lost)
    orphaned = _without_launcher(view) if is_here(address) else ""
    namespaces = total_usage(each.info for each in ClusterView.of(seen).shards())
    databases, routers = databases_of(seen), _client_addresses(answered)
    usage, loss = _shard_usage(rows, answered), machine_loss(seen) if view.cluster else None
    if view.removed:
        troubles.insert(0, f"{address} was removed from its cluster: ask another member")
    progress = None
    if (read_only := read_only_state(seen)) and not lost:
        try:
            progress = trio.run(_follow_progress, address)
        except Failed as error:
            troubles.append(f"the lag behind the source is unknown: {error}")
    if as_json:
        shards = {} if progress is None else progress.shards
        screen.json(
            rows, troubles, launcher_died=bool(orphaned), plain=plain, endpoints=endpoints, shape=view.shape,
            follow=[{"address": str(at), **asdict(each)} for at, each in shards.items()], crashes=crashes,
            warnings=warnings, namespaces=namespaces, databases=databases, routers=routers,
            shards=usage, machine_loss=loss,
        )  # fmt: skip
    else:
        screen.table(rows, plain=plain)
        # Shards and namespaces count what their data would take without compression. Databases do not.
        heading = (
            "plain size"
            if any("compression_enabled" in each.info for each in answered.values())
            else "memory"
        )
        if usage:
            _show_shards(usage, heading, screen)
        if databases:
            _show_databases(databases, screen)
        if namespaces:
            _show_namespaces(namespaces, heading, screen)
        if progress is not None:
            show_progress(progress, screen)
        if read_only:
            screen.note(read_only)
        if tiering := _tiering(answered.values()):
            screen.note(tiering)
        if compression := compression_in_use([each for each in answered.values() if each.role == "primary"]):
            screen.note(compression.sentence)
        for where, each in endpoints.items():
            screen.note(f"clients of {where.host}: {each}")
        for kind in ("plain", "cluster") if any(each["plain"] for each in routers) else ():
            screen.note(f"{kind} clients: {', '.join(each[kind] for each in routers if each[kind])}")
        if view.shape is not None and view.shape.to_do:
            shape = Shape(view.shape.shards, view.shape.replicas)
            screen.note(f"scaling to {shape}: {view.shape.to_do}")
        if loss is not None:
            screen.note(str(loss))
        for text in (*crashes, *(f"warning: {each}" for each in warnings), *troubles):
            screen.note(text)
        if orphaned:
            screen.note(
                "the launcher of this cluster has died, so crashed processes are not restarted: grapevine"
                f" up --dir {orphaned} --detach resumes supervision"
            )
    return 1 if troubles else 0


def _client_addresses(views: Mapping[Address, NodeView]) -> list[dict[str, str]]:
    """Each router's address for plain clients ('' if it has none) and for cluster clients."""
    found = []
    for where, each in sorted(views.items()):
        if each.role == "router" and not any(each.endpoints.ports()[::2]):
            is_proxy = each.info.get("grapevine_router_mode") == "proxy"
            port = where.port if is_proxy else each.number("grapevine_proxy_port")
            found.append({"plain": str(Address(where.host, port)) if port else "", "cluster": str(where)})
    return found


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


def _show_shards(usage: Sequence[Mapping[str, int]], heading: str, screen: Screen) -> None:
    rows = [
        (
            str(each["shard"]),
            f"{each['keys']:,}",
            size(each["bytes"]),
            f"{size(limit)} ({percent(each['bytes'] / limit)} used)"
            if (limit := each["bytes_max"])
            else "none",
        )
        for each in usage
    ]
    screen.rows(("shard", "keys", heading, "limit"), rows)


def _show_databases(databases: Sequence[Database], screen: Screen) -> None:
    rows = [
        (str(each.number), each.kind, f"{each.keys:,}", size(each.bytes), str(each.shard or "all"))
        for each in databases
    ]
    screen.rows(("database", "kind", "keys", "memory", "shard"), rows)


def _show_namespaces(namespaces: Mapping[str, Usage], heading: str, screen: Screen) -> None:
    rows = [
        (
            name,
            *(("counting", "") if each.counting else (f"{each.keys:,}", size(each.bytes))),
            size(each.maxmemory) if each.maxmemory else "none",
            percent(each.hits / reads) if (reads := each.hits + each.misses) else "",
            f"{each.evictions:,}" if each.evict else "never",
            f"{each.refusals:,}",
        )
        for name, each in namespaces.items()
    ]
    screen.rows(
        ("namespace", "keys", heading, "quota", "hits", "evicted", "refused"), rows[:NAMESPACES_SHOWN]
    )
    if len(rows) > NAMESPACES_SHOWN:
        screen.note(f"the {NAMESPACES_SHOWN} largest of {len(rows)} namespaces: --json lists all")


def _tiering(views: Iterable[NodeView]) -> str:
    """A line on the primaries' values on disk; '' without data tiering."""
    primaries = [each for each in views if each.role == "primary" and "tiering_state" in each.info]
    stored, capacity = (
        sum(each.number(f"tiering_{name}_bytes") for each in primaries) for name in ("stored", "capacity")
    )
    return f"values on disk: {stored / 1e6:,.0f} of {capacity / 1e6:,.0f} MB" if primaries else ""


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
