"""The port of the API: its limits, and the pages for browsers that it also serves."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from console.sessions import is_here
from node.monitoring.http import Page, find_page, show_page
from node.network.http_server import Answer, Limits, RawRequest, Response

API_LIMITS: Final = Limits(
    connections=256,
    first_request_s=10.0,
    next_request_s=60.0,
    answer_s=math.inf,  # a change that has begun is carried out
    send_s=60.0,
    head_bytes=16 << 10,
    read_bytes=64 << 10,
)


def with_pages(pages: Mapping[str, Page], api: Answer) -> Answer:
    """Routes the paths in `pages`, as for `serve_http`, to their handlers, and all others to the API."""

    async def answer(request: RawRequest) -> Response:
        page = find_page(pages, request)
        if page is None:
            return await api(request)
        if not is_here(request.client):
            # A signature gives no secret away; a login does, and nothing is encrypted here.
            text = b"the console is for this machine: come through a tunnel, or a proxy with TLS\n"
            return Response(403, "text/plain", text)
        return await show_page(page, request)

    return answer
