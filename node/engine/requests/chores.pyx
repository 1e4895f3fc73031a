"""The background jobs of an engine, in slices. node/lifecycle/housekeeping.py decides when they run.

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

It is compiled because each beat asks every job, with cold caches, and most have nothing to do.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t

from node.engine.data.keyspace cimport Keyspace
from node.engine.requests.engine cimport Engine

from node.engine.data.active_expiry import expire_keys
from node.engine.data.field_expiry import expire_fields
from node.engine.data.idempotency_expiry import expire_idempotent_ids
from node.engine.data.tag_metadata import sweep_tag_metadata
from node.engine.structures.module_types import background_work

SLICE_ELEMENTS = 100  # elements freed per slice: 10 us, or 1 ms when memory is slow
SLICE_KEYS = 20  # keys expired per slice; one costs as much as freeing five elements
SLICES_MAX = 20  # per step, however fast the slices are

cdef enum Job:  # in the order in which they run
    RING
    NAMESPACES
    EVICTION
    TIER
    COMPRESSOR
    SCRIPTS
    EPOCHS
    EXPIRY
    IDEMPOTENT_IDS
    TAGS
    INDEXES
    MODULES
    FORECAST
    JOB_COUNT


@cython.final
cdef class Chores:
    cdef Engine engine
    cdef Keyspace keyspace
    cdef object tidy_scripts
    cdef object clock_us
    cdef object expiring
    cdef object on_cycle

    # Of the running step.
    cdef int64_t eviction_us
    cdef int64_t expiry_us
    cdef bint has_run_expiry

    def __cinit__(self, Engine engine not None, tidy_scripts, clock_us, expiring, on_cycle):
        self.engine = engine
        self.keyspace = engine.keyspace
        self.tidy_scripts = tidy_scripts
        self.clock_us = clock_us
        self.expiring = expiring
        self.on_cycle = on_cycle

    def run(self, int64_t duration_us):
        # Use elapsed time, not processor time: clients also wait while this thread is preempted. And reading
        # the processor time is a system call that costs a tenth of a slice.
        cdef int64_t end_us = self.clock_us() + duration_us
        cdef int64_t expired = self.keyspace.expired
        cdef int64_t expired_fields = self.keyspace.expired_fields
        cdef uint32_t unfinished = (1 << JOB_COUNT) - 1
        cdef bint more = False
        cdef int job

        self.eviction_us = 0
        self.expiry_us = 0
        self.has_run_expiry = False

        for _ in range(SLICES_MAX):
            for job in range(<int> JOB_COUNT):
                if unfinished & (1 << job) and not self._run_slice(<Job> job):
                    unfinished ^= 1 << job

            # Freeing runs last and every time, because the other jobs create work for it.
            more = self.keyspace.free_some(SLICE_ELEMENTS) or unfinished != 0
            if not more or self.clock_us() >= end_us:
                break

        self._count("expire_cycle_us", self.expiry_us)
        self._count("expired_keys_active", self.keyspace.expired - expired)
        self._count("expired_subkeys_active", self.keyspace.expired_fields - expired_fields)
        self._count("expired_time_cap_reached_count", unfinished & (1 << EXPIRY) != 0)
        self.on_cycle("eviction-cycle", self.eviction_us)
        if self.has_run_expiry:
            self.on_cycle("expire-cycle", self.expiry_us)
        return more

    cdef bint _run_slice(self, Job job) except -1:
        """Returns whether the job has more to do."""
        cdef Keyspace keyspace = self.keyspace
        if job == RING:
            return self.engine.effects.release_some()
        if job == NAMESPACES:
            return keyspace.namespaces is not None and keyspace.namespaces.work_some()
        if job == EVICTION:
            return self._evict()
        if job == TIER:
            return keyspace.tier is not None and keyspace.tier.work_some()
        if job == COMPRESSOR:
            return keyspace.compressor is not None and keyspace.compressor.work_some()
        if job == SCRIPTS:
            return self.tidy_scripts()
        if job == EPOCHS:
            return keyspace.sweep_some(SLICE_ELEMENTS)
        if job == EXPIRY:
            return self._expire()
        if job == IDEMPOTENT_IDS:
            return expire_idempotent_ids(keyspace, SLICE_ELEMENTS)
        if job == TAGS:
            return self._indexes_are_behind() or sweep_tag_metadata(keyspace, SLICE_KEYS)
        if job == INDEXES:
            return keyspace.indexer is not None and keyspace.indexer.work_some()
        if job == MODULES:
            return any([work() for work in background_work])

        assert job == FORECAST
        return keyspace.forecast is not None and keyspace.forecast.work_some()

    cdef bint _evict(self) except -1:
        cdef int64_t began_us = self.clock_us()
        cdef bint more = self.engine.evictor.evict_some()
        self.eviction_us += self.clock_us() - began_us
        return more

    cdef bint _expire(self) except -1:
        if self.keyspace.replica_mode or not self.expiring():
            return False
        if self._indexes_are_behind():
            return True

        cdef int64_t began_us = self.clock_us()
        cdef bint more = expire_fields(self.keyspace, SLICE_KEYS) | expire_keys(self.keyspace, SLICE_KEYS)
        self.expiry_us += self.clock_us() - began_us
        self.has_run_expiry = True
        return more

    cdef bint _indexes_are_behind(self) except -1:
        """Whether deleting must wait for the indexes. Removing a key from a vector index is slow."""
        return self.keyspace.indexer is not None and self.keyspace.indexer.is_behind()

    cdef int _count(self, str event, int64_t count) except -1:
        if count:
            self.engine.event_counts[event] += count
        return 0
