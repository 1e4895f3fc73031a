"""Connection statistics for INFO, at a cost that does not grow with the number of idle connections.

The pump records each session that it serves or wakes. A count visits only those sessions, and drops the ones that add nothing to
any figure. Rejected: a counter for each figure, which every place that changes a session would have to update.

Memory limits need a total in every turn. For them, the pump measures a session after serving it or sending to it.
"""

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.requests.call cimport is_client, receives_stream
from node.engine.requests.pubsub cimport Subscriptions
from node.engine.requests.replies cimport Pin
from node.engine.requests.session cimport waits_briefly
from node.engine.sockets.channels cimport channel_held_bytes, is_channel

cdef enum:
    TOUCHED_BYTES = 65536  # in a larger buffer, only the written pages count as resident
    # The overhead of Python objects, besides the client's bytes.
    WORD_BYTES = 48
    COMMAND_BYTES = 80
    KEY_ENTRY_BYTES = 256  # a key that is watched or waited for, or a tracked prefix


cdef inline Py_ssize_t _resident_bytes(const Buf *buf) noexcept:
    return max(buf.used_bytes, min(buf.cap_bytes, <Py_ssize_t> TOUCHED_BYTES))


cdef Py_ssize_t buffer_bytes(Session session) except -1:
    cdef Py_ssize_t total = _resident_bytes(&session.inbuf) + _resident_bytes(&session.out) + session.postponed_bytes
    total += session.pins.used_bytes + session.holds.used_bytes + session.forwarding_bytes()
    if is_channel(session.fd):
        total += channel_held_bytes(session.fd)
    if session.parser.argv_cap * <Py_ssize_t> sizeof(Span) > TOUCHED_BYTES:
        total += session.parser.argv_cap * <Py_ssize_t> sizeof(Span)
    if session.transaction is not None:
        total += session.transaction.queued_bytes + session.transaction.word_count * WORD_BYTES
        total += len(session.transaction.queued) * COMMAND_BYTES
    if session.watching is not None:
        total += session.watching.name_bytes + len(session.watching.places) * KEY_ENTRY_BYTES
    if session.subscriptions is not None:
        total += (<Subscriptions> session.subscriptions).held_bytes
    if session.tracking is not None and session.tracking.prefixes:
        total += _names_bytes(session.tracking.prefixes)
    if session.waiting is not None and session.waiting.words:
        if session.waiting.held_bytes == 0:
            session.waiting.held_bytes = _names_bytes(session.waiting.words)
        total += session.waiting.held_bytes
    return total


cdef Py_ssize_t _names_bytes(list names) except -1:
    cdef Py_ssize_t total = len(names) * KEY_ENTRY_BYTES
    for name in names:
        total += len(name)
    return total


cdef inline Py_ssize_t _arguments_bytes(Session session) noexcept:
    return session.waiting_bytes() - (session.inbuf.used_bytes - session.in_at)


cdef Py_ssize_t session_bytes(Session session, bint shared) except -1:
    cdef Py_ssize_t total = buffer_bytes(session) + _arguments_bytes(session)
    cdef Py_ssize_t at = session.pin_at
    cdef Pin *pin
    if shared:
        return total + session.pinned_bytes
    while at < session.pins.used_bytes:
        pin = <Pin *> (session.pins.data + at)
        if not pin.value.stored:
            total += <Py_ssize_t> pin.value.len_bytes
        at += sizeof(Pin)
    return total


def memory_of(Session session not None):
    """The bytes that maxmemory-clients counts for this client."""
    return session_bytes(session, True)


cdef class ClientCounts:
    """`argument_bytes` is the part of `client_bytes` that lies in the keyspace's heap. The largest sizes are capacities."""

    cdef readonly Py_ssize_t replication_links, blocked, watching, subscribed
    cdef readonly Py_ssize_t client_bytes, argument_bytes, replica_bytes, largest_input_bytes, largest_output_bytes


cdef class Census:
    def __cinit__(self):
        self.sessions = set()

    cdef int weigh(self, Session session, bint evictable) except -1:
        self.unweigh(session)
        session.counted_buffer_bytes = buffer_bytes(session)
        if evictable:
            session.counted_bytes = session.counted_buffer_bytes + _arguments_bytes(session) + session.pinned_bytes
        self.all_buffer_bytes += session.counted_buffer_bytes
        self.evictable_bytes += session.counted_bytes
        return 0

    cdef void unweigh(self, Session session) noexcept:
        self.all_buffer_bytes -= session.counted_buffer_bytes
        self.evictable_bytes -= session.counted_bytes
        session.counted_buffer_bytes = session.counted_bytes = 0

    def count(self):
        """Returns the current ClientCounts."""
        cdef ClientCounts counts = ClientCounts()
        cdef Session session
        cdef Py_ssize_t input_bytes, all_bytes
        cdef bint link, blocked
        cdef set kept = set()
        for session in self.sessions:
            input_bytes = session.inbuf.cap_bytes + session.waiting_bytes() - (session.inbuf.used_bytes - session.in_at)
            all_bytes = buffer_bytes(session) + _arguments_bytes(session)
            link = not is_client(session)
            # A command that waits for the disk or takes steps is only slow.
            blocked = (session.stalled and not waits_briefly(session)) or (session.blocked and session.steps is None)
            if not (all_bytes or link or blocked or session.watching is not None or session.subscriptions is not None):
                session.in_census = False
                continue
            kept.add(session)
            counts.replication_links += link
            counts.blocked += blocked
            counts.watching += session.watching is not None
            counts.subscribed += session.subscriptions is not None
            counts.largest_input_bytes = max(counts.largest_input_bytes, input_bytes)
            counts.largest_output_bytes = max(counts.largest_output_bytes, session.out.cap_bytes)
            if receives_stream(session):
                counts.replica_bytes += all_bytes
            else:
                counts.client_bytes += all_bytes
                counts.argument_bytes += _arguments_bytes(session)
        self.sessions = kept
        return counts
