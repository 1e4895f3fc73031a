"""The ports for plain clients name only themselves, and cluster clients and tools work there."""

from __future__ import annotations

import json

import pytest
import trio
from redis.cluster import RedisCluster

from chaos.scenarios import watch
from client.topology import Address
from gossip.topology import MemberView
from node.config.config import Config
from router.proxy.slot_map import address_for
from tests.cluster.access import client_options, logged_in
from tests.cluster.asking import ask, last, until
from tests.cluster.local import grapevine, running_cluster

KEYS = [f"key:{number}" for number in range(20)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=2, replicas=0) as made:
        yield made


def named(slots):
    return sorted(tuple(node[:2]) for row in slots for node in row[2:])


@pytest.mark.slow
def test_the_proxy_is_the_only_primary(cluster):
    port = cluster.proxy_port
    me, slots, [shard], nodes = ask(port, "CLUSTER MYID|CLUSTER SLOTS|CLUSTER SHARDS|CLUSTER NODES")
    assert slots == [[0, 16383, ["127.0.0.1", port, me, []]]]
    assert (shard[1], [node[:4] for node in shard[3]]) == ([0, 16383], [["id", me, "tls-port", port]])
    assert nodes.startswith(f"{me} 127.0.0.1:{port}@")
    assert nodes.split(" ", 2)[2] == "myself,master - 0 0 0 connected 0-16383\n"
    assert last(port, f"CLUSTER REPLICAS {me}") == []
    members = [("127.0.0.1", each) for each in cluster.ports]
    assert named(last(cluster.router_port, "CLUSTER SLOTS")) == members
    assert named(last(port, "GRAPEVINE CLUSTER SLOTS")) == members


@pytest.mark.slow
def test_a_cluster_client_stays_and_sees_all_shards(cluster):
    with cluster.client(cluster.proxy_port) as client:
        assert client.flushall()
        assert all(client.mset_nonatomic(dict.fromkeys(KEYS, 1)))
        assert [node.port for node in client.get_nodes()] == [cluster.proxy_port]
        assert client.dbsize() == len(set(client.scan_iter())) == len(KEYS)
        digest = client.script_load("return redis.call('incr', KEYS[1])")
        assert {client.evalsha(digest, 1, key) for key in KEYS} == {2}


@pytest.mark.slow
def test_redis_py_keeps_the_name_that_it_has_dialled(cluster):
    # redis-py resolves the name in lower case by itself.
    with RedisCluster("LOCALHOST", cluster.proxy_port, **client_options(cluster.port)) as client:
        assert client.set("a", 1)
        assert [node.host for node in client.get_nodes()] == ["LOCALHOST"]


@pytest.mark.slow
def test_an_operator_names_the_address(cluster):
    port, change = cluster.proxy_port, "GRAPEVINE CONFIG SET router-proxy-address"
    for wrong in ("cache", "cache:0", "cache:65536", "a,b:1"):
        assert "write host:port" in last(port, f"{change} {wrong}")
    try:
        assert named(last(port, f"{change} cache.example:16378|CLUSTER SLOTS")) == [("cache.example", 16378)]
    finally:
        ask(port, "GRAPEVINE CONFIG RESET router-proxy-address")


@pytest.mark.slow
@pytest.mark.extended
def test_tools_find_the_nodes(cluster, tmp_path):
    def run(*words):
        done = grapevine(*words, "--port", str(cluster.proxy_port))
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    ask(cluster.proxy_port, "FLUSHALL|MSET a 1 b 1|SELECT 1|SET job 1")
    assert [each["keys"] for each in json.loads(run("status", "--json"))["databases"]] == [2, 1]
    run("backup", "--to", str(tmp_path / "saved"))
    for database in "01":
        run("delete", "--db", database, "--match", "*", "--yes")
    assert ask(cluster.proxy_port, "DBSIZE|SELECT 1|DBSIZE") == [0, "OK", 0]
    run("restore", "--from", str(tmp_path / "saved"))
    assert ask(cluster.proxy_port, "DBSIZE|SELECT 1|DBSIZE") == [2, "OK", 1]


@pytest.mark.slow
def test_chaos_finds_the_nodes_and_writes_through_the_proxy(cluster):
    entry = Address("127.0.0.1", cluster.proxy_port)
    with logged_in(cluster.port):
        nodes = trio.run(watch.members, entry, 30_000)
        assert [node.port for node in nodes] == cluster.ports
        assert trio.run(watch.way_in, entry, nodes, 30_000).endpoint == entry


@pytest.mark.slow
@pytest.mark.long
def test_a_follower_finds_the_nodes(tmp_path):
    with (
        running_cluster(tmp_path / "old", shards=2, replicas=0, secured=False) as old,
        running_cluster(tmp_path / "new", shards=1, replicas=0, secured=False) as new,
    ):
        ask(old.proxy_port, "MSET a 1 b 1|SELECT 1|SET job 1")
        source = f"redis://127.0.0.1:{old.proxy_port}"
        done = grapevine("follow", source, "--port", str(new.proxy_port))
        assert done.returncode == 0, done.stdout + done.stderr
        until(new.proxy_port, "MGET a b|SELECT 1|GET job", [["1", "1"], "OK", "1"])


OWN, OUTSIDE = "127.0.0.1", "192.0.2.1"  # what the router announces
BOTH = "router-proxy-port=6378"


@pytest.mark.parametrize(
    ("settings", "announced", "dialled", "library", "expected"),
    [
        (BOTH, OWN, ("10.0.0.1", 6378), b"", ("10.0.0.1", 6378)),
        (BOTH, OWN, ("10.0.0.1", 6378), b"rueidis", ("", 6378)),
        (BOTH, OWN, ("10.0.0.1", 6379), b"", None),
        (BOTH, OWN, ("10.0.0.1", 6379), b"rueidis", ("10.0.0.1", 6379)),
        (BOTH, OWN, ("10.0.0.1", 6380), b"", ("10.0.0.1", 6380)),
        ("", OWN, ("10.0.0.1", 6379), b"", ("10.0.0.1", 6379)),
        ("", OUTSIDE, ("10.0.0.1", 6379), b"", (OUTSIDE, 7379)),
        (BOTH, OUTSIDE, ("10.0.0.1", 6378), b"", (OUTSIDE, 6378)),
        (BOTH, OUTSIDE, ("::1", 6378), b"", ("::1", 6378)),
        ("cluster-preferred-endpoint-type=hostname", OWN, ("10.0.0.1", 6379), b"", ("router", 6379)),
        ("cluster-preferred-endpoint-type=unknown-endpoint", OWN, ("10.0.0.1", 6379), b"", ("", 6379)),
        (f"{BOTH} router-proxy-address=cache:1", OWN, ("10.0.0.1", 6378), b"rueidis", ("cache", 1)),
        ("router-proxy-address=cache:1", OWN, ("10.0.0.1", 6380), b"", ("cache", 6380)),
    ],
)
def test_the_address_is_one_that_the_client_reaches(settings, announced, dialled, library, expected):
    config = Config.load(None, ["router-mode=proxy", "router-reader-port=6380", *settings.split()])
    member = MemberView("id", announced, 7379, 17379, hostname="router")
    found = address_for(config, member, Address(*dialled), library, secure=False)
    assert found == (expected and Address(*expected))
