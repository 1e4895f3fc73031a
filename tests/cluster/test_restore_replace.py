"""A restore on the bad day: the cluster has keys, and applications go on writing."""

from __future__ import annotations

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager
from random import Random

import pytest

from tests.cluster.access import open_socket
from tests.cluster.asking import ask, last, until
from tests.cluster.local import grapevine, running_cluster
from tests.support.oracle import Wire
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

FULL_CACHE = ("maxmemory=24mb", "maxmemory-policy=allkeys-s3fifo")


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("replace"), settings=FULL_CACHE) as made:
        yield made


@pytest.fixture
def cluster(running):
    """Empty, with a queue in /0 and a cache in /1."""
    assert ask(running.proxy_port, "FLUSHALL|CONFIG SET spread-databases 1") == ["OK", "OK"]
    return running


def run(cluster, *words):
    done = grapevine(*map(str, words), "--port", str(cluster.router_port))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@contextmanager
def writing(cluster, database):
    """Pushes numbers to `log` meanwhile, and yields those that were acknowledged. An error fails the test."""
    done, pushed = threading.Event(), []

    def write():
        with closing(cluster.node(cluster.proxy_port, db=database, socket_timeout=60)) as client:
            while not done.wait(0.005):
                client.rpush("log", len(pushed))
                pushed.append(str(len(pushed)))

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield pushed
        finally:
            done.set()
        writer.result()


def assert_replicas_agree(cluster):
    def keys(role):
        infos = (cluster.node(port).info() for port in cluster.ports)
        return sorted(
            [each.get(f"db{n}", {"keys": 0})["keys"] for n in (0, 1)]
            for each in infos
            if each["role"] == role
        )

    wait_until(lambda: keys("master") == keys("slave"))


@pytest.mark.parametrize("way_in", ["port", "router_port", "proxy_port"])
def test_deleted_keys_come_back_into_full_shards_without_a_full_sync(cluster, tmp_path, way_in):
    def full_syncs():
        return [cluster.node(port).info("stats")["sync_full"] for port in cluster.ports]

    queue, cache = (cluster.node(cluster.proxy_port, db=number) for number in (0, 1))
    for first in range(0, 1_000, 50):
        cache.mset({f"page:{n}": Random(n).randbytes(100_000) for n in range(first, first + 50)})
    assert cache.dbsize() < 1_000
    users = {b"user:\xff%d" % n: n for n in range(300)}
    for client in (queue, cache):
        client.mset(users)
    run(cluster, "backup", "--to", tmp_path / "saved")
    saved = [client.mget(users) for client in (queue, cache)]
    for number in (0, 1):
        run(cluster, "delete", "--match", "user:*", "--db", number, "--yes")

    before = full_syncs()
    with writing(cluster, 0) as pushed:
        words = ("--match", r"user:\xff*", "--missing-only", "--from", str(tmp_path / "saved"))
        done = grapevine("restore", *words, "--port", str(getattr(cluster, way_in)))
    assert done.returncode == 0, done.stderr
    assert [client.mget(users) for client in (queue, cache)] == saved
    assert sum(value is not None for values in saved for value in values) > 500
    assert (queue.llen("log"), full_syncs()) == (len(pushed), before)
    assert_replicas_agree(cluster)


def test_missing_keys_come_through_a_proxy_although_the_primary_dies(tmp_path):
    with running_cluster(tmp_path / "cluster", shards=1, replicas=2, restart=False) as cluster:
        proxy = cluster.node(cluster.proxy_port)
        proxy.eval("for n = 1, 50000 do redis.call('SET', KEYS[1] .. n, n) end", 1, "{a}")
        run(cluster, "backup", "--to", tmp_path / "saved")
        proxy.flushall()

        [address] = cluster.primaries()
        primary = cluster.node(address.port)
        pid = cluster.pid(address.port)
        words = ("--missing-only", "--from", str(tmp_path / "saved"), "--port", str(cluster.proxy_port))
        with ThreadPoolExecutor() as pool:
            restoring = pool.submit(grapevine, "restore", *words)
            wait_until(primary.dbsize, within_s=60)
            os.kill(pid, signal.SIGKILL)

        done = restoring.result()
        assert done.returncode == 0, done.stderr
        assert proxy.dbsize() == 50_000


def test_missing_keys_do_not_wait_for_a_fenced_cluster(tmp_path):
    with running_cluster(tmp_path / "cluster", shards=1, replicas=0) as cluster:
        proxy = cluster.node(cluster.proxy_port)
        proxy.set("a", 1)
        run(cluster, "backup", "--to", tmp_path / "saved")
        proxy.flushall()
        cluster.node(cluster.port).execute_command("FOLLOW", "FENCE", "elsewhere:6379")

        for port in (cluster.port, cluster.proxy_port):
            words = ("--missing-only", "--from", str(tmp_path / "saved"), "--port", str(port))
            done = grapevine("restore", *words)
            assert "write to elsewhere:6379" in done.stderr
            assert "gave up" not in done.stderr


@pytest.mark.parametrize("number", [0, 1])
def test_one_database_comes_back_and_the_others_lose_no_write(cluster, tmp_path, number):
    plain = cluster.proxy_port
    ask(plain, f"SELECT {number}|MSET a old b old")
    run(cluster, "backup", "--to", tmp_path / "saved")
    ask(plain, f"SELECT {number}|MSET a bad c bad")
    with writing(cluster, number), writing(cluster, 1 - number) as pushed:
        run(cluster, "restore", "--yes", "--replace", "--db", number, "--from", tmp_path / "saved")
    assert last(plain, f"SELECT {number}|MGET a b c") == ["old", "old", None]
    assert last(plain, f"SELECT {1 - number}|LRANGE log 0 -1") == pushed
    assert_replicas_agree(cluster)


