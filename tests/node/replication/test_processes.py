"""Replication between processes: load during a full sync, a killed primary, a primary that stands still."""

from __future__ import annotations

import os
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import redis

from bench.harness.writer import Writer
from client.ports import free_port
from tests.support.processes import ServerProcess
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[3]


class Process:
    """One node in a process of its own."""

    def __init__(self, directory: Path, name: str) -> None:
        self.directory = directory / name
        self.directory.mkdir()
        self.port = free_port()
        self.client = redis.Redis(port=self.port, socket_timeout=20)
        self.start()

    def start(self, *more: str) -> None:
        command = [sys.executable, "-m", "node", "--port", str(self.port), "--dir", str(self.directory)]
        command += ["--set", "enable-debug-command=yes", *more]
        self.process = ServerProcess("the node", command, self.directory / "log", cwd=ROOT)
        self.process.wait_ready(self.answers)

    def answers(self) -> bool:
        with suppress(redis.ConnectionError, redis.TimeoutError):
            return bool(self.client.ping())
        return False

    def kill(self) -> None:
        self.process.kill_and_wait()

    def info(self, field: str) -> object:
        return self.client.info("replication").get(field)

    def digest(self) -> object:
        return self.client.execute_command("DEBUG", "DIGEST")

    def end(self) -> None:
        self.client.close()
        self.process.stop()


@contextmanager
def processes(directory: Path, *names: str) -> Iterator[list[Process]]:
    started: list[Process] = []
    try:
        for name in names:
            started.append(Process(directory, name))
        yield started
    finally:
        for process in started:
            process.end()


def replicate(replica: Process, primary: Process) -> None:
    replica.client.replicaof("127.0.0.1", str(primary.port))
    wait_until(lambda: replica.info("master_link_status") == "up")


def assert_equal(primary: Process, replica: Process) -> None:
    """Equal data at an equal offset; nobody writes meanwhile."""
    wait_until(lambda: replica.info("slave_repl_offset") == primary.info("master_repl_offset"))
    assert replica.digest() == primary.digest()
    assert replica.client.dbsize() == primary.client.dbsize()


@contextmanager
def writing(port: int, count: int) -> Iterator[dict[str, int]]:
    """Clients that write until the connection ends. Yields the last acknowledged value of each key."""
    acknowledged: dict[str, int] = {}

    def write(client: redis.Redis, name: int, number: int) -> None:
        key = f"writer:{name}:{number % 5000}"
        client.set(key, number)
        acknowledged[key] = number

    with ExitStack() as stack:
        for name in range(count):
            client = stack.enter_context(redis.Redis(port=port, socket_timeout=20))
            stack.enter_context(Writer(partial(write, client, name), ends_on=(redis.ConnectionError,)))
        yield acknowledged


def fill(process: Process, count: int, size: int) -> None:
    pipeline = process.client.pipeline(transaction=False)
    for number in range(count):
        pipeline.set(f"key:{number}", f"{number}:" + "x" * size)
        if number % 1000 == 999:
            pipeline.execute()
    pipeline.execute()


@pytest.mark.extended
def test_a_full_sync_under_load(tmp_path: Path) -> None:
    with processes(tmp_path, "primary", "replica") as (primary, replica):
        fill(primary, 100_000, 200)
        with writing(primary.port, 3) as acknowledged:
            replicate(replica, primary)
        assert len(acknowledged) > 100
        assert_equal(primary, replica)
        log = (primary.directory / "log").read_text()
        assert log.count("asks for a full sync") == 1


@pytest.mark.extended
def test_a_killed_primary_takes_no_acknowledged_write_with_it(tmp_path: Path) -> None:
    with processes(tmp_path, "primary", "replica") as (primary, replica):
        replicate(replica, primary)
        wait_until(lambda: primary.client.wait(1, 1000) == 1)
        with writing(primary.port, 3) as acknowledged:
            wait_until(lambda: len(acknowledged) > 3000)
            primary.kill()
        wait_until(lambda: "refused: primary" in str(replica.info("grapevine_link_trouble")), within_s=30)
        replica.client.replicaof("NO", "ONE")
        lost = {key for key, value in acknowledged.items() if int(replica.client.get(key) or -1) < value}
        assert lost == set()


@pytest.mark.extended
def test_a_primary_that_stands_still_loses_nothing_but_time(tmp_path: Path) -> None:
    with processes(tmp_path, "primary", "replica") as (primary, replica):
        replicate(replica, primary)
        with writing(primary.port, 2) as acknowledged:
            wait_until(lambda: len(acknowledged) > 500)
            primary.process.send_signal(signal.SIGSTOP)
            wait_until(lambda: int(str(replica.info("master_last_io_seconds_ago"))) >= 1)
            primary.process.send_signal(signal.SIGCONT)
            before = len(acknowledged)
            wait_until(lambda: len(acknowledged) > before)
        assert_equal(primary, replica)


def test_a_replica_that_was_killed_comes_back(tmp_path: Path) -> None:
    with processes(tmp_path, "primary", "replica") as (primary, replica):
        replicate(replica, primary)
        fill(primary, 5000, 100)
        replica.kill()
        fill(primary, 6000, 50)
        replica.start("--replica-of", f"127.0.0.1:{primary.port}")
        wait_until(lambda: replica.info("master_link_status") == "up")
        assert_equal(primary, replica)


