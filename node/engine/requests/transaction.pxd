# MULTI, EXEC and WATCH.
from libc.stdint cimport uint32_t

from node.engine.memory.span cimport Span
from node.engine.requests.call cimport Call
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport Command


cdef enum:
    NO_SLOT = -1  # nothing with a key was queued
    SEVERAL_SLOTS = -2


# Whether this command is queued inside a transaction, rather than run at once.
cdef bint is_queued(Command command) except -1


cdef class Transaction:
    cdef list queued  # commands as lists of bytes
    cdef Py_ssize_t queued_bytes  # size of the queued arguments; counts toward client-query-buffer-limit
    cdef Py_ssize_t word_count
    cdef bint broken  # a command could not be queued: EXEC will refuse
    cdef int slot  # the slot of the queued keys, or NO_SLOT, or SEVERAL_SLOTS
    cdef int database  # the database selected after the queued commands; -1: no SELECT is queued
    cdef uint32_t some_flags  # flags that at least one queued command has
    cdef uint32_t every_flag  # flags that all queued commands have

    cdef int queue(self, list words, uint32_t flags) except -1
    cdef uint32_t exec_flags(self, uint32_t flags) noexcept
    cdef int note_slot(self, int slot) except -1
    cdef int note_select(self, Span word, int database_count) except -1
    cdef int run(self, Call call) except -1


cdef class Watch:
    cdef Engine engine
    cdef dict places  # (database, key) -> 0 if the key does not exist, else 1 and its fields with a TTL
    cdef Py_ssize_t name_bytes  # total length of the key names
    cdef public bint broken  # a watched key has changed

    cdef int add(self, int database, bytes key) except -1
    cdef int forget(self) except -1
