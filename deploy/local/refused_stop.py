"""A stop that cannot save is called off, and the cluster serves on, as Redis does."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.inspection.node_view import observe_all
from deploy.local.disk import free_bytes_at
from deploy.local.own_members import own_views
from deploy.local.stopping import fails_last_snapshot
from deploy.local.upkeep import FULL_BYTES

if TYPE_CHECKING:
    from deploy.spec.plan import ClusterPlan

NOT_SAVED: Final = "ERR Errors trying to SHUTDOWN. Check logs."
ASK_MS: Final = 500  # short, because the stop itself finds a failure that is missed here


async def find_unable_primary(
    plan: ClusterPlan, shutdown: Sequence[str] | None = None, *, doubts_all: bool = False
) -> str:
    """The name of a primary that would refuse to end; '' if none is known.

    Only after a failed save, or on a full disk, does a primary try a snapshot for this.

    Args:
        shutdown: the options, if the nodes will get SHUTDOWN in place of SIGTERM.
        doubts_all: each primary tries one. For a caller that cannot start again what it has ended.
    """
    doubts_all = doubts_all or _is_full(plan.directory)
    names = {plan.address_of(each.port): each.name for each in plan.nodes()}
    for view in own_views(plan, await observe_all(names, ASK_MS)):
        if not view.owned:
            continue
        is_doubted = doubts_all or view.info.get("rdb_last_bgsave_status") == "err"
        if is_doubted and await fails_last_snapshot(view.address, shutdown):
            return names[view.address]
    return ""


def describe_refusal(directory: Path, name: str = "") -> str:
    """What has happened, and what the owner can do. `name`: the node, if it is known."""
    return (
        f"{name or 'a primary'} cannot save its data and keeps running, so the cluster serves on (log:"
        f" {directory / (name or 'node-*') / 'node.log'}). Free disk space or let a long script end, and run"
        f" grapevine down --dir {directory}. Or copy the data to another disk with grapevine backup, and add"
        " --force to discard what is unsaved"
    )


def _is_full(directory: Path) -> bool:
    try:
        return free_bytes_at(directory, with_reserve=False) < FULL_BYTES
    except OSError:  # upkeep.py reports that
        return False
