"""Relays pub/sub messages and MONITOR output to clients.

Each subscriber has its own node connection. If that node fails, messages may be lost, so the proxy closes the
client's connection as a single server would. Clients such as Celery then fetch what they missed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.resp import encode_bulk, encode_command
from client.topology import parse_address
from node.engine.requests.reply import CommandError
from router.proxy.dedicated_connections import RETRY_INTERVAL_S, one_slot
from router.proxy.key_events import BEGINNING, OF_DATABASE_ZERO, KeyEvents
from router.proxy.node_connections import LoginRefused, NodeConnections, send_and_wait
from router.proxy.retries import REFUSALS, timed_out

if TYPE_CHECKING:
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.forwarding import Client
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump

ADDS: Final = {b"subscribe": "channels", b"psubscribe": "patterns", b"ssubscribe": "shard channels"}
TAKES: Final = {b"unsubscribe": "channels", b"punsubscribe": "patterns", b"sunsubscribe": "shard channels"}
COMMANDS: Final = frozenset(word.decode() for word in (*ADDS, *TAKES))
WHILE_SUBSCRIBED: Final = COMMANDS | {"ping", "quit", "reset"}  # in RESP2
ANY_SLOT: Final = -1  # in place of a slot: the connection for ordinary channels and patterns
EVENTS: Final = -2  # in place of a slot: keyspace notifications (key_events.py)


def ping(words: list[bytes]) -> bytes:
    """The answer to PING of a client that has subscribed in RESP2."""
    if len(words) > 2:
        return b"-ERR wrong number of arguments for 'ping' command\r\n"
    return encode_command(b"pong", b"".join(words[1:]))


def _nothing_received(client: Client, word: bytes) -> bytes:
    """The reply to an unsubscribe command from a client without subscriptions."""
    head, null = (b"*3", b"$-1") if client.resp == 2 else (b">3", b"_")
    return b"%b\r\n%b%b\r\n:0\r\n" % (head, encode_bulk(word.lower()), null)


class Listener:
    """The node connections whose messages one client gets."""

    def __init__(self, client: Client, links: NodeConnections, pump: Pump) -> None:
        self._client = client
        self.links = links
        self._pump = pump
        self._backends: dict[int, Backend] = {}  # by slot

    def _adopt(self, slot: int, backend: Backend, on_message: Callable[[bytes], None]) -> None:
        backend.on_push = on_message
        backend.on_resume = partial(self._lost, backend.on_resume)
        self._backends[slot] = backend

    def _lost(self, also: Callable[[Session], None] | None, session: Session) -> None:
        """Called by the pump when one of the connections has ended."""
        if also is not None:
            also(session)
        if session in self._backends.values():
            self._miss()

    def check_routes(self) -> None:
        """Gives up a primary that has been replaced. A machine that has failed closes no connection."""
        if any(parse_address(each.address) not in self.links.owners for each in self._backends.values()):
            self._miss()

    def _miss(self) -> None:
        """Disconnects the client, because it may have missed messages."""
        self._pump.close(self._client, "its subscription's node disconnected: messages may be lost")

    def _pass_on(self, message: bytes) -> None:
        if 0 < self._pump.pubsub_hard_limit_bytes < self._client.output_pending_bytes:
            self._pump.close(self._client, "it does not read its messages")
        else:
            self._write(message)

    def _write(self, message: bytes) -> None:
        if self._client.resp == 2 and message.startswith(b">"):  # it has sent HELLO 2 since it subscribed
            message = b"*" + message[1:]
        self._client.write(message)

    def end(self) -> None:
        """Closes the node connections."""
        backends, self._backends = self._backends, {}
        for backend in backends.values():
            self._pump.close(backend, "its client unsubscribed")


class Subscription(Listener):
    """One client's subscriptions.

    Args:
        timeout_ms: limits the wait for a connection.
        on_empty: called when a node has ended the last subscription.
        unnamed_database: the database that the client takes for 0, because it has never selected one.
    """

    def __init__(
        self,
        client: Client,
        links: NodeConnections,
        pump: Pump,
        start: Callable[..., None],
        timeout_ms: int,
        on_empty: Callable[[], None],
        unnamed_database: int = 0,
    ) -> None:
        super().__init__(client, links, pump)
        self._start = start
        self._timeout_ms = timeout_ms
        self._on_empty = on_empty
        self._names: dict[tuple[str, int], set[bytes]] = {}  # by kind and slot
        self._unnamed_database = unnamed_database
        self._events: dict[int, KeyEvents] = {}  # by the database that stands in for 0
        self._asked = (ANY_SLOT, b"")  # the slot and the name of the command under way
        self._awaited = 0
        self._refusal = b""  # MOVED or the like, for the last command
        self._confirmed = trio.Event()

    @property
    def count(self) -> int:
        """The number of its subscriptions."""
        return sum(len(names) for names in self._names.values())

    def _count(self, kind: str) -> int:
        """The count in a confirmation. As in Redis, shard channels are counted separately."""
        sharded = kind == "shard channels"
        return sum(
            len(names) for (each, _), names in self._names.items() if (each == "shard channels") == sharded
        )

    async def send(self, words: list[bytes]) -> None:
        """Sends a subscribe or unsubscribe command, and returns when the nodes have confirmed it.

        Raises:
            CommandError, LoginRefused: no node takes it.
        """
        word, names = words[0].lower(), words[1:]
        kind = ADDS.get(word) or TAKES[word]
        if not names and self._names.get((kind, EVENTS)):
            names = [*self._names[kind, EVENTS], *self._names.get((kind, ANY_SLOT), ())]
        if kind == "shard channels" or not any(name.startswith(BEGINNING) for name in names):
            await self._send(words)
            return
        for name in names:  # one by one, to keep the confirmations in order
            if name.startswith(BEGINNING):
                await self._subscribe_to_keys(word, kind, name)
            else:
                await self._send([word, name])

    async def _subscribe_to_keys(self, word: bytes, kind: str, name: bytes) -> None:
        number = self._stands_for_zero(name)
        if (events := self._events.get(number)) is None:
            names = partial(self._event_names, number)
            self._events[number] = events = KeyEvents(
                self.links, self._pump, self._pass_on, names, self._miss, number
            )
            self._start(events.run)
        known = self._names.setdefault((kind, EVENTS), set())
        await events.send(word, name, partial(known.add if word in ADDS else known.discard, name))
        head = b"*3" if self._client.resp == 2 else b">3"
        self._client.write(
            b"%b\r\n%b%b:%d\r\n" % (head, encode_bulk(word), encode_bulk(name), self._count(kind))
        )

    def _stands_for_zero(self, name: bytes) -> int:
        return self._unnamed_database if OF_DATABASE_ZERO.match(name) else 0

    def _event_names(self, number: int) -> dict[bytes, list[bytes]]:
        return {
            word: [
                name for name in self._names.get((kind, EVENTS), ()) if self._stands_for_zero(name) == number
            ]
            for word, kind in ADDS.items()
        }

    async def _send(self, words: list[bytes]) -> None:
        name, names = words[0].lower(), words[1:]
        kind = ADDS.get(name) or TAKES[name]
        slot = one_slot(names, ANY_SLOT) if kind == "shard channels" else ANY_SLOT
        if not names and slot == ANY_SLOT and kind == "shard channels":  # unsubscribe on all shards
            subscribed = [list(known) for (each, _), known in self._names.items() if each == kind and known]
            for known in subscribed:
                await self._send([name, *known])
            if not subscribed:
                self._client.write(_nothing_received(self._client, words[0]))
            return
        until_s = trio.current_time() + self._timeout_ms / 1000
        while trio.current_time() < until_s or self._client.engine.paused:
            if connection := self._backends.get(slot) or await self._listen(slot):
                self._awaited = max(1, len(names) or len(self._names.get((kind, slot), ())))
                self._refusal, self._confirmed = b"", trio.Event()
                self._asked = (slot, name)
                connection.say(encode_command(*words))
                await self._confirmed.wait()
                self._asked = (ANY_SLOT, b"")
                if slot != ANY_SLOT and not self._names.get((kind, slot)):  # the slot may move meanwhile
                    self._names.pop((kind, slot), None)
                    self._backends.pop(slot, None)
                    self._pump.close(connection, "it has no subscriptions")
                if not self._refusal:
                    return
            if self._client.leaves:
                self._miss()
            await trio.sleep(RETRY_INTERVAL_S)
        raise CommandError(timed_out(max(slot, 0), self._timeout_ms, self._refusal)[1:-2])

    async def _listen(self, slot: int) -> Backend | None:
        address = self.links.owner(max(slot, 0))  # PUBLISH goes to the owner of slot 0 too
        backend = None if address is None else await self.links.open(address, listens=True)
        if backend is not None:
            self._adopt(slot, backend, partial(self._on_message, slot))
        return backend

    def _on_message(self, slot: int, message: bytes) -> None:
        """Handles a message, a confirmation or an error from a node."""
        if message.startswith(REFUSALS):
            self._refusal = message
            self._confirmed.set()
            return
        if message.startswith(b"-"):
            self._answered(message, self._awaited)
            return
        _, _, word, rest = message.split(b"\r\n", 3)
        kind = ADDS.get(word) or TAKES.get(word)
        if kind is None:
            self._pass_on(message)
            return
        names = self._names.setdefault((kind, slot), set())
        if not rest.startswith((b"$-1", b"_")):
            length, _, rest = rest.partition(b"\r\n")
            name = rest[: int(length[1:])]
            names.add(name) if word in ADDS else names.discard(name)
        elif self._client.resp == 2:
            message = message.replace(b"_", b"$-1")
        # A node also sends `sunsubscribe` by itself, when the channel's slot moves away.
        confirms = self._asked == (slot, word)
        self._answered(message[: message.rindex(b":")] + b":%d\r\n" % self._count(kind), int(confirms))
        if not names and slot != self._asked[0] and slot in self._backends:
            del self._names[kind, slot]
            self._backends.pop(slot).close_after_reply("its slot has moved")
            if not self.count and not self._client.blocked:
                self._on_empty()

    def _answered(self, message: bytes, count: int) -> None:
        self._write(message)
        self._awaited -= count
        if self._awaited <= 0:
            self._confirmed.set()

    def end(self) -> None:
        self._confirmed.set()
        for events in self._events.values():
            events.end()
        super().end()


class Monitors(Listener):
    """MONITOR through the proxy: relays the MONITOR output of all primaries."""

    async def begin(self) -> bytes:
        """Starts MONITOR on all primaries, and returns the client's reply. Earlier output is dropped."""
        for address, slot in zip(self.links.owners, self.links.routes.slots, strict=True):
            try:
                backend = await self.links.open(address, listens=True)
            except LoginRefused as error:
                return error.reply
            if backend is None:
                return b"-ERR %b cannot be reached\r\n" % str(address).encode()
            self._adopt(slot, backend, self._on_message)
            [reply] = await send_and_wait(backend, encode_command("MONITOR"))
            if reply.startswith(b"-"):
                return reply
        return b"+OK\r\n"

    def _on_message(self, line: bytes) -> None:
        if self._client.listens:
            self._pass_on(line)
