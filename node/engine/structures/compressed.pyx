"""The sizes of compressed values. They depend on lengths alone, so that an entry subtracts from a count what it has added."""

from node.engine.memory.alloc cimport BLOCK_BYTES_MAX, heap_block_bytes
from node.engine.memory.entry cimport (
    ENCODING_COMPRESSED, ENCODING_COMPRESSED_OBJECT, ENCODING_ITEM, ENCODING_LARGE, ENCODING_OBJECT, ENCODING_RAW, ENTRY_HAS_EXPIRY,
    TYPE_STRING, entry_bytes, entry_compressed, entry_encoding, entry_key, entry_need, entry_type,
)
from node.engine.memory.value cimport VALUE_BYTES_MIN, Value

cdef enum:
    EXTENT_HEADER_BYTES = 8


cdef int64_t rounded_bytes(size_t len_bytes) noexcept nogil:
    if len_bytes <= BLOCK_BYTES_MAX:
        return <int64_t> heap_block_bytes(NULL, len_bytes)
    return <int64_t> ((len_bytes + 7) // 8 * 8 + EXTENT_HEADER_BYTES)


cdef int64_t compressed_plain_bytes(const Entry *entry) noexcept nogil:
    cdef Py_ssize_t key_bytes = entry_key(entry).len_bytes, len_bytes = entry_compressed(entry).len_bytes
    cdef bint has_expiry = entry.flags & ENTRY_HAS_EXPIRY != 0
    cdef int encoding = ENCODING_RAW if entry_encoding(entry) == ENCODING_COMPRESSED else ENCODING_ITEM
    if entry_encoding(entry) == ENCODING_COMPRESSED_OBJECT:
        return rounded_bytes(entry_need(ENCODING_OBJECT, has_expiry, key_bytes, 0)) + entry_compressed(entry).object_bytes
    if entry_type(entry) == TYPE_STRING and len_bytes >= VALUE_BYTES_MIN:
        return rounded_bytes(entry_need(ENCODING_LARGE, has_expiry, key_bytes, 0)) + rounded_bytes(sizeof(Value) + <size_t> len_bytes)
    return rounded_bytes(entry_need(encoding, has_expiry, key_bytes, len_bytes))


cdef int64_t compressed_saved_bytes(const Entry *entry) noexcept nogil:
    return compressed_plain_bytes(entry) - rounded_bytes(entry_bytes(entry))


cdef void count_compressed(CompressedCounts *counts, const Entry *entry, int sign) noexcept nogil:
    cdef int64_t saved_bytes = sign * compressed_saved_bytes(entry)
    counts.value_count += sign
    counts.saved_bytes += saved_bytes
    if entry_type(entry) == TYPE_STRING and entry_compressed(entry).len_bytes <= SHORT_STRING_BYTES_MAX:
        counts.short_saved_bytes += saved_bytes
    counts.users[entry_compressed(entry).dictionary] += <uint32_t> sign
