"""The words of one query, and what a document has of them.

A leaf of the query stands for several terms: a word and its stem, or all words that fit a pattern. `read` passes over a document's
tokens once and looks each up in a table, so its cost does not grow with the number of terms.
"""

cimport cython
from libc.math cimport ceil, log, logb
from libc.stdint cimport UINT32_MAX
from libc.stdlib cimport free, malloc
from libc.string cimport memset

from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.entry cimport entry_key
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.search.patterns cimport Pattern, fits_pattern, is_similar, read_pattern
from node.engine.search.postings cimport cursor_open
from node.engine.search.vocabulary cimport GAP, Term, TextColumn, is_word, posting_order, read_token, spelling_key, term_at, token_term
from node.engine.structures.ordered cimport OrderedCursor, ordered_next, ordered_seek, ordered_word

from node.engine.requests.reply import CommandError

cdef enum:
    LINKS_MAX = 10000
    SENT_BYTES_MAX = 0x400000  # of the words whose counts go to other shards
    GAP_WORDS = 100  # the distance between two fields, and between two values of a JSON array
    # Estimated costs
    TOKEN_NS = 6
    LINK_NS = 20
    SPELLING_NS = 200

cdef double K1 = 1.2, B = 0.75


# Returns the table's entry for an id, or the free one where it belongs.
cdef inline int *_entry(QueryWords self, uint32_t id) noexcept:
    cdef uint32_t place = (id * 2654435761U >> 12) & self.table_mask
    while self.table[place] >= 0 and (<Wanted *> self.wanted.data)[self.table[place]].id != id:
        place = (place + 1) & self.table_mask
    return &self.table[place]


cdef int _grow_table(QueryWords self) except -1:
    cdef uint32_t size = max(256U, 4 * (self.table_mask + 1))
    cdef int *table = <int *> malloc(size * sizeof(int))
    cdef int at
    if table == NULL:
        raise MemoryError("no memory for a search")
    free(self.table)
    self.table, self.table_mask = <int *> memset(table, 255, size * sizeof(int)), size - 1
    for at in range(self.wanted_count):
        _entry(self, (<Wanted *> self.wanted.data)[at].id)[0] = at
    return 0


# A term may be freed between two steps, and another word may get its id.
cdef inline bint _is_current(QueryWords self, int wanted) noexcept:
    return self.serial == self.vocabulary.serial or self.postings_of(wanted) != NULL


cdef Span _fixed_prefix(Span pattern) noexcept:
    cdef Py_ssize_t at = 0
    while at < pattern.len_bytes and pattern.at[at] not in b"*?\\":
        at += 1
    return span_of(pattern.at, at)


# Returns a bit for each part that a token of this field stands for.
cdef uint64_t _parts_of(QueryWords self, uint32_t token, int field, const Part *parts, int count) noexcept:
    cdef int part, at = self.find(token_term(token))
    cdef Wanted *wanted
    cdef Link *link
    if at < 0:
        return 0
    wanted = <Wanted *> self.wanted.data + at
    if wanted.parts_stamp != self.parts_stamp:
        wanted.parts_stamp, wanted.parts = self.parts_stamp, 0
        at = wanted.first_link if wanted.stamp == self.stamp else -1
        while at >= 0:
            link = <Link *> self.links.data + at
            if (<Leaf *> self.leaves.data)[link.leaf].fields >> field & 1:
                for part in range(count):
                    wanted.parts |= <uint64_t> (parts[part].first_leaf <= link.leaf < parts[part].end_leaf) << part
            at = link.next
    return wanted.parts


