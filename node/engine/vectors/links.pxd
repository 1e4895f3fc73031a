# Private to this folder: index.pxd is the interface.
from libc.stdint cimport int64_t, uint32_t

from node.engine.vectors.graph cimport VectorIndex

# Both do nothing if the vector is already in that state.
cdef void enqueue(VectorIndex *index, uint32_t id) noexcept nogil
cdef void dequeue(VectorIndex *index, uint32_t id) noexcept nogil
# Does nothing if the queue is empty.
cdef void join_backlog(VectorIndex *index) noexcept nogil
# Abandons the linking in progress and removes the index from the backlog.
cdef void stop_linking(VectorIndex *index) noexcept nogil
cdef bint is_linked(const VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil
# Returns False if `a` and `b` are the same vector or already linked, or if either has its maximum of links.
cdef bint add_link(VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil
# Does one small step of linking. The queue must not be empty. False: no memory.
cdef bint link_some(VectorIndex *index, int64_t *budget_ns) noexcept nogil
# Links the former neighbours of a vector with each other. There is at least one, and all reach this layer.
cdef void link_neighbours(VectorIndex *index, const uint32_t *ids, uint32_t count, uint32_t layer) noexcept nogil
# Takes a vector out of the graph and the queue.
cdef void detach(VectorIndex *index, uint32_t id) noexcept nogil
