"""Finds the limit of `memory-limit auto`, and measures what counts against a process's limit."""

from __future__ import annotations

import logging
import os
import resource
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from node.config.siblings import Siblings
from node.memory.budget import Budget, Usage
from node.memory.cgroup import Cgroup, CgroupLimit
from node.memory.guests import Guests
from node.memory.local_copies import LocalCopies
from node.memory.machine import MachineLimit
from node.memory.sockets import count_sockets, processes_beside
from node.memory.usage import measure
from node.replication.source import SyncStage

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.sockets.pump import Pump
    from node.replication.manager import ReplicationManager

PAGE_BYTES: Final = resource.getpagesize()

log = logging.getLogger("grapevine.memory")


class Gauge:
    """That of one process. For the arguments see MemoryKeeper.

    Attributes:
        budget: None while there is no limit. The gauge tells it about guests and local replicas.
        auto_limit: None unless `memory-limit` is `auto`.
        node_count: the nodes that have that limit in common.
        statm: /proc/self/statm. Its owner keeps it open, because clients may use up all descriptors.
        last_usage: at the last check.
        expected_outside_bytes: the least that counts as outside, while a child process may still grow.
        child_bytes: the child's part of that.
    """

    def __init__(
        self,
        config: Config,
        pump: Pump,
        replication: ReplicationManager | None,
        count_replicas: Callable[[], int],
    ) -> None:
        self.budget: Budget | None = None
        self.auto_limit: CgroupLimit | MachineLimit | None = None
        self.siblings = Siblings.of(config)
        self.node_count = 1
        self.statm = -1
        self.last_usage = Usage()
        self.expected_outside_bytes = self.child_bytes = 0
        self.copies = LocalCopies()

        self._config, self._pump, self._replication = config, pump, replication
        self._count_replicas = count_replicas
        self._cgroup = Cgroup()
        self._guests = Guests()
        self._pids = ["self"]  # of the processes whose sockets count

    @property
    def has_new_limit(self) -> bool:
        return self._read_limit() != self.auto_limit

    @property
    def has_new_nodes(self) -> bool:
        return self._count_nodes() != self.node_count

    def renew(self) -> None:
        """Reads the limit again, and finds the processes that share it."""
        self.auto_limit = self._read_limit()
        if self.has_new_nodes:
            self.node_count, self.copies = self._count_nodes(), LocalCopies()
        self.find_processes()

    def count_local_replicas(self, budget: Budget) -> int:
        """Tells the budget how many store our writes again. Returns how many other copies our shard has."""
        count = min(self._count_replicas(), self.node_count - 1)
        is_replica = self._replication is not None and self._replication.is_replica
        budget.local_replica_count = 0 if is_replica else count
        return count

    def measure_with_copies(self, budget: Budget) -> Usage:
        """Like `measure`, between requests. A primary's usage includes what its local replicas lack."""
        usage, replication = self.measure(), self._replication
        count = self.count_local_replicas(budget)
        if replication is None:
            return usage

        if replication.is_replica:  # it learns the same, in case it is promoted
            self.copies.note(usage, budget.hosted_bytes, count, are_whole=replication.in_sync)
            return usage

        attached = replication.feeder.source.attached()
        online = [each for each in attached if each.member_id and each.stage is SyncStage.ONLINE]
        lag_bytes = max((replication.offset - each.ack_offset for each in online), default=0)
        self.copies.note(
            usage, budget.hosted_bytes, count, are_whole=len(online) >= count, lag_bytes=lag_bytes
        )

        # The estimate may be a little too high, and a full cache must not evict for that.
        return self.copies.with_their_room(usage, budget.hosted_bytes - budget.share_bytes // 4)

    @property
    def cgroup_limit(self) -> CgroupLimit | None:
        return self.auto_limit if isinstance(self.auto_limit, CgroupLimit) else None

    @property
    def source(self) -> str:
        if self.auto_limit is not None:
            return "cgroup" if self.cgroup_limit else "machine"
        return "config" if self.budget else "none"

    def _read_limit(self) -> CgroupLimit | MachineLimit | None:
        """That of `memory-limit auto`; None for another setting."""
        if self._config.integer("memory-limit") >= 0:
            return None
        try:
            cgroup, machine = self._cgroup.limit(), MachineLimit.read()
        except OSError as error:
            log.debug("cannot read the memory limit: %s", error)
            return self.auto_limit
        is_larger = cgroup is None or (machine is not None and cgroup.limit_bytes > machine.total_bytes)
        return machine if is_larger else cgroup

    def _count_nodes(self) -> int:
        """The nodes that have the limit in common."""
        if self.siblings is None or self.auto_limit is None:
            return 1
        try:
            return self.siblings.count_nodes()
        except OSError as error:
            log.debug("cannot count the nodes of the local cluster: %s", error)
            return self.node_count

    def find_processes(self) -> None:
        if (limit := self.cgroup_limit) is None or self.siblings is None:
            return
        try:
            self._pids = processes_beside(limit.directory)
        except OSError as error:
            log.debug("cannot list the processes of the cgroup: %s", error)

    def process_bytes(self) -> int:
        return measure(self._pump, self._resident_bytes()[0]).process

    def measure(self) -> Usage:
        resident_bytes, anonymous_bytes = self._resident_bytes()
        outside_bytes = self._outside_bytes(anonymous_bytes)
        if (limit := self.cgroup_limit) is not None:
            self._count_guests(limit, anonymous_bytes + outside_bytes, resident_bytes - anonymous_bytes)
        return measure(self._pump, resident_bytes, max(outside_bytes, self.expected_outside_bytes))

    def total_bytes(self) -> int:
        """About `Usage.total`, from the kernel's figures alone."""
        resident_bytes, anonymous_bytes = self._resident_bytes()
        return resident_bytes + max(self._outside_bytes(anonymous_bytes), self.expected_outside_bytes)

    def _resident_bytes(self) -> tuple[int, int]:
        """All of it, and the part that is no file."""
        _, resident, shared, *_ = os.pread(self.statm, 256, 0).split()
        return int(resident) * PAGE_BYTES, (int(resident) - int(shared)) * PAGE_BYTES

    def _outside_bytes(self, anonymous_bytes: int) -> int:
        if (limit := self.auto_limit) is None:
            return 0
        try:
            if isinstance(limit, CgroupLimit):
                return max(0, limit.used_bytes(count_sockets(self._pids)) - anonymous_bytes)
            return max(0, limit.used_bytes() - anonymous_bytes)
        except OSError as error:
            log.debug("cannot read the memory that other processes use: %s", error)
            return self.last_usage.outside

    def _count_guests(self, limit: CgroupLimit, total_bytes: int, code_bytes: int) -> None:
        """Only when it matters: a large cgroup may have thousands of processes."""
        if (budget := self.budget) is not None and budget.guest_room_bytes:
            is_half_full = 2 * (total_bytes + code_bytes) > limit.limit_bytes
            found_bytes = self._guests.used_bytes(limit.directory, total_bytes) if is_half_full else 0
            budget.guest_bytes = max(found_bytes, self.child_bytes)
