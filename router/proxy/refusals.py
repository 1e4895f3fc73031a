"""Records why the router gets no connection to a node that lives, for clients, the log and `status`."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from node.engine.reports.kept import keep_until_changed
from node.engine.requests.phrases import ErrorCause
from router.time_limits import REFUSAL_LASTS_MS, REFUSAL_OVER_MS

if TYPE_CHECKING:
    from client.topology import Address

log = logging.getLogger("grapevine.router")

LOG_INTERVAL_S: Final = 60
MAX_CLIENTS: Final = b"-ERR max number of clients"  # Redis's words, which libraries look for too
NO_DESCRIPTOR: Final = "ERR max number of clients reached: the router is at its limit on open files"
NO_HANDSHAKE: Final = "ERR {}. The node may be at maxclients, or refuse the router's address or certificate"


def is_refusal_at_accept(reply: bytes) -> bool:
    """Whether a node has said this to a connection that it closes at once."""
    return reply.startswith(MAX_CLIENTS) or ErrorCause.NOT_ALLOWED.explains(reply)


class Refusals:
    """The count of lasting refusals since the router started, and the last case."""

    def __init__(self) -> None:
        self._spans_ms: dict[Address, tuple[int, int]] = {}  # each node's first and last refusal in a row
        self._count = 0
        self._last = ""  # the error of the last lasting refusal
        self._last_s = 0  # its Unix time
        self._logged_s = 0

    def record(self, address: Address, reason: str, now_ms: int) -> bytes | None:
        """Returns the client's encoded error, or None if it should try again. `reason` begins with a code."""
        self._spans_ms = {
            node: span for node, span in self._spans_ms.items() if now_ms - span[1] < REFUSAL_OVER_MS
        }
        first_ms, _ = self._spans_ms.get(address, (now_ms, now_ms))
        self._spans_ms[address] = first_ms, now_ms
        if now_ms - first_ms < REFUSAL_LASTS_MS:
            return None
        self._count += 1
        self._last = f"{reason} (connecting to node {address})"
        self._last_s = int(time.time())
        if abs(self._last_s - self._logged_s) >= LOG_INTERVAL_S:
            self._logged_s = self._last_s
            log.warning("no connection to %s: %s", address, reason)
        return ErrorCause.NO_CONNECTION.encoded(self._last.encode())

    def note_accepted(self, address: Address) -> None:
        """The node has taken a connection, so its next refusal is a first one."""
        self._spans_ms.pop(address, None)

    def info_fields(self) -> Iterator[tuple[str, object]]:
        keep_until_changed(self)
        yield "grapevine_refused_node_connections", self._count
        if self._count:
            yield "grapevine_refused_node_last_time", self._last_s
            yield "grapevine_refused_node_last_reason", self._last
