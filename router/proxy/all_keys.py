"""Runs the commands for all keys, such as KEYS, DBSIZE and the flushes, so that they meet each key once.

Slots move while the primaries answer, and the router's map may be old. So each primary names its slots before
and after the command (HELLO ROUTER SLOTS). The router asks again until they cover each slot once.

While a slot moves key by key, its owner does not have all its keys. A round then counts only if no key has
moved between the round before it and the round after it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from gossip.slots import SLOT_COUNT
from node.commands import find_command
from router.proxy.attempts import Attempts
from router.proxy.fan_out import Join, first_error
from router.proxy.retries import Broken

if TYPE_CHECKING:
    from router.proxy.node_connections import NodeConnections
    from router.proxy.request import FirstReply
    from router.proxy.retries import Retries

ASK_SLOTS: Final = encode_command("HELLO", "ROUTER", "SLOTS")
MOVING: Final = b"-TRYAGAIN slots are moving\r\n"
UNSETTLED: Final = b"_\r\n"

Holdings = tuple[bytes, ...]  # the encoded replies of all primaries to ASK_SLOTS


def uses_all_keys(words: Sequence[bytes]) -> bool:
    """Whether this command for all primaries reads or deletes the keys of whole databases."""
    spec = find_command(words)
    return spec is not None and "keyspace" in spec.categories


async def ask(retries: Retries, links: NodeConnections, request: bytes, join: Join) -> bytes:
    """The joined replies of all primaries. The request may run several times. Raises Broken."""
    attempts = Attempts(links, retries.timeout_ms())
    rounds: list[tuple[Holdings, list[bytes]]] = []  # the last ones, while they have the same holdings
    while links.routes.shard_slots:
        holdings, replies = await _ask_once(retries, links, request)
        if error := first_error(replies):
            return error

        is_covered = _cover_each_slot_once(holdings)
        if is_covered and not _move_by_key(holdings):
            return join(replies)

        rounds = [*(each for each in rounds if is_covered and each[0] == holdings), (holdings, replies)]
        if len(rounds) == 3:
            return join(rounds[1][1])
        if not await attempts.again(MOVING, at_once=is_covered):
            break
    return attempts.timed_out(0)


async def confirm(retries: Retries, links: NodeConnections, first: FirstReply) -> bytes:
    """The reply to such a command in a transaction, which the router allows only with one shard.

    Raises:
        Broken: another shard has got slots meanwhile, so the command may have missed keys.
    """
    holdings = (await retries.ask(links, first.slot, ASK_SLOTS),)
    if not _cover_each_slot_once(holdings):
        raise Broken
    return first.reply


async def _ask_once(retries: Retries, links: NodeConnections, request: bytes) -> tuple[Holdings, list[bytes]]:
    holdings = []

    def choose(replies: Sequence[bytes]) -> bytes:
        before, reply, after = replies
        holdings.append(after if after == before else UNSETTLED)
        return reply

    requests = [(slot, ASK_SLOTS + request + ASK_SLOTS) for slot in links.routes.shard_slots]
    counts = [3] * len(requests)
    replies = await retries.ask_each(links, requests, counts, shards_of=links.routes, choose=choose)
    return tuple(sorted(holdings)), replies


@lru_cache(maxsize=1)
def _cover_each_slot_once(holdings: Holdings) -> bool:
    if any(each.startswith(b"-ERR syntax error") for each in holdings):  # a node of 0.12 cannot tell
        return True
    if not all(each.startswith(b"*") for each in holdings):
        return False

    bounds = [int(line[1:]) for each in holdings for line in each.split()[2:]]
    next_slot = 0
    for first, last in sorted(zip(bounds[::2], bounds[1::2], strict=True)):
        if first != next_slot:
            return False
        next_slot = last + 1
    return next_slot == SLOT_COUNT


def _move_by_key(holdings: Holdings) -> bool:
    return any(each.startswith(b"*") and each.split(None, 2)[1] != b":0" for each in holdings)
