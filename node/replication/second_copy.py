"""Decides where a full sync puts the new data while it arrives (`repl-diskless-load`). No I/O."""

from __future__ import annotations

import enum
from dataclasses import dataclass


class Place(enum.Enum):
    """Where the snapshot goes. The values are for the log."""

    MEMORY = "into memory, beside the old data"
    FILE = "into a file first"
    INSTEAD = "into memory, in place of the old data"


@dataclass(slots=True)
class SecondCopy:
    """What the decision depends on. Each part of the node sets what it knows.

    Attributes:
        mode: `repl-diskless-load`.
        fits_memory: the memory budget has room for both copies; None without a budget.
        fits_tier: so has the tiering file.
        memory_failed, file_failed: a full sync has run out of room there since the link was last up.
    """

    mode: str = "auto"
    fits_memory: bool | None = None
    fits_tier: bool = True
    memory_failed: bool = False
    file_failed: bool = False

    def place(self, *, has_copy: bool, has_keys: bool, from_grapevine: bool) -> Place:
        """`has_copy`: the old data is worth keeping. Even without keys, it may win an election."""
        wants_file = self.mode == "disabled" or (self.mode == "on-empty-db" and has_keys)
        if wants_file and not self.file_failed:
            return Place.FILE
        if not has_copy or self.mode == "flush-before-load":
            return Place.INSTEAD
        if self.mode == "swapdb" or not has_keys or self._has_room(from_grapevine=from_grapevine):
            return Place.MEMORY

        # A disk that stays full must not leave the shard without a replica.
        return Place.INSTEAD if self.file_failed else Place.FILE

    def _has_room(self, *, from_grapevine: bool) -> bool:
        """Without a budget, nothing would stop two copies from filling the machine.

        We risk that only with another kind of server. Its snapshot may have data that we cannot load, and a
        file shows that only after the old data is deleted.
        """
        fits_memory = not from_grapevine if self.fits_memory is None else self.fits_memory
        return fits_memory and self.fits_tier and not self.memory_failed
