"""The commands of vector sets. They check their arguments in Redis's order, so that the errors are the same.

Replicas receive each write as it is. They compute the same vectors, and build their own graph.
"""

from libc.math cimport INFINITY
from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy

from node.engine.commands.picks cimport picks_fit
from node.engine.data.keyspace cimport EXPIRY_NONE, Edit, Key
from node.engine.data.sample cimport sample_below
from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport checkpoint_draft
from node.engine.memory.entry cimport TYPE_VECTOR_SET, Entry, entry_object, entry_type
from node.engine.requests.queries cimport QueryMemory, count_peak
from node.engine.memory.scores cimport span_to_double
from node.engine.memory.span cimport Span, span_is, span_of, span_to_int64
from node.engine.memory.table cimport __builtin_prefetch
from node.engine.requests.gate cimport EVERYTHING
from node.engine.requests.held cimport HELD_LATE
from node.engine.requests.registry cimport Registry
from node.engine.requests.resp cimport resp_bulk, resp_double, resp_prefixed
from node.engine.requests.routing cimport route_slot
from node.engine.requests.session cimport Session
from node.engine.structures.ordered cimport OrderedCursor, ordered_at, ordered_next, ordered_rank, ordered_word
from node.engine.vector_sets.filter cimport Filter, filter_compile, filter_free, filter_matches
from node.engine.vector_sets.value_type cimport MOVED_VERSION, Moved, MovedLink, after_element_added, before_element_changes
from node.engine.vector_sets.vector_set cimport (
    LINK_EF_DEFAULT,
    M_DEFAULT,
    M_MIN,
    Element,
    Shape,
    VectorSet,
    element_attributes,
    element_name,
    name_order,
    project,
    set_add,
    set_attributes,
    set_find,
    set_link_in_background,
    set_new,
    set_remove,
    shape_problem,
)
from node.engine.vectors.graph cimport (
    FORMAT_BINARY,
    FORMAT_FLOAT32,
    FORMAT_INT8,
    VECTOR_DIMENSIONS_MAX,
    VECTOR_LEVEL_MAX,
    VECTOR_M_MAX,
    VECTOR_NONE,
    StoredVector,
    VectorIndex,
    VectorNode,
    vector_distance,
    vector_find,
    vector_level,
    vector_links,
    vector_node,
    vector_stored,
)
from node.engine.vectors.index cimport (
    vector_is_behind,
    vector_is_finite,
    vector_load_link,
    vector_replace,
    vector_restore,
    vector_work,
)
from node.engine.vectors.search cimport (
    SEARCH_DONE,
    SEARCH_EXACT,
    SEARCH_NO_MEMORY,
    VectorQuery,
    VectorSearch,
    vector_query,
    vector_search_bytes,
    vector_search_free,
    vector_search_new,
    vector_search_owner,
    vector_search_step,
)

from node.engine.requests.phrases import unconfirmed_read
from node.engine.requests.reply import CommandError

cdef enum:
    EF_MAX = 1000000
    SEARCH_EF_DEFAULT = 100
    COUNT_DEFAULT = 10
    FILTER_VISITS_PER_RESULT = 100
    SEARCH_STEP_NS = 250000
    LINK_STEP_NS = 500000
    RESULT_NS = 1500  # the estimated cost of writing one result with its score


# --- helpers. A helper that returns False has already written the reply. -------------------------------------

cdef bint _refuse(Session s, const char *text) except -1:
    s.reply_error(text)
    return False


cdef bint _as_set(Session s, Entry *entry, VectorSet **vectors) except -1:
    if entry != NULL and entry_type(entry) != TYPE_VECTOR_SET:
        s.reply_wrong_type()
        return False
    vectors[0] = <VectorSet *> entry_object(entry) if entry != NULL else NULL
    return True


cdef bint _read_set(Session s, VectorSet **vectors) except -1:
    cdef Key key = s.key_at(1)
    return _as_set(s, s.keyspace.peek(s.database, &key) if s.no_touch else s.keyspace.read(s.database, &key), vectors)


# Looks up the element named by argv[2]. Replies null if it does not exist.
cdef bint _read_element(Session s, VectorSet **vectors, Element **element) except -1:
    if not _read_set(s, vectors):
        return False
    element[0] = set_find(vectors[0], s.argv[2]) if vectors[0] != NULL else NULL
    if element[0] == NULL:
        s.reply_null()
    return element[0] != NULL


cdef inline bint _in_range(Span word, int64_t lowest, int64_t highest, int64_t *value) noexcept:
    return span_to_int64(word, value) and lowest <= value[0] <= highest


cdef const char *_format_name(const VectorSet *vectors) noexcept:
    if vectors.shape.format == FORMAT_INT8:
        return "int8"
    if vectors.shape.format == FORMAT_BINARY:
        return "bin"
    return "f32"


