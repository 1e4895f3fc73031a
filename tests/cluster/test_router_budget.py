"""A router's connections: what counts towards maxclients, what is reserved, and who learns of a refusal."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
import redis
import trio

from tests.cluster.local import grapevine, running_cluster
from tests.node.replication.parts import Client
from tests.router.proxy.scripted_nodes import Cluster
from tests.support.waiting import until


@pytest.fixture
async def scripted(nursery, tmp_path, monkeypatch):
    async def connect():
        stream = await trio.open_tcp_stream("127.0.0.1", made.router.ports.port)
        stack.callback(stream.socket.close)
        return Client(stream)

    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    made = Cluster()
    await made.start(nursery, tmp_path, "router-timeout-ms=60000", "maxclients=6")
    made.connect, made.replies["a"] = connect, [b""] * 4
    with ExitStack() as stack:
        for _ in range(4):
            await (await connect()).send(b"BRPOP", b"jobs", b"0")
        await until(lambda: len(made.received) == 4, "the workers wait")
        yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def test_maxclients_counts_only_clients(scripted):
    assert await (await scripted.connect())(b"GET", b"k") == 1
    assert await (await scripted.connect()).line() == b"-ERR max number of clients reached"


async def test_only_shared_connections_use_the_reserved_descriptors(scripted):
    pump = scripted.router.pump
    pump.descriptors_max = len(pump.sessions)
    assert await (await scripted.connect()).line() == b"-ERR max number of clients reached"
    await scripted.send("BRPOP jobs 0")
    assert "limit on open files" in str(await scripted.outcome())
    scripted.promote("b")
    await scripted.send("GET k")
    assert await scripted.outcome() == 1


@pytest.mark.extended
@pytest.mark.parametrize("secured", [False, True])
def test_a_full_node_is_named_to_the_client_and_in_status(tmp_path, secured):
    with running_cluster(tmp_path, shards=1, replicas=0, secured=secured) as cluster:
        node, client = cluster.node(cluster.port), cluster.node(cluster.proxy_port, retry=None)
        other = cluster.node(cluster.proxy_port, db=1, retry=None)  # it needs a new shared connection
        assert client.rpush("jobs", "one") == 1
        node.config_set("maxclients", 1)
        try:
            with pytest.raises(redis.RedisError, match=f"clients.*node 127.0.0.1:{cluster.port}"):
                client.blpop("jobs", 1)
            assert other.get("k") is None
            assert other.pipeline().incr("k").execute() == [1]
            assert client.llen("jobs") == 1
            status = grapevine("status", "--port", str(cluster.router_port))
            assert "could not serve clients" in status.stdout
        finally:
            node.config_set("maxclients", 100)
        assert client.blpop("jobs", 1) == (b"jobs", b"one")
