# Counts and finds the keys of a FlushScope by the counters of a node database, without reading a key.
from libc.stdint cimport int64_t, uint32_t

from node.engine.structures.database cimport Database, Part


cdef class ScopeCounts:
    cdef bint spares
    cdef int _only  # the scope's whole database, if it consists of one; otherwise NO_DATABASE
    cdef bytes _is_named  # a byte for each number: whether it is in FlushScope.wholes

    cdef int64_t in_database(self, Database *database) noexcept
    cdef int64_t in_slot(self, Database *database, uint32_t slot) noexcept
    cdef void in_groups(self, Database *database, int64_t *counts) noexcept  # fills GROUP_COUNT counts
    cdef uint32_t next_slot(self, Database *database, uint32_t slot) noexcept  # the first from there on with a key, or SLOT_COUNT
    # The part whose neighbours are exactly the slot's keys of this scope; NULL if there is none.
    cdef Part *lister(self, Database *database, uint32_t slot) noexcept


cdef ScopeCounts counts_of(object scope)
