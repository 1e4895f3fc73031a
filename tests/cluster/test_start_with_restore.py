"""The nodes serve no data before a start has loaded its backup."""

import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from threading import Event

import pytest

from client.ports import free_ports
from deploy.local.first_start import OPENED_FILE
from deploy.local.record import existing_record, write_record
from deploy.processes import send_signal
from node.lifecycle.restore_mark import end_restoring, mark_restoring
from tests.cluster.access import open_socket
from tests.cluster.asking import ask, last, plain, until
from tests.cluster.local import grapevine, launched, process
from tests.cluster.owned_drop_in import DropIn
from tests.support.dump_files import rdb
from tests.support.oracle import Wire
from tests.support.protocol import parse_reply
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

LOADING = "LOADING Redis is loading the dataset in memory"
LINES = ("save 3600 1", "spread-databases 0")


@pytest.fixture
def server(tmp_path):
    made = DropIn(tmp_path)
    yield made
    grapevine("down", "--force", "--dir", str(made.home))


@contextmanager
def reading(ports):
    """Yields the replies to `GET k` that these ports give during the block, without the redirections."""
    replies, ended = set(), Event()

    def read(port):
        while not ended.wait(0.005):
            with suppress(OSError, EOFError), open_socket(port, 30) as link, closing(Wire(link)) as wire:
                wire.call(b"READONLY")
                while not ended.wait(0.001):
                    reply = plain(parse_reply(wire.call(b"GET", b"k"))[0])
                    if not str(reply).startswith(("MOVED", "CLUSTERDOWN", "MASTERDOWN")):
                        replies.add(reply)

    with ThreadPoolExecutor(len(ports)) as pool:
        readers = [pool.submit(read, port) for port in ports]
        try:
            yield replies
        finally:
            ended.set()
    for each in readers:
        each.result()


def test_no_node_serves_before_the_backup_is_loaded(server, tmp_path):
    backup = str(tmp_path / "backup.rdb")
    server.up(*LINES, options=("--replicas", "1"))
    server.ask("SET k restored")
    assert grapevine("backup", "--port", str(server.port), "--to", backup).returncode == 0
    server.ask("SET k old")
    server.run("down")

    # These nodes come back with their own snapshots.
    with reading(server.ports[:2]) as replies:
        server.up(*LINES, options=("--restore", backup, "--yes"))
        assert {last(port, "READONLY|GET k") for port in server.ports[:2]} == {"restored"}
    assert replies - {"restored"} == {LOADING}
    server.run("down")

    # And these are new.
    ports = free_ports(3)
    options = ("--shards", "1", "--replicas", "1", "--port", str(ports[0]), "--router-port", str(ports[2]))
    with reading(ports[:2]) as replies, launched(tmp_path / "new", *options, "--restore", backup):
        assert {last(port, "READONLY|GET k") for port in ports[:2]} == {"restored"}
    assert replies - {"restored"} == {LOADING}


def test_a_node_waits_in_each_of_its_runs_until_the_restore_has_ended(tmp_path):
    (port,) = free_ports(1)
    (tmp_path / "node").mkdir()

    @contextmanager
    def node():
        with process("node", "--port", str(port), "--dir", str(tmp_path / "node"), log=tmp_path / "log"):
            until(port, "PING", ["PONG"])
            yield

    mark_restoring(tmp_path)
    with node():
        assert ask(port, "GET k|SET k v|DBSIZE|SCAN 0|EVAL return 0|FLUSHALL") == [LOADING] * 6

    with node():
        assert last(port, "SET k v") == LOADING
        end_restoring(tmp_path)
        wait_until(lambda: last(port, "SET k v") == "OK")


@pytest.mark.parametrize("is_new", [True, False], ids=["a new cluster", "a drop-in with data"])
def test_the_nodes_of_a_killed_restore_answer_loading_until_it_is_repeated(server, tmp_path, is_new):
    backup = tmp_path / "backup.rdb"
    backup.write_bytes(rdb("monday"))
    home, port = server.home, server.ports[0]
    words = ["--dir", str(home), "--restore", str(backup), "--yes"]
    if is_new:
        words += ["--shards", "1", "--replicas", "0", "--port", str(port), "--no-router"]
    else:
        server.up(*LINES)
        server.run("down")

    with process("up", *words, log=tmp_path / "log") as launcher:
        until(port, "GET k", [LOADING])
        launcher.kill()
        launcher.wait()
    assert ask(port, "GET k|SET k v") == [LOADING] * 2

    again = grapevine("up", "--detach", *words)
    assert (again.returncode, "was interrupted" in again.stderr) == (1, True)
    assert last(port, "SET k v") == LOADING

    assert grapevine("down", "--dir", str(home)).returncode == 0
    assert grapevine("up", "--detach", *words).returncode == 0
    assert last(port, "DBSIZE") == 1


def test_a_restore_whose_launcher_was_killed_does_not_pass_for_done(tmp_path):
    ports = free_ports(2)
    backup = tmp_path / "backup.rdb"
    backup.write_bytes(rdb("monday"))
    home = tmp_path / "cluster"
    words = ("--shards", "1", "--replicas", "0", "--port", str(ports[0]), "--no-router")
    with launched(home, *words, "--restore", str(backup)):
        # What a launcher leaves that is killed before the end of its restore.
        record = existing_record(home)
        send_signal(record.launcher, signal.SIGKILL)
        wait_until(lambda: not record.is_supervised())
        write_record(home, replace(record, formed=False))
        (home / OPENED_FILE).unlink()
        mark_restoring(home)

        for more in ((), ("--restore", str(backup))):
            again = grapevine("up", "--detach", "--dir", str(home), *words, *more)
            assert (again.returncode, "was interrupted" in again.stderr) == (1, True)
