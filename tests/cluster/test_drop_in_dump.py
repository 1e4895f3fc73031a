"""A drop-in's dump: a real Redis finds the present data in it, and one that is copied in is never lost."""

import random
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from redis import Redis

from deploy.local.adoption import find_running
from deploy.local.processes import is_alive, send_signal
from deploy.local.record import existing_record
from router.dump.locks import DumpLocks, Lock
from tests.cluster.asking import ask, last
from tests.cluster.dumping import READ, DropIn, day_at, day_in, dump_of_redis, write_day
from tests.cluster.local import kill_leftovers
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.redis_files import redis_on
from tests.support.seeds import seeds
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, needs(SYSTEM)]


@pytest.fixture
def drop_in(tmp_path):
    made = DropIn(tmp_path)
    yield made
    kill_leftovers(made.directory)


@pytest.mark.extended
def test_the_jobs_of_an_owner_copy_the_present_data_from_the_old_path(drop_in):
    port, path = drop_in.port, drop_in.old_dump
    path.chmod(0o640)
    assert "no longer changes" not in drop_in.start()
    for protocol in (2, 3):
        with Redis(port=port, protocol=protocol) as client:
            assert {"dir": str(path.parent), "dbfilename": path.name}.items() <= client.config_get().items()

    write_day(port, "save")
    assert last(port, "SAVE") == "OK"
    assert day_in(path) == "save"

    before = last(port, "LASTSAVE")
    wait_until(lambda: time.time() > before + 1)
    write_day(port, "bgsave")
    assert last(port, "BGSAVE") == "Background saving started"
    write_day(port, "rule")
    wait_until(lambda: last(port, "LASTSAVE") > before)
    assert day_in(path) == "bgsave"

    with Redis(port=port) as client:
        saves = drop_in.info()["rdb_saves"]
        client.config_set("save", "1 1")
        wait_until(lambda: drop_in.info()["rdb_saves"] > saves)
    assert day_in(path) == "rule"

    last(port, "FLUSHALL")
    wait_until(lambda: day_in(path) is None)
    write_day(port, "stop")
    path.unlink()  # as gzip does
    drop_in.stop()
    assert day_in(path) == "stop"
    assert path.stat().st_mode & 0o777 == 0o640
    assert [each.read_bytes() for each in drop_in.home.glob("dump.rdb.*")] == [drop_in.original]

    shutil.copy(f"{path}.before-grapevine", path)
    drop_in.start()
    assert day_at(port) == "move"
    write_day(port, "signals")
    drop_in.signal_all(signal.SIGTERM)
    assert day_in(path) == "signals"


@pytest.mark.extended
def test_a_backup_job_may_use_a_transaction(drop_in):
    port, path = drop_in.port, drop_in.old_dump
    drop_in.start()
    for line in ("CONFIG GET dir dbfilename port masterauth", "LASTSAVE"):
        assert last(port, f"MULTI|{line}|EXEC") == [last(port, line)]
    assert "send it on its own" in last(port, "EVAL return(redis.call('lastsave')) 0")

    before = last(port, "LASTSAVE")
    wait_until(lambda: time.time() > before + 1)
    write_day(port, "multi")
    assert last(port, "MULTI|BGSAVE|EXEC") == ["Background saving started"]
    wait_until(lambda: last(port, "MULTI|LASTSAVE|EXEC")[0] > before)
    assert day_in(path) == "multi"

    assert last(port, "MULTI|FLUSHALL|EXEC") == ["OK"]
    wait_until(lambda: day_in(path) is None)


