"""`grapevine recover`: makes the survivors a working cluster after a majority of the voters is lost."""

from __future__ import annotations

import argparse
import time
from typing import TYPE_CHECKING

import trio

from client.errors import Failed
from client.inspection.cluster_view import build_rows, slot_text
from client.inspection.node_view import NodeView, Views
from client.topology import Address
from deploy.access_options import add_access
from deploy.commands.target import named_member
from deploy.operations.recovery import (
    carry_out,
    find_plan,
    renew_plan,
)
from gossip.recovery_plan import (
    RecoveryPlan,
    RecoveryRefused,
    ShardPlan,
    address_of,
    copy_of,
)

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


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
        survey, plan = trio.run(find_plan, address, screen)
        _show(plan, screen)
        if dry_run:
            return 0
        if not agreed:
            if not screen.confirm("recover"):
                return 1
            survey, plan = trio.run(renew_plan, address, plan, screen)
        began_s = time.monotonic()
        views = trio.run(carry_out, survey, plan, screen)
        _show_outcome(plan, views, time.monotonic() - began_s, screen)
    except (Failed, RecoveryRefused) as error:
        screen.failed(str(error))
        return 1
    return 0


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
    screen.note("Even acknowledged writes may be missing, if the lost members went on without the survivors.")
    screen.note(
        "The lost members can never return with their data. If they are only cut off, they may still be"
        " serving clients, and those writes are missing too: stop them first if you can."
    )


def _row(number: int, plan: ShardPlan) -> tuple[str, ...]:
    leader = address_of(plan.copies[0].record) if plan.copies else "another shard takes the slots"
    keys = copy_of(plan.copies[0]).keys if plan.copies else 0
    copies = sum(copy_of(each).offset >= 0 for each in plan.copies)
    return str(number), slot_text(plan.ranges), leader, f"{keys:,}", str(copies), plan.missing


def _show_outcome(plan: RecoveryPlan, views: Views, took_s: float, screen: Screen) -> None:
    screen.quiet()
    answered = [each for each in views.values() if isinstance(each, NodeView)]
    screen.table(build_rows(views), plain=any(each.plain for each in answered))
    screen.note(f"Recovered in {took_s:.1f} s.")
    needed = max(copy_of(each).copies_min for each in plan.survivors.reports)
    if any(each.owned and 1 + each.replicas_online < needed for each in answered):
        screen.note(
            f"A shard with fewer than {needed} copies in sync refuses writes (write-quorum). Add replicas, or"
            " send CONFIG SET write-quorum 1 to every node."
        )
    screen.note("Next: take a backup, and add machines with empty directories (docs/operate/recovery.md).")
