"""The client list: connections of all nodes, grouped by host, name, library and user."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final

import trio

from client.call import connect
from client.connection import NoAnswer
from client.inspection.node_view import POLLING
from client.resp import ErrorReply, encode_command
from client.topology import Address
from console.authentication import HttpRefusal
from console.members import INTERNAL_COMMANDS
from console.text import plain

ROWS_MAX: Final = 50


@dataclass(slots=True)
class ClientGroup:
    """Connections from one machine with one name, library and user."""

    connections: int = 0
    nodes: set[str] = field(default_factory=set)
    memory_bytes: int = 0
    idle_s: int = 1 << 60
    last: str = ""


def add_clients(kinds: dict[tuple[str, ...], ClientGroup], node: str, text: str, own_id: int = 0) -> None:
    """Adds a node's CLIENT LIST reply to the groups.

    Args:
        own_id: the connection that asked.
    """
    for line in text.splitlines():
        fields = dict(part.split("=", 1) for part in line.split(" ") if "=" in part)
        if "M" in fields.get("flags", "") or "S" in fields.get("flags", ""):
            continue  # members of the cluster
        if fields.get("id") == str(own_id) or not fields.get("laddr"):
            continue  # ours; a connection that a router has opened to a node
        if fields.get("cmd", "").encode() in INTERNAL_COMMANDS:
            continue
        library = f"{fields.get('lib-name', '')} {fields.get('lib-ver', '')}".strip()
        host = fields.get("addr", "").rpartition(":")[0]
        kind = kinds.setdefault(
            (host, fields.get("name", ""), library, fields.get("user", "")), ClientGroup()
        )
        kind.connections += 1
        kind.nodes.add(node)
        kind.memory_bytes += int(fields.get("tot-mem", 0))
        if int(fields.get("idle", 0)) < kind.idle_s:
            kind.idle_s, kind.last = int(fields.get("idle", 0)), fields.get("cmd", "")


async def clients(addresses: Iterable[Address]) -> list[dict[str, Any]]:
    """The groups with the most connections, from all nodes that answer.

    Raises:
        HttpRefusal: a node refuses to list its clients.
    """
    kinds: dict[tuple[str, ...], ClientGroup] = {}
    refusals: list[str] = []

    async def ask(address: Address) -> None:
        try:
            async with connect(address) as connection:
                _, own_id, reply = await connection.pipeline(
                    [POLLING, encode_command("CLIENT", "ID"), encode_command("CLIENT", "LIST")]
                )
        except NoAnswer:
            return  # the map shows that it is silent
        if isinstance(reply, ErrorReply) and reply.code == "NOPERM":
            refusals.append(reply.text)
        elif isinstance(reply, bytes):
            asker = own_id if isinstance(own_id, int) else 0
            add_clients(kinds, str(address), reply.decode("utf-8", "replace"), asker)

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(ask, address)
    if refusals:
        raise HttpRefusal(403, refusals[0])
    most = sorted(kinds.items(), key=lambda item: (-item[1].connections, item[0]))[:ROWS_MAX]
    return [
        {
            "host": host, "name": plain(name.encode()), "library": plain(library.encode()),
            "user": plain(user.encode()),
            "connections": kind.connections, "nodes": len(kind.nodes), "memory_bytes": kind.memory_bytes,
            "idle_s": kind.idle_s, "last": kind.last,
        }
        for (host, name, library, user), kind in most
    ]  # fmt: skip