@pytest.mark.extended
def test_with_the_option_the_old_dump_stays_and_failures_are_reported(drop_in):
    port, path = drop_in.port, drop_in.own_dump
    assert "no longer changes" in drop_in.start("--no-keep-dump-path")
    assert "--keep-dump-path" in drop_in.run("status").stdout
    assert last(port, "CONFIG GET dir") == ["dir", str(path.parent)]

    write_day(port, "later")
    before = last(port, "LASTSAVE")
    obstacle = Path(f"{path}.grapevine-partial")
    obstacle.mkdir()
    assert ask(port, "SAVE|LASTSAVE") == [f"ERR cannot write {path}: Is a directory", before]
    assert drop_in.info()["rdb_last_bgsave_status"] == "err"
    assert "Is a directory" in drop_in.run("status").stdout
    assert "Is a directory" in drop_in.run("down").stderr
    assert day_in(path) == "move"

    obstacle.rmdir()
    drop_in.start()
    wait_until(lambda: not drop_in.info()["rdb_bgsave_in_progress"])
    assert day_in(path) == "later"
    assert drop_in.old_dump.read_bytes() == drop_in.original

    copied = dump_of_redis(path, "copied")
    for node in (drop_in.node_port, drop_in.node_port + 1):  # as for a rule
        last(node, "BGSAVE")
    wait_until(lambda: path.read_bytes() != copied and not drop_in.info()["rdb_bgsave_in_progress"])
    assert Path(f"{path}.copied-in").read_bytes() == copied
    assert f"{path}.copied-in" in "".join(drop_in.run("status").stdout.split())

    copied = dump_of_redis(path, "again")
    launcher = existing_record(drop_in.directory).launcher
    send_signal(launcher, signal.SIGKILL)
    wait_until(lambda: not is_alive(launcher))
    assert f"restore --replace --from {path}" in drop_in.start()
    assert last(port, "SAVE") == "OK"
    assert Path(f"{path}.copied-in-2").read_bytes() == copied


@pytest.mark.long
def test_shards_and_routers_share_one_dump_beside_a_log(drop_in):
    port, path = drop_in.port, drop_in.old_dump
    drop_in.configure("appendonly yes", 'save ""', "spread-databases 5")
    drop_in.start("--routers", "2", "--replicas", "0")
    assert drop_in.run("scale", "--shards", "3").returncode == 0
    ask(port, "SELECT 5|MSET " + " ".join(f"{number} x" for number in range(99)))

    with ExitStack() as stack:  # as another router does
        assert DumpLocks(drop_in.directory).try_take(Lock.REQUESTED, stack)
        assert ask(port, "SAVE|BGSAVE") == ["ERR Background save already in progress"] * 2
        assert drop_in.info()["rdb_bgsave_in_progress"]
    for _ in range(8):  # each connection meets any router
        assert last(port, "SAVE") == "OK"
    assert len({(last(port, "LASTSAVE"), drop_in.info()["rdb_saves"]) for _ in range(8)}) == 1

    write_day(port, "shutdown")
    launcher = existing_record(drop_in.directory).launcher
    with pytest.raises(ConnectionError):
        last(port, "SHUTDOWN")
    with redis_on(path) as redis:
        assert ask(redis, f"{READ}|DBSIZE") == ["shutdown", "OK", "shutdown", 100]

    wait_until(lambda: not is_alive(launcher))
    dump_of_redis(path, "copied")
    drop_in.obey_refusal(path)
    assert ask(port, f"{READ}|DBSIZE") == ["copied", "OK", "copied", 1]


@pytest.mark.long
def test_the_way_back_of_a_redis_with_a_log(drop_in):
    logging = ("--dir", str(drop_in.home), "--appendonly", "yes", "--appendfsync", "always")
    with RedisServer(*logging) as redis:
        write_day(redis.port, "move")
        assert "a Redis still saves" in drop_in.up("--keep-dump-path").stderr
    drop_in.configure("appendonly yes")
    assert "only with appendonly no" in drop_in.start()
    write_day(drop_in.port, "back")
    drop_in.stop()

    with RedisServer(*logging, "--appendonly", "no") as redis:
        assert last(redis.port, "CONFIG SET appendonly yes") == "OK"
        wait_until(lambda: "aof_rewrite_in_progress:0" in last(redis.port, "INFO persistence"))
    with RedisServer(*logging) as redis:
        assert day_at(redis.port) == "back"


