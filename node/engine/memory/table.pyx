"""Buckets of one cache line, in the order of the hash.

A bucket holds seven entries: seven one-byte tags and an overflow count in its first word, then seven
words that carry the entry's address and 16 bits of its hash (addresses have 48 bits, and their low
three are 0; `e` means that the entry has an expiry, `p` that it points to other blocks):

     byte 0                   6   7          63              48 47                         3 2 1 0
    +----+----+----+ - - +----+----------+   +-----------------+----------------------------+-----+-+
    | tag 0 .. tag 6          | overflow |   | window          | address of the entry       | 0 p |e|
    +----+----+----+ - - +----+----------+   +-----------------+----------------------------+-----+-+
    | word 0 .. word 6, 8 bytes each     |
    +------------------------------------+

A hash's home bucket is window * bucket_count >> 16, where `window` is its 16 leading bits. This is monotone in the hash for any
number of buckets, which has two benefits. The number of buckets need not be a power of two, so a table grows by 3/8 and is 65 to
89 % full instead of 45 to 89 %. And hash order survives resizing, so the cursor of a SCAN or a snapshot is a position in that
order, and neither misses nor repeats unchanged entries.

If the home bucket is full, the entry goes to the next one, and the home's overflow count is incremented. A search continues only
while that count is not 0, so most misses cost one line. (The count is an idea from F14.)

Since words carry the window, growing moves words without looking at a single entry. A segment of more
than 510 buckets (3,190 entries) splits in two by the next bit of the hash: only then are its keys hashed
again (a quarter of a millisecond at worst). Tables of millions of entries, which hash tags make possible,
are a directory of segments by leading bits, so no table ever has a long pause:

    root (Table) --> [ 00. | 01. | 10. | 11. ]        directory, depth 2
                        \\    /      |      |
                      segment     segment  segment    the left one has depth 1: shared by two places

A table with one entry has no bucket. Its word is stored in place of the bucket pointer.

Bytes per entry of the table alone: 64 / 7 / load = 10.3 at 89 % (full), 12 in the mean, 14 after growing.
Redis 7.2: 8 (bucket pointer, at load 1; 4 to 16 in practice) and a 24-byte dictEntry; Valkey 8.1: about
9 to 18 (64-byte buckets, power of two).
"""

from libc.string cimport memset

from node.engine.memory.alloc cimport block_arena, heap_block_bytes, heap_give, heap_take
from node.engine.memory.hashing cimport hash_span
from node.engine.memory.lines cimport heap_give_lines, heap_lines_bytes, heap_take_lines
from node.engine.memory.moves cimport VISIT_NS, may_move, move_block, move_lines

cdef enum:
    SPLIT_AHEAD_BUCKETS = 3
    KEY_END_BYTES = 32  # about where a usual key ends in its entry
    COMPACTED_BUCKETS = 8  # at a time, so that the cache misses of their entries overlap


# How many entries n buckets may hold: 89 %, but a single bucket may be full.
cdef inline uint32_t _capacity(uint32_t bucket_count) noexcept nogil:
    return BUCKET_WAYS * bucket_count - bucket_count * 3 // 4


cdef inline uint32_t _buckets_for(uint32_t count) noexcept nogil:
    # About 70 % full.
    if count <= 1:
        return 0
    return (count * 10 + 48) // 49


