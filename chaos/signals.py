"""SIGTERM, as from a cancelled job, and SIGHUP, as from a closed terminal, act as Ctrl-C."""

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

import trio


def ending_signals() -> list[signal.Signals]:
    """Without SIGHUP under `nohup`."""
    survives_terminal = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return [signal.SIGINT, signal.SIGTERM, *([] if survives_terminal else [signal.SIGHUP])]


@contextmanager
def handled_by(handler: Callable[[int, FrameType | None], object]) -> Iterator[None]:
    """Gives the ending signals this handler during the block."""
    before = {number: signal.signal(number, handler) for number in ending_signals()}
    try:
        yield
    finally:
        for number, former in before.items():
            signal.signal(number, former)


async def cancel_in_turn(
    scopes: list[trio.CancelScope], task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Each ending signal cancels the last scope of the list, and removes it."""
    with trio.open_signal_receiver(*ending_signals()) as signals:
        task_status.started()
        async for _ in signals:
            if scopes:
                scopes.pop().cancel("interrupted")
