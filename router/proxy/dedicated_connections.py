"""Unshared node connections for blocking commands, and for those that must not wait behind others.

If a connection is idle, the first attempt is compiled (node/engine/proxy/blocking_commands.pyx).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from client.resp import encode_command
from client.topology import parse_address
from foundation.slots import slot_of
from node.command_facts import WHILE_WAITING, Timeout
from node.commands import find_command
from node.engine.proxy.backends import SILENT, UNKNOWN, UNSENT, Backend
from node.engine.proxy.blocking_commands import block_without_task, receipt_for
from node.engine.requests.reply import UNBLOCKED
from router.proxy.attempts import Attempts, timed_out
from router.proxy.crossslot import CrossSlot
from router.proxy.fan_out import all_succeeded, join_of
from router.proxy.node_connections import BROKEN, LoginRefused, NodeConnections, send_and_wait
from router.proxy.request import Request
from router.proxy.retries import (
    ASKING,
    POLL_INTERVAL_S,
    REFUSALS,
    SILENCE,
    Broken,
    Retries,
    gather,
    refusal_among,
)

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from node.engine.proxy.pump import ProxyPump
    from node.engine.sockets.pump import Pump

WHOLE_NUMBER: Final = re.compile(rb"0|[1-9]\d*")
DECIMAL: Final = re.compile(rb"(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?")
TIMEOUT_MAX: Final = 1e12
_QUEUED_NOTE: Final = "queued"  # in Session.notes: the _Since of a command whose turn has come


def one_slot(keys: Sequence[bytes], otherwise: int) -> int:
    """The slot that all these keys share.

    Args:
        otherwise: the result if there are no keys.
    Raises:
        CrossSlot: the keys hash to different slots.
    """
    slots = {slot_of(key) for key in keys}
    if len(slots) > 1:
        raise CrossSlot
    return slots.pop() if slots else otherwise


def slot_for(client: Client, keys: Sequence[bytes], otherwise: int) -> int:
    """`one_slot` for a client's keys. In a whole database, all keys are in that database's slot."""
    return one_slot(keys, otherwise) if client.home < 0 else client.home


def _timeout_of(words: Sequence[bytes]) -> Timeout | None:
    spec = find_command(words)
    return None if spec is None else spec.timeout


def _may_wait_on(words: Sequence[bytes]) -> bool:
    spec = find_command(words)
    return spec is not None and spec.retry == WHILE_WAITING


def waits(words: Sequence[bytes]) -> bool:
    """Whether this command can block. A stream read blocks only with BLOCK."""
    return _timeout_of(words) != "block_ms" or _block_at(words) is not None


def _block_at(words: Sequence[bytes]) -> int | None:
    """The position of a stream read's timeout. The values of other options may be any word."""
    at = 1
    found = None
    while at + 1 < len(words) and (option := words[at].lower()) != b"streams":
        if option == b"block":
            found = at + 1
        at += {b"group": 3, b"noack": 1}.get(option, 2)
    return found


def _last_entry_reads(words: Sequence[bytes]) -> dict[int, bytes]:
    """For the position of each `$` in an XREAD: the request for the last entry of its stream."""
    keys = list(keys_of([list(words)])) if words[0].lower() == b"xread" else []
    places = enumerate(keys, len(words) - len(keys))
    return {at: encode_command("XREAD", "STREAMS", key, "+") for at, key in places if words[at] == b"$"}


def _last_id(reply: bytes) -> bytes:
    """The ID to read on from, given the reply to one of `_last_entry_reads`; `$` if that has failed."""
    if reply in BROKEN or reply.startswith(b"-"):
        return b"$"
    key_bytes, _, rest = reply.partition(b"$")[2].partition(b"\r\n")
    return rest[int(key_bytes) :].partition(b"$")[2].split(b"\r\n", 2)[1] if rest else b"0-0"


