"""Subscribers at the proxy see one server: its messages, counts and limits, while the cluster changes."""

from __future__ import annotations

import os
import random
import signal
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import pytest

from node.engine.requests.pubsub import HANDOVER_NOTICE
from tests.cluster.access import open_socket
from tests.cluster.crowd_figures import replica_of
from tests.cluster.line_client import Connection
from tests.cluster.local import grapevine, running_cluster
from tests.support.oracle import NodeServer
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended

SETTINGS = ("router-mode=proxy", "notify-keyspace-events=E$")
CHANNELS = ("a", "b", "c", "__keyevent@0__:set", "__keyspace@0__:own")
PATTERNS = ("*", "[ab]", "__key*")
SCRIPT = "return(redis.call(unpack(ARGV)))"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=2, settings=SETTINGS) as made:
        yield made


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: Connection(stack.enter_context(open_socket(port)))


def random_subscription(chance):
    kind, verb = chance.choice(("", "P", "S")), chance.choice(("SUBSCRIBE", "SUBSCRIBE", "UNSUBSCRIBE"))
    names = chance.choices(PATTERNS if kind == "P" else CHANNELS, k=chance.randint(verb == "SUBSCRIBE", 3))
    return " ".join((kind + verb, *names))


def random_request(chance):
    channel, key = chance.choice(CHANNELS), chance.choice("ab")
    return chance.choice(
        (
            f"PUBLISH {channel} m",
            f"SPUBLISH {channel} m",
            f"MULTI|SET {key} v|PUBLISH {channel} m|EXEC",
            f"EVAL {SCRIPT} 1 {key} PUBLISH {channel} m",
            f"PUBSUB {chance.choice(('NUMSUB', 'SHARDNUMSUB'))} {' '.join(CHANNELS)}",
            f"PUBSUB {chance.choice(('CHANNELS', 'SHARDCHANNELS', 'NUMPAT'))}",
        )
    )


def test_random_subscribers_get_what_one_server_sends(cluster, connect):
    chance = random.Random(1)
    with NodeServer() as alone:
        (ours, theirs), *pairs = [(connect(cluster.router_port), connect(alone.port)) for _ in range(5)]
        theirs("CONFIG SET notify-keyspace-events E$")
        pairs[0][0]("SELECT 1")  # it shares no node connection with the others
        for _ in range(200):
            line, (our, their) = random_subscription(chance), chance.choice(pairs)
            assert our.until_pong(line) == their.until_pong(line), line
            lines = random_request(chance).split("|")
            form = sorted if lines[0].endswith("CHANNELS") else repr
            assert form(ours(*lines)) == form(theirs(*lines)), lines
            for our, their in pairs:
                expected = their.until_pong()
                assert sorted(our.read() for _ in expected) == sorted(expected), lines
        pairs.pop()[0]("RESET")
        for our, _ in pairs:
            our.socket.close()
        listings = ("PUBSUB CHANNELS", "PUBSUB SHARDCHANNELS", "PUBSUB NUMPAT")
        wait_until(lambda: not any(map(ours, listings)), "the nodes have no subscription left")


def test_a_message_from_any_node_arrives_once(cluster, connect):
    subscriber = connect(cluster.router_port)
    subscriber("SUBSCRIBE anywhere")
    for port in cluster.ports:
        node = connect(port)
        wait_until(lambda node=node, port=port: node(f"PUBLISH anywhere {port}"), "the node counts it")
        assert int(subscriber.read()[-1]) == port
    assert subscriber.until_pong("UNSUBSCRIBE") == [[b"unsubscribe", b"anywhere", 0]]


def test_steady_clients_dial_nothing(cluster, connect):
    clients = [connect(cluster.router_port) for _ in range(40)]
    node = cluster.node(cluster.primaries()[0].port)
    before = node.info("stats")["total_connections_received"]
    for line in ("SUBSCRIBE b", "UNSUBSCRIBE", "SSUBSCRIBE b", "SUNSUBSCRIBE", "BRPOP {b}jobs 0.01") * 4:
        for client in clients:
            client.send(line)
        for client in clients:
            client.read()
    assert node.info("stats")["total_connections_received"] - before < len(clients) + 10


@pytest.mark.parametrize("limit", ["1mb 0 0", "0 1mb 0"], ids=["hard", "soft"])
def test_only_the_slow_subscriber_is_closed_and_counted(cluster, connect, limit):
    def disconnections():
        return proxy.info("stats")["client_output_buffer_limit_disconnections"]

    proxy = cluster.node(cluster.router_port)
    slow, quick, before = connect(cluster.router_port), connect(cluster.router_port), disconnections()
    proxy.config_set("client-output-buffer-limit", f"pubsub {limit}")
    for client in (slow, quick):
        client("SUBSCRIBE flood")
    for _ in range(400):
        receivers = proxy.publish("flood", bytes(100_000))
        assert len(quick.read()[-1]) == 100_000
        if receivers == 1:
            break
    assert (receivers, disconnections()) == (1, before + 1)
    quick("UNSUBSCRIBE")


