"""The state that 0.7.0 wrote in the middle of two failing changes opens whole, and both can be mended."""

import json
from pathlib import Path

import pytest

from manage.groups import password_hash, plan_of
from manage.settings import ManagerSettings
from manage.state import decode, encode
from manage.steps import Start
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


def test_its_changes_end_and_then_the_older_version_can_open_it_again(driver):
    pids = {name: dict(each.pids) for name, each in driver.world.clusters.items()}
    driver.step()
    assert password_hash("a" * 16) in driver.world.clusters["one"].config.users["app"]
    assert any("needs appendonly" in each.message for each in driver.reconciler.state.events)
    driver.call("ResetCacheParameterGroup", CacheParameterGroupName="harmful", ResetAllParameters=True)
    driver.settle()
    assert {each.status for each in driver.reconciler.state.groups.values()} == {"available"}
    assert {name: each.pids for name, each in driver.world.clusters.items()} == pids
    assert json.loads(driver.disk)["format"] == 1


def test_snapshots_whose_names_differ_only_in_case_stay_apart(driver):
    driver.call("DeleteServerlessCacheSnapshot", ServerlessCacheSnapshotName="Monday")
    (left,) = driver.call("DescribeServerlessCacheSnapshots")["ServerlessCacheSnapshots"]
    assert left["ServerlessCacheSnapshotName"] == "monday"
