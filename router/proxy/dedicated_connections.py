"""Unshared node connections for blocking commands and WATCH.

A transaction without WATCH needs no such connection. MULTI, the queued commands and EXEC are sent in one
piece over the shared connection, so no other client's command can come between them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from client.resp import encode_command
from client.topology import parse_address
from gossip.slots import slot_of
from node.commands import find_command
from node.engine.proxy.backends import SILENT, UNKNOWN, UNSENT, Backend
from node.engine.requests.reply import UNBLOCK_NOTE, UNBLOCKED, CommandError
from router.proxy.attempts import Attempts, timed_out
from router.proxy.crossslot import CROSSSLOT
from router.proxy.databases import are_wholes_used
from router.proxy.fan_out import all_succeeded, fewest, join_of
from router.proxy.node_connections import BROKEN, Identity, LoginRefused, NodeConnections, send_and_wait
from router.proxy.retries import (
    ASKING,
    POLL_INTERVAL_S,
    REFUSALS,
    Broken,
    Retries,
    final_reply,
    gather,
    refusal_among,
    with_asking,
)
from router.proxy.scripts import RUN_TEXTS
from router.proxy.suspect_requests import suspect_error

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from node.engine.sockets.pump import Pump
    from router.proxy.batches import Batches

NO_SLOT, SEVERAL_SLOTS = -1, -2  # as Client.take_transaction returns them
# Goes ahead of a blocking write, in one piece with it. If only this is answered, the write is waiting at the
# node. Every user may send HELLO.
RECEIPT: Final = encode_command("HELLO")

# A timeout is the last argument, in seconds. These have it first; STREAMS have it after BLOCK, in ms.
WAITS_FIRST: Final = frozenset({b"blmpop", b"bzmpop"})
STREAMS: Final = frozenset({b"xread", b"xreadgroup"})
COPIES: Final = frozenset({b"wait", b"waitaof"})
WHOLE_NUMBER: Final = re.compile(rb"0|[1-9]\d*")
DECIMAL: Final = re.compile(rb"(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?")
TIMEOUT_MAX: Final = 1e12


def one_slot(keys: Sequence[bytes], otherwise: int) -> int:
    """The slot that all these keys share.

    Args:
        otherwise: the result if there are no keys.
    Raises:
        CommandError: the keys hash to different slots.
    """
    slots = {slot_of(key) for key in keys}
    if len(slots) > 1:
        raise CommandError(CROSSSLOT)
    return slots.pop() if slots else otherwise


def slot_for(client: Client, keys: Sequence[bytes], otherwise: int) -> int:
    """`one_slot` for a client's keys. In a whole database, all keys are in that database's slot."""
    return one_slot(keys, otherwise) if client.home < 0 else client.home


def waits(words: Sequence[bytes]) -> bool:
    """Whether this command can block. A stream read blocks only with BLOCK."""
    return words[0].lower() not in STREAMS or _block_at(words) is not None


def _block_at(words: Sequence[bytes]) -> int | None:
    """The position of a stream read's timeout. The values of other options may be any word."""
    at, found = 1, None
    while at + 1 < len(words) and (option := words[at].lower()) != b"streams":
        if option == b"block":
            found = at + 1
        at += {b"group": 3, b"noack": 1}.get(option, 2)
    return found


def _last_entry_reads(words: Sequence[bytes]) -> dict[int, bytes]:
    """For the position of each `$` in an XREAD: the request for the last entry of its stream."""
    keys = list(_keys_of([list(words)])) if words[0].lower() == b"xread" else []
    places = enumerate(keys, len(words) - len(keys))
    return {at: encode_command("XREAD", "STREAMS", key, "+") for at, key in places if words[at] == b"$"}


def _last_id(reply: bytes) -> bytes:
    """The ID to read on from, given the reply to one of `_last_entry_reads`; `$` if that has failed."""
    if reply in BROKEN or reply.startswith(b"-"):
        return b"$"
    key_bytes, _, rest = reply.partition(b"$")[2].partition(b"\r\n")
    return rest[int(key_bytes) :].partition(b"$")[2].split(b"\r\n", 2)[1] if rest else b"0-0"


