"""SELECT and FLUSHDB through the proxy.

A client in a spread database uses node connections that have selected it. A client in a whole database uses
connections with that database's key prefix (node/engine/data/whole_databases.pyx), and one slot.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from uuid import uuid4

from client.resp import encode_command
from node.commands.arguments import NOT_AN_INTEGER, SYNTAX_ERROR, integer
from node.engine.data.whole_databases import home_of
from node.engine.requests.reply import CommandError
from router.proxy.fan_out import all_succeeded

if TYPE_CHECKING:
    from router.proxy.node_connections import NodeConnections
    from router.proxy.retries import Retries

# The commands that apply to all keys of one database.
WITHIN: Final = frozenset({"dbsize", "keys", "randomkey", "flushdb"})


def selected(word: bytes, count: int) -> int:
    """Parses SELECT's argument.

    Args:
        count: the number of databases.
    Raises:
        CommandError: it is not a valid database number.
    """
    database = integer(word, NOT_AN_INTEGER)
    if not -(1 << 31) <= database < 1 << 31:
        raise CommandError("ERR value is out of range, value must between -2147483648 and 2147483647")
    if not 0 <= database < count:
        raise CommandError("ERR DB index is out of range")
    return database


def check_flush(words: list[bytes]) -> None:
    """Raises CommandError for a flush that a node refuses."""
    if [word.lower() for word in words[1:]] not in ([], [b"async"], [b"sync"]):
        raise CommandError(SYNTAX_ERROR)


async def flush_whole(retries: Retries, links: NodeConnections, request: bytes) -> bytes:
    """FLUSHDB of a whole database. `request` is the client's command."""
    home = home_of(links.identity.database)
    reply = await retries.ask(links, home, request)
    probe = encode_command("UNLINK", uuid4().hex)  # no such key exists
    if reply.startswith(b"-") or not await retries.is_refused(links, home, probe):
        return reply

    # Its slot is moving, so another primary has some of its keys.
    return all_succeeded(await retries.ask_each(links, [(slot, request) for slot in links.routes.slots]))
