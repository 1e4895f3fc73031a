"""A scalable Bloom filter, with the hash functions and stored forms of valkey-bloom 1.0.

A filter is a chain of sub-filters, and items go into the last one. For n items at error rate p, a sub-filter has
m = -n ln p / (ln 2)^2 bits and k = m / n ln 2 hash functions. Two SipHash-1-3 values yield all k positions.

    RDB fields   sub-filters  expansion  error rate  tightening  seed is random  [capacity  items (last only)  bitmap] ...
    BF.LOAD      1 (1)  expansion (4)  error rate (8)  tightening (8)  seed is random (1)  sub-filters (8)
                 [length of bitmap (8)  bitmap  items (8)  capacity (8)] ...
    bitmap       1 (1)  length of bits (8)  k (4)  seed (32)  bits

A filter that RedisBloom made keeps that module's hash function, MurmurHash64A, and its way to grow. A reserved seed marks it.
Its bitmaps begin with 2, so that a reader without this function refuses them. RedisBloom's own fields are only read:

    items  sub-filters  options  expansion  [capacity  error rate  k  bits per item  bits  log2 of bits, or 0  bitmap  items] ...

When its slot moves, a large filter travels in parts, so that neither node pauses:

    BF.LOADPART key EMPTY dump      as for BF.LOAD, but each bitmap ends before its bits
    BF.LOADPART key offset bits     the offset counts bytes through the bits of all sub-filters
"""

from libc.float cimport DBL_MIN
from libc.math cimport M_LN2, ceil, floor, log, pow, round
from libc.stdint cimport INT64_MAX, UINT32_MAX
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memset
from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap

from node.engine.memory.alloc cimport Heap, heap_admits, heap_block_bytes, heap_give, heap_take
from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.crc64 cimport crc64_update
from node.engine.memory.entry cimport TYPE_BLOOM
from node.engine.memory.hashing cimport HashKey, hash_key_of, hash_length_and_span
from node.engine.memory.span cimport int64_to_bytes, span_of
from node.engine.memory.long_copy cimport copy_long
from node.engine.memory.pages cimport move_long
from node.engine.memory.moves cimport Mover, Progress, move_block
from node.engine.requests.resp cimport resp_bulk, resp_prefixed
from node.engine.structures.module_type cimport (
    FIELD_DOUBLE,
    FIELD_STRING,
    FIELD_UNSIGNED,
    ModuleField,
    ModuleLoader,
    ModuleSaver,
    ModuleType,
    register_module_type,
    save_double,
    save_string_head,
    save_unsigned,
)
from node.engine.structures.object cimport Delivery, object_move

cdef enum:
    # Bitmaps of this size or more use mmap, so the kernel zeroes their pages at first use. They are unmapped this much at a time.
    MAPPED_BYTES = 262144
    PAGE_BYTES = 4096
    CHUNK_BYTES = 4096  # bytes saved per step
    ELEMENT_BYTES = 128  # the unit of budgets
    # A bitmap begins with its format (1 byte), its length (8), its number of hashes (4) and its seed.
    LENGTH_AT = 1
    HASH_COUNT_AT = 9
    SEED_AT = 13
    BITMAP_HEAD_BYTES = 45
    DUMP_HEAD_BYTES = 30
    HASH_COUNT_MAX = 1100  # the smallest positive error rate needs about 1,080 hash functions

cdef uint64_t LARGEST_PRIME = 0xFFFFFFFFFFFFFFC5ULL


cdef const uint8_t *fixed_seed() noexcept nogil:
    return (
        b"\x59\x0f\xf5\x22\xea\x78\x11\xda\xa7\x14\xd8\x09\x3b\x3e\x7b\xd9"
        b"\x1d\x89\x8a\x73\x3e\x98\x88\x87\x30\x7f\x97\xcd\x28\x07\x33\x83"
    )


cdef const char *MURMUR_SEED = b"MurmurHash64A, as in RedisBloom."
cdef uint64_t MURMUR_FACTOR = 0xC6A4A7935BD1E995ULL


cdef inline bint _is_murmur(const BloomSettings *settings) noexcept nogil:
    return memcmp(settings.seed, MURMUR_SEED, SEED_BYTES) == 0


cdef double _bits_per_item(const BloomSettings *settings, uint32_t filter_index) noexcept nogil:
    return -log(settings.error_rate * pow(settings.tightening, filter_index)) / (M_LN2 * M_LN2)