cdef inline uint32_t _dimensions(const Buf *floats) noexcept:
    return <uint32_t> (floats.used_bytes // 4)


# Reads `FP32 blob` or `VALUES count value...`. Returns the number of words; 0: they are invalid.
cdef int _read_vector(const Span *words, int word_count, Buf *floats) except -1:
    cdef int64_t at, count = 0
    cdef double value = 0
    cdef float single
    if word_count < 2:
        return 0
    if span_is(words[0], "FP32"):
        if words[1].len_bytes % 4 or not 1 <= words[1].len_bytes // 4 <= VECTOR_DIMENSIONS_MAX:
            return 0
        buf_append(floats, words[1].at, words[1].len_bytes)
    elif not span_is(words[0], "VALUES") or not _in_range(words[1], 1, min(word_count - 2, <int> VECTOR_DIMENSIONS_MAX), &count):
        return 0
    for at in range(count):
        if not span_to_double(words[2 + at], &value):
            return 0
        single = <float> value
        buf_append(floats, &single, sizeof(float))
    return <int> count + 2 if vector_is_finite(floats.data, _dimensions(floats)) else 0


cdef bint _refuse_dimensions(Session s, const Buf *floats, const Shape *shape) except -1:
    s.reply_error_bytes(b"ERR Vector dimension mismatch - got %d but set has %d" % (_dimensions(floats), shape.dimensions))
    return False


# Replaces the floats with their projection.
cdef bint _reduce(Session s, Buf *floats, const Shape *shape) except -1:
    cdef Buf reduced = Buf(NULL, 0, 0)
    if _dimensions(floats) != shape.input_dimensions:
        s.reply_error_bytes(
            b"ERR Input dimension mismatch for projection - got %d but projection expects %d"
            % (_dimensions(floats), shape.input_dimensions)
        )
        return False
    buf_reserve(&reduced, 4 * shape.dimensions)
    reduced.used_bytes = 4 * shape.dimensions
    project(shape, <float *> floats.data, <float *> reduced.data)
    buf_free(floats)
    floats[0] = reduced
    return vector_is_finite(floats.data, shape.dimensions) or _refuse(s, "ERR invalid vector specification")


cdef int _restore(const VectorSet *vectors, const Element *element, Buf *floats) except -1:
    buf_reserve(floats, 4 * vectors.shape.dimensions)
    floats.used_bytes = 4 * vectors.shape.dimensions
    vector_restore(vectors.index, element.id, <float *> floats.data)
    return 0


# --- writes --------------------------------------------------------------------------------------------

# Describes a new element. See set_add for the fields.
cdef struct Addition:
    Shape shape
    Span name
    Span attributes
    const float *floats
    StoredVector stored
    int level
    uint32_t id  # output: the new vector's id


# Adds the element to the set in `entry`, or to a new set if `entry` is NULL.
cdef VectorSet *_insert(Session s, Key *key, Entry *entry, Addition *addition) except NULL:
    cdef VectorSet *vectors
    cdef Edit edit
    if entry == NULL:
        vectors = set_new(s.keyspace.store.heap, &addition.shape)
        try:
            addition.id = set_add(vectors, addition.name, addition.attributes, addition.floats, &addition.stored, addition.level).id
        except MemoryError:
            s.keyspace.release_value(&vectors.head)
            raise
        s.keyspace.put_object(s.database, key, &vectors.head, EXPIRY_NONE)
        return vectors
    vectors = <VectorSet *> entry_object(entry)
    s.keyspace.begin_edit(s.database, key, entry, &edit)
    try:
        addition.id = set_add(vectors, addition.name, addition.attributes, addition.floats, &addition.stored, addition.level).id
        after_element_added(vectors, addition.id)
    except MemoryError:
        raise s.keyspace.no_memory(addition.name.len_bytes + addition.attributes.len_bytes, True) from None
    finally:
        s.keyspace.end_edit(&edit)
    return vectors


# If `attributes` or `floats` is NULL, the element keeps its old attributes or vector.
cdef int _update(Session s, Key *key, Entry *entry, Element *element, const Span *attributes, const float *floats) except -1:
    cdef VectorSet *vectors = <VectorSet *> entry_object(entry)
    cdef Edit edit
    s.keyspace.begin_edit(s.database, key, entry, &edit)
    before_element_changes(vectors, element.id)
    if attributes != NULL:
        try:
            element = set_attributes(vectors, element, attributes[0])
        except MemoryError:  # nothing has changed, so end_edit is not needed
            raise s.keyspace.no_memory(element.name_bytes + attributes.len_bytes, True) from None
    if floats != NULL:
        vector_replace(vectors.index, element.id, floats)
        vectors.added_count += 1
    s.keyspace.end_edit(&edit)
    return 0


cdef bint _fits(Session s, const Shape *asked, const Shape *shape, const Buf *floats) except -1:
    if asked.format != shape.format:
        return _refuse(s, "ERR asked quantization mismatch with existing vector set")
    if asked.m != shape.m:
        return _refuse(s, "ERR asked M value mismatch with existing vector set")
    if shape.input_dimensions:
        return (asked.input_dimensions != 0 and asked.dimensions == shape.dimensions) or _refuse_dimensions(s, floats, shape)
    if _dimensions(floats) != shape.dimensions:
        return _refuse_dimensions(s, floats, shape)
    return asked.input_dimensions == 0 or _refuse(s, "ERR cannot add projection to existing set without projection")


cdef int _add(Session s, Buf *floats) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef VectorSet *vectors = NULL
    cdef Element *element
    cdef Addition addition
    cdef const Span *attributes = NULL
    cdef int64_t reduced = 0, ef = LINK_EF_DEFAULT, m = M_DEFAULT, budget_ns = LINK_STEP_NS
    cdef uint32_t format = FORMAT_INT8
    cdef bint link_later = s.apply_stream or s.running_script_or_multi
    cdef int at = 4 if span_is(s.argv[2], "REDUCE") else 2
    cdef int used = _read_vector(s.argv + at, s.argc - at, floats)
    if used == 0 or (at == 4 and not _in_range(s.argv[3], 1, VECTOR_DIMENSIONS_MAX, &reduced)):
        return s.reply_error("ERR invalid vector specification")
    at += used
    if at == s.argc:
        return s.reply_error("ERR wrong number of arguments for 'vadd' command")
    addition.name = s.argv[at]
    at += 1
    while at < s.argc:
        if span_is(s.argv[at], "CAS"):
            link_later = True
        elif span_is(s.argv[at], "NOQUANT"):
            format = FORMAT_FLOAT32
        elif span_is(s.argv[at], "Q8"):
            format = FORMAT_INT8
        elif span_is(s.argv[at], "BIN"):
            format = FORMAT_BINARY
        elif span_is(s.argv[at], "SETATTR") and at + 1 < s.argc:
            at += 1
            attributes = &s.argv[at]
        elif span_is(s.argv[at], "EF") and at + 1 < s.argc:
            at += 1
            if not _in_range(s.argv[at], 1, EF_MAX, &ef):
                return s.reply_error("ERR invalid EF")
        elif span_is(s.argv[at], "M") and at + 1 < s.argc:
            at += 1
            if not _in_range(s.argv[at], M_MIN, VECTOR_M_MAX, &m):
                return s.reply_error("ERR invalid M")
        else:
            return s.reply_error("ERR invalid option after element")
        at += 1
    addition.shape = Shape(_dimensions(floats), 0, <uint32_t> m, format)
    if reduced:
        addition.shape.dimensions, addition.shape.input_dimensions = <uint32_t> reduced, _dimensions(floats)
    entry = s.keyspace.find(s.database, &key)
    if not _as_set(s, entry, &vectors) or (vectors != NULL and not _fits(s, &addition.shape, &vectors.shape, floats)):
        return 0
    if shape_problem(&addition.shape) != NULL:
        return s.reply_error_bytes(b"ERR " + <bytes> shape_problem(&addition.shape))
    if reduced and not _reduce(s, floats, &vectors.shape if vectors != NULL else &addition.shape):
        return 0
    addition.floats = <const float *> floats.data
    addition.level = -1
    addition.attributes = attributes[0] if attributes != NULL else span_of(NULL, 0)
    element = set_find(vectors, addition.name) if vectors != NULL else NULL
    if element == NULL:
        vectors = _insert(s, &key, entry, &addition)
    else:
        _update(s, &key, entry, element, attributes, addition.floats)
    s.changed(1)
    vectors.index.config.ef_construction = <uint32_t> ef
    set_link_in_background(vectors, True)
    # A long link queue makes the writer link some vectors, except in a slot import, in following a cluster and in loading the AOF.
    # Those apply long batches without a socket, and nothing could interrupt them.
    if not link_later or (vector_is_behind(vectors.index) and not (s.apply_stream and s.fd < 0)):
        vector_work(vectors.index, &budget_ns)
    return s.reply_bool(element == NULL)


cdef int _vadd(Session s) except -1:
    cdef Buf floats = Buf(NULL, 0, 0)
    try:
        return _add(s, &floats)
    finally:
        buf_free(&floats)


cdef bint _read_moved(Span vector, Span details, Moved *moved) noexcept:
    if <size_t> details.len_bytes < sizeof(Moved) or (<size_t> details.len_bytes - sizeof(Moved)) % sizeof(MovedLink):
        return False
    memcpy(moved, details.at, sizeof(Moved))
    if moved.version != MOVED_VERSION or moved.level > VECTOR_LEVEL_MAX or shape_problem(&moved.shape) != NULL:
        return False
    if moved.shape.format == FORMAT_INT8:
        return vector.len_bytes == moved.shape.dimensions
    if moved.shape.format == FORMAT_BINARY:
        return moved.scale == 1 and vector.len_bytes == (moved.shape.dimensions + 63) // 64 * 8
    return moved.scale == 1 and vector.len_bytes == 4 * moved.shape.dimensions


# In a set built only by VLOAD, ids are assigned in order of arrival, so a link's position is the id of its other end.
cdef void _load_links(VectorIndex *index, uint32_t id, Span links) noexcept:
    cdef size_t at, count = <size_t> links.len_bytes // sizeof(MovedLink)
    cdef MovedLink link
    cdef VectorNode *node
    for at in range(count):
        memcpy(&link, links.at + at * sizeof(MovedLink), sizeof(MovedLink))
        node = vector_find(index, link.position)
        if node != NULL:
            __builtin_prefetch(node)
            __builtin_prefetch(vector_links(index, node, 0))
    for at in range(count):
        memcpy(&link, links.at + at * sizeof(MovedLink), sizeof(MovedLink))
        vector_load_link(index, id, link.position, link.layer)


cdef int _vload(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef VectorSet *vectors = NULL
    cdef Moved moved
    cdef Addition addition
    if not _as_set(s, entry, &vectors):
        return 0
    if not _read_moved(s.argv[4], s.argv[5], &moved):
        return s.reply_error("ERR Bad data format")
    if vectors != NULL and (memcmp(&vectors.shape, &moved.shape, sizeof(Shape)) != 0 or set_find(vectors, s.argv[2]) != NULL):
        return s.reply_error("ERR the vector set has this element already, or has other dimensions, quantization or M")
    addition = Addition(moved.shape, s.argv[2], s.argv[3], NULL, StoredVector(s.argv[4].at, moved.norm, moved.scale), moved.level, 0)
    vectors = _insert(s, &key, entry, &addition)
    _load_links(vectors.index, addition.id, span_of(s.argv[5].at + sizeof(Moved), s.argv[5].len_bytes - <Py_ssize_t> sizeof(Moved)))
    set_link_in_background(vectors, moved.remaining_count == 0)
    s.changed(1)
    return s.reply_ok()


# Looks up the element named by argv[2], for a write. Replies false if it does not exist.
cdef bint _find_element(Session s, Entry *entry, Element **element) except -1:
    cdef VectorSet *vectors = NULL
    if not _as_set(s, entry, &vectors):
        return False
    element[0] = set_find(vectors, s.argv[2]) if vectors != NULL else NULL
    if element[0] == NULL:
        s.reply_bool(False)
    return element[0] != NULL


cdef int _vrem(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef Element *element = NULL
    cdef VectorSet *vectors
    cdef Edit edit
    if not _find_element(s, entry, &element):
        return 0
    vectors = <VectorSet *> entry_object(entry)
    if vectors.names.count == 1:
        s.keyspace.remove(s.database, &key)
    else:
        s.keyspace.begin_edit(s.database, &key, entry, &edit)
        before_element_changes(vectors, element.id)
        set_remove(vectors, element)
        s.keyspace.end_edit(&edit)
    s.changed(1)
    return s.reply_bool(True)


cdef int _vsetattr(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef Element *element = NULL
    if not _find_element(s, entry, &element):
        return 0
    _update(s, &key, entry, element, &s.argv[3], NULL)
    s.changed(1)
    return s.reply_bool(True)


# --- VSIM ----------------------------------------------------------------------------------------------

cdef bint _passes(void *filter, void *owner) noexcept nogil:
    return filter_matches(<Filter *> filter, element_attributes(<Element *> owner))


cdef class _Similar:
    """One VSIM. If it takes more than one step, it becomes the session's `steps`."""

    cdef Session session
    cdef list words  # the command's arguments; None during the first step
    cdef VectorSearch *search  # owned
    cdef Filter filter  # owned
    cdef Buf floats  # owned
    cdef Buf results  # owned: the reply; its header assumes that all hits become results
    cdef QueryMemory memory
    cdef int64_t counted_bytes
    cdef Py_ssize_t header_bytes
    cdef uint32_t rank  # the rank of the next hit to write
    cdef int64_t result_count
    cdef bint searched, with_scores, with_attributes
    cdef uint64_t changes  # Keyspace.changes at the first step
    cdef bint gated  # at the first step, replies had to wait for replicas

    def __dealloc__(self):
        vector_search_free(self.search)
        filter_free(&self.filter)
        buf_free(&self.floats)
        buf_free(&self.results)

    cdef bint start(self, VectorSet *vectors, const Span *argv, int argc) except -1:
        cdef Session s = self.session
        cdef Buf *floats = &self.floats
        cdef Element *element
        cdef VectorQuery query
        cdef int used = 2
        if vectors == NULL:
            s.reply_array(0)
            return False
        if span_is(argv[2], "ELE"):
            element = set_find(vectors, argv[3])
            if element == NULL:
                return _refuse(s, "ERR element not found in set")
            _restore(vectors, element, floats)
            if not vector_is_finite(floats.data, _dimensions(floats)):  # Redis stores such vectors, and they arrive in its RDB files
                return _refuse(s, "ERR the vector of this element is not finite")
        else:
            used = _read_vector(argv + 2, argc - 2, floats)
            if used == 0:
                return _refuse(s, "ERR invalid vector specification")
            if vectors.shape.input_dimensions == 0:
                if _dimensions(floats) != vectors.shape.dimensions:
                    return _refuse_dimensions(s, floats, &vectors.shape)
            elif _dimensions(floats) == vectors.shape.input_dimensions or _dimensions(floats) != vectors.shape.dimensions:
                if not _reduce(s, floats, &vectors.shape):
                    return False
        if not self._read_options(argv + 2 + used, argv + argc, &query):
            return False
        if self.filter.instruction_count > 0:
            query.filter = _passes
            query.context = &self.filter
            query.filter_ns = <uint32_t> min(
                100 + 10 * self.filter.instruction_count
                + self.filter.selector_count * (30 + 2 * vectors.attributes_bytes // max(vectors.attributes_count, 1ULL)),
                <uint64_t> SEARCH_STEP_NS,
            )
        self.search = vector_search_new(vectors.index, &query, floats.data)
        if self.search == NULL:
            raise MemoryError("no memory to search a vector set")
        return True

    cdef bint _read_options(self, const Span *word, const Span *end, VectorQuery *query) except -1:
        cdef Session s = self.session
        cdef int64_t count = COUNT_DEFAULT, ef = SEARCH_EF_DEFAULT, visits = 0
        cdef double epsilon = INFINITY
        cdef bint exact = False
        while word < end:
            if span_is(word[0], "WITHSCORES"):
                self.with_scores = True
            elif span_is(word[0], "WITHATTRIBS"):
                self.with_attributes = True
            elif span_is(word[0], "TRUTH"):
                exact = True
            elif span_is(word[0], "COUNT") and word + 1 < end:
                word += 1
                if not _in_range(word[0], 1, INT64_MAX, &count):
                    return _refuse(s, "ERR invalid COUNT")
            elif span_is(word[0], "EF") and word + 1 < end:
                word += 1
                if not _in_range(word[0], 1, EF_MAX, &ef):
                    return _refuse(s, "ERR invalid EF")
            elif span_is(word[0], "EPSILON") and word + 1 < end:
                word += 1
                if not span_to_double(word[0], &epsilon) or epsilon <= 0:
                    return _refuse(s, "ERR invalid EPSILON")
            elif span_is(word[0], "FILTER-EF") and word + 1 < end:
                word += 1
                if not _in_range(word[0], 1, INT64_MAX, &visits):
                    return _refuse(s, "ERR invalid FILTER-EF")
            elif span_is(word[0], "FILTER") and word + 1 < end:
                word += 1
                filter_free(&self.filter)
                mistake = filter_compile(&self.filter, word[0])
                if mistake is not None:
                    s.reply_error_bytes(mistake)
                    return False
            elif not span_is(word[0], "NOTHREAD"):  # NOTHREAD is ignored, because no search uses a thread
                return _refuse(s, "ERR syntax error in VSIM command")
            word += 1
        count = min(count, <int64_t> VECTOR_NONE)
        query[0] = vector_query(<uint32_t> count, <uint32_t> max(count, ef))
        query.distance_max = 2 * <float> epsilon
        if self.filter.instruction_count > 0:
            query.visits_max = <uint64_t> (visits if visits else count * FILTER_VISITS_PER_RESULT)
        if exact:
            query.mode = SEARCH_EXACT
        return True

    cdef inline int _count_memory(self, Py_ssize_t more_bytes) except -1:
        return count_peak(self.memory, &self.counted_bytes, vector_search_bytes(self.search) + self.results.used_bytes + more_bytes)

        # Runs one step. Returns True if there is more to do, or False after writing the reply.
    cdef bint step(self) except -1:
        try:
            return self._step()
        except CommandError as error:
            self.session.reply_error_bytes(error.text)
            return False

    cdef bint _step(self) except -1:
        cdef Session s = self.session
        cdef int64_t budget_ns = SEARCH_STEP_NS
        cdef int state = SEARCH_DONE if self.searched else vector_search_step(self.search, &budget_ns)
        cdef Element *element
        self._count_memory(0)
        if state == SEARCH_DONE and not self.searched:
            self.searched = True
            self._write_header(&self.results, self.search.hits.count)
            self.header_bytes = self.results.used_bytes
        while self.searched and self.rank < self.search.hits.count and budget_ns > 0:
            element = <Element *> vector_search_owner(self.search, self.rank)
            # Between two steps, a client may have removed the element or changed its attributes.
            if element != NULL and (self.words is None or self.search.query.filter == NULL or _passes(&self.filter, element)):
                budget_ns -= self._write_result(element, self.search.hits.at[self.rank].distance)
            budget_ns -= RESULT_NS + self.search.query.filter_ns
            self.rank += 1
        checkpoint_draft(SEARCH_STEP_NS - budget_ns, self.results.used_bytes)
        if state == SEARCH_NO_MEMORY or self.filter.no_memory:
            raise MemoryError("no memory to search a vector set")
        if not self.searched or self.rank < self.search.hits.count:
            return True
        if self.words is not None and s.out.used_bytes == 0 and self.result_count == self.search.hits.count:
            s.out, self.results = self.results, s.out  # swap the buffers, because copying a long reply would cause a pause
        else:
            self._write_header(&s.out, self.result_count)
            buf_append(&s.out, self.results.data + self.header_bytes, self.results.used_bytes - self.header_bytes)
        return False

    cdef int _write_header(self, Buf *out, int64_t count) except -1:
        if self.session.resp == 3 and (self.with_scores or self.with_attributes):
            return resp_prefixed(out, c'%', count)
        return resp_prefixed(out, c'*', count * (1 + self.with_scores + self.with_attributes))

        # Appends one result to `results`. Returns the number of bytes written.
    cdef Py_ssize_t _write_result(self, const Element *element, float distance) except -1:
        cdef Buf *out = &self.results
        cdef Py_ssize_t before_bytes = out.used_bytes
        cdef int resp = self.session.resp
        self._count_memory(element_name(element).len_bytes + self.with_attributes * element.attributes_bytes)
        resp_bulk(out, element_name(element))
        if resp == 3 and self.with_scores and self.with_attributes:
            resp_prefixed(out, c'*', 2)
        if self.with_scores:
            resp_double(out, resp, 1.0 - <double> distance / 2)
        if self.with_attributes:
            if element.attributes_bytes > 0:
                resp_bulk(out, element_attributes(element))
            elif resp == 3:
                buf_append(out, b"_\r\n", 3)
            else:
                resp_prefixed(out, c'$', -1)
        self.result_count += 1
        return out.used_bytes - before_bytes

        # Runs a later step. If the key no longer holds the same set, the search restarts, because that set may be freed or renamed.
    cdef bint _resume(self) except -1:
        cdef Session s = self.session
        cdef bytes word = self.words[1]
        cdef Span span = span_of(<const char *> word, len(word))
        cdef Key key = s.keyspace.locate(span)
        cdef Entry *entry
        cdef VectorSet *vectors = NULL
        cdef Buf argv = Buf(NULL, 0, 0)
        if s.engine.loading:
            return _refuse(s, "LOADING Redis is loading the dataset in memory")
        if self.gated and s.engine.gate.copied == EVERYTHING:  # this primary has stepped down, so the data read may be lost
            s.reply_error_bytes(unconfirmed_read())
            return False
        entry = s.keyspace.find(s.database, &key)
        if entry != NULL and entry_type(entry) == TYPE_VECTOR_SET and (<VectorSet *> entry_object(entry)).index == self.search.index:
            return self.step()
        if s.engine.cluster:
            elsewhere = route_slot(s, <int> key.slot, s.command.flags, s.route_modes(), [])
            if elsewhere is not None or (entry == NULL and s.engine.migrating_to[key.slot] >= 0):
                s.reply_error_bytes(elsewhere or b"TRYAGAIN the key moved during the search")
                return False
        vector_search_free(self.search)
        self.search = NULL
        self.searched = False
        self.floats.used_bytes = self.results.used_bytes = self.rank = self.result_count = 0
        try:
            for word in self.words:
                span = span_of(<const char *> word, len(word))
                buf_append(&argv, &span, sizeof(Span))
            return _as_set(s, entry, &vectors) and self.start(vectors, <Span *> argv.data, len(self.words))
        finally:
            buf_free(&argv)

    def __next__(self):
        cdef Session s = self.session
        cdef Py_ssize_t mark = s.out.used_bytes
        try:
            if self._resume():
                return None
        except MemoryError:
            s.rewind(mark)
            raise
        # Unblock the session as Blocking.unblock does. The reply is already written.
        s.blocked = False
        s.mute(mark)
        if s.engine.gate.committed != EVERYTHING:
            s.hold_reply(mark, HELD_LATE)
        s.stop_waiting()
        if s.tracking is not None and s.keyspace.changes != self.changes:
            (<object> s.engine.observer).tracking.repeat_invalidation(s, self.words[1])


cdef int _vsim(Session s) except -1:
    cdef VectorSet *vectors = NULL
    cdef _Similar similar = _Similar.__new__(_Similar)
    similar.session, similar.memory = s, QueryMemory.__new__(QueryMemory)
    if not _read_set(s, &vectors) or not similar.start(vectors, s.argv, s.argc):
        return 0
    while similar.step():
        if s.waker is not None and s.may_block:
            similar.words = s.arguments()
            similar.changes = s.keyspace.changes
            similar.gated = s.engine.gate.copied != EVERYTHING
            s.steps = similar
            s.waker(s)
            s.blocked = True
            break
    return 0


# --- other reads ---------------------------------------------------------------------------------------

cdef int _vcard(Session s) except -1:
    cdef VectorSet *vectors = NULL
    if not _read_set(s, &vectors):
        return 0
    return s.reply_int64(vectors.index.count if vectors != NULL else 0)


cdef int _vdim(Session s) except -1:
    cdef VectorSet *vectors = NULL
    if not _read_set(s, &vectors):
        return 0
    return s.reply_int64(vectors.shape.dimensions) if vectors != NULL else s.reply_error("ERR key does not exist")


cdef int _vismember(Session s) except -1:
    cdef VectorSet *vectors = NULL
    if not _read_set(s, &vectors):
        return 0
    return s.reply_bool(vectors != NULL and set_find(vectors, s.argv[2]) != NULL)


cdef int _vgetattr(Session s) except -1:
    cdef VectorSet *vectors = NULL
    cdef Element *element = NULL
    if not _read_element(s, &vectors, &element):
        return 0
    return s.reply_bulk(element_attributes(element)) if element.attributes_bytes > 0 else s.reply_null()


cdef int _vemb(Session s) except -1:
    cdef VectorSet *vectors = NULL
    cdef Element *element = NULL
    cdef StoredVector stored
    cdef Buf floats = Buf(NULL, 0, 0)
    cdef int at
    for at in range(3, s.argc):
        if not span_is(s.argv[at], "RAW"):
            return s.reply_error("ERR invalid option")
    if not _read_element(s, &vectors, &element):
        return 0
    if s.argc > 3:
        stored = vector_stored(vectors.index, vector_node(vectors.index, element.id))
        s.reply_array(4 if vectors.shape.format == FORMAT_INT8 else 3)
        s.reply_simple(_format_name(vectors))
        s.reply_bulk(span_of(stored.data, vectors.index.data_bytes))
        s.reply_double(stored.norm)
        return s.reply_double(stored.scale) if vectors.shape.format == FORMAT_INT8 else 0
    try:
        _restore(vectors, element, &floats)
        s.reply_array(vectors.shape.dimensions)
        for at in range(<int> vectors.shape.dimensions):
            s.reply_double((<float *> floats.data)[at])
    finally:
        buf_free(&floats)
    return 0


cdef int _vlinks(Session s) except -1:
    cdef VectorSet *vectors = NULL
    cdef Element *element = NULL
    cdef VectorNode *node
    cdef VectorNode *other
    cdef StoredVector stored
    cdef const uint32_t *links
    cdef uint32_t at
    cdef int layer
    if s.argc > 4 or (s.argc == 4 and not span_is(s.argv[3], "WITHSCORES")):
        return s.reply_error("ERR wrong number of arguments for 'vlinks' command")
    if not _read_element(s, &vectors, &element):
        return 0
    node = vector_node(vectors.index, element.id)
    stored = vector_stored(vectors.index, node)
    s.reply_array(vector_level(node) + 1)
    for layer in range(<int> vector_level(node), -1, -1):
        links = vector_links(vectors.index, node, <uint32_t> layer)
        if s.argc == 4:
            s.reply_map(links[0])
        else:
            s.reply_array(links[0])
        for at in range(1, links[0] + 1):
            other = vector_node(vectors.index, links[at])
            s.reply_bulk(element_name(<Element *> other.owner))
            if s.argc == 4:
                s.reply_double(<float> (1.0 - <double> vector_distance(vectors.index, &stored, other) / 2))
    return 0


cdef int _reply_fact(Session s, const char *name, uint64_t value) except -1:
    s.reply_simple(name)
    return s.reply_int64(<int64_t> value)


cdef int _vinfo(Session s) except -1:
    cdef VectorSet *vectors = NULL
    cdef VectorNode *top
    if not _read_set(s, &vectors):
        return 0
    if vectors == NULL:
        return s.reply_null_array()
    top = vector_find(vectors.index, vectors.index.entry)
    s.reply_map(9)
    s.reply_simple("quant-type")
    s.reply_simple(_format_name(vectors))
    _reply_fact(s, "hnsw-m", vectors.shape.m)
    _reply_fact(s, "vector-dim", vectors.shape.dimensions)
    _reply_fact(s, "projection-input-dim", vectors.shape.input_dimensions)
    _reply_fact(s, "size", vectors.names.count)
    _reply_fact(s, "max-level", vector_level(top) if top != NULL else 0)
    _reply_fact(s, "attributes-count", vectors.attributes_count)
    _reply_fact(s, "vset-uid", vectors.uid)
    return _reply_fact(s, "hnsw-max-node-uid", vectors.added_count)


cdef int _reply_names(Session s, const VectorSet *vectors, int64_t first_rank, int64_t count) except -1:
    cdef OrderedCursor cursor
    ordered_at(&vectors.names, <uint64_t> first_rank, &cursor)
    while count > 0:
        s.reply_bulk(element_name(<Element *> ordered_word(&cursor)))
        ordered_next(&cursor)
        count -= 1
    return 0


cdef int _vrandmember(Session s) except -1:
    cdef VectorSet *vectors = NULL
    cdef int64_t size, last, rank, _picked, count = 1
    cdef uint8_t *taken
    if s.argc > 3:
        return s.reply_error("ERR wrong number of arguments for 'vrandmember' command")
    if s.argc == 3 and not span_to_int64(s.argv[2], &count):
        return s.reply_error("ERR COUNT value is not an integer")
    if count != 0 and not _read_set(s, &vectors):
        return 0
    if vectors == NULL:
        return s.reply_array(0) if s.argc == 3 else s.reply_null()
    size = vectors.index.count
    if s.argc == 2:
        return _reply_names(s, vectors, sample_below(s.keyspace, size), 1)
    if count < 0:
        if picks_fit(s, max(count, -INT64_MAX)):
            s.reply_array(-count)
            for _picked in range(-count):
                _reply_names(s, vectors, sample_below(s.keyspace, size), 1)
        return 0
    s.reply_array(min(count, size))
    if count >= size:
        return _reply_names(s, vectors, 0, size)
    taken = <uint8_t *> calloc(<size_t> size // 8 + 1, 1)
    if taken == NULL:
        raise MemoryError("no memory to sample a vector set")
    try:
        for last in range(size - count, size):  # Floyd's sampling
            rank = sample_below(s.keyspace, last + 1)
            if taken[rank >> 3] >> (rank & 7) & 1:
                rank = last
            taken[rank >> 3] |= 1 << (rank & 7)
            _reply_names(s, vectors, rank, 1)
    finally:
        free(taken)
    return 0


cdef inline bint _is_bound(Span word) noexcept:
    return word.at[0] in b"-+" if word.len_bytes == 1 else word.len_bytes > 1 and word.at[0] in b"[("


# Returns the number of names before the bound. If the bound starts with the byte `includes`, an equal name counts too.
cdef int64_t _bound_rank(const VectorSet *vectors, Span bound, uint8_t includes) noexcept:
    cdef Span name = span_of(bound.at + 1, bound.len_bytes - 1)
    if bound.len_bytes == 1:
        return vectors.index.count if bound.at[0] == c'+' else 0
    return <int64_t> ordered_rank(&vectors.names, name_order, &name, bound.at[0] == includes)


cdef int _vrange(Session s) except -1:
    cdef VectorSet *vectors = NULL
    cdef int64_t first, count, limit = -1
    if s.argc > 5:
        return s.reply_error("ERR wrong number of arguments for 'vrange' command")
    if s.argc == 5 and not span_to_int64(s.argv[4], &limit):
        return s.reply_error("ERR invalid COUNT value")
    if not _is_bound(s.argv[2]):
        return s.reply_error("ERR invalid start range format")
    if not _is_bound(s.argv[3]):
        return s.reply_error("ERR invalid end range format")
    if s.argv[2].at[0] == c'+' or s.argv[3].at[0] == c'-':
        return s.reply_error("ERR '-' can only be used as first argument, '+' only as second")
    if not _read_set(s, &vectors):
        return 0
    if vectors == NULL:
        return s.reply_array(0)
    first = _bound_rank(vectors, s.argv[2], c'(')
    count = max(_bound_rank(vectors, s.argv[3], c'[') - first, 0)
    if 0 <= limit < count:
        count = limit
    s.reply_array(count)
    return _reply_names(s, vectors, first, count)


def install(Registry registry not None):
    """Registers this module's commands."""
    registry.add_compiled(b"vadd", <void *> _vadd)
    registry.add_compiled(b"vcard", <void *> _vcard)
    registry.add_compiled(b"vdim", <void *> _vdim)
    registry.add_compiled(b"vemb", <void *> _vemb)
    registry.add_compiled(b"vgetattr", <void *> _vgetattr)
    registry.add_compiled(b"vinfo", <void *> _vinfo)
    registry.add_compiled(b"vismember", <void *> _vismember)
    registry.add_compiled(b"vlinks", <void *> _vlinks)
    registry.add_compiled(b"vload", <void *> _vload)
    registry.add_compiled(b"vrandmember", <void *> _vrandmember)
    registry.add_compiled(b"vrange", <void *> _vrange)
    registry.add_compiled(b"vrem", <void *> _vrem)
    registry.add_compiled(b"vsetattr", <void *> _vsetattr)
    registry.add_compiled(b"vsim", <void *> _vsim)
