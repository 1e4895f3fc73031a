# Compresses each value with the dictionary of its scope. See dictionaries.pyx.
cimport cython
from libc.stdint cimport int64_t, uint8_t, uint32_t

from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.entry cimport Entry
from node.engine.memory.span cimport Span

cdef enum:
    PLAIN_PARTS = 8  # a node that evicts leaves this part of its limit to plain values
    EXPANSION_MAX = 4  # the plain size of the data is at most this many times the limit, which bounds the files
    TRY_WORK = 256  # work is counted in bytes of compressed text. This is what a try costs besides
    DICTIONARY_WORK = 262144

cdef enum Verdict:
    SHRINKS
    INCOMPRESSIBLE
    AWAITS_DICTIONARY  # it may shrink when its scope has one

cdef struct Attempt:
    Verdict verdict
    Span frame  # valid until the next call of zstd.pyx
    Span layout  # as from `text_of`
    Py_ssize_t text_bytes
    int64_t entry_bytes  # the memory of the compressed entry, if it shrinks
    int dictionary
    int64_t work


@cython.final
cdef class Dictionaries:
    cdef bint is_debug  # every value counts as shrinking, and dictionaries are tiny
    cdef int64_t limit_bytes  # the node's; the dictionaries may take a part of it besides
    cdef int64_t held_bytes
    cdef int count
    cdef Keyspace _keyspace
    cdef const uint32_t *_users  # as in CompressedCounts; NULL in a trial, which stores no frame
    cdef list _numbered
    cdef list _scopes
    cdef dict _scope_at
    cdef object _shared  # the scope of all values that find no room for one of their own. It gets no dictionary
    cdef object _namespaces  # those that the scopes were made for
    cdef bint _has_flushed

    cdef int attempt(self, int place, const Key *key, const Entry *entry, Attempt *attempt) except -1
    cdef int decompress(self, const Entry *entry, uint8_t *into) except -1
    cdef void database_changes(self, int number, int whole) noexcept  # as in BaseCompressor
    cdef int tidy(self) except -1  # frees the dictionaries that no value needs, and idle scopes
