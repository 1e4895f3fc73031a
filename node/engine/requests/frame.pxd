# Commands called by a command: what runs them, and how their replies are taken.
from libc.stdint cimport int64_t, uint8_t

from node.engine.requests.registry cimport Command
from node.engine.requests.replies cimport Pin
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span

cdef enum:
    ANY_SLOT = -1


# Reads one reply where it was written. Large values are read where they lie: a bulk that has a pin is not in the buffer.
cdef struct ReplyReader:
    const uint8_t *base  # where the replies begin: pins count from there
    const uint8_t *at
    const Pin *pin  # the next one
    const Pin *pins_end


cdef class Frame:
    cdef readonly Session session  # runs the commands; `out` has the last one's reply
    cdef Session caller  # None: nobody is calling
    cdef bint read_only  # commands that write are refused
    cdef bint past_limit  # memory was over its limit when this began
    cdef bint allow_past_limit
    cdef bint any_slots  # keys may be of other slots than the caller's
    cdef int slot  # cluster mode: of the caller's keys; ANY_SLOT: it named none
    cdef bint wrote  # a command that writes has been let through

    cdef int enter(self, Session caller) except -1
    cdef int leave(self) except -1
    cdef int abandon(self) except -1
    # Runs a command as if the caller had sent it. What may not run is answered by an error, too.
    cdef int run(self, Span *argv, int argc) except -1
    cdef int read(self, ReplyReader *reader) noexcept  # the last one's reply
    cdef Command _find(self)
    cdef bytes _refusal(self, Command command)
    cdef bytes _slot_refusal(self, Command command)


# The rest of a line of a reply, behind its first byte; the reader goes on behind it.
cdef inline Span reader_line(ReplyReader *reader) noexcept nogil:
    cdef Span line
    cdef const uint8_t *at = reader.at + 1
    line.at = at
    while at[0] != 13:  # replies are our own writing: each line ends
        at += 1
    line.len_bytes = at - line.at
    reader.at = at + 2
    return line


# So many bytes of a bulk whose head has been read.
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
