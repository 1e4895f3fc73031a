"""`grapevine follow --check` says what to build. A real cluster is the oracle."""

import socket
import threading
from contextlib import contextmanager
from itertools import takewhile

import pytest
import redis
import trio

from deploy import access_options
from deploy.cli import main
from deploy.following.footprint import measure
from deploy.following.side import Side, survey
from deploy.following.traffic import Traffic
from tests.cluster.local import running_cluster
from tests.deploy.following.sides import Peer, ask, at, url, vacant_port
from tests.support.peers import SYSTEM, needs, peers
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, needs(SYSTEM), pytest.mark.extended]

REQUESTS = (
    "MGET a b; MSET a 1 b 2; DEL a b; PFCOUNT a b",
    "MULTI; MSET a 1 b 2; EXPIRE a 9; EXEC",
    "MULTI; GET a; TTL b; EXEC",
    "MULTI; INCR a; INCR b; EXEC",
    "MULTI; SET a 1 NX; SET b 1; EXEC",
    "MULTI; INCR {a}1; INCR {a}2; EXEC",
    "MULTI; KEYS *; EXEC",
    "WATCH a; MULTI; SET b 1; EXEC",
    "WATCH a; UNWATCH; MULTI; SET b 1; EXEC",
    "BRPOP high low 0.01",
    "BRPOP low 0.01",
    "RPOPLPUSH high low",
    'SUNION {"\\ü}1 {"\\ü}2',
    "SUNION ä ü",
    "XREAD STREAMS s t 0 0",
    "EVAL return(1) 2 a b",
    "EVAL redis.call('get',KEYS[1]) 1 a",
    "EVAL redis.call('get','b') 1 a",
    "EVAL redis.call('get','{a}b') 1 a",
    *(f"{verb} get 1 a {key}" for verb in ("FCALL", "FCALL_RO") for key in ("b", "{a}b")),
    f"SET a {'x' * 100_000}; RENAME a b",
)
LIBRARY = """#!lua name=reads
local function get(_, names) return redis.call('get', names[1]) end
redis.register_function{function_name='get', callback=get, flags={'no-writes'}}"""
# How many times to run a line of Lua, in which `r` is redis.call and `text(n)` a string of up to n bytes.
DATA = {
    "counters": (100_000, "r('set', 'user:'..i..':visits', i % 100)"),
    "pages": (5_000, "r('set', 'page:'..i, text(i % 50 == 0 and 100000 or 3000), 'ex', 9000)"),
    "sessions": (20_000, "r('hset', 's:'..i, 'user', i, 'token', text(100)); r('expire', 's:'..i, 9000)"),
    "small sets": (100_000, "r('sadd', 's:'..i % 3000, i); r('zadd', 'z:'..i % 500, i, 'member:'..i)"),
    "one queue among keys": (30_000, "r('set', 'k:'..i, i); r('rpush', 'jobs', text(800))"),
    "large collections": (70_000, "r('zadd', 'z', i, 'm'..i); r('sadd', 's', 'm'..i); r('hset', 'h', i, i)"),
    "stream": (50_000, "r('xadd', 'events', '*', 'user', i, 'body', text(200))"),
}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    directory, settings = tmp_path_factory.mktemp("new"), ("appendonly=no",)
    with running_cluster(directory, replicas=0, secured=False, settings=settings) as cluster:
        yield cluster


@pytest.fixture
def new(shared):
    ask(shared.port, "FOLLOW STOP FORCE")
    ask(shared.proxy_port, "FLUSHALL")
    return shared


@pytest.fixture
def check(monkeypatch, capsys):
    """Runs the check while no cluster has the default port."""

    def run(*words):
        assert main(["follow", "--check", *words]) == 0
        return [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]

    with vacant_port() as port:
        monkeypatch.setattr(access_options, "PORT", port)
        yield run


def works(port, text, db=0):
    connection = redis.Connection("127.0.0.1", port, db=db, socket_timeout=30)
    try:
        for request in text.split(";"):
            connection.send_command(*request.split())
            connection.read_response()
    except redis.ResponseError:
        return False
    finally:
        connection.disconnect()
    return True


@contextmanager
def queue_and_cache(port):
    ended = threading.Event()

    def serve():
        works(port, "MULTI; SADD queues low; LPUSH low job; EXEC; BRPOP high low 1")
        works(port, "SET a 1 EX 900; SET b 2 EX 900; MGET a b", db=1)
        works(port, "MULTI; SET a 1 EX 900; SET b 2 EX 900; EXEC", db=2)

    def repeat():
        while not ended.wait(0.01):
            serve()

    serve()
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


