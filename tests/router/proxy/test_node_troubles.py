"""What one node's trouble does to later connections, and to reports about all nodes."""

import pytest

from client.topology import Address
from router.time_limits import REFUSAL_LASTS_MS
from tests.router.proxy.scripted_nodes import Cluster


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
        ("MEMORY DOCTOR", [b"-ERR full (connecting to node a:1)\r\n"], "It does not answer"),
        ("MEMORY DOCTOR", [None, None], "It does not answer"),
        ("MEMORY DOCTOR", [b"-NOPERM not this user\r\n"], "NOPERM"),
        ("SLOWLOG RESET", [b"-BUSY Redis is busy running a script.\r\n"], "BUSY"),
    ],
)
async def test_a_report_leaves_out_a_primary_that_cannot_answer(scripted, command, replies, text):
    scripted.replies["a"] = list(replies)
    await scripted.send(command)
    assert text in str(await scripted.outcome())