def shortened(words: list[bytes], passed_s: float) -> list[bytes]:
    """The same command, with its timeout reduced by `passed_s`. With infinity, it times out at once."""
    name = words[0].lower()
    at = _block_at(words) if name in STREAMS else 1 if name in WAITS_FIRST else len(words) - 1
    if at is None:
        return words
    unit = 1000 if name in STREAMS or name in COPIES else 1
    if not (WHOLE_NUMBER if unit > 1 else DECIMAL).fullmatch(words[at]):  # the node judges it
        return words
    left = float(words[at])
    if left > TIMEOUT_MAX or (left == 0 and passed_s < inf):  # perhaps an error, or no timeout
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
        backend.on_drained = Backend.half_close
    try:
        return await send_and_wait(backend, request, replies, on_answered, links.pacer)
    except trio.Cancelled:  # the client disconnected, so its command must not pop anything
        pump.close(backend, "its client has gone")
        raise


@dataclass(slots=True)
class Watch:
    """A client's WATCH: the connection on which it was sent, and its slot.

    Attributes:
        moved: its keys, if they were at the target of a key-by-key migration; otherwise empty.
    """

    backend: Backend
    slot: int
    identity: Identity
    moved: set[bytes]


@dataclass(slots=True)
class Wait:
    """A client's blocking command.

    Attributes:
        backends: the connections on which it waits now.
        unblocked_with_error: the mode of a CLIENT UNBLOCK; None without one.
    """

    backends: set[Backend] = field(default_factory=set)
    unblocked_with_error: bool | None = None

    def stop(self) -> None:
        """Ends the wait. A node that has already run the command still answers it."""
        for backend in self.backends:
            backend.half_close()

    def unblock(self, with_error: bool) -> None:
        self.unblocked_with_error = with_error
        self.stop()


