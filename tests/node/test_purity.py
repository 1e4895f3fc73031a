"""The node's deciding cores do no I/O and read no clock: the simulator drives the very same objects."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

import node

HOUSE = Path(node.__file__).parent
FORBIDDEN = {
    "trio",
    "socket",
    "time",
    "os",
    "select",
    "asyncio",
    "threading",
    "secrets",
    "logging",
    "datetime",
}


def imported(core: str) -> set[str]:
    tree = ast.parse((HOUSE / f"{core}.py").read_text())
    return {
        name.split(".")[0]
        for found in ast.walk(tree)
        for name in (
            [alias.name for alias in found.names]
            if isinstance(found, ast.Import)
            else [found.module or ""]
            if isinstance(found, ast.ImportFrom)
            else []
        )
    }


@pytest.mark.parametrize(
    "core",
    [
        *("cluster/election", "cluster/shard_register", "cluster/in_sync", "cluster/slow_members"),
        *("cluster/failover_record", "cluster/replica_migration", "cluster/replies"),
        *("cluster/health", "slots/routes", "slots/move_rules", "snapshots/throttle"),
        *("cluster/disk_health", "slots/import_pace", "slots/replicated_slots"),
    ],
)
def test_cores_do_no_io(core: str) -> None:
    assert not imported(core) & FORBIDDEN


@pytest.mark.parametrize(
    "core",
    [
        *("cluster/shard_role", "cluster/planned_failover", "cluster/durability", "cluster/failover_log"),
        *("cluster/serving", "cluster/primary_duties", "cluster/manual_failover", "cluster/fitness"),
        *("slots/slot_register", "slots/misplaced_keys", "slots/inherited_marks"),
    ],
)
def test_these_only_write_to_the_log(core: str) -> None:
    assert not imported(core) & (FORBIDDEN - {"logging"})
