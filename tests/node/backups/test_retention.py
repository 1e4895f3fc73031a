"""Which backups stay on a node's disk."""

import hashlib
import os
from pathlib import Path

import pytest

from client.call import call
from node.backups.backup_store import BackupStore
from node.backups.kept import take_inventory
from node.backups.local_backup import make_kept
from node.backups.schedule import expendable, name_of
from node.backups.scheduler import Scheduler
from node.config.backup_parameters import Window, parse_window
from node.config.config import Config
from node.engine.memory.crc64 import crc64
from node.snapshots.disk import Files
from tests.node.follow.clusters import start_ours
from tests.node.persistence.recorded_files import RecordedFiles
from tests.support.in_process import start_node
from tests.support.manifests import WHOLE

SNAPSHOT = b"data" + crc64(b"data", 0).to_bytes(8, "little")
DAYS = [f"automatic-2027-01-0{day}" for day in (2, 3, 1)]
MANIFEST = WHOLE.to_text()


@pytest.mark.parametrize(("keep", "days"), [(0, "12"), (1, "12"), (2, "1"), (3, ""), (35, "")])
def test_retention_never_deletes_the_newest_backup_or_a_manual_one(keep, days):
    found = expendable(keep, ["a", *DAYS, "before-automatic-upgrade"])
    assert sorted(found) == [f"automatic-2027-01-0{day}" for day in days]


def test_a_window_of_one_hour_may_begin_at_any_minute():
    assert parse_window("23:30-00:30") == Window(23 * 60 + 30, 60)


@pytest.fixture
def store(tmp_path):
    return BackupStore(tmp_path / "backups", Files())


def make(store, name, manifest=MANIFEST):
    store.begin(name).write_bytes(SNAPSHOT)
    store.seal(name, manifest)


def test_a_failed_attempt_is_no_backup_and_does_not_block_the_next(store):
    part = store.begin("daily")
    part.write_bytes(b"half")
    part.with_name("manifest.json").write_text(MANIFEST)
    assert store.names() == []
    assert list(store.begin("daily").parent.iterdir()) == []
    make(store, "daily")
    assert (store.manifests()["daily"], store.part("daily").read_bytes()) == (MANIFEST, SNAPSHOT)


def test_a_backup_that_the_node_may_not_read_hides_no_other(store, tmp_path, monkeypatch):
    for name in ("closed", "open"):
        make(store, name)
    for path in (tmp_path, tmp_path / "backups", tmp_path / "backups/open"):
        path.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    Path("backups/closed").chmod(0)

    user = os.geteuid()
    os.seteuid(user or 65534)  # root reads everything
    try:
        assert BackupStore(Path("backups"), Files()).names() == ["open"]
    finally:
        os.seteuid(user)
        Path("backups/closed").chmod(0o700)


def test_only_drop_deletes_a_backup_and_only_the_named_one(store, tmp_path):
    for name in ("a", "ab"):
        make(store, name)
    store.begin("a")
    assert store.names() == ["a", "ab"]
    for name in ("a", "none"):
        store.drop(name)
    assert os.listdir(tmp_path / "backups") == ["ab"]


def test_a_damaged_manifest_hides_no_other_backup(store):
    make(store, "a", "{}")
    make(store, "b")
    assert store.manifests() == {"b": MANIFEST}


def test_a_part_that_the_disk_changed_is_noticed(store):
    store.begin("a").write_bytes(SNAPSHOT)
    assert store.sum("a") == hashlib.sha256(SNAPSHOT).hexdigest()
    store.begin("a").write_bytes(b"D" + SNAPSHOT[1:])
    with pytest.raises(OSError, match="differs from the data written"):
        store.sum("a")


def test_a_sealed_backup_outlives_a_power_cut(tmp_path):
    with RecordedFiles() as disk:
        make(BackupStore(tmp_path / "backups", Files()), "a")
    assert disk.calls[-3:] == ["fsync a.partial", "rename a", "fsync backups"]


def test_a_name_is_never_a_path():
    assert all(map(BackupStore.is_name, ("a", "A_1-b", "a" * 100)))
    assert not any(
        map(BackupStore.is_name, ("", ".", "..", "a/b", "/a", "a.partial", "a\n", "-a", "a" * 101))
    )


async def test_a_manual_backup_deletes_no_automatic_one(nursery, tmp_path):
    """A restart has put snapshot-retention-limit back to 0."""
    _, address = await start_node(nursery, tmp_path)
    store = BackupStore(tmp_path / str(address.port) / "backups", Files())
    for name in DAYS:
        make(store, name)
    await make_kept([address], "manual")
    assert store.names() == [*sorted(DAYS), "manual"]


async def test_a_backup_with_a_missing_part_is_kept_but_is_not_done(nursery, tmp_path):
    _, address = await start_node(nursery, tmp_path)
    store, name = BackupStore(tmp_path / str(address.port) / "backups", Files()), name_of(0)
    make(store, name)  # one part of two
    config = Config.load(None, ["snapshot-retention-limit=1", "snapshot-window=00:00-01:00"])
    scheduler = Scheduler(config, lambda: address, lambda: None, lambda: False, now_s=lambda: 60)
    for status in ("err", "ok"):
        await scheduler.tick()
        assert dict(scheduler.info_fields())["grapevine_backup_last_status"] == status
        assert store.names() == [name]
        store.drop(name)


async def test_a_part_is_adopted_and_expires_wherever_it_is(nursery, tmp_path):
    cluster = await start_ours(nursery, tmp_path, 2)
    (staying, leaving), ids = cluster.addresses, [each.cluster.id for each in cluster.nodes]
    await make_kept(cluster.addresses, DAYS[2])
    assert await call(staying, "BACKUP", "ADOPT", ids[1]) == [DAYS[2].encode()]
    kept = (await take_inventory({staying: ids[0]})).backups[DAYS[2]]
    assert (kept.missing, {each.file for each in kept.places.values()}) == ([], {"shard.rdb", "part-2.rdb"})
    assert "BACKUP PARTS lists" in (await call(staying, "BACKUP", "OPEN", DAYS[2], "manifest.json")).text

    # Nobody tells a former primary of the next backup, but for the schedule.
    config = Config.load(None, ["snapshot-retention-limit=1", "snapshot-window=03:00-04:00"])
    scheduler = Scheduler(config, lambda: staying, lambda: cluster.nodes[0].cluster, bool, now_s=lambda: 2e9)
    for node in cluster.nodes:
        node.config.settle("snapshot-retention-limit", 35)
    await scheduler.tick()
    assert (await call(leaving, "BACKUP", "LIST"))[::2] == [name_of(int(2e9)).encode()]
