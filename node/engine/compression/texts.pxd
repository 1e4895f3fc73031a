# Which values can be compressed, and the bytes that zstd gets of them. See texts.pyx.
from libc.stdint cimport uint8_t

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.entry cimport Entry
from node.engine.memory.span cimport Span
from node.engine.memory.table cimport Store
from node.engine.structures.members cimport Members

cdef enum:
    TEXT_BYTES_MIN = 128
    FIELDS_MAX = 1000  # of a hash table. Up to here it is one segment

# Why a value is not compressed.
cdef enum Obstacle:
    NO_OBSTACLE
    NOT_PLAIN
    OTHER_TYPE
    TOO_SMALL
    TOO_LARGE
    HAS_FIELD_TTLS  # the background visits such fields
    IS_INDEXED  # a search index reads the value in place
    IN_USE  # by a reply or a snapshot that is under way
    HAS_FAILED


cdef Obstacle obstacle(Keyspace keyspace, int place, Entry *entry, Py_ssize_t len_bytes_min) noexcept

# These take a candidate.
cdef Py_ssize_t text_bytes(const Entry *entry) noexcept  # of a hash table, its memory, which is more than its text
# `layout` gets the bytes that are stored before the frame. Both are valid until the next call, or a write to `table_text`.
cdef Span text_of(const Entry *entry, Span *layout) noexcept
cdef int compressed_encoding(const Entry *entry) noexcept

# These take a compressed entry.
cdef Span frame_of(const Entry *entry) noexcept
cdef Members *restore_table(Store *store, const Entry *entry) noexcept  # its text must be in `table_text`. NULL: no memory
# The same for a reader, and faster: the text as a run, in the order in which the table is walked. Only if it `has_few_fields`.
cdef void restore_as_run(Store *store, const Entry *entry, uint8_t *into) noexcept
cdef bint has_few_fields(const Entry *entry) noexcept

cdef uint8_t *table_text() noexcept  # a buffer for the longest text


cdef inline bint is_candidate(Keyspace keyspace, int place, Entry *entry, Py_ssize_t len_bytes_min) noexcept:
    return obstacle(keyspace, place, entry, len_bytes_min) == NO_OBSTACLE
