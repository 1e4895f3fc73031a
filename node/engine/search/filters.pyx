"""Boolean filters: whether a document matches, and which documents are candidates.

Each clause knows how many postings can lead to its matches, because the B+tree counts a range in one descent. AND takes its
candidates from its rarest operand, and OR from all operands. NOT, and a filter that many documents may pass, walk all documents.
Every candidate is then checked against the whole filter.

The index may change between two steps of a walk. A document that does not change is visited exactly once.
"""

from libc.float cimport FLT_MAX
from libc.math cimport M_PI, asin, cos, sin, sqrt, tanh
from libc.stdint cimport INT32_MAX, UINT32_MAX, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset

from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.search.documents cimport (
    FIELD_GEO,
    FIELD_NUMERIC,
    FIELD_TAG,
    FIELD_TEXT,
    FIELD_VECTOR,
    PAGE_DOCUMENTS,
    UNPOSTED,
    Field,
    document_at,
    document_id,
    next_term,
    number_key,
    prefix_mask,
    section_number,
    section_vector,
    term_key,
)
from node.engine.memory.entry cimport Entry, entry_key
from node.engine.data.hashes cimport hash_get
from node.engine.search.indexer cimport serves_slot
from node.engine.search.patterns cimport PATTERN_BYTES_MAX, Pattern, fits_pattern, is_similar, read_pattern
from node.engine.search.postings cimport NO_DOCUMENT, cursor_seek
from node.engine.search.query_words cimport (
    NEAR_PARTS_MAX,
    SCORER_BM25STD_TANH,
    SCORER_DISMAX,
    SCORER_DOCSCORE,
    SCORER_TFIDF,
    SCORER_TFIDF_DOCNORM,
    Leaf,
    Part,
)
from node.engine.search.vocabulary cimport TEXT_FIELDS_MAX, posting_order, record_section
from node.engine.structures.ordered cimport OrderedLeaf, ordered_next, ordered_rank, ordered_seek, ordered_word
from node.engine.memory.span cimport Span, span_bytes, span_equal, span_of
from node.engine.memory.table cimport __builtin_prefetch
from node.engine.vectors.index cimport vector_is_finite
from node.engine.vectors.search cimport VectorQuery, vector_query, vector_search_distance, vector_search_free, vector_search_new

from node.engine.requests.reply import CommandError

cdef extern from "string.h" nogil:
    void *memmem(const void *haystack, size_t haystack_bytes, const void *needle, size_t needle_bytes)

cdef enum:
    PLANNED_TERMS_MAX = 8  # the most terms of a phrase that are considered; the rarest gives the candidates
    # Estimated costs
    ID_NS = 15
    POSTING_NS = 250
    CLAUSE_NS = 50
    LOOKUP_NS = 400

cdef double EARTH_RADIUS_M = 6372797.560856  # as in GEODIST

AND, OR, NOT, OPTIONAL = CLAUSE_AND, CLAUSE_OR, CLAUSE_NOT, CLAUSE_OPTIONAL
SCORERS = ("", "BM25STD", "BM25STD.TANH", "BM25", "TFIDF", "TFIDF.DOCNORM", "DISMAX", "DOCSCORE")  # in the order of SCORER_*


cdef inline PostingRange _key_range(Ordered *postings, uint64_t first_key, uint64_t last_key) noexcept:
    return PostingRange(postings, first_key << 32, last_key << 32 | UINT32_MAX, -1)


cdef int64_t _count(PostingRange words) noexcept:
    cdef uint64_t before = ordered_rank(words.postings, posting_order, &words.first, False)
    return max(0, <int64_t> (ordered_rank(words.postings, posting_order, &words.last, True) - before))


# Uses this range of posting keys for the clause's candidates, if it has fewer postings than the current estimate.
cdef void _propose(Filter self, Clause *clause, uint32_t first_key, uint32_t last_key) noexcept:
    cdef Ordered *postings = &self.documents.columns[clause.field].postings
    cdef int64_t count
    if self.documents is self.index.documents:  # otherwise they are being freed, and the search starts again
        count = _count(_key_range(postings, first_key, last_key)) + _count(_key_range(postings, UNPOSTED, UNPOSTED))
        if count < clause.estimate:
            clause.estimate = count
            clause.candidates = _key_range(postings, first_key, last_key)


