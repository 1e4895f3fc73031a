# Creates and changes a vector index.
#
# A function with `budget_ns` subtracts the estimated time of its work and returns soon after the budget reaches 0.
# It reads no clock. Any other call may come between two steps.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.memory.alloc cimport Heap
from node.engine.memory.moves cimport Mover
from node.engine.vectors.graph cimport StoredVector, VectorBacklog, VectorConfig, VectorIndex

# NULL: no memory. The caller has checked the ranges of `config`. `backlog` may be NULL.
cdef VectorIndex *vector_index_new(Heap *heap, const VectorConfig *config, VectorBacklog *backlog) noexcept nogil
# True: call again, and call nothing else. Open searches end with SEARCH_GONE. Reads no owner and no borrowed data.
cdef bint vector_index_free_some(VectorIndex *index, int64_t *budget_ns) noexcept nogil
# A copy with the same ids, owners and links, made at once. NULL: no memory.
cdef VectorIndex *vector_index_copy(const VectorIndex *index) noexcept nogil
# Moves the index and its vectors from id[0] on; its searches follow it. True: the budget is spent, call again.
cdef bint vector_index_compact(Mover *mover, VectorIndex **place, uint64_t *id) noexcept nogil
# used_bytes, counted the slow way.
cdef uint64_t vector_index_held_bytes(const VectorIndex *index) noexcept nogil
# The first broken invariant, or NULL. Slow.
cdef const char *vector_index_problem(const VectorIndex *index) noexcept nogil

# `floats` always means config.dimensions float32 values at any alignment. Refuse them unless they are finite.
cdef bint vector_is_finite(const void *floats, uint32_t dimensions) noexcept nogil
# Returns the id, or VECTOR_NONE without memory. Searches find the vector at once; vector_work links it later.
cdef uint32_t vector_add(VectorIndex *index, const void *floats, void *owner) noexcept nogil
# Keeps the id and the owner. Does not read the old borrowed data. An unchanged copied vector keeps its links.
cdef void vector_replace(VectorIndex *index, uint32_t id, const void *floats) noexcept nogil
# Frees the vector and links its neighbours to each other. Reads their borrowed data, but not its own.
cdef void vector_remove(VectorIndex *index, uint32_t id) noexcept nogil
# Borrowed floats have moved. Call this before any other use of the index.
cdef void vector_moved(VectorIndex *index, uint32_t id, const void *floats) noexcept nogil
# Writes the original floats, as far as the format has kept them.
cdef void vector_restore(const VectorIndex *index, uint32_t id, float *floats) noexcept nogil

# Links queued vectors. True: there are more. Without memory it spends the budget and leaves them queued.
cdef bint vector_work(VectorIndex *index, int64_t *budget_ns) noexcept nogil
# The same for all indexes of a backlog, in turn.
cdef bint vector_backlog_work(VectorBacklog *backlog, int64_t *budget_ns) noexcept nogil
# Moves the index to another backlog, or with NULL to none.
cdef void vector_index_use_backlog(VectorIndex *index, VectorBacklog *backlog) noexcept nogil
# True if the queue is long enough to slow searches down. A writer then pays for its write with a step of vector_work.
cdef bint vector_is_behind(const VectorIndex *index) noexcept nogil

# For loading. Any data is safe. `level` is at most VECTOR_LEVEL_MAX, or -1 for a random one. Returns as vector_add does.
cdef uint32_t vector_add_stored(VectorIndex *index, const StoredVector *stored, int level, void *owner) noexcept nogil
# Restores a saved link in both directions. A link in layer 0 takes both vectors off the queue. Any arguments are safe:
# it returns False for a link that exists, is impossible or has no room.
cdef bint vector_load_link(VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil
