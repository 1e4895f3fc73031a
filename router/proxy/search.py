"""Forwards FT commands to one primary, which answers for all shards.

In a whole database that is the owner of its slot, so no other shard is involved.

Each command borrows a connection: on a shared one, a long search would delay other clients' requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.commands import all_commands
from node.engine.proxy.backends import UNSENT
from node.engine.proxy.searches import try_search
from node.engine.structures.whole_databases import home_of
from router.proxy.attempts import Attempts
from router.proxy.dedicated_connections import send_and_watch
from router.proxy.node_connections import BROKEN, NodeConnections
from router.proxy.retries import REFUSALS, Broken
from router.proxy.suspect_requests import suspect_error

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.forwarding import Client
    from node.engine.sockets.pump import Pump

COMMANDS: Final = frozenset(spec.name for spec in all_commands() if spec.group == "search")
WRITES: Final = COMMANDS.intersection(spec.name for spec in all_commands() if "write" in spec.flags)
READS: Final = COMMANDS - WRITES - {"ft.cursor"}  # any primary can answer these, and more than once
# After CLUSTERDOWN, the voters may still decide the change.
NOT_WRITTEN: Final = tuple(each for each in REFUSALS if each != b"-CLUSTERDOWN ")
# The words of Redis and Valkey, which have no code.
NO_CURSOR: Final = b"-ERR Cursor not found"  # one node has the cursor, so the others are asked too
NO_INDEX: Final = b"-ERR Index with name "  # they learn of an index from a transaction only after the vote


def try_at_once(client: Client, links: NodeConnections, words: list[bytes]) -> bool:
    """Sends one of READS without a task, which would cost more than most searches. If not, call `forward`."""
    slots = (home_of(links.identity.database),) if links.identity.whole else links.routes.slots
    if not slots or links.identity.tracking:  # a task keeps invalidations and replies in order
        return False
    return try_search(client, slots[(client.id + client.command_count) % len(slots)], words)


async def forward(
    pump: Pump, client: Client, links: NodeConnections, name: str, words: list[bytes], timeout_ms: int
) -> bytes:
    """Tries the primaries in turn for `timeout_ms`. A command that has started may take longer.

    Raises:
        Broken: the connection broke, and a write may have run.
        LoginRefused: see NodeConnections.borrow.
    """
    request = encode_command(*words)
    writes = name in WRITES
    home = home_of(links.identity.database) if links.identity.whole and name in COMMANDS else None
    if writes:
        for slot in links.routes.slots if home is None else (home,):
            client.wrote_to(slot)

    attempts = Attempts(links, timeout_ms)
    turn = client.id + client.command_count
    refusal = b"-CLUSTERDOWN no node has taken the request for %d ms\r\n" % timeout_ms
    asked: dict[Address, bytes] = {}  # the replies of those that lack the cursor
    reply = _first_reply(client, links)
    while True:
        turn += 1
        if reply is None and links.owners:
            owner = None if home is None or asked else links.owner(home)
            address = owner or links.owners[turn % len(links.owners)]
            reply = await _ask(pump, links, address, request)
            lacks_cursor = reply.startswith(NO_CURSOR) or (asked and reply.startswith(NO_INDEX))
            if lacks_cursor:
                asked[address] = reply
                if asked.keys() >= set(links.owners):
                    return next(iter(asked.values()))
                reply = None
                continue

        if reply is not None and reply not in BROKEN:
            if not reply.startswith(NOT_WRITTEN if writes else REFUSALS):
                return reply
            refusal = reply
        elif reply not in (None, UNSENT):
            if error := suspect_error([words]):
                return error
            if writes or name == "ft.cursor":  # a cursor may have moved on
                raise Broken

        reply = None
        if not await attempts.again():
            return refusal


def _first_reply(client: Client, links: NodeConnections) -> bytes | None:
    """The error, or one of BROKEN, with which `try_at_once` has ended. None if it has sent nothing."""
    if (first := client.take_attempt()) is None:
        return None
    links.give_back(first.backend)
    return first.replies[0]


async def _ask(pump: Pump, links: NodeConnections, address: Address, request: bytes) -> bytes:
    """The reply, or one of BROKEN."""
    backend = await links.borrow(address)
    if backend is None:
        return UNSENT
    (reply,) = await send_and_watch(pump, links, backend, request, 1)
    links.give_back(backend)
    return reply
