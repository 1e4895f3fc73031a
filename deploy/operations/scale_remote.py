"""`grapevine scale --url`: sets the target shape of a cluster that has no local launcher.

The nodes converge on that shape. The operator starts missing nodes and stops spare ones. Members without
any slots get their first roles from scale_first.py.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import ConnectionLost, NotConnected
from client.errors import Failed, Obstacle, obstacle_of
from client.inspection.app_hosts import servers_among
from client.inspection.discovery import BUSY_TIMEOUT_MS, discover, explain_no_answer, members_at
from client.inspection.finding import Finding
from client.inspection.health import SPARES_ALLOWED, find_troubles
from client.inspection.member_health import disk_trouble
from client.inspection.node_view import NodeView, observe, observe_all
from client.resp import ErrorReply
from client.topology import Address, BadView
from deploy.advice.parameter_checks import check_parameters
from deploy.backups.hand_over import hand_over_backups, stranded_backups
from deploy.following.way_back import check_outside_replicas
from deploy.local.reshaping import dead_nodes, foresee, missed_replicas, nodes_of, shape_of
from deploy.operations.consent import is_accepted
from deploy.operations.placement import repair_placement, replace_replica
from deploy.operations.rebalancing import check_copies, room_warning, see
from deploy.operations.roles import next_trade, planned_nodes
from deploy.operations.rolling import wait_healthy
from deploy.operations.scale_first import form, wait_for_nodes
from gossip.shape import Shape

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter, Reporter

SHAPE_TIMEOUT_MS: Final = 15_000  # the node waits for a vote, or is busy moving slots
POLL_INTERVAL_S: Final = 0.3
START_S: Final = 30.0
LINK_S: Final = 10.0  # for a new replica to connect; copying the data does not count
FIRST_REPLICAS: Final = 1  # as with `grapevine up`
STILL_S: Final = 5.0  # without progress for this long, all members are asked about their disks
CALM_S: Final = 3.0  # after a shape change, pods need a moment to offer to leave, which causes more moves
MORE: Final = "needed"  # the last word of the to-do text when only nodes are missing


async def want(
    address: Address,
    shards: int | None,
    replicas: int | None,
    reporter: InteractiveReporter,
    stop: trio.Event,
    *,
    dry_run: bool,
    agreed: Collection[Finding] = (),
) -> int:
    """Returns 0 when the cluster has that shape. None keeps a number. Raises Failed or Interrupted.

    Args:
        agreed: see `is_accepted`.
    """
    joined = [await _first_view(address, reporter)]
    if joined[0].cluster and not joined[0].ranges:
        if shards is None:
            raise Failed("these members have no slots yet: form a cluster with --shards N --replicas N")
        shape = Shape(shards, FIRST_REPLICAS if replicas is None else replicas)
        joined = await wait_for_nodes(address, shape, reporter, stop)
        if stop.is_set():
            return 130
    if joined[0].cluster and not any(view.ranges for view in joined):
        await form(joined, shape, reporter, dry_run=dry_run)
        if dry_run:
            return 0
    else:
        seen = await _wait_for_syncs(address, reporter, stop)
        if stop.is_set():
            return 130
        views = list((await see(address, seen=seen, needs_slots=False, needs_all=False)).values())
        there = shape_of(views, shards)
        shape = Shape(
            there.shards if shards is None else shards, there.replicas if replicas is None else replicas
        )
        nodes, moves = foresee(nodes_of(dict(enumerate(sorted(views, key=_by_port))), {}), shape)
        if dead := dead_nodes(views):
            check_copies(missed_replicas(views, moves, shape.replicas))
        reporter.note(f"from {there} to {shape}")
        if warning := await room_warning(nodes, moves, views):
            reporter.note(warning)
        for line in dead:
            reporter.note(f"{line.address} is down, so it does not count")
        findings = await check_shape(views, shape)
        if not await is_accepted(reporter, findings, stop, has_warned=bool(warning), agreed=agreed):
            return 1
        if dry_run:
            if shape == there:  # else the roles are not known yet
                await repair_placement(address, reporter, stop, dry_run=True)
            return 0
        if not dead:
            await _spread(views, shape, reporter, stop)
    status = await reach(address, shape, reporter, stop)
    if status == 0:
        await prepare_surplus(address, shape, reporter)
        await repair_placement(address, reporter, stop, dry_run=False)
    return status


async def check_shape(views: Sequence[NodeView], shape: Shape) -> list[Finding]:
    """What needs consent before these members get this shape, besides the room for the data."""
    members = {view.address: view for view in views}
    findings = await check_parameters(members, {}, replicas=shape.replicas)
    findings += check_outside_replicas(members, shape.shards)
    if any(view.owned for view in views) and shape.nodes < shape_of(views, None).nodes:
        findings += await stranded_backups(views, [str(line.address) for line in dead_nodes(views)])
    return findings


async def prepare_surplus(address: Address, shape: Shape, reporter: Reporter) -> list[str]:
    """The operator may stop any node without slots next, so none of them may keep a part of a backup.

    Returns:
        The failures of `hand_over_backups`.
    """
    views = (await discover(address))[1].values()
    nodes = [each for each in views if isinstance(each, NodeView) and each.role != "router"]
    if (surplus := len(nodes) - shape.nodes) <= 0:
        return []

    primaries = [each for each in nodes if each.owned]
    failures = await hand_over_backups([each for each in nodes if not each.owned], primaries, reporter)
    reporter.note(f"surplus nodes: {surplus}. They stay members until you remove them")
    return failures


def _by_port(view: NodeView) -> tuple[int, str]:
    """The order in which the members number themselves when they plan."""
    return view.address.port, view.id


async def _first_view(address: Address, reporter: Reporter) -> NodeView:
    """The first member's view. It retries a closed port, because the processes may have just started."""
    deadline_s = trio.current_time() + START_S
    while isinstance(view := (await observe_all([address], BUSY_TIMEOUT_MS))[address], str):
        if obstacle_of(view) not in (Obstacle.REFUSED, Obstacle.TIMEOUT) or trio.current_time() > deadline_s:
            raise Failed(explain_no_answer(address, view))
        reporter.progress(f"waiting for {address} to start")
        await trio.sleep(POLL_INTERVAL_S)
    return view


