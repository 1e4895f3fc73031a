"""Keeps the wanted shape of a cluster in line with its ConfigMap. pod_rules.py has the decisions.

a pod starts         it adopts changed numbers: from the API if permitted, or else from its arguments
while they run       the first pods poll the ConfigMap, so that a new shape needs no restart
a pod terminates     if the StatefulSet has removed it, it leaves the cluster once nothing depends on it
grapevine scale      pods with ordinals beyond the shape are spare and hand over their data
"""

from __future__ import annotations

import logging
import math
import re
from collections.abc import Callable, Mapping
from typing import Final

import trio

from client.inspection.node_view import data_usage
from client.topology import parse_fields
from deploy.advice.room import NodeSize
from deploy.kubernetes.events import Record
from deploy.kubernetes.fit import EvictionHold, FindShortage, Step
from deploy.kubernetes.last_copy import SAVE_S
from deploy.kubernetes.own_name import note_leaving
from deploy.kubernetes.pod_rules import Change, PodRules, Stated
from deploy.kubernetes.service_account import ServiceAccount
from deploy.kubernetes.stateful_set import BRIEF_S, StatefulSet
from foundation.slots import SLOT_COUNT
from gossip.register import ChangeRefused, NoMajority
from gossip.service import Service
from gossip.shape import SHAPE_REGISTER, Shape, Wish
from gossip.topology import Topology
from node.monitoring.info import render
from node.server import Node
from node.slots.shape_planner import due

log = logging.getLogger("grapevine.pod")

CALM_S: Final = 0.5
POLL_INTERVAL_S: Final = 0.2
REPORT_INTERVAL_S: Final = 10.0
DELAYED_S: Final = 300.0
VOTES_S: Final = 5.0
BUSY_VOTES_S: Final = 60.0  # when many pods terminate at once, they all load the same voters
ASKED_S: Final = 1.0
STAY_S: Final = 10.0
WATCHERS: Final = 2  # pods that poll the ConfigMap
WATCH_S: Final = 3.0
DENIED_WATCH_S: Final = 300.0
SAME_SIZE: Final = NodeSize(0)  # a check counts no room that is added


