"""What replication and persistence need of the pump. The simulator provides it too."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from node.engine.requests.session import Session


class Sessions(Protocol):
    """The connections of this process: the pump."""

    sessions: dict[int, Session]
    lease_check_ms: int  # the first turn after this time calls `on_lease_check`; 0: never
    on_lease_check: Callable[[], None] | None
    stream_check_offset: int  # the turn that takes the stream this far calls `on_stream_check`; 0: none
    on_stream_check: Callable[[], None] | None
    throttled: bool  # writers wait for a replica, and will go on soon

    def close(self, session: Session, reason: str = "") -> None:
        """Closes a connection now and discards its unsent output."""
        ...

    def interrupt(self) -> None:
        """Wakes the pump, because there is new output to send."""
        ...

    def end_clients(self, reason: str, *, spares_proxies: bool = False) -> None:
        """Closes all connections except those of replicas, and with `spares_proxies` those of proxies."""
        ...

    def release_replies(self) -> None:
        """Sends the replies that were withheld because the lease had ended."""
        ...

    def drop_replies(self) -> None:
        """Closes the clients of those replies instead."""
        ...

    def drop_closed_clients(self, reason: str) -> None:
        """Discards the held requests of the clients that have closed, unless they want no reply."""
        ...

    def backlog(self, earlier: dict[Session, int] | None = None) -> dict[Session, int]:
        """The clients whose input waits for its turn, and where it ends; or what is left of `earlier`."""
        ...

    def resume_stalled(self) -> None:
        """Resumes the clients that a pause held back."""
        ...
