"""The ways in which the API server of a test (faulty_front.py, api.py) misbehaves on purpose.

A fault is called with the request's handler, in place of `serve`.
"""

from __future__ import annotations

import json


def status(code, retry_after=None, body=None):
    """Rejects the request without executing it."""

    def fault(handler):
        content = body or json.dumps({"kind": "Status", "code": code, "message": "injected"}).encode()
        handler.reply(code, content, {"Retry-After": retry_after} if retry_after else {})

    return fault


def disconnect(handler):
    handler.close_connection = True


def hang(handler):
    handler.rfile.read(1)  # until the client gives up
    disconnect(handler)


def lose_response(handler):
    handler.execute()
    disconnect(handler)


def truncate(handler):
    handler.execute()
    handler.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{"items": [')
    disconnect(handler)


def time_out_after_executing(handler):
    handler.execute()
    status(504)(handler)


TRANSIENT = {
    **{str(code): status(code) for code in (401, 403, 408, 409, 410, 429, 500, 503)},
    "429 with Retry-After": status(429, "1", b"Too many requests, please try again later.\n"),
    "503 with Retry-After": status(503, "1"),
    "503 with a date": status(503, "Fri, 31 Dec 1999 23:59:59 GMT"),
    "502 from a proxy": status(502, body=b"<html>Bad Gateway</html>"),
    **{each.__name__: each for each in (disconnect, hang, lose_response, truncate, time_out_after_executing)},
}
PERMANENT = (400, 401, 403, 404, 422)
