"""`grapevine status`: shows the members of a cluster, or a stand-alone node, and any health problems."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.inspection.databases import WHOLE_FOR_CLUSTER_CLIENTS, Database
from client.inspection.discovery import (
    discover,
    explain_closed_members,
    explain_missing_tls,
    explain_no_answer,
)
from client.inspection.failover_history import collect
from client.inspection.namespace_usage import Usage
from client.inspection.node_view import NodeView, is_stand_alone
from client.text import many
from client.topology import Address
from client.units import limit_size, percent, size
from deploy.access_options import add_access
from deploy.advice.compression import compression_in_use
from deploy.commands.target import any_member
from deploy.following.progress import show_progress
from deploy.operations.cluster_status import (
    ClusterStatus,
)
from gossip.shape import Shape

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

NAMESPACES_SHOWN: Final = 20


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
    reports = trio.run(collect, seen)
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
    if not view.cluster and not is_stand_alone(view):
        screen.failed(
            f"{address} belongs to a replication group, and this login lacks the permission for GRAPEVINE"
            " CLUSTER. For a group of grapevine manage, use the user grapevine or describe-replication-groups"
        )
        return 1
    if text := explain_missing_tls(view, seen) or explain_closed_members(view, seen):
        screen.failed(text)
        return 1

    report = ClusterStatus(address, view, seen)
    if as_json:
        _show_json(report, screen)
    else:
        screen.note(_verdict(report))
        _show_tables(report, screen)
        for text in _notes(report):
            screen.note(text)
    return 1 if report.troubles else 0


def _verdict(report: ClusterStatus) -> str:
    """The first line. It agrees with the exit status, and counts the lines at the end that say more."""
    if report.troubles:
        first, *others = report.troubles
        text = f"not healthy: {first.removeprefix('unhealthy: ')}"
        below = [many(len(others), "more problem")] if others else []
    elif report.is_stand_alone:
        text = f"healthy: a stand-alone node with {many(report.views[0].keys, 'key')}"
        below = []
    else:
        shards = len({row.shard for row in report.rows if row.shard})
        routers = sum(row.role == "router" for row in report.rows)
        counts = {
            "shard": 0 if report.plain else shards,
            "node": len(report.rows) - routers,
            "router": routers,
        }
        text = "healthy: " + ", ".join(many(count, kind) for kind, count in counts.items() if count)
        text += "; read-only" if report.read_only else ""
        below = []

    if warnings := len(report.warnings) + len(report.crashes) + bool(report.orphaned):
        below.append(many(warnings, "warning"))
    return f"{text} (see {' and '.join(below)} below)" if below else text


def _show_json(report: ClusterStatus, screen: Screen) -> None:
    followed = {} if report.progress is None else report.progress.shards
    screen.json(
        report.rows,
        report.troubles,
        launcher_died=bool(report.orphaned),
        plain=report.plain,
        endpoints=report.endpoints,
        shape=report.shape,
        follow=[{"address": str(at), **asdict(each)} for at, each in followed.items()],
        crashes=report.crashes,
        warnings=report.warnings,
        namespaces=report.namespaces,
        databases=report.databases,
        routers=report.routers,
        shards=report.usage,
        machine_loss=report.loss,
    )


def _show_tables(report: ClusterStatus, screen: Screen) -> None:
    screen.table(report.rows, plain=report.plain)

    # Shards and namespaces count what their data would take without compression. Databases do not.
    compresses = any("compression_enabled" in each.info for each in report.views)
    heading = "plain size" if compresses else "memory"
    if report.usage:
        _show_shards(report.usage, heading, screen)
    if report.databases:
        _show_databases(report.databases, screen)
    if report.namespaces:
        _show_namespaces(report.namespaces, heading, screen)
    if report.progress is not None:
        show_progress(report.progress, screen)


def _notes(report: ClusterStatus) -> Iterator[str]:
    """The lines below the tables: the data, the addresses, the shape, and at last what is wrong."""
    if report.read_only:
        yield report.read_only
    if tiering := _tiering(report.views):
        yield tiering
    if compression := compression_in_use([each for each in report.views if each.role == "primary"]):
        yield compression.sentence

    for where, each in report.endpoints.items():
        yield f"clients of {where.host}: {each}"
    if any(each["plain"] for each in report.routers):
        for kind, label in (("plain", "non-cluster"), ("cluster", "cluster")):
            if addresses := [each[kind] for each in report.routers if each[kind]]:
                yield f"{label} clients: {', '.join(addresses)}"
    if report.refuses_cluster_clients:
        yield WHOLE_FOR_CLUSTER_CLIENTS

    if report.shape is not None and report.shape.to_do:
        yield f"scaling to {Shape(report.shape.shards, report.shape.replicas)}: {report.shape.to_do}"
    if report.loss is not None:
        yield str(report.loss)

    yield from report.crashes
    yield from (f"warning: {each}" for each in report.warnings)
    yield from report.troubles
    if report.orphaned:
        yield (
            "the launcher of this cluster has died, so crashed processes are not restarted: grapevine"
            f" up --dir {report.orphaned} --detach resumes supervision"
        )


def _show_shards(usage: Sequence[Mapping[str, int]], heading: str, screen: Screen) -> None:
    rows = [
        (
            str(each["shard"]),
            f"{each['keys']:,}",
            size(each["bytes"]),
            f"{limit_size(limit)} ({percent(each['bytes'] / limit)} used)"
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
            limit_size(each.maxmemory) if each.maxmemory else "none",
            percent(each.hits / reads) if (reads := each.hits + each.misses) else "",
            f"{each.evictions:,}" if each.evict else "never",
            f"{each.refusals:,}",
        )
        for name, each in namespaces.items()
    ]
    # A quota is set for each shard, so the sum must not pass for the value that was set.
    headings = ("namespace", "keys", heading, "total quota", "hits", "evicted", "refused")
    screen.rows(headings, rows[:NAMESPACES_SHOWN])
    if len(rows) > NAMESPACES_SHOWN:
        screen.note(f"the {NAMESPACES_SHOWN} largest of {len(rows)} namespaces: --json lists all")


def _tiering(views: Iterable[NodeView]) -> str:
    """A line on the primaries' values on disk; '' without data tiering."""
    primaries = [each for each in views if each.role == "primary" and "tiering_state" in each.info]
    stored, capacity = (
        sum(each.number(f"tiering_{name}_bytes") for each in primaries) for name in ("stored", "capacity")
    )
    return f"values on disk: {size(stored)} of {size(capacity)}" if primaries else ""
