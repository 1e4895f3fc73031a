"""`grapevine database`, mostly on a cluster that began as one shard with whole databases, and has grown."""

from __future__ import annotations

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path

import pytest
import trio
from redis.backoff import NoBackoff
from redis.retry import Retry

from client.errors import Failed
from client.ports import free_ports
from client.topology import Address
from deploy.operations.database_kind import DatabaseChange
from node.engine.data.database_layout import Place
from node.engine.structures.whole_databases import home_of
from tests.cluster.access import logged_in, open_socket
from tests.cluster.asking import ask, last, plain, until
from tests.cluster.local import bus_key_of, grapevine, kill_leftovers, process, running_cluster, up
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

AS_ONE_SERVER = ("router-mode=proxy", "spread-databases=none")
STEPS = ("holding", "stopping", "copying", "securing", "switching", "deleting")  # words of the progress
KEYS = 600
FAR_MS = 4_000_000_000_000
FILL = f"""
for i = 1, ARGV[1] do
    redis.call('set', 'key:'..i, string.rep(i % 10, 1000), 'pxat', {FAR_MS} + i)
    redis.call('rpush', 'list', string.rep(i, 100))
    redis.call('zadd', 'ranks', i, i)
    redis.call('hset', 'hash', i, i)
    redis.call('xadd', 'stream', i, 'n', i)
    redis.call('vadd', 'vectors', 'values', 2, i, 1, i)
end"""
OTHERS = (
    f"HPEXPIREAT hash {FAR_MS} FIELDS 1 7|PEXPIREAT list {FAR_MS}|SADD {{t}}set 1 2|XGROUP CREATE stream g 0"
    "|XREADGROUP GROUP g c COUNT 2 STREAMS stream >|JSON.SET json $ [1]|BF.RESERVE bloom 0.01 300000"
    "|BF.ADD bloom x|SET tagged 1 TAGS 1 t"
)
READS = (
    "LRANGE list 0 -1|PEXPIRETIME list|ZRANGE ranks 0 -1|HLEN hash|HPEXPIRETIME hash FIELDS 2 7 8"
    "|SMEMBERS {t}set|XRANGE stream - +|XPENDING stream g|JSON.GET json|BF.MEXISTS bloom x y|GET tagged"
    f"|VCARD vectors|PEXPIRETIME key:9|DBSIZE|MGET {' '.join(f'key:{each + 1}' for each in range(KEYS))}"
)


@pytest.fixture(scope="module")
def grown(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("kinds"), shards=1, settings=AS_ONE_SERVER) as made:
        done = grapevine("scale", "--shards", "3", "--dir", str(made.directory))
        assert done.returncode == 0, done.stderr
        yield made


@pytest.fixture
def cluster(grown):
    """Empty, all databases are whole, and the router has no connection on which a worker has waited."""
    until(grown.router_port, "FLUSHALL|CONFIG SET spread-databases none", ["OK", "OK"])
    for node in map(grown.node, nodes(grown)):
        for each in node.client_list():
            if each["cmd"] == "brpop":
                node.client_kill_filter(_id=each["id"])
    return grown


def fill(cluster, number):
    cluster.node(cluster.router_port, db=number).eval(FILL, 0, KEYS)
    assert last(cluster.router_port, f"SELECT {number}|{OTHERS}|DBSIZE") == KEYS + 9


def contents(cluster):
    return [ask(cluster.router_port, f"SELECT {number}|{READS}") for number in (0, 1)]


def filled(cluster):
    for number in (0, 1):
        fill(cluster, number)
    return contents(cluster)


def nodes(cluster):
    return sorted(cluster.all_ports() - {cluster.router_port, cluster.proxy_port})


def assert_stored_once(cluster, keys=2 * (KEYS + 9)):
    """On the primaries, and on the replicas."""

    def stored():
        return sum(each["keys"] for node in clients for each in node.info("keyspace").values())

    clients = [cluster.node(port) for port in nodes(cluster)]
    wait_until(lambda: stored() == keys * (1 + cluster.replicas), describe=stored)


def run(cluster, line):
    """The exit status and the output."""
    done = grapevine(*line.split(), "--port", str(cluster.router_port))
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def assert_refused(cluster, line, reason):
    status, text = run(cluster, f"database {line}")
    assert (status, reason in text) == (1, True), text


