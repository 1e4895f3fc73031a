"""`grapevine status`: shows the members of a cluster and its health problems."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from functools import partial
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
from client.inspection.node_view import NodeView, Views
from client.inspection.problems import ProblemKind
from client.inspection.risks import find_risks
from client.login import present_login
from client.tls import present_tls
from client.topology import Address
from client.units import percent, size
from deploy.access_options import add_access
from deploy.advice.compression import compression_in_use
from deploy.commands.follow_progress import show_progress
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
_WARNED: Final = frozenset(
    {ProblemKind.SAVE_FAILED, ProblemKind.MEMORY_NEARLY_FULL, ProblemKind.CLIENTS_NEARLY_FULL}
)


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
    view, seen = trio.run(partial(discover, even_loading=True), address)
    if isinstance(view, str):
        screen.failed(explain_no_answer(address, view))
        return 1
    if not view.cluster and "grapevine_election_state" in view.info:  # it would pass for a stand-alone node
        screen.failed(
            f"{address} belongs to a replication group, and this login lacks the permission for GRAPEVINE"
            " CLUSTER. For a group of grapevine manage, use the user grapevine or describe-replication-groups"
        )
        return 1

    report = _Report(address, view, seen)
    if as_json:
        report.show_json(screen)
    else:
        report.show_tables(screen)
        for text in report.notes():
            screen.note(text)
    return 1 if report.troubles else 0


class _Report:
    """What `status` has found out. The text and the JSON are two forms of it."""

    def __init__(self, address: Address, view: NodeView, seen: Views) -> None:
        """`view` is that of the member at `address`. Asks a cluster that follows another one for its lag."""
        answered = {where: each for where, each in seen.items() if isinstance(each, NodeView)}
        self.views = list(answered.values())
        self.rows = build_rows(seen)
        self.shape = view.shape
        self.plain = any(each.plain for each in self.views)
        self.endpoints = {at: each.endpoints for at, each in answered.items() if any(each.endpoints.ports())}
        self.routers = _client_addresses(answered)

        self.usage = _shard_usage(self.rows, answered)
        self.databases = databases_of(seen)
        self.namespaces = total_usage(each.info for each in ClusterView.of(seen).shards())

        self.crashes = [f"{at} {crash}" for at, each in answered.items() if (crash := recent_crash(each))]
        self.warnings = [*(each.text for each in judge(seen, _WARNED)), *map(str, find_risks(seen))]
        self.loss = machine_loss(seen) if view.cluster else None
        self.orphaned = _without_launcher(view) if is_here(address) else ""

        self.troubles = find_troubles(seen, REPORTED, plain=self.plain)
        if lost := majority_trouble(seen):
            self.troubles.append(lost)
        if view.removed:
            self.troubles.insert(0, f"{address} was removed from its cluster: ask another member")

        self.read_only = read_only_state(seen)
        self.progress = self._ask_for_lag(address) if self.read_only and not lost else None

    def _ask_for_lag(self, address: Address) -> FollowProgress | None:
        try:
            return trio.run(_follow_progress, address)
        except Failed as error:
            self.troubles.append(f"the lag behind the source is unknown: {error}")
            return None

    def show_json(self, screen: Screen) -> None:
        followed = {} if self.progress is None else self.progress.shards
        screen.json(
            self.rows,
            self.troubles,
            launcher_died=bool(self.orphaned),
            plain=self.plain,
            endpoints=self.endpoints,
            shape=self.shape,
            follow=[{"address": str(at), **asdict(each)} for at, each in followed.items()],
            crashes=self.crashes,
            warnings=self.warnings,
            namespaces=self.namespaces,
            databases=self.databases,
            routers=self.routers,
            shards=self.usage,
            machine_loss=self.loss,
        )

    def show_tables(self, screen: Screen) -> None:
        screen.table(self.rows, plain=self.plain)

        # Shards and namespaces count what their data would take without compression. Databases do not.
        compresses = any("compression_enabled" in each.info for each in self.views)
        heading = "plain size" if compresses else "memory"
        if self.usage:
            _show_shards(self.usage, heading, screen)
        if self.databases:
            _show_databases(self.databases, screen)
        if self.namespaces:
            _show_namespaces(self.namespaces, heading, screen)
        if self.progress is not None:
            show_progress(self.progress, screen)

    def notes(self) -> Iterator[str]:
        """The lines below the tables: the data, the addresses, the shape, and at last what is wrong."""
        if self.read_only:
            yield self.read_only
        if tiering := _tiering(self.views):
            yield tiering
        if compression := compression_in_use([each for each in self.views if each.role == "primary"]):
            yield compression.sentence

        for where, each in self.endpoints.items():
            yield f"clients of {where.host}: {each}"
        if any(each["plain"] for each in self.routers):
            for kind in ("plain", "cluster"):
                if addresses := [each[kind] for each in self.routers if each[kind]]:
                    yield f"{kind} clients: {', '.join(addresses)}"

        if self.shape is not None and self.shape.to_do:
            yield f"scaling to {Shape(self.shape.shards, self.shape.replicas)}: {self.shape.to_do}"
        if self.loss is not None:
            yield str(self.loss)

        yield from self.crashes
        yield from (f"warning: {each}" for each in self.warnings)
        yield from self.troubles
        if self.orphaned:
            yield (
                "the launcher of this cluster has died, so crashed processes are not restarted: grapevine"
                f" up --dir {self.orphaned} --detach resumes supervision"
            )


def _client_addresses(views: Mapping[Address, NodeView]) -> list[dict[str, str]]:
    """Each router's addresses for plain clients and for cluster clients; '' for one that it lacks."""
    found = []
    for where, each in sorted(views.items()):
        if each.role == "router" and not any(each.endpoints.ports()[::2]):
            is_proxy = each.info.get("grapevine_router_mode") == "proxy"
            port = where.port if is_proxy else each.number("grapevine_proxy_port")
            plain = str(Address(where.host, port)) if port else ""
            hides_cluster = is_proxy and each.number("grapevine_router_hides_cluster")
            found.append({"plain": plain, "cluster": "" if hides_cluster else str(where)})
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
