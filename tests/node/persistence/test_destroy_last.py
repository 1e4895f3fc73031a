"""No file of a node is removed or overwritten before its replacement is whole, and nothing acknowledged
misses the files."""

import errno
import itertools
import os
import tempfile
import threading
import time
from pathlib import Path

import pytest
import trio

from client.connection import Connection, ConnectionLost
from client.resp import encode_command
from node.engine.sockets.pump import boottime_ms
from node.persistence import manager
from node.persistence.loading import LoadError
from node.persistence.manifest import LogFile, LogManifest
from node.persistence.stored_data import StoredData
from node.snapshots.disk import Files
from node.snapshots.saving import SaveCancelled
from tests.support.in_process import TIMEOUT_MS, call, pipeline, start_node
from tests.support.live_files import copy_files, read_files
from tests.support.waiting import LIMIT_S, until

MANIFEST = "appendonly.aof.manifest"


def info(node, name):
    return dict(node.persistence.info_fields())[name]


def contents(directory: Path) -> set[bytes]:
    return {each.data for each in read_files(directory).values()}


async def restarted(nursery, tmp_path, node, *settings):
    """A new node on a copy of the files as they are now, which is what a kill would leave."""
    copy = copy_files(node.config.text("dir"), Path(tempfile.mkdtemp(dir=tmp_path)))
    return await start_node(nursery, tmp_path, f"dir={copy}", *settings)


async def with_log(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "appendonly=yes", "appendfsync=always")
    await pipeline(address, "SET in-base precious", "BGREWRITEAOF")
    await until(lambda: info(node, "aof_rewrites") and not node.persistence.log.rewriting)
    await call(address, "SET in-increment precious")
    return node, address


def base_of(node):
    manifest = node.persistence.log.manifest_path
    return manifest.with_name(LogManifest.parse(manifest.read_text()).base.name)


def fail_bases(monkeypatch, node):
    create = node.files.create

    def refusing(path):
        if ".base." in path.name:
            raise OSError(errno.ENOSPC, "full")
        return create(path)

    monkeypatch.setattr(node.files, "create", refusing)


@pytest.mark.parametrize("text", ["", "\n", "# a comment\n", "file appendonly.aof.1.incr.aof seq 1 type h\n"])
async def test_a_manifest_without_files_stops_the_start(nursery, tmp_path, text):
    node, _ = await with_log(nursery, tmp_path)
    node.persistence.log.manifest_path.write_text(text)
    with pytest.RaisesGroup(pytest.RaisesExc(LoadError, match="no base and no increment")):
        await restarted(nursery, tmp_path, node, "appendonly=yes")


@pytest.mark.parametrize("kept_bytes", [0, 3, 5, 9, 60, -1])
async def test_a_truncated_base_stops_the_start(nursery, tmp_path, kept_bytes):
    node, _ = await with_log(nursery, tmp_path)
    base = base_of(node)
    base.write_bytes(base.read_bytes()[:kept_bytes])

    with pytest.RaisesGroup(pytest.RaisesExc(LoadError, match=base.name)):
        await restarted(nursery, tmp_path, node, "appendonly=yes")


async def test_a_base_of_zeros_stops_the_start_even_without_later_writes(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "appendonly=yes")
    await pipeline(address, "SET in-base precious", "BGREWRITEAOF")
    await until(lambda: info(node, "aof_rewrites") and not node.persistence.log.rewriting)
    base = base_of(node)
    base.write_bytes(bytes(base.stat().st_size))

    with pytest.RaisesGroup(pytest.RaisesExc(LoadError, match="remove its line from the manifest")):
        await restarted(nursery, tmp_path, node, "appendonly=yes")


async def test_without_the_line_of_a_lost_base_the_later_writes_load(nursery, tmp_path):
    node, _ = await with_log(nursery, tmp_path)
    base_of(node).write_bytes(b"")
    manifest = node.persistence.log.manifest_path
    manifest.write_text(manifest.read_text().partition("\n")[2])

    again, _ = await restarted(nursery, tmp_path, node, "appendonly=yes")

    assert [again.engine.keyspace.get(0, key) for key in (b"in-base", b"in-increment")] == [None, b"precious"]