def _timeout_place(words: Sequence[bytes]) -> tuple[int, int] | None:
    """The position of a command's timeout, and its units in a second. None if the node must judge it."""
    timeout = _timeout_of(words)
    at = _block_at(words) if timeout == "block_ms" else 1 if timeout == "first_s" else len(words) - 1
    unit = 1000 if timeout in ("block_ms", "last_ms") else 1
    if at is None or not (WHOLE_NUMBER if unit > 1 else DECIMAL).fullmatch(words[at]):
        return None
    return at, unit


def blocks_ms(words: Sequence[bytes]) -> float:
    """How long a node may let this blocking command wait. It may be infinite."""
    if (place := _timeout_place(words)) is None:
        return inf
    at, unit = place
    return float(words[at]) * 1000 / unit or inf


def shortened(words: list[bytes], passed_s: float) -> list[bytes]:
    """The same command, with its timeout reduced by `passed_s`. With infinity, it times out at once."""
    if (place := _timeout_place(words)) is None:
        return words
    at, unit = place
    left = float(words[at])
    waits_for_ever = left == 0 and passed_s < inf
    if waits_for_ever or left > TIMEOUT_MAX:  # the node may refuse such a number
        return words
    left = max(left - passed_s * unit, 0.001 * unit)
    return [*words[:at], b"%d" % left if unit > 1 else b"%.3f" % left, *words[at + 1 :]]


async def send_and_watch(
    pump: Pump,
    links: NodeConnections,
    backend: Backend,
    request: bytes,
    replies: int,
    *,
    half_closes: bool = False,
    on_answered: Callable[[], None] | None = None,
) -> list[bytes]:
    """`send_and_wait` on a borrowed connection. The pool ends it if its primary is replaced."""
    if half_closes:
        backend.on_drained = lambda _: backend.half_close()
    try:
        return await send_and_wait(backend, request, replies, on_answered, links.pacer)
    except trio.Cancelled:  # the client disconnected, so its command must not pop anything
        pump.close(backend, "its client has gone")
        raise


async def borrow(links: NodeConnections, slot: int, attempts: Attempts) -> Backend | bytes:
    """A connection for the next attempt, or an error reply after the timeout or a refused login."""
    try:
        return await links.spares.borrow_for(slot, attempts) or attempts.timed_out(slot)
    except LoginRefused as error:
        return error.reply


def keys_of(commands: Iterable[list[bytes]]) -> Iterator[bytes]:
    """The keys of these commands."""
    for words in commands:
        spec = find_command(words)
        yield from () if spec is None else (words[at] for at in spec.key_positions(words))


class WaitsOn(Exception):
    """Ends the task of a blocking command without a reply: it waits at a node, or for a connection.

    The tasks of thousands of waiting clients would take most of the router's memory, and long collections.
    """


class _Since(NamedTuple):
    """When a command's own timeout has begun, and when the router's."""

    arrived_ms: int
    served_ms: int


class _Attempt(NamedTuple):
    """`was_unblocked`: CLIENT UNBLOCK came before it, so it was sent to time out at once."""

    backend: Backend
    replies: list[bytes]
    sent_ms: int
    was_unblocked: bool = False


