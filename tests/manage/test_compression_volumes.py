"""The files of a node that compresses are plain, so its volume must be larger."""

from dataclasses import replace
from pathlib import Path

import pytest

from deploy.kubernetes.pod_size import bytes_of
from manage.groups import plan_of, wanted_of
from manage.kubernetes.manifests import DISK_BYTES, objects_of, volumes_of
from manage.settings import Kubernetes, ManagerSettings
from tests.manage.world import Driver, World

KUBERNETES = Kubernetes("caches", "grapevine:test", "fast")


@pytest.mark.parametrize(
    ("chosen", "percent"),
    [
        ({}, 220),
        ({"appendonly": "yes", "save": ""}, 220),
        ({"value-compression": "yes", "appendonly": "yes", "save": ""}, 880),
        ({"value-compression": "yes", "save": ""}, 0),
    ],
)
def test_a_volume_holds_two_copies_of_the_plain_data(chosen, percent):
    settings = ManagerSettings(Path("/somewhere"), "secret", kubernetes=KUBERNETES)
    driver = Driver(World(), settings)
    driver.call(
        "CreateReplicationGroup",
        ReplicationGroupId="new",
        ReplicationGroupDescription="",
        CacheNodeType="cache.r6g.xlarge",
    )
    group = driver.reconciler.state.groups["new"]
    config = wanted_of(driver.reconciler.state, group)
    config = replace(config, parameters=config.parameters | chosen)
    objects = objects_of(plan_of(group, settings), config, {}, KUBERNETES, reserves=False, restores=False)
    sizes = [
        bytes_of(volume["storage"])
        for each in objects
        if each["kind"] == "StatefulSet"
        for volume in volumes_of(each)
    ]
    assert max(sizes) == DISK_BYTES + percent * int(config.parameters["maxmemory"]) // 100
