"""No way of clearing database 0 touches a whole database, although nobody has set `spread-databases`."""

from __future__ import annotations

import pytest
from redis import ResponseError

from tests.cluster.access import open_socket
from tests.cluster.asking import ask, last
from tests.cluster.local import running_cluster

pytestmark = pytest.mark.slow

PAGES = ["a", "b", "{db1}page", "{db42}:page"]  # the last two only resemble stored names


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    settings = ("router-mode=proxy", "router-hot-key-ms=1000")
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(
        directory, shards=2, replicas=0, settings=settings, memcached=True, secured=False
    ) as made:
        yield made


@pytest.fixture
def cluster(running):
    fill = "|".join(f"SET {name} html" for name in PAGES)
    assert last(running.proxy_port, f"FLUSHALL|{fill}|SELECT 1|SET job 1|RPUSH queue a b c") == 3
    return running


def memcached(cluster, request, end):
    with open_socket(cluster.memcached_port, 30) as link, link.makefile("rb") as lines:
        link.sendall(request)
        found = []
        for line in lines:
            if line == end:
                return found
            found.append(line.decode())
    raise AssertionError(found)


def scanned(port, command="SCAN", pattern="*"):
    cursor, found = None, []
    while cursor != "0":
        cursor, names = last(port, f"{command} {cursor or 0} MATCH {pattern} COUNT 20000")
        found += names
    return found


def assert_only_the_queue_is_left(cluster):
    assert ask(cluster.proxy_port, "DBSIZE|SELECT 1|LLEN queue|GET job") == [0, "OK", 3, "1"]
    for port in (*cluster.ports, cluster.router_port):
        assert ask(port, "DBSIZE|RANDOMKEY|KEYS *") == [0, None, []]


@pytest.mark.parametrize(
    "lines", ["FLUSHDB", "FLUSHDB ASYNC", "MULTI|FLUSHDB|EXEC", "EVAL return(redis.call('flushdb')) 0"]
)
def test_flushing_at_the_nodes(cluster, lines):
    for port in cluster.ports:
        assert last(port, lines) in ("OK", ["OK"])
    assert_only_the_queue_is_left(cluster)


def test_memcached_flushes_database_0_and_its_hot_keys(cluster):
    assert set(ask(cluster.proxy_port, "|".join(["GET a"] * 200))) == {"html"}
    memcached(cluster, b"get other\r\nflush_all\r\n", b"OK\r\n")
    assert last(cluster.proxy_port, "GET a") is None
    assert_only_the_queue_is_left(cluster)


def test_no_listing_leads_to_the_queue(cluster):
    for ports in (cluster.ports, [cluster.router_port], [cluster.proxy_port]):
        assert sorted(name for port in ports for name in scanned(port)) == PAGES
        assert sorted(name for port in ports for name in last(port, "KEYS *")) == PAGES
        assert [name for port in ports for name in scanned(port, pattern="*queue")] == []
        assert sum(last(port, "DBSIZE") for port in ports) == len(PAGES)
    assert sorted(scanned(cluster.router_port, "CLUSTERSCAN")) == PAGES
    items = memcached(cluster, b"stats cachedump 1 0\r\n", b"END\r\n")
    assert sorted(line.split()[1] for line in items) == PAGES


@pytest.mark.parametrize("command", ["SCAN", "CLUSTERSCAN"])
def test_a_scan_takes_no_steps_for_the_keys_of_a_whole_database(cluster, command):
    pairs = " ".join(f"job:{number} 1" for number in range(5_000))
    assert last(cluster.proxy_port, f"SELECT 1|MSET {pairs}") == "OK"

    cursor, found, steps = None, [], 0
    while cursor != "0":
        cursor, names = last(cluster.router_port, f"{command} {cursor or 0} COUNT 10")
        found += names
        steps += 1
    assert sorted(found) == PAGES
    assert steps < 10


def test_no_port_gives_database_0_the_stored_names(cluster):
    with cluster.client(cluster.port) as client:
        with pytest.raises(ResponseError, match="reserved for database 1"):
            client.rpush("{db1}:queue", "d")
        assert list(client.scan_iter("{db1}:*")) == []

    for port in (cluster.router_port, cluster.proxy_port):
        refusal, names = ask(port, "GET {db1}:job|KEYS \\{db1\\}:j*")
        assert ("reserved for database 1" in refusal, names) == (True, [])
        assert scanned(port, "CLUSTERSCAN", "{db1}:j*") == []
