"""At the proxy, the commands for all keys meet each key once while slots move."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import ResponseError

from gossip.slots import slot_of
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


def test_a_flush_of_several_shards_is_refused_in_a_transaction(cluster, proxy):
    with pytest.raises(ResponseError, match="inside MULTI does not work"):
        cluster.node(cluster.proxy_port, db=1).pipeline().flushall().execute()
    assert proxy.dbsize() == len(KEYS)
