"""Carries datagrams over the bus's TCP port while UDP does not arrive. Part of the trio shell.

    sender                                  receiver
      | -- an empty frame ------------------> |
      | -- TunnelHello ---------------------> |   opens a tunnel in return, if the sender misses answers
      | -- one datagram in each frame ------> |   handles it as if it had come by UDP
      | <- closes --------------------------- |   when UDP from the sender arrives

A datagram is sealed and checked exactly as for UDP, also against replay. A full tunnel loses datagrams.
fallback.py has the rules.
"""

import logging
import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

import trio

from foundation.facilities import IfSupported
from gossip import kernel
from gossip.detector import Detector
from gossip.errors import PeerError
from gossip.fallback import BlockProof, Fallback, is_answer, is_request
from gossip.messages import Address, Codec, Envelope, TunnelHello
from gossip.transport import FrameReader, connect, framed, send_frame

TUNNELS_MAX: Final = 1_024  # in each direction; a voter needs one for each of up to 500 primaries
QUEUED_MAX: Final = 64
DATAGRAMS_PER_TURN: Final = 32
IDLE_MS: Final = 10_000
HELLO_PAUSE_MS: Final = 50
HELLO_PAUSE_MS_MAX: Final = 2_000

_log = logging.getLogger("grapevine.gossip")


@dataclass(frozen=True, slots=True)
class TunnelHost:
    """What the tunnels need of their member.

    Attributes:
        post: sends a datagram by UDP.
        receive: checks and handles a datagram from a tunnel. Returns None if it was dropped.
        admit: raises PeerError for an address that may not connect.
        on_closed: gets the member whose tunnel to us has ended.
    """

    codec: Codec
    detector: Detector
    now_ms: Callable[[], int]
    post: Callable[[bytes, Address], None]
    receive: Callable[[bytes, Address], Envelope | None]
    admit: Callable[[Address], None]
    on_closed: Callable[[str], None]


@dataclass(slots=True)
class _Outgoing:
    queue: trio.MemorySendChannel[Envelope]
    codec: Codec
    used_ms: int
    is_connected: bool = False
    slowest_answer_ms: int = 0  # it shows a slow member only if this tunnel turns out to be needless

    def put(self, envelope: Envelope) -> None:
        """Queues it for our present cluster. We may have joined another when it leaves."""
        with suppress(trio.WouldBlock):
            self.queue.send_nowait(replace(envelope, cluster=self.codec.cluster))


@dataclass(slots=True)
class _Incoming:
    address: Address
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    is_proven: bool = False


