# Streaming reader and writer for RDB, the snapshot format of Redis and Valkey.
cimport cython
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry
from node.engine.data.keyspace cimport Keyspace
from node.engine.data.rdb_values cimport ValueReader
from node.engine.data.snapshot cimport Snapshot, SnapshotSink
from node.engine.data.translation cimport Translation
from node.engine.memory.span cimport Span
from node.engine.memory.value cimport Value


# The decoder's state: which piece of the file comes next.
cdef enum Expecting:
    EXPECT_MAGIC
    EXPECT_OPCODE
    EXPECT_AUX_NAME
    EXPECT_AUX_VALUE
    EXPECT_DATABASE
    EXPECT_RESIZE_KEYS
    EXPECT_RESIZE_EXPIRIES
    EXPECT_EXPIRE_S
    EXPECT_EXPIRE_MS
    EXPECT_IDLE
    EXPECT_FREQUENCY
    EXPECT_SLOT_INFO
    EXPECT_SLOT_IMPORT
    EXPECT_FUNCTION
    EXPECT_MODULE
    EXPECT_MODULE_DATA
    EXPECT_TEMPLATE
    EXPECT_TEMPLATE_NAME
    EXPECT_SKIPPED_MODULE  # the id, which decides whether the value is skipped
    EXPECT_SKIPPED_FIELD
    EXPECT_SKIPPED_ARRAY
    EXPECT_SKIPPED_ELEMENT
    EXPECT_KEY
    EXPECT_VALUE
    EXPECT_CHECKSUM
    EXPECT_NOTHING


cdef class Decoder(ValueReader):
    cdef readonly bint keep_expired
    cdef readonly int version
    cdef readonly int database
    cdef readonly int64_t key_count  # entries loaded
    cdef readonly int64_t expired_count  # entries skipped because they had expired
    cdef readonly dict aux
    cdef readonly list functions  # the code of each library
    cdef readonly list left_out  # descriptions of the data that was skipped
    cdef readonly int64_t other_count  # entries left out because of their slots
    cdef readonly int64_t skipped_count  # entries left out because of their types
    cdef frozenset _skip_types
    cdef object _on_skip
    cdef str _skipped_type
    cdef bytes _head  # the first bytes, while they may begin a compressed file; None afterwards
    cdef object _compressed  # a CompressedRdb; None for a plain file
    cdef readonly int64_t duplicate_count  # entries left out because the key exists
    cdef bint _keeps_existing
    cdef bint _choosing  # only some slots are wanted
    cdef uint8_t _chosen[2048]  # one bit a slot
    cdef uint8_t _met[2048]  # with a slot filter: the slots in which the file has keys
    cdef uint8_t _chosen_here[2048]  # likewise, for the translated names
    cdef bint _choosing_here
    cdef object _translate  # makes `_translation` from the aux fields; None once it has
    cdef Translation _translation  # None: names stay as they are
    cdef bint _in_hidden  # `database` held migrating slots at the writer, and its names stay
    cdef frozenset _databases  # the wanted ones, as clients number them; None: all
    cdef readonly int64_t unwanted_count  # entries of the chosen slots, left out because of their databases
    cdef readonly int64_t captured_count  # entries of database 0 whose own names put them into a whole database here
    cdef readonly set renamed  # the databases in which a name has changed
    cdef Buf _stored_name
    cdef Expecting _expecting
    cdef Buf _buf  # an incomplete piece
    cdef Buf _key
    cdef int64_t _expire_ms
    cdef bint _noted  # the three fields below hold the next entry's memcached metadata
    cdef uint32_t _client_flags
    cdef uint64_t _cas
    cdef uint8_t _item_state
    cdef bytes _tag_meta  # the next entry's tag metadata, or None
    cdef uint64_t _crc
    cdef const uint8_t *_unsummed  # within `_feed`: the first byte that `_crc` lacks
    cdef const uint8_t *_scouted  # likewise: the end of the entries whose buckets are prefetched

    cdef bytes _feed(self, const uint8_t *start, Py_ssize_t data_bytes)
    cdef bint _step(self) except -1
    cdef bint _magic(self) except -1
    cdef bint _pass_over(self) except -1
    cdef bint _template(self) except -1
    cdef bint _skip(self) except -1
    cdef int _leave_out(self, str what) except -1
    cdef bint _opcode(self) except -1
    cdef int _select(self, uint64_t number) except -1
    cdef object _missing_database(self, uint64_t number)
    # Returns the node database for the current key, and gives its stored name and the database in which clients see it.
    cdef int _place(self, Span *name, int *number) except -1
    cdef bint _leaves_out(self, Span name, int number) except -1
    cdef int _store(self) except -1
    cdef bint _chooses(self, Span name) except -1
    cdef int _accept(self) except -1
    cdef void _sum(self) noexcept
    cdef int _scout(self) except -1


# A long string that belongs at `at` in one of the sink's buffers. It is pinned, so a write to its key makes a copy.
@cython.final
cdef class _PinnedString:
    cdef Keyspace keyspace
    cdef Value *value
    cdef Py_ssize_t at
    cdef Py_ssize_t taken_bytes


# Encodes entries into a buffer that the caller empties. Clients' writes add entries between steps, so the buffer has its own
# limit. Otherwise a stalled reader could double the memory of the data set.
cdef class _EncodingSink(SnapshotSink):
    cdef Buf out  # owned; encoded bytes that the caller has not taken yet
    cdef Buf aside  # owned; entries that arrive while a large value is being written, to follow it
    cdef list pinned  # the _PinnedStrings of `out`, in order
    cdef list pinned_aside
    cdef bint large_open
    cdef int large_type
    cdef int64_t large_earliest_ms
    cdef Py_ssize_t limit_bytes
    cdef int form  # the FieldsForm flags
    cdef int version  # the RDB version in the file's header
    cdef Py_ssize_t want_bytes  # the current step ends when this many bytes are waiting
    cdef int _database  # of the last SELECTDB
    cdef bytes _tag_meta  # the next entry's tag metadata, or None
    cdef Keyspace _keyspace

    cdef int _begin_entry(self, Buf *out, int database, Entry *entry, int kind) except -1
    cdef int _select(self, Buf *out, int database) except -1


# Passes the entries that it encodes to a file, which is read back when the walk has ended.
cdef class _OverflowSink(_EncodingSink):
    cdef object file
    cdef Py_ssize_t written_bytes

    cdef int flush(self) except -1


cdef class SnapshotWriter:
    cdef readonly int version  # the oldest RDB version that can hold the file's contents
    cdef readonly uint64_t written_bytes  # taken so far
    cdef _EncodingSink _sink
    cdef _OverflowSink _overflow  # None without a file for that
    cdef Snapshot _snapshot
    cdef uint64_t _crc
    cdef Py_ssize_t _summed_bytes  # the bytes of `out` that are already in _crc
    cdef bint _summed  # otherwise the checksum is written as 0, which readers do not verify
