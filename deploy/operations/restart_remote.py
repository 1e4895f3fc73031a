"""`grapevine restart --url`: a rolling restart of a cluster that systemd or a container engine supervises.

One process at a time gets SHUTDOWN, and its supervisor starts it again, with the files and the version that
are installed by then. A new `run_id` at the same address shows that it is back.

The routers on applications' hosts come last, and one that is off is skipped.

New files may be the remedy for an unhealthy cluster. Then its troubles are borne, as long as no further one
appears. All processes must still answer, and a primary needs a replica in sync or its files.
"""

from __future__ import annotations

import contextlib
import shlex
import subprocess
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.call import connect
from client.connection import TIMEOUT_MS, ConnectionLost
from client.errors import Failed
from client.inspection.app_hosts import app_routers
from client.inspection.discovery import discover, explain_no_answer
from client.inspection.health import SPARES_ALLOWED, find_troubles
from client.inspection.member_health import ProblemKind, majority_problem
from client.inspection.node_view import NodeView, observe_all
from client.resp import ErrorReply
from client.settings import own_parameters
from client.topology import Address
from deploy.local.spawn import describe_exit, last_words
from deploy.local.stopping import ADD_REPLICAS_OR_FORCE, Unsaved, find_unsaved, refuse_data_loss
from deploy.operations.rolling import (
    END_S,
    HEALTHY_S,
    ORDER,
    POLL_S,
    SETTLE_S,
    LoadingWatch,
    Unhealthy,
    count_problems,
    describe_changes,
    is_in_sync,
    is_led,
    wait_healthy,
    wait_out_leases,
)
from deploy.spec.plan import OWN_PORTS_OFFSET
from node.engine.requests.reply import POLL_NAME
from node.version import numbers_of

if TYPE_CHECKING:
    from deploy.local.report import Reporter

_REMEDY_OF_APPLY: Final = "give it a replica first, or run grapevine config set appendonly yes"


async def restart_remote(
    address: Address,
    words: Sequence[str],
    reporter: Reporter,
    stop: trio.Event,
    *,
    force: bool,
    dry_run: bool,
    only: Collection[Address] | None = None,
    own_ways: Mapping[Address, Callable[[], Awaitable[None]]] | None = None,
    then: Mapping[str, str] | None = None,
) -> int:
    """Returns 0 when every process has restarted and the cluster is healthy.

    Args:
        address: of any member.
        words: a command that restarts the process at {host} and {port}; empty for SHUTDOWN.
        force: also restart a node whose data would be lost.
        only: the members to restart, if not all.
        own_ways: for some members, what restarts them instead.
        then: the nodes' parameters, if they have new files. The cluster then need not be healthy.
    """
    borne = await _lasting_problems(address, reporter) if then is not None else Counter()
    first, seen = await discover(address)
    if isinstance(first, str):
        raise Failed(explain_no_answer(address, first))
    if not first.cluster or not first.ranges or not all(isinstance(each, NodeView) for each in seen.values()):
        troubles = "; ".join(find_troubles(seen, SPARES_ALLOWED))
        raise Failed(f"the cluster is not healthy, so nothing is restarted: {troubles}")

    of_apps = app_routers(seen)
    servers = [each for each in seen if each not in of_apps]
    views = await wait_healthy(servers, borne=borne)
    waiting = {*views, *of_apps}
    process_count = len(waiting)
    if only is not None:
        waiting &= set(only)
    remedy = ADD_REPLICAS_OR_FORCE if then is None else _REMEDY_OF_APPLY

    restarted: list[NodeView] = []
    while waiting:
        if stop.is_set():
            reporter.note(f"interrupted: {', '.join(sorted(map(str, waiting)))} have not restarted")
            return 130
        for each in () if force else sorted(waiting - of_apps):
            await refuse_data_loss(views[each], views.values(), str(each), then, (), remedy)
        order = sorted(waiting - of_apps, key=lambda at: (ORDER.index(views[at].role), at))
        order += sorted(waiting & of_apps)
        if dry_run:
            reporter.note(f"would restart {', '.join(map(str, order))}")
            return 0

        waiting.remove(at := order[0])
        view = (await observe_all([at], TIMEOUT_MS))[at] if at in of_apps else views[at]
        if isinstance(view, str):
            reporter.note(f"skipped {at} on an application's host ({view}). If it runs, restart it there")
            continue

        if borne:
            await _refuse_last_copy(view, views, then)
        before = await own_parameters(view)
        reporter.progress(f"restarting {view.address}")
        if own_ways and at in own_ways:
            await own_ways[at]()
        elif words:
            await _run(words, view)
        else:
            await _shut_down(view.address)
        new = await _wait_for_restart(view)
        if at not in of_apps:
            await wait_healthy(servers, borne=borne)
            await wait_out_leases(at)
        views = await wait_healthy(dict.fromkeys([*servers, at]), borne=borne)

        restarted.append(new)
        version = new.version
        upgraded = "" if version == view.version else f"; version {view.version} -> {version}"
        changes = describe_changes(before, await own_parameters(new))
        reporter.note(f"{view.address} restarted{upgraded}{changes}")

    versions = " and ".join(sorted({view.version for view in restarted}, key=numbers_of))
    share = "all" if len(restarted) == process_count else f"{len(restarted)} of"
    state = "still has troubles" if count_problems(views) else "is healthy"
    reporter.note(
        f"{share} {process_count} processes have restarted, and the cluster {state} (version {versions})"
    )
    return 0


