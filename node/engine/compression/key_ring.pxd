# The last keys that were added, each once, from the oldest to the newest. A zeroed ring is empty.
#
# It may lose a key: the oldest when it is full, and one whose place in the index another key takes. `lost_bytes` counts those.
from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

cdef enum:
    RING_KEYS = 1024
    RING_INDEX_KEYS = 8192

# It holds no pointer, so it may outlive its key.
cdef struct Noted:
    uint64_t hash
    int place  # in Keyspace.databases
    uint32_t slot
    int64_t len_bytes  # 0: there is no key here

cdef struct KeyRing:
    uint32_t first
    uint32_t end
    int64_t len_bytes  # of all its keys
    int64_t lost_bytes
    Noted keys[RING_KEYS]
    uint16_t index[RING_INDEX_KEYS]  # by the hash: where in `keys` it may be


cdef inline bint is_noted(const Noted *noted, int place, uint64_t hash) noexcept:
    return noted.hash == hash and noted.place == place and noted.len_bytes > 0


cdef inline Noted *ring_find(KeyRing *ring, int place, uint64_t hash) noexcept:
    cdef Noted *noted = &ring.keys[ring.index[hash % RING_INDEX_KEYS]]
    return noted if is_noted(noted, place, hash) else NULL


cdef inline void ring_remove(KeyRing *ring, Noted *noted) noexcept:
    ring.len_bytes -= noted.len_bytes
    noted.len_bytes = 0


cdef inline void _ring_lose(KeyRing *ring, Noted *noted) noexcept:
    ring.lost_bytes += noted.len_bytes
    ring_remove(ring, noted)


# A key that it has already keeps its turn.
cdef inline void ring_add(KeyRing *ring, Noted added) noexcept:
    cdef uint16_t *at = &ring.index[added.hash % RING_INDEX_KEYS]
    cdef Noted *noted = &ring.keys[at[0]]
    if not is_noted(noted, added.place, added.hash):
        if noted.hash % RING_INDEX_KEYS == added.hash % RING_INDEX_KEYS:
            _ring_lose(ring, noted)
        at[0] = ring.end % RING_KEYS
        noted = &ring.keys[at[0]]
        _ring_lose(ring, noted)
        ring.first += <uint32_t> (ring.end - ring.first) == RING_KEYS
        ring.end += 1
    ring.len_bytes += added.len_bytes - noted.len_bytes
    noted[0] = added


# Takes out the oldest key. There must be one.
cdef inline Noted ring_take(KeyRing *ring) noexcept:
    cdef Noted oldest
    while ring.keys[ring.first % RING_KEYS].len_bytes == 0:
        ring.first += 1
    oldest = ring.keys[ring.first % RING_KEYS]
    ring_remove(ring, &ring.keys[ring.first % RING_KEYS])
    return oldest
