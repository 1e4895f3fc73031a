# A hash table of entries that keeps the order of the hash. The idea and the layout are in table.pyx.
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from node.engine.memory.alloc cimport Heap
from node.engine.memory.entry cimport ENCODING_COLD, ENCODING_LARGE, ENCODING_OBJECT, Entry, entry_key
from node.engine.memory.hashing cimport HashKey
from node.engine.memory.moves cimport Mover, Progress
from node.engine.memory.span cimport Span, span_equal
from node.engine.memory.value cimport Values

cdef enum:
    BUCKET_WAYS = 7
    # A segment that outgrows MAX splits into two of MIN. These sizes are a half and a third of an arena of lines.
    SEGMENT_BUCKETS_MAX = 510
    SEGMENT_BUCKETS_MIN = 340
    DEPTH_MAX = 16
    GATHER_MAX = 256  # the most entries with one home bucket; the mean is 6, and even 40 is very unlikely
    DIRECTORY = 0xFFFF  # in root.bucket_count: root.line is a Segment ** of 2 ** root.depth

# One cache line.
cdef struct Bucket:
    uint64_t control  # bytes 0..6: tags of the words, 0 = free; byte 7: overflow count, saturating at 255
    uint64_t word[BUCKET_WAYS]  # window << 48 | address of the entry | is-cold-or-compressed << 2 | has-pointer << 1 | has-expiry

cdef struct Segment:
    Bucket *line  # owned; with bucket_count 0 and count 1 it is the only entry's word itself
    uint32_t count
    uint16_t bucket_count
    uint8_t depth  # leading hash bits that all of its entries share
    uint8_t spare
    int64_t next_expiry_ms  # a lower bound on the entries' expiries; 0: none has an expiry

cdef struct Table:
    Segment root
    uint64_t used_bytes  # entries (counted by the keyspace) plus buckets (counted by the table)

# The state that all tables of one keyspace share.
cdef struct Store:
    Heap *heap
    HashKey hash_key
    Values values  # large strings


# GCC treats a function that only prefetches as having no effect, and drops its calls. The empty asm prevents that.
cdef extern from *:
    """
    #define kept_prefetch(at) do { __builtin_prefetch(at); __asm__ volatile(""); } while (0)
    """
    int __builtin_ctzll(unsigned long long word) nogil
    void __builtin_prefetch "kept_prefetch"(const void *at) nogil


cdef inline Entry *word_entry(uint64_t word) noexcept nogil:
    return <Entry *> (word & 0x0000FFFFFFFFFFF8ULL)


cdef inline bint word_has_expiry(uint64_t word) noexcept nogil:
    return word & 1


cdef inline bint word_is_cold(uint64_t word) noexcept nogil:
    return word & 4 != 0


# It is the same bit, because a keyspace never has both tiering and compression.
cdef inline bint word_is_compressed(uint64_t word) noexcept nogil:
    return word & 4 != 0


# The lower 48 bits of an entry's word.
cdef inline uint64_t entry_bits(const Entry *entry) noexcept nogil:
    cdef uint64_t has_pointer = ((2 << ENCODING_OBJECT | 2 << ENCODING_LARGE) >> (entry.kind >> 4)) & 2
    cdef uint64_t cold = ((0x3C << ENCODING_COLD) >> (entry.kind >> 4)) & 4  # that encoding, and the three compressed ones after it
    return <uint64_t> entry | cold | has_pointer | (entry.flags & 1)


# Puts another entry (of the same key) where `word` points.
cdef inline void word_replace(uint64_t *word, Entry *entry) noexcept nogil:
    word[0] = (word[0] & 0xFFFF000000000000ULL) | entry_bits(entry)


cdef inline Segment *table_segment(Table *table, uint64_t hash) noexcept nogil:
    if table.root.bucket_count != DIRECTORY:
        return &table.root
    return (<Segment **> table.root.line)[hash >> (64 - table.root.depth)]


# Returns a tag in 2..255. Tag 0 marks a free place, and with tag 1 match_tag could match a free place. The tag uses hash bits
# that neither the slot (low 14) nor the table position (high 32) uses.
cdef inline uint64_t hash_tag(uint64_t hash) noexcept nogil:
    cdef uint64_t tag = (hash >> 16) & 0xFF
    return tag if tag > 1 else tag | 2


cdef inline uint64_t match_tag(uint64_t control, uint64_t tag) noexcept nogil:
    # The classic zero-byte search. A byte above a true match can match falsely if it differs only in its lowest bit. That is
    # harmless, because the caller compares keys, and hash_tag ensures that a free place is never such a byte.
    cdef uint64_t mixed = control ^ (tag * 0x0101010101010101ULL)
    return (mixed - 0x0101010101010101ULL) & ~mixed & 0x0080808080808080ULL


