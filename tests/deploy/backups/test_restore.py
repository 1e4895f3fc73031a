"""A restore brings every key of a good backup, and nothing of a bad one."""

from __future__ import annotations

import hashlib
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.errors import Failed
from client.resp import ErrorReply
from client.topology import Address
from deploy.backups import restore as module
from deploy.backups.backup import save
from deploy.backups.backup_files import BackupSource, SnapshotFile, find_source
from deploy.backups.restore import fill, restore
from node.backups.primaries import open_all
from node.snapshots.disk import Files
from tests.support.in_process import HANG_UP, call, pipeline, start_node, start_scripted
from tests.support.manifests import WHOLE
from tests.support.views import node_views
from tests.support.waiting import until

BUSY = ErrorReply("TRYAGAIN no lease")


@pytest.fixture
async def emptied(nursery, tmp_path):
    """The address of an empty node, whose two keys are in `tmp_path / "backup"`."""
    _, address = await start_node(nursery, tmp_path, "databases=2")
    await pipeline(address, "SET a 1", "SELECT 1", "SET b 2")
    await save(address, tmp_path / "backup", Mock())
    await call(address, "FLUSHALL")
    return address


async def test_a_backup_goes_into_an_empty_node_only(emptied, tmp_path, monkeypatch):
    monkeypatch.setattr(module, "PIECE_BYTES", 16)
    reporter = Mock()
    run = partial(trio.to_thread.run_sync, restore, emptied, [tmp_path / "backup"], None, reporter)
    assert await run() == 0
    reporter.note.assert_called_once_with(f"restored 2 keys from {tmp_path / 'backup'} into 1 shard")
    parts = [each.args[1] for each in reporter.progress.call_args_list if len(each.args) > 1]
    assert (parts[0], parts[-1]) == (64 / find_source([tmp_path / "backup"]).parts[0].size_bytes, 1)
    await call(emptied, "SET a newer")
    assert await run() == 1
    reporter.failed.assert_called_once()
    assert await pipeline(emptied, "GET a", "SELECT 1", "GET b") == [b"newer", b"OK", b"2"]


async def test_a_restore_defines_the_namespaces_that_are_missing(nursery, tmp_path):
    _, source = await start_node(nursery, tmp_path)
    lines = ("jobs PREFIX ü;' EVICT no", "kept DB 1", "large DB 2 MAXMEMORY 1gb")
    await pipeline(source, *(f"NAMESPACE SET {each}" for each in lines))
    await save(source, tmp_path / "backup", Mock())
    _, target = await start_node(nursery, tmp_path, "maxmemory=10mb", "namespace=kept DB 3")
    kept = await call(target, "NAMESPACE LIST")
    await fill(target, find_source([tmp_path / "backup"]), reporter := Mock())
    assert await call(target, "NAMESPACE LIST") == (await call(source, "NAMESPACE LIST"))[:2] + kept
    assert f"NAMESPACE SET {lines[2]} fails" in reporter.note.call_args_list[1].args[0]


