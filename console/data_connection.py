"""Connections for the views of data: in one database, as the logged-in user, and with bounded replies."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

from client.call import connect
from client.connection import REDIRECTS_MAX, Connection, NoAnswer
from client.inspection.databases import enter_database, layout_of, slot_in
from client.inspection.node_view import NodeView, Views
from client.resp import ErrorReply, Reply, encode_command
from client.text import plain
from client.topology import Address, moved_target
from client.units import size
from console.actions import primaries
from console.authentication import HttpRefusal, Json
from console.text import bytes_of
from foundation.slots import slot_of

RECEIVED_BYTES_MAX: Final = 4 << 20  # over one connection, which serves one HTTP request
DATABASES_MAX: Final = 1 << 31

type Words = Sequence[bytes | str | int]


class DataConnection:
    """A connection whose errors are HTTP refusals.

    Attributes:
        asking: the key's slot is moving to this node, so each command needs ASKING.
        prefix: what the node adds to the keys, in a whole database.
        received_bytes: a request fails when this passes RECEIVED_BYTES_MAX.
    """

    def __init__(self, connection: Connection) -> None:
        self.address = connection.address
        self.asking = False
        self.prefix = b""
        self._connection = connection
        self.received_bytes = 0
        connection.on_received = self._count

    def _count(self, count_bytes: int) -> None:
        self.received_bytes += count_bytes
        if self.received_bytes > RECEIVED_BYTES_MAX:
            raise HttpRefusal(413, f"this page holds more than {size(RECEIVED_BYTES_MAX)}: use redis-cli")

    async def pipeline(self, commands: Sequence[Words]) -> list[Reply]:
        """The replies, including errors."""
        if not commands:
            return []
        if self.asking:
            commands = [each for words in commands for each in (("ASKING",), words)]
        replies = await self._connection.pipeline([encode_command(*words) for words in commands])
        return replies[1::2] if self.asking else replies

    async def enter(self, database: int, *, sharded: bool) -> None:
        """Selects a database, as `enter_database` does. Raises HttpRefusal."""
        # Looking at a key should not save it from eviction. A user without NO-TOUCH may still look.
        await self.pipeline([("CLIENT", "NO-TOUCH", "ON")])
        reply, self.prefix = await enter_database(self._connection, database, sharded=sharded)
        accepted(reply)

    async def ask(self, *words: bytes | str | int) -> Reply:
        """The reply to a command that must succeed."""
        return accepted((await self.pipeline([words]))[0])


@asynccontextmanager
async def open_member(address: Address) -> AsyncIterator[DataConnection]:
    """Connects to a member.

    Raises:
        HttpRefusal: it does not answer, also within the block.
    """
    try:
        async with connect(address) as connection:
            yield DataConnection(connection)
    except NoAnswer as error:
        raise HttpRefusal(502, str(error)) from None


@asynccontextmanager
async def open_database(members: Views, address: Address, database: int) -> AsyncIterator[DataConnection]:
    """Connects to a node, and enters a database. Raises as `open_member`, and if the node refuses that."""
    sharded = bool(sharded_views(members, database))
    async with open_member(address) as node:
        await node.enter(database, sharded=sharded)
        yield node


def sharded_views(members: Views, database: int) -> list[NodeView]:
    """The members in cluster mode. Raises HttpRefusal if they have no such database."""
    views = [each for each in members.values() if isinstance(each, NodeView)]
    sharded = [each for each in views if each.cluster and not each.plain]
    if sharded and database >= max(layout_of(each).count for each in views):
        raise HttpRefusal(409, "DB index is out of range")
    return sharded


def home_of_database(members: Views, database: int) -> list[Address]:
    """The primary of a whole database; empty for any other. Raises as `sharded_views`."""
    return [
        view.address
        for view in sharded_views(members, database)
        if (slot := slot_in(view, database)) is not None
        and any(first <= slot <= last for first, last in view.owned)
    ]


def holders(members: Views) -> list[Address]:
    """The members to ask for keys. Raises HttpRefusal if there is none."""
    if not (found := primaries(members)):
        raise HttpRefusal(502, "no primary answers")
    return found


@asynccontextmanager
async def open_key(members: Views, database: int, key: bytes) -> AsyncIterator[tuple[DataConnection, str]]:
    """Connects to the node that has a key. Yields the connection and the key's type.

    Raises:
        HttpRefusal: 404 if there is no such key; otherwise as `open_database`.
    """
    found, slot = holders(members), slot_of(key)
    owners = [
        address
        for address in found
        if isinstance(view := members[address], NodeView)
        and (not view.cluster or any(first <= slot <= last for first, last in view.owned))
    ]
    for candidate in owners or found[:1]:  # any of several stand-alone nodes may have it
        address, asking = candidate, False
        for _ in range(REDIRECTS_MAX):
            async with open_database(members, address, database) as node:
                node.asking = asking
                (reply,) = await node.pipeline([("TYPE", key)])
                if isinstance(reply, ErrorReply) and reply.code in ("MOVED", "ASK"):
                    address, asking = moved_target(reply.text, address)[1], reply.code == "ASK"
                    continue
                if (kind := as_bytes(accepted(reply)).decode()) == "none":
                    break
                yield node, kind
                return
        else:
            raise HttpRefusal(409, "the key's slot is moving: try again")
    raise HttpRefusal(404, f"database {database} has no key {plain(key)}")


# ------------------------------------------------------------------------------------------------ replies


def accepted(reply: Reply) -> Reply:
    """The reply. Raises HttpRefusal if it is an error."""
    if isinstance(reply, ErrorReply):
        text = plain(reply.text.removeprefix("ERR ").encode(), 500)
        raise HttpRefusal(403 if reply.code == "NOPERM" else 409, text)
    return reply


def as_list(reply: Reply) -> list[Reply]:
    """An array's items. Null, the reply about a key that has just gone, has none."""
    return found if isinstance(found := accepted(reply), list) else []


def as_bytes(reply: Reply) -> bytes:
    """A string, or a number's digits. Null is empty."""
    found = accepted(reply)
    return found if isinstance(found, bytes) else b"%d" % found if isinstance(found, int) else b""


def as_int(reply: Reply) -> int:
    """An integer. Null is 0."""
    return found if isinstance(found := accepted(reply), int) else 0


def as_fields(reply: Reply) -> dict[str, Reply]:
    """An array of alternating names and values."""
    items = as_list(reply)
    return {plain(as_bytes(name)): value for name, value in zip(items[::2], items[1::2], strict=False)}


# ---------------------------------------------------------------------------------------------- arguments


def number_argument(arguments: Json, name: str, most: int = 1 << 62) -> int:
    """A whole number from 0 to `most`; 0 if it is missing. Raises HttpRefusal."""
    text = str(arguments.get(name) or 0)
    if not (text.isascii() and text.isdecimal() and len(text) <= 20 and int(text) <= most):
        raise HttpRefusal(400, f"{name} must be a whole number from 0 to {most}")
    return int(text)


def database_argument(arguments: Json) -> int:
    return number_argument(arguments, "db", DATABASES_MAX)


def bytes_argument(arguments: Json, name: str, default: str | None = None) -> bytes:
    """The bytes of an argument that is written as by `text_of`. Raises HttpRefusal."""
    text = arguments.get(name, default)
    if not isinstance(text, str):
        raise HttpRefusal(400, f"{name} is missing, or is not text")
    try:
        return bytes_of(text)
    except ValueError as error:
        raise HttpRefusal(400, f"{name}: {error}") from None
