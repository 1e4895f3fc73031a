"""Answers "what does this node's copy of its shard hold?" No I/O.

Persistence and replication report what happens to the data. Elections, scaling and the files ask here, and
infer nothing from a link that is up or an epoch that is equal. The copy's *state* (copy_states.py) says what
may be done with the data now. Its *freshness* says what it is worth in an election:

    EMPTY ---found on disk---> STORED ---+
      ^                                  +--- reaches the proof offset, or leads ---> CURRENT
      +--- a full sync begins   DEPOSED -+                                               |
                                   ^-------------- another primary is decided -----------+

**The proof.** A primary that accepts a replica tells it where its stream ends. Every write that was
acknowledged before that moment lies before that offset. Every later one waits for this replica, if the shard
counts on it (in_sync.py). So the copy is complete once it has applied the stream up to that offset, and not
when its link comes up. Until then it keeps the freshness and the epoch that it had. The primary uses the same
offset to decide whether the replica may join the in-sync set.

With `async`, a current copy that is kept during a full sync becomes STORED, which is a last resort.

Only one thing proves data from disk without a primary: an intact AOF, with `write-durability fsync`.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass

from gossip.messages import NOTHING_STORED
from gossip.topology import MemberView, ShardView
from node.replication.copy_states import FROM_DISK, IN_FULL_SYNC, MODES, CopyState


class Freshness(enum.Enum):
    EMPTY = "has no data of the shard, or only a part"
    STORED = "comes from disk, and may be older than what this node had confirmed"
    DEPOSED = "is a former primary's, and may have writes that its successor lacks"
    CURRENT = "has every write that this node has confirmed"


@dataclass(slots=True)
class LocalCopy:
    """The data of one node.

    Attributes:
        shard_id, epoch: whose stream the data is proven to come from; '' and -1 on a stand-alone node.
        offset: the replication offset of the data.
        state: only data_set.py changes it.
        is_counted_on: the shard's durability may rely on this copy, so it stays current in a full sync.
        has_keys: returns whether any database has a key.
        on_change: called when `label` has changed.
    """

    freshness: Freshness = Freshness.EMPTY
    shard_id: str = ""
    epoch: int = -1
    offset: int = 0
    state: CopyState = CopyState.LEADING
    is_counted_on: bool = True
    has_keys: Callable[[], bool] = lambda: True
    on_change: Callable[[], None] = lambda: None
    _logged: bool = False  # the stored data comes from an intact AOF
    _may_be_old: bool = False  # the stored data may lack any number of the epoch's writes
    _proof: tuple[str, int, int] | None = None  # the shard, epoch and offset that we are catching up with

    # -- events

    def found(
        self, shard_id: str, epoch: int, offset: int, *, logged: bool = False, may_be_old: bool = False
    ) -> None:
        """Our disk has data at this position.

        Args:
            logged: in an intact AOF.
            may_be_old: in a snapshot after which the primary may have gone on.
        """
        self.freshness, self.shard_id, self.epoch = Freshness.STORED, shard_id, epoch
        self.offset, self._logged, self._may_be_old = offset, logged, may_be_old

    def follow(self, shard_id: str, epoch: int, proof_offset: int, offset: int) -> None:
        """That epoch's primary continues our data from `offset`. Its stream ends at `proof_offset`."""
        self._proof = (shard_id, epoch, proof_offset)
        self.advance(offset)

    def advance(self, offset: int) -> None:
        """The data has reached this offset."""
        if self.is_loading:
            return
        self.offset = offset
        if self._proof is not None and offset >= self._proof[2]:
            self._become(Freshness.CURRENT, *self._proof[:2])

    def lead(self, shard_id: str, epoch: int) -> None:
        """We are the primary, so our data is the shard's by definition."""
        self._become(Freshness.CURRENT, shard_id, epoch)

    def depose(self) -> None:
        """Another primary was decided, and the shard does not count on this copy."""
        if self.freshness is Freshness.CURRENT:
            self.freshness, self._logged = Freshness.DEPOSED, False

    def recall(self) -> None:
        """The register names us, and our data is not current. It competes with that on the others' disks."""
        self._proof = None
        if self.freshness is Freshness.DEPOSED:
            self.freshness = Freshness.STORED

    def enter(self, shard_id: str) -> None:
        """We belong to this shard now; '' for none. Another shard's data is no copy of it."""
        if shard_id != self.shard_id:
            self.freshness = Freshness.EMPTY
        if self._proof is not None and shard_id != self._proof[0]:
            self._proof = None

    def outdate(self) -> None:
        """A full sync has begun, and we keep the data. The primary's disk may have far more."""
        if self.is_current and not self.is_counted_on:
            self.freshness, self._proof, self._logged = Freshness.STORED, None, False

    def lose(self) -> None:
        """A full sync has begun to replace the data, or it has diverged from the stream."""
        self.freshness, self._proof = Freshness.EMPTY, None

    def discard(self) -> None:
        """The data was deleted."""
        self._become(Freshness.EMPTY, "", -1)

    def _become(self, freshness: Freshness, shard_id: str, epoch: int) -> None:
        before = self.label
        self.freshness, self.shard_id, self.epoch, self._proof = freshness, shard_id, epoch, None
        self._may_be_old = False
        if self.label != before:
            self.on_change()

    # -- questions

    @property
    def is_whole(self) -> bool:
        """Whether we have a whole data set, not a part of a full sync or restore."""
        return MODES[self.state].is_whole

    @property
    def is_loading(self) -> bool:
        """Whether the data is being loaded from disk."""
        return self.state in FROM_DISK

    @property
    def is_syncing(self) -> bool:
        """Whether a full sync is being received or loaded."""
        return self.state in IN_FULL_SYNC

    @property
    def is_leading(self) -> bool:
        """Whether this node may add to its stream."""
        return self.state in (CopyState.LEADING, CopyState.RESTORING)

    @property
    def is_linked(self) -> bool:
        return self.state is CopyState.FOLLOWING

    @property
    def is_current(self) -> bool:
        return self.freshness is Freshness.CURRENT

    @property
    def is_deposed(self) -> bool:
        """Whether this is a former primary's data, which no full sync is replacing."""
        return self.freshness is Freshness.DEPOSED and self.is_whole

    @property
    def is_catching_up(self) -> bool:
        return self.is_linked and self._proof is not None

    @property
    def has_data(self) -> bool:
        """Whether an operator may promote this copy, however old it is."""
        return self.freshness in (Freshness.CURRENT, Freshness.STORED)

    @property
    def position(self) -> tuple[int, int]:
        """The epoch and offset of the data, however old it is; NOTHING_STORED without data."""
        return NOTHING_STORED if self.freshness is Freshness.EMPTY else (self.epoch, self.offset)

    @property
    def stored(self) -> tuple[int, int]:
        """The position of data from disk that no primary has confirmed; otherwise NOTHING_STORED."""
        return self.position if self.freshness is Freshness.STORED else NOTHING_STORED

    @property
    def label(self) -> tuple[str, int]:
        """The shard and epoch that the AOF records.

        An AOF of the current epoch is a proof. One that continues an unproven snapshot must not become one,
        so it names the epoch before.
        """
        is_unproven = self.freshness is Freshness.STORED and not self._logged and self.epoch > 0
        return self.shard_id, self.epoch - is_unproven

    def may_be_old(self, shard: ShardView) -> bool:
        """Whether this is stored data that may lack far more than the shard's last writes."""
        return self.freshness is Freshness.STORED and (self._may_be_old or self.epoch < shard.epoch)

    def has_acknowledged(self, shard: ShardView, member_id: str) -> bool:
        """Whether this copy has every write that the shard has acknowledged with `quorum` or `fsync`."""
        if not shard.quorum or member_id not in shard.in_sync:
            return False
        return self.is_current or (shard.synced and self._logged and self.stored[0] == shard.epoch)

    def why_not_electable(self, shard: ShardView, member_id: str) -> str:
        """Why this copy may not replace the shard's primary by itself; '' if it may."""
        if not self.has_data:
            return "this replica holds no complete copy"
        if self.is_current:
            if shard.quorum:
                return "" if member_id in shard.in_sync else "this replica is not in the in-sync set"
            if self.epoch != shard.epoch:
                return f"this replica's data is of epoch {self.epoch}, the shard is at {shard.epoch}"
        elif self.is_loading:
            return "this replica is loading its data from disk"
        elif member_id not in shard.in_sync:
            return "this replica's data is from its disk, and it was not in sync"
        elif shard.quorum and not self.has_acknowledged(shard, member_id):
            return "this replica's data is from its disk: others may have more acknowledged writes"
        return ""

    def is_spare(self, primary: MemberView | None) -> bool:
        """Whether a replica may give this copy up, because its primary is known to have current data."""
        if primary is None or not primary.usable:
            return False
        return self.is_linked or primary.offset >= 0 or self.freshness is Freshness.EMPTY
