"""Signal handling, and running a process's main task until it ends."""

import logging
import os
import signal
from collections.abc import Awaitable, Callable

import trio

log = logging.getLogger("grapevine.node")


def outlive_terminal() -> None:
    """Ignores SIGHUP, as redis-server does: a closed terminal must not lose the data in memory. Cluster
    members use the signal to reload their keys (gossip_keys.py)."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)


def obey_while_starting() -> None:
    """Exits on SIGTERM until the handler for graceful shutdown is installed. Process 1 of a container needs
    this, because it receives only signals that have a handler.
    """
    signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))


def run_to_end[*Ts, T](
    main: Callable[[*Ts], Awaitable[T]], *args: *Ts, mendable: tuple[type[Exception], ...]
) -> T:
    """Like `trio.run`, but an error that a user can fix is raised bare, without an exception group.

    Args:
        mendable: the types of the errors that a user can fix.
    """
    try:
        return trio.run(main, *args)
    except BaseExceptionGroup as group:
        mended = group.subgroup(mendable)
        if mended is None:
            raise
        error: BaseException = mended
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        raise error from None


async def stop_on_signals(
    stop: Callable[[str, bool], None], *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Calls `stop(name, now)` at each SIGTERM and SIGINT. `now` is True from the second signal on."""
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        task_status.started()
        hurry = False
        async for number in signals:
            log.info("%s: stopping%s", signal.Signals(number).name, " now" if hurry else "")
            stop(signal.Signals(number).name, hurry)
            hurry = True
