"""In an outage, a plain client waits or is closed, as at a Redis. The nodes are scripted."""

from __future__ import annotations

import socket

import pytest
import trio

from client.ports import free_port
from node.cluster.health import ClusterHealth
from router.server import build_parser, make_router
from tests.router.proxy.scripted_nodes import CLOSED, Cluster
from tests.support.views import topology_of
from tests.support.waiting import until

HALVES = [(0, 8_000, "a"), (8_001, 16_383, "b")]
AT_A, AT_B = "s", "t"  # keys
REQUESTS = [
    "GET k", "INCR k", "MGET s t", "MULTI|INCR k|EXEC", "WATCH k", "BRPOP k 1", "EVAL return(1) 1 k",
    "PUBLISH news 1", "SUBSCRIBE news", "DBSIZE", "SCAN 0", "FT.SEARCH index *", "WAIT 1 10",
]  # fmt: skip


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    monkeypatch.setattr("router.proxy.outages.STALL_S", 0.02)
    made = Cluster()
    await made.start(nursery, tmp_path)
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


def shorten_timeout(cluster):
    cluster.router.config.set_many([("router-timeout-ms", "100")])


@pytest.mark.parametrize("lines", REQUESTS)
async def test_a_dead_primary_closes_its_clients(cluster, lines):
    shorten_timeout(cluster)
    cluster.kill("a")
    cluster.promote("a", status="dead")
    await cluster.send(lines)
    assert await cluster.outcome(lines.count("|") + 1) == CLOSED


async def test_earlier_replies_arrive_before_the_close(cluster):
    shorten_timeout(cluster)
    cluster.share(HALVES)
    cluster.kill("a")
    await cluster.send(f"GET {AT_B}|GET {AT_A}|INCR {AT_B}")
    assert [await cluster.outcome(), await cluster.outcome()] == [1, CLOSED]
    assert cluster.commands["b"] == [b"GET"]


@pytest.mark.parametrize("lines", [each for each in REQUESTS if not each.startswith(("FT.", "WAIT"))])
async def test_behind_an_answered_write_an_error_replaces_the_close(cluster, lines):
    shorten_timeout(cluster)
    cluster.share(HALVES)
    cluster.kill("a")
    await cluster.send(f"INCR {AT_B}|{lines}|INCR {AT_B}")
    assert await cluster.outcome() == 1
    assert "CLUSTERDOWN" in str(await cluster.outcome(lines.count("|") + 1))
    assert await cluster.outcome() == 1

    await cluster.send(f"GET {AT_A}")  # a new pipeline
    assert await cluster.outcome() == CLOSED


async def test_a_tool_gets_the_reason(cluster):
    shorten_timeout(cluster)
    cluster.kill("a")
    await cluster.send("CLIENT SETNAME grapevine-poll|GET k")
    assert "CLUSTERDOWN" in str(await cluster.outcome(2))


async def test_without_full_coverage_the_other_shards_keep_their_client(cluster):
    shorten_timeout(cluster)
    cluster.router.config.set_many([("cluster-require-full-coverage", "no")])
    cluster.share(HALVES)
    cluster.kill("a")
    await cluster.send(f"GET {AT_A}|GET {AT_B}")
    assert "CLUSTERDOWN" in str(await cluster.outcome())
    assert await cluster.outcome() == 1


@pytest.mark.parametrize("line", ["INCR k", "BRPOP k 0.01"])
async def test_a_stalled_primary_lets_its_clients_wait(cluster, monkeypatch, line):
    cluster.replies["a"] = [b""]
    await cluster.send(line)
    await until(lambda: cluster.received, "the node has the command")
    cluster.frozen = {"a"}
    cluster.promote("a", status="dead")
    await until(cluster.router.proxy.outages.stalled)

    # Both the timeout and the router's turning away of clients would be due.
    shorten_timeout(cluster)
    monkeypatch.setattr("router.server.CUT_OFF_LOOKS", 1)
    monkeypatch.setattr(ClusterHealth, "node_timeout_ms", 0)
    monkeypatch.setattr(ClusterHealth, "is_cut_off", True)
    with trio.move_on_after(1.3):
        pytest.fail(f"the client has not waited: {await cluster.outcome()}")

    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome() == 7


async def test_a_stall_ends_with_its_process(cluster):
    shorten_timeout(cluster)
    cluster.frozen = {"a"}
    cluster.promote("a", status="dead")
    await until(cluster.router.proxy.outages.stalled)
    await cluster.send("GET k")

    cluster.kill("a")
    assert await cluster.outcome() == CLOSED


async def test_a_stall_does_not_hide_the_death_of_another_primary(cluster):
    shorten_timeout(cluster)
    cluster.frozen = {"a"}
    cluster.share(HALVES, dead="a")
    await until(cluster.router.proxy.outages.stalled)
    cluster.kill("b")
    await cluster.send(f"GET {AT_B}")
    assert await cluster.outcome() == CLOSED


async def test_clients_that_have_left_do_not_pile_up_during_a_stall(cluster):
    shorten_timeout(cluster)
    cluster.frozen = {"a"}
    cluster.promote("a", status="dead")
    await until(cluster.router.proxy.outages.stalled)
    await cluster.send("GET k")

    for _ in range(5):
        with socket.create_connection(("127.0.0.1", cluster.router.ports.port)) as sock:
            sock.sendall(b"GET k\r\n")
    await until(lambda: cluster.router.pump.departures.count == 5)
    await until(lambda: cluster.router.pump.client_count == 1)


async def test_a_router_starts_although_it_remembers_a_dead_primary(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("router.proxy.outages.STALL_S", 0.02)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        primary = {"host": "127.0.0.1", "port": silent.getsockname()[1], "status": "dead"}
        port = free_port()
        words = [f"--port={port}", f"--join=127.0.0.1:{port}", f"--dir={tmp_path}"]
        router = make_router(build_parser().parse_args(words))
        router.proxy.apply_topology(topology_of({"s": "a"}, [(0, 16_383, "s")], voters="a", a=primary))

        nursery.start_soon(router.proxy.run)
        await until(router.proxy.outages.stalled)


@pytest.mark.parametrize(("line", "outcome"), [("CONFIG GET save", "CLUSTERDOWN"), ("DBSIZE", CLOSED)])
async def test_a_question_that_its_primary_takes_to_its_death_ends_like_a_later_one(cluster, line, outcome):
    await cluster.send("GET k")
    assert await cluster.outcome() == 1
    cluster.replies["a"] = [b""]
    await cluster.send(line)
    await until(lambda: len(cluster.received) == 2)

    shorten_timeout(cluster)
    cluster.kill("a")
    cluster.promote("a", status="dead")
    assert outcome in str(await cluster.outcome())
