"""Keeps a terminating pod alive while it has the last copy of its shard.

With `podManagementPolicy: Parallel`, a rolling update deletes the next pod even if one with a lower number
is Pending or syncing, and disruption budgets do not apply. So the pod uses its grace period:

    1. It keeps serving until a replica is in sync, and hands the shard over.
    2. If none comes in time, or the cluster has no replicas, it saves its data to its volume. Without
       persistence, the next process deletes that snapshot after loading it.

It does neither when the whole cluster is being removed, or after SHUTDOWN.
"""

from __future__ import annotations

import logging
import math
from functools import partial
from pathlib import Path
from typing import Final

import trio

from client.inspection.member_health import has_link
from deploy.kubernetes.events import Record
from deploy.kubernetes.removal import Removal
from deploy.kubernetes.stateful_set import StatefulSet
from deploy.operations.stopping import saves_data
from node.lifecycle.graceful_shutdown import hand_over
from node.server import Node

log = logging.getLogger("grapevine.pod")

GRACE_VARIABLE: Final = "TERMINATION_GRACE_SECONDS"  # 0 turns the protection off
GRACE_S: Final = 30  # Kubernetes's default
SAVE_S: Final = 300  # the part of the grace period that is reserved for saving, up to half of it
POLL_INTERVAL_S: Final = 0.1
RETRY_S: Final = 1.0  # after a handover that failed
REPORT_S: Final = 300.0
UNLINKED_S: Final = 10.0  # a replica without a link may stop once its primary has been alive this long
MARKER: Final = "temporary-snapshot"


class LastCopy:
    """Protects the last copy of a shard when one node's pod terminates.

    Args:
        replicas: the number of replicas per shard, unless the cluster has a wanted shape.
        grace_s: the pod's terminationGracePeriodSeconds.
    """

    def __init__(
        self,
        node: Node,
        stateful_set: StatefulSet,
        removal: Removal,
        replicas: int,
        grace_s: int,
        record: Record,
    ) -> None:
        self._node, self._stateful_set, self._removal = node, stateful_set, removal
        self._replicas, self._grace_s, self._record = replicas, grace_s, record
        self._marker = Path(node.config.text("dir")) / MARKER
        self._unlinked_s = math.inf  # since when this replica has a live primary but no link

    async def run(self) -> None:
        """Deletes a temporary snapshot once it is loaded."""
        if await trio.Path(self._marker).exists():
            await self._node.loaded.wait()
            await trio.to_thread.run_sync(self._delete_snapshot)

    def _delete_snapshot(self) -> None:
        """Deletes the temporary snapshot, which would otherwise bring back old values at a later restart."""
        try:
            if not self._is_persistent and self._node.persistence.has_file:
                self._node.files.remove(self._node.persistence.path)
            self._node.files.remove(self._marker)
        except OSError as error:
            log.error("cannot delete %s: %s", error.filename, error.strerror)

    @property
    def _is_persistent(self) -> bool:
        return saves_data(self._node.config.shown())

    async def protect(self, terminated_s: float) -> None:
        """Returns when the pod may stop. `terminated_s`: trio's time at SIGTERM."""
        if not self._grace_s or await self._pass_on():
            return
        # A kustomize patch may have shortened the StatefulSet's grace period alone.
        grace_s = min(self._grace_s, self._stateful_set.grace_s or math.inf)
        with trio.move_on_at(terminated_s + max(grace_s / 2, grace_s - SAVE_S)) as limit:
            if await self._stateful_set.is_stopped():
                return
            if self._expects_copies():
                await self._removal.interrupts(partial(self._wait, limit.deadline))
                return
        persistence = self._node.persistence
        if persistence.shutdown_requested or self._is_persistent or not persistence.has_file:
            return
        text = "Stops with the last copy of its shard, and saves it to its volume if there is room"
        log.warning("this pod has the last copy of its shard: saving it to the volume")
        self._record("LastCopySaved", text)
        try:
            await trio.to_thread.run_sync(self._mark)
        except OSError as error:
            log.error("cannot write %s, so the data is lost: %s", self._marker, error.strerror)
        else:
            self._node.persistence.save_at_end()

    def _mark(self) -> None:
        self._marker.touch()
        self._node.files.sync_directory(self._marker.parent)

    def _expects_copies(self) -> bool:
        cluster = self._node.cluster
        assert cluster is not None
        wish = cluster.topology.wish
        return not cluster.election.leads or (wish.shape.replicas if wish else self._replicas) > 0

    async def _wait(self, deadline_s: float) -> None:
        """Waits until another member has the shard."""
        self._node.persistence.save_soon()  # a drain may grant less than the grace period
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._report, deadline_s)
            while not await self._pass_on():  # noqa: ASYNC110 - replication has no event for this
                await trio.sleep(POLL_INTERVAL_S)
            nursery.cancel_scope.cancel()

    async def _pass_on(self) -> bool:
        """Hands the shard over if that is possible. Returns whether the data survives this pod."""
        node, cluster = self._node, self._node.cluster
        assert cluster is not None
        if node.persistence.shutdown_requested or not node.loaded.is_set():
            return True
        if cluster.election.leads and self._has_successor():
            await hand_over(cluster.shard_role)
            if cluster.election.leads:
                await trio.sleep(RETRY_S)
        shard, topology = cluster.election.shard, cluster.topology
        if not topology.ranges_of(shard.id):
            return True
        if cluster.election.leads or shard.successor == cluster.id:
            return False
        info = {name: str(value) for name, value in node.info_sections["replication"]()}
        if info.get("grapevine_data_complete") != "1" or has_link(info):
            return True
        # Its primary may have died a moment ago, and then this replica is about to be elected.
        primary = topology.members.get(shard.primary)
        alive = primary is not None and primary.status == "alive" and cluster.health.reaches_majority
        alive = alive and shard.primary != cluster.id
        self._unlinked_s = min(self._unlinked_s, trio.current_time()) if alive else math.inf
        return trio.current_time() - self._unlinked_s >= UNLINKED_S

    def _has_successor(self) -> bool:
        cluster = self._node.cluster
        assert cluster is not None
        members = cluster.topology.members
        others = set(cluster.election.shard.in_sync) - {cluster.id}
        return any(name in members and members[name].usable and members[name].promotable for name in others)

    async def _report(self, deadline_s: float) -> None:
        await trio.sleep(RETRY_S)  # an ordinary handover is not worth a warning
        while True:
            left_s = deadline_s - trio.current_time()
            text = (
                f"Has the last copy of its shard, and keeps serving for up to {left_s:.0f} s until a replica"
                " is in sync. Repair or delete the pods that are not ready"
            )
            log.warning("not stopping yet: %s", text)
            self._record("StopDelayed", text)
            await trio.sleep(REPORT_S)