@pytest.mark.long
def test_it_is_encrypted_and_works_with_a_password_and_tls(drop_in):
    def cli(*words):
        login = ("--tls", "--insecure", "-p", str(drop_in.port), "-a", "secret")
        return subprocess.run(["redis-cli", *login, *words], capture_output=True, check=True).stdout.strip()

    drop_in.configure("requirepass secret", 'rename-command BGSAVE ""', 'rename-command CONFIG ""')
    assert "Redis cannot read it" in drop_in.start("--at-rest-encryption", "--tls")
    assert cli("SAVE") == b"OK"
    saved = drop_in.old_dump.read_bytes()
    cli("DEL", "day")
    drop_in.stop()
    assert {saved[:8], drop_in.old_dump.read_bytes()[:8]} == {b"GVSEALED"}

    drop_in.old_dump.write_bytes(saved)
    drop_in.start()
    cli("--rdb", drop_in.home / "plain.rdb")
    assert day_in(drop_in.home / "plain.rdb") == "move"


@pytest.mark.long
@pytest.mark.parametrize("replicas", ["0", "1"])
def test_a_dump_in_any_other_place_is_named_and_loaded_only_on_request(drop_in, replicas):
    drop_in.start("--no-keep-dump-path", "--replicas", replicas)
    for path in (drop_in.old_dump, drop_in.directory / f"node-{drop_in.node_port}/dump.rdb"):
        before = day_at(drop_in.port)
        drop_in.stop()
        content = dump_of_redis(path, "unasked")
        assert f"warning: {path}" in drop_in.start().replace(f"warning: {path} no longer", "")
        assert day_at(drop_in.port) == before
        assert drop_in.has_file_with(content)

        drop_in.stop()
        dump_of_redis(path, path.parent.name)
        drop_in.start("--restore", str(path))
        assert day_at(drop_in.port) == day_in(drop_in.own_dump) == path.parent.name

    content = dump_of_redis(drop_in.own_dump, "early")  # as in Redis, the stop saves over it
    drop_in.stop()
    drop_in.start()
    assert day_at(drop_in.port) == path.parent.name
    assert drop_in.has_file_with(content)


@pytest.mark.long
def test_an_earlier_file_of_a_node_is_kept_if_it_loses_and_served_if_all_nodes_have_it(drop_in):
    drop_in.start()
    earlier = drop_in.snapshots[0].read_bytes()
    write_day(drop_in.port, "accident")
    drop_in.stop()

    drop_in.snapshots[0].write_bytes(earlier)
    assert f"{drop_in.snapshots[0]} was copied in" in drop_in.start()
    assert day_at(drop_in.port) == "accident"
    drop_in.stop()
    assert drop_in.has_file_with(earlier)

    for path in drop_in.snapshots:
        path.write_bytes(earlier)
    assert "older files than at the last dump" in drop_in.start()
    assert day_at(drop_in.port) == "move"
    assert day_in(Path(f"{drop_in.old_dump}.set-aside")) == "accident"


@pytest.mark.long
def test_a_damaged_dump_and_a_moved_directory_cost_no_data(drop_in):
    drop_in.start("--no-keep-dump-path")
    write_day(drop_in.port, "later")
    drop_in.stop()
    drop_in.directory = shutil.copytree(drop_in.directory, drop_in.home / "moved", copy_function=shutil.copy)
    drop_in.old_dump.touch()

    path = drop_in.directory / "for-redis/dump.rdb"
    path.write_bytes(drop_in.original[:-12])
    assert "move that file away" in drop_in.up().stderr
    path.unlink()
    assert "the nodes still have the data" in drop_in.start("--keep-dump-path")
    assert day_at(drop_in.port) == "later"
    wait_until(lambda: day_in(drop_in.old_dump) == "later")


