"""`restore --missing-only` adds the keys that a cluster lacks, and changes nothing else."""

from __future__ import annotations

from functools import partial
from random import Random
from unittest.mock import Mock

import pytest
import trio

from client.call import call_ok, connect
from client.resp import encode_command
from deploy.backups import key_client, missing_keys
from deploy.backups.backup import save
from deploy.backups.key_client import KeyClient
from deploy.backups.missing_keys import restore_missing
from foundation.slots import slot_of
from node.backups.restore_order import INTO_EMPTY, RestoreOrder
from node.engine.commands.dump import known_to_memcached
from node.engine.data.digest import digest
from tests.node.follow.clusters import ask, run
from tests.support.in_process import call, pipeline, start_node
from tests.support.layouts import DATABASES, GROUP, UNSET, contents, start_layout, writes
from tests.support.module_values import SAMPLES
from tests.support.waiting import until


async def bring_back(address, path, glob=b"*", order=INTO_EMPTY, **more):
    """The exit status and the last line."""
    reporter = Mock()
    status = await trio.to_thread.run_sync(
        partial(restore_missing, address, [path], None, reporter, glob=glob, order=order, **more)
    )
    return status, (reporter.failed if status else reporter.note).call_args.args[0]


@pytest.fixture
def saved(tmp_path):
    return tmp_path / "saved"


@pytest.fixture
async def emptied(nursery, tmp_path, saved):
    """The address of an empty node, whose keys user:0 to user:9 and `other` are saved."""
    _, address = await start_node(nursery, tmp_path)
    await pipeline(address, "SET other 1", *(f"SET user:{n} {n}" for n in range(10)))
    await save(address, saved, Mock())
    await call(address, "FLUSHALL")
    return address


def before_restore(monkeypatch, action):
    """Runs `action` once, when the tool has found keys to be missing."""
    restore, pending = KeyClient.restore, [action]

    async def delayed(client, keys):
        while pending:
            await pending.pop()()
        return await restore(client, keys)

    monkeypatch.setattr(KeyClient, "restore", delayed)


async def test_only_missing_keys_that_match_come_back(emptied, saved, monkeypatch):
    await call(emptied, "RPUSH user:1 newer")
    dry = await bring_back(emptied, saved, b"user:*", dry_run=True)
    assert (dry, await call(emptied, "DBSIZE")) == ((0, "would restore 9 keys; 1 already there"), 1)

    before_restore(monkeypatch, lambda: call(emptied, "SET user:2 meanwhile"))
    assert await bring_back(emptied, saved, b"user:*") == (0, "restored 8 keys; 2 already there")
    found = await pipeline(emptied, "MGET user:0 user:2 other", "LPOP user:1 0", "DBSIZE")
    assert found == [[b"0", b"meanwhile", None], [], 10]
    assert await bring_back(emptied, saved, b"user:*") == (0, "restored 0 keys; 10 already there")
    assert await bring_back(emptied, saved, b"users") == (0, f"no key of {saved} matches")


async def test_every_kind_of_value_comes_back_as_it_was(nursery, tmp_path, saved):
    node, address = await start_node(nursery, tmp_path)
    lines = [line.replace("@", name) for name, sample in SAMPLES.items() for line in sample.build(20)]
    lines += ["HSET h a 1 b 2", "HEXPIRE h 9000 FIELDS 1 a", "SET tagged 1 EX 9000 TAGS 1 t", "PFADD p a"]
    await run(address, *lines, "SETRANGE large 3000000 x", "SET soon 1")
    await pipeline(address, *writes(Random(1), 100, DATABASES))
    payload = await call(address, "DUMP soon")
    for name in (b"", b"\xff\0\r\n"):
        await call_ok(address, "RESTORE", name, 0, payload, "IDLETIME", 7, "IDLETIME", 9, "IDLETIME", 0)
    await call(address, "DEL soon")
    await save(address, saved, Mock())
    before = digest(node.engine.keyspace)

    await call(address, "FLUSHALL")
    assert await bring_back(address, saved, b"\xff\0*") == (0, "restored 1 key")
    assert known_to_memcached(node.engine.keyspace, 0, b"\xff\0\r\n") == (7, 9)
    assert (await bring_back(address, saved))[0] == 0
    assert digest(node.engine.keyspace) == before

    await call(address, "INVALIDATE GONE t")
    assert await bring_back(address, saved, b"tagged") == (0, "restored 0 keys; 1 expired or invalidated")