async def test_keys_that_expired_since_the_backup_are_not_missing(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    for ttl_ms in (100, 1_000, 10_000):  # a busy machine takes longer to begin the backup
        await pipeline(address, "SET stays 1", f"SET expires 1 PX {ttl_ms}")
        if (await save(address, tmp_path / f"backup-{ttl_ms}", Mock())).keys == 2:
            break

    async def expired():
        return not await call(address, "EXISTS expires")

    await until(expired)
    await call(address, "FLUSHALL")
    await fill(address, find_source([tmp_path / f"backup-{ttl_ms}"]), reporter := Mock())
    assert reporter.note.call_args.args[0].endswith("; 1 had expired")
    assert await call(address, "KEYS *") == [b"stays"]


@pytest.mark.parametrize(
    ("shard", "databases", "text"),
    [
        ({"keys": 3}, 2, "3 keys, but 2"),
        ({"keys": 1}, 2, "1 keys, but 2"),
        ({"sha256": "0" * 64}, 2, "shard-"),
        ({}, 3, "database 2,"),
    ],
)
async def test_a_backup_that_does_not_add_up_leaves_the_node_empty(emptied, tmp_path, shard, databases, text):
    source = find_source([tmp_path / "backup"])
    known = replace(source.parts[0].known, **shard)
    manifest = replace(source.manifest, shards=(known,), databases=databases)
    with pytest.raises(Failed, match=text):
        await fill(
            emptied, BackupSource("backup", (replace(source.parts[0], known=known),), manifest), Mock()
        )

    async def is_empty():
        return await call(emptied, "DBSIZE") == 0

    await until(is_empty)


@pytest.fixture
async def shards(nursery, tmp_path, monkeypatch):
    """Restores into two scripted primaries. Arguments: the second one's first replies, by command."""

    def answer(number, replies, command):
        word = command.split()[1]
        run.received[number].append(word)
        usual = {"slots": WHOLE.shards[number].slots, "database-count": 16, "keys": 7, "expired": 0}
        return replies[word].pop(0) if replies.get(word) else usual

    async def run(**second):
        addresses = [
            await start_scripted(nursery, partial(answer, *each)) for each in enumerate(({}, second))
        ]
        opened = []

        async def find_primaries(_):
            opened.extend(await open_all(addresses))
            return opened[-2:]

        monkeypatch.setattr(module, "find_primaries", find_primaries)
        known = [replace(shard, sha256=hashlib.sha256(b"data").hexdigest()) for shard in WHOLE.shards]
        parts = tuple(SnapshotFile(tmp_path / "part", 4, Files(), shard) for shard in known)
        try:
            await fill(addresses[0], BackupSource("backup", parts), Mock())
        finally:
            assert not any(each.connection.usable for each in opened)

    run.received = ([], [])
    monkeypatch.setattr(module.Announcement, "begin", AsyncMock())  # they have neither replicas nor files
    monkeypatch.setattr(module, "_until_whole", AsyncMock())
    (tmp_path / "part").write_bytes(b"data")
    for name, value in (("RETRY_INTERVAL_S", 0), ("POLL_INTERVAL_S", 0)):
        monkeypatch.setattr(module, name, value)
    return run


async def test_each_primary_gets_its_own_file_and_a_busy_one_is_asked_again(shards):
    await shards(RESTORE=[BUSY], COMMIT=[BUSY])
    words = ["RESTORE", "RESTORE", "FILE", "WRITE", "FINISH", "COMMIT"]
    assert shards.received == (words, [*words, "COMMIT"])


@pytest.mark.parametrize(
    ("word", "reply", "text"),
    [
        ("RESTORE", {"slots": "9000-16383"}, "have no primary.*gave up"),
        ("RESTORE", ErrorReply("ERR not empty"), "not empty"),
        ("WRITE", ErrorReply("OOM full"), "full"),
        ("WRITE", HANG_UP, "empty again"),
        ("COMMIT", BUSY, "Other shards may have their part"),
    ],
)
async def test_no_primary_commits_unless_all_have_their_part(shards, monkeypatch, word, reply, text):
    monkeypatch.setattr(module, "TRY_FOR_S", 0)
    with pytest.raises(Failed, match=text):
        await shards(**{word: [reply]})
    assert word == "COMMIT" or "COMMIT" not in shards.received[0]


@pytest.mark.parametrize("loading_polls", [2, 100])
def test_a_restore_waits_for_the_replicas_or_says_that_they_lack_it(tmp_path, monkeypatch, loading_polls):
    views = node_views([Address("127.0.0.1", port) for port in range(1, 5)])
    whole = {view.address: view for view in views}
    loading = whole | {views[3].address: replace(views[3], loading=True)}
    poll = AsyncMock(side_effect=[("silent", loading)] * loading_polls + [(views[0], whole)])
    for name, value in (("discover", poll), ("_fill", AsyncMock(return_value=[])), ("SYNC_S", 1)):
        monkeypatch.setattr(module, name, value)
    monkeypatch.setattr(trio, "run", partial(trio.run, clock=trio.testing.MockClock(autojump_threshold=0)))
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0009\xff" + bytes(8))
    assert restore(views[0].address, [tmp_path / "dump.rdb"], None, reporter := Mock()) == 0
    assert (reporter.progress.call_count, reporter.note.called) == (
        (2, False) if loading_polls == 2 else (6, True)
    )


@pytest.mark.parametrize(("epoch", "keys", "fails"), [(1, 0, False), (2, 7, False), (2, 0, True)])
def test_a_restore_fails_if_a_replica_without_the_data_took_over(epoch, keys, fails):
    view = node_views([Address("127.0.0.1", port) for port in range(1, 5)])[0]
    views = [replace(view, keys=keys, info={"grapevine_shard_epoch": str(epoch)})]
    with pytest.raises(Failed, match="0 of 7 keys") if fails else nullcontext():
        module._Filled(epoch=1, slot=0, keys=7).check(views)
