# Writes one client's replies in its protocol version.
from libc.stdint cimport int64_t, uint8_t

from node.engine.memory.buf cimport Buf
from node.engine.requests.engine cimport Engine
from node.engine.memory.entry cimport Entry
from node.engine.requests.registry cimport Command
from node.engine.memory.span cimport Span
from node.engine.memory.value cimport Value


cdef enum:
    REPLIES_ON = 0
    REPLIES_OFF = 1
    REPLIES_SKIP_NEXT = 2  # CLIENT REPLY SKIP itself is running
    REPLIES_SKIP = 3  # the running command gets no reply

cdef enum:
    GATHERED = 16  # the most spans that are sent in one system call


# Refers to part of a large value. Its bytes are sent between out[at_bytes - 1] and out[at_bytes].
cdef struct Pin:
    Py_ssize_t at_bytes
    Value *value  # pinned
    const uint8_t *from_byte  # points into `value`
    Py_ssize_t len_bytes


cdef class Replies:
    cdef readonly Engine engine
    cdef Command command  # the running or the last command; errors count as its failures
    cdef Buf out  # owned; bytes that were written and not yet sent, from out_sent on
    cdef Py_ssize_t out_sent
    cdef Buf pins  # owned; an array of Pin, in output order, unsent from pin_at on; each is inside one reply
    cdef Py_ssize_t pin_at
    cdef Py_ssize_t pin_sent  # bytes of the first pin that have been sent
    cdef readonly Py_ssize_t pinned_bytes  # unsent bytes of all pins
    cdef readonly int resp  # 2 or 3
    cdef int reply_mode

    cdef int rewind(self, Py_ssize_t mark) except -1  # discards the output from `mark` on
    cdef int drop_pins(self) noexcept  # releases all pins and resets their counters
    # Both start at byte `index_bytes` of `pins`, and stop at the first pin at or after out[until_bytes].
    # move_pins shifts these pins and returns the index after them. remove_pins releases them.
    cdef Py_ssize_t move_pins(self, Py_ssize_t index_bytes, Py_ssize_t until_bytes, Py_ssize_t by_bytes) noexcept
    cdef int remove_pins(self, Py_ssize_t index_bytes, Py_ssize_t until_bytes) noexcept
    cdef Py_ssize_t pinned_before(self, Py_ssize_t at_bytes) noexcept
    # Fills `into` with the next output before out[limit_bytes], at most max_count spans and budget_bytes. Returns the span count.
    cdef int gather(self, Py_ssize_t limit_bytes, Py_ssize_t budget_bytes, Span *into, int max_count) noexcept
    cdef int advance(self, Py_ssize_t sent_bytes) noexcept  # marks this many gathered bytes as sent
    cdef int mute(self, Py_ssize_t mark) except -1  # drops the reply from `mark` on if CLIENT REPLY is OFF or SKIP
    cdef int count_error(self, bytes text) except -1  # for an error reply, without its dash

    # Each command writes exactly one reply (an array counts as one with its elements).
    cdef int reply_ok(self) except -1
    cdef int reply_simple(self, const char *text) except -1
    cdef int reply_error(self, const char *text) except -1  # "ERR ..." without '-' and CRLF
    cdef int reply_error_bytes(self, bytes text) except -1
    cdef int reply_int64(self, int64_t value) except -1
    cdef int reply_bulk(self, Span value) except -1
    cdef int reply_null(self) except -1  # $-1 or _
    cdef int reply_null_array(self) except -1  # *-1 or _
    cdef int reply_array(self, int64_t count) except -1
    cdef int reply_map(self, int64_t pair_count) except -1  # %n, or *2n in RESP2
    cdef int reply_set(self, int64_t count) except -1
    cdef int reply_double(self, double value) except -1
    cdef int reply_bool(self, bint value) except -1
    cdef int reply_value(self, object value) except -1  # any Python reply, see reply.py's table
    cdef int reply_entry_string(self, Entry *entry) except -1  # a string entry as a bulk
    cdef int reply_entry_part(self, Entry *entry, Span part) except -1  # a part of a string entry as a bulk
    cdef int reply_pinned(self, Value *value, Span part) except -1
    cdef int reply_wrong_type(self) except -1
    cdef int reply_syntax_error(self) except -1
    cdef int reply_not_integer(self) except -1  # "ERR value is not an integer or out of range"
