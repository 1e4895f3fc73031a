# Converts between an entry and the body of its record on disk.
from libc.stdint cimport uint64_t

from node.engine.data.keyspace cimport Database, Key, Keyspace
from node.engine.data.rdb_values cimport ValueReader
from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport ColdWord, Entry
from node.engine.memory.span cimport Span

cdef bint can_move(const Entry *entry) noexcept  # whether this kind of value may go to disk
cdef uint64_t movable_bytes(const Entry *entry) noexcept  # about the RAM that its value takes
cdef int encode(Buf *out, const Entry *entry) except -1  # appends the body
cdef Span body_key(Span body) noexcept
# Both return an entry that is in no table, with the key, type, expiry, flags, recency and snapshot epoch of `entry`.
cdef Entry *cold_twin(Keyspace keyspace, const Entry *entry, ColdWord word) except NULL
cdef Entry *warm_twin(Keyspace keyspace, const Entry *entry, Span body) except NULL
cdef void replace_entry(Keyspace keyspace, Database *database, const Key *key, uint64_t *word, Entry *twin) noexcept
cdef void free_entry(Keyspace keyspace, Entry *entry) noexcept  # at once, even if it has a large collection


cdef class _StructureReader(ValueReader):
    cdef int read(self, Span payload, uint64_t detail) except -1
