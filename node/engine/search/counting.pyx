"""Finds and counts the matches of a filter without reading their records.

    mark      each clause of tags or numbers gets a bitmap of all documents, from its postings
    fill      for each window of 4,096 places, each term of the query gets a bitmap
    combine   the groups of the filter combine these bitmaps
    check     where they do not decide (a phrase, a key that may have expired), the record does

A window's places are consecutive ids. If few documents have the rarest words that a match needs, its places are just these documents,
and the other terms are only looked up for them.
"""

from libc.stdint cimport INT64_MAX, UINT32_MAX, UINT64_MAX, uint16_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from node.engine.memory.span cimport Span, span_equal, span_of
from node.engine.memory.table cimport __builtin_ctzll, __builtin_prefetch
from node.engine.search.documents cimport (
    FIELD_TAG,
    PAGE_DOCUMENTS,
    UNPOSTED,
    Document,
    DocumentPage,
    document_at,
    section_number,
    shared_value,
)
from node.engine.search.filters cimport (
    CLAUSE_AND,
    CLAUSE_NOT,
    CLAUSE_OPTIONAL,
    CLAUSE_OR,
    CLAUSE_RANGE,
    CLAUSE_TERMS,
    CLAUSE_WORDS,
    EVERY_DOCUMENT,
    Clause,
)
from node.engine.search.postings cimport FREQUENCY_CODES, NO_DOCUMENT, SOUGHT_MAX, count_bits, cursor_find, cursor_load, cursor_seek
from node.engine.search.query_words cimport Leaf
from node.engine.search.vocabulary cimport posting_order
from node.engine.structures.ordered cimport OrderedLeaf, ordered_next, ordered_seek, ordered_word

cdef enum:
    BITMAP_BYTES_MAX = 0x4000000
    SPARSE_IDS_MAX = 0x20000  # of one window, which bounds its work
    # Estimated costs
    POSTING_NS = 3
    PLACE_NS = 8  # for each source of a sparse window
    BITMAP_NS = 60
    FIND_NS = 50
    VISIBLE_NS = 20
    SEEK_NS = 400
    RECORD_NS = 250

cdef enum:
    MATCHES_NONE, MATCHES_ALL, MATCHES_SOME

# What `_prepare` adds up.
cdef struct Plan:
    int64_t bitmap_bytes  # of one bitmap of all documents
    int64_t marked_count
    int64_t marking_ns
    int64_t combined_count
    int64_t postings


cdef inline Leaf *_leaf(Counting self, int number) noexcept:
    return <Leaf *> self.words.leaves.data + number


cdef inline Py_ssize_t _clause_count(Counting self) noexcept:
    return self.clauses.used_bytes // sizeof(Clause)


# --- planning ---------------------------------------------------------------------------------------------

# Whether a clause consists of tags and numbers that one bitmap can stand for.
cdef bint _is_posted(Counting self, const Clause *clause) noexcept:
    cdef Py_ssize_t at
    for at in range(clause.size):
        if clause[at].kind == CLAUSE_TERMS:
            if self.documents.columns[clause[at].field].kind != FIELD_TAG:
                return False
        elif clause[at].kind != CLAUSE_OR and clause[at].kind != CLAUSE_RANGE:
            return False
    return True


cdef inline bint _is_worth_marking(Counting self, const Clause *clause, const Plan *plan) noexcept:
    return POSTING_NS * clause.estimate + plan.bitmap_bytes // 16 < RECORD_NS * self.estimate() and _is_posted(self, clause)


cdef inline bint _postings_decide(Counting self, const Clause *words) noexcept:
    return _leaf(self, words.first_leaf).has_all_fields or _leaf(self, words.first_leaf).posted_fields != 0


