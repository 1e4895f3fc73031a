"""The one rule by which the proxy tries again: for a request, a subscription or a connection.

A first ASK is followed at once. After any other refusal the proxy pauses for a quarter of the time that has
passed, or until the routes or connections change. It gives up at the timeout (wait_clock.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from client.topology import Address, BadView, parse_address
from node.engine.requests.phrases import ErrorCause
from router.time_limits import PAUSES_MS

if TYPE_CHECKING:
    from router.proxy.node_connections import NodeConnections


class Attempts:
    """The attempts of one request.

    Args:
        timeout_ms: the limit over all of them; may be infinite.
        why: the refusal of an attempt that was made already.
        since_ms: when the timeout began, if not now.
        pauses_ms: the shortest and the longest pause.
    Attributes:
        why: the last refusal, or the marker of a broken connection; empty before the first.
        has_failed: an attempt has failed, or has found no connection.
        target: the node that an ASK has named for the next attempt; None: the slot's owner.
    """

    def __init__(
        self,
        links: NodeConnections,
        timeout_ms: float,
        *,
        why: bytes = b"",
        since_ms: int = 0,
        pauses_ms: tuple[int, int] = PAUSES_MS,
    ) -> None:
        self._links = links
        self._engine = links.pool.engine
        self._timeout_ms = timeout_ms
        self._pauses_ms = pauses_ms
        self._since_ms = since_ms or self._engine.monotonic_now_ms
        self.has_failed = bool(why)
        self.why = why
        self.target = _asked(why)

    @property
    def passed_ms(self) -> int:
        """The part of the timeout that is used."""
        return self._links.clock.waited_ms(self._since_ms, limit_ms=self._timeout_ms)

    @property
    def left_s(self) -> float:
        """The part of the timeout that is left."""
        return max(self._timeout_ms - self.passed_ms, 0) / 1000

    def restart(self) -> None:
        """Begins the timeout anew, because a node has served the request until now."""
        self._since_ms = self._engine.monotonic_now_ms

    def extend(self, waited_ms: int) -> None:
        """Leaves out of the timeout a time that the request has waited for its turn."""
        self._since_ms += waited_ms

    async def again(self, why: bytes = b"", *, at_once: bool = False) -> bool:
        """Records a failed attempt, and waits until the next is due. Returns False if none is.

        Args:
            at_once: the next attempt goes to a node that has had none.
        """
        self.has_failed = True
        was_redirected = self.target is not None
        self.why = why
        self.target = _asked(why)
        if self.passed_ms >= self._timeout_ms or ErrorCause.WRITES_ELSEWHERE.explains(why):
            return False

        is_first_ask = self.target is not None and not was_redirected
        if not (at_once or is_first_ask):
            await self.pause()
        return True

    async def pause(self) -> None:
        """Waits until another attempt may succeed."""
        shortest_ms, longest_ms = self._pauses_ms
        passed_ms = self._engine.monotonic_now_ms - self._since_ms
        await self._links.wait_changed(min(max(shortest_ms, passed_ms / 4), longest_ms) / 1000)

    def timed_out(self, slot: int) -> bytes:
        """The client's error after the last attempt."""
        return timed_out(slot, self.passed_ms, self.why)


def redirection(reply: bytes) -> Address | None:
    """The address in a MOVED or ASK reply; None for any other reply."""
    words = reply.split()
    if words[:1] not in ([b"-ASK"], [b"-MOVED"]) or len(words) != 3:
        return None
    try:
        return parse_address(words[2].decode("latin-1"))
    except BadView:
        return None


def _asked(reply: bytes) -> Address | None:
    return redirection(reply) if reply.startswith(b"-ASK ") else None


def timed_out(slot: int, passed_ms: int, why: bytes = b"") -> bytes:
    """The error for a request that no node served in time."""
    if ErrorCause.WRITES_ELSEWHERE.explains(why):  # no other node would take the write
        return why
    last = b"" if not why.startswith(b"-") else b"; the last node said: " + why[1:].rstrip()
    return b"-CLUSTERDOWN no node has served slot %d for %d ms%b\r\n" % (slot, passed_ms, last)
