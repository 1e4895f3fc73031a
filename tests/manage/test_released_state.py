"""What worked with 0.7.0 goes on working.

The state that it wrote in the middle of two failing changes opens whole, and both can be mended.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from manage.groups import password_hash, plan_of
from manage.settings import ManagerSettings
from manage.state import decode, encode, load, save
from manage.steps import Start
from manage.wire.faults import Fault
from tests.manage.groups import MODIFY, PAIR, Prod
from tests.manage.local import ROOT, running_manager
from tests.manage.sequences.targets import Nodes
from tests.manage.world import Driver

RELEASED = Path(__file__).with_name("released_0_7.json").read_bytes()


def lost(old, new, path=""):
    """The places of `old` whose values `new` does not have."""
    if isinstance(old, dict):
        return [each for key in old for each in lost(old[key], new.get(key), f"{path}/{key}")]
    return [] if old == new else [path]


@pytest.fixture
def driver():
    """Its groups run as 0.7.0 left them: the nodes of `one` have got a password that was taken back."""
    driver = Driver(Nodes(), ManagerSettings(Path("/nowhere"), "secret"), disk=RELEASED)
    for group in decode(RELEASED).groups.values():
        if group.id == "one":
            group.told.users["app"] = f"on #{password_hash('c' * 16)} ~* +@all"
        driver.world.perform(Start(plan_of(group, driver.settings), group.told))
    return driver


def test_every_value_is_kept():
    old, new = json.loads(RELEASED), json.loads(encode(decode(RELEASED)))
    assert lost(old, new) == ["/format", "/groups/one/unsure_users"]
    assert (new["format"], new["groups"]["one"]["told"]["unsure"]) == (2, ["user app"])


def test_its_changes_end_without_a_restart(driver):
    pids = {name: dict(each.pids) for name, each in driver.world.clusters.items()}
    driver.step()
    assert password_hash("a" * 16) in driver.world.clusters["one"].config.users["app"]
    assert any("needs appendonly" in each.message for each in driver.reconciler.state.events)
    driver.call("ResetCacheParameterGroup", CacheParameterGroupName="harmful", ResetAllParameters=True)
    driver.settle()
    assert {each.status for each in driver.reconciler.state.groups.values()} == {"available"}
    assert {name: each.pids for name, each in driver.world.clusters.items()} == pids
    assert json.loads(driver.disk)["format"] == 2


def test_snapshots_whose_names_differ_only_in_case_stay_apart(driver):
    driver.call("DeleteServerlessCacheSnapshot", ServerlessCacheSnapshotName="Monday")
    (left,) = driver.call("DescribeServerlessCacheSnapshots")["ServerlessCacheSnapshots"]
    assert left["ServerlessCacheSnapshotName"] == "monday"


def test_the_last_value_of_a_parameter_counts():
    prod, own = Prod(PAIR), {"CacheParameterGroupName": "twice"}
    prod.call("CreateCacheParameterGroup", **own, CacheParameterGroupFamily="redis7", Description="")
    values = [{"ParameterName": "timeout", "ParameterValue": each} for each in ("5", "9")]
    prod.call("ModifyCacheParameterGroup", **own, ParameterNameValues=values)
    assert prod.reconciler.state.parameter_groups["twice"].values == {"timeout": "9"}


def test_snapshots_of_a_group_may_differ_only_in_case():
    prod = Prod(PAIR)
    for name in ("Monday", "monday"):
        prod.ask("CreateSnapshot", SnapshotName=name)
        prod.settle()
    prod.call("DeleteSnapshot", SnapshotName="Monday")
    with pytest.raises(Fault, match="not found"):  # a repeated request must not take the other
        prod.call("DeleteSnapshot", SnapshotName="Monday")


def test_a_groups_snapshot_and_a_serverless_one_may_differ_only_in_case():
    prod = Prod(PAIR)
    prod.call("CreateServerlessCache", ServerlessCacheName="easy", Engine="redis")
    prod.settle()
    for of_group, serverless in (("Monday", "monday"), ("nightly", "Nightly")):
        prod.ask("CreateSnapshot", SnapshotName=of_group)
        prod.settle()
        prod.call(
            "CreateServerlessCacheSnapshot",
            ServerlessCacheName="easy",
            ServerlessCacheSnapshotName=serverless,
        )
        prod.settle()
        prod.call("DeleteSnapshot", SnapshotName=of_group)
        with pytest.raises(Fault, match="not found"):
            prod.call("DeleteSnapshot", SnapshotName=of_group)
        prod.call("DeleteServerlessCacheSnapshot", ServerlessCacheSnapshotName=serverless)


def test_a_user_group_is_replaced_in_two_requests_and_a_hidden_user_opens_nothing():
    prod = Prod(PAIR | {"TransitEncryptionEnabled": True})
    login = {"UserName": "default", "AccessString": "on ~* +@all", "Passwords": ["a" * 16]}
    prod.call("CreateUser", UserId="ann", Engine="redis", **login)
    for team, user in (("old", "default"), ("new", "ann")):
        prod.call("CreateUserGroup", UserGroupId=team, Engine="redis", UserIds=[user])
        prod.ask(MODIFY, UserGroupIdsToAdd=[team])
        prod.settle()
    assert password_hash("a" * 16) in prod.world.clusters["prod"].config.users["default"]
    assert any("the user default has no effect" in each.message for each in prod.reconciler.state.events)
    prod.ask(MODIFY, RemoveUserGroups=True, AuthToken="b" * 16)
    prod.settle()
    assert "nopass" not in prod.world.clusters["prod"].config.users["default"]


@pytest.mark.extended
def test_a_manager_that_was_only_started_takes_a_restore_and_forgets_an_unused_key_file(tmp_path):
    keys, backup = tmp_path / "keys", tmp_path / "backup"
    keys.touch(0o600)
    keys.write_text("ab" * 32)
    with running_manager(tmp_path / "managed", "--encryption-key-file", str(keys)) as manager:
        manager.end()
        keys.unlink()
        state = load(manager.directory)
        # An encrypted snapshot needs the file.
        state.snapshots = decode(RELEASED).snapshots
        for each in state.snapshots.values():
            each.group.encrypts = True
            (backup / "snapshots" / each.folder).mkdir(parents=True, exist_ok=True)
        save(backup, encode(state))
        manager.start()
        manager.end()

    def run(*words):
        argv = [sys.executable, "-m", "deploy.cli", "manage", "--dir", str(manager.directory), *words]
        return subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)

    assert run("--restore", str(backup)).returncode == 0
    assert load(manager.directory).snapshots.keys() == {"Monday", "monday"}
    assert "exists: move it away" in run("--restore", str(backup)).stderr
    assert f"--encryption-key-file {keys}" in run("--port", "0").stderr
