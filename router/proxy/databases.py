"""SELECT and numbered databases through the proxy.

    0          spans the whole cluster: each key hashes to its own slot
    1 to 15    one slot each: any keys can be combined in transactions, scripts and multi-key commands

On the nodes, a key of database 3 has the prefix `{db3}:`. Connections for that database see only such keys,
with the prefix removed (node/engine/requests/key_prefix.pyx). So such a database behaves like a single
server, and lives on one shard.

With `cluster-databases` N, the numbers below N are the nodes' own databases, and work like database 0.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from uuid import uuid4

from client.resp import ErrorReply, ReplyParser, encode_command
from gossip.slots import slot_of
from node.commands.arguments import NOT_AN_INTEGER, SYNTAX_ERROR, integer
from node.engine.requests.reply import CommandError
from router.proxy.fan_out import SLOT_BITS, all_succeeded, first_error

if TYPE_CHECKING:
    from router.proxy.node_connections import NodeConnections
    from router.proxy.retries import Retries

# The commands that apply to all keys of one database.
WITHIN: Final = frozenset({"dbsize", "keys", "randomkey", "flushdb"})
KEYS_AT_ONCE: Final = 1000
AT_ONCE: Final = 20_000  # a node deletes this many keys in about 10 ms


def prefix_of(database: int) -> bytes:
    """The prefix of this database's keys on the nodes."""
    return b"{db%d}:" % database if database else b""


def home_of(database: int) -> int:
    """The slot of all keys of this database; -1 for database 0, which uses all slots."""
    return slot_of(prefix_of(database)) if database else -1


def selected(word: bytes, count: int) -> int:
    """Parses SELECT's argument.

    Args:
        count: the number of databases.
    Raises:
        CommandError: it is not a valid database number.
    """
    database = integer(word, NOT_AN_INTEGER)
    if not 0 <= database < count:
        raise CommandError("ERR DB index is out of range")
    return database


def check_flush(words: list[bytes]) -> None:
    """Raises CommandError for a FLUSHDB that a node refuses. The proxy may delete the keys one by one."""
    if [word.lower() for word in words[1:]] not in ([], [b"async"], [b"sync"]):
        raise CommandError(SYNTAX_ERROR)


async def are_others_used(retries: Retries, links: NodeConnections, count: int) -> bool:
    """Whether any database beyond 0 has a key.

    Args:
        count: the number of databases.
    """
    for database in range(1, count):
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


async def flush(retries: Retries, links: NodeConnections, database: int, request: bytes) -> bytes:
    """FLUSHDB of a database beyond 0. A large one is deleted in steps, so that its node is not blocked.

    Args:
        request: the client's FLUSHDB command.
    """
    home, cursor = home_of(database), 0
    size = await retries.ask(links, home, encode_command("DBSIZE"))
    while size.startswith(b":") and int(size[1:]) > AT_ONCE:
        cursor, names = await _page(retries, links, home, cursor, b"*")
        if names and (
            error := first_error([await retries.ask(links, home, encode_command("UNLINK", *names))])
        ):
            return error
        if cursor == 0:
            break
    reply = await retries.ask(links, home, request)
    probe = encode_command("UNLINK", uuid4().hex)  # no such key exists
    if reply.startswith(b"-") or not await retries.is_refused(links, home, probe):
        return reply
    # Its slot is moving, so another primary has some of its keys.
    return all_succeeded(await retries.ask_each(links, [(slot, request) for slot in links.routes.slots]))


async def flush_first(retries: Retries, links: NodeConnections, count: int) -> bytes:
    """FLUSHDB of database 0 that keeps the keys of the other databases below `count`. It scans all keys."""
    others = set(map(prefix_of, range(1, count)))
    for slot in links.routes.slots:
        cursor = 0  # all slots, because a primary also has keys of those that it is importing
        while True:
            cursor, names = await _page(retries, links, slot, cursor, b"*")
            own = [name for name in names if name[: name.find(b":") + 1] not in others]
            unlinks = [(slot_of(name), encode_command("UNLINK", name)) for name in own]
            if error := first_error(await retries.ask_together(links, slot, unlinks)):
                return error
            if cursor == 0:
                break
    return b"+OK\r\n"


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
