"""Answers the engine's questions (resident.pyx) in the middle of a request, where no check runs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from node.engine.scripts.lua_redis import note_lua_size
from node.engine.scripts.scripts import scripts_in
from node.memory.relief import SLICE_ELEMENTS, Relief

if TYPE_CHECKING:
    from node.config.config import Config
    from node.engine.requests.engine import Engine
    from node.memory.budget import Budget, Usage
    from node.memory.gauge import Gauge
    from node.replication.manager import ReplicationManager


class Reviewer:
    """That of one process. `replication` is None for a router."""

    def __init__(
        self,
        config: Config,
        engine: Engine,
        replication: ReplicationManager | None,
        gauge: Gauge,
        relief: Relief,
    ) -> None:
        self._config = config
        self._engine = engine
        self._replication = replication
        self._gauge = gauge
        self._relief = relief

        self._scripts = scripts_in(engine)
        self._log_room_bytes = 0
        self._tidy_bytes = 0  # the fragmentation that the last compaction within a request has left

    def review_script(self, stored_bytes: int, stream_bytes: int, given_bytes: int) -> bool:
        """Recomputes the limits of a running script. Returns False if its effects so far were given up."""
        if (budget := self._gauge.budget) is None or self._replication is None:
            return True

        self._gauge.count_local_replicas(budget)
        usage = self._measure_in_script(budget, stored_bytes, given_bytes)
        keeps_stream = budget.keeps_stream(usage, stream_bytes)
        if not keeps_stream:
            self._give_up_stream(budget, self._replication)
            usage = self._measure_in_script(budget, stored_bytes, given_bytes)
        if budget.crowds_script(usage):  # their old values are then waste, which `tidy_in_steps` frees
            self._relief.abandon_snapshots("a script needs the memory", usage)

        held_bytes = self._gauge.total_bytes() + given_bytes
        room_bytes = budget.script_heap_room_bytes(usage, stored_bytes, held_bytes)
        evictor, effects = self._engine.evictor, self._engine.effects
        evictor.set_ceiling(evictor.ceiling_bytes, room_bytes)
        self.limit_scripts(budget.script_bytes(usage))
        if effects.log_lag_bytes:  # the log takes nothing before the script ends, and a gap could lose writes
            self._log_room_bytes = effects.log_lag_bytes + given_bytes + budget.share_bytes
            self.limit_backlog(self._replication.settings.window_bytes)
        return keeps_stream

    def limit_backlog(self, window_bytes: int) -> None:
        """Lets it grow to this size, or more until the log has caught up with a long script."""
        effects = self._engine.effects
        if not effects.log_lag_bytes:
            self._log_room_bytes = 0
        effects.limit_growth(max(window_bytes, self._log_room_bytes))

    def limit_scripts(self, size_bytes: int) -> None:
        self._scripts.memory_limit_bytes = min(size_bytes, self._config.integer("script-memory-limit"))
        note_lua_size(self._scripts.used_bytes)

    def tidy_in_steps(self) -> Iterator[None]:
        """Compacts in the middle of a long request, if it has left so much waste that memory is short."""
        if (budget := self._gauge.budget) is None:
            return

        usage = self._measure_in_script(budget, budget.limit_bytes, 0)
        self.note_waste(usage)
        if (
            budget.is_near_mark(usage.total)
            and usage.fragmentation - self._tidy_bytes > budget.share_bytes // 2
        ):
            while self._engine.keyspace.free_some(SLICE_ELEMENTS) or self._engine.compactor.purge_some():
                yield
            self._tidy_bytes = self._gauge.measure().fragmentation

    def note_waste(self, usage: Usage) -> None:
        self._tidy_bytes = min(self._tidy_bytes, usage.fragmentation)

    def may_hold(self, held_bytes: int, coming_bytes: int) -> bool:
        """See Budget.may_hold."""
        budget = self._gauge.budget
        if budget is None or self._fits(lambda total: budget.may_hold(total, held_bytes, coming_bytes)):
            return True
        self._relief.warn(
            "buffers", f"memory-limit leaves no headroom: giving up a buffer of {held_bytes} bytes"
        )
        return False

    def may_reply(self, coming_bytes: int, *, is_owed: bool) -> bool:
        """See Budget.may_reply."""
        if (budget := self._gauge.budget) is None:
            return True
        usage = self._gauge.last_usage
        return self._fits(lambda total: budget.may_reply(usage, total + coming_bytes, is_owed=is_owed))

    def may_take(self, held_bytes: int, coming_bytes: int, at_node_bytes: int, *, is_owed: bool) -> bool:
        """See Budget.may_take. What a node needs counts only if it shares our limit."""
        if (budget := self._gauge.budget) is None:
            return True

        has_nodes = self._replication is None and self._has_nodes
        coming_bytes += at_node_bytes if has_nodes else 0
        size_bytes = held_bytes + coming_bytes
        return self._fits(
            lambda total: budget.may_take(
                total + coming_bytes, size_bytes, is_owed=is_owed, has_nodes=has_nodes
            )
        )

    def may_relay(self, size_bytes: int) -> bool:
        """Whether a router that shares our limit has room to copy the values to which a reply refers."""
        return not self._has_nodes or self.may_take(0, size_bytes, 0, is_owed=False)

    def may_store(self, size_bytes: int) -> bool:
        """See Budget.may_store."""
        if (budget := self._gauge.budget) is None:
            return True
        self._gauge.count_local_replicas(budget)
        return self._fits(lambda total: budget.may_store(total, size_bytes))

    def may_forward(self, held_bytes: int, encoded_bytes: int) -> bool:
        """See Budget.may_forward."""
        if (budget := self._gauge.budget) is None:
            return True
        return self._fits(
            lambda total: budget.may_forward(total, held_bytes, encoded_bytes, has_nodes=self._has_nodes)
        )

    @property
    def _has_nodes(self) -> bool:
        return self._gauge.auto_limit is not None and self._gauge.siblings is not None

    def _fits(self, is_low_enough: Callable[[int], bool]) -> bool:
        """Judges the total. It reads no account, because the caller may be in the middle of a command."""
        if is_low_enough(self._gauge.total_bytes()):
            return True
        self._relief.trim_malloc(hurry=True)
        return is_low_enough(self._gauge.total_bytes())

    def _measure_in_script(self, budget: Budget, stored_bytes: int, given_bytes: int) -> Usage:
        usage = self._gauge.measure()
        if budget.local_replica_count and self._gauge.copies.is_room_kept:
            return budget.after_script(
                self._gauge.copies.with_their_room(usage, budget.hosted_bytes), 0, given_bytes
            )

        # Replicas also free what the script has deleted.
        grown_bytes = max(0, usage.data - self._gauge.last_usage.data)
        return budget.after_script(usage, min(stored_bytes, grown_bytes), given_bytes)

    def _give_up_stream(self, budget: Budget, replication: ReplicationManager) -> None:
        replication.feeder.drop_replicas("memory-limit leaves no headroom for the effects of a script")
        replication.cut_backlog(self._engine.effects.log_lag_bytes)
        if not self._fits(lambda total: total < budget.limit_bytes - budget.share_bytes // 2):
            replication.cut_backlog(0)
            self._relief.trim_malloc(hurry=True)
