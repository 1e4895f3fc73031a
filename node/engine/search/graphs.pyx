"""Saves and restores the HNSW graph of a vector field, so that a node need not link its vectors again after loading.

    vector   | id | checksum | highest layer | length of the key | key | for each layer: count, ids |      32 bits for each number

Links are mutual, so a vector lists only those to lower ids. Saving takes many steps, and keys change meanwhile and after the snapshot.
So the saved graph is only advice: a vector gets its links if its key has a vector with the same checksum, and the others are linked
as new ones are. If more than a tenth have no such key, nothing is used.

Missing vectors that were linked with each other leave one hole, which may cut the graph in two. So the loader walks through each hole,
and links the vectors on its rim as a removal would have.

Any bytes are safe to load. Wrong links can only make a search miss neighbours.
"""

cimport cython
from libc.stdint cimport int32_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.alloc cimport heap_block_bytes, heap_give, heap_take
from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.entry cimport entry_key
from node.engine.memory.span cimport Span, span_of
from node.engine.search.documents cimport Document, VectorHandle, record_section, section_vector
from node.engine.vectors.graph cimport (
    VECTOR_LEVEL_MAX,
    VECTOR_NONE,
    StoredVector,
    VectorIndex,
    VectorNode,
    vector_find,
    vector_level,
    vector_links,
    vector_node,
    vector_stored,
)
from node.engine.vectors.index cimport vector_add_stored, vector_close_hole, vector_load_link, vector_remove

cdef enum:
    FINDING, LINKING_BASE, LINKING_UPPER, CLOSING_HOLES

cdef enum:
    IDS_PER_PIECE = 4096
    RIM_IDS_MAX = 32  # a longer rim is linked in parts
    # Estimated costs
    FIND_NS = 1500
    LINK_NS = 150

cdef struct Head:
    uint32_t id
    uint32_t checksum
    uint32_t level
    uint32_t key_bytes

cdef struct Known:
    uint32_t id  # ours. All bits are set for a vector that was not found
    uint32_t checksum
    int32_t first_lost  # the list of its lost links, as a position in `lost`; -1 ends it

cdef struct LostLink:
    uint32_t missing_id
    uint32_t other_id
    uint32_t layer
    int32_t next
    uint32_t rank  # how many were in the list before it


