"""A command that the compiled path has handed to Python."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from node.commands import find_command
from node.engine.proxy.forwarding import Client
from node.engine.requests.reply import Reply
from router.proxy.node_connections import (
    NodeConnections,
)


class Request(NamedTuple):
    """
    Attributes:
        links: the client's node connections.
        name: of the command's row, such as `client|tracking`.
    """

    client: Client
    links: NodeConnections
    name: str
    words: list[bytes]


class FirstReply(NamedTuple):
    """The encoded reply of the owner of `slot`, which has run the command in a transaction."""

    slot: int
    reply: bytes


AskPrimaries = Callable[[Request, FirstReply | None], Awaitable[bytes]]


def run_here(client: Client, words: list[bytes]) -> Reply:
    """Runs a command on the router alone. Raises CommandError as its handler does."""
    spec = find_command(words)
    assert spec is not None
    assert spec.handler is not None
    return spec.handler(client, words)
