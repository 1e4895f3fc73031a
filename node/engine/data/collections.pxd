# Collections as entry values: runs stored inside the entry, and structures that the entry points to.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.structures.database cimport Database
from node.engine.data.entries cimport Entries, Key
from node.engine.memory.entry cimport Entry
from node.engine.structures.object cimport Object
from node.engine.memory.span cimport Span

# Per-type limits and defaults, named after their parameters. Most set the size at which a run becomes a structure.
cdef struct CollectionLimits:
    int64_t hash_run_fields  # hash-max-listpack-entries
    int64_t hash_run_value_bytes  # hash-max-listpack-value
    int64_t set_sorted_members  # set-max-intset-entries
    int64_t set_run_members  # set-max-listpack-entries
    int64_t set_run_value_bytes  # set-max-listpack-value
    int64_t zset_run_members  # zset-max-listpack-entries
    int64_t zset_run_value_bytes  # zset-max-listpack-value
    int64_t list_chunk  # list-max-listpack-size: items, or -1 .. -5 for 4 .. 64 KiB
    int64_t stream_chunk_bytes  # stream-node-max-bytes
    int64_t stream_chunk_entries  # stream-node-max-entries
    int64_t idempotency_duration_s  # stream-idmp-duration
    int64_t idempotency_records  # stream-idmp-maxsize
    int64_t sketch_sparse_bytes  # hll-sparse-max-bytes
    int64_t bloom_capacity  # bf.bloom-capacity
    double bloom_error_rate  # bf.bloom-fp-rate
    uint32_t bloom_expansion  # bf.bloom-expansion
    double bloom_tightening  # bf.bloom-tightening-ratio
    bint bloom_random_seed  # bf.bloom-use-random-seed
    int64_t bloom_bytes_max  # bf.bloom-memory-usage-limit
    int64_t json_bytes_max  # json.max-document-size
    int64_t json_depth_max  # json.max-path-limit


# An in-place change of a large collection, between begin_edit and end_edit.
cdef struct Edit:
    Database *database
    Key key  # its name may be gone at the end
    Entry *entry
    Object *object
    uint64_t before_bytes


cdef class Collections(Entries):
    cdef CollectionLimits limits
    cdef readonly bint had_streams  # a stream was stored since the last full flush, so some may exist
    # Called without arguments before a hash field gets an expiry; None: no callback.
    cdef public object on_field_expiry
    cdef public object on_idempotency  # like on_field_expiry, before a stream gets idempotency data
    cdef public bint valkey_dialect  # files and DUMP write field TTLs as Valkey 9 does [rdb-dialect]

    # Stores a run of this type, replacing any old value. The run must not point into the entry that it replaces.
    cdef Entry *put_run(self, int database, Key *key, int type, Span run, int64_t expire_ms) except NULL
    # Resizes an entry's run, keeping the old bytes that fit. New bytes are uninitialized. Call it with the current length before
    # changing bytes in place.
    cdef Entry *resize_run(self, int database, Key *key, Entry *entry, Py_ssize_t new_len_bytes) except NULL
    # Removes bytes from the middle of a run, but not the whole run. May allocate; after a MemoryError nothing has changed.
    cdef Entry *cut_run(self, int database, Key *key, Entry *entry, Py_ssize_t offset, Py_ssize_t gone_bytes) except NULL
    # Stores a structure, replacing any old value. The keyspace takes ownership of it even if this fails.
    cdef Entry *put_object(self, int database, Key *key, Object *value, int64_t expire_ms) except NULL
    # Records that the named stream has idempotency data.
    cdef int note_idempotent(self, Database *database, Span name) except -1
    # These enclose every in-place change of a structure, so that snapshots see the old value and its bytes are accounted.
    cdef int begin_edit(self, int database, Key *key, Entry *entry, Edit *edit) except -1
    cdef void end_edit(self, Edit *edit) noexcept
    # Moves an entry to another name or database without copying a large value. Replaces any old value there.
    cdef Entry *_rename(self, int database, Key *key, int to_database, Key *new_key) except NULL
    # Copies the value and expiry of `entry` (from any database) to this key, replacing any old value.
    cdef Entry *put_copy(self, int database, Key *key, Entry *entry) except NULL
    # Frees a structure that no entry owns, at once or in the background.
    cdef void release_value(self, Object *value) noexcept
