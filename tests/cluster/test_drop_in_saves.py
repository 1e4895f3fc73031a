"""A drop-in's saves are those of its nodes, and end under load."""

import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from redis import Redis

from bench.harness.probe import Probe
from deploy.local.record import existing_record
from deploy.processes import is_alive, send_signal
from tests.cluster.asking import ask, last
from tests.cluster.dumping import DropIn, day_at, write_day
from tests.cluster.local import kill_leftovers
from tests.support.peers import SYSTEM, needs
from tests.support.redis_files import redis_on
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, needs(SYSTEM)]

COUNTERS = "|".join(f"SELECT {number}|GET count" for number in range(16))


@pytest.fixture
def drop_in(tmp_path):
    made = DropIn(tmp_path)
    yield made
    kill_leftovers(made.directory)


@contextmanager
def counting(port):
    """Raises a counter in each database in turn."""
    stop = threading.Event()

    def count():
        while not stop.is_set():
            ask(port, COUNTERS.replace("GET", "INCR"))

    with ThreadPoolExecutor() as pool:
        running = pool.submit(count)
        try:
            yield
        finally:
            stop.set()
        running.result()


def counts_at(port):
    return [int(each or 0) for each in ask(port, COUNTERS)[1::2]]


@pytest.mark.parametrize("shards", ["1", "3"])
def test_a_fetched_dump_shows_one_moment(drop_in, shards):
    drop_in.start("--shards", shards, "--replicas", "0")
    with counting(drop_in.port):
        wait_until(lambda: all(counts_at(drop_in.port)))
        drop_in.fetch_dump(fetched := drop_in.home / "fetched")

    with redis_on(fetched) as port:
        counts = counts_at(port)
    assert counts == sorted(counts, reverse=True)
    assert counts[0] - counts[-1] <= 1 <= counts[-1]


def test_save_concerns_the_nodes_and_a_job_finds_no_file(drop_in):
    drop_in.start("--shards", "2", "--replicas", "0")
    write_day(drop_in.port, "saved")
    assert last(drop_in.port, "SAVE") == "OK"
    assert last(drop_in.port, "CONFIG GET dir") == ["dir", str(drop_in.directory)]
    assert [*drop_in.home.glob("dump.rdb"), *drop_in.directory.glob("dump.rdb")] == []

    before = last(drop_in.port, "LASTSAVE")
    wait_until(lambda: time.time() > before + 1)
    assert last(drop_in.port, "MULTI|BGSAVE|EXEC") == ["Background saving started"]
    wait_until(lambda: last(drop_in.port, "LASTSAVE") > before)

    drop_in.signal_all(signal.SIGKILL)
    drop_in.start()
    assert day_at(drop_in.port) == "saved"

    assert last(drop_in.port, "FLUSHALL") == "OK"
    drop_in.signal_all(signal.SIGKILL)
    drop_in.start()
    assert day_at(drop_in.port) is None


@needs("cc")
def test_a_save_under_full_load_ends(drop_in, tmp_path):
    drop_in.start()
    probe, load = Probe(tmp_path), {"keys": 400_000, "value_bytes": 200, "pipeline": 64}
    probe.run(drop_in.port, fill=True, connections=4, **load)

    with probe.start(drop_in.port, connections=50, sets=50, **load) as writers:
        with Redis(port=drop_in.port, socket_timeout=120) as client:
            assert client.save()
        assert writers.end_phase("save").sets.count > 0

    drop_in.signal_all(signal.SIGKILL)
    drop_in.start()
    assert last(drop_in.port, "DBSIZE") == load["keys"] + 1


@pytest.mark.parametrize("how", ["SIGTERM", "SHUTDOWN"])
def test_the_last_save_waits_for_no_client(drop_in, how):
    drop_in.start("--set", "shutdown-timeout=600")  # a router that waited would have to be killed
    requests = [
        *(b"SUBSCRIBE news\r\n", b"GET large\r\n" * 100, b"GETRANGE large 0 500000\r\n"),
        *(b"MULTI\r\nSET day never\r\n", b"SET day", b"BLPOP jobs 0\r\n", b"SET a 1\r\nWAIT 5 0\r\n"),
    ]
    with Redis(port=drop_in.port) as client, ExitStack() as deaf:
        client.set("large", bytes(1 << 20))
        for request in requests:
            sock = deaf.enter_context(socket.socket())
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            sock.connect(("127.0.0.1", drop_in.port))
            sock.sendall(request)
        wait_until(lambda: client.pubsub_numsub("news") == [(b"news", 1)])
        for _ in range(7):
            assert client.publish("news", bytes(1 << 20)) == 1
        write_day(drop_in.port, "monday")

        launcher = existing_record(drop_in.directory).launcher
        if how == "SIGTERM":
            send_signal(launcher, signal.SIGTERM)
        else:
            client.shutdown()
        wait_until(lambda: not is_alive(launcher))

    assert "was killed" not in (drop_in.directory / "launcher.log").read_text()
    drop_in.start()
    assert day_at(drop_in.port) == "monday"
