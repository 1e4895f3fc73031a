"""Background work in short steps between requests: freeing memory, active expiry and eviction.

    job                                   one slice                    described in
    shrinking the ring of effects         Effects.release_some         structures/effects.pyx
    counts and quotas of namespaces       Namespaces.work_some         namespaces.pyx
    eviction above maxmemory              Evictor.evict_some           evictor.pyx
    moving values to disk                 Tier.work_some               tiering/tier.pyx
    dictionaries and trials               Compressor.work_some         compression/compressor.pyx
    garbage left by scripts               Scripts.tidy                 scripts.pyx
    resetting used-up snapshot epochs     Keyspace.sweep_some          keyspace.pyx
    expired keys and fields               expire_keys, expire_fields   active_expiry.pyx,
                                                                       data/field_expiry.pyx
    keys whose tags were invalidated      sweep_tag_metadata           tag_metadata.pyx
    building and freeing search indexes   KeyIndexer.work_some         search/indexer.pyx
    linking the vectors of vector sets    link_some                    vector_sets/vector_set.pyx
    the sample for hit ratio forecasts    Forecast.work_some           forecast.pyx
    compaction, on a quiet node           Compactor.work_some          compaction.pyx
    freeing deleted data and empty pages  Keyspace.free_some           reclaim.pyx, alloc.pyx

All these jobs share one throttle (throttle.py). A step runs slices of each job until STEP_US have passed.
While clients are busy, steps take SHARE of the time. Rejected: bursts of 25 steps every 100 ms. Trio runs its
tasks in random order, so a request could wait for two steps in a row, and after 10 ms of work without a sleep
the kernel scheduled other processes first.

A client can replace large collections faster than that share frees them, so unfreed memory could grow without
limit. The pressure on the throttle therefore doubles with each beat in which memory grows while work is left.
In five beats, steps get all of the time. The pressure halves when memory does not grow. It does not make
steps longer.

This is a core without I/O: the caller passes in the times and requests each step.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from node.engine.data.active_expiry import expire_keys
from node.engine.data.field_expiry import expire_fields
from node.engine.data.idempotency_expiry import expire_idempotent_ids
from node.engine.data.tag_metadata import sweep_tag_metadata
from node.engine.requests.engine import Engine
from node.engine.scripts.scripts import scripts_in
from node.engine.structures.module_types import background_work
from node.snapshots.throttle import OPEN_STEP_US, Throttle

STEP_US: Final = 200
SHARE: Final = 0.25
SLICE_ELEMENTS: Final = 100  # elements freed per slice: 10 us, or 1 ms when memory is slow
SLICE_KEYS: Final = 20  # keys expired per slice; one costs as much as freeing five elements
SLICES_MAX: Final = 20  # per step, however fast the slices are
PRESSURE_LEAST: Final = 1 / 32


class Housekeeping:
    """Runs the background work of one engine.

    Args:
        work_us: processor time of this thread.
        clock_us: monotonic.
        expiring: returns whether active expiry is on.
        on_cycle: gets the LATENCY event name and the duration in us of each step's expiry and eviction. Redis
            reports a whole cycle, because it serves no client during one. Here, clients run after each step.
    """

    def __init__(
        self,
        engine: Engine,
        *,
        now_ms: int,
        work_us: Callable[[], int],
        clock_us: Callable[[], int],
        expiring: Callable[[], bool] = lambda: True,
        on_cycle: Callable[[str, int], None] = lambda _event, _took_us: None,
    ) -> None:
        self._engine = engine
        self._work_us = work_us
        self._clock_us = clock_us
        self._expiring = expiring
        self._on_cycle = on_cycle
        self._pace = Throttle(STEP_US, SHARE, now_ms, self._commands())
        self._works: list[Callable[[], bool]] = [
            engine.effects.release_some,
            self._work_for_namespaces,
            self._evict,
            self._work_for_tier,
            self._work_for_compressor,
            scripts_in(engine).tidy,
            self._sweep,
            self._expire,
            self._expire_idempotent_ids,
            self._sweep_tag_metadata,
            self._index,
            self._work_for_modules,
            self._work_for_forecast,
        ]
        self._pressure = 0.0
        self._used_bytes = 0
        self._longest_us = 0
        self._cycle_us: dict[str, int] = {}
        self.more = False  # the last step left work undone

    def tick(self) -> None:
        """Call it on each beat. Raises the pressure if memory has grown while work was left, else lowers
        it."""
        used_bytes = self._engine.keyspace.memory()["used_bytes"]
        if self.more and used_bytes > self._used_bytes:
            self._pressure = min(1.0, max(PRESSURE_LEAST, 2 * self._pressure))
        else:
            self._pressure = self._pressure / 2 if self._pressure > PRESSURE_LEAST else 0.0
        self._used_bytes = used_bytes
        self._engine.compactor.tick()

    def rest_ms(self, now_ms: int) -> int:
        """Returns the ms to wait before the next step; 0 if a step may run now.

        Args:
            now_ms: monotonic.
        """
        return self._pace.rest_ms(now_ms, self._commands(), self._pressure)

    def step(self) -> bool:
        """Runs one step. Returns whether work is left."""
        began_us = self._work_us()
        # Use elapsed time, not processor time: clients also wait while this thread is preempted. And reading
        # the processor time is a system call that costs a tenth of a slice.
        end_us = self._clock_us() + (OPEN_STEP_US if self._pace.is_open else STEP_US)
        works = self._works
        self._cycle_us.clear()
        keyspace, counts = self._engine.keyspace, self._engine.event_counts
        expired, expired_fields = keyspace.expired, keyspace.expired_fields
        for _ in range(SLICES_MAX):
            works = [work for work in works if work()]  # a finished job is not called again in this step
            self.more = self._free() or bool(
                works
            )  # freeing runs last and every time, because the other jobs create work for it
            if not self.more or self._clock_us() >= end_us:
                break
        if self._pace.is_open:  # while clients are busy, the pump compacts after each turn
            self.more |= self._engine.compactor.work_some()
        counts["expire_cycle_us"] += self._cycle_us.get("expire-cycle", 0)
        counts["expired_keys_active"] += keyspace.expired - expired
        counts["expired_subkeys_active"] += keyspace.expired_fields - expired_fields
        counts["expired_time_cap_reached_count"] += self._expire in works
        for event, cycle_us in self._cycle_us.items():
            self._on_cycle(event, cycle_us)
        took_us = self._work_us() - began_us
        self._pace.spent(took_us)
        self._longest_us = max(self._longest_us, took_us)
        return self.more

    def take_longest_us(self) -> int:
        """Processor time of the longest step since the previous call."""
        longest_us, self._longest_us = self._longest_us, 0
        return longest_us

    def _work_for_namespaces(self) -> bool:
        namespaces = self._engine.keyspace.namespaces
        return namespaces is not None and namespaces.work_some()

    def _evict(self) -> bool:
        return self._timed("eviction-cycle", self._engine.evictor.evict_some)

    def _work_for_tier(self) -> bool:
        tier = self._engine.keyspace.tier
        return tier is not None and tier.work_some()

    def _work_for_compressor(self) -> bool:
        compressor = self._engine.keyspace.compressor
        return compressor is not None and compressor.work_some()

    def _sweep(self) -> bool:
        return self._engine.keyspace.sweep_some(SLICE_ELEMENTS)

    def _expire(self) -> bool:
        keyspace = self._engine.keyspace
        if keyspace.replica_mode or not self._expiring():
            return False
        return self._indexes_are_behind() or self._timed(
            "expire-cycle", lambda: expire_fields(keyspace, SLICE_KEYS) | expire_keys(keyspace, SLICE_KEYS)
        )

    def _expire_idempotent_ids(self) -> bool:
        return expire_idempotent_ids(self._engine.keyspace, SLICE_ELEMENTS)

    def _sweep_tag_metadata(self) -> bool:
        return self._indexes_are_behind() or sweep_tag_metadata(self._engine.keyspace, SLICE_KEYS)

    def _indexes_are_behind(self) -> bool:
        """Whether deleting must wait for the indexes. Removing a key from a vector index is slow."""
        indexer = self._engine.keyspace.indexer
        return indexer is not None and indexer.is_behind()

    def _index(self) -> bool:
        indexer = self._engine.keyspace.indexer
        return indexer is not None and indexer.work_some()

    def _work_for_modules(self) -> bool:
        return sum(work() for work in background_work) > 0

    def _work_for_forecast(self) -> bool:
        forecast = self._engine.keyspace.forecast
        return forecast is not None and forecast.work_some()

    def _free(self) -> bool:
        return self._engine.keyspace.free_some(SLICE_ELEMENTS)

    def _timed(self, event: str, work: Callable[[], bool]) -> bool:
        began_us = self._clock_us()
        more = work()
        self._cycle_us[event] = self._cycle_us.get(event, 0) + self._clock_us() - began_us
        return more

    def _commands(self) -> int:
        return self._engine.statistics()["commands"]
