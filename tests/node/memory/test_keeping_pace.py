"""Writers wait while making room is behind, and nobody else does."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from client.ports import free_port
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from tests.support.engines import answers
from tests.support.namespace_engine import settle, shared, statistics, write
from tests.support.oracle import NodeServer
from tests.support.protocol import request
from tests.support.records import record
from tests.support.waiting import wait_until

LIMIT = 8 << 20
TINY_KEYS = "for n = 1, 250000 do redis.call('SET', n, n) end"
PAGE = b"".join(map(record, range(300)))

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def ports():
    memcached_port = free_port()
    settings = (f"maxmemory={LIMIT}", "maxmemory-policy=allkeys-s3fifo", f"memcached-port={memcached_port}")
    with NodeServer(*(f"--set={each}" for each in settings)) as server:
        yield server.port, memcached_port


@pytest.fixture
def admin(ports):
    """A client of a node that is full of tiny keys."""
    # On a busy machine, the script outlasts the default timeout, and the retry gets BUSY.
    with redis.Redis("127.0.0.1", ports[0], socket_timeout=60) as client:
        client.flushall()
        client.eval(TINY_KEYS, 0)
        wait_until(lambda: client.set("after", 1) and client.info("memory")["used_memory"] < 1.01 * LIMIT)
        yield client


def ask_and_leave(port, data):
    with socket.create_connection(("127.0.0.1", port), 60) as link, link.makefile("rb") as replies:
        link.sendall(data)
        link.shutdown(socket.SHUT_WR)
        return replies.read()


def test_a_read_does_not_wait_for_room_and_a_write_does(admin):
    batch = admin.pipeline(transaction=False).setrange("large", LIMIT // 2, "x").get("1").info("memory")
    _, _, after_read, _, after_write = batch.set("small", 1).info("memory").execute()
    assert after_write["used_memory"] < 1.05 * LIMIT < after_read["used_memory"]


@pytest.mark.extended
@pytest.mark.parametrize("compression", ["no", "yes"])
def test_pipelines_of_large_writes_among_tiny_keys_stay_near_the_limit(ports, admin, compression):
    admin.config_set("value-compression", compression)
    sets = [b"".join(request([b"SET", b"%d:%d" % (one, at), PAGE]) for at in range(30)) for one in range(2)]
    items = b"".join(b"set m%d 0 0 %d\r\n%b\r\n" % (at, len(PAGE), PAGE) for at in range(30))
    with ThreadPoolExecutor(3) as pool:
        writers = [pool.submit(ask_and_leave, ports[data is items], data) for data in (*sets, items)]
        while not all(each.done() for each in writers):
            assert admin.info("memory")["used_memory"] < LIMIT + 8 * len(PAGE)
    assert [each.result() for each in writers] == [b"+OK\r\n" * 30] * 2 + [b"STORED\r\n" * 30]
    admin.flushall()


def test_a_write_that_finds_a_pause_and_no_room_runs_after_both(admin):
    batch = admin.pipeline(transaction=False).setrange("large", LIMIT // 2, "x").client_pause(20, all=False)
    *_, memory = batch.set("small", 1).info("memory").execute()
    assert memory["used_memory"] < 1.05 * LIMIT


@pytest.mark.parametrize("lowered", ["maxmemory", "quota", "on a replica"])
def test_no_write_waits_for_a_lowered_limit_and_none_adds_to_the_excess(lowered):
    ours = shared(maxmemory=1_000_000 if lowered == "on a replica" else 0)
    keyspace = ours.engine.keyspace
    for number in range(20_000):
        keyspace.set(0, b"k%d" % number, b"v" * 100)
    if lowered == "maxmemory":
        ours.engine.evictor.set_limit(1_000_000)
    elif lowered == "quota":
        set_namespaces(ours.engine, [Limits("k", 0, (b"k",), LIMIT, True)])
        settle(ours)
        set_namespaces(ours.engine, [Limits("k", 0, (b"k",), 1_000_000, True)])
    else:
        keyspace.replica_mode = True
        ours.engine.evictor.evict_some()
        keyspace.replica_mode = False
    used_bytes = keyspace.memory()["used_bytes"]
    write(ours, b"key", range(1))
    assert 0 < keyspace.evicted < 200
    write(ours, b"key", range(30), len_bytes=50_000)
    assert keyspace.memory()["used_bytes"] < used_bytes


@pytest.mark.parametrize(
    "line", ["SET {} 1", "MSET a 1 {} 1", "MULTI|LPUSH {} 1|EXEC", "EVAL return(1) 1 {}", "SORT a STORE {}"]
)
def test_only_the_writers_of_a_namespace_wait_for_its_quota(line):
    ours = shared(Limits("k", 0, (b"k",), 400_000, True))
    write(ours, b"k", range(20_000), len_bytes=1)
    answers(ours, "SETRANGE k:large 200000 x|" + line.format("other"))
    assert statistics(ours)["k"]["bytes"] > 500_000
    answers(ours, line.format("k:own"))
    assert statistics(ours)["k"]["bytes"] < 410_000
