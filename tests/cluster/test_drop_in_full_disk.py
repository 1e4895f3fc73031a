"""On a full disk, a drop-in's PING and its stops behave as those of Redis."""

import signal
import subprocess
from contextlib import closing
from functools import partial

import pytest
import redis

from chaos.launching import ServerProcess
from deploy.local.spawn import grapevine_argv
from deploy.processes import is_alive, send_signal
from tests.cluster.asking import ask, until
from tests.cluster.local import grapevine
from tests.cluster.owned_drop_in import DropIn
from tests.node.persistence.bad_disks import fill, small_disk
from tests.support.oracle import RedisServer
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

LARGE = "x" * 20_000  # more than is left in the last block of a log


@pytest.fixture
def disk(tmp_path):
    with small_disk(tmp_path / "disk", "20m") as made:
        yield made


@pytest.fixture
def server(disk, tmp_path):
    made = DropIn(disk)
    made.log = tmp_path / "redis.log"  # beside the full disk
    made.up = partial(made.up, f"logfile {made.log}")
    yield made
    (disk / "ballast").unlink(missing_ok=True)
    grapevine("down", "--force", "--dir", str(made.home))


def wait_for_misconf(port):
    wait_until(lambda: ask(port, "PING")[0].startswith("MISCONF"))


def refusal_count(log):
    return log.read_text().count("the stop is called off")


def refuse_stop(server, number, names=("launcher",)):
    before = refusal_count(server.log)
    processes = server.processes()
    for name in names:
        send_signal(processes[name], number)
    wait_until(lambda: refusal_count(server.log) > before, within_s=60)


def pings_around_a_failed_save(port, disk):
    ballast = fill(disk)
    ask(port, "SET a 1")
    wait_for_misconf(port)
    with closing(redis.Redis(port=port)) as client:
        replies = client.pipeline(transaction=False).get("a").ping().set("a", 2).get("a").execute(False)

    replies += ask(port, "PING hi|CONFIG SET stop-writes-on-bgsave-error no|PING|SET a 3")
    ask(port, "CONFIG SET stop-writes-on-bgsave-error yes")
    wait_for_misconf(port)
    ballast.unlink()
    until(port, "SET a 4", ["OK"])
    return [str(each).split()[0] for each in (*replies, *ask(port, "PING"))]


@pytest.mark.oracle
def test_ping_fails_while_writes_are_refused(server, disk):
    server.up("save 1 1")
    processes = server.processes()
    ours = pings_around_a_failed_save(server.port, disk)
    assert server.processes() == processes

    with RedisServer("--save", "1 1", "--dir", str(disk)) as peer:
        assert ours == pings_around_a_failed_save(peer.port, disk)


def test_one_shard_that_cannot_save_fails_the_ping(server, disk):
    server.up("save 1 1", options=("--shards", "2", "--replicas", "0"))
    fill(disk)
    server.ask("SET a 1")
    wait_for_misconf(server.port)
    assert "refuses writes" in str(grapevine("status", "--port", str(server.port)))


def test_ping_recovers_when_a_replica_with_a_good_disk_takes_over(server):
    server.up("save 1 1")
    obstacle = server.home / f"node-{server.ports[0]}" / "dump.rdb"
    obstacle.unlink(missing_ok=True)
    obstacle.mkdir()
    server.ask("SET a 1")
    wait_for_misconf(server.port)
    until(server.port, "SET a 2|PING", ["OK", "PONG"])
    obstacle.rmdir()


@pytest.mark.parametrize("line", ["appendonly no", "appendonly yes"])
def test_no_stop_ends_a_connection_while_the_disk_is_full(server, disk, tmp_path, line):
    server.up(line)
    processes = server.processes()
    server.ask("SET a 1")
    ballast = fill(disk)

    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGINT):
        refuse_stop(server, number)
    assert "Errors trying to SHUTDOWN" in server.ask("SHUTDOWN")
    refused = grapevine("down", "--dir", str(server.home))
    assert refused.returncode == 1
    assert "serves on" in refused.stdout + refused.stderr

    assert server.processes() == processes
    subprocess.run(["redis-cli", "-p", str(server.port), "--rdb", tmp_path / "copy.rdb"], check=True)
    server.run("backup", str(tmp_path / "backup"))
    ballast.unlink()
    server.restart(line)
    assert server.ask("GET a") == "1"


def test_it_serves_again_after_a_signal_to_all_processes(server, disk):
    server.up()
    server.ask("SET a 1")
    ballast = fill(disk)
    refuse_stop(server, signal.SIGTERM, server.processes())
    until(server.port, "GET a", ["1"])

    ballast.unlink()
    until(server.port, "SET b 2", ["OK"])
    server.restart()
    assert ask(server.port, "GET a|GET b") == ["1", "2"]


