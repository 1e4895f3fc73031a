# Runs the commands that a script calls, and reads their replies.
from libc.stdint cimport int64_t, uint8_t

from node.engine.requests.registry cimport Command
from node.engine.requests.replies cimport Pin
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span

cdef enum:
    ANY_SLOT = -1


# Reads one reply in place. A pinned bulk string is not in the buffer, so it is read from the value itself.
cdef struct ReplyReader:
    const uint8_t *base  # start of the replies; pin positions are relative to it
    const uint8_t *at
    const Pin *pin  # the next pin
    const Pin *pins_end


cdef class Frame:
    cdef readonly Session session  # runs the commands; its `out` holds the last reply
    cdef Session caller  # None while the frame is not in use
    cdef bint read_only  # commands that write are refused
    cdef bint past_limit  # memory was over its limit when the frame was entered, and nothing could be evicted
    cdef bint allow_past_limit
    cdef bint any_slots  # keys may belong to slots other than the caller's
    cdef int slot  # cluster mode: the slot of the caller's keys; ANY_SLOT if it named none
    cdef bint wrote  # a write command has been admitted

    cdef int enter(self, Session caller) except -1
    cdef int leave(self) except -1
    cdef int abandon(self) except -1
    # Runs a command as if the caller had sent it. A refused command gets an error reply.
    cdef int run(self, Span *argv, int argc) except -1
    cdef int read(self, ReplyReader *reader) noexcept  # points `reader` at the last reply
    cdef Command _find(self)
    cdef bytes _refusal(self, Command command)
    cdef bytes _slot_refusal(self, Command command)


# Returns the current line without its type byte, and advances the reader past the line.
cdef inline Span reader_line(ReplyReader *reader) noexcept nogil:
    cdef Span line
    cdef const uint8_t *at = reader.at + 1
    line.at = at
    while at[0] != 13:  # we wrote this reply, so each line is terminated
        at += 1
    line.len_bytes = at - line.at
    reader.at = at + 2
    return line


# Returns the data of a bulk string after its header has been read, and advances the reader past it.
cdef inline Span reader_bulk(ReplyReader *reader, Py_ssize_t len_bytes) noexcept nogil:
    cdef Span bulk
    bulk.len_bytes = len_bytes
    if reader.pin != reader.pins_end and reader.base + reader.pin.at_bytes == reader.at:
        bulk.at = reader.pin.from_byte
        reader.pin += 1
        reader.at += 2
        return bulk
    bulk.at = reader.at
    reader.at += len_bytes + 2
    return bulk


cdef int64_t reader_int64(Span digits) noexcept nogil