@pytest.mark.long
def test_the_dump_follows_the_configuration_and_the_option(drop_in):
    drop_in.start()
    drop_in.stop()
    path = drop_in.home / "monday.rdb"
    dump_of_redis(path, "monday")
    drop_in.configure("dbfilename monday.rdb")
    drop_in.start()
    assert day_at(drop_in.port) == "monday"
    write_day(drop_in.port, "tuesday")
    drop_in.stop()

    path = path.rename(drop_in.home / "renamed.rdb")
    drop_in.configure("dbfilename renamed.rdb")
    assert f"{path} no longer changes" in drop_in.start("--no-keep-dump-path")
    assert day_at(drop_in.port) == "tuesday"
    write_day(drop_in.port, "wednesday")
    drop_in.stop()
    assert (day_in(path), day_in(drop_in.own_dump.with_name(path.name))) == ("tuesday", "wednesday")


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(2))
def test_a_kill_during_a_load_or_a_save_loses_neither(drop_in, seed):
    rng = random.Random(seed)
    drop_in.configure(*['save ""'] * (seed % 2))
    drop_in.start()
    drop_in.stop()

    dump_of_redis(drop_in.old_dump, "copied")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(drop_in.up)
        wait_until(lambda: len(existing_record(drop_in.directory).started) >= 2)
        time.sleep(rng.uniform(0, 2))  # the moment of the kill
        drop_in.signal_all(signal.SIGKILL)
    drop_in.start()
    assert day_at(drop_in.port) == "copied"

    write_day(drop_in.port, "saved")
    ask(drop_in.port, "SAVE|BGSAVE")
    time.sleep(rng.uniform(0, 0.03))
    drop_in.signal_all(signal.SIGKILL)
    assert "copied in" not in drop_in.start()
    assert day_at(drop_in.port) == day_in(drop_in.old_dump) == "saved"


@pytest.mark.long
def test_a_copy_of_the_directory_leaves_the_dump_to_the_original(drop_in):
    drop_in.start()
    drop_in.stop()
    original = drop_in.directory
    copy = shutil.copytree(original, drop_in.home / "copy")
    drop_in.start()
    write_day(drop_in.port, "original")
    drop_in.stop()

    drop_in.directory = copy
    assert "--no-keep-dump-path" in drop_in.up().stderr
    drop_in.start("--no-keep-dump-path")
    assert day_at(drop_in.port) == "move"
    drop_in.stop()

    drop_in.directory = original.rename(drop_in.home / "moved")
    drop_in.start()
    assert day_at(drop_in.port) == day_in(drop_in.old_dump) == "original"


@pytest.mark.long
def test_a_copied_dump_does_not_destroy_a_later_save_that_nobody_saw(drop_in):
    drop_in.start()
    record = existing_record(drop_in.directory)
    write_day(drop_in.port, "later")
    router = find_running(record.plan(drop_in.directory), record)[f"router-{drop_in.port}"]
    for key in (record.launcher, router):
        send_signal(key, signal.SIGKILL)
    dump_of_redis(drop_in.old_dump, "copied")
    drop_in.signal_all(signal.SIGTERM)
    said = drop_in.start()
    assert day_at(drop_in.port) == "copied"

    (kept,) = drop_in.directory.glob("former-node-*/dump.rdb")
    assert str(kept) in said
    assert drop_in.run("restore", "--replace", "--yes", "--from", str(kept)).returncode == 0
    assert day_at(drop_in.port) == "later"


@pytest.mark.long
@pytest.mark.parametrize("shards", ["1", "2"])
def test_a_log_without_rules_gives_a_dump_when_all_processes_get_the_signal(drop_in, shards):
    drop_in.configure("appendonly yes", 'save ""')
    drop_in.start("--shards", shards)
    write_day(drop_in.port, "signals")
    drop_in.signal_all(signal.SIGTERM)
    assert day_in(drop_in.old_dump) == "signals"