async def _lasting_problems(address: Address, reporter: Reporter) -> Counter[ProblemKind]:
    """Waits until all members answer, and a while for their health. Raises Unhealthy."""
    reporter.progress("waiting until the cluster is healthy")
    _, seen = await discover(address)
    of_apps = app_routers(seen)
    servers = [each for each in seen if each not in of_apps]
    await wait_healthy(servers, only_answers=True)

    try:
        await wait_healthy(servers, limit_s=SETTLE_S)
    except Unhealthy as error:
        reporter.note(f"the cluster is not healthy, which the change may fix: {error.troubles}")
        return count_problems(await wait_healthy(servers, only_answers=True))
    return Counter()


async def _refuse_last_copy(
    view: NodeView, views: Mapping[Address, NodeView], then: Mapping[str, str] | None
) -> None:
    """In an unhealthy cluster, a replica need not be able to take over, and a primary need not have data."""
    linked = (each for each in views.values() if each.role == "replica" and each.link_up)
    able = [each for each in linked if not majority_problem(each.info) and await is_in_sync(each)]
    await refuse_data_loss(view, able, str(view.address), then, (), _REMEDY_OF_APPLY)
    if view.role == "replica" and view.keys and not is_led(view, views):
        raise Failed(f"{view.address} may have its shard's only copy, so it stays: see grapevine status")


async def _shut_down(address: Address) -> None:
    with contextlib.suppress(ConnectionLost):  # it exits without a reply
        async with connect(address) as process:
            await process.request("HELLO", 2, "SETNAME", POLL_NAME)  # or a drop-in would end as a whole
            reply = await process.request("SHUTDOWN")
        if isinstance(reply, ErrorReply):
            raise Failed(f"{address} refuses to shut down: {reply.text}")


async def _run(words: Sequence[str], view: NodeView) -> None:
    """Runs the user's command without a shell, so an announced address cannot add one of its own."""
    kind = "router" if view.role == "router" else "node"
    # The unit of a machine's first router has its name from the shared port.
    is_first = (
        view.number("grapevine_router_votes") or view.address.port == view.client_port + OWN_PORTS_OFFSET
    )
    port = view.client_port if is_first else view.address.port
    for name, value in (("host", view.address.host), ("port", str(port)), ("kind", kind)):
        words = [word.replace(f"{{{name}}}", value) for word in words]
    try:
        done = await trio.run_process(words, capture_stdout=True, stderr=subprocess.STDOUT, check=False)
    except OSError as error:
        raise Failed(f"--exec: {words[0]}: {error.strerror}") from None
    if done.returncode:
        output = last_words(done.stdout.decode(errors="replace"))
        raise Failed(f"{shlex.join(words)} {describe_exit(done.returncode)}: {output or 'no output'}")


async def _wait_for_restart(old: NodeView) -> NodeView:
    """Returns the view of another process, once that answers at this member's address.

    Raises:
        Failed: the old one does not end, or no new one starts.
    """
    address = old.address
    began_s = answered_s = trio.current_time()
    loading = LoadingWatch()
    while True:
        view = (await observe_all([address], TIMEOUT_MS))[address]
        now_s = trio.current_time()
        if isinstance(view, NodeView):
            if view.info["run_id"] != old.info["run_id"]:
                return view
            answered_s = now_s
            if await find_unsaved(address) is Unsaved.REFUSED:
                raise Failed(f"{address} cannot save its data, so it does not exit: see its log")
            # A node that is not saving ends within seconds.
            if now_s - began_s > (
                END_S if view.info.get("grapevine_shutdown") == Unsaved.SAVING.value else HEALTHY_S
            ):
                raise Failed(f"{address} is still the same process: see its log, or check --exec")
        elif loading.sees_progress({address: view}):
            answered_s = now_s
        elif now_s - answered_s > HEALTHY_S:
            raise Failed(
                f"{address} has not come back, so no other process is stopped ({view}). See its log. Its"
                " supervisor must restart it after a clean exit: Restart=always for systemd, restart:"
                " unless-stopped for Docker"
            )
        await trio.sleep(POLL_S)
