"""HyperLogLog: estimates the number of distinct elements with a standard error of 0.81 %, in at most 12 KB.

The low 14 bits of an element's hash (MurmurHash64A) select one of 16,384 registers. The register keeps the longest run of low
zero bits seen in the other 50 bits, plus one. The byte format is Redis's, so that values are interchangeable:

    "HYLL"  encoding(1)  unused(3)  cardinality(8, its top bit: stale)  registers

    encoding 0, dense     6 bits a register, the first one in the low bits of the first byte
    encoding 1, sparse    00LLLLLL            1 to 64 registers of 0
                          01LLLLLL llllllll   1 to 16,384 registers of 0
                          1VVVVVLL            1 to 4 registers of a value from 1 to 32

Two servers produce identical bytes only if they split and merge the sparse runs at the same places, so hll_raise does what Redis
does. It splits the run that covers the register into up to three runs. Then it examines five runs, starting with the preceding
one, and merges neighbours of equal value.

The estimator is Ertl's: no table, no bias, one formula from 0 to 2^64.

Sources: Flajolet et al., HyperLogLog (2007); O. Ertl, New cardinality estimation algorithms for HyperLogLog sketches,
arXiv 1702.01284; https://redis.io/docs/latest/develop/data-types/probabilistic/hyperloglogs/
"""

from libc.math cimport llround, sqrt
from libc.string cimport memcmp, memcpy, memmove, memset

from node.engine.memory.checkpoints cimport checkpoint_quietly
from node.engine.memory.span cimport span_of

cdef enum:
    INDEX_BITS = 14
    RANK_BITS = 50  # 64 - INDEX_BITS
    ENCODING_DENSE = 0
    ENCODING_SPARSE = 1
    SHORT_ZEROS_MAX = 64
    VALUE_RUN_MAX = 4
    SPARSE_VALUE_MAX = 32
    RUNS_JOINED = 5
    SKIPPED_BYTES_MIN = 1024  # a shorter sketch has too many runs of two bytes for a search by words

cdef uint64_t MURMUR_SEED = 0xADC83B19
cdef uint64_t MURMUR_FACTOR = 0xC6A4A7935BD1E995
cdef double ALPHA = 0.721347520444481703680  # 1 / (2 ln 2)


cdef uint64_t _murmur(Span text) noexcept nogil:
    cdef uint64_t hash = MURMUR_SEED ^ (<uint64_t> text.len_bytes * MURMUR_FACTOR)
    cdef uint64_t word
    cdef Py_ssize_t at = 0
    cdef Py_ssize_t rest
    while text.len_bytes - at >= 8:
        memcpy(&word, text.at + at, 8)
        word *= MURMUR_FACTOR
        word ^= word >> 47
        word *= MURMUR_FACTOR
        hash ^= word
        hash *= MURMUR_FACTOR
        at += 8
        if at & 0xFFFF == 0:
            checkpoint_quietly(0x4000)
    rest = text.len_bytes - at
    if rest > 0:
        word = 0
        memcpy(&word, text.at + at, <size_t> rest)
        hash ^= word
        hash *= MURMUR_FACTOR
    hash ^= hash >> 47
    hash *= MURMUR_FACTOR
    return hash ^ (hash >> 47)


cdef int hll_pattern(Span element, int *register_index) noexcept nogil:
    cdef uint64_t hash = _murmur(element)
    cdef int rank = 1
    register_index[0] = <int> (hash & (HLL_REGISTERS - 1))
    hash = (hash >> INDEX_BITS) | (<uint64_t> 1 << RANK_BITS)  # a sentinel bit ends the loop
    while hash & 1 == 0:
        rank += 1
        hash >>= 1
    return rank


# --- the header ----------------------------------------------------------------------------------------

cdef bint hll_looks_right(Span value) noexcept nogil:
    if value.len_bytes < HLL_HEADER_BYTES or memcmp(value.at, b"HYLL", 4) != 0 or value.at[4] > ENCODING_SPARSE:
        return False
    return value.at[4] == ENCODING_SPARSE or value.len_bytes == HLL_DENSE_BYTES