@pytest.mark.parametrize("options", [(), ("--db", 1)])
def test_a_full_cache_takes_its_own_backup(cluster, tmp_path, options):
    client = cluster.node(cluster.proxy_port, db=1, socket_timeout=60)
    for at in range(0, 20_000, 200):
        client.mset(dict.fromkeys(range(at, at + 200), b"v" * 4_000))
    count = client.dbsize()
    assert count < 20_000
    run(cluster, "backup", "--to", tmp_path / "saved")
    client.set("later", 1)
    with writing(cluster, 0):
        run(cluster, "restore", "--yes", "--replace", *options, "--from", tmp_path / "saved")
    assert (client.dbsize(), client.get("later")) == (pytest.approx(count, rel=0.05), None)
    assert_replicas_agree(cluster)


def test_a_waiting_worker_gets_a_restored_job(cluster, tmp_path):
    plain = cluster.proxy_port
    ask(plain, "RPUSH jobs a")
    run(cluster, "backup", "--to", tmp_path / "saved")
    ask(plain, "DEL jobs")
    with ThreadPoolExecutor() as pool:
        worker = pool.submit(last, plain, "BRPOP jobs 25")
        wait_until(lambda: any(cluster.node(port).info()["blocked_clients"] for port in cluster.ports))
        run(cluster, "restore", "--yes", "--replace", "--from", tmp_path / "saved")
        assert worker.result() == ["jobs", "a"]


def insist(wires, line):
    """A primary refuses while its lease has lapsed."""
    for wire in wires:
        wait_until(lambda wire=wire: not wire.call(*line.encode().split()).startswith(b"-"))


def test_workers_watchers_and_client_caches_at_the_proxy_see_a_long_restore(cluster):
    primaries = [port for port in cluster.ports if cluster.node(port).info()["role"] == "master"]
    with ExitStack() as links:

        def connect(port, *lines):
            wire = links.enter_context(closing(Wire(links.enter_context(open_socket(port, 30)))))
            for line in lines:
                assert not wire.call(*line.encode().split()).startswith(b"-")
            return wire

        watcher = connect(cluster.proxy_port, "SELECT 1", "SET a 1", "WATCH a", "MULTI", "SET a 2")
        cacher = connect(cluster.proxy_port, "HELLO 3", "SELECT 1", "CLIENT TRACKING ON", "GET a")
        pool = links.enter_context(ThreadPoolExecutor())
        worker = pool.submit(last, cluster.proxy_port, "BRPOP jobs 25")
        wait_until(lambda: any(cluster.node(port).info()["blocked_clients"] for port in primaries))
        ask(cluster.proxy_port, "SET kept 1")
        restorers = [connect(port) for port in primaries]
        insist(restorers, "BACKUP RESTORE REPLACE DB 1")
        producer = pool.submit(last, cluster.proxy_port, "MULTI|RPUSH jobs a|EXEC")
        assert not wait([worker, producer], timeout=1).done
        insist(restorers, "BACKUP COMMIT")
        assert (producer.result(), worker.result()) == ([1], ["jobs", "a"])
        assert watcher.call(b"EXEC") == b"*-1\r\n"
        wait_until(lambda: b"invalidate" in cacher.call(b"PING"))
    assert_replicas_agree(cluster)


def test_a_new_cluster_in_use_gets_the_layout_and_on_request_the_users_and_settings(cluster, tmp_path):
    plain, saved = cluster.proxy_port, tmp_path / "saved"
    ask(
        plain, "ACL SETUSER shop on >secret ~a +get (~b +set)|CONFIG SET timeout 777|SET a 0|SELECT 1|SET a 1"
    )
    run(cluster, "backup", "--to", saved)
    ask(plain, "FLUSHALL|ACL DELUSER shop")
    run(cluster, "config", "reset", "spread-databases", "timeout")
    with writing(cluster, 0), writing(cluster, 1):
        said = run(cluster, "restore", "--yes", "--replace", "--from", saved)
    assert last(plain, "CONFIG GET spread-databases")[1] == "1"
    assert "users are not restored: shop" in said
    assert "settings are not restored: timeout" in said
    run(cluster, "restore", "--without-keys", "--with-users", "--with-settings", "--from", saved)
    until(plain, "AUTH shop secret|GET a|SET b 1", ["OK", "0", "OK"])
    assert last(plain, "CONFIG GET timeout")[1] == "777"


def test_logs_are_restored_under_the_clients_names(cluster):
    plain = cluster.proxy_port
    ask(plain, "SET a 0|SELECT 1|SET a 1|SELECT 2|SET a 2")
    primaries = [port for port in cluster.ports if cluster.node(port).info()["role"] == "master"]
    for port in primaries:
        assert last(port, "WAITAOF 1 0 0")[0] == 1
    run(
        cluster,
        "restore",
        "--yes",
        "--replace",
        "--from",
        *(cluster.directory / f"node-{port}" / "appendonlydir" for port in primaries),
    )
    assert ask(plain, "GET a|SELECT 1|GET a|SELECT 2|GET a")[::2] == ["0", "1", "2"]
