"""Evaluates one query in steps: finds the matches, keeps the best in a heap, sorts them and loads their fields.

A search for the nearest vectors takes one of three ways, and falls back to the next if it finds too few:

    filter afterwards   all documents may pass: search the vector index, and check only the results
    filter inline       search the vector index, which asks the filter about each candidate
    filter first        few documents pass: walk them and measure each. This is exact

Other searches walk over all matches only if they are few, or if nothing else helps. Otherwise the postings count them (counting.pyx), and
lead to the best (ranking.pyx) or to the first in a field's order (ordering.pyx).

Keys may change between steps, so a hit holds a copy of its key's name. It is checked again when its fields are loaded.
"""

from libc.float cimport FLT_MAX
from libc.math cimport INFINITY
from libc.stdint cimport INT32_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from node.engine.memory.buf cimport Buf, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport checkpoint
from node.engine.search.documents cimport FIELD_NUMERIC, FIELD_TAG, Document, Field, compare_spans, section_number, section_vector
from node.engine.memory.entry cimport TYPE_JSON, Entry, entry_key
from node.engine.requests.queries cimport CountedList, QueryMemory, count_peak
from node.engine.search.filters cimport CLAUSE_DISTANCE, Clause
from node.engine.search.ordering cimport Ordering
from node.engine.search.query_words cimport SCORER_BM25STD
from node.engine.search.vocabulary cimport record_section
from node.engine.data.hashes cimport Fields, fields_begin, fields_next, hash_get
from node.engine.search.indexer cimport Index
from node.engine.structures.recency cimport USE_READ
from node.engine.data.entries cimport Key, note_use
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.vectors.graph cimport VectorIndex
from node.engine.vectors.search cimport (
    SEARCH_DONE,
    SEARCH_MORE,
    VectorFilter,
    VectorQuery,
    VectorSearch,
    vector_query,
    vector_search_bytes,
    vector_search_distance,
    vector_search_free,
    vector_search_new,
    vector_search_owner,
    vector_search_step,
)

from node.engine.requests.reply import CommandError

COPIED_BYTES_MAX = 256 << 20  # the most value bytes that one search holds; maxmemory does not count them

cdef enum:
    PLANNING = 0
    SEARCHING_VECTORS = 1
    TAKING_VECTORS = 2
    WALKING = 3
    SORTING = 4
    LOADING = 5
    DONE = 6
    COUNTING = 7
    SKIMMING = 8
    FOLLOWING_ORDER = 9

cdef enum:
    # Estimated costs
    COMPARE_NS = 70
    LOOKUP_NS = 800
    VALUE_NS = 150
    JSON_VALUE_NS = 1500
    JSON_BYTE_NS = 10
    PASSED_PER_READ = 40

cdef enum:
    # The overhead of the Python objects that hold a hit, from loading until the reply or the aggregation row is built.
    LOADED_HIT_BYTES = 512
    LOADED_VALUE_BYTES = 96

# For a hit in `heap`, the bytes of both spans follow the struct in the same block.
cdef struct Hit:
    Span name
    Span text  # hits are ordered by `missing`, `number`, `text` and `name`
    double number
    float distance
    bint missing
    Document *document  # valid while the index has not changed


# Returns a hit's size, including its pointer in the heap and malloc's header.
cdef inline int64_t _hit_bytes(const Hit *hit) noexcept:
    return <int64_t> (sizeof(Hit) + 3 * sizeof(Hit *)) + hit.name.len_bytes + hit.text.len_bytes


cdef object _encode_json = None  # every server loads this module, and msgspec takes a megabyte


# In this range msgspec writes the same digits as `repr`, five times as fast.
cdef bytes _score_text(double score):
    global _encode_json
    if _encode_json is None:
        from msgspec.json import encode
        _encode_json = encode
    return _encode_json(score) if 1e-4 <= score < 1e15 else repr(score).encode()


cdef bint _accepts(void *search, void *document) noexcept:
    return (<Search> search).accepts(<Document *> document)


def make_current(Index index not None, bint partial, int64_t budget_ns):
    if index.engine.loading:  # a full sync began during the search
        raise CommandError("LOADING Redis is loading the dataset in memory")
    return index.make_current(partial, &budget_ns)


