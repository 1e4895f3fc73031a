# Large collections, whatever their type.
from libc.stdint cimport int64_t, uint64_t

from node.engine.structures.object cimport Object
from node.engine.memory.table cimport Store
from node.engine.memory.moves cimport Mover, Progress

cdef int64_t object_count(Object *value) noexcept nogil
# Frees about budget[0] elements and takes what it did off the budget; in the end the object itself. 1: there is more.
cdef bint object_free_some(Store *store, Object *value, int64_t *budget) noexcept nogil
# A second one like it; NULL: no memory.
cdef Object *object_copy(Store *store, Object *value) noexcept nogil
# What it really holds, counted the slow way (for the audit).
cdef uint64_t object_held_bytes(Store *store, Object *value) noexcept nogil
# Moves its blocks out of marked arenas; value[0] may change, its `used_bytes` do not. 1: the budget is spent, call again.
cdef bint object_compact(Store *store, Mover *mover, Object **value, Progress *progress) noexcept
