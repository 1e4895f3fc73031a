"""SELECT and FLUSHDB through the proxy.

A client in a spread database uses node connections that have selected it. A client in a whole database uses
connections with that database's key prefix (node/engine/data/whole_databases.pyx), and one slot.

FLUSHDB is one step at each node, which spares the keys of other databases. Where the node would have to
delete many keys one by one, the proxy deletes most of them first, in steps that let other clients run.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING, Final
from uuid import uuid4

from client.resp import ErrorReply, ReplyParser, encode_command
from gossip.slots import slot_of
from node.commands.arguments import NOT_AN_INTEGER, SYNTAX_ERROR, integer
from node.engine.data.whole_databases import home_of, prefix_of
from node.engine.requests.reply import CommandError
from router.proxy.fan_out import SLOT_BITS, all_succeeded, first_error

if TYPE_CHECKING:
    from node.engine.data.database_layout import DatabaseLayout
    from router.proxy.node_connections import NodeConnections
    from router.proxy.retries import Retries

# The commands that apply to all keys of one database.
WITHIN: Final = frozenset({"dbsize", "keys", "randomkey", "flushdb"})
KEYS_AT_ONCE: Final = 1000
AT_ONCE: Final = 20_000  # a node deletes this many keys in about 10 ms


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
    """Raises CommandError for a FLUSHDB that a node refuses. The proxy may delete the keys one by one."""
    if [word.lower() for word in words[1:]] not in ([], [b"async"], [b"sync"]):
        raise CommandError(SYNTAX_ERROR)


async def are_wholes_used(retries: Retries, links: NodeConnections, layout: DatabaseLayout) -> bool:
    """Whether any whole database has a key. It is for nodes of 0.7, which do not spare them in FLUSHDB."""
    for database in layout.whole:
        home = home_of(database)
        # While the slot moves key by key, its keys go from the owner to any other primary.
        owner, primaries = links.owner(home), zip(links.owners, links.routes.slots, strict=True)
        for slot in (home, *(slot for address, slot in primaries if address != owner)):
            cursor = home << SLOT_BITS
            while cursor >> SLOT_BITS == home:
                cursor, names = await _page(retries, links, slot, cursor, prefix_of(database) + b"*")
                if names:
                    return True
                if cursor == 0:
                    break
    return False


async def flush_whole(retries: Retries, links: NodeConnections, request: bytes) -> bytes:
    """FLUSHDB of a whole database. `request` is the client's command."""
    home = home_of(links.identity.database)
    size = await retries.ask(links, home, encode_command("DBSIZE"))
    if size.startswith(b":") and int(size[1:]) > AT_ONCE:
        await _thin_out(_unlink_whole(retries, links, home))
    reply = await retries.ask(links, home, request)
    probe = encode_command("UNLINK", uuid4().hex)  # no such key exists
    if reply.startswith(b"-") or not await retries.is_refused(links, home, probe):
        return reply
    # Its slot is moving, so another primary has some of its keys.
    return await _ask_all(retries, links, request)


async def flush_first(
    retries: Retries, links: NodeConnections, layout: DatabaseLayout, request: bytes
) -> bytes:
    """FLUSHDB of a spread database 0, which shares the nodes' database 0 with the whole databases."""
    slots = list(links.routes.slots)
    if links.routes.has_older_nodes and await are_wholes_used(retries, links, layout):
        await _unlink_first(retries, links, layout, slots)
        return b"+OK\r\n"
    question = encode_command("HELLO", "ROUTER", "FLUSH-COST")
    costs = zip(slots, await retries.ask_each(links, [(slot, question) for slot in slots]), strict=True)
    large = [slot for slot, cost in costs if cost.startswith(b":") and int(cost[1:]) > AT_ONCE]
    await _thin_out(_unlink_first(retries, links, layout, large))
    return await _ask_all(retries, links, request)


async def _thin_out(unlinking: Awaitable[None]) -> None:
    """Deletes keys ahead of FLUSHDB. A user who may only flush is not refused for that."""
    try:
        await unlinking
    except CommandError as error:
        if not error.failure.text.startswith(b"NOPERM"):
            raise


async def _unlink_whole(retries: Retries, links: NodeConnections, home: int) -> None:
    cursor = None
    while cursor != 0:
        cursor, names = await _page(retries, links, home, cursor or 0, b"*")
        if names:
            _raise_first_error([await retries.ask(links, home, encode_command("UNLINK", *names))])


async def _unlink_first(
    retries: Retries, links: NodeConnections, layout: DatabaseLayout, slots: list[int]
) -> None:
    """Deletes database 0 at the owners of `slots`. It scans all slots, because they may be importing some."""
    for slot in slots:
        cursor = None
        while cursor != 0:
            cursor, names = await _page(retries, links, slot, cursor or 0, b"*")
            own = [name for name in names if not layout.is_of_whole(name)]
            unlinks = [(slot_of(name), encode_command("UNLINK", name)) for name in own]
            _raise_first_error(await retries.ask_each(links, unlinks))


def _raise_first_error(replies: list[bytes]) -> None:
    if error := first_error(replies):
        raise CommandError(error[1:].rstrip(b"\r\n"))


async def _ask_all(retries: Retries, links: NodeConnections, request: bytes) -> bytes:
    return all_succeeded(await retries.ask_each(links, [(slot, request) for slot in links.routes.slots]))


async def _page(
    retries: Retries, links: NodeConnections, slot: int, cursor: int, pattern: bytes
) -> tuple[int, list[bytes]]:
    """One SCAN at the owner of `slot`. Returns the next cursor (0 at the end) and the keys.

    Raises:
        CommandError: the node replied with an error.
    """
    request = encode_command("SCAN", cursor, "MATCH", pattern, "COUNT", KEYS_AT_ONCE)
    [found] = ReplyParser().feed(await retries.ask(links, slot, request))
    if isinstance(found, ErrorReply):
        raise CommandError(found.text)
    assert isinstance(found, list)
    following, names = found
    assert isinstance(following, bytes)
    assert isinstance(names, list)
    return int(following), [name for name in names if isinstance(name, bytes)]
