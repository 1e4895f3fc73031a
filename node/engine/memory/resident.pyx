"""The last guard of memory-limit: the resident size that the kernel reports, read while a long command runs.

Commands such as SORT and ZUNION build temporary results that are not accounted anywhere. The checks of node/memory/ are too
infrequent for them, so the supervisor of long commands calls this module at its checkpoints.
No check runs during any other request either. So whatever can grow by much within one asks the keeper here.
"""

from libc.stdint cimport int64_t
from libc.stdlib cimport strtoll
from posix.unistd cimport getpid, pread

from node.engine.memory.checkpoints cimport checkpoint_quietly

import os
import resource

from node.engine.memory.buf import COPIED_BYTES_MAX, set_memory_scarce

cdef int64_t PAGE_BYTES = resource.getpagesize()

cdef int64_t REVIEW_STEP_BYTES = 1 << 20
cdef int64_t TIDY_STEP_WORK = 1 << 20  # for the checkpoints; a step takes about 0.1 ms

cdef int64_t reviewed_heap_bytes = 0
cdef int statm = -1
cdef int own_statm = -1
cdef int own_statm_pid = 0
cdef int64_t bytes_max = 0
cdef int64_t last_bytes = 0
cdef object keeper = None


def review_with(reviewer):
    """Registers the Reviewer that the functions below ask; None if there is no limit."""
    global keeper
    keeper = reviewer


def review_script(int64_t stored_bytes, int64_t stream_bytes, int64_t given_bytes):
    """Has the limits computed again for a running script. Returns False if its effects so far were given up."""
    return keeper is None or keeper.review_script(stored_bytes, stream_bytes, given_bytes)


def may_hold(int64_t held_bytes, int64_t coming_bytes):
    """Whether a buffer of `held_bytes` may stay, if it will need `coming_bytes` more. Ask about once for each megabyte."""
    return keeper is None or keeper.may_hold(held_bytes, coming_bytes)


def may_reply(int64_t coming_bytes, bint is_owed):
    """Whether a large reply may grow by this much. `is_owed`: its command cannot be refused any more."""
    return keeper is None or keeper.may_reply(coming_bytes, is_owed=is_owed)


def may_take(int64_t held_bytes, int64_t coming_bytes, int64_t at_node_bytes=0, *, bint is_owed=False):
    """Whether a request or a node's reply may take `coming_bytes` more here, and `at_node_bytes` where it is forwarded to."""
    return keeper is None or keeper.may_take(held_bytes, coming_bytes, at_node_bytes, is_owed=is_owed)


def may_relay(int64_t size_bytes):
    """Whether a reply to a router may refer to stored values of this size, which the router copies."""
    return keeper is None or keeper.may_relay(size_bytes)


def may_store(int64_t size_bytes):
    """Whether a transaction may begin that writes this much."""
    return keeper is None or keeper.may_store(size_bytes)


def may_forward(int64_t held_bytes, int64_t encoded_bytes):
    """Whether a router may keep a transaction that takes `held_bytes` in its queue, and `encoded_bytes` as a request."""
    return keeper is None or keeper.may_forward(held_bytes, encoded_bytes)


# A key that gets a TTL moves to a larger block. One transaction can do that to all keys, and leave their old blocks unused.
cdef int tidy_if_crowded(int64_t heap_bytes) except -1:
    global reviewed_heap_bytes
    reviewed_heap_bytes = min(reviewed_heap_bytes, heap_bytes)
    if keeper is None or heap_bytes - reviewed_heap_bytes < REVIEW_STEP_BYTES:
        return 0

    reviewed_heap_bytes = heap_bytes
    for _ in keeper.tidy_in_steps():
        checkpoint_quietly(TIDY_STEP_WORK)
    return 0


def limit_resident(int statm_fd, int64_t limit_bytes):
    """Sets the limit.

    Args:
        statm_fd: /proc/self/statm, which the caller keeps open; -1: there is no limit.
    """
    global statm, bytes_max
    statm, bytes_max = statm_fd, limit_bytes
    _measure()


cdef int _measure() except -1:
    global last_bytes
    last_bytes = _resident_bytes(statm)
    set_memory_scarce("process", last_bytes > 0 and last_bytes + COPIED_BYTES_MAX > bytes_max)
    return 0


# 0: unknown.
cdef int64_t _resident_bytes(int fd) noexcept:
    cdef char text[128]
    cdef char *second
    cdef Py_ssize_t len_bytes = 0 if fd < 0 else pread(fd, text, sizeof(text) - 1, 0)
    if len_bytes <= 0:
        return 0
    text[len_bytes] = 0
    strtoll(text, &second, 10)
    return strtoll(second, NULL, 10) * PAGE_BYTES


def resident_bytes():
    """Resident memory of this process."""
    global own_statm, own_statm_pid
    # The descriptor stays open: opening costs more than reading, and clients may use up all descriptors. A forked process needs its own.
    if own_statm_pid != getpid():
        own_statm = os.open("/proc/self/statm", os.O_RDONLY)
        own_statm_pid = getpid()
    return _resident_bytes(own_statm)


def is_above_limit():
    """Whether the process has too much resident memory."""
    return _resident_bytes(statm) > bytes_max


def grows_above_limit():
    """Whether resident memory is above the limit and has grown since the last call."""
    cdef int64_t before_bytes = last_bytes
    if statm >= 0:
        _measure()
    return last_bytes > max(bytes_max, before_bytes)
