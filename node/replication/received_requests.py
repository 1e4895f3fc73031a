"""Runs what a node has received before it gives up its role or a slot.

A busy node runs its clients in turns, so a pause can overtake a request that has arrived. Its client may have
closed, and would never see the redirect.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.network.background_jobs import BackgroundJobs
    from node.replication.sessions import Sessions

POLL_INTERVAL_MS: Final = 1


async def run_received(engine: Engine, pump: Sessions, jobs: BackgroundJobs, limit_ms: int) -> None:
    """Returns when the requests that have arrived by now have run or are paused, or after `limit_ms`."""
    backlog = pump.backlog()

    async def until_run() -> None:
        while pump.backlog(backlog) and not engine.paused:
            await jobs.pause(POLL_INTERVAL_MS)

    if backlog:
        await jobs.within(limit_ms, until_run())
