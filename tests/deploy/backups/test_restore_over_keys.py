"""`restore --replace` and `--db` delete nothing for a backup that cannot be restored."""

from __future__ import annotations

from contextlib import AsyncExitStack, suppress
from functools import partial
from random import Random
from unittest.mock import Mock

import pytest
import trio

from client.call import call_ok, connect
from client.connection import NoAnswer
from client.topology import parse_info
from deploy.backups.backup import save
from deploy.backups.restore import RestoreWish, restore
from node.backups.cluster_state import ClusterState
from node.backups.restore_order import RestoreOrder
from node.engine.data.active_expiry import expire_keys
from tests.node.follow.clusters import LIBRARY
from tests.support.in_process import call, pipeline, start_node
from tests.support.layouts import UNSET, contents, start_layout
from tests.support.waiting import until

REPLACE = RestoreOrder(replaces=True)


async def failure_of(address, path, order, **wish) -> str:
    reporter = Mock()
    status = await trio.to_thread.run_sync(
        partial(restore, address, [path], None, reporter, wish=RestoreWish(order, **wish))
    )
    return reporter.failed.call_args.args[0] if status else ""


async def full_syncs(address) -> int:
    return int(parse_info(await call(address, "INFO stats"), address)["sync_full"])


@pytest.mark.parametrize("fault", ["checksum differs", "does not fit", "database 2"])
async def test_the_run_and_the_dry_run_refuse_before_they_delete(nursery, tmp_path, fault):
    _, old = await start_node(nursery, tmp_path)
    await pipeline(old, "SETRANGE large 6000000 x", "SELECT 2", "SET b 1")
    await save(old, tmp_path / "saved", Mock())
    if fault == "checksum differs":
        file = tmp_path / "saved" / "shard-1.rdb"
        file.write_bytes(file.read_bytes()[:-8] + bytes(8))
    settings = {"does not fit": ["maxmemory=5mb"], "database 2": ["databases=2"]}
    _, new = await start_node(nursery, tmp_path, *settings.get(fault, ()))
    await call(new, "SET mine 1")
    for order in (REPLACE, RestoreOrder(replaces=True, databases=frozenset({0, 2}))):
        for dry_run in (True, False):
            assert fault in await failure_of(new, tmp_path / "saved", order, dry_run=dry_run)
    assert await call(new, "KEYS *") == [b"mine"]


