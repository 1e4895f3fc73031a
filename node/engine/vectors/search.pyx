"""The search for nearest vectors (HNSW: Malkov and Yashunin, 2016), as a state machine.

    QUEUE    compares the vectors that are not linked yet
    DESCEND  moves greedily through the upper layers
    WALK     follows links in the last layer, nearest vector first
    SCAN     compares all vectors not seen so far: an exact search, or the graph led to too few
    MERGE    adds the results of QUEUE. They stay apart until here, or they would end WALK before it gets near
    SORT, TRIM

QUEUE comes first so that a vector which is linked between two steps is found in one place or the other.
Between steps a search holds ids with stamps, never pointers.
"""

from libc.math cimport INFINITY
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memcpy, memset

from node.engine.vectors.graph cimport (
    VECTOR_NONE, fetch, fetch_line, offer_entry, queue_place, vector_distance, vector_find, vector_level, vector_links,
    vector_node, vector_stored,
)
from node.engine.vectors.kernels cimport vector_encode

cdef enum:
    QUEUE, DESCEND, WALK, SCAN, MERGE, SORT, TRIM, FINISHED

cdef enum:
    BATCH = 32
    AHEAD = 2  # vectors that are being fetched while one is compared
    SPARE_HITS = 16  # an exact search keeps this many extra hits, in case some are removed before it ends
    SCANNED_COUNT_MAX = 256  # up to this size a scan is as fast as the graph
    HIT_NS = 100  # one operation on a heap of hits


# --- binary heaps of hits, the farthest on top ---------------------------------------------------------

cdef inline bint _nearer(const VectorHit *a, const VectorHit *b) noexcept nogil:
    return a.id < b.id if a.distance == b.distance else a.distance < b.distance


cdef inline void _push(VectorSearch *search, VectorHits *hits, VectorHit hit) noexcept nogil:
    cdef size_t at = hits.count
    cdef void *grown
    if at == hits.room:
        grown = realloc(hits.at, (2 * at + 80) * sizeof(VectorHit))
        if grown == NULL:
            search.failed = True
            return
        hits.at = <VectorHit *> grown
        hits.room = 2 * at + 80
    hits.count += 1
    while at > 0 and _nearer(&hits.at[(at - 1) >> 1], &hit):
        hits.at[at] = hits.at[(at - 1) >> 1]
        at = (at - 1) >> 1
    hits.at[at] = hit


cdef inline void _replace_top(VectorHits *hits, VectorHit hit) noexcept nogil:
    cdef size_t at = 0, child = 1, count = hits.count
    cdef VectorHit *heap = hits.at
    while child < count:
        if child + 1 < count:
            child += _nearer(&heap[child], &heap[child + 1])
        if not _nearer(&hit, &heap[child]):
            break
        heap[at] = heap[child]
        at = child
        child = 2 * at + 1
    heap[at] = hit


cdef inline VectorHit _pop(VectorHits *hits) noexcept nogil:
    cdef VectorHit top = hits.at[0]
    hits.count -= 1
    _replace_top(hits, hits.at[hits.count])
    return top


# --- comparing vectors -------------------------------------------------------------------------------

cdef void vector_distances(
    const VectorIndex *index, const StoredVector *target, VectorNode **nodes, uint32_t count, float *distances
) noexcept nogil:
    cdef uint32_t i
    for i in range(count):
        fetch_line(nodes[i])
    if index.config.borrows:
        for i in range(count):
            fetch_line(vector_stored(index, nodes[i]).data)
    for i in range(count + AHEAD):
        if i < count:
            fetch(vector_stored(index, nodes[i]).data, index.data_bytes)
        if i >= AHEAD:
            distances[i - AHEAD] = vector_distance(index, target, nodes[i - AHEAD])


cdef inline VectorNode *_node_of(const VectorSearch *search, const VectorHit *hit) noexcept nogil:
    cdef VectorNode *node = vector_find(search.index, hit.id)
    return node if node != NULL and node.stamp == hit.stamp else NULL