# --- sizes ---------------------------------------------------------------------------------------------------

cdef Extent empty_extent(int64_t first_capacity) noexcept nogil:
    cdef Extent extent
    memset(&extent, 0, sizeof(Extent))
    extent.size_bytes = sizeof(Bloom)
    extent.last_capacity = first_capacity
    return extent


cdef void _count_filter(Extent *extent, int64_t capacity, uint32_t len_bytes) noexcept nogil:
    extent.capacity += capacity
    extent.size_bytes += <int64_t> sizeof(SubFilter) + len_bytes
    extent.last_capacity = capacity
    extent.last_bytes = len_bytes
    extent.filter_count += 1


cdef Growth extend(const BloomSettings *settings, Extent *extent, int64_t limit_bytes) noexcept nogil:
    cdef int64_t capacity = extent.last_capacity
    cdef double rate = settings.error_rate * pow(settings.tightening, extent.filter_count)
    cdef double len_bytes
    if extent.filter_count > 0:
        if settings.expansion == 0:
            return NOT_SCALING
        if rate <= DBL_MIN:
            return RATE_UNDERFLOW
        if extent.filter_count == FILTERS_MAX:
            return TOO_MANY_FILTERS
        if capacity > (INT64_MAX - extent.capacity) // <int64_t> settings.expansion:
            return TOO_LARGE
        capacity *= settings.expansion
    len_bytes = ceil(<double> capacity * log(rate) / (-8.0 * (M_LN2 * M_LN2)))
    if _is_murmur(settings):
        len_bytes = 8 * max(ceil(floor(<double> capacity * _bits_per_item(settings, extent.filter_count)) / 64), 1.0)
    if len_bytes + sizeof(SubFilter) + extent.size_bytes > limit_bytes:
        return TOO_LARGE
    _count_filter(extent, capacity, <uint32_t> len_bytes)
    return GROWS


# --- memory --------------------------------------------------------------------------------------------------

cdef size_t _bits_held_bytes(const SubFilter *sub) noexcept nogil:
    if sub.len_bytes < MAPPED_BYTES:
        return heap_block_bytes(sub.bits, sub.len_bytes)
    return (<size_t> sub.len_bytes + PAGE_BYTES - 1) // PAGE_BYTES * PAGE_BYTES


cdef Bloom *_without_filters(Heap *heap) noexcept nogil:
    cdef Bloom *bloom = <Bloom *> heap_take(heap, sizeof(Bloom))
    if bloom != NULL:
        memset(bloom, 0, sizeof(Bloom))
        bloom.head.type = TYPE_BLOOM
        bloom.head.used_bytes = heap_block_bytes(bloom, sizeof(Bloom))
        bloom.extent = empty_extent(0)
    return bloom


