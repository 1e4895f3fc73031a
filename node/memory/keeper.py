"""Keeps a process within `memory-limit`: takes the steps that budget.py chooses.

It checks on a timer, and whenever the pump reports growth. Without a limit it only watches for one,
and returns what large requests have left behind.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio

from foundation.alarm import Alarm
from foundation.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from node.config.config import Config, StartError
from node.engine.memory.resident import limit_resident, review_with
from node.engine.reports.kept import keep_until_changed, live
from node.engine.requests.queries import QUERIES
from node.engine.scripts.scripts import scripts_in
from node.engine.sockets.pump import Pump, boottime_ms
from node.memory.budget import Budget, Limits, Step, Usage
from node.memory.gauge import Gauge
from node.memory.guests import ROOM_BYTES, ROOM_PARTS_MIN
from node.memory.limits import clients_limit_bytes
from node.memory.machine import MachineLimit
from node.memory.malloc_leftovers import Leftovers
from node.memory.relief import SLICE_ELEMENTS, Relief
from node.memory.within_request import Reviewer
from node.namespaces.statistics import unprotected_bytes
from node.snapshots.paced_snapshot import open_snapshots

if TYPE_CHECKING:
    from node.replication.manager import ReplicationManager

FULL_BEAT_MS: Final = 100  # the check interval above half of the limit
QUICK_BEAT_MS: Final = 10  # for snapshots and loading, whose growth the pump does not report
CGROUP_BEAT_MS: Final = 5 * IDLE_BEAT_MS  # a container can be resized
AMPLE_BYTES: Final = 2 << 30  # of free memory; no snapshot's buffer takes that within such a beat
WORK_S: Final = 0.002  # time limit of one step per check; ten times that when the reserve is half used
MAKE_ROOM_S: Final = 45.0  # to evict keys for a child process
LOADING_FREE_BYTES_MIN: Final = 12 << 20  # with less, the kernel drops the pages of our code, and then kills
LOADING_DATA_BYTES_MIN: Final = 2 << 20  # less is not what fills a container
_EVENTS: Final = tuple(f"memory_limit_{name}" for name in (*(step.value for step in Step), "queries_refused"))
_PARAMETERS: Final = (
    "memory-limit",
    "maxmemory",
    "maxmemory-clients",
    "repl-backlog-size",
    "script-memory-limit",
)

log = logging.getLogger("grapevine.memory")


def _near(budget: Budget) -> str:
    return f"the process is near memory-limit ({budget.limit_bytes} bytes)"


def _is_urgent(budget: Budget, usage: Usage) -> bool:
    return usage.total >= budget.limit_bytes - budget.share_bytes // 2


class MemoryKeeper:
    """Enforces the memory budget of one process.

    Args:
        replication: None for a router.
        count_replicas: returns how many replicas our shard has, also those that are away.
    """

    def __init__(
        self,
        config: Config,
        pump: Pump,
        replication: ReplicationManager | None,
        count_replicas: Callable[[], int] = lambda: 0,
    ) -> None:
        self._config, self._pump, self._replication = config, pump, replication
        self._engine, self._scripts = pump.engine, scripts_in(pump.engine)
        self._gauge = Gauge(config, pump, replication, count_replicas)
        self._relief = Relief(self._engine)
        self._reviewer = Reviewer(config, self._engine, replication, self._gauge, self._relief)

        self._leftovers = Leftovers(0)
        self._evicted_count = 0  # at the last check
        self._is_due = True  # a changed parameter has not been applied to the engine yet
        self._pause, self._planned_beat_ms = trio.CancelScope(), 0  # the sleep of `run`, and its length
        self._purge_count = 0  # of the purges that the budget has been told about, or has no use for

        pump.on_growth = self.check
        for name in _PARAMETERS:
            config.after_change(name, self._reconsider)

    @property
    def budget(self) -> Budget | None:
        """None while there is no limit."""
        return self._gauge.budget

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs until cancelled. The limits apply when it reports that it has started."""
        self._gauge.statm = os.open("/proc/self/statm", os.O_RDONLY | os.O_CLOEXEC)
        try:
            self._reconsider()
            self._leftovers = Leftovers(self._gauge.process_bytes())
            task_status.started()
            await self._check_on_each_beat()
        finally:
            self._pump.set_budget(0, 0)
            self._pump.affordable_sessions = 0
            QUERIES.limit_bytes = 0
            QUERIES.on_shortage = None

            limit_resident(-1, 0)
            review_with(None)
            os.close(self._gauge.statm)
            self._gauge.statm = -1

    async def _check_on_each_beat(self) -> None:
        alarm = Alarm()
        cgroup_due_ms = 0
        while True:
            now_ms = boottime_ms()
            self._planned_beat_ms = self._beat_ms()
            with trio.CancelScope() as self._pause:
                await alarm.sleep(next_beat_ms(now_ms, self._planned_beat_ms) - now_ms)

            if now_ms >= cgroup_due_ms:
                cgroup_due_ms = now_ms + CGROUP_BEAT_MS - IDLE_BEAT_MS
                self._review_cgroup()
                await trio.lowlevel.checkpoint()  # the check takes as long again
            elif self._planned_beat_ms == FULL_BEAT_MS and self._gauge.has_new_limit:
                self._reconsider()  # its owner raises the limit of a full container, and scales at once

            self.check()

    def _review_cgroup(self) -> None:
        self._return_leftovers()
        self._gauge.find_processes()
        if self._gauge.has_new_limit or self._gauge.has_new_nodes:
            self._reconsider()

    def check(self) -> None:
        """Frees memory if it is short, and sets the limits that hold until the next check."""
        budget = self.budget
        if budget is None:
            if self._is_due:
                self._lift_limits()
            return

        usage = self._gauge.measure_with_copies(budget)
        taken: set[Step] = set()
        loading = self._replication is not None and self._replication.replicator.fills_memory
        compactor, has_returned_pages = self._engine.compactor, False
        while chosen := budget.next_step(usage, taken, loading=loading):
            step, wanted_bytes = chosen
            taken.add(step)
            if step in (Step.CLOSE_CLIENTS, Step.CLOSE_PROTECTED_CLIENTS):
                self._close_clients(step, wanted_bytes, budget, usage)
            else:
                self._engine.event_counts[f"memory_limit_{step.value}"] += 1
                is_done = self._take(step, wanted_bytes, budget, usage)
                has_returned_pages |= is_done and step is Step.RETURN_PAGES
            usage = self._gauge.measure_with_copies(budget)
            # Most purges outlast a check, and end in the background.
            if has_returned_pages and compactor.purge_count != self._purge_count:
                self._purge_count = compactor.purge_count
                budget.tidied(usage)

        # By the next shortage, a purge that has ended says nothing about the waste.
        if Step.RETURN_PAGES not in taken:
            self._purge_count = compactor.purge_count

        self._gauge.last_usage = usage
        self._reviewer.note_waste(usage)
        limit_resident(self._gauge.statm, budget.resident_bytes_max(usage))
        self._report_evictions(budget, usage)
        self._limit_connections(budget, usage)
        is_replica = self._replication is not None and self._replication.is_replica
        self._apply(budget.limits(usage, is_copying=is_replica or self._engine.loading), usage)
        if self._beat_ms() < self._planned_beat_ms:  # a snapshot has begun, for example
            self._pause.cancel()

    def _limit_connections(self, budget: Budget, usage: Usage) -> None:
        count = len(self._pump.sessions)
        is_refusing = 0 < self._pump.affordable_sessions <= count
        self._pump.affordable_sessions = budget.connections_max(usage, count, is_refusing=is_refusing)
        if count >= self._pump.affordable_sessions:
            self._relief.warn(
                "connections", f"memory-limit leaves no headroom: refusing clients beyond {count} connections"
            )

    def _return_leftovers(self) -> None:
        if self._leftovers.are_due(self._gauge.process_bytes()) and self._relief.trim_malloc(hurry=False):
            self._leftovers = Leftovers(self._gauge.process_bytes())

    def _report_evictions(self, budget: Budget, usage: Usage) -> None:
        """Takes all keys to have the same size. Evictions for a shortage do not count."""
        keyspace = self._engine.keyspace
        count, self._evicted_count = keyspace.evicted - self._evicted_count, keyspace.evicted
        if count > 0 and 0 < budget.free_bytes(usage) < budget.slack_bytes:
            key_count = sum(map(keyspace.size, range(keyspace.shown_count)))
            budget.evicted(usage.keys * count // max(1, key_count))

    def room_for_loading(self) -> int | None:
        """The bytes that the next piece of a file may take in memory; None without a container.

        Raises:
            StartError: the kernel would soon kill a process.
        """
        if (limit := self._gauge.cgroup_limit) is None:
            return None

        try:
            free_bytes = limit.limit_bytes - limit.used_bytes()
        except OSError as error:  # waiting clients may have used up the descriptors
            log.debug("cannot read the cgroup's memory use: %s", error)
            return 0
        has_data = self._engine.keyspace.memory()["used_bytes"] > LOADING_DATA_BYTES_MIN
        if free_bytes < LOADING_FREE_BYTES_MIN and has_data:
            raise StartError(
                f"the data does not fit into the container's memory limit of {limit.limit_bytes >> 20} MB:"
                " raise it. The files are unchanged"
            )
        return max(0, free_bytes - LOADING_FREE_BYTES_MIN) // self._gauge.node_count

    @asynccontextmanager
    async def room_for(self, size_bytes: int) -> AsyncIterator[bool]:
        """Keeps this much of the cgroup free for one child process. Yields whether that was possible.

        The kernel may kill the node along with a child that exceeds the limit: Kubernetes asks it to, and
        systemd stops the whole service by default.
        """
        try:
            yield await self._make_room(size_bytes)
        finally:
            self._gauge.expected_outside_bytes = self._gauge.child_bytes = 0

    async def _make_room(self, size_bytes: int) -> bool:
        """Takes the room in steps, so that eviction keeps up and no write is refused."""
        self.check()
        if (budget := self.budget) is None or self._gauge.cgroup_limit is None:
            return True
        unused_bytes = max(0, budget.guest_room_bytes - budget.guest_bytes)  # a child is a guest too
        if size_bytes > budget.free_bytes(self._gauge.last_usage) + unused_bytes + self._evictable_bytes(
            budget
        ):
            return False

        outside_bytes, step_bytes = self._gauge.last_usage.outside, budget.share_bytes // 4
        with trio.move_on_after(MAKE_ROOM_S):
            while True:
                if budget.free_bytes(self._gauge.last_usage) < -step_bytes:
                    await trio.sleep(QUICK_BEAT_MS / 1000)
                elif self._gauge.child_bytes == size_bytes:
                    return True
                else:
                    self._gauge.child_bytes = min(self._gauge.child_bytes + step_bytes, size_bytes)
                    self._gauge.expected_outside_bytes = outside_bytes + self._gauge.child_bytes
                self.check()
        self._gauge.expected_outside_bytes = self._gauge.child_bytes = 0
        return False

    def _evictable_bytes(self, budget: Budget) -> int:
        """An estimate, which takes all keys to have the same size."""
        policy, keyspace = self._config.text("maxmemory-policy"), self._engine.keyspace
        if policy == "noeviction" or not self._config.integer("maxmemory"):
            return 0
        keys_bytes = self._gauge.last_usage.keys
        if (outside_bytes := unprotected_bytes(self._engine)) is not None:
            keys_bytes = min(keys_bytes, outside_bytes)
        if policy.startswith("volatile"):
            databases = range(keyspace.shown_count)
            expiring = sum(map(keyspace.expiring, databases))
            keys_bytes = keys_bytes * expiring // max(1, sum(map(keyspace.size, databases)))
        return min(keys_bytes, max(0, self._gauge.last_usage.data - budget.share_bytes))

    def info_fields(self) -> list[tuple[str, object]]:
        """For the memory section of INFO."""
        budget, counts = self.budget, self._engine.event_counts
        keep_until_changed(self._gauge, counts)
        return [
            ("mem_account_outside", self._gauge.last_usage.outside if budget else 0),
            ("memory_limit", budget.limit_bytes if budget else 0),
            ("memory_limit_source", self._gauge.source),
            ("memory_limit_scope", "shared" if self._gauge.cgroup_limit and self._gauge.siblings else "own"),
            ("memory_limit_for_data", live(getattr, self._engine.evictor, "ceiling_bytes")),
            *[(event, counts.get(event, 0)) for event in _EVENTS],
        ]

    def _beat_ms(self) -> int:
        if self.budget is None:
            return IDLE_BEAT_MS if self._is_due else CGROUP_BEAT_MS
        if self._engine.loading or self.budget.at_brink(self._gauge.last_usage):
            return QUICK_BEAT_MS
        if self.budget.free_bytes(self._gauge.last_usage) > AMPLE_BYTES:
            return CGROUP_BEAT_MS
        if open_snapshots(self._engine):
            return QUICK_BEAT_MS
        return FULL_BEAT_MS if 2 * self._gauge.last_usage.total > self.budget.limit_bytes else IDLE_BEAT_MS

    def _reconsider(self) -> None:
        """Rebuilds the budget after a parameter or the cgroup's limit has changed."""
        if self._gauge.statm < 0:
            return
        config, before = self._config, self.budget
        self._gauge.renew()
        found = self._gauge.auto_limit
        limit_bytes = found.limit_bytes if found else max(0, config.integer("memory-limit"))

        self._gauge.budget = None
        if limit_bytes:
            # On a machine, the kernel's part takes the place of the shares that keys would leave free.
            may_fill = self._replication is None or isinstance(found, MachineLimit)
            self._gauge.budget = Budget(
                limit_bytes,
                has_maxmemory=config.integer("maxmemory") > 0 or may_fill,
                backlog_bytes=config.integer("repl-backlog-size"),
                node_count=self._gauge.node_count,
                guest_room_bytes=self._guest_room_bytes(),
            )
        self._pump.limit_clients(clients_limit_bytes(config, limit_bytes))
        self._is_due = True
        self.check()
        if limit_bytes and (before is None or before.limit_bytes != limit_bytes):
            self._announce(limit_bytes)

    def _guest_room_bytes(self) -> int:
        """A router alone in its container has no keys that a command could cost."""
        has_nodes = self._replication is not None or self._gauge.siblings is not None
        limit = self._gauge.cgroup_limit
        return min(ROOM_BYTES, limit.limit_bytes // ROOM_PARTS_MIN) if limit and has_nodes else 0

    def _announce(self, limit_bytes: int) -> None:
        limit = f"memory-limit is {limit_bytes >> 20} MB, from the {self._gauge.source}"
        maxmemory, ceiling = self._config.integer("maxmemory"), self._engine.evictor.ceiling_bytes
        if self._replication is not None and not maxmemory and self._gauge.source != "machine":
            log.warning(
                "%s, and maxmemory is not set: the node refuses writes at about %d MB of data. Set"
                " maxmemory to evict keys instead", limit, ceiling >> 20,
            )  # fmt: skip
        elif self._replication is not None and maxmemory > ceiling > 0:
            log.warning("%s: it leaves about %d MB for data, less than maxmemory", limit, ceiling >> 20)
        else:
            log.info("%s", limit)

    def _close_clients(self, step: Step, wanted_bytes: int, budget: Budget, usage: Usage) -> None:
        """The step counts only if it closes one. A large reply may just be passing."""
        counts = self._engine.event_counts
        evicted_count = counts.get("evicted_clients", 0)
        self._pump.evict_clients(
            wanted_bytes,
            _near(budget),
            protected=step is Step.CLOSE_PROTECTED_CLIENTS,
            spares_passing=not _is_urgent(budget, usage),
        )

        if counts.get("evicted_clients", 0) > evicted_count:
            counts[f"memory_limit_{step.value}"] += 1
        self._relief.trim_malloc(_is_urgent(budget, usage))

    def _take(self, step: Step, wanted_bytes: int, budget: Budget, usage: Usage) -> bool:
        """Takes one step. Returns False if it ran out of time."""
        reason, hurry = _near(budget), _is_urgent(budget, usage)
        keyspace, replication = self._engine.keyspace, self._replication
        until_s = time.monotonic() + WORK_S * (10 if hurry else 1)
        if step is Step.RETURN_PAGES:
            while keyspace.free_some(SLICE_ELEMENTS) | self._engine.effects.release_some():
                if time.monotonic() >= until_s:
                    return False
            keyspace.trim()  # frees only the 16 arenas that free_some leaves
            return self._relief.trim_malloc(hurry)
        if step is Step.COMPACT:
            compactor = self._engine.compactor
            while compactor.purge_count == self._purge_count and compactor.purge_some():
                if time.monotonic() >= until_s:
                    return False
            return True
        if step is Step.ABANDON_SNAPSHOTS:
            self._relief.abandon_snapshots(reason, usage)
        elif step is Step.DROP_REPLICAS and replication is not None:
            self._relief.warn("replicas", f"{reason}: replicas that lag too far will need a full sync")
            kept_bytes = max(usage.replication - wanted_bytes, budget.share_bytes) // 2
            logged_bytes = 0 if budget.at_brink(usage) else self._engine.effects.log_lag_bytes
            replication.cut_backlog(max(kept_bytes, logged_bytes))
        elif step is Step.ABANDON_LOAD and replication is not None:
            replication.replicator.abandon_sync(
                f"it does not fit into memory-limit ({budget.limit_bytes} bytes)"
            )
        self._relief.trim_malloc(hurry)
        return True

    def _review_queries(self, wanted_bytes: int) -> None:
        """Recomputes the query limit before a refusal: it may be stale, or low due to unreturned pages."""
        if self.budget is not None:
            self._relief.trim_malloc(hurry=False)
            QUERIES.limit_bytes = self.budget.query_bytes(self._gauge.measure())
            self._engine.event_counts["memory_limit_queries_refused"] += wanted_bytes > QUERIES.limit_bytes

    def _apply(self, limits: Limits, usage: Usage) -> None:
        self._pump.set_budget(limits.request, limits.growth_step)
        QUERIES.limit_bytes, QUERIES.on_shortage = limits.queries, self._review_queries
        self._reviewer.limit_scripts(limits.scripts)
        review_with(self._reviewer)
        if self._replication is None:
            return
        evictor = self._engine.evictor
        evictor.set_ceiling(limits.data, limits.heap_room)
        self._replication.limit_memory(limits.window, second_copy=limits.second_copy)
        self._reviewer.limit_backlog(self._replication.settings.window_bytes)
        if limits.data == evictor.limit_bytes <= usage.data:
            if self._replication.is_replica:
                effect = "a replica can neither evict nor refuse, so give it as much memory as its primary"
            else:
                effect = "keys are evicted below maxmemory" if evictor.evicts else "writes are refused"
            self._relief.warn("data", f"memory-limit leaves {limits.data >> 20} MB for data: {effect}")

    def _lift_limits(self) -> None:
        self._is_due = False
        limit_resident(-1, 0)
        review_with(None)
        QUERIES.limit_bytes, QUERIES.on_shortage = 0, None
        self._pump.set_budget(0, 0)
        self._pump.affordable_sessions = 0
        self._scripts.memory_limit_bytes = self._config.integer("script-memory-limit")
        self._engine.evictor.set_ceiling(0, 0)
        if self._replication is not None:
            self._replication.limit_memory(0, second_copy=None)
