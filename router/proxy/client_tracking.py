"""Client-side caching (CLIENT TRACKING) through the proxy.

A node tracks keys per connection, so a tracking client gets its own connections to the nodes. Their
invalidation messages go to that client, or to the client that it names with REDIRECT. With REDIRECT, each
connection has a second, RESP3 connection that receives the invalidations (node_connections.py), because a
RESP2 connection cannot. When a node fails or slots move, the record of tracked keys is lost, so the client is
told to invalidate its whole cache.

CLIENT CACHING applies to the next command, which may go to any node. So it is sent together with that command
(Client.lead).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.commands import find_command
from node.commands.arguments import NOT_AN_INTEGER, integer
from node.commands.tracking import NO_TARGET, allow_caching
from node.engine.proxy.forwarding import Client
from node.engine.requests.reply import CommandError
from router.proxy.identity import redirect_at

if TYPE_CHECKING:
    from node.engine.sockets.pump import Pump
    from router.proxy.identity import Identity

INVALIDATE: Final = b">2\r\n$10\r\ninvalidate\r\n"
AS_MESSAGE: Final = b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n"
# In the reply to CLIENT TRACKINGINFO: the number of flags, the flags, and the redirect id.
INFO_FIELDS: Final = re.compile(rb"(?<=flags\r\n[*~])(\d+)(.*?)\$8\r\nredirect\r\n:-?\d+", re.DOTALL)


class Redirects:
    """Reaches the clients that REDIRECT names, among this router's."""

    def __init__(self, pump: Pump) -> None:
        self._pump = pump

    async def check(self, words: list[bytes]) -> None:
        """Raises CommandError if no client has the id that this CLIENT TRACKING names."""
        at = redirect_at(words)
        if at is not None and not await self.exists(integer(words[at], NOT_AN_INTEGER)):
            raise CommandError(NO_TARGET)

    async def exists(self, target_id: int) -> bool:
        """Whether a client has this id."""
        return target_id in self._pump.sessions

    def pass_on(self, client: Client, target_id: int, message: bytes) -> None:
        """Sends an invalidation for `client` to the one that it has named."""
        if not self.deliver(target_id, message):
            report_broken(client, target_id)

    def deliver(self, target_id: int, message: bytes) -> bool:
        """Writes an invalidation in its receiver's protocol version. Returns whether that client exists."""
        other = self._pump.sessions.get(target_id)
        if not isinstance(other, Client):
            return False
        if other.resp != 2:
            other.write(message)
        elif other.subscribed and message.startswith(INVALIDATE):
            keys = message.removeprefix(INVALIDATE)
            other.write(AS_MESSAGE + (b"$-1\r\n" if keys == b"_\r\n" else keys))
        return True


def report_broken(client: Client, target_id: int) -> None:
    """Tells a client that an invalidation has found no receiver."""
    if client.resp != 2:
        client.write(b">2\r\n$21\r\ntracking-redir-broken\r\n:%d\r\n" % target_id)


def tracked(before: tuple[tuple[bytes, ...], ...], words: list[bytes]) -> tuple[tuple[bytes, ...], ...]:
    """Adds a CLIENT TRACKING ON to the client's tracking commands, which every node must receive.

    Args:
        before: its earlier tracking commands. They are kept because prefixes accumulate.
    """
    said = tuple(words)
    return before if said in before else (*before, said)


def still_valid(said: tuple[tuple[bytes, ...], ...]) -> tuple[tuple[bytes, ...], ...]:
    """The tracking commands that still apply: all with BCAST, whose prefixes accumulate; else the last."""
    return said if any(word.lower() == b"bcast" for word in said[-1]) else said[-1:]


def push_receiver(client: Client, identity: Identity, redirects: Redirects) -> Callable[[bytes], None] | None:
    """The receiver of the nodes' push messages; None if there is none."""
    if not identity.tracking:
        return None
    at = redirect_at(identity.tracking[-1])
    if at is not None:
        return partial(redirects.pass_on, client, int(identity.tracking[-1][at]))
    return partial(_invalidate, client) if client.resp != 2 else None


def _invalidate(client: Client, message: bytes) -> None:
    if client.resp != 2 and not is_paused(client):  # it may have sent HELLO since
        client.invalidate(message)


def is_paused(client: Client) -> bool:
    """Whether the client has turned tracking off, but still has its own connections."""
    return client.tracking_switch is not None and client.tracking_switch.is_paused


@contextmanager
def reply_first(client: Client, *, waits: bool) -> Iterator[None]:
    """Holds the client's invalidations until its reply is written, unless the command `waits` for others."""
    client.hold_pushes(not waits)
    try:
        yield
    finally:
        client.hold_pushes(False)


def lead_of(identity: Identity, mode: bytes) -> bytes:
    """The CLIENT CACHING command to send ahead of the client's next command.

    Raises:
        CommandError: the client's tracking mode does not allow this `mode`.
    """
    leads = leads_of(identity)
    allow_caching(mode, tracked=bool(identity.tracking), opt_in=b"yes" in leads, opt_out=b"no" in leads)
    return leads[mode.lower()]


def leads_of(identity: Identity) -> dict[bytes, bytes]:
    """The CLIENT CACHING commands that the client's tracking mode allows, by their argument."""
    options = {word.lower() for said in identity.tracking[-1:] for word in said}
    modes = [mode for option, mode in ((b"optin", b"yes"), (b"optout", b"no")) if option in options]
    return {mode: encode_command("CLIENT", "CACHING", mode.upper()) for mode in modes}


def _opts_in(lead: bytes) -> bool:
    return lead.lower().endswith(b"yes\r\n")


def drop_lead(client: Client, words: list[bytes]) -> bool:
    """Uses up CLIENT CACHING for a command that Python sends without it.

    Returns whether the client will cache keys that no node tracks.
    """
    if client.lead is None or client.in_transaction or words[0].lower() == b"client":
        return False
    opts_in = _opts_in(client.lead)
    spec = find_command(words)
    client.lead = None
    return opts_in and spec is not None and "readonly" in spec.flags and bool(spec.key_positions(words))


async def completed_info(client: Client, identity: Identity, redirects: Redirects, reply: bytes) -> bytes:
    """Adds to a node's reply to CLIENT TRACKINGINFO what only the router knows."""
    target_id = redirected_to(identity)
    flags = []
    if client.lead is not None:
        flags.append(b"caching-yes" if _opts_in(client.lead) else b"caching-no")
    if target_id and not await redirects.exists(target_id):
        flags.append(b"broken_redirect")
    added = b"".join(b"$%d\r\n%b\r\n" % (len(each), each) for each in flags)

    def complete(found: re.Match[bytes]) -> bytes:
        return b"%d%b%b$8\r\nredirect\r\n:%d" % (int(found[1]) + len(flags), found[2], added, target_id)

    return INFO_FIELDS.sub(complete, reply, count=1)


def redirected_to(identity: Identity) -> int:
    """The client id in CLIENT TRACKING ... REDIRECT; 0 without one."""
    at = redirect_at(identity.tracking[-1])
    return 0 if at is None else int(identity.tracking[-1][at])