class DedicatedConnections:
    """Lends node connections to single clients, for blocking commands and transactions with WATCH.

    Attributes:
        watched, awaited: the keys of each client that watches, or that waits in a blocking command.
    """

    def __init__(self, pump: Pump, retries: Retries, batches: Batches) -> None:
        self._pump = pump
        self._retries = retries
        self._batches = batches
        self._watches: dict[Client, Watch] = {}
        self._waits: dict[Client, Wait] = {}
        self.watched: dict[Client, set[bytes]] = {}
        self.awaited: dict[Client, Sequence[bytes]] = {}

    async def wait(
        self, client: Client, links: NodeConnections, keys: Sequence[bytes], words: list[bytes]
    ) -> bytes:
        """Runs a blocking command such as BLPOP. After a failover it blocks on at the new primary."""
        slot = slot_for(client, keys, client.id % 16_384)
        client.wrote_to(slot)
        if not waits(words):
            return await self._retries.ask(links, slot, encode_command(*words))
        reads = words[0].lower() == b"xread"
        with self._waiting(client, keys):
            return await self._wait_at(client, links, slot, words, None if reads or not keys else keys[0])

    async def count_copies(self, client: Client, links: NodeConnections, words: list[bytes]) -> bytes:
        """WAIT and WAITAOF: the smallest number among the shards to which the client has written."""
        ranges = links.routes.ranges
        wrote = {owner for first, last, owner in ranges if client.has_written(first, last)}
        slots = [slot for owner, slot in enumerate(links.routes.slots) if owner in wrote or not wrote]
        with self._waiting(client):
            replies = await gather([partial(self._wait_at, client, links, slot, words) for slot in slots])
        return fewest(replies) if replies else timed_out(0, 0)

    async def tell_all(self, links: NodeConnections, words: list[bytes]) -> bytes:
        """Sends a command to all primaries, on connections where no paused or running request is ahead."""

        async def tell(slot: int) -> bytes:
            backend = await self._borrow(links, slot, Attempts(links, self._retries.timeout_ms()))
            if isinstance(backend, bytes):
                return backend
            [reply] = await send_and_watch(self._pump, links, backend, encode_command(*words), 1)
            links.give_back(backend)
            return b"-ERR %b has gone\r\n" % backend.address.encode() if reply in BROKEN else reply

        replies = await gather([partial(tell, slot) for slot in links.routes.slots])
        return (join_of(words) or all_succeeded)(replies) if replies else timed_out(0, 0)

    def leaves(self, client: Client) -> None:
        """The client has closed its sending side. As at a node, it does not wait on: it may be gone."""
        if client in self._waits:
            self._waits[client].stop()

    @contextmanager
    def _waiting(self, client: Client, keys: Sequence[bytes] = ()) -> Iterator[None]:
        self._waits[client] = wait = Wait()
        self.awaited[client] = keys
        client.notes = notes = client.notes or {}
        notes[UNBLOCK_NOTE] = wait.unblock
        try:
            yield
        finally:
            del self._waits[client], self.awaited[client], notes[UNBLOCK_NOTE]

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
            Broken: the write may have run, and was not just waiting at a primary that has been replaced. Or
                the client has left, and the command would have to wait.
        """
        wait, reply = self._waits[client], b""
        begun_s, attempts = trio.current_time(), Attempts(links, self._retries.timeout_ms())
        while True:
            backend = await self._borrow(links, slot, attempts)
            if isinstance(backend, bytes):
                return backend
            target = attempts.target
            if takes_from is not None and self._retries.is_abandoned(attempts):
                links.give_back(backend)
                raise Broken
            if wait.unblocked_with_error:
                links.give_back(backend)
                return b"-%b\r\n" % UNBLOCKED.text
            sent_s, was_unblocked = trio.current_time(), wait.unblocked_with_error is not None
            request = encode_command(*shortened(words, inf if was_unblocked else sent_s - begun_s))
            asking, reads = [ASKING] * (target is not None), _last_entry_reads(words)
            ahead = [RECEIPT] * (takes_from is not None) + asking
            ahead += [each for read in reads.values() for each in (read, *asking)]
            *receipts, reply = await self._send(client, links, backend, [*ahead, request], words[0])
            # A second `$` would skip the entries that were added in between.
            found = dict(zip(reads, receipts[1::2] if asking else receipts, strict=False))
            words = [_last_id(found[at]) if at in found else word for at, word in enumerate(words)]
            if reply.startswith(REFUSALS):  # only the first refusal names the other node
                reply = refusal_among(found.values()) or reply
            is_stopped = client.leaves or (wait.unblocked_with_error is not None and not was_unblocked)
            if is_stopped or reply in BROKEN or reply.startswith(b"-UNBLOCKED "):
                self._pump.close(backend, "its wait has ended")
            else:
                links.give_back(backend)
            if reply not in BROKEN and not reply.startswith((*REFUSALS, b"-UNBLOCKED ")):
                return reply
            if reply in (UNKNOWN, SILENT) and client.leaves:
                raise Broken
            if reply in (UNKNOWN, SILENT) and takes_from is not None:
                if receipts[0] in BROKEN or target is not None:
                    raise Broken
                if not is_stopped and not await self._was_replaced(links, backend, takes_from, slot):
                    raise Broken
            if trio.current_time() - sent_s > POLL_INTERVAL_S:  # a node has let it wait
                attempts.restart()
            if not await attempts.again(reply):
                return attempts.timed_out(slot)

    async def _send(
        self, client: Client, links: NodeConnections, backend: Backend, commands: list[bytes], name: bytes
    ) -> list[bytes]:
        """Sends a blocking command and those ahead of it, so that `Wait.stop` can end it."""
        wait = self._waits[client]
        wait.backends.add(backend)
        client.hold_pushes(False)
        # Invalidations pass while it waits, but not the reply of a read.
        on_answered = partial(client.hold_pushes, True) if name.lower() == b"xread" else None
        try:
            return await send_and_watch(
                self._pump,
                links,
                backend,
                b"".join(commands),
                len(commands),
                half_closes=client.leaves,
                on_answered=on_answered,
            )
        finally:
            wait.backends.discard(backend)

    async def _was_replaced(self, links: NodeConnections, backend: Backend, key: bytes, slot: int) -> bool:
        """Waits until a node serves the key again. Returns whether that is another one than `backend`'s."""
        address, since_ms = parse_address(backend.address), links.pool.engine.monotonic_now_ms
        async with links.spares.turns(address):
            if links.owner(slot) in (address, None):
                await self._retries.ask(links, slot, encode_command("EXISTS", key), since_ms=since_ms)
        return links.owner(slot) != address

    async def _borrow(self, links: NodeConnections, slot: int, attempts: Attempts) -> Backend | bytes:
        """A connection for the next attempt, or an error reply after the timeout or a refused login."""
        try:
            return await links.spares.borrow_for(slot, attempts) or attempts.timed_out(slot)
        except LoginRefused as error:
            return error.reply

    # --- transactions ---------------------------------------------------------------------------------

    async def watch(self, client: Client, links: NodeConnections, keys: Sequence[bytes]) -> bytes:
        """WATCH, on a connection of its own until EXEC, DISCARD or UNWATCH."""
        if client.in_transaction:
            raise CommandError("ERR WATCH inside MULTI is not allowed")
        slot = slot_for(client, keys, NO_SLOT)
        request = encode_command("WATCH", *keys)
        watch = self._watches.get(client)
        if watch is not None:
            _check_database(watch, links.identity)
            if watch.slot != slot:
                raise CommandError(CROSSSLOT)
            self.watched[client].update(keys)
            if watch.backend.closing:
                return b"+OK\r\n"
            [reply] = await send_and_watch(self._pump, links, watch.backend, request, 1)
            if watch.moved or reply in BROKEN or reply.startswith(REFUSALS):
                self._pump.close(watch.backend, "not all keys can be watched")  # so EXEC aborts
                return b"+OK\r\n"
            return reply
        attempts = Attempts(links, self._retries.timeout_ms())
        while True:
            backend = await self._borrow(links, slot, attempts)
            if isinstance(backend, bytes):
                return backend
            if self._retries.is_abandoned(attempts):  # so is the transaction behind it
                links.give_back(backend)
                raise Broken
            target = attempts.target
            commands = [ASKING] * (target is not None) + [request]
            reply = (await send_and_watch(self._pump, links, backend, b"".join(commands), len(commands)))[-1]
            if reply.startswith(b"+"):
                self._watches[client] = Watch(backend, slot, links.identity, set(keys) if target else set())
                self.watched[client], client.is_watching = set(keys), True
                return reply
            links.give_back(backend)
            if reply not in BROKEN and not reply.startswith(REFUSALS):
                return reply
            if not await attempts.again(reply):
                return attempts.timed_out(slot)

    def unwatch(self, client: Client) -> None:
        """Ends the client's WATCH, if any."""
        watch, client.is_watching = self._watches.pop(client, None), False
        self.watched.pop(client, None)
        if watch is not None:
            self._pump.close(watch.backend, "nothing is watched any more")

    async def _check_flush(self, links: NodeConnections, queued: list[list[bytes]]) -> None:
        """At a node of 0.7, FLUSHDB of database 0 would empty the whole databases too."""
        layout = links.identity.layout
        if layout is None or links.identity.database or not links.routes.has_older_nodes:
            return
        flushes = any(words[0].lower() == b"flushdb" for words in queued)
        if flushes and await are_wholes_used(
            self._retries, links, layout.for_flush(links.pool.engine.database_layout)
        ):
            raise CommandError(
                "EXECABORT Transaction discarded because of: FLUSHDB inside MULTI would also empty the other"
                " databases; send it on its own"
            )

    async def execute(self, client: Client, links: NodeConnections) -> bytes:
        """EXEC."""
        if not client.in_transaction:
            raise CommandError("ERR EXEC without MULTI")
        watch = self._watches.get(client)
        try:
            if client.transaction_aborted:
                client.execute_transaction()  # raises the matching error
            slot, queued = client.take_transaction()
            if watch is None and slot == SEVERAL_SLOTS:
                return await self._batches.run(client, links, queued)
            if watch is not None and slot not in (NO_SLOT, watch.slot):
                raise CommandError(CROSSSLOT)
            if watch is not None:
                _check_database(watch, links.identity)
            queued = [_without_select(words, links.identity) for words in queued]
            await self._check_flush(links, queued)
            is_elsewhere = links.owner(max(slot, 0) if watch is None else watch.slot) != links.owner(0)
            if is_elsewhere and any(words[0].lower() == b"pubsub" for words in queued):
                raise CommandError(
                    "EXECABORT Transaction discarded because of: the shard of its keys does not have the"
                    " router's subscribers; send PUBSUB on its own"
                )
            commands = [encode_command(*words) for words in ([b"MULTI"], *queued, [b"EXEC"])]
            for name, *arguments in queued:
                if name.lower() in RUN_TEXTS:
                    links.pool.scripts.run(arguments[0])
                elif name.lower() == b"script" and len(arguments) == 2 and arguments[0].lower() == b"load":
                    links.pool.scripts.run(arguments[1])  # for the other nodes
            if client.lead is not None:
                commands.insert(0, client.lead)
                client.lead = None
            request, count = b"".join(commands), len(commands)
            if watch is None:
                return await self._retries.ask(links, max(slot, 0), request, count)
            # The watching connection can change neither its user nor its protocol.
            changed = (watch.identity.name, watch.identity.resp) != (links.identity.name, links.identity.resp)
            if watch.backend.closing or changed:
                return _nothing_done(client)
            if watch.moved and watch.moved.issuperset(_keys_of(queued)):  # any other may be at the source
                request, count = with_asking(links, request), count + 1
            links.pool.scripts.ensure_scripts(watch.backend, request)
            replies = await send_and_watch(self._pump, links, watch.backend, request, count)
            if replies[-1] == UNSENT:
                return _nothing_done(client)
            if replies[-1] in BROKEN:
                if error := suspect_error(queued):
                    return error
                raise Broken
            if watch.identity == links.identity:  # otherwise it is not fit for the clients of these links
                del self._watches[client]
                links.give_back(watch.backend)  # EXEC ends the watch, whatever its reply
            else:
                links.is_untracked = True
            return _nothing_done(client) if refusal_among(replies) else final_reply(replies)
        finally:
            self.unwatch(client)


def _check_database(watch: Watch, now: Identity) -> None:
    """Refuses a change of database after WATCH, because the watching connection cannot switch."""
    if (watch.identity.database, watch.identity.whole) != (now.database, now.whole):
        raise CommandError("ERR SELECT between WATCH and EXEC does not work through a router: SELECT first")


def _without_select(words: list[bytes], identity: Identity) -> list[bytes]:
    """A queued command as the node gets it. SELECT must not change a connection that clients share."""
    if words[0].lower() != b"select":
        return words
    if words[1] == b"%d" % identity.database:
        return identity.selection
    raise CommandError("EXECABORT SELECT inside MULTI does not work through a router: SELECT first")


def _keys_of(commands: list[list[bytes]]) -> Iterator[bytes]:
    for words in commands:
        spec = find_command(words)
        yield from () if spec is None else (words[at] for at in spec.key_positions(words))


def _nothing_done(client: Client) -> bytes:
    """The null reply of an aborted EXEC: a watched key has changed, or may have."""
    return b"*-1\r\n" if client.resp == 2 else b"_\r\n"
