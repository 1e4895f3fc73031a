"""A connection to one node, and a cluster client that reports the exact outcome of each write.

Ordinary clients retry until a write succeeds and tell the caller so. A checker needs the opposite: every
attempt answered with exactly one of *acknowledged*, *not applied*, *unknown*, and the last two never blurred:

    the server answered OK                                        acknowledged
    nothing was sent, or the server refused before it executed    not applied
    it was sent and no answer came                                unknown

A `Connection` belongs to one task. A request cut short by a timeout or a cancellation leaves an answer on its
way that nobody waits for, so the connection is closed then: replies never shift.
"""

import enum
import math
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from types import TracebackType
from typing import Final, Self

import trio

from client.errors import Obstacle, Reason, reason_of
from client.login import present_login
from client.resp import ErrorReply, ProtocolError, Reply, ReplyParser, encode_command
from client.tls import (
    Stream,
    close_at_once,
    descriptor_of,
    failure_obstacle,
    failure_reason,
    is_closed_by_peer,
    open_stream,
)
from client.topology import Address, BadView, SlotMap, SlotRange, moved_target, parse_slots
from foundation.slots import SLOT_COUNT, slot_of

TIMEOUT_MS: Final = 5_000  # default for connecting, and for each reply
RECEIVE_BYTES: Final = 64 * 1024
RECEIVE_BYTES_MAX: Final = 1 << 20  # within a long reply
TURN_BYTES: Final = 1024  # of numbers, these take a quarter of a millisecond to parse
REDIRECTS_MAX: Final = 5
NO_CLUSTER: Final = "ERR This instance has cluster support disabled"
_CLUSTER: Final = re.compile(rb"\*\d+\r\n\$7\r\ncluster\r\n", re.IGNORECASE)
# Errors that a server gives before it executes anything. An error that is not listed counts as unknown.
# This holds for commands with keys. The voters may decide a change of the whole cluster despite its error.
REFUSALS: Final = frozenset(
    {
        "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "CROSSSLOT", "LOADING", "READONLY", "MASTERDOWN",
        "NOREPLICAS", "OOM", "MISCONF", "NOAUTH", "NOPERM", "WRONGTYPE", "BUSY",
    }
)  # fmt: skip


class NoAnswer(Exception):
    """A node did not reply. The subclass tells whether the command may have run."""


class NotConnected(NoAnswer):
    """No connection could be made; nothing was sent."""


class ConnectionLost(NoAnswer):
    """The connection broke or fell silent after a request was sent; whether it was executed is unknown."""


