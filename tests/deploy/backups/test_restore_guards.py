"""A restore deletes keys only with consent, and succeeds only if the data would outlast a crash."""

import errno
import hashlib
import threading
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import MockClock

from client.connection import TIMEOUT_MS
from client.errors import Failed, NotYet, Occupied
from client.topology import Address
from deploy.backups import restore as module
from deploy.backups.backup import Members, save
from deploy.backups.backup_files import BackupSource, SnapshotFile, find_source
from deploy.backups.log_source import PartlyRestored
from deploy.backups.restore import RestoreWish, fill, replace_all, restore
from deploy.backups.users_and_settings import missing_state
from foundation.slots import slot_of
from node.backups.cluster_state import ClusterState
from node.backups.manifest import MANIFEST
from node.backups.primaries import Primary
from node.backups.restore_order import INTO_EMPTY, RestoreOrder
from node.snapshots.disk import Files
from tests.deploy.backups.parts import Progress, snapshot
from tests.node.follow.clusters import run, start_ours
from tests.support.in_process import call, pipeline, start_node
from tests.support.manifests import WHOLE
from tests.support.views import node_views
from tests.support.waiting import LIMIT_S, until

REPLACE = RestoreOrder(replaces=True)
ONE_DATABASE = RestoreOrder(replaces=True, databases=frozenset({0}))


class Owner:
    """The node has the keys `mine` and `more`. Its backup has the key `saved`, and the user `shop`."""

    async def start(self, nursery, directory):
        _, self.address = await start_node(nursery, directory)
        self.backup = directory / "backup"
        await pipeline(self.address, "SET saved 1", "ACL SETUSER shop on >pw")
        await save(self.address, self.backup, Progress())
        await pipeline(self.address, "FLUSHALL", "ACL DELUSER shop", "MSET mine 1 more 1")
        return self

    async def restore(self, order, *, agrees=True, **wish):
        """Returns the exit status. `asked` has the warnings, and `said` all the rest."""

        def accepts(findings):
            self.asked = [(each.text, each.destroys) for each in findings]
            return agrees

        self.asked, reported = None, Progress()
        command = partial(restore, wish=RestoreWish(order, **wish), accepts=accepts)
        status = await trio.to_thread.run_sync(command, self.address, [self.backup], None, reported)
        self.said = "\n".join([*reported.notes, *reported.failures])
        return status

    async def has(self):
        keys, users = await pipeline(self.address, "KEYS *", "ACL USERS")
        return {each.decode() for each in (*keys, *users)} - {"default"}


@pytest.fixture
async def owner(nursery, tmp_path):
    return await Owner().start(nursery, tmp_path)


@pytest.mark.parametrize(
    ("order", "what"), [(REPLACE, "all 2 keys of the cluster"), (ONE_DATABASE, "all keys of database 0")]
)
async def test_keys_are_replaced_only_after_a_warning_that_is_accepted(owner, order, what):
    warning = f"1 keys of the backup replace {what}"
    assert (await owner.restore(order, dry_run=True, users=True), owner.asked) == (0, None)
    for text in (
        f"warning: {warning}",
        "shard-1.rdb: 1 keys",
        "can be restored",
        "would restore the users shop",
    ):
        assert text in owner.said
    assert (await owner.restore(order, agrees=False), owner.asked) == (1, [(warning, True)])
    assert await owner.has() == {"mine", "more"}

    assert (await owner.restore(order), await owner.has()) == (0, {"saved"})
    assert ("users are not restored: shop" in owner.said, "can be restored" in owner.said) == (True, False)
    await call(owner.address, "FLUSHALL")
    assert (await owner.restore(order), owner.asked) == (0, [])


async def test_without_replace_no_key_is_at_stake(owner):
    assert await owner.restore(INTO_EMPTY, dry_run=True) == 1
    assert "the cluster has 2 keys" in owner.said
    assert (await owner.restore(RestoreOrder(databases=frozenset({1}))), owner.asked) == (0, [])
    assert (await owner.restore(None, users=True), await owner.has()) == (0, {"mine", "more", "shop"})
    assert "not restored" not in owner.said


async def test_a_dry_run_into_an_empty_node_checks_the_databases(owner):
    await call(owner.address, "FLUSHALL")
    assert (await owner.restore(INTO_EMPTY, dry_run=True), "into 1 shard" in owner.said) == (0, True)
    wide = replace(find_source([owner.backup]).manifest, databases=17)
    (owner.backup / MANIFEST).write_text(wide.to_text())
    assert (await owner.restore(INTO_EMPTY, dry_run=True), "database 16" in owner.said) == (1, True)
    assert await owner.restore(replace(ONE_DATABASE, skip_types=["unknown-1"])) == 0
    assert "shard-1.rdb: 1 keys" in owner.said  # it was read for the keys that stay behind


