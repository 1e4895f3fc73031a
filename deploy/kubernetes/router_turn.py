"""Lets a terminating router wait until the nodes' rollout is over.

Each StatefulSet rolls by itself, and disruption budgets do not apply to rollouts. So Kubernetes tells a node
and a router to stop together. The router keeps its vote and its clients meanwhile, and holds up the other
routers. If the new node never starts, as with a wrong image, it is the only pod that is missing.

Nodes never wait for routers, so the two cannot wait for each other.
"""

from __future__ import annotations

import logging
import math
from typing import Final

import trio

from deploy.kubernetes.stateful_set import StatefulSet
from gossip.service import Service
from gossip.topology import Topology

log = logging.getLogger("grapevine.pod")

POLL_INTERVAL_S: Final = 1.0
# Longer than the manifests' pause between two nodes.
CALM_S: Final = 15.0
NAMED_CALM_S: Final = 50.0  # a node first waits until its name leads to it (own_name.py)


class RouterTurn:
    """The wait of one router's pod.

    Args:
        nodes: their StatefulSet. If it cannot be read, any recent stop of a node counts as a rollout.
        limit_s: the longest wait; 0 for none.
        calm_s: such a rollout is over when all nodes have been in sync for this long.
    """

    def __init__(self, service: Service, nodes: StatefulSet, limit_s: float, calm_s: float) -> None:
        self._service, self._nodes = service, nodes
        self._limit_s, self._calm_s = limit_s, calm_s
        self._over_s = -math.inf  # when the rollout that gossip shows counts as over

    async def run(self) -> None:
        """Follows the nodes' stops and returns, until cancelled."""
        topology = self._service.topology
        while True:
            before = _nodes_in_sync(topology)
            topology = await self._service.wait_changed(topology.version)
            after, now_s = _nodes_in_sync(topology), trio.current_time()
            if before - after or (after != before and now_s < self._over_s):
                is_whole = topology.wish is None or len(after) >= topology.wish.shape.nodes
                self._over_s = now_s + (self._calm_s if is_whole else self._limit_s)

    async def wait(self) -> None:
        """Returns when the router may stop."""
        has_waited = False
        with trio.move_on_after(self._limit_s):
            while _is_worth_staying(self._service.topology) and await self._nodes_roll(has_waited):
                if not has_waited:
                    log.info("not stopping yet: the nodes restart first, for up to %d s", self._limit_s)
                has_waited = True
                await trio.sleep(POLL_INTERVAL_S)

    async def _nodes_roll(self, has_waited: bool) -> bool:
        is_rolling = await self._nodes.is_rolling(was_rolling=has_waited)
        return trio.current_time() < self._over_s if is_rolling is None else is_rolling


def _nodes_in_sync(topology: Topology) -> set[tuple[str, int]]:
    """Their ids and start times."""
    in_sync = {name for shard in topology.shards.values() for name in shard.in_sync}
    running = (each for each in topology.members.values() if each.usable)
    return {(each.id, each.started_ms) for each in running if each.id in in_sync}


def _is_worth_staying(topology: Topology) -> bool:
    """Not if the cluster has stopped. Nor for the only router: a terminating pod may get no connections."""
    running = {each.id: each.kind for each in topology.members.values() if each.usable}
    kinds = list(running.values())
    return "node" in kinds and kinds.count("router") > 1 and topology.voter_set.has_quorum(set(running))
