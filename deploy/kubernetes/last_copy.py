"""Keeps the data of a terminating pod that has the last copy of its shard.

With `podManagementPolicy: Parallel`, a rolling update deletes the next pod even if one with a lower number
is Pending or syncing, and disruption budgets do not apply. So the pod uses its grace period:

    1. It keeps serving until a replica is in sync, and hands the shard over. It does not wait if the cluster
       has no replicas or stops as a whole, or after SHUTDOWN.
    2. With `save` rules, it saves like any node. Without them (snapshot_room.py), it saves unless it has
       seen another member lead the shard, and the next process deletes that snapshot once the shard has a
       primary again.

When all pods terminate at once, a replica can get the shard after its own wait has ended. So step 2 is
decided last of all, and whoever has led since its wait saves too. Other replicas do not: an empty one waits
for its primary at the next start, however late that is.
"""

from __future__ import annotations

import logging
import math
import shutil
from functools import partial
from pathlib import Path
from typing import Final

import trio

from client.inspection.member_health import has_link
from deploy.kubernetes.events import Record
from deploy.kubernetes.removal import Removal
from deploy.kubernetes.snapshot_room import snapshot_bytes_max
from deploy.kubernetes.stateful_set import StatefulSet
from deploy.local.stopping import saves_at_stop, saves_data
from node.cluster.member_node import ClusterNode
from node.lifecycle.graceful_shutdown import hand_over
from node.persistence.outdated_snapshot import aside_path, obey_mark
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
        self._safe_epoch: int | None = None  # in which the data was seen to survive this pod
        self._has_snapshot = False  # the temporary snapshot holds all that is in memory
        self._is_saving = False
        self._files_lock = trio.Lock()

    @property
    def _cluster(self) -> ClusterNode:
        assert self._node.cluster is not None
        return self._node.cluster

    @property
    def _is_persistent(self) -> bool:
        values = self._node.config.shown()
        return saves_data(values) or saves_at_stop(values)

    async def run(self) -> None:
        """Deletes a temporary snapshot once the shard has a primary. Until then, a crash loses nothing."""
        if not await trio.to_thread.run_sync(self._finds_temporary_snapshot):
            return

        self._has_snapshot = await trio.Path(self._node.persistence.path).is_file()
        await self._node.loaded.wait()
        while not self._has_primary():  # noqa: ASYNC110 - the election has no event for this
            await trio.sleep(POLL_INTERVAL_S)
        self._has_snapshot = False

        async with self._files_lock:
            if not self._is_saving:
                await trio.to_thread.run_sync(self._delete_snapshot)

    def _finds_temporary_snapshot(self) -> bool:
        """Without persistence each snapshot is temporary, also that of a BGSAVE: nothing keeps it current."""
        return any(path.exists() for path in (*self._temporary_files(), self._marker))

    def _temporary_files(self) -> tuple[Path, ...]:
        """An outdated snapshot would take the room of the next last copy."""
        persistence = self._node.persistence
        if self._is_persistent or not persistence.has_file:
            return ()
        return persistence.path, aside_path(persistence.path)

    def _has_primary(self) -> bool:
        election = self._cluster.election
        primary = self._cluster.topology.members.get(election.shard.primary)
        return election.leads or election.copy.is_spare(primary)

    def _delete_snapshot(self) -> None:
        """Deletes the temporary snapshot, which would otherwise bring back old values at a later restart."""
        try:
            for path in filter(Path.exists, self._temporary_files()):
                log.warning("deleting %s, because this pod has no persistence", path)
                self._node.files.remove(path)
            self._node.files.remove(self._marker)
        except OSError as error:
            log.error("cannot delete %s: %s", error.filename, error.strerror)

    async def protect(self, terminated_s: float, *, is_removed: bool = False) -> None:
        """Returns when the pod may stop.

        Args:
            terminated_s: trio's time at SIGTERM.
            is_removed: the whole cluster is known to stop.
        """
        self._safe_epoch = None
        if not self._grace_s:
            return

        is_done = await self._pass_on()
        if is_done or is_removed:
            return

        # A kustomize patch may have shortened the StatefulSet's grace period alone.
        grace_s = min(self._grace_s, self._stateful_set.grace_s or math.inf)
        with trio.move_on_at(terminated_s + max(grace_s / 2, grace_s - SAVE_S)) as limit:
            if self._expects_copies() and not await self._stateful_set.is_stopped():
                await self._removal.interrupts(partial(self._wait, limit.deadline))

    async def request_snapshot(self) -> None:
        """Requests a temporary snapshot if this may be the last copy. Call it after the last handover."""
        persistence = self._node.persistence
        # Not `_is_persistent`: `shutdown-on-sigterm save` does nothing for a SHUTDOWN.
        is_decided = saves_data(self._node.config.shown()) or persistence.must_save or persistence.discards
        may_save = self._grace_s > 0 and persistence.has_file and not is_decided
        if not may_save or not self._may_be_last():
            return

        text = "Stops with the last copy of its shard, and saves it to its volume if it fits"
        log.warning("this pod has the last copy of its shard: saving it to the volume")
        self._record("LastCopySaved", text)

        self._is_saving = True
        try:
            async with self._files_lock:
                await trio.to_thread.run_sync(self._make_room)
                await trio.to_thread.run_sync(self._mark)
        except OSError as error:
            log.error("cannot write %s, so the data is lost: %s", self._marker, error.strerror)
        else:
            persistence.save_at_end()

    def _may_be_last(self) -> bool:
        cluster = self._cluster
        election = cluster.election
        if not self._node.loaded.is_set() or not cluster.topology.ranges_of(election.shard.id):
            return False

        # The vote for a successor may have been won, although the news has not come.
        if election.leads or election.shard.successor == cluster.id:
            return True
        if self._safe_epoch is None:  # as after SHUTDOWN, which hands over by itself and then drops the link
            is_served = self._has_live_primary() and self._has_primary()
            return not (is_served or self._is_safe())
        return any(each.won and each.new_epoch > self._safe_epoch for each in election.failover_records)

    def _make_room(self) -> None:
        """Rules that a higher `maxmemory` has ended leave a file, which the next start would not load."""
        node, path = self._node, self._node.persistence.path
        try:
            if shutil.disk_usage(path.parent).free < snapshot_bytes_max(node.config):
                obey_mark(node.files, path, has_rules=False)
                node.files.remove(aside_path(path))
        except OSError as error:  # the new snapshot may fit anyway
            log.error("cannot delete the outdated %s: %s", path, error.strerror)

    def _mark(self) -> None:
        self._marker.touch()
        self._node.files.sync_directory(self._marker.parent)

    def _expects_copies(self) -> bool:
        cluster = self._cluster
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
        """Hands the shard over if that is possible. Returns whether there is no more to wait for."""
        cluster, persistence = self._cluster, self._node.persistence
        if not self._node.loaded.is_set():
            return True

        if cluster.election.leads and self._has_successor() and not persistence.shutdown_requested:
            await hand_over(cluster.shard_role)
            if cluster.election.leads:
                await trio.sleep(RETRY_S)

        if self._is_safe():
            self._safe_epoch = cluster.election.shard.epoch
            return True
        return persistence.shutdown_requested

    def _is_safe(self) -> bool:
        """Whether the data survives this pod."""
        node, cluster = self._node, self._cluster
        shard, topology = cluster.election.shard, cluster.topology
        if not topology.ranges_of(shard.id):
            return True
        if cluster.election.leads or shard.successor == cluster.id:
            return False

        info = {name: str(value) for name, value in node.info_sections["replication"]()}
        if self._has_snapshot or info.get("grapevine_data_complete") != "1" or has_link(info):
            return True

        # Its primary may have died a moment ago, and then this replica is about to be elected.
        now_s = trio.current_time()
        self._unlinked_s = min(self._unlinked_s, now_s) if self._has_live_primary() else math.inf
        return now_s - self._unlinked_s >= UNLINKED_S

    def _has_live_primary(self) -> bool:
        cluster = self._cluster
        primary_id = cluster.election.shard.primary
        primary = cluster.topology.members.get(primary_id)
        is_alive = primary is not None and primary.status == "alive"
        return is_alive and primary_id != cluster.id and cluster.health.reaches_majority

    def _has_successor(self) -> bool:
        cluster = self._cluster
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
