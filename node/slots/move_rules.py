"""The rules that a node checks before and during the move of a slot. They change nothing.

    whole slots, at the source    check_export, then may_export at every step    slot_export.py
    whole slots, at the target    check_import, then may_import at every step    slot_import.py
    key by key (SETSLOT)          ManualMoves.check and mark                     setslot.py

A slot moves in one way at a time. These rules use the node's own view, which may be stale; the vote on the
slot map checks the owner once more (slot_register.py). Each `check_` function raises CommandError with the
reason. The source of a migration retries after TRYAGAIN.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

from gossip.topology import ShardView
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import CommandError
from node.slot_databases import spread_count
from node.slots.slot_host import SlotHost

NOT_NOW: Final = "TRYAGAIN this node does not lead its shard just now"
MIXED_DATABASES: Final = (
    "a replica of this node has another cluster-databases or spread-databases-limit: restart it with the same"
)


def check_export(node: SlotHost, moves: Iterable[list[int]], outgoing: set[int]) -> None:
    """Refuses migrations that may not begin here.

    Args:
        moves: the slots of each.
        outgoing: the slots of the exports that run.
    """
    _check_replicas(node)
    leaving = outgoing | node.routes.leaving
    for slots in moves:
        for slot in slots:
            if slot in node.routes.migrating:
                raise CommandError(
                    f"ERR Slot {slot} is marked as MIGRATING: CLUSTER SETSLOT {slot} STABLE ends that"
                )
            if slot in leaving:
                raise CommandError(f"ERR Slot {slot} is already being migrated")
            leaving.add(slot)


def may_export(node: SlotHost, shard: ShardView) -> bool:
    """Whether an export may continue. `shard` is our shard as it was when the export began."""
    ours = node.election.shard
    return _is_settled_primary(node) and ours.id == shard.id and ours.epoch == shard.epoch


def check_import(
    node: SlotHost,
    slots: Iterable[int],
    source_shard: str,
    *,
    incoming: Container[int],
    occupied: Container[int],
) -> None:
    """Refuses slots that this node may not receive from `source_shard` now.

    Args:
        incoming, occupied: the slots of other imports, and those whose old keys are still here.
    """
    if not _is_settled_primary(node):
        raise CommandError(NOT_NOW)
    if node.engine.database_layout.reserved is not None:
        raise CommandError(f"TRYAGAIN {Cause.KIND_CHANGING.told()}")
    if why := node.why_not_keeping:
        raise CommandError(f"TRYAGAIN this node cannot keep more slots: {why}")
    _check_replicas(node)
    topology = node.topology
    for slot in slots:
        owner = topology.slot_owner(slot)
        if owner != source_shard:
            raise CommandError(f"TRYAGAIN slot {slot} is owned by shard {owner or 'none'}, as known here")
        if slot in node.routes.importing:
            raise CommandError(
                f"ERR slot {slot} is marked as IMPORTING here: redis-cli --cluster fix ends that"
            )
        if slot in incoming or owner == node.election.shard.id:
            raise CommandError(f"ERR slot {slot} is on its way here already, or ours")
        if slot in occupied:
            raise CommandError(f"TRYAGAIN keys of slot {slot} are still being dropped here")


def check_databases(node: SlotHost, source_count: int) -> None:
    """Refuses slots from a source that spreads another number of databases."""
    ours = spread_count(node.engine)
    if source_count != ours:
        raise CommandError(
            f"ERR the source spreads {source_count} databases and the target {ours}: make them equal"
            " (spread-databases-limit, cluster-databases)"
        )


def may_import(node: SlotHost, epoch: int) -> bool:
    """Whether an import may continue. `epoch` is our shard's epoch when the import began."""
    return node.election.leads and node.election.shard.epoch == epoch and node.has_lease


def _check_replicas(node: SlotHost) -> None:
    if node.replication.feeder.databases.mixed:
        raise CommandError(f"ERR {MIXED_DATABASES}")


def _is_settled_primary(node: SlotHost) -> bool:
    return node.election.leads and node.has_lease and not node.handing_over and node.replication.copy.is_whole
