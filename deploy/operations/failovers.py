"""Moves primaries between machines by planned failovers, for `drain`, `remove` and `rebalance`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import trio

from client.call import Refused, promote
from client.errors import Failed
from client.inspection.discovery import members_at
from client.inspection.member_health import is_left_out
from client.inspection.node_view import NodeView, observe_all
from client.slot_moves import Interrupted
from client.topology import Address
from deploy.operations.primaries import Failover, failovers_to_spread
from deploy.operations.rolling import HEALTHY_S, POLL_S, LoadingWatch, is_loading

if TYPE_CHECKING:
    from deploy.local.report import Reporter


async def spread_primaries(address: Address, reporter: Reporter, stop: trio.Event, *, dry_run: bool) -> None:
    """Gives each machine of this member's cluster its share of the primaries. Raises as `fail_over`."""
    views = [each for each in (await members_at(address)).values() if isinstance(each, NodeView)]
    await fail_over(failovers_to_spread(views), reporter, stop, dry_run=dry_run)


async def fail_over(
    failovers: Sequence[Failover], reporter: Reporter, stop: trio.Event, *, dry_run: bool
) -> None:
    """Fails over one shard at a time, and waits until its old primary could take over again.

    Raises:
        Failed: a failover does not finish.
        Interrupted: `stop` was set.
    """
    for each in failovers:
        old, new = each.primary.address, each.successor.address
        reporter.note(f"{new} {'would take' if dry_run else 'takes'} over from {old}")
        deadline_s, refusal = trio.current_time() + HEALTHY_S, "see their logs"
        loading = LoadingWatch()
        while not dry_run:
            if stop.is_set():
                raise Interrupted
            former, successor = (await observe_all([old, new])).values()
            if _has_taken_over(successor, former):
                break
            if loading.sees_progress({old: former}):
                deadline_s = trio.current_time() + HEALTHY_S
            if trio.current_time() > deadline_s:
                raise Failed(f"the failover from {old} to {new} does not finish: {refusal}")
            if isinstance(successor, NodeView) and successor.role == "replica":
                try:
                    await promote(new)
                except Refused as error:  # a voter that has just restarted refuses for one lease
                    refusal = str(error)
            await trio.sleep(POLL_S)


def _has_taken_over(successor: NodeView | str, former: NodeView | str) -> bool:
    if isinstance(successor, str) or not successor.owned or is_loading(former):
        return False
    if isinstance(former, str) or former.number("grapevine_last_choice"):  # it may never get in sync
        return True
    return former.primary_id == successor.id and former.link_up and not is_left_out(former.id, successor.info)
