"""Keys keep their databases and names across every border. A real Redis has what each side must show."""

from __future__ import annotations

import os
from itertools import product
from random import Random
from unittest.mock import Mock

import pytest

from client.call import call_ok
from deploy.backups.backup import save
from deploy.backups.backup_files import find_source
from deploy.backups.decoding import exported
from deploy.backups.restore import fill
from node.follow.names import Names
from node.follow.positions import Copied, LastCheckpoint, Positions
from tests.node.follow.clusters import Peer, run, until_reply
from tests.support.in_process import pipeline
from tests.support.layouts import GROUP, LAYOUTS, UNSET, contents, start_layout, writes
from tests.support.peers import SYSTEM, needs

pytestmark = [pytest.mark.slow, pytest.mark.oracle, needs(SYSTEM)]

ACROSS_DATABASES = (
    ("SELECT 1", "SET s1 1", "MOVE s1 2", "SET s2 2", "COPY s2 s3 DB 0 REPLACE"),
    ("SELECT 1", "FLUSHDB", "SET s1 after"),
    ("FLUSHDB", "SET s1 after"),
    ("SWAPDB 1 2",),
    ("FLUSHALL", "SET s1 after"),
)


# Each layout is once the source or the target. GRAPEVINE_ALL_LAYOUTS=1 tries all pairs.
PAIRS = [("1", "0 2 15"), (UNSET, "0 1"), ("none", GROUP)]
if os.environ.get("GRAPEVINE_ALL_LAYOUTS"):
    PAIRS = list(product(LAYOUTS, repeat=2))
FOLLOWERS = sorted({first for first, _ in PAIRS} - {GROUP})


async def assert_copied(redis, *chain):
    expected = await contents(redis)
    for each in chain:
        await each.caught_up()
        assert await contents(each) == expected


@pytest.mark.long
@pytest.mark.parametrize("layout", FOLLOWERS)
async def test_following_into_a_cluster_and_on_into_a_group(nursery, tmp_path, layout):
    rng, cluster = Random(layout), await start_layout(nursery, tmp_path, layout)
    group, whole = await start_layout(nursery, tmp_path, GROUP), cluster.nodes[0].engine.database_layout.whole
    with Peer(SYSTEM) as redis:
        await pipeline(redis.address, *writes(rng, 40, whole))
        await run(cluster.address, f"FOLLOW START {redis.address}")
        await cluster.caught_up()
        await run(group.address, f"FOLLOW START {cluster.address}")
        await assert_copied(redis, cluster, group)

        syncs = cluster.full_syncs(), group.full_syncs()
        await pipeline(redis.address, *writes(rng, 300, whole))
        await assert_copied(redis, cluster, group)
        assert (cluster.full_syncs(), group.full_syncs()) == syncs


