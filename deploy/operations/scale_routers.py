"""`grapevine scale --routers N`: changes the number of routers behind a machine's ports.

The launcher or `grapevine apply` starts and stops them. This waits for them, and makes
the members forget those that have gone. The same command resumes after an interruption.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call_ok
from client.errors import Failed, NotYet
from client.inspection.discovery import members_at
from client.inspection.node_view import NodeView, observe, observe_all
from client.text import many
from client.topology import Address, parse_address
from deploy.launch.read import read_scaling
from deploy.launch.resolve import resolve
from deploy.local.access.own_login import enter_own
from deploy.local.child import log_path
from deploy.local.orders import WantedNodes, launcher_facts, reshape
from deploy.local.own_members import refuse_neighbours
from deploy.local.ports import check_ports
from deploy.local.record import existing_record
from deploy.local.resizing import answering_port
from deploy.local.spawn import last_line
from deploy.operations.rolling import HEALTHY_S, POLL_S
from deploy.operations.scale_memory import check_new_processes
from deploy.spec.options import UpOptions
from deploy.spec.own_ports import candidate_ports
from deploy.spec.plan import ClusterPlan, check_router_count

if TYPE_CHECKING:
    from deploy.local.report import Reporter

FORGET_MS: Final = 15_000  # the voters decide it


async def scale_routers(directory: Path, count: int, reporter: Reporter, *, dry_run: bool) -> None:
    """Returns when `count` routers serve the local cluster in this directory. Raises Failed."""
    record = existing_record(directory)
    plan = record.plan(directory)
    then = resolve(read_scaling(UpOptions(directory, routers=count), plan)).plan
    before = plan.router_count
    restarts = count > 1 and not record.own_ports
    if not (await launcher_facts(directory)).restarts and restarts:
        raise Failed(
            "the cluster runs with --no-restart, so its ports would close while the router restarts: use"
            " grapevine down, and up --routers"
        )

    enter_own(plan)
    await refuse_neighbours(plan)
    node = plan.address_of(await answering_port(plan))
    if count > before:
        await check_ports(then, [each.name for each in plan.processes()])
        await check_new_processes(plan, count - before)
    if count != before:
        also = ". The first one restarts, so its clients connect again" if restarts else ""
        reporter.note(f"from {before} to {many(count, 'router')} at port {record.router_port}{also}")
    if dry_run:
        reporter.note(f"would have {many(count, 'router')}")
        return

    if count != before:
        await reshape(
            directory, WantedNodes(plan.shards, plan.replicas, tuple(plan.node_ports), None, then.own_ports)
        )
        plan = then
    reporter.progress("waiting for the routers")
    await _wait_for_routers(plan)
    await _forget_former(plan, record.own_ports, node)
    reporter.note(f"port {record.router_port} has {many(count, 'router')}")


async def _wait_for_routers(plan: ClusterPlan) -> None:
    """Returns when each has the slot map, and knows the others."""
    routers = {plan.address_of(each.port): each for each in plan.router_processes()}
    deadline_s = trio.current_time() + HEALTHY_S
    while lagging := [at for at, view in (await observe_all(routers)).items() if not _serves(view, plan)]:
        if trio.current_time() > deadline_s:
            process = routers[lagging[0]]
            log = log_path(plan, process)
            raise Failed(f"{process.name} does not serve: {last_line(log)} (log: {log})")
        await trio.sleep(POLL_S)


def _serves(view: NodeView | str, plan: ClusterPlan) -> bool:
    if isinstance(view, str) or not view.covers_all_slots:
        return False
    known = view.info.get("grapevine_sibling_ports", "").split(",")
    return all(str(port) in known for port in plan.own_ports if port != view.address.port)


async def _forget_former(plan: ClusterPlan, before: tuple[int, ...], node: Address) -> None:
    """Removes the routers that the launcher has stopped, once gossip has noticed their end."""
    view = await observe(node)
    hosts = {plan.address_of(plan.router_port).host, view.announced_host}

    def is_former(at: Address) -> bool:
        is_own_port = at.port in before or at.port in candidate_ports(plan.router_port)
        return at.host in hosts and is_own_port and at.port not in plan.router_ports

    deadline_s = trio.current_time() + HEALTHY_S
    while True:
        await _forget_dead(view, is_former)
        # One that answers belongs to somebody else.
        listed = await observe_all(filter(is_former, view.routers))
        if not (ended := [at for at, each in listed.items() if isinstance(each, str)]):
            return
        if trio.current_time() > deadline_s:
            raise Failed(f"the members still list the router {ended[0]}: run the command again")
        await trio.sleep(POLL_S)
        view = await observe(node)


async def _forget_dead(view: NodeView, is_former: Callable[[Address], bool]) -> None:
    for member_id, address in _dead_routers(view).items():
        if is_former(address):
            try:
                await call_ok(view.address, "CLUSTER", "FORGET", member_id, timeout_ms=FORGET_MS)
            except Refused as error:
                if "Unknown node" not in str(error):
                    raise Failed(f"{address} is still a member: {error}. Run the command again") from None


def _dead_routers(view: NodeView) -> Mapping[str, Address]:
    entries = (each.partition("@") for each in view.info.get("grapevine_routers_down", "").split(",") if each)
    return {member_id: parse_address(address) for member_id, _, address in entries}


async def settle_routers(address: Address, count: int, reporter: Reporter, *, dry_run: bool) -> None:
    """For a cluster that runs elsewhere. Raises Failed unless each machine with routers runs `count`."""
    check_router_count(count)
    views = [each for each in (await members_at(address)).values() if isinstance(each, NodeView)]
    running = Counter(each.address.host for each in views if each.role == "router")
    node = next((each for each in views if each.role != "router"), None)
    if node is None or not running:
        raise Failed(f"no {'router' if node else 'node'} of the cluster answers: see grapevine status")
    for host, found in running.items():
        if found != count:
            raise Failed(
                f"{host} runs {many(found, 'router')}, and this command starts and stops none there: set"
                f" routers = {count} for grapevine apply, or use --dir for a local cluster"
            )
    if silent := [
        at for at in node.routers if at.host in running and all(at != each.address for each in views)
    ]:
        raise NotYet(f"the members have yet to notice that {silent[0]} has stopped: try again in a moment")
    former = [at for at in _dead_routers(node).values() if at.host in running]
    if not dry_run:
        await _forget_dead(node, former.__contains__)
    for each in former:
        reporter.note(f"{'would remove' if dry_run else 'removed'} the stopped router {each}")
    reporter.note(f"each machine has {many(count, 'router')}")
