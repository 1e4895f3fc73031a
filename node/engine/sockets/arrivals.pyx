"""The order in which the requests of paused clients have arrived, so that they run in that order afterwards.

A client that times out in a pause sends its next write on another connection. Its old write must not run after that one. The order
of the connections would not do: a router's connection carries the requests of many clients, and stays open when one of them leaves.
"""

from collections import deque

from node.engine.requests.session cimport OUTPUT_PAUSE_BYTES, Session

cdef enum:
    READS_MAX = 100_000  # later requests run connection by connection


cdef inline bint _has_run(Session session, Py_ssize_t end_bytes) noexcept:
    return session.fd < 0 or session.input_bytes - session.waiting_bytes() >= end_bytes


# Whether the client itself keeps its next request from running. The others must not wait for that.
cdef inline bint _is_occupied(Session session) noexcept:
    if session.closing or session.blocked or session.steps is not None or session.in_halt:
        return True
    return session.out.used_bytes - session.out_sent + session.pinned_bytes > OUTPUT_PAUSE_BYTES


cdef class Arrivals:
    def __cinit__(self):
        self.reads = deque()
        self._ends = {}
        self._held = []

    cdef int note(self, Session session) except -1:
        """Records what a paused client has sent since the last call."""
        if self._ends.get(session) == session.input_bytes or len(self.reads) >= READS_MAX:
            return 0

        if self.reads and self.reads[len(self.reads) - 1][0] is session:
            self.reads.pop()
        self.reads.append((session, session.input_bytes))
        self._ends[session] = session.input_bytes
        return 0

    cdef int begin_round(self) except -1:
        """Call it when the paused clients have been resumed."""
        self.reads.extendleft(reversed(self._held))
        self._held.clear()
        self.is_due = len(self.reads) > 0
        return 0

    cdef Session next_read(self, Py_ssize_t *later_bytes):
        """The client with the oldest input that can run, and how much it has sent behind that. None ends the round."""
        cdef Session session
        while self.reads:
            session, end_bytes = self.reads[0]
            if _has_run(session, end_bytes) or _is_occupied(session):
                self._drop_first()
            elif session.stalled:
                self._held.append(self.reads.popleft())
            else:
                later_bytes[0] = session.input_bytes - end_bytes
                return session

        self.begin_round()
        self.is_due = False
        return None

    cdef int end_turn(self, Session session) except -1:
        """The complete requests of the read that `next_read` has named have run."""
        if self.reads and self.reads[0][0] is session:  # one of them may have begun a new round
            self._drop_first()
        return 0

    cdef int forget_done(self) except -1:
        """Some clients go on without a round, or close."""
        while self.reads and _has_run(self.reads[0][0], self.reads[0][1]):
            self._drop_first()
        return 0

    cdef int _drop_first(self) except -1:
        session, end_bytes = self.reads.popleft()
        if self._ends.get(session) == end_bytes:
            del self._ends[session]
        return 0
