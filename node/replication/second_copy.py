"""Decides whether a full sync keeps the old data until the new data is whole (`repl-diskless-load`)."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class SecondCopy:
    """What the decision depends on. Each part of the node sets what it knows.

    Attributes:
        mode: `repl-diskless-load`. Only `auto` depends on the other attributes.
        is_counted_on: the shard's durability relies on our copy.
        fits_memory, fits_disk: the memory budget and the tiering file have room for both copies.
        has_failed: a full sync has run out of room since the last one that ended.
    """

    mode: str = "auto"
    is_counted_on: bool = False
    fits_memory: bool = True
    fits_disk: bool = True
    has_failed: bool = False

    def is_wanted(self, *, has_position: bool, from_grapevine: bool) -> bool:
        """The snapshot of another kind of server may contain data that we cannot load."""
        if from_grapevine and not has_position:
            return False
        if self.mode != "auto":
            return self.mode == "swapdb"
        fits = self.fits_memory and self.fits_disk and not self.has_failed
        return fits and (self.is_counted_on or not from_grapevine)
