"""The states of a node's data: whether it is whole, what clients get, and who may change it. No I/O.

`MODES` says what each state means, `TRANSITIONS` where each event leads, and `UNMOVED` where it changes
nothing. Any other pair is a bug. data_set.py derives the engine's modes from the state.

**Only a leader, or its stream, changes data.** An offset names one data set, and elections compare offsets.
A copy that expired or evicted a key by itself would differ from others at the same offset, or outrank a copy
that has more writes. The one exception is TRIMMING, which costs the copy its history.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final, NamedTuple


class CopyState(enum.Enum):
    LOADING = "is being loaded from disk"
    TRIMMING = "is being loaded from a snapshot that is too large, and loses keys to eviction"
    RELOADING = "is a primary's, and is loaded again for DEBUG RELOAD"
    UNDECIDED = "neither leads nor knows its primary"
    WITHHELD = "is a returning primary's, which looks for a better copy"
    WITHHELD_BROKEN = "is a returning primary's, and is not whole"
    LEADING = "is a primary's, or belongs to no shard"
    RESTORING = "is being filled from a backup"
    FOLLOWING = "follows its primary's stream"
    UNLINKED = "waits for its primary's stream"
    HIDDEN = "waits for its primary's stream, and would mislead a reader"
    DIVERGED = "differs from its primary's"
    SYNCING = "is being replaced by a full sync"
    KEPT = "is kept while a full sync arrives"
    KEPT_HIDDEN = "is kept while a full sync arrives, and would mislead a reader"
    UNPACKING = "is being loaded from the file of a full sync"
    BROKEN = "was deleted for a full sync that has failed"


class Reads(enum.Enum):
    """What clients get."""

    DATA = enum.auto()
    STALE_DATA = enum.auto()  # or MASTERDOWN, with `replica-serve-stale-data no`
    LOADING = enum.auto()
    MASTERDOWN = enum.auto()


class Writer(enum.Enum):
    """Who may change the data, and move its offset."""

    NODE = enum.auto()  # for its clients, and by expiry and eviction
    STREAM = enum.auto()
    FILES = enum.auto()
    NOBODY = enum.auto()  # a full sync builds another data set, and sets the offset when that is whole


class Modes(NamedTuple):
    """`is_whole`: the node has a whole data set, in memory or in the files that it loads."""

    is_whole: bool
    reads: Reads
    writer: Writer


class CopyEvent(enum.Enum):
    LOAD = "loading from disk begins"
    RELOAD = "a primary loads its snapshot again, while its writes are paused"
    OVERFLOW = "the snapshot does not fit"
    LOADED = "loading has ended"
    LEAD = "this node leads"
    WITHHOLD = "this node is named primary, and has no current data"
    STEP_DOWN = "this node is not the primary"
    FOLLOW = "this node is given a primary"
    HIDE = "the data is not known to be an earlier state of that primary's"
    LINK_UP = "the stream starts or resumes"
    LINK_DOWN = "the stream has ended"
    DIVERGE = "the stream does not fit the data"
    SYNC = "a full sync deletes the data"
    KEEP = "a full sync begins, and keeps the data"
    UNPACK = "the snapshot is whole in a file, and the data is deleted for it"
    SYNCED = "the full sync is complete"
    SYNC_FAILED = "the full sync was interrupted"
    RESTORE = "a restore begins"
    RESTORE_ENDED = "the restore is complete, or called off"


S, E = CopyState, CopyEvent
MODES: Final[Mapping[CopyState, Modes]] = {
    S.LOADING:         Modes(True,  Reads.LOADING,    Writer.FILES),
    S.TRIMMING:        Modes(True,  Reads.LOADING,    Writer.NODE),
    S.RELOADING:       Modes(True,  Reads.LOADING,    Writer.NODE),
    S.UNDECIDED:       Modes(True,  Reads.DATA,       Writer.NOBODY),
    S.WITHHELD:        Modes(True,  Reads.LOADING,    Writer.NOBODY),
    S.WITHHELD_BROKEN: Modes(False, Reads.LOADING,    Writer.NOBODY),
    S.LEADING:         Modes(True,  Reads.DATA,       Writer.NODE),
    S.RESTORING:       Modes(False, Reads.LOADING,    Writer.NODE),
    S.FOLLOWING:       Modes(True,  Reads.DATA,       Writer.STREAM),
    S.UNLINKED:        Modes(True,  Reads.STALE_DATA, Writer.NOBODY),
    S.HIDDEN:          Modes(True,  Reads.MASTERDOWN, Writer.NOBODY),
    S.DIVERGED:        Modes(False, Reads.STALE_DATA, Writer.NOBODY),
    S.SYNCING:         Modes(False, Reads.LOADING,    Writer.NOBODY),
    S.KEPT:            Modes(True,  Reads.LOADING,    Writer.NOBODY),
    S.KEPT_HIDDEN:     Modes(True,  Reads.LOADING,    Writer.NOBODY),
    S.UNPACKING:       Modes(False, Reads.LOADING,    Writer.NOBODY),
    S.BROKEN:          Modes(False, Reads.MASTERDOWN, Writer.NOBODY),
}  # fmt: skip

_FROM_OWN_FILES: Final = (S.LOADING, S.TRIMMING, S.RELOADING)
FROM_DISK: Final = (*_FROM_OWN_FILES, S.UNPACKING)
IN_FULL_SYNC: Final = (S.SYNCING, S.KEPT, S.KEPT_HIDDEN, S.UNPACKING)
WITHOUT_PRIMARY: Final = (S.LEADING, S.UNDECIDED, S.WITHHELD)
_WHOLE: Final = (*WITHOUT_PRIMARY, S.FOLLOWING, S.UNLINKED, S.HIDDEN)
_NOT_WHOLE: Final = (S.DIVERGED, S.BROKEN, S.WITHHELD_BROKEN)

TRANSITIONS: Final[Mapping[CopyEvent, Mapping[CopyState, CopyState]]] = {
    E.LOAD: dict.fromkeys(_WHOLE, S.LOADING),
    E.RELOAD: {S.LEADING: S.RELOADING},
    E.OVERFLOW: {S.LOADING: S.TRIMMING},
    E.LOADED: dict.fromkeys(_FROM_OWN_FILES, S.UNDECIDED),
    E.LEAD: dict.fromkeys((*_WHOLE, *_NOT_WHOLE), S.LEADING),
    E.WITHHOLD: dict.fromkeys(_WHOLE, S.WITHHELD) | dict.fromkeys(_NOT_WHOLE, S.WITHHELD_BROKEN),
    E.STEP_DOWN: {**dict.fromkeys(WITHOUT_PRIMARY, S.UNDECIDED), S.WITHHELD_BROKEN: S.BROKEN},
    E.FOLLOW: {**dict.fromkeys((*WITHOUT_PRIMARY, S.FOLLOWING), S.UNLINKED), S.WITHHELD_BROKEN: S.BROKEN},
    E.HIDE: {S.UNLINKED: S.HIDDEN, S.DIVERGED: S.BROKEN},
    E.LINK_UP: dict.fromkeys((S.UNLINKED, S.HIDDEN), S.FOLLOWING),
    E.LINK_DOWN: {S.FOLLOWING: S.UNLINKED},
    E.DIVERGE: {S.FOLLOWING: S.DIVERGED},
    E.SYNC: dict.fromkeys((S.FOLLOWING, S.UNLINKED, S.HIDDEN, S.DIVERGED, S.BROKEN), S.SYNCING),
    E.KEEP: {S.FOLLOWING: S.KEPT, S.UNLINKED: S.KEPT, S.HIDDEN: S.KEPT_HIDDEN},
    E.UNPACK: dict.fromkeys((S.SYNCING, S.KEPT, S.KEPT_HIDDEN), S.UNPACKING),
    E.SYNCED: dict.fromkeys(IN_FULL_SYNC, S.UNLINKED),
    E.SYNC_FAILED: {S.SYNCING: S.BROKEN, S.UNPACKING: S.BROKEN, S.KEPT: S.UNLINKED, S.KEPT_HIDDEN: S.HIDDEN},
    E.RESTORE: {S.LEADING: S.RESTORING},
    E.RESTORE_ENDED: {S.RESTORING: S.LEADING},
}

_WITHOUT_LINK: Final = (S.UNLINKED, S.HIDDEN, S.DIVERGED, S.BROKEN)

# A change of role waits for the end of loading, when the role is applied again. It ends a restore first,
# or a full sync that is still arriving.
UNMOVED: Final[Mapping[CopyEvent, tuple[CopyState, ...]]] = {
    E.LOAD: (S.LOADING, S.RELOADING),
    E.OVERFLOW: (S.TRIMMING,),
    E.WITHHOLD: FROM_DISK,
    E.STEP_DOWN: (*FROM_DISK, *_WITHOUT_LINK, S.FOLLOWING),
    E.FOLLOW: (*FROM_DISK, *_WITHOUT_LINK),
    E.HIDE: (*FROM_DISK, S.HIDDEN, S.BROKEN),
    E.LINK_UP: (S.FOLLOWING,),
    E.LINK_DOWN: (*FROM_DISK, *_WITHOUT_LINK, S.UNDECIDED, S.WITHHELD, S.WITHHELD_BROKEN),
}


class UnlistedTransition(AssertionError):
    """An event has come in a state in which it cannot happen."""


def state_after(state: CopyState, event: CopyEvent) -> CopyState:
    """The state that the event leads to.

    Raises:
        UnlistedTransition: neither table has the pair.
    """
    if state in TRANSITIONS[event]:
        return TRANSITIONS[event][state]
    if state in UNMOVED.get(event, ()):
        return state
    raise UnlistedTransition(f"{event.value}, while the data {state.value}")