# The next larger size of a segment.
cdef inline uint32_t _grown(uint32_t bucket_count) noexcept nogil:
    cdef uint32_t more = bucket_count + (bucket_count * 3 // 8 if bucket_count > 2 else 1)
    if more > SEGMENT_BUCKETS_MAX * 3 // 4 and bucket_count < SEGMENT_BUCKETS_MAX:
        return SEGMENT_BUCKETS_MAX  # go straight to the maximum, to avoid a small last step
    return more


cdef inline uint64_t _line_bytes(Segment *segment) noexcept nogil:
    if segment.bucket_count == 0:
        return 0
    return heap_lines_bytes(segment.line, segment.bucket_count)


# 0: the way is vacant.
cdef inline uint64_t _tag_at(const Bucket *bucket, int way) noexcept nogil:
    return (bucket.control >> (8 * way)) & 0xFF


cdef inline void _place(Bucket *line, uint32_t bucket_count, uint64_t word, uint64_t tag, uint64_t **at) noexcept nogil:
    cdef uint32_t index = <uint32_t> (((word >> 48) * bucket_count) >> 16)
    cdef Bucket *bucket
    cdef uint64_t vacant
    cdef int way

    while True:
        bucket = &line[index]
        vacant = match_tag(bucket.control, 0)
        if vacant != 0:
            way = __builtin_ctzll(vacant) >> 3
            bucket.control |= tag << (8 * way)
            bucket.word[way] = word
            at[0] = &bucket.word[way]
            return

        if bucket.control >> 56 != 255:
            bucket.control += (<uint64_t> 1) << 56
        index += 1
        if index == bucket_count:
            index = 0


cdef inline uint64_t _hash_of_word(Store *store, uint64_t word) noexcept nogil:
    return hash_span(&store.hash_key, entry_key(word_entry(word)))


# Moves a segment into bucket_count fresh buckets. 0: no memory, nothing changed.
cdef bint _resize(Store *store, Table *table, Segment *segment, uint32_t bucket_count) noexcept nogil:
    cdef Bucket *line = NULL
    cdef Bucket *old = segment.line
    cdef uint32_t old_count = segment.bucket_count
    cdef uint32_t index
    cdef int way
    cdef uint64_t tag
    cdef uint64_t *at
    cdef uint64_t only = 0

    if bucket_count > 0:
        line = <Bucket *> heap_take_lines(store.heap, bucket_count)
        if line == NULL:
            return False
        memset(line, 0, <size_t> bucket_count * 64)

    table.used_bytes -= _line_bytes(segment)
    if old_count == 0:
        if segment.count == 1:
            _place(line, bucket_count, <uint64_t> old, hash_tag(_hash_of_word(store, <uint64_t> old)), &at)
    else:
        for index in range(old_count):
            for way in range(BUCKET_WAYS):
                tag = _tag_at(&old[index], way)
                if tag == 0:
                    continue
                if bucket_count == 0:
                    only = old[index].word[way]
                else:
                    _place(line, bucket_count, old[index].word[way], tag, &at)
        heap_give_lines(store.heap, old, old_count)

    segment.line = line if bucket_count > 0 else <Bucket *> only
    segment.bucket_count = <uint16_t> bucket_count
    table.used_bytes += _line_bytes(segment)
    return True


cdef Segment *_segment_new(Store *store, Table *table, uint32_t bucket_count, int depth, int64_t next_expiry_ms) noexcept nogil:
    cdef Segment *segment = <Segment *> heap_take(store.heap, sizeof(Segment))
    if segment == NULL:
        return NULL

    memset(segment, 0, sizeof(Segment))
    segment.line = <Bucket *> heap_take_lines(store.heap, bucket_count)
    if segment.line == NULL:
        heap_give(store.heap, segment, sizeof(Segment))
        return NULL

    memset(segment.line, 0, <size_t> bucket_count * 64)
    segment.bucket_count = <uint16_t> bucket_count
    segment.depth = <uint8_t> depth
    segment.next_expiry_ms = next_expiry_ms
    table.used_bytes += heap_block_bytes(segment, sizeof(Segment)) + _line_bytes(segment)
    return segment


cdef void _segment_delete(Store *store, Table *table, Segment *segment) noexcept nogil:
    table.used_bytes -= heap_block_bytes(segment, sizeof(Segment)) + _line_bytes(segment)
    if segment.bucket_count > 0:
        heap_give_lines(store.heap, segment.line, segment.bucket_count)
    heap_give(store.heap, segment, sizeof(Segment))


cdef inline size_t _directory_bytes(int depth) noexcept nogil:
    return sizeof(Segment *) << depth


# Splits a segment by its next hash bit. 0: no memory, nothing changed.
cdef bint _split(Store *store, Table *table, Segment *segment, uint64_t hash) noexcept nogil:
    cdef int depth = segment.depth + 1
    cdef int old_depth = table.root.depth
    cdef bint rooted = table.root.bucket_count != DIRECTORY
    cdef bint needs_directory = rooted or depth > old_depth
    cdef Segment **places
    cdef Segment **old_places
    cdef Segment *halves[2]
    cdef Bucket *bucket
    cdef uint64_t entry_hash, word
    cdef uint64_t *at
    cdef uint32_t index, from_place, place_count
    cdef int way, side

    # 1. Allocate a directory that is deep enough, and the two halves.
    if rooted:
        old_depth = 0
    if needs_directory:
        places = <Segment **> heap_take(store.heap, _directory_bytes(depth))
        if places == NULL:
            return False
    else:
        places = <Segment **> table.root.line

    halves[0] = _segment_new(store, table, SEGMENT_BUCKETS_MIN, depth, segment.next_expiry_ms)
    halves[1] = NULL
    if halves[0] != NULL:
        halves[1] = _segment_new(store, table, SEGMENT_BUCKETS_MIN, depth, segment.next_expiry_ms)
    if halves[1] == NULL:
        if halves[0] != NULL:
            _segment_delete(store, table, halves[0])
        if needs_directory:
            heap_give(store.heap, places, _directory_bytes(depth))
        return False

    # 2. Distribute the words. Prefetch a later bucket's entries while hashing this one's. A key may end in the second line.
    for index in range(segment.bucket_count):
        if index + SPLIT_AHEAD_BUCKETS < segment.bucket_count:
            for way in range(BUCKET_WAYS):
                word = segment.line[index + SPLIT_AHEAD_BUCKETS].word[way]
                __builtin_prefetch(word_entry(word))
                __builtin_prefetch(<char *> word_entry(word) + KEY_END_BYTES)

        bucket = &segment.line[index]
        for way in range(BUCKET_WAYS):
            if _tag_at(bucket, way) == 0:
                continue
            entry_hash = _hash_of_word(store, bucket.word[way])
            side = <int> ((entry_hash >> (64 - depth)) & 1)
            word = (bucket.word[way] & 0x0000FFFFFFFFFFFFULL) | ((entry_hash << depth) >> 48) << 48

            if halves[side].count + 1 > _capacity(halves[side].bucket_count):
                # A very uneven split (about 1 in 2**40) has filled this half, so grow it.
                if not _resize(store, table, halves[side], halves[side].bucket_count + halves[side].bucket_count // 2):
                    _segment_delete(store, table, halves[0])
                    _segment_delete(store, table, halves[1])
                    if needs_directory:
                        heap_give(store.heap, places, _directory_bytes(depth))
                    return False

            _place(halves[side].line, halves[side].bucket_count, word, hash_tag(entry_hash), &at)
            halves[side].count += 1

    # 3. Update the directory.
    if rooted:
        places[0] = halves[0]
        places[1] = halves[1]
        table.used_bytes += heap_block_bytes(places, _directory_bytes(1)) - _line_bytes(segment)
        heap_give_lines(store.heap, segment.line, segment.bucket_count)
        table.root.line = <Bucket *> places
        table.root.bucket_count = DIRECTORY
        table.root.depth = 1
        return True

    if depth > old_depth:
        old_places = <Segment **> table.root.line
        for index in range((<uint32_t> 1) << depth):
            places[index] = old_places[index >> 1]
        table.used_bytes += heap_block_bytes(places, _directory_bytes(depth))
        table.used_bytes -= heap_block_bytes(old_places, _directory_bytes(old_depth))
        heap_give(store.heap, old_places, _directory_bytes(old_depth))
        table.root.line = <Bucket *> places
        table.root.depth = <uint8_t> depth

    place_count = (<uint32_t> 1) << (table.root.depth - depth)
    from_place = 0
    if segment.depth > 0:
        from_place = <uint32_t> ((hash >> (64 - segment.depth)) << (table.root.depth - segment.depth))
    for index in range(place_count):
        places[from_place + index] = halves[0]
        places[from_place + place_count + index] = halves[1]
    _segment_delete(store, table, segment)
    return True


# Places a word of another segment into a root, with the window that it has there.
cdef inline void _place_in_root(Store *store, Segment *root, uint64_t word) noexcept nogil:
    cdef uint64_t entry_hash
    cdef uint64_t *at
    if word == 0:
        return

    entry_hash = _hash_of_word(store, word)
    word = (word & 0x0000FFFFFFFFFFFFULL) | (entry_hash >> 48) << 48
    _place(root.line, root.bucket_count, word, hash_tag(entry_hash), &at)


# Merges all segments of a sparse directory into one.
cdef void _collapse(Store *store, Table *table) noexcept nogil:
    cdef Segment joined
    cdef Segment **places = <Segment **> table.root.line
    cdef Segment *segment
    cdef uint32_t place, index
    cdef uint32_t place_count = (<uint32_t> 1) << table.root.depth
    cdef uint32_t want = max(_buckets_for(table.root.count + 1), <uint32_t> 1)
    cdef int way

    memset(&joined, 0, sizeof(Segment))
    joined.line = <Bucket *> heap_take_lines(store.heap, want)
    if joined.line == NULL:
        return
    memset(joined.line, 0, <size_t> want * 64)
    joined.bucket_count = <uint16_t> want
    joined.count = table.root.count
    joined.next_expiry_ms = table.root.next_expiry_ms

    place = 0
    while place < place_count:
        segment = places[place]
        place += (<uint32_t> 1) << (table.root.depth - segment.depth)
        if segment.bucket_count == 0:
            _place_in_root(store, &joined, <uint64_t> segment.line)
        for index in range(segment.bucket_count):
            for way in range(BUCKET_WAYS):
                _place_in_root(store, &joined, segment.line[index].word[way])

    table_dismantle(store, table)
    table.root = joined
    table.used_bytes += _line_bytes(&table.root)


# Takes the size at which growth would arrive, without the steps.
cdef void _reserve_root(Store *store, Table *table, uint32_t count) noexcept nogil:
    cdef uint32_t bucket_count = 0
    while count > max(_capacity(bucket_count), <uint32_t> 1):
        bucket_count = _grown(bucket_count)
    if bucket_count > 0:
        _resize(store, table, &table.root, bucket_count)


cdef void table_reserve(Store *store, Table *table, uint32_t count) noexcept nogil:
    cdef int depth = 0
    cdef uint32_t place, bucket_count = SEGMENT_BUCKETS_MIN
    cdef Segment **places

    while count >> depth > _capacity(SEGMENT_BUCKETS_MAX) and depth < DEPTH_MAX:
        depth += 1
    if depth == 0:
        _reserve_root(store, table, count)
        return

    if count >> depth > _capacity(SEGMENT_BUCKETS_MIN):  # use one of the two sizes that growth produces, because they fill an arena
        bucket_count = SEGMENT_BUCKETS_MAX
    places = <Segment **> heap_take(store.heap, _directory_bytes(depth))
    if places == NULL:
        return

    memset(places, 0, _directory_bytes(depth))
    table.used_bytes += heap_block_bytes(places, _directory_bytes(depth))
    table.root.line = <Bucket *> places
    table.root.bucket_count = DIRECTORY
    table.root.depth = <uint8_t> depth

    for place in range((<uint32_t> 1) << depth):
        places[place] = _segment_new(store, table, bucket_count, depth, 0)
        if places[place] == NULL:
            table_dismantle(store, table)
            return


cdef uint64_t *table_insert(Store *store, Table *table, uint64_t hash, Entry *entry) noexcept nogil:
    cdef Segment *segment = table_segment(table, hash)
    cdef uint64_t word
    cdef uint64_t *at
    cdef uint32_t bucket_count, more

    if segment.bucket_count == 0 and segment.count == 0:
        word = ((hash << segment.depth) >> 48) << 48 | entry_bits(entry)
        segment.line = <Bucket *> word
        segment.count = 1
        if segment != &table.root:
            table.root.count += 1
        return <uint64_t *> &segment.line

    bucket_count = segment.bucket_count
    if segment.count + 1 > _capacity(bucket_count):
        more = _grown(bucket_count)
        if more > SEGMENT_BUCKETS_MAX and segment.depth < DEPTH_MAX:
            if not _split(store, table, segment, hash):
                return NULL
            return table_insert(store, table, hash, entry)
        if more >= DIRECTORY or not _resize(store, table, segment, more):
            return NULL

    word = ((hash << segment.depth) >> 48) << 48 | entry_bits(entry)
    _place(segment.line, segment.bucket_count, word, hash_tag(hash), &at)
    segment.count += 1
    if segment != &table.root:
        table.root.count += 1
    return at


cdef void segment_shrink(Store *store, Table *table, Segment *segment) noexcept nogil:
    cdef uint32_t want
    if segment.bucket_count == 0:
        return
    if segment.count == 0:
        segment.next_expiry_ms = 0

    want = _buckets_for(segment.count)
    # Shrink only below 40 % of capacity, so that a table near the threshold is not rebuilt constantly.
    if segment.count == 1 or segment.count * 5 < _capacity(segment.bucket_count) * 2:
        if want < segment.bucket_count:
            _resize(store, table, segment, want)


cdef void segment_take_out(Table *table, Segment *segment, uint64_t *word) noexcept nogil:
    cdef Bucket *bucket
    cdef uint32_t home, at
    cdef int way

    segment.count -= 1
    if segment != &table.root:
        table.root.count -= 1

    if segment.bucket_count == 0:
        segment.line = NULL
        segment.next_expiry_ms = 0
        return

    bucket = <Bucket *> (<uint64_t> word & ~(<uint64_t> 63))
    at = <uint32_t> (bucket - segment.line)
    way = <int> (word - bucket.word)
    home = <uint32_t> (((word[0] >> 48) * segment.bucket_count) >> 16)

    bucket.control &= ~((<uint64_t> 0xFF) << (8 * way))
    word[0] = 0

    while home != at:
        # A saturated count (255) is no longer exact, so it stays until the segment is rebuilt.
        if segment.line[home].control >> 56 != 255:
            segment.line[home].control -= (<uint64_t> 1) << 56
        home += 1
        if home == segment.bucket_count:
            home = 0


cdef void table_take_out(Store *store, Table *table, uint64_t hash, uint64_t *word) noexcept nogil:
    cdef Segment *segment = table_segment(table, hash)
    segment_take_out(table, segment, word)
    segment_shrink(store, table, segment)
    table_shrink(store, table)


cdef void table_shrink(Store *store, Table *table) noexcept nogil:
    if table.root.bucket_count == DIRECTORY and table.root.count < SEGMENT_BUCKETS_MAX * 2:
        _collapse(store, table)
        if table.root.bucket_count != DIRECTORY:  # the collapse succeeded
            segment_shrink(store, table, &table.root)


cdef void table_note_expiry(Table *table, uint64_t hash, int64_t when_ms) noexcept nogil:
    cdef Segment *segment = table_segment(table, hash)
    cdef int64_t bound = when_ms if when_ms > 0 else 1
    if segment.next_expiry_ms == 0 or bound < segment.next_expiry_ms:
        segment.next_expiry_ms = bound
    if table.root.next_expiry_ms == 0 or bound < table.root.next_expiry_ms:
        table.root.next_expiry_ms = bound


cdef Segment *table_segment_at(Table *table, uint32_t position, uint32_t *next_position) noexcept nogil:
    cdef Segment *segment = &table.root
    cdef uint64_t after
    next_position[0] = 0
    if table.root.bucket_count == DIRECTORY:
        segment = (<Segment **> table.root.line)[position >> (32 - table.root.depth)]
        after = ((<uint64_t> position >> (32 - segment.depth)) + 1) << (32 - segment.depth)
        next_position[0] = <uint32_t> after if after <= 0xFFFFFFFFULL else 0
    return segment


# Collects the words with this home bucket whose window is in [first, end).
cdef uint32_t _gather_home(Segment *segment, uint32_t home, uint64_t first, uint64_t end, uint64_t *into, uint32_t room) noexcept nogil:
    cdef uint32_t bucket_count = segment.bucket_count
    cdef uint32_t index = home, _probed, found = 0
    cdef uint64_t window
    cdef Bucket *bucket
    cdef int way

    for _probed in range(bucket_count):
        bucket = &segment.line[index]
        for way in range(BUCKET_WAYS):
            if _tag_at(bucket, way) == 0:
                continue
            window = bucket.word[way] >> 48
            if first <= window < end and (window * bucket_count) >> 16 == home:
                if found < room:
                    into[found] = bucket.word[way]
                found += 1

        if bucket.control >> 56 == 0:
            break
        index += 1
        if index == bucket_count:
            index = 0
    return found


cdef uint32_t table_gather(Table *table, uint32_t position, uint64_t *into, uint32_t room, uint32_t *next_position) noexcept nogil:
    cdef Segment *segment = table_segment_at(table, position, next_position)
    cdef uint32_t bucket_count = segment.bucket_count
    cdef uint32_t home, found
    cdef uint64_t window, end = 1 << 16, prefix

    if bucket_count == 0:
        if segment.count == 1:
            if room > 0:
                into[0] = <uint64_t> segment.line
            return 1
        return 0

    window = (<uint32_t> (position << segment.depth)) >> 16
    home = <uint32_t> ((window * bucket_count) >> 16)
    prefix = (<uint64_t> position >> (32 - segment.depth)) << (32 - segment.depth)
    if home + 1 < bucket_count:
        end = ((<uint64_t> (home + 1) << 16) + bucket_count - 1) // bucket_count
        next_position[0] = <uint32_t> (prefix | end << (16 - segment.depth))

    found = _gather_home(segment, home, 0, end, into, room)

    # If a client scans and deletes while others add keys, the entries pile up at the end of the hash range and share one bucket.
    # Return such a bucket in parts, each a range of the hash.
    if found > room:
        found = _gather_home(segment, home, window, end, into, room)
        while found > room and end > window + 1:
            end = (window + end) // 2
            next_position[0] = <uint32_t> (prefix | end << (16 - segment.depth))
            found = _gather_home(segment, home, window, end, into, room)
    return found


cdef void table_leave(Store *store, Table *table, uint32_t position, uint32_t next_position) noexcept nogil:
    cdef Segment **places = <Segment **> table.root.line
    cdef Segment *segment
    cdef uint32_t first, index
    if table.root.bucket_count != DIRECTORY:
        return

    segment = places[position >> (32 - table.root.depth)]
    if next_position != 0 and places[next_position >> (32 - table.root.depth)] == segment:
        return

    first = (position >> (32 - segment.depth)) << (table.root.depth - segment.depth)
    for index in range((<uint32_t> 1) << (table.root.depth - segment.depth)):
        places[first + index] = NULL
    _segment_delete(store, table, segment)


cdef void table_dismantle(Store *store, Table *table) noexcept nogil:
    cdef Segment **places
    cdef Segment *segment
    cdef uint32_t place = 0

    if table.root.bucket_count == DIRECTORY:
        places = <Segment **> table.root.line
        while place < (<uint32_t> 1) << table.root.depth:
            segment = places[place]
            if segment == NULL:  # already freed by table_leave
                place += 1
                continue
            place += (<uint32_t> 1) << (table.root.depth - segment.depth)
            _segment_delete(store, table, segment)
        table.used_bytes -= heap_block_bytes(places, _directory_bytes(table.root.depth))
        heap_give(store.heap, places, _directory_bytes(table.root.depth))
    elif table.root.bucket_count > 0:
        table.used_bytes -= _line_bytes(&table.root)
        heap_give_lines(store.heap, table.root.line, table.root.bucket_count)

    memset(&table.root, 0, sizeof(Segment))


cdef uint64_t table_random(Table *table, uint64_t random) noexcept nogil:
    cdef Segment *segment
    # The caller's generator is xorshift too. Without the multiplication, each call would repeat the previous call's draws.
    cdef uint64_t state = random * <uint64_t> 0x9E3779B97F4A7C15 | 1
    cdef uint32_t index
    cdef int way

    while True:
        # xorshift64 is good enough here, and the caller's seed determines the result.
        state ^= state << 13
        state ^= state >> 7
        state ^= state << 17

        segment = table_segment(table, state)
        if segment.count == 0:
            continue
        if segment.bucket_count == 0:
            return <uint64_t> segment.line

        index = <uint32_t> (((state & 0xFFFFFFFFULL) * segment.bucket_count) >> 32)
        way = <int> ((state >> 40) % BUCKET_WAYS)
        if _tag_at(&segment.line[index], way) != 0:
            return segment.line[index].word[way]


cdef uint64_t table_held_bytes(Table *table) noexcept nogil:
    cdef Segment **places
    cdef Segment *segment
    cdef uint32_t place = 0
    cdef uint64_t held_bytes
    if table.root.bucket_count != DIRECTORY:
        return _line_bytes(&table.root)

    places = <Segment **> table.root.line
    held_bytes = heap_block_bytes(places, _directory_bytes(table.root.depth))
    while place < (<uint32_t> 1) << table.root.depth:
        segment = places[place]
        place += (<uint32_t> 1) << (table.root.depth - segment.depth)
        held_bytes += heap_block_bytes(segment, sizeof(Segment)) + _line_bytes(segment)
    return held_bytes


# --- compaction ----------------------------------------------------------------------------------------

# Moves the blocks of the segment at `position`, and at position 0 the directory.
cdef Segment *_move_segment(Mover *mover, Table *table, Segment *segment, uint32_t position) noexcept nogil:
    cdef Segment **places
    cdef Segment *fresh
    cdef uint32_t first, index

    if segment.bucket_count > 0:
        segment.line = <Bucket *> move_lines(mover, segment.line, segment.bucket_count)
    if segment == &table.root:
        return segment

    if position == 0:
        table.root.line = <Bucket *> move_block(mover, table.root.line, _directory_bytes(table.root.depth))
    places = <Segment **> table.root.line

    fresh = <Segment *> move_block(mover, segment, sizeof(Segment))
    if fresh != segment:
        first = (position >> (32 - fresh.depth)) << (table.root.depth - fresh.depth)
        for index in range((<uint32_t> 1) << (table.root.depth - fresh.depth)):
            places[first + index] = fresh
    return fresh


# Visits the words from number[0] on, eight to a bucket. Most entries are never read: their addresses show that they stay.
cdef bint _visit_words(Mover *mover, Segment *segment, uint32_t *number, visit_fn visit, void *context) noexcept:
    cdef uint64_t *words = <uint64_t *> segment.line
    cdef uint32_t end = 8 * <uint32_t> segment.bucket_count
    cdef uint32_t found[8 * COMPACTED_BUCKETS]
    cdef uint32_t at, batch_end, count, seen
    if segment.bucket_count == 0:  # the only word counts as the first of a bucket, behind its control word
        words = <uint64_t *> &segment.line - 1
        end = 2

    while number[0] < end:
        if mover.budget_ns <= 0:
            return True

        batch_end = min(number[0] + 8 * COMPACTED_BUCKETS, end)
        count = seen = 0
        for at in range(number[0], batch_end):
            if at & 7 != 0 and words[at] != 0:
                seen += 1
                if words[at] & 2 or may_move(mover, word_entry(words[at])):
                    __builtin_prefetch(word_entry(words[at]))
                    __builtin_prefetch(block_arena(word_entry(words[at])))
                    found[count] = at
                    count += 1

        for at in range(count):
            number[0] = found[at]
            if (at > 0 and mover.budget_ns <= 0) or visit(mover, context, &words[found[at]]):
                return True

        mover.budget_ns -= VISIT_NS + 3 * seen
        mover.stayed_count += seen - count
        number[0] = batch_end
    return False


cdef bint table_compact(Mover *mover, Table *table, Progress *progress, visit_fn visit, void *context) noexcept:
    cdef Segment *segment
    cdef uint32_t following

    while mover.budget_ns > 0:
        segment = table_segment_at(table, <uint32_t> progress.position, &following)
        if progress.subpart == 0:
            segment = _move_segment(mover, table, segment, <uint32_t> progress.position)
            progress.subpart = 1
        if visit != NULL and _visit_words(mover, segment, &progress.part, visit, context):
            return True

        if following == 0:
            return False
        progress.position = following
        progress.part = progress.subpart = 0
    return True
