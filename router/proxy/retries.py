"""Resends requests after a redirect, a refusal or a broken connection.

A refused request was not executed, so it is always resent. After a broken connection, only idempotent
requests are resent; any other ends the client's connection, as it would without a router.

A request that may have caused the failure gets an error instead. That is a suspect (suspect_requests.py), or
any request that was in flight on two connections that broke. Clients retry after a closed connection, but not
after an error.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import trio

from client.resp import encode_command
from client.topology import Address, BadView, parse_address
from node.commands import find_command
from node.engine.proxy.backends import SILENT, UNKNOWN, UNSENT
from node.network.boundary import boundary
from router.proxy.node_connections import BROKEN, LoginRefused, NodeConnections, send_and_wait
from router.proxy.suspect_requests import NOT_RESENT, suspect_error

if TYPE_CHECKING:
    from node.engine.proxy.forwarding import Client
    from node.engine.sockets.pump import Pump

PAUSE_MS: Final = 1
PAUSE_MAX_MS: Final = 50
POLL_INTERVAL_S: Final = 1.0
REFUSALS: Final = (
    b"-MOVED ", b"-ASK ", b"-TRYAGAIN ", b"-CLUSTERDOWN ", b"-LOADING ", b"-MASTERDOWN ", b"-READONLY ",
)  # fmt: skip
SILENCE: Final = (
    b"-ERR the node of slot %d did not answer within %d ms:"
    b" whether it has executed the command is unknown\r\n"
)
LOST_TWICE: Final = NOT_RESENT % b"this request, for the second time"
LOST_NOTE: Final = "lost"  # in Session.notes: the numbers of the requests that were resent after a break
NODE_BROKE: Final = "a node broke the connection before it answered"
ASKING: Final = encode_command("ASKING")
CACHING: Final = b"*3\r\n$6\r\nCLIENT\r\n$7\r\nCACHING\r\n"  # Client.lead

# Memcached requests that are safe to resend, unless they have one of these meta flags: compare cas, set cas,
# invalidate, mode, create on miss. Redis commands have `retry` in their row.
REPEATABLE_LINES: Final = frozenset(b"get gets gat gats set touch delete mg me ms md flush_all stats".split())
UNREPEATABLE_LETTERS: Final = b"CEIMN"


def commands_of(request: bytes) -> Iterator[list[bytes]]:
    """The words of each command in a request that `encode_command` has encoded."""
    at = 0
    while at < len(request):
        end = request.index(b"\r", at)  # like the parser, this does not look at the byte after it
        count, at = int(request[at + 1 : end]), end + 2
        words = []
        for _ in range(count):
            end = request.index(b"\r", at)
            length = int(request[at + 1 : end])
            words.append(request[end + 2 : end + 2 + length])
            at = end + 4 + length
        yield words


def words_of(request: bytes) -> list[bytes]:
    """The words of a request's first command."""
    return next(commands_of(request))


def is_repeatable(words: list[bytes]) -> bool:
    """Whether the command is safe to execute twice."""
    name = words[0].lower()
    if name == b"memcached":
        verb, *rest = words[1].partition(b"\r\n")[0].split()
        flags = rest[1:] if len(verb) == 2 else []
        return verb in REPEATABLE_LINES and not any(flag[0] in UNREPEATABLE_LETTERS for flag in flags)
    spec = find_command(words)
    return spec is not None and spec.may_retry(words)


def redirection(reply: bytes) -> Address | None:
    """The address in a MOVED or ASK reply; None for any other reply."""
    words = reply.split()
    if words[:1] not in ([b"-ASK"], [b"-MOVED"]) or len(words) != 3:
        return None
    try:
        return parse_address(words[2].decode("latin-1"))
    except BadView:
        return None