@pytest.mark.long
@pytest.mark.parametrize(("shards", "rule"), [("1", "-bgsave"), ("2", "-backup")])
def test_saves_need_no_permission_of_the_members(drop_in, shards, rule):
    port = drop_in.port
    drop_in.configure("user members on >secret ~* &* +@all", "masteruser members", "masterauth secret")
    drop_in.start("--shards", shards)
    assert last(port, f"ACL SETUSER members {rule}") == "OK"
    write_day(port, "save")
    assert last(port, "SAVE") == "OK"
    assert day_in(drop_in.old_dump) == "save"

    before = last(port, "LASTSAVE")
    wait_until(lambda: time.time() > before + 1.1)
    write_day(port, "bgsave")
    assert last(port, "BGSAVE") == "Background saving started"
    wait_until(lambda: last(port, "LASTSAVE") > before)
    assert day_in(drop_in.old_dump) == "bgsave"


@pytest.mark.long
def test_a_stop_in_the_middle_of_a_slot_move_reports_the_old_dump(drop_in):
    drop_in.start("--shards", "2", "--replicas", "0")
    ask(drop_in.port, "MSET a 1 b 2")
    nodes = (drop_in.node_port, drop_in.node_port + 1)
    slot = last(nodes[0], "CLUSTER KEYSLOT {db0}:a")
    target, source = sorted(nodes, key=lambda port: last(port, f"CLUSTER COUNTKEYSINSLOT {slot}"))
    assert last(target, f"CLUSTER SETSLOT {slot} IMPORTING {last(source, 'CLUSTER MYID')}") == "OK"
    assert last(source, f"CLUSTER SETSLOT {slot} MIGRATING {last(target, 'CLUSTER MYID')}") == "OK"
    assert last(source, f"MIGRATE 127.0.0.1 {target} {{db0}}:a 0 5000") == "OK"

    before = drop_in.old_dump.read_bytes()
    assert "slots were moving" in drop_in.run("down").stderr
    assert drop_in.old_dump.read_bytes() == before
    drop_in.start()
    assert ask(drop_in.port, "GET a|GET b") == ["1", "2"]


@pytest.mark.long
@pytest.mark.parametrize("is_seen", [True, False])
def test_the_dump_waits_for_redis_to_retire(drop_in, is_seen):
    """A Redis that works elsewhere, and has a password, stands for one of another user."""
    beside = ("--router-port", str(drop_in.port + 4))
    with RedisServer(*("--dir", str(drop_in.home)) * is_seen) as redis:
        assert last(redis.port, "CONFIG SET requirepass secret") == "OK"
        (drop_in.home / "redis.conf").write_text(f"port {redis.port}\ndir {drop_in.home}\n")
        assert f"dump     {drop_in.own_dump}" in drop_in.start(*beside, "--replicas", "0")
        write_day(drop_in.port + 4, "beside")
        drop_in.stop()
    drop_in.start(*beside)  # Redis may only be restarting
    drop_in.stop()
    assert drop_in.old_dump.read_bytes() == drop_in.original

    drop_in.start("--router-port", str(redis.port))
    assert day_at(redis.port) == "beside"
    wait_until(lambda: day_in(drop_in.old_dump) == "beside")
    assert not drop_in.own_dump.exists()


@pytest.mark.long
def test_without_rules_the_data_ends_with_the_dump(drop_in):
    drop_in.configure('save ""')
    drop_in.start()
    last(drop_in.port, "FLUSHALL")
    drop_in.stop()
    drop_in.start()
    assert day_at(drop_in.port) == "move"  # as in Redis

    drop_in.old_dump.unlink()
    for _ in range(2):
        drop_in.stop()
        drop_in.start()
        assert day_at(drop_in.port) is None
    assert list(drop_in.directory.glob("former-node-*/dump.rdb"))
