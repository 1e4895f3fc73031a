"""Compares two sides for what an application would lose by a switch: persistence, keys, room or commands."""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum
from typing import Final

from client.inspection.crossslot import SPLIT_REMEDY, SPLITS
from client.inspection.databases import layout_of
from client.inspection.finding import Finding
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView
from client.units import percent, size
from deploy.following.acceptance import listed, named
from deploy.following.entrances import entrances
from deploy.following.side import Layout
from deploy.following.switch_checks import config_of
from deploy.following.traffic import ACROSS_DATABASES, Traffic

NEARLY_FULL: Final = 0.9


class _Persistence(IntEnum):
    NONE = 0
    SNAPSHOTS = 1
    LOG = 2
    SYNCED_LOG = 3


class _Evicts(IntEnum):
    NOTHING = 0
    EXPIRING = 1
    ANYTHING = 2


_SAVES: Final = (
    "keeps its data in memory only",
    "saves snapshots (save)",
    "logs its writes (appendonly yes)",
    "flushes each write to disk (appendonly yes, appendfsync always)",
)
_EVICTS: Final = ("never evicts keys", "evicts keys with a TTL", "evicts any key")


async def check_parity(old: Layout, new: Layout, traffic: Traffic) -> list[Finding]:
    """What gets worse if `new` takes the writes. Only watched requests that would fail are problems.

    Args:
        traffic: of `old`.
    Raises:
        Failed: a side does not answer.
    """
    found = [*_eviction(old, new), *_room(old, new)]
    before, after = await _persistence(old), await _persistence(new)
    if after < before:
        text = f"{old.side} {_SAVES[before]}, but {new.side} {_SAVES[after]}, so a restart can lose more"
        found.append(Finding(f"{text}: give it the same parameters", name="persistence"))
    if new.has_slots and not old.has_slots:
        found += _slots(new, traffic, splits_batches=await config_of(new, SPLITS) == "yes")
        if (await entrances(new)).plain is None:
            text = f"{new.side} has no port for clients without cluster support: set router-proxy-port"
            found.append(Finding(f"{text} at a router", name="no-proxy"))
    return found


async def _persistence(side: Layout) -> _Persistence:
    if all(node.number("aof_enabled") for node in side.primaries):
        is_synced = await config_of(side, "appendfsync") == "always"
        return _Persistence.SYNCED_LOG if is_synced else _Persistence.LOG
    return _Persistence.SNAPSHOTS if await config_of(side, "save") else _Persistence.NONE


def _evicts(node: NodeView) -> _Evicts:
    policy = node.info.get("maxmemory_policy", "noeviction")
    if policy == "noeviction" or not node.number("maxmemory"):
        return _Evicts.NOTHING
    return _Evicts.EXPIRING if policy.startswith("volatile-") else _Evicts.ANYTHING


def evicts_more(old: Layout, node: NodeView) -> bool:
    """Whether this node, when it is full, evicts keys that are safe at `old`. No I/O."""
    return _evicts(node) > _evicts(old.primaries[0])


def _protected(side: Layout) -> set[str]:
    return {name for name, usage in node_usage(side.primaries[0].info) if not usage.evict}


def _eviction(old: Layout, new: Layout) -> Iterator[Finding]:
    before, after = _evicts(old.primaries[0]), max(map(_evicts, new.primaries))
    contrast = f"the source {_EVICTS[before]}, but {new.side} {_EVICTS[after]}"
    if after > before:
        spared = " outside its namespaces with EVICT no" * bool(_protected(new))
        text = f"{contrast}{spared} when it is full: see its maxmemory-policy"
    elif after < before:
        text = f"{contrast}, so a cache can fill it until writes fail: set maxmemory and maxmemory-policy"
    elif after and not new.primaries[0].version and (names := _protected(old)):
        text = f"{new.side} has no namespaces, and may evict the keys of {', '.join(sorted(names))}"
    else:
        return
    yield Finding(text, name="eviction")


def _room(old: Layout, new: Layout) -> Iterator[Finding]:
    was_full = any(node.fullness >= NEARLY_FULL for node in old.primaries)
    for node in new.primaries:
        if node.fullness > (1 if was_full else NEARLY_FULL):
            outcome = "evict keys" if _evicts(node) else "refuse writes"
            text = f"{node.address} uses {percent(node.fullness)} of its maxmemory, and will {outcome}"
            yield Finding(f"{text}: raise it", name="full")


def evictions(old: Layout, new: Layout) -> Iterator[Finding]:
    """The problem of a copy above maxmemory, whose promotion would delete keys that are safe now. No I/O."""
    for node in new.primaries:
        if node.fullness > 1 and evicts_more(old, node):
            yield Finding(
                f"{node.address} holds {size(node.data_bytes)}, and would at once evict keys that the source"
                f" keeps: raise its maxmemory of {size(node.number('maxmemory'))}",
                name="memory",
                blocks=True,
            )


def _slots(new: Layout, traffic: Traffic, *, splits_batches: bool) -> Iterator[Finding]:
    layout = layout_of(new.primaries[0])
    for number in sorted(
        layout.spread & (traffic.databases if traffic.requests else {0, *traffic.databases})
    ):
        remedy = f"Make it whole while it is empty: {layout.command_for(number, whole=True)}"
        name = named("cross-slot", str(number))
        if crossing := traffic.crossing.get(number):
            text = f"database {number} is spread here, so its clients' {listed(crossing)} would get CROSSSLOT"
            yield Finding(f"{text}. {remedy}", name=name, blocks=True)
        elif number in traffic.batching and not splits_batches:
            text = f"database {number} is spread here, so its clients' MULTI would get CROSSSLOT"
            yield Finding(f"{text}. {remedy}. {SPLIT_REMEDY}", name=name, blocks=True)
        elif traffic.is_unknown(number):
            text = (
                f"database {number} is spread here, and the source's clients use {listed(traffic.suspects)}."
                " With keys of different slots, those get CROSSSLOT, and until the cutover a write such as"
                " LMOVE costs a full sync. --watch 10 at a busy time finds out"
            )
            yield Finding(text, name=name)
        elif number in traffic.queues:
            text = f"database {number} is spread here, and holds a queue, whose library may get CROSSSLOT"
            yield Finding(f"{text}. {remedy}", name=name)
    if names := traffic.used & ACROSS_DATABASES:
        text = f"the source's clients use {listed(names)}, which only a replication group fully supports"
        yield Finding(text, name="cross-database")
