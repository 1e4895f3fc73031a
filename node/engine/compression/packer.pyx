"""Turns one value into its compressed form, and back. compressor.pyx decides which, and when.

A compressed value is an ordinary entry with another encoding, so accounting, expiry, eviction and compaction treat it like any other.
It comes back in the encoding that it had. Neither step is a change: it notifies nobody, and keeps the snapshot epoch.
"""

cimport cython
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.compression.dictionaries cimport INCOMPRESSIBLE, SHRINKS, Attempt
from node.engine.compression.texts cimport (
    NO_OBSTACLE, compressed_encoding, has_few_fields, obstacle, restore_as_run, restore_table, table_text,
)
from node.engine.data.items cimport cas_of, client_flags_of
from node.engine.data.keyspace cimport Database
from node.engine.json.stored cimport document_around
from node.engine.memory.alloc cimport Heap
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.entry cimport (
    ENCODING_COMPRESSED_ITEM, ENCODING_COMPRESSED_OBJECT, ENCODING_ITEM, ENCODING_LARGE, ENCODING_OBJECT, ENCODING_RAW,
    ENTRY_INCOMPRESSIBLE, TYPE_HASH, TYPE_JSON, TYPE_STRING, CompressedWord, entry_compressed, entry_encoding, entry_item, entry_key,
    entry_mutable_bytes, entry_object, entry_set_object, entry_type,
)
from node.engine.memory.table cimport table_find
from node.engine.memory.value cimport VALUE_BYTES_MIN, Value, value_bytes, value_store, value_unpin
from node.engine.structures.compressed cimport compressed_saved_bytes, count_compressed
from node.engine.structures.object cimport Object


cdef Entry *_compressed_twin(Packer self, const Entry *entry, const Attempt *attempt) except NULL:
    cdef Py_ssize_t inline_bytes = attempt.layout.len_bytes + attempt.frame.len_bytes
    cdef Entry *twin = self.keyspace.new_twin(entry, compressed_encoding(entry), inline_bytes)
    cdef CompressedWord *word = entry_compressed(twin)
    word.frame_bytes, word.len_bytes, word.dictionary = inline_bytes, attempt.text_bytes, attempt.dictionary
    if entry_encoding(twin) == ENCODING_COMPRESSED_ITEM:
        word.client_flags, word.cas = client_flags_of(entry), cas_of(entry)
    elif entry_encoding(twin) == ENCODING_COMPRESSED_OBJECT:
        word.object_bytes = <uint32_t> (<Object *> entry_object(entry)).used_bytes
    memcpy(entry_mutable_bytes(twin), attempt.layout.at, <size_t> attempt.layout.len_bytes)
    memcpy(entry_mutable_bytes(twin) + attempt.layout.len_bytes, attempt.frame.at, <size_t> attempt.frame.len_bytes)
    count_compressed(&self.keyspace.reclaim.compressed, twin, 1)
    return twin


cdef Entry *_inline_twin(Packer self, const Entry *entry) except NULL:
    cdef CompressedWord *word = entry_compressed(entry)
    cdef bint is_item = entry_encoding(entry) == ENCODING_COMPRESSED_ITEM
    cdef Entry *twin = self.keyspace.new_twin(entry, ENCODING_ITEM if is_item else ENCODING_RAW, word.len_bytes)
    if is_item:
        entry_item(twin).client_flags, entry_item(twin).cas = word.client_flags, word.cas
    try:
        self.dictionaries.decompress(entry, entry_mutable_bytes(twin))
    except BaseException:
        self.keyspace.free_copy(twin)
        raise
    return twin


# It takes the structure over, even if it fails. NULL: there was no memory for it.
cdef Entry *_object_twin(Packer self, const Entry *entry, Object *value) except NULL:
    cdef Entry *twin
    if value == NULL:
        raise MemoryError(f"no memory for a value of {entry_compressed(entry).object_bytes} bytes")
    try:
        twin = self.keyspace.new_twin(entry, ENCODING_OBJECT, 0)
    except BaseException:
        self.keyspace.release_value(value)
        raise
    entry_set_object(twin, value)
    return twin


