"""Each step of the manager's operations fails in turn. Nothing is erased before its replacement exists, and
the request can be repeated."""

from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from manage.backup import back_up, restore
from manage.settings import ManagerSettings
from manage.snapshots import DAY_S, RETRY_S, removable_folders
from manage.state import ManagerState, User, encode, load, save
from manage.steps import Erase, Save, StepOutcome, Stop
from manage.wire.faults import Fault
from tests.manage.groups import DELETE, MODIFY, MORE, PAIR, TYPE, Prod
from tests.manage.world import Driver, World

PROD = {"ReplicationGroupId": "prod"}
CREATE = {**PROD, "ReplicationGroupDescription": "", "CacheNodeType": TYPE, **PAIR}
SINGLE = {"CacheNodeType": TYPE, "Engine": "redis", "NumCacheNodes": 1}


class Failing(World):
    """The step with this number fails, as the executor reports a refusal (`final`) or a full disk."""

    def __init__(self, number, final):
        super().__init__()
        self.left, self.final = number, final

    def perform(self, step, *, half=False):
        self.left -= 1
        if self.left == 0:
            return StepOutcome("it failed", final=self.final and isinstance(step, Save))
        if isinstance(step, Stop | Erase):
            assert "last" in self.snapshots, "the data goes before its final snapshot exists"
        assert not isinstance(step, Stop) or step.discards, "a node that cannot save would never stop"
        return super().perform(step, half=half)


@pytest.mark.parametrize("final", [False, True], ids=["full disk", "refusal"])
def test_whichever_step_fails_the_data_is_whole_or_in_a_snapshot(final):
    for number in count(1):
        world = Failing(number, final)
        driver = Driver(world, ManagerSettings(Path("/somewhere"), "secret"))

        def is_saved(name, driver=driver):
            return driver.reconciler.state.snapshots[name].status == "available"

        for operation, arguments, done in (
            ("CreateReplicationGroup", CREATE, lambda: True),
            ("ModifyReplicationGroup", {**PROD, "CacheNodeType": "cache.t4g.small"}, lambda: True),
            (MORE, {**PROD, "NewReplicaCount": 2, "ApplyImmediately": True}, lambda: True),
            ("CreateSnapshot", {**PROD, "SnapshotName": "monday"}, lambda: is_saved("monday")),
            (DELETE, {**PROD, "FinalSnapshotIdentifier": "last"}, lambda: is_saved("last")),
        ):
            driver.call(operation, **arguments)
            driver.settle()
            if not done():
                assert driver.reconciler.state.groups["prod"].status == "available"
                driver.call(operation, **arguments)
                driver.settle()
            assert done(), number
        assert (world.clusters, driver.reconciler.state.groups) == ({}, {})
        if world.left > 0:
            assert number > 6
            break


def test_retention_deletes_a_snapshot_only_when_the_next_is_whole():
    prod = Prod(PAIR | {"SnapshotRetentionLimit": 1, "SnapshotWindow": "01:00-02:00"})

    def statuses_at(now_s, *, fails):
        prod.now_s, prod.world.perform = now_s, real
        if fails:
            prod.world.perform = lambda _step: StepOutcome("it failed", final=True)
        prod.settle()
        return [each.status for each in prod.reconciler.state.snapshots.values()]

    real, window_s = prod.world.perform, 100 * DAY_S + 3600
    assert statuses_at(window_s, fails=False) == ["available"]
    for day in (1, 2):
        assert statuses_at(window_s + day * (DAY_S + 60), fails=True) == ["available", "failed"]
    assert statuses_at(prod.now_s + RETRY_S, fails=False) == ["available"]
    assert next(iter(prod.reconciler.state.snapshots.values())).asked_s > window_s + 2 * DAY_S


def test_only_the_folder_of_a_deleted_snapshot_is_removed_and_only_when_nothing_is_made_from_it():
    prod = Prod(PAIR)
    prod.ask("CreateSnapshot", SnapshotName="monday")
    prod.settle()
    folder = prod.reconciler.state.snapshots["monday"].folder
    assert removable_folders(prod.reconciler.state) == []
    prod.call("CreateReplicationGroup", **CREATE | {"ReplicationGroupId": "new", "SnapshotName": "monday"})
    prod.call("DeleteSnapshot", SnapshotName="monday")
    assert removable_folders(prod.reconciler.state) == []
    prod.settle()
    assert removable_folders(prod.reconciler.state) == [folder]