cdef bint hll_is_dense(Span value) noexcept nogil:
    return value.at[4] == ENCODING_DENSE


cdef uint64_t hll_cached(Span value, bint *valid) noexcept nogil:
    cdef uint64_t cardinality
    memcpy(&cardinality, value.at + 8, 8)
    valid[0] = cardinality >> 63 == 0
    return cardinality if valid[0] else 0


cdef void hll_cache(uint8_t *bytes, uint64_t cardinality) noexcept nogil:
    memcpy(bytes + 8, &cardinality, 8)


cdef void hll_invalidate_cache(uint8_t *bytes) noexcept nogil:
    bytes[15] |= 0x80


cdef void hll_new(Sketch *sketch) noexcept nogil:
    memset(sketch.bytes, 0, HLL_HEADER_BYTES)
    memcpy(sketch.bytes, b"HYLL", 4)
    sketch.bytes[4] = ENCODING_SPARSE
    _write_zeros(sketch.bytes + HLL_HEADER_BYTES, HLL_REGISTERS)
    sketch.len_bytes = HLL_HEADER_BYTES + 2


cdef bint hll_load(Sketch *sketch, Span value) noexcept nogil:
    if value.len_bytes > HLL_DENSE_BYTES:  # sparse, from a Redis with a high hll-sparse-max-bytes
        memcpy(sketch.bytes, value.at, HLL_HEADER_BYTES)
        return _load_as_dense(sketch, value)
    memcpy(sketch.bytes, value.at, <size_t> value.len_bytes)
    sketch.len_bytes = value.len_bytes
    return True


# --- dense registers ------------------------------------------------------------------------------------

cdef inline int _dense_get(const uint8_t *registers, int index) noexcept nogil:
    cdef int bit = index * 6
    cdef int byte = bit >> 3
    cdef unsigned int pair = registers[byte]
    if bit & 7 > 2:  # the register extends into the next byte
        pair |= <unsigned int> registers[byte + 1] << 8
    return <int> ((pair >> (bit & 7)) & HLL_REGISTER_MAX)


cdef inline void _dense_set(uint8_t *registers, int index, int value) noexcept nogil:
    cdef int bit = index * 6
    cdef int byte = bit >> 3
    cdef int shift = bit & 7
    registers[byte] = <uint8_t> ((registers[byte] & ~(HLL_REGISTER_MAX << shift)) | (value << shift))
    if shift > 2:
        registers[byte + 1] = <uint8_t> (
            (registers[byte + 1] & ~(HLL_REGISTER_MAX >> (8 - shift))) | (value >> (8 - shift))
        )


# --- sparse runs ------------------------------------------------------------------------------------------

# One run: its length in registers, its value, its length in bytes.
cdef struct _Run:
    int count
    int value
    int len_bytes


cdef inline bint _read_run(const uint8_t *at, const uint8_t *end, _Run *run) noexcept nogil:
    if at[0] & 0x80:
        run.value = ((at[0] >> 2) & 31) + 1
        run.count = (at[0] & 3) + 1
        run.len_bytes = 1
    elif at[0] & 0x40:
        if end - at < 2:
            return False
        run.value = 0
        run.count = (((at[0] & 0x3F) << 8) | at[1]) + 1
        run.len_bytes = 2
    else:
        run.value = 0
        run.count = at[0] + 1
        run.len_bytes = 1
    return True


cdef inline uint8_t *_write_zeros(uint8_t *at, int count) noexcept nogil:
    if count > SHORT_ZEROS_MAX:
        at[0] = <uint8_t> (0x40 | ((count - 1) >> 8))
        at[1] = <uint8_t> (count - 1)
        return at + 2
    at[0] = <uint8_t> (count - 1)
    return at + 1


