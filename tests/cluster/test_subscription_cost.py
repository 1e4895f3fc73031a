"""A SUBSCRIBE at a proxy goes to few nodes, and each node still finds all subscribers when it publishes.

The first test needs nodes that have not published yet.
"""

from __future__ import annotations

import random
from contextlib import ExitStack

import pytest

from foundation.slots import slot_of
from tests.cluster.access import open_socket
from tests.cluster.line_client import Connection
from tests.cluster.local import running_cluster

pytestmark = pytest.mark.extended

SHARDS = 4
RESULTS = 200
COUNTING_SCRIPT = "return(redis.call('incr',KEYS[1]))"
PUBLISHING_SCRIPT = "return(redis.call(ARGV[1],ARGV[2],ARGV[3]))"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(directory, shards=SHARDS, replicas=0, settings=("router-mode=proxy",)) as made:
        yield made


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: Connection(stack.enter_context(open_socket(port)))


def test_results_of_jobs_concern_two_nodes_while_all_publish_and_run_scripts(cluster, connect):
    waiter, worker = connect(cluster.router_port), connect(cluster.router_port)

    def count_hellos():
        stats = (cluster.node(port).info("commandstats") for port in cluster.ports)
        return sum(each["cmdstat_hello"]["calls"] for each in stats)

    def deliver(names):
        for name in names:
            waiter(f"SUBSCRIBE {name}")
            assert worker(f"EVAL {COUNTING_SCRIPT} 1 count:{name}") == 1
            reply = worker("MULTI", f"SET {name} v", "PUBLISH events e", f"PUBLISH {name} done", "EXEC")
            assert reply == [b"OK", 0, 1]
            assert waiter.read() == [b"message", name.encode(), b"done"]
            waiter("UNSUBSCRIBE")

    deliver(f"first:{number}" for number in range(40))
    before = count_hellos()
    deliver(f"result:{number}" for number in range(RESULTS))
    # To subscribe and to unsubscribe, at the owner of slot 0 and at the result's own node if that is another.
    assert 2 * RESULTS <= count_hellos() - before <= 4 * RESULTS


def test_every_way_to_publish_reaches_and_counts_each_subscriber_once(cluster, connect):
    """The nodes ask for more slots as it goes, and at last for all."""
    draw = random.Random(1)
    clients = {connect(cluster.router_port): set() for _ in range(4)}
    for client in list(clients)[2:]:  # another database has its own connections to the nodes
        client("SELECT 1")
    proxy, nodes = connect(cluster.router_port), [connect(port) for port in cluster.ports]
    names = [f"channel:{number}" for number in range(60)] + ["__own", "{channel:1}twin"]
    assert len({slot_of(name.encode()) for name in names}) == len(names) - 1

    for step in range(900):
        client, some = draw.choice(list(clients)), draw.sample(names, draw.choice((1, 1, 3)))
        if draw.random() < 0.6:
            adds = draw.random() < 0.6
            replies = client.until_pong(f"{'SUBSCRIBE' if adds else 'UNSUBSCRIBE'} {' '.join(some)}")
            assert len(replies) == len(some)
            (clients[client].update if adds else clients[client].difference_update)(some)
            continue

        lines, way = [f"PUBLISH {name} {step}" for name in some], draw.randrange(3 if step > 800 else 2)
        if way == 0:
            counts = [draw.choice(nodes)(line) for line in lines]
        elif way == 1:
            counts = proxy("MULTI", f"SET {draw.choice(names)} v", *lines, "EXEC")[1:]
        else:
            counts = [proxy(f"EVAL {PUBLISHING_SCRIPT} 1 {draw.choice(names)} {line}") for line in lines]
        assert counts == [sum(name in each for each in clients.values()) for name in some], step
        for client, subscribed in clients.items():
            wanted = sorted(
                [b"message", name.encode(), b"%d" % step] for name in subscribed.intersection(some)
            )
            assert sorted(client.read() for _ in wanted) == wanted

    assert not any(client.until_pong() for client in clients)
