"""`grapevine scale --nodes N`: adds or removes memcached nodes and updates auto discovery.

The configuration endpoint lists a new node once it answers, and drops a node before it stops. The keys of a
removed node are lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.resp import ErrorReply
from deploy.local.access.own_login import enter_own
from deploy.local.orders import launcher_facts, supervised_record
from deploy.local.record import existing_record
from deploy.operations.scale_local import ports_for_new_nodes, resize
from deploy.operations.scale_memory import check_new_processes
from deploy.spec.arguments import memcached_nodes
from deploy.spec.plan import SHARDS_MAX, ClusterPlan
from gossip.shape import Shape
from node.backups.primaries import first_failure

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

POLL_INTERVAL_S: Final = 0.05
START_S: Final = 45.0  # time for new nodes to answer
HEARD_S: Final = 1.0  # delay between delisting a node and stopping it, for requests in flight


def scale_nodes(
    directory: Path, count: int | None, reporter: InteractiveReporter, *, dry_run: bool, ending: Sequence[int]
) -> int:
    """Returns 0 when there are `count` nodes. Raises Failed.

    Args:
        count: None keeps the current number.
        ending: the ports of the nodes to remove; by default the newest.
    """
    record = existing_record(directory)
    plan = record.plan(directory)
    ports = plan.node_ports
    wanted = len(ports) if count is None else count
    if not 1 <= wanted <= SHARDS_MAX:
        raise Failed(f"--nodes {wanted}: choose 1 to {SHARDS_MAX}")
    supervised_record(directory)
    if wanted == len(ports):
        reporter.note(f"there are {wanted} nodes already")
        return 0

    enter_own(plan)
    if wanted < len(ports):
        then = _fewer(ports, wanted, ending)
    else:
        trio.run(check_new_processes, plan, wanted - len(ports))
        then = tuple(sorted([*ports, *ports_for_new_nodes(plan, wanted - len(ports))]))

    changed = sorted({*ports} ^ {*then})
    verb = "start" if wanted > len(ports) else "stop and lose their data"
    reporter.note(f"to {wanted} nodes: {', '.join(f'node-{port}' for port in changed)} {verb}")
    if wanted < len(ports) and not reporter.goes_on(destroys=True):
        return 1
    if not dry_run:
        trio.run(_change, plan, then)
        reporter.note(f"there are {wanted} nodes")
    return 0


def _fewer(ports: Sequence[int], count: int, ending: Sequence[int]) -> tuple[int, ...]:
    """The ports that stay: without `ending`, then without the newest. Repeating the call is harmless."""
    staying = [port for port in ports if port not in ending]
    if len(staying) < count:
        raise Failed(f"--ending would leave {len(staying)} nodes, but --nodes is {count}: name fewer")
    if len(staying) > count and (unknown := [port for port in ending if port not in ports]):
        raise Failed(f"--ending: there is no node-{unknown[0]}, and another node would lose its keys instead")
    return tuple(staying[:count])


async def _change(plan: ClusterPlan, ports: tuple[int, ...]) -> None:
    await launcher_facts(plan.directory)  # no node must be delisted for an order that it would refuse
    if len(ports) < plan.node_count:
        await _announce_nodes(plan, ports)
        await trio.sleep(HEARD_S)

    await resize(plan, Shape(len(ports), 0), ports)
    await _announce_nodes(plan, ports)


async def _announce_nodes(plan: ClusterPlan, ports: Sequence[int]) -> None:
    """Makes the nodes at these ports list each other in auto discovery."""
    nodes = memcached_nodes(plan, ports)
    with trio.move_on_after(START_S) as limit, first_failure():
        async with trio.open_nursery() as nursery:
            for port in ports:
                nursery.start_soon(_announce_to, plan, port, nodes)
    if limit.cancelled_caught:
        raise Failed(f"not all nodes answer within {START_S:.0f} s; logs: {plan.directory}/*/node.log")


async def _announce_to(plan: ClusterPlan, port: int, nodes: str) -> None:
    address = plan.address_of(port)
    while True:
        try:
            reply = await call(address, "CONFIG", "SET", "memcached-nodes", nodes)
        except NoAnswer:
            await trio.sleep(POLL_INTERVAL_S)
            continue
        if isinstance(reply, ErrorReply):
            raise Failed(f"{address} rejected the list of nodes: {reply.text}")
        return
