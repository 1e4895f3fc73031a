"""The replica's side of replication: the engine and a wire around `link.Link`.

`Link` decides the next step. The wire (wire.py, or a simulated one) connects, transfers bytes and reports the
outcome. This module passes incoming lines to `Link`, and loads snapshots into the keyspace. When the stream
starts, the connection moves into the pump, which applies the stream in compiled code.

A snapshot may go into a file first (second_copy.py). Once it is whole there, the old data is deleted, and the
file is our only copy. So it is loaded to its end, whatever becomes of the link, and a new role waits.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol

from client.resp import encode_command
from foundation.timer_alignment import IDLE_BEAT_MS, on_beat
from node import shard_state
from node.engine.data.rdb import Decoder, SnapshotError
from node.engine.requests.engine import Engine
from node.engine.requests.followed_stream import NO_JSON_NOTE
from node.engine.requests.reply import CLOSED_BY_PEER
from node.engine.requests.session import Session
from node.network.tcp_health import LOST_RETRANSMISSIONS
from node.replication.actions import (
    Action,
    Cause,
    Dial,
    HangUp,
    Load,
    Myself,
    Position,
    Report,
    SendToPrimary,
    Stream,
    Target,
)
from node.replication.copy_states import CopyState
from node.replication.data_set import DataSet
from node.replication.link import LEAVING_CAPABILITY, Link, LinkState
from node.replication.local_copy import Freshness
from node.replication.second_copy import Place, SecondCopy
from node.replication.spool import Spool
from node.replication.sync_file import SyncFile

log = logging.getLogger("grapevine.replication")

STREAM_DATABASE = b"repl-stream-db"  # Redis's name for this auxiliary field of a snapshot
FREED_ENTRIES: Final = 1_000  # of the old data, in one step
SIGN_OF_LIFE_MS: Final = 100  # a primary slows its writers only for a replica that shows progress so often


class Wire(Protocol):
    """One connection to a primary at a time."""

    def dial(self, host: str, port: int, connect_timeout_ms: int, timeout_ms: int) -> None:
        """Connects, and then calls `Replicator.connected` or `broken`, unless `hang_up` comes first.

        Args:
            connect_timeout_ms: the attempt fails after this long; 0 for TCP's default.
            timeout_ms: the connection breaks if packets stay unacknowledged this long; 0 for TCP's default.
        """
        ...

    def send(self, data: bytes) -> None:
        """Writes to the primary."""
        ...

    def hold(self, is_held: bool) -> None:
        """Stops reading, or goes on. It can stop only within `Replicator.received`. Sending goes on."""
        ...

    def hang_up(self) -> None:
        """Ends the connection or the attempt to connect. No further events are reported for it."""
        ...

    def adopt(self, session: Session, received: bytes) -> None:
        """Moves the connection to `session`. `received` holds the first bytes of its input."""
        ...

    def close(self, session: Session, reason: str) -> None:
        """Ends the connection of a session that was adopted."""
        ...


class LinkOwner(Protocol):
    """Receives the events of the link. The replication manager implements it."""

    def continues(self, position: Position, proof_offset: int) -> None:
        """The stream starts or resumes at the position of our data. See `Stream`."""
        ...

    def link_failed(self, report: Report) -> None:
        """The link broke or could not be made."""
        ...

    def file_loaded(self) -> None:
        """The file of a full sync is loaded, or could not be. The link may have ended meanwhile."""
        ...


@dataclass(slots=True)
class _Loading:
    """A snapshot that is arriving.

    Attributes:
        rest: the bytes that the decoder has found after its end.
        file: takes the snapshot, until it is whole there.
        tail: the last bytes that went into the file, which may be the mark.
        early: the bytes of the stream that came with them.
    """

    load: Load
    decoder: Decoder
    rest: bytes = b""
    file: SyncFile | None = None
    tail: bytes = b""
    early: bytes = b""


class Replicator:
    """Replicates from one primary at a time.

    Args:
        wake: called when `tick` must run earlier than it last returned.

    Attributes:
        session: the link's session in the pump while the stream is applied, else None.
        loaded_bytes: the bytes of the current full sync that have been received, or read from its file.
        second_copy: decides where a snapshot goes.
    """

    def __init__(
        self,
        engine: Engine,
        wire: Wire,
        spool: Spool,
        link: Link,
        data: DataSet,
        owner: LinkOwner,
        clock_ms: Callable[[], int],
        wake: Callable[[], None],
    ) -> None:
        self.link = link
        self.session: Session | None = None
        self.loaded_bytes = 0
        self.second_copy = SecondCopy()
        self._engine = engine
        self._wire = wire
        self._spool = spool
        self._data = data
        self._owner = owner
        self._clock_ms = clock_ms
        self._wake = wake
        self._step: Load | Stream | None = None
        self._loading: _Loading | None = None
        self._stream_database = 0  # the stream's SELECT survives a break
        self._received_bytes = 0
        self._ack_due_ms = 0
        self._leaving: Session | None = None  # the link that our primary is asked to close

    @property
    def stream_database(self) -> int:
        """The selected database of the stream."""
        return self._stream_database if self.session is None else self.session.database

    @property
    def fills_memory(self) -> bool:
        """Whether a snapshot is being decoded, so that `abandon_sync` would free memory."""
        return self._loading is not None and self._loading.file is None

    @property
    def _is_unpacking(self) -> bool:
        return self._data.copy.state is CopyState.UNPACKING

    def resume(self, database: int) -> None:
        """Sets the selected database of the stream that our loaded data came from."""
        self._stream_database = min(database, self._engine.keyspace.database_count - 1)

    # --- commands -----------------------------------------------------------------------------------------
    def replicate(self, target: Target, myself: Myself) -> None:
        """Switches to the primary `target`."""
        self._note_progress()
        self._carry_out(self.link.replicate(target, myself, self._clock_ms()))

    def stop(self) -> None:
        """Disconnects. Nothing more of the old stream is applied after this returns."""
        self._note_progress()
        self._carry_out(self.link.stop(self._clock_ms()))

    def ask_to_leave(self) -> None:
        """Asks the primary to close the link once no write depends on us. It is not opened again then."""
        self._leaving = self.session
        if self.session is not None:
            self.session.write(encode_command("REPLCONF", "capa", LEAVING_CAPABILITY, "ACK", 0))
            self.acknowledge()

    def hurry(self, retransmissions: Callable[[Session], int]) -> None:
        """The primary can be reached again. A new connection is faster than the next retransmission."""
        if self._is_unpacking:
            return
        if self.session is None:
            self._carry_out(self.link.hurry(self._clock_ms()))
        elif retransmissions(self.session) >= LOST_RETRANSMISSIONS:
            self._wire.close(self.session, "its packets were lost in a network partition that has ended")

    def on_close(self, session: Session) -> bool:
        """Handles the end of a pump session. Returns True if it was the link to our primary."""
        if session is not self.session:
            return False
        self._note_progress()
        self.session = None
        if why := session.applied_failure or self._data.stray:  # a partial resync would keep the difference
            self.differs(why)
            return True
        if session is self._leaving:
            self.stop()
            return True
        text = session.close_reason
        if text in ("", CLOSED_BY_PEER):  # the pump calls any peer a client
            text = "it closed the connection"
        self._carry_out(self.link.broken(Cause.RESET, f"ended the stream: {text}", self._clock_ms()))
        return True

    def acknowledge_always(self, always: bool) -> None:
        """Chooses whether to acknowledge after every applied batch, or only periodically."""
        if self.session is not None:
            self.session.acks_promptly = always
            self.acknowledge()

    def acknowledge(self) -> None:
        """Sends our offset to the primary."""
        if self.session is not None:
            self.session.acknowledge()
            period_ms = self.link.settings.ack_period_ms
            beat_ms = max(1, min(IDLE_BEAT_MS, period_ms // 2))
            self._ack_due_ms = on_beat(self._clock_ms() + period_ms, beat_ms, late_ms=0)

    def differs(self, text: str) -> None:
        """Ends the link because our data has diverged. A full sync follows.

        A command of the stream that has failed is never acknowledged.
        """
        if self.link.state is LinkState.ONLINE:
            self._data.diverge(text)
        self._spoil(text)

    def abandon_sync(self, reason: str) -> None:
        """Ends the full sync that fills the memory. By default, the next one goes into a file."""
        self.second_copy.memory_failed = True
        self._spoil(reason)

    # --- events from the wire -------------------------------------------------------------------------------
    def connected(self) -> None:
        """The dial succeeded."""
        self._carry_out(self.link.connected(self._clock_ms()))

    def received(self, data: bytes) -> None:
        """Handles bytes from the primary, until the pump takes over the connection."""
        self._engine.event_counts["sync_input_bytes"] += len(data)
        if self._loading is not None:
            self._carry_out(self.link.on_data(self._clock_ms()))
            self._take(self._loading, data)
        else:
            self._carry_out(self.link.received(data, self._clock_ms()))
        self._take_step()

    def broken(self, cause: Cause, text: str) -> None:
        """The connection could not be made, or ended."""
        self._carry_out(self.link.broken(cause, text, self._clock_ms()))

    # --- timers ---------------------------------------------------------------------------------------------
    def tick(self, now_ms: int) -> int | None:
        """Checks the link's deadlines and sends a due ACK. Returns the next call's time, if any."""
        if self._is_unpacking:  # the link waits for us, and must not ask for a stream yet
            return None
        self._mind_disk(now_ms)

        session = self.session
        if session is not None:
            if session.input_bytes != self._received_bytes:
                self._received_bytes = session.input_bytes
                self.link.on_data(now_ms)
            self._note_progress()
            if self._data.stray:
                self.differs(self._data.stray)
            elif now_ms >= self._ack_due_ms:
                self.acknowledge()
        self._carry_out(self.link.tick(now_ms))
        due_ms = self.link.deadline_ms
        if self.session is not None:
            due_ms = self._ack_due_ms if due_ms is None else min(due_ms, self._ack_due_ms)
        return due_ms

    # --- inside -------------------------------------------------------------------------------------------
    def _carry_out(self, actions: list[Action]) -> None:
        # Reports come last: a listener may react with a new command, which an older action must not undo.
        for action in sorted(actions, key=lambda action: isinstance(action, Report)):
            match action:
                case Dial(host, port):
                    self._wire.dial(host, port, self.link.connect_timeout_ms, self.link.cut_timeout_ms)
                case SendToPrimary(data):
                    self._wire.send(data)
                case Load() | Stream():
                    self._step = action
                case HangUp():
                    self._hang_up()
                case Report():
                    self._owner.link_failed(action)
        if actions:
            self._wake()

    def _hang_up(self) -> None:
        self._step = None
        if not self._is_unpacking:
            self._abort_load()
        session, self.session = self.session, None
        if session is None:
            self._wire.hang_up()
        else:
            self._stream_database = session.database
            self._wire.close(session, "the replication link is not needed any more")

    def _take_step(self) -> None:
        if isinstance(load := self._step, Load):
            self._step = None
            self._begin_load(load)

        if isinstance(stream := self._step, Stream):
            self._step = None
            self._hand_over(stream)

    def _note_progress(self) -> None:
        if self.session is not None:
            self._stream_database = self.session.database
            self.link.applied(self.session.applied_offset)
            self._data.note_offset(self.session.applied_offset)

    def _begin_load(self, load: Load) -> None:
        """Starts to replace our data with a snapshot."""
        has_copy = self._has_copy()
        place = self.second_copy.place(
            has_copy=has_copy, has_keys=self._data.copy.has_keys(), from_grapevine=load.from_grapevine
        )
        log.info("full sync: the snapshot goes %s", place.value)

        self.loaded_bytes = 0
        loading = self._loading = _Loading(load, Decoder(self._engine.keyspace, keep_expired=True))
        keep = has_copy and place is not Place.INSTEAD
        if not keep:
            self.link.give_up_position()
        self._data.begin_sync(keep=keep)

        if place is Place.MEMORY:
            self._data.set_aside()
        elif place is Place.FILE:
            loading.file = self._spool.receive(partial(self._sync_through_file, loading))
        self._take(loading, load.leftover)

    def _has_copy(self) -> bool:
        """Whether our data is worth keeping. In a cluster, only a copy of our own shard is."""
        copy, target = self._data.copy, self.link.target
        assert target is not None
        if copy.freshness is not Freshness.EMPTY:
            return copy.is_whole
        return copy.is_whole and not target.shard_id and copy.has_keys()

    def _take(self, loading: _Loading, data: bytes) -> None:
        if loading.file is None:
            self._load(loading, data)
        else:
            self._append(loading, loading.file, data)

    def _load(self, loading: _Loading, data: bytes) -> None:
        try:
            complete = self._load_more(loading, data)
            database = self._database_of(loading.decoder) if complete else 0
        except SnapshotError as error:
            self._spoil(str(error))
            return
        if complete:
            engine, decoder = self._engine, loading.decoder
            for what in shard_state.load(engine, decoder, strict=False):
                log.warning("skipped unsupported data from the primary: %s", what)
            self._loading, is_from_file = None, self._is_unpacking
            self._stream_database = database
            self._data.end_sync(loading.load.position)
            self._carry_out(self.link.loaded(self._clock_ms(), loading.rest + loading.early))
            self._take_step()
            if is_from_file:
                self._owner.file_loaded()

    def _load_more(self, loading: _Loading, data: bytes) -> bool:
        """Decodes more bytes. Returns True once the snapshot and its mark are complete; `rest` follows."""
        load, decoder = loading.load, loading.decoder
        if decoder.done:
            loading.rest += data
        else:
            self.loaded_bytes += len(data)
            loading.rest = decoder.feed(data)
            if not decoder.done:
                if 0 <= load.length_bytes <= self.loaded_bytes:
                    raise SnapshotError(
                        f"it has no end within the {load.length_bytes} bytes that were announced"
                    )
                return False
            taken_bytes = self.loaded_bytes - len(loading.rest)
            if 0 <= load.length_bytes != taken_bytes:
                raise SnapshotError(f"it ends after {taken_bytes} bytes, {load.length_bytes} were announced")
        if load.length_bytes >= 0:
            return True
        if len(loading.rest) < len(load.mark):
            return False
        if not loading.rest.startswith(load.mark):
            raise SnapshotError("it is not followed by the mark that was announced")
        loading.rest = loading.rest[len(load.mark) :]
        return True

    def _database_of(self, decoder: Decoder) -> int:
        """The selected database of the stream after this snapshot. A cascading replica records it there."""
        word = decoder.aux.get(STREAM_DATABASE, b"0")
        if not word.isdigit() or int(word) >= self._engine.keyspace.database_count:
            raise SnapshotError(f"its stream goes on in database {word!r}, which does not exist here")
        return int(word)

    def _spoil(self, why: str) -> None:
        """The snapshot cannot be loaded, or the stream not be applied."""
        is_from_file = self._is_unpacking
        if is_from_file and self.link.state is not LinkState.LOADING:  # so the link will not report it
            log.warning("cannot load the file of the full sync: %s", why)
        self._abort_load()
        self._carry_out(self.link.spoiled(why, self._clock_ms()))
        if is_from_file:
            self._owner.file_loaded()

    def _abort_load(self) -> None:
        # This runs synchronously on a hang-up, because the next call may make us a primary.
        if self._loading is not None:
            self._loading = None
            self._data.abort_sync()

    def _hand_over(self, stream: Stream) -> None:
        assert self.link.state is LinkState.ONLINE
        self.second_copy.memory_failed = self.second_copy.file_failed = False
        self._owner.continues(stream.position, stream.proof_offset)
        if self.link.state is not LinkState.ONLINE:
            return  # the owner has stopped or redirected the link in that call
        if self._data.stray:
            self.differs(self._data.stray)
            return
        target = self.link.target
        session = Session(self._engine, address=target.address if target is not None else "")
        session.database = self._stream_database
        session.start_applying(stream.position.offset)
        if self.link.is_from_redis:
            session.notes = {NO_JSON_NOTE: True}
        self.session = session
        self._received_bytes = 0
        self.acknowledge()
        self._wire.adopt(session, stream.leftover)

    # --- through a file -------------------------------------------------------------------------------------
    def _append(self, loading: _Loading, file: SyncFile, data: bytes) -> None:
        """A primary sends nothing after the mark until we acknowledge, but a stream may follow a length."""
        load = loading.load
        if load.length_bytes >= 0:
            missing_bytes = load.length_bytes - self.loaded_bytes
            data, loading.early = data[:missing_bytes], data[missing_bytes:]
            is_last = len(data) == missing_bytes
        else:
            loading.tail = (loading.tail + data[-len(load.mark) :])[-len(load.mark) :]
            is_last = loading.tail == load.mark

        self.loaded_bytes += len(data)
        file.append(data, is_last=is_last)
        self._wire.hold(not file.takes_more)

    async def _sync_through_file(self, loading: _Loading, file: SyncFile) -> None:
        """The job of the file. After each wait, it checks that its full sync has not been called off."""
        try:
            await file.create(may_use_memory=self.second_copy.fits_memory is not False)
            while not await file.write_some() and self._loading is loading:
                self._wire.hold(not file.takes_more)
            if self._loading is loading:
                await self._unpack(loading, file)
        except OSError as error:
            if self._loading is loading:
                self._fail_file(file, error.strerror or str(error))
            else:
                log.warning("%s has failed after the end of its full sync: %s", file.path, error)

    async def _unpack(self, loading: _Loading, file: SyncFile) -> None:
        target = self.link.target
        assert target is not None
        log.info("full sync: %d bytes have arrived, and replace the old data", self.loaded_bytes)
        self.link.give_up_position()
        self._data.begin_unpacking(target, loading.load.position)
        self.loaded_bytes = self._ack_due_ms = 0

        # A file is read faster than the old data would be freed in the background.
        while self._loading is loading and self._engine.keyspace.free_some(FREED_ENTRIES):
            await self._yield_turn(file)
        loading.file = None

        while self._loading is loading:
            pieces = await file.read_some()
            if not pieces and self._loading is loading:
                self._spoil("it has no end before the mark")
            for piece in pieces:
                await self._yield_turn(file)
                if self._loading is loading:
                    self._load(loading, piece)

    async def _yield_turn(self, file: SyncFile) -> None:
        """Lets other tasks run. Our primary would drop a replica that is silent for repl-timeout."""
        now_ms = self._clock_ms()
        if self.link.state is LinkState.LOADING and now_ms >= self._ack_due_ms:
            self._ack_due_ms = now_ms + SIGN_OF_LIFE_MS
            self._wire.send(b"\n")
        await file.pause(0)

    def _mind_disk(self, now_ms: int) -> None:
        """If we have stopped reading for the disk, the link's timeout is not our primary's fault."""
        file = None if self._loading is None else self._loading.file
        if file is not None and not file.takes_more and now_ms >= (self.link.deadline_ms or 0):
            self._fail_file(file, "the disk has not answered within repl-timeout")

    def _fail_file(self, file: SyncFile, why: str) -> None:
        self.second_copy.file_failed = True
        self._spoil(f"{file.path}: {why}; the next attempt uses no file, and may delete the old data first")
