"""`grapevine recover`: makes the survivors a working cluster after a majority of the voters is lost for good.

gossip/recovery_plan.py decides. This module asks the members, asks the operator, and sends the order.
"""

from __future__ import annotations

import argparse
import secrets
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.cluster_view import build_rows, slot_text
from client.inspection.health import SPARES_ALLOWED, find_troubles
from client.inspection.node_view import NodeView, observe_all
from client.inspection.problems import ProblemKind
from client.inspection.survivors import Survey, survey_members
from client.resp import ErrorReply
from client.topology import Address
from deploy.access_options import add_access
from deploy.commands.target import named_member
from gossip.messages import ID_BYTES
from gossip.recovery_plan import (
    RecoveryPlan,
    RecoveryRefused,
    RecoveryUnclear,
    ShardPlan,
    address_of,
    copy_of,
    plan_recovery,
)

if TYPE_CHECKING:
    from deploy.commands.screen import Screen

UNCLEAR_S: Final = 20.0  # survivors need three leases to notice that the others are gone
SERVING_S: Final = 60.0
POLL_S: Final = 0.2
RUN_AGAIN: Final = "Run grapevine recover again"


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Finds the surviving members, shows which copy of each shard would lead and what may be missing,"
        " and asks before it changes anything. Refuses while a majority answers. If it is interrupted, run"
        " it again. See docs/operate/recovery.md."
    )
    add_access(parser)
    parser.add_argument("--yes", action="store_true", help="do not ask")


def run(options: argparse.Namespace, screen: Screen) -> int:
    return recover(named_member(options), screen, agreed=options.yes, dry_run=options.dry_run)


def recover(address: Address, screen: Screen, *, agreed: bool, dry_run: bool = False) -> int:
    """Returns 0 when the survivors serve all slots, and 1 otherwise.

    Args:
        agreed: do not ask (--yes).
    """
    try:
        survey, plan = trio.run(_plan, address, screen)
        _show(plan, screen)
        if dry_run:
            return 0
        if not agreed:
            if not screen.confirm("recover"):
                return 1
            shown, (survey, plan) = plan, trio.run(_plan, address, screen)
            if _outcome(plan) != _outcome(shown):
                raise Failed(f"the survivors have changed meanwhile, and nothing was done. {RUN_AGAIN}")
        trio.run(_carry_out, survey, plan, screen)
    except (Failed, RecoveryRefused) as error:
        screen.failed(str(error))
        return 1
    return 0


async def _plan(address: Address, screen: Screen) -> tuple[Survey, RecoveryPlan]:
    deadline_s = trio.current_time() + UNCLEAR_S
    screen.progress("looking for survivors")
    while True:
        survey = await survey_members(address)
        reports, unix_ms = list(survey.reports.values()), time.time_ns() // 1_000_000
        try:
            return survey, plan_recovery(reports, survey.refusals, secrets.token_hex(ID_BYTES), unix_ms)
        except RecoveryUnclear:
            if trio.current_time() >= deadline_s:
                raise
        screen.progress("waiting until the survivors agree on which members are lost")
        await trio.sleep(POLL_S)


def _outcome(plan: RecoveryPlan) -> object:
    """The parts of a plan that the operator confirms."""
    shards = [(each.ranges, [copy.id for copy in each.copies[:1]], each.missing) for each in plan.shards]
    return [each.id for each in plan.targets], shards


def _show(plan: RecoveryPlan, screen: Screen) -> None:
    survivors = plan.survivors
    screen.quiet()
    if plan.resumes:
        pending = ", ".join(address_of(each.record) for each in plan.targets)
        screen.note(f"A recovery was interrupted. These survivors have yet to enter its cluster: {pending}")
        return
    if survivors.notice is None:
        voters = len(survivors.voter_set.everyone())
        screen.note(f"{survivors.voters_answering} of {voters} voters answer, which is no majority.")
    else:
        when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(survivors.notice.unix_ms / 1000))
        screen.note(f"A recovery replaced this cluster at {when}, but no member of the new one answers.")
    screen.note(f"survivors: {', '.join(sorted(address_of(each.record) for each in survivors.reports))}")
    screen.note(f"lost:      {', '.join(sorted(map(address_of, survivors.lost))) or 'none'}")
    rows = [_row(number, each) for number, each in enumerate(plan.shards, 1) if each.ranges]
    screen.rows(("shard", "slots", "new primary", "keys", "copies", "may be missing"), rows)
    screen.note(
        "The lost members can never return with their data. If they are only cut off, they may still be"
        " serving clients, and those writes are missing too: stop them first if you can."
    )


def _row(number: int, plan: ShardPlan) -> tuple[str, ...]:
    leader = address_of(plan.copies[0].record) if plan.copies else "another shard takes the slots"
    keys = copy_of(plan.copies[0]).keys if plan.copies else 0
    copies = sum(copy_of(each).offset >= 0 for each in plan.copies)
    return str(number), slot_text(plan.ranges), leader, f"{keys:,}", str(copies), plan.missing


async def _carry_out(survey: Survey, plan: RecoveryPlan, screen: Screen) -> None:
    began_s, order = trio.current_time(), plan.order
    for target in plan.targets:
        where = survey.addresses[target.id]
        screen.progress(f"moving {where} into the recovered cluster")
        try:
            reply = await call(where, "CLUSTER", "RECOVERY", "APPLY", order.encode())
        except NoAnswer as error:
            raise Failed(f"the recovery was interrupted: {error}. {RUN_AGAIN}") from None
        if isinstance(reply, ErrorReply):
            raise Failed(f"{where}: {reply.text.removeprefix('ERR ')}. {RUN_AGAIN}")
        order = replace(order, begun=True)
    views = await _until_serving([survey.addresses[each.id] for each in plan.survivors.reports], screen)
    screen.quiet()
    answered = [each for each in views.values() if isinstance(each, NodeView)]
    screen.table(build_rows(views), plain=any(each.plain for each in answered))
    screen.note(f"Recovered in {trio.current_time() - began_s:.1f} s.")
    needed = max(copy_of(each).copies_min for each in plan.survivors.reports)
    if any(each.owned and 1 + each.replicas_online < needed for each in answered):
        screen.note(
            f"A shard with fewer than {needed} copies in sync refuses writes (write-quorum). Add replicas, or"
            " send CONFIG SET write-quorum 1 to every node."
        )
    screen.note("Next: take a backup, and add machines with empty directories (docs/operate/recovery.md).")


async def _until_serving(addresses: list[Address], screen: Screen) -> dict[Address, NodeView | str]:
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
        screen.progress("waiting for the new primaries")
        await trio.sleep(POLL_S / 4)


def _is_syncing(view: NodeView | str) -> bool:
    """A replica that loads a full sync answers CLUSTER NODES with LOADING, and so has no view."""
    return isinstance(view, str) or (view.role == "replica" and view.loading)