@pytest.mark.extended
def test_a_stop_waits_until_a_replica_that_stood_still_has_the_last_writes(tmp_path: Path) -> None:
    """More of them than the sockets between the two hold: nobody but the primary can deliver those."""
    with processes(tmp_path, "primary", "replica") as (primary, replica):
        replicate(replica, primary)
        replica.process.send_signal(signal.SIGSTOP)
        fill(primary, 40_000, 1000)
        digest = primary.digest()
        primary.process.terminate()
        wait_until(lambda: "SIGTERM: stopping" in (primary.directory / "log").read_text())
        replica.process.send_signal(signal.SIGCONT)
        assert primary.process.wait(30) == 0
        wait_until(lambda: replica.digest() == digest)


@pytest.mark.alone
def test_told_twice_a_primary_waits_for_nobody(tmp_path: Path) -> None:
    with processes(tmp_path, "primary", "replica") as (primary, replica):
        replicate(replica, primary)
        replica.process.send_signal(signal.SIGSTOP)
        fill(primary, 10, 10)
        primary.process.terminate()
        wait_until(lambda: "SIGTERM: stopping" in (primary.directory / "log").read_text())
        began = time.monotonic()
        primary.process.terminate()
        assert primary.process.wait(30) == 0
        assert time.monotonic() - began < 2, "five seconds is the limit for one who is told once"


@pytest.mark.parametrize("begin", ["SHUTDOWN NOSAVE", "SIGTERM"])
def test_a_shutdown_that_waits_for_a_replica_can_be_aborted(tmp_path: Path, begin: str) -> None:
    with processes(tmp_path, "primary", "replica") as (primary, replica):
        replicate(replica, primary)
        primary.client.config_set("shutdown-timeout", 600, "save", "3600 1")
        replica.process.send_signal(signal.SIGSTOP)
        for value in range(2):  # the second time must wait like the first
            primary.client.set("k", value)
            with socket.create_connection(("127.0.0.1", primary.port), 20) as asking:
                if begin == "SIGTERM":
                    primary.process.terminate()
                else:
                    asking.sendall(f"{begin}\r\n".encode())
                wait_until(lambda: primary.client.info("server").get("shutdown_in_milliseconds", 0) > 0)
                assert primary.client.execute_command("SHUTDOWN", "ABORT")
                assert begin == "SIGTERM" or asking.recv(99).startswith(b"-ERR Errors trying to SHUTDOWN")
            assert "shutdown_in_milliseconds" not in primary.client.info("server")
        with pytest.raises(redis.ResponseError, match="No shutdown in progress"):
            primary.client.execute_command("SHUTDOWN", "ABORT")
        replica.process.send_signal(signal.SIGCONT)
        primary.process.terminate()
        assert primary.process.wait(60) == 0
        assert (primary.directory / "dump.rdb").exists(), "the aborted NOSAVE does not count"
        assert replica.client.get("k") == b"1"


@contextmanager
def slow_link(port: int, gaps_s: list[float]) -> Iterator[int]:
    """A port that carries one connection to `port`, with at most 16 MB a second on the way back.

    `gaps_s` gets the time that each piece took.
    """

    def carry(listener: socket.socket) -> None:
        with suppress(OSError), listener.accept()[0] as near, socket.socket() as far:
            far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
            far.connect(("127.0.0.1", port))
            while not ended.is_set():
                began_s = time.monotonic()
                for ready in select.select([near, far], [], [], 0.01)[0]:
                    (far if ready is near else near).sendall(ready.recv(1 << 16))
                time.sleep(0.004)  # the speed of the link
                gaps_s.append(time.monotonic() - began_s)

    ended = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(20)
        carrying = pool.submit(carry, listener)
        try:
            yield listener.getsockname()[1]
        finally:
            ended.set()
    carrying.result()


def syncs_beside_a_bulk_load(directory: Path, attempt: int) -> bool:
    """False if this machine has stopped the link for so long that the replica looked frozen."""
    gaps_s: list[float] = []
    with processes(directory, f"primary{attempt}", f"replica{attempt}") as (primary, replica):
        fill(primary, 2_000, 10_000)
        primary.client.config_set("client-output-buffer-limit", "replica 16mb 0 0")

        def dropped() -> bool:
            return bool(primary.client.info("stats")["client_output_buffer_limit_disconnections"])

        with slow_link(primary.port, gaps_s) as port:
            with Writer(lambda number: primary.client.set(f"key:{number % 100}", bytes(200_000))):
                replica.client.replicaof("127.0.0.1", str(port))
                wait_until(lambda: dropped() or replica.info("master_link_status") == "up")
                wait_until(lambda: dropped() or primary.info("repl_throttle_active"))
            if dropped():
                assert max(gaps_s) > 0.3, "the replica was dropped although it made progress"
                return False
            assert_equal(primary, replica)
        assert primary.client.info("stats")["sync_full"] == 1
    return True


@pytest.mark.extended
def test_a_replica_on_a_slow_link_gets_in_sync_beside_a_bulk_load(tmp_path: Path) -> None:
    assert any(syncs_beside_a_bulk_load(tmp_path, attempt) for attempt in range(3))


@pytest.mark.long
def test_a_primary_that_is_killed_in_a_full_sync_leaves_its_replica_a_whole_copy(tmp_path: Path) -> None:
    with processes(tmp_path, "former", "primary", "replica") as (former, primary, replica):
        former.client.mset({f"old:{number}": number for number in range(1_000)})
        for batch in range(100):
            primary.client.mset({f"new:{batch}:{number}": os.urandom(10_000) for number in range(100)})
        replicate(replica, former)

        replica.client.replicaof("127.0.0.1", str(primary.port))
        wait_until(lambda: replica.info("master_sync_read_bytes"))
        primary.kill()

        wait_until(lambda: not replica.info("master_sync_in_progress"))
        replica.client.replicaof("NO", "ONE")
        assert replica.digest() == former.digest()
        assert not list(replica.directory.glob("sync-*"))