# Returns how many documents the bitmaps leave at most.
cdef int64_t _prepare(Counting self, const Clause *clause, Plan *plan) noexcept:
    cdef const Clause *operand = clause + 1
    cdef int64_t left, bound = 0 if clause.kind == CLAUSE_OR else EVERY_DOCUMENT
    plan.combined_count += 1
    if _is_worth_marking(self, clause, plan):
        plan.marked_count += 1
        plan.marking_ns += POSTING_NS * clause.estimate + SEEK_NS * clause.size + plan.bitmap_bytes // 16
        return clause.estimate
    if clause.kind == CLAUSE_WORDS:
        plan.postings += clause.estimate
        self.needs_records |= not _postings_decide(self, clause)
        return clause.estimate
    self.needs_records |= clause.kind > CLAUSE_OPTIONAL or clause.slop >= 0
    while operand < clause + clause.size:
        left = _prepare(self, operand, plan)
        bound = bound + left if clause.kind == CLAUSE_OR else min(bound, left) if clause.kind == CLAUSE_AND else bound
        operand += operand.size
    return bound


# Returns the fewest postings of words that lead to all matches of a clause.
cdef int64_t _leading_postings(const Clause *clause) noexcept:
    cdef const Clause *operand = clause + 1
    cdef int64_t count = 0 if clause.kind == CLAUSE_OR else EVERY_DOCUMENT
    if clause.kind == CLAUSE_WORDS:
        return clause.estimate
    while operand < clause + clause.size and clause.kind <= CLAUSE_OR:
        count = count + _leading_postings(operand) if clause.kind == CLAUSE_OR else min(count, _leading_postings(operand))
        operand += operand.size
    return count


cdef void _require(Counting self, const Clause *clause) noexcept:
    cdef int at = self.required_count
    if at == SOURCES_MAX:
        return
    while at > 0 and self.words.posting_count(self.required[at - 1]) > clause.estimate:
        self.required[at] = self.required[at - 1]
        at -= 1
    self.required[at] = clause.first_leaf
    self.required_count += 1


# Sets up the sources of a clause, and gives it bitmaps from `marks`.
cdef void _assign(Counting self, Clause *clause, const Plan *plan, uint64_t **marks, double weight, bint leads, bint is_required) noexcept:
    cdef Clause *operand = clause + 1
    cdef int64_t leading = _leading_postings(clause) if leads else 0
    cdef bint chosen
    cdef Py_ssize_t at
    if _is_worth_marking(self, clause, plan):
        for at in range(clause.size):
            clause[at].marks = marks[0]
        marks[0] += plan.bitmap_bytes // 8
        return
    weight *= 0 if clause.kind == CLAUSE_NOT else clause.weight
    if clause.kind == CLAUSE_WORDS:
        for at in range(_leaf(self, clause.first_leaf).first_link, _leaf(self, clause.first_leaf).end_link):
            self.sources[at].weight, self.sources[at].leads, self.sources[at].cold_code = weight, leads, FREQUENCY_CODES
        if is_required:
            _require(self, clause)
    while operand < clause + clause.size:
        chosen = leads and (clause.kind == CLAUSE_OR or _leading_postings(operand) == leading)
        _assign(self, operand, plan, marks, weight, chosen, is_required and clause.kind == CLAUSE_AND)
        leads &= not chosen or clause.kind == CLAUSE_OR
        operand += operand.size


# --- marking ----------------------------------------------------------------------------------------------

# Judges the postings from this one up to `last`, which it sets.
cdef int _judge(Counting self, const Clause *clause, uint64_t posting, uint64_t *last) noexcept:
    cdef Span value, needle
    last[0] = posting | UINT32_MAX
    if clause.kind == CLAUSE_RANGE and clause.candidates.first >> 32 < posting >> 32 < clause.candidates.last >> 32:
        last[0] = (clause.candidates.last >> 32 << 32) - 1
        return MATCHES_ALL
    self.budget_ns -= RECORD_NS
    value = shared_value(self.documents, clause.field, posting)
    if value.len_bytes == 0:
        return MATCHES_SOME
    if clause.kind == CLAUSE_RANGE:
        return MATCHES_ALL if clause.low <= section_number(value, 0) <= clause.high else MATCHES_NONE
    needle = span_of(self.needles.data + clause.needle_at, clause.needle_bytes)
    value = span_of(value.at - 1, min(value.len_bytes + 2, needle.len_bytes))  # with its delimiters, like the needle
    return MATCHES_ALL if span_equal(value, needle) else MATCHES_NONE


