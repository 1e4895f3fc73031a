"""Counts the clients that wait or watch through the proxy, and their keys, for INFO."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING

from router.proxy.dedicated_connections import keys_of

if TYPE_CHECKING:
    from node.engine.proxy.client_census import ClientCensus
    from node.engine.proxy.forwarding import Client

type Key = tuple[int, bytes]  # with its database


class _Holders:
    """The clients that wait, or those that watch, with their keys."""

    def __init__(self) -> None:
        self.clients: dict[Client, set[Key]] = {}
        self.keys: Counter[Key] = Counter()

    def add(self, client: Client, names: Iterable[bytes]) -> None:
        self.clients[client] = keys = {(client.database_number, name) for name in names}
        self.keys.update(keys)

    def discard(self, client: Client) -> None:
        for key in self.clients.pop(client, ()):
            self.keys[key] -= 1
            if not self.keys[key]:
                del self.keys[key]


class HeldKeys:
    """It looks only at the clients that have changed."""

    def __init__(self, census: ClientCensus) -> None:
        self._census = census
        self._waiting = _Holders()
        self._watching = _Holders()

    def update(self) -> None:
        """Call it every second, so that the clients that have closed are let go."""
        for client in self._census.take_changed_holders():
            self._waiting.discard(client)
            self._watching.discard(client)
            if client.fd < 0:
                continue

            if client.node_wait is not None:
                self._waiting.add(client, keys_of([client.node_wait.words]))
            if client.node_watch is not None:
                self._watching.add(client, client.node_watch.keys)

    def figures(self) -> dict[str, int]:
        """Fields of INFO. A client that a pause holds counts as blocked too."""
        self.update()
        paused = [each for each in self._census.stalled() if not each.waits_for_limit]
        return {
            "blocked_clients": len(self._waiting.clients) + len(paused),
            "watching_clients": len(self._watching.clients),
            "total_watched_keys": len(self._watching.keys),
            "total_blocking_keys": len(self._waiting.keys),
        }
