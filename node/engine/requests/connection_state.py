"""What CLIENT LIST and INFO show of a connection, at a node and at the proxy."""

from typing import NamedTuple


class ConnectionState(NamedTuple):
    """What a connection remembers.

    Attributes:
        subscriptions: the numbers of channels, patterns and shard channels.
        redirect_id: the client that gets its invalidations. 0: itself; -1: it is not tracked.
        is_redirect_broken: that client has gone.
    """

    subscriptions: tuple[int, ...]
    monitors: bool
    watched_count: int
    is_blocked: bool
    redirect_id: int
    broadcasts: bool
    imports: bool
    is_redirect_broken: bool = False