# Appends an empty sub-filter. False: no memory.
cdef bint _append(Heap *heap, Bloom *bloom, int64_t capacity, uint32_t len_bytes, uint32_t hash_count) noexcept nogil:
    cdef SubFilter *sub = <SubFilter *> heap_take(heap, sizeof(SubFilter))
    cdef void *bits = NULL
    if sub == NULL:
        return False
    if len_bytes < MAPPED_BYTES:
        bits = heap_take(heap, len_bytes)
    elif heap_admits(heap, len_bytes, len_bytes):
        bits = mmap(NULL, len_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
    if bits == NULL or bits == MAP_FAILED:
        heap_give(heap, sub, sizeof(SubFilter))
        return False
    sub.next = NULL
    sub.bits = <uint8_t *> bits
    sub.capacity = capacity
    sub.len_bytes = len_bytes
    sub.hash_count = hash_count
    if len_bytes < MAPPED_BYTES:
        memset(bits, 0, len_bytes)
    else:
        heap.used_bytes += _bits_held_bytes(sub)
        heap.held_bytes += _bits_held_bytes(sub)
    if bloom.first == NULL:
        bloom.first = sub
    else:
        bloom.last.next = sub
    bloom.last = sub
    bloom.head.used_bytes += heap_block_bytes(sub, sizeof(SubFilter)) + _bits_held_bytes(sub)
    _count_filter(&bloom.extent, capacity, len_bytes)
    return True


cdef bint _free_some(Store *store, Object *value, int64_t *budget) noexcept nogil:
    cdef Bloom *bloom = <Bloom *> value
    cdef SubFilter *sub
    cdef size_t freed_bytes
    while bloom.first != NULL:
        if budget[0] <= 0:
            return True
        sub = bloom.first
        freed_bytes = MAPPED_BYTES if sub.len_bytes >= 2 * MAPPED_BYTES else _bits_held_bytes(sub)
        value.used_bytes -= freed_bytes
        budget[0] -= 1 + <int64_t> (freed_bytes >> 10)
        if sub.len_bytes < MAPPED_BYTES:
            heap_give(store.heap, sub.bits, sub.len_bytes)
        else:
            munmap(sub.bits, freed_bytes)
            store.heap.used_bytes -= freed_bytes
            store.heap.held_bytes -= freed_bytes
        if freed_bytes < sub.len_bytes:
            sub.bits += freed_bytes
            sub.len_bytes -= <uint32_t> freed_bytes
        else:
            bloom.first = sub.next
            value.used_bytes -= heap_block_bytes(sub, sizeof(SubFilter))
            heap_give(store.heap, sub, sizeof(SubFilter))
    heap_give(store.heap, bloom, sizeof(Bloom))
    return False


cdef void _free(Store *store, Bloom *bloom) noexcept nogil:
    cdef int64_t budget = INT64_MAX
    _free_some(store, &bloom.head, &budget)


cdef Bloom *_begin(Store *store) except NULL:
    cdef Bloom *bloom = _without_filters(store.heap)
    if bloom == NULL:
        raise MemoryError("no memory for a Bloom filter")
    return bloom


cdef Bloom *bloom_new(Store *store, const BloomSettings *settings, const Extent *extent) except NULL:
    cdef Bloom *bloom = _begin(store)
    bloom.settings = settings[0]
    try:
        bloom_grow(store, bloom, extent)
    except MemoryError:
        _free(store, bloom)
        raise
    return bloom


cdef int bloom_grow(Store *store, Bloom *bloom, const Extent *extent) except -1:
    cdef double hash_count = max(round(8.0 * extent.last_bytes / extent.last_capacity * M_LN2), 1.0)
    if _is_murmur(&bloom.settings):
        hash_count = ceil(M_LN2 * _bits_per_item(&bloom.settings, extent.filter_count - 1))
    if not _append(store.heap, bloom, extent.last_capacity, extent.last_bytes, <uint32_t> hash_count):
        raise MemoryError("no memory for a Bloom filter")
    return 0


cdef int64_t _count(Object *value) noexcept nogil:
    return (<Bloom *> value).extent.size_bytes // ELEMENT_BYTES


cdef Object *_copy(Store *store, Object *value) noexcept nogil:
    cdef Bloom *bloom = <Bloom *> value
    cdef Bloom *copy = _without_filters(store.heap)
    cdef SubFilter *sub = bloom.first
    if copy == NULL:
        return NULL
    copy.settings = bloom.settings
    copy.item_count = bloom.item_count
    while sub != NULL:
        if not _append(store.heap, copy, sub.capacity, sub.len_bytes, sub.hash_count):
            _free(store, copy)
            return NULL
        copy_long(copy.last.bits, sub.bits, sub.len_bytes)
        sub = sub.next
    return &copy.head


cdef bint _compact(Store *store, Mover *mover, Object **value, Progress *progress) noexcept:
    cdef uint32_t number = 0
    if progress.part == 0:
        value[0] = object_move(mover, value[0], sizeof(Bloom))
    cdef Bloom *bloom = <Bloom *> value[0]
    cdef SubFilter **link = &bloom.first
    while link[0] != NULL:
        if number == progress.part:
            if number > 0 and mover.budget_ns <= 0:
                return True
            if bloom.head.reading == 0:  # a running save points to the SubFilter structs, so only their bits may move
                link[0] = <SubFilter *> move_block(mover, link[0], sizeof(SubFilter))
            if link[0].next == NULL:
                bloom.last = link[0]
            if link[0].len_bytes < MAPPED_BYTES:
                link[0].bits = <uint8_t *> move_block(mover, link[0].bits, link[0].len_bytes)
            progress.part += 1
        link = &link[0].next
        number += 1
    return False


cdef uint64_t _audit(Store *store, Object *value) noexcept nogil:
    cdef Bloom *bloom = <Bloom *> value
    cdef SubFilter *sub = bloom.first
    cdef Extent extent = empty_extent(0)
    cdef uint64_t held_bytes = heap_block_bytes(bloom, sizeof(Bloom))
    while sub != NULL:
        held_bytes += heap_block_bytes(sub, sizeof(SubFilter)) + _bits_held_bytes(sub)
        _count_filter(&extent, sub.capacity, sub.len_bytes)
        sub = sub.next
    if memcmp(&extent, &bloom.extent, sizeof(Extent)) != 0 or bloom.item_count > extent.capacity:
        return 0
    return held_bytes


cdef uint64_t _digest(Object *value) noexcept nogil:
    cdef Bloom *bloom = <Bloom *> value
    cdef SubFilter *sub = bloom.first
    cdef const uint8_t *settings = <const uint8_t *> &bloom.settings
    cdef uint64_t crc = crc64_update(0, settings, &bloom.settings.seed[0] + <int> SEED_BYTES - settings)  # without the padding
    crc = crc64_update(crc, <const uint8_t *> &bloom.item_count, 8)
    while sub != NULL:
        crc = crc64_update(crc, <const uint8_t *> &sub.capacity, 8)
        crc = crc64_update(crc, <const uint8_t *> &sub.hash_count, 4)
        crc = crc64_update(crc, sub.bits, sub.len_bytes)
        sub = sub.next
    return crc


# --- saving --------------------------------------------------------------------------------------------------

cdef struct LaterBit:
    uint32_t position
    uint32_t previous  # index + 1 of the previous LaterBit in the same chunk, or 0


cdef bint _has_random_seed(const Bloom *bloom) noexcept nogil:
    return memcmp(bloom.settings.seed, fixed_seed(), SEED_BYTES) != 0


# Writes never clear a bit. So the saver notes the bits that were set after its start, and clears them in its output.
cdef class _Saver(ModuleSaver):
    cdef SubFilter *sub  # the sub-filter that is being written
    cdef uint32_t at_bytes  # the position within `sub`
    cdef int64_t offset  # the position within the bits of all sub-filters
    cdef SubFilter *last  # the last sub-filter when the save began
    cdef int64_t last_items
    cdef Buf later_bits  # owned: LaterBits of `last`
    cdef uint32_t *newest  # owned: for each chunk of `last`, the index + 1 of its newest LaterBit, or 0

    def __dealloc__(self):
        buf_free(&self.later_bits)
        free(self.newest)

    cdef int begin(self) except -1:
        cdef Bloom *bloom = <Bloom *> self.value
        self.sub = bloom.first
        self.last = bloom.last
        self.last_items = bloom.item_count - (bloom.extent.capacity - bloom.last.capacity)
        self.newest = <uint32_t *> calloc(bloom.last.len_bytes // CHUNK_BYTES + 1, sizeof(uint32_t))
        if self.newest == NULL:
            raise MemoryError("no memory to save a Bloom filter")
        if self.key is not None:
            return self._write_empty_filter()
        save_unsigned(&self.out, bloom.extent.filter_count)
        save_unsigned(&self.out, bloom.settings.expansion)
        save_double(&self.out, bloom.settings.error_rate)
        save_double(&self.out, bloom.settings.tightening)
        return save_unsigned(&self.out, _has_random_seed(bloom))

    cdef void note(self, const SubFilter *sub, uint32_t position) noexcept:
        cdef uint32_t chunk = position // 8 // CHUNK_BYTES
        cdef LaterBit bit
        if self.failed or sub != self.last or (sub == self.sub and position // 8 < self.at_bytes):
            return
        bit.position = position
        bit.previous = self.newest[chunk]
        try:
            buf_append(&self.later_bits, &bit, sizeof(LaterBit))
        except MemoryError as error:
            self.error = error
        self.newest[chunk] = <uint32_t> (<size_t> self.later_bits.used_bytes // sizeof(LaterBit))
        self.failed = self.error is not None or <size_t> self.later_bits.used_bytes > self.limit_bytes

    cdef int _write_head(self) except -1:
        save_unsigned(&self.out, <uint64_t> self.sub.capacity)
        if self.sub == self.last:
            save_unsigned(&self.out, <uint64_t> self.last_items)
        save_string_head(&self.out, <uint64_t> self.sub.len_bytes + BITMAP_HEAD_BYTES)
        return self._write_bitmap_head(self.sub)

    cdef int _write_number(self, uint64_t number, int len_bytes) except -1:
        return buf_append(&self.out, &number, len_bytes)

    cdef int _write_bitmap_head(self, const SubFilter *sub) except -1:
        self._write_number(1 + _is_murmur(&(<Bloom *> self.value).settings), 1)
        self._write_number(sub.len_bytes, 8)
        self._write_number(sub.hash_count, 4)
        return buf_append(&self.out, (<Bloom *> self.value).settings.seed, SEED_BYTES)

    # Writes a BF.LOADPART command except for the bytes of its last argument.
    cdef int _begin_part(self, Span place, int64_t len_bytes) except -1:
        resp_prefixed(&self.out, c'*', 4)
        resp_bulk(&self.out, span_of(b"BF.LOADPART", 11))
        resp_bulk(&self.out, span_of(<const char *> self.key, len(self.key)))
        resp_bulk(&self.out, place)
        return resp_prefixed(&self.out, c'$', len_bytes)

    cdef int _write_empty_filter(self) except -1:
        cdef Bloom *bloom = <Bloom *> self.value
        cdef SubFilter *sub = bloom.first
        self._begin_part(span_of(b"EMPTY", 5), DUMP_HEAD_BYTES + bloom.extent.filter_count * (BITMAP_HEAD_BYTES + 3 * 8))
        self._write_number(1, 1)
        self._write_number(bloom.settings.expansion, 4)
        buf_append(&self.out, &bloom.settings.error_rate, 8)
        buf_append(&self.out, &bloom.settings.tightening, 8)
        self._write_number(_has_random_seed(bloom), 1)
        self._write_number(bloom.extent.filter_count, 8)
        while sub != NULL:
            self._write_number(BITMAP_HEAD_BYTES, 8)
            self._write_bitmap_head(sub)
            self._write_number(<uint64_t> (self.last_items if sub == self.last else sub.capacity), 8)
            self._write_number(<uint64_t> sub.capacity, 8)
            sub = sub.next
        return buf_append(&self.out, b"\r\n", 2)

    cdef bint step(self, int64_t *budget) except -1:
        cdef uint32_t len_bytes = min(self.sub.len_bytes - self.at_bytes, <uint32_t> CHUNK_BYTES)
        cdef uint32_t index = self.newest[self.at_bytes // CHUNK_BYTES] if self.sub == self.last else 0
        cdef uint8_t *chunk
        cdef LaterBit bit
        cdef uint8_t digits[24]
        if self.key is not None:
            self._begin_part(span_of(digits, int64_to_bytes(self.offset, digits)), len_bytes)
        elif self.at_bytes == 0:
            self._write_head()
        buf_append(&self.out, self.sub.bits + self.at_bytes, len_bytes)
        chunk = self.out.data + self.out.used_bytes - len_bytes
        while index != 0:
            bit = (<LaterBit *> self.later_bits.data)[index - 1]
            chunk[bit.position // 8 - self.at_bytes] ^= 1 << (bit.position & 7)
            index = bit.previous
        if self.key is not None:
            buf_append(&self.out, b"\r\n", 2)
        budget[0] -= 1 + len_bytes // ELEMENT_BYTES
        self.offset += len_bytes
        self.at_bytes += len_bytes
        if self.at_bytes == self.sub.len_bytes:
            if self.sub == self.last:
                return False
            self.sub = self.sub.next
            self.at_bytes = 0
        return True


# --- items ---------------------------------------------------------------------------------------------------

cdef uint64_t _murmur(Span item, uint64_t seed) noexcept nogil:
    cdef uint64_t hash = seed ^ (<uint64_t> item.len_bytes * MURMUR_FACTOR)
    cdef uint64_t word = 0
    cdef Py_ssize_t at = 0
    while item.len_bytes - at >= 8:
        memcpy(&word, item.at + at, 8)
        word *= MURMUR_FACTOR
        hash = (hash ^ ((word ^ (word >> 47)) * MURMUR_FACTOR)) * MURMUR_FACTOR
        at += 8
    if at < item.len_bytes:
        word = 0
        memcpy(&word, item.at + at, item.len_bytes - at)
        hash = (hash ^ word) * MURMUR_FACTOR
    hash = (hash ^ (hash >> 47)) * MURMUR_FACTOR
    return hash ^ (hash >> 47)


cdef ItemHash bloom_hash(const Bloom *bloom, Span item) noexcept nogil:
    cdef HashKey first = hash_key_of(bloom.settings.seed)
    cdef HashKey second = hash_key_of(&bloom.settings.seed[16])
    cdef ItemHash hash
    hash.murmur = _is_murmur(&bloom.settings)
    if hash.murmur:
        hash.first = _murmur(item, MURMUR_FACTOR)
        hash.second = _murmur(item, hash.first)
        return hash
    hash.first = hash_length_and_span(&first, item)
    hash.second = hash_length_and_span(&second, item)
    return hash


cdef inline uint32_t _position(const SubFilter *sub, ItemHash hash, uint32_t index) noexcept nogil:
    cdef uint64_t mixed = hash.second if index == 1 else hash.first + index * hash.second
    if hash.murmur:
        mixed = hash.first + index * hash.second
    elif mixed >= LARGEST_PRIME and index > 1:
        mixed -= LARGEST_PRIME
    return <uint32_t> (mixed % (<uint64_t> sub.len_bytes * 8))


cdef bint bloom_contains(const Bloom *bloom, ItemHash hash) noexcept nogil:
    cdef const SubFilter *sub = bloom.first
    cdef uint32_t index, position
    while sub != NULL:
        for index in range(sub.hash_count):
            position = _position(sub, hash, index)
            if not sub.bits[position // 8] & (1 << (position & 7)):
                break
        else:
            return True
        sub = sub.next
    return False


cdef void bloom_add(Bloom *bloom, ItemHash hash) noexcept:
    cdef SubFilter *sub = bloom.last
    cdef Delivery *delivery
    cdef uint32_t index, position
    for index in range(sub.hash_count):
        position = _position(sub, hash, index)
        delivery = bloom.head.deliveries
        while delivery != NULL and not sub.bits[position // 8] & (1 << (position & 7)):
            (<_Saver> delivery.saver).note(sub, position)
            delivery = delivery.next
        sub.bits[position // 8] |= 1 << (position & 7)
    bloom.item_count += 1


# --- loading -------------------------------------------------------------------------------------------------

cdef int _require(bint condition, const char *reason) except -1:
    if not condition:
        raise ValueError(reason.decode())
    return 0


# The format that goes with a bitmap's seed.
cdef inline int _format_of(Span bitmap) noexcept:
    return 2 if memcmp(bitmap.at + <int> SEED_AT, MURMUR_SEED, SEED_BYTES) == 0 else 1


cdef int _load_filter(Store *store, Bloom *bloom, uint64_t capacity, uint64_t items, Span bitmap, bint has_bits) except -1:
    cdef uint64_t len_bytes
    cdef uint32_t hash_count
    _require(bitmap.len_bytes >= BITMAP_HEAD_BYTES and bitmap.at[0] == _format_of(bitmap), "a bitmap has an unknown format")
    memcpy(&len_bytes, bitmap.at + <int> LENGTH_AT, 8)
    memcpy(&hash_count, bitmap.at + <int> HASH_COUNT_AT, 4)
    _require((len_bytes if has_bits else 0) == <uint64_t> (bitmap.len_bytes - BITMAP_HEAD_BYTES), "a bitmap has the wrong length")
    if bloom.first == NULL:
        memcpy(bloom.settings.seed, bitmap.at + <int> SEED_AT, SEED_BYTES)
    _require(memcmp(bloom.settings.seed, bitmap.at + <int> SEED_AT, SEED_BYTES) == 0, "the sub-filters have different seeds")
    return _add_filter(store, bloom, capacity, items, hash_count, bitmap.at + <int> BITMAP_HEAD_BYTES if has_bits else NULL, len_bytes)


cdef int _add_filter(
    Store *store, Bloom *bloom, uint64_t capacity, uint64_t items, uint64_t hash_count, const uint8_t *bits, uint64_t len_bytes
) except -1:
    _require(0 < bloom.settings.error_rate < 1 and 0 < bloom.settings.tightening < 1, "a rate is out of range")
    _require(0 < len_bytes <= BLOOM_BYTES_MAX, "the length of a bitmap is out of range")
    _require(0 < hash_count <= HASH_COUNT_MAX, "the number of hash functions is out of range")
    _require(0 < capacity <= <uint64_t> (INT64_MAX - bloom.extent.capacity), "a capacity is out of range")
    _require(items <= capacity and bloom.item_count == bloom.extent.capacity, "a number of items is wrong")
    _require(bloom.extent.filter_count < (<uint32_t> FILTERS_MAX if bloom.settings.expansion else 1), "too many sub-filters")
    _require(<uint64_t> bloom.extent.size_bytes + sizeof(SubFilter) + len_bytes <= BLOOM_BYTES_MAX, "it exceeds 500 MiB")
    if not _append(store.heap, bloom, <int64_t> capacity, <uint32_t> len_bytes, <uint32_t> hash_count):
        raise MemoryError("no memory for a Bloom filter")
    if bits != NULL:
        move_long(bloom.last.bits, span_of(bits, <Py_ssize_t> len_bytes))
    bloom.item_count += <int64_t> items
    return 0


cdef enum:
    AT_FILTER_COUNT
    AT_EXPANSION
    AT_ERROR_RATE
    AT_TIGHTENING
    AT_SEED_IS_RANDOM
    AT_CAPACITY
    AT_ITEMS
    AT_BITMAP


# The fields of RedisBloom.
cdef enum:
    REDIS_ITEMS
    REDIS_FILTER_COUNT
    REDIS_OPTIONS
    REDIS_EXPANSION
    REDIS_CAPACITY
    REDIS_ERROR_RATE
    REDIS_HASH_COUNT
    REDIS_BITS_PER_ITEM
    REDIS_BIT_COUNT
    REDIS_BIT_COUNT_LOG2
    REDIS_BITMAP
    REDIS_FILTER_ITEMS

cdef enum:
    REDIS_VERSION = 4  # RedisBloom's encoding version; valkey-bloom's is 1
    OPTION_64_BIT_HASH = 4
    OPTION_NO_SCALING = 8


cdef class _Loader(ModuleLoader):
    cdef uint64_t numbers[12]  # the values read so far, indexed by REDIS_*
    cdef int at  # AT_*: the next field
    cdef uint64_t filters_left
    cdef uint64_t capacity
    cdef uint64_t items

    cdef int _take_of_redis(self, const ModuleField *field) except -1:
        cdef Bloom *bloom = <Bloom *> self.value
        cdef int at = self.at
        cdef uint64_t log2 = self.numbers[<int> REDIS_BIT_COUNT_LOG2], bit_count = self.numbers[<int> REDIS_BIT_COUNT]
        cdef bint real = at in (REDIS_ERROR_RATE, REDIS_BITS_PER_ITEM)
        cdef int kind = FIELD_STRING if at == REDIS_BITMAP else FIELD_DOUBLE if real else FIELD_UNSIGNED
        _require(field.kind == kind and (at <= REDIS_FILTER_COUNT or self.filters_left > 0), "it has an unexpected field")
        self.numbers[at] = field.number
        self.at += 1
        if at == REDIS_FILTER_COUNT:
            bloom = _begin(self.store)
            self.value = &bloom.head
            self.filters_left = field.number
            bloom.settings.tightening = 0.5
            memcpy(bloom.settings.seed, MURMUR_SEED, SEED_BYTES)
        elif at == REDIS_OPTIONS:
            _require(field.number & OPTION_64_BIT_HASH != 0, "it uses the 32-bit hash of RedisBloom 1")
        elif at == REDIS_EXPANSION:
            _require(field.number <= UINT32_MAX, "the expansion is out of range")
            bloom.settings.expansion = 0 if self.numbers[<int> REDIS_OPTIONS] & OPTION_NO_SCALING else <uint32_t> field.number
        elif at == REDIS_ERROR_RATE and bloom.first == NULL:
            bloom.settings.error_rate = field.real
        elif at == REDIS_BITMAP:
            _require(bit_count == 8 * <uint64_t> field.text.len_bytes, "a bitmap has the wrong length")
            _require(log2 == 0 or (log2 < 64 and bit_count == <uint64_t> 1 << log2), "a bitmap has unused bits")
            _add_filter(
                self.store, bloom, self.numbers[<int> REDIS_CAPACITY], 0, self.numbers[<int> REDIS_HASH_COUNT],
                field.text.at, <uint64_t> field.text.len_bytes,
            )
        elif at == REDIS_FILTER_ITEMS:
            _require(field.number <= <uint64_t> bloom.last.capacity, "a number of items is wrong")
            bloom.item_count += <int64_t> field.number
            self.filters_left -= 1
            self.at = REDIS_CAPACITY
        return 0

    cdef int take(self, const ModuleField *field) except -1:
        if self.version == REDIS_VERSION:
            return self._take_of_redis(field)
        cdef Bloom *bloom = <Bloom *> self.value
        cdef int at = self.at
        cdef int kind = FIELD_STRING if at == AT_BITMAP else FIELD_DOUBLE if at in (AT_ERROR_RATE, AT_TIGHTENING) else FIELD_UNSIGNED
        _require(field.kind == kind and (at == AT_FILTER_COUNT or self.filters_left > 0), "it has an unexpected field")
        self.at += 1
        if at == AT_FILTER_COUNT:
            self.value = <Object *> _begin(self.store)
            self.filters_left = field.number
        elif at == AT_EXPANSION:
            _require(field.number <= UINT32_MAX, "the expansion is out of range")
            bloom.settings.expansion = <uint32_t> field.number
        elif at == AT_ERROR_RATE:
            bloom.settings.error_rate = field.real
        elif at == AT_TIGHTENING:
            bloom.settings.tightening = field.real
        elif at == AT_CAPACITY:
            self.items = self.capacity = field.number
            self.at = AT_ITEMS if self.filters_left == 1 else AT_BITMAP
        elif at == AT_ITEMS:
            self.items = field.number
        elif at == AT_BITMAP:
            _load_filter(self.store, bloom, self.capacity, self.items, field.text, True)
            self.filters_left -= 1
            self.at = AT_CAPACITY
        return 0

    cdef int finish(self) except -1:
        cdef int between_filters = <int> REDIS_CAPACITY if self.version == REDIS_VERSION else <int> AT_CAPACITY
        return _require(self.at == between_filters and self.filters_left == 0, "it ends too early")


cdef const uint8_t *_take_bytes(Span *rest, uint64_t len_bytes) except NULL:
    cdef const uint8_t *at = rest.at
    _require(len_bytes <= <uint64_t> rest.len_bytes, "it ends too early")
    rest[0] = span_of(at + len_bytes, rest.len_bytes - <Py_ssize_t> len_bytes)
    return at


cdef Bloom *bloom_decode(Store *store, Span dump, bint has_bits) except NULL:
    cdef Bloom *bloom = _begin(store)
    cdef uint64_t filter_count, len_bytes, items, capacity
    cdef Span bitmap
    try:
        _require(_take_bytes(&dump, 1)[0] == 1, "Unsupported version")
        memcpy(&bloom.settings.expansion, _take_bytes(&dump, 4), 4)
        memcpy(&bloom.settings.error_rate, _take_bytes(&dump, 8), 8)
        memcpy(&bloom.settings.tightening, _take_bytes(&dump, 8), 8)
        _take_bytes(&dump, 1)
        memcpy(&filter_count, _take_bytes(&dump, 8), 8)
        while bloom.extent.filter_count < filter_count:
            memcpy(&len_bytes, _take_bytes(&dump, 8), 8)
            bitmap = span_of(_take_bytes(&dump, len_bytes), <Py_ssize_t> len_bytes)
            memcpy(&items, _take_bytes(&dump, 8), 8)
            memcpy(&capacity, _take_bytes(&dump, 8), 8)
            _load_filter(store, bloom, capacity, items, bitmap, has_bits)
        _require(filter_count > 0 and dump.len_bytes == 0, "the number of sub-filters is wrong")
    except BaseException:
        _free(store, bloom)
        raise
    return bloom


cdef uint8_t *bloom_bits_at(Bloom *bloom, int64_t offset, Py_ssize_t len_bytes) noexcept nogil:
    cdef SubFilter *sub = bloom.first
    while sub != NULL and offset >= sub.len_bytes:
        offset -= sub.len_bytes
        sub = sub.next
    return NULL if sub == NULL or offset < 0 or offset + len_bytes > sub.len_bytes else sub.bits + offset


cdef ModuleType _functions
_functions.moves_as_commands = True
_functions.count = _count
_functions.free_some = _free_some
_functions.copy = _copy
_functions.compact = _compact
_functions.audit = _audit
_functions.digest = _digest
register_module_type(TYPE_BLOOM, &_functions, _Saver, _Loader)