def change(cluster, kind, number, **actions):
    """Runs each action once, before the step of its name. In `copying`, a part has been copied then."""
    pieces = count()

    def progress(text):
        if "copying" not in text or next(pieces) >= 3:
            for step in actions.keys() & text.split():
                actions.pop(step)()

    operation = DatabaseChange(
        Address("127.0.0.1", cluster.router_port), Place(number, kind == "whole"), progress
    )
    with logged_in(cluster.port):
        trio.run(operation.run)
    assert actions.keys() <= {"deleting"}  # the primaries may be quicker than the tool's next look
    until(cluster.router_port, f"SELECT {number}|EXISTS none", ["OK", 0])
    assert (last(cluster.router_port, f"SELECT {number}|EVAL return(1) 2 a b") == 1) == (kind == "whole")


@contextmanager
def repeating(*works):
    ended = threading.Event()

    def repeat(work):
        for turn in count(1):
            work(turn)
            if ended.wait(0.005):
                return work(turn + 1)
        return None

    with ThreadPoolExecutor(len(works)) as pool:
        running = [pool.submit(repeat, work) for work in works]
        try:
            yield
        finally:
            ended.set()
        for each in running:
            each.result()


@contextmanager
def counting(cluster, number, *more_ports):
    """Clients without retries, which notice an error, a closed connection, and a lost or repeated write."""

    def counter(port, *, transaction):
        client = cluster.node(port, db=number, retry=Retry(NoBackoff(), 0))
        names.append(name := f"count:{len(names)}")

        def work(turn):
            assert client.pipeline(transaction).incr(name).get(name).execute() == [turn, b"%d" % turn]

        return work

    names, ports = [], (cluster.router_port, *more_ports)
    with repeating(*(counter(port, transaction=each) for port in ports for each in (False, True))):
        yield
    assert cluster.node(ports[0], db=number).delete(*names) == len(names)


@pytest.mark.parametrize("number", [0, pytest.param(1, marks=pytest.mark.long)])
def test_there_and_back_while_clients_write(cluster, number):
    before = filled(cluster)
    for line in (f"spread {number} --watch 0", f"whole {number}"):
        with counting(cluster, number):
            status, text = run(cluster, f"database {line}")
        assert (status, "it fits" in text, "Its clients waited" in text) == (0, True, True), text
        assert contents(cluster) == before
        assert_stored_once(cluster)
    assert last(cluster.router_port, f"SELECT {number}|INVALIDATE GONE t|GET tagged") is None


