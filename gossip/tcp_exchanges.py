"""Conversations over TCP: meeting, exchanging state, fetching registers. Part of the trio shell.

    asker                                     answerer
      | -- Meet ------------------------------> |   judge_meeting decides
      | <- MeetAnswer(adopt-mine) ------------- |   must keep its cluster id from here on (`_hosting`)
      | -- Fetch -----------------------------> |
      | <- Exchange* -------------------------- |   everything it knows
      |  moves into that cluster, saves         |
      | -- Exchange* -------------------------> |   now as a member
      | <- Exchange* -------------------------- |

With `adopting-yours` the answerer opens its own connection and plays the asker's part from Fetch on. With
`same` both only exchange state. Every conversation is short and has one deadline, and any error closes its
connection. A peer's invalid message is counted and dropped here.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Final

import trio

from gossip import kernel, meeting
from gossip.config import GossipConfig
from gossip.errors import WRONG_KEY_REASONS, PeerError
from gossip.exchange import CHUNKS_MAX, as_value, half
from gossip.handover import Handover, codec_with, offered_keys
from gossip.messages import (
    ID_BYTES,
    Address,
    Codec,
    Envelope,
    Exchange,
    Fetch,
    Meet,
    MeetAnswer,
    MemberRecord,
    Message,
    News,
    RegisterNews,
    RegisterRound,
)
from gossip.releases import conflict_with
from gossip.sealing import PLAIN, Keyring
from gossip.transport import FrameReader, connect, send_frame
from gossip.tunnels import Tunnels
from gossip.views import check_content
from gossip.votes import VOTERS, MessageError, Value, VoterSet

ALL_REGISTERS: Final = "*"
EXCHANGES_MAX: Final = 8
JOBS_WAITING_MAX: Final = 32
MEETING_PAUSE_MS: Final = 250
YIELDING_ID: Final = "ff" * ID_BYTES  # of two empty members, the one with the higher cluster id moves

type Job = Callable[[Address], Awaitable[None]]
type Half = tuple[tuple[MemberRecord, ...], tuple[RegisterNews, ...]]

_log = logging.getLogger("grapevine.gossip")


class TryAgain(Exception):
    """One side is in the middle of another meeting. Nothing has changed."""


class MeetRefused(Exception):
    """The two clusters must not be merged. The text names both and says what to do."""


@dataclass(frozen=True, slots=True)
class ExchangeHost:
    """The callbacks through which TCP exchanges reach their member.

    Attributes:
        codec: the codec of our cluster. Its cluster id changes when we join another.
        speak: wraps a message with our id and vitals.
        records, registers: return our half of an exchange.
        take: merges the other half, given its sender's id.
        meeting_side: describes our cluster, from the member list and the slot map alone.
        know: returns whether a member is alive or suspect.
        wait_changed: returns after the next change of the topology.
        move: adopts another cluster's id, members, voters and registers, and returns when they are saved.
        on_message: handles any other message that arrives over TCP.
        drop: counts and logs a peer's invalid message.
        admit: raises PeerError for an address that may not connect.
        admit_stranger: the same for one that knows neither our keys nor a password.
        handover: returns None if we neither hand our keys over nor take others.
        tunnels: takes over a connection after an empty frame.
    """

    codec: Codec
    speak: Callable[[Message], Envelope]
    records: Callable[[], tuple[MemberRecord, ...]]
    registers: Callable[[], tuple[RegisterNews, ...]]
    take: Callable[[str, tuple[MemberRecord, ...], tuple[RegisterNews, ...]], None]
    meeting_side: Callable[[], meeting.MeetingSide]
    know: Callable[[str], bool]
    wait_changed: Callable[[], Awaitable[None]]
    move: Callable[[str, tuple[MemberRecord, ...], VoterSet, dict[str, Value]], Awaitable[None]]
    on_message: Callable[[Envelope, Address], None]
    drop: Callable[[str, Address, str], None]
    admit: Callable[[Address], None]
    admit_stranger: Callable[[Address], None]
    handover: Callable[[], Handover | None]
    tunnels: Tunnels


@dataclass(frozen=True, slots=True)
class _Approach:
    """One way to encrypt a meeting.

    Attributes:
        offer: the keys that we send along.
        expected: the keys of a cluster that answers it without naming any. None: ours.
    """

    codec: Codec
    offer: str = ""
    expected: Keyring | None = None


class TcpExchanges:
    """Both ends of every TCP connection on the bus.

    Args:
        nursery: parent of the jobs; they end with it.
    """

    def __init__(self, config: GossipConfig, host: ExchangeHost, rng: Random, nursery: trio.Nursery) -> None:
        self._config = config
        self._host = host
        self._rng = rng
        self._nursery = nursery
        self._exchanges = trio.CapacityLimiter(EXCHANGES_MAX)
        self._connections = trio.CapacityLimiter(config.connections_max)
        self._hosting = 0
        """The number of members that are adopting our cluster id. We must keep the id until they finish."""
        self._moving = False
        """Whether we are adopting another cluster's id."""
        self._promised = False
        """Whether we have agreed to adopt another cluster's id, and so must not agree to a second one."""

    # -- background jobs -----------------------------------------------------------------------------

    def exchange_soon(self, address: Address) -> None:
        """Exchange full state with the member there."""
        self._nursery.start_soon(self.job, self._exchange, address)

    def fetch_soon(self, address: Address) -> None:
        """Fetch the registers that the member there knows."""
        self._nursery.start_soon(self.job, self._fetch, address)

    def deliver_soon(self, data: bytes, address: Address) -> None:
        """Sends an encoded message that is too big for a datagram."""
        self._nursery.start_soon(self.job, partial(self._deliver, data), address)

    def check_soon(self, address: Address, on_result: Callable[[bool], None]) -> None:
        """Calls `on_result` with whether the process at that bus address has ended, if our kernel knows."""
        gone = kernel.NEIGHBOURS.is_gone(address)
        if gone is not None:
            # The result is deferred, because the caller is still carrying out the core's actions.
            self._nursery.start_soon(self._notify, gone, on_result)

    async def job(self, do: Job, address: Address) -> None:
        """Runs one job, unless too many wait. A failure is only counted or logged; gossip retries later."""
        if self._exchanges.statistics().tasks_waiting >= JOBS_WAITING_MAX:
            return

        async with self._exchanges:
            try:
                with trio.fail_after(self._config.frame_timeout_ms / 1000):
                    await do(address)
            except PeerError as error:
                self._host.drop(error.reason, address, str(error))
            except (OSError, TryAgain, trio.TooSlowError, trio.BrokenResourceError) as error:
                _log.debug("exchange with %s:%s failed: %r", *address, error)

    async def _notify(self, gone: bool, on_result: Callable[[bool], None]) -> None:
        on_result(gone)

    async def _exchange(self, address: Address) -> None:
        async with await self._connect(address) as stream:
            await self._swap(stream, self._reader(stream))

    async def _fetch(self, address: Address) -> None:
        async with await self._connect(address) as stream:
            await self._send_request(stream, Fetch((ALL_REGISTERS,)))
            sender, (_records, registers) = await self._listen_half(self._reader(stream), self._host.codec)
            self._host.take(sender, (), registers)  # before closing, during which we may switch clusters

    async def _deliver(self, data: bytes, address: Address) -> None:
        async with await self._connect(address) as stream:
            await send_frame(stream, data)

    # -- asking -----------------------------------------------------------------------------------------

    async def meet(self, address: Address, *, automatic: bool = False) -> str:
        """Merges our cluster with that of the member at `address`, and returns its id. See Service.meet.

        Args:
            automatic: `address` is a seed; no operator has asked for this meeting.
        """
        with trio.fail_after(self._config.frame_timeout_ms / 1000):
            while True:
                try:
                    return await self._meet_somehow(address, automatic)
                except trio.BrokenResourceError as error:
                    raise PeerError("malformed", "connection reset instead of an answer") from error
                except PeerError as error:
                    if error.reason in WRONG_KEY_REASONS:
                        self._host.drop(error.reason, address, str(error))
                    raise
                except TryAgain as reason:
                    _log.debug("meeting %s:%d: %s", *address, reason)
                    await trio.sleep(MEETING_PAUSE_MS / 1000 * self._rng.random())

    def _meeting_side(self) -> meeting.MeetingSide:
        """Our side of a meeting, with the effects of the other meetings that are in progress."""
        meeting_side = self._host.meeting_side()
        return replace(
            meeting_side,
            alone=meeting_side.alone and not self._hosting,
            moving=self._moving or self._promised,
        )

    async def _meet_somehow(self, address: Address, automatic: bool) -> str:
        """Tries each way to encrypt the meeting, until the other side can read one."""
        *others, last = self._approaches(automatic)
        for approach in others:
            try:
                return await self._meet(address, automatic, approach)
            except PeerError as error:
                if error.reason not in WRONG_KEY_REASONS:
                    raise
        return await self._meet(address, automatic, last)

    def _approaches(self, automatic: bool) -> list[_Approach]:
        """The likeliest comes first, because the other side warns of each one that it cannot read."""
        by_key = _Approach(self._host.codec)
        if (handover := self._host.handover()) is None:
            return [by_key]

        is_free = self._meeting_side().free
        by_password = _Approach(handover.codec(self._host.codec.cluster), handover.keyring.as_text())
        is_returning = automatic and not is_free
        if handover.keyring == PLAIN or is_returning:
            return [by_key, by_password]

        # Anybody can pose as an open cluster, and would then be sent the members' login.
        if not is_free or (handover.has_own_login and not automatic):
            return [by_password, by_key]

        without_password = _Approach(replace(handover, password=b"").codec(YIELDING_ID))
        without_key = _Approach(codec_with(PLAIN, YIELDING_ID), expected=PLAIN)
        return [by_password, by_key, without_password, without_key]

    async def _meet(self, address: Address, automatic: bool, approach: _Approach) -> str:
        ours = self._meeting_side()
        if ours.removed and automatic:
            raise PeerError("cluster", "this member was removed from its cluster")
        if ours.replaced:
            raise MeetRefused(f"this member {meeting.REPLACED}")

        async with await self._connect(address) as stream:
            reader = self._reader(stream)
            mine = self._own_record()
            request = Meet(
                mine, ours.alone, ours.owns_slots, automatic, ours.has_several_seeds, approach.offer
            )
            await self._send_request(stream, request, approach.codec)

            envelope = await _read(reader, approach.codec, self._config.frame_bytes_max)
            answer, other = envelope.message, envelope.sender
            if not isinstance(answer, MeetAnswer):
                raise PeerError("type", f"a meeting was answered with {type(answer).__name__}")
            if other == mine.member:
                return other  # the address is our own

            if answer.verdict == meeting.REFUSED:
                raise MeetRefused(answer.text)
            self._refuse_far_releases([answer.claim])

            # A BUSY with a text will not pass in a moment, so the caller must try another address.
            if answer.verdict == meeting.BUSY and answer.text:
                raise PeerError("cluster", answer.text)
            if answer.verdict == meeting.BUSY:
                raise TryAgain(f"{address[0]}:{address[1]} is joining another cluster right now")

            if answer.verdict == meeting.ADOPT_MINE:
                keyring = offered_keys(answer.keys) or approach.expected
                await self._adopt(stream, reader, envelope.cluster, keyring)
            elif answer.verdict == meeting.SAME:
                await self._swap(stream, reader)
            elif answer.verdict != meeting.ADOPTING_YOURS:
                raise PeerError("type", f"a meeting was answered with the verdict {answer.verdict!r}")

        if answer.verdict == meeting.ADOPTING_YOURS:
            self._hosting += 1  # the answerer adopts our current cluster id, so we must keep it
            try:
                # That takes tens of ms. If it fails, we are not told, so we need a timeout.
                with trio.fail_after(self._config.connect_timeout_ms / 1000):
                    while not self._host.know(other):
                        await self._host.wait_changed()
            except trio.TooSlowError:
                raise TryAgain(
                    f"{address[0]}:{address[1]} wanted to join our cluster and did not come"
                ) from None
            finally:
                self._hosting -= 1

        return other

    async def _adopt(
        self, stream: trio.SocketStream, reader: FrameReader, cluster_id: str, keyring: Keyring | None
    ) -> None:
        """Joins `cluster_id` with the state of the member on `stream`. It joins completely or not at all.

        Args:
            keyring: the keys of that cluster, if they may differ from ours.
        """
        if self._moving or not self._meeting_side().free:
            raise TryAgain(f"cannot move to cluster {cluster_id} now: busy with another meeting")

        codec = self._host.codec.of(cluster_id) if keyring is None else codec_with(keyring, cluster_id)
        self._moving = True
        try:
            await self._send_request(stream, Fetch(()), codec)
            _sender, (records, registers) = await self._listen_half(reader, codec)

            # Everything is checked before we move, because the move discards our own registers.
            decided = {news.name: as_value(news) for news in registers}
            for name, value in decided.items():
                check_content(name, value)
            voters = decided.pop(VOTERS, None)
            if voters is None or not records:
                raise PeerError("malformed", f"cluster {cluster_id} was offered without voters or members")

            # Another member may have joined us while we were reading.
            if not self._meeting_side().free:
                raise TryAgain(f"cannot move to cluster {cluster_id} now: no longer empty and alone")

            # A member of our own version has passed this check, and its list may be from before a full stop.
            if records[0].meta.software != self._own_record().meta.software:
                self._refuse_far_releases(each for each in records if each.status == "alive")

            if keyring is not None:
                self._keep_keys(keyring)
            await self._host.move(cluster_id, records, VoterSet.from_value(voters), decided)
        except MessageError as error:
            raise PeerError("malformed", str(error)) from None
        finally:
            self._moving = False

        await self._swap(stream, reader)  # exchange as a member, so that the peer lists us at once

    def _own_record(self) -> MemberRecord:
        return self._host.records()[0]

    def _refuse_far_releases(self, records: Iterable[MemberRecord]) -> None:
        ours = self._own_record().meta.software
        for record in records:
            if conflict := conflict_with(ours, record.meta):
                raise MeetRefused(conflict)

    def _keep_keys(self, keyring: Keyring) -> None:
        """Stores and uses the keys of the cluster that we join."""
        if (handover := self._host.handover()) is None:
            raise TryAgain("this member has been given a key file meanwhile")
        handover.keep(keyring)

    async def _adopt_from(self, cluster_id: str, keyring: Keyring | None, address: Address) -> None:
        async with await self._connect(address) as stream:
            await self._adopt(stream, self._reader(stream), cluster_id, keyring)

    # -- answering --------------------------------------------------------------------------------------

    async def converse(self, stream: trio.SocketStream) -> None:
        """Serves the requests of one incoming connection until it closes, fails or times out."""
        source: Address = ("?", 0)
        try:
            async with stream:
                name = stream.socket.getpeername()
                source = (name[0], name[1])
                self._host.admit(source)
                if self._connections.available_tokens < 1:
                    raise PeerError("size", f"more than {self._config.connections_max} connections")

                reader = self._reader(stream)
                async with self._connections:
                    first = await self._answer_all(stream, reader, source)
                if first is not None:  # tunnels last, so they have a limit of their own
                    await self._host.tunnels.serve(reader, first, source)
        except PeerError as error:
            self._host.drop(error.reason, source, str(error))
        except (OSError, trio.TooSlowError, trio.BrokenResourceError) as error:
            _log.debug("connection from %s:%s ended: %r", *source, error)

    async def _answer_all(
        self, stream: trio.SocketStream, reader: FrameReader, source: Address
    ) -> Envelope | None:
        """Returns None at the connection's end, or the first datagram if it becomes a tunnel."""
        while True:
            with trio.fail_after(self._config.frame_timeout_ms / 1000):
                frame = await reader.next()
                if frame is None:
                    return None
                if not frame:
                    return await self._host.tunnels.accept(stream, reader, source)
                await self._answer(stream, reader, frame, source, may_meet=True)

    async def _answer(
        self, stream: trio.SocketStream, reader: FrameReader, frame: bytes, source: Address, *, may_meet: bool
    ) -> None:
        try:
            envelope, approach = self._decode(frame, source)
        except PeerError as error:
            # Nobody writes to a newcomer whose messages are unreadable, so only this tells it why.
            if error.reason in WRONG_KEY_REASONS:
                with suppress(trio.BrokenResourceError):  # the key is the error to report
                    await send_frame(stream, self._host.codec.key_notice())
            raise

        message = envelope.message
        if isinstance(message, Meet) and may_meet:
            await self._answer_meet(stream, reader, envelope, approach, source)
        elif isinstance(message, Fetch):
            # Only a member that joins needs the members, too.
            await self._send_half(stream, members=ALL_REGISTERS not in message.names)
        elif isinstance(message, Exchange):
            records, registers = message.records, message.registers
            if not message.last:
                _sender, (more_records, more_registers) = await self._listen_half(reader, self._host.codec)
                records += more_records
                registers += more_registers
            self._host.take(envelope.sender, records, registers)
            await self._send_half(stream)
        elif isinstance(message, RegisterRound | News):
            self._host.on_message(envelope, source)
        else:
            raise PeerError("type", f"{type(message).__name__} does not belong on a connection")

    def _decode(self, frame: bytes, source: Address) -> tuple[Envelope, _Approach]:
        """Also returns how to answer, if it is a meeting. Raises PeerError."""
        codec, bytes_max = self._host.codec, self._config.frame_bytes_max
        try:
            return codec.decode(frame, bytes_max, frame=True), _Approach(codec)
        except PeerError as error:
            if error.reason != "key" or (handover := self._host.handover()) is None:
                raise

        # We do not have its key. But a member that joins may have used the password instead (handover.py).
        codec = handover.codec(codec.cluster)
        envelope = codec.decode(frame, bytes_max, frame=True)
        if not isinstance(envelope.message, Meet):
            raise PeerError("key", "only a meeting may be encrypted with the password")
        if not handover.password:
            self._host.admit_stranger(source)
        return envelope, _Approach(codec, handover.keyring.as_text())

    async def _answer_meet(
        self,
        stream: trio.SocketStream,
        reader: FrameReader,
        envelope: Envelope,
        approach: _Approach,
        source: Address,
    ) -> None:
        asked = envelope.message
        assert isinstance(asked, Meet)
        keyring = offered_keys(asked.keys)

        asker = meeting.MeetingSide(
            envelope.cluster, asked.alone, asked.owns_slots, has_several_seeds=asked.has_several_seeds
        )
        verdict, text = meeting.judge_meeting(asker, self._meeting_side(), automatic=asked.automatic)
        if conflict := conflict_with(self._own_record().meta.software, asked.claim.meta):
            verdict, text = meeting.REFUSED, conflict
        answer = MeetAnswer(verdict, text, self._own_record())

        if verdict == meeting.ADOPT_MINE:
            # The asker adopts our cluster id, so we must keep it until the asker has joined.
            self._hosting += 1
            try:
                await self._send_request(stream, replace(answer, keys=approach.offer), approach.codec)
                for _ in range(2):  # the asker sends a Fetch, joins, and then sends an Exchange
                    frame = await reader.next()
                    if frame is None:
                        return
                    await self._answer(stream, reader, frame, source, may_meet=False)
            finally:
                self._hosting -= 1
            return

        if verdict != meeting.ADOPTING_YOURS:
            await self._send_request(stream, answer, approach.codec)
            return

        # We adopt the asker's id on a connection of our own. Until then, other meetings must find us busy.
        self._promised = True
        try:
            await self._send_request(stream, answer, approach.codec)
        except BaseException:
            self._promised = False  # the asker never got the answer
            raise
        self._nursery.start_soon(self._keep_promise, envelope.cluster, keyring, asked.claim.meta.bus_address)

    async def _keep_promise(self, cluster_id: str, keyring: Keyring | None, address: Address) -> None:
        try:
            await self.job(partial(self._adopt_from, cluster_id, keyring), address)
        finally:
            self._promised = False

    # -- talking ----------------------------------------------------------------------------------------

    def _reader(self, stream: trio.SocketStream) -> FrameReader:
        return FrameReader(stream, self._config.frame_bytes_max)

    async def _connect(self, address: Address) -> trio.SocketStream:
        with trio.fail_after(self._config.connect_timeout_ms / 1000):
            return await connect(address)

    async def _send_request(
        self, stream: trio.SocketStream, message: Message, codec: Codec | None = None
    ) -> None:
        codec = codec or self._host.codec
        await send_frame(stream, codec.encode(self._host.speak(message), frame=True))

    async def _send_half(self, stream: trio.SocketStream, *, members: bool = True) -> None:
        for chunk in half(self._host.records() if members else (), self._host.registers()):
            await self._send_request(stream, chunk)

    async def _listen_half(self, reader: FrameReader, codec: Codec) -> tuple[str, Half]:
        return await read_half(reader, codec, self._config.frame_bytes_max)

    async def _swap(self, stream: trio.SocketStream, reader: FrameReader) -> None:
        await self._send_half(stream)
        sender, (records, registers) = await self._listen_half(reader, self._host.codec)
        self._host.take(sender, records, registers)


async def _read(reader: FrameReader, codec: Codec, frame_bytes_max: int) -> Envelope:
    frame = await reader.next()
    if frame is None:
        raise PeerError("malformed", "connection closed instead of an answer")
    return codec.decode(frame, frame_bytes_max, frame=True)


async def read_half(reader: FrameReader, codec: Codec, frame_bytes_max: int) -> tuple[str, Half]:
    """The peer's id, and its half of a state exchange.

    Raises:
        PeerError: the peer sent something else, or too much.
    """
    records: list[MemberRecord] = []
    registers: list[RegisterNews] = []

    for _ in range(CHUNKS_MAX):
        envelope = await _read(reader, codec, frame_bytes_max)
        if not isinstance(envelope.message, Exchange):
            raise PeerError("type", f"an exchange went on with {type(envelope.message).__name__}")
        records.extend(envelope.message.records)
        registers.extend(envelope.message.registers)
        if envelope.message.last:
            return envelope.sender, (tuple(records), tuple(registers))
    raise PeerError("size", f"an exchange of more than {CHUNKS_MAX} frames")
