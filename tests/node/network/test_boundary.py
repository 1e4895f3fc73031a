"""A failure in the work for one client, or in the log, ends nothing else."""

import logging
import socket
from unittest.mock import Mock

import trio

from node.lifecycle.log_file import LogFileHandler
from node.monitoring.http import LIMITS
from node.network.http_server import TEXT, Response, serve
from router.proxy.retries import Retries
from router.relay_sockets import accept_clients


async def reply_at(port, data):
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(data)
        try:
            return await stream.receive_some()
        except trio.BrokenResourceError:
            return b""


async def test_an_http_request_that_breaks_ends_only_its_connection(nursery, caplog):
    async def answer(request):
        return Response(200, TEXT, b"", {"Bad": "a\nb"} if request.target == "/bad" else {})

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(serve, answer, listeners, LIMITS)
    port = listeners[0].socket.getsockname()[1]
    assert await reply_at(port, b"GET /bad HTTP/1.1\r\nHost: a\r\n\r\n") == b""
    assert (await reply_at(port, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")).startswith(b"HTTP/1.1 200")
    assert "an internal error has ended an HTTP connection" in caplog.text


async def test_a_relayed_client_that_breaks_ends_alone(caplog):
    outcomes = iter([None, b"hello"])

    async def welcome(client):
        client.send(next(outcomes))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept_clients, listener, welcome)
            assert [await reply_at(listener.getsockname()[1], b"") for _ in range(2)] == [b"", b"hello"]
            nursery.cancel_scope.cancel()
    assert "TypeError" in caplog.text


async def test_a_retry_that_breaks_closes_its_client():
    pump, client = Mock(), Mock(notes={})
    client.to_resend.side_effect = ValueError
    async with trio.open_nursery() as nursery:
        Retries(pump, nursery.start_soon, lambda: 1000, Mock(), Mock(), Mock()).settle(client, Mock())
    assert pump.close.call_args.args[0] is client


def test_the_log_stays_in_the_old_file_until_the_new_one_opens(tmp_path):
    path, rotated = tmp_path / "log", tmp_path / "log.1"
    handler = LogFileHandler(str(path))

    def log(text):
        handler.handle(logging.makeLogRecord({"msg": text}))

    path.rename(rotated)
    path.mkdir()
    log("one")
    log("two \udcff")
    path.rmdir()
    log("three")
    handler.close()
    warning, *lines = rotated.read_text().splitlines()
    assert (warning.startswith("cannot reopen logfile"), lines) == (True, ["one", "two \\udcff"])
    assert path.read_text() == "three\n"
