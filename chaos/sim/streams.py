"""Simulated TCP connections: ordered, delayed bytes until a close or a reset.

On a real connection a lost packet costs time, so loss is modelled as delay. A cut holds all data back until
the first retransmission after it has ended. As in TCP, the time between retransmissions doubles. A connection
breaks when one end exits, at a timeout, or by a fault. The other end learns of that when the network allows.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final

from chaos.sim.events import Events
from chaos.sim.network import Network

RETRANSMIT_MS: Final = 200
FULL_BYTES: Final = 256 << 10  # the most bytes in flight that the kernel accepts
SEGMENT_BYTES: Final = 1_460
SLOW_STEPS_PER_S: Final = 100  # a slow link delivers so many pieces a second, of a segment or more


def _deaf(_data: bytes) -> None:
    pass


def _quiet() -> None:
    pass


def _unmoved(_reset: bool) -> None:
    pass


def _at_once(then: Callable[[], None]) -> None:
    then()


class End:
    """One end of a connection.

    Attributes:
        on_message: gets bytes as they arrive.
        gone: called once, with False when the other end has closed, or True after a reset.
        room: called when our data has arrived and more can be sent.
        later: runs a callback in the owner's process: at once, after a pause, or never if it has exited.
        timeout_ms: like TCP_USER_TIMEOUT with keepalive probes; 0: no timeout.
    """

    def __init__(self, streams: Streams, number: int) -> None:
        self._streams = streams
        self.number = number
        self.open = True
        self.on_message: Callable[[bytes], None] = _deaf
        self.gone: Callable[[bool], None] = _unmoved
        self.room: Callable[[], None] = _quiet
        self.later: Callable[[Callable[[], None]], None] = _at_once
        self.peer: End = self
        self._flying: deque[tuple[int, bytes | None]] = deque()  # in flight to us; None marks the close
        self._reset = False
        self._due_ms = 0
        self._sent_until_ms = 0.0  # when a slow link will have carried all that we have sent
        self.timeout_ms = 0
        self._unconfirmed_since_ms = 0  # when our data or its ACK first met a cut
        self.note: object = None
        """Metadata that the two ends pass outside the byte stream, for the checkers."""
        self.flying_bytes = 0
        """Sent by us and not arrived yet."""

    @property
    def retransmissions(self) -> int:
        """The number of consecutive retransmissions without an ACK."""
        return (self._streams.unconfirmed_ms(self) // RETRANSMIT_MS + 1).bit_length() - 1

    def abort(self) -> None:
        """The kernel drops the connection, and reports that to the owner."""
        gone = self.gone
        if self.open:
            self.close(reset=True)
            gone(True)

    def send(self, data: bytes) -> None:
        """Sends data to the other end. Does nothing if the connection is closed."""
        if self.open and data:
            self._streams.fly(self, self.peer, data)

    def close(self, *, reset: bool = False) -> None:
        """Closes this end. The peer gets the data already sent, or with `reset` only the reset."""
        if not self.open:
            return
        self.open = False
        self.on_message, self.gone, self.room = _deaf, _unmoved, _quiet
        peer = self.peer
        if peer.open:
            if reset:
                peer._flying.clear()
                peer._reset = True
            self._streams.fly(self, peer, None)


class Streams:
    """All connections of the simulation."""

    def __init__(self, events: Events, network: Network) -> None:
        self._events, self._network = events, network
        self._rng: Random = events.rng("streams")

    def pair(self, one: int, other: int) -> tuple[End, End]:
        """Both ends of a new, established connection between two machines."""
        here, there = End(self, one), End(self, other)
        here.peer, there.peer = there, here
        return here, there

    def delay_ms(self) -> int:
        """A random one-way delay."""
        low_ms, high_ms = self._network.weather.delay_ms
        return low_ms + int(self._rng.random() * (high_ms - low_ms + 1))

    def fly(self, source: End, target: End, data: bytes | None) -> None:
        """Sends `data`, to arrive after all data that is already in flight."""
        path, now_ms = self._network.path(source.number, target.number), self._events.now_ms
        if data is None or not path.bytes_per_s:
            self._fly(source, target, data, now_ms + path.delay_ms)
            return
        piece_bytes = max(SEGMENT_BYTES, path.bytes_per_s // SLOW_STEPS_PER_S)
        for at in range(0, len(data), piece_bytes):
            piece = data[at : at + piece_bytes]
            source._sent_until_ms = max(source._sent_until_ms, now_ms) + 1000 * len(piece) / path.bytes_per_s
            self._fly(source, target, piece, int(source._sent_until_ms) + path.delay_ms)

    def _fly(self, source: End, target: End, data: bytes | None, from_ms: int) -> None:
        weather = self._network.weather
        low_ms, high_ms = weather.delay_ms
        due_ms = from_ms + low_ms + int(self._rng.random() * (high_ms - low_ms + 1))
        if weather.loss and self._rng.random() < weather.loss:
            due_ms += RETRANSMIT_MS
        target._due_ms = due_ms = max(due_ms, target._due_ms)
        flying = target._flying
        flying.append((due_ms, data))
        if data is not None:
            source.flying_bytes += len(data)
        if len(flying) == 1:
            self._events.at(due_ms, partial(self._land, source, target))

    def unconfirmed_ms(self, end: End) -> int:
        """How long a cut has kept the data that `end` sent from being acknowledged."""
        if not end.flying_bytes and self._network.connected(end.number, end.peer.number):
            end._unconfirmed_since_ms = 0
        return end._unconfirmed_since_ms and self._events.now_ms - end._unconfirmed_since_ms

    def _meet_cut(self, source: End, target: End) -> None:
        """Starts the timeouts of both ends: the sender retransmits, the receiver sends keepalive probes."""
        now_ms = source._unconfirmed_since_ms = self._events.now_ms

        def time_out(end: End) -> None:
            if self.unconfirmed_ms(source) and source._unconfirmed_since_ms == now_ms:
                end.later(end.abort)

        for end, first_ms in ((source, RETRANSMIT_MS), (target, target.timeout_ms)):
            if end.timeout_ms:
                self._events.at(now_ms + first_ms + end.timeout_ms, partial(time_out, end))

    def _land(self, source: End, target: End, retransmit_ms: int = RETRANSMIT_MS) -> None:
        """Delivers the data that is due. During a cut, it schedules a retransmission instead."""
        flying = target._flying
        if not flying:
            return
        now_ms = self._events.now_ms
        if self._network.connected(source.number, target.number):
            source._unconfirmed_since_ms = 0
        elif self._network.resets(source.number, target.number):
            source.later(source.abort)
        elif not source._unconfirmed_since_ms:
            self._meet_cut(source, target)
        if not target.open:
            flying.clear()
            return
        if not self._network.passes(source.number, target.number):
            self._events.at(now_ms + retransmit_ms, partial(self._land, source, target, 2 * retransmit_ms))
            return
        data, ended = b"", False
        while flying and flying[0][0] <= now_ms:
            piece = flying.popleft()[1]
            if piece is None:
                ended = True
                flying.clear()
                break
            data = data + piece if data else piece
        if flying:
            self._events.at(flying[0][0], partial(self._land, source, target))
        if not data and not ended:
            return
        was_full = source.flying_bytes >= FULL_BYTES
        source.flying_bytes -= len(data)
        target.later(partial(_deliver_to, target, data, ended))
        if was_full and source.open:
            source.later(lambda: source.room())  # noqa: PLW0108 (`room` may be replaced by then)


def _deliver_to(target: End, data: bytes, ended: bool) -> None:
    if data and target.open and not target._reset:
        target.on_message(data)
    if ended and target.open:
        target.open = False
        gone, target.gone, target.on_message = target.gone, _unmoved, _deaf
        gone(target._reset)
