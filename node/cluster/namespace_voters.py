"""Brings a change of namespaces to the voters, as a row of the cluster's settings."""

from collections.abc import Callable
from dataclasses import dataclass

from gossip.register import ChangeRefused
from gossip.topology import Topology
from node.cluster.member_node import ClusterNode
from node.cluster.settings import ClusterSettings
from node.engine.requests.phrases import Cause


@dataclass(frozen=True, slots=True)
class NamespaceVoters:
    """Implements node.namespaces.manager.Voters."""

    member: ClusterNode
    settings: ClusterSettings

    @property
    def topology(self) -> Topology:
        return self.member.topology

    @property
    def leads(self) -> bool:
        return bool(self.member.election.leads)

    async def change(self, edit: Callable[[str], str]) -> None:
        outcome = await self.settings.change_namespaces(edit)
        if outcome.refusal is not None:
            raise ChangeRefused(Cause.MADE_ANYWAY.told(f", but {outcome.refusal.reason}"))
