from libc.stdint cimport int64_t

from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.table cimport Store
from node.engine.structures.large cimport object_free_some
from node.engine.structures.object cimport Object

cdef enum:
    FREED_TOGETHER = 1024


# Frees a result that no key owns. The background would not get to it before the whole script or transaction has ended.
cdef inline void free_temporary(Store *store, Object *value) noexcept:
    cdef int64_t budget = FREED_TOGETHER
    while object_free_some(store, value, &budget):
        checkpoint_quietly(FREED_TOGETHER * LOOKUP_WORK)
        budget = FREED_TOGETHER
