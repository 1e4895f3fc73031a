"""A client's replies that must not be sent yet: their positions in the output, and the offset that each waits for.

    out   sent | may leave | held: offset 90 | +PONG | held: offset 120 | ...
                           ^ sendable_bytes

Replies are sent in order, so the first held reply delays all later ones. Each reply still has its own mark, for two reasons: it
is released at its own offset, and only replies about keys become errors if the acknowledgement never comes.
A reply that acknowledges a change of search indexes waits for the voters first (votes.pyx).
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint64_t

from node.engine.memory.checkpoints cimport require_open
from node.engine.memory.buf cimport buf_append, buf_drop_front, buf_free
from node.engine.requests.replies cimport GATHERED
from node.engine.memory.span cimport Span, span_bytes

cdef extern from "Python.h":
    const Py_ssize_t PY_SSIZE_T_MAX

# The offset of a held reply that is not known yet.
HELD_LATE = <uint64_t> 0xFFFFFFFFFFFFFFFF
cdef uint64_t FOR_VOTE = <uint64_t> 1 << 63  # plus a number: the reply waits for the voters first
cdef uint64_t ANY_OFFSET = 0  # for _replace_held


cdef class HeldReplies(Replies):
    def __dealloc__(self):
        buf_free(&self.holds)

    cdef int hold(self, Py_ssize_t mark, uint64_t offset, bint wrote) except -1:
        cdef Hold hold
        hold.begin_bytes = mark
        hold.end_bytes = self.out.used_bytes
        hold.offset = offset
        hold.wrote = wrote
        return buf_append(&self.holds, &hold, sizeof(Hold))

    cdef Py_ssize_t sendable_bytes(self) except -1:
        """Returns the position in `out` up to which replies may be sent. Called at the end of a turn."""
        cdef Hold *hold
        while self.hold_at < self.holds.used_bytes:
            hold = <Hold *> (self.holds.data + self.hold_at)
            if hold.offset == HELD_LATE:
                hold.offset = self.engine.gate.written
            elif hold.offset >= FOR_VOTE:
                return hold.begin_bytes
            if hold.offset > self.engine.gate.copied and self.engine.gate.on_uncommitted is not None:
                self.engine.gate.on_uncommitted()
            if hold.offset > self.engine.gate.committed:
                if self.queued_at <= self.engine.gate.committed:  # not queued at the gate, or already released
                    self.queued_at = hold.offset
                    self.engine.gate.wait(hold.offset, self)
                return hold.begin_bytes
            self.hold_at += sizeof(Hold)
        if self.hold_at:
            self.hold_at = 0
            self.holds.used_bytes = 0
            self.queued_at = 0
        return self.out.used_bytes

    cdef int shift_output(self, Py_ssize_t count_bytes) except -1:
        """Drops the first `count_bytes` of `out`, which were sent, and moves the rest to the front."""
        cdef Py_ssize_t at = 0
        cdef Hold *hold
        buf_drop_front(&self.out, count_bytes)
        self.out_sent -= count_bytes
        self.move_pins(self.pin_at, PY_SSIZE_T_MAX, -count_bytes)
        if self.hold_at:
            buf_drop_front(&self.holds, self.hold_at)
            self.hold_at = 0
        while at < self.holds.used_bytes:
            hold = <Hold *> (self.holds.data + at)
            hold.begin_bytes -= count_bytes
            hold.end_bytes -= count_bytes
            at += sizeof(Hold)
        return 0

    def take_output(self):
        """Returns and forgets the replies that may be sent; held ones stay."""
        cdef Span spans[GATHERED]
        cdef Py_ssize_t limit = self.sendable_bytes()
        cdef int count = 1
        require_open()
        taken = []
        while count > 0:
            count = self.gather(limit, PY_SSIZE_T_MAX, spans, GATHERED)
            for index in range(count):
                taken.append(span_bytes(spans[index]))
                self.advance(spans[index].len_bytes)
        self.shift_output(limit)
        return b"".join(taken)

    def end_held(self, bytes wrote_text not None, bytes read_text not None):
        """Replaces each held reply with an error, and returns how many there were. Other replies are unchanged."""
        require_open()
        self.sendable_bytes()  # first release the replies that are committed
        return _replace_held(self, ANY_OFFSET, wrote_text, read_text)

    def hold_for_vote(self, Py_ssize_t mark, uint64_t number):
        """Holds the reply from `mark` on until `end_vote` with this number."""
        self.hold(mark, FOR_VOTE + number, True)

    def end_vote(self, uint64_t number, bytes why_unknown):
        """Leaves the replies that wait for this vote to the gate. With a reason, errors replace them, and no others."""
        cdef Hold *hold
        cdef Py_ssize_t at
        cdef bint is_held = False
        require_open()
        for at in range(self.hold_at, self.holds.used_bytes, sizeof(Hold)):
            hold = <Hold *> (self.holds.data + at)
            if hold.offset == FOR_VOTE + number:
                is_held = True
                if why_unknown is None:
                    hold.offset = HELD_LATE

        if is_held and why_unknown is not None:
            text = b"UNKNOWN applied here, and whether it stays is unknown: " + why_unknown
            _replace_held(self, FOR_VOTE + number, text, text)
        self.engine.gate._released.append(self)

    @property
    def held_count(self):
        """The number of held replies."""
        return (self.holds.used_bytes - self.hold_at) // <Py_ssize_t> sizeof(Hold)


# Puts errors in the place of the replies that wait for `offset`, and returns how many there were. The others stay held.
cdef int _replace_held(HeldReplies self, uint64_t offset, bytes wrote_text, bytes read_text) except -1:
    cdef Py_ssize_t at = self.out_sent
    cdef Py_ssize_t pin_at = self.pin_at
    cdef Py_ssize_t mark
    cdef Py_ssize_t rest_bytes = 0
    cdef Py_ssize_t kept_bytes = 0
    cdef int ended = 0
    cdef Hold *hold
    cdef bytes rest
    pieces = []
    for mark in range(self.hold_at, self.holds.used_bytes, sizeof(Hold)):
        hold = <Hold *> (self.holds.data + mark)
        if offset != ANY_OFFSET and hold.offset != offset:
            hold.begin_bytes += rest_bytes - at
            hold.end_bytes += rest_bytes - at
            (<Hold *> (self.holds.data + kept_bytes))[0] = hold[0]
            kept_bytes += sizeof(Hold)
            continue

        text = b"-%b\r\n" % (wrote_text if hold.wrote else read_text)
        pieces += [bytes(self.out.data[at:hold.begin_bytes]), text]
        pin_at = self.move_pins(pin_at, hold.begin_bytes, rest_bytes - at)
        self.remove_pins(pin_at, hold.end_bytes)
        rest_bytes += hold.begin_bytes - at + len(text)
        at = hold.end_bytes
        self.count_error(text[1:])
        ended += 1

    pieces.append(bytes(self.out.data[at:self.out.used_bytes]))
    self.move_pins(pin_at, PY_SSIZE_T_MAX, rest_bytes - at)
    rest = b"".join(pieces)

    self.holds.used_bytes = kept_bytes
    if kept_bytes == 0:
        buf_free(&self.holds)
    self.hold_at = 0
    self.queued_at = 0
    self.out.used_bytes = 0
    self.out_sent = 0
    buf_append(&self.out, PyBytes_AS_STRING(rest), PyBytes_GET_SIZE(rest))
    return ended
