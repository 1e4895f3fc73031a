"""XXH3 with seed 0 and the default secret. Clients compute the 64-bit hash for IFDEQ, and Redis the 128-bit one for XADD IDMPAUTO.

Specification: https://github.com/Cyan4973/xxHash/blob/dev/doc/xxhash_spec.md
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.memory.checkpoints cimport checkpoint_quietly

cdef extern from "<endian.h>" nogil:
    uint32_t le32toh(uint32_t word)
    uint64_t le64toh(uint64_t word)

cdef extern from * nogil:
    """
    static inline uint64_t folded_product(uint64_t left, uint64_t right) {
        __uint128_t product = (__uint128_t) left * right;
        return (uint64_t) product ^ (uint64_t) (product >> 64);
    }
    """
    uint64_t folded_product(uint64_t left, uint64_t right)
    uint64_t __builtin_bswap64(uint64_t word)

cdef enum:
    STRIPE_BYTES = 64
    BLOCK_STRIPES = 16

cdef uint64_t PRIME32_1 = 0x9E3779B1ULL
cdef uint64_t PRIME32_2 = 0x85EBCA77ULL
cdef uint64_t PRIME32_3 = 0xC2B2AE3DULL
cdef uint64_t PRIME64_1 = 0x9E3779B185EBCA87ULL
cdef uint64_t PRIME64_2 = 0xC2B2AE3D27D4EB4FULL
cdef uint64_t PRIME64_3 = 0x165667B19E3779F9ULL
cdef uint64_t PRIME64_4 = 0x85EBCA77C2B2AE63ULL
cdef uint64_t PRIME64_5 = 0x27D4EB2F165667C5ULL
cdef uint64_t PRIME_MX1 = 0x165667919E3779F9ULL
cdef uint64_t PRIME_MX2 = 0x9FB21C651E98DF25ULL

cdef bytes _SECRET = bytes.fromhex(
    "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221"
    "b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8"
    "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb"
    "170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e"
)
cdef const uint8_t *SECRET = _SECRET


cdef inline uint64_t _read32(const uint8_t *at) noexcept nogil:
    cdef uint32_t word
    memcpy(&word, at, 4)
    return le32toh(word)


cdef inline uint64_t _read64(const uint8_t *at) noexcept nogil:
    cdef uint64_t word
    memcpy(&word, at, 8)
    return le64toh(word)


cdef inline uint64_t _secret_pair(int offset) noexcept nogil:
    return _read64(SECRET + offset) ^ _read64(SECRET + offset + 8)


cdef inline uint64_t _avalanche(uint64_t value) noexcept nogil:
    value = (value ^ value >> 37) * PRIME_MX1
    return value ^ value >> 32


cdef inline uint64_t _mix(const uint8_t *at, const uint8_t *secret) noexcept nogil:
    return folded_product(_read64(at) ^ _read64(secret), _read64(at + 8) ^ _read64(secret + 8))


cdef uint64_t _up_to_16(const uint8_t *at, uint64_t size) noexcept nogil:
    cdef uint64_t value, high
    if size > 8:
        value = _secret_pair(24) ^ _read64(at)
        high = _secret_pair(40) ^ _read64(at + size - 8)
        return _avalanche(size + __builtin_bswap64(value) + high + folded_product(value, high))
    if size > 3:
        value = _secret_pair(8) ^ (_read32(at) << 32 | _read32(at + size - 4))
        value = (value ^ (value << 49 | value >> 15) ^ (value << 24 | value >> 40)) * PRIME_MX2
        value = (value ^ ((value >> 35) + size)) * PRIME_MX2
        return value ^ value >> 28
    if size > 0:
        value = <uint64_t> at[size >> 1] << 24 | <uint64_t> at[0] << 16 | size << 8 | at[size - 1]
        value ^= _read32(SECRET) ^ _read32(SECRET + 4)
    else:
        value = _secret_pair(56)
    value = (value ^ value >> 33) * PRIME64_2
    value = (value ^ value >> 29) * PRIME64_3
    return value ^ value >> 32


cdef uint64_t _up_to_240(const uint8_t *at, uint64_t size) noexcept nogil:
    cdef uint64_t total = size * PRIME64_1, index
    if size <= 128:
        for index in range((size + 31) // 32):
            total += _mix(at + 16 * index, SECRET + 32 * index)
            total += _mix(at + size - 16 * (index + 1), SECRET + 32 * index + 16)
        return _avalanche(total)
    for index in range(8):
        total += _mix(at + 16 * index, SECRET + 16 * index)
    total = _avalanche(total)
    for index in range(8, size // 16):
        total += _mix(at + 16 * index, SECRET + 16 * (index - 8) + 3)
    return _avalanche(total + _mix(at + size - 16, SECRET + 119))


cdef inline void _add_stripe(uint64_t *lanes, const uint8_t *at, const uint8_t *secret) noexcept nogil:
    cdef uint64_t word
    cdef int lane
    for lane in range(8):
        word = _read64(at + 8 * lane)
        lanes[lane ^ 1] += word
        word ^= _read64(secret + 8 * lane)
        lanes[lane] += (word >> 32) * <uint32_t> word


cdef uint64_t _merge(const uint64_t *lanes, const uint8_t *secret, uint64_t total) noexcept nogil:
    cdef int lane
    for lane in range(0, 8, 2):
        total += folded_product(lanes[lane] ^ _read64(secret + 8 * lane), lanes[lane + 1] ^ _read64(secret + 8 + 8 * lane))
    return _avalanche(total)


# Returns the 64-bit hash, which is also the low half of the 128-bit one. `high` may be NULL.
cdef uint64_t _long(const uint8_t *at, uint64_t size, uint64_t *high, bint may_halt) noexcept nogil:
    cdef uint64_t[8] lanes = [PRIME32_3, PRIME64_1, PRIME64_2, PRIME64_3, PRIME64_4, PRIME32_2, PRIME64_5, PRIME32_1]
    cdef uint64_t stripe
    cdef int lane
    for stripe in range((size - 1) // STRIPE_BYTES):
        _add_stripe(lanes, at + STRIPE_BYTES * stripe, SECRET + 8 * (stripe % BLOCK_STRIPES))
        if stripe % BLOCK_STRIPES == BLOCK_STRIPES - 1:
            for lane in range(8):
                lanes[lane] = (lanes[lane] ^ lanes[lane] >> 47 ^ _read64(SECRET + 128 + 8 * lane)) * PRIME32_1
            if may_halt:
                checkpoint_quietly(STRIPE_BYTES * BLOCK_STRIPES // 4)
    _add_stripe(lanes, at + size - STRIPE_BYTES, SECRET + 121)
    if high != NULL:
        high[0] = _merge(lanes, SECRET + 117, ~(size * PRIME64_2))
    return _merge(lanes, SECRET + 11, size * PRIME64_1)


cdef uint64_t xxh3_64(Span data, bint may_halt=False) noexcept nogil:
    cdef uint64_t size = <uint64_t> data.len_bytes
    if size <= 16:
        return _up_to_16(data.at, size)
    return _up_to_240(data.at, size) if size <= 240 else _long(data.at, size, NULL, may_halt)


# --- 128 bits --------------------------------------------------------------------------------------------

cdef inline void _multiply(uint64_t left, uint64_t right, uint64_t *low, uint64_t *high) noexcept nogil:
    low[0] = left * right
    high[0] = folded_product(left, right) ^ low[0]


cdef void _wide_up_to_16(const uint8_t *at, uint64_t size, uint64_t *low, uint64_t *high) noexcept nogil:
    cdef uint64_t lower, upper, last
    if size <= 8:
        _multiply(_secret_pair(16) ^ (_read32(at + size - 4) << 32 | _read32(at)), PRIME64_1 + 4 * size, &lower, &upper)
        upper += lower << 1
        lower ^= upper >> 3
        lower = (lower ^ lower >> 35) * PRIME_MX2
        low[0] = lower ^ lower >> 28
        high[0] = _avalanche(upper)
        return
    last = _read64(at + size - 8)
    _multiply(_secret_pair(32) ^ _read64(at) ^ last, PRIME64_1, &lower, &upper)
    last ^= _secret_pair(48)
    upper += last + <uint32_t> last * (PRIME32_2 - 1)
    _multiply((lower + ((size - 1) << 54)) ^ __builtin_bswap64(upper), PRIME64_2, low, high)
    low[0] = _avalanche(low[0])
    high[0] = _avalanche(high[0] + upper * PRIME64_2)


cdef inline void _mix_two(uint64_t *sums, const uint8_t *one, const uint8_t *other, const uint8_t *secret) noexcept nogil:
    sums[0] = (sums[0] + _mix(one, secret)) ^ (_read64(other) + _read64(other + 8))
    sums[1] = (sums[1] + _mix(other, secret + 16)) ^ (_read64(one) + _read64(one + 8))


cdef void _wide_up_to_240(const uint8_t *at, uint64_t size, uint64_t *low, uint64_t *high) noexcept nogil:
    cdef uint64_t[2] sums = [size * PRIME64_1, 0]
    cdef int index
    if size <= 128:
        for index in range(<int> ((size - 1) // 32), -1, -1):
            _mix_two(sums, at + 16 * index, at + size - 16 * (index + 1), SECRET + 32 * index)
    else:
        for index in range(4):
            _mix_two(sums, at + 32 * index, at + 32 * index + 16, SECRET + 32 * index)
        sums[0] = _avalanche(sums[0])
        sums[1] = _avalanche(sums[1])
        for index in range(4, <int> (size // 32)):
            _mix_two(sums, at + 32 * index, at + 32 * index + 16, SECRET + 32 * (index - 4) + 3)
        _mix_two(sums, at + size - 16, at + size - 32, SECRET + 103)
    low[0] = _avalanche(sums[0] + sums[1])
    high[0] = 0 - _avalanche(sums[0] * PRIME64_1 + sums[1] * PRIME64_4 + size * PRIME64_2)


cdef void xxh3_128(Span data, uint64_t *low, uint64_t *high, bint may_halt) noexcept nogil:
    cdef uint64_t size = <uint64_t> data.len_bytes
    if size <= 16:
        _wide_up_to_16(data.at, size, low, high)
    elif size <= 240:
        _wide_up_to_240(data.at, size, low, high)
    else:
        low[0] = _long(data.at, size, high, may_halt)