@pytest.mark.parametrize("name", peers(SYSTEM, "redis-8", "valkey-9"))
def test_a_request_forbids_spreading_exactly_if_the_proxy_refuses_it(name, new):
    with Peer(name=name) as old, socket.create_connection(at(old.port), 30) as monitor:
        for port in (old.port, new.proxy_port):
            new.node(port).function_load(LIBRARY, replace=True)
        lines = monitor.makefile("rb")
        monitor.sendall(b"MONITOR\r\n")
        assert lines.readline() == b"+OK\r\n"
        for text in REQUESTS:
            assert works(old.port, f"{text}; ECHO end")
            traffic = Traffic(set())
            traffic.note_lines(list(takewhile(lambda line: b'"end"' not in line, lines)))
            assert bool(traffic.crossing or traffic.batching) != works(new.proxy_port, text), text[:80]
        lines.close()
    ask(new.proxy_port, "FUNCTION FLUSH")


def test_without_a_cluster_it_ends_with_the_command_for_one(check):
    with Peer("--maxmemory", "90mb", "--maxmemory-policy", "allkeys-lru", "--save", "900 1") as old:
        with queue_and_cache(old.port):
            watched = check(url(old.port), "--watch", "2")
        ask(old.port, "CONFIG RESETSTAT; EVAL return(1) 0; ACL SETUSER default -@write")
        unwatched = check(url(old.port))
        assert "cmdstat_monitor" not in ask(old.port, "INFO commandstats")
        assert "errorstat_NOPERM" not in ask(old.port, "INFO errorstats")
    assert any(line[:2] == "0 " and line.endswith("no: BRPOP, MULTI across slots") for line in watched)
    assert any(line[:4] == "1 2 " and line.endswith("yes") for line in watched)
    assert any(line[:4] == "2 2 " and "only with router-split-batches yes" in line for line in watched)
    for part in ("spread-databases=1 ", "'save=900 1'", "=allkeys-lru", "maxmemory=", "DB 0 EVICT no"):
        assert part in watched[-1]
    assert "not seen: the keys of EVAL, which clients have used" in unwatched
    assert "--cluster-mode disabled" in unwatched[-1]


@pytest.mark.parametrize(
    ("command", "gap"),
    [("monitor", "answers MONITOR"), ("scan", "sizes"), ("dump", "some values"), ("config", "parameters")],
)
def test_it_says_what_the_source_hides(command, gap, check):
    with Peer() as old:
        ask(old.port, f"SET a 1; ACL SETUSER default -{command}")
        said = check(url(old.port), *["--watch", "1"] * (command == "monitor"))
    assert any(line.startswith("not seen") and gap in line for line in said)


@pytest.mark.long
def test_a_queue_does_not_enter_a_spread_database_without_a_word(new, follow):
    with Peer() as old, queue_and_cache(old.port):
        assert "BRPOP, MULTI" in follow(new.port, url(old.port))
        assert "--accept cross-slot:0" in follow(new.port, "--finish", "--watch", "2", status=1)
        said = follow(new.port, "--finish")
        assert "CROSSSLOT" in said
        assert f"{at(new.proxy_port)} takes writes" in said


@pytest.mark.parametrize("database", [0, 1], ids=["spread", "whole"])
@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=[] if "queue" in kind else [pytest.mark.long]) for kind in DATA]
)
def test_the_memory_figure_is_within_15_percent(kind, database, new, follow):
    async def estimate():
        return (await measure(await survey(Side((at(old.port),)))))[database]

    def used_bytes():
        return sum(ask(port, "INFO memory")["used_memory"] for port in new.ports)

    with Peer() as old, redis.Redis(port=old.port, db=database, socket_timeout=60) as client:
        helpers = "local r = redis.call; local function text(n) return string.rep('x', math.random(n)) end"
        client.eval("{} for i = 1, {} do {} end".format(helpers, *DATA[kind]), 0)
        footprint, their_bytes = trio.run(estimate), client.info()["used_memory_dataset"]
        wait_until(lambda: used_bytes() < 50_000)
        follow(new.port, url(old.port))
        estimated_bytes = footprint.whole_bytes if database else footprint.spread_bytes
        print(f"{kind}: estimated {estimated_bytes:.0f}, real {used_bytes()}, in Redis {their_bytes}")
        assert not footprint.gaps
        assert estimated_bytes == pytest.approx(used_bytes(), rel=0.15)
