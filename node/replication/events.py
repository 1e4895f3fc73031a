"""The listener interface for events of replication links."""

from __future__ import annotations

from node.replication.actions import Report, Target


class ReplicationListener:
    """Ignores all events, as a stand-alone node does. In a cluster the shard role overrides the methods."""

    def link_broken(self, target: Target, report: Report) -> None:
        """The link to our primary failed.

        The cause REFUSED means that no process listens on its port. A broken link reconnects at once, so a
        killed primary shows as RESET and then, within a millisecond, as REFUSED.
        """

    def primary_changed(self) -> None:
        """Our primary has changed, or we have none any more. See `ReplicationManager.target`."""

    def link_up(self, target: Target) -> None:
        """Our primary's stream has started or resumed. Our copy may still have to catch up."""

    def sync_file_loaded(self) -> None:
        """The file of a full sync is loaded, or could not be. A change of role has waited for that."""

    def replica_online(self) -> None:
        """A replica starts to receive the stream."""

    def replica_leaves(self) -> None:
        """A replica has disconnected, or has said that it is about to stop."""

    def replica_acknowledged(self) -> None:
        """A replica has reported its offset (REPLCONF ACK)."""

    def replica_returned(self, member_id: str, dropped_bytes: int) -> None:
        """A replica asks to resume the history from before our promotion.

        It must discard `dropped_bytes` of that history, which we never received.
        """
