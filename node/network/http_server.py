"""HTTP/1.1 on trio and h11, for a process's pages and the manager's API. It does not interpret requests."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from typing import Final

import h11
import trio

from node.network.boundary import boundary

BODY_BYTES_MAX: Final = 1 << 20
TEXT: Final = "text/plain; charset=utf-8"


@dataclass(frozen=True, slots=True)
class RawRequest:
    """A request as it arrived.

    Attributes:
        target: the path and the query, not decoded.
        headers: by lowercase name; the last one wins.
        client: the peer's address.
    """

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes
    client: str = ""


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    content_type: str
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)


type Answer = Callable[[RawRequest], Awaitable[Response]]


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits of one server. A connection that exceeds a timeout is closed.

    Attributes:
        connections: at this number, the longest idle connection is closed for a new one.
        first_request_s, next_request_s: for a whole request to arrive.
        answer_s: to make a response; `math.inf` if that must never be interrupted.
        send_s: for the client to read the response.
        head_bytes: of a request's line and headers, checked after each read of `read_bytes`.
    """

    connections: int
    first_request_s: float
    next_request_s: float
    answer_s: float
    send_s: float
    head_bytes: int
    read_bytes: int


async def serve(
    answer: Answer,
    listeners: Sequence[trio.SocketListener],
    limits: Limits,
    admits: Callable[[str], bool] = lambda _: True,
) -> None:
    """Answers requests until cancelled, then closes the listeners.

    Args:
        admits: whether a client's address is served at all.
    """
    await trio.serve_listeners(_Server(answer, limits, admits).converse, list(listeners))


class _Server:
    """Runs each connection in a cancel scope, for its deadline and for closing it at the connection limit."""

    def __init__(self, answer: Answer, limits: Limits, admits: Callable[[str], bool]) -> None:
        self._answer, self._limits, self._admits = answer, limits, admits
        self._open: set[trio.CancelScope] = set()
        self._idle: dict[trio.CancelScope, None] = {}  # idle connections, the longest idle first

    async def converse(self, stream: trio.SocketStream) -> None:
        """Serves one connection. trio closes it afterwards."""
        with boundary("an HTTP connection"), trio.move_on_after(self._limits.first_request_s) as scope:
            try:
                client = str(stream.socket.getpeername()[0])
                if not self._admits(client) or not self._make_room():
                    return
                self._open.add(scope)
                self._idle[scope] = None
                exchange = _Exchange(stream, client, self._limits)
                while await exchange.answer_next(partial(self._answer_on, scope)):
                    scope.deadline = trio.current_time() + self._limits.next_request_s
            except OSError, trio.BrokenResourceError, trio.ClosedResourceError:
                pass  # the client has disconnected
            finally:
                self._close(scope)

    def _make_room(self) -> bool:
        """Closes an idle connection if needed, so that probes can connect. False if all are busy."""
        if len(self._open) >= self._limits.connections:
            if not self._idle:
                return False
            self._close(next(iter(self._idle)))
        return True

    def _close(self, scope: trio.CancelScope) -> None:
        scope.cancel()
        self._open.discard(scope)
        self._idle.pop(scope, None)

    async def _answer_on(self, scope: trio.CancelScope, request: RawRequest) -> Response:
        """Answers a request. Meanwhile the connection is not idle, so a new one cannot evict it."""
        await trio.lowlevel.checkpoint_if_cancelled()
        del self._idle[scope]
        scope.deadline = trio.current_time() + self._limits.answer_s
        response = await self._answer(request)
        scope.deadline = trio.current_time() + self._limits.send_s
        self._idle[scope] = None
        return response


class _Exchange:
    """The requests and responses of one connection."""

    def __init__(self, stream: trio.SocketStream, client: str, limits: Limits) -> None:
        self._stream, self._client, self._read_bytes = stream, client, limits.read_bytes
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=limits.head_bytes)
        self._is_head = False

    async def answer_next(self, answer: Answer) -> bool:
        """Reads and answers a request. Returns whether the connection stays open."""
        try:
            request = await self._read()
        except h11.RemoteProtocolError as error:
            if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                await self._send(Response(error.error_status_hint, TEXT, f"{error}\n".encode()))
            return False
        if request is None:
            return False
        await self._send(await answer(request))
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            return False
        self._http.start_next_cycle()
        return True

    async def _read(self) -> RawRequest | None:
        """The next request; None if the client has closed the connection, or wants another protocol."""
        head: h11.Request | None = None
        body = bytearray()
        self._is_head = False
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                if self._http.they_are_waiting_for_100_continue:
                    await self._send_events(h11.InformationalResponse(status_code=100, headers=[]))
                self._http.receive_data(await self._stream.receive_some(self._read_bytes))
            elif isinstance(event, h11.Request):
                head, self._is_head = event, event.method == b"HEAD"
            elif isinstance(event, h11.Data):
                body += event.data
                if len(body) > BODY_BYTES_MAX:
                    raise h11.RemoteProtocolError(f"more than {BODY_BYTES_MAX} bytes", error_status_hint=413)
            elif isinstance(event, h11.EndOfMessage) and head is not None:
                headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in head.headers}
                target = head.target.decode("latin-1")
                return RawRequest(head.method.decode(), target, headers, bytes(body), self._client)
            else:
                return None

    async def _send(self, response: Response) -> None:
        headers = {
            "Content-Type": response.content_type,
            "Content-Length": str(len(response.body)),
            **response.headers,
        }
        reason = HTTPStatus(response.status).phrase.encode()
        head = h11.Response(status_code=response.status, headers=list(headers.items()), reason=reason)
        body = [] if self._is_head else [h11.Data(data=response.body)]
        await self._send_events(head, *body, h11.EndOfMessage())

    async def _send_events(self, *events: h11.Event) -> None:
        await self._stream.send_all(b"".join(self._http.send(event) or b"" for event in events))
