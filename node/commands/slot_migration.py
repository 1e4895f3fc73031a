"""CLUSTER MIGRATESLOTS and related subcommands, as in Valkey 9; CLUSTER FLUSHSLOT and SLOT-STATS.

Members send SYNCSLOTS to each other during a migration (node/slots/slot_export.py, slot_import.py).
"""

from __future__ import annotations

import secrets
from functools import partial
from typing import TYPE_CHECKING, Final

from foundation.slots import SLOT_COUNT
from node.cluster.replies import is_hidden, leads
from node.command_table import command
from node.commands.arguments import SYNTAX_ERROR, integer, shown, wrong_subcommand
from node.commands.database_kind import change_kind
from node.context import node_of
from node.engine.commands.keys import propagate_deletions
from node.engine.data.hidden_databases import SERVED
from node.engine.memory.checkpoints import with_checkpoints
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import OK, CommandError, Reply
from node.slot_databases import shift_slots, slot_size, used_databases
from node.slots.inherited_marks import imports_slot
from node.slots.move_rules import check_databases
from node.slots.slot_export import Ranges, SlotExport, slots_in, write_ranges
from node.slots.slot_import import QUIET_MS, parse_ranges

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole
    from node.engine.requests.session import Session

NO_CLUSTER: Final = "ERR This instance has cluster support disabled"
BAD_SLOT: Final = "ERR Invalid or out of range slot"


def shard_role_of(session: Session) -> ShardRole:
    """This node's role in its shard.

    Raises:
        CommandError: cluster mode is off, or this process is a router.
    """
    member = node_of(session).cluster
    if member is None or not session.engine.cluster:
        raise CommandError(NO_CLUSTER)
    role = getattr(member, "shard_role", None)
    if role is None:
        raise CommandError(
            "ERR slots are moved by nodes that hold data, and this is a router: ask one of them"
        )
    return member.shard_role


# -- moving slots
# ----------------------------------------------------------------------------------------------


