"""Waiting for something that announces nothing: look again and again, until a deadline."""

from __future__ import annotations

import inspect
import time
from collections.abc import Awaitable, Callable

import trio

LIMIT_S = 30.0
POLL_INTERVAL_S = 0.02  # between two looks from outside of the process
FIRST_INTERVAL_S = 0.002  # inside the process; it grows to POLL_INTERVAL_S, so that a long wait costs little


def wait_until[T](
    condition: Callable[[], T],
    what: str = "what was waited for",
    *,
    within_s: float = LIMIT_S,
    describe: Callable[[], object] | None = None,
) -> T:
    """Looks until `condition` holds.

    Args:
        condition: asked at least once; what it raises ends the wait.
        what: is waited for, for the failure's text.
        describe: more for that text, such as logs.

    Returns:
        The condition's answer.

    Raises:
        AssertionError: it did not hold in time.
    """
    deadline_s = time.monotonic() + within_s
    while not (answer := condition()):
        assert time.monotonic() < deadline_s, _failure(what, within_s, describe)
        time.sleep(POLL_INTERVAL_S)
    return answer


async def until(
    condition: Callable[[], object | Awaitable[object]],
    what: str = "what was waited for",
    *,
    within_s: float = LIMIT_S,
    describe: Callable[[], object] | None = None,
) -> object:
    """`wait_until` for a trio task; the condition may be a coroutine function that asks somebody."""
    interval_s = FIRST_INTERVAL_S
    with trio.move_on_after(within_s):
        while True:
            answer = condition()
            if inspect.isawaitable(answer):
                answer = await answer
            if answer:
                return answer
            await trio.sleep(interval_s)
            interval_s = min(POLL_INTERVAL_S, interval_s * 1.05)
    raise AssertionError(_failure(what, within_s, describe))


def _failure(what: str, within_s: float, describe: Callable[[], object] | None) -> str:
    return f"{what}: not within {within_s:g} s{f'; {describe()}' if describe else ''}"