def test_a_subscriber_is_closed_when_its_user_loses_the_channel(cluster, connect):
    admin, subscriber = connect(cluster.router_port), connect(cluster.router_port)
    admin("ACL SETUSER reader on >pw &news +subscribe")
    wait_until(lambda: all("reader" in cluster.node(port).acl_users() for port in cluster.ports), "the user")
    assert "NOPERM" in str(subscriber("AUTH reader pw", "SUBSCRIBE secret"))
    assert subscriber("SUBSCRIBE news") == [b"subscribe", b"news", 1]
    admin("ACL SETUSER reader resetchannels")
    assert subscriber.socket.recv(100) == b""


@pytest.mark.long
def test_a_primary_tells_routers_that_it_has_handed_over(cluster):
    port = cluster.primaries()[0].port
    with open_socket(port) as router, router.makefile("rb") as replies:
        router.sendall(b"HELLO 3 SETNAME grapevine-router\r\nHELLO ROUTER SUBSCRIBERS\r\n")
        assert b"+OK\r\n" in replies
        cluster.node(replica_of(cluster, port)).execute_command("CLUSTER", "FAILOVER")
        assert replies.read(len(HANDOVER_NOTICE)) == HANDOVER_NOTICE


@pytest.mark.long
def test_no_message_is_lost_or_repeated_through_scaling_and_failovers(tmp_path, connect):
    def operate():
        primaries = cluster.primaries()
        for old in primaries:
            cluster.node(replica_of(cluster, old.port)).execute_command("CLUSTER", "FAILOVER")
            wait_until(lambda old=old: old not in cluster.primaries(), "the failover", within_s=60)
        pid = cluster.pid(primaries[0].port)
        os.kill(pid, signal.SIGTERM)
        wait_until(lambda: not Path(f"/proc/{pid}").exists(), "it has ended", within_s=60)
        cluster.whole(60)
        for shards in ("3", "1"):
            done = grapevine("scale", "--dir", str(tmp_path), "--shards", shards, timeout_s=180)
            assert done.returncode == 0, done.stdout + done.stderr

    with running_cluster(tmp_path, shards=2, settings=SETTINGS) as cluster, ThreadPoolExecutor(1) as pool:
        publisher, subscriber = connect(cluster.router_port), connect(cluster.router_port)
        names = "abcdefgh"
        subscriber.until_pong("SUBSCRIBE news __keyevent@0__:set", f"SSUBSCRIBE {' '.join(names)}")
        operations = pool.submit(operate)
        for number in count():
            name = names[number % len(names)]
            for line in ("PUBLISH news", f"SPUBLISH {name}", f"EVAL {SCRIPT} 1 {name} PUBLISH news"):
                assert publisher(f"{line} {number}") == 1, line
                assert subscriber.read()[-1] == b"%d" % number, line
            assert publisher(f"SET {name} v") == b"OK"
            assert subscriber.read()[-1] == name.encode()
            if wait([operations], 0.002).done:
                break
        operations.result()


def is_closed(subscriber):
    try:
        subscriber.until_pong()
    except AssertionError, OSError:
        return True
    return False


@pytest.mark.parametrize(
    ("victim", "line"),
    [
        ("primary", "SUBSCRIBE news"), ("replica", "PSUBSCRIBE n*"),
        ("replica that has published", "SUBSCRIBE news"), ("replica that has published", "PSUBSCRIBE n*"),
    ],
)  # fmt: skip
def test_a_subscriber_is_closed_if_a_failed_node_may_have_published(tmp_path, connect, victim, line):
    with running_cluster(tmp_path, shards=2, settings=SETTINGS, restart=False) as cluster:
        port = cluster.primaries()[1].port  # the proxy publishes at the other one
        if victim != "primary":
            port = replica_of(cluster, port)
        subscriber = connect(cluster.router_port)
        subscriber(line)
        if victim == "replica that has published":
            connect(port)("PUBLISH news 1")
            assert subscriber.read()[-1] == b"1"

        os.kill(cluster.pid(port), signal.SIGKILL)
        if victim == "replica":
            router = cluster.node(cluster.router_port)
            wait_until(
                lambda: b"fail" in router.execute_command("GRAPEVINE CLUSTER NODES").replace(b"nofail", b"")
            )
            assert not is_closed(subscriber)
        else:
            wait_until(lambda: is_closed(subscriber), "the subscriber is closed")
