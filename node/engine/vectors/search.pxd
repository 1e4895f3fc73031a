# A search for the nearest vectors, in steps. The index may change or be freed between two steps.
# Its working memory comes from malloc, so the caller must account for `vector_search_bytes`.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.vectors.graph cimport StoredVector, VectorIndex, VectorNode

cdef enum:
    SEARCH_GRAPH = 0  # approximate; exact for a FLAT or small index
    SEARCH_EXACT = 1  # compares all vectors

    SEARCH_DONE = 0
    SEARCH_MORE = 1
    SEARCH_NO_MEMORY = 2
    SEARCH_GONE = 3  # the index was freed

# True if the vector may be a result. It must not change the index.
ctypedef bint (*VectorFilter)(void *context, void *owner) noexcept nogil

cdef struct VectorQuery:
    uint32_t count  # the maximum number of results; memory grows only with the results found
    uint32_t ef  # candidates that the graph search keeps; more give a better recall
    uint32_t mode
    float distance_max  # inclusive. With a huge count this is a range search
    VectorFilter filter  # NULL: no filter
    void *context
    uint32_t filter_ns  # the estimated cost of one call of `filter`
    uint64_t visits_max  # a filtered graph search stops after following the links of so many vectors; 0: no limit

cdef struct VectorHit:
    float distance
    uint32_t id
    uint32_t stamp

cdef struct VectorHits:
    VectorHit *at
    uint32_t count
    uint32_t room

cdef struct VectorSearch:
    VectorHits hits  # after SEARCH_DONE: the results, nearest first
    VectorIndex *index  # NULL once the index is freed
    VectorQuery query
    # The rest is private to this folder.
    StoredVector target
    VectorHits frontier  # vectors whose links are still to follow, with negated distances
    VectorHits queued  # the best of the vectors that were not linked
    uint8_t *seen  # a bit for each id
    uint32_t id_limit
    uint32_t seen_count
    uint32_t phase
    uint32_t cursor
    uint32_t kept_count
    uint32_t layer
    uint32_t last_layer
    bint for_links
    bint stranded  # the graph led to too few vectors, so the others were scanned
    VectorHit start
    float bound  # a farther vector cannot enter `hits`
    uint64_t visits
    bint failed
    VectorSearch *next
    VectorSearch *previous


cdef inline int64_t vector_search_bytes(const VectorSearch *search) noexcept nogil:
    if search == NULL:
        return 0
    return <int64_t> ((<size_t> search.hits.room + search.frontier.room + search.queued.room) * sizeof(VectorHit) + search.id_limit // 8)


# A graph search without filter and limits. Change its fields as needed.
cdef VectorQuery vector_query(uint32_t count, uint32_t ef) noexcept nogil
# Both copy the query and the vector. NULL: no memory.
cdef VectorSearch *vector_search_new(VectorIndex *index, const VectorQuery *query, const void *floats) noexcept nogil
cdef VectorSearch *vector_search_near(VectorIndex *index, const VectorQuery *query, uint32_t id) noexcept nogil
# Returns SEARCH_DONE, SEARCH_MORE, SEARCH_NO_MEMORY or SEARCH_GONE. index.pxd explains the budget.
cdef int vector_search_step(VectorSearch *search, int64_t *budget_ns) noexcept nogil
# The owner of hits.at[rank]. NULL if the vector has been removed since: skip it.
cdef void *vector_search_owner(const VectorSearch *search, uint32_t rank) noexcept nogil
# The distance from the query to a vector that exists.
cdef float vector_search_distance(const VectorSearch *search, uint32_t id) noexcept nogil
# May be called at any time, even after the index was freed. Accepts NULL.
cdef void vector_search_free(VectorSearch *search) noexcept nogil

# For links.pyx: restarts a search of vector_search_near, to find neighbours for that vector in one layer.
cdef void search_for_links(VectorSearch *search, uint32_t layer) noexcept nogil
# The distances from `target` to several vectors, with their memory fetched ahead.
cdef void vector_distances(
    const VectorIndex *index, const StoredVector *target, VectorNode **nodes, uint32_t count, float *distances
) noexcept nogil
