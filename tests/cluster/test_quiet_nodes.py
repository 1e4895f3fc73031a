"""A node that neither publishes nor has subscribers takes no part in pub/sub, until it first does either.

A node is quiet only once, so each test has nodes of its own.
"""

from __future__ import annotations

import os
import signal
from contextlib import ExitStack
from itertools import count, takewhile

import pytest

from foundation.slots import SLOT_COUNT, slot_of
from node.engine.requests.withheld_channels import PUBLISHES_NOTICE
from tests.cluster.access import open_socket
from tests.cluster.crowd_figures import replica_of
from tests.cluster.group import running_group
from tests.cluster.line_client import Connection
from tests.cluster.local import running_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), settings=("router-mode=proxy",)) as made:
        yield made


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: Connection(stack.enter_context(open_socket(port)))


@pytest.fixture
def subscriber(cluster, connect):
    """A client of the proxy that has subscribed to `news`."""
    client = connect(cluster.router_port)
    assert client("SUBSCRIBE news") == [b"subscribe", b"news", 1]
    yield client
    assert client.until_pong("UNSUBSCRIBE") == [[b"unsubscribe", b"news", 0]]  # no message came twice


def shards_of(cluster, connect):
    """The last slot and the primary's port of each shard, in the order of the slots."""
    return sorted((last, primary[1]) for _, last, primary, *_ in connect(cluster.port)("CLUSTER SLOTS"))


def quiet_replica(cluster, connect, number):
    return replica_of(cluster, shards_of(cluster, connect)[number][1])


def calls(cluster, port, command):
    return cluster.node(port).info("commandstats").get(f"cmdstat_{command}", {"calls": 0})["calls"]


def offer(connection):
    """The slots that this connection must not withhold as a router; 0 for all."""
    return connection("CLIENT SETNAME grapevine-router", "HELLO ROUTER SUBSCRIBERS ON-DEMAND")


def test_only_ordinary_channels_end_the_quiet(cluster, connect):
    last, port = shards_of(cluster, connect)[2][0], quiet_replica(cluster, connect, 2)
    key = next(each for each in count() if slot_of(b"%d" % each) == last)
    assert connect(port)(f"SPUBLISH {key} m") == 0
    router = connect(port)
    assert offer(router) == bytes(SLOT_COUNT)
    router("HELLO ROUTER SUBSCRIBERS COMPLETE")


def test_a_user_who_may_not_subscribe_cannot_make_publishers_wait(cluster, connect):
    port = quiet_replica(cluster, connect, 2)
    connect(cluster.router_port)("ACL SETUSER idler on >pw +client|setname")
    wait_until(lambda: "idler" in cluster.node(port).acl_users(), "the user")
    idler = connect(port)
    assert idler("AUTH idler pw") == b"OK"
    assert offer(idler) == 0


def test_a_node_learns_of_channels_from_its_first_message_on(cluster, connect, subscriber):
    port, other = quiet_replica(cluster, connect, 0), connect(cluster.router_port)
    node = connect(port)
    other("SUBSCRIBE __never-withheld")
    wait_until(lambda: node("PUBLISH __never-withheld m"), "the router's connection to the replica")
    other.read()
    other("UNSUBSCRIBE")
    before = calls(cluster, port, "hello")
    for number in range(100):
        other(f"SUBSCRIBE result:{number}", "UNSUBSCRIBE")
    assert calls(cluster, port, "hello") - before < 20

    assert (node("PUBLISH news first"), node("PUBLISH result:1 late")) == (1, 0)
    assert subscriber.read()[-1] == b"first"
    other("SUBSCRIBE {news}later")
    wait_until(lambda: node("PUBLISH {news}later second"), "the replica, which SUBSCRIBE does not await")
    assert other.read()[-1] == b"second"


@pytest.mark.known_failure("SSUBSCRIBE goes to every node", match="^another shard got")
def test_a_shard_channel_does_not_concern_a_quiet_shard(cluster, connect, subscriber):
    _, (before, port), (last, _) = shards_of(cluster, connect)
    channel = next(each for each in count() if before < slot_of(b"%d" % each) <= last)
    client = connect(cluster.router_port)

    earlier = calls(cluster, port, "hello")
    for _ in range(100):
        client(f"SSUBSCRIBE {channel}", "SUNSUBSCRIBE")
    told = calls(cluster, port, "hello") - earlier
    assert told < 20, f"another shard got {told} requests"


