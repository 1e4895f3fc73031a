"""Search through the proxy in whole databases. There are three shards, and database 0 is spread."""

from __future__ import annotations

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from hashlib import sha1

import pytest
from redis import ResponseError

from client.ports import free_ports
from node.engine.structures.whole_databases import home_of
from tests.cluster.access import connect
from tests.cluster.asking import ask, last, until
from tests.cluster.local import LocalCluster, grapevine, launched, running_cluster
from tests.support.oracle import NodeServer

pytestmark = [pytest.mark.slow, pytest.mark.extended]

CREATE = "FT.CREATE i SCHEMA n NUMERIC"
SEARCH = "FT.SEARCH i * NOCONTENT SORTBY n"
ONE, TWO = "AAAAAAAA", "BBBBBBBB"  # vectors of two FLOAT32
SESSION = (
    f"HSET doc:1 n 1 t a w red v {ONE}|HSET doc:2 n 2 t b w shoes v {TWO}|HSET other n 3",
    'JSON.SET doc:j $ {"n":4}|JSON.SET {db2}:j $ {"n":5}',
    "FT.CREATE h PREFIX 1 doc: SCHEMA n NUMERIC t TAG w TEXT v VECTOR HNSW 6 TYPE FLOAT32 DIM 2"
    " DISTANCE_METRIC L2",
    f"{CREATE}|{CREATE}|FT.CREATE j ON JSON SCHEMA $.n AS n NUMERIC|FT._LIST|{SEARCH}|FT.SEARCH none *",
    "FT.SEARCH j * SORTBY n|FT.SEARCH h * INKEYS 2 doc:2 other|FT.MGET h doc:1 other {db1}:doc:1",
    f"FT.SEARCH h *=>[KNN\t1\t@v\t$q] PARAMS 2 q {TWO} RETURN 1 __key|FT.SEARCH h shoe WITHSCORES",
    "FT.AGGREGATE i * LOAD 1 @__key FILTER startswith(@__key,'doc:') SORTBY 1 @__key",
    f"FT.HYBRID h SEARCH red VSIM @v $q PARAMS 2 q {ONE}",
    "FT.EXPLAIN h red INKEYS 1 doc:1|FT.TAGVALS h none|FT.SYNUPDATE h g red pink|FT.SYNDUMP h",
    "FT.ALIASADD a h|FT.ALIASUPDATE a i|FT.ALTER a SCHEMA ADD t TAG|FT.SEARCH a @t:{b}|FT.ALIASDEL a",
    "MULTI|FT.DROPINDEX i|FT.CREATE i PREFIX 1 o SCHEMA n NUMERIC|FT.ALIASADD a i|HSET o2 n 9",
    f"{SEARCH}|FT.DROPINDEX h DD|EXEC|FT.SEARCH a * SORTBY n",
    "EVAL redis.call('FT.DROPINDEX','j')return(redis.call('FT.SEARCH','i','@n>5')) 0|FT._LIST",
    "FT.DROPINDEX h DD|EXISTS doc:1 doc:2|DBSIZE",
    f"FLUSHALL|FT._LIST|{CREATE}|HSET a n 1|{SEARCH}",
    f"FLUSHDB|FT._LIST|{CREATE}|FLUSHDB ASYNC|{CREATE}|{SEARCH}",
    f"MULTI|HSET a n 1|FLUSHDB|FT._LIST|{CREATE}|HSET b n 1|EXEC|{SEARCH}",
)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    settings = ("router-mode=proxy", "spread-databases=0")
    with running_cluster(tmp_path_factory.mktemp("whole"), replicas=0, settings=settings) as made:
        yield made


@pytest.fixture
def cluster(running):
    """Without keys and indexes."""
    ask(running.router_port, "FLUSHALL|FT.DROPINDEX i")
    for port in running.ports:
        until(port, "FT._LIST|CLIENT PREFIX {db1}:|FT._LIST", [[], "OK", []])
    return running


def owner_of(cluster, database):
    ranges = last(cluster.port, "CLUSTER SLOTS")
    return next(node[1] for first, end, node, *_ in ranges if first <= home_of(database) <= end)


def test_the_replies_are_those_of_one_server(cluster):
    def replies(port):
        with connect(port, db=1, protocol=2, single_connection_client=True) as client:
            client.response_callbacks.clear()
            return [reply_to(client, line) for lines in SESSION for line in lines.split("|")]

    def reply_to(client, line):
        try:
            reply = client.execute_command(*line.split(" "))
        except ResponseError as error:
            return line, str(error)
        if line == "EXEC":
            return line, list(map(str, reply))
        return line, reply[:-1] if line.startswith("FT.HYBRID") else reply  # it ends with its time

    with NodeServer() as node:
        assert replies(cluster.router_port) == replies(node.port)