class DedicatedConnections:
    """Lends node connections to single clients. Each public method returns the encoded reply.

    Args:
        answer: starts a new task for a request.
    """

    def __init__(self, pump: ProxyPump, retries: Retries, answer: Callable[[Request], None]) -> None:
        self._answer = answer
        self._pump = pump
        self._retries = retries
        self.parked: dict[Client, trio.Event] = {}  # their blocking commands await a change of their database

    def resume_parked(self) -> None:
        """Call it when the databases that change their kind are others."""
        for woken in self.parked.values():
            woken.set()

    async def _park(self, client: Client) -> None:
        try:
            while client.database_number in client.engine.changing_databases:
                self.parked[client] = trio.Event()
                await self.parked[client].wait()
        finally:
            del self.parked[client]

    async def wait(self, request: Request) -> bytes:
        """Runs a blocking command such as BLPOP. A read or a plain pop outlasts a failover."""
        client, links, _, words = request
        keys = list(keys_of([words]))
        slot = slot_for(client, keys, client.id % 16_384)
        client.wrote_to(slot)
        is_new = client.node_wait is None
        if is_new and not waits(words):
            return await self._retries.ask(links, slot, encode_command(*words))

        client.begin_wait(words)
        if is_new and links.spares.is_crowded(owner := links.owner(slot)):
            links.spares.join_crowd(owner, partial(self._on_turn, request, client.engine.monotonic_now_ms))
            raise WaitsOn

        reads = words[0].lower() == b"xread"
        return await self._wait_at(client, links, slot, words, None if reads or not keys else keys[0])

    def _on_turn(self, request: Request, arrived_ms: int, served_ms: int) -> None:
        """A queue that moves does not time out."""
        client = request.client
        client.notes = notes = client.notes or {}
        notes[_QUEUED_NOTE] = _Since(arrived_ms, max(arrived_ms, served_ms))
        self._answer(request)

    def _end_queueing(self, client: Client) -> _Since:
        """Raises Broken if the client has left in the crowd, because its pop would take a later job."""
        now_ms = client.engine.monotonic_now_ms
        since: _Since | None = (client.notes or {}).pop(_QUEUED_NOTE, None)
        if since is not None and self._pump.has_left(client):
            raise Broken
        return since or _Since(now_ms, now_ms)

    async def tell_all(self, links: NodeConnections, words: list[bytes]) -> bytes:
        """Sends a command to all primaries, on connections where no paused or running request is ahead."""

        async def tell(slot: int) -> bytes:
            backend = await borrow(links, slot, Attempts(links, self._retries.timeout_ms()))
            if isinstance(backend, bytes):
                return backend
            [reply] = await send_and_watch(self._pump, links, backend, encode_command(*words), 1)
            links.give_back(backend)
            return b"-ERR %b has gone\r\n" % backend.address.encode() if reply in BROKEN else reply

        replies = await gather([partial(tell, slot) for slot in links.routes.shard_slots])
        return (join_of(words) or all_succeeded)(replies) if replies else timed_out(0, 0)

    async def _wait_at(
        self,
        client: Client,
        links: NodeConnections,
        slot: int,
        words: list[bytes],
        takes_from: bytes | None = None,
    ) -> bytes:
        """Runs a blocking command at the node that has its keys, and resends it if that changes.

        Args:
            takes_from: a key of the command, if it is a write.
        Raises:
            Broken: the write may have run, and was no plain pop that waited at a primary which has been
                replaced. Or the client has left, and the command would have to wait.
            WaitsOn: it has reached a new node.
        """
        wait = client.node_wait
        first = client.take_attempt()
        engine = client.engine
        if wait is None:  # the client has gone
            raise Broken

        since = self._end_queueing(client)
        begun_ms = since.arrived_ms if first is None else first.sent_ms
        attempts = Attempts(links, self._retries.timeout_ms(), since_ms=since.served_ms)
        words = list(words)
        failed_at: set[str] = set()
        while True:
            attempt: _Attempt | bytes
            if first is None and client.database_number in engine.changing_databases:
                await self._park(client)
                links = client.pool.links
                slot = slot_for(client, list(keys_of([words])), slot)
                client.wrote_to(slot)
                attempts = Attempts(links, self._retries.timeout_ms(), why=UNSENT)
                failed_at = set()

            if first is None:
                attempt = await self._attempt(
                    client,
                    links,
                    slot,
                    words,
                    attempts,
                    begun_ms,
                    writes=takes_from is not None,
                    failed_at=failed_at,
                )
            else:
                attempt = _Attempt(first.backend, first.replies, first.sent_ms)
                first = None
            if isinstance(attempt, bytes):
                return attempt

            # The connection goes back to the pool, unless a command may still wait on it.
            backend, (*receipts, reply), sent_ms, was_unblocked = attempt
            wait.backends.remove(backend)
            is_stopped = client.leaves or (wait.unblocked_with_error is not None and not was_unblocked)
            was_cut_short = reply in BROKEN or reply.startswith(b"-UNBLOCKED ")
            if is_stopped or was_cut_short:
                self._pump.close(backend, "its wait has ended")
            else:
                links.give_back(backend)

            # Decide whether the command may be sent again.
            if not was_cut_short and not reply.startswith(REFUSALS):
                return reply
            if reply == SILENT:
                return SILENCE % (slot, self._retries.timeout_ms())
            if reply == UNKNOWN and client.leaves:
                raise Broken
            if reply == UNKNOWN and takes_from is not None:
                was_waiting = receipts[0] not in BROKEN and attempts.target is None
                if not (was_waiting and _may_wait_on(words)):
                    raise Broken
                if not is_stopped and not await self._was_replaced(links, backend, takes_from, slot):
                    raise Broken

            if engine.monotonic_now_ms - sent_ms > POLL_INTERVAL_S * 1000:  # a node has let it wait
                attempts.restart()
            failed_at.add(backend.address)
            if not await attempts.again(reply, at_once=str(links.owner(slot)) not in failed_at):
                return attempts.timed_out(slot)

    async def _attempt(
        self,
        client: Client,
        links: NodeConnections,
        slot: int,
        words: list[bytes],
        attempts: Attempts,
        begun_ms: int,
        *,
        writes: bool,
        failed_at: set[str],
    ) -> _Attempt | bytes:
        """Sends a blocking command once, or returns the error that ends it. Puts IDs for `$` into `words`."""
        backend = await borrow(links, slot, attempts)
        wait = client.node_wait
        if isinstance(backend, bytes):
            return backend

        resends_write = writes and attempts.has_failed
        if wait is None or (resends_write and self._pump.has_left(client)):
            links.give_back(backend)
            raise Broken
        if wait.unblocked_with_error:
            links.give_back(backend)
            return b"-%b\r\n" % UNBLOCKED.text

        sent_ms = client.engine.monotonic_now_ms
        was_unblocked = wait.unblocked_with_error is not None
        asking = [ASKING] * (attempts.target is not None)
        reads = _last_entry_reads(words)
        commands = [receipt_for(client)] * writes + asking
        commands += [each for read in reads.values() for each in (read, *asking)]
        sent = shortened(words, inf if was_unblocked else (sent_ms - begun_ms) / 1000)
        commands.append(encode_command(*sent))
        wait.backends.append(backend)

        # The next task would begin the timeout anew, so this one stays with a node that has failed it.
        is_plain = writes and not (asking or was_unblocked or client.leaves or links.identity.tracking)
        if is_plain and backend.address not in failed_at:
            block_without_task(client, backend, sent, commands)
            raise WaitsOn

        client.hold_pushes(False)
        # Invalidations pass while it waits, but not the reply of a read.
        on_answered = partial(client.hold_pushes, True) if words[0].lower() == b"xread" else None
        replies = await send_and_watch(
            self._pump,
            links,
            backend,
            b"".join(commands),
            len(commands),
            half_closes=client.leaves,
            on_answered=on_answered,
        )

        found = dict(zip(reads, replies[1::2] if asking else replies, strict=False))
        for at, entry in found.items():  # a second `$` would skip the entries that were added in between
            words[at] = _last_id(entry)
        if replies[-1].startswith(REFUSALS):  # only the first refusal names the other node
            replies[-1] = refusal_among(found.values()) or replies[-1]
        return _Attempt(backend, replies, sent_ms, was_unblocked)

    async def _was_replaced(self, links: NodeConnections, backend: Backend, key: bytes, slot: int) -> bool:
        """Waits until a node serves the key again. Returns whether that is another one than `backend`'s."""
        address = parse_address(backend.address)
        since_ms = links.pool.engine.monotonic_now_ms
        async with links.spares.turns(address):
            if links.owner(slot) in (address, None):
                await self._retries.ask(links, slot, encode_command("EXISTS", key), since_ms=since_ms)
        return links.owner(slot) != address
