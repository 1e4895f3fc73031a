"""Keeps requests behind the changes of state that have reached the router before them.

A subscription or CLIENT TRACKING takes effect on separate node connections, one command at a time. Many
clients do not wait for the reply, because on one server a later PUBLISH or SET cannot overtake them. So the
router holds those requests of other clients that the changing client must hear of.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import trio

from router.time_limits import OTHERS_WAIT_S, PUBLISH_WAIT_S

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client

POLL_INTERVAL_S: Final = 0.001
PUBLISHES: Final = frozenset({"publish", "spublish"})
MAY_PUBLISH: Final = PUBLISHES | {"eval", "evalsha", "fcall"}
# In Session.notes: its command count and input bytes when it began to wait, and whether for all changes.
RELEASED_NOTE: Final = "released"


# When it began, and whether the client will be told of changed keys, and not only of published messages.
type Change = tuple[float, bool]


class StateChanges:
    """
    Args:
        commands: the names of the commands that `begin` is called for.
        start: starts a task that may run as long as the router.
    Attributes:
        changing: see Pool.changing.
    """

    def __init__(self, commands: frozenset[str], start: Callable[..., None]) -> None:
        self.changing: dict[Client, Change] = {}
        self._commands = commands
        self._start = start
        self._held: set[Client] = set()  # their next request waits for a change
        self._awaited: dict[Client, tuple[Change, int, float]] = {}  # see `_await_input`
        self._changed = trio.Event()

    def begin(self, client: Client, *, hears_writes: bool) -> None:
        """The client has sent a command that changes what it is told."""
        _, has_heard_writes = self.changing.get(client, (0, False))
        self.changing[client] = trio.current_time(), hears_writes or has_heard_writes

    def expect(self, client: Client) -> None:
        """The client has sent a subscription behind a request that is not answered yet."""
        if client not in self.changing and client not in self._held:
            self.begin(client, hears_writes=False)
            self._await_input(client, client.input_bytes, OTHERS_WAIT_S)

    def end(self, client: Client) -> None:
        """That command is answered. The client counts until its next request is taken: it may be another."""
        if client in self.changing and client.taken_bytes < client.input_bytes:
            self._announce()
            self._await_input(client, client.taken_bytes + 1, PUBLISH_WAIT_S)
        else:
            self.forget(client)

    def _await_input(self, client: Client, end_bytes: int, limit_s: float) -> None:
        """Ends the client's change when its input is taken up to there, or `limit_s` after it has begun."""
        if not self._awaited:
            self._start(self._watch_input)
        change = self.changing[client]
        self._awaited[client] = change, end_bytes, change[0] + limit_s

    async def _watch_input(self) -> None:
        """One task serves all clients, because one for each command would cost more than the command."""
        while True:
            now_s = trio.current_time()
            for client, (change, end_bytes, until_s) in list(self._awaited.items()):
                is_present = self.changing.get(client) is change
                may_go_on = not (client.closing or client.waits_for_limit)
                if is_present and may_go_on and client.taken_bytes < end_bytes and now_s < until_s:
                    continue

                del self._awaited[client]
                if is_present:
                    self.forget(client)

            if not self._awaited:
                return
            await trio.sleep(POLL_INTERVAL_S)

    def holds(self, client: Client, name: str, may_write: bool) -> bool:
        """Whether the client's next request must wait. If so, the client goes on by itself later."""
        if name in self._commands:
            return False
        self.forget(client)
        if client in self._held:
            return True
        is_heard = name in MAY_PUBLISH or name.startswith("pubsub|")
        is_heard |= name == "exec" and client.transaction_uses_channels
        now_s = trio.current_time()
        count, input_bytes, was_heard = (client.notes or {}).get(RELEASED_NOTE, (-1, -1, False))
        has_pipeline_waited = input_bytes == client.input_bytes and was_heard >= is_heard
        if count == client.command_count or has_pipeline_waited:
            return False  # it has waited already

        wait_s = PUBLISH_WAIT_S if name in PUBLISHES else OTHERS_WAIT_S
        ahead = [
            (other, begun_s + wait_s, other.input_bytes)
            for other, (begun_s, hears_writes) in self.changing.items()
            if (is_heard or (may_write and hears_writes)) and now_s < begun_s + wait_s
        ]
        if ahead:
            client.notes = notes = client.notes or {}
            notes[RELEASED_NOTE] = client.command_count, client.input_bytes, is_heard
            self._held.add(client)
            self._start(self._release, client, ahead)
        return bool(ahead)

    async def _release(self, client: Client, ahead: list[tuple[Client, float, int]]) -> None:
        try:
            for other, until_s, arrived_bytes in ahead:
                with trio.move_on_at(until_s):
                    while other in self.changing and other.taken_bytes <= arrived_bytes:
                        await self._changed.wait()
        finally:
            self._held.remove(client)
        client.go_on()

    def forget(self, client: Client) -> None:
        """Nobody waits for this client any longer."""
        if self.changing.pop(client, None) is not None and self._held:
            self._announce()

    def _announce(self) -> None:
        if self._held:
            self._changed.set()
            self._changed = trio.Event()
