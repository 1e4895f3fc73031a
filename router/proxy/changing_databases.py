"""Takes clients through the change of their database's kind (node/kinds/change.py).

A request that has been sent is bound to its slot and to the stored names. So the proxy sends none while the
database changes, and the change waits for those that were under way. Nodes end the blocking commands, which
then wait here. Requests about the connection go on, so that a new client can select another database.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from foundation.slots import slot_of
from node.engine.proxy.borrowed import NodeWatch
from node.kinds.change import KindChange, Stage
from router.proxy.dedicated_connections import keys_of

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from node.engine.proxy.pump import ProxyPump
    from node.engine.requests.engine import Engine
    from router.proxy.client_state import ClientStates
    from router.proxy.dedicated_connections import DedicatedConnections
    from router.proxy.identity import Identity


class ChangingDatabases:
    """Call `move` for the clients that need it, and then `review`, after each decision on the settings."""

    def __init__(
        self, engine: Engine, pump: ProxyPump, states: ClientStates, dedicated: DedicatedConnections
    ) -> None:
        self._engine = engine
        self._pump = pump
        self._states = states
        self._dedicated = dedicated
        self._numbers: frozenset[int] = frozenset()
        self._held: dict[Client, None] = {}  # in the order of arrival
        self._busy: dict[Client, int] = {}  # when the change began, with their counts of commands then

    def hold(self, client: Client) -> None:
        """The client's next request waits for the end of the change."""
        self._held[client] = None

    def review(self) -> None:
        """Begins or ends the wait."""
        numbers = self._engine.changing_databases
        if numbers == self._numbers:
            return
        self._numbers = numbers
        clients = (
            each for each in self._states.clients() if each.database_number in numbers or each.is_carried
        )
        self._busy = {each: each.command_count for each in clients if each.has_request_under_way}
        held = self._held
        self._held = {}
        for client in held:
            if not client.closing:
                client.go_on()
        self._dedicated.resume_parked()

    def pending(self, change: KindChange | None) -> str:
        """Why the change must wait for this router; '' if it need not. None: it is one of empty databases."""
        waiting = (each for each, command_count in self._busy.items() if each.command_count == command_count)
        bound = list(filter(self._is_bound, waiting))
        count = len(bound)
        blocked_count = sum(each.node_wait is not None for each in bound)
        if change is None:  # one of the others may have asked for it
            count = blocked_count
        elif change.stage is Stage.HOLDING:  # the nodes do not end blocking commands yet
            count -= blocked_count
        return f"{count} clients of the database still await replies" if count else ""

    def _is_bound(self, client: Client) -> bool:
        """Whether a request of it for keys is under way."""
        if client.closing or not client.has_request_under_way or client in self._dedicated.parked:
            return False
        if client.blocked and client.last_command in ("wait", "waitaof"):
            return False
        # During the change, a client gets to its next command only when all earlier ones are answered.
        return client.database_number not in self._numbers or self._busy.get(client) == client.command_count

    def move(self, client: Client, identity: Identity) -> None:
        """Gives the client its database's new kind, or closes it if that comes too early."""
        if self._is_bound(client):
            self._pump.give_up(client, "its database has changed its kind")
            return
        self._states.move(client, identity)
        if client.in_transaction:
            client.set_transaction_slots({_slot(client, key) for key in keys_of(client.queued)})
        if (watch := client.node_watch) is not None:
            self._pump.close(watch.backend, "its watched keys have moved")  # so EXEC aborts
            slot = _slot(client, min(watch.keys))
            client.node_watch = NodeWatch(watch.backend, client.pool, slot, watch.keys)


def _slot(client: Client, key: bytes) -> int:
    return slot_of(key) if client.home < 0 else client.home
