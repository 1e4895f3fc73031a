"""Relays the MONITOR output of all primaries to a client, from node connections of its own.

If one of them fails, or a primary appears, lines may be lost. The proxy then closes the client's connection.
MONITOR begins without a silent primary, and ends when that answers again.

Each command is shown by the process that answers it. At a node, a SELECT, HELLO or INFO is the router's or a
member's, so those lines are dropped, and the router shows what its own clients have sent.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.command_table import CommandSpec
from node.commands import commands_by_name, find_command
from node.engine.proxy.forwarding import Client, is_plain
from node.engine.requests.reply import POLL_NAME, CommandError
from router.proxy.attempts import Attempts
from router.proxy.command_routing import rule_of
from router.proxy.databases import PROBE_PREFIX
from router.proxy.node_connections import BROKEN, NodeConnections, send_and_wait

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.backends import Backend
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from router.proxy.silent_primaries import SilentPrimaries

# A line's source, its command, and its second word if that could be a subcommand.
LINE: Final = re.compile(rb'\+\S+ \[\d+ (.*?)\] "([^"]*)"(?: "([\w-]{1,40})")?')
OF_TRANSACTIONS: Final = ("multi", "discard")  # a node shows a transaction, if it gets one
PROBE: Final = re.compile(rb'[^"]*"UNLINK" "%b[0-9a-f]{32}"\r\n' % PROBE_PREFIX.encode())


def _is_answered_by_router(spec: CommandSpec) -> bool:
    """Whether a client's command reaches no node as it was sent. Those with keys always reach one."""
    if rule_of(spec) is None:
        return {"readonly", "write", "may_replicate"}.isdisjoint(spec.flags)
    own_rules = ("as_one_server", "caching", "connection", "select", "subscription")
    return spec.name == "info" or rule_of(spec) in own_rules


ANSWERED_BY_ROUTER: Final = {
    name: spec
    for name, spec in commands_by_name().items()
    if _is_answered_by_router(spec) and "admin" not in spec.flags
    if name not in OF_TRANSACTIONS
}


def show_command(client: Client, name: str, words: list[bytes]) -> None:
    """Shows the monitors a command that Python handles, unless a node will. The engine shows the others."""
    is_of_tool = name == "hello" and (POLL_NAME in words or words[1:] in ([b"HANDOVER"], [b"DATABASES"]))
    if name in ANSWERED_BY_ROUTER and not is_of_tool:
        client.engine.observer.show(client, ANSWERED_BY_ROUTER[name].redacted(words))


def _read(line: bytes) -> tuple[bytes, str]:
    """The source of a line, and the name of its row. The name is empty if there is none."""
    found = LINE.match(line)
    spec = found and find_command([word for word in found.group(2, 3) if word is not None])
    return (found[1], spec.name) if found and spec else (b"", "")


class Monitor:
    """One client's MONITOR."""

    def __init__(self, client: Client, links: NodeConnections, pump: Pump, silent: SilentPrimaries) -> None:
        self.links = links
        self._client = client
        self._pump = pump
        self._silent = silent
        self._backends: dict[Address, Backend] = {}
        self._is_confirmed = False  # the client has its reply, so lines are passed on
        self._in_multi: dict[Address, bytes] = {}  # by node: the source of its last MULTI, until the EXEC

    async def begin(self, timeout_ms: int) -> bytes:
        """Starts MONITOR on all primaries, and returns the client's reply. Earlier output is dropped.

        Raises:
            CommandError, LoginRefused: a primary does not take it.
        """
        attempts = Attempts(self.links, timeout_ms)
        while (missing := self._missing()) or not self._backends:
            if missing:
                await self._connect(missing[0])
            elif not await attempts.again():
                raise CommandError(attempts.timed_out(0)[1:-2])
        for backend in list(self._backends.values()):
            [reply] = await send_and_wait(backend, encode_command("MONITOR"))
            if reply.startswith(b"-") and reply not in BROKEN:
                raise CommandError(reply[1:-2])
        self._is_confirmed = True
        if self._backends:  # or its client has left meanwhile
            self._client.engine.observer.relay(self._on_own_line)
        self.check_routes()
        return b"+OK\r\n"

    def _missing(self) -> list[Address]:
        return [each for each in self.links.owners if each not in self._silent and each not in self._backends]

    async def _connect(self, address: Address) -> None:
        backend = await self.links.open(address, listens=True)
        if backend is None:
            self._silent.add(address, self.links)
            return
        backend.on_push = partial(self._on_node_line, address)
        backend.on_resume = partial(self._on_lost, backend.on_resume)
        self._backends[address] = backend

    def _on_lost(self, also: Callable[[Session], None] | None, session: Session) -> None:
        if also is not None:
            also(session)
        if session in self._backends.values():
            self._close_client()

    def check_routes(self) -> None:
        """Closes the client if a primary is new to it, or is gone. A failed machine closes no connection."""
        gone = self._backends.keys() - self.links.owners
        has_new = self._is_confirmed and self._missing()
        if gone or has_new:
            self._close_client()

    def _close_client(self) -> None:
        self._pump.dismiss(self._client, "a monitored node disconnected: lines may be lost")

    def _on_node_line(self, address: Address, line: bytes) -> None:
        source, name = _read(line)
        is_queued = self._in_multi.get(address) == source
        if name == "multi":
            self._in_multi[address] = source
        elif is_queued and name in ("exec", "discard"):
            del self._in_multi[address]

        # A redirected EXEC is not shown, so our own HELLO or CLIENT PREFIX can seem to be queued.
        is_inner = source == b"lua" or (is_queued and name not in ("hello", "client|prefix"))
        if (is_inner or name not in ANSWERED_BY_ROUTER) and not PROBE.match(line):
            self._pass_on(line)

    def _on_own_line(self, session: Session, line: bytes) -> None:
        if not is_plain(session) or session is self._client:  # a line must not split its own reply
            return
        is_ours = not session.is_metered or session.user.name == session.engine.members_user
        if not is_ours and _read(line)[1] not in OF_TRANSACTIONS:
            self._pass_on(line)

    def _pass_on(self, line: bytes) -> None:
        if 0 < self._pump.pubsub_hard_limit_bytes < self._client.output_pending_bytes:
            self._pump.close(self._client, "it does not read its messages")
        elif self._is_confirmed:
            self._client.write(line)

    def end(self) -> None:
        """Closes the node connections."""
        self._client.engine.observer.stop_relaying(self._on_own_line)
        backends = self._backends
        self._backends = {}
        for backend in backends.values():
            self._pump.close(backend, "its client has stopped monitoring")