cdef uint32_t _checksum(const VectorIndex *vectors, const VectorNode *node) noexcept:
    cdef const uint8_t *data = vector_stored(vectors, node).data
    cdef uint64_t mixed = 0
    cdef uint32_t at, number
    for at in range(vectors.data_bytes // 4):
        memcpy(&number, data + 4 * at, 4)
        mixed = ((mixed << 23 | mixed >> 41) ^ number) * 0x9E3779B97F4A7C15ULL
    return <uint32_t> (mixed >> 32)


cdef bint save_graph(Documents documents, int field, uint32_t *id, Buf *out, Py_ssize_t want_bytes) except -1:
    cdef VectorIndex *vectors = documents.columns[field].vectors
    cdef uint32_t layer, at, count, end = min(vectors.id_limit, id[0] + IDS_PER_PIECE)
    cdef const uint32_t *links
    cdef VectorNode *node
    cdef Span key
    cdef Head head
    while id[0] < end and out.used_bytes < want_bytes:
        node = vector_find(vectors, id[0])
        if node != NULL and node.queue_at == VECTOR_NONE:
            key = entry_key((<Document *> node.owner).name)
            head = Head(id[0], _checksum(vectors, node), vector_level(node), <uint32_t> key.len_bytes)
            buf_append(out, &head, sizeof(Head))
            buf_append(out, key.at, key.len_bytes)
            for layer in range(head.level + 1):
                links, count = vector_links(vectors, node, layer), 0
                for at in range(1, links[0] + 1):
                    count += links[at] < head.id
                buf_append(out, &count, 4)
                for at in range(1, links[0] + 1):
                    if links[at] < head.id:
                        buf_append(out, &links[at], 4)
        id[0] += 1
    return id[0] < vectors.id_limit


# Takes bytes off `rest`. NULL: it is too short.
cdef inline const uint8_t *_take(Span *rest, int64_t len_bytes) noexcept:
    if len_bytes > rest.len_bytes:
        return NULL
    rest[0] = span_of(rest.at + len_bytes, rest.len_bytes - len_bytes)
    return rest.at - len_bytes


# Extends `known` to this id. 0: the id is implausible, and would take too much memory.
cdef bint _make_known(GraphLoader self, const VectorIndex *vectors, uint32_t saved_id) except -1:
    cdef Py_ssize_t more_bytes = (<Py_ssize_t> saved_id + 1) * <Py_ssize_t> sizeof(Known) - self.known.used_bytes
    if saved_id > 8 * <uint64_t> vectors.count + 65536:
        return False
    if more_bytes > 0:
        buf_reserve(&self.known, more_bytes)
        memset(self.known.data + self.known.used_bytes, 255, more_bytes)
        self.known.used_bytes += more_bytes
    return True


# Notes our id for a saved vector, and gives the vector its saved layers.
cdef int _find(GraphLoader self, const Head *head, Span key) except -1:
    cdef VectorIndex *vectors = self.documents.columns[self.field].vectors
    cdef Document *document = self.documents.find(key)
    cdef Span section = record_section(NULL if document == NULL else document.record, self.field)
    cdef VectorHandle handle
    cdef VectorNode *node
    cdef StoredVector stored
    cdef uint32_t id
    self.saved_count += 1
    if section.len_bytes == 0 or not _make_known(self, vectors, head.id):
        return 0
    handle = section_vector(section)
    node = vector_find(vectors, handle.id)
    if node == NULL or _checksum(vectors, node) != head.checksum:
        return 0
    if node.queue_at != VECTOR_NONE and vector_level(node) != head.level:
        stored = vector_stored(vectors, node)
        id = vector_add_stored(vectors, &stored, <int> head.level, document)
        if id == VECTOR_NONE:
            return 0
        vector_remove(vectors, handle.id)
        handle.id = id
        memcpy(<uint8_t *> section.at, &handle, sizeof(VectorHandle))
    (<Known *> self.known.data)[head.id] = Known(handle.id, head.checksum, -1)
    self.found_count += 1
    return 0


# Returns our id for a saved one, or VECTOR_NONE if it cannot take a link in this layer.
cdef uint32_t _our_id(GraphLoader self, const VectorIndex *vectors, uint32_t saved_id, uint32_t layer) noexcept:
    cdef Known known
    if saved_id >= self.known.used_bytes // sizeof(Known):
        return VECTOR_NONE
    known = (<Known *> self.known.data)[saved_id]
    if vector_find(vectors, known.id) == NULL:
        return VECTOR_NONE
    # A vector that was replaced since it was found is in the queue.
    if vector_node(vectors, known.id).queue_at != VECTOR_NONE:
        if layer > 0 or _checksum(vectors, vector_node(vectors, known.id)) != known.checksum:
            return VECTOR_NONE
    return known.id


cdef int _note_lost(GraphLoader self, const VectorIndex *vectors, uint32_t missing_id, uint32_t other_id, uint32_t layer) except -1:
    if not _make_known(self, vectors, max(missing_id, other_id)):
        return 0
    cdef Known *missing = <Known *> self.known.data + missing_id
    cdef LostLink link = LostLink(missing_id, other_id, layer, missing.first_lost, 0)
    if link.next >= 0:
        link.rank = (<LostLink *> self.lost.data)[link.next].rank + 1
    # No vector has room for more links. Each visit walks the list, so damaged bytes must not make it longer.
    if link.rank >= (VECTOR_LEVEL_MAX + 2) * vectors.config.m:
        return 0
    buf_append(&self.lost, &link, sizeof(LostLink))
    missing.first_lost = self.unvisited_count
    self.unvisited_count += 1
    return 0


cdef int _load_links(
    GraphLoader self, VectorIndex *vectors, uint32_t saved_id, const uint8_t *links, uint32_t count, uint32_t layer
) except -1:
    cdef uint32_t at, saved_other, other, id = _our_id(self, vectors, saved_id, layer)
    for at in range(count):
        memcpy(&saved_other, links + 4 * <size_t> at, 4)
        other = _our_id(self, vectors, saved_other, layer)
        vector_load_link(vectors, id, other, layer)
        if id == VECTOR_NONE:
            _note_lost(self, vectors, saved_id, saved_other, layer)
        if other == VECTOR_NONE:
            _note_lost(self, vectors, saved_other, saved_id, layer)
    return 0


# 0: the piece is damaged.
cdef bint _load_piece(GraphLoader self, Span rest, int64_t *budget_ns) except -1:
    cdef VectorIndex *vectors = self.documents.columns[self.field].vectors
    cdef const uint8_t *at
    cdef uint32_t layer, count
    cdef Head head
    while rest.len_bytes > 0:
        at = _take(&rest, sizeof(Head))
        if at == NULL:
            return False
        memcpy(&head, at, sizeof(Head))
        at = _take(&rest, head.key_bytes)
        if at == NULL or head.level > VECTOR_LEVEL_MAX:
            return False
        budget_ns[0] -= LINK_NS
        if self.phase == FINDING:
            _find(self, &head, span_of(at, head.key_bytes))
            budget_ns[0] -= FIND_NS + vectors.data_bytes
        for layer in range(head.level + 1):
            at = _take(&rest, 4)
            if at == NULL:
                return False
            memcpy(&count, at, 4)
            at = _take(&rest, 4 * <int64_t> count)
            if at == NULL:
                return False
            if self.phase == (LINKING_UPPER if layer else LINKING_BASE):
                _load_links(self, vectors, head.id, at, count, layer)
                budget_ns[0] -= LINK_NS * <int64_t> count
    return True


cdef void _link_rim(GraphLoader self, VectorIndex *vectors, int64_t *budget_ns) noexcept:
    cdef uint32_t ids[RIM_IDS_MAX]
    cdef uint32_t at, count = <uint32_t> (self.rim.used_bytes // 4)
    for at in range(count):
        ids[at] = _our_id(self, vectors, (<uint32_t *> self.rim.data)[at], self.layer)
    vector_close_hole(vectors, ids, count, self.layer, budget_ns)
    self.rim.used_bytes = 0


cdef int _add_to_rim(GraphLoader self, VectorIndex *vectors, uint32_t saved_id, int64_t *budget_ns) except -1:
    cdef Py_ssize_t at
    for at in range(self.rim.used_bytes // 4):
        if (<uint32_t *> self.rim.data)[at] == saved_id:
            return 0
    buf_append(&self.rim, &saved_id, 4)
    if self.rim.used_bytes == 4 * RIM_IDS_MAX:
        _link_rim(self, vectors, budget_ns)
        buf_append(&self.rim, &saved_id, 4)  # it connects this part with the next
    return 0


# Follows a missing vector's links in the hole's layer. They leave its list, so a second visit finds none.
cdef int _visit(GraphLoader self, VectorIndex *vectors, uint32_t missing_id, int64_t *budget_ns) except -1:
    cdef int32_t *place = &(<Known *> self.known.data)[missing_id].first_lost
    cdef LostLink *link
    while place[0] >= 0:
        link = <LostLink *> self.lost.data + place[0]
        budget_ns[0] -= LINK_NS
        if link.layer != self.layer:
            place = &link.next
            continue
        place[0] = link.next
        if _our_id(self, vectors, link.other_id, self.layer) == VECTOR_NONE:
            buf_append(&self.hole, &link.other_id, 4)
        else:
            _add_to_rim(self, vectors, link.other_id, budget_ns)
        if budget_ns[0] <= 0:
            buf_append(&self.hole, &missing_id, 4)  # the next step follows the rest
            break
    return 0


# 1: call it again.
cdef bint _close_holes(GraphLoader self, int64_t *budget_ns) except -1:
    cdef VectorIndex *vectors = self.documents.columns[self.field].vectors
    cdef LostLink link
    while budget_ns[0] > 0:
        budget_ns[0] -= LINK_NS
        if self.hole.used_bytes > 0:
            self.hole.used_bytes -= 4
            _visit(self, vectors, (<uint32_t *> (self.hole.data + self.hole.used_bytes))[0], budget_ns)
        elif self.rim.used_bytes > 0:
            _link_rim(self, vectors, budget_ns)
        elif self.unvisited_count > 0:
            self.unvisited_count -= 1
            link = (<LostLink *> self.lost.data)[self.unvisited_count]
            self.layer = link.layer
            _visit(self, vectors, link.missing_id, budget_ns)
        else:
            return False
    return True


@cython.final
@cython.no_gc_clear
cdef class HeldPiece:
    cdef Keyspace keyspace
    cdef void *block
    cdef size_t len_bytes

    def __cinit__(self, Keyspace keyspace not None, bytes piece not None):
        self.keyspace, self.len_bytes = keyspace, len(piece)
        if self.len_bytes == 0:
            return
        self.block = heap_take(keyspace.store.heap, self.len_bytes)
        if self.block == NULL:
            raise MemoryError("no memory for a piece of a saved graph")
        memcpy(self.block, <const char *> piece, self.len_bytes)
        # Like all that is about to be freed, it evicts no key. Else a full cache would lose keys with each restart.
        keyspace.store.values.condemned_bytes += heap_block_bytes(self.block, self.len_bytes)

    def __dealloc__(self):
        if self.block != NULL:
            self.keyspace.store.values.condemned_bytes -= heap_block_bytes(self.block, self.len_bytes)
            heap_give(self.keyspace.store.heap, self.block, self.len_bytes)


cdef class GraphLoader:
    def __cinit__(self, int field, list pieces not None):
        self.field = field
        self.pieces = pieces

    def __dealloc__(self):
        buf_free(&self.known)
        buf_free(&self.lost)
        buf_free(&self.hole)
        buf_free(&self.rim)

    cdef bint load_some(self, Documents documents, int64_t *budget_ns) except -1:
        cdef HeldPiece piece
        if self.documents is None:
            self.documents = documents
        if self.documents is not documents:  # the database was flushed or replaced
            return False
        while self.phase != CLOSING_HOLES:
            if budget_ns[0] <= 0:
                return True
            if self.piece == len(self.pieces):
                self.phase, self.piece = self.phase + 1, 0
                if 10 * self.found_count < 9 * self.saved_count:
                    return False
                continue
            piece = self.pieces[self.piece]
            if not _load_piece(self, span_of(piece.block, <Py_ssize_t> piece.len_bytes), budget_ns):
                return False
            if self.phase == LINKING_UPPER:
                self.pieces[self.piece] = None
            self.piece += 1
        return _close_holes(self, budget_ns)
