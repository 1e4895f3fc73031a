"""A restored cluster has the keys of a half-moved slot that clients could read, and no deleted one."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from client.topology import Address
from deploy.backups.backup import save
from deploy.backups.backup_files import find_source
from deploy.backups.restore import fill
from foundation.slots import slot_of
from node.backups.manifest import MANIFEST, ShardFile
from node.backups.strays import judge_strays, stray_facts
from tests.node.cluster.parts import members
from tests.support.in_process import call, pipeline, start_node
from tests.support.waiting import until

SLOT = slot_of(b"k")


def reply(shard, counts, importing=(), targets=None):
    facts = stray_facts(counts, importing, targets or {}).items()
    return {"shard": shard} | {
        name.decode(): each if isinstance(each, int) else each.decode() for name, each in facts
    }


def judged(*replies):
    parts = [ShardFile("f", "", "0-9", 7, 0, "", 9, each["shard"], "", 1, "", 0) for each in replies]
    return [(each.stray_ranges, each.unreachable_keys) for each in judge_strays(parts, replies)]


def test_a_stray_is_reachable_only_where_both_marks_lead():
    owner = reply("a", {}, targets={11: "b", 12: "b"})
    target, third = reply("b", {11: 1, 12: 2, 13: 4}, {11, 13}), reply("c", {11: 8}, {11})
    assert judged(owner, target, third) == [((), 0), (((11, 11),), 6), ((), 8)]


def test_all_strays_are_taken_if_a_primary_reports_no_marks():
    assert judged({"shard": "old"}, reply("b", {11: 1})) == [(((10, 16383),), 0)] * 2


@pytest.mark.slow
@pytest.mark.extended
async def test_a_key_that_was_deleted_after_its_move_was_called_off_stays_deleted(nursery, tmp_path):
    async with members(tmp_path) as cluster:
        owner, target = await cluster.add(), await cluster.add()
        address = Address("127.0.0.1", owner.port)
        await cluster.acquainted()
        await target.call("CLUSTER", "ADDSLOTS", "0")
        await call(address, "CLUSTER ADDSLOTSRANGE 1 16383")
        await until(lambda: owner.cluster.health.ok and target.cluster.health.ok)
        assert await target.call("CLUSTER", "SETSLOT", str(SLOT), "IMPORTING", owner.id) == b"OK"
        assert (
            await pipeline(
                address,
                "MSET {k}stays 1 {k}moves 2",
                f"CLUSTER SETSLOT {SLOT} MIGRATING {target.id}",
                f"MIGRATE 127.0.0.1 {target.port} {{k}}moves 0 30000",
            )
            == [b"OK"] * 3
        )
        moving = await save(address, tmp_path / "moving", Mock())
        assert await pipeline(address, f"CLUSTER SETSLOT {SLOT} STABLE", "DEL {k}moves") == [b"OK", 0]
        await save(address, tmp_path / "called off", Mock())

    async def restored(*paths):
        _, empty = await start_node(nursery, tmp_path)
        await fill(empty, find_source(paths), reporter := Mock())
        warnings = [text for each in reporter.note.call_args_list if "warning" in (text := each.args[0])]
        return await call(empty, "MGET {k}stays {k}moves"), "".join(warnings)

    assert await restored(tmp_path / "moving") == ([b"1", b"2"], "")
    values, warning = await restored(tmp_path / "called off")
    assert values == [b"1", None]
    assert "leaves out 1 keys of shard-1.rdb" in warning
    assert await restored(*(tmp_path / "called off").glob("*.rdb")) == ([b"1", b"2"], "")

    older = replace(moving, shards=tuple(replace(each, imported_slots=None) for each in moving.shards))
    (tmp_path / "moving" / MANIFEST).unlink()
    (tmp_path / "moving" / MANIFEST).write_text(older.to_text())
    values, warning = await restored(tmp_path / "moving")
    assert values == [b"1", b"2"]
    assert "deleted at the owner is back" in warning
