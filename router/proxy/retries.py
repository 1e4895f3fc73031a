"""Resends requests after a redirect, a refusal or a broken connection.

A client that has left may have written again. So its refused writes are resent ahead of later requests for
their keys (departures.pyx), and those that were lost with a connection are not resent.

A refused request was not executed, so it can be resent. After a broken connection, only the requests that
may run twice are resent (repeats.py); any other ends the client's connection, as it would without a router.
But if another write of its pipeline has run, it gets an error, because a close makes the client repeat that.

A request that may have caused the failure gets an error instead. That is a suspect (suspect_requests.py), or
any request that was in flight on two connections that broke. Clients retry after a closed connection, but not
after an error.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from itertools import dropwhile, islice
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import trio

from client.resp import encode_command
from node.commands import find_command
from node.engine.proxy.backends import SILENT, UNKNOWN, UNSENT, aborted_by
from node.engine.proxy.batches import is_in_batch
from node.engine.proxy.forwarding import Client
from node.engine.proxy.pipeline import OUTCOME_UNKNOWN, after_loss
from node.engine.requests.phrases import ErrorCause
from node.network.boundary import boundary
from router.proxy.attempts import Attempts, timed_out
from router.proxy.node_connections import BROKEN, LoginRefused, NodeConnections, send_and_wait, serving
from router.proxy.repeats import commands_of, footprint_of_request, may_repeat, unrepeatable
from router.proxy.slot_owners import SlotOwners
from router.proxy.suspect_requests import NOT_RESENT, is_suspect, suspect_error
from router.time_limits import PAUSES_MS

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.pump import ProxyPump
    from router.proxy.outages import Outages

POLL_INTERVAL_S: Final = 1.0
REFUSALS: Final = (
    b"-MOVED ", b"-ASK ", b"-TRYAGAIN ", b"-CLUSTERDOWN ", b"-LOADING ", b"-MASTERDOWN ", b"-READONLY ",
)  # fmt: skip
SILENCE: Final = ErrorCause.NODE_SILENT.encoded(
    b"the node of slot %d did not answer within %d ms: whether it has executed the command is unknown"
)
LOST_TWICE: Final = NOT_RESENT % b"this request, for the second time"
LOST_NOTE: Final = "lost"  # in Session.notes: the numbers of the requests that were resent after a break
NODE_BROKE: Final = "a node broke the connection before it answered"
ASKING: Final = encode_command("ASKING")
CACHING: Final = b"*3\r\n$6\r\nCLIENT\r\n$7\r\nCACHING\r\n"  # Client.lead
# While a slot moves key by key, each request for it may have another node. So they are resent one at a time.
ONE_AT_A_TIME: Final = (b"-ASK ", b"-TRYAGAIN ")
IN_FLIGHT_MAX: Final = 64  # of `gather`

Choose = Callable[[Sequence[bytes]], bytes]


class Unanswered(NamedTuple):
    """An item of Client.to_resend, the number of its database, and Client.is_watched."""

    number: int
    slot: int
    reads: bool
    request: bytes
    why: bytes
    database: int
    is_watched: bool

    @property
    def is_lost(self) -> bool:
        """Whether it may have been executed."""
        return self.why in (UNKNOWN, SILENT) or ErrorCause.UNCONFIRMED.explains(self.why)

    @property
    def was_executed(self) -> bool:
        """Whether `why` is its reply: it ran, ahead of an earlier request for its slot."""
        return self.why not in BROKEN and not self.why.startswith(REFUSALS)


class Retries:
    """Resends requests until they are answered or time out.

    Args:
        start: starts a task that may run as long as the router.
        timeout_ms: returns the current limit for a request, over all its attempts.
        links_in: returns a client's node connections in a database.
        ask_anew: returns the encoded reply to a command whose gathering has failed, or raises Broken.
    """

    def __init__(
        self,
        pump: ProxyPump,
        start: Callable[..., None],
        timeout_ms: Callable[[], int],
        outages: Outages,
        links_in: Callable[[Client, int], NodeConnections],
        ask_anew: Callable[[Client, list[bytes]], Awaitable[bytes]],
    ) -> None:
        self._links_in = links_in
        self._ask_anew = ask_anew
        self._outages = outages
        self._pump = pump
        self._start = start
        self.timeout_ms = timeout_ms
        self._back: dict[Client, trio.Event] = {}  # set when all resent requests have returned

    def settle(self, client: Client, links: NodeConnections) -> None:
        """Starts or wakes the client's retry task. It has requests to resend, and none in flight."""
        if client in self._back:
            self._back[client].set()
        else:
            self._back[client] = trio.Event()
            self._start(self._settle, client, links)

    async def ask(
        self,
        links: NodeConnections,
        slot: int,
        request: bytes,
        replies: int = 1,
        *,
        after: bytes = b"",
        since_ms: int = 0,
        tried: Sequence[bytes] = (),
        shards_of: SlotOwners | None = None,
        choose: Choose | None = None,
    ) -> bytes:
        """Sends requests in one piece to the current owner of `slot`, and returns the last reply.

        Args:
            after: the owner's refusal, if it has had them already.
            since_ms: when their timeout began, if not now.
            tried: the replies to a first attempt that was made already.
            shards_of: `slot` is in this map's `shard_slots`, and stands for its shard even if it moves away.
            choose: makes the result of the replies to the attempt that a node has served.
        Raises:
            Broken: they must not run twice, and it is unknown whether they were executed. Or they write,
                and their client has left.
        """
        attempts = Attempts(links, self.timeout_ms(), why=after, since_ms=since_ms)
        lost_before = after == UNKNOWN  # a connection has broken with it in flight
        may_have_run = False
        given_slot = slot

        while True:
            if not tried:
                await self._await_leavers(request)
                if self._is_dropped(request, may_have_run=may_have_run or after in (UNKNOWN, SILENT)):
                    raise Broken
            slot = _slot_now(links, given_slot, shards_of)
            got = tried or await self._ask_once(links, slot, request, replies, attempts)
            last = got[-1]
            tried = ()

            # It may have run, so it is sent again only if that does no harm.
            if last in (UNKNOWN, SILENT):
                if error := blame(links, request, last, lost_before=lost_before):
                    return error
                if not may_repeat(request):
                    if last == SILENT:
                        return SILENCE % (slot, self.timeout_ms())
                    raise Broken
                lost_before = lost_before or last == UNKNOWN
                may_have_run = True

            why = last if last in BROKEN else refusal_among(got) or b""
            self._note_lease(slot, why)
            if not why:
                reply = (choose or final_reply)(got)
                break
            if links.pool.unavailable_reason(slot) or not await attempts.again(why):
                reply = links.refusal_at(slot) or timed_out(slot, attempts.passed_ms, why)
                break

        may_have_written = may_have_run and not all(map(_only_reads, commands_of(request)))
        return after_loss(reply) if may_have_written else reply

    async def _ask_once(
        self, links: NodeConnections, slot: int, request: bytes, replies: int, attempts: Attempts
    ) -> list[bytes]:
        """`_attempt` at the slot's owner, or at the node that an ASK has named."""
        if attempts.target is None:
            backend = _backend_for(links, slot, request)
        else:
            try:
                backend = await backend_at(links, attempts.target)
            except LoginRefused as error:
                return [error.reply]
            request = with_asking(links, request)
            replies += 1
        return await _attempt(links, backend, request, replies, again=bool(attempts.why))

    def _note_lease(self, slot: int, refusal: bytes) -> None:
        if ErrorCause.LEASE_ENDED.explains(refusal):
            self._pump.note_out_of_reach([(slot, slot)])

    def _is_dropped(self, request: bytes, *, may_have_run: bool) -> bool:
        """Whether this is a write that must not be sent, because this task's client has left."""
        if not serving.get():
            return False
        client = self._pump.sessions.get(serving.get())
        is_gone = (
            not isinstance(client, Client)
            or client.is_dismissed
            or (may_have_run and self._pump.has_left(client))
        )
        return is_gone and any(map(_may_write, commands_of(request)))

    async def _await_leavers(self, requests: bytes) -> None:
        """Waits until the clients that have left so far have written the keys of these requests."""
        departures = self._pump.departures
        client = self._pump.sessions.get(serving.get())
        last_number = departures.count
        while isinstance(client, Client) and not client.closing:
            woken = trio.Event()
            if not departures.holds_resend(client, requests, last_number, woken.set):
                return
            await woken.wait()

    async def ask_each(
        self,
        links: NodeConnections,
        requests: Sequence[tuple[int, bytes]],
        counts: Sequence[int] = (),
        *,
        shards_of: SlotOwners | None = None,
        choose: Choose | None = None,
    ) -> list[bytes]:
        """`ask` for each (slot, request), all within one timeout. Raises Broken as `ask` does.

        Each node gets its requests in one piece, so a silent node delays none of the others'.

        Args:
            counts: the number of replies to each request, if not 1.
            shards_of, choose: as for `ask`.
        """
        counts = counts or [1] * len(requests)
        since_ms = links.pool.engine.monotonic_now_ms
        replies = [b""] * len(requests)

        async def ask_nodes(places: Iterable[int]) -> None:
            by_node: dict[Backend | Address | None, list[int]] = {}
            for at in places:
                slot = _slot_now(links, requests[at][0], shards_of)
                by_node.setdefault(links.pool.backend(slot) or links.owner(slot), []).append(at)
            await gather([partial(ask_node, each) for each in by_node.values()])

        async def finish(at: int, tried: list[bytes]) -> None:
            replies[at] = await self.ask(
                links,
                *requests[at],
                counts[at],
                since_ms=since_ms,
                tried=tried,
                shards_of=shards_of,
                choose=choose,
            )

        async def ask_node(places: list[int]) -> None:
            piece = b"".join(requests[at][1] for at in places)
            count = sum(counts[at] for at in places)

            ranges = links.routes.ranges
            slot = _slot_now(links, requests[places[0]][0], shards_of)
            backend = await self._await_backend(links, slot, piece, since_ms)
            if links.routes.ranges != ranges:
                await ask_nodes(places)  # they may have several nodes now
                return

            got = iter(await _attempt(links, backend, piece, count, again=False))
            failed = []
            for at in places:
                tried = list(islice(got, counts[at])) or [UNSENT]
                if tried[-1] in BROKEN or refusal_among(tried):
                    failed.append(partial(finish, at, tried))
                else:
                    replies[at] = (choose or final_reply)(tried)
            await gather(failed)

        await ask_nodes(range(len(requests)))
        return replies

    async def _await_backend(
        self, links: NodeConnections, slot: int, requests: bytes, since_ms: int
    ) -> Backend | None:
        """The connection for requests that have not been sent. Raises Broken.

        Returns None if none comes in time, or if slots move meanwhile.
        """
        attempts = Attempts(links, self.timeout_ms(), since_ms=since_ms)
        ranges = links.routes.ranges
        while not self._is_dropped(requests, may_have_run=False):  # also at first: a flush has looked before
            backend = _backend_for(links, slot, requests)
            if backend is not None or links.routes.ranges != ranges:
                return backend
            if links.pool.unavailable_reason(slot) or not await attempts.again(UNSENT):
                return None
            await self._await_leavers(requests)
        raise Broken

    async def probe(self, links: NodeConnections, slot: int, request: bytes) -> bytes:
        """Sends a request once to the owner of `slot`. Returns its reply or refusal, or one of BROKEN."""
        backend = _backend_for(links, slot, request)
        return (await _attempt(links, backend, request, 1, again=False))[-1]

    async def _settle(self, client: Client, links: NodeConnections) -> None:
        serving.set(client.id)
        with boundary("the retries of a client", partial(self._pump.close, client)):
            await self._resend_all(client, links)

    async def _resend_all(self, client: Client, links: NodeConnections) -> None:
        # This task ends once all requests are resent, so the client keeps the note until they return.
        client.notes = notes = client.notes or {}
        lost_before = cast("set[int]", notes.setdefault(LOST_NOTE, set()))
        lost_before.intersection_update(number for number, *_ in client.to_resend())
        try:
            while client.retry_count and not client.closing:
                self._back[client] = back = trio.Event()
                await self._round(client, links, lost_before)
                while _awaits_resent(client) and not back.is_set():
                    with trio.move_on_after(POLL_INTERVAL_S):  # no event signals a client's disconnect
                        await back.wait()
        finally:
            del self._back[client]

    async def _round(self, client: Client, links: NodeConnections, lost_before: set[int]) -> None:
        attempts = Attempts(links, self.timeout_ms(), since_ms=client.retry_ms)
        passed_ms = attempts.passed_ms
        if not self._answer_hopeless(client, links, passed_ms, lost_before):
            return
        requests = _unanswered(client)
        for slot, why in {(each.slot, each.why) for each in requests}:
            self._note_lease(slot, why)

        alone = _to_resend_alone(client, requests)
        for each in requests:
            if each.number in alone and not await self._resend_alone(client, each):
                return

        requests = [each for each in requests if each.number not in alone]
        has_just_broken = passed_ms <= PAUSES_MS[1] and any(each.why in BROKEN for each in requests)
        if requests and not has_just_broken:
            await attempts.pause()
        await self._await_leavers(b"".join(each.request for each in requests))
        if client.closing or self._drops(client, requests):
            return

        sent = []
        for number, slot, reads, request, why, *_ in requests:
            links.pool.scripts.ensure_scripts(links.pool.backend(slot, reads, client), request)
            sent.append(client.resend(number))
            if sent[-1] and why == UNKNOWN:
                lost_before.add(number)
        if sent and not any(sent):  # there is no connection yet
            await attempts.pause()

    def _drops(self, client: Client, requests: Sequence[Unanswered]) -> bool:
        """Closes a client that has left, if it is dismissed or has lost a write. Returns whether it did."""
        has_lost = any(each.is_lost and not each.reads for each in requests)
        if client.is_dismissed or (has_lost and self._pump.has_left(client)):
            self._pump.give_up(client, NODE_BROKE)
            return True
        return False

    async def _resend_alone(self, client: Client, each: Unanswered) -> bool:
        """Resends a request, and waits for its final reply. Returns whether the client is still there."""
        links = self._links_in(client, each.database)
        request = _without_lead(each.request)  # that and ASKING would each apply to the other
        count = sum(1 for _ in commands_of(request))
        try:
            if client.is_gathered(each.number):
                reply = await self._ask_anew(client, next(commands_of(request)))
            else:
                reply = await self.ask(
                    links, each.slot, request, count, after=each.why, since_ms=client.retry_ms
                )
        except Broken:
            if self._pump.has_left(client) or not client.would_repeat_write:
                self._pump.give_up(client, NODE_BROKE)
                return False
            reply = OUTCOME_UNKNOWN
        if not client.closing:
            self._answer(client, each, reply)
            if request is not each.request:  # the node may not track the key
                links.forget_copies()
        return not client.closing

    def _answer_hopeless(
        self, client: Client, links: NodeConnections, passed_ms: int, lost_before: set[int]
    ) -> bool:
        """Answers the requests that must not be resent or have timed out. Returns whether any remain."""
        _end_watches(client)
        timeout_ms = self.timeout_ms()
        requests = _unanswered(client)
        errors = {
            each.number: error
            for each in requests
            if (error := blame(links, each.request, each.why, lost_before=each.number in lost_before))
        }

        # The way that asks a gathered question anew has its own limits, and may do without a primary.
        anew = {each.number for each in requests if client.is_gathered(each.number) and each.why != SILENT}
        requests = [each for each in requests if each.number in errors or each.number not in anew]

        final = _final(requests, errors)
        unexplained = final - errors.keys()
        unknown = {each.number for each in requests if each.why == UNKNOWN and each.number in unexplained}
        if unknown and not client.would_repeat_write:
            self._pump.give_up(client, NODE_BROKE)
            return False

        errors |= dict.fromkeys(unknown, OUTCOME_UNKNOWN)
        for each in requests:
            number, slot, reads, _, why, *_ = each
            limit_ms = timeout_ms
            if why == SILENT:  # a replica has used half of the time, a primary all of it
                may_be_replica = reads and (links.identity.reads or any(links.routes.helpers))
                limit_ms = timeout_ms // 2 if may_be_replica else -1
            is_late = passed_ms > limit_ms or links.pool.unavailable_reason(slot)
            keeps_outcome = number in final or (is_late and each.was_executed)

            if number in errors:
                self._answer(client, each, errors[number])
            elif keeps_outcome:
                self._answer(client, each, SILENCE % (slot, timeout_ms) if why == SILENT else why)
            elif is_late or ErrorCause.WRITES_ELSEWHERE.explains(why):
                self._answer(client, each, links.refusal_at(slot) or timed_out(slot, passed_ms, why))
            if client.closing:
                return False
        return client.retry_count > 0

    def _answer(self, client: Client, each: Unanswered, reply: bytes) -> None:
        # A batch reports an error for each command, and an administrator needs to see it.
        keeps_error = is_in_batch(client, each.number) or (
            client.is_gathered(each.number) and _is_admin(each.request)
        )
        if not keeps_error and self._outages.closes(client, reply):
            self._pump.give_up(client, reply[1:-2].decode("latin-1"))
        else:
            client.answer(each.number, reply)