def test_each_database_has_its_own_index_and_keys(cluster):
    port = cluster.router_port
    for number in (0, 1, 2):
        assert last(port, f"SELECT {number}|HSET key:{number} n 1|{CREATE}") == "OK"
    for number in (0, 1, 2):
        assert last(port, f"SELECT {number}|{SEARCH}") == [1, f"key:{number}"]
    for node in cluster.ports:  # as a router of 0.10 does, which asks any primary
        assert last(node, f"CLIENT PREFIX {{db1}}:|{SEARCH}") == [1, "key:1"]
        assert "no key prefix but" in last(node, f"CLIENT PREFIX {{app}}:|{SEARCH}")

    assert ask(port, "SELECT 2|FT.DROPINDEX i DD|DBSIZE") == ["OK", "OK", 0]
    assert last(port, f"SELECT 1|{SEARCH}") == [1, "key:1"]


def test_a_flush_drops_the_indexes_of_its_whole_databases_only(cluster):
    port = cluster.router_port
    for number in (0, 1, 2):
        ask(port, f"SELECT {number}|HSET a n 1|{CREATE}")

    assert ask(port, f"SELECT 2|FLUSHDB|FT._LIST|SELECT 0|{SEARCH}")[2:] == [[], "OK", [1, "a"]]
    assert ask(port, f"FLUSHDB|{SEARCH}|SELECT 1|{SEARCH}") == ["OK", [0], "OK", [1, "a"]]
    assert ask(port, "FLUSHALL|FT._LIST|SELECT 1|FT._LIST") == ["OK", ["i"], "OK", []]


def test_the_definition_and_the_cursors_have_the_clients_names(cluster):
    port = cluster.router_port
    ask(port, "SELECT 1|FT.CREATE i PREFIX 1 doc: SCHEMA n NUMERIC|HSET doc:1 n 1|HSET doc:2 n 2")
    info = last(port, "SELECT 1|FT.INFO i")
    assert (info[5][3], info[info.index("num_docs") + 1]) == (["doc:"], 2)

    rows, cursor = last(port, "SELECT 1|FT.AGGREGATE i * LOAD 1 @__key SORTBY 1 @n WITHCURSOR COUNT 1")
    assert rows[1][:2] == ["__key", "doc:1"]
    assert "not found" in last(port, f"SELECT 2|{CREATE}|FT.CURSOR READ i {cursor}")
    assert last(port, f"SELECT 1|FT.CURSOR READ i {cursor}")[0][1][:2] == ["__key", "doc:2"]


@pytest.mark.parametrize(
    ("rules", "is_allowed"),
    [
        ("~doc:*", True),
        ("~{db1}:d*", True),
        ("~* db=1", True),
        ("~doc:1*", False),
        ("~{db2}:*", False),
        ("~{d* db=2", False),
    ],
)
def test_a_user_needs_the_keys_under_either_name(cluster, rules, is_allowed):
    port = cluster.router_port
    ask(port, f"SELECT 1|FT.CREATE i PREFIX 1 doc: SCHEMA n NUMERIC|ACL SETUSER u reset on >p +@all {rules}")
    ask(port, "SELECT 1|HSET doc:2 n 1")
    replies = ask(port, f"SELECT 1|AUTH u p|HGET doc:2 n|{SEARCH}")[2:]
    if is_allowed:
        assert replies == ["1", [1, "doc:2"]]
    else:
        assert [each[:6] for each in replies] == ["NOPERM"] * 2


def test_a_search_needs_no_other_shard(cluster):
    port = cluster.router_port
    ask(port, f"SELECT 1|{CREATE}|HSET a n 1")
    pid = cluster.pid(next(each for each in cluster.ports if each != owner_of(cluster, 1)))
    os.kill(pid, signal.SIGSTOP)
    try:
        assert ask(port, f"SELECT 1|{SEARCH}|{SEARCH}|{SEARCH}")[1:] == [[1, "a"]] * 3
    finally:
        os.kill(pid, signal.SIGCONT)


def test_the_voters_learn_what_a_transaction_has_done(cluster):
    assert last(cluster.router_port, f"SELECT 1|MULTI|{CREATE}|FT.ALIASADD a i|EXEC") == ["OK", "OK"]
    for port in cluster.ports:
        until(port, "CLIENT PREFIX {db1}:|FT.SEARCH a *", [[0]])
        if port != owner_of(cluster, 1):
            assert last(port, f"CLIENT PREFIX {{db1}}:|MULTI|{SEARCH}|EXEC").startswith("MOVED")


