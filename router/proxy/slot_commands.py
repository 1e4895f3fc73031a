"""The commands whose slots Python must find: in a cursor, in an argument, or among several keys.

Each function returns the encoded reply, and raises CommandError or Broken.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from client.resp import encode_array, encode_bulk, encode_command
from foundation.slots import SLOT_COUNT, slot_of
from node.commands import find_command
from node.commands.slot_migration import read_slot
from node.engine.commands.hll_commands import count_union
from node.engine.requests.reply import CommandError
from node.engine.structures.whole_databases import home_of
from router.proxy import fan_out
from router.proxy.fan_out import SLOT_BITS
from router.proxy.hidden_cluster import refuse_if_hidden
from router.proxy.request import Request, run_here
from router.proxy.retries import Retries
from router.proxy.scratch import content_of
from router.proxy.split import split

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from router.proxy.node_connections import NodeConnections

# In SCAN's cursor (node/engine/commands/scan.pyx).
AT_TARGET: Final = 1 << 52  # the slot moves key by key, and its owner sends this cursor on with ASK
IN_WHOLE: Final = 1 << 51  # ours, among the passes, which no node counts for a proxy's SCAN
DIGITS_MAX: Final = 20


def gather_named_slot(client: Client, words: list[bytes]) -> bool:
    """The gatherer of a subcommand of CLUSTER that reads the slot that it names."""
    try:
        refuse_if_hidden(client)
        run_here(client, words)  # checks the arguments
    except CommandError:  # `ask_named_slot` replies with it
        return False
    return client.gather((int(words[2]),), fan_out.all_succeeded)


async def ask_named_slot(retries: Retries, request: Request) -> bytes:
    """A subcommand of CLUSTER that names its slot."""
    client, links, name, words = request
    refuse_if_hidden(client)
    if name == "cluster|flushslot":
        client.wrote_to(read_slot(words[2]))
    else:
        run_here(client, words)  # checks the arguments
    return await retries.ask(links, int(words[2]), encode_command(*words))


class _ScanStep(NamedTuple):
    """One SCAN: where it goes, what the node gets, and what turns the node's reply into the client's."""

    slot: int
    request: bytes
    convert: Callable[[bytes], bytes]


def gather_scan(client: Client, words: list[bytes]) -> bool:
    """The gatherer of SCAN."""
    step = _scan_step(client.pool.links, words)
    return step is not None and client.gather(
        (step.slot,), lambda replies: step.convert(*replies), step.request
    )


async def scan(retries: Retries, request: Request) -> bytes:
    """One SCAN, at the owner of the cursor's slot. Raises CommandError for an invalid cursor."""
    step = _scan_step(request.links, request.words)
    if step is None:
        raise CommandError("ERR invalid cursor")
    return step.convert(await retries.ask(request.links, step.slot, step.request))


def _scan_step(links: NodeConnections, words: list[bytes]) -> _ScanStep | None:
    name, cursor, *options = words
    identity = links.identity
    slot = scan_slot(cursor)
    if slot is not None and int(cursor) & IN_WHOLE:
        if identity.whole:
            cursor = b"%d" % (int(cursor) - IN_WHOLE)
        else:  # the database has been spread since, so the keys that are still due lie in all slots
            cursor = b"0"
            slot = 0

    # With the sign, a node refuses a slot that has left it, and `ask` finds the new owner.
    signed = encode_command(name, b"+" + cursor if cursor.isdigit() else cursor, *options)
    if identity.whole:
        return _ScanStep(home_of(identity.database), signed, _marked_as_whole)
    if slot is None:
        return None
    return _ScanStep(slot, signed, partial(_scanned_from, links, slot, bool(int(cursor) & AT_TARGET)))


def _scanned_from(links: NodeConnections, slot: int, is_at_target: bool, reply: bytes) -> bytes:
    for first, last, _ in () if is_at_target else links.routes.ranges:
        if first <= slot <= last:
            return scanned(reply, last)
    return scanned(reply, slot)


def _marked_as_whole(reply: bytes) -> bytes:
    if reply.startswith(b"-"):
        return reply
    _, _, digits, keys = reply.split(b"\r\n", 3)
    return reply if digits == b"0" else encode_array([encode_bulk(b"%d" % (int(digits) | IN_WHOLE)), keys])


def scan_slot(cursor: bytes) -> int | None:
    """The slot at which this cursor continues; None if the cursor is invalid."""
    if not cursor.isdigit() or len(cursor) > DIGITS_MAX:
        return None
    slot = _slot_in(int(cursor))
    return slot if slot < SLOT_COUNT else None


def _slot_in(cursor: int) -> int:
    return (cursor & ~(AT_TARGET | IN_WHOLE)) >> SLOT_BITS


def scanned(reply: bytes, last: int) -> bytes:
    """Adjusts the cursor in a node's reply, so that the scan visits all slots in order.

    If the node has no more keys in the current range, the scan goes on at the next slot, which another node
    owns.

    Args:
        last: the last slot of the current range. Keys beyond it may be returned again, as SCAN allows.
    """
    if reply.startswith(b"-"):
        return reply
    _, _, digits, keys = reply.split(b"\r\n", 3)
    cursor = int(digits)
    if cursor == 0 or _slot_in(cursor) > last:
        cursor = (last + 1) % SLOT_COUNT << SLOT_BITS
    return encode_array([encode_bulk(b"%d" % cursor), keys])


async def split_by_slot(retries: Retries, request: Request) -> bytes:
    """A command with the rule `split_in_python`."""
    client, links, _, words = request
    spec = find_command(words)
    assert spec is not None
    return await split(partial(retries.ask_each, links), client, spec, words)


def gather_sketches(client: Client, words: list[bytes]) -> bool:
    """The gatherer of PFCOUNT."""
    slots, requests = zip(*_sketch_reads(words), strict=True)
    return client.gather(slots, _distinct_count, requests)


async def count_merged(retries: Retries, request: Request) -> bytes:
    """PFCOUNT of keys on several nodes."""
    return _distinct_count(await retries.ask_each(request.links, _sketch_reads(request.words)))


def _sketch_reads(words: list[bytes]) -> list[tuple[int, bytes]]:
    return [(slot_of(key), encode_command(b"GET", key)) for key in words[1:]]


def _distinct_count(replies: Sequence[bytes]) -> bytes:
    return fan_out.first_error(replies) or count_union([*map(content_of, replies)])