async def test_nothing_changes_if_the_users_would_not_last_or_the_file_cannot_be_read(owner, monkeypatch):
    for name, error, text in (
        ("rehearse", OSError(errno.EIO, "broken"), f"cannot read {owner.backup}: broken"),
        ("rehearse", OSError(errno.EIO, "broken", "its-name"), "cannot read its-name: broken"),
        ("check_users_last", Failed("they would not last"), "they would not last"),
    ):
        monkeypatch.setattr(module, name, (Mock if name == "rehearse" else AsyncMock)(side_effect=error))
        assert (await owner.restore(REPLACE, users=True), owner.said) == (1, text)
    assert await owner.has() == {"mine", "more"}


async def test_a_refusal_after_the_rehearsal_does_not_speak_of_lost_keys(owner, monkeypatch):
    def rehearse(*_):
        trio.from_thread.run(call, owner.address, "ACL SETUSER default -backup|restore")
        return 1, []

    monkeypatch.setattr(module, "rehearse", rehearse)
    assert (await owner.restore(REPLACE), "old keys" in owner.said) == (1, False)


async def test_the_others_hear_of_a_restore_until_the_wait_which_knows_of_the_old_keys(owner, monkeypatch):
    steps = Mock(begin=AsyncMock(), wait=AsyncMock())
    monkeypatch.setattr(module, "Announcement", lambda: steps)
    monkeypatch.setattr(module, "_until_whole", steps.wait)
    for had_keys in (True, False):
        steps.reset_mock()
        assert await owner.restore(REPLACE) == 0
        assert [each[0] for each in steps.mock_calls] == ["begin", "end_at_routers", "wait", "close"]
        assert [each.had_keys for each in steps.wait.call_args.args[1]] == [had_keys]
        await call(owner.address, "FLUSHALL")

    await fill(owner.address, find_source([owner.backup]), reported := Progress())
    assert "users are not restored: shop" in reported.notes[-1]


@pytest.mark.parametrize("settings", [True, False])
def test_settings_are_either_applied_or_named(settings):
    parts = RestoreWish(settings=settings).divide(ClusterState(settings={"hz": "5"}))
    assert [bool(each.settings) for each in parts] == [settings, not settings]


async def test_users_come_only_from_a_whole_backup_that_has_them(owner):
    content = (file := owner.backup / "shard-1.rdb").read_bytes()
    file.write_bytes(content[:-8] + bytes(8))
    assert (await owner.restore(None, users=True), "checksum differs" in owner.said) == (1, True)

    file.write_bytes(content)
    old = replace(find_source([owner.backup]).manifest, grapevine="0.8.0")
    (owner.backup / MANIFEST).write_text(old.to_text())
    assert (await owner.restore(None, users=True), "no users or settings" in owner.said) == (1, True)
    (owner.backup / MANIFEST).unlink()
    assert (await owner.restore(None, settings=True), "no users or settings" in owner.said) == (1, True)
    assert await owner.has() == {"mine", "more"}


async def test_a_start_replaces_nothing_with_a_file_that_is_cut_off(owner, tmp_path, monkeypatch):
    (path := tmp_path / "dump.rdb").write_bytes(snapshot([b"loaded"])[:-1])
    with monkeypatch.context() as patch, pytest.raises(Failed, match="in the middle of its data"):  # noqa: PT012
        patch.setattr(module, "_fill", AsyncMock(side_effect=AssertionError))
        await replace_all(owner.address, find_source([path]), Progress())
    path.write_bytes(snapshot([b"loaded"]))
    await replace_all(owner.address, find_source([path]), Progress())
    assert await owner.has() == {"loaded"}


@pytest.mark.parametrize(
    ("order", "step", "error", "text"),
    [
        (REPLACE, "_load", NotYet("lost"), "lost. Each shard has its old keys"),
        (ONE_DATABASE, "_load", KeyboardInterrupt(), "interrupted. Each shard has its old keys"),
        (REPLACE, "_insist", Failed("lost"), "lost. Other shards may have their part already: run it again"),
    ],
)
async def test_a_failure_says_what_has_become_of_the_old_keys(owner, monkeypatch, order, step, error, text):
    monkeypatch.setattr(module, step, AsyncMock(side_effect=error))
    assert (await owner.restore(order), owner.said.startswith(text)) == (1, True)
    assert ("old keys" in owner.said) == ("old keys" in text)


