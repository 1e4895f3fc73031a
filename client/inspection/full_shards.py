"""Finds the primaries that refuse writes because their memory is full.

One look cannot tell them from a cache that evicts, which is above its limit after most writes. Nor can the
policy: namespaces, TTLs, compression and tiering all decide what can be freed. So this looks twice.
"""

from __future__ import annotations

import math
from typing import Final

import trio

from client.inspection.cluster_view import ClusterView
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView, Views, observe_all
from client.units import size

PAUSE_S: Final = 0.5  # a node that can free memory does so at once, also without clients
RESERVED_PARTS: Final = 32  # this part of the limit is not for keys with EVICT no, as in namespaces.pyx
SMALL_KEY_BYTES: Final = 256


async def find_full_shards(views: Views) -> dict[NodeView, str]:
    """A line for each, by its view. It takes time only if a primary is at its limit."""
    primaries = (each for each in ClusterView.of(views).shards() if each.role == "primary")
    full = [each for each in primaries if _is_above(each) or _is_crowded(each)]
    if not full:
        return {}

    await trio.sleep(PAUSE_S)
    later = await observe_all(each.address for each in full)
    pairs = ((each, now) for each in full if isinstance(now := later[each.address], NodeView))
    return {each: text for each, now in pairs if (text := _trouble(each, now))}


def _trouble(before: NodeView, now: NodeView) -> str:
    limit_bytes, parameter = _limit(now)
    room = f"the {size(limit_bytes)} of {parameter}"

    if _is_stuck(before, now):
        return (
            f"{now.address} refuses writes: its keys fill {room}, and it may evict none. Delete keys, add"
            " memory or shards, or allow eviction"
        )
    if _is_crowded(now) and (_protected_room_bytes(now) < SMALL_KEY_BYTES or _has_refused(before, now)):
        return (
            f"{now.address} refuses writes to the namespaces with EVICT no: their keys fill {room}. Delete"
            " some, or add memory or shards"
        )
    return ""


def _is_stuck(before: NodeView, now: NodeView) -> bool:
    """Whether it has stayed above its limit, evicted nothing, and either refused requests or stood still."""

    def is_same(field: str) -> bool:
        return now.number(field) == before.number(field)

    stays_above = _is_above(before) and _is_above(now) and is_same("evicted_keys")
    return stays_above and (_has_refused(before, now) or is_same("used_memory"))


def _has_refused(before: NodeView, now: NodeView) -> bool:
    return now.info.get("errorstat_OOM") != before.info.get("errorstat_OOM")


def _limit(view: NodeView) -> tuple[int, str]:
    """The bytes that its keys may take in RAM, 0 for any, and the parameter that decides it."""
    limits = ((view.number("maxmemory"), "maxmemory"), (view.number("memory_limit_for_data"), "memory-limit"))
    return min((each for each in limits if each[0]), default=(0, ""))


def _is_above(view: NodeView) -> bool:
    return 0 < _limit(view)[0] < view.number("used_memory") and not view.loading


def _is_crowded(view: NodeView) -> bool:
    """Whether the keys with EVICT no have nearly all the room that they can get."""
    return _protected_room_bytes(view) < _limit(view)[0] / RESERVED_PARTS


def _protected_room_bytes(view: NodeView) -> float:
    """What is left for keys with EVICT no. Their own bound applies only where other keys are evicted."""
    usages, limit_bytes = [usage for _, usage in node_usage(view.info)], _limit(view)[0]
    evicts = view.number("maxmemory") and view.info.get("maxmemory_policy") != "noeviction"
    if not evicts or "tiering_state" in view.info or all(each.evict for each in usages):
        return math.inf

    protected_bytes = view.number("used_memory") - sum(each.bytes for each in usages if each.evict)
    return limit_bytes - limit_bytes // RESERVED_PARTS - protected_bytes
