"""Readers for Redis's encodings of small collections in RDB files and DUMP payloads. The input is untrusted.

    listpack   u32 bytes, u16 elements | element, back length | ... | FF        heads as in run.pyx, except F5
    ziplist    u32 bytes, u32 tail, u16 entries | length before, head, data | ... | FF
    intset     u32 width (2, 4 or 8), u32 count | numbers, ascending

The counts in a header are not trusted. An element is returned only if all of its bytes lie inside the blob.

Source: https://github.com/antirez/listpack, https://rdb.fnordig.de/file_format.html
"""

from libc.stdint cimport uint32_t
from libc.string cimport memcpy

from node.engine.memory.run cimport RUN_INTEGER, RUN_TEXT
from node.engine.memory.span cimport span_of


cdef bint packed_open(Packed *packed, int form, Span blob) noexcept nogil:
    cdef uint32_t first, second
    packed.form = form
    packed.width = 0
    if form == PACKED_INTSET:
        if blob.len_bytes < 8:
            return False
        memcpy(&first, blob.at, 4)
        memcpy(&second, blob.at + 4, 4)
        if first != 2 and first != 4 and first != 8:
            return False
        if <uint64_t> first * second != <uint64_t> (blob.len_bytes - 8):
            return False
        packed.width = <int> first
        packed.at = blob.at + 8
        packed.end = blob.at + blob.len_bytes
        return True
    if blob.len_bytes < (7 if form == PACKED_LISTPACK else 11):
        return False
    memcpy(&first, blob.at, 4)
    if <uint64_t> first != <uint64_t> blob.len_bytes or blob.at[blob.len_bytes - 1] != 0xFF:
        return False
    packed.at = blob.at + (6 if form == PACKED_LISTPACK else 10)
    packed.end = blob.at + blob.len_bytes - 1
    return True


# Reads a little-endian integer of 1 to 8 bytes.
cdef inline int64_t _read_signed(const uint8_t *at, int width) noexcept nogil:
    cdef uint64_t bits = 0
    memcpy(&bits, at, width)
    return <int64_t> (bits << (64 - 8 * width)) >> (64 - 8 * width)


cdef int _ziplist_next(Packed *packed, Item *item) noexcept nogil:
    cdef const uint8_t *at = packed.at
    cdef Py_ssize_t room = packed.end - at
    cdef Py_ssize_t skip = 5 if at[0] == 0xFE else 1
    cdef uint64_t len_bytes = 0
    cdef int width
    cdef uint8_t head
    if at[0] == 0xFF or room <= skip:
        return -1
    at += skip
    room -= skip
    head = at[0]
    if head < 0xC0:
        if head < 0x40:
            len_bytes = head & 0x3F
            skip = 1
        elif head < 0x80:
            if room < 2:
                return -1
            len_bytes = (<uint64_t> (head & 0x3F) << 8) | at[1]
            skip = 2
        else:
            if room < 5:
                return -1
            len_bytes = (<uint64_t> at[1] << 24) | (<uint64_t> at[2] << 16) | (<uint64_t> at[3] << 8) | at[4]
            skip = 5
        if <uint64_t> (room - skip) < len_bytes:
            return -1
        item.kind = RUN_TEXT
        item.text = span_of(at + skip, <Py_ssize_t> len_bytes)
        packed.at = at + skip + len_bytes
        return 1
    item.kind = RUN_INTEGER
    if head >= 0xF1 and head <= 0xFD:
        item.integer = (head & 0x0F) - 1
        packed.at = at + 1
        return 1
    width = 2 if head == 0xC0 else 4 if head == 0xD0 else 8 if head == 0xE0 else 3 if head == 0xF0 else 1 if head == 0xFE else 0
    if width == 0 or room < 1 + width:
        return -1
    item.integer = _read_signed(at + 1, width)
    packed.at = at + 1 + width
    return 1


cdef int packed_next(Packed *packed, Item *item) noexcept nogil:
    item.real = 0
    item.integer = 0
    item.text = span_of(NULL, 0)
    if packed.at == packed.end:
        return 0
    return listpack_next(packed, item) if packed.form == PACKED_LISTPACK else _ziplist_next(packed, item)


cdef Py_ssize_t packed_numbers(Packed *packed, int64_t *numbers, Py_ssize_t most) noexcept nogil:
    cdef Py_ssize_t index, count = min(most, (packed.end - packed.at) // packed.width)
    cdef const uint8_t *at = packed.at
    if packed.width == 2:  # with a constant width, the copy is one instruction
        for index in range(count):
            numbers[index] = _read_signed(at + 2 * index, 2)
    elif packed.width == 4:
        for index in range(count):
            numbers[index] = _read_signed(at + 4 * index, 4)
    else:
        memcpy(numbers, at, <size_t> count * sizeof(int64_t))
    packed.at += count * packed.width
    return count