@pytest.mark.parametrize("kept_lines", [None, 1])
async def test_files_that_the_manifest_has_lost_are_not_overwritten(nursery, tmp_path, caplog, kept_lines):
    node, _ = await with_log(nursery, tmp_path)
    path = node.persistence.log.manifest_path
    lines = path.read_text().splitlines(keepends=True)
    path.unlink()
    increment = (path.parent / node.persistence.log.manifest.increments[-1].name).read_bytes()
    if kept_lines:
        path.write_text("".join(lines[:kept_lines]))
    second, address = await restarted(nursery, tmp_path, node, "appendonly=yes")
    assert caplog.text.count(f"{MANIFEST} is missing, so the data in appendonly.aof.") == (not kept_lines)
    for count in (1, 2, 3):
        await call(address, "BGREWRITEAOF")
        await until(lambda: info(second, "aof_rewrites") == count and not second.persistence.log.rewriting)  # noqa: B023
    assert increment in contents(second.persistence.log.directory)


async def test_the_advice_for_a_missing_manifest_brings_the_data_back(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "appendonly=yes", "appendfsync=always")
    await call(address, "SET k precious")
    manifest = node.persistence.log.manifest_path.read_text()
    node.persistence.log.manifest_path.unlink()
    second, _ = await restarted(nursery, tmp_path, node, "appendonly=yes")
    renamed = list(second.persistence.log.directory.glob("*.unlisted-1"))
    assert renamed
    for path in renamed:
        path.replace(path.with_suffix(""))
    second.persistence.log.manifest_path.write_text(manifest)
    _, address = await restarted(nursery, tmp_path, second, "appendonly=yes")
    assert await call(address, "GET k") == b"precious"


async def test_an_earlier_log_stays_whole_until_the_new_one_has_its_base(nursery, tmp_path, monkeypatch):
    first, address = await start_node(nursery, tmp_path, "appendonly=yes", "appendfsync=always")
    await call(address, "SET old precious")
    node, address = await restarted(nursery, tmp_path, first)
    before = contents(node.persistence.log.directory)
    fail_bases(monkeypatch, node)
    await call(address, "CONFIG SET appendonly yes")
    await until(lambda: info(node, "aof_last_bgrewrite_status") == "err")
    assert before <= contents(node.persistence.log.directory)


async def test_a_log_that_could_not_begin_is_tried_again(nursery, tmp_path, monkeypatch, caplog):
    def without_threads():
        raise OSError(errno.EAGAIN, "no thread can start")

    node, address = await start_node(nursery, tmp_path)
    monkeypatch.setattr(manager, "RETRY_S", 0.01)
    with monkeypatch.context() as patch:
        patch.setattr(node.persistence.log, "_make_writer", without_threads)
        await pipeline(address, "SET k precious", "CONFIG SET appendonly yes")
        await until(lambda: "cannot begin the log" in caplog.text)

    await until(lambda: node.persistence.log.has_all)
    _, address = await restarted(nursery, tmp_path, node, "appendonly=yes")
    assert await call(address, "GET k") == b"precious"


async def test_failing_rewrites_add_one_increment_however_often_they_fail(nursery, tmp_path, monkeypatch):
    node, address = await with_log(nursery, tmp_path)
    log = node.persistence.log
    with monkeypatch.context() as patch:
        fail_bases(patch, node)
        for number in range(10):
            await pipeline(address, f"SET k{number} v", "BGREWRITEAOF")
            await until(lambda: not log.rewriting)
    assert (len(log.manifest.increments), info(node, "aof_rewrites_consecutive_failures")) == (2, 10)
    assert await call((await restarted(nursery, tmp_path, node, "appendonly=yes"))[1], "DBSIZE") == 12
    await call(address, "BGREWRITEAOF")
    await until(lambda: not log.rewriting)
    assert {each.name for each in read_files(log.directory)} == {
        MANIFEST,
        *(f.name for f in log.manifest.files()),
    }
    assert (len(log.manifest.increments), info(node, "aof_last_bgrewrite_status")) == (1, "ok")