# Marks the matches among the postings from `first` to `last`. 0: the budget ran out first.
cdef bint _mark_range(Counting self, const Clause *clause, uint64_t first, uint64_t last) noexcept:
    cdef uint64_t judged = 0, posting = max(first, self.next_posting)
    cdef uint64_t *marks = clause.marks
    cdef uint32_t id, end_id = self.end_id
    cdef OrderedLeaf *leaf
    cdef int at, verdict = -1
    cdef bint more = ordered_seek(clause.candidates.postings, posting_order, &posting, False, &self.cursor)
    self.budget_ns -= SEEK_NS
    while more and ordered_word(&self.cursor) <= last:
        leaf, at = <OrderedLeaf *> self.cursor.node[self.cursor.depth], self.cursor.at[self.cursor.depth]
        if verdict < 0 or leaf.word[at] > judged:
            verdict = _judge(self, clause, leaf.word[at], &judged)
        if verdict == MATCHES_SOME:
            id, at = <uint32_t> leaf.word[at], at + 1
            self.budget_ns -= RECORD_NS
            if id < end_id and self.matches(clause, document_at(self.documents, id)):
                marks[id >> 6] |= 1ULL << (id & 63)
        else:
            while at < leaf.head.count and leaf.word[at] <= judged:
                id, at = <uint32_t> leaf.word[at], at + 1
                if id < end_id:
                    marks[id >> 6] |= <uint64_t> (verdict == MATCHES_ALL) << (id & 63)
            self.budget_ns -= POSTING_NS * (at - self.cursor.at[self.cursor.depth])
        if self.budget_ns <= 0:
            self.next_posting = leaf.word[at - 1] + 1
            return False
        self.cursor.at[self.cursor.depth] = at - 1
        more = ordered_next(&self.cursor)
    self.next_posting = 0
    return True


cdef void _mark_some(Counting self) noexcept:
    cdef const Clause *clause = <Clause *> self.clauses.data + self.marking
    if clause.marks == NULL or clause.candidates.postings == NULL:
        self.marking += 1
    elif not self.marking_unposted:
        self.marking_unposted = _mark_range(self, clause, clause.candidates.first, clause.candidates.last)
    elif _mark_range(self, clause, <uint64_t> UNPOSTED << 32, <uint64_t> UNPOSTED << 32 | UINT32_MAX):
        self.marking, self.marking_unposted = self.marking + 1, False


# --- filling ----------------------------------------------------------------------------------------------

cdef inline void _clear(Source *source) noexcept:
    memset(source.has, 0, sizeof(source.has))
    source.filled = source.empty = True


cdef inline void _note(Window *window, Source *source, uint32_t place, uint8_t code) noexcept:
    source.has[place >> 6] |= 1ULL << (place & 63)
    source.codes[place] = code
    if code > source.cold_code:
        window.raised[place >> 6] |= 1ULL << (place & 63)


