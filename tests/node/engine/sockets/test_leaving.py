"""A node runs the held requests of a client that has closed."""

import pytest

from node.engine.requests.engine import PAUSE_OWNERS_BY_NAME
from node.engine.requests.rate_limits import set_rate_limit
from node.engine.sockets.pump import boottime_ms
from tests.support.pumped_node import Node


@pytest.fixture
def node():
    with Node() as made:
        yield made


@pytest.mark.parametrize("resets", [False, True])
@pytest.mark.parametrize("owner", PAUSE_OWNERS_BY_NAME)
def test_only_client_pause_drops_a_write_and_any_pause_withdraws_a_pop(node, owner, resets):
    node.send_and_close("RPUSH jobs 1")
    node.engine.pause(boottime_ms() + 600_000, False, owner)
    for lines in ("APPEND k a", "PING|APPEND k b|APPEND k c", "BRPOP jobs 0"):
        node.send_and_close(lines, resets=resets)
    node.engine.unpause(owner)
    node.finish()
    assert node.ours.call(b"GET", b"k") == (b"$-1\r\n" if owner == "client" else b"$3\r\nabc\r\n")
    assert node.ours.call(b"LLEN", b"jobs") == b":1\r\n"


@pytest.mark.parametrize("resets", [False, True])
def test_a_closed_client_with_held_requests_can_be_evicted(node, resets):
    node.engine.pause(boottime_ms() + 600_000, False, "leadership")
    node.send_and_close("APPEND k a", resets=resets)
    (session,) = node.pump.sessions.values()
    node.pump.close(session, "it uses too much memory", b"-ERR evicted\r\n")
    node.engine.unpause("leadership")
    node.finish()
    assert node.ours.call(b"GET", b"k") == b"$-1\r\n"


def test_a_closed_pipeline_stays_ahead_of_its_retry_under_a_rate_limit(node):
    set_rate_limit(node.engine, node.engine.default_user, 400)
    node.send_and_close("|".join(["APPEND k a"] * 100))
    node.send_and_close("APPEND k b")
    node.finish()
    assert node.ours.call(b"GET", b"k") == b"$101\r\n%bb\r\n" % (b"a" * 100)


def test_closed_clients_under_a_rate_limit_take_no_place_and_are_bounded(node):
    node.pump.max_clients, node.pump.uncounted_leavers_max = 1, 1_000
    set_rate_limit(node.engine, node.engine.default_user, 1)
    node.send_and_close("MULTI|" + "GET k|" * 300 + "EXEC")  # takes the tokens of five minutes
    for _ in range(120):
        node.send_and_close("INCR k")
    set_rate_limit(node.engine, node.engine.default_user, 0)
    node.finish()
    assert node.ours.call(b"GET", b"k") == b"$3\r\n100\r\n"


@pytest.mark.parametrize("resets", [False, True])
@pytest.mark.parametrize(
    ("ahead", "left"),
    [
        ("PING", 2),
        ("XREAD STREAMS s 0", 2),
        ("MULTI|BRPOP jobs 0|EXEC", 1),
        ("MULTI|DISCARD", 2),
        pytest.param("*3|$3|SET|$1|v|$40000|" + "v" * 40_000, 2, id="large"),
    ],
)
def test_a_held_pop_is_withdrawn_anywhere_in_a_pipeline(node, ahead, left, resets):
    node.send_and_close("RPUSH jobs 1 2")
    node.engine.pause(boottime_ms() + 600_000, True, "leadership")
    node.send_and_close(f"{ahead}|INCR k|BRPOP jobs 0", resets=resets)
    node.engine.unpause("leadership")
    node.finish()
    assert node.ours.call(b"GET", b"k") == b"$1\r\n1\r\n"
    assert node.ours.call(b"LLEN", b"jobs") == b":%d\r\n" % left


@pytest.mark.parametrize("resets", [False, True])
def test_a_held_pipeline_of_several_turns_stays_ahead_of_its_retry(node, resets):
    node.engine.pause(boottime_ms() + 600_000, False, "leadership")
    node.send_and_close("INCR n|" * 2_500 + "SET k old", resets=resets)
    node.send_and_close("SET k new")
    node.engine.unpause("leadership")
    node.finish()
    assert node.ours.call(b"MGET", b"n", b"k") == b"*2\r\n$4\r\n2500\r\n$3\r\nnew\r\n"
