"""The vectors of an index: their blocks, their ids and the memory count.

Each vector is one block of the heap, so a removal frees memory at once, as eviction expects. Links are ids of 4 bytes.
Pages of 512 ids map them to blocks. The first page starts with two ids and doubles; later growth copies only the list of pages.
"""

from libc.stdint cimport uint8_t, uintptr_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp, memcpy, memset

from node.engine.memory.alloc cimport heap_block_bytes, heap_give, heap_take
from node.engine.memory.checkpoints cimport checkpoint_quietly
from node.engine.memory.moves cimport VISIT_NS, may_move, move_block
from node.engine.vectors.graph cimport (
    PAGE_IDS, PAGE_SHIFT, VECTOR_LEVEL_MAX, VECTOR_NONE, VectorNode, VectorPage, links_max, offer_entry, queue_place, vector_find,
    vector_level, vector_links, vector_node, vector_stored,
)
from node.engine.vectors.kernels cimport encoded_bytes, kernel_for, vector_decode, vector_encode
from node.engine.vectors.links cimport add_link, dequeue, detach, enqueue, is_linked, join_backlog, link_neighbours, link_some, stop_linking
from node.engine.vectors.search cimport VectorSearch

cdef enum:
    ID_BYTES = 12  # bytes per id in a page: a pointer and a queue entry
    QUEUED_COUNT_MAX = 128  # a queue this short costs little, because a graph search compares hundreds of vectors anyway
    FREE_NS = 100
    RELEASED_IDS_MAX = 1048576  # an emptied index with more ids keeps its pages, because freeing them at once would take too long


cdef void *_take(VectorIndex *index, size_t len_bytes) noexcept nogil:
    cdef void *block = heap_take(index.heap, len_bytes)
    if block != NULL:
        index.used_bytes += heap_block_bytes(block, len_bytes)
    return block


cdef void _give(VectorIndex *index, void *block, size_t len_bytes) noexcept nogil:
    index.used_bytes -= heap_block_bytes(block, len_bytes)
    heap_give(index.heap, block, len_bytes)


cdef size_t _node_bytes(const VectorIndex *index, uint32_t level) noexcept nogil:
    cdef size_t m = index.config.m
    return index.links_offset + (4 * (m + (level + 1) * (m + 1)) if m else 0)


# --- ids -----------------------------------------------------------------------------------------------

cdef inline uintptr_t *_word(const VectorIndex *index, uint32_t id) noexcept nogil:
    return &index.pages[id >> PAGE_SHIFT].nodes[id & (PAGE_IDS - 1)]


cdef inline uint32_t _page_ids(const VectorIndex *index) noexcept nogil:
    return min(index.id_room, <uint32_t> PAGE_IDS)


cdef bint _grow(VectorIndex *index) noexcept nogil:
    cdef uint32_t at = index.id_room >> PAGE_SHIFT, kept = index.id_room % PAGE_IDS
    cdef uint32_t ids = <uint32_t> PAGE_IDS if at else max(2 * kept, 2)
    cdef VectorPage page
    cdef VectorPage *pages
    if index.id_room >= VECTOR_NONE - PAGE_IDS:
        return False
    page.nodes = <uintptr_t *> _take(index, ids * ID_BYTES)
    if page.nodes == NULL:
        return False
    page.queue = <uint32_t *> (page.nodes + ids)
    if at == index.page_room:
        pages = <VectorPage *> _take(index, (2 * at + 1) * sizeof(VectorPage))
        if pages == NULL:
            _give(index, page.nodes, ids * ID_BYTES)
            return False
        if at:
            memcpy(pages, index.pages, at * sizeof(VectorPage))
            _give(index, index.pages, at * sizeof(VectorPage))
        index.pages = pages
        index.page_room = 2 * at + 1
    if kept:
        memcpy(page.nodes, index.pages[0].nodes, kept * sizeof(uintptr_t))
        memcpy(page.queue, index.pages[0].queue, kept * sizeof(uint32_t))
        _give(index, index.pages[0].nodes, kept * ID_BYTES)
    index.pages[at] = page
    index.id_room += ids - kept
    return True


cdef void _free_last_page(VectorIndex *index) noexcept nogil:
    _give(index, index.pages[(index.id_room - 1) >> PAGE_SHIFT].nodes, _page_ids(index) * ID_BYTES)
    index.id_room -= _page_ids(index)
    if index.id_room == 0:
        _give(index, index.pages, index.page_room * sizeof(VectorPage))
        index.pages = NULL
        index.page_room = 0


# --- whole indexes -------------------------------------------------------------------------------------

