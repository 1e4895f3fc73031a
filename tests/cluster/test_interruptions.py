"""Commands that stop nodes or replace data, interrupted at their steps.

`grapevine chaos lifecycle` does the same under load, and also for scale, restart and recover.
"""

import os
import resource
import shlex
import signal
import socket
import subprocess
import time
from functools import partial
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest
import redis
import trio

from chaos.lifecycle.interruption import HIT, Interruption
from client.connection import Connection, ConnectionLost
from client.errors import Failed
from client.inspection.member_health import disk_failure
from client.inspection.node_view import observe
from client.ports import free_ports
from client.resp import ErrorReply, encode_command
from client.topology import Address
from deploy.backups import backup, restore
from deploy.backups.log_source import open_source
from deploy.backups.verify import read_source
from deploy.local.adoption import find_running
from deploy.local.record import read_record
from deploy.local.spawn import grapevine_argv
from deploy.operations import cluster_mode, recovery, scale_local, shutdown
from deploy.processes import is_alive, send_signal
from manage.local_platform import LocalPlatform
from manage.steps import StepOutcome
from node.backups import attempts
from node.persistence.manifest import LogManifest
from node.snapshots.disk import Files
from tests.cluster.access import logged_in
from tests.cluster.group import group_with_a_key
from tests.cluster.local import HERE, grapevine, kill_leftovers, running_cluster
from tests.node.persistence.bad_disks import small_disk
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]

KEYS = 60
FAULTS = ("lost before", "lost after", "refused", "killed")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), shards=2, replicas=0) as running:
        yield running


def fill(cluster):
    with cluster.client() as client:
        for number in range(KEYS):
            client.set(f"key:{number}", "precious")


def each_primary(cluster, *words):
    return [cluster.node(port).execute_command(*words) for port in cluster.ports]


def settled(cluster):
    """Waits until no node loads or rewrites. Returns the number of keys and of rewrites."""

    def is_settled():
        infos = [client.info("persistence") for client in clients]
        return all(
            not each["loading"] and each["grapevine_aof_complete"] and not each["aof_rewrite_in_progress"]
            for each in infos
        )

    clients = [cluster.node(port) for port in cluster.ports]
    wait_until(is_settled, "the nodes serve")
    found = sum(each.dbsize() for each in clients), sum(each.info()["aof_rewrites"] for each in clients)
    cluster.close()
    return found


def interrupted(cluster, monkeypatch, fault, step, operation):
    """Runs it with a fault at its n-th BACKUP command. Returns that command, and whether it succeeded."""
    real, seen = Connection.pipeline, []

    async def run():
        async def pipeline(connection, commands, **options):
            words = commands[0].split(b"\r\n")
            if words[2] == b"BACKUP":
                seen.append(words[4].decode())
            if words[2] != b"BACKUP" or len(seen) != step:
                return await real(connection, commands, **options)
            if fault == "refused":
                return [ErrorReply("ERR no")] * len(commands)
            if fault == "lost after":
                await real(connection, commands, **options)
            if fault == "killed":
                scope.cancel()
                await trio.lowlevel.checkpoint()
            connection.abandon()
            raise ConnectionLost("lost")

        with monkeypatch.context() as patch, trio.CancelScope() as scope:
            patch.setattr(Connection, "pipeline", pipeline)
            for module in (attempts, restore):
                patch.setattr(module, "RETRY_INTERVAL_S", 0)
            try:
                await operation()
            except Failed:
                return False
        return not scope.cancelled_caught

    with logged_in(cluster.port):
        succeeded = trio.run(run)
    return seen[step - 1] if 0 < step <= len(seen) else None, succeeded


def saving(cluster, target):
    return lambda: backup.save(Address("127.0.0.1", cluster.port), target, Mock())


