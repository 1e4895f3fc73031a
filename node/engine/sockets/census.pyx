"""Connection statistics for INFO, at a cost that does not grow with the connections that are idle, wait or listen.

The pump notes each session that it serves or wakes. An update counts only those again, and corrects the sums by the difference.
Rejected: a counter for each figure, which every place that changes a session would have to update.

Memory limits need a total in every turn. For them, the pump measures a session after serving it or sending to it.
"""

from node.engine.memory.buf cimport Buf
from node.engine.memory.pages cimport LARGE_BYTES
from node.engine.memory.span cimport Span
from node.engine.requests.call cimport is_client, receives_stream
from node.engine.requests.metering cimport is_own_traffic
from node.engine.requests.pubsub cimport Subscriptions
from node.engine.requests.replies cimport Pin
from node.engine.requests.session cimport waits_briefly
from node.engine.sockets.channels cimport channel_held_bytes, is_channel

from operator import attrgetter

from node.engine.requests.reply import POLL_NAME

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
    if session.out.used_bytes >= LARGE_BYTES:  # the pump has released what it has sent
        total -= session.out_sent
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


cdef class Share:
    """What one session adds to the figures."""

    cdef Counts counts
    cdef Py_ssize_t input_bytes
    cdef object user  # None: it is no connection of a user's


cdef Share _share_of(Session session):
    cdef Share share = Share.__new__(Share)
    cdef Py_ssize_t argument_bytes = _arguments_bytes(session)
    cdef Py_ssize_t all_bytes = buffer_bytes(session) + argument_bytes
    share.input_bytes = session.inbuf.cap_bytes + argument_bytes
    if is_own_traffic(session) and session.name != POLL_NAME:
        share.user = session.user

    share.counts.replication_links = not is_client(session)
    # A command that waits for the disk or takes steps is only slow.
    share.counts.blocked = (session.stalled and not waits_briefly(session)) or (session.blocked and session.steps is None)
    share.counts.watching = session.watching is not None
    share.counts.subscribed = session.subscriptions is not None

    if receives_stream(session):
        share.counts.replica_bytes = all_bytes
    else:
        share.counts.client_bytes = all_bytes
        share.counts.argument_bytes = argument_bytes
    return share


# Whether its share can change although the pump neither serves nor wakes it.
cdef inline bint _is_in_motion(Session session) except -1:
    if session.stalled or session.steps is not None or session.in_ready or not is_client(session):
        return True
    if session.out.cap_bytes or session.pins.used_bytes or session.holds.used_bytes:
        return True
    return is_channel(session.fd) and channel_held_bytes(session.fd) > 0


cdef int _tally(dict counts, object key, int step) except -1:
    cdef Py_ssize_t count = counts.get(key, 0) + step
    if count:
        counts[key] = count
    else:
        del counts[key]
    return 0


# `step` is 1, or -1 to take the share out again.
cdef int _add(Census census, Share share, int step) except -1:
    if share is None:
        return 0

    census._sums.replication_links += step * share.counts.replication_links
    census._sums.blocked += step * share.counts.blocked
    census._sums.watching += step * share.counts.watching
    census._sums.subscribed += step * share.counts.subscribed
    census._sums.client_bytes += step * share.counts.client_bytes
    census._sums.argument_bytes += step * share.counts.argument_bytes
    census._sums.replica_bytes += step * share.counts.replica_bytes

    if share.input_bytes:
        _tally(census._input_sizes, share.input_bytes, step)
    if share.user is not None:
        _tally(census._users, share.user, step)
    return 0


cdef class Census:
    def __cinit__(self):
        self.sessions = set()
        self._shares = {}
        self._input_sizes = {}
        self._users = {}

    cdef int update(self) except -1:
        """Counts the noted sessions again, and keeps those that are still in motion."""
        cdef Session session
        cdef Share share
        cdef set kept = set()
        for session in self.sessions:
            share = _share_of(session)
            _add(self, share, 1)
            _add(self, self._shares.get(session), -1)
            self._shares[session] = share
            if self._counted(session) or _is_in_motion(session):
                kept.add(session)

        for session in self.sessions:  # only now, so that a lack of memory leaves all of them noted
            session.in_census = session in kept
        self.sessions = kept
        return 0

    cdef bint _counted(self, Session session) except -1:
        """For subclasses. Returns whether to keep the session, even if it is not in motion."""
        return False

    cdef int forget(self, Session session) except -1:
        """The session has closed."""
        self.sessions.discard(session)
        self.unweigh(session)
        session.in_census = True  # so that it is never noted again
        return _add(self, self._shares.pop(session, None), -1)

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
        self.update()
        counts.replication_links = self._sums.replication_links
        counts.blocked = self._sums.blocked
        counts.watching = self._sums.watching
        counts.subscribed = self._sums.subscribed
        counts.client_bytes = self._sums.client_bytes
        counts.argument_bytes = self._sums.argument_bytes
        counts.replica_bytes = self._sums.replica_bytes

        counts.largest_input_bytes = max(self._input_sizes) if self._input_sizes else 0
        for session in self.sessions:
            counts.largest_output_bytes = max(counts.largest_output_bytes, session.out.cap_bytes)
        return counts

    def connections_by_user(self):
        """How many connections each user's clients have, without those that only poll."""
        self.update()
        return dict(self._users)

    def stalled(self):
        """The sessions whose next request is held, the oldest session first."""
        cdef Session session
        return sorted([session for session in self.sessions if session.stalled], key=attrgetter("id"))

    @property
    def noted_count(self):
        """The sessions that the next update visits."""
        return len(self.sessions)
