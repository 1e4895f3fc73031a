from collections.abc import Iterable

from node.engine.data.keyspace import Keyspace

class SlotWriter:
    """Writes a snapshot of some slots as RESP commands, in steps.

    Raises SnapshotBusy if no snapshot can begin right now (node.engine.data.snapshot).
    """

    written_bytes: int
    """The number of bytes that `take` has returned so far."""

    def __init__(
        self,
        keyspace: Keyspace,
        slots: Iterable[int],
        *,
        limit_bytes: int,
        databases: list[int] | None = None,
    ) -> None:
        """
        Args:
            limit_bytes: the most output that may wait for `take`; beyond it the next `step` fails.
            databases: None for all that clients see.
        """

    def close(self) -> None:
        """Ends the snapshot, whether or not it is complete."""

    @property
    def waits_for_disk(self) -> bool:
        """Whether the last step ended because values are still being read from the tiering file."""

    @property
    def waiting_bytes(self) -> int:
        """The output that waits for `take`."""

    @property
    def entry_count(self) -> int:
        """Entries written so far."""

    def step(self, want_bytes: int) -> bool:
        """Writes until `want_bytes` wait for `take`. Returns False when the snapshot is complete.

        Raises:
            SnapshotError: more than `limit_bytes` were waiting.
        """

    def take(self) -> bytes:
        """Returns the next complete commands. What clients' writes have added may take several calls."""
