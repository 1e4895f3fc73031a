"""Which pods a router takes out of the Services, because their machine is lost. No I/O.

Kubernetes sends clients to a pod until its machine has been silent for 40 s or more. Only that machine's
kubelet could report the pod as not ready. But a pod that is being deleted leaves the Services at once, and
its StatefulSet replaces it when the machine is back. So nothing has to be undone.

A router deletes another router's pod only if all of this holds:

    gossip holds that router dead         no member reaches it
    its address answers no connection     a living machine accepts or refuses, and its kubelet sees to the pod
    we have heard a majority meanwhile    it is not we who are cut off
    our own pod is in the Services        they keep a router that works

lost_routers.py gathers these facts in rounds.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from gossip.topology import Topology

# A member that returns from a partition has one round in which it hears the majority, and got no answer.
# The third round spares a router the restart after a hiccup of the network.
SILENT_ROUNDS: Final = 3


@dataclass(frozen=True, slots=True)
class DeadRouter:
    """One death of a router. If it comes back and dies again, it has another incarnation."""

    id: str
    incarnation: int
    host: str
    bus_port: int


@dataclass(frozen=True, slots=True)
class ListedPod:
    """A router's pod that the Services lead to: it is ready, and not being deleted."""

    name: str
    uid: str
    host: str


class LostRouterRules:
    """The decisions of the router in the pod `own_pod`."""

    def __init__(self, own_pod: str) -> None:
        self._own_pod = own_pod
        self._silent_rounds: dict[DeadRouter, int] = {}
        self._unlisted: set[DeadRouter] = set()

    def to_probe(self, topology: Topology) -> set[DeadRouter]:
        """The dead routers that the Services may still lead to."""
        dead = _dead_routers(topology)
        self._unlisted &= dead
        return dead - self._unlisted

    def note_round(self, silent: Collection[DeadRouter], *, has_heard_majority: bool) -> None:
        """Takes the routers whose address has not answered in this round. All others begin anew."""
        counted = silent if has_heard_majority else ()
        self._silent_rounds = {each: self._silent_rounds.get(each, 0) + 1 for each in counted}

    def to_delete(self, topology: Topology, listed: Sequence[ListedPod]) -> list[ListedPod]:
        """The pods of lost routers. A dead router without a listed pod needs no further rounds."""
        dead, hosts = _dead_routers(topology), {pod.host for pod in listed}
        self._unlisted |= {each for each in dead if each.host not in hosts}
        if all(pod.name != self._own_pod for pod in listed):
            return []

        lost = {each.host for each in dead if self._silent_rounds.get(each, 0) >= SILENT_ROUNDS}
        return [pod for pod in listed if pod.host in lost and pod.name != self._own_pod]


def _dead_routers(topology: Topology) -> set[DeadRouter]:
    """Without those whose address another member has got since."""
    members = topology.members.values()
    in_use = {each.host for each in members if each.usable}
    return {
        DeadRouter(each.id, each.incarnation, each.host, each.bus_port)
        for each in members
        if each.kind == "router" and each.status == "dead" and each.host not in in_use
    }