class PodShape:
    """Keeps the wanted shape in line with Kubernetes, on behalf of one node's pod.

    Args:
        host: the pod's name, such as `grapevine-3`.
        asked: the shape in the pod's arguments.
        account: None if the pod has no service account.

    Attributes:
        counted: set once it is known whether this pod enlarges the cluster.
        ending: the pod is terminating.
        left: it has left the cluster for good.
    """

    def __init__(
        self,
        node: Node,
        service: Service,
        host: str,
        asked: Shape,
        account: ServiceAccount | None,
        record: Record,
        find_shortage: FindShortage,
    ) -> None:
        self._node, self._service = node, service
        named = re.fullmatch(r"(.+)-(\d+)", host)
        self._rules = PodRules(service.id, int(named[2]) if named else -1, asked)
        self._may_read = account is not None and named is not None
        self.stateful_set = StatefulSet(account if named else None, named[1] if named else "")
        self._record = record
        self._hold = EvictionHold(self.stateful_set, find_shortage, record)
        self.counted = trio.Event()
        self.ending = self.left = False

    async def run(self) -> None:
        service = self._service
        topology = service.topology
        while topology.slots_assigned() < SLOT_COUNT:
            topology = await service.wait_changed(topology.version)
        stated = await self._adopt(await self.stateful_set.stated(), self._rules.on_start)
        self.counted.set()
        async with trio.open_nursery() as nursery:
            if self._may_read:
                nursery.start_soon(self._watch_objects, stated)
            await self._watch_shape()

    async def _watch_shape(self) -> None:
        service = self._service
        while not self.ending:
            topology = service.topology
            with trio.move_on_after(CALM_S):
                await service.wait_changed(topology.version)
                continue
            if not self.ending and (change := self._rules.on_topology(topology)):
                await self._propose(change)
            await service.wait_changed(topology.version)

    async def _watch_objects(self, stated: Stated) -> None:
        if stated.shape is None:  # the API may have been out
            stated = await self.stateful_set.stated(math.inf)
            if (stated.shape is not None or stated.scales_by_pod_count) and not self.ending:
                stated = await self._adopt(stated, self._rules.on_start)
        adopted = stated.shape
        while self._rules.ordinal < WATCHERS:
            await trio.sleep(DENIED_WATCH_S if adopted is None else WATCH_S)
            stated = await self.stateful_set.stated(math.inf)
            if stated.shape is not None and stated.shape != adopted:
                adopted = (await self._adopt(stated, self._on_stated)).shape or adopted

    async def _adopt(self, stated: Stated, rule: Callable[[Stated, Topology], Change]) -> Stated:
        """Proposes the rule's change once the data fits. Returns what is stated by then."""

        def step_of(now: Stated) -> Step | None:
            return self._fewer_shards(now, rule(now, self._service.topology))

        stated = await self._hold.wait(stated, step_of)
        await self._propose(rule(stated, self._service.topology))
        return stated

    def _on_stated(self, stated: Stated, topology: Topology) -> Change:
        return self._rules.on_stated(stated.shape, topology) if stated.shape else lambda data: data

    def _fewer_shards(self, stated: Stated, change: Change) -> Step | None:
        before = self._service.topology.wish
        after = None if before is None else Wish.from_data(change(before.to_data()))
        if before is None or after is None or after.shape.shards >= before.shape.shards:
            return None
        return after.shape.shards, stated.smaller_size or SAME_SIZE

    def _step_at_end(self, stated: Stated) -> Step | None:
        """The step that this pod's end belongs to, if that takes room away."""
        topology = self._service.topology
        if not stated.pods or self._node.persistence.shutdown_requested:
            return None
        if self._rules.is_removed(stated, topology):
            return self._fewer_shards(stated, self._rules.on_removal(stated, topology))
        if stated.smaller_size is None:
            return None
        with_fewer = self._fewer_shards(stated, self._on_stated(stated, topology))
        return with_fewer or (len(topology.shards), stated.smaller_size)

    async def _propose(self, change: Change) -> None:
        while True:
            try:
                await self._service.propose(SHAPE_REGISTER, change)
            except (NoMajority, ChangeRefused) as error:
                log.info("cannot change the target topology yet: %s", error)
                await trio.sleep(CALM_S)
            else:
                return

    async def before_end(self) -> None:
        """Holds back a step that does not fit. Then leaves the cluster if this pod is being scaled away."""
        self.ending = True
        rules, service, terminated_s = self._rules, self._service, trio.current_time()
        if service.topology.wish is None:
            return
        # Scaling in never removes the first pod, so it does not wait for an API that is out.
        stated = await self.stateful_set.stated(None if rules.ordinal > 0 else BRIEF_S)
        stated = await self._hold.wait(stated, self._step_at_end)
        if not rules.is_removed(stated, service.topology):
            return
        # A pod that may read the StatefulSet also has a longer grace period: see scaling/.
        with trio.move_on_after(VOTES_S if stated.pods is None else BUSY_VOTES_S) as scope:
            await self._propose(rules.on_removal(stated, service.topology))
        if scope.cancelled_caught:  # too few voters are left
            return
        log.info("this pod is being removed: it leaves as soon as nothing depends on it")
        self._record("Leaving", "Hands over its slots and its vote, then leaves the cluster")
        if await self._until_unneeded(terminated_s):
            await until_nobody_is_redirected(self._node.engine.errors_by_code)
            note_leaving(service.state_directory)
            await service.leave()
            self.left = True

    def others_stop(self) -> bool:
        """Whether the cluster lacks nodes, a primary or its majority, as it does when all pods terminate."""
        cluster = self._node.cluster
        assert cluster is not None
        topology = self._service.topology
        lacks_nodes = topology.wish is not None and bool(due(topology, topology.wish).missing)
        return lacks_nodes or not cluster.health.ok

    async def _until_unneeded(self, terminated_s: float) -> bool:
        """Returns False if the pod should rather stop as for a restart, which keeps its data."""
        logged_s, delayed_s = trio.current_time(), trio.current_time() + DELAYED_S
        while what := self._rules.why_needed(self._service.topology):
            if trio.current_time() - logged_s >= REPORT_INTERVAL_S:
                logged_s = trio.current_time()
                log.info("cannot leave yet: %s", what)
                if await self._is_in_vain(logged_s - terminated_s):
                    return False
            if trio.current_time() >= delayed_s:
                delayed_s += DELAYED_S
                self._record("LeaveDelayed", f"Cannot leave yet: {what}")
            await trio.sleep(POLL_INTERVAL_S)
        return True

    async def _is_in_vain(self, waited_s: float) -> bool:
        """Whether too few pods stay to take over, and this one is wanted again or its time is nearly up."""
        topology, grace_s = self._service.topology, self.stateful_set.grace_s
        step = None if topology.wish is None else due(topology, topology.wish)
        if step is None or not (step.missing and step.waiting_for):
            return False
        stated = await self.stateful_set.stated(BRIEF_S)
        is_wanted = stated.pods is not None and not self._rules.is_removed(stated, topology)
        return is_wanted or 0 < max(grace_s / 2, grace_s - SAVE_S) <= waited_s


def usage_of(node: Node) -> tuple[int, int]:
    """The bytes of the node's data, and the room for it (0 for no limit), as tools reckon them."""
    return data_usage(parse_fields(render(node)))


async def until_nobody_is_redirected(errors: Mapping[bytes, int]) -> None:
    """Returns when this node has sent no MOVED for one second, or after ten seconds.

    The address disappears with the pod. A client that still used it would wait seconds for a connect timeout.

    Args:
        errors: the number of error replies of this node, by code.
    """
    with trio.move_on_after(STAY_S):
        redirected = -1
        while redirected != (redirected := errors.get(b"MOVED", 0)):  # noqa: ASYNC110 - no event for this
            await trio.sleep(ASKED_S)
