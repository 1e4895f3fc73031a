"""WATCH and EXEC in the rare cases, and after a failed first attempt (node/engine/proxy/transactions.pyx)."""

from __future__ import annotations

from collections.abc import Sequence
from io import BytesIO
from typing import TYPE_CHECKING, Final

from client.resp import encode_array, encode_command
from node.commands import find_command
from node.engine.proxy.backends import SILENT, UNSENT, Backend
from node.engine.proxy.batches import items_of
from node.engine.proxy.borrowed import NodeWatch
from node.engine.requests.reply import CommandError
from node.engine.requests.steps import at_once
from router.proxy.attempts import Attempts, timed_out
from router.proxy.crossslot import CrossSlot
from router.proxy.dedicated_connections import borrow, keys_of, send_and_watch, slot_for
from router.proxy.identity import Identity
from router.proxy.node_connections import BROKEN, LoginRefused, NodeConnections
from router.proxy.proven_scripts import is_call
from router.proxy.request import AskPrimaries, FirstReply, Request, run_here
from router.proxy.retries import (
    ASKING,
    REFUSALS,
    Broken,
    Retries,
    blame,
    final_reply,
    nothing_done,
    refusal_among,
    with_asking,
)

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from node.engine.sockets.pump import Pump
    from router.proxy.batches import Batches
    from router.proxy.monitoring import Monitoring

# As Client.take_transaction returns them. A copy of all the words would take several times their memory.
type Queued = Sequence[list[bytes]]
NO_SLOT: Final = -1
SEVERAL_SLOTS: Final = -2

DESCRIBED_HERE: Final = frozenset({"info", "client|getname", "client|id", "client|info"})
# It needs no other shard in a transaction, because scripts.py brings a script to the nodes that lack it.
ON_DEMAND: Final = "script|load"


class Transactions:
    """Each public method returns the encoded reply, and raises CommandError or Broken.

    Args:
        ask_primaries: answers a command with the rule `all_primaries`.
    """

    def __init__(
        self,
        pump: Pump,
        retries: Retries,
        batches: Batches,
        ask_primaries: AskPrimaries,
        monitoring: Monitoring,
    ) -> None:
        self._pump = pump
        self._retries = retries
        self._batches = batches
        self._ask_primaries = ask_primaries
        self._monitoring = monitoring

    async def watch(self, request: Request) -> bytes:
        """WATCH, on a connection of its own until EXEC, DISCARD or UNWATCH."""
        client, links, _, (_, *keys) = request
        if client.in_transaction:
            raise CommandError("ERR WATCH inside MULTI is not allowed")
        slot = slot_for(client, keys, NO_SLOT)
        if client.node_watch is not None:
            return await self._watch_more(request, client.node_watch, slot)

        first = client.take_attempt()
        attempts = Attempts(links, self._retries.timeout_ms())
        while True:
            backend = await borrow(links, slot, attempts) if first is None else first.backend
            if isinstance(backend, bytes):
                return backend

            is_moved = attempts.target is not None
            commands = [ASKING] * is_moved + [encode_command(*request.words)]
            replies = await self._send(links, backend, commands) if first is None else first.replies
            reply = replies[-1]
            first = None

            if reply.startswith(b"+"):
                client.node_watch = NodeWatch(backend, links.pool, slot, keys, is_moved)
                if client.closing:
                    client.unwatch()
                return reply

            links.give_back(backend)
            if reply not in BROKEN and not reply.startswith(REFUSALS):
                return reply
            if reply == SILENT or not await attempts.again(reply):
                return timed_out(slot, self._retries.timeout_ms(), reply)

    async def _watch_more(self, request: Request, watch: NodeWatch, slot: int) -> bytes:
        client, links, _, words = request
        first = client.take_attempt()
        _check_database(watch, links.identity)
        if watch.slot != slot:
            raise CrossSlot
        watch.keys.update(words[1:])
        if watch.pool.links.identity.user != links.identity.user:
            self._pump.close(watch.backend, "its client has another user")  # so EXEC aborts
        if watch.backend.closing:
            return b"+OK\r\n"
        [reply] = first.replies if first else await self._send(links, watch.backend, [encode_command(*words)])
        has_failed = reply in BROKEN or reply.startswith(REFUSALS)
        if watch.is_moved or has_failed:
            self._pump.close(watch.backend, "not all keys can be watched")  # so EXEC aborts
            return b"+OK\r\n"
        return reply

    async def _send(self, links: NodeConnections, backend: Backend, commands: list[bytes]) -> list[bytes]:
        return await send_and_watch(self._pump, links, backend, b"".join(commands), len(commands))

    async def execute(self, client: Client, links: NodeConnections) -> bytes:
        """EXEC."""
        if not client.in_transaction:
            raise CommandError("ERR EXEC without MULTI")

        watch = client.node_watch
        first = client.take_attempt()
        try:
            if client.transaction_aborted:
                client.execute_transaction()  # raises the matching error
            slot, queued = client.take_transaction()
            if watch is None and slot == SEVERAL_SLOTS:
                return await self._batches.run(client, links, queued)
            if watch is not None:
                _check_database(watch, links.identity)
            if watch is not None and slot not in (NO_SLOT, watch.slot):
                raise CrossSlot

            request, count = _encoded(client, queued, links.identity)
            for words in filter(is_call, queued if first is None else ()):
                links.pool.scripts.proven.note_sent(words, client.engine.monotonic_now_ms)

            if watch is not None:
                tried = (
                    first.replies if first else await self._send_watched(links, watch, queued, request, count)
                )
                slot = watch.slot
                reply = _watched_reply(client, links, watch, request, tried)
            else:
                slot = max(slot, 0)
                reply = await self._retries.ask(links, slot, request, count)

            _note_successes(links, queued, reply)
            reply = await self._complete(client, links, slot, queued, reply)
            return await self._with_own_replies(client, links, queued, reply)
        finally:
            client.unwatch()

    async def _complete(
        self, client: Client, links: NodeConnections, slot: int, queued: Queued, reply: bytes
    ) -> bytes:
        """Adds the parts of the other primaries and the router to what the owner of `slot` has run."""
        unfinished = {at: name for at, words in enumerate(queued) if (name := _name_if_unfinished(words))}
        if not unfinished or not reply.startswith(b"*%d\r\n" % len(queued)):
            return reply

        replies = list(items_of(reply))
        for at, name in unfinished.items():
            request = Request(client, links, name, queued[at])
            try:
                replies[at] = await self._ask_primaries(request, FirstReply(slot, replies[at]))
            except CommandError as error:
                replies[at] = b"-%b\r\n" % error.failure.text
            except LoginRefused as error:
                replies[at] = error.reply
        return encode_array(replies)

    async def _with_own_replies(
        self, client: Client, links: NodeConnections, queued: Queued, reply: bytes
    ) -> bytes:
        """Replaces what the node has said about itself, or about the router's connection."""
        specs = enumerate(map(find_command, queued))
        names = {at: spec.name for at, spec in specs if spec is not None and spec.name in DESCRIBED_HERE}
        if not names or not reply.startswith(b"*%d\r\n" % len(queued)):
            return reply

        replies = list(items_of(reply))
        for at, name in names.items():
            if not replies[at].startswith(b"-"):
                request = Request(client, links, name, queued[at])
                own = (
                    at_once(await self._monitoring.reply(request))
                    if name == "info"
                    else run_here(client, queued[at])
                )
                replies[at] = client.encoded(own)
        return encode_array(replies)

    async def _send_watched(
        self, links: NodeConnections, watch: NodeWatch, queued: Queued, request: bytes, count: int
    ) -> list[bytes]:
        before = watch.pool.links.identity
        now = links.identity
        # The watching connection can change neither its user nor its protocol.
        if watch.backend.closing or (before.user, before.resp) != (now.user, now.resp):
            return [UNSENT]
        if watch.is_moved and watch.keys.issuperset(keys_of(queued)):  # any other may be at the source
            request = with_asking(links, request)
            count += 1
        links.pool.scripts.ensure_scripts(watch.backend, request)
        return await send_and_watch(self._pump, links, watch.backend, request, count)