# For a string or document that has a block of its own.
cdef Entry *_large_twin(Packer self, const Entry *entry) except NULL:
    cdef Keyspace keyspace = self.keyspace
    cdef Value *block = keyspace.new_value(entry_compressed(entry).len_bytes)
    cdef Entry *twin
    try:
        self.dictionaries.decompress(entry, value_bytes(block))
        if entry_type(entry) == TYPE_JSON:
            return _object_twin(self, entry, document_around(&keyspace.store, block))
        if entry_encoding(entry) == ENCODING_COMPRESSED_ITEM:
            block.client_flags, block.cas = entry_compressed(entry).client_flags, entry_compressed(entry).cas
        twin = keyspace.new_twin(entry, ENCODING_LARGE, 0)
        entry_set_object(twin, block)
        value_store(&keyspace.store.values, block)
        return twin
    finally:
        value_unpin(&keyspace.store.values, block)


cdef Entry *_table_twin(Packer self, const Entry *entry, bint is_brief) except NULL:
    cdef Entry *twin
    self.dictionaries.decompress(entry, table_text())
    if not (is_brief and has_few_fields(entry)):
        return _object_twin(self, entry, <Object *> restore_table(&self.keyspace.store, entry))
    twin = self.keyspace.new_twin(entry, ENCODING_RAW, entry_compressed(entry).len_bytes)
    restore_as_run(&self.keyspace.store, entry, entry_mutable_bytes(twin))
    return twin


cdef Entry *_plain_twin(Packer self, const Entry *entry, bint is_brief) except NULL:
    cdef Heap *heap = self.keyspace.store.heap
    cdef uint64_t used_bytes_max = heap.used_bytes_max
    cdef int64_t began_ns = now_ns(), len_bytes = entry_compressed(entry).len_bytes
    cdef bint is_object = entry_encoding(entry) == ENCODING_COMPRESSED_OBJECT
    cdef bint is_large = is_object or (entry_type(entry) == TYPE_STRING and len_bytes >= VALUE_BYTES_MIN)
    heap.used_bytes_max = 0  # that limit is for what the running command writes
    try:
        if is_object and entry_type(entry) == TYPE_HASH:
            return _table_twin(self, entry, is_brief)
        return _large_twin(self, entry) if is_large and not is_brief else _inline_twin(self, entry)
    finally:
        heap.used_bytes_max = used_bytes_max
        progress.work_left -= 2 * len_bytes + 1024  # the caller's next checkpoint counts it
        self.decompression_count += 1
        self.spent_ns += now_ns() - began_ns


# The old value is freed at once. That costs less than zstd did, and the background could fall behind.
cdef void _swap(Packer self, int place, const Key *key, Entry *twin) noexcept:
    cdef Database *database = self.keyspace.databases[place]
    cdef uint64_t *word = table_find(&database.table[key.slot], key.hash, key.name)
    self.keyspace.free_copy(self.keyspace.swap_twin(database, key, word, twin))


@cython.final
cdef class Packer:
    def __init__(self, Keyspace keyspace not None):
        self.keyspace, self.dictionaries = keyspace, Dictionaries(keyspace, False)

    cdef bint is_candidate(self, int place, Entry *entry) noexcept:
        return obstacle(self.keyspace, place, entry, self.len_bytes_min) == NO_OBSTACLE

    cdef int pack(self, int place, Entry *entry) except -1:
        cdef Key key = self.keyspace.locate(entry_key(entry))
        cdef int64_t began_ns = now_ns()
        cdef Attempt attempt
        cdef Entry *twin
        self.dictionaries.attempt(place, &key, entry, &attempt)
        self.work, self.saved_bytes = attempt.work, 0
        if attempt.verdict == SHRINKS:
            twin = _compressed_twin(self, entry, &attempt)
            _swap(self, place, &key, twin)
            self.saved_bytes = compressed_saved_bytes(twin)
            self.compression_count += 1
        elif attempt.verdict == INCOMPRESSIBLE:
            entry.flags |= ENTRY_INCOMPRESSIBLE
            self.failure_count += 1
        self.spent_ns += now_ns() - began_ns
        return attempt.verdict

    cdef Entry *unpack(self, int place, const Key *key, Entry *entry) except NULL:
        cdef Entry *twin = _plain_twin(self, entry, False)
        _swap(self, place, key, twin)
        return twin

    cdef Entry *plain_copy(self, const Entry *entry) except NULL:
        return _plain_twin(self, entry, False)

    cdef Entry *brief_copy(self, const Entry *entry) except NULL:
        return _plain_twin(self, entry, True)
