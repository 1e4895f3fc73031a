# The tags of keys, and the record of invalidated tags. tags.pyx explains the design.
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.memory.span cimport Span
from node.engine.memory.table cimport Store
from node.engine.structures.database cimport Database

cdef enum:
    TAGS_MAX = 64  # per key
    TAG_META_HEAD_BYTES = 16
    TAG_META_BYTES_MAX = 528
    GENERATION_TAGS = 131072  # a table of 6 MB; the last doubling takes 1 ms

# A key's tag metadata, stored apart from its entry. Memory, files and messages all use these bytes, up to the last tag.
cdef struct TagMetadata:
    uint64_t version  # Tags.version at the time of the write
    int64_t fresh_until_ms  # -1: the value never becomes stale by age
    uint64_t tag[TAGS_MAX]  # fingerprints
    int tag_count

cdef enum:
    TAG_META_FRESH = 0
    TAG_META_STALE = 1  # the value is still served, but a client should recompute it
    TAG_META_GONE = 2

# An invalidated tag. A value written under a version below `gone` counts as deleted, and below `stale` as stale.
cdef struct Invalidated:
    uint64_t tag  # 0: an empty slot
    uint64_t gone
    uint64_t stale

cdef struct Generation:
    Invalidated *place  # owned: a hash table of `room` slots (a power of two), at most half full
    uint64_t room
    uint64_t count
    uint64_t last  # the highest version in it

cdef struct Tags:
    Generation present
    Generation former
    uint64_t version  # the version of the latest invalidation
    uint64_t floor  # tagged keys written under a lower version count as deleted, because older invalidations were discarded


cdef uint64_t tag_of(Span name) noexcept nogil  # returns the tag's fingerprint, which is never 0
cdef bint tags_invalidate(Tags *tags, uint64_t tag, uint64_t gone, uint64_t stale) noexcept nogil  # 0: no memory
cdef Invalidated tags_find(const Tags *tags, uint64_t tag) noexcept nogil  # `gone` and `stale` are 0 if the tag was not invalidated
# Discards the former generation. Keys that were written or renewed before its last version count as deleted from now on.
cdef void tags_discard_former(Tags *tags) noexcept nogil
cdef void tags_free(Tags *tags) noexcept nogil

cdef int tag_meta_state(const Tags *tags, const TagMetadata *tag_meta, int64_t now_ms) noexcept nogil
cdef bint tag_meta_read(Span text, TagMetadata *into) noexcept nogil  # 0: the bytes are not valid tag metadata
cdef inline Span tag_meta_bytes(const TagMetadata *tag_meta) noexcept nogil:
    cdef Span text
    text.at = <const uint8_t *> tag_meta
    text.len_bytes = TAG_META_HEAD_BYTES + 8 * tag_meta.tag_count
    return text

# Access to a key's tag metadata. tag_meta_find returns 0 if the key has none.
cdef bint tag_meta_find(Store *store, Database *database, Span name, TagMetadata *into) noexcept nogil
cdef int tag_meta_put(Store *store, Database *database, Span name, const TagMetadata *tag_meta) except -1
cdef void tag_meta_remove(Store *store, Database *database, Span name) noexcept nogil