cdef class Search(Ordering):
    cdef readonly int64_t total
    cdef readonly CountedList hits
    cdef QueryMemory memory  # the memory for finding hits; the loaded hits are counted separately
    cdef int64_t counted_bytes
    cdef int64_t heap_bytes
    cdef bint partial
    cdef int phase
    cdef uint64_t version  # Documents.version when the search began
    cdef Py_ssize_t limit
    cdef public bint ranked  # hits are ordered by their scores
    cdef tuple load
    cdef bint load_all
    cdef public object field_reader  # a FieldReader for the paths in `load`; None for hashes
    cdef object loading  # field_reader's generator for the last of `hits`; None: that hit is complete
    cdef int64_t copied_bytes_max
    cdef int64_t room_bytes  # the remainder of copied_bytes_max
    cdef Buf heap  # pointers to hits, with the worst at the root
    cdef Py_ssize_t count
    cdef Py_ssize_t position  # the progress within the current phase
    cdef set loaded  # the names loaded so far, if the index has changed: a recreated key may have two hits
    cdef int vector_field  # -1: none
    cdef bytes vector
    cdef bint knn
    cdef bint exact  # filter first, whatever it costs
    cdef float radius
    cdef VectorQuery vector_query
    cdef VectorSearch *vector_search

    def __cinit__(self, Index index not None, bint partial, Py_ssize_t limit, tuple load, bint load_all):
        if index.documents is None:
            raise RuntimeError("make_current must succeed before a search begins")
        self.index = index
        self.documents = index.documents
        self.version = index.documents.version
        self.memory = QueryMemory.__new__(QueryMemory)
        self.partial = partial
        self.limit = limit
        self.load = load
        self.load_all = load_all
        self.room_bytes = self.copied_bytes_max = min(COPIED_BYTES_MAX, index.engine.client_room_bytes or COPIED_BYTES_MAX)
        self.sort_field = self.vector_field = -1

    def __dealloc__(self):
        self.forget_hits()
        buf_free(&self.heap)
        vector_search_free(self.vector_search)

    def sort_by(self, int field):
        self.check_field(field, FIELD_TAG, FIELD_NUMERIC)
        self.sort_field = field

    def nearest(self, int field, bytes vector not None, uint32_t count, uint32_t ef, bint exact):
        self.exact = exact
        self.measure_from(field, vector)
        self.knn = True
        self.radius = INFINITY
        self.vector_query = vector_query(count, max(count, ef))

    def within(self, int field, bytes vector not None, double radius, double epsilon, uint32_t ef):
        cdef double explored = radius + abs(radius) * epsilon
        self.measure_from(field, vector)
        self.radius = <float> radius if radius <= FLT_MAX else INFINITY
        self.vector_query = vector_query(INT32_MAX, ef)
        self.vector_query.distance_max = <float> explored if explored <= FLT_MAX else INFINITY

    cdef int measure_from(self, int field, bytes vector) except -1:
        self.check_vector(field, vector)
        self.vector_field = field
        self.vector = vector
        return 0

    def step(self, int64_t budget_ns):
        if self.index.documents is not self.documents:
            self.hits = None
            return False
        if self.loading is not None and self.continue_loading():
            return True
        if not self.index.make_current(self.partial, &budget_ns):
            return True
        self.begin_step(max(budget_ns, 1))
        while self.budget_ns > 0 and self.phase != DONE and self.loading is None:
            if self.phase == PLANNING:
                self.plan()
            elif self.phase == SEARCHING_VECTORS:
                self.search_vectors()
            elif self.phase == TAKING_VECTORS:
                self.take_vector()
            elif self.phase == WALKING:
                self.walk()
            elif self.phase == COUNTING:
                if not self.next_window() and self.counted:
                    self.after_counting()
            elif self.phase == SKIMMING:
                self.skim()
            elif self.phase == FOLLOWING_ORDER:
                self.follow_order()
            elif self.phase == SORTING:
                self.sort_one()
            else:
                self.load_one()
        self.count_memory(0)
        return self.phase != DONE

    # --- finding -----------------------------------------------------------------------------------------

    cdef inline VectorIndex *vectors(self) noexcept:
        return self.documents.columns[self.vector_field].vectors

    cdef inline bint accepts(self, const Document *document) noexcept:
        # A document from the vector index is known to have a vector. Skipping its record saves a cache miss.
        return self.passes(document) and (not document.fields_expire or self.has_field(document, self.vector_field))

    cdef float distance_of(self, const Document *document) noexcept:
        self.budget_ns -= 2 * self.vectors().distance_ns
        return vector_search_distance(self.vector_search, section_vector(record_section(document.record, self.vector_field)).id)

    cdef int plan(self) except -1:
        cdef double passing = self.estimate(), count = self.documents.count
        cdef uint32_t m
        if self.vector_field >= 0:
            m = self.vectors().config.m
            self.begin_vectors(self.knn and (passing < count or m == 0))
            # A graph search costs as much as ef * m / 2 candidates, and count / passing times as much with a filter.
            if passing == count or (2 * passing > count if m == 0 else 2 * passing * passing > count * self.vector_query.ef * m):
                if not self.exact:
                    return 0
        elif 2 * self.limit < passing and self.may_skip_matches() and self.begin_counting(self.sort_field >= 0 and self.limit > 0):
            self.phase = SKIMMING if self.ranked and self.limit > 0 else COUNTING
            if self.phase == SKIMMING:
                self.begin_ranking(self.limit)
            return self.count_memory(0)
        self.phase = WALKING
        return self.begin_walk()

    # Whether the page can be found without a look at every match.
    cdef bint may_skip_matches(self) noexcept:
        if self.limit > 0 and self.ranked:
            return self.words is not None and self.words.scorer == SCORER_BM25STD
        return self.limit == 0 or self.sort_field < 0 or self.has_order()

    cdef int after_counting(self) except -1:
        cdef double matches = self.match_count
        if self.limit == 0 or matches == 0:
            return self.end_finding()
        # Only some of the postings in the order belong to a match, but passing over one costs a fraction of reading one.
        if self.sort_field >= 0 and self.limit * (self.documents.count / matches + PASSED_PER_READ) < PASSED_PER_READ * matches:
            self.phase = FOLLOWING_ORDER
            self.begin_ordering(self.limit)
            return 0
        self.phase = WALKING
        return self.begin_walk()

    cdef int end_finding(self) except -1:
        self.phase, self.position, self.total = SORTING, self.count, max(self.match_count, self.count)
        return 0

    cdef int begin_vectors(self, bint filters_inline) except -1:
        if filters_inline:
            self.vector_query.filter = <VectorFilter> <void *> _accepts  # the vector index never releases the GIL
            self.vector_query.context = <void *> self
            self.vector_query.filter_ns = <uint32_t> min(self.cost_ns(), INT32_MAX)
        vector_search_free(self.vector_search)
        self.vector_search = vector_search_new(self.vectors(), &self.vector_query, <const char *> self.vector)
        if self.vector_search == NULL:
            raise MemoryError("no memory for a search")
        self.phase, self.position = SEARCHING_VECTORS, 0
        return 0

    cdef int search_vectors(self) except -1:
        cdef int64_t budget_ns = self.budget_ns
        cdef int outcome = vector_search_step(self.vector_search, &budget_ns)
        self.budget_ns = budget_ns
        if outcome == SEARCH_DONE:
            self.phase = TAKING_VECTORS
        elif outcome != SEARCH_MORE:
            raise MemoryError("no memory for a search")
        return 0

    cdef int take_vector(self) except -1:
        cdef Document *document
        cdef float distance
        if self.position < self.vector_search.hits.count:
            document = <Document *> vector_search_owner(self.vector_search, <uint32_t> self.position)
            distance = self.vector_search.hits.at[self.position].distance
            self.position += 1
            self.budget_ns -= VALUE_NS
            if document != NULL and self.accepts(document):
                self.offer(document, distance if self.version == self.documents.version else self.distance_of(document))
        elif not self.knn or self.total >= min(self.vector_query.count, self.vectors().count):
            self.phase, self.position = SORTING, self.count
        else:
            self.forget_hits()
            if self.vector_query.filter == NULL:
                return self.begin_vectors(True)
            self.phase = WALKING
            self.begin_walk()
        return 0

    cdef int walk(self) except -1:
        cdef Document *document = self.next_match()
        while document != NULL:
            if self.vector_field < 0:
                self.offer(document, 0)
                if self.counted and self.sort_field < 0 and self.count == self.limit:
                    return self.end_finding()
            elif self.has_field(document, self.vector_field):
                self.offer(document, self.distance_of(document))
            document = self.next_match()
        if self.walked:
            self.phase, self.position = SORTING, self.count
        return 0

    cdef int skim(self) except -1:
        cdef Document *document = self.next_contender((<Hit **> self.heap.data)[0].number if self.count == self.limit else -1)
        if document != NULL:
            self.offer(document, 0)
        elif self.ranking_done:
            self.end_finding()
        return 0

    cdef int follow_order(self) except -1:
        cdef Document *document = self.next_in_order()
        if document != NULL:
            self.offer(document, 0)
        elif self.order_ended and self.among_ties:
            self.end_finding()
        elif self.order_ended:  # the page reaches the keys that lack the field
            self.forget_hits()
            self.phase = WALKING
            self.begin_walk()
        return 0

    # --- keeping the best --------------------------------------------------------------------------------

    cdef bint is_before(self, const Hit *left, const Hit *right) noexcept:
        cdef int order
        self.budget_ns -= COMPARE_NS
        if left.missing != right.missing:
            return right.missing
        order = -1 if left.number < right.number else 1 if left.number > right.number else compare_spans(left.text, right.text)
        if order == 0:
            return compare_spans(left.name, right.name) < 0
        return (order < 0) != self.descending

    # Replaces the root of a heap of `count` hits with `hit`, and restores the heap order.
    cdef void sift_down(self, Hit *hit, Py_ssize_t count) noexcept:
        cdef Hit **heap = <Hit **> self.heap.data
        cdef Py_ssize_t at = 0, child = 1
        while child < count:
            child += child + 1 < count and self.is_before(heap[child], heap[child + 1])
            if not self.is_before(hit, heap[child]):
                break
            heap[at] = heap[child]
            at, child = child, 2 * child + 1
        heap[at] = hit

    cdef object sort_value(self, const Document *document):
        value = self.stored_sort_value(document)
        return (<Field> self.documents.fields[self.sort_field]).sort_text(value) if type(value) is bytes else value

    cdef object stored_sort_value(self, const Document *document):
        cdef Field field = <Field> self.documents.fields[self.sort_field]
        cdef Span name = entry_key(document.name)
        self.budget_ns -= VALUE_NS
        if not self.has_field(document, self.sort_field):
            return None
        if field.kind == FIELD_NUMERIC:
            return section_number(record_section(document.record, self.sort_field), 0)
        self.budget_ns -= LOOKUP_NS + record_section(document.record, self.sort_field).len_bytes
        if field.reader is None:
            return self.hash_value(self.index.stored(self.index.database, name), field.identifier)
        self.budget_ns -= JSON_VALUE_NS
        for value in field.reader.scalars(self.index.keyspace, self.index.database, span_bytes(name)):
            if value is not None:
                return b"true" if value is True else b"false" if value is False else value
        return None

    cdef int offer(self, Document *document, float distance) except -1:
        cdef Hit hit = Hit(span_of(NULL, 0), span_of(NULL, 0), distance, distance, False, document)
        if distance > self.radius:
            return 0
        self.total += 1
        if self.limit == 0:
            return 0
        if self.sort_field >= 0 and not self.knn:
            value = self.sort_value(document)
            hit.missing = value is None
            hit.number = value if type(value) is float else 0.0
            if type(value) is bytes:
                hit.text = span_of(<const char *> value, len(<bytes> value))
        elif self.ranked:
            hit.number = self.score(document)
        elif self.vector_field < 0:
            if self.count == self.limit:
                return 0
            hit.number = -self.total if self.descending else self.total
        hit.name = entry_key(document.name)
        if self.count < self.limit or self.is_before(&hit, (<Hit **> self.heap.data)[0]):
            self.keep(&hit)
        return 0

    cdef int count_memory(self, int64_t more_bytes) except -1:
        more_bytes += self.heap_bytes + vector_search_bytes(self.vector_search) + (0 if self.seen == NULL else <int64_t> self.id_limit // 8)
        more_bytes += self.held_bytes + self.waiting.cap_bytes + (0 if self.words is None else self.words.held_bytes())
        return count_peak(self.memory, &self.counted_bytes, more_bytes)

    cdef int count_loaded(self, int64_t len_bytes, int64_t value_count) except -1:
        self.count_copy(len_bytes)
        return self.hits.memory.add(len_bytes + value_count * LOADED_VALUE_BYTES)

    cdef int count_copy(self, int64_t len_bytes) except -1:
        self.room_bytes -= len_bytes
        if self.room_bytes < 0:
            raise CommandError(f"ERR the query loads more than {self.copied_bytes_max} bytes of values; ask for fewer fields or keys")
        return 0

    cdef int keep(self, const Hit *hit) except -1:
        cdef Py_ssize_t at = self.count
        cdef Hit **heap
        cdef Hit *copy
        buf_reserve(&self.heap, sizeof(Hit *))
        heap = <Hit **> self.heap.data
        self.count_copy(hit.text.len_bytes - (heap[0].text.len_bytes if self.count == self.limit else 0))
        self.heap_bytes += _hit_bytes(hit) - (_hit_bytes(heap[0]) if self.count == self.limit else 0)
        self.count_memory(0)
        copy = <Hit *> malloc(sizeof(Hit) + <size_t> (hit.name.len_bytes + hit.text.len_bytes))
        if copy == NULL:
            raise MemoryError("no memory for a search")
        self.budget_ns -= VALUE_NS + hit.name.len_bytes
        copy[0] = hit[0]
        copy.name.at = <uint8_t *> memcpy(copy + 1, hit.name.at, <size_t> hit.name.len_bytes)
        if hit.text.len_bytes > 0:
            copy.text.at = <uint8_t *> memcpy(<uint8_t *> (copy + 1) + hit.name.len_bytes, hit.text.at, <size_t> hit.text.len_bytes)
        if self.count == self.limit:
            free(heap[0])
            self.sift_down(copy, self.count)
            return 0
        self.count += 1
        self.heap.used_bytes += sizeof(Hit *)
        while at > 0 and self.is_before(heap[(at - 1) // 2], copy):
            heap[at] = heap[(at - 1) // 2]
            at = (at - 1) // 2
        heap[at] = copy
        return 0

    cdef void forget_hits(self) noexcept:
        cdef Py_ssize_t at
        for at in range(self.count):
            free((<Hit **> self.heap.data)[at])
        self.count = self.total = self.heap.used_bytes = self.heap_bytes = 0

    cdef int sort_one(self) except -1:
        cdef Hit **heap = <Hit **> self.heap.data
        cdef Hit *last
        if self.position > 1:
            self.position -= 1
            last = heap[self.position]
            heap[self.position] = heap[0]
            self.sift_down(last, self.position)
            return 0
        self.phase, self.position = LOADING, 0
        self.hits = CountedList()
        if self.knn:
            self.total = min(self.total, self.vector_query.count)
        if self.version != self.documents.version:
            self.loaded = set()
        return 0

    # --- loading -----------------------------------------------------------------------------------------

    # Returns the hit's document, or NULL if the key no longer matches or its vector has changed.
    cdef Document *confirm(self, const Hit *hit) noexcept:
        cdef bint changed = self.version != self.documents.version
        cdef Document *document = self.documents.find(hit.name) if changed else hit.document
        if document == NULL or not self.passes(document):
            return NULL
        if self.vector_field >= 0 and (changed or document.fields_expire):
            if not self.has_field(document, self.vector_field) or self.distance_of(document) != hit.distance:
                return NULL
        return document

    cdef int load_one(self) except -1:
        cdef Hit *hit
        cdef Document *document
        cdef bytes name
        if self.position == self.count:
            self.phase, self.count = DONE, 0
            return 0
        hit = (<Hit **> self.heap.data)[self.position]
        document = self.confirm(hit)
        self.hits.memory.add(LOADED_HIT_BYTES + hit.name.len_bytes + hit.text.len_bytes)
        name = span_bytes(hit.name)
        self.budget_ns -= 2 * LOOKUP_NS
        if document == NULL or (self.loaded is not None and name in self.loaded):
            self.total -= 1
        else:
            if self.loaded is not None:
                self.loaded.add(name)
            figures = self.figures(hit, document)
            if self.ranked:
                value = hit.number
            elif self.sort_field < 0 or hit.missing:
                value = None
            elif self.knn:
                value = self.sort_value(document)
                self.count_loaded(len(<bytes> value) if type(value) is bytes else 0, 1)
            elif self.documents.columns[self.sort_field].kind == FIELD_NUMERIC:
                value = hit.number
            else:
                value = span_bytes(hit.text)
            content = self.content(hit.name, name) if self.load_all or self.load else ()
            self.hits.append((name[len(self.index.key_prefix):], hit.distance, value, figures + content))
        free(hit)
        (<Hit **> self.heap.data)[self.position] = NULL
        self.position += 1
        return 0

    # The score and the distances of the filter, as text.
    cdef tuple figures(self, const Hit *hit, const Document *document):
        cdef tuple figures = (_score_text(hit.number if self.ranked else self.score(document)),) if self.scorer else ()
        cdef Clause *clause
        cdef size_t at
        for at in range(self.clauses.used_bytes // sizeof(Clause)):
            clause = <Clause *> self.clauses.data + at
            if clause.kind == CLAUSE_DISTANCE:
                figures += (b"%.12g" % self.distance_to(clause, document) if self.has_field(document, clause.field) else None,)
        if figures:
            self.count_loaded(0, len(figures))
        return figures

    # True: there is more to do.
    cdef bint continue_loading(self) except -1:
        try:
            next(self.loading)
        except StopIteration as end:
            self.loading = None
            self.count_loaded(sum([len(text) for text in end.value if text is not None]), len(end.value))
            name, distance, value, head = self.hits.pop()
            self.hits.append((name, distance, value, (*head, *end.value)))
            return False
        return True

    cdef tuple content(self, Span key, bytes name):
        cdef Entry *entry = self.index.stored(self.index.database, key)
        cdef list values = []
        cdef Fields fields
        cdef Span field, value
        cdef bytes text
        cdef Key located = self.index.keyspace.locate(key)
        note_use(self.index.keyspace, self.index.database, &located, entry, USE_READ)  # a semantic cache reads only by search
        if self.index.key_type == TYPE_JSON:
            if self.load_all:
                values.append(b"$")
            self.loading = self.field_reader.steps(self.index.keyspace, self.index.database, name, self.room_bytes)
            for reader in self.load if self.loading is None else ():
                text = self.json_value(name, reader)
                self.count_loaded(0 if text is None else len(text), 1)
                values.append(text)
        elif self.load_all:
            fields_begin(entry, &fields)
            while fields_next(self.index.keyspace, &fields, &field, &value):
                self.count_loaded(field.len_bytes + value.len_bytes, 2)
                values.append(span_bytes(field))
                values.append(span_bytes(value))
                self.budget_ns -= VALUE_NS + value.len_bytes // 2
                checkpoint(VALUE_NS + value.len_bytes)
        else:
            for identifier in self.load:
                text = self.hash_value(entry, identifier)
                self.count_loaded(0 if text is None else len(text), 1)
                values.append(text)
        return tuple(values)

    cdef bytes hash_value(self, Entry *entry, bytes identifier):
        cdef uint8_t digits[24]
        cdef Span value
        self.budget_ns -= VALUE_NS
        if not hash_get(self.index.keyspace, entry, span_of(<const char *> identifier, len(identifier)), &value, digits):
            return None
        self.budget_ns -= value.len_bytes // 2
        self.count_memory(value.len_bytes)  # one value may be too large to copy
        return span_bytes(value)

    cdef bytes json_value(self, bytes name, object reader):
        cdef bytes text = reader.text(self.index.keyspace, self.index.database, name)
        self.budget_ns -= JSON_VALUE_NS + (0 if text is None else JSON_BYTE_NS * len(text))
        return text
