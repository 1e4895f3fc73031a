"""Makes the survivors a working cluster after a majority of the voters is lost for good.

gossip/recovery_plan.py decides. This module asks the members, and sends the order.
"""

from __future__ import annotations

import secrets
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.health import SPARES_ALLOWED, find_troubles
from client.inspection.member_health import ProblemKind
from client.inspection.node_view import NodeView, Views, observe_all
from client.inspection.survivors import Survey, survey_members
from client.resp import ErrorReply
from client.topology import Address
from gossip.messages import ID_BYTES
from gossip.recovery_plan import (
    RecoveryPlan,
    RecoveryUnclear,
    plan_recovery,
)

if TYPE_CHECKING:
    from deploy.local.report import Reporter

UNCLEAR_S: Final = 20.0  # survivors need three leases to notice that the others are gone
SERVING_S: Final = 60.0
POLL_S: Final = 0.2
RUN_AGAIN: Final = "Run grapevine recover again"


async def find_plan(address: Address, reporter: Reporter) -> tuple[Survey, RecoveryPlan]:
    """Asks the survivors, and plans their recovery. Raises Failed or RecoveryRefused."""
    deadline_s = trio.current_time() + UNCLEAR_S
    reporter.progress("looking for survivors")
    while True:
        survey = await survey_members(address)
        reports, unix_ms = list(survey.reports.values()), time.time_ns() // 1_000_000
        try:
            return survey, plan_recovery(reports, survey.refusals, secrets.token_hex(ID_BYTES), unix_ms)
        except RecoveryUnclear:
            if trio.current_time() >= deadline_s:
                raise
        reporter.progress("waiting until the survivors agree on which members are lost")
        await trio.sleep(POLL_S)


async def renew_plan(
    address: Address, confirmed: RecoveryPlan, reporter: Reporter
) -> tuple[Survey, RecoveryPlan]:
    """Like `find_plan`, but it raises Failed if the outcome differs from what the operator has confirmed."""
    survey, plan = await find_plan(address, reporter)
    if _outcome(plan) != _outcome(confirmed):
        raise Failed(f"the survivors have changed meanwhile, and nothing was done. {RUN_AGAIN}")
    return survey, plan


def _outcome(plan: RecoveryPlan) -> object:
    """The parts of a plan that the operator confirms."""
    shards = [(each.ranges, [copy.id for copy in each.copies[:1]], each.missing) for each in plan.shards]
    return [each.id for each in plan.targets], shards


async def carry_out(survey: Survey, plan: RecoveryPlan, reporter: Reporter) -> Views:
    """Sends the plan's order. Returns the survivors' views when they serve. Raises Failed."""
    order = plan.order
    for target in plan.targets:
        where = survey.addresses[target.id]
        reporter.progress(f"moving {where} into the recovered cluster")
        try:
            reply = await call(where, "CLUSTER", "RECOVERY", "APPLY", order.encode())
        except NoAnswer as error:
            raise Failed(f"the recovery was interrupted: {error}. {RUN_AGAIN}") from None
        if isinstance(reply, ErrorReply):
            raise Failed(f"{where}: {reply.text.removeprefix('ERR ')}. {RUN_AGAIN}")
        order = replace(order, begun=True)
    return await _until_serving([survey.addresses[each.id] for each in plan.survivors.reports], reporter)


async def _until_serving(addresses: list[Address], reporter: Reporter) -> dict[Address, NodeView | str]:
    """Waits until the survivors serve. It does not wait for full syncs, which may take long."""
    deadline_s = trio.current_time() + SERVING_S
    while True:
        views = await observe_all(addresses)
        ready = {where: each for where, each in views.items() if not _is_syncing(each)}
        troubles = find_troubles(ready, SPARES_ALLOWED - {ProblemKind.NO_ANSWER})
        if not troubles and all(each.serving for each in ready.values() if isinstance(each, NodeView)):
            return views
        if trio.current_time() >= deadline_s:
            raise Failed(
                f"the survivors have entered the recovered cluster, but it does not serve after"
                f" {SERVING_S:.0f} s: {'; '.join(troubles)}. See grapevine status"
            )
        reporter.progress("waiting for the new primaries")
        await trio.sleep(POLL_S / 4)


def _is_syncing(view: NodeView | str) -> bool:
    """A replica that loads a full sync answers CLUSTER NODES with LOADING, and so has no view."""
    return isinstance(view, str) or (view.role == "replica" and view.loading)
