"""Tells a primary's failure from a planned handover, by the shard's register. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from gossip.topology import ShardView, Topology


def failed_shards(before: Topology, now: Topology) -> list[str]:
    """The shards of `before` whose primary has since been replaced, or has restarted, without a handover."""
    return [name for name, old in before.shards.items() if _has_failed(old, now.shards.get(name, old))]


def _has_failed(old: ShardView, new: ShardView) -> bool:
    # A shard without a primary is not founded yet, or has given its slots away and was dissolved.
    if not (old.primary and new.primary):
        return False
    if (new.primary, new.epoch) == (old.primary, old.epoch):
        return False
    return not (new.intact_since and new.has_writes_of(old.epoch))