# `hits` always keeps the nearest `ef` vectors. It keeps more, up to `count`, only if they are within distance_max.
cdef inline bint _has_room(const VectorSearch *search, float distance) noexcept nogil:
    return search.hits.count < search.query.ef or (search.hits.count < search.query.count and distance <= search.query.distance_max)


cdef inline bint _is_wanted(const VectorSearch *search, const VectorHit *hit) noexcept nogil:
    return _has_room(search, hit.distance) or _nearer(hit, search.hits.at)


cdef inline void _keep(VectorSearch *search, VectorHit hit) noexcept nogil:
    if search.hits.count == 0 or _has_room(search, search.hits.at[0].distance):
        _push(search, &search.hits, hit)
    else:
        _replace_top(&search.hits, hit)
    if search.hits.count >= search.query.ef:
        search.bound = search.hits.at[0].distance
        if search.hits.count < search.query.count:
            search.bound = max(search.bound, search.query.distance_max)


# Compares the target with the vectors in `ids`, skipping those already seen. They must exist, and number at most BATCH.
cdef void _compare(VectorSearch *search, const uint32_t *ids, uint32_t count, int64_t *budget_ns) noexcept nogil:
    cdef const VectorIndex *index = search.index
    cdef uint32_t fresh[BATCH]
    cdef VectorNode *nodes[BATCH]
    cdef float distances[BATCH]
    cdef uint32_t i, id, fresh_count = 0
    cdef uint8_t *seen = search.seen
    cdef bint follows = search.phase == DESCEND or search.phase == WALK
    cdef VectorHit hit
    for i in range(count):
        id = ids[i]
        if id < search.id_limit:  # a higher id was added after the search began
            fresh[fresh_count] = id
            fresh_count += ~seen[id >> 3] >> (id & 7) & 1  # a branch here would be unpredictable
            seen[id >> 3] |= 1 << (id & 7)
    for i in range(fresh_count):
        nodes[i] = vector_node(index, fresh[i])
    vector_distances(index, &search.target, nodes, fresh_count, distances)
    search.seen_count += fresh_count
    budget_ns[0] -= 4 * count + fresh_count * index.distance_ns
    for i in range(fresh_count):
        if distances[i] > search.bound:
            continue
        hit.distance = distances[i]
        hit.id = fresh[i]
        hit.stamp = nodes[i].stamp
        if not _is_wanted(search, &hit) or (not follows and hit.distance > search.query.distance_max):
            continue
        budget_ns[0] -= HIT_NS + <int64_t> search.query.filter_ns
        if search.query.filter == NULL or search.query.filter(search.query.context, nodes[i].owner):
            _keep(search, hit)
        if follows:
            if _nearer(&hit, &search.start):
                search.start = hit
            hit.distance = -hit.distance
            _push(search, &search.frontier, hit)


cdef void _visit_neighbors(VectorSearch *search, const VectorNode *node, int64_t *budget_ns) noexcept nogil:
    cdef const uint32_t *links = vector_links(search.index, node, search.layer)
    cdef uint32_t at = 0
    while at < links[0]:
        _compare(search, links + 1 + at, min(links[0] - at, <uint32_t> BATCH), budget_ns)
        at += BATCH


# --- the phases; each call does a small piece ----------------------------------------------------------

cdef void _queue(VectorSearch *search, int64_t *budget_ns) noexcept nogil:
    cdef uint32_t ids[BATCH]
    cdef uint32_t count = 0
    # Iterate downwards, because dequeue only ever moves a vector to a lower position.
    search.cursor = min(search.cursor, search.index.queued_count)
    while count < BATCH and search.cursor > 0:
        search.cursor -= 1
        ids[count] = queue_place(search.index, search.cursor)[0]
        count += 1
    _compare(search, ids, count, budget_ns)
    if search.cursor == 0:
        search.hits, search.queued = search.queued, search.hits
        _enter_graph(search, budget_ns)


