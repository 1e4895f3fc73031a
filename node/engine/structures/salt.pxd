# Each large collection mixes a salt into the hash key, so that no two have the same order. Otherwise, members copied from one
# collection to another would arrive in hash order, and would all pile up at one end of the growing table.
from libc.stdint cimport uint32_t

from node.engine.memory.hashing cimport HashKey


cdef inline HashKey salted(HashKey key, uint32_t salt) noexcept nogil:
    key.first ^= salt * 0x9E3779B97F4A7C15ULL
    return key
