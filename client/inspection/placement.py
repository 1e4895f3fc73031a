"""Whether one failure can take all copies of a shard, or the majority of the voters. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Set
from typing import Final, NamedTuple

from client.ports import LOCAL_HOST
from gossip.machine import UNKNOWN_MACHINE, machine_of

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


def real_machine(machine: str) -> str:
    """All loopback addresses belong to one machine."""
    return LOCAL_HOST if machine.startswith("127.") else machine


def unplaced[Member](members: Mapping[Member, tuple[str, str]]) -> list[Member]:
    """Those that may be on any machine. An address cannot be compared with the others' names.

    Args:
        members: the parameter `machine` and the announced host of each.
    """
    has_names = any(machine_of(name, host) != host for name, host in members.values())
    unknown = (UNKNOWN_MACHINE, "") if has_names else (UNKNOWN_MACHINE,)
    return [member for member, (name, _) in members.items() if name in unknown]


def lost_shard(leaders: Mapping[str, Set[str]]) -> str:
    """Names a shard that one failure would stop; '' for none.

    Args:
        leaders: for each shard, the machines or zones of the copies that could lead it.
    """
    for shard, places in leaders.items():
        if len(places) < 2:
            without = f"without {min(places)}, " if places else ""
            return f"{without}shard {shard} has no copy that can lead"
    return ""


def lost_majority(running: Collection[str], voters: int) -> str:
    """Names a machine or zone without which the voters are no majority; '' for none.

    Args:
        running: the machine or zone of each voter that runs.
    """
    if not running:
        return f"none of {voters} voters runs"
    for place, count in sorted(Counter(running).items()):
        if 2 * (votes := len(running) - count) <= voters:
            return f"without {place}, {votes} of {voters} voters are no majority"
    return ""