cdef inline uint8_t *_write_run(uint8_t *at, int value, int count) noexcept nogil:
    if count == 0:
        return at
    if value == 0:
        return _write_zeros(at, count)
    at[0] = <uint8_t> (0x80 | (value - 1) << 2 | (count - 1))
    return at + 1


# Joins neighbours of equal value among the runs from `at` on.
cdef void _join(Sketch *sketch, uint8_t *at) noexcept nogil:
    cdef uint8_t *end = sketch.bytes + sketch.len_bytes
    cdef int left = RUNS_JOINED
    cdef int count
    while at < end and left > 0:
        left -= 1
        if not at[0] & 0x80:
            at += 2 if at[0] & 0x40 else 1
            continue
        if at + 1 < end and at[1] & 0x80 and (at[0] ^ at[1]) & 0x7C == 0:
            count = (at[0] & 3) + (at[1] & 3) + 2
            if count <= VALUE_RUN_MAX:
                at[0] = <uint8_t> ((at[0] & 0xFC) | (count - 1))
                memmove(at + 1, at + 2, <size_t> (end - at - 2))
                end -= 1
                sketch.len_bytes -= 1
                continue
        at += 1


# The number of registers in eight runs of one byte each. If one of them is longer, returns more than a sketch has.
cdef inline int _registers_in_word(const uint8_t *at) noexcept nogil:
    cdef uint64_t word, values, counts
    memcpy(&word, at, 8)
    if ~word & (word << 1) & 0x8080808080808080ULL:
        return HLL_REGISTERS + 1

    values = word >> 7 & 0x0101010101010101ULL
    counts = word & (0x3F3F3F3F3F3F3F3FULL ^ values * 0x3C)
    counts = (counts + (counts >> 8)) & 0x00FF00FF00FF00FFULL
    return 8 + <int> (counts * 0x0001000100010001ULL >> 48)


cdef int _raise_sparse(Sketch *sketch, int index, int value, int64_t sparse_bytes_max) noexcept nogil:
    cdef uint8_t *at = sketch.bytes + HLL_HEADER_BYTES
    cdef uint8_t *end = sketch.bytes + sketch.len_bytes
    cdef uint8_t *before = at
    cdef uint8_t fresh[5]
    cdef uint8_t *fresh_end
    cdef int first = 0
    cdef int grown
    cdef bint skips = sketch.len_bytes >= SKIPPED_BYTES_MIN
    cdef _Run run
    if value > SPARSE_VALUE_MAX:
        return HLL_TOO_SPARSE
    while True:
        while skips and end - at >= 8 and first + _registers_in_word(at) <= index:
            first += _registers_in_word(at)
            before = at + 7
            at += 8

        if at >= end or not _read_run(at, end, &run):
            return HLL_DAMAGED
        if index < first + run.count:
            break
        before = at
        at += run.len_bytes
        first += run.count
    if run.value >= value:
        return HLL_SAME
    fresh_end = _write_run(fresh, run.value, index - first)
    fresh_end = _write_run(fresh_end, value, 1)
    fresh_end = _write_run(fresh_end, run.value, first + run.count - 1 - index)
    grown = <int> (fresh_end - fresh) - run.len_bytes
    if grown > 0 and sketch.len_bytes + grown > sparse_bytes_max:
        return HLL_TOO_SPARSE
    memmove(at + run.len_bytes + grown, at + run.len_bytes, <size_t> (end - at - run.len_bytes))
    memcpy(at, fresh, <size_t> (fresh_end - fresh))
    sketch.len_bytes += grown
    _join(sketch, before)
    return HLL_CHANGED


