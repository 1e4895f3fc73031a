"""Whether one failure can take all copies of a shard. No I/O."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

MACHINE: Final = "machine"
ZONE: Final = "zone"


class Place(NamedTuple):
    """Where a node runs. `machine` is a name or else its IP address; `zone` is '' if it has none."""

    machine: str
    zone: str


def failure_domains(everybody: Collection[Place]) -> frozenset[str]:
    """Which of MACHINE and ZONE the nodes of a cluster have several of."""
    counts = {
        MACHINE: len({each.machine for each in everybody}),
        ZONE: len({each.zone for each in everybody} - {""}),
    }
    return frozenset(kind for kind, count in counts.items() if count > 1)


def shared_domains(copies: Collection[Place], domains: Collection[str]) -> list[str]:
    """Those of `domains` of which one holds all these copies, MACHINE first. A single copy shares none."""
    if len(copies) < 2:
        return []
    zones = {each.zone for each in copies}
    shared = {MACHINE: len({each.machine for each in copies}) == 1, ZONE: len(zones) == 1 and "" not in zones}
    return [kind for kind in shared if shared[kind] and kind in domains]
