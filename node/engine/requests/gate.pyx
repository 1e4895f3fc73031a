"""Holds back replies until the writes they depend on are durable, so that a client sees nothing that could be lost.

    execute -> reply in the session's buffer, marked with the offset of the stream it depends on
            -> effects to the replicas -> REPLCONF ACK -> commit(offset) ------+-> the reply may leave
            -> effects to the log -> written, or on disk -> note_logged(offset) +

Each of the two paths is optional. Replies do not wait for a path that is not configured.

The gate holds replies, not sessions. A pipeline keeps executing after a held reply, and later replies queue behind it. Held
replies count toward the client's output limits.

A read waits like a write, for the last change that any client made before it. So no client sees a value that a failover could
undo. Holding only reads of changed keys would release more reads at once, but each write would have to update a table of changed
keys. An acknowledgement takes less than a millisecond.

The gate knows only offsets and sessions. node/cluster/durability.py decides which replicas must acknowledge, and node/persistence
decides when the AOF counts as written.
"""

from heapq import heappop, heappush

from libc.stdint cimport uint64_t

from node.engine.memory.checkpoints cimport require_open

EVERYTHING = <uint64_t> 0xFFFFFFFFFFFFFFFF


cdef class Gate:
    def __cinit__(self):
        self.committed = EVERYTHING
        self.copied = EVERYTHING
        self.logged = EVERYTHING
        self.written = 0
        self._waiting = []
        self._released = []

    cdef int wait(self, uint64_t offset, object session) except -1:
        heappush(self._waiting, (offset, session.id, session))
        return 0

    cdef bint note_logged(self, uint64_t offset) except -1:
        if offset == self.logged:
            return False
        self.logged = offset
        return self._judge()

    cdef bint _judge(self) except -1:
        cdef uint64_t committed = self.copied if self.copied < self.logged else self.logged
        cdef bint more = committed > self.committed
        self.committed = committed
        return more and self._release()

    @property
    def closed(self):
        """Whether replies wait for replicas."""
        return self.copied != EVERYTHING

    @property
    def waiting_count(self):
        return len(self._waiting)

    @property
    def settled(self):
        """Whether the required replicas have all changes that clients made."""
        return self.written <= self.copied

    def close(self, written):
        """From now on replies wait for `commit`.

        Args:
            written: the current end of the stream. None of it counts as committed, because a newly elected primary
                cannot know how much of it the replicas have.
        """
        require_open()
        self.copied = 0
        self.written = written
        self._judge()

    def note_written(self, uint64_t offset):
        """Replies wait for the stream up to `offset`. For a command that writes its effects in later steps."""
        require_open()
        self.written = offset

    def open(self):
        """Stops waiting for replicas, also for the replies that are already held."""
        require_open()
        self.copied = EVERYTHING
        self._judge()

    def commit(self, offset):
        """Records that all required replicas have reached `offset`. Ignores lower offsets. Returns whether replies were released."""
        if self.copied == EVERYTHING or offset <= self.copied:
            return False
        self.copied = offset
        return self._judge()

    def log(self, offset):
        """Records that the AOF has the stream up to `offset`, as durably as configured. None: replies do not wait for the AOF."""
        return self.note_logged(EVERYTHING if offset is None else <uint64_t> offset)

    def _release(self):
        waiting = self._waiting
        released = self._released
        while waiting and waiting[0][0] <= self.committed:
            released.append(heappop(waiting)[2])
        return bool(released)

    def end_held(self, sessions, wrote_text, read_text):
        """Answers every held reply with an error instead. Returns how many there were.

        Args:
            sessions: all sessions, because the queue may miss some that hold a reply. A session may have been woken after
                this turn's queueing, or released by a commit that did not cover its second reply.
            wrote_text: the error for writes, whose outcome is unknown.
            read_text: the error for reads.
        """
        require_open()
        ended = 0
        for session in sessions:
            if session.held_count:
                ended += session.end_held(wrote_text, read_text)
                self._released.append(session)
        self._waiting = []
        return ended

    def take_released(self):
        """Returns and clears the list of sessions with replies that may now be sent."""
        released, self._released = self._released, []
        return released
