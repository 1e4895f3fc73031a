"""The interface through which gossip queries and notifies the node that it runs in."""

from __future__ import annotations


class MemberRole:
    """The role of a member without data, such as a router. A node with data overrides every method."""

    def lease_moved(self) -> None:
        """Called when `Membership.lease_valid_until_ms` or the verdict of `Membership.pre_vote` changes.

        It may read gossip's state, but must not change it.
        """

    def is_busy(self) -> bool:
        """Whether a long request keeps this member's clients waiting."""
        return False

    def may_go(self) -> bool:
        """Whether this member accepts its removal by another member. With False it stays."""
        return True

    def removed(self) -> None:
        """Called when another member has removed us from the cluster, and so from our shard."""