@pytest.mark.parametrize(
    ("log", "shape"), [("no", ()), ("yes", ()), ("no", ("--shards", "2", "--replicas", "0"))]
)
def test_it_serves_again_if_only_the_last_save_finds_too_little_room(server, disk, log, shape):
    lines = ("rdbcompression no", f"appendonly {log}")
    server.up(*lines, options=shape)
    server.ask("SETRANGE a 3000000 x")
    ballast = leave_room(disk, 1_000_000)
    refuse_stop(server, signal.SIGTERM)
    until(server.port, "STRLEN a", [3_000_001])

    ballast.unlink()
    server.restart(*lines)
    assert server.ask("STRLEN a") == "3000001"


def leave_room(disk, room_bytes):
    with (ballast := fill(disk)).open("ab") as file:
        file.truncate(file.tell() - room_bytes)
    return ballast


def test_a_shutdown_that_fails_after_it_was_accepted_gets_an_error(server, disk):
    server.up("rdbcompression no", "appendonly yes")  # with a log, no snapshot is tried beforehand
    server.ask("SETRANGE a 3000000 x")
    launcher = server.processes()["launcher"]
    ballast = leave_room(disk, 1_000_000)

    assert "Errors trying to SHUTDOWN" in server.ask("SHUTDOWN")
    until(server.port, "STRLEN a", [3_000_001])
    assert refusal_count(server.log) == 1

    ballast.unlink()
    with pytest.raises(ConnectionError):
        server.ask("SHUTDOWN")
    wait_until(lambda: not is_alive(launcher))


def test_down_without_a_launcher_ends_nothing_if_a_primary_cannot_save(server, disk):
    server.up("rdbcompression no")
    server.ask("SETRANGE a 3000000 x")
    processes = server.processes()
    send_signal(processes.pop("launcher"), signal.SIGKILL)
    ballast = leave_room(disk, 1_000_000)

    assert grapevine("down", "--dir", str(server.home)).returncode == 1
    assert all(map(is_alive, processes.values()))
    assert server.ask("STRLEN a") == "3000001"

    ballast.unlink()
    assert grapevine("down", "--dir", str(server.home)).returncode == 0


def test_a_stop_before_the_cluster_is_ready_is_called_off(server, tmp_path):
    server.up()
    server.ask("SET a 1")
    processes = server.processes()
    send_signal(processes["launcher"], signal.SIGKILL)
    send_signal(replica := processes[f"node-{server.ports[1]}"], signal.SIGSTOP)  # the start waits for it
    (obstacle := server.home / f"node-{server.ports[0]}" / "dump.rdb").unlink(missing_ok=True)
    obstacle.mkdir()
    ask(server.ports[0], "BGSAVE")

    log = tmp_path / "up.log"
    launcher = ServerProcess("up", grapevine_argv(["up", "--dir", str(server.home)]), log)
    try:
        wait_until(lambda: "waiting for" in log.read_text(), within_s=60, describe=log.read_text)
        assert "stop it" not in log.read_text()
        launcher.terminate()
        wait_until(lambda: refusal_count(log) == 1, within_s=60, describe=log.read_text)
        send_signal(replica, signal.SIGCONT)
        wait_until(lambda: "stop it" in log.read_text(), within_s=60, describe=log.read_text)
        until(server.port, "GET a", ["1"])
    finally:
        send_signal(replica, signal.SIGCONT)
        obstacle.rmdir()
        launcher.stop(60)


def test_a_log_that_cannot_be_written(server, disk):
    lines = ("appendonly yes", 'save ""')
    server.up(*lines)
    ballast = fill(disk)
    server.ask(f"SET a {LARGE}")
    wait_for_misconf(server.port)
    assert "AOF" in server.ask("PING")
    ballast.unlink()
    until(server.port, "SET b 1|PING", ["OK", "PONG"])

    # The log has all acknowledged writes, so nothing holds up a stop.
    fill(disk)
    assert server.ask(f"SET c {LARGE}") != "OK"
    send_signal(launcher := server.processes()["launcher"], signal.SIGTERM)
    wait_until(lambda: not is_alive(launcher))
    ballast.unlink()
    server.up(*lines)
    assert server.ask("GET b") == "1"


@pytest.mark.parametrize("line", ["shutdown-on-sigterm default", "shutdown-on-sigterm force"])
def test_force_ends_it_anyway(server, disk, line):
    server.up(line)
    server.ask("SET a 1")
    processes = server.processes()
    fill(disk)
    done = grapevine("down", "--dir", str(server.home), *["--force"] * ("force" not in line))
    assert "is lost" in done.stdout + done.stderr
    assert not any(map(is_alive, processes.values()))
