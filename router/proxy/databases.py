"""SELECT and FLUSHDB through the proxy.

A client in a spread database uses node connections that have selected it. A client in a whole database uses
connections with that database's key prefix (node/engine/structures/whole_databases.pyx), and one slot.
"""

from __future__ import annotations

from secrets import token_hex
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.commands.arguments import NOT_AN_INTEGER, SYNTAX_ERROR, integer
from node.engine.requests.reply import CommandError
from node.engine.structures.whole_databases import home_of

if TYPE_CHECKING:
    from router.proxy.node_connections import NodeConnections
    from router.proxy.retries import Retries

# The commands that apply to all keys of one database.
WITHIN: Final = frozenset({"dbsize", "keys", "randomkey", "flushdb"})
PROBE_PREFIX: Final = "grapevine-probe:"  # of a key that does not exist; MONITOR leaves it out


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
    if reply.startswith(b"-"):
        return reply

    # While the slot moves key by key, its target has some of the keys. The owner names it for a missing key.
    redirect = await retries.probe(links, home, encode_command("UNLINK", PROBE_PREFIX + token_hex(16)))
    return await retries.ask(links, home, request, after=redirect) if redirect.startswith(b"-ASK ") else reply