@cython.final
cdef class QueryWords:
    def __cinit__(self, Vocabulary vocabulary not None):
        self.vocabulary = vocabulary
        self.serial = vocabulary.serial
        _grow_table(self)

    def __dealloc__(self):
        buf_free(&self.wanted)
        buf_free(&self.leaves)
        buf_free(&self.links)
        free(self.table)

    cdef int64_t held_bytes(self) noexcept:
        return 2 * (self.wanted.used_bytes + self.leaves.used_bytes + self.links.used_bytes) + <int64_t> (self.table_mask * sizeof(int))

    cdef int find(self, uint32_t id) noexcept:
        return _entry(self, id)[0]

    cdef int add_leaf(self, uint64_t fields) except -1:
        cdef Leaf leaf = Leaf(fields, True, 0, self.link_count, self.link_count, 0, 0)
        cdef uint64_t columns = 0
        cdef int number
        for number in range(self.vocabulary.column_count):
            columns |= (fields >> self.vocabulary.columns[number].field & 1) << number
            leaf.has_all_fields &= columns >> number
        if not leaf.has_all_fields and columns >> self.vocabulary.store.field_bits == 0:
            leaf.posted_fields = <uint8_t> columns
        buf_append(&self.leaves, &leaf, sizeof(Leaf))
        self.leaf_count += 1
        self.next_spelling = 0
        return 0

    cdef int add_term(self, uint32_t id) except -1:
        cdef Term *term = term_at(self.vocabulary, id)
        cdef Link link = Link(self.leaf_count - 1, self.find(id), -1)
        cdef Wanted fresh
        cdef Wanted *wanted
        if term == NULL or (link.wanted >= 0 and (<Wanted *> self.wanted.data)[link.wanted].serial != term.serial):
            return 0
        if self.link_count == LINKS_MAX:
            raise CommandError(f"ERR the terms of the query match more than {<int> LINKS_MAX} words of the index; make them longer")
        if link.wanted < 0:
            if 4 * <uint32_t> self.wanted_count > self.table_mask:
                _grow_table(self)
            fresh = Wanted(id, term.serial, term.postings.count, -1, 0, 0, 0, 0, -1, 0, 0)
            buf_append(&self.wanted, &fresh, sizeof(Wanted))
            link.wanted = _entry(self, id)[0] = self.wanted_count
            self.wanted_count += 1
        wanted = <Wanted *> self.wanted.data + link.wanted
        link.next = wanted.first_link
        buf_append(&self.links, &link, sizeof(Link))
        wanted.first_link = self.link_count
        self.link_count += 1
        (<Leaf *> self.leaves.data)[link.leaf].end_link = self.link_count
        return 0

    cdef bint expand(self, Span pattern, int edits, int64_t budget_ns) except -1:
        cdef Span word, prefix = span_of(NULL, 0) if edits > 0 else _fixed_prefix(pattern)
        cdef uint64_t first = max(self.next_spelling, spelling_key(prefix, 0)), last = spelling_key(prefix, 255) | UINT32_MAX
        cdef OrderedCursor cursor
        cdef bint more = ordered_seek(&self.vocabulary.spellings, posting_order, &first, False, &cursor)
        cdef Pattern parts
        read_pattern(&parts, pattern)
        while more and ordered_word(&cursor) <= last:
            if budget_ns <= 0:
                self.next_spelling = ordered_word(&cursor)
                return True
            word = entry_key(term_at(self.vocabulary, <uint32_t> ordered_word(&cursor)).name)
            budget_ns -= SPELLING_NS + word.len_bytes * (pattern.len_bytes if edits > 0 else 4)
            if is_similar(word, pattern, edits) if edits > 0 else fits_pattern(word, &parts):
                self.add_term(<uint32_t> ordered_word(&cursor))
            more = ordered_next(&cursor)
        return False

    cdef int64_t posting_count(self, int leaf) noexcept:
        cdef int64_t count = 0
        cdef int at
        for at in range((<Leaf *> self.leaves.data)[leaf].first_link, (<Leaf *> self.leaves.data)[leaf].end_link):
            count += (<Wanted *> self.wanted.data)[(<Link *> self.links.data)[at].wanted].documents
        return count

    cdef const Postings *postings_of(self, int wanted) noexcept:
        cdef Term *term = term_at(self.vocabulary, (<Wanted *> self.wanted.data)[wanted].id)
        return NULL if term == NULL or term.serial != (<Wanted *> self.wanted.data)[wanted].serial else &term.postings

    cdef void open_cursor(self, PostingCursor *cursor, int link) noexcept:
        cdef Link *term = <Link *> self.links.data + link
        cursor_open(cursor, &self.vocabulary.store, self.postings_of(term.wanted), (<Leaf *> self.leaves.data)[term.leaf].posted_fields)

    cdef dict frequencies(self):
        cdef dict counts = {}
        cdef Py_ssize_t sent_bytes = 0
        cdef Wanted *wanted
        cdef Term *term
        cdef int at
        for at in range(self.wanted_count):
            wanted = <Wanted *> self.wanted.data + at
            term = term_at(self.vocabulary, wanted.id)
            if term != NULL and term.serial == wanted.serial:
                sent_bytes += entry_key(term.name).len_bytes
                if sent_bytes > SENT_BYTES_MAX:
                    raise CommandError(f"ERR the terms of the query match more than {SENT_BYTES_MAX >> 20} MiB of words; make them longer")
                counts[span_bytes(entry_key(term.name))] = wanted.documents
        return counts

    cdef int weigh(self, int scorer, double documents, double total_length, dict frequencies) except -1:
        cdef Wanted *wanted
        cdef Term *term
        cdef double count
        cdef int at
        documents = max(documents, 1)
        self.scorer, self.mean_length = scorer, max(total_length, 1) / documents
        for at in range(self.wanted_count):
            wanted = <Wanted *> self.wanted.data + at
            term = term_at(self.vocabulary, wanted.id)
            count = wanted.documents
            if frequencies is not None and term != NULL:
                count = frequencies.get(span_bytes(entry_key(term.name)), count)
            count = min(max(count, 1), documents)
            if scorer <= SCORER_BM25STD_TANH:
                wanted.rarity = log(1 + (documents - count + 0.5) / (count + 0.5))
            else:
                wanted.rarity = logb(1 + (documents + 1) / count)
        return 0

    cdef double damping(self, double length) noexcept:
        return K1 * (1 - B + B * length / self.mean_length)

    cdef double term_score(self, double rarity, double frequency, double length) noexcept:
        if self.scorer <= SCORER_BM25STD_TANH:
            return rarity * frequency * (K1 + 1) / (frequency + self.damping(length))
        if self.scorer == SCORER_BM25:  # Redis's older formula, which ignores the document's length
            return rarity * frequency / (frequency + K1 * (0.5 + 0.5 * self.mean_length))
        return frequency if self.scorer == SCORER_DISMAX else rarity * frequency

    cdef int64_t read(self, const uint32_t *record, uint64_t live_fields) noexcept:
        cdef TextColumn *column
        cdef Wanted *wanted
        cdef Link *link
        cdef Leaf *leaf
        cdef const uint8_t *at
        cdef Py_ssize_t words
        cdef int64_t cost_ns = 0
        cdef uint32_t token
        cdef double score, length = 0
        cdef int number, place, found = -1
        self.stamp += 1
        self.record, self.live_fields = record, live_fields
        for number in range(self.vocabulary.column_count):
            column, words = &self.vocabulary.columns[number], 0
            at = <const uint8_t *> record + record[column.field]
            while at < <const uint8_t *> record + record[column.field + 1]:
                token = read_token(&at)
                words += is_word(token)
                place = self.find(token_term(token))
                if place < 0 or not live_fields >> column.field & 1:
                    continue
                wanted = <Wanted *> self.wanted.data + place
                if wanted.stamp != self.stamp:
                    if not _is_current(self, place):
                        continue
                    wanted.stamp, wanted.fields, wanted.frequency, wanted.next_found = self.stamp, 0, 0, found
                    found = place
                wanted.fields |= 1ULL << column.field
                wanted.frequency += column.weight
            length += words * <double> column.weight
            cost_ns += TOKEN_NS * words
        self.length = ceil(length)
        while found >= 0:
            wanted = <Wanted *> self.wanted.data + found
            score = 0 if self.scorer == SCORER_NONE else self.term_score(wanted.rarity, wanted.frequency, self.length)
            place, found = wanted.first_link, wanted.next_found
            while place >= 0:
                link = <Link *> self.links.data + place
                leaf, place = <Leaf *> self.leaves.data + link.leaf, link.next
                cost_ns += LINK_NS
                if leaf.fields & wanted.fields == 0:
                    continue
                if leaf.stamp != self.stamp:
                    leaf.stamp, leaf.score = self.stamp, 0
                leaf.score = max(leaf.score, score) if self.scorer == SCORER_DISMAX else leaf.score + score
        return cost_ns

    cdef bint are_near(self, const Part *parts, int count, int64_t slop, bint in_order, int64_t *budget_ns) noexcept:
        # In order: the latest start of a sequence that ends with this part. Otherwise: the part's latest position.
        cdef int64_t latest[NEAR_PARTS_MAX]
        cdef int64_t start, position = 0
        cdef uint64_t here
        cdef uint32_t token
        cdef const uint8_t *at
        cdef const uint8_t *after
        cdef const uint8_t *end
        cdef int number, field, part
        memset(latest, 255, sizeof(latest))
        for number in range(self.vocabulary.column_count):
            field = self.vocabulary.columns[number].field
            at = <const uint8_t *> self.record + self.record[field]
            end = <const uint8_t *> self.record + self.record[field + (self.live_fields >> field & 1)]
            self.parts_stamp += 1
            while at < end:
                token = read_token(&at)
                position += GAP_WORDS if token == GAP else 1
                budget_ns[0] -= TOKEN_NS
                here = _parts_of(self, token, field, parts, count)
                after = at
                token = read_token(&after) if at < end else <uint32_t> GAP
                if token & 1:  # the word's stem
                    here |= _parts_of(self, token, field, parts, count)
                    at = after
                if here == 0:
                    continue
                budget_ns[0] -= 2 * count
                start = position
                for part in range(count - 1, -1, -1):
                    if here >> part & 1:
                        latest[part] = latest[part - 1] if in_order and part > 0 else position
                    start = min(start, latest[part])
                if in_order:
                    start = latest[count - 1] if here >> (count - 1) else -1
                if start >= 0 and position - start - (count - 1) <= slop:
                    return True
        return False