def _awaits_resent(client: Client) -> bool:
    """Whether it has requests to resend, which must wait for those in flight."""
    return bool(client.retry_count and client.in_flight) and not client.closing


def _unanswered(client: Client) -> list[Unanswered]:
    return [
        Unanswered(*each, client.database_of(each[0]), client.is_watched(each[0]))
        for each in client.to_resend()
    ]


def _end_watches(client: Client) -> None:
    """Answers each WATCH, and its transaction if that has not run (node/engine/proxy/watch_runs.pyx)."""
    client.watches_alone = True  # a slot may be moving key by key, and only that way follows ASK
    for each in _unanswered(client):
        if not each.is_watched or client.closing:
            continue

        if each.reads:
            client.answer(each.number, each.why if each.was_executed else b"+OK\r\n")
        elif not (each.is_lost or each.was_executed):
            client.answer(each.number, nothing_done(client))


def nothing_done(client: Client) -> bytes:
    """The null reply of an aborted EXEC: a watched key has changed, or may have."""
    return b"*-1\r\n" if client.resp == 2 else b"_\r\n"


def _to_resend_alone(client: Client, requests: Sequence[Unanswered]) -> set[int]:
    """The numbers of the requests that could lose their order, or that Python must ask anew."""
    if client.is_carried or _may_publish_behind_write(requests):  # they may take several connections now
        return {each.number for each in requests}

    # WAIT must not count before the writes ahead of it have run.
    behind_write = dropwhile(lambda each: each.reads, requests)
    if any(client.is_gathered(each.number) for each in behind_write):
        return {each.number for each in requests}

    moving = {each.slot for each in requests if each.why.startswith(ONE_AT_A_TIME)}
    return {each.number for each in requests if each.slot in moving or client.is_gathered(each.number)}