cdef VectorIndex *vector_index_new(Heap *heap, const VectorConfig *config, VectorBacklog *backlog) noexcept nogil:
    cdef VectorIndex *index = <VectorIndex *> heap_take(heap, sizeof(VectorIndex))
    if index == NULL:
        return NULL
    memset(index, 0, sizeof(VectorIndex))
    index.config = config[0]
    index.heap = heap
    index.backlog = backlog
    index.used_bytes = heap_block_bytes(index, sizeof(VectorIndex))
    index.entry = index.free_id = VECTOR_NONE
    index.data_bytes = encoded_bytes(config)
    index.links_offset = sizeof(VectorNode) + (sizeof(void *) if config.borrows else (index.data_bytes + 3) // 4 * 4)
    index.distance_ns = 40 + index.data_bytes // 10
    index.kernel = kernel_for(config, False)
    return index


cdef bint vector_index_free_some(VectorIndex *index, int64_t *budget_ns) noexcept nogil:
    cdef VectorSearch *search
    cdef VectorNode *node
    stop_linking(index)
    while index.searches != NULL:
        search = <VectorSearch *> index.searches
        search.index = NULL
        index.searches = search.next
    while index.id_room > 0:
        if budget_ns[0] <= 0:
            return True
        budget_ns[0] -= FREE_NS + index.links_offset // 16
        if index.id_limit == 0:
            _free_last_page(index)
            continue
        node = vector_find(index, index.id_limit - 1)
        index.id_limit -= 1
        if node != NULL:
            _give(index, node, _node_bytes(index, vector_level(node)))
    heap_give(index.heap, index, sizeof(VectorIndex))
    return False


cdef bint _copy_next_id(VectorIndex *copy, const VectorIndex *index) noexcept nogil:
    cdef uint32_t id = copy.id_limit
    cdef VectorNode *node = vector_find(index, id)
    cdef VectorNode *twin
    if id == copy.id_room and not _grow(copy):
        return False
    _word(copy, id)[0] = _word(index, id)[0]
    if node != NULL:
        twin = <VectorNode *> _take(copy, _node_bytes(index, vector_level(node)))
        if twin == NULL:
            return False
        memcpy(twin, node, _node_bytes(index, vector_level(node)))
        _word(copy, id)[0] = <uintptr_t> twin
        twin.queue_at = VECTOR_NONE
        if node.queue_at != VECTOR_NONE:
            enqueue(copy, id)
    copy.id_limit += 1
    return True


cdef VectorIndex *vector_index_copy(const VectorIndex *index) noexcept nogil:
    cdef VectorIndex *copy = vector_index_new(<Heap *> index.heap, &index.config, <VectorBacklog *> index.backlog)
    cdef int64_t unlimited_ns = 1LL << 62
    if copy == NULL:
        return NULL
    while copy.id_limit < index.id_limit:
        checkpoint_quietly(<int64_t> _node_bytes(index, 0))
        if not _copy_next_id(copy, index):
            vector_index_free_some(copy, &unlimited_ns)
            return NULL
    copy.count = index.count
    copy.entry = index.entry
    copy.free_id = index.free_id
    copy.added_count = index.added_count
    return copy


cdef VectorIndex *_move_index(Mover *mover, VectorIndex *old) noexcept nogil:
    cdef VectorIndex *index = <VectorIndex *> move_block(mover, old, sizeof(VectorIndex))
    cdef VectorSearch *search = <VectorSearch *> index.searches
    index.pages = <VectorPage *> move_block(mover, index.pages, index.page_room * sizeof(VectorPage))
    while search != NULL:
        search.index = index
        search = search.next
    if index.next == old:  # the index is the only one in its backlog's ring
        index.next = index.previous = index
    if index.next != NULL:
        index.next.previous = index.previous.next = index
        if index.backlog.first == old:
            index.backlog.first = index
    return index


cdef bint vector_index_compact(Mover *mover, VectorIndex **place, uint64_t *id) noexcept nogil:
    cdef VectorPage *page
    cdef VectorNode *node
    if mover.budget_ns <= 0:
        return True
    if id[0] == 0:
        place[0] = _move_index(mover, place[0])
    cdef VectorIndex *index = place[0]
    while id[0] < index.id_room:
        if id[0] % PAGE_IDS == 0:
            page = &index.pages[id[0] >> PAGE_SHIFT]
            page.nodes = <uintptr_t *> move_block(mover, page.nodes, _page_ids(index) * ID_BYTES)
            page.queue = <uint32_t *> (page.nodes + _page_ids(index))
        node = vector_find(index, <uint32_t> id[0])
        if node != NULL and may_move(mover, node):
            _word(index, <uint32_t> id[0])[0] = <uintptr_t> move_block(mover, node, _node_bytes(index, vector_level(node)))
        id[0] += 1
        mover.budget_ns -= VISIT_NS
        if mover.budget_ns <= 0:
            return True
    return False


cdef uint64_t vector_index_held_bytes(const VectorIndex *index) noexcept nogil:
    cdef uint64_t held = heap_block_bytes(index, sizeof(VectorIndex))
    cdef VectorNode *node
    cdef uint32_t at
    if index.pages != NULL:
        held += heap_block_bytes(index.pages, index.page_room * sizeof(VectorPage))
    for at in range((index.id_room + PAGE_IDS - 1) >> PAGE_SHIFT):
        held += heap_block_bytes(index.pages[at].nodes, _page_ids(index) * ID_BYTES)
    for at in range(index.id_limit):
        node = vector_find(index, at)
        if node != NULL:
            held += heap_block_bytes(node, _node_bytes(index, vector_level(node)))
    return held


cdef bint _reaches(const VectorIndex *index, uint32_t id, uint32_t layer) noexcept nogil:
    cdef VectorNode *node = vector_find(index, id)
    return node != NULL and index.config.m > 0 and layer <= vector_level(node)


cdef const char *vector_index_problem(const VectorIndex *index) noexcept nogil:
    cdef uint32_t id, layer, i, j, count = 0, queued_count = 0
    cdef const uint32_t *links
    cdef VectorNode *node
    for id in range(index.id_limit):
        node = vector_find(index, id)
        if node == NULL:
            continue
        count += 1
        if node.queue_at != VECTOR_NONE:
            queued_count += 1
            if node.queue_at >= index.queued_count or queue_place(index, node.queue_at)[0] != id:
                return "a vector is not at its place in the queue"
        for layer in range(vector_level(node) + 1 if index.config.m else 0):
            links = vector_links(index, node, layer)
            if links[0] > links_max(index, layer):
                return "a vector has too many links"
            for i in range(1, links[0] + 1):
                if links[i] == id or not _reaches(index, links[i], layer) or not is_linked(index, links[i], id, layer):
                    return "a link between vectors is not mutual"
                for j in range(1, i):
                    if links[j] == links[i]:
                        return "two vectors are linked twice"
    if count != index.count or queued_count != index.queued_count:
        return "the count of vectors is wrong"
    if index.entry != VECTOR_NONE and not _reaches(index, index.entry, 0):
        return "the entry of a vector index does not exist"
    if index.used_bytes != vector_index_held_bytes(index):
        return "the memory count of a vector index is wrong"
    return NULL


# --- single vectors ------------------------------------------------------------------------------------

cdef bint vector_is_finite(const void *floats, uint32_t dimensions) noexcept nogil:
    cdef uint32_t bits = 0
    cdef size_t i
    for i in range(dimensions):
        memcpy(&bits, <const uint8_t *> floats + 4 * i, 4)
        if bits & 0x7F800000 == 0x7F800000:
            return False
    return True


# Each layer holds one in m vectors of the layer below. The random numbers come from SplitMix64, so building is reproducible.
cdef uint32_t _random_level(const VectorIndex *index) noexcept nogil:
    cdef uint64_t bits = (index.added_count + 1ULL) * 0x9E3779B97F4A7C15ULL
    cdef uint32_t level = 0
    bits = (bits ^ bits >> 30) * 0xBF58476D1CE4E5B9ULL
    bits = (bits ^ bits >> 27) * 0x94D049BB133111EBULL
    bits ^= bits >> 31
    while index.config.m > 0 and level < VECTOR_LEVEL_MAX and bits % index.config.m == 0:
        bits //= index.config.m
        level += 1
    return level


cdef uint32_t _new_node(VectorIndex *index, uint32_t level, void *owner) noexcept nogil:
    cdef uint32_t layer, id = index.free_id
    cdef VectorNode *node = <VectorNode *> _take(index, _node_bytes(index, level))
    if node == NULL:
        return VECTOR_NONE
    if id != VECTOR_NONE:
        index.free_id = _word(index, id)[0] >> 1
    elif index.id_limit < index.id_room or _grow(index):
        id = index.id_limit
        index.id_limit += 1
    else:
        _give(index, node, _node_bytes(index, level))
        return VECTOR_NONE
    _word(index, id)[0] = <uintptr_t> node
    index.count += 1
    index.added_count += 1
    node.owner = owner
    node.stamp = index.added_count << 5 | level
    node.queue_at = VECTOR_NONE
    if index.config.m > 0:
        for layer in range(level + 1):
            vector_links(index, node, layer)[0] = 0
    enqueue(index, id)
    return id


cdef inline uint8_t *_data(const VectorIndex *index, uint32_t id) noexcept nogil:
    return <uint8_t *> (vector_node(index, id) + 1)


cdef void _store(VectorIndex *index, uint32_t id, StoredVector stored) noexcept nogil:
    vector_node(index, id).norm = stored.norm
    vector_node(index, id).scale = stored.scale
    if index.config.borrows:
        vector_moved(index, id, stored.data)
    elif stored.data != _data(index, id):
        memcpy(_data(index, id), stored.data, index.data_bytes)


cdef uint32_t vector_add(VectorIndex *index, const void *floats, void *owner) noexcept nogil:
    cdef uint32_t id = _new_node(index, _random_level(index), owner)
    if id != VECTOR_NONE:
        _store(index, id, vector_encode(&index.config, floats, _data(index, id)))
    return id


cdef uint32_t vector_add_stored(VectorIndex *index, const StoredVector *stored, int level, void *owner) noexcept nogil:
    cdef uint32_t id = _new_node(index, <uint32_t> level if 0 <= level <= VECTOR_LEVEL_MAX else _random_level(index), owner)
    if id != VECTOR_NONE:
        _store(index, id, stored[0])
    return id


cdef bint vector_load_link(VectorIndex *index, uint32_t a, uint32_t b, uint32_t layer) noexcept nogil:
    if not (_reaches(index, a, layer) and _reaches(index, b, layer) and add_link(index, a, b, layer)):
        return False
    if layer == 0:
        dequeue(index, a)
        dequeue(index, b)
        offer_entry(index, a)
        offer_entry(index, b)
    return True


cdef void vector_close_hole(VectorIndex *index, uint32_t *ids, uint32_t count, uint32_t layer, int64_t *budget_ns) noexcept nogil:
    cdef uint32_t at, kept = 0
    for at in range(count):
        if _reaches(index, ids[at], layer):
            ids[kept] = ids[at]
            kept += 1
    if kept > 0:
        link_neighbours(index, ids, kept, layer)
    budget_ns[0] -= <int64_t> kept * kept * index.distance_ns // 4


cdef void vector_replace(VectorIndex *index, uint32_t id, const void *floats) noexcept nogil:
    # If there is no memory for the comparison, treat the vector as changed.
    cdef uint8_t *scratch = NULL if index.config.borrows else <uint8_t *> malloc(index.data_bytes)
    cdef StoredVector stored = vector_encode(&index.config, floats, _data(index, id) if scratch == NULL else scratch)
    if scratch == NULL or memcmp(scratch, _data(index, id), index.data_bytes) != 0:
        detach(index, id)
        enqueue(index, id)
    _store(index, id, stored)
    free(scratch)


cdef void vector_remove(VectorIndex *index, uint32_t id) noexcept nogil:
    cdef VectorNode *node = vector_node(index, id)
    detach(index, id)
    _give(index, node, _node_bytes(index, vector_level(node)))
    _word(index, id)[0] = <uintptr_t> index.free_id << 1 | 1
    index.free_id = id
    index.count -= 1
    if index.count == 0 and index.id_room <= RELEASED_IDS_MAX:
        index.id_limit = 0
        index.free_id = VECTOR_NONE
        while index.id_room > 0:
            _free_last_page(index)


cdef void vector_moved(VectorIndex *index, uint32_t id, const void *floats) noexcept nogil:
    (<const void **> _data(index, id))[0] = floats


cdef void vector_restore(const VectorIndex *index, uint32_t id, float *floats) noexcept nogil:
    cdef StoredVector stored = vector_stored(index, vector_node(index, id))
    vector_decode(&index.config, &stored, floats)


# --- background work -----------------------------------------------------------------------------------

cdef bint vector_work(VectorIndex *index, int64_t *budget_ns) noexcept nogil:
    while index.queued_count > 0 and budget_ns[0] > 0:
        if not link_some(index, budget_ns):
            budget_ns[0] = 0
    return index.queued_count > 0


cdef bint vector_backlog_work(VectorBacklog *backlog, int64_t *budget_ns) noexcept nogil:
    while backlog.first != NULL and budget_ns[0] > 0:
        if vector_work(backlog.first, budget_ns):
            backlog.first = backlog.first.next
    return backlog.first != NULL


cdef void vector_index_use_backlog(VectorIndex *index, VectorBacklog *backlog) noexcept nogil:
    if backlog != index.backlog:
        stop_linking(index)
        index.backlog = backlog
        join_backlog(index)


cdef bint vector_is_behind(const VectorIndex *index) noexcept nogil:
    return index.queued_count > QUEUED_COUNT_MAX