cdef Clause _clause(Filter self, int kind, int field) noexcept:
    cdef Clause clause
    memset(&clause, 0, sizeof(Clause))
    clause.kind, clause.field, clause.size, clause.estimate, clause.slop, clause.weight = kind, field, 1, EVERY_DOCUMENT, -1, 1
    clause.first_leaf = clause.end_leaf = 0 if self.words is None else self.words.leaf_count
    return clause


cdef inline Clause *_last_clause(Filter self) noexcept:
    return <Clause *> (self.clauses.data + self.clauses.used_bytes) - 1


cdef inline Span _needle(Filter self, const Clause *clause) noexcept:
    return span_of(self.needles.data + clause.needle_at, clause.needle_bytes)


cdef int _add_with_needle(Filter self, Clause clause, bytes needle) except -1:
    clause.needle_at, clause.needle_bytes = self.needles.used_bytes, len(needle)
    buf_append(&self.needles, <const char *> needle, len(needle) + 1)
    buf_append(&self.clauses, &clause, sizeof(Clause))
    return 0


cdef int _check_pattern(bytes pattern) except -1:
    if len(pattern) > PATTERN_BYTES_MAX:
        raise CommandError(f"ERR a pattern or fuzzy term has at most {<int> PATTERN_BYTES_MAX} bytes")
    return 0


def word_fits(bytes word not None, bytes pattern not None, int edits):
    cdef Span given = span_of(<const char *> word, len(word)), wanted = span_of(<const char *> pattern, len(pattern))
    cdef Pattern parts
    _check_pattern(pattern)
    read_pattern(&parts, wanted)
    return is_similar(given, wanted, edits) if edits > 0 else fits_pattern(given, &parts)


cdef double _metres(const Clause *circle, double latitude, double longitude) noexcept:
    cdef double north = sin((latitude - circle.low) * M_PI / 360), east = sin((longitude - circle.high) * M_PI / 360)
    return 2 * EARTH_RADIUS_M * asin(min(1, sqrt(north * north + cos(latitude * M_PI / 180) * cos(circle.low * M_PI / 180) * east * east)))


cdef bint _has_fitting_term(Span section, Span text) noexcept:
    cdef Span term = next_term(&section)
    cdef Pattern pattern
    read_pattern(&pattern, text)
    while term.len_bytes > 0 and not fits_pattern(term, &pattern):
        term = next_term(&section)
    return term.len_bytes > 0


# Returns a leaf if the document has one of its terms, else NULL.
cdef Leaf *_found_leaf(Filter self, int leaf, const Document *document) noexcept:
    cdef uint64_t live_fields = ~0ULL
    cdef int number, field
    if not self.words_read:
        self.words_read = True
        for number in range(self.words.vocabulary.column_count if document.fields_expire else 0):
            field = self.words.vocabulary.columns[number].field
            live_fields ^= <uint64_t> (not self.has_field(document, field)) << field
        self.budget_ns -= CLAUSE_NS + self.words.read(document.record, live_fields)
    return <Leaf *> self.words.leaves.data + leaf if (<Leaf *> self.words.leaves.data)[leaf].stamp == self.words.stamp else NULL


# Operands that match without a word, such as tags, have no position.
cdef bint _are_near(Filter self, const Clause *clause, const Document *document) noexcept:
    cdef Part parts[NEAR_PARTS_MAX]
    cdef const Clause *operand = clause + 1
    cdef int leaf, count = 0
    while operand < clause + clause.size:
        for leaf in range(operand.first_leaf, operand.first_leaf if operand.kind == CLAUSE_NOT else operand.end_leaf):
            if _found_leaf(self, leaf, document) != NULL:
                parts[count] = Part(operand.first_leaf, operand.end_leaf)
                count += 1
                break
        operand += operand.size
    return count < 2 or self.words.are_near(parts, count, clause.slop, clause.in_order, &self.budget_ns)