@pytest.mark.parametrize("number", [0, pytest.param(1, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", ["spread", pytest.param("whole", marks=pytest.mark.long)])
def test_an_interruption_at_any_step_loses_nothing(cluster, kind, number):
    def interrupt():
        raise KeyboardInterrupt

    before = filled(cluster)
    if kind == "whole":
        change(cluster, "spread", number)
    for step in STEPS[:-1]:
        with counting(cluster, number), pytest.raises(KeyboardInterrupt):
            change(cluster, kind, number, **{step: interrupt})
        assert contents(cluster) == before, step
    change(cluster, kind, number)
    assert contents(cluster) == before
    assert_stored_once(cluster)


def test_waits_transactions_and_watches_go_on_in_the_new_kind(cluster):
    def call(connection, line):
        connection.send_command(*line.split())
        return plain(connection.read_response())

    port = cluster.router_port
    pool = cluster.node(port, protocol=2).connection_pool
    pop, read, queued, watch = (pool.get_connection() for _ in range(4))
    for kind, entry in (("spread", "1-0"), ("whole", "2-0")):
        pop.send_command("BRPOP jobs 0")
        read.send_command("XREAD BLOCK 0 STREAMS events $")
        assert [call(queued, each) for each in ("MULTI", "SET a 1")] == ["OK", "QUEUED"]
        assert call(watch, "WATCH b") == "OK"
        wait_until(lambda: "blocked_clients:2" in last(port, "INFO clients"))
        change(cluster, kind, 0)
        ask(port, f"LPUSH jobs x|XADD events {entry} n 1")
        assert plain(pop.read_response()) == ["jobs", "x"]
        assert plain(read.read_response()) == [["events", [[entry, ["n", "1"]]]]]
        assert [call(queued, each) for each in ("INCR a", "EXEC")] == ["QUEUED", ["OK", 2]]
        assert [call(watch, each) for each in ("MULTI", "SET b 1", "EXEC")] == ["OK", "QUEUED", None]


@pytest.mark.long
def test_database_0_is_served_and_neither_sees_nor_harms_the_second_copy(cluster):
    def use_database_0():
        lines = "SET a 1|KEYS *|DBSIZE|FT.SEARCH i * NOCONTENT|FLUSHDB"
        assert ask(port, lines) == ["OK", ["a"], 1, [0], "OK"]
        for line in ("FLUSHALL", "BACKUP PREPARE"):
            assert last(primary_of(cluster, 0), line).startswith("TRYAGAIN")
        assert "changing its kind" in last(port, "CONFIG SET spread-databases 5")

    port = cluster.router_port
    fill(cluster, 1)
    before = contents(cluster)
    change(cluster, "spread", 1)
    change(cluster, "spread", 0)
    assert ask(port, "FT.CREATE i SCHEMA 7 TAG|NAMESPACE SET small DB 0 MAXMEMORY 100kb") == ["OK", "OK"]
    change(cluster, "whole", 1, securing=use_database_0)
    ask(port, "FT.DROPINDEX i|NAMESPACE DEL small")
    assert contents(cluster) == before


@pytest.mark.long
def test_what_forbids_a_change(cluster):
    port = cluster.router_port
    assert_refused(cluster, "spread 16", "no database 16")
    client = cluster.node(port, db=1)
    client.function_load(
        "#!lua name=l\nredis.register_function('f', function(_, a) redis.call('get', a[1]) end)"
    )
    with repeating(lambda _: client.fcall("f", 1, "a", "{a}b"), lambda _: client.mget("a", "b")):
        assert run(cluster, "database spread 1 --watch 1 --dry-run")[0] == 0
    with repeating(lambda _: client.fcall("f", 1, "a", "b"), lambda _: client.sunion("a", "b")):
        assert_refused(cluster, "spread 1 --watch 1", "FCALL, SUNION across slots")
        assert run(cluster, "database spread 1 --watch 1 --dry-run --accept traffic")[0] == 0

    ask(port, "SET {db1}:a 0|SELECT 1|SET a 1")
    assert_refused(cluster, "spread 0 --watch 0", "{db1}:a")
    change(cluster, "spread", 1)
    change(cluster, "spread", 0)
    assert_refused(cluster, "whole 1", "begin with {db1}:")
    assert ask(port, "GET {db1}:a|SELECT 1|GET a") == ["0", "OK", "1"]
    with closing(cluster.node(primary_of(cluster, 3300))) as direct:
        direct.get("b")
        assert_refused(cluster, "whole 0", "cluster clients")


def test_batches_need_their_option(cluster):
    client = cluster.node(cluster.router_port, db=1)

    def set_many(_number):
        return client.pipeline().set("a", 1).set("b", 1).execute()

    status, said = run(cluster, "database spread 1 --watch 0 --dry-run")
    assert status == 0
    assert "set_many and redis-py's pipeline() need router-split-batches yes" in said

    try:
        with repeating(set_many):
            assert_refused(cluster, "spread 1 --watch 1", "without --split-batches")
            assert run(cluster, "database spread 1 --watch 1 --split-batches")[0] == 0
            assert set_many(0) == [True, True]
    finally:
        client.config_set("router-split-batches", "no")


@pytest.mark.long
def test_a_full_shard_evicts_nothing_for_the_copy(cluster):
    client = cluster.node(cluster.router_port, db=1)
    try:
        client.config_set("maxmemory", "12mb", "maxmemory-policy", "allkeys-lru")
        for batch in range(20):
            client.mset({f"{batch}:{each}": os.urandom(1000) for each in range(1000)})
        client.delete(*(f"19:{each}" for each in range(50)))
        client.set("last", 1)
        keys = set(client.keys())
        assert 5_000 < len(keys) < 15_000
        change(cluster, "spread", 1)
        assert set(client.keys()) == keys

        client.mset({f"more:{each}": os.urandom(1000) for each in range(5000)})
        assert_refused(cluster, "whole 1", "--accept memory")
        assert run(cluster, "database whole 1 --accept memory")[0] == 0
        wait_until(lambda: client.dbsize() < len(keys) + 1000, "maxmemory to hold again")
    finally:
        client.config_set("maxmemory", "0")


@pytest.mark.long
def test_an_eviction_during_the_copy_aborts_it(cluster):
    def overfill():
        for batch in range(30):
            client.mset({f"{batch}:{each}": os.urandom(1000) for each in range(1000)})

    client = cluster.node(cluster.router_port, db=2)
    fill(cluster, 1)
    before = contents(cluster)
    try:
        client.execute_command("NAMESPACE SET kept DB 1 EVICT no")
        client.config_set("maxmemory", "8mb", "maxmemory-policy", "allkeys-lru")
        with pytest.raises(Failed, match="evicted"):
            change(cluster, "spread", 1, securing=overfill)
        assert contents(cluster) == before
    finally:
        ask(cluster.router_port, "CONFIG SET maxmemory 0|NAMESPACE DEL kept")


def primary_of(cluster, slot):
    ranges = last(cluster.router_port, "GRAPEVINE CLUSTER SLOTS")
    return next(primary[1] for first, end, primary, *_ in ranges if first <= slot <= end)


@pytest.mark.long
@pytest.mark.parametrize("step", STEPS[1:])
def test_the_cluster_serves_again_after_the_tool_is_killed(cluster, step):
    before = filled(cluster)
    if not (pid := os.fork()):
        try:
            change(cluster, "spread", 0, **{step: lambda: os.kill(os.getpid(), signal.SIGKILL)})
        finally:
            os._exit(0)
    assert os.WIFSIGNALED(os.waitpid(pid, 0)[1]) or step == "deleting"
    assert contents(cluster) == before
    assert_stored_once(cluster)
    assert run(cluster, "database spread 0 --watch 0")[0] == 0
    assert contents(cluster) == before


@pytest.mark.long
@pytest.mark.parametrize("step", STEPS[1:])
@pytest.mark.parametrize("slot", [home_of(1), 0])
def test_it_finishes_through_the_death_of_a_primary(cluster, step, slot):
    before = filled(cluster)
    for kind in ("spread", "whole"):
        assert_stored_once(cluster)
        change(
            cluster,
            kind,
            1,
            **{step: lambda: os.kill(cluster.pid(primary_of(cluster, slot)), signal.SIGKILL)},
        )
        assert contents(cluster) == before
        wait_until(lambda: run(cluster, "status")[0] == 0, "the node's return")
    assert_stored_once(cluster)


@pytest.mark.long
@pytest.mark.parametrize("files", [("appendonly=yes",), ("appendonly=no", "save=3600 1")])
@pytest.mark.parametrize("step", ["securing", "deleting", "afterwards"])
def test_the_keys_survive_a_crash_of_all_members(tmp_path, files, step):
    def crash():
        wait_until(lambda: not kill_leftovers(tmp_path))
        raise KeyboardInterrupt

    with running_cluster(tmp_path, shards=2, restart=False, settings=(*AS_ONE_SERVER, *files)) as cluster:
        before = filled(cluster)
        assert_stored_once(cluster)
        for port in nodes(cluster):
            until(port, "SAVE", ["OK"])
        with pytest.raises(KeyboardInterrupt):  # noqa: PT012
            change(cluster, "spread", 0, **({step: crash} if step in STEPS else {}))
            crash()
        assert up(cluster).returncode == 0
        assert contents(cluster) == before
        change(cluster, "spread", 0)
        assert contents(cluster) == before
        assert_stored_once(cluster)


@pytest.mark.long
def test_the_replicas_files_have_the_copy_at_the_switch(tmp_path):
    """The power fails just after the vote, and the replicas lead because only they have files."""

    def read_files():
        for port in nodes(cluster):
            node = cluster.node(port)
            if node.info("replication")["role"] == "slave":
                file = Path(node.config_get("dir")["dir"], "dump.rdb")
                at_switch[file] = file.read_bytes()

    at_switch = {}
    settings = (*AS_ONE_SERVER, "appendonly=no", "save=3600 1")
    with running_cluster(tmp_path, shards=2, restart=False, settings=settings) as cluster:
        before = filled(cluster)
        assert_stored_once(cluster)
        for port in nodes(cluster):
            until(port, "SAVE", ["OK"])
        change(cluster, "spread", 1, switching=read_files)

        wait_until(lambda: not kill_leftovers(tmp_path))
        for file in tmp_path.rglob("dump.rdb"):
            file.unlink()
        for file, data in at_switch.items():
            file.write_bytes(data)
        assert up(cluster).returncode == 0
        assert [last(cluster.router_port, f"SELECT {each}|DBSIZE") for each in (0, 1)] == [KEYS + 9] * 2
        assert contents(cluster) == before


@pytest.mark.long
def test_two_routers_and_a_cluster_without_the_setting(tmp_path):
    with running_cluster(tmp_path / "c", replicas=0, secured=False, settings=AS_ONE_SERVER[:1]) as cluster:
        port = free_ports(1).start
        words = (
            f"router --port {port} --join 127.0.0.1:{cluster.port} --dir {tmp_path} --set router-mode=proxy"
        )
        with process(
            *words.split(),
            "--set=spread-databases-limit=16",
            bus_key_of(cluster.directory),
            log=tmp_path / "log",
        ):
            until(port, "SET a 0|SELECT 1|SET a 1", ["OK"] * 3)
            with counting(cluster, 0, port), counting(cluster, 1, port):
                for kind, number in (("whole", 0), ("spread", 1), ("spread", 0), ("whole", 1)):
                    change(cluster, kind, number)
            assert ask(port, "GET a|SELECT 1|GET a") == ["0", "OK", "1"]


@pytest.mark.long
def test_clients_that_give_up_during_the_pause_keep_their_order_and_take_no_job(cluster):
    def give_up():
        for line in (*(f"RPUSH list {each}" for each in range(10)), "BRPOP jobs 0"):
            with open_socket(port) as link:
                link.sendall(f"PING\r\n{line}\r\n".encode())
                assert link.recv(99) == b"+PONG\r\n"

    port = cluster.router_port
    for kind in ("spread", "whole"):
        change(cluster, kind, 0, securing=give_up)
        assert last(port, "LPOP list 99") == [str(each) for each in range(10)]
        assert last(port, "LPUSH jobs x|RPOP jobs") == "x"


@pytest.mark.long
def test_a_key_that_expires_in_both_places_is_announced_once(cluster):
    def await_expiry():
        assert events.get_message(timeout=30)["data"] == b"brief"

    client = cluster.node(cluster.router_port, db=1)
    client.config_set("notify-keyspace-events", "EA")
    client.set("lasting", 1)
    client.set("brief", 1, px=3000)
    with client.pubsub() as events:
        events.psubscribe("__keyevent@*")
        assert events.get_message(timeout=30)["type"] == "psubscribe"
        change(cluster, "spread", 1, securing=await_expiry)
        assert_stored_once(cluster, 1)
        client.set("last", 1)
        assert events.get_message(timeout=30)["data"] == b"last"
    client.config_set("notify-keyspace-events", "")


@pytest.mark.long
def test_a_waiting_worker_counts_against_its_own_database(cluster):
    with open_socket(cluster.router_port) as worker:
        worker.sendall(b"SELECT 4\r\nBRPOP high low 0\r\n")
        wait_until(lambda: "blocked_clients:1" in last(primary_of(cluster, home_of(4)), "INFO clients"))
        assert_refused(cluster, "spread 4 --watch 0", "wait for jobs")
        assert run(cluster, "database spread 0 --watch 0 --dry-run")[0] == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "settings",
    [
        "write-durability=quorum",
        "value-compression=yes maxmemory=24mb",
        "tiering-dir=. tiering-max-bytes=500mb maxmemory=24mb",
    ],
)
def test_large_compressed_and_cold_values(tmp_path, settings):
    with running_cluster(tmp_path, shards=2, settings=(*AS_ONE_SERVER, *settings.split())) as cluster:
        client = cluster.node(cluster.router_port, db=1)
        values = {f"page:{each}": os.urandom(8).hex().encode() * 1000 for each in range(4000)}
        values["large"] = os.urandom(3 << 20)
        for name, value in values.items():
            client.set(name, value)
        for line in ("spread 1 --watch 0", "whole 1"):
            status, text = run(cluster, f"database {line}")
            assert status == 0, text
            assert [name for name, value in values.items() if client.get(name) != value] == []


@pytest.mark.long
def test_a_scan_misses_no_key(cluster):
    client = cluster.node(cluster.router_port, db=1)
    client.mset({f"key:{each}": 1 for each in range(KEYS)})
    for kind in ("spread", "whole"):
        cursor, seen = client.scan(0)
        change(cluster, kind, 1)
        while cursor:
            cursor, more = client.scan(cursor, count=100)
            seen += more
        assert len(set(seen)) == KEYS, kind


@pytest.mark.long
def test_commands_at_once_take_turns(cluster):
    before = filled(cluster)
    with ThreadPoolExecutor(6) as pool:
        lines = (f"database spread {number} --watch 0" for number in (0, 1, 1, 2, 3, 4))
        for status, text in pool.map(lambda line: run(cluster, line), lines):
            assert status == 0, text
    assert contents(cluster) == before


@pytest.mark.long
def test_a_key_may_be_larger_than_an_argument(cluster):
    client = cluster.node(cluster.router_port, db=1)
    for _ in range(30):
        client.xadd("stream", {"field": os.urandom(100_000)})
    entries = client.xrange("stream")
    try:
        client.config_set("proto-max-bulk-len", "1mb")
        change(cluster, "spread", 1)
        assert client.xrange("stream") == entries
    finally:
        client.config_set("proto-max-bulk-len", "512mb")


@pytest.mark.long
def test_no_slot_begins_to_move_key_by_key(cluster):
    def begin_move():
        assert last(target, f"CLUSTER SETSLOT 0 IMPORTING {last(source, 'CLUSTER MYID')}").startswith(
            "TRYAGAIN"
        )

    source, target = primary_of(cluster, 0), primary_of(cluster, 16383)
    change(cluster, "spread", 1, switching=begin_move)


@pytest.mark.long
def test_uneven_keys_do_not_overfill_a_shard_unasked(cluster):
    home = primary_of(cluster, home_of(1))
    other = next(each for each in range(16) if primary_of(cluster, home_of(each)) != home)
    clients = [cluster.node(cluster.router_port, db=each) for each in (1, other)]
    try:
        clients[0].config_set("maxmemory", "12mb", "maxmemory-policy", "allkeys-lru")
        for client in clients:
            client.mset({f"a{{db{other}}}{each}": os.urandom(1000) for each in range(7000)})
        assert "it fits" in run(cluster, "database spread 1 --watch 0 --dry-run")[1]
        assert_refused(cluster, "spread 1 --watch 0", "--accept memory")
        assert_stored_once(cluster, 14_000)
        assert run(cluster, "database spread 1 --watch 0 --accept memory")[0] == 0
        wait_until(lambda: sum(each.dbsize() for each in clients) < 14_000, "evictions")
    finally:
        clients[0].config_set("maxmemory", "0")


@pytest.mark.long
@pytest.mark.parametrize("stops", ["yes", "no"])
def test_a_failing_disk_leaves_backups_possible(tmp_path, stops):
    settings = (*AS_ONE_SERVER, "appendonly=no", "save=3600 1", f"stop-writes-on-bgsave-error={stops}")
    with running_cluster(tmp_path / "c", shards=1, replicas=0, settings=settings) as cluster:
        before = filled(cluster)
        until(cluster.port, "SAVE", ["OK"])
        (file,) = cluster.directory.rglob("dump.rdb")
        file.unlink()
        file.mkdir()
        try:
            assert_refused(cluster, "spread 1 --watch 0", "cannot write the copy")
            wait_until(lambda: "grapevine_databases_change" not in last(cluster.port, "INFO cluster"))
            status, text = run(cluster, f"backup --to {tmp_path / 'backup'}")
            assert status == 0, text
            assert_refused(cluster, "spread 1 --watch 0 --dry-run", "cannot write the copy")
            assert contents(cluster) == before
        finally:
            file.rmdir()
