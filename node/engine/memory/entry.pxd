# One key and its value in one allocation. The layout is drawn in entry.pyx.
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.memory.span cimport Span, int64_to_bytes, span_of
from node.engine.memory.value cimport Value, value_bytes, value_span

cdef enum:
    TYPE_STRING = 0
    TYPE_LIST = 1
    TYPE_SET = 2
    TYPE_ZSET = 3
    TYPE_HASH = 4
    TYPE_STREAM = 6
    # Module types, up to 15: structures/module_types.py.
    TYPE_JSON = 8
    TYPE_BLOOM = 9
    TYPE_VECTOR_SET = 10

cdef enum:
    ENCODING_RAW = 0  # bytes inline: a string, or the run of a small collection
    ENCODING_INT = 1  # an int64 inline; in a sorted set's member the bits of its score
    ENCODING_OBJECT = 2  # a pointer to a structure (large collections)
    ENCODING_NONE = 3  # no value at all: a set's member
    ENCODING_FIELD = 4  # a hash field: bytes inline, with their length in the recency field
    ENCODING_LARGE = 5  # a string of VALUE_BYTES_MIN or more: a pointer to its own block (value.pyx)
    ENCODING_ITEM = 6  # bytes inline, with memcached metadata in an ItemWord
    ENCODING_COLD = 7  # a value of any type that is on disk (tiering/tier.pyx): a ColdWord
    ENCODING_COMPRESSED = 8  # a string or a run as a zstd frame inline (compression/packer.pyx): a CompressedWord up to its `dictionary`
    ENCODING_COMPRESSED_ITEM = 9  # a string with memcached metadata: a CompressedWord with `cas` and `client_flags`
    ENCODING_COMPRESSED_OBJECT = 10  # a large hash or JSON document: a CompressedWord with `object_bytes`

cdef extern from *:
    const uint64_t WORD_UNITS "0x35244200221ULL"  # the size of the value word in units of four bytes, one nibble per encoding

cdef enum:
    INLINE_ENCODINGS = 0x751  # one bit for each of RAW, FIELD, ITEM and the three compressed encodings
    FIELD_BYTES_MAX = 0xFFFFFF  # a longer value is ENCODING_RAW

cdef enum:
    ENTRY_HAS_EXPIRY = 1
    ENTRY_LONG_KEY = 2  # key_len is 0xFFFF, and the real length is in a separate u32
    ENTRY_EDITED = 4  # a string that was changed in place: OBJECT ENCODING reports raw, however short
    ENTRY_SORTED = 4  # a set's run that holds integers only, in ascending order
    ENTRY_INCOMPRESSIBLE = 8  # compression has not shrunk this value. A change clears it
    # String flags for memcached clients. Replacing the value clears them.
    ENTRY_FETCHED = 16  # a client has read it
    ENTRY_STALE = 32  # marked as outdated, and still served
    ENTRY_TOKEN_SENT = 64  # a client has received the token to recompute it
    ENTRY_ITEM_STATE = 112  # mask for these three flags
    ENTRY_TAGGED = 128  # the database has tag metadata for this key (structures/tags.pyx)

cdef enum:
    ENTRY_HEADER_BYTES = 8
    SHORT_KEY_BYTES_MAX = 65534

# Whether a key or string length fits into an entry's u32.
cdef inline bint fits_entry(Py_ssize_t len_bytes) noexcept nogil:
    return len_bytes >= 0 and <uint64_t> len_bytes <= 0xFFFFFFFFULL

cdef struct Entry:
    uint8_t kind  # low 4 bits TYPE_*, high 4 bits ENCODING_*
    uint8_t flags  # ENTRY_*
    uint8_t epoch  # snapshot epoch
    uint8_t recency[3]  # time of the last access in units of 1,024 ms, little endian
    uint16_t key_len

# The value word of ENCODING_ITEM. Large strings keep the same metadata in their own block (value.pxd).
cdef struct ItemWord:
    uint32_t len_bytes
    uint32_t client_flags
    uint64_t cas  # 0: not assigned since the last change

# The value word of ENCODING_COLD.
cdef struct ColdWord:
    uint64_t position  # of the record in the tiering file
    uint32_t record_bytes
    uint32_t len_bytes  # the length of a string; 0 for other types