def _may_publish_behind_write(requests: Sequence[Unanswered]) -> bool:
    """Whether a message or a script follows a write to another slot (node/engine/proxy/publishing.pyx)."""
    written_slots: set[int] = set()
    for each in requests:
        if each.reads:
            continue
        if not written_slots <= {each.slot} and any(map(_may_publish, commands_of(each.request))):
            return True
        written_slots.add(each.slot)
    return False


def _may_publish(words: list[bytes]) -> bool:
    spec = find_command(words)
    return spec is not None and "may_replicate" in (*spec.flags, *spec.internal_flags)


def _final(requests: Sequence[Unanswered], blamed: Iterable[int]) -> set[int]:
    """The numbers of the requests that may have run, and are not to run again.

    A request that has overtaken a refused write to its key is repeated if it can be, so that it counts last.
    """
    if not any(each.is_lost or each.was_executed for each in requests):
        return set()
    final = set(blamed)
    refused_changes: set[bytes] = set()
    numbers = []
    footprints = []
    for each in requests:
        footprint = footprint_of_request(each.request).in_database(each.database)
        if each.is_watched or (each.was_executed and refused_changes.isdisjoint(footprint.keys)):
            final.add(each.number)
        if each.is_lost or each.was_executed:
            numbers.append(each.number)
            footprints.append(footprint)
        else:
            refused_changes |= footprint.changes
    settled = [at for at, number in enumerate(numbers) if number in final]
    return {numbers[at] for at in unrepeatable(footprints, settled)}