@pytest.mark.long
async def test_commands_on_whole_databases_leave_the_others_alone(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.follow.source_link.RETRY_MS_MAX", 50)
    cluster = await start_layout(nursery, tmp_path, UNSET)
    with Peer(SYSTEM) as redis:
        await run(cluster.address, f"FOLLOW START {redis.address}")
        for lines in (writes(Random(1), 10, ()), *ACROSS_DATABASES):
            await pipeline(redis.address, *lines)
            await assert_copied(redis, cluster)


@pytest.mark.extended
@pytest.mark.parametrize("names_max", [0, 1000])
async def test_a_follower_gets_the_names_of_flushed_keys_or_a_full_sync(
    nursery, tmp_path, monkeypatch, names_max
):
    monkeypatch.setattr("node.follow.source_link.RETRY_MS_MAX", 50)
    monkeypatch.setattr("node.replication.shared_flushes.NAMES_MAX", names_max)
    cluster = await start_layout(nursery, tmp_path, UNSET, shards=1)
    group = await start_layout(nursery, tmp_path, GROUP)
    for prefix in ((), ("CLIENT PREFIX {db1}:",), ("CLIENT PREFIX {db2}:",)):
        await pipeline(cluster.address, *prefix, "SET a 1")
    await run(group.address, f"FOLLOW START {cluster.address}")
    await assert_copied(cluster, group)

    full_sync_count = group.full_syncs()
    await pipeline(cluster.address, "FLUSHDB", "CLIENT PREFIX {db1}:", "FLUSHDB")
    await assert_copied(cluster, group)
    assert len(await contents(group)) == 1
    assert (group.full_syncs() == full_sync_count) == (names_max > 0)


@pytest.mark.extended
@pytest.mark.parametrize("pair", PAIRS, ids=str)
async def test_a_dump_a_backup_and_an_export_lead_back_to_redis(nursery, tmp_path, pair):
    with Peer(SYSTEM) as redis:
        await pipeline(redis.address, *writes(Random(str(pair)), 60, ()))
        expected = await contents(redis)
        _, (_, directory) = await pipeline(redis.address, "SAVE", "CONFIG GET dir")
        source = find_source([tmp_path / directory.decode() / "dump.rdb"])
        for shards, layout in enumerate(pair, 2):
            ours = await start_layout(nursery, tmp_path, layout, shards=shards)
            await fill(ours.address, source, Mock())
            assert await contents(ours) == expected
            await run(ours.address, "ACL SETUSER shopkeeper on >secret")
            await save(ours.address, tmp_path / str(shards), Mock())
            source = find_source([tmp_path / str(shards)])

    found, files = {}, [tmp_path / part.path.name for part in source.parts]
    for part, file in zip(source.parts, files, strict=True):
        file.write_bytes(b"".join(exported(part)))
        assert b"shopkeeper" not in file.read_bytes()
        with Peer(SYSTEM, "--dir", str(tmp_path), "--dbfilename", file.name) as redis:
            await until_reply(redis, "INFO persistence", b"\nloading:0")
            found |= await contents(redis)
    assert found == expected
    for address in ours.addresses:
        await run(address, "FLUSHALL")
    await fill(ours.address, find_source(files), Mock())
    assert await contents(ours) == expected


@pytest.mark.extended
async def test_a_group_follows_a_change_of_kind(nursery, tmp_path):
    cluster = await start_layout(nursery, tmp_path, "0 1", shards=1)
    group = await start_layout(nursery, tmp_path, GROUP)
    await run(group.address, f"FOLLOW START {cluster.address}")
    await group.caught_up()
    await run(cluster.address, "GRAPEVINE CONFIG SET spread-databases 0")
    await pipeline(cluster.address, "CLIENT PREFIX {db1}:", "RPUSH jobs a")
    await group.caught_up()
    assert list(await contents(group)) == [(1, b"jobs")]


@pytest.mark.extended
async def test_between_clusters_a_database_needs_the_same_kind(nursery, tmp_path):
    old, new = [await start_layout(nursery, tmp_path, each, shards=1) for each in (UNSET, "0 1")]
    await pipeline(old.address, "CLIENT PREFIX {db1}:", "RPUSH jobs a")
    await run(new.address, f"FOLLOW START {old.address}")
    await new.reports("must be whole: run grapevine config set spread-databases 0")
    await call_ok(new.address, "GRAPEVINE", "CONFIG", "SET", "spread-databases", "0")
    await assert_copied(old, new)


async def test_migrate_sends_the_name_that_its_client_uses(nursery, tmp_path):
    ours = await start_layout(nursery, tmp_path, UNSET, shards=1)
    with Peer(SYSTEM) as redis:
        await pipeline(
            ours.address, "CLIENT PREFIX {db1}:", "SET cart 3", f"MIGRATE 127.0.0.1 {redis.port} cart 2 60000"
        )
        assert (list(await contents(redis)), await contents(ours)) == ([(2, b"cart")], {})


def test_a_group_does_not_continue_a_copy_with_stored_names():
    names, last = Names(source_whole=frozenset({1, 2})), LastCheckpoint()
    words = Positions(1, [Copied(1, "h", "host:1", 5, 0, 0, names.label)]).checkpoint(with_layout=True)
    for checkpoint, continues in ((words, True), (words[:7], False)):  # the second is as 0.8 wrote it
        last.note(checkpoint, 0)
        assert names.can_continue(last.positions(1, 0).groups[0].names) == continues
