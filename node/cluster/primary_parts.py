"""The parts of a node that a primary needs to keep its shard, or to hand it over."""

from __future__ import annotations

from dataclasses import dataclass

from gossip.membership import Membership
from gossip.topology import Topology
from node.cluster.durability import Durability
from node.cluster.election import Election
from node.cluster.serving import Serving
from node.engine.requests.engine import Engine
from node.network.background_jobs import BackgroundJobs
from node.replication.manager import ReplicationManager


@dataclass(frozen=True, slots=True)
class PrimaryParts:
    engine: Engine
    replication: ReplicationManager
    service: Membership
    election: Election
    durability: Durability
    serving: Serving
    background_jobs: BackgroundJobs

    @property
    def id(self) -> str:
        return self.service.id

    @property
    def topology(self) -> Topology:
        return self.service.topology

    @property
    def login(self) -> tuple[bytes, ...]:
        return self.replication.settings.login
