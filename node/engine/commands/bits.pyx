"""Strings as bitmaps: SETBIT, GETBIT, BITCOUNT, BITPOS, BITOP. Fields of several bits are in bitfields.pyx.

Bit 0 is the highest bit of byte 0, and bit 8 is the highest bit of byte 1.

Counting, searching and combining large values run at memory speed. The loops work on words instead of bytes, and read every
operand once, in blocks small enough that the result block stays in the L1 cache.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from node.engine.data.items cimport has_notes
from node.engine.commands.common cimport check_type, effect_delete, read_key
from node.engine.memory.buf cimport Buf, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport checkpoint, checkpoint_quietly
from node.engine.memory.long_copy cimport PIECE_BYTES, copy_long, zero_long
from node.engine.memory.entry cimport (
    ENCODING_LARGE,
    ENCODING_RAW,
    ENTRY_HAS_EXPIRY,
    ENTRY_TAGGED,
    TYPE_STRING,
    Entry,
    entry_encoding,
    entry_expiry_ms,
    entry_mutable_bytes,
    entry_string,
    entry_type,
    entry_value,
)
from node.engine.data.keyspace cimport EXPIRY_NONE, Key
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_bytes, span_equal, span_is, span_of, span_slice, span_to_int64

# The four inner loops are in C, because they need two things that Cython cannot express. One is an unaligned vector type. The other
# is a function compiled for a CPU feature: POPCNT is ten times faster than the table lookup that baseline x86-64 calls. That
# function is chosen at run time, so one build runs everywhere.
cdef extern from *:
    """
    #include <stdint.h>
    #include <string.h>

    #define GRAPEVINE_AND 0
    #define GRAPEVINE_OR 1
    #define GRAPEVINE_XOR 2

    /* Four accumulators: the next word's count need not wait for the last one's sum. */
    static inline __attribute__((always_inline)) uint64_t count_words(const uint8_t *at, size_t len_bytes) {
        uint64_t a = 0, b = 0, c = 0, d = 0, word[4];
        for (; len_bytes >= 32; at += 32, len_bytes -= 32) {
            memcpy(word, at, 32);
            a += (uint64_t) __builtin_popcountll(word[0]);
            b += (uint64_t) __builtin_popcountll(word[1]);
            c += (uint64_t) __builtin_popcountll(word[2]);
            d += (uint64_t) __builtin_popcountll(word[3]);
        }
        if (len_bytes) {
            memset(word, 0, 32);
            memcpy(word, at, len_bytes);
            for (int index = 0; index < 4; index++) a += (uint64_t) __builtin_popcountll(word[index]);
        }
        return a + b + c + d;
    }

    #if defined(__x86_64__)
    #include <immintrin.h>

    __attribute__((target("popcnt"))) static uint64_t count_words_popcnt(const uint8_t *at, size_t len_bytes) {
        return count_words(at, len_bytes);
    }

    /* Looks up each half byte in a table of 16 counts (Mula et al., Faster Population Counts Using AVX2 Instructions, 2018). */
    __attribute__((target("avx2,popcnt"))) static uint64_t count_vectors_avx2(const uint8_t *at, size_t len_bytes) {
        const __m256i table = _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 1, 2, 1, 2, 2, 3, 1, 2, 2, 3, 2, 3, 3, 4));
        const __m256i low = _mm256_set1_epi8(15), zero = _mm256_setzero_si256();
        __m256i sums = zero;
        for (; len_bytes >= 256; at += 256, len_bytes -= 256) {
            __m256i counts = zero;
            #pragma GCC unroll 8
            for (int index = 0; index < 8; index++) {
                __m256i bytes = _mm256_loadu_si256((const __m256i *) at + index);
                counts = _mm256_add_epi8(counts, _mm256_shuffle_epi8(table, bytes & low));
                counts = _mm256_add_epi8(counts, _mm256_shuffle_epi8(table, _mm256_srli_epi16(bytes, 4) & low));
            }
            sums += _mm256_sad_epu8(counts, zero);
        }
        return (uint64_t) (sums[0] + sums[1] + sums[2] + sums[3]) + count_words(at, len_bytes);
    }
    #endif

    static uint64_t bits_count(const uint8_t *at, size_t len_bytes) {
    #if defined(__x86_64__)
        if (__builtin_cpu_supports("avx2")) return count_vectors_avx2(at, len_bytes);
        if (__builtin_cpu_supports("popcnt")) return count_words_popcnt(at, len_bytes);
    #endif
        return count_words(at, len_bytes);
    }

    /* How many bytes at the front equal `fill`. */
    static size_t bytes_equal(const uint8_t *at, size_t len_bytes, uint8_t fill) {
        const uint64_t same = fill * UINT64_C(0x0101010101010101);
        uint64_t word[4];
        size_t done = 0;
        for (; len_bytes - done >= 32; done += 32) {
            memcpy(word, at + done, 32);
            if ((word[0] ^ same) | (word[1] ^ same) | (word[2] ^ same) | (word[3] ^ same)) break;
        }
        while (done < len_bytes && at[done] == fill) done++;
        return done;
    }

    typedef uint64_t bits_vector __attribute__((vector_size(16), aligned(1), may_alias));

    /* `into` may be `left` itself: each step has read before it writes. */
    #define COMBINE(OPERATOR) \\
        for (; len_bytes - done >= 64; done += 64) { \\
            const bits_vector *l = (const bits_vector *) (left + done), *r = (const bits_vector *) (right + done); \\
            bits_vector a = l[0] OPERATOR r[0], b = l[1] OPERATOR r[1]; \\
            bits_vector c = l[2] OPERATOR r[2], d = l[3] OPERATOR r[3]; \\
            bits_vector *to = (bits_vector *) (into + done); \\
            to[0] = a; to[1] = b; to[2] = c; to[3] = d; \\
        } \\
        for (; done < len_bytes; done++) into[done] = left[done] OPERATOR right[done];

    static void bits_combine(
        int how, uint8_t *into, const uint8_t *left, const uint8_t *right, size_t len_bytes
    ) {
        size_t done = 0;
        if (how == GRAPEVINE_AND) { COMBINE(&) }
        else if (how == GRAPEVINE_OR) { COMBINE(|) }
        else { COMBINE(^) }
    }

    static void bits_invert(uint8_t *into, const uint8_t *from, size_t len_bytes) {
        size_t done = 0;
        for (; len_bytes - done >= 64; done += 64) {
            const bits_vector *f = (const bits_vector *) (from + done);
            bits_vector a = ~f[0], b = ~f[1], c = ~f[2], d = ~f[3];
            bits_vector *to = (bits_vector *) (into + done);
            to[0] = a; to[1] = b; to[2] = c; to[3] = d;
        }
        for (; done < len_bytes; done++) into[done] = (uint8_t) ~from[done];
    }
    """
    const int OP_AND "GRAPEVINE_AND"
    const int OP_OR "GRAPEVINE_OR"
    const int OP_XOR "GRAPEVINE_XOR"
    uint64_t bits_count(const uint8_t *at, size_t len_bytes) nogil
    size_t bytes_equal(const uint8_t *at, size_t len_bytes, uint8_t fill) nogil
    void bits_combine(int how, uint8_t *into, const uint8_t *left, const uint8_t *right, size_t len_bytes) nogil
    void bits_invert(uint8_t *into, const uint8_t *source, size_t len_bytes) nogil
    int __builtin_clz(unsigned int word) nogil
    int __builtin_popcount(unsigned int word) nogil

cdef enum:
    OP_NOT = 3
    OP_ONE = 4  # set in exactly one operand
    OP_DIFF = 5  # in the first and in no other
    OP_DIFF1 = 6  # in another but not in the first
    OP_ANDOR = 7  # in the first and in another
    BLOCK_BYTES = 8192  # per operand and step; together with the result block, a quarter to a half of an L1 cache


# --- helpers ---------------------------------------------------------------------------------------------

# The size limit is not applied to the replication stream, because the primary's limit may be higher than this node's.
cdef bint bit_offset(Session s, Span word, int width, int64_t *offset) except -1:
    cdef int64_t value = 0
    cdef int64_t unit = 1
    cdef Span number = word
    if width > 0 and word.len_bytes > 0 and word.at[0] == 35:  # '#'
        span_slice(word, 1, word.len_bytes - 1, &number)
        unit = width
    # A field may begin at the last allowed bit and end 63 bits later. Leave a margin so that this sum cannot overflow.
    if (
        not span_to_int64(number, &value)
        or value < 0
        or value > (INT64_MAX - 64) // unit
        or (not s.apply_stream and (value * unit) >> 3 >= s.engine.limits.bulk_len_max)
    ):
        s.reply_error("ERR bit offset is not an integer or out of range")
        return False
    offset[0] = value * unit
    return True


cdef Entry *writable_bits(Session s, Key *key, Entry *entry, int64_t last_bit, bint *grew) except NULL:
    cdef uint8_t scratch[24]
    cdef int64_t old_bytes = -1
    cdef int64_t want_bytes = (last_bit >> 3) + 1
    if entry != NULL:
        old_bytes = entry_string(entry, scratch).len_bytes
    grew[0] = want_bytes > old_bytes
    return s.keyspace.resize_string(s.database, key, entry, <Py_ssize_t> max(want_bytes, old_bytes))


# Clips a range to `total` by Redis's rules: negative positions count from the end, and both ends are inclusive.
# Returns 0 if the range is empty.
cdef bint _clip(int64_t *first, int64_t *last, int64_t total) noexcept nogil:
    if first[0] < 0:
        first[0] += total
    if last[0] < 0:
        last[0] += total
    first[0] = max(first[0], <int64_t> 0)
    last[0] = max(last[0], <int64_t> 0)
    last[0] = min(last[0], total - 1)
    return first[0] <= last[0]


# Parses BYTE or BIT. On failure the error is written and 0 returned.
cdef bint _unit(Session s, int index, bint *in_bits) except -1:
    if span_is(s.argv[index], "BIT"):
        in_bits[0] = True
    elif span_is(s.argv[index], "BYTE"):
        in_bits[0] = False
    else:
        s.reply_syntax_error()
        return False
    return True


# --- one bit ---------------------------------------------------------------------------------------------

cdef int _setbit(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef int64_t offset = 0, wanted = 0
    cdef Entry *entry
    cdef bint grew = False
    cdef uint8_t *byte
    cdef int shift, old
    if not bit_offset(s, s.argv[2], 0, &offset):
        return 0
    if not span_to_int64(s.argv[3], &wanted) or wanted >> 1 != 0:
        return s.reply_error("ERR bit is not an integer or out of range")
    entry = s.keyspace.find(s.database, &key)
    if not check_type(s, entry, TYPE_STRING):
        return 0
    entry = writable_bits(s, &key, entry, offset, &grew)
    byte = entry_mutable_bytes(entry) + (offset >> 3)  # writable_bits made room for it
    shift = 7 - <int> (offset & 7)
    old = byte[0] >> shift & 1
    if grew or old != wanted:
        byte[0] = <uint8_t> (byte[0] & ~(1 << shift) | <int> wanted << shift)
        s.changed(1)
    return s.reply_int64(old)


cdef int _getbit(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef int64_t offset = 0
    cdef Entry *entry
    cdef uint8_t scratch[24]
    cdef Span byte
    if not bit_offset(s, s.argv[2], 0, &offset):
        return 0
    entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_STRING):
        return 0
    if not span_slice(entry_string(entry, scratch), offset >> 3, 1, &byte):
        return s.reply_int64(0)
    return s.reply_int64(byte.at[0] >> (7 - (offset & 7)) & 1)


# --- counting and searching ------------------------------------------------------------------------------

# Counts the set bits from `first` to `last`. Both must lie inside the value.
cdef int64_t _count(Span value, int64_t first, int64_t last) except -1:
    cdef Span part, piece
    cdef Py_ssize_t at = 0
    cdef int64_t count = 0
    if not span_slice(value, first >> 3, (last >> 3) - (first >> 3) + 1, &part):
        return 0
    while at < part.len_bytes:
        piece = part_of(part, at, PIECE_BYTES)
        checkpoint(piece.len_bytes // 8)
        count += <int64_t> bits_count(piece.at, <size_t> piece.len_bytes)
        at += piece.len_bytes
    return (
        count
        - __builtin_popcount(part.at[0] & ~(0xFF >> (first & 7)) & 0xFF)
        - __builtin_popcount(part.at[part.len_bytes - 1] & (0x7F >> (last & 7)))
    )


# Returns the first position from `first` to `last` that holds `bit`, or -1. Both must lie inside the value.
cdef int64_t _search(Span value, int64_t first, int64_t last, bint bit) except -2:
    cdef Span part, piece
    cdef Py_ssize_t at = 0
    cdef uint8_t other = 0 if bit else 0xFF
    cdef unsigned int found
    cdef int64_t position
    if not span_slice(value, first >> 3, (last >> 3) - (first >> 3) + 1, &part):
        return -1
    found = (part.at[0] ^ other) & (0xFF >> (first & 7))
    while found == 0:
        piece = part_of(part, at + 1, PIECE_BYTES)
        checkpoint(piece.len_bytes // 8)
        at += 1 + <Py_ssize_t> bytes_equal(piece.at, <size_t> piece.len_bytes, other)
        if at == part.len_bytes:
            return -1
        found = part.at[at] ^ other
    position = ((first >> 3) + at) * 8 + __builtin_clz(found) - 24  # clz counts in 32 bits, and `found` is one byte
    return position if position <= last else -1


cdef int _bitcount(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef uint8_t scratch[24]
    cdef Span value
    cdef int64_t first = 0, last = -1, total
    cdef bint in_bits = False
    if s.argc == 3 or s.argc > 5:
        return s.reply_syntax_error()
    if s.argc > 3 and not (s.int64_at(2, &first) and s.int64_at(3, &last)):
        return 0
    if s.argc == 5 and not _unit(s, 4, &in_bits):
        return 0
    entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_STRING):
        return 0
    if last < first < 0:
        return s.reply_int64(0)
    value = entry_string(entry, scratch)
    total = <int64_t> value.len_bytes * 8 if in_bits else value.len_bytes  # below 2**35
    if not _clip(&first, &last, total):
        return s.reply_int64(0)
    if not in_bits:
        first *= 8
        last = last * 8 + 7
    return s.reply_int64(_count(value, first, last))


cdef int _bitpos(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef int64_t bit = 0, first = 0, last = -1, total, position
    cdef Entry *entry
    cdef uint8_t scratch[24]
    cdef Span value
    cdef bint in_bits = False
    if not s.int64_at(2, &bit):
        return 0
    if bit != 0 and bit != 1:
        return s.reply_error("ERR The bit argument must be 1 or 0.")
    if s.argc > 6:
        return s.reply_syntax_error()
    if s.argc > 3 and not s.int64_at(3, &first):
        return 0
    if s.argc == 6 and not _unit(s, 5, &in_bits):
        return 0
    if s.argc > 4 and not s.int64_at(4, &last):
        return 0
    entry = read_key(s, &key)
    if entry == NULL:  # a missing key counts as an endless string of zeros
        return s.reply_int64(-1 if bit else 0)
    if not check_type(s, entry, TYPE_STRING):
        return 0
    value = entry_string(entry, scratch)
    total = <int64_t> value.len_bytes * 8 if in_bits else value.len_bytes
    if not _clip(&first, &last, total):
        return s.reply_int64(-1)
    if not in_bits:
        first *= 8
        last = last * 8 + 7
    position = _search(value, first, last, bit)
    # Without an explicit end, the range continues past the value, where all bits are 0.
    if position < 0 and bit == 0 and s.argc < 5:
        position = last + 1
    return s.reply_int64(position)


# --- combining whole values ------------------------------------------------------------------------------

cdef struct Operand:
    Span value  # may point into `digits`
    Entry *entry  # NULL: a missing key, which counts as an empty string
    uint8_t digits[24]


cdef int _bitop(Session s) except -1:
    cdef int how, count
    cdef Operand *operands
    cdef Buf folded[2]
    if span_is(s.argv[1], "AND"):
        how = OP_AND
    elif span_is(s.argv[1], "OR"):
        how = OP_OR
    elif span_is(s.argv[1], "XOR"):
        how = OP_XOR
    elif span_is(s.argv[1], "NOT"):
        how = OP_NOT
    elif span_is(s.argv[1], "ONE"):
        how = OP_ONE
    elif span_is(s.argv[1], "DIFF"):
        how = OP_DIFF
    elif span_is(s.argv[1], "DIFF1"):
        how = OP_DIFF1
    elif span_is(s.argv[1], "ANDOR"):
        how = OP_ANDOR
    else:
        return s.reply_syntax_error()
    if how == OP_NOT and s.argc != 4:
        return s.reply_error("ERR BITOP NOT must be called with a single source key.")
    if how >= OP_DIFF and s.argc < 5:
        return s.reply_error_bytes(b"ERR BITOP %b must be called with at least two source keys." % span_bytes(s.argv[1]).upper())
    operands = <Operand *> malloc(<size_t> (s.argc - 3) * sizeof(Operand))
    if operands == NULL:
        raise MemoryError(f"no memory for {s.argc - 3} operands")
    memset(folded, 0, sizeof(folded))
    try:
        if s.argc > 5 and (s.keyspace.tier is not None or s.keyspace.compressor is not None):
            count = _fold_operands(s, how, operands, folded)
        else:
            count = _read_operands(s, operands)
        return _bitop_over(s, how, operands, count) if count > 0 else 0
    finally:
        free(operands)
        buf_free(&folded[0])
        buf_free(&folded[1])


cdef bint _read_operand(Session s, Key *key, Operand *operand) except -1:
    operand.entry = read_key(s, key)
    if not check_type(s, operand.entry, TYPE_STRING):
        return False
    operand.value = span_of(NULL, 0) if operand.entry == NULL else entry_string(operand.entry, operand.digits)
    return True


# These two return the number of operands, or 0 after an error reply.
cdef int _read_operands(Session s, Operand *operands) except -1:
    cdef Key key
    cdef int index
    for index in range(3, s.argc):
        key = s.key_at(index)
        if not _read_operand(s, &key, &operands[index - 3]):
            return 0
    return s.argc - 3


# With tiering or compression, the operands may not fit into RAM together. This reads one at a time, and leaves at most two with the
# same result:
#
#     AND, OR, XOR          all of them combined. The target stays an operand of its own, because it is changed in place
#     DIFF, DIFF1, ANDOR    the first, and the OR of the others
#     ONE                   the bits that any has, and those that several have
cdef int _fold_operands(Session s, int how, Operand *operands, Buf *folded) except -1:
    cdef int index, count = 0, folded_count = 0
    cdef uint8_t digits[24]
    cdef Entry *entry
    cdef Entry *copy
    cdef Span value
    cdef Key key
    for index in range(3, s.argc):
        key = s.key_at(index)
        if how < OP_ONE and span_equal(key.name, s.argv[2]):
            if not _read_operand(s, &key, &operands[count]):
                return 0
            count += 1
            continue
        entry = s.keyspace.read_briefly(s.database, &key, not s.no_touch, &copy)
        try:
            if not check_type(s, entry, TYPE_STRING):
                return 0
            value = span_of(NULL, 0) if entry == NULL else entry_string(entry, digits)
            if how == OP_ONE:
                _fold_repeated(&folded[1], &folded[0], value)
            _fold(how if how < OP_ONE and folded_count > 0 else OP_OR, &folded[how > OP_ONE and folded_count > 0], value)
            folded_count += 1
        finally:
            if copy != NULL:
                s.keyspace.free_copy(copy)
    for index in range(min(folded_count, 1 if how < OP_ONE else 2)):
        operands[count].entry, operands[count].value = NULL, span_of(folded[index].data, folded[index].used_bytes)
        count += 1
    return count


cdef int _pad(Buf *buffer, Py_ssize_t len_bytes) except -1:
    if len_bytes > buffer.used_bytes:
        buf_reserve(buffer, len_bytes - buffer.used_bytes)
        zero_long(buffer.data + buffer.used_bytes, <size_t> (len_bytes - buffer.used_bytes))
        buffer.used_bytes = len_bytes
    return 0


cdef int _fold(int how, Buf *into, Span value) except -1:
    cdef Py_ssize_t at = 0
    cdef Span piece
    _pad(into, value.len_bytes)
    while at < value.len_bytes:
        piece = part_of(value, at, PIECE_BYTES)
        checkpoint_quietly(piece.len_bytes // 4)
        bits_combine(how, into.data + at, into.data + at, piece.at, <size_t> piece.len_bytes)
        at += piece.len_bytes
    if how == OP_AND and into.used_bytes > at:
        zero_long(into.data + at, <size_t> (into.used_bytes - at))
    return 0


# Adds the bits that `value` and `seen` have in common.
cdef int _fold_repeated(Buf *into, const Buf *seen, Span value) except -1:
    cdef uint8_t common[BLOCK_BYTES]
    cdef Py_ssize_t at = 0, size, len_bytes = min(value.len_bytes, seen.used_bytes)
    _pad(into, len_bytes)
    while at < len_bytes:
        size = min(<Py_ssize_t> BLOCK_BYTES, len_bytes - at)
        checkpoint_quietly(size // 4)
        bits_combine(OP_AND, common, seen.data + at, value.at + at, <size_t> size)
        bits_combine(OP_OR, into.data + at, into.data + at, common, <size_t> size)
        at += size
    return 0


cdef int _bitop_over(Session s, int how, Operand *operands, int count) except -1:
    cdef Key target = s.key_at(2)
    cdef Entry *old
    cdef Entry *result
    cdef Py_ssize_t longest = 0
    cdef bint in_place = False
    cdef int index
    for index in range(count):
        longest = max(longest, operands[index].value.len_bytes)
    # This lookup may delete an expired target. That cannot be one of the operands, which were just found to be live.
    old = s.keyspace.find(s.database, &target)
    if longest == 0:
        if s.keyspace.remove(s.database, &target):
            s.changed(1)
            if how >= OP_ONE:
                effect_delete(s, target.name)
        return s.reply_int64(0)
    if how >= OP_ONE:
        return _store_as_set(s, &target, how, operands, count, longest)
    for index in range(count):
        in_place = in_place or (old != NULL and operands[index].entry == old)
    if in_place:
        # The target is also an operand. Grow it in place; the zero padding does not change the result.
        result = s.keyspace.resize_string(s.database, &target, old, longest)  # first, because it may be refused
        if entry_expiry_ms(result) != EXPIRY_NONE:
            result = s.keyspace.set_expiry(s.database, &target, result, EXPIRY_NONE)
        for index in range(count):
            if operands[index].entry == old:
                operands[index].value = span_of(entry_mutable_bytes(result), longest)
    elif (
        old != NULL
        and entry_type(old) == TYPE_STRING
        and (entry_encoding(old) == ENCODING_RAW or (entry_encoding(old) == ENCODING_LARGE and entry_value(old).pins == 0))
        and not old.flags & (ENTRY_HAS_EXPIRY | ENTRY_TAGGED)
        and not has_notes(old)
        and entry_string(old, NULL).len_bytes == longest
    ):
        # Reuse an old value of the same size: its pages are already mapped, while new memory would cause page faults.
        # A replica may not reuse its copy, so the value must have nothing that a replacement would drop.
        result = s.keyspace.resize_string(s.database, &target, old, longest)
    else:
        result = s.keyspace.put_blank(s.database, &target, longest)
    _combine(how, operands, count, entry_mutable_bytes(result), longest, in_place)
    s.changed(1)
    return s.reply_int64(longest)


# Older replicas do not know ONE, DIFF, DIFF1 and ANDOR, so they receive the result as a SET. The target is replaced here
# too, never edited, so that both sides drop its tags and memcached flags.
cdef int _store_as_set(Session s, Key *target, int how, const Operand *operands, int count, Py_ssize_t len_bytes) except -1:
    cdef uint8_t *result = <uint8_t *> malloc(<size_t> len_bytes)
    cdef Py_ssize_t at = 0
    if result == NULL:
        raise MemoryError(f"no memory for a result of {len_bytes} bytes")
    try:
        while at < len_bytes:
            _select_block(how, operands, count, result + at, at, min(<Py_ssize_t> BLOCK_BYTES, len_bytes - at))
            at += BLOCK_BYTES
        copy_long(entry_mutable_bytes(s.keyspace.put_blank(s.database, target, len_bytes)), result, <size_t> len_bytes)
        s.changed(1)
        s.effect(3)
        s.effect_arg_word("SET")
        s.effect_arg(target.name)
        s.effect_arg(span_of(result, len_bytes))
    finally:
        free(result)
    return s.reply_int64(len_bytes)


# Writes `size` bytes of the result of ONE, DIFF, DIFF1 or ANDOR, starting at byte `at` of the operands.
cdef void _select_block(int how, const Operand *operands, int count, uint8_t *into, Py_ssize_t at, Py_ssize_t size) noexcept nogil:
    cdef uint8_t mask[BLOCK_BYTES]  # ONE: the bits set in more than one operand; otherwise the first operand
    cdef uint8_t common[BLOCK_BYTES]
    cdef Span part
    cdef int index
    memset(into, 0, <size_t> size)
    memset(mask, 0, <size_t> size)
    for index in range(count):
        checkpoint_quietly(size // 4)
        part = part_of(operands[index].value, at, size)
        if how == OP_ONE:
            bits_combine(OP_AND, common, into, part.at, <size_t> part.len_bytes)
            bits_combine(OP_OR, mask, mask, common, <size_t> part.len_bytes)
        elif index == 0:
            bits_combine(OP_OR, mask, mask, part.at, <size_t> part.len_bytes)
            continue
        bits_combine(OP_OR, into, into, part.at, <size_t> part.len_bytes)
    if how == OP_DIFF:
        bits_invert(into, into, <size_t> size)
    elif how != OP_ANDOR:
        bits_invert(mask, mask, <size_t> size)
    bits_combine(OP_AND, into, into, mask, <size_t> size)


# Writes len_bytes of the result, padding shorter operands with zeros. If the result is also an operand (`in_place`), each block
# is computed in a scratch buffer first, because that operand's block may still have to be read.
cdef void _combine(
    int how, const Operand *operands, int count, uint8_t *into, Py_ssize_t len_bytes, bint in_place
) noexcept nogil:
    cdef uint8_t beside[BLOCK_BYTES]
    cdef uint8_t *work
    cdef Span left, right
    cdef Py_ssize_t at = 0, size, done
    cdef int index
    while at < len_bytes:
        size = min(<Py_ssize_t> BLOCK_BYTES, len_bytes - at)
        checkpoint_quietly(size // 4)
        if in_place:
            work = beside
        else:
            work = into + at
        left = part_of(operands[0].value, at, size)
        if how == OP_NOT:  # NOT has one operand, which is as long as the result
            bits_invert(work, left.at, <size_t> left.len_bytes)
            done = left.len_bytes
        elif count == 1:
            if left.len_bytes > 0:
                memcpy(work, left.at, <size_t> left.len_bytes)
            done = left.len_bytes
        else:
            right = part_of(operands[1].value, at, size)
            if right.len_bytes > left.len_bytes:
                left, right = right, left
            done = right.len_bytes
            bits_combine(how, work, left.at, right.at, <size_t> done)
            if how != OP_AND and left.len_bytes > done:
                memcpy(work + done, left.at + done, <size_t> (left.len_bytes - done))
                done = left.len_bytes
        memset(work + done, 0, <size_t> (size - done))
        for index in range(2, count):
            checkpoint_quietly(size // 8)
            right = part_of(operands[index].value, at, size)
            bits_combine(how, work, work, right.at, <size_t> right.len_bytes)
            if how == OP_AND:
                memset(work + right.len_bytes, 0, <size_t> (size - right.len_bytes))
        if in_place:
            memcpy(into + at, beside, <size_t> size)
        at += size


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"setbit", <void *> _setbit)
    registry.add_compiled(b"getbit", <void *> _getbit)
    registry.add_compiled(b"bitcount", <void *> _bitcount)
    registry.add_compiled(b"bitpos", <void *> _bitpos)
    registry.add_compiled(b"bitop", <void *> _bitop)
