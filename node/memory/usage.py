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
    heap, counts, scripts = HeapAccounts(engine.keyspace), pump.census.count(), scripts_in(engine)
    buffers = counts.client_bytes - counts.argument_bytes
    replication = engine.effects.held_bytes + counts.replica_bytes
    set_aside = sum(each.waiting_bytes for each in open_snapshots(engine))
    lua = scripts.used_bytes + scripts.cache.text_bytes + scripts.library_bytes
    namespaces = 0 if engine.keyspace.namespaces is None else engine.keyspace.namespaces.held_bytes
    forecast = 0 if engine.keyspace.forecast is None else engine.keyspace.forecast.held_bytes
    known = heap.held + namespaces + forecast + buffers + replication + set_aside + lua + QUERIES.used_bytes
    return Usage(
        keys=max(0, heap.wanted - heap.indexes - heap.old_copy),
        indexes=heap.indexes,
        old_copy=heap.old_copy,
        fragmentation=max(0, heap.held - heap.wanted - heap.loose - heap.kept_for_snapshots),
        clients=buffers + heap.loose,
        replication=replication,
        snapshots=set_aside + heap.kept_for_snapshots,
        scripts=lua,
        queries=QUERIES.used_bytes,
        namespaces=namespaces,
        forecast=forecast,
        process=max(0, resident_bytes - known),
        outside=outside_bytes,
    )