@pytest.mark.parametrize("fault", FAULTS)
def test_a_backup_is_whole_or_absent_whichever_step_fails(cluster, monkeypatch, tmp_path, fault):
    fill(cluster)
    steps = set()
    for step in count(1):
        target = tmp_path / str(step)
        word, succeeded = interrupted(cluster, monkeypatch, fault, step, saving(cluster, target))
        assert target.exists() == succeeded
        assert succeeded or interrupted(cluster, monkeypatch, fault, 0, saving(cluster, target))[1]
        with open_source([target], None, Mock()) as source:
            read_source(source, Mock(), ())
            assert source.manifest.keys == KEYS
        if word is None:
            break
        steps.add(word)
    assert steps == {"PREPARE", "HOLD", "BEGIN", "READ"}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_restore_changes_no_file_before_its_commit(cluster, monkeypatch, tmp_path, fault):
    fill(cluster)
    assert interrupted(cluster, monkeypatch, fault, 0, saving(cluster, tmp_path / "backup"))[1]
    steps = set()
    with open_source([tmp_path / "backup"], None, Mock()) as source:

        def filling():
            return restore.fill(Address("127.0.0.1", cluster.port), source, Mock())

        for step in count(1):
            each_primary(cluster, "FLUSHALL")
            before = settled(cluster)
            word, succeeded = interrupted(cluster, monkeypatch, fault, step, filling)
            after = settled(cluster)
            assert after[0] == KEYS if succeeded else word == "COMMIT" or after == before, (step, word)
            if word is None:
                break
            steps.add(word)
    assert steps == {"RESTORE", "ANNOUNCE", "FILE", "WRITE", "FINISH", "COMMIT"}


@pytest.mark.long
def test_a_restore_fails_if_a_primary_cannot_write_its_part(cluster, monkeypatch, tmp_path):
    fill(cluster)
    assert interrupted(cluster, monkeypatch, "", 0, saving(cluster, tmp_path / "backup"))[1]
    each_primary(cluster, "FLUSHALL")
    settled(cluster)
    node = cluster.node(cluster.port)
    (path,) = Path(node.config_get("dir")["dir"]).glob("*/*.manifest")
    obstacle = path.with_name(LogManifest.read(Files(), path).next_base("appendonly.aof").name + ".new")
    obstacle.mkdir()
    monkeypatch.setattr(restore, "SYNC_S", 10)
    words = (Address("127.0.0.1", cluster.port), [tmp_path / "backup"], None, reporter := Mock())
    try:
        with logged_in(cluster.port):
            assert restore.restore(*words) == 1
    finally:
        obstacle.rmdir()
    assert "cannot write" in reporter.failed.call_args[0][0]
    assert settled(cluster)[0] == KEYS


@pytest.mark.parametrize("alive", [0, 1])
def test_recover_fails_if_a_new_primary_has_died(cluster, monkeypatch, alive):
    monkeypatch.setattr(recovery, "SERVING_S", 0)
    addresses = [Address("127.0.0.1", port) for port in (*cluster.ports[:alive], *free_ports(1))]
    with logged_in(cluster.port), pytest.raises(Failed, match="does not serve"):
        trio.run(recovery._until_serving, addresses, Mock())


@pytest.fixture
def group(tmp_path):
    yield partial(group_with_a_key, tmp_path)
    kill_leftovers(tmp_path)


@pytest.mark.parametrize("way", ["down", pytest.param("SIGTERM", marks=pytest.mark.long)])
def test_a_cluster_without_a_chosen_persistence_keeps_its_data_through_a_stop(group, tmp_path, way):
    pair = group(replicas=1)
    assert "the data stays in" in grapevine("down", "--dry-run", "--dir", str(tmp_path)).stdout
    assert list(tmp_path.glob("*/dump.rdb")) == []

    if way == "down":
        assert "the data stays in" in grapevine("down", "--dir", str(tmp_path)).stdout
    else:
        launcher = read_record(tmp_path).launcher
        os.kill(launcher.pid, signal.SIGTERM)
        wait_until(lambda: not is_alive(launcher))

    pair.up()
    assert pair.call("GET", "k") == b"precious"