@pytest.mark.parametrize("then", ["runs on", "stops"])
async def test_an_idle_node_deletes_a_discarded_copy_from_its_log(nursery, tmp_path, then):
    node, _ = await with_log(nursery, tmp_path)
    await until(lambda: not node.pump.sessions)
    node.replication.data.discard()
    if then == "stops":
        assert await node.persistence.finish()
    else:
        await until(lambda: node.persistence.log.has_all)
    assert await call((await restarted(nursery, tmp_path, node, "appendonly=yes"))[1], "DBSIZE") == 0


async def test_a_gap_ends_the_long_delay_after_failed_rewrites(nursery, tmp_path, monkeypatch):
    node, address = await with_log(nursery, tmp_path)
    log = node.persistence.log
    with monkeypatch.context() as patch:
        fail_bases(patch, node)
        for _ in range(7):
            await call(address, "BGREWRITEAOF")
            await until(lambda: not log.rewriting)
    create, created = node.files.create, []

    def cancelling_once(path):  # as a second full sync does
        created.append(path)
        if len(created) == 1:
            raise SaveCancelled
        return create(path)

    monkeypatch.setattr(node.files, "create", cancelling_once)
    node.replication.data.discard()
    await until(lambda: log.has_all)


@pytest.mark.parametrize("name", ["plain", "two words", "büro\x85", 'a"b#'])
def test_a_manifest_of_any_name_and_an_overgrown_one_read_back(tmp_path, name):
    manifest = LogManifest(None, tuple(LogFile(f"{name}.{at}.incr.aof", at) for at in range(1, 4)))
    grown = LogManifest(None, tuple(LogFile(f"{'x' * 200}.{at}", at) for at in range(1, 5_000)))
    for each in (manifest, grown) if name == "plain" else (manifest,):
        each.write(Files(), tmp_path / MANIFEST)
        assert LogManifest.read(Files(), tmp_path / MANIFEST) == each


async def test_every_change_of_appendfsync_flushes_what_was_written_before(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "appendonly=yes")
    for before, after in itertools.permutations(("no", "everysec", "always"), 2):
        await pipeline(address, f"CONFIG SET appendfsync {before}", "INCR n", "INCR n")
        await call(address, f"CONFIG SET appendfsync {after}")
        if after == "always":
            await until(lambda: node.persistence.log.synced == node.engine.effects.offset)
        assert isinstance(await call(address, "INCR n"), int)


@pytest.mark.parametrize("values", ["no yes", "no yes no", "no yes no yes"])
async def test_the_log_follows_the_last_of_several_quick_changes(nursery, tmp_path, values):
    node, address = await with_log(nursery, tmp_path)
    await pipeline(address, *(f"CONFIG SET appendonly {value}" for value in values.split()))
    await until(lambda: node.jobs.running == 0)
    assert node.persistence.log.on == values.endswith("yes")


async def test_a_flush_ahead_of_the_schedule_leaves_the_policy_as_it_was(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "appendonly=yes")
    await pipeline(address, "SET a 1", "SET b 1")
    offset = node.engine.effects.offset
    await until(lambda: node.persistence.flush(offset))
    assert node.persistence.log.synced >= offset
    await until(lambda: node.persistence.log._flush_to < 0)


@pytest.mark.parametrize(
    "commands", [("FLUSHALL",), ("BGSAVE", "FLUSHALL"), ("MULTI", "FLUSHALL", "EXEC")], ids=" ".join
)
async def test_flushall_replaces_the_snapshot(nursery, tmp_path, monkeypatch, commands):
    monkeypatch.setattr(manager, "FLUSHALL_MS", TIMEOUT_MS)
    node, address = await start_node(nursery, tmp_path, "save=3600 1000")
    await pipeline(address, "SET revoked v", "SAVE", *commands)
    if "EXEC" in commands:  # a transaction cannot wait for the disk
        await until(lambda: not info(node, "grapevine_rdb_save_due"))
    assert await call((await restarted(nursery, tmp_path, node))[1], "DBSIZE") == 0