def blame(links: NodeConnections, request: bytes, why: bytes, *, lost_before: bool = False) -> bytes | None:
    """The client's error if the request got no reply, and may have been the cause of that."""
    has_failed = why == UNKNOWN or (why == SILENT and links.identity.reads)  # a silent replica is given up
    if not has_failed:
        return None

    commands: Iterable[Sequence[bytes]] = filter(is_suspect, commands_of(request))
    if why == UNKNOWN and not links.identity.reads:  # no replica is asked whether it runs a long request
        now_ms = links.pool.engine.monotonic_now_ms
        commands = links.pool.scripts.proven.excuse(commands, now_ms, busy_ms=links.clock.busy_ms)
    return suspect_error(commands) or (LOST_TWICE if why == UNKNOWN and lost_before else None)


def _backend_for(links: NodeConnections, slot: int, request: bytes) -> Backend | None:
    """The connection to the slot's owner, for a request whose client has no other in flight."""
    bypass = links.pool.bypass(slot)
    if bypass is None or any(map(_may_write, commands_of(request))):
        return links.pool.backend(slot)
    return bypass


def _slot_now(links: NodeConnections, slot: int, shards_of: SlotOwners | None) -> int:
    return slot if shards_of is None else links.routes.slot_of_same_shard(slot, shards_of)