async def _wait_for_syncs(
    address: Address, reporter: Reporter, stop: trio.Event
) -> dict[Address, NodeView | str]:
    """Waits while newly joined nodes take their roles. It does not wait for members that are down.

    Returns:
        The members' last answers. New ones might already show the next node's sync.
    """
    deadline_s = trio.current_time() + LINK_S
    while True:
        seen = await members_at(address)
        views = [view for view in seen.values() if isinstance(view, NodeView) and view.cluster]
        troubles = find_troubles(seen, SPARES_ALLOWED)
        if not troubles or len(views) < len(seen):
            return seen

        if any(view.loading for view in views):
            deadline_s = trio.current_time() + LINK_S
        if stop.is_set() or trio.current_time() >= deadline_s:
            return seen

        reporter.progress(f"waiting: {troubles[0]}")
        await trio.sleep(POLL_INTERVAL_S)


async def _spread(views: list[NodeView], shape: Shape, reporter: Reporter, stop: trio.Event) -> None:
    """Trades nodes without a role for replicas in other zones. No shard loses a copy."""
    for _ in range(len(views)):  # pods choose roles by themselves, and may undo a trade
        trade = next_trade(planned_nodes(views), shape)
        if trade is None:
            break
        places = {view.id: view.address for view in views}
        newcomer = places[trade.newcomer.id]
        reporter.note(
            f"{newcomer} replaces the replica {trade.freed.name}, to keep copies in different zones"
        )
        await replace_replica(newcomer, trade.primary.id, places[trade.freed.id], reporter, stop)
        views = list((await wait_healthy(servers_among(views))).values())


async def _disk_trouble(address: Address) -> str:
    try:
        seen = await members_at(address)
    except Failed:  # the next poll reports that
        return ""
    return disk_trouble(view for view in seen.values() if isinstance(view, NodeView))


async def reach(address: Address, shape: Shape, reporter: Reporter, stop: trio.Event) -> int:
    """Sets the wanted shape, and reports the progress. Returns 0 when the cluster has that shape.

    Raises:
        Failed, NotConnected, ConnectionLost, BadView: the shape was not reached.
    """
    reply = await call(address, "CLUSTER", "SHAPE", shape.shards, shape.replicas, timeout_ms=SHAPE_TIMEOUT_MS)
    if isinstance(reply, ErrorReply):
        raise Failed(f"{address}: {reply.text}")
    calm = 0
    to_do, trouble, asked_s = "", "", trio.current_time()
    while not stop.is_set():
        try:
            target = (await observe(address, SHAPE_TIMEOUT_MS)).shape
        except (NotConnected, ConnectionLost, BadView) as error:
            raise Failed(f"{error}. The cluster keeps the target of {shape}, and goes on scaling") from None
        if target is None or (target.shards, target.replicas) != (shape.shards, shape.replicas):
            raise Failed("another client has changed the target topology")
        calm = calm + 1 if not target.to_do else 0
        if calm * POLL_INTERVAL_S >= CALM_S:
            reporter.note(f"the cluster has {shape}")
            return 0
        if target.to_do.endswith(MORE):
            raise Failed(f"{target.to_do} for {shape}: start them, and scaling continues automatically")

        if target.to_do != to_do:
            to_do, trouble, asked_s = target.to_do, "", trio.current_time()
        elif trio.current_time() - asked_s > STILL_S:
            trouble, asked_s = await _disk_trouble(address), trio.current_time()
        reporter.progress(f"scaling to {shape}: {to_do or 'final check'}" + f"; {trouble}" * bool(trouble))
        await trio.sleep(POLL_INTERVAL_S)
    reporter.note("scaling continues in the background; grapevine status shows the progress")
    return 130