# Makes the next documents of the leading sources the places of the window.
cdef void _gather(Counting self) noexcept:
    cdef Source *leading[SOURCES_MAX]
    cdef Window *window = self.window
    cdef PostingCursor *cursor
    cdef uint32_t end, following, id = NO_DOCUMENT
    cdef int at, count = 0, place = 0
    for at in range(self.source_count):
        if self.sources[at].leads:
            leading[count], count = &self.sources[at], count + 1
            _clear(&self.sources[at])
            self.sources[at].empty = False
            id = min(id, cursor_seek(&self.sources[at].cursor, self.window_id))
    end = min(id + SPARSE_IDS_MAX, self.end_id)
    while id < end and place < WINDOW_PLACES:
        window.ids[place], following = id, NO_DOCUMENT
        for at in range(count):
            cursor = &leading[at].cursor
            if cursor.ids[cursor.at] == id:
                _note(window, leading[at], place, cursor.codes[cursor.at])
                cursor.at += 1
                if cursor.at == cursor.count:
                    cursor_load(cursor, id + 1, NULL)
            following = min(following, cursor.ids[cursor.at])
        id, place = following, place + 1
    self.budget_ns -= PLACE_NS * count * place
    self.window_id, window.place_count = id, place
    memset(window.matches, 0, sizeof(window.matches))
    memset(window.matches, 255, place // 64 * 8)
    if place % 64 > 0:
        window.matches[place // 64] = (1ULL << place % 64) - 1


cdef void _find_places(Counting self, Source *source, const uint16_t *places, int count) noexcept:
    cdef uint32_t ids[SOUGHT_MAX]
    cdef int codes[SOUGHT_MAX]
    cdef int at
    for at in range(count):
        ids[at] = self.window.ids[places[at]]
    cursor_find(&source.cursor, ids, count, codes)
    for at in range(count):
        if codes[at] >= 0:
            _note(self.window, source, places[at], codes[at])
            source.empty = False


# Fills a source for those places of a sparse window that may still match: one by one if they are few, else by reading its blocks.
cdef void _look_up(Counting self, Source *source) noexcept:
    cdef uint16_t places[WINDOW_PLACES]
    cdef Window *window = self.window
    cdef PostingCursor *cursor = &source.cursor
    cdef uint64_t bits
    cdef int64_t reading_ns
    cdef int at, count = 0
    for at in range((window.place_count + 63) // 64):
        bits = window.matches[at]
        while bits != 0:
            places[count], bits, count = 64 * at + __builtin_ctzll(bits), bits & (bits - 1), count + 1
    if count == 0 or cursor.postings == NULL:
        return
    reading_ns = POSTING_NS * <int64_t> cursor.postings.count * (window.ids[places[count - 1]] - window.ids[places[0]]) // self.end_id
    if count < SOUGHT_MAX or FIND_NS * count < reading_ns:
        at = 0
        while at < count:
            _find_places(self, source, places + at, min(count - at, <int> SOUGHT_MAX))
            at += SOUGHT_MAX
        self.budget_ns -= FIND_NS * count
        return
    for at in range(count):
        if cursor_seek(cursor, window.ids[places[at]]) == window.ids[places[at]]:
            _note(window, source, places[at], cursor.codes[cursor.at])
            source.empty = False
    self.budget_ns -= reading_ns + PLACE_NS * count


cdef void _read_through(Counting self, Source *source) noexcept:
    cdef Window *window = self.window
    cdef PostingCursor *cursor = &source.cursor
    cdef uint32_t first = window.first_id, end = first + WINDOW_PLACES
    cdef int at
    source.empty = cursor_seek(cursor, first) >= end
    while cursor.ids[cursor.at] < end:
        at = cursor.at
        while cursor.ids[at] < end:
            _note(window, source, cursor.ids[at] - first, cursor.codes[at])
            at += 1
        self.budget_ns -= POSTING_NS * (at - cursor.at)
        cursor.at = at
        if at == cursor.count:
            cursor_load(cursor, <uint32_t> cursor.last + 1, NULL)


cdef void _fill(Counting self, Source *source) noexcept:
    if not source.filled:
        _clear(source)
        self.budget_ns -= BITMAP_NS
        if self.sparse:
            _look_up(self, source)
        else:
            _read_through(self, source)


cdef void _add_leaf(Counting self, int leaf, uint64_t *out) noexcept:
    cdef const uint64_t *has
    cdef int link, word
    for link in range(_leaf(self, leaf).first_link, _leaf(self, leaf).end_link):
        _fill(self, &self.sources[link])
        has = self.sources[link].has
        if not self.sources[link].empty:
            for word in range(WINDOW_WORDS):
                out[word] |= has[word]


# Takes the places that are not in `bits` off the matches. 0: none is left.
cdef bint _narrow(Window *window, const uint64_t *bits) noexcept:
    cdef uint64_t left = 0
    cdef int word
    for word in range(WINDOW_WORDS):
        window.matches[word] &= bits[word]
        left |= window.matches[word]
    return left != 0


# --- combining and checking -------------------------------------------------------------------------------

# Adds to `out` the places that may match a clause, or without `hopeful` those that surely do.
cdef void _combine(Counting self, const Clause *clause, bint hopeful, uint64_t *out) noexcept:
    cdef uint64_t whole[WINDOW_WORDS]
    cdef uint64_t part[WINDOW_WORDS]
    cdef const Clause *operand = clause + 1
    cdef Window *window = self.window
    cdef int at
    self.budget_ns -= BITMAP_NS
    if clause.marks != NULL and self.sparse:
        for at in range(window.place_count):
            out[at >> 6] |= (clause.marks[window.ids[at] >> 6] >> (window.ids[at] & 63) & 1) << (at & 63)
    elif clause.marks != NULL:
        for at in range(WINDOW_WORDS):
            out[at] |= clause.marks[window.first_id // 64 + at]
    elif clause.kind == CLAUSE_WORDS:
        if hopeful or _postings_decide(self, clause):
            _add_leaf(self, clause.first_leaf, out)
    elif clause.kind == CLAUSE_OR:
        while operand < clause + clause.size:
            _combine(self, operand, hopeful, out)
            operand += operand.size
    elif hopeful or (clause.kind <= CLAUSE_OPTIONAL and clause.slop < 0):
        memset(whole, 255, sizeof(whole))
        while operand < clause + clause.size and clause.kind != CLAUSE_OPTIONAL:
            memset(part, 0, sizeof(part))
            _combine(self, operand, hopeful != (clause.kind == CLAUSE_NOT), part)
            if clause.kind == CLAUSE_AND:
                for at in range(WINDOW_WORDS):
                    whole[at] &= part[at]
            else:
                for at in range(WINDOW_WORDS):
                    whole[at] &= ~part[at] | (window.doubtful[at] if hopeful else 0)
            operand += operand.size
        for at in range(WINDOW_WORDS):
            out[at] |= whole[at]


# Returns the documents of a page that are not plainly visible with all their fields.
cdef uint64_t _doubtful(Counting self, uint32_t number) noexcept:
    cdef DocumentPage *page = &self.documents.pages[number]
    cdef uint64_t bits = page.doubtful
    cdef int place
    if self.hides_keys or not self.serves_all:
        return UINT64_MAX  # also free places: a key that had left may have been dropped since it was marked
    if page.earliest_ms < self.index.keyspace.now_ms:
        self.budget_ns -= RECORD_NS
        page.earliest_ms = INT64_MAX
        for place in range(PAGE_DOCUMENTS):
            if page.used >> place & 1:
                page.earliest_ms = min(page.earliest_ms, page.documents[place].expiry_ms)
                bits |= <uint64_t> (page.documents[place].expiry_ms < self.index.keyspace.now_ms) << place
    return bits


cdef inline bint _has_doubts(Counting self) noexcept:
    return self.documents.mortal_count > 0 or not self.serves_all


cdef void _note_doubts(Counting self) noexcept:
    cdef Window *window = self.window
    cdef uint64_t bits = 0
    cdef uint32_t at, id
    self.budget_ns -= 3 * BITMAP_NS
    if not self.sparse:
        for at in range(min(<uint32_t> WINDOW_WORDS, self.documents.page_count - window.first_id // 64)):
            window.doubtful[at] = _doubtful(self, window.first_id // 64 + at)
        return
    for at in range(<uint32_t> window.place_count):
        id = window.ids[at]
        if at == 0 or id >> 6 != window.ids[at - 1] >> 6:
            bits = _doubtful(self, id >> 6)
        window.doubtful[at >> 6] |= (bits >> (id & 63) & 1) << (at & 63)


cdef void _place_window(Counting self) noexcept:
    cdef Window *window = self.window
    cdef uint32_t at, first_page = self.window_id // 64
    for at in range(<uint32_t> self.source_count):
        self.sources[at].filled = False
        if not self.sources_open:
            self.words.open_cursor(&self.sources[at].cursor, at)
    self.sources_open = True
    self.budget_ns -= 3 * BITMAP_NS
    memset(window.raised, 0, sizeof(window.raised))
    if self.sparse:
        _gather(self)
        return
    window.first_id, window.place_count = self.window_id, WINDOW_PLACES
    self.window_id += WINDOW_PLACES
    memset(window.matches, 0 if self.needs_all else 255, sizeof(window.matches))
    for at in range(min(<uint32_t> WINDOW_WORDS, self.documents.page_count - first_page) if self.needs_all else 0U):
        window.matches[at] = self.documents.pages[first_page + at].used


# Sets the bitmaps of the next window, and `checking`. 0: it has no match.
cdef bint _open_window(Counting self) noexcept:
    cdef uint64_t bits[WINDOW_WORDS]
    cdef Window *window = self.window
    cdef Clause *root = <Clause *> self.clauses.data
    cdef int at
    _place_window(self)
    for at in range(self.required_count):
        memset(bits, 0, sizeof(bits))
        _add_leaf(self, self.required[at], bits)
        if not _narrow(window, bits):
            return False
    for at in range(self.source_count):
        _fill(self, &self.sources[at])
    memset(window.doubtful, 0, sizeof(window.doubtful))
    if _has_doubts(self):
        _note_doubts(self)
    if _clause_count(self) > 0:
        memset(bits, 0, sizeof(bits))
        _combine(self, root, True, bits)
        if not _narrow(window, bits):
            return False
    self.checking = self.needs_records or _has_doubts(self)
    if self.checking:
        memset(window.sure, 0 if _clause_count(self) > 0 else 255, sizeof(window.sure))
        if _clause_count(self) > 0:
            _combine(self, root, False, window.sure)
        for at in range(WINDOW_WORDS):
            window.unchecked[at] = window.matches[at] & (~window.sure[at] | window.doubtful[at])
    return True


cdef void _check_some(Counting self) noexcept:
    cdef Document *documents[64]
    cdef Window *window = self.window
    cdef Document *document
    cdef uint64_t bit, bits
    cdef int word
    for word in range(WINDOW_WORDS):
        bits = window.unchecked[word]
        while bits != 0:  # so that the cache misses overlap
            document = documents[__builtin_ctzll(bits)] = document_at(self.documents, place_id(self, 64 * word + __builtin_ctzll(bits)))
            if document != NULL and not window.sure[word] & bits & -bits:
                __builtin_prefetch(document.record)
            bits &= bits - 1
        while window.unchecked[word] != 0:
            if self.budget_ns <= 0:
                return
            bit = window.unchecked[word] & -window.unchecked[word]
            window.unchecked[word] ^= bit
            document = documents[__builtin_ctzll(bit)]
            if document != NULL and window.sure[word] & bit and not document.fields_expire:
                self.budget_ns -= VISIBLE_NS
                if self.is_visible(document):
                    continue
            elif document != NULL:
                self.budget_ns -= RECORD_NS // 2
                if self.passes(document):
                    continue
            window.matches[word] ^= bit
    self.checking = False


cdef void _close_window(Counting self) noexcept:
    cdef Window *window = self.window
    cdef int at, count = 0
    for at in range((window.place_count + 63) // 64):
        count += count_bits(window.matches[at])
    self.match_count += count
    if self.kept != NULL and self.sparse:
        for at in range(window.place_count):
            self.kept[window.ids[at] >> 6] |= (window.matches[at >> 6] >> (at & 63) & 1) << (window.ids[at] & 63)
    elif self.kept != NULL:
        memcpy(self.kept + window.first_id // 64, window.matches, sizeof(window.matches))


cdef class Counting(Filter):
    def __dealloc__(self):
        free(self.window)

    cdef void begin_step(self, int64_t budget_ns) noexcept:
        Filter.begin_step(self, budget_ns)
        self.sources_open = False
        if self.window != NULL and self.serves_all:  # slots may have begun to move since the last step
            self.serves_all = self.index.serves_all()

    cdef bint begin_counting(self, bint keeps_matches) except -1:
        cdef Clause *root = <Clause *> self.clauses.data
        cdef int64_t window_count = (self.documents.page_count + WINDOW_WORDS - 1) // WINDOW_WORDS
        cdef Plan plan = Plan(window_count * WINDOW_WORDS * 8, 0, 0, 0, 0)
        cdef int64_t bound = EVERY_DOCUMENT, leading = EVERY_DOCUMENT, dense_ns, sparse_ns, bitmap_bytes
        cdef uint64_t *marks
        self.source_count = 0 if self.words is None else self.words.link_count
        self.serves_all, self.end_id = self.index.serves_all(), <uint32_t> (window_count * WINDOW_PLACES)
        if self.source_count > SOURCES_MAX:
            return False
        if _clause_count(self) > 0:
            bound, leading = _prepare(self, root, &plan), _leading_postings(root)
        if not _has_doubts(self) and not self.needs_records:
            if _clause_count(self) == 0:
                self.match_count, self.counted = self.documents.count, True
                return True
            if root.kind == CLAUSE_WORDS and self.source_count == 1 and _leaf(self, 0).has_all_fields and not keeps_matches:
                if self.words.postings_of(0) != NULL:
                    self.match_count = self.words.postings_of(0).count
                self.counted = True
                return True
        dense_ns = POSTING_NS * plan.postings + window_count * BITMAP_NS * (3 + plan.combined_count + self.source_count)
        sparse_ns = PLACE_NS * leading * min(self.source_count, 3 if root != NULL and root.kind == CLAUSE_AND else SOURCES_MAX)
        self.sparse, self.needs_all = leading < EVERY_DOCUMENT and sparse_ns < dense_ns, bound >= EVERY_DOCUMENT
        bitmap_bytes = (plan.marked_count + keeps_matches) * plan.bitmap_bytes
        if bitmap_bytes > BITMAP_BYTES_MAX or (self.needs_records and (self.needs_all or bound > 2 * self.estimate())):
            return False
        if plan.marking_ns + (sparse_ns if self.sparse else dense_ns) > RECORD_NS * self.estimate():
            return False
        self.held_bytes = sizeof(Window) + self.source_count * sizeof(Source) + bitmap_bytes
        self.window = <Window *> malloc(self.held_bytes)
        if self.window == NULL:
            raise MemoryError("no memory for a search")
        self.sources = <Source *> (self.window + 1)
        marks = <uint64_t *> memset(self.sources + self.source_count, 0, bitmap_bytes)
        if _clause_count(self) > 0:
            _assign(self, root, &plan, &marks, 1, self.sparse, True)
        self.kept = marks if keeps_matches else NULL
        return True

    cdef bint next_window(self) noexcept:
        while self.budget_ns > 0 and not self.counted:
            if self.marking < _clause_count(self):
                _mark_some(self)
                continue
            if self.checking:
                _check_some(self)
            elif self.window_id >= self.end_id:
                self.counted = True
                break
            elif not _open_window(self):
                continue
            if not self.checking:
                _close_window(self)
                return True
        return False
