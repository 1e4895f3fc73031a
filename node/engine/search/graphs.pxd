# Saves and restores the HNSW graph of a vector field. See graphs.pyx.
from libc.stdint cimport int64_t, uint32_t

from node.engine.memory.buf cimport Buf
from node.engine.search.documents cimport Documents


# Appends the vectors from id[0] on, until `out` has `want_bytes`. 1: there are more.
cdef bint save_graph(Documents documents, int field, uint32_t *id, Buf *out, Py_ssize_t want_bytes) except -1


cdef class GraphLoader:
    cdef Documents documents  # None until the first step
    cdef int field
    cdef list pieces
    cdef Py_ssize_t piece
    cdef int phase
    cdef Buf known  # a Known for each saved id
    cdef Buf lost  # a LostLink for each missing end of a saved link
    cdef uint32_t unvisited_count  # the first so many of them may belong to holes that are still open
    cdef uint32_t layer  # of the hole that is being closed
    cdef Buf hole  # the saved ids of its missing vectors that are still to visit
    cdef Buf rim  # the saved ids of the vectors around it that are still to link
    cdef int64_t saved_count
    cdef int64_t found_count

    # Call it only while the documents are complete and current. 1: call it again.
    cdef bint load_some(self, Documents documents, int64_t *budget_ns) except -1
