"""Repeats a backup until all primaries have begun their snapshots at one moment, and have delivered them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import trio

from client.errors import Failed, NotYet, Occupied
from node.backups.primaries import Primary, close_all, take_moment

HOLD_MS: Final = 250  # the first pause of writes; it doubles with each retry
HOLD_MS_MAX: Final = 2_000
TRY_FOR_S: Final = 120.0  # how long to retry until all shards can begin
RETRY_INTERVAL_S: Final = 0.5
RESTARTS_MAX: Final = 3  # of a download that has outlasted TRY_FOR_S


async def with_snapshots[Result](
    connect: Callable[[], Awaitable[Sequence[Primary]]],
    receive: Callable[[Sequence[Primary]], Awaitable[Result]],
    on_retry: Callable[[str], None],
    begin: Callable[[Sequence[Primary], int], Awaitable[None]] = take_moment,
) -> Result:
    """Returns what `receive` makes of the snapshots. After NotYet, it starts again with new ones.

    Args:
        connect: opens new connections to all primaries. It may begin their snapshots itself.
        on_retry: gets the reason.
        begin: starts the snapshots, as `take_moment` does.
    Raises:
        Failed: a primary refuses, or the time is up.
    """
    began_s = trio.current_time()
    hold_ms = HOLD_MS
    restarts = 0
    while True:
        primaries: Sequence[Primary] = ()
        try:
            primaries = await connect()
            if not _have_begun(primaries):
                await begin(primaries, hold_ms)
            return await receive(primaries)
        except NotYet as error:
            if _have_begun(primaries) and restarts < RESTARTS_MAX:  # the time of the download is no waiting
                began_s = trio.current_time()
                restarts += 1
            if isinstance(error, Occupied):  # a large backup takes minutes
                began_s = trio.current_time()
            elif trio.current_time() - began_s > TRY_FOR_S:
                raise Failed(f"{error}; gave up after {TRY_FOR_S:.0f} s") from None
            on_retry(str(error))
        finally:
            close_all(primaries)

        hold_ms = min(2 * hold_ms, HOLD_MS_MAX)
        await trio.sleep(RETRY_INTERVAL_S)


def _have_begun(primaries: Sequence[Primary]) -> bool:
    return bool(primaries) and all("time-ms" in each.facts for each in primaries)
