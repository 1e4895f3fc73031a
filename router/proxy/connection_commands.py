"""The commands that read or change what node connections remember for a client (client_state.py)."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from client.resp import encode_command
from node.commands.arguments import on_or_off
from node.engine.proxy.forwarding import Client
from router.proxy import client_tracking
from router.proxy.client_state import ClientStates
from router.proxy.databases import selected
from router.proxy.identity import Identity
from router.proxy.node_connections import NodeConnections
from router.proxy.request import Request, run_here
from router.proxy.retries import Retries

TRACKING_INFO: Final = frozenset({"client|trackinginfo", "client|getredir"})
ANSWERS_MAX: Final = 32  # in Pool.answers
ANSWERED_BYTES_MAX: Final = 256  # of a request there


class ConnectionCommands:
    """Each method returns the encoded reply, and raises CommandError or LoginRefused."""

    def __init__(self, states: ClientStates, retries: Retries) -> None:
        self._states = states
        self._retries = retries

    async def reply(self, request: Request) -> bytes:
        """A command with the rule `connection` or `caching`."""
        client, links, name, words = request
        pool = client.pool
        is_plain = (
            name not in ("monitor", "client|caching") and client.lead is None and not client.is_redirected
        )
        reply = await self._run(request)

        # The compiled path repeats what has changed nothing. But the client that REDIRECT names may leave.
        is_repeatable = is_plain and client.pool is pool and not links.identity.redirects
        is_small = len(pool.answers) < ANSWERS_MAX and sum(map(len, words)) <= ANSWERED_BYTES_MAX
        if is_repeatable and is_small and not reply.startswith(b"-"):
            pool.answers[tuple(words)] = reply
        return reply

    async def _run(self, request: Request) -> bytes:
        client, links, name, words = request
        match name:
            case "monitor":
                return await self._states.monitor(client)
            case "client|no-touch":
                run_here(client, words)
                self._states.change(client, no_touch=client.no_touch)
            case "client|tracking" if words[2].lower() == b"off":
                run_here(client, words)  # checks the options
                self._states.stop_tracking(client)
            case "client|tracking":
                await self._states.track(client, words)
            case "client|import-source":
                if imports := on_or_off(words[2]):
                    await self._states.check_greeting(links, replace(links.identity, imports=True))
                self._states.change(client, imports=imports)
            case "client|caching":
                client.lead = client_tracking.lead_of(links.identity, words[2])
            case _:
                assert name in TRACKING_INFO, name
                return await self._tracking_info(client, links, name, words)
        return b"+OK\r\n"

    async def select(self, request: Request) -> bytes:
        """SELECT. The compiled path repeats it for the other clients of these connections."""
        client, links, _, (_, word) = request
        identity = self._selected(links.identity, word)
        if identity.database and not identity.whole:
            await self._states.check_greeting(links, identity)
        before = self._states.of(client)  # the login or the layout may have changed meanwhile
        await self._states.select(client, self._selected(before.identity, word))
        self._states.remember_step(before.pool, word, client.pool)
        self._states.show(client, "select", request.words)
        return b"+OK\r\n"

    def _selected(self, before: Identity, word: bytes) -> Identity:
        return self._states.in_database(before, selected(word, self._states.layout_of(before).count))

    async def _tracking_info(
        self, client: Client, links: NodeConnections, name: str, words: list[bytes]
    ) -> bytes:
        """CLIENT TRACKINGINFO and CLIENT GETREDIR."""
        if not links.identity.tracking:
            return client.encoded(run_here(client, words))
        if name == "client|getredir":
            return b":%d\r\n" % client_tracking.redirected_to(links.identity)
        reply = await self._retries.ask(links, links.routes.slots[0], encode_command(*words))
        return await client_tracking.completed_info(client, links.identity, self._states.redirects, reply)
