"""Graceful Ctrl-C: the first one asks the work to stop, and the second one cancels it."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable

import trio


async def until_interrupted(work: Callable[[trio.Event], Awaitable[int]]) -> int:
    """Runs `work` with an event that SIGINT and SIGTERM set. Returns its exit status."""
    stop = trio.Event()
    status = 130
    failure = None

    async def listen(task_status: trio.TaskStatus[None]) -> None:
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as arriving:
            task_status.started()
            async for _number in arriving:
                if stop.is_set():
                    nursery.cancel_scope.cancel("interrupted twice")
                stop.set()

    async with trio.open_nursery() as nursery:
        await nursery.start(listen)
        try:
            status = await work(stop)
        except Exception as error:  # noqa: BLE001  re-raised below, because a nursery would wrap it
            failure = error
        nursery.cancel_scope.cancel("done")
    if failure is not None:
        raise failure
    return status
