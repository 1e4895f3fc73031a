"""What INFO reports about all connections, at a cost that does not grow with the idle ones.

The pump notes each session that it serves or wakes. A count looks at the noted sessions only, and drops those that add
nothing to any figure. Rejected: a counter for each figure, which every place that changes a session would have to keep right.
"""


cdef class ClientCounts:
    """Sizes are the capacities of buffers."""

    cdef readonly Py_ssize_t replication_links, blocked, watching, subscribed
    cdef readonly Py_ssize_t client_bytes, replica_bytes, largest_input_bytes, largest_output_bytes


cdef class Census:
    def __cinit__(self):
        self.sessions = set()

    def count(self):
        """The ClientCounts of this moment."""
        cdef ClientCounts counts = ClientCounts()
        cdef Session session
        cdef Py_ssize_t input_bytes, all_bytes
        cdef bint link, blocked
        cdef set kept = set()
        for session in self.sessions:
            input_bytes = session.inbuf.cap_bytes + session.waiting_bytes() - (session.inbuf.used_bytes - session.in_at)
            all_bytes = input_bytes + session.out.cap_bytes
            link = session.is_replica or session.apply_stream
            blocked = session.stalled or (session.blocked and session.steps is None)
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
            if session.is_replica:
                counts.replica_bytes += all_bytes
            else:
                counts.client_bytes += all_bytes
        self.sessions = kept
        return counts
