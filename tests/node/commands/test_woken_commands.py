"""A blocked command that runs again is admitted and timed as any other."""

import pytest

from tests.support.oracle import NodeServer, decoded
from tests.support.protocol import request
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server():
    with NodeServer() as started:
        yield started


def lines(*commands):
    return [each.encode().split() for each in commands]


def test_a_pause_holds_a_woken_write_until_its_end(server):
    with server.connect() as client, server.connect() as worker:
        worker.send(request([b"BLPOP", b"jobs", b"0"]))
        wait_until(lambda: b"blocked_clients:1" in client.call(b"INFO", b"clients"), "the worker blocks")
        client.pipeline(lines("MULTI", "LPUSH jobs job", "CLIENT PAUSE 60000 WRITE", "EXEC"))
        assert client.call(b"LLEN", b"jobs") == b":1\r\n"
        client.call(b"CLIENT", b"UNPAUSE")
        assert decoded(worker.receive()) == [b"jobs", b"job"]


@pytest.mark.alone
def test_the_wait_for_a_timer_is_not_in_the_slow_log(server):
    with server.connect() as client:
        read = "XREADGROUP GROUP g c {} STREAMS s >"
        client.pipeline(lines("XADD s 1-1 f v", "XGROUP CREATE s g 0", read.format("COUNT 1")))
        client.pipeline(lines("CONFIG SET slowlog-log-slower-than 700000", "SLOWLOG RESET"))
        assert b"1-1" in client.call(*lines(read.format("BLOCK 0 CLAIM 1000"))[0])
        assert client.call(b"SLOWLOG", b"LEN") == b":0\r\n"
