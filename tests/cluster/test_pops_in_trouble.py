"""Real processes: no job goes to a silent router, and no write runs while a required replica is away."""

import os
import signal
import socket
import time
from contextlib import ExitStack

import pytest

from tests.cluster import shard_events
from tests.cluster.line_client import Connection
from tests.cluster.local import running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.failure_detection]

POP_S = 8


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = ("write-durability=quorum", "router-timeout-ms=30000")
    with running_cluster(tmp_path_factory.mktemp("pops"), shards=1, settings=settings, secured=False) as made:
        yield made


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: Connection(stack.enter_context(socket.create_connection(("127.0.0.1", port), 60)))


def test_a_router_that_was_suspect_pops_on_with_the_time_that_is_left(cluster, connect):
    node = cluster.node(cluster.primaries()[0].port)
    worker, idler = connect(cluster.proxy_port), connect(cluster.proxy_port)
    began_s = time.monotonic()
    worker.send("BLPOP jobs 0")
    idler.send(f"BZPOPMIN nothing {POP_S}")
    wait_until(lambda: node.info("clients")["blocked_clients"] == 2, "both wait")

    with shard_events.frozen(cluster, cluster.router_port):
        wait_until(lambda: node.info("clients")["blocked_clients"] == 0, "the pops are withdrawn")
        node.rpush("jobs", "job")
        assert node.llen("jobs") == 1
    resumed_s = time.monotonic()

    assert worker.read() == [b"jobs", b"job"]
    assert not idler.read()
    assert began_s + POP_S - 0.1 < time.monotonic() < resumed_s + POP_S


def test_a_write_that_is_repeated_during_a_replicas_restart_runs_once(cluster, connect):
    primary, replica = shard_events.copies_of(cluster, "k")
    node, ports = cluster.node(primary), (primary, cluster.proxy_port)
    reader = connect(cluster.proxy_port)
    assert reader("SET k v") == b"OK"

    os.kill(cluster.pid(replica), signal.SIGKILL)  # the launcher starts it again
    wait_until(lambda: node.info("cluster")["grapevine_writes_refused"], "the replica is missed")
    waiting = []
    for port in ports:
        leaver = connect(port)
        leaver.send(f"INCR n{port}")
        leaver.socket.close()
        waiting.append(connect(port))
        waiting[-1].send(f"INCR n{port}")

    assert reader("GET k") == b"v"
    assert [each.read() for each in waiting] == [1, 1]
    assert [reader(f"GET n{port}") for port in ports] == [b"1", b"1"]
