"""SipHash-1-3 keyed by the process, and the CRC16 of Redis Cluster.

SipHash-1-3 (one compression round, three final ones) is what Rust and CPython use for their own tables:
no known way to make collisions without the key, at half the cost of 2-4. The rejected alternatives are
xxh3 and wyhash: two to three times as fast on 16 bytes (about 5 ns less), but published attacks find
collisions for keyed use.
"""

from libc.stdint cimport uint16_t
from libc.string cimport memchr, memcpy


cdef inline uint64_t _rotate(uint64_t word, int count) noexcept nogil:
    return (word << count) | (word >> (64 - count))


cdef HashKey hash_key_of(const uint8_t *key_bytes) noexcept nogil:
    cdef HashKey key
    memcpy(&key.first, key_bytes, 8)
    memcpy(&key.second, key_bytes + 8, 8)
    return key


cdef uint64_t hash_span(const HashKey *key, Span span) noexcept nogil:
    return _sip_hash[NoPrefix](key, span, NULL)


cdef uint64_t hash_length_and_span(const HashKey *key, Span span) noexcept nogil:
    return _sip_hash[uint64_t](key, span, <uint64_t> span.len_bytes)


# Eight bytes before the span, or nothing. Each type gets its own function, so keys pay for no branch.
ctypedef void *NoPrefix

ctypedef fused Prefix:
    uint64_t
    NoPrefix


cdef inline uint64_t _sip_hash(const HashKey *key, Span span, Prefix prefix) noexcept nogil:
    cdef uint64_t a = key.first ^ 0x736F6D6570736575ULL
    cdef uint64_t b = key.second ^ 0x646F72616E646F6DULL
    cdef uint64_t c = key.first ^ 0x6C7967656E657261ULL
    cdef uint64_t d = key.second ^ 0x7465646279746573ULL
    cdef const uint8_t *at = span.at
    cdef Py_ssize_t left = span.len_bytes
    cdef uint64_t word
    cdef int _round_index
    if Prefix is uint64_t:
        d ^= prefix
        a += b; b = _rotate(b, 13); b ^= a; a = _rotate(a, 32)
        c += d; d = _rotate(d, 16); d ^= c
        a += d; d = _rotate(d, 21); d ^= a
        c += b; b = _rotate(b, 17); b ^= c; c = _rotate(c, 32)
        a ^= prefix
        span.len_bytes += 8
    while left >= 8:
        memcpy(&word, at, 8)
        d ^= word
        a += b; b = _rotate(b, 13); b ^= a; a = _rotate(a, 32)
        c += d; d = _rotate(d, 16); d ^= c
        a += d; d = _rotate(d, 21); d ^= a
        c += b; b = _rotate(b, 17); b ^= c; c = _rotate(c, 32)
        a ^= word
        at += 8
        left -= 8
    word = 0
    if left > 0 and at != span.at:  # the last eight bytes, less those that are hashed already
        memcpy(&word, at + left - 8, 8)
        word >>= 64 - 8 * left
    else:
        while left > 0:
            left -= 1
            word = word << 8 | at[left]
    word |= (<uint64_t> span.len_bytes) << 56
    d ^= word
    a += b; b = _rotate(b, 13); b ^= a; a = _rotate(a, 32)
    c += d; d = _rotate(d, 16); d ^= c
    a += d; d = _rotate(d, 21); d ^= a
    c += b; b = _rotate(b, 17); b ^= c; c = _rotate(c, 32)
    a ^= word
    c ^= 0xFF
    for _round_index in range(3):
        a += b; b = _rotate(b, 13); b ^= a; a = _rotate(a, 32)
        c += d; d = _rotate(d, 16); d ^= c
        a += d; d = _rotate(d, 21); d ^= a
        c += b; b = _rotate(b, 17); b ^= c; c = _rotate(c, 32)
    return a ^ b ^ c ^ d


# CRC-16/XMODEM: polynomial 0x1021, start 0, not reflected. Row k holds the checksums of a byte followed by k zero bytes, so eight
# lookups run in parallel (16 bytes take about 10 ns instead of 30). Filled when the module is loaded.
cdef uint16_t[8][256] _crc_table


cdef int _fill_crc_table() noexcept:
    cdef uint32_t byte, value
    cdef int _bit, row
    for byte in range(256):
        value = byte << 8
        for _bit in range(8):
            value = (value << 1) ^ 0x1021 if value & 0x8000 else value << 1
        _crc_table[0][byte] = <uint16_t> (value & 0xFFFF)
    for row in range(1, 8):
        for byte in range(256):
            value = _crc_table[row - 1][byte]
            _crc_table[row][byte] = <uint16_t> (((value << 8) & 0xFFFF) ^ _crc_table[0][value >> 8])
    return 0


_fill_crc_table()


cdef uint32_t crc16(const uint8_t *at, Py_ssize_t len_bytes) noexcept nogil:
    cdef uint32_t value = 0
    cdef Py_ssize_t left = len_bytes
    while left >= 8:
        value = (
            _crc_table[7][(value >> 8) ^ at[0]] ^ _crc_table[6][(value & 0xFF) ^ at[1]]
            ^ _crc_table[5][at[2]] ^ _crc_table[4][at[3]] ^ _crc_table[3][at[4]]
            ^ _crc_table[2][at[5]] ^ _crc_table[1][at[6]] ^ _crc_table[0][at[7]]
        )
        at += 8
        left -= 8
    while left > 0:
        value = ((value << 8) & 0xFFFF) ^ _crc_table[0][(value >> 8) ^ at[0]]
        at += 1
        left -= 1
    return value


cdef uint32_t slot_of_span(Span name) noexcept nogil:
    cdef const uint8_t *opening
    cdef const uint8_t *closing
    if name.len_bytes > 2:
        opening = <const uint8_t *> memchr(name.at, 123, <size_t> name.len_bytes)
        if opening != NULL:
            closing = <const uint8_t *> memchr(opening + 1, 125, <size_t> (name.at + name.len_bytes - opening - 1))
            if closing != NULL and closing != opening + 1:
                return crc16(opening + 1, closing - opening - 1) & (SLOT_COUNT - 1)
    return crc16(name.at, name.len_bytes) & (SLOT_COUNT - 1)


def keyed_hash(hash_key: bytes, data: bytes) -> int:
    """SipHash-1-3 of `data` under a 16-byte key."""
    cdef HashKey key
    cdef Span span
    if len(hash_key) != 16:
        raise ValueError(f"hash key is {len(hash_key)} bytes, it must be 16")
    key = hash_key_of(hash_key)
    span.at = data
    span.len_bytes = len(data)
    return hash_span(&key, span)


def key_slot(name: bytes) -> int:
    """The cluster slot (0..16383) of a key, hash tags honoured."""
    cdef Span span
    span.at = name
    span.len_bytes = len(name)
    return slot_of_span(span)
