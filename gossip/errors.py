"""Errors that other members cause."""

from typing import Final

WRONG_KEY_REASONS: Final = ("key", "plain")


class PeerError(Exception):
    """A peer, or a sender outside the cluster, sent something invalid. It is never a local fault.

    Attributes:
        reason: a stable name for counters: 'size', 'malformed', 'version', 'cluster', 'type', 'network', and
            with a gossip key also 'plain', 'key', 'seal', 'replay' (sealing.py).
    """

    def __init__(self, reason: str, detail: str) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
