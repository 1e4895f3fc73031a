"""Keeps PUBLISH behind the subscriptions that have reached the router before it.

A subscription takes effect on a node connection of its own, one command at a time. Many clients do not wait
for the confirmation, because on one server a later PUBLISH cannot overtake them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client

WAIT_MAX_S: Final = 2.0  # a subscription at a failed node must not hold up all publishers
POLL_INTERVAL_S: Final = 0.001


class Subscribing:
    """
    Attributes:
        clients: those that are subscribing, and until when publishers wait for them. See Pool.subscribing.
    """

    def __init__(self) -> None:
        self.clients: dict[Client, float] = {}
        self._changed = trio.Event()

    def begin(self, client: Client) -> None:
        """The client has sent a command of pub/sub."""
        self.clients[client] = trio.current_time() + WAIT_MAX_S

    async def end(self, client: Client) -> None:
        """That command is answered. The client counts until its next request is taken."""
        until_s, taken_bytes = self.clients.get(client), client.taken_bytes
        self._announce()
        with trio.move_on_at(until_s or 0):
            while taken_bytes == client.taken_bytes < client.input_bytes and not client.closing:  # noqa: ASYNC110
                await trio.sleep(POLL_INTERVAL_S)
        if until_s is not None and self.clients.get(client) == until_s:
            del self.clients[client]
            self._announce()

    async def wait(self) -> None:
        """Returns when the subscriptions that have arrived so far are in force."""
        for client, until_s, arrived_bytes in [(*each, each[0].input_bytes) for each in self.clients.items()]:
            with trio.move_on_at(until_s):
                while client in self.clients and client.taken_bytes <= arrived_bytes:
                    await self._changed.wait()

    def _announce(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