async def test_without_save_rules_flushall_leaves_the_snapshot(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "save=")
    await pipeline(address, "SET k v", "SAVE", "FLUSHALL")
    assert await call((await restarted(nursery, tmp_path, node))[1], "DBSIZE") == 1


@pytest.mark.parametrize("role", ["primary", "promoted replica"])
async def test_no_write_is_acknowledged_during_the_last_snapshot(nursery, tmp_path, monkeypatch, role):
    node, address = await start_node(nursery, tmp_path, "save=3600 1000")
    if role != "primary":
        _, primary = await start_node(nursery, tmp_path)
        await call(address, f"REPLICAOF {primary.host} {primary.port}")
        await until(lambda: node.replication.link_up)
    flushing, go_on, sync = threading.Event(), threading.Event(), node.files.sync
    monkeypatch.setattr(node.files, "sync", lambda fd: (flushing.set(), go_on.wait(LIMIT_S), sync(fd)))
    connection = await Connection.open(address, TIMEOUT_MS)
    node.stop(now=True)
    await until(flushing.is_set)
    assert not node.replication.link_up
    node.replication.become_primary()

    async def let_it_end():
        await until(lambda: any(each.stalled for each in node.pump.sessions.values()))
        go_on.set()

    nursery.start_soon(let_it_end)
    with pytest.raises(ConnectionLost):
        await connection.request("SET", "k", "v")


@pytest.mark.parametrize(
    ("again", "is_saved"),
    [("SIGTERM", True), ("SHUTDOWN NOW", True), ("SIGINT", False), ("SHUTDOWN NOSAVE", False)],
)
async def test_a_repeated_stop_gives_the_last_snapshot_up_only_if_it_says_so(
    nursery, tmp_path, monkeypatch, again, is_saved
):
    node, address = await start_node(nursery, tmp_path, "save=3600 1000")
    await call(address, "SET k v")
    creating, go_on, create = threading.Event(), threading.Event(), node.files.create
    monkeypatch.setattr(
        node.files, "create", lambda path: (creating.set(), go_on.wait(LIMIT_S), create(path))[2]
    )
    node.stop_at_signal("SIGTERM", False)
    await until(creating.is_set)
    async with await trio.open_tcp_stream(*address) as stream:
        if again.startswith("SIG"):
            node.stop_at_signal(again, True)
        else:
            await stream.send_all(f"{again}\r\n".encode())
            await until(lambda: node.persistence.shutdown_requested)
        go_on.set()
        await until(lambda: not info(node, "rdb_bgsave_in_progress"))
    assert node.persistence.path.exists() == is_saved


@pytest.mark.parametrize("end", ["closed", "damaged"])
async def test_a_restore_that_does_not_finish_leaves_the_log_as_it_was(nursery, tmp_path, end):
    node, address = await with_log(nursery, tmp_path)
    await pipeline(address, "SAVE", "FLUSHALL")
    log, dump = node.persistence.log, node.persistence.path.read_bytes()
    before = contents(log.directory), node.engine.effects.offset
    connection = await Connection.open(address, TIMEOUT_MS)
    data = dump if end == "closed" else dump + b"rest"
    commands = [("BACKUP", "RESTORE"), ("BACKUP", "FILE", "f"), ("BACKUP", "WRITE", data)]
    await connection.pipeline([encode_command(*each) for each in commands])
    connection.abandon()
    await until(lambda: not node.engine.loading)
    node.persistence.tick()
    assert (log.has_all, log.rewriting, await call(address, "DBSIZE")) == (True, False, 0)
    assert (contents(log.directory), node.engine.effects.offset) == before


