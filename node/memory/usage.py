"""Measures the accounts of a running process."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.engine.data.accounts import HeapAccounts
from node.engine.requests.queries import QUERIES
from node.engine.scripts.scripts import scripts_in
from node.memory.budget import Usage
from node.snapshots.paced_snapshot import open_snapshots

if TYPE_CHECKING:
    from node.engine.sockets.pump import Pump


def measure(pump: Pump, resident_bytes: int, outside_bytes: int = 0) -> Usage:
    """The accounts of the process that has this pump.

    Allocated memory counts before its pages are touched, so the sum can exceed `resident_bytes`.
    """
    engine = pump.engine
    keyspace = engine.keyspace
    heap, counts, lua = HeapAccounts(keyspace), pump.census.count(), scripts_in(engine)
    buffers = counts.client_bytes - counts.argument_bytes
    set_aside = 0
    for snapshot in open_snapshots(engine):
        set_aside += snapshot.waiting_bytes
    keys = max(0, heap.wanted - heap.indexes - heap.old_copy)
    fragmentation = max(0, heap.held - heap.wanted - heap.loose - heap.kept_for_snapshots)
    clients = buffers + heap.loose
    replication = engine.effects.held_bytes + counts.replica_bytes
    snapshots = set_aside + heap.kept_for_snapshots
    scripts = lua.used_bytes + lua.cache.text_bytes + lua.library_bytes
    queries = QUERIES.used_bytes
    namespaces = 0 if keyspace.namespaces is None else keyspace.namespaces.held_bytes
    forecast = 0 if keyspace.forecast is None else keyspace.forecast.held_bytes
    known = heap.held + namespaces + forecast + buffers + replication + set_aside + scripts + queries
    process = max(0, resident_bytes - known)
    return Usage(  # each INFO makes one, and keywords take twice as long
        keys, heap.indexes, heap.old_copy, fragmentation, clients, replication, snapshots, scripts, queries,
        namespaces, forecast, process, outside_bytes,
    )  # fmt: skip