def _only_reads(words: list[bytes]) -> bool:
    spec = find_command(words)
    return spec is not None and ("readonly" in spec.flags or spec.name in ("multi", "exec"))


def _is_admin(request: bytes) -> bool:
    spec = find_command(next(commands_of(request)))
    return spec is not None and "admin" in spec.flags


def _may_write(words: list[bytes]) -> bool:
    spec = find_command(words)
    return spec is not None and not {"write", "may_replicate"}.isdisjoint((*spec.flags, *spec.internal_flags))


async def _attempt(
    links: NodeConnections, backend: Backend | None, request: bytes, replies: int, *, again: bool
) -> list[bytes]:
    """The replies, or one of BROKEN for each that is missing."""
    if backend is None:
        return [UNSENT]
    if again and backend.fences:  # other clients' refusals could keep the slot fenced
        backend.resume()
    links.pool.scripts.ensure_scripts(backend, request)
    return await send_and_wait(backend, request, replies)


async def backend_at(links: NodeConnections, address: Address) -> Backend | None:
    """A shared connection to a node that may own no slot. Raises LoginRefused."""
    backend = links.known(address)
    if backend is None or backend.closing:
        backend = await links.open(address)
        if backend is not None:
            backend = links.remember(address, backend)
    return backend


def with_asking(links: NodeConnections, request: bytes) -> bytes:
    """Puts ASKING ahead of the request. A CLIENT CACHING would use it up, so another ASKING replaces that."""
    if request.startswith(CACHING):
        request = ASKING + _without_lead(request)
        links.is_untracked = True
    return ASKING + request


