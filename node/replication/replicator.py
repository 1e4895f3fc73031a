"""The replica's side of replication: the engine and a wire around `link.Link`.

`Link` decides the next step. The wire (wire.py, or a simulated one) connects, transfers bytes and reports the
outcome. This module passes incoming lines to `Link`, and loads snapshots into the keyspace. When the stream
starts, the connection moves into the pump, which applies the stream in compiled code.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from client.resp import encode_command
from gossip.timer_alignment import IDLE_BEAT_MS, on_beat
from node import shard_state
from node.engine.data.rdb import Decoder, SnapshotError
from node.engine.requests.engine import Engine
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
from node.replication.data_set import DataSet
from node.replication.link import LEAVING_CAPABILITY, Link, LinkState

log = logging.getLogger("grapevine.replication")

STREAM_DATABASE = b"repl-stream-db"  # Redis's name for this auxiliary field of a snapshot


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


@dataclass(slots=True)
class _Loading:
    """A snapshot that is arriving. `rest` holds the bytes received after its end."""

    load: Load
    decoder: Decoder
    rest: bytes = b""


class Replicator:
    """Replicates from one primary at a time.

    Args:
        wake: called when `tick` must run earlier than it last returned.

    Attributes:
        session: the link's session in the pump while the stream is applied, else None.
        loaded_bytes: the bytes received of the current full sync.
    """

    def __init__(
        self,
        engine: Engine,
        wire: Wire,
        link: Link,
        data: DataSet,
        owner: LinkOwner,
        clock_ms: Callable[[], int],
        wake: Callable[[], None],
    ) -> None:
        self.link = link
        self.session: Session | None = None
        self.loaded_bytes = 0
        self._engine = engine
        self._wire = wire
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
        if self.session is None:
            self._carry_out(self.link.hurry(self._clock_ms()))
        elif retransmissions(self.session) >= LOST_RETRANSMISSIONS:
            self._wire.close(self.session, "its packets were lost in a cut that has ended")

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
        self._carry_out(self.link.spoiled(text, self._clock_ms()))

    def abandon_sync(self, reason: str) -> None:
        """Ends the full sync that is being loaded. With `repl-diskless-load auto` the next one deletes the
        old data first."""
        self.link.second_copy.has_failed = True
        self.differs(reason)

    # --- events from the wire -------------------------------------------------------------------------------
    def connected(self) -> None:
        """The dial succeeded."""
        self._carry_out(self.link.connected(self._clock_ms()))

    def received(self, data: bytes) -> None:
        """Handles bytes from the primary, until the pump takes over the connection."""
        self._engine.event_counts["sync_input_bytes"] += len(data)
        if self._loading is not None:
            self._carry_out(self.link.on_data(self._clock_ms()))
            self._load(self._loading, data)
        else:
            self._carry_out(self.link.received(data, self._clock_ms()))
        if isinstance(self._step, Load):
            load, self._step = self._step, None
            self._begin_load(load)
        if isinstance(self._step, Stream):
            stream, self._step = self._step, None
            self._hand_over(stream)

    def broken(self, cause: Cause, text: str) -> None:
        """The connection could not be made, or ended."""
        self._carry_out(self.link.broken(cause, text, self._clock_ms()))

    # --- timers ---------------------------------------------------------------------------------------------
    def tick(self, now_ms: int) -> int | None:
        """Checks the link's deadlines and sends a due ACK. Returns the next call's time, if any."""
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
        self._end_load(complete=False)
        session, self.session = self.session, None
        if session is None:
            self._wire.hang_up()
        else:
            self._stream_database = session.database
            self._wire.close(session, "the replication link is not needed any more")

    def _note_progress(self) -> None:
        if self.session is not None:
            self._stream_database = self.session.database
            self.link.applied(self.session.applied_offset)
            self._data.note_offset(self.session.applied_offset)

    def _begin_load(self, load: Load) -> None:
        """Starts to replace our data with a snapshot."""
        self.loaded_bytes = 0
        self._loading = _Loading(load, Decoder(self._engine.keyspace, keep_expired=True))
        self._data.begin_sync(keep=load.keep)
        self._load(self._loading, load.leftover)

    def _load(self, loading: _Loading, data: bytes) -> None:
        try:
            complete = self._load_more(loading, data)
            database = self._database_of(loading.decoder) if complete else 0
        except SnapshotError as error:
            self._carry_out(self.link.spoiled(str(error), self._clock_ms()))
            return
        if complete:
            engine, decoder = self._engine, loading.decoder
            for what in shard_state.load(engine, decoder, strict=False):
                log.warning("skipped unsupported data from the primary: %s", what)
            self._end_load(complete=True)
            self._stream_database = database
            self._data.end_sync(loading.load.position)
            self._carry_out(self.link.loaded(self._clock_ms(), loading.rest))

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

    def _end_load(self, *, complete: bool) -> None:
        # This runs synchronously on a hang-up, because the next call may make us a primary.
        if self._loading is not None:
            self._loading = None
            if not complete:
                self._data.abort_sync()

    def _hand_over(self, stream: Stream) -> None:
        assert self.link.state is LinkState.ONLINE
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
        self.session = session
        self._received_bytes = 0
        self.acknowledge()
        self._wire.adopt(session, stream.leftover)
