"""The clock for expiry: the machine's wall clock, with its jumps smoothed out.

    wall      ......................        ^ set two hours forward
    reported  ........................ . .  .   .    .     (17 ms in 16)

The wall clock can jump when an operator sets it, a virtual machine resumes from a snapshot, or NTP steps it. A forward jump would
delete every key with a shorter TTL than the jump, and a backward jump would keep all keys too long. So this clock catches up
gradually, by 1/16 of the elapsed time: one hour takes sixteen. Corrections below `FOLLOWED_MS`, which are normal clock upkeep,
apply at once.

TTLs stay correct across a jump. An absolute time from a client (EXPIREAT) is early or late by the remaining offset. Rejected:
never catching up, which would make such times wrong until the process restarts. node/lifecycle/clock_jumps.py
replaces this clock when a jump turns out to be a correction.
"""

from libc.stdint cimport int64_t

cdef enum:
    FOLLOWED_MS = 1000
    PACE = 16


cdef class SteadyClock:
    """Starts at the first wall time that it is given, and smooths later jumps. It reads no clock itself."""

    def __cinit__(self):
        self._reported_ms = -1

    cpdef int64_t now_ms(self, int64_t wall_ms, int64_t monotonic_ms) except -1:
        """The time for expiry, Unix time in ms.

        Args:
            wall_ms: the machine's Unix time; not negative.
            monotonic_ms: a clock that never steps and counts while the machine sleeps. It must not decrease.
        """
        cdef int64_t passed_ms, expected_ms, off_ms, step_ms
        if self._reported_ms < 0:
            self._reported_ms, self._monotonic_ms = wall_ms, monotonic_ms
            return wall_ms
        passed_ms = monotonic_ms - self._monotonic_ms
        self._monotonic_ms = monotonic_ms
        expected_ms = self._reported_ms + passed_ms
        off_ms = wall_ms - expected_ms
        if -FOLLOWED_MS <= off_ms <= FOLLOWED_MS:
            self._owed_ms = 0
            self._reported_ms = wall_ms
            return wall_ms
        self._owed_ms += passed_ms
        step_ms = self._owed_ms // PACE
        self._owed_ms -= step_ms * PACE
        self._reported_ms = expected_ms + (step_ms if off_ms > 0 else -step_ms)
        return self._reported_ms
