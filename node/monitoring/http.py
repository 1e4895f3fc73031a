"""Serves pages by their paths: metrics, health probes and the console.

Pages are built in short steps, so that cache clients do not wait. This module is imported only where a port
is configured: a node without one does not load h11.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import trio

from node.network.http_server import TEXT, Limits, RawRequest, Response, serve

log = logging.getLogger("grapevine.http")

LIMITS: Final = Limits(
    connections=32,  # a few scrapers, and the probes
    first_request_s=10.0,
    next_request_s=10.0,
    answer_s=15.0,
    send_s=15.0,
    head_bytes=8192,
    read_bytes=4096,
)


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """A parsed HTTP request.

    Attributes:
        headers: by lowercase name; the last one wins.
        client: the peer's address.
    """

    method: str = "GET"
    path: str = "/"
    query: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""
    client: str = ""


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """The response of a page."""

    body: str
    status: int = 200
    content_type: str = TEXT
    headers: tuple[tuple[str, str], ...] = ()


type Page = Callable[[HttpRequest], Awaitable[HttpResponse]]


async def serve_http(
    pages: Mapping[str, Page],
    addresses: Sequence[str],
    port: int,
    admits: Callable[[str], bool] = lambda _: True,
    *,
    task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serves requests until cancelled. Reports the port through `task_status` once it is bound.

    Args:
        pages: keyed by path for GET and HEAD, or by `POST /path` for a page that changes state. Pages run in
            the event loop.
        port: 0 for any free port.
        admits: returns whether a client's address is served at all.

    Raises:
        OSError: an address cannot be bound.
    """
    listeners: list[trio.SocketListener] = []
    try:
        for address in addresses:
            listeners += await trio.open_tcp_listeners(port, host=address)
            port = port or int(listeners[0].socket.getsockname()[1])
        task_status.started(port)
        await serve(partial(_route, pages), listeners, LIMITS, admits)
    finally:
        with trio.CancelScope(shield=True):
            for listener in listeners:
                await listener.aclose()


async def _route(pages: Mapping[str, Page], request: RawRequest) -> Response:
    if page := find_page(pages, request):
        return await show_page(page, request)
    path = request.target.partition("?")[0]
    if path in pages:
        return Response(405, TEXT, b"only GET and HEAD\n", {"Allow": "GET, HEAD"})
    if f"POST {path}" in pages:
        return Response(405, TEXT, b"only POST\n", {"Allow": "POST"})
    there = " ".join(each for each in pages if each.startswith("/"))
    return Response(404, TEXT, f"not found; there are {there}\n".encode())


def find_page(pages: Mapping[str, Page], request: RawRequest) -> Page | None:
    """The page for the request's method and path. `pages`: as for `serve_http`."""
    path = request.target.partition("?")[0]
    return pages.get(path if request.method in ("GET", "HEAD") else f"{request.method} {path}")


async def show_page(page: Page, request: RawRequest) -> Response:
    """Runs a page. An exception in it is logged and answered with status 500."""
    path, _, query = request.target.partition("?")
    try:
        shown = await page(
            HttpRequest(request.method, path, query, request.headers, request.body, request.client)
        )
    except Exception as error:  # a bug in a page must not end a process that serves its clients
        log.error("page %s broke", path, exc_info=error)
        return Response(500, TEXT, b"internal error; see the log\n")
    body = shown.body.encode(errors="replace")  # it may quote names that a client chose
    return Response(shown.status, shown.content_type, body, dict(shown.headers))
