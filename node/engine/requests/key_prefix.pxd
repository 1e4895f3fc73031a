# A prefix that is transparently added to each key of a connection (CLIENT PREFIX).
from libc.stdint cimport uint32_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.requests.registry cimport Command


cdef class KeyPrefix:
    cdef readonly bytes text
    cdef readonly uint32_t slot  # the slot of all keys with this prefix
    cdef readonly int database  # the whole database that they are in; -1: none
    cdef KeyPrefix called  # a copy with its own buffers, for commands that scripts call; created on demand
    cdef Buf places  # the indices of the keys in argv
    cdef Buf words  # the rewritten arguments of the running command
    cdef Buf names  # the bytes of the prefixed keys
    cdef Buf shown  # keys as the client named them

    # Returns the arguments with each key prefixed, valid until the next command. Returns argv itself if there are no keys.
    cdef Span *put(self, Command command, Span *argv, int argc) except NULL
    # Returns `count` keys without the prefix, valid until the next call.
    cdef const Span *take(self, const Span *keys, int count) except? NULL
    # Strips the prefix from `name`. Returns False if the name lacks the prefix, and so is hidden from this client.
    cdef bint shows(self, Span *name) noexcept
    cdef KeyPrefix for_called(self)
    cdef int _place(self, Command command, Span *argv, int argc) except -1
    cdef int _place_patterns(self, Span *argv, int argc) except -1
    cdef int _note(self, int index, int argc) except -1