def _name_if_unfinished(words: list[bytes]) -> str:
    """The name of a queued command's row, if one node's reply is not yet the cluster's; else ''."""
    spec = find_command(words)
    if spec is None or spec.name == ON_DEMAND:
        return ""
    is_unfinished = spec.fan_out not in (None, "any_primary", "running_function") or spec.name == "config|get"
    return spec.name if is_unfinished else ""


def _note_successes(links: NodeConnections, queued: Queued, reply: bytes) -> None:
    if any(map(is_call, queued)) and reply.startswith(b"*%d\r\n" % len(queued)):
        for words, item in zip(queued, items_of(reply), strict=True):
            if is_call(words) and not item.startswith(b"-"):
                links.pool.scripts.proven.note_success(words)


def _encoded(client: Client, queued: Queued, identity: Identity) -> tuple[bytes, int]:
    """The commands that the node gets, and their number."""
    leads = [] if client.lead is None else [client.lead]
    request = BytesIO()
    request.writelines([*leads, encode_command("MULTI")])
    request.writelines(encode_command(*_without_select(words, identity)) for words in queued)
    request.write(encode_command("EXEC"))

    client.lead = None
    return request.getvalue(), len(leads) + len(queued) + 2


def _watched_reply(
    client: Client, links: NodeConnections, watch: NodeWatch, request: bytes, replies: list[bytes]
) -> bytes:
    """A transaction with WATCH has one attempt, because no other connection has the watch."""
    if replies[-1] == UNSENT:
        return nothing_done(client)
    if replies[-1] in BROKEN:
        if error := blame(links, request, replies[-1]):
            return error
        raise Broken
    if watch.pool is links.pool:  # otherwise it is not fit for the clients of these links
        client.node_watch = None
        links.give_back(watch.backend)  # EXEC ends the watch, whatever its reply
    else:
        links.is_untracked = True
    return nothing_done(client) if refusal_among(replies) else final_reply(replies)


def _check_database(watch: NodeWatch, now: Identity) -> None:
    """Refuses a change of database after WATCH, because the watching connection cannot switch."""
    before = watch.pool.links.identity
    if (before.database, before.whole) != (now.database, now.whole):
        raise CommandError("ERR SELECT between WATCH and EXEC does not work through a router: SELECT first")


def _without_select(words: list[bytes], identity: Identity) -> list[bytes]:
    """A queued command as the node gets it. SELECT must not change a connection that clients share."""
    if words[0].lower() != b"select":
        return words
    if words[1] == b"%d" % identity.database:
        return identity.selection
    raise CommandError("EXECABORT SELECT inside MULTI does not work through a router: SELECT first")