# Returns the score of a clause, or -1 if it does not match. Only words score.
cdef double _score(Filter self, const Clause *clause, const Document *document) noexcept:
    cdef const Clause *operand = clause + 1
    cdef Leaf *leaf
    cdef double score, total = -1 if clause.kind == CLAUSE_OR else 0
    self.budget_ns -= ID_NS
    if clause.kind == CLAUSE_WORDS:
        leaf = _found_leaf(self, clause.first_leaf, document)
        return -1 if leaf == NULL else leaf.score * clause.weight
    if clause.kind == CLAUSE_NOT or clause.first_leaf == clause.end_leaf:
        return 0 if _matches(self, clause, document) else -1
    while operand < clause + clause.size:
        score = _score(self, operand, document)
        if score >= 0:
            total = max(total, score) if clause.kind == CLAUSE_OR and self.scorer == SCORER_DISMAX else max(total, 0) + score
        elif clause.kind == CLAUSE_AND:
            return -1
        operand += operand.size
    return -1 if total < 0 or (clause.slop >= 0 and not _are_near(self, clause, document)) else total * clause.weight


# Reads what _mark_null_fields of indexer.pyx has written.
cdef bint _is_null(Filter self, const Document *document, int field) noexcept:
    cdef uint32_t offset_count = self.documents.column_count + 1
    cdef uint64_t null_fields
    if document.record == NULL or document.record[0] == 4 * offset_count:
        return False
    memcpy(&null_fields, document.record + offset_count, sizeof(null_fields))
    return null_fields >> field & 1


