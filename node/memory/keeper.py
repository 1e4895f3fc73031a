"""Keeps a process within `memory-limit`: measures it, and takes the steps that budget.py chooses.

It checks on a timer, and whenever the pump reports growth. Without a limit it only watches for one,
and returns what large requests have left behind.
"""

from __future__ import annotations

import logging
import os
import resource
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio

from gossip.alarm import Alarm
from gossip.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from node.config.config import Config, StartError
from node.config.siblings import Siblings
from node.engine.data.accounts import trim_malloc
from node.engine.memory.resident import limit_resident, review_with
from node.engine.requests.queries import QUERIES
from node.engine.scripts.lua_redis import note_lua_size
from node.engine.scripts.scripts import scripts_in
from node.engine.sockets.pump import Pump, boottime_ms
from node.memory.budget import NEAR_BYTES, Budget, Limits, Step, Usage
from node.memory.cgroup import Cgroup, CgroupLimit
from node.memory.guests import ROOM_BYTES, ROOM_PARTS_MIN, Guests
from node.memory.limits import clients_limit_bytes
from node.memory.local_copies import LocalCopies
from node.memory.machine import MachineLimit
from node.memory.malloc_leftovers import Leftovers
from node.memory.sockets import count_sockets, processes_beside
from node.memory.usage import measure
from node.namespaces.statistics import unprotected_bytes
from node.replication.source import SyncStage
from node.snapshots.paced_snapshot import open_snapshots

if TYPE_CHECKING:
    from node.replication.manager import ReplicationManager

FULL_BEAT_MS: Final = 100  # the check interval above half of the limit
QUICK_BEAT_MS: Final = 10  # for snapshots and loading, whose growth the pump does not report
CGROUP_BEAT_MS: Final = 5 * IDLE_BEAT_MS  # a container can be resized
AMPLE_BYTES: Final = 2 << 30  # of free memory; no snapshot's buffer takes that within such a beat
WORK_S: Final = 0.002  # time limit of one step per check; ten times that when the reserve is half used
TRIM_SHARE: Final = 0.1  # malloc_trim visits every free block, so it may use only this share of the time
MAKE_ROOM_S: Final = 45.0  # to evict keys for a child process
LOADING_FREE_BYTES_MIN: Final = 12 << 20  # with less, the kernel drops the pages of our code, and then kills
LOADING_DATA_BYTES_MIN: Final = 2 << 20  # less is not what fills a container
SLICE_ELEMENTS: Final = 500
WARNING_EVERY_MS: Final = 10_000
_EVENTS: Final = tuple(f"memory_limit_{name}" for name in (*(step.value for step in Step), "queries_refused"))
_PAGE_BYTES: Final = resource.getpagesize()

log = logging.getLogger("grapevine.memory")


