"""Measures the accounts of a running process."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.engine.reports.info_sections import budget_accounts
from node.memory.budget import Usage
from node.snapshots.paced_snapshot import open_snapshots

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.engine.sockets.pump import Pump


def measure(pump: Pump, resident_bytes: int, outside_bytes: int = 0) -> Usage:
    """The accounts of the process that has this pump.

    Allocated memory counts before its pages are touched, so the sum can exceed `resident_bytes`.
    """
    return Usage._make((*budget_accounts(pump, resident_bytes, set_aside_bytes(pump.engine)), outside_bytes))


def set_aside_bytes(engine: Engine) -> int:
    """What running snapshots hold outside the keyspace's heap."""
    total = 0
    for snapshot in open_snapshots(engine):
        total += snapshot.waiting_bytes
    return total
