"""One index through the life of a cluster of real processes."""

import os
import signal
import struct
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
from redis.commands.search.field import NumericField, TagField, VectorField
from redis.commands.search.index_definition import IndexDefinition, IndexType
from redis.commands.search.query import Query

from tests.cluster.access import client_options, connect
from tests.cluster.group import running_group
from tests.cluster.local import LocalCluster, grapevine, raw, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEYS = [f"doc:{number}" for number in range(100)]


def vector(number: float) -> bytes:
    return struct.pack("<2f", number, 0)


@pytest.fixture(scope="module")
def indexed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with running_cluster(
        tmp_path_factory.mktemp("search"), shards=2, settings=("router-mode=proxy",)
    ) as cluster:
        client = cluster.node(cluster.router_port)
        near = VectorField("v", "HNSW", {"TYPE": "FLOAT32", "DIM": 2, "DISTANCE_METRIC": "L2"})
        client.ft("i").create_index([NumericField("n"), TagField("t"), near])
        writes = client.pipeline(transaction=False)
        for number, key in enumerate(KEYS):
            writes.hset(key, mapping={"n": number, "t": "x", "v": vector(number)})
        writes.execute()
        cluster.whole()
        yield cluster


def check(client: redis.Redis) -> None:
    found = client.ft("i").search(Query("*").sort_by("n").no_content().paging(0, 1_000))
    assert (found.total, [each.id for each in found.docs]) == (len(KEYS), KEYS)
    nearest = Query("*=>[KNN 3 @v $q]").no_content().dialect(2)
    assert [each.id for each in client.ft("i").search(nearest, {"q": vector(-1)}).docs] == KEYS[:3]


def test_the_answers_of_other_shards_count_in_the_memory_budget(indexed: LocalCluster) -> None:
    proxy, port = indexed.node(indexed.router_port), indexed.primaries()[0].port
    asking = indexed.node(port)
    tag = next(tag for tag in "abc" if raw(port, f"EXISTS {{{tag}}}")[0].startswith("-MOVED"))
    keys = [f"{{{tag}}}{number}" for number in range(24)]
    for key in keys:
        proxy.hset(key, mapping={"n": -1, "text": bytes(1 << 20)})
    search = ("FT.SEARCH", "i", "@n:[-1 -1]", "LIMIT", 0, 100, "TIMEOUT", 0)
    try:
        asking.config_set("memory-limit", asking.info("memory")["used_memory_rss"] + (32 << 20))
        with pytest.raises(redis.OutOfMemoryError, match="running queries"):
            asking.execute_command(*search)
        assert asking.ft("i").search(Query("*").no_content()).total == len(KEYS) + len(keys)
        asking.config_set("memory-limit", "1gb")
        assert asking.execute_command(*search)
        wait_until(lambda: asking.info("memory")["mem_account_queries"] == 0)
    finally:
        asking.config_set("memory-limit", "auto")
        proxy.delete(*keys)


@contextmanager
def searching(cluster: LocalCluster) -> Iterator[None]:
    """Every search through the proxy must be complete meanwhile."""
    over = threading.Event()

    def search() -> None:
        with connect(cluster.router_port, protocol=2, socket_timeout=30) as client:
            while not over.wait(0.1):
                try:
                    check(client)
                except redis.ResponseError as error:  # a query that was in flight at a crash is not resent
                    if "may have been the cause" not in str(error):
                        raise
            check(client)

    with ThreadPoolExecutor() as pool:
        searcher = pool.submit(search)
        try:
            yield
        finally:
            over.set()
        searcher.result()


def succeed(*words: object) -> None:
    done = grapevine(*map(str, words))
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_proxy_finds_the_node_that_has_a_cursor(indexed: LocalCluster) -> None:
    send = indexed.node(indexed.router_port, protocol=2).execute_command
    rows, cursor = send("FT.AGGREGATE", "i", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 15)
    while cursor:
        more, cursor = send("FT.CURSOR", "READ", "i", cursor)
        rows += more[1:]
    assert sorted(int(row[1]) for row in rows[1:]) == list(range(len(KEYS)))
    with pytest.raises(redis.ResponseError, match="Cursor not found"):
        send("FT.CURSOR", "READ", "i", 1)


