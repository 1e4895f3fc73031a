"""What one node's trouble does to later connections, and to reports about all nodes."""

import os
from contextlib import AsyncExitStack

import pytest
import trio

from client.resp import encode_array, encode_bulk
from client.topology import Address, parse_fields
from router.proxy.monitoring import GATHERED_BYTES_MAX, GATHERED_ENTRIES_MAX, Monitoring
from router.time_limits import REFUSAL_LASTS_MS
from tests.node.replication.parts import Client
from tests.router.proxy.scripted_nodes import Cluster
from tests.support.waiting import until


@pytest.fixture
async def scripted(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    made = Cluster()
    await made.start(nursery, tmp_path, "router-timeout-ms=60000")
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def test_two_refusals_with_a_success_between_them_do_not_last(scripted):
    refusals, address = scripted.router.proxy.states.refusals, Address("127.0.0.1", scripted.ports["a"])
    assert refusals.record(address, "ERR full", 0) is None
    await scripted.send("BRPOP jobs 0")
    assert await scripted.outcome() == 1
    assert refusals.record(address, "ERR full", REFUSAL_LASTS_MS) is None
    assert refusals.record(address, "ERR full", 2 * REFUSAL_LASTS_MS) is not None


@pytest.mark.parametrize(
    ("command", "replies", "text"),
    [
        ("MEMORY DOCTOR", [b"-BUSY Redis is busy running a script.\r\n"], "It does not answer"),
        (
            "MEMORY DOCTOR",
            [b"-ERR full (connecting to node a:1) [cause=no-connection]\r\n"],
            "It does not answer",
        ),
        ("MEMORY DOCTOR", [None, None], "It does not answer"),
        ("MEMORY DOCTOR", [b"-NOPERM not this user\r\n"], "NOPERM"),
        ("SLOWLOG RESET", [b"-BUSY Redis is busy running a script.\r\n"], "BUSY"),
    ],
)
async def test_a_report_leaves_out_a_primary_that_cannot_answer(scripted, command, replies, text):
    scripted.replies["a"] = list(replies)
    await scripted.send(command)
    assert text in str(await scripted.outcome())


def keyspace_report(keys):
    text = b"# Server\r\nrun_id:a\r\n\r\n# Keyspace\r\ndb0:keys=%d,expires=0,avg_ttl=0\r\n" % keys
    return encode_bulk(text)


async def test_info_goes_on_with_the_last_report_of_a_primary_that_falls_silent(scripted):
    """The first INFO opens the connection. The next two are gathered, and the last one is not waited for."""
    scripted.replies["a"] = [keyspace_report(1), keyspace_report(2), b""]
    for keys, silent in ((1, 0), (2, 0), (2, 1)):
        await scripted.send("INFO keyspace stats")
        fields = parse_fields(await scripted.outcome())
        assert (fields["db0"][:7], fields["grapevine_silent_primaries"]) == (f"keys={keys},", str(silent))


async def test_info_is_current_again_once_a_silent_primary_has_answered(scripted):
    scripted.replies["a"] = [keyspace_report(1), b"", keyspace_report(3)]
    for _ in range(2):
        await scripted.send("INFO keyspace stats")
        fields = parse_fields(await scripted.outcome())
    assert fields["grapevine_silent_primaries"] == "1"

    await scripted.last_stream.send_all(keyspace_report(2))
    await scripted.send("INFO keyspace stats")
    fields = parse_fields(await scripted.outcome())
    assert (fields["db0"][:7], fields["grapevine_silent_primaries"]) == ("keys=3,", "0")


async def test_a_long_report_is_asked_for_once(scripted):
    scripted.router.config.set_many([("slowlog-log-slower-than", "-1")])
    scripted.router.slow_commands.slow_log.reset()
    for number in range(4):
        entry = encode_array([b":%d\r\n" % number, b":1\r\n", encode_bulk(b"x" * GATHERED_BYTES_MAX)])
        scripted.replies["a"] = [encode_array([entry])] * 2
        await scripted.send("SLOWLOG GET 128")
        assert [each[0] for each in await scripted.outcome()] == [number]
    assert len(scripted.received) == 4


async def test_a_long_log_of_the_router_is_not_gathered(scripted, monkeypatch):
    scripted.replies["a"] = [b"*0\r\n"] * 2
    await scripted.send("SLOWLOG GET -1")
    await scripted.outcome()

    own = [[number, 1] for number in range(GATHERED_ENTRIES_MAX + 1)]
    monkeypatch.setattr("router.proxy.monitoring.run_here", lambda _client, _words: own)
    monkeypatch.delattr(Monitoring, "_join_report")
    await scripted.send("SLOWLOG GET -1")
    assert await scripted.outcome() == own


async def test_a_gathered_report_goes_on_without_a_silent_primary_and_ignores_its_late_reply(scripted):
    scripted.replies["a"] = [b":5\r\n", b":6\r\n", b"", b":8\r\n"]
    scripted.router.config.set_many([("slowlog-log-slower-than", "-1")])
    scripted.router.slow_commands.slow_log.reset()
    for total in (5, 6):
        await scripted.send("SLOWLOG LEN")
        assert await scripted.outcome() == total

    await scripted.send("SLOWLOG LEN")
    await until(lambda: len(scripted.received) == 3)
    scripted.router.proxy._monitoring.tick(scripted.router.engine.monotonic_now_ms + 60_000)
    assert await scripted.outcome() == 0

    await scripted.last_stream.send_all(b":7\r\n")
    await scripted.send("SLOWLOG LEN")
    assert await scripted.outcome() == 8


async def test_clients_that_send_info_together_share_the_questions(scripted):
    scripted.replies["a"] = [keyspace_report(1)] * 21
    await scripted.send("INFO keyspace")
    await scripted.outcome()

    async with AsyncExitStack() as stack:
        address = scripted.client.stream.socket.getpeername()
        streams = [await stack.enter_async_context(await trio.open_tcp_stream(*address)) for _ in range(20)]
        for each in streams:
            os.write(each.socket.fileno(), b"INFO keyspace\r\n")  # without a turn for the router in between
        for each in streams:
            assert b"db0:keys=1," in await Client(each).reply()
    assert len(scripted.received) <= 5
