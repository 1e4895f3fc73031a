"""Turns a replication group into a one-shard cluster without downtime.

Nodes with and without cluster mode work together, so a rolling restart is enough: replicas first, then the
primary after a planned failover. Each step first checks for data that a cluster cannot hold.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call, connect
from client.connection import Connection, NoAnswer
from client.errors import Failed
from client.inspection.member_health import disk_failure
from client.inspection.node_view import NodeView
from client.resp import ErrorReply, Reply
from client.settings import parameters
from client.topology import Address, BadView, parse_info
from deploy.local.orders import enable_cluster_mode
from deploy.local.own_members import refuse_neighbours
from deploy.local.record import ClusterRecord
from deploy.operations.restart_local import RollingRestart, plan_restart
from deploy.operations.rolling import DISK_S
from deploy.operations.scale_local import scaling_alone

if TYPE_CHECKING:
    from deploy.local.report import Reporter

POLL_INTERVAL_S: Final = 0.2
NODE_S: Final = 120.0  # for one node to save its data
ATTEMPTS: Final = 3
BUSY_FIELDS: Final = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled")
CHANGES: Final = (
    "afterwards clients get an error for",
    "  SWAPDB; and, unless cluster-databases is above 1, for SELECT 1, MOVE, COPY ... DB",
    "  commands and transactions with keys of different slots: MGET a b (CROSSSLOT). Keys that belong",
    "  together need a common part in braces: {user:1}:name, {user:1}:mail",
    "the ports for non-cluster clients keep working while there is one shard. Each node restarts once",
)

type Views = Mapping[Address, NodeView]


class _Unanswered(Failed):
    """A node gave no usable reply."""


def enable_cluster(directory: Path, reporter: Reporter, *, agreed: bool, force: bool = False) -> int:
    """Returns 0 when every node of the group has cluster mode.

    Args:
        force: also restart a node whose data would be lost.
    """
    rolling = plan_restart(directory, reporter)
    record = rolling.record
    trio.run(refuse_neighbours, record.plan(directory))

    if force and not agreed:  # this description needs no healthy group
        trio.run(_refuse_other_databases, record)
    else:
        # Keys in other databases can keep a replica from loading, so name them before waiting for health.
        with suppress(_Unanswered):  # a node may be restarting; `_check` asks it again
            trio.run(_refuse_other_databases, record)
        trio.run(_despite_failover, rolling, reporter, partial(_check, rolling, record, force))

    if not agreed:
        for line in CHANGES:
            reporter.note(line)
        reporter.note("nothing has changed yet: add --yes to apply the change")
        return 0

    with scaling_alone(directory):
        trio.run(_despite_failover, rolling, reporter, partial(_change, rolling, record, force))

    reporter.note("this is a cluster with one shard now: grapevine status")
    return 0


async def _despite_failover(
    rolling: RollingRestart, reporter: Reporter, work: Callable[[Views], Awaitable[None]]
) -> None:
    """Does the work on a healthy group. A failover closes its connections, so it has ATTEMPTS."""
    for _ in range(ATTEMPTS - 1):
        try:
            return await work(await rolling.wait_healthy())
        except _Unanswered as error:
            reporter.note(f"{error}; trying again when the group is healthy")
    return await work(await rolling.wait_healthy())


async def _check(rolling: RollingRestart, record: ClusterRecord, force: bool, views: Views) -> None:
    await _refuse_other_databases(record)
    if not force:
        await rolling.refuse_data_loss([each for each in views.values() if each.plain and each.keys], views)


async def _change(rolling: RollingRestart, record: ClusterRecord, force: bool, views: Views) -> None:
    await enable_cluster_mode(rolling.directory)
    while waiting := [view for view in views.values() if view.plain]:
        await _refuse_other_databases(record)
        view = min(waiting, key=lambda each: each.role == "primary")
        await _renew_files(view.address)
        await _check(rolling, record, force, views)  # the rewrite may have taken long
        views = await rolling.restart_one(view)


async def _renew_files(address: Address) -> None:
    """Rewrites a node's snapshot and AOF. They may hold emptied databases, which cluster mode refuses."""

    async def ask(*words: str) -> Reply:
        reply = await connection.request(*words, timeout_ms=NODE_S * 1000)
        if isinstance(reply, ErrorReply):
            raise Failed(f"{address} answers {words[0]} with: {reply.text}")
        return reply

    try:
        async with connect(address) as connection:
            await _until_idle(connection)  # an interrupted attempt may have left one running
            values = await parameters(address, "dir", "dbfilename", "appendonly")
            if await trio.Path(values["dir"], values["dbfilename"]).is_file():
                await ask("SAVE")
            if values["appendonly"] == "yes":
                await ask("BGREWRITEAOF")
                if (await _until_idle(connection))["aof_last_bgrewrite_status"] != "ok":
                    raise Failed(f"{address} cannot rewrite its AOF: see its log")
    except (NoAnswer, BadView, Refused) as error:
        raise _Unanswered(f"{address} did not rewrite its files: {error}") from None


async def _until_idle(connection: Connection) -> Mapping[str, str]:
    """Waits until the node writes no snapshot and rewrites no AOF. Returns its INFO persistence.

    Raises:
        Failed: its disk fails for DISK_S. The node tries again and again, so it would never become idle.
    """
    disk_worked_s = trio.current_time()
    while True:
        info = parse_info(await connection.request("INFO", "persistence"), connection.address)
        if "1" not in map(info.get, BUSY_FIELDS):
            return info

        if not (failure := disk_failure(info)):
            disk_worked_s = trio.current_time()
        elif trio.current_time() > disk_worked_s + DISK_S:
            raise Failed(f"{connection.address} {failure}: see its log, and whether the disk is full")
        await trio.sleep(POLL_INTERVAL_S)


async def _refuse_other_databases(record: ClusterRecord) -> None:
    """Raises Failed if a database beyond `cluster-databases` has keys, which would be lost."""
    plan = record.plan(Path())
    unanswered = []
    for port in plan.node_ports:
        address = plan.address_of(port)
        try:
            found = parse_info(await call(address, "INFO", "keyspace"), address)
            count = int((await parameters(address, "cluster-databases"))["cluster-databases"])
        except (NoAnswer, BadView, Failed) as error:
            unanswered.append(f"cannot list the databases of node-{port}: {error}")
            continue  # the keys of another node may be the reason

        others = [f"{name} ({text.split(',')[0]})" for name, text in found.items() if int(name[2:]) >= count]
        if others:
            raise Failed(
                f"cluster-databases is {count}, and there are keys in {', '.join(others)}: move or delete"
                " them, or run grapevine restart --set cluster-databases=N first"
            )

    if unanswered:
        raise _Unanswered("; ".join(unanswered))