# The value word of the compressed encodings. It is written in C, because Cython has no bit fields.
cdef extern from *:
    """
    #include <stdint.h>
    typedef struct {
        uint32_t frame_bytes;
        uint32_t len_bytes : 22, dictionary : 10;
        union { uint64_t cas; uint32_t object_bytes; };
        uint32_t client_flags;
    } CompressedWord;
    """
    ctypedef struct CompressedWord:
        uint32_t frame_bytes  # all of the inline bytes
        uint32_t len_bytes  # of the plain text
        uint32_t dictionary  # its number; 0: none
        uint64_t cas
        uint32_t object_bytes  # the memory of the plain structure
        uint32_t client_flags


cdef inline int entry_type(const Entry *entry) noexcept nogil:
    return entry.kind & 15


cdef inline bint is_module_type(int type) noexcept nogil:
    return type >= TYPE_JSON


cdef inline int entry_encoding(const Entry *entry) noexcept nogil:
    return entry.kind >> 4


cdef inline size_t word_bytes(int encoding) noexcept nogil:
    return <size_t> ((WORD_UNITS >> (4 * encoding)) & 15) * 4


cdef inline bint is_inline(int encoding) noexcept nogil:
    return (<uint32_t> INLINE_ENCODINGS >> encoding) & 1


# Where the value word starts.
cdef inline size_t entry_word_offset(const Entry *entry) noexcept nogil:
    return ENTRY_HEADER_BYTES + (8 if entry.flags & ENTRY_HAS_EXPIRY else 0)


cdef inline size_t _key_offset(const Entry *entry) noexcept nogil:
    return (
        entry_word_offset(entry)
        + word_bytes(entry_encoding(entry))
        + (4 if entry.flags & ENTRY_LONG_KEY else 0)
    )


cdef inline Span entry_key(const Entry *entry) noexcept nogil:
    cdef size_t offset = _key_offset(entry)
    cdef uint32_t long_len
    if entry.flags & ENTRY_LONG_KEY:
        memcpy(&long_len, <const uint8_t *> entry + offset - 4, 4)
        return span_of(<const uint8_t *> entry + offset, long_len)
    return span_of(<const uint8_t *> entry + offset, entry.key_len)


# Returns EXPIRY_NONE (-1) if the entry has no expiry.
cdef inline int64_t entry_expiry_ms(const Entry *entry) noexcept nogil:
    if entry.flags & ENTRY_HAS_EXPIRY:
        return (<const int64_t *> (<const uint8_t *> entry + ENTRY_HEADER_BYTES))[0]
    return -1


cdef inline int64_t entry_int64(const Entry *entry) noexcept nogil:  # ENCODING_INT only
    return (<const int64_t *> (<const uint8_t *> entry + entry_word_offset(entry)))[0]


cdef inline uint32_t _raw_len(const Entry *entry) noexcept nogil:
    if entry_encoding(entry) == ENCODING_FIELD:
        return entry.recency[0] | (<uint32_t> entry.recency[1] << 8) | (<uint32_t> entry.recency[2] << 16)
    return (<const uint32_t *> (<const uint8_t *> entry + entry_word_offset(entry)))[0]


cdef inline void *entry_object(const Entry *entry) noexcept nogil:  # ENCODING_OBJECT only
    return (<void **> (<const uint8_t *> entry + entry_word_offset(entry)))[0]


cdef inline ItemWord *entry_item(const Entry *entry) noexcept nogil:  # ENCODING_ITEM only
    return <ItemWord *> (<uint8_t *> entry + entry_word_offset(entry))


cdef inline bint is_cold(const Entry *entry) noexcept nogil:
    return entry_encoding(entry) == ENCODING_COLD


cdef inline ColdWord *entry_cold(const Entry *entry) noexcept nogil:  # ENCODING_COLD only
    return <ColdWord *> (<uint8_t *> entry + entry_word_offset(entry))


cdef inline bint is_compressed(const Entry *entry) noexcept nogil:
    return entry.kind >= ENCODING_COMPRESSED << 4


# Whether commands can use the value as it is: it is neither on disk nor compressed.
cdef inline bint is_ready(const Entry *entry) noexcept nogil:
    return entry.kind < ENCODING_COLD << 4