def test_plain_and_cluster_clients_see_all_shards(indexed: LocalCluster) -> None:
    with redis.RedisCluster(
        "127.0.0.1", indexed.port, protocol=2, **client_options(indexed.port)
    ) as cluster_client:
        for client in (cluster_client, indexed.node(indexed.router_port, protocol=2)):
            check(client)
            assert int(client.ft("i").info()["num_docs"]) == len(KEYS)
            groups = [
                "FT.AGGREGATE",
                "i",
                "*",
                "LOAD",
                "1",
                "@t",
                "GROUPBY",
                "1",
                "@t",
                "REDUCE",
                "COUNT",
                "0",
                "AS",
                "c",
            ]
            assert client.execute_command(*groups)[1:] == [[b"t", b"x", b"c", b"100"]]
    assert "not found in database 1" in raw(indexed.router_port, "SELECT 1", "FT.INFO i")[1]


def test_json_documents_of_all_shards_are_found(indexed: LocalCluster) -> None:
    proxy, keys = indexed.node(indexed.router_port, protocol=2), ["a", "b", "c"]
    near = VectorField("$.v", "HNSW", {"TYPE": "FLOAT32", "DIM": 2, "DISTANCE_METRIC": "L2"}, as_name="v")
    proxy.json().mset([(key, "$", {"n": n, "v": [n, 0]}) for n, key in enumerate(keys)])
    on_json = IndexDefinition(index_type=IndexType.JSON)
    proxy.ft("j").create_index([NumericField("$.n", as_name="n"), near], definition=on_json)
    proxy.json().numincrby("a", "$.n", 5)
    for port in (indexed.router_port, *(address.port for address in indexed.member_addresses())):
        search = indexed.node(port, protocol=2).ft("j").search
        found = search(Query("@n:[2 9]=>[KNN 3 @v $q]").dialect(2), {"q": vector(9)}).docs
        assert [each.json for each in found] == ['{"n":2,"v":[2,0]}', '{"n":5,"v":[0,0]}']
        assert [each.n for each in search(Query("*").sort_by("n").return_fields("n")).docs] == ["1", "2", "5"]
    proxy.ft("j").dropindex(delete_documents=True)
    assert proxy.exists(*keys) == 0


@pytest.mark.parametrize(("protocol", "database"), [(2, 0), (3, 0), (2, 1)])
def test_vector_sets_and_bloom_filters_work_through_the_proxy(
    indexed: LocalCluster, protocol: int, database: int
) -> None:
    with connect(indexed.router_port, protocol=protocol, db=database) as proxy:
        for key in "ab":  # one on each shard
            assert proxy.vset().vadd(key, [1, 0], "x", attributes={"n": 1})
            assert proxy.vset().vadd(key, [0, 1], "y", attributes={"n": 2})
            assert proxy.vset().vsim(key, [0, 1]) == [b"y", b"x"]
            scores = proxy.vset().vsim(key, [0, 1], with_scores=True, filter=".n < 2")
            assert scores == {b"x": pytest.approx(0.5)}
            assert proxy.delete(key)
            assert proxy.bf().madd(key, "x", "x") == [1, 0]
            assert proxy.bf().mexists(key, "x", "y") == [1, 0]
            assert proxy.delete(key)


def test_searches_stay_complete_through_a_failover_and_a_restart(indexed: LocalCluster) -> None:
    port = indexed.primaries()[0].port
    with searching(indexed):
        os.kill(indexed.pid(port), signal.SIGKILL)
        indexed.whole()
    returned = indexed.node(port, protocol=2)
    returned.readonly()
    check(returned)


@pytest.mark.long
def test_an_index_survives_new_shards_and_restores_into_other_shapes(
    indexed: LocalCluster, tmp_path: Path
) -> None:
    backup, proxy = tmp_path / "backup", indexed.node(indexed.router_port, protocol=2)
    succeed("backup", "--port", indexed.port, "--to", backup)
    with searching(indexed):
        succeed("scale", "--dir", indexed.directory, "--shards", 3)
    proxy.ft("i").dropindex(delete_documents=True)
    assert (proxy.dbsize(), proxy.execute_command("FT._LIST")) == (0, [])
    succeed("restore", "--from", backup, "--port", indexed.port)
    for address in indexed.member_addresses():
        check(indexed.node(address.port, protocol=2))
    with running_group(tmp_path / "group", "--restore", str(backup), replicas=1) as group:
        for port in (group.primary, group.reader):
            with group.client(port, protocol=2) as client:
                check(client)
        assert raw(group.router, "FT.SEARCH i *")[0].startswith("-MOVED ")
