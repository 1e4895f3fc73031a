"""Asks the nodes for the text of a digest that the router does not know. The client waits meanwhile."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from client.login import present_login
from client.resp import ErrorReply, ReplyParser, encode_command
from node.acl.users import DEFAULT
from node.cluster.time_limits import DIAL_S
from node.engine.scripts.shard_scripts import EVALED
from router.proxy.identity import Identity
from router.proxy.node_connections import BROKEN, LoginRefused, send_and_wait
from router.proxy.retries import REFUSALS, backend_at
from router.proxy.scripts import Script, Scripts

if TYPE_CHECKING:
    from collections.abc import Callable

    from client.topology import Address
    from node.engine.proxy.forwarding import Client
    from router.proxy.client_state import ClientStates
    from router.proxy.node_connections import NodeConnections

log = logging.getLogger("grapevine.router")

RESP3_NULL: Final = b"_\r\n"
DIGEST_BYTES: Final = 40
SEARCHED_NOTE: Final = "searched"  # in Session.notes: the command count and digest of its last search


class Unanswered(Exception):
    """A node cannot say now whether it has the script."""


class ScriptSearch:
    """
    Args:
        start: starts a task that may run as long as the router.
    """

    def __init__(self, scripts: Scripts, states: ClientStates, start: Callable[..., None]) -> None:
        self._scripts = scripts
        self._states = states
        self._start = start
        self._held: set[Client] = set()
        self._silent = states.silent

    def holds(self, client: Client, digest: bytes) -> bool:
        """Whether the client's EVALSHA must wait. If so, the client goes on by itself later."""
        if client in self._held:
            return True
        if len(digest) != DIGEST_BYTES:
            return False
        client.notes = notes = client.notes or {}
        if notes.get(SEARCHED_NOTE) == (client.command_count, digest):  # a refused request does not count
            return False
        notes[SEARCHED_NOTE] = client.command_count, digest
        self._held.add(client)
        own = self._states.of(client)
        nodes = {*own.owners, *(own.routes.readers if own.identity.reads else ())}
        self._start(self._search, client, self._links_of(client), nodes, digest)
        return True

    def _links_of(self, client: Client) -> NodeConnections:
        """The client's own connections if its user may read scripts, and otherwise the router's."""
        show = client.engine.registry.get("script|show")
        if show is not None and not client.user.check(show, [b"SCRIPT", b"SHOW", b""])[0]:
            return self._states.of(client)
        own = present_login()
        login = ((own.user or DEFAULT).encode(), own.password.encode()) if own.password else (b"", b"")
        return self._states.links_for(Identity(*login))

    async def _search(
        self, client: Client, links: NodeConnections, nodes: set[Address], digest: bytes
    ) -> None:
        flush_count = -1
        script = None
        try:
            while flush_count != self._scripts.flush_count:  # a text from before a flush must not return
                flush_count = self._scripts.flush_count
                script = await self._find(links, nodes, digest)
            if script is not None and digest not in self._scripts.copies:
                self._scripts.add(digest, script)
        finally:
            self._held.remove(client)
            client.go_on()

    async def _find(self, links: NodeConnections, nodes: set[Address], digest: bytes) -> Script | None:
        """A replica may lag behind a flush, so it speaks only for a primary that does not answer."""
        replicas_of = dict(zip(links.routes.owners, links.routes.replicas, strict=True))
        script, unanswered = await self._ask_all(links, nodes, digest)
        replicas = {replica for each in unanswered for replica in replicas_of.get(each, ())} - nodes
        if script is None and replicas:
            script, _ = await self._ask_all(links, replicas, digest)
        return script

    async def _ask_all(
        self, links: NodeConnections, nodes: set[Address], digest: bytes
    ) -> tuple[Script | None, set[Address]]:
        """The first copy that a node has, and the nodes that have not answered.

        A silent primary delays one search, and then none until it answers.
        """
        found: list[Script] = []
        answered: set[Address] = set()
        awaited = {each for each in nodes if each not in self._silent}

        async def ask(address: Address) -> None:
            with suppress(Unanswered):
                if script := await self._ask(links, address, digest):
                    found.append(script)
                    nursery.cancel_scope.cancel()
                answered.add(address)
            awaited.remove(address)

        with trio.move_on_after(DIAL_S):
            async with trio.open_nursery() as nursery:
                for address in awaited:
                    nursery.start_soon(ask, address)
        for address in () if found else awaited:
            self._silent.add(address, links)
        return (found[0] if found else None), nodes - answered

    async def _ask(self, links: NodeConnections, address: Address, digest: bytes) -> Script | None:
        try:
            backend = await backend_at(links, address)
        except LoginRefused as error:
            log.debug("%s shows no script: %s", address, error)
            return Script(None, EVALED)
        if backend is None:
            raise Unanswered
        [reply] = await send_and_wait(backend, encode_command("HELLO", "ROUTER", "SCRIPT", digest))
        if reply in BROKEN or reply.startswith(REFUSALS):
            raise Unanswered
        match None if reply == RESP3_NULL else ReplyParser().feed(reply)[0]:
            case [bytes(kind), bytes(text)]:
                return Script(text, kind)
            case ErrorReply(code="NOPERM" | "NOAUTH"):
                return Script(None, EVALED)
        return None
