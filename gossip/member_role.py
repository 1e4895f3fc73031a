"""The interface through which gossip queries and notifies the node that it runs in."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from gossip.actions import Removed


class Workload(NamedTuple):
    """What a member tells those who probe it."""

    is_busy: bool = False  # a long request keeps its clients waiting
    refuses: bool = False  # that has lasted so long that it answers them BUSY


class MemberRole:
    """The role of a member without data, such as a router. A node with data overrides every method."""

    def lease_moved(self) -> None:
        """Called when `Membership.lease_valid_until_ms` or the verdict of `Membership.pre_vote` changes.

        It may read gossip's state, but must not change it.
        """

    def workload(self) -> Workload:
        """Whether a long request keeps this member's clients waiting."""
        return Workload()

    def may_go(self) -> bool:
        """Whether this member accepts its removal by another member. With False it stays."""
        return True

    async def keep_data(self, removal: Removed) -> None:
        """Awaited before we follow a removal. It saves the data that may exist nowhere else."""

    def removed(self) -> None:
        """Called when another member has removed us from the cluster, and so from our shard."""
