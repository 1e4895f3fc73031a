"""Takes the parts of backups off the nodes that leave a cluster, so that those backups stay whole."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.call import Refused, call_ok
from client.inspection.finding import Finding
from node.backups.backup_store import BackupStore
from node.backups.kept import take_inventory
from node.backups.local_backup import WRITE_MS, send_to_all
from node.backups.manifest import MANIFEST

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from deploy.local.report import Reporter

_REMEDY: Final = (
    "To keep them complete, first start what is down, so that other nodes can take the parts over."
)


async def stranded_backups(
    views: Collection[NodeView], down: Sequence[str], folders: Sequence[Path] | None = None
) -> list[Finding]:
    """Names the backups that become incomplete if nodes leave while they are down.

    Args:
        views: the members that answer.
        down: the names of those nodes.
        folders: their folders of backups, if they are on this machine. Without them, any part that is
            missing may be there, and a backup that only those nodes have stays unknown.
    """
    if not down:
        return []
    found = await take_inventory({each.address: each.id for each in views if each.role != "router"})
    whole = {name for name, kept in found.backups.items() if not kept.missing}
    unknown = min([*found.refusing, *found.silent], default="")

    names = found.backups.keys() - whole
    if folders is not None:
        try:
            names, unknown = await trio.to_thread.run_sync(_names_in, folders) - whole, ""
        except OSError as error:
            unknown = f"cannot read {error.filename}: {error.strerror}"

    who = f"{', '.join(down)} {'is' if len(down) == 1 else 'are'} down"
    if unknown:
        text = f"{who}, so any backup with a part there becomes incomplete. They cannot be listed: {unknown}"
    elif names:
        text = f"{who}, so these backups lose a part and cannot be restored: {', '.join(sorted(names))}"
    else:
        return []
    return [Finding(text, _REMEDY, destroys=True)]


def _names_in(folders: Sequence[Path]) -> set[str]:
    """The sealed backups. Raises OSError, which a glob would hide."""
    found = [path for folder in folders if folder.exists() for path in folder.iterdir()]
    return {path.name for path in found if BackupStore.is_name(path.name) and (path / MANIFEST).exists()}


async def hand_over_backups(
    leaving: Sequence[NodeView], staying: Sequence[NodeView], reporter: Reporter
) -> list[str]:
    """Lets the primaries among `staying` adopt the parts, in turn. Reports and returns what has failed."""
    takers = [each for each in staying if each.owned] or staying

    failures = []
    for number, view in enumerate(leaving):
        try:
            has_backups = await call_ok(view.address, "BACKUP", "LIST")
            if not has_backups:
                continue
            if not takers:
                raise Refused("none of the nodes that stay answers")
            taker = takers[number % len(takers)].address
            reporter.progress(f"moving the backups of {view.address} to {taker}")
            names = await call_ok(taker, "BACKUP", "ADOPT", view.id, timeout_ms=WRITE_MS)
        except Refused as error:
            failures.append(
                f"any parts of backups on {view.address} stay in its directory, and the cluster then lacks"
                f" them: {error}"
            )
            reporter.note(f"warning: {failures[-1]}")
            continue

        # A part is dropped only once the taker has reported that it has it.
        for name in names if isinstance(names, list) else ():
            if isinstance(name, bytes):
                await send_to_all([view.address], "BACKUP", "DROP", name.decode())
    return failures