async def test_a_backup_expects_the_values_on_disk_too(nursery, tmp_path):
    node, address = await start_node(
        nursery, tmp_path, "tiering-dir=tier", "tiering-max-bytes=64mb", "maxmemory=64mb", "debug-tiering=yes"
    )
    await pipeline(address, *(f"SET k{number} {os.urandom(50_000).hex()}" for number in range(50)))
    await until(lambda: node.engine.keyspace.memory()["used_bytes"] < 2 << 20)
    (reply,) = await pipeline(address, "BACKUP PREPARE")
    assert reply[reply.index(b"bytes") + 1] >= 50 * 50_000


async def test_a_failed_rewrite_does_not_hide_a_gap(nursery, tmp_path, monkeypatch):
    node, _ = await with_log(nursery, tmp_path)
    log = node.persistence.log
    fail_bases(monkeypatch, node)
    log.rewrite()
    node.replication.data.discard()
    assert log.lacks_writes
    await until(lambda: info(node, "aof_last_bgrewrite_status") == "err")
    assert log.lacks_writes
    assert not log.has_all


async def test_a_second_try_at_the_first_base_needs_no_idle_stream(nursery, tmp_path, monkeypatch):
    node, address = await start_node(nursery, tmp_path)
    log = node.persistence.log
    with monkeypatch.context() as patch:
        fail_bases(patch, node)
        await pipeline(address, "SET k precious", "CONFIG SET appendonly yes")
        await until(lambda: info(node, "aof_last_bgrewrite_status") == "err")
    take_snapshot = log._take_snapshot

    async def after_an_effect():
        node.replication.feeder.ask_offsets()
        return await take_snapshot()

    monkeypatch.setattr(log, "_take_snapshot", after_an_effect)
    log.rewrite()
    await until(lambda: not log.rewriting)
    assert await call((await restarted(nursery, tmp_path, node, "appendonly=yes"))[1], "GET k") == b"precious"


async def test_a_torn_single_file_log_survives_the_second_start(nursery, tmp_path):
    (old := tmp_path / "old").mkdir()
    (old / "appendonly.aof").write_bytes(encode_command("SET", "old", "1") + b"*3\r\n$3\r\nSE")
    node, address = await start_node(nursery, tmp_path, f"dir={old}", "appendonly=yes", "appendfsync=always")
    await call(address, "SET new 2")
    _, address = await restarted(nursery, tmp_path, node, "appendonly=yes")
    assert await call(address, "MGET old new") == [b"1", b"2"]
    assert b"*3\r\n$3\r\nSE" in contents(node.persistence.log.directory)


async def with_an_expired_key_on_disk(node, address):
    node.active_expiry = False
    await call(address, "SET k 100 PX 1")
    set_ms = node.engine.now_ms
    await call(address, "SAVE")
    await until(lambda: time.time() * 1000 > set_ms + 2)


async def test_an_expired_key_of_the_first_base_does_not_swallow_later_writes(nursery, tmp_path):
    first, address = await start_node(nursery, tmp_path)
    await with_an_expired_key_on_disk(first, address)
    second, address = await restarted(nursery, tmp_path, first, "appendonly=yes", "appendfsync=always")
    assert await call(address, "INCR k") == 1
    assert await call((await restarted(nursery, tmp_path, second, "appendonly=yes"))[1], "GET k") == b"1"


async def test_a_replica_learns_of_keys_that_expired_while_its_primary_was_down(nursery, tmp_path):
    first, address = await start_node(nursery, tmp_path)
    first.engine.effects.activate()
    await with_an_expired_key_on_disk(first, address)
    primary, address = await restarted(nursery, tmp_path, first)
    assert await call(address, "INCR k") == 1
    replica, address = await restarted(nursery, tmp_path, first, f"replicaof=127.0.0.1 {address.port}")
    await until(lambda: replica.replication.offset == primary.replication.offset)
    assert await call(address, "GET k") == b"1"


