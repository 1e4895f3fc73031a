"""Chooses the planned failovers that empty a machine of primaries, or spread them over machines. No I/O."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from client.inspection.member_health import copy_problem, is_left_out
from client.inspection.node_view import NodeView


@dataclass(frozen=True, slots=True)
class Failover:
    """The replica `successor` takes over from `primary`."""

    primary: NodeView
    successor: NodeView


def successors_of(primary: NodeView, views: Collection[NodeView]) -> dict[str, NodeView]:
    """For each other machine, a replica there that is fit to take over now."""
    return {
        each.place.machine: each
        for each in sorted(views, key=lambda each: each.address)
        if each.primary_id == primary.id
        and each.place.machine != primary.place.machine
        and not copy_problem(each.info)
        and not is_left_out(each.id, primary.info)
        and each.info.get("grapevine_promotable") != "0"
        and not each.number("grapevine_last_choice")
    }


def failovers_to_drain(views: Collection[NodeView], machine: str) -> list[Failover]:
    """A failover for each primary of this machine that has a successor, to where the fewest primaries are."""
    load = Counter(each.place.machine for each in views if each.owned)
    leaving = [each for each in views if each.owned and each.place.machine == machine]
    found = []
    for primary in leaving:
        if successors := successors_of(primary, views):
            target = min(successors, key=load.__getitem__)
            load[target] += 1
            found.append(Failover(primary, successors[target]))
    return found


def failovers_to_spread(views: Collection[NodeView]) -> list[Failover]:
    """The failovers after which the machines lead as equal numbers of shards as the replicas allow."""
    primaries = {each.id: each for each in sorted(views, key=lambda each: each.address) if each.owned}
    successors = {shard: successors_of(each, views) for shard, each in primaries.items()}
    before = {shard: each.place.machine for shard, each in primaries.items()}
    after = spread(before, {shard: [before[shard], *successors[shard]] for shard in before})
    return [
        Failover(primaries[shard], successors[shard][machine])
        for shard, machine in after.items()
        if machine != before[shard]
    ]


def spread(leaders: Mapping[str, str], choices: Mapping[str, Collection[str]]) -> dict[str, str]:
    """The most even assignment of shards to machines. An assignment that is even already stays.

    Args:
        leaders: the machine that leads each shard now.
        choices: the machines that could lead each shard.
    """
    result = dict(leaders)
    while changes := _augmenting_path(result, choices):
        result |= changes
    return result


def _augmenting_path(leaders: Mapping[str, str], choices: Mapping[str, Collection[str]]) -> dict[str, str]:
    """Changes that take one shard off a machine, and add one to a machine that has at least two fewer.

    The two may share no shard. Each machine between them then takes one shard and gives another.
    """
    load = Counter(leaders.values())
    led: dict[str, list[str]] = {}
    for shard, machine in leaders.items():
        led.setdefault(machine, []).append(shard)
    for start, most in load.most_common():
        paths: dict[str, dict[str, str]] = {start: {}}
        waiting = deque([start])
        while waiting:
            machine = waiting.popleft()
            if load[machine] <= most - 2:
                return paths[machine]
            for shard in led.get(machine, ()):
                for target in choices[shard]:
                    if target not in paths:
                        paths[target] = paths[machine] | {shard: target}
                        waiting.append(target)
    return {}
