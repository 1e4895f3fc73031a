"""A restore takes the backup of a full node, and refuses data that does not fit."""

import pytest

from node.backups.restore import BadBackup, ShardRestore
from tests.support.foreign_formats import snapshot, text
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
