"""What an update of a group's Kubernetes objects must leave as it is. The API is a list of objects."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from manage.kubernetes.plan import PodPlan
from manage.kubernetes.upkeep import Upkeep
from manage.settings import Kubernetes, ManagerSettings
from manage.state import AppliedConfig


class Objects:
    def __init__(self, directory):
        self.stored, self.settings = {}, ManagerSettings(directory, "secret")
        self.plan = PodPlan(2, 0, 6379, 6379, directory / "app", host="h", name="app-grapevine", domain="d")

    async def apply(self, item):
        self.stored[item["kind"], item["metadata"]["name"]] = item

    async def list(self, kind, labels):
        return [item for item in self.stored.values() if item["kind"] == kind]

    async def update(self, shards=2, storage_class="", **options):
        upkeep = Upkeep(self.settings, Kubernetes("caches", "image", storage_class), self)
        await upkeep.apply(replace(self.plan, shards=shards), AppliedConfig({"maxmemory": "1000"}), **options)
        return self.stored["StatefulSet", self.plan.name]["spec"]


async def test_only_scaling_in_removes_pods(tmp_path):
    objects = Objects(tmp_path)
    await objects.update(shards=4)
    assert (await objects.update(shards=2))["replicas"] == 4
    assert (await objects.update(shards=2, shrinks=True))["replicas"] == 2


@pytest.mark.parametrize(("first", "later"), [("", "fast"), ("fast", ""), ("fast", "slow")])
async def test_the_immutable_claims_keep_their_storage_class(tmp_path, first, later):
    objects = Objects(tmp_path)
    claims = (await objects.update(storage_class=first))["volumeClaimTemplates"]
    assert (await objects.update(storage_class=later))["volumeClaimTemplates"] == claims


async def test_a_full_disk_leaves_no_empty_key_for_the_bus(tmp_path, monkeypatch):
    objects = Objects(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("os.fsync", Mock(side_effect=OSError(28, "full")))
        with pytest.raises(OSError, match="full"):
            await objects.update()
    await objects.update()
    assert objects.stored["Secret", "app-grapevine-gossip"]["data"]["gossip.keys"]
