"""Shows how far a following cluster has copied its source."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.units import size
from deploy.following.follower import FollowProgress, read_progress
from deploy.following.side import Side, survey

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

POLL_S: Final = 0.25
TROUBLE_S: Final = 30.0  # how long to wait for a copy that reports errors
FULL_SYNCS_MAX: Final = 4


def show_progress(progress: FollowProgress, reporter: InteractiveReporter) -> None:
    """Prints the cluster's mode, and a row for each link."""
    newest = progress.newest
    if newest.mode != "following":
        fenced = f"this cluster refuses writes, and sends writers to {newest.writes_to}"
        reporter.note(
            fenced if newest.mode == "fenced" else "this cluster follows no source, and takes writes"
        )
        return
    reporter.rows(
        ("primary", "follows", "slots", "state", "lag bytes", "lag ms", "full syncs", "received"),
        [
            (
                str(address), link.address, link.slots, link.state,
                *(str(lag) if lag >= 0 else "?" for lag in (link.lag_bytes, link.lag_ms)),
                str(link.full_syncs), f"{size(link.wire_bytes)}" + " compressed" * link.compressed,
            )
            for address, shard in progress.shards.items()
            for link in shard.links
        ],
    )  # fmt: skip
    reporter.note(f"following {newest.source[0]}, {progress.summary()}")


async def await_copy(cluster: Side, reporter: InteractiveReporter, stop: trio.Event) -> bool:
    """Waits until the copy is in sync. Returns False if interrupted. Raises Failed if it is stuck."""
    well_at, first_syncs = trio.current_time(), None
    while not stop.is_set():
        progress = await read_progress(await survey(cluster))
        if progress.newest.mode != "following":
            raise Failed("another command has ended the following")
        if progress.in_sync:
            reporter.quiet()
            show_progress(progress, reporter)
            return True
        syncs = max((link.full_syncs for link in progress.links), default=0)
        first_syncs = syncs if first_syncs is None else first_syncs
        if syncs - first_syncs > FULL_SYNCS_MAX:
            raise Failed(
                "the copy starts over again and again: raise repl-backlog-size and the replica class of"
                " client-output-buffer-limit on the source. The cluster keeps trying"
            )
        well_at = well_at if progress.errors else trio.current_time()
        halted = any(link.state == "stopped" for link in progress.links)
        if halted or trio.current_time() - well_at > TROUBLE_S:
            raise Failed(f"the copy is stuck, and {cluster} refuses writes: {progress.summary()}")
        reporter.progress(progress.summary())
        await trio.sleep(POLL_S)
    return False