@pytest.mark.parametrize(
    ("taken", "operation", "arguments"),
    [
        ("new-002", "CreateReplicationGroup", CREATE | {"ReplicationGroupId": "new"}),
        ("prod-003", MORE, {**PROD, "NewReplicaCount": 2, "ApplyImmediately": True}),
    ],
)
def test_no_node_gets_the_id_of_another_cluster(taken, operation, arguments):
    prod = Prod(PAIR)
    prod.call("CreateCacheCluster", CacheClusterId=taken, **SINGLE)
    with pytest.raises(Fault, match=f"{taken} already exists"):
        prod.call(operation, **arguments)


def test_an_id_that_two_clusters_have_already_deletes_neither():
    prod = Prod(PAIR)
    prod.call("CreateCacheCluster", CacheClusterId="other", **SINGLE)
    groups = prod.reconciler.state.groups
    groups["prod-002"] = replace(groups.pop("other"), id="prod-002")
    assert len(prod.call("DescribeCacheClusters", CacheClusterId="prod-002")["CacheClusters"]) == 2
    with pytest.raises(Fault, match="each have a cache cluster prod-002"):
        prod.call("DeleteCacheCluster", CacheClusterId="prod-002")


def test_a_new_group_does_not_take_over_a_directory_that_the_state_does_not_list(tmp_path):
    settings = ManagerSettings(tmp_path, "secret")
    settings.group_directory("prod").mkdir(parents=True)
    with pytest.raises(Fault, match="move it away"):
        Driver(World(), settings).call("CreateReplicationGroup", **CREATE)


def test_a_group_that_is_losing_its_last_replica_gets_no_durability_sync():
    prod = Prod(PAIR)
    prod.world.perform = lambda _: StepOutcome("no")
    prod.ask("DecreaseReplicaCount", NewReplicaCount=0, ApplyImmediately=True)
    prod.step()
    with pytest.raises(Fault, match="needs a replica"):
        prod.ask(MODIFY, Durability="sync")


def test_a_restore_of_the_manager_keeps_every_newer_file(tmp_path):
    own, old_key, new_key = tmp_path / "own", "1" * 64, "2" * 64
    own.mkdir()
    save(own, encode(ManagerState()))
    (own / "encryption.key").write_text(old_key + "\n")
    (own / "prices.json").write_text("old")
    back_up(own, tmp_path / "monday")
    (own / "encryption.key").write_text(new_key + "\n")
    (own / "prices.json").write_text("new")
    for _ in range(2):  # as after an interruption
        (own / "state.json").unlink()
        restore(tmp_path / "monday", ManagerSettings(own, "secret"))
        assert (own / "encryption.key").read_text().split() == [new_key, old_key]
        assert [each.read_text() for each in sorted(own.glob("prices.json*"))] == ["old", "new"]


def test_a_restore_of_the_manager_erases_no_group_that_was_being_deleted(tmp_path):
    prod, settings = Prod(PAIR), ManagerSettings(tmp_path / "own", "secret")
    prod.call(DELETE, **PROD, FinalSnapshotIdentifier="last")
    settings.group_directory("prod").mkdir(parents=True)
    save(settings.directory, encode(prod.reconciler.state))
    back_up(settings.directory, tmp_path / "monday")
    (settings.directory / "state.json").unlink()
    assert "its deletion is called off" in restore(tmp_path / "monday", settings)[0]
    assert not load(settings.directory).groups["prod"].deleting


@pytest.mark.parametrize("iam", [False, True])
@pytest.mark.parametrize(
    ("operation", "arguments"),
    [
        (MORE, {"NewReplicaCount": 2}),
        (MODIFY, {"CacheNodeType": "cache.t4g.small"}),
        (MODIFY, {"TransitEncryptionMode": "preferred"}),
        ("StartMigration", {"CustomerNodeEndpointList": [{"Address": "source"}]}),
    ],
)
def test_a_revocation_does_not_wait_for_a_change_that_keeps_failing(operation, arguments, iam):
    prod = Prod(PAIR)
    prod.reconciler.state.users["app"] = User("app", "app", "valkey", "on +get", nopass=not iam, iam=iam)
    prod.call("CreateUserGroup", UserGroupId="team", Engine="valkey", UserIds=["app"])
    prod.ask(MODIFY, UserGroupIdsToAdd=["team"])
    prod.settle()
    works = prod.world.perform
    prod.world.perform = lambda step: works(step) if getattr(step, "users", None) else StepOutcome("no")
    prod.ask(operation, **arguments)
    prod.step()
    prod.call("ModifyUser", UserId="app", Passwords=["a password of its own"])
    prod.step()
    config = prod.world.clusters["prod"].config
    assert (config.users["app"][0], config.token_users) == ("#", [])
