"""Runs the router for its vote alone, while a start keeps the clients out.

The router may be the only voter, as with a single node. No node then leads without it. So it first runs at a
port that no client knows.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import trio

from client.ports import reserve_ports
from deploy.local.access.tls_files import read_drop_in_tls
from deploy.local.adoption import Adopted, running_as
from deploy.local.child import Spawner, log_path
from deploy.local.launched import Launched
from deploy.local.member_states import state_shows, voter_set_in
from deploy.local.record import Started
from deploy.local.spawn import last_line
from deploy.local.supervision import TERMINATE_MS
from deploy.processes import identify
from deploy.spec.plan import ENDPOINT_PARAMETERS, PROXY_PORT, ClusterPlan, ProcessPlan
from gossip.saved_state import SavedState
from node.config.service_parameters import LOCAL_CONFIG, LOCAL_PORT, UNIX_SOCKETS

WITNESS: Final = "witness"  # its role in cluster.json
_FOR_CLIENTS: Final = frozenset(
    {PROXY_PORT, LOCAL_CONFIG, LOCAL_PORT, "http-port", *ENDPOINT_PARAMETERS, *UNIX_SOCKETS}
)


async def run_witness(cluster: Launched, spawner: Spawner, task_status: trio.TaskStatus[None]) -> None:
    """Starts one if it is needed, and fails the start if it exits. A cancellation leaves it running."""
    router = cluster.plan.router()
    if (
        router is None
        or running_as(cluster.plan, router, cluster.record)
        or not _is_needed(cluster.plan, router)
    ):
        task_status.started()
        return

    try:
        plan = _without_clients(cluster.plan)
        router = replace(router, port=plan.router_port)
        with trio.CancelScope(shield=True):  # a stop finds it by the record
            process = await spawner.spawn(
                Launched(plan, cluster.record, cluster.reporter, cluster.stage), router
            )
    except OSError as error:
        cluster.fail(f"{router.name} cannot be started ({error})")
        await trio.sleep_forever()

    if (key := identify(process.pid)) is not None:
        cluster.set_record(
            cluster.record.with_started(Started(router.name, "router", router.port, WITNESS, key))
        )
    task_status.started()

    await process.wait()
    log = log_path(plan, router)
    cluster.fail(f"{router.name} has exited: {last_line(log)} (log: {log})")


async def end_witness(cluster: Launched) -> None:
    """Ends it if there is one, also that of a launcher that has died."""
    for each in cluster.record.started:
        if each.role == WITNESS:
            process = Adopted(each.key)
            process.terminate()
            with trio.move_on_after(TERMINATE_MS / 1000):
                await process.wait()
            process.kill()
            await process.wait()


def _is_needed(plan: ClusterPlan, router: ProcessPlan) -> bool:
    """Whether a process knows a set of voters whose majority may depend on a single one."""

    def is_fragile(state: SavedState) -> bool:
        if (voter_set := voter_set_in(state)) is None:
            return False
        voters = set(voter_set.everyone())
        return not all(voter_set.has_quorum(voters - {each}) for each in voters)

    has_joined = state_shows(plan, router, lambda state: bool(state.members))
    return has_joined and any(state_shows(plan, each, is_fragile) for each in (router, *plan.nodes()))


def _without_clients(plan: ClusterPlan) -> ClusterPlan:
    """Raises OSError if no port is free."""
    port = reserve_ports(1).start
    while port in (*plan.node_ports, *plan.router_ports):
        port = reserve_ports(1).start

    settings = plan.settings.without(_FOR_CLIENTS)
    if read_drop_in_tls(plan.directory) is not None:  # it may have a plain port beside its TLS port
        settings = settings.then("port=0")
    return replace(plan, router_port=port, own_ports=(), memcached_port=0, endpoints=None, settings=settings)
