# Pub/sub subscriptions.
from libc.stdint cimport int64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.requests.session cimport Session

cdef enum:
    CHANNELS = 0
    PATTERNS = 1
    SHARD_CHANNELS = 2
    KINDS = 3

cdef enum:
    SUBSCRIPTIONS_MAX = 8388608  # (session, name) in all; each is some 150 bytes that a client can make us keep


cdef class Subscriptions:
    """One client's."""

    cdef readonly tuple names  # by kind: dicts whose keys are names, in the order of subscribing
    cdef Py_ssize_t held_bytes  # by the names and their entries in the tables

    cdef int64_t count(self, int kind) except -1  # as clients are told: channels and patterns count together


cdef class PubSub:
    cdef tuple receivers  # by kind: name -> dict of sessions, in the order of subscribing
    cdef readonly int64_t subscription_count
    cdef Buf message  # owned; the one that is being sent
    cdef Buf for_members  # owned; what other members of the cluster are to hear
    cdef Buf for_shard  # the same, those of our shard
    cdef public object on_outgoing  # callable(): `take_outgoing` has something; None: nobody would take it

    # Sends to clients of this process; returns how many got it.
    cdef int64_t publish(self, Span channel, Span payload) except -1
    cdef int64_t publish_in_shard(self, Span channel, Span payload) except -1
    # Keeps it for the other members.
    cdef int relay(self, Span channel, Span payload, bint in_shard) except -1
    cdef int forget(self, Session session) except -1
    cdef int _remove(self, Session session, int kind, bytes name) except -1
    cdef int _confirm(self, Session session, str word, bytes name, int64_t count, bint as_reply) except -1
    cdef int64_t _send(self, dict sessions) except -1
    cdef int _begin(self, int64_t count, const char *word, Py_ssize_t word_bytes) except -1
    cdef int _end(self) noexcept
