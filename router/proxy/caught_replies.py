"""Fetches the replies that a cut has caught on their way from a node, over a new connection.

TCP resends them late (healed_cuts.py). Their writes have run, so a client that timed out meanwhile and
retried would run its write twice, or lose the job that it had popped.

A node keeps a copy of what is on its way (node/engine/sockets/kept_replies.pyx). After the heal, the router
asks it about each of its connections, until the node says that TCP has recovered there. The router delivers
what it gets as if it had read it, and skips those bytes when they come. So a connection keeps its state, and
if the copy is missing or the fetch fails, nothing is lost but time.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.resp import encode_command
from client.topology import parse_address
from node.cluster.time_limits import DIAL_S
from node.engine.proxy.backends import Backend
from router.proxy.identity import Identity
from router.proxy.node_connections import LoginRefused, NotAccepted
from router.proxy.tiering_connections import UNUSED
from router.relay_sockets import dial_eagerly
from router.time_limits import FETCH_AGAIN_S, FETCH_EVERY_S, REDIAL_S

if TYPE_CHECKING:
    from node.engine.proxy.pump import ProxyPump
    from router.proxy.client_state import ClientStates

log = logging.getLogger("grapevine.router")

QUESTIONS_MAX: Final = 64  # under way at once, so that the answers hold up neither process


class CaughtReplies:
    """Has one task for each node that is, or has just been, cut off.

    Args:
        start: starts a task that may run as long as the router.
    """

    def __init__(self, pump: ProxyPump, states: ClientStates, start: Callable[..., None]) -> None:
        self._pump = pump
        self._states = states
        self._start = start
        self._has_news: dict[str, bool] = {}  # by address: a cut was noted since its last fetch began

    def note_cut(self, address: str) -> None:
        """Packets to or from this node may be lost now. It may be called again and again."""
        if address not in self._has_news:
            self._start(self._follow, address)
        self._has_news[address] = True

    async def _follow(self, address: str) -> None:
        try:
            while self._has_news[address]:
                has_healed = await self._await_heal(address)
                self._has_news[address] = False
                if has_healed and (helper := await self._open_helper(address)) is not None:
                    try:
                        await self._fetch_until_recovered(helper)
                    finally:
                        self._pump.close(helper, UNUSED)
                await trio.sleep(FETCH_AGAIN_S)
        finally:
            del self._has_news[address]

    def _connections_to(self, address: str) -> list[Backend]:
        """Those that owe replies come first. In an idle one, a caught notice would delay the next reply."""
        backends = (each for each in self._pump.sessions.values() if isinstance(each, Backend))
        found = [each for each in backends if each.address == address and each.token]
        return sorted(found, key=lambda each: not each.owed)

    async def _await_heal(self, address: str) -> bool:
        """Returns False if the connections to this node end first."""
        node = parse_address(address)
        while self._connections_to(address):
            if (sock := await dial_eagerly(node.host, node.port, DIAL_S, lambda: None)) is not None:
                sock.close()
                return True
            await trio.sleep(REDIAL_S)
        return False

    async def _open_helper(self, address: str) -> Backend | None:
        """A connection with any login that the node takes. The tokens are what entitles it to the replies."""
        node = parse_address(address)
        for links in self._states.all_links():
            if links.has_ended or not links.was_accepted:
                continue
            try:
                return await links.open(node, listens=True, needed=False, identity=Identity(resp=3))
            except NotAccepted:
                return None
            except LoginRefused as error:
                log.debug("%s refuses a login for fetching replies: %s", address, error)
        return None

    async def _fetch_until_recovered(self, helper: Backend) -> None:
        waiting = self._connections_to(helper.address)
        while waiting:
            asked, waiting = waiting, []
            for at in range(0, len(asked), QUESTIONS_MAX):
                if helper.closing:
                    return
                with trio.move_on_after(DIAL_S) as limit:
                    waiting += await _fetch(helper, asked[at : at + QUESTIONS_MAX])
                if limit.cancelled_caught:
                    return
            await trio.sleep(FETCH_EVERY_S)


async def _fetch(helper: Backend, backends: list[Backend]) -> list[Backend]:
    """Asks once, and returns the connections at which TCP has not recovered."""
    replies: dict[Backend, bytes] = {}
    answered = trio.Event()

    # This runs in a turn of the pump, as any other delivery of a reply does.
    def on_reply(backend: Backend, offset_bytes: int, reply: bytes) -> None:
        replies[backend] = reply
        if reply.startswith(b"$"):
            backend.deliver_fetched(offset_bytes, reply[reply.index(b"\n") + 1 : -2])
        if len(replies) == len(backends):
            answered.set()

    for backend in backends:
        question = encode_command("HELLO", "ROUTER", "CAUGHT", backend.token, backend.received_bytes)
        helper.ask(question, partial(on_reply, backend, backend.received_bytes))
    await answered.wait()

    # Any other reply is a null, or the mark of a broken helper.
    return [each for each, reply in replies.items() if reply.startswith(b"$") and not each.closing]
