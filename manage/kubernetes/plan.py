"""The names and client addresses of a group's pods. Pure."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import Final

from client.topology import Address
from deploy.spec.plan import ClusterPlan

NAME: Final = "grapevine"  # of everything in deploy/kubernetes
ROUTERS: Final = f"{NAME}-router"
# A StatefulSet's name stands in labels of its pods, with 11 characters more.
LONGEST: Final = 63 - 11 - len(f"-{ROUTERS}")
_DIGEST: Final = 8


def prefix_of(group_id: str) -> str:
    """The name prefix of a group's objects. Long names are shortened and stay unique."""
    if len(group_id) > LONGEST:
        digest = hashlib.sha256(group_id.encode()).hexdigest()[:_DIGEST]
        group_id = f"{group_id[: LONGEST - _DIGEST - 1].rstrip('-')}-{digest}"
    return f"{group_id}-"


def name_of(group_id: str) -> str:
    """Of the StatefulSet of a group's nodes, and of the Service that gives them names."""
    return prefix_of(group_id) + NAME


@dataclass(frozen=True, slots=True)
class PodPlan(ClusterPlan):
    """A cluster plan for pods. A node's port, less the first port, is the ordinal of its pod.

    Attributes:
        name: the name of the nodes' StatefulSet.
        domain: the DNS suffix of Services.
    """

    name: str = ""
    domain: str = ""

    def _check_host(self) -> None:
        """It is a name, and Kubernetes gives the others."""

    def pod_host(self, pod: str) -> str:
        """The name of a pod in the network."""
        return f"{pod}.{self.name}.{self.domain}"

    def client_address_of(self, port: int) -> Address:
        if port in self.router_ports:
            return self.router_address(port)
        return Address(self.pod_host(f"{self.name}-{port - self.port - 1}"), self.port)

    def router_address(self, port: int) -> Address:
        """Each kind of clients has a Service of its own, at the same port."""
        kind = "client"
        if self.endpoints is not None:
            ways = zip(self.endpoints.ports(), ("primary", "reader", "sentinel"), strict=True)
            kind = dict(ways).get(port, kind)
        elif port != self.router_port:
            kind = "reader"
        return Address(f"{self.name}-{kind}.{self.domain}", port if kind == "sentinel" else self.port)
