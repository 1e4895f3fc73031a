"""Replication groups of several shapes, and the calls that change them."""

from __future__ import annotations

from pathlib import Path

from manage.settings import ManagerSettings
from tests.manage.world import Driver, World

MODIFY, DELETE, SHARDS = (
    "ModifyReplicationGroup",
    "DeleteReplicationGroup",
    "ModifyReplicationGroupShardConfiguration",
)
MORE, FEWER = "IncreaseReplicaCount", "DecreaseReplicaCount"
TYPE = "cache.t4g.micro"
SHARDED, SINGLE, PAIR = (
    {"NumNodeGroups": 3, "ReplicasPerNodeGroup": 1},
    {"NumCacheClusters": 1},
    {"NumCacheClusters": 2},
)


class Prod(Driver):
    def __init__(self, shape, world=None):
        super().__init__(world or World(), ManagerSettings(Path("/somewhere"), "secret"))
        self.ask("CreateReplicationGroup", ReplicationGroupDescription="", CacheNodeType=TYPE, **shape)
        self.settle()

    def ask(self, operation, **arguments):
        at_once = {"ApplyImmediately": True} if operation in (SHARDS, MORE, FEWER) else {}
        return self.call(operation, **{"ReplicationGroupId": "Prod"} | at_once | arguments)

    @property
    def group(self):
        return self.reconciler.state.groups["prod"]