class WriteOutcome(enum.Enum):
    ACKNOWLEDGED = "acknowledged"
    NOT_APPLIED = "not applied"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The outcome of one write, and its reason (an error text, or what happened to the connection)."""

    outcome: WriteOutcome
    detail: str = ""
    reply: Reply = field(default=None, compare=False)  # the last one, if any came


class Connection:
    """One connection to one node; requests one after another or in a pipeline.

    Attributes:
        on_received: called with the size of each piece of a reply. If it raises, the connection is closed.
        turns: shared by connections that parse their replies in small pieces, one at a time, because the
            process serves clients too. None: a reply is parsed at once.
    """

    def __init__(self, stream: Stream, address: Address, timeout_ms: float = TIMEOUT_MS) -> None:
        self.address = address
        self._timeout_ms = timeout_ms
        self._stream = stream
        self._parser = ReplyParser()
        self.usable = True
        self.on_received: Callable[[int], object] | None = None
        self.turns: trio.Lock | None = None

    @classmethod
    async def open(cls, address: Address, timeout_ms: float = TIMEOUT_MS) -> Self:
        """Connects, with TLS if configured (tls.py), and authenticates (login.py).

        This is for long-lived connections; call.py has the short-lived ones.

        Args:
            timeout_ms: for connecting, and for each request that has no timeout of its own.
        Raises:
            NotConnected: refused, unreachable, no answer within `timeout_ms`, or a wrong password.
        """
        try:
            with trio.fail_after(timeout_ms / 1000):
                stream = await open_stream(address.host, address.port)
        except trio.TooSlowError:
            text = f"{address} does not accept a connection within {timeout_ms:.0f} ms"
            raise NotConnected(Reason(text, Obstacle.TIMEOUT)) from None
        except OSError as error:
            text = f"{address}: {failure_reason(error)}"
            raise NotConnected(Reason(text, failure_obstacle(error))) from None
        made = cls(stream, address, timeout_ms)
        if words := present_login().words():
            try:
                answer = await made.request(*words, timeout_ms=timeout_ms)
            except ConnectionLost as error:
                raise NotConnected(reason_of(error)) from None
            # Where no password is wanted, ours does no harm.
            if isinstance(answer, ErrorReply) and answer.code == "WRONGPASS":
                made.abandon()
                raise NotConnected(f"{address}: {answer.text}")
        return made

    async def request(self, *words: bytes | str | int, timeout_ms: float | None = None) -> Reply:
        """Sends one command and waits for its reply. An error reply is returned, not raised.

        Raises:
            ConnectionLost: closed, reset or silent for `timeout_ms`; the connection is closed.
        """
        return (await self.pipeline([encode_command(*words)], timeout_ms=timeout_ms))[0]

    async def pipeline(self, commands: Sequence[bytes], *, timeout_ms: float | None = None) -> list[Reply]:
        """Sends encoded commands in one piece and waits for as many replies.

        A member of a group without cluster mode refuses CLUSTER, and gets it again as GRAPEVINE CLUSTER.

        Raises:
            ConnectionLost: closed, reset or silent for `timeout_ms`; the connection is closed.
        """
        timeout_ms = self._timeout_ms if timeout_ms is None else timeout_ms
        replies = await self._exchange(commands, timeout_ms)
        refused = [
            at
            for at, reply in enumerate(replies)
            if isinstance(reply, ErrorReply) and reply.text == NO_CLUSTER and _CLUSTER.match(commands[at])
        ]
        if refused:
            again = await self._exchange([_for_members(commands[at]) for at in refused], timeout_ms)
            for at, reply in zip(refused, again, strict=True):
                if not (isinstance(reply, ErrorReply) and reply.text.startswith("ERR unknown command")):
                    replies[at] = reply
        return replies

    async def sample_keys(self, *words: bytes | str | int, count: int, timeout_ms: float) -> list[Reply]:
        """The first replies to a command that goes on answering, as MONITOR does. The connection is closed.

        Args:
            count: enough replies; there may be some more.
            timeout_ms: returns then with what has come.
        """
        replies: list[Reply] = []
        try:
            with trio.move_on_after(timeout_ms / 1000):
                await self._stream.send_all(encode_command(*words))
                while len(replies) < count and (data := await self._stream.receive_some(RECEIVE_BYTES)):
                    replies += self._parser.feed(data)
        except trio.BrokenResourceError, trio.ClosedResourceError, ProtocolError:
            pass  # what has come is as good as any part
        finally:
            self.abandon()
        return replies

    async def _exchange(self, commands: Sequence[bytes], timeout_ms: float) -> list[Reply]:
        whole = False
        replies: list[Reply] = []
        wanted_bytes = RECEIVE_BYTES
        try:
            with trio.fail_after(timeout_ms / 1000) as limit:
                await self._stream.send_all(b"".join(commands))
                while len(replies) < len(commands):
                    data = await self._stream.receive_some(wanted_bytes)
                    if not data:
                        text = f"{self.address} closed the connection{_last_words(replies)}"
                        raise ConnectionLost(Reason(text, Obstacle.CLOSED))
                    if len(data) == wanted_bytes:
                        wanted_bytes = min(4 * wanted_bytes, RECEIVE_BYTES_MAX)
                    if self.on_received is not None:
                        self.on_received(len(data))
                    if self.turns is None:
                        replies += self._parser.feed(data)
                    else:
                        replies += await self._parse_in_turns(bytes(data), self.turns, limit)
            whole = len(replies) == len(commands)
        except trio.TooSlowError:
            text = f"{self.address} did not answer within {timeout_ms:.0f} ms"
            raise ConnectionLost(Reason(text, Obstacle.TIMEOUT)) from None
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            cause = error.__cause__
            reason = failure_reason(cause) if isinstance(cause, OSError) else "the connection broke"
            text = f"{self.address}: {reason}{_last_words(replies)}"
            raise ConnectionLost(Reason(text, failure_obstacle(error))) from None
        except ProtocolError as error:
            raise ConnectionLost(f"{self.address}: {error}") from None
        finally:
            if not whole:  # also when we were cancelled: answers may still be on their way
                self.abandon()
        if not whole:
            raise ConnectionLost(f"{self.address} sent more replies than were asked for")
        return replies

    async def _parse_in_turns(self, data: bytes, turns: trio.Lock, limit: trio.CancelScope) -> list[Reply]:
        """The wait for a turn is not the server's fault, so it does not count against the time `limit`."""
        left_s = limit.deadline - trio.current_time()
        limit.deadline = math.inf

        replies: list[Reply] = []
        for at in range(0, len(data), TURN_BYTES):
            async with turns:
                replies += self._parser.feed(data[at : at + TURN_BYTES])

        limit.deadline = trio.current_time() + left_s
        return replies

    @property
    def closed_by_peer(self) -> bool:
        """Whether the node ended the connection while it was idle."""
        return is_closed_by_peer(self._stream)

    @property
    def descriptor(self) -> int:
        """That of its socket, for a forked child that goes on with the connection."""
        return descriptor_of(self._stream)

    def abandon(self) -> None:
        """Closes at once, without waiting for anything."""
        self.usable = False
        close_at_once(self._stream)


