"""Puts vectors into the graph and takes them out.

Unlike in the HNSW paper, every link is mutual. A vector therefore knows all links to it, and can be freed at once
without a tombstone. The price is that a full vector cannot simply forget a link, because the other end loses it too.
`_make_room` looks for a link that both ends can spare.
"""

from libc.stdint cimport uint8_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memset

from node.engine.vectors.graph cimport (
    VECTOR_NONE, StoredVector, VectorBacklog, VectorNode, fetch, links_max, offer_entry, queue_place, vector_distance, vector_level,
    vector_links, vector_node, vector_stored,
)
from node.engine.vectors.search cimport (
    SEARCH_DONE, SEARCH_NO_MEMORY, VectorHit, VectorQuery, VectorSearch, search_for_links, vector_distances, vector_query,
    vector_search_free, vector_search_near, vector_search_owner, vector_search_step,
)

cdef extern from * nogil:
    int lowest_bit "__builtin_ctz"(unsigned int bits)

cdef enum:
    GROUP_MAX = 32  # a mask has 32 bits, one per member
    GROUP_SLOTS = 256
    PIECE_NS = 200000  # limits the comparisons within a group, which cannot be interrupted

# The vector that is being linked. Layer 0 comes first, so that no search descends to a dead end.
cdef struct Linking:
    VectorSearch *search
    uint32_t id
    uint32_t layer
    uint32_t rank  # the rank of the next candidate in the search's hits
    bint filling  # the second pass, which accepts any candidate

# Some neighbours of one vector. A mask has a bit for each of them.
cdef struct Group:
    uint32_t count
    uint32_t layer
    uint32_t ids[GROUP_MAX]
    VectorNode *nodes[GROUP_MAX]
    uint8_t slots[GROUP_SLOTS]  # a hash table from id to position + 1

# The neighbours of a removed vector.
cdef struct Repair:
    Group group
    uint32_t roomy  # mask of the members that can take another link
    uint32_t unserved  # mask of the members that have not received a new link
    uint32_t linked[GROUP_MAX]
    uint32_t measured[GROUP_MAX]  # for each member, a mask of the members whose distance from it is known
    float distances[GROUP_MAX][GROUP_MAX]


# --- the queue -----------------------------------------------------------------------------------------

cdef void enqueue(VectorIndex *index, uint32_t id) noexcept nogil:
    cdef VectorNode *node = vector_node(index, id)
    if node.queue_at != VECTOR_NONE or index.config.m == 0:
        return
    node.queue_at = index.queued_count
    queue_place(index, node.queue_at)[0] = id
    index.queued_count += 1
    join_backlog(index)


cdef void join_backlog(VectorIndex *index) noexcept nogil:
    cdef VectorBacklog *backlog = index.backlog
    if backlog == NULL or index.next != NULL or index.queued_count == 0:
        return
    if backlog.first == NULL:
        backlog.first = index.previous = index
    index.next = backlog.first
    index.previous = backlog.first.previous
    index.previous.next = index
    index.next.previous = index


cdef void dequeue(VectorIndex *index, uint32_t id) noexcept nogil:
    cdef VectorNode *node = vector_node(index, id)
    cdef uint32_t last
    if node.queue_at == VECTOR_NONE:
        return
    index.queued_count -= 1
    last = queue_place(index, index.queued_count)[0]
    queue_place(index, node.queue_at)[0] = last
    vector_node(index, last).queue_at = node.queue_at
    node.queue_at = VECTOR_NONE
    if index.queued_count == 0:
        stop_linking(index)
    elif index.linking != NULL and (<Linking *> index.linking).id == id:
        _drop_linking(index)


cdef void _drop_linking(VectorIndex *index) noexcept nogil:
    if index.linking != NULL:
        vector_search_free((<Linking *> index.linking).search)
        free(index.linking)
        index.linking = NULL


cdef void stop_linking(VectorIndex *index) noexcept nogil:
    _drop_linking(index)
    if index.next == NULL:
        return
    if index.backlog.first == index:
        index.backlog.first = NULL if index.next == index else index.next
    index.previous.next = index.next
    index.next.previous = index.previous
    index.next = index.previous = NULL


# --- single links --------------------------------------------------------------------------------------

cdef inline uint32_t *_links(const VectorIndex *index, uint32_t id, uint32_t layer) noexcept nogil:
    return vector_links(index, vector_node(index, id), layer)


cdef inline uint32_t _room(const VectorIndex *index, uint32_t id, uint32_t layer) noexcept nogil:
    return links_max(index, layer) - _links(index, id, layer)[0]