async def test_every_key_reaches_its_shard_and_a_restore_says_what_it_lacks(nursery, tmp_path, saved):
    ours = await start_ours(nursery, tmp_path, 2)
    manifest = find_source([saved]).manifest

    async def restore_with(first, second, **changes):
        shards = tuple(
            map(lambda each, fields: replace(each, **fields), manifest.shards, (first, second), strict=False)
        )
        (saved / MANIFEST).write_text(replace(manifest, shards=shards, **changes).to_text())
        command = partial(
            restore, ours.address, [saved], None, reported := Progress(), wish=RestoreWish(REPLACE)
        )
        assert await trio.to_thread.run_sync(command) == 0, reported.failures
        return ours.keys(), "\n".join(reported.notes)

    await run(ours.address, "SET mine 1")
    strays = sum(slot_of(b"%d" % each) in range(8192, 9000) for each in range(1_000))
    first, second = (
        {"slots": "0-8999"},
        {"slots": "9000-16383"},
    )  # the second file has keys of the first's slots
    keys, said = await restore_with(first, second)
    assert (keys, f"warning: {strays} keys were on a shard that did not own" in said) == (1_000, True)

    unreachable = {"imported_slots": "", "unreachable_keys": strays}
    keys, said = await restore_with(first, second | unreachable, lost_slots="7")
    assert (keys, f"leaves out {strays} keys" in said, "slots 7 are empty" in said) == (
        1_000 - strays,
        True,
        True,
    )


# ---- what the primaries report while they load


