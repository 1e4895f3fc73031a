"""Collects keyspace notifications from all primaries.

Only the node that owns a key publishes its events. A subscriber of `__keyevent@0__:expired` therefore needs a
connection to every primary, including those that join later.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import trio

from client.resp import ReplyParser, encode_command
from router.proxy.node_connections import LoginRefused

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.backends import Backend
    from node.engine.sockets.pump import Pump
    from router.proxy.node_connections import NodeConnections

POLL_INTERVAL_S: Final = 0.25  # how often to check for added or removed primaries
CONFIRM_S: Final = 2.0
BEGINNING: Final = (b"__key", b"__subkey")  # the prefixes of notification channels and their patterns
OF_DATABASE_ZERO: Final = re.compile(rb"(__[a-z*]+@)0(?=__:)")
_OF_ANY_DATABASE: Final = re.compile(rb"@\d+(?=__:)")


class KeyEvents:
    """One client's keyspace notifications.

    Args:
        pass_on: receives each message.
        names: returns the client's current subscriptions, by subscribe command.
        miss: called when a node's connection broke or came late, so that notifications may be lost.
        for_zero: the database whose events the client gets under the names of database 0.
    """

    def __init__(
        self,
        links: NodeConnections,
        pump: Pump,
        pass_on: Callable[[bytes], None],
        names: Callable[[], dict[bytes, list[bytes]]],
        miss: Callable[[], None],
        for_zero: int = 0,
    ) -> None:
        self._for_zero = for_zero
        self._links = links
        self._pump = pump
        self._pass_on = pass_on
        self._names = names
        self._miss = miss
        self._subscribers: dict[Address, Backend] = {}
        self._unreached: set[Address] = set()
        self._owed: dict[Backend, int] = {}  # outstanding confirmations
        self._changed = trio.Event()
        self._ended = False

    async def send(self, word: bytes, name: bytes, note: Callable[[], None]) -> None:
        """Sends a (P)SUBSCRIBE or (P)UNSUBSCRIBE to all primaries, and waits for their confirmations.

        Args:
            note: records the change, so that `names` includes it.
        Raises:
            LoginRefused: a primary refuses the client's user, so its events would be missing.
        """
        await self._watch_primaries()
        note()  # a primary that joins from now on gets this name with all others
        for subscriber in self._subscribers.values():
            self._send_request(subscriber, word, [name])
        await self._confirmed()

    async def run(self) -> None:
        """Keeps a connection to each primary, until `end`."""
        while not self._ended:
            await trio.sleep(POLL_INTERVAL_S)
            try:
                await self._watch_primaries()
            except LoginRefused:
                self._miss_if_subscribed()

    def _miss_if_subscribed(self) -> None:
        if any(self._names().values()) and not self._ended:
            self._miss()

    async def _watch_primaries(self) -> None:
        if any(subscriber.closing for subscriber in self._subscribers.values()) and not self._ended:
            self._miss()
            return
        for address in [at for at in self._subscribers if at not in self._links.owners]:
            subscriber = self._subscribers.pop(address)
            self._owed.pop(subscriber, None)
            self._pump.close(subscriber, "the node owns no slots")
        self._unreached.intersection_update(self._links.owners)
        for address in self._links.owners:
            if address in self._subscribers or self._ended:
                continue
            found = await self._links.open(address, listens=True)
            if found is None:  # it may be dead, and then its successor has the events
                self._unreached.add(address)
                continue
            if address in self._unreached:
                self._unreached.remove(address)
                self._miss_if_subscribed()
            if address in self._subscribers or self._ended:  # another task was faster
                self._pump.close(found, "duplicate connection")
                continue
            self._subscribers[address] = found
            found.on_push = partial(self._on_message, found)
            for word, names in self._names().items():
                self._send_request(found, word, names)

    def _send_request(self, subscriber: Backend, word: bytes, names: Sequence[bytes]) -> None:
        if self._for_zero:
            names = [OF_DATABASE_ZERO.sub(rb"\g<1>%d" % self._for_zero, name, count=1) for name in names]
        if names:
            self._owed[subscriber] = self._owed.get(subscriber, 0) + len(names)
            subscriber.say(encode_command(word, *names))

    async def _confirmed(self) -> None:
        with trio.move_on_after(CONFIRM_S):  # a failed primary's successor gets all names anyway
            while any(
                self._owed.get(subscriber, 0) > 0 and not subscriber.closing
                for subscriber in self._subscribers.values()
            ):
                self._changed = trio.Event()
                await self._changed.wait()

    def _on_message(self, subscriber: Backend, message: bytes) -> None:
        if message.startswith(b"-"):  # the client would wait for this node's events in vain
            self._miss()
        elif message.split(b"\r\n", 3)[2].endswith(b"message"):
            self._pass_on(_as_of_zero(message) if self._for_zero else message)
            return
        self._owed[subscriber] = self._owed.get(subscriber, 0) - 1
        self._changed.set()

    def end(self) -> None:
        """Closes all connections, which ends the notifications."""
        self._ended = True
        for subscriber in self._subscribers.values():
            self._pump.close(subscriber, "its client unsubscribed")


def _as_of_zero(message: bytes) -> bytes:
    """The message with database 0 in its channel and its pattern."""
    kind, *names, payload = cast("list[bytes]", ReplyParser().feed(b"*" + message[1:])[0])
    renamed = (_OF_ANY_DATABASE.sub(b"@0", name, count=1) for name in names)
    return message[:1] + encode_command(kind, *renamed, payload)[1:]
