"""The local platform with real processes, when its launcher knows something else than the manager."""

import subprocess
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from client.ports import free_port
from deploy.local.access.tls_files import ca_file
from deploy.local.adoption import holder
from deploy.local.record import LAUNCHER_LOCK, read_record, write_record
from deploy.local.spawn import grapevine_argv
from deploy.spec.plan import MEMCACHED, ClusterPlan
from manage.encryption import offered
from manage.local_platform import LocalPlatform
from manage.observed_group import ObservedGroup
from manage.settings import ManagerSettings
from manage.state import AppliedConfig
from manage.steps import Encrypt, Start, StepOutcome
from tests.support.waiting import wait_until

SMALL, LARGE = (AppliedConfig({"maxmemory": str(size << 20)}) for size in (100, 200))


@pytest.fixture
def group(tmp_path):
    plan = ClusterPlan(1, 0, free_port(), 0, tmp_path / "mem", host="127.63.255.1", engine=MEMCACHED)
    platform = LocalPlatform(ManagerSettings(tmp_path, "secret"))
    try:
        assert trio.run(platform.start, Start(plan, SMALL), None) == StepOutcome()
        yield platform, plan
    finally:
        # In this process, the group's login would stay set for later tests.
        subprocess.run(grapevine_argv(["down", "--dir", str(plan.directory)]), timeout=90, check=True)


@pytest.mark.extended
def test_the_platform_and_the_launchers_record_come_to_agree(group):
    platform, plan = group
    trio.run(platform.configure, plan, LARGE)
    wait_until(lambda: holder(plan.directory, LAUNCHER_LOCK) is None, "the end of the outdated launcher")

    record = read_record(plan.directory)
    for formed in (False, True):  # until then, the nodes may still lack their snapshot
        write_record(plan.directory, replace(record, formed=formed))
        assert bool(trio.run(platform.find, plan).troubles) != formed

    before_scaling = replace(plan, shards=2)
    assert trio.run(platform.start, Start(before_scaling, LARGE), None) == StepOutcome()
    assert f"maxmemory={200 << 20}" in read_record(plan.directory).settings


async def test_the_last_step_towards_tls_can_be_repeated(tmp_path):
    plan = ClusterPlan(1, 1, 7000, 0, tmp_path)
    for directory in (offered(tmp_path), ca_file(tmp_path).parent):
        directory.mkdir()
    ca_file(tmp_path).touch()
    platform = LocalPlatform(ManagerSettings(tmp_path, "secret"))
    for _ in range(2):
        await platform.encrypt(
            Encrypt(plan, SMALL, "required"), AsyncMock(return_value=ObservedGroup(running=True))
        )
        assert not offered(tmp_path).exists()
