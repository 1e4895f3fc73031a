"""What the application is told: where its server is, and what an event may cost. It needs no redis-py."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Flag, auto
from typing import Final

PREFIX: Final = "app:"  # of all its keys
PAGES: Final = f"{PREFIX}page:"  # of the keys that the server may evict at any time


@dataclass(frozen=True, slots=True)
class Server:
    """A proxy port, a group's endpoint or a Redis.

    Attributes:
        ca_file: with it, connections use TLS.
        cache_database: may be spread.
        queue_database: must be whole, and safe from eviction.
        second_port: another router of the same cluster, for the neighbours; 0: there is none.
        users: names and passwords for the neighbours, besides the default user's.
        has_several_routers: a new connection to `port` may reach another router than the last one.
    """

    host: str
    port: int
    password: str | None = None
    ca_file: str | None = None
    cache_database: int = 0
    queue_database: int = 1
    second_port: int = 0
    users: tuple[tuple[str, str], ...] = ()
    has_several_routers: bool = False

    @property
    def ports(self) -> tuple[int, ...]:
        return (self.port, self.second_port) if self.second_port else (self.port,)

    @property
    def logins(self) -> tuple[tuple[str, str] | None, ...]:
        """None stands for the default user."""
        return None, *self.users


class Harm(Flag):
    """What the manual allows an event to do. None of these may undo an acknowledged write to the queue."""

    NONE = 0  # a planned operation
    REFUSALS = auto()  # requests get errors such as CLUSTERDOWN
    LOST_REPLIES = auto()  # a request in flight runs, and its client does not learn it
    LOST_CACHE = auto()  # any key of the cache's database disappears
    FENCE = auto()  # the server refuses all writes, because another one has taken them over
    STALL = auto()  # only a router stands still, so every request that was sent runs
    FAILURE = REFUSALS | LOST_REPLIES
