"""The places of some keys of one database: a hash set of locators, with linear probing.

A locator holds no pointer, so entries and tables may move. The order of the set says nothing about a key's slot or use, so
neighbours make a fair sample.
"""

from libc.stdlib cimport calloc, free

cdef enum:
    ROOM_MIN = 16


cdef inline uint64_t _home(const KeySet *keys, uint64_t locator) noexcept:
    return ((locator * 0x9E3779B97F4A7C15ULL) >> 32) * keys.room >> 32


cdef inline uint64_t _after(const KeySet *keys, uint64_t at) noexcept:
    return at + 1 if at + 1 < keys.room else 0


# The place of the locator, or the free place where it belongs.
cdef inline uint64_t _find(const KeySet *keys, uint64_t locator) noexcept:
    cdef uint64_t at = _home(keys, locator)
    while keys.locators[at] != 0 and keys.locators[at] != locator:
        at = _after(keys, at)
    return at


cdef bint key_set_resize(KeySet *keys, int64_t count) noexcept:
    cdef KeySet fresh = KeySet(NULL, <uint64_t> max(count, keys.count) * 7 // 4 + ROOM_MIN, 0, keys.count)
    cdef uint64_t at
    fresh.locators = <uint64_t *> calloc(fresh.room, sizeof(uint64_t))
    if fresh.locators == NULL:
        return False
    for at in range(keys.room):
        if keys.locators[at] != 0:
            fresh.locators[_find(&fresh, keys.locators[at])] = keys.locators[at]
    if keys.room > 0:
        fresh.hand = keys.hand * fresh.room // keys.room
    free(keys.locators)
    keys[0] = fresh
    return True


cdef void key_set_free(KeySet *keys) noexcept:
    free(keys.locators)
    keys[0] = KeySet(NULL, 0, 0, 0)


cdef void key_set_add(KeySet *keys, uint64_t locator) noexcept:
    cdef uint64_t at
    if <uint64_t> keys.count * 4 >= keys.room * 3 and not key_set_resize(keys, keys.count):
        return
    at = _find(keys, locator)
    keys.count += keys.locators[at] == 0
    keys.locators[at] = locator


cdef void key_set_remove(KeySet *keys, uint64_t locator) noexcept:
    cdef uint64_t gap = _find(keys, locator), at = _after(keys, gap)
    if keys.locators[gap] == 0:
        return
    # A later key moves into the gap, unless its home lies between the two. The differences wrap around, as the probing does.
    while keys.locators[at] != 0:
        if at - _home(keys, keys.locators[at]) >= at - gap:
            keys.locators[gap] = keys.locators[at]
            gap = at
        at = _after(keys, at)
    keys.locators[gap] = 0
    keys.count -= 1
    if <uint64_t> keys.count * 8 + ROOM_MIN < keys.room:
        key_set_resize(keys, keys.count)