@pytest.mark.long
def test_a_stop_is_called_off_if_the_snapshot_fails(group, tmp_path):
    alone = group()
    (tmp_path / f"node-{alone.nodes[0]}/dump.rdb/x").mkdir(parents=True)

    done = grapevine("down", "--dir", str(tmp_path))
    assert (done.returncode, "cannot save its data and keeps running" in done.stderr) == (1, True)

    os.kill(read_record(tmp_path).launcher.pid, signal.SIGTERM)
    wait_until(lambda: "the stop is called off" in (tmp_path / "launcher.log").read_text())
    assert alone.call("GET", "k") == b"precious"

    assert "is lost" in grapevine("down", "--force", "--dir", str(tmp_path)).stdout


@pytest.mark.long
def test_a_stop_ends_a_long_script_and_saves(group, tmp_path):
    def is_busy():
        try:
            alone.call("GET", "k")
        except redis.ResponseError as error:
            return str(error).startswith("BUSY")
        return False

    alone = group("busy-reply-threshold=1")
    with socket.create_connection(("127.0.0.1", alone.nodes[0])) as looping:
        looping.sendall(encode_command("EVAL", "while true do end", 0))
        wait_until(is_busy)

        assert "the data stays in" in grapevine("down", "--dir", str(tmp_path)).stdout
        assert looping.recv(100).startswith(b"-")

    alone.up()
    assert alone.call("GET", "k") == b"precious"


@pytest.mark.long
def test_a_restart_needs_room_for_the_snapshots_of_the_next_processes(tmp_path):
    with small_disk(tmp_path / "disk", "50m") as disk:
        try:
            pair = group_with_a_key(disk, replicas=1)
            for port in pair.nodes:
                with redis.Redis(port=port) as node:
                    node.config_set("save", "")
            pair.call("SET", "large", os.urandom(30 << 20))  # one copy fits, but not two

            done = grapevine("restart", "--dir", str(disk))
            assert (done.returncode, "Nothing was restarted" in done.stderr) == (1, True), done.stderr
        finally:
            kill_leftovers(disk)


def test_commands_refuse_or_name_the_loss_of_data_that_is_in_memory_only(group):
    alone = group("save=")
    for words in (("restart",), ("enable-cluster",), ("enable-cluster", "--yes")):
        done = grapevine(*words, "--dir", str(alone.directory))
        assert (done.returncode, "has no replica that can take over" in done.stderr) == (1, True)
    assert alone.call("GET", "k") == b"precious"
    assert "in memory only" in grapevine("down", "--dir", str(alone.directory)).stdout


@pytest.mark.long
@pytest.mark.parametrize("trouble", ["password changed", "frozen"])
def test_down_kills_no_primary_that_it_cannot_ask(group, tmp_path, monkeypatch, trouble):
    alone = group("save=3600 1000")
    (key,) = [each.key for each in read_record(tmp_path).started if each.kind == "node"]
    (tmp_path / f"node-{alone.nodes[0]}/dump.rdb/x").mkdir(parents=True)
    if trouble == "frozen":
        send_signal(key, signal.SIGSTOP)
    else:
        alone.call("ACL", "SETUSER", "grapevine-member", ">new")
        for port in (alone.router, *alone.nodes):
            with redis.Redis(port=port) as member:
                member.config_set("masterauth", "new")
        alone.call("ACL", "SETUSER", "grapevine-member", "resetpass", ">new")
        alone.call("CONFIG", "SET", "requirepass", "new")
    # The launcher would kill it after 12 s.
    monkeypatch.setattr(shutdown, "LAUNCHER_MS", shutdown.LAST_MS + 14_000)
    assert shutdown.down(tmp_path, reporter := Mock()) == 1
    assert "cannot be asked" in reporter.failed.call_args[0][0]
    assert send_signal(key, signal.SIGSTOP)
    monkeypatch.setattr(shutdown, "LAUNCHER_MS", shutdown.LAST_MS)
    assert shutdown.down(tmp_path, reporter, force=True) == 0
    assert "is lost" in reporter.note.call_args[0][0]


