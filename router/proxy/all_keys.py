"""Runs the commands for all keys, such as KEYS, DBSIZE and the flushes, so that they meet each key once.

Slots move while the primaries answer, and the router's map may be old. So each primary names its slots before
and after the command (HELLO ROUTER SLOTS). The router asks again until they cover each slot once.

A second flush would delete what others have written since the first. So a flush is sent only when the slots
are settled, and again only if a move has met it.

While a slot moves key by key, its owner does not have all its keys. A reply then counts only if no key has
moved between a look at all primaries before it and one after it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache, reduce
from operator import or_
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.commands import find_command
from router.proxy.attempts import Attempts
from router.proxy.fan_out import Join, all_succeeded, first_error
from router.proxy.retries import Broken

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from router.proxy.node_connections import NodeConnections
    from router.proxy.request import FirstReply
    from router.proxy.retries import Retries

ASK_SLOTS: Final = encode_command("HELLO", "ROUTER", "SLOTS")
STILL_MOVING: Final = (
    b"-TRYAGAIN slots have been moving for %d ms, so the command could miss keys.%b"
    b" If a move was interrupted, run: redis-cli --cluster fix\r\n"
)
PARTLY_FLUSHED: Final = b" It may have deleted some."
UNSETTLED: Final = b"_\r\n"

Holdings = tuple[bytes, ...]  # the encoded replies of all primaries to ASK_SLOTS


def uses_all_keys(words: Sequence[bytes]) -> bool:
    """Whether this command for all primaries reads or deletes the keys of whole databases."""
    spec = find_command(words)
    return spec is not None and "keyspace" in spec.categories


def gather(join: Join, client: Client, words: list[bytes]) -> bool:
    """The gatherer of a read of all keys. While slots move, it leaves the reply to `ask`."""
    links: NodeConnections = client.pool.links
    if links.identity.whole:
        return client.gather((client.home,), all_succeeded)

    def join_if_settled(answers: list[bytes]) -> bytes | None:
        holdings = tuple(sorted(answers[::3]))
        has_moved = answers[::3] != answers[2::3] or _move_by_key(holdings)
        return None if has_moved or not _are_settled(holdings, links.routes.ranges) else join(answers[1::3])

    slots = links.routes.shard_slots
    request = ASK_SLOTS + encode_command(*words) + ASK_SLOTS
    return bool(slots) and client.gather(slots, join_if_settled, request, 3)


async def ask(retries: Retries, links: NodeConnections, request: bytes, join: Join, is_flush: bool) -> bytes:
    """The joined replies of all primaries. Raises Broken."""
    attempts = Attempts(links, retries.timeout_ms())
    looks_first = is_flush
    has_run = False
    while links.routes.shard_slots:
        before = await _ask_holdings(retries, links) if looks_first else ()
        if error := first_error(before):
            return error

        if not before or _are_settled(before, links.routes.ranges):
            holdings, replies = await _ask_once(retries, links, request)
            has_run = True
            if error := first_error(replies):
                return error
            if _are_settled(holdings, links.routes.ranges) and (
                not _move_by_key(holdings) or before == holdings == await _ask_holdings(retries, links)
            ):
                return join(replies)

        looks_first = True
        if not await attempts.again():
            return STILL_MOVING % (attempts.passed_ms, PARTLY_FLUSHED if is_flush and has_run else b"")
    return attempts.timed_out(0)


async def confirm(retries: Retries, links: NodeConnections, first: FirstReply) -> bytes:
    """The reply to such a command in a transaction, which the router allows only with one shard.

    Raises:
        Broken: another shard has got slots meanwhile, so the command may have missed keys.
    """
    holdings = (await retries.ask(links, first.slot, ASK_SLOTS),)
    if not _are_settled(holdings, links.routes.ranges):
        raise Broken
    return first.reply


async def _ask_holdings(retries: Retries, links: NodeConnections) -> Holdings:
    requests = [(slot, ASK_SLOTS) for slot in links.routes.shard_slots]
    return tuple(sorted(await retries.ask_each(links, requests, shards_of=links.routes)))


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
def _are_settled(holdings: Holdings, assigned: tuple[tuple[int, int, int], ...]) -> bool:
    """Whether they cover each assigned slot, and none twice."""
    if not all(each.startswith(b"*") for each in holdings):
        return False

    bounds = [int(line[1:]) for each in holdings for line in each.split()[2:]]
    held = list(map(_as_bits, bounds[::2], bounds[1::2], strict=False))
    covered = reduce(or_, held, 0)
    return sum(held) == covered and not any(_as_bits(first, last) & ~covered for first, last, _ in assigned)


def _as_bits(first_slot: int, last_slot: int) -> int:
    return (2 << last_slot) - (1 << first_slot)


def _move_by_key(holdings: Holdings) -> bool:
    return any(each.startswith(b"*") and each.split(None, 2)[1] != b":0" for each in holdings)