def migrate_slots(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER MIGRATESLOTS SLOTSRANGE start end [start end ...] NODE id [SLOTSRANGE ...].

    Replies OK when all migrations have begun.
    """
    role = shard_role_of(session)
    _export(role, [(secrets.token_hex(20), ranges, target) for ranges, target in _read_moves(args[2:])])
    return OK


def _export(role: ShardRole, wanted: list[tuple[str, Ranges, bytes]]) -> list[SlotExport]:
    """Checks and begins migrations, each given as name, slots and the target's id."""
    topology, ours = role.topology, role.election.shard.id
    if not role.election.leads:
        raise CommandError("ERR Slot migration can only be used on primary nodes.")
    moves = []
    for name, ranges, word in wanted:
        target = topology.members.get(shown(word).lower())
        if target is None or is_hidden(topology, target) or target.kind != "node":
            raise CommandError(f"ERR Unknown node name: {shown(word)}")
        if target.id == role.id:
            raise CommandError("ERR Target node can not be this node itself")
        if not leads(topology, target):
            raise CommandError("ERR Target node is not a master")
        for slot in slots_in(ranges):
            if topology.slot_owner(slot) != ours:
                raise CommandError(f"ERR Slots are not served by this node: {slot} is not")
        moves.append((name, ranges, target.id))
    return role.migrations.begin(moves)


async def _export_on_request(role: ShardRole, name: str, ranges: Ranges, target: bytes) -> Reply:
    (export,) = _export(role, [(name, ranges, target)])
    if not await export.until_established():
        raise CommandError(f"ERR {export.message}")
    return OK


def _read_moves(words: list[bytes]) -> list[tuple[Ranges, bytes]]:
    moves: list[tuple[Ranges, bytes]] = []
    seen: set[int] = set()
    at = 0
    while at < len(words):
        if words[at].lower().removesuffix(b"\0") != b"slotsrange":  # valkey-cli 9 sends the NUL along
            raise CommandError(SYNTAX_ERROR)
        at += 1
        ranges = []
        while at + 1 < len(words) and words[at].lower() != b"node":
            first, last = read_range(words[at], words[at + 1])
            if not seen.isdisjoint(range(first, last + 1)):
                raise CommandError(f"ERR Slot ranges overlap: {first}-{last}")
            seen.update(range(first, last + 1))
            ranges.append((first, last))
            at += 2
        if not ranges or at + 1 >= len(words) or words[at].lower() != b"node":
            raise CommandError(SYNTAX_ERROR)
        moves.append((tuple(ranges), words[at + 1]))
        at += 2
    return moves


def read_slot(word: bytes) -> int:
    return integer(word, BAD_SLOT, low=0, high=SLOT_COUNT - 1)


def read_range(start: bytes, end: bytes) -> tuple[int, int]:
    first, last = read_slot(start), read_slot(end)
    if first > last:
        raise CommandError(f"ERR start slot number {first} is greater than end slot number {last}")
    return first, last


def cancel(session: Session, _args: list[bytes]) -> Reply:
    if not shard_role_of(session).migrations.cancel():
        raise CommandError("ERR No migrations ongoing")
    return OK


def migrations(session: Session, _args: list[bytes]) -> Reply:
    """CLUSTER GETSLOTMIGRATIONS: the running and the recently finished migrations."""
    return [
        {
            b"name": each.name.encode(),
            b"operation": each.operation.encode(),
            b"slot_ranges": write_ranges(each.ranges).encode(),
            b"target_node": each.target_id.encode(),
            b"source_node": each.source_id.encode(),
            b"create_time": each.begun_ms // 1000,
            b"last_update_time": each.changed_ms // 1000,
            b"last_ack_time": each.heard_ms // 1000,
            b"state": each.state.encode(),
            b"message": each.message.encode(),
            b"cow_size": 0,
            b"remaining_repl_size": each.remaining_bytes,
        }
        for each in reversed(shard_role_of(session).migrations.history)
    ]


def sync_slots(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER SYNCSLOTS word ...: the migration protocol. Most words come from the source's primary.

    SHIFT comes from our own primary. EXPORT and COUNT come from a primary that wants to import our slots.
    IMPORTS asks whether a key-by-key move to us goes on. KIND comes from a tool (database_kind.py).
    """
    word = args[2].lower()
    if word == b"shift":
        return _shift(session, args)
    role = shard_role_of(session)
    if len(args) < 4:
        raise CommandError(SYNTAX_ERROR)
    if word == b"kind":
        return change_kind(session, role, args[3:])
    imports, name = role.migrations.imports, shown(args[3])
    match word, args[4:]:
        case b"count", []:
            return slot_size(session.engine.keyspace, read_slot(args[3]))
        case b"imports", []:
            return int(imports_slot(role, read_slot(args[3])))
        case b"export", [target, ranges]:
            job = partial(_export_on_request, role, name, _sent_ranges(ranges), target)
            return role.background_jobs.start(session, job)
        case b"establish", [shard, ranges, *databases] if len(databases) <= 1:
            check_databases(role, integer(databases[0]) if databases else 1)
            return imports.establish(session, name, shown(shard), _sent_ranges(ranges))
        case b"state", [kind, *texts]:
            return imports.take_state(session, name, kind.upper(), texts)
        case b"data", [data]:
            return imports.take(session, name, data)
        case b"save", []:
            return imports.save(session, name)
        case b"saved", [] | [b"ANYWAY"]:
            return imports.saved(integer(args[3]), anyway=len(args) > 4)
        case b"prepare", []:
            return imports.prepare(session, name)
        case b"owned", []:
            return imports.owned(name)
    raise CommandError(SYNTAX_ERROR)


def _shift(session: Session, args: list[bytes]) -> Reply:
    if not session.apply_stream:
        raise CommandError("ERR CLUSTER SYNCSLOTS SHIFT is only valid in the replication stream")
    shift_slots(session.engine, integer(args[3]), integer(args[4]), map(int, args[5:]))
    if integer(args[4]) == SERVED and not session.engine.loading:
        node_of(session).persistence.save_soon(QUIET_MS)  # for the last changes of the move
    return OK


def _sent_ranges(word: bytes) -> Ranges:
    try:
        ranges = parse_ranges(word.decode().split())
    except ValueError:
        raise CommandError(BAD_SLOT) from None
    if not ranges or any(not 0 <= first <= last < SLOT_COUNT for first, last in ranges):
        raise CommandError(BAD_SLOT)
    return ranges


def flush_slot(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER FLUSHSLOT slot [ASYNC | SYNC]: deletes this node's keys of the slot in all databases.

    Replicas receive DEL, which older versions and running slot migrations understand too.
    """
    role = None if session.apply_stream else shard_role_of(session)  # Valkey's stream and AOF contain it
    if len(args) > 4:
        raise wrong_subcommand("CLUSTER", args[1])
    slot = read_slot(args[2])
    if len(args) == 4 and args[3].lower() not in (b"async", b"sync"):
        raise CommandError(SYNTAX_ERROR)
    if role is not None and session.engine.changing_databases:
        raise CommandError(f"TRYAGAIN {Cause.KIND_CHANGING.told()}")
    if role is not None and slot in role.migrations.leaving():
        raise CommandError(f"TRYAGAIN Slot {slot} is being given to another shard: the voters are asked")
    engine = session.engine
    keyspace = engine.keyspace
    if not engine.cluster:
        raise CommandError(NO_CLUSTER)
    names = {
        number: keyspace.keys_in_slot(number, slot, keyspace.slot_size(number, slot), ended=True)
        for number in used_databases(keyspace)
    }
    for number, keys in names.items():
        for name in with_checkpoints(keys):
            if keyspace.delete(number, name):
                engine.touch_key(number, name)
                engine.observer.key_deleted(number, name)
    propagate_deletions(session, names)
    return OK


# -- slot statistics
# -------------------------------------------------------------------------------------------

KEYS: Final = "key-count"
METRICS: Final = (KEYS, "memory-bytes", "cpu-usec", "network-bytes-in", "network-bytes-out")
ALWAYS: Final = 2  # this many METRICS are available without cluster-slot-stats-enabled


def slot_stats(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER SLOT-STATS SLOTSRANGE start end, or ORDERBY metric [LIMIT n] [ASC | DESC], for our slots."""
    role = shard_role_of(session)
    owned = role.topology.ranges_of(role.election.shard.id)
    used = used_databases(session.engine.keyspace)
    match [word.lower() for word in args[2:]]:
        case [b"slotsrange", first, last]:
            low, high = read_slot(first), read_slot(last)
            if low > high:
                raise CommandError(f"ERR Start slot number {low} is greater than end slot number {high}")
            asked = slots_in(tuple((max(low, begin), min(high, end)) for begin, end in owned))
            return [_row(session, used, slot) for slot in with_checkpoints(asked)]
        case [b"orderby", name, *more]:
            metric, limit, rising = shown(name), SLOT_COUNT, False
            options = with_checkpoints(more)
            for option in options:
                match option:
                    case b"limit" if (count := next(options, None)) is not None:
                        limit = integer(
                            count, low=1, high=SLOT_COUNT,
                            range_error="ERR Limit has to lie in between 1 and 16384 (maximum number of"
                            " slots).",
                        )  # fmt: skip
                    case b"asc" | b"desc":
                        rising = option == b"asc"
                    case _:
                        raise CommandError(SYNTAX_ERROR)
            measured = session.engine.slot_costs(0) is not None
            if metric not in METRICS[: None if measured else ALWAYS]:
                raise CommandError("ERR Unrecognized sort metric for ORDERBY.")
            place = METRICS.index(metric)
            found = [(_costs(session, used, slot)[place], slot) for slot in with_checkpoints(slots_in(owned))]
            found.sort(key=lambda each: (each[0] if rising else -each[0], each[1]))
            return [_row(session, used, slot) for _, slot in with_checkpoints(found[:limit])]
    raise CommandError(SYNTAX_ERROR)


def _costs(session: Session, used: list[int], slot: int) -> tuple[int, ...]:
    keyspace = session.engine.keyspace
    keys = size_bytes = 0
    for number in used:
        keys += keyspace.slot_size(number, slot)
        size_bytes += keyspace.slot_bytes(number, slot)
    return keys, size_bytes, *(session.engine.slot_costs(slot) or ())


def _row(session: Session, used: list[int], slot: int) -> Reply:
    return [
        slot,
        {name.encode(): cost for name, cost in zip(METRICS, _costs(session, used, slot), strict=False)},
    ]


_cluster = partial(command, group="cluster")
_ADMIN: Final = "admin stale no_async_loading"

SUBCOMMANDS = (
    _cluster(
        "cluster|cancelslotmigrations", 2, _ADMIN, handler=cancel, since="9.0.0", audit=True,
        complexity="O(N) in the number of moves under way", internal_flags="all_databases",
        summary="Cancels all slot migrations from this node.",
    ),
    _cluster(
        "cluster|flushslot", -3, "write admin no_async_loading", handler=flush_slot, since="9.0.0",
        audit=True,
        arguments="slot:integer [flush-type=(ASYNC | SYNC)]", categories="keyspace",
        complexity="O(N) in the number of keys in the slot", internal_flags="all_databases",
        proxy="named_slot",
        summary="Deletes the keys of a slot in all databases.",
    ),
    _cluster(
        "cluster|getslotmigrations", 2, _ADMIN, handler=migrations, since="9.0.0",
        complexity="O(N) in the number of moves",
        summary="Lists running and recently ended slot migrations.",
    ),
    _cluster(
        "cluster|migrateslots", -7, _ADMIN, handler=migrate_slots, since="9.0.0", audit=True,
        complexity="O(N) in the number of slots", internal_flags="all_databases",
        arguments="migration-group=(SLOTSRANGE range=(start-slot:integer end-slot:integer)... NODE"
        " node-id:string)...",
        summary="Moves slots of this node to other primaries, each group at once.",
    ),
    _cluster(
        "cluster|slot-stats", -4, "stale loading", handler=slot_stats, since="8.0.0",
        complexity="O(N log N) in the number of slots",
        arguments="filter=(slotsrange=(SLOTSRANGE start-slot:integer end-slot:integer) | orderby=(ORDERBY"
        " metric:string [LIMIT limit:integer] [order=(ASC | DESC)]))",
        tips="nondeterministic_output",
        summary="Reports keys, memory, CPU time and network traffic per slot.",
    ),
    _cluster(
        "cluster|syncslots", -3, "admin stale noscript", handler=sync_slots, since="9.0.0",
        complexity="Depends on the subcommand", arguments="subcommand:string [argument:string...]",
        internal_flags="members_only",
        summary="Internal: coordinates a slot migration between members.",
    ),
)  # fmt: skip
