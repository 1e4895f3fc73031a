"""A drop-in's save encodes the data once, shows one moment, and ends under load."""

import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from redis import Redis

from bench.harness.probe import Probe
from deploy.local.processes import is_alive, send_signal
from deploy.local.record import existing_record
from tests.cluster.asking import ask, last
from tests.cluster.dumping import DropIn, day_at, day_in, write_day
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


def dumped_counts(drop_in):
    with redis_on(drop_in.old_dump) as port:
        counts = counts_at(port)
    assert counts == sorted(counts, reverse=True)
    assert counts[0] - counts[-1] <= 1
    return counts


def wait_for_dumps(drop_in, count):
    saves = drop_in.info()["rdb_saves"]
    wait_until(lambda: drop_in.info()["rdb_saves"] >= saves + count)


@pytest.mark.parametrize("shards", ["1", "3"])
def test_the_dump_shows_one_moment_and_a_start_after_a_crash_has_all_of_it(drop_in, shards):
    drop_in.start("--shards", shards, "--replicas", "0")
    with counting(drop_in.port), Redis(port=drop_in.port) as client:
        client.config_set("save", "1 1")
        wait_for_dumps(drop_in, 2)
        client.config_set("save", "3600 1")
        dumped_counts(drop_in)
        assert client.save()

    dumped = dumped_counts(drop_in)
    drop_in.signal_all(signal.SIGKILL)
    drop_in.start()
    assert counts_at(drop_in.port) == dumped != [0] * 16


def test_the_replica_links_the_file_of_its_primary_and_copies_it_at_a_stop(drop_in):
    drop_in.configure("save 1 1")
    drop_in.start()
    first, second = drop_in.snapshots
    write_day(drop_in.port, "monday")
    wait_until(lambda: day_in(drop_in.old_dump) == "monday" and first.samefile(second))
    assert drop_in.old_dump.stat().st_nlink == 1

    drop_in.signal_all(signal.SIGKILL)
    first.unlink()
    drop_in.old_dump.unlink()
    drop_in.start()
    assert day_at(drop_in.port) == "monday"

    ask(drop_in.port, "CONFIG SET repl-ping-replica-period 1")
    write_day(drop_in.port, "tuesday")
    drop_in.stop()
    assert not first.samefile(second)
    assert first.read_bytes() == second.read_bytes()
    assert day_in(drop_in.old_dump) == "tuesday"

    drop_in.start()
    assert day_at(drop_in.port) == "tuesday"


@needs("cc")
def test_a_save_under_full_load_ends(drop_in, tmp_path):
    drop_in.start()
    probe, load = Probe(tmp_path), {"keys": 400_000, "value_bytes": 200, "pipeline": 64}
    probe.run(drop_in.port, fill=True, connections=4, **load)

    with probe.start(drop_in.port, connections=50, sets=50, **load) as writers:
        with Redis(port=drop_in.port, socket_timeout=120) as client:
            assert client.save()
        assert writers.end_phase("save").sets.count > 0

    with redis_on(drop_in.old_dump) as port:
        assert last(port, "DBSIZE") == load["keys"] + 1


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
    assert day_in(drop_in.old_dump) == "monday"
