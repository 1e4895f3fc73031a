"""Measures waits for the nodes. They begin anew after a time in which no reply could have been seen."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from router.time_limits import STOOD_STILL_MS

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine


class WaitClock:
    """Leaves out CLIENT PAUSE, a node's long request or stall, a cut that has healed, and our own standstill.

    Args:
        timeout_ms: returns the current limit for a request.
    Attributes:
        stalled: returns the addresses of the stalled primaries (outages.py).
    """

    def __init__(self, engine: Engine, timeout_ms: Callable[[], int]) -> None:
        self._engine = engine
        self._timeout_ms = timeout_ms
        self.stalled: Callable[[], Iterable[str]] = tuple
        self._read_ms = engine.monotonic_now_ms  # at the last tick
        self._resumed_ms = 0  # the end of the last pause or standstill. No earlier time counts
        self._busy_ms: dict[str, int] = {}  # by address: when the node last said that it is busy
        self._stalled_ms: dict[str, int] = {}  # by address: the end of its last stall. '': of any node's
        self._healed_ms = 0  # the end of the last cut from any node, since a request may need several

    def tick(self) -> None:
        """Call it several times a second."""
        now_ms = self._engine.monotonic_now_ms
        if self._engine.paused or now_ms - self._read_ms > STOOD_STILL_MS:
            self._resumed_ms = now_ms
        for address in self.stalled():
            self._stalled_ms[address] = self._stalled_ms[""] = now_ms
        self._read_ms = now_ms

    def note_busy(self, address: str, at_ms: int) -> None:
        """At that time the node ran a long request, which all others wait for (busy_nodes.py)."""
        self._busy_ms[address] = max(at_ms, self._busy_ms.get(address, 0))

    @property
    def busy_ms(self) -> int:
        """When any node last ran a long request; 0 if none has."""
        return max(self._busy_ms.values(), default=0)

    def note_heal(self) -> None:
        """A cut has ended, and TCP has yet to resend what it caught (healed_cuts.py)."""
        self._healed_ms = self._engine.monotonic_now_ms

    def waited_ms(self, since_ms: int, address: str = "", *, limit_ms: float | None = None) -> int:
        """How much of the time since then counts towards a timeout, if the wait is for this node, or for any.

        Args:
            limit_ms: the wait's limit, if it is not that of a request. Heals can at most double it.
        """
        self.tick()
        excused_ms = max(self._busy_ms.get(address, 0), self._stalled_ms.get(address, 0))
        return self._counted_ms(max(since_ms, excused_ms), limit_ms)

    def queued_ms(self, since_ms: int, address: str, *, has_left: bool) -> int:
        """The same for a request that the router still holds. A node's long request counts.

        So does a stall if the client has left, or such clients would pile up to `maxclients`.
        """
        self.tick()
        return self._counted_ms(since_ms if has_left else max(since_ms, self._stalled_ms.get(address, 0)))

    def _counted_ms(self, since_ms: int, limit_ms: float | None = None) -> int:
        began_ms = max(since_ms, self._resumed_ms)
        if self._healed_ms > began_ms:
            began_ms = int(min(self._healed_ms, began_ms + (limit_ms or self._timeout_ms())))
        return self._read_ms - began_ms
