"""CLUSTER MIGRATION, as in Redis 8.4: the migrations of CLUSTER MIGRATESLOTS, started at the target."""

from __future__ import annotations

import secrets
from functools import partial
from typing import TYPE_CHECKING, Final

from node.cluster.election import ElectionState
from node.command_table import command
from node.commands.arguments import shown
from node.commands.audit import if_word
from node.commands.slot_migration import read_range, shard_role_of
from node.engine.requests.reply import CommandError, Reply
from node.network.member_requests import ask_member
from node.slots.slot_export import CONNECT_MS, READY_MS, Ranges, SlotExport, slots_in, write_ranges

if TYPE_CHECKING:
    from gossip.topology import MemberView
    from node.cluster.shard_role import ShardRole
    from node.engine.requests.session import Session
    from node.slots.slot_import import SlotImport

_START_MS: Final = 2 * CONNECT_MS + READY_MS
_ARITY: Final = "ERR wrong number of arguments for 'cluster|migration' command"
_STATES: Final = {  # maps our state names, which are Valkey's, to Redis's
    "connecting": b"connecting",
    "snapshotting": b"send-bulk-and-stream",
    "streaming": b"send-stream",
    "failover-paused": b"handoff",
    "receiving-snapshot": b"accumulate-buffer",
    "occurring-failover": b"takeover",
    "success": b"completed",
    "failed": b"failed",
    "cancelled": b"canceled",
}


def migration(session: Session, args: list[bytes]) -> Reply:
    """CLUSTER MIGRATION IMPORT start end [start end ...], or STATUS or CANCEL with ID id or ALL."""
    role = shard_role_of(session)
    action, which = args[2].lower(), args[3].lower()
    if action == b"import":
        ranges = _read_ranges(args[3:])
        return role.background_jobs.start(session, partial(_import, role, _source_of(role, ranges), ranges))
    if action not in (b"status", b"cancel") or which not in (b"id", b"all"):
        raise CommandError("ERR unknown argument")
    if len(args) != (4 if which == b"all" else 5):
        raise CommandError(_ARITY)
    migrations = role.migrations
    chosen = [each for each in reversed(migrations.history) if which == b"all" or each.name == shown(args[4])]
    if action == b"status":
        return [_status(each) for each in chosen]
    return sum(
        migrations.cancel(each.name) + migrations.imports.cancel(each.name)
        for each in chosen
        if each.active and each.state != "failover-paused"
    )


def _read_ranges(words: list[bytes]) -> Ranges:
    """Parses slot ranges, sorts them and merges adjacent ones."""
    if len(words) % 2:
        raise CommandError(_ARITY)
    ranges: list[tuple[int, int]] = []
    for first, last in sorted(map(read_range, words[::2], words[1::2], strict=False)):
        if ranges and first <= ranges[-1][1]:
            raise CommandError(f"ERR Slot {first} specified multiple times")
        ranges.append((ranges.pop()[0] if ranges and first == ranges[-1][1] + 1 else first, last))
    return tuple(ranges)


def _source_of(role: ShardRole, ranges: Ranges) -> MemberView:
    if not role.election.leads and role.election.state != ElectionState.ALONE:
        raise CommandError("ERR slot migration not allowed on replica.")
    topology = role.topology
    shard_id = topology.slot_owner(ranges[0][0])
    for slot in slots_in(ranges):
        if not topology.slot_owner(slot):
            raise CommandError(f"ERR slot has no owner: {slot}")
        if topology.slot_owner(slot) != shard_id:
            raise CommandError("ERR slots belong to different source nodes")
    if shard_id == role.election.shard.id:
        raise CommandError("ERR this node is already the owner of the slot range")
    source = topology.primary_of(shard_id)
    if source is None:
        raise CommandError("TRYAGAIN the shard of these slots has no primary")
    return source


async def _import(role: ShardRole, source: MemberView, ranges: Ranges) -> Reply:
    """Asks the source to export. The source replies after it has reached us, so STATUS knows the id."""
    name, where = secrets.token_hex(20).encode(), f"the source {source.host}:{source.port}"
    words = (b"CLUSTER", b"SYNCSLOTS", b"EXPORT", name, role.id.encode(), write_ranges(ranges).encode())
    replies: list[bytes] = []

    async def ask() -> None:
        replies.extend(await ask_member(role, source.id, [words]))

    try:
        if not await role.background_jobs.within(_START_MS, ask()):
            raise CommandError(f"ERR {where} did not answer in time: check CLUSTER MIGRATION STATUS ALL")
    except OSError as error:
        raise CommandError(f"ERR cannot reach {where}: {error}") from None
    if not replies[0].startswith(b"+"):
        reason = replies[0][1:].decode("utf-8", "replace").removeprefix("ERR ")
        raise CommandError(f"ERR {where} cannot export: {reason}")
    return name


def _status(task: SlotExport | SlotImport) -> Reply:
    return {
        b"id": task.name.encode(),
        b"slots": write_ranges(task.ranges).encode(),
        b"source": task.source_id.encode(),
        b"dest": task.target_id.encode(),
        b"operation": b"migrate" if isinstance(task, SlotExport) else b"import",
        b"state": _STATES[task.state],
        b"last_error": task.message.encode(),
        b"retries": 0,  # a failed migration is not repeated
        b"create_time": task.begun_ms,
        b"start_time": task.begun_ms,
        b"end_time": -1 if task.active else task.changed_ms,
        b"write_pause_ms": task.held_ms if isinstance(task, SlotExport) else 0,
    }


MIGRATION: Final = command(
    "cluster|migration", -4, "admin stale no_async_loading", group="cluster", since="8.4.0",
    audit=if_word(2, b"import", b"cancel"),
    handler=migration, complexity="O(N) in the number of slots", internal_flags="all_databases",
    arguments="subcommand=(IMPORT import=(start-slot:integer end-slot:integer)..."
    " | CANCEL cancel=(ID task-id:string | ALL) | STATUS status=(ID task-id:string | ALL))",
    summary="Imports slots into this node, or lists or cancels slot migrations.",
)  # fmt: skip