async def test_a_refused_save_does_not_block_later_ones(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    while not node.jobs.full:
        node.jobs.start_own(trio.sleep_forever)
    assert "try again" in str(await call(address, "SAVE"))
    assert not info(node, "rdb_bgsave_in_progress")


@pytest.mark.parametrize("held", [".base.rdb", ".manifest"])
async def test_a_rewrite_that_outlasts_its_log_does_not_vouch_for_the_next(
    nursery, tmp_path, monkeypatch, held
):
    node, address = await start_node(nursery, tmp_path, "appendfsync=always")
    log, replace = node.persistence.log, node.files.replace
    reached, released = threading.Event(), threading.Event()

    def slow_replace(source, target):
        if target.name.endswith(held):
            reached.set()
            released.wait(LIMIT_S)
        replace(source, target)

    monkeypatch.setattr(node.files, "replace", slow_replace)
    await call(address, "CONFIG SET appendonly yes")
    await until(reached.is_set)
    await call(address, "CONFIG SET appendonly no")
    await until(lambda: not node.persistence._switching)
    released.set()
    await until(lambda: not log.rewriting)
    fail_bases(monkeypatch, node)
    await call(address, "CONFIG SET appendonly yes")
    await until(lambda: info(node, "aof_last_bgrewrite_status") == "err")
    assert await call(address, "INCR n") == 1


async def test_a_base_of_commands_counts_once_in_the_size_of_the_log(nursery, tmp_path):
    commands = encode_command("SET", "k", "v")
    (tmp_path / "appendonly.aof").write_bytes(commands)
    node, _ = await start_node(nursery, tmp_path, f"dir={tmp_path}", "appendonly=yes")
    assert info(node, "aof_base_size") == len(commands)


async def test_no_ping_takes_a_replica_past_the_last_snapshot(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, "repl-timeout=600")
    replica, replica_address = await start_node(nursery, tmp_path)
    await call(replica_address, f"REPLICAOF {address.host} {address.port}")
    await until(lambda: replica.replication.link_up)
    replication = node.replication
    offset, period_ms = replication.offset, replication.settings.ping_period_ms
    replication.freeze()
    replication.tick(boottime_ms() + period_ms)
    assert replication.offset == offset
    replication.stay()
    replication.tick(boottime_ms() + 2 * period_ms)
    assert replication.offset > offset


@pytest.mark.parametrize("value", ["old", "outdated", "precious"], ids=["shorter", "as long", "a copy"])
async def test_a_single_file_does_not_silently_replace_a_log_without_a_manifest(
    nursery, tmp_path, caplog, value
):
    (logs := tmp_path / "appendonlydir").mkdir()
    (logs / "appendonly.aof.1.base.aof").write_bytes(precious := encode_command("SET", "k", "precious"))
    (tmp_path / "appendonly.aof").write_bytes(encode_command("SET", "k", value))
    await start_node(nursery, tmp_path, f"dir={tmp_path}", "appendonly=yes")
    assert precious in contents(logs)
    assert (".unlisted-1" in caplog.text) == (value != "precious")
    assert f"{MANIFEST} is missing" in caplog.text


async def test_a_log_that_is_turned_on_during_loading_starts_once(nursery, tmp_path, monkeypatch):
    first, address = await start_node(nursery, tmp_path)
    await pipeline(address, "SET old 1", "SAVE")
    load, states = StoredData._load, []

    async def load_and_switch(self, **options):
        loaded = await load(self, **options)
        await call(address._replace(port=self._config.integer("port")), "CONFIG SET appendonly yes")
        await until(lambda: not self._aof._jobs.running)
        states.append(self._aof.on)
        return loaded

    monkeypatch.setattr(StoredData, "_load", load_and_switch)
    second, address = await restarted(nursery, tmp_path, first)
    assert states == [False]
    await until(lambda: second.persistence.log.has_all and not second.persistence.log.rewriting)
    await call(address, "SET new 2")
    _, address = await restarted(nursery, tmp_path, second, "appendonly=yes")
    assert await call(address, "MGET old new") == [b"1", b"2"]
