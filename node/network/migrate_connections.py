"""Caches the connections of MIGRATE, which resharding tools call many times in a row."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable
from typing import Final, Generic, Protocol, TypeVar

IDLE_MS: Final = 5_000  # a connection is closed after one to two such periods without use


class Jobs(Protocol):
    """As in BackgroundJobs."""

    def start_own(self, job: Callable[[], Awaitable[None]], /) -> bool: ...

    async def pause(self, pause_ms: int, /) -> None: ...


class Closable(Protocol):
    def abandon(self) -> None: ...


Line = TypeVar("Line", bound=Closable)


class MigrateConnections(Generic[Line]):
    """Caches one connection per key. The key identifies the target and the connection's state."""

    def __init__(self, jobs: Jobs) -> None:
        self._jobs = jobs
        self._idle: dict[Hashable, tuple[Line]] = {}  # a new tuple marks each new use
        self._tidying = False

    def take(self, key: Hashable) -> Line | None:
        """Passes a cached connection to the caller. The peer may have closed it."""
        found = self._idle.pop(key, None)
        return None if found is None else found[0]

    def keep(self, key: Hashable, line: Line) -> None:
        """Caches a connection. All its requests must have been answered."""
        before = self._idle.pop(key, None)
        if before is not None:
            before[0].abandon()
        self._tidying = self._tidying or self._jobs.start_own(self._tidy)
        if self._tidying:
            self._idle[key] = (line,)
        else:  # the job that closes idle connections could not start
            line.abandon()

    async def _tidy(self) -> None:
        try:
            while self._idle:
                seen = dict(self._idle)
                await self._jobs.pause(IDLE_MS)
                for key, entry in seen.items():
                    if self._idle.get(key) is entry:
                        del self._idle[key]
                        entry[0].abandon()
        finally:  # also at shutdown
            self._tidying = False
            for entry in self._idle.values():
                entry[0].abandon()
            self._idle.clear()