def test_a_transaction_describes_the_proxy_and_needs_no_other_shard_for_a_script(cluster):
    port = cluster.router_port
    ask(port, "SELECT 1|SET a 1")
    until(port, "INFO keyspace", ["# Keyspace\r\ndb1:keys=1,expires=0,avg_ttl=0,subexpiry=0\r\n"])
    *_, own_id, _, _, _, _, replies = ask(
        port, "SELECT 1|CLIENT SETNAME me|CLIENT ID|MULTI|CLIENT GETNAME|CLIENT ID|INFO keyspace|EXEC"
    )
    assert replies == ["me", own_id, last(port, "INFO keyspace")]

    pid = cluster.pid(next(each for each in cluster.ports if each != owner_of(cluster, 1)))
    os.kill(pid, signal.SIGSTOP)
    try:
        assert last(port, "SELECT 1|MULTI|INCR a|SCRIPT LOAD return|EXEC") == [2, sha1(b"return").hexdigest()]
    finally:
        os.kill(pid, signal.SIGCONT)


@pytest.mark.long
def test_flushes_and_indexes_hold_while_their_databases_move(tmp_path):
    def work(port, number, stopping):
        create = f"MULTI|{CREATE}|EXEC" if number % 2 else CREATE
        flush = "FLUSHDB" if number % 4 < 2 else "MULTI|FLUSHDB|EXEC"
        while not stopping.is_set():
            assert ask(port, f"SELECT {number}|{flush}|EXISTS a|FT._LIST")[-2:] == [0, []]
            replies = ask(port, f"SELECT {number}|{create}|HSET a n 1|DBSIZE|{SEARCH}")
            assert replies[-3:] == [1, 1, [1, "a"]], replies

    settings = ("router-mode=proxy", "spread-databases=none")
    with (
        running_cluster(tmp_path, shards=1, replicas=0, settings=settings) as made,
        ThreadPoolExecutor(8) as pool,
    ):
        stopping = threading.Event()
        workers = [pool.submit(work, made.router_port, number, stopping) for number in range(8)]
        try:
            for shards in ("3", "1"):
                done = grapevine("scale", "--shards", shards, "--dir", str(made.directory), "--yes")
                assert done.returncode == 0, done.stdout + done.stderr
        finally:
            stopping.set()
        for worker in workers:
            worker.result()


@pytest.mark.long
@pytest.mark.parametrize(
    ("shards", "shape"), [(1, "--drop-in"), (3, "--router-mode proxy --set spread-databases=none")]
)
def test_an_acknowledged_change_survives_a_kill_of_the_primary(tmp_path, shards, shape):
    ports = free_ports(10)
    port, script = ports[-1], "EVAL return(redis.call(unpack(ARGV))) 0"
    made = LocalCluster(tmp_path / "cluster", ports[0], port, shards)
    options = f"{shape} --shards {shards} --replicas 1 --port {made.port} --router-port {port}"

    with launched(made.directory, *options.split()), closing(made):
        for change, reply, question, answer in (
            (f"MULTI|{CREATE}|FT.ALIASADD a i|EXEC", ["OK", "OK"], "FT.SEARCH a *", [0]),
            (f"{script} FT.SYNUPDATE i g red", "OK", "FT.SYNDUMP i", ["red", ["g"]]),
            ("FLUSHDB", "OK", "FT._LIST", []),
            (f"{script} {CREATE}", "OK", "FT._LIST", ["i"]),
            (f"MULTI|{'FLUSHALL' if shards == 1 else 'FLUSHDB'}|EXEC", ["OK"], "FT._LIST", []),
        ):
            made.whole()
            pid = made.pid(owner_of(made, 1))
            assert last(port, f"SELECT 1|{change}") == reply
            os.kill(pid, signal.SIGKILL)

            until(port, "SELECT 1|SET served 1", ["OK"])
            assert last(port, f"SELECT 1|{question}") == answer, change


def test_an_index_changes_its_kind_with_its_database(cluster):
    port = cluster.router_port
    for number in (0, 1):
        ask(port, f"SELECT {number}|{CREATE}|HSET a n 1|HSET b n 2|HSET c{number} n 3")
    for words in ("spread 1 --watch 0", "whole 0", "whole 1", "spread 0 --watch 0"):
        done = grapevine("database", *words.split(), "--port", str(port))
        assert done.returncode == 0, done.stdout + done.stderr
        for number in (0, 1):
            assert last(port, f"SELECT {number}|{SEARCH}") == [3, "a", "b", f"c{number}"], words
