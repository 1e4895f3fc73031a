"""`grapevine scale --url` for members that have joined each other and have no slots: it forms the cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call_ok
from client.errors import Failed
from client.inspection.discovery import discover
from client.inspection.node_view import NodeView
from client.text import some
from client.topology import Address
from deploy.operations.roles import FirstRoles, first_roles, planned_nodes
from gossip.shape import Shape
from node.slots.shape_planner import PlannedNode

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

POLL_INTERVAL_S: Final = 0.3
JOIN_S: Final = 60.0  # time for newly started processes to join
STEADY_S: Final = 2.5  # longer than a member's pause between two attempts to join
ORDER_MS: Final = 15_000  # timeout of a command that needs a vote


async def form(
    views: Sequence[NodeView], shape: Shape, reporter: InteractiveReporter, *, dry_run: bool
) -> None:
    """Shows the roles of the members that `wait_for_nodes` found, and assigns all slots and replicas.

    Raises:
        Failed: a member refuses.
    """
    if shape.shards > 1 and any(view.plain for view in views):
        raise Failed("cluster mode is disabled here, so there is one shard")
    nodes = planned_nodes(views, hosts_as_zones=True)
    roles = first_roles(nodes, shape)
    reporter.note(f"forming {shape}")
    reporter.rows(("slots", "primary", "replicas"), _rows(nodes, roles))
    if dry_run:
        return
    places = {view.id: view.address for view in views}
    slot_map = [word for primary, bounds in roles.slots.items() for word in (primary, *bounds)]
    for primary in roles.slots:
        await _order(places[primary], "ADDSHARD")
    await call_ok(places[next(iter(roles.slots))], "CLUSTER", "ASSIGNSLOTS", *slot_map, timeout_ms=ORDER_MS)
    for replica, primary in roles.replicas.items():
        await _order(places[replica], "REPLICATE", primary)


async def wait_for_nodes(
    address: Address, shape: Shape, reporter: InteractiveReporter, stop: trio.Event
) -> list[NodeView]:
    """All members, once there are enough nodes, all know each other, and that has held for STEADY_S.

    Returns at once if the member at `address` joins a cluster that has slots, or at `stop`.

    Raises:
        Failed: not within JOIN_S.
    """
    deadline_s = trio.current_time() + JOIN_S
    before: set[str] = set()
    since_s = trio.current_time()
    while not stop.is_set():
        _, seen = await discover(address)
        views = [view for view in seen.values() if isinstance(view, NodeView)]
        if any(view.ranges for view in views):
            return views
        nodes = [view for view in views if view.role != "router"]
        ids = {view.id for view in nodes}
        strangers = [str(view.address) for view in views if not ids <= view.known_ids]
        if ids != before or strangers:
            before, since_s = ids, trio.current_time()
        if len(nodes) >= shape.nodes and trio.current_time() - since_s >= STEADY_S:
            return views
        lack = f"{shape} need {shape.nodes} nodes, and {len(nodes)} have joined"
        silent = [str(at) for at, view in seen.items() if isinstance(view, str) and at != address]
        if silent:
            lack = f"{some(silent)} have joined, but do not answer this command"
        if trio.current_time() > deadline_s:
            if silent and len(nodes) < shape.nodes:
                raise Failed(
                    f"{lack}: run it where it reaches each node. For containers, that is in the router's:"
                    " docker compose exec (docs/operate/containers.md)"
                )
            if len(nodes) >= shape.nodes:
                raise Failed(
                    f"the members do not all reach each other: check the bus ports of {some(strangers)}"
                )
            raise Failed(
                f"{lack} ({', '.join(sorted(str(view.address) for view in nodes)) or 'none'}): see the logs"
                " of the others, and check that their bus ports are open for TCP and UDP"
            )
        reporter.progress(lack if len(nodes) < shape.nodes else "waiting for the members to find each other")
        await trio.sleep(POLL_INTERVAL_S)
    return []


async def _order(address: Address, *words: str) -> None:
    """Repeats a CLUSTER command until the node accepts it: gossip may not have reached it yet."""
    deadline_s = trio.current_time() + ORDER_MS / 1000
    while True:
        try:
            await call_ok(address, "CLUSTER", *words, timeout_ms=ORDER_MS)
        except Refused:
            if trio.current_time() > deadline_s:
                raise
            await trio.sleep(POLL_INTERVAL_S)
        else:
            return


def _rows(nodes: list[PlannedNode], roles: FirstRoles) -> list[tuple[str, str, str]]:
    names = {node.id: node.name for node in nodes}
    return [
        (
            f"{first}-{last}",
            names[primary],
            ", ".join(names[replica] for replica, of in roles.replicas.items() if of == primary),
        )
        for primary, (first, last) in roles.slots.items()
    ]
