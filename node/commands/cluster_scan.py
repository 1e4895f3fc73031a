"""CLUSTERSCAN, as in Valkey 9.1: one cursor for the keys of a whole cluster.

A cursor is `<process>-{<tag>}-<position>`. It is routed like a key, so the hash tag leads to the owner of the
slot where the scan continues. A position within a slot depends on the process's hash key. Any other process
starts that slot again, so a failover or a migration may repeat keys but skips none.
"""

from __future__ import annotations

import re
import string
from dataclasses import dataclass
from functools import cache
from itertools import product
from typing import TYPE_CHECKING, Final

from foundation.slots import SLOT_COUNT, slot_of
from node.command_table import KeySpec, command
from node.commands.arguments import SYNTAX_ERROR, integer, shown
from node.commands.slot_migration import read_slot, shard_role_of
from node.context import process_of
from node.engine.commands.keys import scan_listed
from node.engine.data.keyspace import TYPE_NUMBERS
from node.engine.requests.reply import CommandError, Reply

if TYPE_CHECKING:
    from node.engine.requests.session import Session

_COUNT_MAX: Final = 20_000  # COUNT is a hint, and other clients wait for one call
_POSITION_BITS: Final = 32  # a cursor of Keyspace.scan has the slot above these
_CURSOR: Final = re.compile(rb"([^{]*)-\{[^}]*\}-([0-9]{1,20})")
_WILDCARD: Final = re.compile(rb"[*?\[\\]")
_TAGGED: Final = re.compile(rb"[^{]*\{[^}]+\}")


@dataclass(slots=True)
class _Options:
    pattern: bytes = b"*"
    count: int = 10
    type: bytes = b""
    slot: int | None = None


def cluster_scan(session: Session, args: list[bytes]) -> Reply:
    """CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot], in the selected database."""
    topology = shard_role_of(session).topology
    if session.prefix:
        raise CommandError("ERR this database is on one shard: use SCAN")
    options = _read_options(args[2:])
    first, last = 0, SLOT_COUNT - 1
    for only in (options.slot, _slot_of_pattern(options.pattern)):
        if only is not None:
            first, last = max(first, only), min(last, only)
    if args[1] == b"0":
        return [_start_of(first, last), []]
    cursor, slot = _CURSOR.fullmatch(args[1]), slot_of(args[1])
    if cursor is None:
        raise CommandError("ERR Invalid cursor")
    if options.slot not in (None, slot):
        raise CommandError("ERR Cursor slot mismatch with SLOT argument")
    if not first <= slot <= last:
        return [_start_of(max(first, slot), last), []]

    keyspace, process = session.engine.keyspace, process_of(session).run_id[:8].encode()
    position = int(cursor[2]) % (1 << _POSITION_BITS) if cursor[1] == process else 0
    ranges = topology.ranges_of(topology.slot_owner(slot))
    end = min(last, next((high for low, high in ranges if low <= slot <= high), slot))
    following, names = scan_listed(
        session, slot << _POSITION_BITS | position, min(options.count, _COUNT_MAX), options.pattern
    )
    found: list[Reply] = [
        name
        for name in names
        if keyspace.slot_of(name) <= end
        and (not options.type or keyspace.type(session.database, name).lower() == options.type)
    ]
    slot, position = divmod(following, 1 << _POSITION_BITS)
    if not following or slot > end:
        return [_start_of(end + 1, last), found]
    return [b"%b-{%b}-%d" % (process, tag_of(slot), position), found]


def _start_of(slot: int, last: int) -> bytes:
    return b"0-{%b}-0" % tag_of(slot) if slot <= last else b"0"


def _read_options(words: list[bytes]) -> _Options:
    options = _Options()
    for at in range(0, len(words), 2):
        match words[at].lower(), words[at + 1 : at + 2]:
            case b"match", [pattern]:
                options.pattern = pattern
            case b"count", [count]:
                options.count = integer(count, low=1, range_error=SYNTAX_ERROR)
            case b"type", [name]:
                options.type = name.lower()
                if options.type not in TYPE_NUMBERS:
                    raise CommandError(f"ERR unknown type name '{shown(name)}'")
            case b"slot", [slot]:
                if options.slot is not None:
                    raise CommandError("ERR SLOT option can only be specified once")
                options.slot = read_slot(slot)
            case b"novalues", _:
                raise CommandError("ERR NOVALUES option can only be used in HSCAN")
            case _:
                raise CommandError(SYNTAX_ERROR)
    return options


def _slot_of_pattern(pattern: bytes) -> int | None:
    """The slot of all keys that match; None if they can be in several."""
    literal = _WILDCARD.split(pattern, maxsplit=1)[0]
    return slot_of(literal) if literal == pattern or _TAGGED.match(literal) else None


def tag_of(slot: int) -> bytes:
    """A hash tag of this slot, of four letters or digits.

    CRC16 is linear, so the first half determines the second. A table of all slots would stall clients
    while it is built.
    """
    halves = _halves()
    return next(
        head + tail for head in halves.values() if (tail := halves.get(slot ^ slot_of(head + b"\0\0")))
    )


@cache
def _halves() -> dict[int, bytes]:
    pairs = map(bytes, product((string.digits + string.ascii_letters).encode(), repeat=2))
    return {slot_of(pair): pair for pair in pairs}


CLUSTERSCAN: Final = command(
    "clusterscan", -2, "readonly", group="cluster", since="9.1.0", handler=cluster_scan,
    keys=(KeySpec("not_key"),), categories="keyspace",
    arguments="cursor:string [MATCH match-pattern:pattern] [COUNT count:integer] [TYPE type:string]"
    " [SLOT slot:integer]",
    complexity="O(N) in COUNT for each call",
    tips="nondeterministic_output request_policy:special response_policy:special",
    summary="Walks the keys of all shards with one cursor.",
)  # fmt: skip