# The minimum number of links. With fewer, searches may miss the vector.
cdef inline uint32_t _links_min(const VectorIndex *index) noexcept nogil:
    return min(max(index.config.m // 4, 2), 16)


cdef bint is_linked(const VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil:
    cdef const uint32_t *links = _links(index, a, layer)
    cdef uint32_t i
    for i in range(links[0]):
        if links[1 + i] == b:
            return True
    return False


cdef inline void _append(uint32_t *links, uint32_t id) noexcept nogil:
    links[0] += 1
    links[links[0]] = id


cdef void _forget(uint32_t *links, uint32_t id) noexcept nogil:
    cdef uint32_t at = 1
    while links[at] != id:
        at += 1
    links[at] = links[links[0]]
    links[0] -= 1


cdef bint add_link(VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil:
    if a == b or _room(index, a, layer) == 0 or _room(index, b, layer) == 0 or is_linked(index, a, b, layer):
        return False
    _append(_links(index, a, layer), b)
    _append(_links(index, b, layer), a)
    return True


cdef void _cut_link(VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil:
    _forget(_links(index, a, layer), b)
    _forget(_links(index, b, layer), a)


cdef float _between(const VectorIndex *index, const VectorNode *a, const VectorNode *b, int64_t *budget_ns) noexcept nogil:
    cdef StoredVector stored = vector_stored(index, a)
    budget_ns[0] -= index.distance_ns // 2  # half the cost, because both vectors are in the cache
    return vector_distance(index, &stored, b)


# --- groups --------------------------------------------------------------------------------------------

cdef inline uint32_t _bit(uint32_t position) noexcept nogil:
    return <uint32_t> 1 << position


cdef inline uint32_t _everyone(const Group *group) noexcept nogil:
    return 0xFFFFFFFFU >> (GROUP_MAX - group.count)


cdef inline uint8_t *_slot(Group *group, uint32_t id) noexcept nogil:
    cdef uint32_t at = <uint32_t> (id * 0x9E3779B1U) >> 24
    while group.slots[at] != 0 and group.ids[group.slots[at] - 1] != id:
        at = (at + 1) % GROUP_SLOTS
    return &group.slots[at]


cdef void _gather(const VectorIndex *index, Group *group, const uint32_t *ids, uint32_t count, uint32_t layer) noexcept nogil:
    cdef uint32_t i
    group.count = count
    group.layer = layer
    memset(group.slots, 0, GROUP_SLOTS)
    for i in range(count):
        group.ids[i] = ids[i]
        group.nodes[i] = vector_node(index, ids[i])
        _slot(group, ids[i])[0] = i + 1


# Returns the mask of the members that `node` is linked with.
cdef uint32_t _linked_members(const VectorIndex *index, Group *group, const VectorNode *node) noexcept nogil:
    cdef const uint32_t *links = vector_links(index, node, group.layer)
    cdef uint32_t i, mask = 0
    for i in range(links[0]):
        mask |= <uint32_t> (1ULL << _slot(group, links[1 + i])[0] >> 1)
    return mask


# The member of a mask (not 0) with the smallest distance, or with `sign` -1 the largest.
cdef inline uint32_t _extreme(const float *distances, uint32_t mask, float sign) noexcept nogil:
    cdef uint32_t best = lowest_bit(mask)
    while mask:
        if sign * distances[lowest_bit(mask)] < sign * distances[best]:
            best = lowest_bit(mask)
        mask &= mask - 1
    return best


# --- linking -------------------------------------------------------------------------------------------

# Tries to cut one link of the vector `full`, so that `id` can link to it. With `needed`, it may cut even a useful link.
cdef void _make_room(VectorIndex *index, uint32_t full, uint32_t id, uint32_t layer, bint needed, int64_t *budget_ns) noexcept nogil:
    cdef Group group
    cdef float distances[GROUP_MAX]
    cdef StoredVector centre = vector_stored(index, vector_node(index, full))
    cdef const uint32_t *links = _links(index, full, layer)
    cdef uint32_t count = min(links[0], <uint32_t> GROUP_MAX), left, far, shared, via, degree, spare = VECTOR_NONE
    cdef float new_distance = vector_distance(index, &centre, vector_node(index, id))
    cdef int64_t end_ns
    _gather(index, &group, links + 1 + id % (links[0] - count + 1), count, layer)
    vector_distances(index, &centre, group.nodes, count, distances)
    budget_ns[0] -= count * index.distance_ns
    end_ns = budget_ns[0] - PIECE_NS
    # Prefer a link that is the longest side of a triangle, because the other two sides keep its ends connected.
    left = _everyone(&group)
    while left and budget_ns[0] > end_ns:
        far = _extreme(distances, left, -1)
        left ^= _bit(far)
        degree = vector_links(index, group.nodes[far], layer)[0]
        budget_ns[0] -= 150 + 4 * degree
        if degree <= _links_min(index):
            continue
        if spare == VECTOR_NONE and distances[far] > new_distance and degree > max(links[0] // 2, 4):
            spare = far
        shared = _linked_members(index, &group, group.nodes[far]) & left
        while shared:
            via = lowest_bit(shared)
            shared &= shared - 1
            if _between(index, group.nodes[far], group.nodes[via], budget_ns) <= distances[far]:
                _cut_link(index, full, group.ids[far], layer)
                return
    if spare != VECTOR_NONE:  # this link is longer than the new one, and its other end has many other links
        _cut_link(index, full, group.ids[spare], layer)
    elif needed and _room(index, id, layer) >= 2:  # replace the longest link by two links through the new vector
        far = _extreme(distances, _everyone(&group), -1)
        _cut_link(index, full, group.ids[far], layer)
        add_link(index, id, group.ids[far], layer)


cdef void _connect(VectorIndex *index, uint32_t id, uint32_t other, uint32_t layer, bint needed, int64_t *budget_ns) noexcept nogil:
    if id == other or _room(index, id, layer) == 0 or is_linked(index, id, other, layer):
        return
    if _room(index, other, layer) == 0:
        _make_room(index, other, id, layer, needed, budget_ns)
    add_link(index, id, other, layer)


# True if one of `links` already leads towards the candidate. Skipping such candidates spreads the links in all directions.
cdef bint _is_covered(const VectorIndex *index, const uint32_t *links, const VectorHit *hit, int64_t *budget_ns) noexcept nogil:
    cdef VectorNode *candidate = vector_node(index, hit.id)
    cdef VectorNode *neighbour
    cdef uint32_t i
    for i in range(links[0]):
        neighbour = vector_node(index, links[1 + i])
        if _between(index, candidate, neighbour, budget_ns) < hit.distance:
            return True
        # Equal vectors would otherwise spend all their links on each other.
        if memcmp(vector_stored(index, candidate).data, vector_stored(index, neighbour).data, index.data_bytes) == 0:
            return True
    return False


cdef bint _begin_linking(VectorIndex *index) noexcept nogil:
    cdef uint32_t ef = max(index.config.ef_construction, index.config.m)
    cdef VectorQuery query = vector_query(ef, ef)
    cdef Linking *job = <Linking *> calloc(1, sizeof(Linking))
    if job == NULL:
        return False
    job.id = queue_place(index, index.queued_count - 1)[0]
    job.search = vector_search_near(index, &query, job.id)
    if job.search == NULL:
        free(job)
        return False
    search_for_links(job.search, 0)
    index.linking = job
    return True


cdef bint link_some(VectorIndex *index, int64_t *budget_ns) noexcept nogil:
    if index.linking == NULL and not _begin_linking(index):
        return False
    cdef Linking *job = <Linking *> index.linking
    cdef const uint32_t *links = _links(index, job.id, job.layer)
    cdef VectorHit *hit
    cdef int status = vector_search_step(job.search, budget_ns)
    if status == SEARCH_NO_MEMORY:
        _drop_linking(index)
        return False
    if status != SEARCH_DONE:
        return True
    budget_ns[0] -= 50
    if job.rank < job.search.hits.count and links[0] < (_links_min(index) if job.filling else index.config.m):
        hit = &job.search.hits.at[job.rank]
        if vector_search_owner(job.search, job.rank) != NULL and (job.filling or not _is_covered(index, links, hit, budget_ns)):
            _connect(index, job.id, hit.id, job.layer, links[0] < _links_min(index), budget_ns)
        job.rank += 1
        return True
    job.rank = 0
    job.filling = not job.filling
    if job.filling:
        return True
        # Link to the entry point if it is cut off from most vectors, or if all candidates were removed meanwhile.
    if job.layer == 0 and (job.search.stranded or links[0] == 0) and index.entry != VECTOR_NONE:
        _connect(index, job.id, index.entry, 0, True, budget_ns)
    if job.layer < vector_level(vector_node(index, job.id)):
        job.layer += 1
        search_for_links(job.search, job.layer)
    else:
        offer_entry(index, job.id)
        dequeue(index, job.id)
    return True


# --- removing ------------------------------------------------------------------------------------------

# The member of a mask (not 0) that is nearest to member `a`. Computes the distances that are still unknown.
cdef uint32_t _nearest(const VectorIndex *index, Repair *repair, uint32_t a, uint32_t mask) noexcept nogil:
    cdef StoredVector stored = vector_stored(index, repair.group.nodes[a])
    cdef uint32_t b
    while mask & ~repair.measured[a]:
        b = lowest_bit(mask & ~repair.measured[a])
        repair.distances[a][b] = repair.distances[b][a] = vector_distance(index, &stored, repair.group.nodes[b])
        repair.measured[a] |= _bit(b)
        repair.measured[b] |= _bit(a)
    return _extreme(repair.distances[a], mask, 1)


cdef void _join(VectorIndex *index, Repair *repair, uint32_t a, uint32_t b) noexcept nogil:
    cdef Group *group = &repair.group
    add_link(index, group.ids[a], group.ids[b], group.layer)
    repair.linked[a] |= _bit(b)
    repair.linked[b] |= _bit(a)
    repair.unserved &= ~(_bit(a) | _bit(b))
    if _room(index, group.ids[a], group.layer) == 0:
        repair.roomy &= ~_bit(a)
    if _room(index, group.ids[b], group.layer) == 0:
        repair.roomy &= ~_bit(b)


# The members that `start` reaches without leaving the group.
cdef uint32_t _component(const Repair *repair, uint32_t start) noexcept nogil:
    cdef uint32_t reached = _bit(start), followed = 0, member
    while reached != followed:
        member = lowest_bit(reached ^ followed)
        followed |= _bit(member)
        reached |= repair.linked[member]
    return reached


# The removed vector may have been the only path between its neighbours. Adds short links that connect them.
cdef void _join_components(VectorIndex *index, Repair *repair) noexcept nogil:
    cdef uint32_t a, component, outside, b
    for a in range(repair.group.count):
        while repair.roomy & _bit(a):
            component = _component(repair, a)
            outside = repair.roomy & ~component
            if outside == 0:
                return
            b = _nearest(index, repair, a, outside)
            _join(index, repair, _nearest(index, repair, b, component & repair.roomy), b)


# Links member `a` to the nearest member that none of its existing links leads towards.
cdef void _replace_link(VectorIndex *index, Repair *repair, uint32_t a) noexcept nogil:
    cdef uint32_t b, via, linked = repair.linked[a], left = repair.roomy & ~linked & ~_bit(a)
    while left:
        b = _nearest(index, repair, a, left)
        left ^= _bit(b)
        if linked:
            via = _nearest(index, repair, b, linked)
            if repair.distances[b][via] <= repair.distances[a][b]:
                continue
        _join(index, repair, a, b)
        return


cdef void _repair(VectorIndex *index, const uint32_t *ids, uint32_t count, uint32_t layer) noexcept nogil:
    cdef Repair repair
    cdef uint32_t a
    _gather(index, &repair.group, ids, count, layer)
    repair.unserved = _everyone(&repair.group)
    repair.roomy = 0
    for a in range(count):
        repair.linked[a] = _linked_members(index, &repair.group, repair.group.nodes[a])
        if _room(index, ids[a], layer) > 0:
            repair.roomy |= _bit(a)
        repair.measured[a] = 0
    _join_components(index, &repair)
    for a in range(count):
        if repair.unserved & repair.roomy & _bit(a) and _links(index, ids[a], layer)[0] < index.config.m:
            _replace_link(index, &repair, a)


cdef void link_neighbours(VectorIndex *index, const uint32_t *ids, uint32_t count, uint32_t layer) noexcept nogil:
    # Groups overlap by one member, and are smaller if distances are costly.
    cdef uint32_t i = 0, size = min(max(4 * PIECE_NS // index.distance_ns // count, 2), <uint32_t> GROUP_MAX)
    while i + 1 < count:
        _repair(index, ids + i, min(size, count - i), layer)
        i += size - 1
    if layer == 0:
        for i in range(count):
            if _links(index, ids[i], 0)[0] < min(_links_min(index), index.count - 2):
                enqueue(index, ids[i])


cdef void detach(VectorIndex *index, uint32_t id) noexcept nogil:
    cdef uint32_t layer, i, count
    cdef uint32_t *links
    cdef bint was_entry = index.entry == id
    if index.config.m == 0:
        return
    dequeue(index, id)
    if was_entry:
        index.entry = VECTOR_NONE  # if the vector has no neighbour, the next search scans and picks a new entry point
    for layer in range(vector_level(vector_node(index, id)) + 1):
        links = _links(index, id, layer)
        count, links[0] = links[0], 0
        if count == 0:
            continue
        for i in range(count):
            fetch(_links(index, links[1 + i], layer), 128)
        for i in range(count):
            _forget(_links(index, links[1 + i], layer), id)
            if was_entry:
                offer_entry(index, links[1 + i])
        link_neighbours(index, links + 1, count, layer)
