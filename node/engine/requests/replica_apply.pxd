# Applies the primary's replication stream on a replica.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.requests.call cimport Call
from node.engine.requests.registry cimport Command


cdef class Applied:
    cdef readonly uint64_t offset  # the stream has been applied up to here
    cdef readonly str failure  # why the stream stopped and a full sync is needed; empty: no failure
    cdef list transaction  # the full pieces of a transaction that awaits its EXEC, encoded; None outside a transaction
    cdef Buf transaction_raw  # owned; its next piece, or the note for the next command
    cdef bint promptly  # the primary wants an acknowledgement for every batch (REPLCONF GETACK ALWAYS)
    cdef uint64_t acknowledged  # the offset in the last acknowledgement
    cdef int64_t synced  # our AOF has the stream on disk up to here; -1: no such AOF
    cdef bint when_synced  # acknowledge a batch when it is on disk, not when it is applied
    cdef bint from_file  # the stream comes from an AOF, which may contain comments
    cdef bint noted  # the next command sets a string with the memcached metadata below (data/items.pyx)
    cdef uint32_t client_flags
    cdef uint64_t cas
    cdef uint8_t item_state

    cdef bint collects(self, Call call) noexcept
    cdef int collect(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1
    cdef bint is_note(self, Call call) noexcept
    cdef int pass_on(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1
    cdef int call(self, Call call, Command command) except -1
    cdef int _count(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1
    cdef int _note(self, Call call) except -1
    cdef int broke(self, Call call, object error) except -1
    cdef int refused(self, Call call, str name, bytes text) except -1
