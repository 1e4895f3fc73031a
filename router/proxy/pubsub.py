"""Relays messages, keyspace events and MONITOR output to a client, from node connections of its own.

channels and patterns   one connection, to the owner of slot 0, where PUBLISH goes too
shard channels          one for each slot
keyspace events         one to each primary, because only a key's owner publishes them. So does MONITOR

If one of these nodes fails, or a primary appears that the client needs, messages may be lost. The proxy then
closes the client's connection, as a single server would. Clients such as Celery fetch what they missed.
A silent primary makes no events, so a subscription begins without it, and ends when it answers again.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias, cast

import trio

from client.resp import ReplyParser, encode_bulk, encode_command
from client.topology import Address, parse_address
from node.engine.requests.reply import CommandError
from router.proxy.attempts import Attempts
from router.proxy.dedicated_connections import one_slot
from router.proxy.node_connections import BROKEN, TOO_LONG, NodeConnections, send_and_wait
from router.proxy.retries import REFUSALS

if TYPE_CHECKING:
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.forwarding import Client
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from router.proxy.silent_primaries import SilentPrimaries

# What a connection is for: the shard channels of a slot, or a primary and the database that stands in for 0.
Place: TypeAlias = int | tuple[Address, int]

KINDS: Final = ("channels", "patterns", "shard channels")
ADDS: Final = dict(zip((b"subscribe", b"psubscribe", b"ssubscribe"), KINDS, strict=True))
TAKES: Final = dict(zip((b"unsubscribe", b"punsubscribe", b"sunsubscribe"), KINDS, strict=True))
COMMANDS: Final = frozenset(word.decode() for word in (*ADDS, *TAKES))
WHILE_SUBSCRIBED: Final = COMMANDS | {"ping", "quit", "reset"}  # in RESP2
ANY_SLOT: Final = -1  # in place of a slot: ordinary channels and patterns
EVENTS: Final = -2  # in place of a slot: those that may get keyspace events
CONFIRM_S: Final = 2.0  # for a primary that is needed only for its events
HELD_MAX: Final = 10_000  # messages that wait for a confirmation

_BEGINNINGS: Final = (b"__key", b"__subkey")
_EVENT_CHANNEL: Final = re.compile(rb"__(?:sub)?key[a-z]+@\d+__:")
_OF_DATABASE_ZERO: Final = re.compile(rb"(__[a-z*]+@)0(?=__:)")
_OF_ANY_DATABASE: Final = re.compile(rb"@\d+(?=__:)")


def ping(words: list[bytes]) -> bytes:
    """The answer to PING of a client that has subscribed in RESP2."""
    if len(words) > 2:
        return b"-ERR wrong number of arguments for 'ping' command\r\n"
    return encode_command(b"pong", b"".join(words[1:]))


def gets_events(kind: str, name: bytes) -> bool:
    """Whether this subscription may get keyspace events. The pattern `*` does."""
    if kind != "patterns":
        return kind == "channels" and _EVENT_CHANNEL.match(name) is not None
    literal = re.split(rb"[*?[\\]", name, maxsplit=1)[0]
    return any(literal.startswith(each) or each.startswith(literal) for each in _BEGINNINGS)


class Listener:
    """One client's subscriptions, or its MONITOR.

    Args:
        timeout_ms: returns the limit for a command.
        on_empty: called when a node has ended the last subscription.
        on_stuck: called when a command has to wait for a silent primary.
        unnamed_database: the database that the client takes for 0, because it has never selected one.
    """

    def __init__(
        self,
        client: Client,
        links: NodeConnections,
        pump: Pump,
        silent: SilentPrimaries,
        *,
        timeout_ms: Callable[[], int],
        on_empty: Callable[[], None],
        on_stuck: Callable[[], None],
        unnamed_database: int = 0,
    ) -> None:
        self.links = links
        self._monitors = self._is_monitor_confirmed = False
        self._client, self._pump, self._silent, self._on_stuck = client, pump, silent, on_stuck
        self._timeout_ms, self._on_empty, self._unnamed_database = timeout_ms, on_empty, unnamed_database
        self._backends: dict[Place, Backend] = {}
        self._home: Address | None = None  # the node of its ordinary channels and patterns
        self._names: dict[tuple[str, int], set[bytes]] = {}  # by kind and slot
        self._asked = b""  # the name of the command under way
        self._owed: dict[Place, int] = {}  # the confirmations that are missing for it
        self._refusal = b""  # MOVED or the like, for that command
        self._confirmed = trio.Event()
        self._held: list[bytes] | None = None  # messages that must not overtake a confirmation

    def names(self, kind: str) -> Iterator[bytes]:
        """Its subscriptions of one of KINDS."""
        return (name for (each, _), names in self._names.items() if each == kind for name in names)

    def counts(self) -> tuple[int, ...]:
        """The number of its subscriptions, for each of KINDS."""
        return tuple(
            sum(len(names) for (each, _), names in self._names.items() if each == kind) for kind in KINDS
        )

    # --- connections ----------------------------------------------------------------------------------

    async def _connect(self, place: Place, address: Address | None) -> bool:
        """Returns whether the place has its connection. Raises LoginRefused."""
        if place not in self._backends:
            if address is None or address in self._silent:
                return False
            backend = await self.links.open(address, listens=True)
            if backend is None:
                self._silent.add(address, self.links)
                return False
            backend.on_push = partial(self._on_message, place)
            backend.on_resume = partial(self._lost, backend.on_resume)
            self._backends[place] = backend
        return True

    async def _connect_home(self) -> list[Place]:
        address = self._home or self.links.owner(0)
        if address is None or not await self._connect((address, 0), address):
            return []
        self._home = address
        return [(address, 0)]

    async def _connect_all(self, number: int) -> list[Place]:
        """The places of the primaries that answer; none without the one of the ordinary channels."""
        if number == 0 and not await self._connect_home():
            return []
        while missing := self._missing(number):
            await self._connect((missing[0], number), missing[0])
        return [(each, number) for each in self.links.owners if (each, number) in self._backends]

    def _missing(self, number: int) -> list[Address]:
        owners = (each for each in self.links.owners if each not in self._silent)
        return [each for each in owners if (each, number) not in self._backends]

    async def _connect_slot(self, slot: int) -> list[Place]:
        return [slot] if await self._connect(slot, self.links.owner(slot)) else []

    def _lost(self, also: Callable[[Session], None] | None, session: Session) -> None:
        """Called by the pump when one of the connections has ended."""
        if also is not None:
            also(session)
        if session in self._backends.values():
            self._miss()

    def check_routes(self) -> None:
        """Closes the client if a primary is new to it, or is gone. A failed machine closes no connection."""
        owners = self.links.owners
        is_gone = any(parse_address(each.address) not in owners for each in self._backends.values())
        if is_gone or any(map(self._missing, self._numbers())):
            self._miss()

    def _numbers(self) -> set[int]:
        """The second halves of the places that it needs at every primary."""
        names = (name for kind in KINDS for name in self._names.get((kind, EVENTS), ()))
        return {0} if self._monitors else set(map(self._stands_for_zero, names))

    def _close_unused(self) -> None:
        numbers = self._numbers()
        for place in [each for each in self._backends if isinstance(each, tuple)]:
            if place[1] not in numbers and place != (self._home, 0):
                self._pump.close(self._backends.pop(place), "it has no subscriptions")

    def _miss(self) -> None:
        self._pump.close(self._client, "its subscription's node disconnected: messages may be lost")

    def end(self) -> None:
        """Closes the node connections."""
        self._confirmed.set()
        backends, self._backends = self._backends, {}
        for backend in backends.values():
            self._pump.close(backend, "its client unsubscribed")

    # --- commands -------------------------------------------------------------------------------------

    async def monitor(self) -> bytes:
        """Starts MONITOR on all primaries, and returns the client's reply. Earlier output is dropped.

        Raises:
            CommandError, LoginRefused: a primary does not take it.
        """
        attempts = Attempts(self.links, self._timeout_ms())
        while not (places := await self._connect_all(0)):
            await self._try_again(attempts, 0)
        self._monitors = True
        for backend in [self._backends[place] for place in places]:
            [reply] = await send_and_wait(backend, encode_command("MONITOR"))
            if reply.startswith(b"-") and reply not in BROKEN:
                raise CommandError(reply[1:-2])
        self._is_monitor_confirmed = True
        self.check_routes()
        return b"+OK\r\n"

    async def send(self, words: list[bytes]) -> None:
        """Sends a subscribe or unsubscribe command, and returns when it is in force at the nodes.

        Raises:
            CommandError, LoginRefused: a node does not take it.
        """
        word, names = words[0].lower(), words[1:]
        kind = ADDS.get(word) or TAKES[word]
        if names and kind == "shard channels":
            groups = [(one_slot(names, 0), names)]
        elif any(gets_events(kind, name) for name in names):  # one by one, to keep the confirmations in order
            groups = [(EVENTS if gets_events(kind, name) else ANY_SLOT, [name]) for name in names]
        elif names:
            groups = [(ANY_SLOT, names)]
        else:
            known = [(slot, list(names)) for (each, slot), names in self._names.items() if each == kind]
            groups = [(slot, names) for slot, names in known if names and slot != EVENTS]
            groups += [(EVENTS, [name]) for name in self._names.get((kind, EVENTS), ())]
        if not groups:
            self._confirm(word, None)
        for slot, names in groups:
            await self._send(word, slot, names)

    async def _send(self, word: bytes, slot: int, names: list[bytes]) -> None:
        kind, attempts = ADDS.get(word) or TAKES[word], Attempts(self.links, self._timeout_ms())
        number = self._stands_for_zero(names[0]) if slot == EVENTS else 0
        told = [_OF_DATABASE_ZERO.sub(rb"\g<1>%d" % number, names[0], count=1)] if number else names
        if slot == EVENTS:
            connect = partial(self._connect_all, number)
        else:
            connect = partial(self._connect_home) if slot == ANY_SLOT else partial(self._connect_slot, slot)
        try:
            while True:
                places = await connect()
                if places and not await self._ask(places, word, told):
                    break
                if len(places) > 1:  # the other primaries may have taken it
                    self._miss()
                self._release_messages()
                self._close_if_empty(slot)
                if places and not self._refusal.startswith(REFUSALS):
                    raise CommandError(self._refusal[1:-2])
                await self._try_again(attempts, slot, self._refusal if places else b"")
            for name in names:
                known = self._names.setdefault((kind, slot), set())
                known.add(name) if word in ADDS else known.discard(name)
                self._confirm(word, name)
            self._close_if_empty(slot)
            self.check_routes()
        finally:
            self._release_messages()
            if slot == EVENTS:
                self._close_unused()

    async def _ask(self, places: Sequence[Place], word: bytes, names: list[bytes]) -> bytes:
        """Waits for the confirmations of all these places. Returns the error of one, or nothing."""
        self._asked, self._owed = word, dict.fromkeys(places, len(names))
        self._refusal, self._confirmed = b"", trio.Event()
        self._held = [] if word in ADDS else None
        for place in places:
            self._backends[place].say(encode_command(word, *names))
        with trio.move_on_after(CONFIRM_S):
            await self._confirmed.wait()
        if not self._confirmed.is_set():
            await self._give_up_silent()
        self._asked, self._owed = b"", {}
        return self._refusal

    async def _give_up_silent(self) -> None:
        """Goes on without the events of the primaries that owe a confirmation. Others get the timeout."""
        self._on_stuck()
        for place in [each for each, count in self._owed.items() if count]:
            self._silent.add(parse_address(self._backends[place].address), self.links)
            if isinstance(place, tuple) and place != (self._home, 0):
                del self._owed[place]
                self._pump.close(self._backends.pop(place), TOO_LONG)
        if any(self._owed.values()):
            # With only one node, the wait withholds no messages. `check_routes` ends it after a failover.
            is_only = len(self._backends) == 1
            with trio.move_on_after(math.inf if is_only else max(self._timeout_ms() / 1000 - CONFIRM_S, 0)):
                await self._confirmed.wait()
            if not self._confirmed.is_set():
                self._miss()

    async def _try_again(self, attempts: Attempts, slot: int, why: bytes = b"") -> None:
        if not why:
            self._on_stuck()
        if self._client.leaves:
            self._miss()
        if not await attempts.again(why):
            raise CommandError(attempts.timed_out(max(slot, 0))[1:-2])

    def _close_if_empty(self, slot: int) -> None:
        """The connection for a slot ends with its last channel, because the slot may move meanwhile."""
        if slot >= 0 and not self._names.get(("shard channels", slot)):
            self._names.pop(("shard channels", slot), None)
            if (backend := self._backends.pop(slot, None)) is not None:
                backend.close_after_reply("it has no subscriptions")

    def _stands_for_zero(self, name: bytes) -> int:
        return self._unnamed_database if _OF_DATABASE_ZERO.match(name) else 0

    # --- messages -------------------------------------------------------------------------------------

    def _on_message(self, place: Place, message: bytes) -> None:
        """Handles a message, a confirmation or an error from a node."""
        if self._monitors:
            if self._is_monitor_confirmed:
                self._pass_on(message)
            return
        if message.startswith(b"-"):
            self._refusal = message
            self._confirmed.set()
            return
        _, _, word, rest = message.split(b"\r\n", 3)
        if word == self._asked and place in self._owed:
            self._owed[place] -= 1
            if not any(self._owed.values()):
                self._confirmed.set()
        elif word == b"sunsubscribe" and isinstance(place, int):
            self._on_slot_moved(place, _first_bulk(rest)[0])
        elif word.endswith(b"message"):
            self._on_published(place, message, _first_bulk(rest)[1] if word == b"pmessage" else rest)

    def _on_slot_moved(self, slot: int, name: bytes) -> None:
        """A node ends a subscription by itself when the channel's slot moves away."""
        self._names.get(("shard channels", slot), set()).discard(name)
        self._confirm(b"sunsubscribe", name)
        if slot not in self._owed:
            self._close_if_empty(slot)
            if not any(self.counts()) and not self._client.blocked:
                self._on_empty()

    def _on_published(self, place: Place, message: bytes, from_channel: bytes) -> None:
        if isinstance(place, tuple):
            if _EVENT_CHANNEL.match(from_channel, from_channel.index(b"\n") + 1):
                if (hot := self.links.pool.hot) is not None:  # the client may read the key next
                    hot.forget()
                message = _as_of_zero(message) if place[1] else message
            elif place != (self._home, 0):  # what clients publish reaches every primary
                return
        if self._held is None:
            self._pass_on(message)
        elif len(self._held) < HELD_MAX:
            self._held.append(message)
        else:
            self._miss()

    def _release_messages(self) -> None:
        held, self._held = self._held, None
        for message in held or ():
            self._pass_on(message)

    def _confirm(self, word: bytes, name: bytes | None) -> None:
        """Writes a confirmation. As in Redis, shard channels are counted separately."""
        channels, patterns, shard_channels = self.counts()
        count = shard_channels if (ADDS.get(word) or TAKES[word]) == "shard channels" else channels + patterns
        head, null = (b"*3", b"$-1\r\n") if self._client.resp == 2 else (b">3", b"_\r\n")
        told = null if name is None else encode_bulk(name)
        self._client.write(b"%b\r\n%b%b:%d\r\n" % (head, encode_bulk(word), told, count))

    def _pass_on(self, message: bytes) -> None:
        if 0 < self._pump.pubsub_hard_limit_bytes < self._client.output_pending_bytes:
            self._pump.close(self._client, "it does not read its messages")
        elif self._monitors:
            self._client.write(message)
        else:  # it may have sent HELLO since it subscribed
            self._client.write((b"*" if self._client.resp == 2 else b">") + message[1:])


def _first_bulk(data: bytes) -> tuple[bytes, bytes]:
    """The content of the bulk string at the front, and what follows it."""
    length, _, rest = data.partition(b"\r\n")
    return rest[: int(length[1:])], rest[int(length[1:]) + 2 :]


def _as_of_zero(message: bytes) -> bytes:
    """The message with database 0 in its channel and its pattern."""
    kind, *names, payload = cast("list[bytes]", ReplyParser().feed(b"*" + message[1:])[0])
    renamed = (_OF_ANY_DATABASE.sub(b"@0", name, count=1) for name in names)
    return encode_command(kind, *renamed, payload)