# Whether it is a string that is not compressed, in one test.
cdef inline bint is_plain_string(const Entry *entry) noexcept nogil:
    return entry.kind & (ENCODING_COMPRESSED << 4 | 15) == TYPE_STRING


cdef inline CompressedWord *entry_compressed(const Entry *entry) noexcept nogil:  # the compressed encodings only
    return <CompressedWord *> (<uint8_t *> entry + entry_word_offset(entry))


cdef inline Value *entry_value(const Entry *entry) noexcept nogil:  # ENCODING_LARGE only
    return (<Value **> (<const uint8_t *> entry + entry_word_offset(entry)))[0]


cdef inline uint8_t *entry_mutable_bytes(Entry *entry) noexcept nogil:  # inline encodings and ENCODING_LARGE
    cdef Span key
    if entry_encoding(entry) == ENCODING_LARGE:
        return value_bytes(entry_value(entry))
    key = entry_key(entry)
    return <uint8_t *> key.at + key.len_bytes


# The bytes of an inline encoding.
cdef inline Span entry_run(const Entry *entry) noexcept nogil:
    cdef Span key = entry_key(entry)
    return span_of(key.at + key.len_bytes, _raw_len(entry))


# Returns the string's bytes. An integer is formatted into `scratch` (24 bytes), which must outlive the span.
cdef inline Span entry_string(const Entry *entry, uint8_t *scratch) noexcept nogil:
    cdef Span key
    if entry_encoding(entry) == ENCODING_INT:
        return span_of(scratch, int64_to_bytes(entry_int64(entry), scratch))
    if entry_encoding(entry) == ENCODING_LARGE:
        return value_span(entry_value(entry))
    key = entry_key(entry)
    return span_of(key.at + key.len_bytes, _raw_len(entry))


# The length of a string, even of one that is on disk or compressed.
cdef inline Py_ssize_t entry_string_bytes(const Entry *entry) noexcept nogil:
    cdef uint8_t scratch[24]
    if is_compressed(entry):
        return entry_compressed(entry).len_bytes
    return entry_cold(entry).len_bytes if is_cold(entry) else entry_string(entry, scratch).len_bytes


cdef inline uint32_t entry_recency(const Entry *entry) noexcept nogil:
    return entry.recency[0] | (<uint32_t> entry.recency[1] << 8) | (<uint32_t> entry.recency[2] << 16)


cdef inline void entry_set_recency(Entry *entry, uint32_t recency) noexcept nogil:
    entry.recency[0] = <uint8_t> recency
    entry.recency[1] = <uint8_t> (recency >> 8)
    entry.recency[2] = <uint8_t> (recency >> 16)


# Bytes that an entry of this shape needs (before the allocator rounds them).
cdef inline size_t entry_need(int encoding, bint has_expiry, Py_ssize_t key_len_bytes, Py_ssize_t raw_len_bytes) noexcept nogil:
    return (
        ENTRY_HEADER_BYTES
        + (8 if has_expiry else 0)
        + word_bytes(encoding)
        + (<size_t> raw_len_bytes if is_inline(encoding) else 0)
        + (4 if key_len_bytes > SHORT_KEY_BYTES_MAX else 0)
        + <size_t> key_len_bytes
    )


# Bytes that this entry needs.
cdef inline size_t entry_bytes(const Entry *entry) noexcept nogil:
    cdef Span key = entry_key(entry)
    return (
        <size_t> (key.at - <const uint8_t *> entry)
        + <size_t> key.len_bytes
        + (_raw_len(entry) if is_inline(entry_encoding(entry)) else 0)
    )


# Writes header, expiry, lengths and key into fresh memory of entry_need bytes; the value word of an
# integer or object and the bytes of a raw string are left to the caller. expiry_ms -1: none.
cdef void entry_write(Entry *entry, int type, int encoding, Span key, int64_t expiry_ms, Py_ssize_t raw_len_bytes) noexcept nogil
cdef void entry_set_int64(Entry *entry, int64_t value) noexcept nogil
cdef void entry_set_object(Entry *entry, void *value) noexcept nogil
cdef void entry_set_raw_len(Entry *entry, Py_ssize_t len_bytes) noexcept nogil
cdef void entry_set_expiry_ms(Entry *entry, int64_t when_ms) noexcept nogil  # the entry must already have an expiry