class Tunnels:
    """Both ends of a member's tunnels. While UDP works, it has no connection and no task.

    Args:
        nursery: parent of the outgoing tunnels.
    """

    def __init__(self, host: TunnelHost, nursery: trio.Nursery) -> None:
        self._host = host
        self._config = host.detector.config
        self._nursery = nursery
        self._fallback = Fallback(self._config.probe_timeout_ms)
        self._outgoing: dict[Address, _Outgoing] = {}
        self.incoming: dict[str, _Incoming] = {}
        self._notices: dict[Address, list[bytes]] = {}

    def without_udp(self) -> tuple[Address, ...]:
        """The bus addresses from which datagrams arrive only through a tunnel."""
        if not self.incoming:
            return ()
        return tuple(sorted(each.address for each in self.incoming.values() if each.is_proven))

    def reaches(self, address: Address) -> bool:
        """Whether our tunnel to that address is connected."""
        return address in self._outgoing and self._outgoing[address].is_connected

    # -- sending ----------------------------------------------------------------------------------------

    def sent(self, envelope: Envelope, address: Address) -> None:
        """Notes a datagram that went by UDP, and sends it through a tunnel too if need be."""
        self.expect_answer(envelope, address)
        if self._fallback.reopens(address):
            self._open(address, misses_answers=False)
        if (tunnel := self._outgoing.get(address)) is not None:
            tunnel.used_ms = self._host.now_ms()
            tunnel.put(envelope)

    def expect_answer(self, envelope: Envelope, address: Address) -> None:
        """Notes a message of any size, because the answer to a large one may be a datagram."""
        if is_request(envelope.message) and self._fallback.asked(address, self._host.now_ms()):
            self._open(address, misses_answers=True)

    def _open(self, address: Address, *, misses_answers: bool) -> None:
        if address not in self._outgoing:
            if len(self._outgoing) >= TUNNELS_MAX:
                return
            queue, queued = trio.open_memory_channel[Envelope](QUEUED_MAX)
            self._outgoing[address] = _Outgoing(queue, self._host.codec, self._host.now_ms())
            self._nursery.start_soon(self._run, address, queued)

        self._outgoing[address].put(self._hello(misses_answers=misses_answers))

    def _hello(self, *, misses_answers: bool) -> Envelope:
        detector = self._host.detector
        return detector.envelope(TunnelHello(*detector.meta.bus_address, misses_answers))

    async def _run(self, address: Address, queued: trio.MemoryReceiveChannel[Envelope]) -> None:
        """Ends with the connection. The next overdue request opens another."""
        try:
            with trio.fail_after(self._config.connect_timeout_ms / 1000):
                stream = await connect(address)

            async with stream, trio.open_nursery() as nursery:
                # After a network partition, a new connection is quicker than the old one's retransmission.
                with IfSupported():
                    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, self._config.lease_ms)
                self._outgoing[address].is_connected = True

                nursery.start_soon(self._write, stream, queued)
                nursery.start_soon(self._greet_until_idle, address, nursery.cancel_scope)

                # The receiver sends nothing but a recovery's notice, so this read waits for the tunnel's end.
                notice = await FrameReader(stream, self._config.datagram_bytes_max).next()
                if notice is not None:
                    self._host.receive(notice, address)
                raise trio.BrokenResourceError("closed by the receiver")
        except* (OSError, PeerError, trio.TooSlowError, trio.BrokenResourceError) as ended:
            _log.debug("the tunnel to %s:%d has ended: %r", *address, ended.exceptions)
            # A tunnel that was connected and has been closed counts as needless (fallback.py).
            if self.reaches(address):
                self._fallback.dismissed(self._host.now_ms())
                slowest_ms = self._outgoing[address].slowest_answer_ms
                self._fallback.note_slow_answer(slowest_ms, self._host.now_ms())
        finally:
            del self._outgoing[address]

    async def _write(self, stream: trio.SocketStream, queued: trio.MemoryReceiveChannel[Envelope]) -> None:
        with suppress(trio.BrokenResourceError):  # the reader ends the tunnel, and may get a notice first
            await send_frame(stream, b"")
            async for first in queued:
                # All that wait go together: a starved process has too few turns to send them one by one.
                waiting = (queued.receive_nowait() for _ in range(queued.statistics().current_buffer_used))
                # Sealed anew, or the second copy to arrive would count as a replay.
                datagrams = (self._host.codec.of(each.cluster).encode(each) for each in (first, *waiting))
                await stream.send_all(b"".join(map(framed, datagrams)))

    async def _greet_until_idle(self, address: Address, scope: trio.CancelScope) -> None:
        """Lets the receiver see whether UDP works, even if we have nothing else to say."""
        tunnel, pause_ms = self._outgoing[address], HELLO_PAUSE_MS
        while self._host.now_ms() - tunnel.used_ms < IDLE_MS:
            await trio.sleep(pause_ms / 1000)
            pause_ms = min(2 * pause_ms, HELLO_PAUSE_MS_MAX)

            hello = self._hello(misses_answers=False)
            self._host.post(self._host.codec.encode(hello), address)
            tunnel.put(hello)

        self._fallback.closed_idle(address, self._host.now_ms())
        scope.cancel()

    # -- receiving --------------------------------------------------------------------------------------

    def heard(self, envelope: Envelope, source: Address, *, by_udp: bool) -> None:
        """Notes a valid message, before the core handles it."""
        message = envelope.message
        if is_answer(message):
            self._note_answer(envelope.sender, source, by_udp=by_udp)
        elif isinstance(message, TunnelHello) and message.misses_answers:
            self._open((message.host, message.bus_port), misses_answers=False)

        # UDP from the sender arrives, so its tunnel to us is needless.
        if by_udp and (tunnel := self.incoming.pop(envelope.sender, None)) is not None:
            tunnel.scope.cancel()
            if tunnel.is_proven and not self.without_udp():
                _log.info("UDP arrives again")

    def _note_answer(self, sender: str, source: Address, *, by_udp: bool) -> None:
        listed = self._host.detector.members.get(sender)
        address = source if listed is None else listed.meta.bus_address
        delay_ms = self._fallback.answered(address, self._host.now_ms())
        if not by_udp:
            return

        tunnel = self._outgoing.get(address)
        if tunnel is None:
            self._fallback.note_slow_answer(delay_ms, self._host.now_ms())
        else:
            tunnel.slowest_answer_ms = max(tunnel.slowest_answer_ms, delay_ms)

    def turn_away(self, notice: bytes, source: Address) -> bool:
        """Answers with a recovery's notice if `source` is opening a tunnel. Returns whether it is."""
        if source in self._notices:
            self._notices[source].append(notice)
        return source in self._notices

    async def accept(
        self, stream: trio.SocketStream, reader: FrameReader, source: Address
    ) -> Envelope | None:
        """Reads the first datagram of a tunnel. Returns None unless it is from a member of our cluster."""
        data = await reader.next()
        if data is None:
            return None

        # If the sender's cluster was replaced, `receive` makes the core call `turn_away` with the notice.
        self._notices[source] = []
        first = self._host.receive(data, source)
        for notice in self._notices.pop(source):
            await send_frame(stream, notice)
        return first

    async def serve(self, reader: FrameReader, first: Envelope, source: Address) -> None:
        """Handles the datagrams after the `first`, until the tunnel is needless, closed or silent.

        Raises:
            PeerError, trio.BrokenResourceError: as `FrameReader.next`, or the tunnel is refused.
        """
        hello, sender = first.message, first.sender
        if not isinstance(hello, TunnelHello):
            raise PeerError("type", f"a tunnel began with {type(hello).__name__}")

        # A sender has one tunnel to us, so a new one replaces the old.
        if sender in self.incoming:
            self.incoming[sender].scope.cancel()
        elif len(self.incoming) >= TUNNELS_MAX:
            raise PeerError("size", f"more than {TUNNELS_MAX} tunnels")

        tunnel = self.incoming[sender] = _Incoming((hello.host, hello.bus_port))
        try:
            with tunnel.scope:
                await self._read(reader, tunnel, source)
            self._host.on_closed(sender)
        finally:
            if self.incoming.get(sender) is tunnel:
                del self.incoming[sender]

    async def _read(self, reader: FrameReader, tunnel: _Incoming, source: Address) -> None:
        proof = BlockProof(self._host.now_ms())
        datagrams = 0
        while True:
            tunnel.scope.relative_deadline = IDLE_MS / 1000
            data = await reader.next()
            if data is None:
                return

            self._host.admit(source)  # the list may have changed
            kernel.NEIGHBOURS.spoke(tunnel.address)
            if self._host.receive(data, tunnel.address) is None:
                return

            datagrams += 1
            if datagrams % DATAGRAMS_PER_TURN == 0:  # a backlog must not delay clients
                await trio.lowlevel.checkpoint()

            now_ms = self._host.now_ms()
            if tunnel.is_proven or self._host.detector.is_behind(now_ms):  # its copy may wait in our socket
                continue
            if proof.note_datagram(now_ms):
                if not self.without_udp():
                    _log.warning("no UDP arrives from %s:%d, so the cluster bus uses TCP", *tunnel.address)
                tunnel.is_proven = True
