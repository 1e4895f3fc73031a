"""Signal handling, and running a process's main task until it ends."""

import atexit
import logging
import os
import signal
import threading
from collections.abc import Awaitable, Callable

import trio

log = logging.getLogger("grapevine.node")

_has_started = threading.Event()


def outlive_terminal() -> None:
    """Ignores SIGHUP, as redis-server does: a closed terminal must not lose the data in memory. Cluster
    members use the signal to reload their keys (gossip_keys.py)."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)


def obey_while_starting() -> None:
    """Exits on SIGTERM until the handler for graceful shutdown is installed. Process 1 of a container needs
    this, because it receives only signals that have a handler.

    After a graceful shutdown, a further SIGTERM must not cut the cleanup short, or change the exit status.
    """

    def exit_if_starting(number: int, _frame: object) -> None:
        if not _has_started.is_set():
            os._exit(128 + number)

    _has_started.clear()
    signal.signal(signal.SIGTERM, exit_if_starting)
    atexit.register(signal.signal, signal.SIGTERM, signal.SIG_IGN)  # Python ends with the default handler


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
        _has_started.set()
        task_status.started()
        hurry = False
        async for number in signals:
            log.info("%s: stopping%s", signal.Signals(number).name, " now" if hurry else "")
            stop(signal.Signals(number).name, hurry)
            hurry = True