@pytest.mark.long
def test_down_fails_if_a_primary_dies_before_its_last_snapshot(group, tmp_path):
    alone = group("save=3600 1000")
    (key,) = [each.key for each in read_record(tmp_path).started if each.kind == "node"]
    # Step 1 is the order to the launcher, after the nodes were asked.
    words = [*Interruption("failover", 1, key.pid).program(), "down", "--dir", str(alone.directory)]
    done = subprocess.run(words, cwd=HERE, capture_output=True, text=True, check=False)
    assert (done.returncode, f"data of node-{alone.nodes[0]} is lost" in done.stderr) == (1, True), (
        done.stderr
    )


@pytest.mark.long
def test_the_manager_stops_a_node_that_cannot_save_only_to_erase_it(group, tmp_path):
    alone = group("save=3600 1000")
    (tmp_path / f"node-{alone.nodes[0]}/dump.rdb/x").mkdir(parents=True)
    record = read_record(tmp_path)
    stop = partial(LocalPlatform.stop, Mock(), record.plan(tmp_path))
    assert trio.run(stop) != StepOutcome()
    assert trio.run(partial(stop, discards=True)) == StepOutcome()
    assert not find_running(record.plan(tmp_path), record)


@pytest.mark.long
def test_down_lets_a_primary_save_that_ignores_sigterm(group, tmp_path):
    alone = group("save=3600 1000", "shutdown-on-sigterm=safe")
    assert shutdown.down(tmp_path, Mock()) == 0
    alone.up()
    assert alone.call("GET", "k") == b"precious"


@pytest.mark.long
def test_enable_cluster_finishes_after_it_was_killed_at_each_step(group):
    alone = group("appendonly=yes")
    words = ("enable-cluster", "--dir", str(alone.directory), "--yes")
    for step in count(1):
        program = Interruption("tool-killed", step, 0).program()
        done = subprocess.run([*program, *words], cwd=HERE, capture_output=True, text=True, check=False)
        if HIT not in done.stdout:
            break
    assert (done.returncode, step > 4) == (0, True), done.stdout + done.stderr
    assert (alone.call("GET", "k"), alone.call("INFO", "cluster")["cluster_enabled"]) == (b"precious", 1)


@pytest.mark.long
def test_enable_cluster_outlasts_a_lost_connection_during_its_rewrite(group):
    alone = group("appendonly=yes")
    words = ("enable-cluster", "--dir", str(alone.directory), "--yes")
    program = Interruption("step-fails", 5, 0).program()
    done = subprocess.run([*program, *words], cwd=HERE, capture_output=True, text=True, check=False)

    assert (done.returncode, "did not rewrite its files" in done.stdout) == (0, True), done
    assert (alone.call("GET", "k"), alone.call("INFO", "cluster")["cluster_enabled"]) == (b"precious", 1)


@pytest.mark.long
def test_enable_cluster_asks_the_other_nodes_if_the_first_is_silent(group):
    pair = group(replicas=1)
    pair.whole()
    words = ("enable-cluster", "--dir", str(pair.directory))
    with pair.client(pair.primary, db=1) as other:
        other.set("stray", 1)
        assert other.wait(1, 0) == 1
    assert pair.hurt_primary(signal.SIGSTOP)[0] == pair.nodes[0]

    for options in (["--yes"], ["--force"]):
        done = grapevine(*words, *options)
        assert (done.returncode, "keys in db1" in done.stderr) == (1, True), done

    with pair.client(pair.primary, db=1) as other:
        other.flushdb()
    done = grapevine(*words, "--force")
    assert (done.returncode, f"databases of node-{pair.nodes[0]}" in done.stderr) == (1, True), done


