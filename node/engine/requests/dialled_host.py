"""Names the members of a local cluster to a client on another machine.

They know each other at the loopback address (node/cluster/own_host.py), and all listen on the same addresses.
So the address that a client has dialled leads to each of them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from node.engine.requests.session import Session

LOOPBACK: Final = "127.0.0.1"
_LOOPBACK_PREFIX: Final = b"127.0.0.1:"


class DialledHost:
    """Replaces the loopback address in replies.

    Attributes:
        find: the host for a client, or for any client if it gets None. None: nothing is replaced.
    """

    def __init__(self) -> None:
        self.find: Callable[[Session | None], str] | None = None

    def host_for(self, session: Session | None, host: str = LOOPBACK) -> str:
        """A member's host, as this client reaches it."""
        return self.find(session) if self.find is not None and host == LOOPBACK else host

    def address_for(self, session: Session, address: bytes) -> bytes:
        """The same for a `host:port`."""
        if self.find is None or not address.startswith(_LOOPBACK_PREFIX):
            return address
        return b"%b:%b" % (self.find(session).encode(), address.removeprefix(_LOOPBACK_PREFIX))


DIALLED: Final = DialledHost()
