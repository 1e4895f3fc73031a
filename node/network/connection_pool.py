"""Keeps connections to other nodes between requests, and holds the one rule for dialling again.

A kept connection may have gone bad unnoticed: the peer has restarted, or no longer accepts its login. So a
request that fails on a kept connection goes once more, on a new one. A failure on a new one is final.

The pool has no clock and no socket of its own, so it also runs in the simulator.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable
from typing import Protocol


class Closable(Protocol):
    def abandon(self) -> None: ...


class ConnectionPool[Line: Closable]:
    """Idle connections by key. A request has one to itself, so the callers limit their number."""

    def __init__(self) -> None:
        self._idle: dict[Hashable, list[Line]] = {}
        self._used: set[Hashable] = set()  # since the last `close_unused`

    @property
    def is_empty(self) -> bool:
        return not any(self._idle.values())

    async def ask[Answer](
        self,
        key: Hashable,
        dial: Callable[[], Awaitable[Line]],
        exchange: Callable[[Line, bool], Awaitable[Answer]],
        *,
        repeat_after: tuple[type[Exception], ...],
    ) -> Answer:
        """Runs one request. An error or a cancellation closes its connection.

        Args:
            key: identifies the peer and the connection's state.
            exchange: sends the request and reads all its replies. It is told whether the connection is new.
            repeat_after: the errors of `exchange` after which a second attempt does no harm.
        Raises:
            Exception: whatever `dial` or `exchange` raises.
        """

        async def attempt(line: Line, *, is_new: bool) -> Answer:
            try:
                answer = await exchange(line, is_new)
            except BaseException:
                line.abandon()
                raise
            self._idle.setdefault(key, []).append(line)
            self._used.add(key)
            return answer

        if kept := self._idle.get(key):
            try:
                return await attempt(kept.pop(), is_new=False)
            except repeat_after:
                self.close(key)  # the others have been idle for even longer
        return await attempt(await dial(), is_new=True)

    def close(self, key: Hashable) -> None:
        """Closes the idle connections of this key."""
        self._used.discard(key)
        for line in self._idle.pop(key, ()):
            line.abandon()

    def close_unused(self) -> None:
        """Closes the connections of the keys that have had no answer since the previous call."""
        for key in [each for each in self._idle if each not in self._used]:
            self.close(key)
        self._used.clear()

    def close_all(self) -> None:
        for key in list(self._idle):
            self.close(key)