def _without_lead(request: bytes) -> bytes:
    if not request.startswith(CACHING):
        return request
    return request.removeprefix(encode_command(*next(commands_of(request))))


async def gather[T](asks: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    """Calls them, up to IN_FLIGHT_MAX at a time, and returns their replies in order.

    Raises:
        Broken: one of them has raised it. The others have run to their end.
    """
    replies: dict[int, T] = {}
    broken: list[Broken] = []
    waiting = enumerate(asks)

    async def work() -> None:
        for at, ask in waiting:
            try:
                replies[at] = await ask()
            except Broken as error:
                broken.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(min(len(asks), IN_FLIGHT_MAX)):
            nursery.start_soon(work)
    if broken:
        raise broken[0]
    return [replies[at] for at in range(len(asks))]


def refusal_among(replies: Iterable[bytes]) -> bytes | None:
    """The first reply that refuses a request without executing it, such as MOVED or TRYAGAIN."""
    return next((reply for reply in replies if reply.startswith(REFUSALS)), None)


def final_reply(replies: Sequence[bytes]) -> bytes:
    """The last reply. An aborted EXEC names the cause, because the router answered QUEUED for the node."""
    if replies[-1].startswith(b"-EXECABORT "):
        for reply in replies[:-1]:
            if reply.startswith(b"-"):
                return aborted_by(reply)
    return replies[-1]


class Broken(Exception):
    """A request has no reply, and must not be sent again. Its client is closed, or gets an error."""