cdef bint _matches(Filter self, const Clause *clause, const Document *document) noexcept:
    cdef const Clause *operand = clause + 1
    cdef Span section
    cdef Py_ssize_t at
    if clause.kind <= CLAUSE_NOT:
        while operand < clause + clause.size:
            if _matches(self, operand, document) != (clause.kind == CLAUSE_AND):
                return clause.kind == CLAUSE_OR
            operand += operand.size
        return clause.kind != CLAUSE_OR and (clause.slop < 0 or _are_near(self, clause, document))
    if clause.kind <= CLAUSE_PRESENT:
        self.budget_ns -= ID_NS
        if clause.kind == CLAUSE_WORDS:
            return _found_leaf(self, clause.first_leaf, document) != NULL
        if clause.kind == CLAUSE_KEY:
            return span_equal(entry_key(document.name), _needle(self, clause))
        return clause.kind == CLAUSE_OPTIONAL or self.has_field(document, clause.field) or _is_null(self, document, clause.field)
    section = record_section(document.record, clause.field)
    self.budget_ns -= CLAUSE_NS + section.len_bytes // 2
    if clause.kind == CLAUSE_TERMS:
        return (
            section.len_bytes >= clause.needle_bytes > 0
            and memmem(section.at, <size_t> section.len_bytes, self.needles.data + clause.needle_at, <size_t> clause.needle_bytes) != NULL
            and self.has_field(document, clause.field)
        )
    if clause.kind == CLAUSE_PATTERN:
        self.budget_ns -= 4 * (section.len_bytes + clause.needle_bytes)
        return _has_fitting_term(section, _needle(self, clause)) and self.has_field(document, clause.field)
    if clause.kind == CLAUSE_DISTANCE:
        return self.has_field(document, clause.field) and self.distance_to(clause, document) <= clause.radius
    if clause.kind == CLAUSE_CIRCLE:
        self.budget_ns -= 6 * section.len_bytes
        for at in range(0, section.len_bytes // 8, 2):
            if _metres(clause, section_number(section, at), section_number(section, at + 1)) <= clause.radius:
                return self.has_field(document, clause.field)
        return False
    for at in range(section.len_bytes // 8):
        if clause.low <= section_number(section, at) <= clause.high:
            return self.has_field(document, clause.field)
    return False


# Collects the ranges that lead to all matches of a clause, and the fields that they belong to.
cdef int _plan(Filter self, const Clause *clause, set fields) except -1:
    cdef const Clause *operand = clause + 1
    cdef PostingRange words
    cdef Document *document
    cdef Leaf *leaf
    cdef int at
    if clause.kind == CLAUSE_WORDS:
        leaf = <Leaf *> self.words.leaves.data + clause.first_leaf
        for at in range(leaf.first_link, leaf.end_link):
            words = PostingRange(NULL, 0, 0, at)
            buf_append(&self.ranges, &words, sizeof(PostingRange))
    elif clause.kind == CLAUSE_KEY:  # a range without postings or a term stands for the document `first`
        document = self.documents.find(_needle(self, clause))
        if document != NULL:
            words = PostingRange(NULL, document_id(document), 0, -1)
            buf_append(&self.ranges, &words, sizeof(PostingRange))
    elif clause.candidates.postings != NULL:
        buf_append(&self.ranges, &clause.candidates, sizeof(PostingRange))
        fields.add(clause.field)
    while operand < clause + clause.size:
        if clause.kind == CLAUSE_OR:
            _plan(self, operand, fields)
        elif operand.estimate == clause.estimate:
            return _plan(self, operand, fields)
        operand += operand.size
    return 0


cdef inline Document *_posted_document(Filter self, uint64_t word) noexcept:
    return &self.documents.pages[<uint32_t> word // PAGE_DOCUMENTS].documents[word % PAGE_DOCUMENTS]


# Both return the next document of a range, or NO_DOCUMENT.
cdef uint64_t _next_in_tree(Filter self, PostingRange *words) noexcept:
    cdef OrderedLeaf *leaf
    cdef int at
    if self.has_cursor:
        self.has_cursor = ordered_next(&self.cursor)
    else:
        self.has_cursor = ordered_seek(words.postings, posting_order, &words.first, False, &self.cursor)
    if not self.has_cursor or ordered_word(&self.cursor) > words.last:
        return NO_DOCUMENT
    leaf, at = <OrderedLeaf *> self.cursor.node[self.cursor.depth], self.cursor.at[self.cursor.depth]
    if at + 6 < leaf.head.count:
        __builtin_prefetch(_posted_document(self, leaf.word[at + 6]))
    if at + 3 < leaf.head.count:
        __builtin_prefetch(_posted_document(self, leaf.word[at + 3]).record)
    words.first = leaf.word[at] + 1
    return <uint32_t> leaf.word[at]


cdef uint64_t _next_of_term(Filter self, PostingRange *words) noexcept:
    cdef PostingCursor *cursor = &self.term_cursor
    if not self.has_cursor:
        self.words.open_cursor(cursor, words.link)
        self.has_cursor = True
    words.first = cursor_seek(cursor, <uint32_t> words.first) + 1ULL
    if cursor.at + 6 < cursor.count:
        __builtin_prefetch(_posted_document(self, cursor.ids[cursor.at + 6]))
    if cursor.at + 3 < cursor.count:
        __builtin_prefetch(_posted_document(self, cursor.ids[cursor.at + 3]).record)
    return words.first - 1


# Returns the document id of the next posting, or id_limit if that posting yields no new candidate.
cdef uint64_t _next_posted(Filter self) noexcept:
    cdef PostingRange *words = <PostingRange *> (self.ranges.data + self.ranges.used_bytes) - 1
    cdef uint64_t id
    self.budget_ns -= POSTING_NS if self.has_cursor else LOOKUP_NS + POSTING_NS
    if words.postings != NULL:
        id = _next_in_tree(self, words)
    elif words.link >= 0:
        id = _next_of_term(self, words)
    else:
        id = words.first
        words.first = NO_DOCUMENT
    if id == NO_DOCUMENT:
        self.has_cursor = False
        self.ranges.used_bytes -= sizeof(PostingRange)
    if id >= self.id_limit or self.seen[id >> 3] & 1 << (id & 7):
        return self.id_limit
    self.seen[id >> 3] |= 1 << (id & 7)
    return id


cdef class Filter:
    def __dealloc__(self):
        cdef size_t at
        for at in range(self.clauses.used_bytes // sizeof(Clause)):
            vector_search_free((<Clause *> self.clauses.data)[at].vector)
        buf_free(&self.clauses)
        buf_free(&self.needles)
        buf_free(&self.ranges)
        free(self.seen)

    cdef int check_field(self, int field, int first_kind, int last_kind) except -1:
        if not 0 <= field < self.documents.column_count or not first_kind <= self.documents.columns[field].kind <= last_kind:
            raise CommandError(f"ERR field {field} of the index does not suit the query")
        return 0

    def add_terms(self, int field, bytes text not None, bint prefix):
        cdef Clause clause = _clause(self, CLAUSE_TERMS, field)
        cdef Span rest, term
        cdef uint32_t mask
        cdef int _planned
        self.check_field(field, FIELD_TAG, FIELD_TEXT)
        clause.needle_at = self.needles.used_bytes
        (<Field> self.documents.fields[field]).write_terms(&self.needles, span_of(<const char *> text, len(text)), -1)
        if self.needles.used_bytes == clause.needle_at:
            clause.estimate = 0
        else:
            rest = span_of(self.needles.data + clause.needle_at, self.needles.used_bytes - clause.needle_at)
            clause.needle_bytes = rest.len_bytes - prefix  # a prefix lacks the last delimiter
            for _planned in range(PLANNED_TERMS_MAX):
                term = next_term(&rest)
                if term.len_bytes > 0:
                    mask = prefix_mask(term) if prefix and rest.len_bytes == 1 else 0
                    _propose(self, &clause, term_key(term) & ~mask, term_key(term) | mask)
        buf_append(&self.clauses, &clause, sizeof(Clause))

    def add_range(self, int field, double low, double high):
        cdef Clause clause = _clause(self, CLAUSE_RANGE, field)
        self.check_field(field, FIELD_NUMERIC, FIELD_NUMERIC)
        clause.low, clause.high = low, high
        _propose(self, &clause, number_key(low), number_key(high))
        buf_append(&self.clauses, &clause, sizeof(Clause))

    def add_circle(self, int field, double longitude, double latitude, double radius_m):
        cdef Clause clause = _clause(self, CLAUSE_CIRCLE, field)
        cdef double degrees = radius_m / EARTH_RADIUS_M * 180 / M_PI + 1e-9
        self.check_field(field, FIELD_GEO, FIELD_GEO)
        clause.low, clause.high, clause.radius = latitude, longitude, radius_m
        _propose(self, &clause, number_key(latitude - degrees), number_key(latitude + degrees))
        buf_append(&self.clauses, &clause, sizeof(Clause))

    def add_distance(self, int field, bytes vector not None, double radius):
        cdef Clause clause = _clause(self, CLAUSE_DISTANCE, field)
        cdef VectorQuery query = vector_query(1, 1)
        self.check_vector(field, vector)
        clause.radius = <float> radius if radius <= FLT_MAX else radius  # rounded like the distances
        buf_append(&self.clauses, &clause, sizeof(Clause))
        if self.documents is self.index.documents:
            _last_clause(self).vector = vector_search_new(self.documents.columns[field].vectors, &query, <const char *> vector)
            if _last_clause(self).vector == NULL:
                raise MemoryError("no memory for a search")

    def add_present(self, int field):
        self.check_field(field, FIELD_TAG, FIELD_VECTOR)
        _add_with_needle(self, _clause(self, CLAUSE_PRESENT, field), b"")

    def add_key(self, bytes name not None):
        _add_with_needle(self, _clause(self, CLAUSE_KEY, 0), self.index.key_prefix + name)
        _last_clause(self).estimate = 1

    def add_tag_pattern(self, int field, bytes pattern not None):
        self.check_field(field, FIELD_TAG, FIELD_TAG)
        _check_pattern(pattern)
        _add_with_needle(self, _clause(self, CLAUSE_PATTERN, field), pattern)

    def add_words(self, tuple fields not None, tuple words not None):
        cdef Clause clause = _clause(self, CLAUSE_WORDS, 0)
        cdef uint64_t bits = 0
        cdef int field
        cdef bytes word
        if self.documents.vocabulary is None:
            raise CommandError("ERR the index has no ranked text")
        if self.words is None:
            self.words = QueryWords(self.documents.vocabulary)
        for field in fields:
            if 0 <= field < TEXT_FIELDS_MAX:
                bits |= 1ULL << field
        self.words.add_leaf(bits)
        for word in words if self.documents is self.index.documents else ():
            self.words.add_term(self.words.vocabulary.find(span_of(<const char *> word, len(word))))
        clause.end_leaf += 1
        clause.estimate = self.words.posting_count(clause.first_leaf)
        buf_append(&self.clauses, &clause, sizeof(Clause))

    def expand(self, bytes pattern not None, int edits, int64_t budget_ns):
        _check_pattern(pattern)
        if self.documents is not self.index.documents:
            return False
        if self.words.expand(span_of(<const char *> pattern, len(pattern)), edits, max(budget_ns, 1)):
            return True
        _last_clause(self).estimate = self.words.posting_count(self.words.leaf_count - 1)
        return False

    def word_statistics(self):
        if self.words is None or self.documents is not self.index.documents:
            return self.documents.count, 0, {}
        return self.documents.count, self.words.vocabulary.total_length, self.words.frequencies()

    def score_by(self, str scorer not None, double document_score, tuple statistics):
        self.scorer, self.document_score = SCORERS.index(scorer), document_score
        if self.words is not None and self.documents is self.index.documents:
            documents, total_length, frequencies = statistics or (self.documents.count, self.words.vocabulary.total_length, None)
            self.words.weigh(self.scorer, documents, total_length, frequencies)

    def open_group(self, int kind, double weight=1, int64_t slop=-1, bint in_order=False):
        cdef Clause clause = _clause(self, kind, 0)
        clause.weight, clause.slop, clause.in_order = weight, INT32_MAX if in_order and slop < 0 else slop, in_order
        buf_append(&self.clauses, &clause, sizeof(Clause))
        return self.clauses.used_bytes // sizeof(Clause) - 1

    def close_group(self, Py_ssize_t group):
        cdef Clause *clause = <Clause *> self.clauses.data + group
        cdef Clause *operand = clause + 1
        cdef int worded = 0
        clause.end_leaf = 0 if self.words is None else self.words.leaf_count
        clause.size = <Py_ssize_t> (self.clauses.used_bytes // sizeof(Clause)) - group
        if clause.kind == CLAUSE_OR:
            clause.estimate = 0
        while operand < clause + clause.size and clause.kind <= CLAUSE_OR:
            worded += operand.first_leaf < operand.end_leaf
            clause.estimate = clause.estimate + operand.estimate if clause.kind == CLAUSE_OR else min(clause.estimate, operand.estimate)
            operand += operand.size
        if clause.slop >= 0 and (worded > NEAR_PARTS_MAX or clause.kind != CLAUSE_AND):
            raise CommandError(f"ERR a phrase has at most {<int> NEAR_PARTS_MAX} words")

    cdef int check_vector(self, int field, bytes vector) except -1:
        cdef uint32_t dimensions
        self.check_field(field, FIELD_VECTOR, FIELD_VECTOR)
        dimensions = (<Field> self.documents.fields[field]).config.dimensions
        if len(vector) != 4 * <Py_ssize_t> dimensions:
            raise CommandError(f"ERR the query vector has {len(vector)} bytes, but the field needs {4 * dimensions}")
        if not vector_is_finite(<const char *> vector, dimensions):
            raise CommandError("ERR the query vector contains NaN or infinity")
        return 0

    def tags_of(self, int field, Py_ssize_t id):
        cdef Document *document
        self.check_field(field, FIELD_TAG, FIELD_TAG)
        if self.documents is not self.index.documents or id // PAGE_DOCUMENTS >= self.documents.page_count:
            return None
        self.begin_step(0)
        document = document_at(self.documents, <uint32_t> id)
        if document != NULL and self.is_visible(document) and self.has_field(document, field):
            return span_bytes(record_section(document.record, field))
        return b""

    cdef void begin_step(self, int64_t budget_ns) noexcept:
        self.budget_ns = budget_ns
        self.hides_keys = self.index.hides_keys()
        self.has_cursor = False

    cdef int64_t estimate(self) noexcept:
        if self.clauses.used_bytes == 0:
            return self.documents.count
        return min((<Clause *> self.clauses.data).estimate, self.documents.count)

    cdef int64_t cost_ns(self) noexcept:
        cdef int64_t record_bytes = <int64_t> self.documents.own_bytes // (self.documents.count + 1)
        return POSTING_NS + <int64_t> (self.clauses.used_bytes // sizeof(Clause)) * (CLAUSE_NS + record_bytes // 2)

    cdef bint is_visible(self, const Document *document) noexcept:
        if document.expiry_ms < self.index.keyspace.now_ms or not serves_slot(self.index.engine, document.slot):
            return False
        if document.tagged or document.fields_expire or self.hides_keys:
            self.budget_ns -= LOOKUP_NS
            if not self.index.is_live(document):
                return False
        return True

    cdef bint passes(self, const Document *document) noexcept:
        self.words_read = False
        return self.is_visible(document) and (self.clauses.used_bytes == 0 or _matches(self, <Clause *> self.clauses.data, document))

    cdef bint matches(self, const Clause *clause, const Document *document) noexcept:
        return _matches(self, clause, document)

    cdef double score(self, const Document *document) noexcept:
        cdef double score
        if self.scorer == SCORER_DOCSCORE:
            return self.document_score
        score = 0 if self.words is None else _score(self, <Clause *> self.clauses.data, document)
        if score <= 0:
            return 0
        if self.scorer == SCORER_TFIDF:
            score /= document.top_frequency
        elif self.scorer == SCORER_TFIDF_DOCNORM:
            score /= self.words.length
        if self.scorer != SCORER_DISMAX:
            score *= self.document_score
        return tanh(score / 4) if self.scorer == SCORER_BM25STD_TANH else score

    cdef float distance_to(self, const Clause *clause, const Document *document) noexcept:
        self.budget_ns -= 2 * self.documents.columns[clause.field].vectors.distance_ns
        return vector_search_distance(clause.vector, section_vector(record_section(document.record, clause.field)).id)

    cdef bint has_field(self, const Document *document, int field) noexcept:
        cdef uint8_t digits[24]
        cdef Span value
        cdef Entry *entry
        if record_section(document.record, field).len_bytes == 0:
            return False
        if not document.fields_expire:
            return True
        self.budget_ns -= LOOKUP_NS
        entry = self.index.stored(self.index.database, entry_key(document.name))
        if entry == NULL:  # the caller may not have checked that the document is visible: its slot may be arriving
            return False
        return hash_get(self.index.keyspace, entry, self.documents.columns[field].identifier, &value, digits)

    cdef int begin_walk(self) except -1:
        cdef PostingRange unposted
        cdef set fields = set()
        cdef int field
        self.id_limit, self.has_cursor = <uint64_t> self.documents.page_count * PAGE_DOCUMENTS, False
        if 3 * self.estimate() >= self.documents.count:  # a scan in id order reads memory several times as fast
            return 0
        self.seen = <uint8_t *> calloc(self.id_limit // 8, 1)
        if self.seen == NULL:
            raise MemoryError("no memory for a search")
        _plan(self, <Clause *> self.clauses.data, fields)
        for field in fields:
            unposted = _key_range(&self.documents.columns[field].postings, UNPOSTED, UNPOSTED)
            buf_append(&self.ranges, &unposted, sizeof(PostingRange))
        return 0

    cdef Document *next_match(self) noexcept:
        cdef Document *document
        cdef uint64_t id
        while self.budget_ns > 0:
            if self.seen == NULL and self.next_id < self.id_limit:
                id = self.next_id
                self.next_id += 1
                self.budget_ns -= ID_NS
            elif self.ranges.used_bytes > 0:
                id = _next_posted(self)
            else:
                self.walked = True
                break
            document = document_at(self.documents, <uint32_t> id) if id < self.id_limit else NULL
            if document != NULL and self.passes(document):
                return document
        return NULL