# Returns a pointer to the word for `name`, or NULL. Valid until the table changes.
cdef inline uint64_t *table_find(Table *table, uint64_t hash, Span name) noexcept nogil:
    cdef Segment *segment
    cdef Bucket *bucket
    cdef uint64_t *word
    cdef uint64_t window, tag, found
    cdef uint32_t index, bucket_count, _probed
    if table.root.count == 0:
        return NULL
    segment = table_segment(table, hash)
    if segment.count == 0:
        return NULL
    window = (hash << segment.depth) >> 48
    bucket_count = segment.bucket_count
    if bucket_count == 0:
        word = <uint64_t *> &segment.line
        if word[0] >> 48 == window and span_equal(entry_key(word_entry(word[0])), name):
            return word
        return NULL
    tag = hash_tag(hash)
    index = <uint32_t> ((window * bucket_count) >> 16)
    for _probed in range(bucket_count):
        bucket = &segment.line[index]
        found = match_tag(bucket.control, tag)
        while found != 0:
            word = &bucket.word[__builtin_ctzll(found) >> 3]
            if word[0] >> 48 == window and span_equal(entry_key(word_entry(word[0])), name):
                return word
            found &= found - 1
        if bucket.control >> 56 == 0:
            return NULL
        index += 1
        if index == bucket_count:
            index = 0
    return NULL


cdef inline void table_prefetch(Table *table, uint64_t hash) noexcept nogil:
    cdef Segment *segment
    if table.root.count == 0:
        return
    segment = table_segment(table, hash)
    if segment.bucket_count == 0:
        __builtin_prefetch(word_entry(<uint64_t> segment.line))
    else:
        __builtin_prefetch(&segment.line[(((hash << segment.depth) >> 48) * segment.bucket_count) >> 16])


# Returns a word in the home bucket whose tag and window match, without reading its entry; or NULL.
cdef inline uint64_t *table_candidate(Table *table, uint64_t hash) noexcept nogil:
    cdef Segment *segment
    cdef Bucket *bucket
    cdef uint64_t window, found
    if table.root.count == 0:
        return NULL
    segment = table_segment(table, hash)
    if segment.bucket_count == 0:
        return <uint64_t *> &segment.line if segment.count == 1 else NULL
    window = (hash << segment.depth) >> 48
    bucket = &segment.line[(window * segment.bucket_count) >> 16]
    found = match_tag(bucket.control, hash_tag(hash))
    while found != 0:
        if bucket.word[__builtin_ctzll(found) >> 3] >> 48 == window:
            return &bucket.word[__builtin_ctzll(found) >> 3]
        found &= found - 1
    return NULL


# Gives an empty table the segments for `count` entries that are about to be added, so that none splits meanwhile.
# Does nothing for a count that fits one segment, or without memory.
cdef void table_reserve(Store *store, Table *table, uint32_t count) noexcept nogil
# Adds an entry whose key is not in the table. Returns NULL and changes nothing if memory is short.
cdef uint64_t *table_insert(Store *store, Table *table, uint64_t hash, Entry *entry) noexcept nogil
# Removes the word, and may shrink the table. The caller then owns the entry.
cdef void table_take_out(Store *store, Table *table, uint64_t hash, uint64_t *word) noexcept nogil
# Like table_take_out for a known segment, but never shrinks.
cdef void segment_take_out(Table *table, Segment *segment, uint64_t *word) noexcept nogil
# Lowers the bound on the next expiry.
cdef void table_note_expiry(Table *table, uint64_t hash, int64_t when_ms) noexcept nogil
# Collects the words whose home bucket covers `position` (the leading 32 bits of the hash). Returns their number, but writes only
# the first `room`. next_position is the position for the next call, or 0 at the end of the table.
cdef uint32_t table_gather(Table *table, uint32_t position, uint64_t *into, uint32_t room, uint32_t *next_position) noexcept nogil
# For freeing a table in table_gather order: frees the segment that ends at next_position, if there is one. Afterwards the table
# is only valid for continuing this walk, and finally for table_dismantle.
cdef void table_leave(Store *store, Table *table, uint32_t position, uint32_t next_position) noexcept nogil
# Frees everything except the entries.
cdef void table_dismantle(Store *store, Table *table) noexcept nogil
# Recounts the size of the table's own blocks, without its entries.
cdef uint64_t table_held_bytes(Table *table) noexcept nogil
# A random word of a table that is not empty. Uniform within a segment.
cdef uint64_t table_random(Table *table, uint64_t random) noexcept nogil

# Returns the segment that covers `position`. next_position is the start of the next segment, or 0 after the last.
cdef Segment *table_segment_at(Table *table, uint32_t position, uint32_t *next_position) noexcept nogil
# Makes a segment smaller when it has become sparse; turns a sparse directory into one segment.
cdef void segment_shrink(Store *store, Table *table, Segment *segment) noexcept nogil
cdef void table_shrink(Store *store, Table *table) noexcept nogil

# May replace the word, but must not change the table otherwise. True: the budget is spent, visit this word again.
ctypedef bint (*visit_fn)(Mover *mover, void *context, uint64_t *word) noexcept
# Moves the table's own blocks, and visits each entry that may have to move or that points to other blocks. `visit` may be
# NULL. Uses `part`, `subpart` and `position` of the progress. True: the budget is spent, call again.
cdef bint table_compact(Mover *mover, Table *table, Progress *progress, visit_fn visit, void *context) noexcept
