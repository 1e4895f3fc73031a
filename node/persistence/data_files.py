"""The interface through which a shard's decisions ask for the state of this node's data files."""

from __future__ import annotations


class DataFiles:
    """Answers for a node that keeps no data on disk. `Persistence` overrides the methods."""

    @property
    def failure(self) -> str:
        """Why the files cannot be written, in any role; '' if they can."""
        return ""

    @property
    def trouble(self) -> str:
        """Why the files cannot take on more data now; '' if they can."""
        return ""

    @property
    def keeps_data(self) -> bool:
        """Whether there are `save` rules or an AOF, or the data `is_saved_by_hand`."""
        return False

    @property
    def is_saved_by_hand(self) -> bool:
        """Whether this node writes snapshots, although neither `save` nor `appendonly` asks for files."""
        return False

    @property
    def is_saving(self) -> bool:
        """Whether a snapshot file is being written."""
        return False

    def secure(self, offset: int, *, anyway: bool = False) -> bool:
        """Brings the files that a start would load up to this stream offset, safe from a power cut.

        Args:
            anyway: write a snapshot even if this node keeps no data so far.

        Returns:
            Whether that is done, or there are no such files, or they cannot be written. Otherwise call again.
        """
        del offset, anyway
        return True

    def holds(self, offset: int) -> bool:
        """Whether the AOF, if there is one, has the stream up to `offset` as safely as a reply requires."""
        del offset
        return True

    def flush(self, offset: int) -> bool:
        """Flushes the AOF up to `offset` ahead of its schedule. Returns whether nothing is left to flush."""
        del offset
        return True

    def save_soon(self, quiet_ms: int = 0) -> None:
        """With `save` rules, replaces the snapshot file without waiting for a rule.

        Args:
            quiet_ms: the save starts after this long without another call.
        """

    async def keep_copy(self, label: str) -> str:
        """Writes the data to a file of its own, which no start loads. Returns an error text, or ''."""
        del label
        return ""
