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
# Frees part of the index. True: call this again, and no other function. Open searches end with SEARCH_GONE.
# It reads neither the owners nor borrowed data.
cdef bint vector_index_free_some(VectorIndex *index, int64_t *budget_ns) noexcept nogil
# A copy with the same ids, owners and links, made at once. NULL: no memory.
cdef VectorIndex *vector_index_copy(const VectorIndex *index) noexcept nogil
# Compacts the index and its vectors, starting at id[0], and updates its open searches. True: the budget is spent, call again.
cdef bint vector_index_compact(Mover *mover, VectorIndex **place, uint64_t *id) noexcept nogil
# Recomputes used_bytes by visiting every block.
cdef uint64_t vector_index_held_bytes(const VectorIndex *index) noexcept nogil
# Describes the first broken invariant, or returns NULL. Slow.
cdef const char *vector_index_problem(const VectorIndex *index) noexcept nogil

# `floats` always means config.dimensions float32 values at any alignment. The caller must refuse values that are not finite.
cdef bint vector_is_finite(const void *floats, uint32_t dimensions) noexcept nogil
# Returns the id, or VECTOR_NONE without memory. Searches find the vector at once; vector_work links it later.
cdef uint32_t vector_add(VectorIndex *index, const void *floats, void *owner) noexcept nogil
# Keeps the id and the owner. Does not read the old borrowed data. If the index copies vectors, an unchanged one keeps its links.
cdef void vector_replace(VectorIndex *index, uint32_t id, const void *floats) noexcept nogil
# Frees the vector and links its neighbours to each other. Reads their borrowed data, but not its own.
cdef void vector_remove(VectorIndex *index, uint32_t id) noexcept nogil
# Reports the new address of a vector's borrowed floats. Call this after moving them, before any other use of the index.
cdef void vector_moved(VectorIndex *index, uint32_t id, const void *floats) noexcept nogil
# Reconstructs the original floats, to the precision that the format has kept.
cdef void vector_restore(const VectorIndex *index, uint32_t id, float *floats) noexcept nogil

# Links queued vectors. True: there are more. Without memory it spends the budget and leaves them queued.
cdef bint vector_work(VectorIndex *index, int64_t *budget_ns) noexcept nogil
# Runs vector_work on all indexes of a backlog, in turn.
cdef bint vector_backlog_work(VectorBacklog *backlog, int64_t *budget_ns) noexcept nogil
# Moves the index to another backlog, or with NULL to none.
cdef void vector_index_use_backlog(VectorIndex *index, VectorBacklog *backlog) noexcept nogil
# True if the link queue is long enough to slow searches down. A writer should then run one step of vector_work per write.
cdef bint vector_is_behind(const VectorIndex *index) noexcept nogil

# Like vector_add, for loading a stored vector. Any data is safe. `level` is at most VECTOR_LEVEL_MAX, or -1 for a random level.
cdef uint32_t vector_add_stored(VectorIndex *index, const StoredVector *stored, int level, void *owner) noexcept nogil
# Restores a saved link in both directions. A link in layer 0 takes both vectors off the queue. Any arguments are safe:
# it returns False for a link that exists, is impossible or has no room.
cdef bint vector_load_link(VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil
# Links vectors whose saved neighbours are missing with each other, as a removal does. Any ids are safe. It overwrites them.
cdef void vector_close_hole(VectorIndex *index, uint32_t *ids, uint32_t count, uint32_t layer, int64_t *budget_ns) noexcept nogil