async def test_a_key_keeps_its_time_of_expiry(emptied, tmp_path, monkeypatch):
    await pipeline(emptied, "SET short 1 EX 100", "SET long 1 EX 9000")
    expiry_ms = await call(emptied, "PEXPIRETIME long")
    await save(emptied, tmp_path / "later", Mock())
    await call(emptied, "FLUSHALL")
    monkeypatch.setattr(missing_keys, "time", Mock(time=lambda: expiry_ms / 1000 - 1))
    assert await bring_back(emptied, tmp_path / "later") == (0, "restored 1 key; 1 expired or invalidated")
    assert await pipeline(emptied, "PEXPIRETIME long", "DBSIZE") == [expiry_ms, 1]


@pytest.mark.extended
async def test_clients_find_the_keys_in_any_layout_of_databases(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await pipeline(address, *writes(Random(2), 100, DATABASES))
    expected = await contents(Mock(address=address))
    for layout, shards in ((UNSET, 3), ("1", 2), (GROUP, 1), ("0 2 15", 1)):
        await save(address, tmp_path / layout, Mock())
        ours = await start_layout(nursery, tmp_path, layout, shards=shards)
        address = ours.address
        only = RestoreOrder(databases=frozenset({1}))
        assert (await bring_back(address, tmp_path / layout, b"[sl]*", only))[0] == 0
        assert set(await contents(ours)) == {(1, name) for n, name in expected if n == 1 and name[0] in b"sl"}
        assert (await bring_back(address, tmp_path / layout))[0] == 0
        assert await contents(ours) == expected


async def test_a_damaged_backup_or_a_missing_database_changes_nothing(nursery, emptied, tmp_path, saved):
    file = saved / "shard-1.rdb"
    file.write_bytes(file.read_bytes().replace(b"user:5", b"user:x"))
    assert "checksum differs" in (await bring_back(emptied, saved))[1]
    assert await call(emptied, "DBSIZE") == 0

    await pipeline(emptied, "SET a 1", "SELECT 3", "SET b 1")
    await save(emptied, tmp_path / "wide", Mock())
    _, narrow = await start_node(nursery, tmp_path, "databases=2")
    assert "has no database 3" in (await bring_back(narrow, tmp_path / "wide"))[1]
    assert await bring_back(narrow, tmp_path / "wide", b"a") == (0, "restored 1 key")


async def test_keys_that_do_not_fit_are_named_and_come_with_the_next_run(nursery, tmp_path, saved):
    _, address = await start_node(nursery, tmp_path, "maxmemory-policy=noeviction")
    await pipeline(address, "SETRANGE large 2000000 x", "SET small 1")
    await save(address, saved, Mock())

    await pipeline(address, "DEL small", "CONFIG SET maxmemory 1")
    status, text = await bring_back(address, saved)
    assert status == 1
    assert all(part in text for part in ("1 already there; 1 refused. ", "small", "OOM")), text

    await pipeline(address, "DEL large", "CONFIG SET maxmemory 0", "CONFIG SET proto-max-bulk-len 1mb")
    status, text = await bring_back(address, saved)
    assert (status, text.startswith("restored 1 key; 1 refused"), "proto-max" in text) == (1, True, True)

    await call(address, "CONFIG SET proto-max-bulk-len 512mb")
    assert await bring_back(address, saved) == (0, "restored 1 key; 1 already there")


async def test_a_name_that_the_cluster_reserves_does_not_stop_the_others(nursery, tmp_path, saved):
    _, address = await start_node(nursery, tmp_path)
    await call(address, "MSET {db1}:taken 1 plain 2")
    await save(address, saved, Mock())

    ours = await start_layout(nursery, tmp_path, "0", shards=1)
    status, text = await bring_back(ours.address, saved)
    assert status == 1
    assert text.startswith("restored 1 key; 1 refused")
    assert "reserved for database 1" in text
    assert list(await contents(ours)) == [(0, b"plain")]


async def test_an_interrupted_run_is_finished_by_the_next(emptied, saved, monkeypatch):
    monkeypatch.setattr(missing_keys, "BATCH_KEYS", 4)
    restore, batches = KeyClient.restore, []

    async def interrupted(client, keys):
        batches.append(keys)
        if len(batches) == 2:
            raise KeyboardInterrupt
        return await restore(client, keys)

    monkeypatch.setattr(KeyClient, "restore", interrupted)
    status, text = await bring_back(emptied, saved)
    assert (status, "(restored 4 keys)" in text) == (130, True)
    assert await bring_back(emptied, saved) == (0, "restored 7 keys; 4 already there")


async def test_a_replica_and_a_user_without_the_command_are_refused_at_once(
    nursery, emptied, tmp_path, saved
):
    _, replica = await start_node(nursery, tmp_path, f"replicaof=127.0.0.1 {emptied.port}")
    assert "use the address of its primary" in (await bring_back(replica, saved))[1]
    await call(emptied, "ACL SETUSER default resetkeys ~user:*")
    assert (await bring_back(emptied, saved))[1].startswith("restored 10 keys; 1 refused")
    await pipeline(emptied, "DEL user:1", "ACL SETUSER default -restore")
    assert "no permissions to run" in (await bring_back(emptied, saved))[1]


@pytest.mark.extended
async def test_it_goes_on_through_a_failover_without_a_full_sync(
    nursery, emptied, tmp_path, saved, monkeypatch
):
    monkeypatch.setattr(key_client, "RETRY_S", 0.01)
    ours = await start_layout(nursery, tmp_path, UNSET, shards=2, replica=True)
    old, new = ours.nodes[0], ours.nodes[2]

    async def fail_over():
        await call_ok(ours.addresses[2], "CLUSTER", "FAILOVER")
        await until(lambda: old.is_replica and old.replication.link_up)

    before_restore(monkeypatch, fail_over)
    assert await bring_back(ours.address, saved) == (0, "restored 11 keys")
    await until(lambda: digest(old.engine.keyspace) == digest(new.engine.keyspace))
    assert b"sync_full:0" in await call(ours.addresses[2], "INFO stats")


@pytest.mark.extended
async def test_a_slot_that_moves_key_by_key_is_saved_and_restored(nursery, tmp_path, saved):
    ours = await start_layout(nursery, tmp_path, UNSET, shards=2)
    (source, target), slot = ours.addresses, slot_of(b"{b}")
    await run(source, "MSET {b}stays 1 {b}moved 2 {b}newer 3")
    await run(target, f"CLUSTER SETSLOT {slot} IMPORTING {ours.nodes[0].service.id}")
    await run(source, f"CLUSTER SETSLOT {slot} MIGRATING {ours.nodes[1].service.id}")
    await run(source, f"MIGRATE 127.0.0.1 {target.port} {{b}}moved 0 5000")
    await save(source, saved, Mock())

    await ask(source, "DEL", "{b}stays", "{b}newer")
    await pipeline(target, "ASKING", "DEL {b}moved", "ASKING", "SET {b}newer 4")
    assert await bring_back(source, saved) == (0, "restored 2 keys; 1 already there")
    async with connect(target) as link:
        words = ("MGET", "{b}stays", "{b}moved", "{b}newer")
        assert (await link.pipeline([encode_command("ASKING"), encode_command(*words)]))[1] == [
            b"1",
            b"2",
            b"4",
        ]