cdef int hll_raise(Sketch *sketch, int register_index, int value, int64_t sparse_bytes_max) noexcept nogil:
    cdef int done
    if sketch.bytes[4] == ENCODING_SPARSE:
        # A sparse sketch larger than a dense one would save nothing, and would not fit into the buffer.
        done = _raise_sparse(sketch, register_index, value, min(sparse_bytes_max, <int64_t> HLL_DENSE_BYTES))
        if done == HLL_CHANGED:
            hll_invalidate_cache(sketch.bytes)
        if done != HLL_TOO_SPARSE:
            return done
        if not hll_make_dense(sketch):
            return HLL_DAMAGED
    if _dense_get(sketch.bytes + HLL_HEADER_BYTES, register_index) >= value:
        return HLL_SAME
    _dense_set(sketch.bytes + HLL_HEADER_BYTES, register_index, value)
    hll_invalidate_cache(sketch.bytes)
    return HLL_CHANGED


cdef bint hll_make_dense(Sketch *sketch) noexcept nogil:
    return sketch.bytes[4] == ENCODING_DENSE or _load_as_dense(sketch, span_of(sketch.bytes, sketch.len_bytes))


cdef bint _load_as_dense(Sketch *sketch, Span value) noexcept nogil:
    cdef uint8_t registers[HLL_REGISTERS]
    memset(registers, 0, HLL_REGISTERS)
    if not hll_merge(registers, value):
        return False
    hll_pack(sketch, registers)
    return True


