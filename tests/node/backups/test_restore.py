"""A restore takes the backup of a full node, and refuses data that does not fit."""

import pytest

from client.call import connect
from node.backups.restore import BadBackup, ShardRestore
from node.engine.data.rdb import SnapshotWriter
from node.engine.scripts.functions import functions_snapshot, library_codes
from tests.support.foreign_formats import snapshot, text
from tests.support.in_process import start_node
from tests.support.oracle import Ours

BACKUP = snapshot(*[b"\0" + text(b"v" * 50)] * 5_000)


def restored(policy: str, limit_bytes: int) -> Ours:
    ours = Ours()
    ours.engine.evictor.set_policy(policy)
    ours.engine.evictor.set_limit(limit_bytes)
    restore = ShardRestore(ours.engine, None)
    restore.begin_file("dump.rdb")
    restore.feed(BACKUP)
    restore.end_file()
    return ours


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-s3fifo"])
def test_a_backup_may_stand_a_little_above_maxmemory(policy: str) -> None:
    used_bytes = restored(policy, 0).engine.keyspace.memory()["used_bytes"]
    assert restored(policy, used_bytes - 1_000).engine.keyspace.size(0) == 5_000
    with pytest.raises(BadBackup, match="does not fit"):
        restored(policy, used_bytes * 9 // 10)


async def test_a_library_that_does_not_load_is_reported(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path)
    codes = [b"#!lua name=%b\nredis.register_function('f', function() end)" % name for name in (b"a", b"b")]
    async with connect(address) as client:
        await client.request("BACKUP", "RESTORE")
        for code in codes:
            shard = Ours()
            shard.call(b"FUNCTION", b"LOAD", code)
            await client.request("BACKUP", "FILE", "dump.rdb")
            await client.request("BACKUP", "WRITE", functions_snapshot(shard.engine))
        assert "name=b': ERR Function f already exists" in str(await client.request("BACKUP", "FINISH"))
        assert library_codes(node.engine) == []
        assert await client.request("BACKUP", "COMMIT") == b"OK"
    assert library_codes(node.engine) == codes[:1]


def test_the_owners_key_wins_over_a_stray_and_a_stray_fills_a_gap() -> None:
    def file(**values: bytes) -> bytes:
        ours, pieces = Ours(), []
        ours.pipeline([[b"SET", b"{b}" + name.encode(), value] for name, value in values.items()])
        writer = SnapshotWriter(ours.engine.keyspace, {}, limit_bytes=1 << 20)
        while writer.step(1 << 20):
            pieces.append(writer.take())
        return b"".join([*pieces, writer.take()])

    files = {((0, 8191),): file(both=b"owner"), ((8192, 16383),): file(both=b"stray", moved=b"stray")}
    ours = Ours()
    restore = ShardRestore(ours.engine, None)
    for strays, moved in ((False, None), (True, b"stray")):
        for chosen, content in zip(reversed(files) if strays else files, files.values(), strict=True):
            restore.begin_file("dump.rdb", chosen, strays=strays)
            restore.feed(content)
        restore.end_file()
        assert ours.value(b"MGET", b"{b}both", b"{b}moved") == [b"owner", moved]
    assert (restore.restored.keys, restore.restored.duplicates) == (2, 1)
