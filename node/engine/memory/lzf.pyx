"""LZF: runs of plain bytes and copies of what came before.

    000LLLLL  then L+1 bytes                   plain bytes
    LLLooooo  oooooooo                         copy L+2 bytes from o+1 bytes back, L in 1..6
    111ooooo  LLLLLLLL  oooooooo               copy L+9 bytes from o+1 bytes back

A copy may overlap itself (o+1 < length). It then repeats a pattern.
"""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.memory.checkpoints cimport checkpoint_quietly

cdef extern from *:
    int __builtin_ctzll(unsigned long long word) nogil

cdef enum:
    SEEN_BITS = 13
    BACK_MAX = 8192
    COPY_MAX = 264
    RUN_MAX = 32
    SKIP_SHIFT = 5  # after each 32 bytes without a match, the search skips one more byte at a time
    SKIP_MAX = 6


# A copy of a fixed size is a few instructions, and no call. So it copies a longest run, where both sides have room for that.
cdef inline void _copy_run(uint8_t *to, const uint8_t *source, Py_ssize_t length, Py_ssize_t room_bytes) noexcept nogil:
    if room_bytes >= RUN_MAX:
        memcpy(to, source, RUN_MAX)
    else:
        memcpy(to, source, <size_t> length)


cdef bint lzf_unpack(
    const uint8_t *packed, Py_ssize_t packed_bytes, uint8_t *plain, Py_ssize_t plain_bytes
) noexcept nogil:
    cdef Py_ssize_t at = 0
    cdef Py_ssize_t written = 0
    cdef Py_ssize_t length
    cdef Py_ssize_t back
    cdef Py_ssize_t counted = 0
    cdef uint8_t control
    while at < packed_bytes:
        if written - counted > LZF_PACK_MAX:
            checkpoint_quietly(2 * (written - counted))
            counted = written
        control = packed[at]
        at += 1
        if control < 32:
            length = control + 1
            if length > packed_bytes - at or length > plain_bytes - written:
                return False
            _copy_run(plain + written, packed + at, length, min(packed_bytes - at, plain_bytes - written))
            at += length
            written += length
            continue
        length = control >> 5
        if length == 7:
            if at >= packed_bytes:
                return False
            length += packed[at]
            at += 1
        length += 2
        if at >= packed_bytes:
            return False
        back = ((<Py_ssize_t> (control & 31)) << 8) + packed[at] + 1
        at += 1
        if back > written or length > plain_bytes - written:
            return False
        while length > back:  # each copy of the pattern doubles the part that the next one can take
            memcpy(plain + written, plain + written - back, <size_t> back)
            written += back
            length -= back
            back *= 2
        memcpy(plain + written, plain + written - back, <size_t> length)
        written += length
    return written == plain_bytes


# The last position of three bytes with this hash. Never cleared, because each candidate is verified against the input.
cdef uint16_t _seen[1 << SEEN_BITS]


# Writes literal bytes in runs. Returns the new output length, or 0 if they do not fit.
cdef Py_ssize_t _put_plain(
    const uint8_t *plain, Py_ssize_t length, uint8_t *packed, Py_ssize_t used, Py_ssize_t room_bytes
) noexcept:
    cdef Py_ssize_t run
    if used + length + (length + RUN_MAX - 1) // RUN_MAX > room_bytes:
        return 0
    while length > 0:
        run = min(length, <Py_ssize_t> RUN_MAX)
        packed[used] = <uint8_t> (run - 1)
        _copy_run(packed + used + 1, plain, run, length)
        used += 1 + run
        plain += run
        length -= run
    return used


# Reads four bytes. Like the rest of the engine, it assumes a little-endian machine.
cdef inline uint32_t _three_at(const uint8_t *at) noexcept:
    cdef uint32_t four
    memcpy(&four, at, 4)
    return four & 0xFFFFFF


# How many bytes are equal, up to `most`. The first three are known to be.
cdef inline Py_ssize_t _match_length(const uint8_t *earlier, const uint8_t *later, Py_ssize_t most) noexcept:
    cdef Py_ssize_t length = 3
    cdef uint64_t one, other
    while length + 8 <= most:
        memcpy(&one, earlier + length, 8)
        memcpy(&other, later + length, 8)
        if one != other:
            return length + (__builtin_ctzll(one ^ other) >> 3)
        length += 8

    while length < most and earlier[length] == later[length]:
        length += 1
    return length


cdef Py_ssize_t lzf_pack(
    const uint8_t *plain, Py_ssize_t plain_bytes, uint8_t *packed, Py_ssize_t room_bytes
) noexcept:
    cdef Py_ssize_t at = 0
    cdef Py_ssize_t plain_from = 0
    cdef Py_ssize_t used = 0
    cdef Py_ssize_t before, length, back
    cdef uint32_t three, place
    if plain_bytes > LZF_PACK_MAX:
        return 0
    while at + 3 < plain_bytes:
        three = _three_at(plain + at)
        place = (three * <uint32_t> 2654435761) >> (32 - SEEN_BITS)
        before = _seen[place]
        _seen[place] = <uint16_t> at
        back = at - before - 1
        # In data that does not compress, the processor cannot predict whether a position is in reach. So a position
        # out of reach becomes the first one without a branch, and the bytes are compared first.
        before &= -<Py_ssize_t> (<size_t> back < BACK_MAX)
        if _three_at(plain + before) != three or <size_t> back >= BACK_MAX:
            at += 1 + min((at - plain_from) >> SKIP_SHIFT, <Py_ssize_t> SKIP_MAX)
            continue
        length = _match_length(plain + before, plain + at, min(plain_bytes - at, <Py_ssize_t> COPY_MAX))
        if at > plain_from:
            used = _put_plain(plain + plain_from, at - plain_from, packed, used, room_bytes)
            if used == 0:
                return 0
        if used + 3 > room_bytes:
            return 0
        if length < 9:
            packed[used] = <uint8_t> (((length - 2) << 5) | (back >> 8))
        else:
            packed[used] = <uint8_t> ((7 << 5) | (back >> 8))
            used += 1
            packed[used] = <uint8_t> (length - 9)
        packed[used + 1] = <uint8_t> back
        used += 2
        at += length
        plain_from = at
    if plain_from < plain_bytes:
        used = _put_plain(plain + plain_from, plain_bytes - plain_from, packed, used, room_bytes)
    return used


def pack(bytes plain not None):
    cdef Py_ssize_t plain_bytes = len(plain)
    cdef bytes packed = PyBytes_FromStringAndSize(NULL, plain_bytes)
    used = lzf_pack(
        <const uint8_t *> PyBytes_AS_STRING(plain), plain_bytes, <uint8_t *> PyBytes_AS_STRING(packed), plain_bytes
    )
    return packed[:used]


def unpack(packed not None, Py_ssize_t plain_bytes):
    cdef Py_buffer view
    cdef bytes plain
    cdef bint good
    PyObject_GetBuffer(packed, &view, PyBUF_SIMPLE)
    try:
        if plain_bytes < 0 or plain_bytes > view.len * LZF_GROWTH_MAX:
            raise ValueError(f"{view.len} bytes of LZF cannot become {plain_bytes}")
        plain = PyBytes_FromStringAndSize(NULL, plain_bytes)
        good = lzf_unpack(
            <const uint8_t *> view.buf, view.len, <uint8_t *> PyBytes_AS_STRING(plain), plain_bytes
        )
        if not good:
            raise ValueError(f"{view.len} bytes are not the LZF form of {plain_bytes} bytes")
        return plain
    finally:
        PyBuffer_Release(&view)
