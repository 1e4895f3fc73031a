"""The connections that have ended last. Without them, no tool sees a client that connects for one request."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from client.resp import as_bytes
from node.engine.requests.reply import POLL_NAME
from node.engine.sockets.client_lines import relay_field

if TYPE_CHECKING:
    from node.engine.requests.session import Session

KEPT: Final = 256
NAME_BYTES_MAX: Final = 200
_LINE: Final = (
    b"number=%d id=%d addr=%b laddr=%b name=%b cmd=%b user=%b lib-name=%b lib-ver=%b"
    b" tot-net-in=%d tot-net-out=%d tot-cmds=%d%b\n"
)


class ClosedClients:
    """The last KEPT clients that have sent something and left. Their numbers tell how many are missing."""

    def __init__(self) -> None:
        self._count = 0
        self._entries: deque[tuple[int | str | bytes, ...]] = deque(maxlen=KEPT)

    def on_close(self, session: Session) -> None:
        """Called by the pump. It formats nothing, because most entries are never read."""
        relay = relay_field(session)
        is_client = session.is_client and (session.local_address or relay)
        if not is_client or not session.input_bytes or session.name == POLL_NAME:
            return
        self._count += 1
        self._entries.append(
            (
                self._count,
                session.id,
                session.address,
                session.local_address,
                session.name[:NAME_BYTES_MAX],
                session.last_command,
                session.user.name,
                session.library_name[:NAME_BYTES_MAX],
                session.library_version[:NAME_BYTES_MAX],
                session.input_bytes,
                session.output_bytes,
                session.command_count,
                relay,
            )
        )

    def lines(self) -> bytes:
        """The reply to CLIENT LIST CLOSED, the oldest first."""
        return b"".join(
            _LINE % tuple(as_bytes(each) if isinstance(each, str) else each for each in entry)
            for entry in self._entries
        )
