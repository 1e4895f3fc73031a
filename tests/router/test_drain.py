"""The steps of a router's stop. The router is real, and the nodes are scripted."""

from __future__ import annotations

import pytest
import trio

from node.monitoring.readiness import why_not_ready
from router import drain
from tests.router.proxy.scripted_nodes import CLOSED, Cluster
from tests.support.waiting import until


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    for step in ("POPS_S", "RECORD_S"):
        monkeypatch.setattr(drain, step, 0)
    made = Cluster()
    await made.start(nursery, tmp_path, "router-timeout-ms=600000", "shutdown-timeout=600")
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def stop_during(cluster, lines):
    """Stops the router while the node has these commands."""
    cluster.replies["a"] = [b""]
    await cluster.send(lines)
    await until(lambda: cluster.received)
    cluster.router.stop()
    await until(lambda: cluster.router.pump.on_hang_up or not cluster.router.pump.sessions)


async def has_stopped(cluster):
    await until(lambda: not cluster.router.pump.sessions, "the router has stopped")
    return await cluster.outcome() == CLOSED


@pytest.mark.parametrize("lines", ["LPOP k", "MULTI|LPOP k|EXEC", "EVAL return 1 k"])
async def test_new_clients_are_refused_and_the_reply_in_flight_arrives(cluster, lines):
    await stop_during(cluster, lines)
    assert why_not_ready(cluster.router) == "stopping"
    with pytest.raises(OSError, match="all attempts to connect"):
        await trio.open_tcp_stream("127.0.0.1", cluster.router.ports.port)
    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome(lines.count("|") + 1) == 7
    assert await has_stopped(cluster)


async def test_a_refused_write_is_still_resent(cluster):
    await stop_during(cluster, "LPUSH k job")
    await cluster.last_stream.send_all(b"-TRYAGAIN soon\r\n")
    assert await cluster.outcome() == 1
    assert await has_stopped(cluster)


async def test_a_waiting_pop_is_withdrawn(cluster):
    await stop_during(cluster, "BRPOP k 0")
    assert await has_stopped(cluster)
    assert cluster.received == ["a"]


async def test_a_worker_records_its_job_and_gets_no_other(cluster, monkeypatch):
    monkeypatch.setattr(drain, "POPS_S", 600)
    await stop_during(cluster, "BRPOP k 0")
    await cluster.last_stream.send_all(b":7\r\n")
    assert await cluster.outcome() == 7
    await cluster.send("SET running 7|BRPOP k 0")
    assert await cluster.outcome() == 1
    await trio.sleep(5 * drain.STEP_S)
    assert cluster.received == ["a", "a"]


async def test_a_client_that_sends_on_gets_all_of_a_large_reply(cluster, monkeypatch):
    monkeypatch.setattr(drain, "PAUSE_S", 0)
    await stop_during(cluster, "LPOP k")
    for _ in range(10):
        await trio.sleep(drain.STEP_S)
    await cluster.send("LPOP k")
    await cluster.last_stream.send_all(b"$500000\r\n%b\r\n" % bytes(500_000))
    await trio.sleep(2 * drain.READ_S)
    assert await cluster.outcome() == bytes(500_000)
    assert await has_stopped(cluster)
    assert cluster.received == ["a"]


async def test_a_second_stop_does_not_wait(cluster):
    await stop_during(cluster, "LPOP k")
    cluster.router.stop(now=True)
    assert await has_stopped(cluster)


async def test_the_wait_has_a_limit(cluster, caplog):
    cluster.router.config.set_many([("shutdown-timeout", "0")])
    await stop_during(cluster, "LPOP k")
    assert await has_stopped(cluster)
    assert "await replies" in caplog.text


async def test_shutdown_does_not_wait_for_its_own_client(cluster):
    await cluster.send("SHUTDOWN")
    assert await cluster.outcome() == CLOSED
