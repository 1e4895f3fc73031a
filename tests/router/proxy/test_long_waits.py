"""Nobody waits for ever at a frozen primary or a router that is cut off, and a standstill ends no wait."""

from __future__ import annotations

import time

import pytest
import trio

from client.ports import free_ports
from node.cluster.health import ClusterHealth
from tests.node.replication.parts import Client
from tests.router.proxy.scripted_nodes import CLOSED, Cluster
from tests.support.waiting import until


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    monkeypatch.setattr("router.proxy.proxy.REVIEW_MS", 1)
    made = Cluster()
    made.doors = dict(zip(("router-proxy-port", "memcached-port"), free_ports(2), strict=True))
    await made.start(nursery, tmp_path, *(f"{name}={port}" for name, port in made.doors.items()))
    await made.send("BLPOP k 0|GET k")  # opens the node connections
    await made.outcome(2)
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


@pytest.mark.parametrize(
    ("line", "least_s"), [("BRPOP k 0.3", 0.3), ("XREAD BLOCK 300 STREAMS k 0", 0.3), ("WATCH k", 0)]
)
async def test_a_wait_ends_at_a_primary_that_gossip_hears(cluster, line, least_s):
    cluster.router.config.set_many([("router-timeout-ms", "100")])
    cluster.frozen, began_s = {"a"}, trio.current_time()
    await cluster.send(line)
    assert await cluster.outcome() == CLOSED
    assert trio.current_time() - began_s > least_s


@pytest.mark.extended
@pytest.mark.parametrize("line", ["BRPOP k 0", "BRPOP k 60", "FT.SEARCH index *"])
async def test_a_command_that_may_take_long_outlasts_the_timeout(cluster, line):
    cluster.router.config.set_many([("router-timeout-ms", "100")])
    cluster.replies["a"] = [b""]
    await cluster.send(line)
    await until(lambda: not cluster.replies["a"])
    await trio.sleep(0.5)
    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome() == 7


@pytest.mark.parametrize(
    ("reply", "outcome"), [(b"-TRYAGAIN later\r\n", "1"), (b"-ERR no index\r\n", "no index")]
)
async def test_a_search_is_sent_again_only_after_a_refusal(cluster, reply, outcome):
    cluster.replies["a"] = [reply]
    await cluster.send("FT.SEARCH index *")
    assert outcome in str(await cluster.outcome())


@pytest.mark.extended
@pytest.mark.parametrize("line", ["INCR k", "BRPOP k 0.01", "WAIT 1 10"])
async def test_a_standstill_of_all_machines_does_not_count_towards_the_timeout(cluster, line):
    cluster.replies["a"] = [b""]
    await cluster.send(line)
    await until(lambda: not cluster.replies["a"])
    time.sleep(1.2)  # noqa: ASYNC251 - stops the router and the nodes
    await trio.sleep(0.2)
    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome() == 7


async def test_a_wait_for_replicas_ends_at_a_primary_that_gossip_hears(cluster):
    cluster.router.config.set_many([("router-timeout-ms", "100")])
    cluster.frozen = {"a"}
    await cluster.send("WAIT 1 10")
    assert await cluster.outcome() == CLOSED


async def test_a_primary_that_has_handed_over_may_answer_late(cluster, monkeypatch):
    monkeypatch.setattr("router.proxy.node_connections.RETIRED_MS", 0)
    cluster.router.config.set_many([("router-timeout-ms", "60000")])
    cluster.replies["a"] = [b""]
    await cluster.send("INCR k")
    await until(lambda: not cluster.replies["a"])
    cluster.promote("b", by_plan=True)
    await trio.sleep(0.25)
    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome() == 7


async def test_a_router_that_is_cut_off_serves_only_operators(cluster, monkeypatch, caplog):
    caplog.set_level("INFO")
    monkeypatch.setattr("router.server.CUT_OFF_LOOKS", 1)
    monkeypatch.setattr(ClusterHealth, "node_timeout_ms", 0)
    monkeypatch.setattr(ClusterHealth, "is_cut_off", True)
    assert await cluster.outcome() == CLOSED
    for port in cluster.doors.values():
        with pytest.raises(OSError, match="connect"):
            await trio.open_tcp_stream("127.0.0.1", port)
    for words in ([b"PING"], [b"GET", b"k"]):
        async with await trio.open_tcp_stream("127.0.0.1", cluster.router.ports.port) as stream:
            await Client(stream).send(*words)
            assert await stream.receive_some() == b""

    async with await trio.open_tcp_stream("127.0.0.1", cluster.router.ports.port) as stream:
        operator = Client(stream)
        assert b"cluster_state" in await operator(b"CLUSTER", b"INFO")
        monkeypatch.setattr(ClusterHealth, "is_cut_off", False)
        await until(lambda: "serving clients again" in caplog.text)
        assert await operator(b"INCR", b"k") == 1
    async with await trio.open_tcp_stream("127.0.0.1", cluster.doors["router-proxy-port"]) as stream:
        assert await Client(stream)(b"INCR", b"k") == 1