class Retries:
    """Resends requests until they are answered or time out.

    Args:
        start: starts a task that may run as long as the router.
        changed: waits for new routes, for at most the given seconds.
        timeout_ms: returns the current limit for a request, over all its attempts.
    """

    def __init__(
        self,
        pump: Pump,
        start: Callable[..., None],
        changed: Callable[[float], Awaitable[None]],
        timeout_ms: Callable[[], int],
    ) -> None:
        self._pump = pump
        self._start = start
        self._changed = changed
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
        self, links: NodeConnections, slot: int, request: bytes, replies: int = 1, *, repeatable: bool = True
    ) -> bytes:
        """Sends requests in one piece to the current owner of `slot`, and returns the last reply.

        Args:
            repeatable: the requests are safe to execute twice.
        Raises:
            Broken: they are not repeatable, and it is unknown whether they were executed.
        """
        begun_ms = links.pool.engine.monotonic_now_ms
        why: bytes | None = b""
        lost_before = False
        while True:
            backend = links.pool.backend(slot)
            if backend is not None:
                links.pool.scripts.ensure_scripts(backend, request)
                got = await send_and_wait(backend, request, replies)
                last = got[-1]
                if last not in BROKEN:
                    why = refusal_among(got)
                    if why is None:
                        return last
                    if why.startswith(b"-ASK "):
                        last = await ask_there(links, why, request, replies)
                        if last not in BROKEN and not last.startswith((*REFUSALS, b"-EXECABORT")):
                            return last
                if last in (UNKNOWN, SILENT):
                    if error := _blame(request, last, lost_before=lost_before):
                        return error
                    if not repeatable:
                        raise Broken
                    lost_before = lost_before or last == UNKNOWN
            passed_ms = links.pool.engine.monotonic_now_ms - begun_ms
            if passed_ms > self.timeout_ms() or links.pool.unavailable_reason(slot):
                return links.refusal or timed_out(slot, passed_ms, why or b"")
            await self._changed(min(max(PAUSE_MS, passed_ms / 4), PAUSE_MAX_MS) / 1000)

    async def _settle(self, client: Client, links: NodeConnections) -> None:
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
                while client.retry_count and client.in_flight and not client.closing and not back.is_set():
                    with trio.move_on_after(POLL_INTERVAL_S):  # no event signals a client's disconnect
                        await back.wait()
        finally:
            del self._back[client]

    async def _round(self, client: Client, links: NodeConnections, lost_before: set[int]) -> None:
        passed_ms = client.engine.monotonic_now_ms - client.retry_ms
        if not self._answer_hopeless(client, links, passed_ms, lost_before):
            return
        requests = client.to_resend()
        if passed_ms > PAUSE_MAX_MS or not any(why in BROKEN for *_, why in requests):
            await self._changed(min(max(PAUSE_MS, passed_ms / 4), PAUSE_MAX_MS) / 1000)
            if client.closing:
                return
        elsewhere = [each for each in requests if each[-1].startswith(b"-ASK ")]
        sent = []
        for number, slot, reads, request, why in requests:
            if not why.startswith(b"-ASK "):
                links.pool.scripts.ensure_scripts(links.pool.backend(slot, reads, client), request)
                sent.append(client.resend(number))
                if sent[-1] and why == UNKNOWN:
                    lost_before.add(number)
        if sent and not any(sent):  # there is no connection yet
            await self._changed(PAUSE_MS / 1000)
        if not sent:
            await self._ask_elsewhere(client, links, elsewhere, lost_before)

    def _answer_hopeless(
        self, client: Client, links: NodeConnections, passed_ms: int, lost_before: set[int]
    ) -> bool:
        """Answers the requests that must not be resent or have timed out. Returns whether any remain."""
        timeout_ms = self.timeout_ms()
        for number, _, _, request, why in client.to_resend():
            if error := _blame(request, why, lost_before=number in lost_before):
                client.answer(number, error)
        for number, slot, reads, request, why in client.to_resend():
            executed = why not in BROKEN and not why.startswith(
                REFUSALS
            )  # it ran, but ahead of an earlier request that must be resent
            harmful = why != UNSENT and not reads and not is_repeatable(words_of(request))
            if harmful and why == UNKNOWN:
                self._pump.close(client, NODE_BROKE)
                return False
            late = passed_ms > (
                timeout_ms // 2 if why == SILENT else timeout_ms
            ) or links.pool.unavailable_reason(slot)
            if executed and (harmful or late):
                client.answer(number, why)
            elif harmful and why == SILENT:
                client.answer(number, SILENCE % (slot, timeout_ms))
            elif late:
                client.answer(number, links.refusal or timed_out(slot, passed_ms, why))
        return client.retry_count > 0

    async def _ask_elsewhere(
        self,
        client: Client,
        links: NodeConnections,
        requests: Iterable[tuple[int, int, bool, bytes, bytes]],
        lost_before: set[int],
    ) -> None:
        """Sends requests that got ASK to the node that is importing their slot."""
        for number, slot, reads, request, why in requests:
            if request.startswith(CACHING):  # ASKING would apply to CLIENT CACHING, not to the command
                client.resend(number)
                continue
            reply = await ask_there(links, why, request)
            if client.closing:
                return
            if reply.startswith(REFUSALS):
                client.resend(number)  # the migration has finished or was aborted
            elif reply not in BROKEN:
                client.answer(number, reply)
            elif error := _blame(request, reply, lost_before=number in lost_before):
                client.answer(number, error)
            elif reply == UNSENT or reads or is_repeatable(words_of(request)):
                if reply == UNKNOWN:
                    lost_before.add(number)
                client.resend(number)
                return  # the later requests must not overtake it
            elif reply == SILENT:
                client.answer(number, SILENCE % (slot, self.timeout_ms()))
            else:
                self._pump.close(client, NODE_BROKE)
                return


def _blame(request: bytes, why: bytes, *, lost_before: bool) -> bytes | None:
    """The client's error if the request got no reply, and may have been the cause of that."""
    if why not in (UNKNOWN, SILENT):
        return None
    return suspect_error(commands_of(request)) or (LOST_TWICE if why == UNKNOWN and lost_before else None)


async def ask_there(links: NodeConnections, why: bytes, request: bytes, replies: int = 1) -> bytes:
    """Sends the request to the node in the ASK reply `why`. Returns the last reply, or one of BROKEN."""
    address = redirection(why)
    if address is None:
        return UNSENT
    backend = links.known(address)
    if backend is None:
        try:
            backend = await links.open(address)
        except LoginRefused as error:
            return error.reply
        if backend is None:
            return UNSENT
        links.remember(address, backend)
    links.pool.scripts.ensure_scripts(backend, request)
    return (await send_and_wait(backend, ASKING + request, replies + 1))[-1]


def refusal_among(replies: Iterable[bytes]) -> bytes | None:
    """The first reply that refuses a request without executing it, such as MOVED or TRYAGAIN."""
    return next((reply for reply in replies if reply.startswith(REFUSALS)), None)


class Broken(Exception):
    """The connection broke after a request that must not be sent twice."""


def timed_out(slot: int, passed_ms: int, why: bytes = b"") -> bytes:
    """The error for a request that no node served in time."""
    last = b"" if not why.startswith(b"-") else b"; the last node said: " + why[1:].rstrip()
    return b"-CLUSTERDOWN no node has served slot %d for %d ms%b\r\n" % (slot, passed_ms, last)
