"""What watches a process speaks HTTP with it: any page, any client, and nonsense."""

from __future__ import annotations

import shutil
import subprocess
import urllib.request
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

import pytest
import redis
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from client.ports import free_ports
from node.monitoring.http import LIMITS, HttpRequest, HttpResponse, serve_http
from node.network.http_server import BODY_BYTES_MAX
from tests.support.oracle import NodeServer

HOST = "127.0.0.1"


async def hello(_request: HttpRequest) -> HttpResponse:
    return HttpResponse("hello\n")


async def broken(_request: HttpRequest) -> HttpResponse:
    raise ZeroDivisionError


async def long(_request: HttpRequest) -> HttpResponse:
    return HttpResponse("x" * 3_000_000)


async def echo(request: HttpRequest) -> HttpResponse:
    said = f"{request.method} {request.path} {request.query} {request.headers['x']} {len(request.body)}"
    return HttpResponse(said, headers=(("X-Kind", "echo"),))


PAGES = {"/": hello, "/broken": broken, "/long": long, "POST /echo": echo}


@asynccontextmanager
async def served() -> AsyncIterator[int]:
    async with trio.open_nursery() as nursery:
        yield await nursery.start(serve_http, PAGES, [HOST], 0)
        nursery.cancel_scope.cancel()


async def talk(port: int, sent: bytes) -> bytes:
    """Everything that is answered until the other side closes; nothing when it does so at once."""
    async with await trio.open_tcp_stream(HOST, port) as stream:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(sent)
            await stream.send_eof()
            return b"".join([part async for part in stream])
    return b""


@pytest.mark.parametrize(
    ("request_line", "status", "body"),
    [
        ("GET /", 200, b"hello\n"),
        ("GET /?a=b", 200, b"hello\n"),
        ("HEAD /", 200, b""),
        ("GET /elsewhere", 404, b"not found; there are / /broken /long\n"),
        ("POST /", 405, b"only GET and HEAD\n"),
        ("GET /echo", 405, b"only POST\n"),
        ("GET /broken", 500, b"internal error; see the log\n"),
        ("GET /long", 200, b"x" * 3_000_000),
    ],
)
async def test_each_request_has_its_answer(request_line: str, status: int, body: bytes) -> None:
    async with served() as port:
        sent = f"{request_line} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".encode()
        head, _, got = (await talk(port, sent)).partition(b"\r\n\r\n")
    assert head.startswith(f"HTTP/1.1 {status} ".encode())
    assert got == body


@pytest.mark.parametrize(("length", "status"), [(0, 200), (100_000, 200), (BODY_BYTES_MAX + 1, 413)])
async def test_a_page_gets_what_was_sent(length: int, status: int) -> None:
    head = (
        f"POST /echo?a=b HTTP/1.1\r\nHost: a\r\nX: y\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
    )
    async with served() as port:
        got = await talk(port, head.encode() + b"x" * length)
    assert got.startswith(f"HTTP/1.1 {status} ".encode())
    assert status != 200 or (b"X-Kind: echo" in got and got.endswith(f"POST /echo a=b y {length}".encode()))


async def test_a_connection_may_ask_again() -> None:
    async with served() as port:
        got = await talk(port, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n" * 3)
    assert got.count(b"hello\n") == 3


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"*1\r\n$4\r\nPING\r\n\r\n", b"400"),
        (b"GET / HTTP/1.1\r\n\r\n", b"400"),  # without Host
        (b"GET / HTTP/1.1\r\nHost: a\r\nX: " + b"y" * 12_000, b"431"),
    ],
)
async def test_nonsense_is_refused(sent: bytes, status: bytes) -> None:
    async with served() as port:
        assert (await talk(port, sent)).startswith(b"HTTP/1.1 " + status)


@settings(max_examples=50)
@given(st.lists(st.sampled_from([b"GET", b"/", b" ", b"HTTP/1.1", b"\r\n", b"Host: a", b":", b"\x00", b"9"])))
def test_whatever_comes_the_next_is_served(words: list[bytes]) -> None:
    async def both() -> bytes:
        async with served() as port:
            await talk(port, b"".join(words))
            return await talk(port, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")

    assert trio.run(both).endswith(b"hello\n")


async def test_connections_that_say_nothing_make_room_at_the_limit() -> None:
    async with served() as port, trio.open_nursery() as nursery:
        silent = [await trio.open_tcp_stream(HOST, port) for _ in range(LIMITS.connections)]
        answer = await talk(port, b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 ")
        with trio.fail_after(5):
            assert await silent[0].receive_some() == b""
        for stream in silent:
            nursery.start_soon(stream.aclose)


# -- a real node


@pytest.fixture(scope="module")
def node() -> Iterator[tuple[redis.Redis, str]]:
    port = free_ports(1)[0]
    with NodeServer("--set", f"http-port={port}") as server, redis.Redis(port=server.port) as client:
        yield client, f"http://{HOST}:{port}"


def read(url: str) -> str:
    with urllib.request.urlopen(url, timeout=30) as answer:
        return str(answer.read().decode())


def samples(text: str) -> dict[str, float]:
    lines = (line.rpartition(" ") for line in text.splitlines() if line[0] != "#")
    return {name: float(value) for name, _, value in lines}


def test_probes(node: tuple[redis.Redis, str]) -> None:
    _, url = node
    assert read(f"{url}/healthz") == "ok\n"
    assert read(f"{url}/readyz") == "ok\n"


def test_metrics_tell_what_info_tells(node: tuple[redis.Redis, str]) -> None:
    client, url = node
    client.flushall()
    client.mset({f"key{number}": "value" for number in range(100)})
    client.get("key1")
    client.get("nothing")
    found, info = samples(read(f"{url}/metrics")), client.info("everything")
    assert found["redis_up"] == 1
    assert found['redis_db_keys{db="db0"}'] == 100
    assert found["redis_keyspace_misses_total"] == info["keyspace_misses"]
    assert found["redis_memory_max_bytes"] == info["maxmemory"]
    assert found['redis_commands_total{cmd="get"}'] == info["cmdstat_get"]["calls"]
    assert found['redis_commands_latencies_usec_count{cmd="get"}'] == info["cmdstat_get"]["calls"]


def test_prometheus_finds_nothing_wrong_with_them(node: tuple[redis.Redis, str]) -> None:
    if shutil.which("promtool") is None:
        pytest.skip("promtool is not installed (Debian: prometheus)")
    _, url = node
    text = read(f"{url}/metrics")
    done = subprocess.run(
        ["promtool", "check", "metrics"], input=text, capture_output=True, text=True, timeout=60, check=False
    )
    # Names that others chose are not always as Prometheus likes them.
    reported = [line for line in done.stderr.splitlines() if not line.startswith("redis_")]
    assert reported == [], done.stderr
