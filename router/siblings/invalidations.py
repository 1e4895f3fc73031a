"""CLIENT TRACKING ... REDIRECT to a client of a sibling.

Each sibling gets its invalidations in order, one batch at a time. None is lost while it lives: if it is
silent, or too much waits for it, its clients are told to invalidate everything instead.

A receiver is closed when a router that has tracked keys for it ends. Its client may never use the tracked
connection again, and with a single server it would have lost both.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import trio

from node.commands.arguments import SYNTAX_ERROR, integer
from node.engine.requests.reply import CommandError, Reply
from router.proxy.client_tracking import INVALIDATE, Redirects, report_broken
from router.siblings.links import Silent

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from router.siblings.links import SiblingLinks

EVERYTHING: Final = INVALIDATE + b"_\r\n"
QUEUE_BYTES_MAX: Final = 4 << 20  # for each sibling
RETRY_S: Final = 0.1
_TRACKERS_NOTE: Final = "trackers"  # in Session.notes: the own ports of the siblings that redirect to it


@dataclass(slots=True)
class _Queue:
    """`messages`: the tracked client, the id of the receiver, and the push."""

    messages: list[tuple[Client, int, bytes]] = field(default_factory=list)
    size_bytes: int = 0

    def collapse(self) -> None:
        clients = {target_id: client for client, target_id, _ in self.messages}
        self.messages = [(client, target_id, EVERYTHING) for target_id, client in clients.items()]
        self.size_bytes = 0


class SiblingRedirects(Redirects):
    """The sending and the receiving side."""

    def __init__(self, pump: Pump, links: SiblingLinks) -> None:
        super().__init__(pump)
        self._links = links
        self._queues: dict[int, _Queue] = {}  # by own port, while a task sends to it
        links.answers[b"HAS"] = self._on_has
        links.answers[b"INVALIDATE"] = self._on_invalidate
        links.on_ended = self._close_receivers

    async def exists(self, target_id: int) -> bool:
        """Raises CommandError if its router is silent."""
        port = self._links.owner_of(target_id)
        if port is None:
            return await super().exists(target_id)
        return await self._links.ask(port, b"HAS", target_id, self._links.own_port) == 1

    def pass_on(self, client: Client, target_id: int, message: bytes) -> None:
        port = self._links.owner_of(target_id)
        if port is None:
            super().pass_on(client, target_id, message)
            return
        if port not in self._queues:
            self._queues[port] = _Queue()
            self._links.start(self._send_all, port)
        queue = self._queues[port]
        queue.messages.append((client, target_id, message))
        queue.size_bytes += len(message)
        if queue.size_bytes > QUEUE_BYTES_MAX:
            queue.collapse()

    async def _send_all(self, port: int) -> None:
        queue = self._queues[port]
        try:
            while queue.messages:
                batch = queue.messages
                queue.messages = []
                queue.size_bytes = 0
                try:
                    await self._send(port, batch)
                except Silent:
                    queue.messages += batch
                    queue.collapse()
                    await trio.sleep(RETRY_S)
        finally:
            del self._queues[port]

    async def _send(self, port: int, batch: list[tuple[Client, int, bytes]]) -> None:
        words: list[bytes | int] = []
        for _, target_id, message in batch:
            words += [target_id, message]
        reached = await self._links.ask(port, b"INVALIDATE", *words)
        for client, target_id, _ in batch:
            has_arrived = isinstance(reached, list) and target_id in reached
            if not has_arrived and not client.closing:
                report_broken(client, target_id)

    def _on_has(self, _session: Session, words: list[bytes]) -> Reply:
        if len(words) != 2:
            raise CommandError(SYNTAX_ERROR)
        target_id, port = map(integer, words)
        receiver = self._pump.sessions.get(target_id)
        if receiver is None:
            return 0
        notes = receiver.notes or {}
        receiver.notes = {**notes, _TRACKERS_NOTE: {*notes.get(_TRACKERS_NOTE, ()), port}}
        return 1

    def _close_receivers(self, port: int) -> None:
        for session in list(self._pump.sessions.values()):
            if port in (session.notes or {}).get(_TRACKERS_NOTE, ()):
                self._pump.dismiss(session, "the router that sent its invalidations has ended")

    def _on_invalidate(self, _session: Session, words: list[bytes]) -> Reply:
        """Replies with the ids of the receivers that exist."""
        if len(words) % 2:
            raise CommandError(SYNTAX_ERROR)
        messages = zip(map(integer, words[::2]), words[1::2], strict=True)
        return list({target_id for target_id, message in messages if self.deliver(target_id, message)})
