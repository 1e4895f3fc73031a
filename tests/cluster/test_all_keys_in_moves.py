"""At the proxy, the commands for all keys meet each key once while slots move."""

import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import ResponseError

from foundation.slots import SLOT_COUNT, slot_of
from tests.cluster.local import running_cluster
from tests.cluster.slot_moves import move as move_by_key
from tests.cluster.slot_moves import until_over

pytestmark = pytest.mark.slow

KEYS = sorted(b"{b}:%d" % number for number in range(300))
SLOT = slot_of(b"b")
MOVES = 12


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=2, replicas=0) as made:
        yield made


@pytest.fixture
def proxy(cluster):
    client = cluster.node(cluster.proxy_port)
    client.flushall()
    client.mset(dict.fromkeys(KEYS, 1))
    return client


def move_at_once(cluster, slot, source, target, ids):
    """A flush cancels a move that has not reached its vote."""
    node = cluster.node(source)
    state = b""
    while state != b"success":
        node.execute_command("CLUSTER MIGRATESLOTS SLOTSRANGE", slot, slot, "NODE", ids[target])
        state = until_over(node)["state"]


def move_to_and_fro(cluster, move):
    """The slot begins and ends at the first primary."""
    ports = list(cluster.ports)
    ids = {port: cluster.node(port).execute_command("CLUSTER MYID").decode() for port in ports}
    for _ in range(MOVES):
        move(cluster, SLOT, *ports, ids)
        cluster.whole()
        ports.reverse()


@pytest.mark.parametrize("move", [move_at_once, move_by_key])
def test_keys_are_listed_and_counted_once(cluster, proxy, move):
    with ThreadPoolExecutor(1) as pool:
        moves = pool.submit(move_to_and_fro, cluster, move)
        while not moves.done():
            assert proxy.dbsize() == len(KEYS)
            assert sorted(proxy.keys()) == KEYS
        moves.result()


@pytest.mark.long
@pytest.mark.parametrize("move", [move_at_once, move_by_key])
@pytest.mark.parametrize("flush", ["FLUSHALL", "FLUSHDB"])
def test_a_flush_leaves_no_key(cluster, proxy, move, flush):
    with ThreadPoolExecutor(1) as pool:
        moves = pool.submit(move_to_and_fro, cluster, move)
        while not moves.done():
            proxy.execute_command(flush)
            assert [key for key in KEYS[::30] if proxy.exists(key)] == []
            pipeline = proxy.pipeline(transaction=False)
            for key in KEYS:
                pipeline.set(key, 1)
            pipeline.execute()
        moves.result()


def count_flushes(cluster):
    stats = [cluster.node(port).info("commandstats") for port in cluster.ports]
    return [each["cmdstat_flushall"]["calls"] for each in stats]


def test_a_flush_runs_once_beside_an_open_slot(cluster, proxy):
    source, target = map(cluster.node, cluster.ports)
    before = count_flushes(cluster)
    target.execute_command("CLUSTER SETSLOT", SLOT, "IMPORTING", source.execute_command("CLUSTER MYID"))
    source.execute_command("CLUSTER SETSLOT", SLOT, "MIGRATING", target.execute_command("CLUSTER MYID"))
    try:
        assert [proxy.dbsize(), proxy.flushall(), proxy.dbsize()] == [len(KEYS), True, 0]
    finally:
        for node in (source, target):
            node.execute_command("CLUSTER SETSLOT", SLOT, "STABLE")
    assert count_flushes(cluster) == [each + 1 for each in before]


@pytest.mark.long
def test_a_slot_without_an_owner_stops_no_flush(tmp_path):
    settings = ("cluster-require-full-coverage=no",)
    with running_cluster(tmp_path, shards=2, replicas=0, settings=settings) as cluster:
        proxy = cluster.node(cluster.proxy_port)
        proxy.mset(dict.fromkeys(KEYS, 1))
        cluster.node(cluster.ports[-1]).execute_command("CLUSTER DELSLOTS", SLOT_COUNT - 1)
        assert [proxy.dbsize(), proxy.flushall(), proxy.dbsize()] == [len(KEYS), True, 0]


@pytest.mark.long
@pytest.mark.parametrize("flush", [b"FLUSHALL", b"FLUSHDB ASYNC"])
def test_a_flush_that_its_client_has_given_up_spares_later_writes(tmp_path, flush):
    with running_cluster(tmp_path, shards=2, replicas=0, routers=2, secured=False) as cluster:
        healthy, stalled = cluster.node(cluster.ports[0]), cluster.pid(cluster.ports[1])
        proxy = cluster.node(cluster.proxy_port)
        proxy.dbsize()

        with socket.create_connection(("127.0.0.1", cluster.proxy_port)) as link:
            os.kill(stalled, signal.SIGSTOP)
            try:
                link.sendall(flush + b"\r\n")
                time.sleep(0.3)  # the client's timeout
                link.shutdown(socket.SHUT_WR)
                healthy.set(KEYS[0], "later")
                time.sleep(0.3)  # the rest of the stall
            finally:
                os.kill(stalled, signal.SIGCONT)
            assert link.recv(100) == b""

        assert proxy.get(KEYS[0]) == b"later"


def test_a_flush_of_several_shards_is_refused_in_a_transaction(cluster, proxy):
    with pytest.raises(ResponseError, match="inside MULTI does not work"):
        cluster.node(cluster.proxy_port, db=1).pipeline().flushall().execute()
    assert proxy.dbsize() == len(KEYS)
