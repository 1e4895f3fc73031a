# The places of some keys of one database. See key_set.pyx.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.memory.hashing cimport SLOT_COUNT

cdef struct KeySet:
    uint64_t *locators  # owned; 0: free. NULL: there is no set
    uint64_t room
    uint64_t hand
    int64_t count


# A key's hash, with the slot in bits that its table does not use. It is never 0.
cdef inline uint64_t locator_of(uint64_t hash, uint32_t slot) noexcept:
    return hash & ~<uint64_t> (SLOT_COUNT - 1) | SLOT_COUNT | slot


cdef bint key_set_resize(KeySet *keys, int64_t count) noexcept  # gives it room for about `count` keys. 0: no memory
cdef void key_set_free(KeySet *keys) noexcept
cdef void key_set_add(KeySet *keys, uint64_t locator) noexcept  # without memory, the key is left out
cdef void key_set_remove(KeySet *keys, uint64_t locator) noexcept


# Goes round the keys. There must be one.
cdef inline uint64_t key_set_next(KeySet *keys) noexcept:
    while True:
        keys.hand = keys.hand + 1 if keys.hand + 1 < keys.room else 0
        if keys.locators[keys.hand] != 0:
            return keys.locators[keys.hand]
