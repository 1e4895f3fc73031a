"""The pool of node connections that serve one client at a time: for blocking commands, WATCH and searches.

The connection that came back last is lent first. So steady work dials nothing, and what a peak has left over
grows old and is closed. The compiled path takes from the same lists (Pool.idle).
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from node.engine.proxy.borrowed import STUCK
from node.network.boundary import boundary
from router.time_limits import IDLE_MS, REPLACED_MS, RETIRED_MS

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.pump import ProxyPump
    from router.proxy.attempts import Attempts
    from router.proxy.node_connections import NodeConnections

DIALS_MAX: Final = 16  # to one node at once
REPLACED: Final = "its node has no slots any more"
_LENDER_NOTE: Final = "lender"  # in Session.notes: the SpareConnections that it belongs to


def lender_of(backend: Backend) -> SpareConnections:
    """The pool of a connection that is lent or idle."""
    assert backend.notes is not None
    lender: SpareConnections = backend.notes[_LENDER_NOTE]
    return lender


@dataclass(slots=True)
class _Node:
    """
    Attributes:
        backends: all its connections, lent or idle.
        crowd: the clients that wait for `turns` without a task, each as the call that starts one.
        served_ms: when a client last left `turns` with a connection.
        replaced_ms: when it lost its last slot; None if it has slots, or is the target of a migration.
        is_unheard: gossip suspected it when it last had slots, so it will not redirect what waits there.
    """

    backends: set[Backend] = field(default_factory=set)
    idle: list[Backend] = field(default_factory=list)
    turns: trio.Semaphore = field(default_factory=partial(trio.Semaphore, DIALS_MAX))
    crowd: deque[Callable[[int], None]] = field(default_factory=deque)
    served_ms: int = 0
    replaced_ms: int | None = None
    is_unheard: bool = False


class SpareConnections:
    """The unshared connections of one Identity.

    Args:
        start: starts a task that may run as long as the router.
    """

    def __init__(self, links: NodeConnections, pump: ProxyPump, start: Callable[..., None]) -> None:
        self._start = start
        self._links = links
        self._pump = pump
        self._engine = links.pool.engine
        self._nodes: defaultdict[Address | None, _Node] = defaultdict(_Node)
        self._node_of: dict[Backend, _Node] = {}
        self._untimed: set[Backend] = set()  # lent by `borrow`, so the router's timeout spares them
        self._owners: tuple[Address, ...] = ()

    # --- lending --------------------------------------------------------------------------------------

    async def borrow(self, address: Address) -> Backend | None:
        """Lends a connection until `give_back`, for any length of time. None: the node is unreachable.

        Raises:
            LoginRefused: the node refused the login.
        """
        if (backend := self._take(address)) is None:
            async with self._nodes[address].turns:
                backend = self._take(address) or await self._dial(address)
        if backend is not None:
            self._untimed.add(backend)
        return backend

    def borrow_idle(self, addresses: Sequence[Address | None]) -> list[Backend]:
        """Like `borrow` for each of these nodes, if all have an idle connection. Otherwise it lends none."""
        backends = [backend for each in addresses if (backend := self._take(each)) is not None]
        if len(backends) == len(addresses):
            self._untimed.update(backends)
            return backends

        for backend in backends:
            self.give_back(backend)
        return []

    async def borrow_for(self, slot: int, attempts: Attempts) -> Backend | None:
        """Lends a connection to the node of the next attempt, with retries. None after the timeout."""
        address = attempts.target or self._links.owner(slot)
        if (backend := self._take(address)) is not None:
            return backend
        node = self._nodes[address]
        queued_ms = self._engine.monotonic_now_ms
        async with node.turns:
            attempts.extend(max(node.served_ms - queued_ms, 0))  # a queue that moves does not time out
            while True:
                address = attempts.target or self._links.owner(slot)
                backend = self._take(address)
                if backend is None and address is not None and attempts.left_s:
                    with trio.move_on_after(attempts.left_s):
                        backend = await self._dial(address)
                if backend is not None:
                    node.served_ms = self._engine.monotonic_now_ms
                    return backend
                if not await attempts.again():
                    return None

    def turns(self, address: Address | None) -> trio.Semaphore:
        """Limits the clients that try to reach this node at once. The others wait at no cost."""
        return self._nodes[address].turns

    def is_crowded(self, address: Address | None) -> bool:
        """Whether so many clients wait for a connection to this node that the next should `join_crowd`."""
        node = self._nodes[address]
        return bool(node.crowd) or node.turns.statistics().tasks_waiting >= DIALS_MAX

    def join_crowd(self, address: Address | None, on_turn: Callable[[int], None]) -> None:
        """Keeps a client's place in the queue for this node. A task would take 11 KB for that.

        Args:
            on_turn: called when few others are ahead, with the time at which the queue has last moved.
        """
        node = self._nodes[address]
        if not node.crowd:
            self._start(self._admit_crowd, node)
        node.crowd.append(on_turn)

    async def _admit_crowd(self, node: _Node) -> None:
        while node.crowd:
            async with node.turns:  # behind the tasks that the last round has started
                for _ in range(min(len(node.crowd), DIALS_MAX)):
                    with boundary("a client's turn to dial"):
                        node.crowd.popleft()(node.served_ms)

    def _take(self, address: Address | None) -> Backend | None:
        idle = self._nodes[address].idle
        while idle:
            backend = idle.pop()
            if backend.is_ahead_of_socket:
                self._pump.close(backend, STUCK)
            if not backend.closing:
                return backend
        return None

    async def _dial(self, address: Address) -> Backend | None:
        backend = await self._links.open(address)
        if backend is not None:
            self._node_of[backend] = node = self._nodes[address]
            node.backends.add(backend)
            backend.idle_list = node.idle
            backend.notes = {_LENDER_NOTE: self}
        return backend

    def give_back(self, backend: Backend) -> None:
        """Takes back a borrowed connection. It must have no WATCH and no command that waits."""
        self._untimed.discard(backend)
        node = self._node_of.get(backend)
        if node is None or node.replaced_ms is not None:
            self._pump.close(backend, REPLACED)
        else:
            node.idle.append(backend)
            self.note_use()

    def note_use(self) -> None:
        """A connection may have come back, and will then grow old."""
        self._links.wake()

    def lost(self, backend: Backend) -> bool:
        """Forgets a connection that has ended. Returns whether it was one of these."""
        self._untimed.discard(backend)
        node = self._node_of.pop(backend, None)
        if node is not None:
            node.backends.remove(backend)
        return node is not None

    # --- upkeep ---------------------------------------------------------------------------------------

    def apply_owners(self, owners: tuple[Address, ...], unheard: frozenset[Address]) -> None:
        """Adopts the primaries of a new slot map. `unheard`: as in SlotOwners."""
        for address in set(self._owners).difference(owners):
            self._nodes[address].replaced_ms = self._engine.monotonic_now_ms
        for address in owners:
            self._nodes[address].replaced_ms = None
            self._nodes[address].is_unheard = address in unheard
        self._owners = owners
        if not self._links.identity.tracking:  # Python keeps invalidations and replies in order
            self._links.pool.idle = [self._nodes[address].idle for address in owners]

    def tick(self, now_ms: int) -> None:
        """Closes the connections that are idle for too long, and those to a primary that was replaced."""
        idle_ms = IDLE_MS if self._pump.spare_descriptors > 0 else 0
        for address, node in list(self._nodes.items()):
            patience_ms = RETIRED_MS if node.is_unheard else REPLACED_MS
            if node.replaced_ms is not None and now_ms - node.replaced_ms > patience_ms:
                del self._nodes[address]
                for backend in node.backends:
                    self.close_soon(backend, REPLACED)
            elif not self._links.identity.tracking:  # the node would forget the keys that it tracks
                while node.idle and now_ms - node.idle[0].heard_ms > idle_ms:
                    self.close_soon(node.idle.pop(0), "it was idle")

    @property
    def needs_ticks(self) -> bool:
        """Whether `tick` may close a connection."""
        closes_idle = not self._links.identity.tracking
        return any(
            each.replaced_ms is not None or (closes_idle and each.idle) for each in self._nodes.values()
        )

    def is_timed(self, backend: Backend) -> bool:
        """Whether the router's timeout applies to this connection."""
        return backend in self._node_of and backend not in self._untimed

    def silent_ms(self, backend: Backend, limit_ms: float) -> int:
        """For how long its node has owed a reply, as far as that counts towards this limit."""
        return self._links.clock.waited_ms(backend.heard_ms, backend.address, limit_ms=limit_ms)

    def close_soon(self, backend: Backend, reason: str) -> None:
        """Closes a connection, at a pace that lets other clients go on."""
        self._links.pacer.soon(partial(self._pump.close, backend, reason))