class Loader(Primary):
    """Reports the next of `passes` after each BACKUP FINISH. `asked` has its other commands."""

    def __init__(self, slots, *passes):
        super().__init__(None, Mock(), {"slots": slots, "database-count": 16, "keys": 0, "expired": 0})
        self.asked, self._passes = [], list(passes)

    async def ask(self, *words, **_):
        self.asked.append(" ".join(each.decode() if isinstance(each, bytes) else each for each in words))

    async def learn(self, *_):
        self.facts |= self._passes.pop(0) if self._passes else {}


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Fills Loaders from two empty files whose manifest lists 7 keys each. Returns the notes."""

    async def load(*primaries, imported=("", "")):
        shards = [
            replace(shard, sha256=hashlib.sha256().hexdigest(), imported_slots=slots)
            for shard, slots in zip(WHOLE.shards, imported, strict=True)
        ]
        parts = tuple(SnapshotFile(Path(each.file), 0, Files(), each) for each in shards)
        monkeypatch.setattr(module, "_open", AsyncMock(return_value=primaries))
        source, reported = BackupSource("backup", parts, WHOLE), Progress()
        await module._fill(None, source, reported, INTO_EMPTY, Mock(begin=AsyncMock()))
        return "\n".join(reported.notes)

    monkeypatch.chdir(tmp_path)
    for shard in WHOLE.shards:
        Path(shard.file).touch()
    return load


FIRST, SECOND = (each.slots for each in WHOLE.shards)
OWN_FILE, OTHER_FILE = f"shard-1.rdb OWNED {FIRST}", f"shard-2.rdb OWNED {SECOND}"


@pytest.mark.parametrize(
    ("passes", "others", "files"),
    [
        ([{"keys": 7}], {}, [OWN_FILE]),
        ([{"keys": 6}, {"keys": 7}], {}, [OWN_FILE, "shard-2.rdb STRAYS 5"]),
        ([{"keys": 6}, {"keys": 7}], {"changes-slots": 1}, [OWN_FILE, OTHER_FILE]),
        (
            [{}, {"keys": 6}, {"keys": 7}],
            {"changes-slots": 1},
            [OWN_FILE, OTHER_FILE, "shard-1.rdb STRAYS 9000", "shard-2.rdb STRAYS 5"],
        ),
    ],
)
async def test_a_primary_gets_each_file_that_may_hold_a_key_of_its_slots(load, passes, others, files):
    first = Loader(FIRST, *passes)
    said = await load(first, Loader(SECOND, {"keys": 7} | others), imported=("9000", "5"))
    assert first.asked == [*(f"BACKUP FILE {each}" for each in files), "BACKUP COMMIT"]
    assert "warning" not in said


async def test_strays_of_which_one_file_says_nothing_may_be_deleted_keys(load):
    first = Loader(FIRST, {"keys": 6}, {"keys": 7})
    assert "one that a client had deleted" in await load(
        first, Loader(SECOND, {"keys": 7}), imported=("", None)
    )


@pytest.mark.parametrize(
    ("fact", "value", "text"),
    [
        ("left-out", "an index", "an index"),
        ("doubtful-databases", "3", "database 3 is whole"),
        ("captured", 1, "Clients find them in database N"),
        ("spread-databases", "0 1", "set spread-databases to 0 1"),
    ],
)
async def test_what_one_primary_has_found_is_reported(load, fact, value, text):
    first = Loader(FIRST, {"keys": 7})
    assert text in await load(first, Loader(SECOND, {"keys": 7, fact: value}))
    adopted = ["GRAPEVINE CONFIG SET spread-databases 0 1"] * (fact == "spread-databases")
    assert first.asked[1:] == [*adopted, "BACKUP COMMIT"]


@pytest.mark.parametrize(("quota", "shards", "warns"), [(True, 1, True), (False, 1, False), (True, 2, False)])
async def test_a_quota_may_evict_restored_keys_if_there_are_fewer_shards(load, quota, shards, warns):
    facts = {"keys": 14 // shards, "namespaces": "jobs DB 1" + " MAXMEMORY 1mb" * quota}
    said = await load(*(Loader(each, facts) for each in (["0-16383"], [FIRST, SECOND])[shards - 1]))
    assert ("defined the namespace jobs" in said, "the quota of jobs" in said) == (True, warns)


async def test_every_primary_must_have_the_databases_of_the_manifest(load):
    second = Loader(SECOND)
    second.facts["database-count"] = 0
    with pytest.raises(Failed, match="raise databases"):
        await load(Loader(FIRST), second)


async def test_a_commit_is_not_repeated_on_a_broken_connection():
    primary = Mock(ask=AsyncMock(side_effect=[NotYet("lost"), None]), connection=Mock(usable=False))
    with pytest.raises(PartlyRestored, match="lost"):
        await module._commit([primary])


# ---- waiting


def on_mock_clock(function, *arguments):
    """Returns the seconds that it has taken."""

    async def timed():
        await function(*arguments)
        return trio.current_time()

    return trio.run(timed, clock=MockClock(autojump_threshold=0))


@pytest.mark.parametrize("error", [NotYet, Occupied])
def test_only_another_backup_is_waited_for_without_a_limit(monkeypatch, error):
    attempts = int(2 * module.TRY_FOR_S / module.RETRY_INTERVAL_S)
    monkeypatch.setattr(
        module, "find_primaries", AsyncMock(side_effect=[error("busy")] * attempts + [Failed("end")])
    )
    with pytest.raises(Failed, match="end" if error is Occupied else "gave up"):
        on_mock_clock(module._open, Mock(), Progress(), [])


@pytest.mark.parametrize(("order", "timeout_ms"), [(REPLACE, TIMEOUT_MS), (ONE_DATABASE, module.WRITE_MS)])
async def test_only_the_deletion_of_a_database_may_take_long(monkeypatch, order, timeout_ms):
    primary = Mock(learn=AsyncMock(), ranges=((0, 16383),))
    monkeypatch.setattr(module, "find_primaries", AsyncMock(return_value=[primary]))
    await module._open(Mock(), Progress(), order.words())
    assert primary.learn.call_args.kwargs == {"timeout_ms": timeout_ms}


class Cluster:
    """Two shards that have loaded 7 keys each in epoch 1. The first one's primary reports `info`."""

    def __init__(self, monkeypatch, info, *, had_keys=False, **changes):
        views = node_views([Address("127.0.0.1", port) for port in range(1, 5)])
        views[0] = replace(views[0], info={name: str(value) for name, value in info.items()}, **changes)
        self.seen = seen = {each.address: each for each in views}
        monkeypatch.setattr(module, "discover", AsyncMock(return_value=(views[0], seen)))
        monkeypatch.setattr(module, "SYNC_S", 1)
        self.filled = [module._Filled(1, slot, 7, had_keys) for slot in (0, 16383)]
        self.reported = Progress()

    def wait(self):
        """Returns the seconds of waiting."""
        source = BackupSource("backup", (SnapshotFile("file", 2 * module.SYNC_BYTES, None),))
        members = Members(Address("127.0.0.1", 1))
        return on_mock_clock(module._until_whole, members, self.filled, source, self.reported)