class MemoryKeeper:
    """Enforces the memory budget of one process.

    Args:
        replication: None for a router.
        cgroup: where `memory-limit auto` comes from, unless the machine is smaller; None: this process's.

    Attributes:
        budget: None while there is no limit.
    """

    def __init__(
        self, config: Config, pump: Pump, replication: ReplicationManager | None, cgroup: Cgroup | None = None
    ) -> None:
        self.budget: Budget | None = None
        self._config, self._pump, self._replication = config, pump, replication
        self._engine, self._scripts = pump.engine, scripts_in(pump.engine)
        self._cgroup = cgroup or Cgroup()
        self._auto_limit: CgroupLimit | MachineLimit | None = None
        self._siblings, self._node_count = Siblings.of(config), 1
        self._pids = ["self"]  # of the processes whose sockets count
        self._statm = -1  # kept open during `run`, because clients may use up all descriptors
        self._usage = Usage()
        self._guests = Guests()
        self._copies = LocalCopies()
        self._leftovers = Leftovers(0)
        self._evicted_count = 0  # at the last check
        self._expected_outside_bytes = 0  # while a child process may still grow
        self._child_bytes = 0  # its part of that
        self._is_due = True  # a changed parameter has not been applied to the engine yet
        self._pause, self._planned_beat_ms = trio.CancelScope(), 0  # the sleep of `run`, and its length
        self._next_trim_s = 0.0
        self._tidy_bytes = 0  # the fragmentation that the last compaction within a request has left
        self._purge_count = (
            0  # of the compactor's purges that the budget has been told about, or has no use for
        )
        self._next_warning_ms: dict[str, int] = {}
        pump.on_growth = self.check
        for name in (
            "memory-limit",
            "maxmemory",
            "maxmemory-clients",
            "repl-backlog-size",
            "script-memory-limit",
        ):
            config.after_change(name, self._reconsider)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs until cancelled. The limits apply when it reports that it has started."""
        self._statm = os.open("/proc/self/statm", os.O_RDONLY | os.O_CLOEXEC)
        try:
            self._reconsider()
            self._leftovers = Leftovers(self._process_bytes())
            task_status.started()
            alarm, cgroup_due_ms = Alarm(), 0
            while True:
                now_ms = boottime_ms()
                self._planned_beat_ms = self._beat_ms()
                with trio.CancelScope() as self._pause:
                    await alarm.sleep(next_beat_ms(now_ms, self._planned_beat_ms) - now_ms)
                if now_ms >= cgroup_due_ms:
                    cgroup_due_ms = now_ms + CGROUP_BEAT_MS - IDLE_BEAT_MS
                    self._return_leftovers()
                    self._find_processes()
                    if self._read_limit() != self._auto_limit or self._count_nodes() != self._node_count:
                        self._reconsider()
                elif self._planned_beat_ms == FULL_BEAT_MS and self._read_limit() != self._auto_limit:
                    self._reconsider()  # its owner raises the limit of a full container, and scales at once
                self.check()
        finally:
            self._pump.set_budget(0, 0)
            self._pump.affordable_sessions = 0
            QUERIES.limit_bytes, QUERIES.on_shortage = 0, None
            limit_resident(-1, 0)
            review_with(None)
            os.close(self._statm)
            self._statm = -1

    def check(self) -> None:
        """Frees memory if it is short, and sets the limits that hold until the next check."""
        budget = self.budget
        if budget is None:
            if self._is_due:
                self._lift_limits()
            return

        usage = self._measure_with_copies(budget)
        taken: set[Step] = set()
        loading = self._replication is not None and self._replication.replicator.fills_memory
        compactor, has_returned_pages = self._engine.compactor, False
        while chosen := budget.next_step(usage, taken, loading=loading):
            step, wanted_bytes = chosen
            taken.add(step)
            self._engine.event_counts[f"memory_limit_{step.value}"] += 1
            has_returned_pages |= self._take(step, wanted_bytes, budget, usage) and step is Step.RETURN_PAGES
            usage = self._measure_with_copies(budget)
            # Most purges outlast a check, and end in the background.
            if has_returned_pages and compactor.purge_count != self._purge_count:
                self._purge_count = compactor.purge_count
                budget.tidied(usage)
        if (
            Step.RETURN_PAGES not in taken
        ):  # by the next shortage, a purge that has ended says nothing about the waste
            self._purge_count = compactor.purge_count
        self._usage, self._tidy_bytes = usage, min(self._tidy_bytes, usage.fragmentation)
        limit_resident(self._statm, budget.resident_bytes_max(usage))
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
            self._warn(
                "connections", f"memory-limit leaves no room: refusing clients beyond {count} connections"
            )

    def _find_processes(self) -> None:
        if (limit := self._cgroup_limit) is None or self._siblings is None:
            return
        try:
            self._pids = processes_beside(limit.directory)
        except OSError as error:
            log.debug("cannot list the processes of the cgroup: %s", error)

    def _return_leftovers(self) -> None:
        if self._leftovers.are_due(self._process_bytes()) and self._trim_malloc(hurry=False):
            self._leftovers = Leftovers(self._process_bytes())

    def _process_bytes(self) -> int:
        return measure(self._pump, self._resident_bytes()[0]).process

    def _measure_with_copies(self, budget: Budget) -> Usage:
        """Like `_measure`, between requests. A primary's usage includes what its local replicas lack."""
        usage, replication = self._measure(), self._replication
        if replication is None or self._node_count == 1:
            return usage

        if replication.is_replica:  # it learns the same, in case it is promoted
            known_count, whole_count = 1, self._copies.count * replication.in_sync
        else:
            stages = [each.stage for each in replication.feeder.source.attached() if each.member_id]
            known_count, whole_count = len(stages), stages.count(SyncStage.ONLINE)
        known_count = min(known_count, self._node_count - 1)
        self._copies.note(usage, budget.guest_bytes, known_count=known_count, whole_count=whole_count)

        budget.local_replica_count = 0 if replication.is_replica else self._copies.count
        return usage if replication.is_replica else self._copies.with_their_room(usage, budget.guest_bytes)

    def _count_new_replicas(self, budget: Budget) -> None:
        """For a request, because one may have attached since the last check."""
        if self._replication is not None:
            replica_count = min(len(self._replication.feeder.source.replicas), self._node_count - 1)
            budget.local_replica_count = max(budget.local_replica_count, replica_count)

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
        if (limit := self._cgroup_limit) is None:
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
        return max(0, free_bytes - LOADING_FREE_BYTES_MIN) // self._node_count

    @asynccontextmanager
    async def room_for(self, size_bytes: int) -> AsyncIterator[bool]:
        """Keeps this much of the cgroup free for one child process. Yields whether that was possible.

        The kernel may kill the node along with a child that exceeds the limit: Kubernetes asks it to, and
        systemd stops the whole service by default.
        """
        try:
            yield await self._make_room(size_bytes)
        finally:
            self._expected_outside_bytes = self._child_bytes = 0

    async def _make_room(self, size_bytes: int) -> bool:
        """Takes the room in steps, so that eviction keeps up and no write is refused."""
        self.check()
        if (budget := self.budget) is None or self._cgroup_limit is None:
            return True
        unused_bytes = max(0, budget.guest_room_bytes - budget.guest_bytes)  # a child is a guest too
        if size_bytes > budget.free_bytes(self._usage) + unused_bytes + self._evictable_bytes(budget):
            return False

        outside_bytes, step_bytes = self._usage.outside, budget.share_bytes // 4
        with trio.move_on_after(MAKE_ROOM_S):
            while True:
                if budget.free_bytes(self._usage) < -step_bytes:
                    await trio.sleep(QUICK_BEAT_MS / 1000)
                elif self._child_bytes == size_bytes:
                    return True
                else:
                    self._child_bytes = min(self._child_bytes + step_bytes, size_bytes)
                    self._expected_outside_bytes = outside_bytes + self._child_bytes
                self.check()
        self._expected_outside_bytes = self._child_bytes = 0
        return False

    def _evictable_bytes(self, budget: Budget) -> int:
        """An estimate, which takes all keys to have the same size."""
        policy, keyspace = self._config.text("maxmemory-policy"), self._engine.keyspace
        if policy == "noeviction" or not self._config.integer("maxmemory"):
            return 0
        keys_bytes = self._usage.keys
        if (outside_bytes := unprotected_bytes(self._engine)) is not None:
            keys_bytes = min(keys_bytes, outside_bytes)
        if policy.startswith("volatile"):
            databases = range(keyspace.shown_count)
            expiring = sum(map(keyspace.expiring, databases))
            keys_bytes = keys_bytes * expiring // max(1, sum(map(keyspace.size, databases)))
        return min(keys_bytes, max(0, self._usage.data - budget.share_bytes))

    def info_fields(self) -> list[tuple[str, object]]:
        """For the memory section of INFO."""
        budget, counts = self.budget, self._engine.event_counts
        return [
            ("mem_account_outside", self._usage.outside if budget else 0),
            ("memory_limit", budget.limit_bytes if budget else 0),
            ("memory_limit_source", self._source),
            ("memory_limit_scope", "shared" if self._cgroup_limit and self._siblings else "own"),
            ("memory_limit_for_data", self._engine.evictor.ceiling_bytes),
            *[(event, counts.get(event, 0)) for event in _EVENTS],
        ]

    @property
    def _cgroup_limit(self) -> CgroupLimit | None:
        return self._auto_limit if isinstance(self._auto_limit, CgroupLimit) else None

    @property
    def _source(self) -> str:
        if self._auto_limit is not None:
            return "cgroup" if self._cgroup_limit else "machine"
        return "config" if self.budget else "none"

    def _beat_ms(self) -> int:
        if self.budget is None:
            return IDLE_BEAT_MS if self._is_due else CGROUP_BEAT_MS
        if self._engine.loading or self.budget.at_brink(self._usage):
            return QUICK_BEAT_MS
        if self.budget.free_bytes(self._usage) > AMPLE_BYTES:
            return CGROUP_BEAT_MS
        if open_snapshots(self._engine):
            return QUICK_BEAT_MS
        return FULL_BEAT_MS if 2 * self._usage.total > self.budget.limit_bytes else IDLE_BEAT_MS

    def _read_limit(self) -> CgroupLimit | MachineLimit | None:
        """That of `memory-limit auto`; None for another setting."""
        if self._config.integer("memory-limit") >= 0:
            return None
        try:
            cgroup, machine = self._cgroup.limit(), MachineLimit.read()
        except OSError as error:
            log.debug("cannot read the memory limit: %s", error)
            return self._auto_limit
        is_larger = cgroup is None or (machine is not None and cgroup.limit_bytes > machine.total_bytes)
        return machine if is_larger else cgroup

    def _count_nodes(self) -> int:
        """The nodes that have the limit in common."""
        if self._siblings is None or self._auto_limit is None:
            return 1
        try:
            return self._siblings.count_nodes()
        except OSError as error:
            log.debug("cannot count the nodes of the local cluster: %s", error)
            return self._node_count

    def _reconsider(self) -> None:
        """Rebuilds the budget after a parameter or the cgroup's limit has changed."""
        if self._statm < 0:
            return
        config, before = self._config, self.budget
        self._auto_limit = found = self._read_limit()
        limit_bytes = found.limit_bytes if found else max(0, config.integer("memory-limit"))
        if (node_count := self._count_nodes()) != self._node_count:
            self._node_count, self._copies = node_count, LocalCopies()
        self._find_processes()
        self.budget = None
        if limit_bytes:
            # On a machine, the kernel's part takes the place of the shares that keys would leave free.
            may_fill = self._replication is None or isinstance(found, MachineLimit)
            self.budget = Budget(
                limit_bytes,
                has_maxmemory=config.integer("maxmemory") > 0 or may_fill,
                backlog_bytes=config.integer("repl-backlog-size"),
                node_count=self._node_count,
                guest_room_bytes=self._guest_room_bytes(),
            )
        self._pump.limit_clients(clients_limit_bytes(config, limit_bytes))
        self._is_due = True
        self.check()
        if limit_bytes and (before is None or before.limit_bytes != limit_bytes):
            self._announce(limit_bytes)

    def _guest_room_bytes(self) -> int:
        """A router alone in its container has no keys that a command could cost."""
        has_nodes = self._replication is not None or self._siblings is not None
        limit = self._cgroup_limit
        return min(ROOM_BYTES, limit.limit_bytes // ROOM_PARTS_MIN) if limit and has_nodes else 0

    def _announce(self, limit_bytes: int) -> None:
        limit = f"memory-limit is {limit_bytes >> 20} MB, from the {self._source}"
        maxmemory, ceiling = self._config.integer("maxmemory"), self._engine.evictor.ceiling_bytes
        if self._replication is not None and not maxmemory and self._source != "machine":
            log.warning(
                "%s, and maxmemory is not set: the node refuses writes at about %d MB of data. Set"
                " maxmemory to evict keys instead", limit, ceiling >> 20,
            )  # fmt: skip
        elif self._replication is not None and maxmemory > ceiling > 0:
            log.warning("%s: it leaves about %d MB for data, less than maxmemory", limit, ceiling >> 20)
        else:
            log.info("%s", limit)

    def _measure(self) -> Usage:
        resident_bytes, anonymous_bytes = self._resident_bytes()
        outside_bytes = self._outside_bytes(anonymous_bytes)
        if (limit := self._cgroup_limit) is not None:
            self._count_guests(limit, anonymous_bytes + outside_bytes, resident_bytes - anonymous_bytes)
        return measure(self._pump, resident_bytes, max(outside_bytes, self._expected_outside_bytes))

    def _total_bytes(self) -> int:
        """About `Usage.total`, from the kernel's figures alone."""
        resident_bytes, anonymous_bytes = self._resident_bytes()
        return resident_bytes + max(self._outside_bytes(anonymous_bytes), self._expected_outside_bytes)

    def _resident_bytes(self) -> tuple[int, int]:
        """All of it, and the part that is no file."""
        _, resident, shared, *_ = os.pread(self._statm, 256, 0).split()
        return int(resident) * _PAGE_BYTES, (int(resident) - int(shared)) * _PAGE_BYTES

    def _outside_bytes(self, anonymous_bytes: int) -> int:
        if (limit := self._auto_limit) is None:
            return 0
        try:
            if isinstance(limit, CgroupLimit):
                return max(0, limit.used_bytes(count_sockets(self._pids)) - anonymous_bytes)
            return max(0, limit.used_bytes() - anonymous_bytes)
        except OSError as error:
            log.debug("cannot read the memory that other processes use: %s", error)
            return self._usage.outside

    def _count_guests(self, limit: CgroupLimit, total_bytes: int, code_bytes: int) -> None:
        """Only when it matters: a large cgroup may have thousands of processes."""
        if (budget := self.budget) is not None and budget.guest_room_bytes:
            is_half_full = 2 * (total_bytes + code_bytes) > limit.limit_bytes
            found_bytes = self._guests.used_bytes(limit.directory, total_bytes) if is_half_full else 0
            budget.guest_bytes = max(found_bytes, self._child_bytes)

    def _take(self, step: Step, wanted_bytes: int, budget: Budget, usage: Usage) -> bool:
        """Takes one step. Returns False if it ran out of time."""
        reason = f"the process is near memory-limit ({budget.limit_bytes} bytes)"
        keyspace, replication = self._engine.keyspace, self._replication
        hurry = usage.total >= budget.limit_bytes - budget.share_bytes // 2
        until_s = time.monotonic() + WORK_S * (10 if hurry else 1)
        if step is Step.RETURN_PAGES:
            while keyspace.free_some(SLICE_ELEMENTS) | self._engine.effects.release_some():
                if time.monotonic() >= until_s:
                    return False
            keyspace.trim()  # frees only the 16 arenas that free_some leaves
            return self._trim_malloc(hurry)
        if step is Step.COMPACT:
            compactor = self._engine.compactor
            while compactor.purge_count == self._purge_count and compactor.purge_some():
                if time.monotonic() >= until_s:
                    return False
            return True
        if step in (Step.CLOSE_CLIENTS, Step.CLOSE_PROTECTED_CLIENTS):
            self._pump.evict_clients(wanted_bytes, reason, protected=step is Step.CLOSE_PROTECTED_CLIENTS)
        elif step is Step.ABANDON_SNAPSHOTS:
            self._abandon_snapshots(reason, usage)
        elif step is Step.DROP_REPLICAS and replication is not None:
            self._warn("replicas", f"{reason}: replicas that lag too far will need a full sync")
            kept_bytes = max(usage.replication - wanted_bytes, budget.share_bytes) // 2
            logged_bytes = 0 if budget.at_brink(usage) else self._engine.effects.log_lag_bytes
            replication.cut_backlog(max(kept_bytes, logged_bytes))
        elif step is Step.ABANDON_LOAD and replication is not None:
            replication.replicator.abandon_sync(
                f"it does not fit into memory-limit ({budget.limit_bytes} bytes)"
            )
        self._trim_malloc(hurry)
        return True

    def _abandon_snapshots(self, reason: str, usage: Usage) -> None:
        for snapshot in open_snapshots(self._engine):
            self._warn("snapshots", f"{reason}: abandoning snapshots that hold {usage.snapshots} bytes")
            snapshot.abandon(f"{reason}, and too much was written during the snapshot")

    def _trim_malloc(self, hurry: bool) -> bool:
        began_s = time.monotonic()
        if began_s < self._next_trim_s and not hurry:
            return False
        trim_malloc()
        self._next_trim_s = began_s + (time.monotonic() - began_s) / TRIM_SHARE
        return True

    def _review_queries(self, wanted_bytes: int) -> None:
        """Recomputes the query limit before a refusal: it may be stale, or low due to unreturned pages."""
        if self.budget is not None:
            self._trim_malloc(hurry=False)
            QUERIES.limit_bytes = self.budget.query_bytes(self._measure())
            self._engine.event_counts["memory_limit_queries_refused"] += wanted_bytes > QUERIES.limit_bytes

    def review_script(self, stored_bytes: int, stream_bytes: int, given_bytes: int) -> bool:
        """Recomputes the limits of a running script. Returns False if its effects so far were given up."""
        if (budget := self.budget) is None or self._replication is None:
            return True

        self._count_new_replicas(budget)
        usage = self._measure_in_script(budget, stored_bytes, given_bytes)
        keeps_stream = budget.keeps_stream(usage, stream_bytes)
        if not keeps_stream:
            self._give_up_stream(budget, self._replication)
            usage = self._measure_in_script(budget, stored_bytes, given_bytes)
        if budget.crowds_script(usage):
            self._give_up_old_values(usage)
            usage = self._measure_in_script(budget, stored_bytes, given_bytes)

        evictor, effects = self._engine.evictor, self._engine.effects
        evictor.set_ceiling(evictor.ceiling_bytes, budget.script_heap_room_bytes(usage, stored_bytes))
        self._limit_scripts(budget.script_bytes(usage))
        if effects.log_lag_bytes:  # the log takes nothing before the script ends, and a gap could lose writes
            effects.limit_growth(budget.limit_bytes)
        return keeps_stream

    def _measure_in_script(self, budget: Budget, stored_bytes: int, given_bytes: int) -> Usage:
        usage = self._measure()
        if budget.local_replica_count and not self._copies.are_whole:
            return budget.after_script(
                self._copies.with_their_room(usage, budget.guest_bytes), 0, given_bytes
            )

        grown_bytes = max(0, usage.data - self._usage.data)  # replicas also free what the script has deleted
        return budget.after_script(usage, min(stored_bytes, grown_bytes), given_bytes)

    def _give_up_old_values(self, usage: Usage) -> None:
        if usage.snapshots > NEAR_BYTES:
            self._abandon_snapshots("a script needs the memory", usage)
        while self._engine.keyspace.free_some(SLICE_ELEMENTS):
            continue
        self._engine.keyspace.trim()
        self._trim_malloc(hurry=True)

    def _give_up_stream(self, budget: Budget, replication: ReplicationManager) -> None:
        replication.feeder.drop_replicas("memory-limit leaves no room for the effects of a script")
        replication.cut_backlog(self._engine.effects.log_lag_bytes)
        if not self._fits(lambda total: total < budget.limit_bytes - budget.share_bytes // 2):
            replication.cut_backlog(0)
            self._trim_malloc(hurry=True)

    def tidy_in_steps(self) -> Iterator[None]:
        """Compacts in the middle of a long request, if it has left so much waste that memory is short."""
        budget, compactor = self.budget, self._engine.compactor
        if budget is None or not budget.is_near_mark(self._total_bytes()):
            return

        waste_bytes = self._measure().fragmentation
        self._tidy_bytes = min(self._tidy_bytes, waste_bytes)
        if waste_bytes - self._tidy_bytes > budget.share_bytes // 2:
            while self._engine.keyspace.free_some(SLICE_ELEMENTS) or compactor.purge_some():
                yield
            self._tidy_bytes = self._measure().fragmentation

    def may_hold(self, held_bytes: int, coming_bytes: int) -> bool:
        """See Budget.may_hold."""
        budget = self.budget
        if budget is None or self._fits(lambda total: budget.may_hold(total, held_bytes, coming_bytes)):
            return True
        self._warn("buffers", f"memory-limit leaves no room: giving up a buffer of {held_bytes} bytes")
        return False

    def may_store(self, size_bytes: int) -> bool:
        """See Budget.may_store."""
        if (budget := self.budget) is None:
            return True
        self._count_new_replicas(budget)
        return self._fits(lambda total: budget.may_store(total, size_bytes))

    def may_forward(self, held_bytes: int, encoded_bytes: int) -> bool:
        """See Budget.may_forward."""
        if (budget := self.budget) is None:
            return True
        has_nodes = self._auto_limit is not None and self._siblings is not None
        return self._fits(
            lambda total: budget.may_forward(total, held_bytes, encoded_bytes, has_nodes=has_nodes)
        )

    def _fits(self, is_low_enough: Callable[[int], bool]) -> bool:
        """Judges the total. It reads no account, because the caller may be in the middle of a command."""
        if is_low_enough(self._total_bytes()):
            return True
        self._trim_malloc(hurry=True)
        return is_low_enough(self._total_bytes())

    def _limit_scripts(self, size_bytes: int) -> None:
        self._scripts.memory_limit_bytes = min(size_bytes, self._config.integer("script-memory-limit"))
        note_lua_size(self._scripts.used_bytes)

    def _apply(self, limits: Limits, usage: Usage) -> None:
        self._pump.set_budget(limits.request, limits.growth_step)
        QUERIES.limit_bytes, QUERIES.on_shortage = limits.queries, self._review_queries
        self._limit_scripts(limits.scripts)
        review_with(self)
        if self._replication is None:
            return
        evictor = self._engine.evictor
        evictor.set_ceiling(limits.data, limits.heap_room)
        self._replication.limit_memory(limits.window, second_copy=limits.second_copy)
        self._engine.effects.limit_growth(self._replication.settings.window_bytes)  # after a script
        if limits.data == evictor.limit_bytes <= usage.data:
            if self._replication.is_replica:
                effect = "a replica can neither evict nor refuse, so give it as much memory as its primary"
            else:
                effect = "keys are evicted below maxmemory" if evictor.evicts else "writes are refused"
            self._warn("data", f"memory-limit leaves {limits.data >> 20} MB for data: {effect}")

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

    def _warn(self, topic: str, text: str) -> None:
        now_ms = boottime_ms()
        if now_ms >= self._next_warning_ms.get(topic, 0):
            self._next_warning_ms[topic] = now_ms + WARNING_EVERY_MS * (30 if topic == "data" else 1)
            log.warning("%s (MEMORY DOCTOR shows the accounts)", text)