async def test_the_question_says_whether_a_failure_may_lose_the_old_keys(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    await pipeline(address, "SETRANGE large 6000000 x", "SELECT 1", "SET job 1")
    await save(address, tmp_path / "saved", Mock())

    async def warns(maxmemory, *databases):
        await call_ok(address, "CONFIG", "SET", "maxmemory", maxmemory)
        wish = RestoreWish(RestoreOrder(replaces=True, databases=frozenset(databases) or None))
        declines = Mock(return_value=False)
        await trio.to_thread.run_sync(
            partial(restore, address, [tmp_path / "saved"], None, Mock(), wish=wish, accepts=declines)
        )
        return any("they are lost" in each.text for each in declines.call_args.args[0])

    assert not await warns("0")
    assert not await warns("40mb")
    assert await warns("13mb")
    assert not await warns("13mb", 1)
    assert await warns("7mb", 1)  # another database fills the node
    assert not await warns("7mb", 2)  # it has no keys to lose


async def test_an_abandoned_restore_brings_back_keys_and_functions(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    await call_ok(address, "FUNCTION", "LOAD", LIBRARY)
    await call(address, "SET mine 1")
    async with connect(address) as link:
        await link.request("BACKUP", "RESTORE", "REPLACE")
        await link.request("BACKUP", "FINISH")
        assert node.engine.loading
    await until(lambda: not node.engine.loading)
    assert await pipeline(address, "GET mine", "FCALL f 0") == [b"1", 7]


async def test_replacing_needs_the_right_to_flush(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    lines = ("ACL SETUSER saver on >pw +backup", "AUTH saver pw", "BACKUP RESTORE REPLACE")
    assert (await pipeline(address, *lines))[-1].code == "NOPERM"


@pytest.mark.parametrize("number", [0, 1])
async def test_a_database_is_replaced_beside_another_in_the_same_slot(nursery, tmp_path, number):
    ours, only = await start_layout(nursery, tmp_path, UNSET, shards=1), frozenset({number})

    async def write(name):
        await pipeline(
            ours.address, f"SET {name} 0", f"SET {{db1}}{name} 0", "CLIENT PREFIX {db1}:", f"SET {name} 1"
        )

    await write("old")
    await save(ours.address, tmp_path / "saved", Mock())
    await write("new")
    before = await contents(ours)
    assert "add --replace" in await failure_of(ours.address, tmp_path / "saved", RestoreOrder(databases=only))
    assert not await failure_of(ours.address, tmp_path / "saved", RestoreOrder(replaces=True, databases=only))
    assert await contents(ours) == {
        key: value for key, value in before.items() if key[0] != number or b"old" in key[1]
    }


async def test_a_value_may_span_portions_of_the_rehearsal(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("deploy.backups.rehearsal.PORTION_BYTES", 0)
    monkeypatch.setattr("deploy.backups.decoding.READ_BYTES", 4_096)
    _, address = await start_node(nursery, tmp_path)
    fill = "for i = 1, 3000 do redis.call('hset', 'h', i, i) redis.call('zadd', 'z', i, i) end"
    await call_ok(address, "EVAL", fill, "0")
    await save(address, tmp_path / "saved", Mock())
    await call(address, "DEL h")
    assert not await failure_of(address, tmp_path / "saved", REPLACE)
    assert await pipeline(address, "HLEN h", "ZCARD z") == [3000, 3000]


@pytest.mark.extended
@pytest.mark.parametrize("is_full", [False, True])
async def test_an_abandoned_restore_of_one_database_deletes_only_for_memory(nursery, tmp_path, is_full):
    ours = await start_layout(nursery, tmp_path, UNSET, shards=1, replica=True)
    primary, replica = (node.engine for node in ours.nodes)
    await pipeline(ours.address, "SET {db1}page 1", "CLIENT PREFIX {db1}:", "SETRANGE job 4000000 x")
    await until(lambda: replica.keyspace.size(0) == 2)
    syncs_before = await full_syncs(ours.address)
    if is_full:
        await call_ok(
            ours.address, "CONFIG", "SET", "maxmemory", primary.keyspace.memory()["used_bytes"] + 99_999
        )

    async with connect(ours.address) as link:
        await link.request("BACKUP", "RESTORE", "REPLACE", "DB", "1")
        await link.request("BACKUP", "FILE", "partial")
        assert await link.request("BACKUP", "WRITE", b"REDIS0009\xfe\1\0\3new\1v") == b"OK"
    await until(lambda: not primary.loading and replica.keyspace.size(0) == primary.keyspace.size(0))
    old_keys = [] if is_full else [(1, b"job")]
    assert list(await contents(ours)) == [(0, b"{db1}page"), *old_keys]

    await call_ok(ours.address, "SET", "later", "1")
    await until(lambda: replica.keyspace.exists(0, b"later"))
    assert (await full_syncs(ours.address) > syncs_before) == is_full


@pytest.mark.extended
@pytest.mark.parametrize("number", [0, 1])
async def test_indexes_and_quotas_follow_the_keys_of_an_abandoned_restore(nursery, tmp_path, number):
    ours = await start_layout(nursery, tmp_path, UNSET, shards=1)
    await call_ok(ours.address, "NAMESPACE", "SET", "jobs", "DB", 1)
    ways_in = ("SELECT 0", "CLIENT PREFIX {db1}:")
    for way_in in ways_in:
        await pipeline(ours.address, way_in, "FT.CREATE i SCHEMA t TAG", "HSET a t x", "HSET {db1}b t x")

    async def figures():
        found = [(await pipeline(ours.address, each, "FT.SEARCH i @t:{x} LIMIT 0 0"))[1] for each in ways_in]
        return found, (await call(ours.address, "NAMESPACE STATS jobs"))[1][:2]

    before = await figures()
    assert before == ([[2], [2]], [b"keys", 2])
    await call_ok(ours.address, "BACKUP", "RESTORE", "REPLACE", "DB", number)

    async def is_as_before():
        return await figures() == before

    await until(is_as_before)


@pytest.mark.extended
async def test_an_index_is_restored_into_either_kind_of_database(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    for number in (0, 1):
        await pipeline(address, f"SELECT {number}", "FT.CREATE i SCHEMA t TAG", f"HSET key:{number} t x")

    for layout, ways_in in (
        (UNSET, ("SELECT 0", "CLIENT PREFIX {db1}:")),
        ("1", ("CLIENT PREFIX {db0}:", "SELECT 1")),
    ):
        await save(address, tmp_path / layout, Mock())
        address = (await start_layout(nursery, tmp_path, layout)).address
        assert await failure_of(address, tmp_path / layout, RestoreOrder()) == ""
        for number, way_in in enumerate(ways_in):
            found = await pipeline(address, way_in, "FT.SEARCH i * NOCONTENT")
            assert found == [b"OK", [1, b"key:%d" % number]], layout


async def test_a_database_that_may_not_fit_is_announced_and_evicts_no_other(nursery, tmp_path):
    _, old = await start_node(nursery, tmp_path)
    async with connect(old) as link:
        for number in range(120):
            await link.request("SET", number, Random(number).randbytes(100_000))
    await save(old, tmp_path / "saved", Mock())
    _, new = await start_node(
        nursery, tmp_path, "maxmemory=8mb", "maxmemory-policy=allkeys-random", "value-compression=yes"
    )
    await pipeline(new, "SELECT 1", *(f"SET job{number} 1" for number in range(50)))
    order, accepts = RestoreOrder(replaces=True, databases=frozenset({0})), Mock()
    status = await trio.to_thread.run_sync(
        partial(restore, new, [tmp_path / "saved"], None, Mock(), wish=RestoreWish(order), accepts=accepts)
    )
    assert (status, await pipeline(new, "SELECT 1", "DBSIZE")) == (1, [b"OK", 50])
    assert "compression cannot take the rest" in accepts.call_args.args[0][-1].text
    await call(new, "CONFIG SET maxmemory 2mb")
    assert "Nothing was changed" in await failure_of(new, tmp_path / "saved", REPLACE)


async def test_a_restored_key_that_expires_deletes_no_old_one_in_the_stream(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    node.engine.effects.activate()
    await call(address, "SET session old")
    async with connect(address) as link:
        await link.request("BACKUP", "RESTORE", "REPLACE")
        await link.request("BACKUP", "FILE", "short-lived")
        offset, expiry_ms = node.replication.offset, node.engine.now_ms + 100
        entry = b"\xfc" + expiry_ms.to_bytes(8, "little") + b"\0\7session\3new"
        assert await link.request("BACKUP", "WRITE", b"REDIS0009" + entry) == b"OK"
        await until(lambda: node.engine.now_ms > expiry_ms)
        expire_keys(node.engine.keyspace, 100_000)
        assert node.replication.offset == offset


@pytest.mark.parametrize("options", [(), ("DB", 1)])
async def test_a_shutdown_during_a_restore_saves_the_old_keys(tmp_path, options):
    async with AsyncExitStack() as links, trio.open_nursery() as until_it_ends:
        _, address = await start_node(until_it_ends, tmp_path, "save=3600 1")
        link = await links.enter_async_context(connect(address))
        await link.request("SET", "unsaved", 1)
        await link.request("BACKUP", "RESTORE", "REPLACE", *options)
        with suppress(NoAnswer):
            await call(address, "SHUTDOWN")
    assert b"unsaved" in (tmp_path / str(address.port) / "dump.rdb").read_bytes()


async def test_a_restore_names_the_default_user_that_it_leaves_open(nursery, tmp_path):
    (_, old), (_, new) = [await start_node(nursery, tmp_path) for _ in range(2)]
    await call(old, "ACL SETUSER default -keys")
    await save(old, tmp_path / "saved", Mock())
    for address in (old, new):
        reporter = Mock()
        assert await trio.to_thread.run_sync(restore, address, [tmp_path / "saved"], None, reporter) == 0
        assert ("+@all -keys" in str(reporter.note.call_args_list)) == (address == new)


async def test_a_backup_has_no_password_of_the_default_user(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path)
    await call(address, "ACL SETUSER default >one >two")
    state = ClusterState.from_aux(ClusterState.of(node.users, None).to_aux())
    assert (state.users, state.default_rules.count(">PASSWORD"), "#" in state.default_rules) == ({}, 1, False)


@pytest.mark.long
async def test_a_full_compressed_cache_takes_its_own_backup_beside_a_queue(nursery, tmp_path):
    settings = ("maxmemory=8mb", "maxmemory-policy=volatile-lru", "value-compression=yes")
    (_, address), rng = await start_node(nursery, tmp_path, *settings), Random(1)
    await pipeline(address, "SELECT 1", "RPUSH jobs a")
    for at in range(0, 20_000, 200):
        await pipeline(address, *(f"SET {at + n} {rng.randbytes(500).hex()} EX 9000" for n in range(200)))
    count = await call(address, "DBSIZE")
    assert 9_000 < count < 20_000
    await save(address, tmp_path / "saved", Mock())
    for order in (RestoreOrder(replaces=True, databases=frozenset({0})), REPLACE):
        assert not await failure_of(address, tmp_path / "saved", order)
        assert await call(address, "DBSIZE") == pytest.approx(count, rel=0.2)
