"""Lets a terminating router wait until the nodes' rollout is over, and until another router serves.

Each StatefulSet rolls by itself, and disruption budgets do not apply to rollouts. So Kubernetes tells a node
and a router to stop together. The router keeps its vote and its clients meanwhile, and holds up the other
routers. If the new node never starts, as with a wrong image, it is the only pod that is missing.

Nodes never wait for routers, so the two cannot wait for each other.

Routers that are deleted together leave in turn. While all pods of a Service terminate, Kubernetes goes on
sending connections to those that are ready. So one stays until another's new pod has taken over. Each tells
its `Stage` in INFO, and leaves SERVING before it asks the others. So no two can each count on the other.
The one that goes would still get its share of those connections. So it first fails its readiness probes.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable
from enum import StrEnum
from typing import Final

import trio

from client.inspection.node_view import NodeView, observe_all
from deploy.kubernetes.stateful_set import StatefulSet
from gossip.service import Service
from gossip.topology import MemberView, Topology
from node.network.endpoints import member_address

log = logging.getLogger("grapevine.pod")

POLL_INTERVAL_S: Final = 1.0
# Longer than the manifests' pause between two nodes.
CALM_S: Final = 15.0
NAMED_CALM_S: Final = 50.0  # a node first waits until its name leads to it (own_name.py)
# A pod cannot see when the Services list or drop it. Its readiness probes take up to 8 s for either.
LISTED_S: Final = 10.0
RETURN_S: Final = 120.0  # a router that is away for longer is not just being replaced
STAGE_FIELD: Final = "grapevine_pod_stage"


class Stage(StrEnum):
    """What other routers can expect of one."""

    UNLISTED = "unlisted"  # it is new, or not ready
    SERVING = "serving"
    TERMINATING = "terminating"
    HOLDING = "holding"  # it terminates, but stays until another one is SERVING, or an earlier one HOLDING


async def stages_of(routers: list[MemberView]) -> dict[str, str]:
    """The stage of each of these that answers, by its id."""
    views = await observe_all(map(member_address, routers))
    return {
        each.id: view.info.get(STAGE_FIELD, Stage.SERVING)  # 0.13 has no such field
        for each in routers
        if isinstance(view := views[member_address(each)], NodeView)
    }


class RouterTurn:
    """The wait of one router's pod.

    Args:
        nodes: their StatefulSet. If it cannot be read, any recent stop of a node counts as a rollout.
        routers: our own.
        limit_s: the longest wait; 0 for none.
        calm_s: such a rollout is over when all nodes have been in sync for this long.
    """

    def __init__(
        self,
        service: Service,
        nodes: StatefulSet,
        routers: StatefulSet,
        limit_s: float,
        calm_s: float,
        is_ready: Callable[[], bool],
        ask: Callable[[list[MemberView]], Awaitable[dict[str, str]]] = stages_of,
    ) -> None:
        self._service, self._nodes, self._routers = service, nodes, routers
        self._limit_s, self._calm_s = limit_s, calm_s
        self._is_ready, self._ask = is_ready, ask
        self._over_s = -math.inf  # when the rollout that gossip shows counts as over
        self._lost_s: dict[str, float] = {}  # when each other router has last stopped
        self._stage = Stage.UNLISTED

    @property
    def stage(self) -> Stage:
        promises = self._stage in (Stage.SERVING, Stage.HOLDING)
        return Stage.UNLISTED if promises and not self._is_ready() else self._stage

    async def run(self) -> None:
        """Follows the members' stops and returns, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._become_listed)
            topology = self._service.topology
            while True:
                before, topology = topology, await self._service.wait_changed(topology.version)
                self._note_nodes(before, topology)
                self._note_routers(before, topology)

    async def _become_listed(self) -> None:
        while not self._is_ready():  # noqa: ASYNC110 - readiness has no event
            await trio.sleep(POLL_INTERVAL_S)
        await trio.sleep(LISTED_S)
        if self._stage is Stage.UNLISTED:
            self._stage = Stage.SERVING

    def _note_nodes(self, old: Topology, topology: Topology) -> None:
        before, after, now_s = _nodes_in_sync(old), _nodes_in_sync(topology), trio.current_time()
        if before - after or (after != before and now_s < self._over_s):
            is_whole = topology.wish is None or len(after) >= topology.wish.shape.nodes
            self._over_s = now_s + (self._calm_s if is_whole else self._limit_s)

    def _note_routers(self, old: Topology, topology: Topology) -> None:
        ran, now_s = {each.id for each in self._other_routers(old) if each.usable}, trio.current_time()
        self._lost_s = {
            each.id: now_s if each.id in ran else self._lost_s.get(each.id, -math.inf)
            for each in self._other_routers(topology)
            if not each.usable
        }

    async def wait(self, number: int, announce_stop: Callable[[float], None]) -> None:
        """Returns when the router may stop.

        Args:
            number: that of its pod.
            announce_stop: makes it not ready, and gets the seconds for which it goes on serving.
        """
        self._stage = Stage.TERMINATING
        if await self._routers.has_dropped(number):
            return

        with trio.move_on_after(self._limit_s):
            await self._wait_for_nodes()
            is_relieved = await self._wait_for_router()
            self._stage = Stage.TERMINATING
            if is_relieved:  # by a router that may be terminating too, and does not know it yet
                announce_stop(LISTED_S)
                await trio.sleep(LISTED_S)

    async def _wait_for_nodes(self) -> None:
        has_waited = False
        while _is_worth_staying(self._service.topology, routers=2) and await self._nodes_roll(has_waited):
            if not has_waited:
                log.info("not stopping yet: the nodes restart first, for up to %d s", self._limit_s)
            has_waited = True
            await trio.sleep(POLL_INTERVAL_S)

    async def _wait_for_router(self) -> bool:
        """Returns whether another router serves the clients. False if none can be expected to."""
        with trio.move_on_after(RETURN_S):
            while await self._expects_another():
                if await self._is_relieved():
                    return True
                if self._stage is not Stage.HOLDING:
                    log.info("not stopping yet: no other router serves, for up to %d s", RETURN_S)
                self._stage = Stage.HOLDING
                await trio.sleep(POLL_INTERVAL_S)
        return False

    async def _expects_another(self) -> bool:
        """Whether this router is of use to the clients, and another one runs or will soon."""
        topology = self._service.topology
        if not (_is_worth_staying(topology, routers=1) and self._is_ready()):
            return False

        one_runs = any(each.usable for each in self._other_routers(topology))
        one_returns = any(trio.current_time() - at_s < RETURN_S for at_s in self._lost_s.values())
        return (one_runs or one_returns) and not await self._routers.is_stopped()

    async def _is_relieved(self) -> bool:
        stages = await self._ask(
            [each for each in self._other_routers(self._service.topology) if each.usable]
        )
        return any(
            stage == Stage.SERVING or (stage == Stage.HOLDING and member_id < self._service.id)
            for member_id, stage in stages.items()
        )

    def _other_routers(self, topology: Topology) -> list[MemberView]:
        routers = (each for each in topology.members.values() if each.kind == "router")
        return [each for each in routers if each.id != self._service.id and each.status != "left"]

    async def _nodes_roll(self, has_waited: bool) -> bool:
        is_rolling = await self._nodes.is_rolling(was_rolling=has_waited)
        return trio.current_time() < self._over_s if is_rolling is None else is_rolling


def _nodes_in_sync(topology: Topology) -> set[tuple[str, int]]:
    """Their ids and start times."""
    in_sync = {name for shard in topology.shards.values() for name in shard.in_sync}
    running = (each for each in topology.members.values() if each.usable)
    return {(each.id, each.started_ms) for each in running if each.id in in_sync}


def _is_worth_staying(topology: Topology, *, routers: int) -> bool:
    """Not if the cluster has stopped, or fewer `routers` run: a terminating pod may get no connections."""
    running = {each.id: each.kind for each in topology.members.values() if each.usable}
    kinds = list(running.values())
    return (
        "node" in kinds and kinds.count("router") >= routers and topology.voter_set.has_quorum(set(running))
    )
