"""A drop-in's first start from Redis's dump: the order of its steps, and crashes between them."""

import os
import shutil
import signal
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import redis

from chaos.launching import ServerProcess, answers
from client.ports import free_ports
from client.topology import parse_fields
from deploy.local.first_start import OPENED_FILE
from deploy.local.record import existing_record
from deploy.local.spawn import grapevine_argv
from tests.cluster.asking import ask, last, until
from tests.cluster.local import grapevine
from tests.support.peers import program
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEYS = 100_000  # so that a step lasts long enough to be interrupted
END_S = 60


def family(pid):
    yield pid
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):  # the thread has ended
            for child in children.read_text().split():
                yield from family(int(child))


def kill(pids):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


class TakeOver:
    def __init__(self, folder):
        self.primary, self.replica, self.port = free_ports(3)
        self.home = folder / "cluster"
        self.dump = folder / "dump.rdb"
        conf = folder / "redis.conf"
        conf.write_text(f"port {self.port}\ndir {folder}\n")
        self.words = ["up", "--drop-in", "--config", str(conf)]
        self.words += ["--port", str(self.primary), "--dir", str(self.home)]

    def up(self, *options):
        done = grapevine(*self.words, "--detach", *options)
        assert done.returncode == 0, done.stdout + done.stderr

    @contextmanager
    def launcher(self):
        with ServerProcess("launcher", grapevine_argv(self.words), self.home.with_suffix(".log")) as process:
            try:
                yield process
                process.wait(END_S)
            finally:
                if process.poll() is None:
                    kill(list(family(process.pid)))

    def log(self):
        path = self.home / f"node-{self.primary}" / "node.log"
        return path.read_text() if path.exists() else ""

    def primary_pid(self):
        return int(self.log().partition(", process ")[2].split()[0])

    def wait_for(self, moment):
        wait_until(lambda: (self.home / OPENED_FILE).exists() if moment == "opened" else moment in self.log())

    def check_copies(self):
        assert int(last(self.port, "DBSIZE")) == KEYS
        assert int(last(self.port, "SET a 1|WAIT 1 10000")) == 1


def saved_by_redis(folder, key_count):
    (port,) = free_ports(1)

    words = ["--port", str(port), "--bind", "127.0.0.1", "--enable-debug-command", "yes"]
    log = folder / "log"
    with ServerProcess("redis-server", [program(), *words], log, cwd=folder) as peer:
        peer.wait_ready(lambda: answers(port))
        last(port, f"DEBUG POPULATE {key_count} key 200|SAVE")
    return folder / "dump.rdb"


@pytest.fixture(scope="module")
def dump_of_redis(tmp_path_factory):
    return saved_by_redis(tmp_path_factory.mktemp("redis"), KEYS)


@pytest.fixture
def server(tmp_path, dump_of_redis):
    made = TakeOver(tmp_path)
    shutil.copy(dump_of_redis, made.dump)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


def test_the_replica_follows_only_after_the_primary_has_saved(server):
    server.up()

    before, saved, after = server.log().partition(f"saved {KEYS} keys")
    assert saved
    assert "full sync" not in before
    assert "full sync" in after
    server.check_copies()


@pytest.mark.long
def test_with_quorum_the_replica_has_its_copy_before_the_router_starts(server):
    server.up("--set", "write-durability=quorum")

    before, met, after = server.log().partition(f"router-{server.port}")
    assert met
    assert "full sync" in before
    assert "full sync" not in after
    server.check_copies()


@pytest.mark.long
@pytest.mark.parametrize("victim", ["all", "primary"])
@pytest.mark.parametrize("moment", ["the backup is restored", "opened", "asks for a full sync"])
def test_a_crash_loses_no_key(server, moment, victim):
    with server.launcher() as launcher:
        server.wait_for(moment)
        kill(list(family(launcher.pid)) if victim == "all" else [server.primary_pid()])
        launcher.terminate()  # it ends by itself, unless it has just become ready

    server.up()
    server.check_copies()


@pytest.mark.long
@pytest.mark.parametrize("returns", [True, False])
def test_a_replica_that_dies_without_a_copy_does_not_stop_the_drop_in(server, tmp_path_factory, returns):
    shutil.copy(saved_by_redis(tmp_path_factory.mktemp("large"), 15 * KEYS), server.dump)
    server.words += [] if returns else ["--no-restart"]
    with server.launcher() as launcher, redis.Redis(port=server.replica) as replica:
        until(server.port, "SET early 1", ["OK"])
        server.wait_for("asks for a full sync")
        before = replica.info()
        polled = before["total_connections_received"] + 2  # so the launcher has seen that writes work
        wait_until(lambda: replica.info()["total_connections_received"] >= polled)

        kill([before["process_id"]])
        assert not existing_record(server.home).formed

        wait_until(lambda: existing_record(server.home).formed, "the end of the start", within_s=120)
        assert ask(server.port, "GET early|SET a 1|WAIT 1 2000") == ["1", "OK", int(returns)]
        assert launcher.poll() is None
        launcher.terminate()


@pytest.mark.long
def test_a_new_launcher_finishes_the_start_after_a_long_first_sync(server):
    with server.launcher() as launcher:
        server.wait_for("asks for a full sync")
        replica_pid = int(parse_fields(last(server.replica, "INFO server").encode())["process_id"])
        os.kill(replica_pid, signal.SIGSTOP)
        launcher.kill()

    try:
        server.up()
        assert not existing_record(server.home).formed
    finally:
        os.kill(replica_pid, signal.SIGCONT)

    wait_until(lambda: existing_record(server.home).formed, "the end of the start, which `scale` waits for")
    server.check_copies()


@pytest.mark.long
def test_the_launcher_ends_if_its_directory_goes_during_the_restore(server):
    with server.launcher() as launcher:
        server.wait_for("a backup is being restored")
        os.kill(server.primary_pid(), signal.SIGSTOP)
        shutil.rmtree(server.home)

    assert launcher.returncode == 1