RDB_DUE = {"grapevine_rdb_save_due": 1}
LOG_DUE = {"aof_enabled": 1, "grapevine_aof_complete": 0}


@pytest.mark.parametrize("is_member", [True, False])
@pytest.mark.parametrize(
    ("info", "is_written"),
    [
        ({"rdb_saves_consecutive_failures": 3}, True),
        (RDB_DUE | LOG_DUE | {"grapevine_aof_complete": 1}, True),
        (RDB_DUE | {"rdb_saves_consecutive_failures": 2}, False),
        (LOG_DUE | {"rdb_saves_consecutive_failures": 3}, False),
    ],
)
def test_a_restore_waits_for_the_file_that_a_restart_would_load(monkeypatch, info, is_written, is_member):
    cluster = Cluster(monkeypatch, info, cluster=is_member)
    del cluster.filled[1:]
    assert cluster.wait() == (0 if is_written else 3)
    assert ["is writing its files" in each for each in cluster.reported.notes] == [True] * (not is_written)


@pytest.mark.parametrize(
    "info",
    [
        RDB_DUE | {"rdb_saves_consecutive_failures": 3, "rdb_last_bgsave_status": "err"},
        LOG_DUE | {"aof_rewrites_consecutive_failures": 3, "aof_last_bgrewrite_status": "err"},
    ],
)
def test_a_shard_that_keeps_failing_to_write_fails_the_restore_at_once(monkeypatch, info):
    with pytest.raises(PartlyRestored, match="cannot write it to disk"):
        Cluster(monkeypatch, info).wait()
    assert module.discover.call_count == 1


@pytest.mark.parametrize(
    ("info", "changes", "text"),
    [
        ({}, {"loading": True}, "a primary failed before a second copy"),
        ({"grapevine_shard_epoch": 2}, {"keys": 7, "had_keys": True}, "may have its old keys"),
        ({"grapevine_shard_epoch": 2, "expired_keys": 2, "evicted_keys": 2}, {"keys": 2}, "2 of 7 keys"),
    ],
)
def test_a_failover_that_may_have_lost_a_part_fails_the_restore(monkeypatch, info, changes, text):
    with pytest.raises(PartlyRestored, match=text):
        Cluster(monkeypatch, info, **changes).wait()


def test_keys_that_have_expired_or_were_evicted_are_not_lost_in_a_failover(monkeypatch):
    info = {"grapevine_shard_epoch": 2, "expired_keys": 2, "evicted_keys": 2}
    assert Cluster(monkeypatch, info, keys=3).wait() == 0


def test_a_former_primary_that_still_serves_does_not_hide_the_failover():
    old = node_views([Address("127.0.0.1", 1), Address("127.0.0.1", 2)])[0]
    new = replace(old, info={"grapevine_shard_epoch": "2"})
    with pytest.raises(PartlyRestored, match="0 of 7 keys"):
        module._Filled(epoch=1, slot=0, keys=7).check([old, new])


def test_a_silent_replica_is_waited_for_also_beside_a_disk_that_once_failed(monkeypatch):
    cluster = Cluster(monkeypatch, {"rdb_saves_consecutive_failures": 3})
    cluster.seen[Address("127.0.0.1", 4)] = "no answer"
    assert (cluster.wait(), "do not answer" in cluster.reported.notes[0]) == (3, True)


def test_a_cluster_that_does_not_answer_in_time_is_not_called_whole(monkeypatch):
    async def hang(_address):
        await trio.sleep_forever()

    cluster = Cluster(monkeypatch, {})
    monkeypatch.setattr(module, "discover", hang)
    assert (cluster.wait(), cluster.reported.notes[0].startswith("not every copy")) == (3, True)


@pytest.mark.parametrize("step", ["keys", "users"])
async def test_a_store_that_hangs_does_not_delay_a_cancellation(owner, monkeypatch, step):
    source = find_source([owner.backup])
    has_begun, may_end, has_ended = (threading.Event() for _ in range(3))

    def hang(*_):
        has_begun.set()
        may_end.wait(LIMIT_S)
        has_ended.set()
        yield b""

    monkeypatch.setattr(SnapshotFile, "pieces", hang)
    async with trio.open_nursery() as reading:
        if step == "keys":
            reading.start_soon(module._feed, AsyncMock(), source.parts, Mock(), False)
        else:
            reading.start_soon(missing_state, owner.address, source)
        await until(has_begun.is_set)
        reading.cancel_scope.cancel()

    assert not has_ended.is_set()
    may_end.set()