cdef void _enter_graph(VectorSearch *search, int64_t *budget_ns) noexcept nogil:
    cdef VectorIndex *index = search.index
    if search.seen_count > 0:
        memset(search.seen, 0, search.id_limit // 8 + 1)
    budget_ns[0] -= search.id_limit // 128
    search.seen_count = 0
    search.bound = search.start.distance = INFINITY
    search.start.id = VECTOR_NONE
    search.phase = DESCEND
    if index.entry != VECTOR_NONE:
        search.layer = vector_level(vector_node(index, index.entry))
        if search.layer >= search.last_layer:
            _compare(search, &index.entry, 1, budget_ns)


# Every vector compared on the way is also a starting point for WALK.
cdef void _descend(VectorSearch *search, int64_t *budget_ns) noexcept nogil:
    cdef VectorNode *node = _node_of(search, &search.start)
    cdef uint32_t before = search.start.id
    if node == NULL or search.layer == search.last_layer:
        search.layer = search.last_layer
        search.phase = WALK
        return
    _visit_neighbors(search, node, budget_ns)
    if search.start.id == before:
        search.layer -= 1


cdef void _walk(VectorSearch *search, int64_t *budget_ns) noexcept nogil:
    cdef VectorIndex *index = search.index
    cdef VectorNode *node
    cdef VectorHit hit
    if search.frontier.count == 0:
        search.stranded = (
            search.layer == 0 and search.hits.count < search.query.ef and search.seen_count < index.count - index.queued_count
        )
        search.phase = SCAN if search.stranded else MERGE
        return
    hit = _pop(&search.frontier)
    search.visits += 1
    if -hit.distance > search.bound or 0 < search.query.visits_max < search.visits:
        search.phase = MERGE
        return
    node = vector_find(index, search.frontier.at[0].id)  # prefetch the links of the vector that is probably visited next
    if node != NULL:
        fetch(vector_links(index, node, 0), 128)
    node = _node_of(search, &hit)
    if node != NULL:
        _visit_neighbors(search, node, budget_ns)


cdef void _scan(VectorSearch *search, int64_t *budget_ns) noexcept nogil:
    cdef uint32_t ids[BATCH]
    cdef uint32_t id, count = 0, end = min(search.cursor + BATCH, search.id_limit)
    cdef VectorNode *node
    for id in range(search.cursor, end):
        node = vector_find(search.index, id)
        if node == NULL:
            continue
        if search.stranded:
            budget_ns[0] -= HIT_NS
            if node.queue_at == VECTOR_NONE:
                offer_entry(search.index, id)
            elif search.for_links:
                continue
        ids[count] = id
        count += 1
    _compare(search, ids, count, budget_ns)
    search.cursor = end
    if end == search.id_limit:
        search.phase = MERGE


cdef void _merge(VectorSearch *search) noexcept nogil:
    cdef VectorHit hit
    if search.queued.count == 0:
        search.kept_count = search.hits.count
        search.cursor = 0
        search.phase = SORT
        return
    search.queued.count -= 1
    hit = search.queued.at[search.queued.count]
    if not search.seen[hit.id >> 3] >> (hit.id & 7) & 1 and _is_wanted(search, &hit):
        _keep(search, hit)


cdef void _sort(VectorSearch *search) noexcept nogil:
    cdef VectorHit hit
    if search.hits.count == 0:
        search.phase = TRIM
        return
    hit = _pop(&search.hits)
    search.hits.at[search.hits.count] = hit


cdef void _trim(VectorSearch *search) noexcept nogil:
    cdef VectorHit hit
    if search.cursor == search.kept_count or search.hits.count == search.query.count:
        search.phase = FINISHED
        return
    hit = search.hits.at[search.cursor]
    search.cursor += 1
    if hit.distance <= search.query.distance_max and _node_of(search, &hit) != NULL:
        search.hits.at[search.hits.count] = hit
        search.hits.count += 1


cdef int vector_search_step(VectorSearch *search, int64_t *budget_ns) noexcept nogil:
    if search.index == NULL:
        return SEARCH_GONE
    while not search.failed:
        if search.phase == FINISHED:
            return SEARCH_DONE
        if budget_ns[0] <= 0:
            return SEARCH_MORE
        budget_ns[0] -= HIT_NS
        if search.phase == WALK:
            _walk(search, budget_ns)
        elif search.phase == QUEUE:
            _queue(search, budget_ns)
        elif search.phase == DESCEND:
            _descend(search, budget_ns)
        elif search.phase == SCAN:
            _scan(search, budget_ns)
        elif search.phase == MERGE:
            _merge(search)
        elif search.phase == SORT:
            _sort(search)
        else:
            _trim(search)
    return SEARCH_NO_MEMORY


# --- beginning and end ---------------------------------------------------------------------------------

cdef VectorQuery vector_query(uint32_t count, uint32_t ef) noexcept nogil:
    cdef VectorQuery query
    memset(&query, 0, sizeof(query))
    query.count = count
    query.ef = ef
    query.distance_max = INFINITY
    return query


# One block holds the search, the target's data (aligned to a cache line) and the bits of `seen`.
cdef VectorSearch *_open(VectorIndex *index, const VectorQuery *query) noexcept nogil:
    cdef VectorSearch *search = <VectorSearch *> calloc(1, sizeof(VectorSearch) + 64 + index.data_bytes + index.id_limit // 8 + 1)
    if search == NULL:
        return NULL
    search.target.data = <uint8_t *> ((<size_t> (search + 1) + 63) & ~(<size_t> 63))
    search.seen = <uint8_t *> search.target.data + index.data_bytes
    search.index = index
    search.id_limit = index.id_limit
    search.bound = INFINITY
    search.query = query[0]
    if query.filter == NULL:
        search.query.filter_ns = search.query.visits_max = 0
    if query.mode == SEARCH_GRAPH and index.config.m > 0 and index.count > max(query.ef, <uint32_t> SCANNED_COUNT_MAX):
        search.phase = QUEUE
        search.cursor = VECTOR_NONE
        search.query.ef = max(query.ef, query.count if query.distance_max == INFINITY else 0, 1)
    else:
        search.phase = SCAN
        search.query.ef = min(query.count, index.count) + SPARE_HITS
    search.next = <VectorSearch *> index.searches
    if search.next != NULL:
        search.next.previous = search
    index.searches = search
    return search


cdef void _set_target(VectorSearch *search, StoredVector target) noexcept nogil:
    if target.data != search.target.data:
        memcpy(<uint8_t *> search.target.data, target.data, search.index.data_bytes)
    search.target.norm = target.norm
    search.target.scale = target.scale


cdef VectorSearch *vector_search_new(VectorIndex *index, const VectorQuery *query, const void *floats) noexcept nogil:
    cdef VectorSearch *search = _open(index, query)
    if search != NULL:
        _set_target(search, vector_encode(&index.config, floats, <uint8_t *> search.target.data))
    return search


cdef VectorSearch *vector_search_near(VectorIndex *index, const VectorQuery *query, uint32_t id) noexcept nogil:
    cdef VectorSearch *search = _open(index, query)
    if search != NULL:
        _set_target(search, vector_stored(index, vector_node(index, id)))
    return search


cdef void search_for_links(VectorSearch *search, uint32_t layer) noexcept nogil:
    search.for_links = True
    search.stranded = False
    search.last_layer = layer
    search.query.ef = search.query.count
    search.hits.count = search.frontier.count = 0
    search.phase = QUEUE
    search.cursor = 0  # skips the queued vectors


cdef void *vector_search_owner(const VectorSearch *search, uint32_t rank) noexcept nogil:
    cdef VectorNode *node = NULL if search.index == NULL else _node_of(search, &search.hits.at[rank])
    return NULL if node == NULL else node.owner


cdef float vector_search_distance(const VectorSearch *search, uint32_t id) noexcept nogil:
    return vector_distance(search.index, &search.target, vector_node(search.index, id))


cdef void vector_search_free(VectorSearch *search) noexcept nogil:
    if search == NULL:
        return
    if search.index != NULL:
        if search.previous == NULL:
            search.index.searches = search.next
        else:
            search.previous.next = search.next
        if search.next != NULL:
            search.next.previous = search.previous
    free(search.hits.at)
    free(search.frontier.at)
    free(search.queued.at)
    free(search)