async def renew_files(group):
    with trio.fail_after(60):
        await cluster_mode._renew_files(Address("127.0.0.1", group.nodes[0]))


@pytest.mark.long
@pytest.mark.parametrize("appendonly", ["yes", "no"])
def test_enable_cluster_names_a_file_that_a_node_cannot_write(group, appendonly):
    alone = group("appendonly=no")
    alone.call("SAVE")
    alone.call("SET", "large", os.urandom(2_000_000))
    resource.prlimit(alone.call("INFO")["process_id"], resource.RLIMIT_FSIZE, (1_000_000, 1_000_000))
    alone.call("CONFIG", "SET", "appendonly", appendonly)

    file = "the AOF" if appendonly == "yes" else ".*dump.rdb"
    with logged_in(alone.nodes[0]), pytest.raises(Failed, match=f"cannot write {file}"):
        trio.run(renew_files, alone)


@pytest.mark.long
def test_enable_cluster_outlasts_a_disk_that_fails_briefly(group, monkeypatch):
    alone = group("appendonly=no")
    alone.call("SET", "large", os.urandom(2_000_000))
    limit_files = partial(resource.prlimit, alone.call("INFO")["process_id"], resource.RLIMIT_FSIZE)
    limit_files((1_000_000, resource.RLIM_INFINITY))
    alone.call("CONFIG", "SET", "appendonly", "yes")
    failures = []

    def repair_once_noticed(info):
        if failure := disk_failure(info):
            failures.append(failure)
            limit_files((resource.RLIM_INFINITY, resource.RLIM_INFINITY))
        return failure

    monkeypatch.setattr(cluster_mode, "disk_failure", repair_once_noticed)
    with logged_in(alone.nodes[0]):
        trio.run(renew_files, alone)
    assert failures
    assert alone.call("INFO", "persistence")["aof_last_bgrewrite_status"] == "ok"


@pytest.mark.long
def test_a_scale_that_fails_names_the_cause_and_withdraws_its_target(tmp_path, monkeypatch):
    settings = ("maxmemory=6mb", "maxmemory-policy=noeviction")
    with running_cluster(tmp_path, shards=2, replicas=0, settings=settings, secured=False) as cluster:
        with cluster.client() as client:
            for number in range(800):
                client.set(f"key:{number}", os.urandom(10_000))
        monkeypatch.setattr(scale_local, "STALL_TIMEOUT_S", 3)
        with pytest.raises(Failed, match="maxmemory"):
            trio.run(partial(scale_local.scale, tmp_path, 1, None, Mock(), trio.Event(), dry_run=False))
        with logged_in(cluster.port):
            assert trio.run(observe, Address("127.0.0.1", cluster.port), 10_000).shape is None
        assert sum(each_primary(cluster, "DBSIZE")) == 800


@pytest.mark.long
def test_the_manual_undoes_a_flushall(tmp_path):
    page = (HERE / "docs/operate/troubleshooting.md").read_text()
    recipe = page.partition("## Undo a FLUSHALL")[2].split("```")[1].strip()
    settings = ("aof-timestamp-enabled=yes", "save=3600 1")
    with running_cluster(
        tmp_path / ".cluster", shards=2, replicas=0, settings=settings, secured=False
    ) as cluster:
        fill(cluster)
        until_s = int(time.time())
        wait_until(lambda: time.time() >= until_s + 1, "the next second")
        each_primary(cluster, "FLUSHALL")
        with cluster.client() as client:
            client.set("written since", "v")
        text = recipe.replace("2026-03-01 11:59:59", time.strftime("%F %T", time.localtime(until_s)))
        for line in text.replace("grapevine", shlex.join(grapevine_argv([]))).splitlines():
            for port in cluster.ports if "each primary" in line else cluster.ports[:1]:
                subprocess.run(line.replace("7000", str(port)), shell=True, cwd=tmp_path, check=True)
        assert sum(each_primary(cluster, "DBSIZE")) == KEYS
