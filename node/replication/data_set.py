"""Takes the engine's data through loads, full syncs, restores and changes of role.

Each step is an event of copy_states.py. This is the only place that sets the engine's `loading`,
`replica_mode` and `is_sealed`. It also sets `stale`, except for a leader, whose lease decides that.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from node import shard_state
from node.config.config import Config
from node.engine.data.tag_metadata import sweep_again
from node.engine.requests.engine import Engine
from node.replication.actions import Position, Target
from node.replication.copy_states import MODES, CopyEvent, CopyState, Reads, Writer, state_after
from node.replication.history import History, StreamPosition
from node.replication.local_copy import Freshness, LocalCopy

log = logging.getLogger("grapevine.replication")

# A full node's snapshot may need a little more than `maxmemory`. That must not cost it a full sync.
LOAD_EXCESS_PARTS: Final = 8


class OffsetMoved(AssertionError):
    """Something other than a leader, or its stream, has moved the replication offset."""


def keep_backlog(engine: Engine) -> None:
    """Keeps the stream for replicas from now on. It then has the messages of PUBLISH, which no AOF needs."""
    engine.effects.activate()
    engine.observer.pubsub.is_replicated = True


class DataSet:
    """The data of one node, with its history.

    Args:
        new_id: returns 40 random characters.
        drop_replicas: disconnects our own replicas, for the given reason.

    Attributes:
        copy: the state of the data, and what it holds of its shard.
        history: the replication id of our stream.
        loaded: the position of the files that this node has started from, if they have one.
        stray: how the data has left its history, until a full sync or a new history ends that; else ''.
        divergence_count, last_divergence: how often the data has differed from our primary's, and why.
        on_history: called when our replication id, or the shard or epoch of our data, has changed.
        on_replaced: called when our data was restored or discarded, which the stream does not show.
    """

    def __init__(
        self, engine: Engine, config: Config, new_id: Callable[[], str], drop_replicas: Callable[[str], None]
    ) -> None:
        self.history = History(new_id())
        self.loaded: StreamPosition | None = None
        self.stray = self.last_divergence = ""
        self.divergence_count = 0
        self.on_history: Callable[[], None] = lambda: None
        self.on_replaced: Callable[[], None] = lambda: None
        self.copy = LocalCopy(
            on_change=lambda: self.on_history(),  # noqa: PLW0108 (it is set later)
            has_keys=lambda: any(map(engine.keyspace.size, range(engine.keyspace.database_count))),
        )
        self._engine, self._config = engine, config
        self._new_id, self._drop_replicas = new_id, drop_replicas
        self._take_back: Callable[[], None] = lambda: None  # undoes the beginning of a full sync or restore
        self._has_deleted = False  # the present restore cannot bring back the keys that it replaces
        self._guards_old_keys = False  # during a restore: keys from before it may be served again
        self._has_source = False
        self._awaits_restore = False
        self._resting_offset = 0  # where the stream must stay while nobody may write
        config.after_change("replica-serve-stale-data", self._apply_modes)

    @property
    def offset(self) -> int:
        return self._engine.effects.offset

    # -- the state

    def happened(self, event: CopyEvent) -> None:
        """Takes the state that the event leads to, and sets the engine's modes for it."""
        before = self.copy.state
        self.note_offset()
        self.copy.state = state_after(before, event)
        self._resting_offset = self.offset
        if MODES[before].writer is not Writer.NODE:
            self._engine.stale = False  # a new leader begins with readable data
        self._apply_modes()

    def note_source(self, following: bool) -> None:
        """Records whether our cluster follows another, which then decides what expires and is evicted."""
        self._has_source = following
        self._apply_modes()

    def note_restore(self, *, is_awaited: bool) -> None:
        """Records whether our primary is being restored. It drops our link until it has the new data."""
        self._awaits_restore = is_awaited
        self._apply_modes()

    def _apply_modes(self) -> None:
        engine, (_, reads, writer) = self._engine, MODES[self.copy.state]
        if self._awaits_restore and self.copy.state in (CopyState.UNLINKED, CopyState.HIDDEN):
            reads = Reads.LOADING
        engine.loading = reads is Reads.LOADING
        # Eviction would take the keys of other databases. And the DEL for a restored key that expires
        # would delete the old key of that name in the AOF and on the replicas.
        stands_still = self.copy.state is CopyState.RESTORING and self._guards_old_keys
        if (import_mode := stands_still or self._config.flag("import-mode")) != engine.import_mode:
            engine.set_import_mode(import_mode)
        replica_mode = writer is not Writer.NODE or self._has_source
        if engine.keyspace.replica_mode and not replica_mode:
            sweep_again(engine.keyspace)  # earlier sweeps have left invalidated keys to our primary
        engine.keyspace.replica_mode = replica_mode
        engine.keyspace.is_sealed = writer in (Writer.STREAM, Writer.NOBODY) and not self.copy.is_syncing
        if writer is not Writer.NODE:
            hides = reads is Reads.STALE_DATA and not self._config.flag("replica-serve-stale-data")
            engine.stale = hides or reads is Reads.MASTERDOWN

    def note_offset(self, applied_offset: int | None = None) -> None:
        """Passes the offset on to elections, and asserts that only a leader or its stream has moved it.

        A failure is reported like a bug in a command. It sets `stray`, so no stream continues this data.

        Args:
            applied_offset: how far our primary's stream has been applied, if it is connected.
        """
        copy, writer = self.copy, MODES[self.copy.state].writer
        expected = self._resting_offset if writer is Writer.NOBODY else applied_offset
        if expected not in (None, self.offset) and not self.stray:
            self.stray = (
                f"the offset is {self.offset} instead of {expected}, while the data {copy.state.value}"
            )
            if self._engine.on_python_error is not None:
                self._engine.on_python_error(OffsetMoved(self.stray))
        if self.stray:
            return
        # What a node without a shard does to its data is not a write of the shard that the data came from.
        if writer is Writer.STREAM or (writer is Writer.NODE and copy.freshness is not Freshness.STORED):
            copy.advance(self.offset)

    def _move_stream(self, offset: int) -> None:
        """Continues the stream at another offset, which may be lower."""
        self._engine.effects.reset(offset)
        self._resting_offset = offset
        # Replies wait until the AOF has a client's last write. Reset that offset: it belongs to the old
        # stream.
        self._engine.gate.note_written(0)

    def _fork(self, new_id: str, why: str) -> None:
        self.history = self.history.forked(new_id, self.offset)
        self.on_history()
        self._drop_replicas(why)

    # -- loading from disk

    def begin_loading(self, found: StreamPosition | None = None) -> None:
        """Notes that our data is being loaded from disk. `found`: its position, once that is known."""
        self.happened(CopyEvent.LOAD)
        if found is not None:
            may_be_old = not (found.logged or found.is_final)
            self.copy.found(
                found.shard_id, found.epoch, found.offset, logged=found.logged, may_be_old=may_be_old
            )

    def trim_if_full(self) -> None:
        """Lets eviction begin if the snapshot that is being loaded is far above the limit."""
        evictor = self._engine.evictor
        room_bytes = evictor.limit_bytes + evictor.limit_bytes // LOAD_EXCESS_PARTS
        room_bytes = min(room_bytes, evictor.ceiling_bytes or room_bytes)
        if 0 < room_bytes < self._engine.keyspace.memory()["used_bytes"]:
            self.happened(CopyEvent.OVERFLOW)

    def end_loading(self, position: StreamPosition | None) -> None:
        """The data is in memory, at this position; None: without a history."""
        if position is not None:
            self._engine.effects.activate()
            if self.offset != position.offset:
                self._move_stream(position.offset)
            self.history, self.loaded = History(position.id), position
        self.happened(CopyEvent.LOADED)
        self.copy.advance(self.offset)

    def leave_history(self) -> None:
        """The data is not what its position names. No partial resync may continue it, nor may the AOF.

        It keeps its offset for elections: it lacks only keys that it would have to evict as a primary.
        """
        self.history = History(self._new_id())
        self._move_stream(self.offset)

    # -- changes of role

    def lead(self) -> None:
        """Takes writes from now on, under a new history that continues the old one."""
        if self.copy.is_loading or self.copy.is_leading:
            return
        self.note_offset()
        if self.stray:  # the new history must not continue the old one
            self.history, self.stray = History(self._new_id()), ""
        if not self.copy.is_whole:  # our replicas and the AOF have data that we have given up
            self._move_stream(self.offset + 1)
        self.happened(CopyEvent.LEAD)
        if self._engine.effects.active:
            self._fork(self._new_id(), "this node is a primary now, with a history of its own")
            self._engine.effects.reselect()
            log.info("primary from offset %d on, history %s", self.offset, self.history.id)

    def follow(self, *, hidden: bool) -> None:
        """Waits for a primary's stream. `hidden`: clients may not read until it comes."""
        keep_backlog(self._engine)
        self.happened(CopyEvent.FOLLOW)
        if hidden:
            self.happened(CopyEvent.HIDE)
        if self._engine.leases is not None:
            self._engine.leases.end_all(-1)  # no primary tells us that it has deleted a missing key

    def continues(self, target: Target, position: Position, proof_offset: int) -> None:
        """That primary's stream starts or resumes at `position`. See local_copy.py for `proof_offset`."""
        self.note_offset()
        if position.offset != self.offset:
            self._move_stream(position.offset)
        self.happened(CopyEvent.LINK_UP)
        if position.id != self.history.id:
            self._fork(position.id, "the primary goes on under a new history")
        self.copy.follow(target.shard_id, target.epoch, proof_offset, position.offset)

    def diverge(self, why: str) -> None:
        """Our primary's stream does not fit the data."""
        self.divergence_count += 1
        self.last_divergence = why
        self.happened(CopyEvent.DIVERGE)
        self.copy.lose()

    # -- full syncs

    def begin_sync(self, *, keep: bool) -> None:
        """A snapshot begins to arrive. Clients get LOADING. The old data is deleted unless we `keep` it."""
        self._drop_replicas("this node's data is being replaced by a full sync")
        self.happened(CopyEvent.KEEP if keep else CopyEvent.SYNC)
        if keep:
            self.copy.outdate()
        else:
            self._delete()
        self._engine.touch_database(-1)

    def set_aside(self) -> None:
        """Makes room for the snapshot beside the data that is kept."""
        self._take_back = shard_state.set_aside(self._engine)

    def begin_unpacking(self, target: Target, position: Position) -> None:
        """Deletes the old data, because that primary's snapshot is whole in a file.

        The file is our copy from now on. It counts as stored, and as current once it is loaded.
        """
        self.happened(CopyEvent.UNPACK)
        self._delete()
        self.copy.found(target.shard_id, target.epoch, position.offset)
        self.copy.follow(target.shard_id, target.epoch, position.offset, position.offset)

    def _delete(self) -> None:
        self.copy.lose()
        shard_state.discard(self._engine)
        self._take_back = partial(shard_state.discard, self._engine)

    def end_sync(self, position: Position) -> None:
        """The new data is whole."""
        self._engine.keyspace.drop_aside()
        self._take_back = lambda: None
        self._move_stream(position.offset)
        self.history, self.stray = History(position.id), ""
        self.happened(CopyEvent.SYNCED)
        log.info("full sync done: history %s at offset %d", position.id, position.offset)

    def abort_sync(self) -> None:
        """Deletes the partial data, and restores the old data if it was kept."""
        take_back, self._take_back = self._take_back, lambda: None
        take_back()
        self._engine.touch_database(-1)
        self.happened(CopyEvent.SYNC_FAILED)
        if self.copy.is_whole:
            log.warning("the full sync did not end: back to our own data, up to offset %d", self.offset)
        elif self.copy.freshness is Freshness.STORED:  # in the file that could not be loaded
            self.copy.lose()

    # -- changes that the stream does not hold

    def begin_restore(self, set_aside: Callable[[], Callable[[], None]] | None = None) -> None:
        """Prepares this primary for a restore. Until `end_restore` it serves no client.

        The stream and the AOF stay as they are, so a restore that fails leaves no trace. The AOF
        may be the very source of the restore.

        Args:
            set_aside: hides the keys that are replaced, and returns the function that undoes the restore.
                Without it, all our data is set aside.
        """
        keyspace = self._engine.keyspace
        self._guards_old_keys = any(map(keyspace.size, range(keyspace.shown_count)))
        self.happened(CopyEvent.RESTORE)
        self._take_back = set_aside() if set_aside else shard_state.set_aside(self._engine)
        self._has_deleted = False
        self._drop_replicas("this node's data is being restored from a backup")  # one may await a snapshot

    def give_up_replaced(self, *, keeps_others: bool) -> None:
        """The keys that the restore replaces stay deleted, even if it fails.

        Args:
            keeps_others: other databases have keys, which the restore must leave alone.
        """
        self._engine.keyspace.drop_aside()
        self._has_deleted, self._guards_old_keys = True, keeps_others
        self._apply_modes()

    def end_restore(self, *, whole: bool) -> None:
        """Finishes a restore; if it is not `whole`, its keys are deleted. Does nothing if the restore has
        ended already, because the node became a replica.
        """
        if self.copy.state is not CopyState.RESTORING:
            return
        take_back, self._take_back = self._take_back, lambda: None
        if whole:
            self._engine.keyspace.drop_aside()
            self._break_stream("this node's data was restored from a backup")
        else:
            take_back()
            if self._has_deleted:
                self._break_stream("a restore has deleted keys, and then failed")
        if self._engine.leases is not None:
            self._engine.leases.end_all(-1)
        self._engine.touch_database(-1)
        self.happened(CopyEvent.RESTORE_ENDED)

    def discard(self) -> None:
        """Deletes the copy of a shard that this former replica has left, in memory and on disk."""
        shard_state.discard(self._engine)
        self._engine.touch_database(-1)
        self.history = History(self.history.id)  # it does not continue the shard's (way_back.py)
        self._break_stream("this node has left its shard")
        self.copy.discard()

    def _break_stream(self, why: str) -> None:
        """The AOF writes a new base after this."""
        self._move_stream(self.offset + 1)  # no replica has this offset, so each takes a full sync
        self._drop_replicas(why)
        self.on_replaced()
