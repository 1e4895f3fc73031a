"""A client that is disconnected for a buffer limit reads why, after whole replies only."""

import socket
import ssl
from contextlib import contextmanager

import pytest
import redis

from bench.fairness import targets
from bench.harness.servers import grapevine_kind
from tests.support.protocol import request, split_replies

pytestmark = pytest.mark.extended

MB = 1 << 20
TRANSPORTS = ["plain", "tls", "proxy"]


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("limits") / "ours"


@pytest.fixture(scope="module")
def servers(directory):
    options = ["--set", "client-query-buffer-limit=1mb"]
    options += ["--set", "client-output-buffer-limit=normal 8mb 0 0 pubsub 1mb 0 0"]
    with targets(grapevine_kind(), directory, *options) as found:
        with redis.Redis("127.0.0.1", found["proxy"].probe_port) as admin:
            admin.config_set("client-output-buffer-limit", "normal 0 0 0")
            limit = "normal 8mb 0 0"  # for the router alone
            admin.execute_command("GRAPEVINE CONFIG LOCAL", "client-output-buffer-limit", limit)
        yield found


@contextmanager
def connected(target, transport):
    """A client library and a raw connection."""
    with redis.Redis("127.0.0.1", target.probe_port) as admin:
        admin.setrange("large", 12 * MB, "x")
        link = socket.create_connection(("127.0.0.1", target.busy_port), 30)
        if transport == "tls":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            link = context.wrap_socket(link)
        with link:
            yield admin, link


def until_closed(link):
    return b"".join(iter(lambda: link.recv(MB), b""))


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("queued", [False, True], ids=["one command", "a transaction"])
def test_a_client_that_sends_too_much_is_told(servers, directory, transport, queued):
    with connected(servers[transport], transport) as (admin, link):
        if queued:
            link.sendall(b"MULTI\r\n" + request([b"SET", b"k", b"x" * 1000]) * 5000 + b"EXEC\r\n")
        else:
            link.sendall(b"SELECT 0\r\n" + request([b"SET", b"k", b"x" * 20 * MB]))
        first, *_, last = split_replies(until_closed(link))
        assert first == b"+OK\r\n"
        assert last.startswith(b"-ERR closing the connection")
        assert b"client-query-buffer-limit (1048576 bytes)" in last
        assert not admin.exists("k")
    assert any("closing client id=" in log.read_text() for log in directory.rglob("*.log"))


@pytest.mark.parametrize("transport", ["plain", "proxy"])
def test_the_query_limit_does_not_apply_to_replies(servers, transport):
    with connected(servers[transport], transport) as (admin, _):
        assert len(admin.getrange("large", 1, 4 * MB)) == 4 * MB


@pytest.mark.parametrize("transport", [*TRANSPORTS, "memcached"])
def test_an_error_takes_the_place_of_a_reply_that_is_too_large(servers, transport):
    with connected(servers[transport], transport) as (_, link):
        link.sendall(b"get large\r\n")
        (line,) = until_closed(link).splitlines()
        assert line.startswith(b"SERVER_ERROR " if transport == "memcached" else b"-ERR ")
        assert b"client-output-buffer-limit" in line


@pytest.mark.parametrize("transport", ["plain", "proxy"])
@pytest.mark.parametrize(
    "asked", [b"GETDEL large\r\n", b"MULTI\r\nINCR n\r\nGET large\r\nEXEC\r\n"], ids=["GETDEL", "EXEC"]
)
def test_no_error_takes_the_place_of_the_reply_to_a_write(servers, transport, asked):
    with connected(servers[transport], transport) as (_, link):
        link.sendall(asked.replace(b" n", b" {large}n"))
        assert b"-ERR" not in until_closed(link)


def test_the_error_follows_the_replies_to_earlier_writes(servers):
    with connected(servers["plain"], "plain") as (_, link):
        link.sendall(b"SET k 1\r\nGET large\r\n")
        first, last = split_replies(until_closed(link))
        assert first == b"+OK\r\n"
        assert b"client-output-buffer-limit" in last


@pytest.mark.parametrize("transport", ["plain", "tls"])
def test_a_slow_subscriber_gets_whole_messages_and_then_the_error(servers, transport):
    with connected(servers[transport], transport) as (admin, link):
        link.sendall(b"SUBSCRIBE news\r\n")
        link.recv(100)
        payload = b"x" * 50_001
        assert any(admin.publish("news", payload) == 0 for _ in range(2000))
        *messages, last = split_replies(until_closed(link))
        assert set(messages) == {request([b"message", b"news", payload])}
        assert b"client-output-buffer-limit" in last