cdef void hll_pack(Sketch *sketch, const uint8_t *registers) noexcept nogil:
    cdef uint64_t word
    cdef int group
    for group in range(HLL_REGISTERS // 8):
        memcpy(&word, registers + 8 * group, 8)
        word = (word & 0x003F003F003F003FULL) | (word >> 2 & 0x0FC00FC00FC00FC0ULL)
        word = (word & 0x00000FFF00000FFFULL) | (word >> 4 & 0x00FFF00000FFF000ULL)
        word = (word & 0xFFFFFFULL) | (word >> 8 & 0xFFFFFF000000ULL)
        memcpy(sketch.bytes + HLL_HEADER_BYTES + 6 * group, &word, 8)  # a Sketch has room for the last two zeros
    sketch.bytes[4] = ENCODING_DENSE
    sketch.len_bytes = HLL_DENSE_BYTES


# --- counting ------------------------------------------------------------------------------------------------

# AVX2 is chosen at run time, so one build runs everywhere. Returns how many groups of eight registers it has merged.
cdef extern from *:
    """
    #include <stdint.h>
    #if defined(__x86_64__)
    #include <immintrin.h>

    /* Each half of a vector takes 12 bytes. The loads begin four bytes early and end four late, so the last step is left out. */
    __attribute__((target("avx2"))) static int merge_groups_avx2(uint8_t *registers, const uint8_t *packed, int groups) {
        const __m256i spread = _mm256_setr_epi8(
            4, 5, 6, -1, 7, 8, 9, -1, 10, 11, 12, -1, 13, 14, 15, -1, 0, 1, 2, -1, 3, 4, 5, -1, 6, 7, 8, -1, 9, 10, 11, -1);
        int done = 0;
        for (; done + 4 < groups; done += 4) {
            __m256i *into = (__m256i *) (registers + 8 * done);
            __v8su four = (__v8su) _mm256_shuffle_epi8(_mm256_loadu_si256((const __m256i *) (packed + 6 * done - 4)), spread);
            four = (four & 0xFFF) | (four << 4 & 0x0FFF0000);
            four = (four & 0x003F003F) | (four << 2 & 0x3F003F00);
            _mm256_storeu_si256(into, _mm256_max_epu8(_mm256_loadu_si256(into), (__m256i) four));
        }
        return done;
    }
    #define merge_groups(registers, packed, groups) (__builtin_cpu_supports("avx2") ? merge_groups_avx2(registers, packed, groups) : 0)
    #else
    #define merge_groups(registers, packed, groups) 0
    #endif
    """
    int merge_groups(uint8_t *registers, const uint8_t *packed, int groups) noexcept nogil


# Handles the remaining registers eight at once, each in one byte of a word.
cdef void _merge_dense(uint8_t *registers, const uint8_t *packed) noexcept nogil:
    cdef uint64_t word, old, keeps
    cdef int group
    for group in range(merge_groups(registers, packed, HLL_REGISTERS // 8), HLL_REGISTERS // 8):
        memcpy(&word, packed + 6 * group - 2, 8)  # starts two bytes early, so that it never reads past the end
        word = (word >> 16 & 0xFFFFFFULL) | (word >> 8 & 0x00FFFFFF00000000ULL)
        word = (word & 0x00000FFF00000FFFULL) | (word << 4 & 0x0FFF00000FFF0000ULL)
        word = (word & 0x003F003F003F003FULL) | (word << 2 & 0x3F003F003F003F00ULL)
        memcpy(&old, registers + 8 * group, 8)
        keeps = ((old | 0x8080808080808080ULL) - word) & 0x8080808080808080ULL  # a byte's top bit: old >= new
        keeps -= keeps >> 7
        word ^= (word ^ old) & keeps
        memcpy(registers + 8 * group, &word, 8)


cdef bint hll_merge(uint8_t *registers, Span value) noexcept nogil:
    cdef const uint8_t *at = value.at + HLL_HEADER_BYTES
    cdef const uint8_t *end = value.at + value.len_bytes
    cdef int index = 0, register
    cdef _Run run
    if value.at[4] == ENCODING_DENSE:
        _merge_dense(registers, at)
        return True
    while at < end:
        if not _read_run(at, end, &run) or run.count > HLL_REGISTERS - index:
            return False
        if run.value > 0:
            for register in range(index, index + run.count):
                if run.value > registers[register]:
                    registers[register] = <uint8_t> run.value
        index += run.count
        at += run.len_bytes
    return index == HLL_REGISTERS


# _sigma and _tau are the series from Ertl's paper. They terminate because a double has finite precision.
cdef double _sigma(double x) noexcept nogil:
    cdef double before
    cdef double y = 1
    cdef double z = x
    if x == 1.0:
        return 1e308 * 10
    while True:
        x *= x
        before = z
        z += x * y
        y += y
        if before == z:
            return z


cdef double _tau(double x) noexcept nogil:
    cdef double before
    cdef double y = 1.0
    cdef double z = 1 - x
    if x == 0.0 or x == 1.0:
        return 0.0
    while True:
        x = sqrt(x)
        before = z
        y *= 0.5
        z -= (1 - x) * (1 - x) * y
        if before == z:
            return z / 3


# Counts the registers of each value. Each byte of a word has its own counters, so that no addition waits for the last one.
cdef void _count_values(const uint8_t *registers, int *found) noexcept nogil:
    cdef int lanes[8][HLL_RANKS]
    cdef const uint8_t *at
    cdef uint64_t word
    cdef int group, lane, value, zero_groups = 0
    memset(lanes, 0, sizeof(lanes))
    for group in range(HLL_REGISTERS // 8):
        at = registers + 8 * group
        memcpy(&word, at, 8)
        if word == 0:
            zero_groups += 1
            continue
        lanes[0][at[0]] += 1
        lanes[1][at[1]] += 1
        lanes[2][at[2]] += 1
        lanes[3][at[3]] += 1
        lanes[4][at[4]] += 1
        lanes[5][at[5]] += 1
        lanes[6][at[6]] += 1
        lanes[7][at[7]] += 1

    memset(found, 0, HLL_RANKS * sizeof(int))
    found[0] = 8 * zero_groups
    for lane in range(8):
        for value in range(HLL_RANKS):
            found[value] += lanes[lane][value]


cdef uint64_t hll_estimate(const uint8_t *registers) noexcept nogil:
    cdef int found[HLL_RANKS]
    cdef double m = HLL_REGISTERS
    cdef double z
    cdef int index
    _count_values(registers, found)
    z = m * _tau((m - found[RANK_BITS + 1]) / m)
    for index in range(RANK_BITS, 0, -1):
        z += found[index]
        z *= 0.5
    z += m * _sigma(found[0] / m)
    return <uint64_t> llround(ALPHA * m * m / z)