@pytest.mark.parametrize(
    ("number", "lines", "reply"),
    [
        (1, "MULTI|SET {key} v|PUBLISH news m|EXEC", [b"OK", 1]),
        (2, "EVAL return(redis.call('pub'..'lish','news','m')) 1 {key}", 1),
    ],
)
def test_the_first_message_of_a_shard_counts_the_subscribers(
    cluster, connect, subscriber, number, lines, reply
):
    (before, _), (last, _) = shards_of(cluster, connect)[number - 1 : number + 1]
    key = next(each for each in count() if before < slot_of(b"%d" % each) <= last)
    assert connect(cluster.router_port)(*lines.format(key=key).split("|")) == reply
    assert subscriber.read()[-1] == b"m"


def test_a_silent_router_gets_the_messages_that_its_user_may_read(cluster, connect, subscriber):
    port = quiet_replica(cluster, connect, 1)
    connect(cluster.router_port)("ACL SETUSER reader on >pw &allowed +subscribe")
    wait_until(lambda: "reader" in cluster.node(port).acl_users(), "the user")
    with open_socket(port) as limited, limited.makefile("rb") as pushes:
        limited.sendall(b"HELLO 3 AUTH reader pw SETNAME grapevine-router\r\n")
        limited.sendall(b"ECHO forbidden\r\nHELLO ROUTER SUBSCRIBERS ON-DEMAND\r\n")
        assert any(line.startswith(b"-NOPERM") for line in pushes)
        assert pushes.readline() == b"$%d\r\n" % SLOT_COUNT
        assert not any(pushes.readline().strip())

        os.kill(router := cluster.pid(cluster.router_port), signal.SIGSTOP)
        try:
            leaver = connect(port)
            leaver.send("PUBLISH news sent", "PUBLISH allowed too")
            assert pushes.read(len(PUBLISHES_NOTICE)) == PUBLISHES_NOTICE
            leaver.socket.close()
            before = list(takewhile(b"too\r\n".__ne__, pushes))
            assert b"allowed\r\n" in before
            assert b"news\r\n" not in before
            publisher = connect(port)
            for _ in range(50):  # more than the limit for one subscriber
                publisher(f"PUBLISH unheard {'m' * 1_000_000}")
            publisher("PUBLISH news last")
        finally:
            os.kill(router, signal.SIGCONT)
    assert [subscriber.read()[-1] for _ in range(2)] == [b"sent", b"last"]


def test_messages_are_relayed_to_a_node_from_its_first_subscriber_on(cluster, connect):
    port, publisher = quiet_replica(cluster, connect, 2), connect(shards_of(cluster, connect)[0][1])

    def relays_few(size_bytes):
        before = calls(cluster, port, "relay")
        for _ in range(100):
            publisher(f"PUBLISH unheard {'m' * size_bytes}")
        return calls(cluster, port, "relay") - before < 10

    publisher(f"PUBLISH unheard {'m' * 5_000_000}")  # more than a link keeps
    wait_until(lambda: relays_few(10_000), "the link keeps its messages")

    listener = connect(port)
    os.kill(pid := cluster.pid(shards_of(cluster, connect)[0][1]), signal.SIGSTOP)
    try:  # so the publisher's node runs these before it learns of the subscriber
        publisher.send("PUBLISH heard 0", "PUBLISH heard 1")
        listener("SUBSCRIBE heard")
    finally:
        os.kill(pid, signal.SIGCONT)
    publisher.send("PUBLISH heard 2")
    assert [listener.read()[-1] for _ in range(3)] == [b"0", b"1", b"2"]

    member = connect(port)
    assert member("RELAY AGE 600000000", "RELAY PUBLISH heard stale") == 0
    assert member("RELAY AGE 0", "RELAY PUBLISH heard fresh") == 1
    assert listener.until_pong() == [[b"message", b"heard", b"fresh"]]


def test_the_new_primary_of_a_group_knows_the_channels_before_the_router_knows_it(tmp_path, connect):
    with running_group(tmp_path, "--router-mode", "proxy", replicas=1) as group:
        subscriber = connect(group.router)
        subscriber("SUBSCRIBE news")
        replica = next(each for each in map(connect, group.nodes) if each("ROLE")[0] == b"slave")
        wait_until(lambda: replica("PUBLISH news early"), "the replica, which SUBSCRIBE does not await")
        assert subscriber.read()[-1] == b"early"

        os.kill(router := group.info(group.router)["process_id"], signal.SIGSTOP)
        try:
            assert replica("GRAPEVINE CLUSTER FAILOVER") == b"OK"
            wait_until(lambda: replica("ROLE")[0] == b"master", "the failover")
            assert replica("PUBLISH news promoted") == 1
        finally:
            os.kill(router, signal.SIGCONT)
        assert subscriber.read()[-1] == b"promoted"