def _last_words(replies: Sequence[Reply]) -> str:
    """A server that refuses a connection, as at maxclients, sends one error and closes."""
    return f" after: {replies[0].text}" if len(replies) == 1 and isinstance(replies[0], ErrorReply) else ""


def _for_members(command: bytes) -> bytes:
    """CLUSTER ... as GRAPEVINE CLUSTER ..."""
    count, _, words = command.removeprefix(b"*").partition(b"\r\n")
    return b"*%d\r\n$9\r\nGRAPEVINE\r\n%b" % (int(count) + 1, words)


class ClusterClient:
    """Follows a cluster from any of its members. One task uses it at a time.

    Args:
        seeds: addresses to begin with, and to come back to when nobody else answers.
        op_timeout_ms: for one request, from its first byte to its reply.
        refresh_interval_ms: the map is not asked for more often than this, however much fails.
    """

    def __init__(
        self, seeds: Iterable[Address], *, op_timeout_ms: float = 250.0, refresh_interval_ms: float = 25.0
    ) -> None:
        self.seeds = tuple(seeds)
        self.op_timeout_ms = op_timeout_ms
        self.slots = SlotMap()
        self._refresh_interval_ms = refresh_interval_ms
        self._next_refresh_at = 0.0
        self._turn = 0
        self._connections: dict[Address, Connection] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        for connection in self._connections.values():
            connection.abandon()
        self._connections.clear()
        # The next use may be in another trio.run, whose clock starts at a random time.
        self._next_refresh_at = 0.0

    async def connection(self, address: Address) -> Connection:
        """The open connection to `address`, or a new one.

        Raises:
            NotConnected: see Connection.open.
        """
        known = self._connections.get(address)
        if known is not None and known.usable:
            return known
        fresh = await Connection.open(address, self.op_timeout_ms)
        self._connections[address] = fresh
        return fresh

    async def _take_turn(self) -> None:
        await trio.sleep_until(self._next_refresh_at)
        self._next_refresh_at = trio.current_time() + self._refresh_interval_ms / 1000

    async def refresh(self) -> bool:
        """Asks one member after another for the slots until one answers. False: nobody did."""
        await self._take_turn()
        candidates = list(dict.fromkeys([*self.slots.known, *self.seeds]))
        self._turn += 1  # a different first choice each time: a frozen member must not cost every refresh
        for index in range(len(candidates)):
            address = candidates[(index + self._turn) % len(candidates)]
            if await self._learn_from(address):
                return True
        return False

    async def _learn_from(self, address: Address) -> bool:
        try:
            connection = await self.connection(address)
            reply = await connection.request("CLUSTER", "SLOTS", timeout_ms=self.op_timeout_ms)
            ranges = parse_slots(reply, address)
        except NoAnswer, BadView:
            return False
        if ranges:
            self.slots.learn(ranges)
        return bool(ranges)

    async def write(self, *words: bytes | str | int, key: bytes) -> WriteResult:
        """Sends one write to the owner of `key`, following redirections, and returns its outcome.

        It is sent again only after an answer that proves it was not executed. After a failure the map is
        refreshed, so that the next write has a better chance; this one is not repeated.
        """
        command = encode_command(*words)
        slot = slot_of(key)
        if self.slots.owner(slot) is None:
            await self.refresh()
        address, asking, moved = self.slots.owner(slot), False, False
        for _ in range(REDIRECTS_MAX):
            if address is None:
                await self.refresh()
                return WriteResult(WriteOutcome.NOT_APPLIED, f"slot {slot} has no known owner")
            try:
                connection = await self.connection(address)
                commands = [encode_command("ASKING"), command] if asking else [command]
                reply = (await connection.pipeline(commands, timeout_ms=self.op_timeout_ms))[-1]
            except NotConnected as error:
                await self.refresh()
                return WriteResult(WriteOutcome.NOT_APPLIED, reason_of(error))
            except ConnectionLost as error:
                await self.refresh()
                return WriteResult(WriteOutcome.UNKNOWN, reason_of(error))
            if not isinstance(reply, ErrorReply):
                if moved:  # other slots have moved too, and their old owner may be about to stop
                    await self._learn_from(address)
                return WriteResult(WriteOutcome.ACKNOWLEDGED, reply=reply)
            if reply.code not in ("MOVED", "ASK"):
                await self.refresh()
                outcome = WriteOutcome.NOT_APPLIED if reply.code in REFUSALS else WriteOutcome.UNKNOWN
                return WriteResult(outcome, f"{address}: {reply.text}", reply)
            try:
                slot, address = moved_target(reply.text, address)
            except BadView as error:
                return WriteResult(WriteOutcome.NOT_APPLIED, reason_of(error))
            asking = reply.code == "ASK"
            if not asking:
                self.slots.moved(slot, address)
                moved = True
        await self.refresh()
        return WriteResult(
            WriteOutcome.NOT_APPLIED, f"slot {slot}: still redirected after {REDIRECTS_MAX} attempts", reply
        )

    async def read_all(
        self, keys: Sequence[bytes], *, batch: int = 200, limit_ms: float = 30_000.0
    ) -> dict[bytes, bytes | None]:
        """GET of every key, in pipelines per owner; what cannot be read is asked again until `limit_ms`.

        Reading changes nothing, so unlike a write it may be repeated.

        Raises:
            TimeoutError: some keys could not be read at all; the last reason is in the text.
        """
        found: dict[bytes, bytes | None] = {}
        deadline = trio.current_time() + limit_ms / 1000
        missing = list(keys)
        reason = "never asked"
        while missing:
            groups: dict[Address | None, list[bytes]] = {}
            for key in missing:
                groups.setdefault(self.slots.owner(slot_of(key)), []).append(key)
            missing = []
            for address, group in groups.items():
                for start in range(0, len(group), batch):
                    part = group[start : start + batch]
                    unread, why = await self._read_part(address, part, found)
                    missing += unread
                    reason = why or reason
            if missing:
                if trio.current_time() >= deadline:
                    raise TimeoutError(
                        f"{len(missing)} of {len(keys)} keys could not be read within "
                        f"{limit_ms / 1000:.0f} s: {reason}"
                    )
                await self.refresh()
        return found

    async def _read_part(
        self, address: Address | None, part: list[bytes], found: dict[bytes, bytes | None]
    ) -> tuple[list[bytes], str]:
        """One pipeline of GETs; answers go to `found`. Returns the keys left unread, and why."""
        if address is None:
            return part, "no owner is known"
        try:
            connection = await self.connection(address)
            # a pipeline takes longer than one operation: each waits for those before it
            replies = await connection.pipeline(
                [encode_command("GET", key) for key in part], timeout_ms=self.op_timeout_ms * 8
            )
        except NoAnswer as error:
            return part, str(error)
        unread, why = [], ""
        for key, reply in zip(part, replies, strict=True):
            if reply is None or isinstance(reply, bytes):
                found[key] = reply
            else:
                unread.append(key)
                why = reply.text if isinstance(reply, ErrorReply) else f"{address} answers GET with {reply!r}"
        return unread, why


class EndpointClient(ClusterClient):
    """A client for one address that forwards to the current primary (router-primary-port).

    Like a client without cluster support, it reconnects after a disconnect and fetches no slot map.
    """

    def __init__(self, endpoint: Address, *, op_timeout_ms: float = 250.0) -> None:
        super().__init__([endpoint], op_timeout_ms=op_timeout_ms)
        self.slots.learn([SlotRange(0, SLOT_COUNT - 1, endpoint, ())])

    async def refresh(self) -> bool:
        """There is nothing to learn; waits as long as the next look would have."""
        await self._take_turn()
        return True
