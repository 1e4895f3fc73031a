"""Takes the parts of backups off the nodes that leave a cluster, so that those backups stay whole."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from client.call import Refused, call_ok
from node.backups.local_backup import WRITE_MS, send_to_all

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from deploy.local.report import Reporter


async def hand_over_backups(
    leaving: Sequence[NodeView], staying: Sequence[NodeView], reporter: Reporter
) -> None:
    """Lets the primaries among `staying` adopt the parts, in turn. A failure is only reported."""
    takers = [each for each in staying if each.owned] or staying
    for number, view in enumerate(leaving if takers else ()):
        taker = takers[number % len(takers)].address
        try:
            if not await call_ok(view.address, "BACKUP", "LIST"):
                continue
            reporter.progress(f"moving the backups of {view.address} to {taker}")
            names = await call_ok(taker, "BACKUP", "ADOPT", view.id, timeout_ms=WRITE_MS)
        except Refused as error:
            reporter.note(
                f"warning: any parts of backups on {view.address} stay in its directory, and the cluster then"
                f" lacks them: {error}"
            )
            continue
        for name in names if isinstance(names, list) else ():
            if isinstance(name, bytes):
                await send_to_all([view.address], "BACKUP", "DROP", name.decode())
