# Readers for the encodings of small collections in Redis's RDB files: listpack, ziplist and intset.
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.memory.run cimport Item, run_next
from node.engine.memory.span cimport Span

cdef enum:
    PACKED_LISTPACK = 0
    PACKED_ZIPLIST = 1
    PACKED_INTSET = 2

cdef struct Packed:
    int form
    const uint8_t *at
    const uint8_t *end  # just past the last element
    int width  # bytes per number in an intset

# 0: the blob is not valid in this encoding.
cdef bint packed_open(Packed *packed, int form, Span blob) noexcept nogil
# For a listpack or a ziplist. 1: an element was read; 0: the end was reached; -1: the data is corrupt.
cdef int packed_next(Packed *packed, Item *item) noexcept nogil
# Reads up to `most` numbers of an intset, and returns how many.
cdef Py_ssize_t packed_numbers(Packed *packed, int64_t *numbers, Py_ssize_t most) noexcept nogil


# packed_next for a listpack. It sets only the parts of the item that its kind has.
cdef inline int listpack_next(Packed *packed, Item *item) noexcept nogil:
    cdef const uint8_t *after
    cdef uint64_t element_bytes, back = 0
    cdef int _byte
    if packed.at == packed.end:
        return 0
    if packed.at[0] >= 0xF5:
        return -1
    after = run_next(packed.at, packed.end, item)
    if after == NULL:
        return -1

    # The back length: seven bits a byte, the highest first; all but the first byte have their top bit set.
    element_bytes = <uint64_t> (after - packed.at)
    # The value decides where it ends: some servers put a zero byte before 16,383, 2,097,151 and 268,435,455, and others do not.
    for _byte in range(min(packed.end - after, 5)):
        back = (back << 7) | (after[0] & 0x7F)
        after += 1
        if back == element_bytes:
            packed.at = after
            return 1
    return -1
