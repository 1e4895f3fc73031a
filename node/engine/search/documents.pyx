"""The contents of one search index: a document for each key, and the structures that lead to documents.

    names      key -> id
    pages      id -> Document, 64 to a page
    record     | offsets | a section for each field |       an empty section: the key lacks the field
                 TAG, TEXT   FF term FF term FF             folded; FF FF between the values of a JSON array
                 WORDS       tokens                         see vocabulary.pyx, which also has their postings
                 NUMERIC     doubles
                 GEO         latitude, longitude            doubles; posted by latitude
                 VECTOR      a VectorHandle
                 ORDER       FF, the start of a sort value  posted in the order of section and name
               64 bits after the offsets, only if needed    the JSON fields that are null or an empty array
    postings   for each field, a B+tree of words: posting key << 32 | id

The record decides whether a document matches: a tag, a prefix and a phrase are all substrings of a section. Postings only
propose candidates, so their 32-bit keys may collide, and no dictionary of terms is needed. A number's key is its leading bits.
A term's key is six bits of each of its first two bytes and then a hash, which makes a prefix a range of keys.
The few keys that do collide are noted as mixed. Under any other, one record speaks for all.

The vector index of a hash field points into the hash, so that a vector is stored once. `mark_changed` copies the vector before
the key changes. `put` compares the copy with the new value, points into the hash again, and frees the copy.

All memory that grows with the keys comes from the keyspace's heap. Budgets are estimated nanoseconds; no clock is read.
"""

cimport cython
from libc.stdlib cimport calloc, free
from libc.string cimport memchr, memcmp, memset

from node.engine.memory.alloc cimport heap_block_bytes, heap_give, heap_take
from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.characters cimport ASCII_END, is_digit, is_letter, is_space, to_lower
from node.engine.memory.entry cimport ENCODING_INT, TYPE_SET, entry_key
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.structures.members cimport members_empty_some, members_find, members_new, members_put, members_remove
from node.engine.structures.ordered cimport OrderedCursor, ordered_free_some, ordered_insert, ordered_remove, ordered_seek, ordered_word
from node.engine.structures.sorting cimport key_of_double
from node.engine.memory.span cimport span_bytes, span_equal, span_of
from node.engine.memory.table cimport __builtin_ctzll
from node.engine.search.number_types cimport NUMBER_FLOAT32
from node.engine.search.postings cimport FIELD_BITS_MAX
from node.engine.search.revisions cimport (
    REVISION_DONE,
    REVISION_IDLE,
    REVISION_TOKENIZED,
    revision_accept,
    revision_begin,
    revision_end,
    revision_fail,
    revision_set_text,
    revision_step,
)
from node.engine.search.vocabulary cimport DELIMITER, TEXT_FIELDS_MAX, TextColumn, spelling_key
from node.engine.vectors.graph cimport FORMAT_FLOAT32, METRIC_COSINE, METRIC_IP, METRIC_L2, VECTOR_NONE, vector_node, vector_stored
from node.engine.vectors.index cimport (
    vector_add,
    vector_index_free_some,
    vector_index_new,
    vector_moved,
    vector_remove,
    vector_replace,
)

from node.engine.search.folding import folded as _folded

cdef enum:
    ESCAPE = 0xFE  # FE 00 and FE 01 stand for the bytes FE and FF, which UTF-8 does not use
    BACKSLASH = 92  # in TEXT it makes the next byte part of the word, as in Redis
    POSTED_BYTES_MAX = 4096  # about 700 words; indexing more at once would delay other clients
    PAGES_MAX = 0x1000000
    POSTING_NS = 600
    FREE_NS = 100
    UNLINK_NS_PER_LINK = 2000

KINDS = ("TAG", "TEXT", "WORDS", "NUMERIC", "GEO", "VECTOR", "ORDER")  # in the order of FIELD_*
EMPTY_TERM = b"\xfe\x02"  # stands for an empty value
METRICS = {"L2": METRIC_L2, "IP": METRIC_IP, "COSINE": METRIC_COSINE}


# --- terms and postings -----------------------------------------------------------------------------------

cdef inline bint _is_in_word(uint8_t byte) noexcept nogil:
    return byte >= ASCII_END or is_letter(byte) or is_digit(byte) or byte == c'_'


cdef inline Py_ssize_t _word_end(Span text, Py_ssize_t at) noexcept nogil:
    while at < text.len_bytes:
        if _is_in_word(text.at[at]):
            at += 1
        elif text.at[at] == BACKSLASH and at + 1 < text.len_bytes:
            at += 2
        else:
            break
    return at


cdef inline bint _is_ascii(Span text) noexcept nogil:
    cdef uint8_t all_bits = 0
    cdef Py_ssize_t at
    for at in range(text.len_bytes):
        all_bits |= text.at[at]
    return all_bits < ASCII_END


cdef int _write_term(Buf *out, Span term, bint folds, bint unescapes) except -1:
    cdef Py_ssize_t at
    cdef bint escaped = False
    cdef uint8_t byte
    cdef uint8_t *to
    cdef bytes folded
    if folds and not _is_ascii(term):
        folded = _folded(span_bytes(term))
        term = span_of(<const char *> folded, len(folded))
    buf_reserve(out, 2 * term.len_bytes + 2)
    to = out.data + out.used_bytes
    to[0] = DELIMITER
    to += 1
    for at in range(term.len_bytes):
        byte = term.at[at]
        escaped = unescapes and byte == BACKSLASH and not escaped
        if escaped:
            continue
        if byte >= ESCAPE:
            to[0] = ESCAPE
            to += 1
            byte -= ESCAPE
        to[0] = to_lower(byte) if folds else byte
        to += 1
    out.used_bytes = to - out.data
    return 0


# Stored indexes depend on this list, so it follows no table of Unicode. The joiners U+200C and U+200D belong to words.
cdef inline bint _is_separator(uint32_t point) noexcept nogil:
    if point < 0x100:
        return point in (0x85, 0xA0, 0xA1, 0xAB, 0xBB, 0xBF)
    return (
        0x2000 <= point <= 0x200B or 0x2010 <= point <= 0x2029 or 0x202F <= point <= 0x205F  # general punctuation
        or 0x3000 <= point <= 0x3002 or 0x3008 <= point <= 0x3011  # that of Chinese and Japanese
        or point in (0xFEFF, 0xFF01, 0xFF08, 0xFF09, 0xFF0C, 0xFF1A, 0xFF1B, 0xFF1F)
    )


def blank_separators(bytes text not None):
    cdef Span given = span_of(<const char *> text, len(text))
    cdef Py_ssize_t at = 0, len_bytes
    cdef uint32_t point
    cdef bytearray blanked = None
    while at + 1 < given.len_bytes:
        point, len_bytes = given.at[at], 1
        if point == BACKSLASH:
            len_bytes = 2
        elif given.at[at + 1] & 0xC0 == 0x80:
            if point == 0xC2:
                point, len_bytes = given.at[at + 1], 2
            elif 0xE2 <= point <= 0xEF and at + 2 < given.len_bytes and given.at[at + 2] & 0xC0 == 0x80:
                point, len_bytes = (point & 0x0F) << 12 | (given.at[at + 1] & 0x3F) << 6 | given.at[at + 2] & 0x3F, 3
            if len_bytes > 1 and _is_separator(point):
                if blanked is None:
                    blanked = bytearray(text)
                memset(<char *> blanked + at, c' ', len_bytes)
        at += len_bytes
    return text if blanked is None else bytes(blanked)


def split_words(bytes text not None):
    cdef Buf terms = Buf(NULL, 0, 0)
    try:
        (<Field> _TEXT).write_terms(&terms, span_of(<const char *> text, len(text)), -1)
        return span_bytes(span_of(terms.data, terms.used_bytes)).split(b"\xff")[1:-1] if terms.used_bytes else []
    finally:
        buf_free(&terms)


cdef class Field:
    def __init__(self, str kind not None, bytes identifier not None, reader, int separator=-1, bint case_sensitive=False):
        self.kind = KINDS.index(kind)
        self.identifier = identifier
        self.reader = reader
        self.separator = separator
        self.case_sensitive = case_sensitive

    def set_vector(self, uint32_t dimensions, str metric, uint32_t m, uint32_t ef_construction, int number_type):
        self.number_type = number_type
        self.config.dimensions = dimensions
        self.config.metric = METRICS[metric]
        self.config.m = m
        self.config.ef_construction = ef_construction
        self.config.format = FORMAT_FLOAT32
        self.config.borrows = self.reader is None and number_type == NUMBER_FLOAT32

    cdef int write_terms(self, Buf *out, Span value, int separator) except -1:
        cdef Py_ssize_t at = 0, start, end, before_bytes = out.used_bytes
        cdef bint is_text = self.kind != FIELD_TAG, folds = not self.case_sensitive
        cdef bytes folded, blanked
        if is_text and self.unicode_separators and not _is_ascii(value):
            blanked = blank_separators(span_bytes(value))
            value = span_of(<const char *> blanked, len(blanked))
        # One call for the whole value is many times as fast as one for each term.
        if folds and (separator < 0 or not _is_in_word(separator)) and not _is_ascii(value):
            folded, folds = _folded(span_bytes(value)), False
            value = span_of(<const char *> folded, len(folded))
        while at <= value.len_bytes:
            start = at
            if is_text:
                end = at = _word_end(value, at)
            else:
                while at < value.len_bytes and value.at[at] != separator:
                    at += 1
                end = at
                while start < end and is_space(value.at[start]):
                    start += 1
                while start < end and is_space(value.at[end - 1]):
                    end -= 1
            at += 1
            if start < end:
                _write_term(out, span_of(value.at + start, end - start), folds, is_text)
            elif self.indexes_empty and (value.len_bytes == 0 or not is_text):
                buf_reserve(out, 4)
                buf_append(out, b"\xff\xfe\x02", 3)
        if out.used_bytes > before_bytes:
            out.data[out.used_bytes] = DELIMITER
            out.used_bytes += 1
        return 0

    cdef bytes sort_text(self, bytes value):
        return value if not self.sorts_folded else value.lower() if value.isascii() else _folded(value)


_TEXT = Field("TEXT", b"", None)


cdef Span next_term(Span *rest) noexcept nogil:
    cdef Span term
    while rest.len_bytes > 0 and rest.at[0] == DELIMITER:
        rest[0] = span_of(rest.at + 1, rest.len_bytes - 1)
    if rest.len_bytes == 0:
        return rest[0]
    term = span_of(rest.at, <const uint8_t *> memchr(rest.at, DELIMITER, <size_t> rest.len_bytes) - rest.at)
    rest[0] = span_of(rest.at + term.len_bytes, rest.len_bytes - term.len_bytes)
    return term


cdef uint32_t term_key(Span term) noexcept nogil:
    cdef uint32_t mixed = 2166136261U  # FNV-1a
    cdef uint32_t second = term.at[1] & 63 if term.len_bytes > 1 else 0
    cdef Py_ssize_t at
    for at in range(term.len_bytes):
        mixed = (mixed ^ term.at[at]) * 16777619U
    return <uint32_t> (term.at[0] & 63) << 26 | second << 20 | (mixed ^ mixed >> 20) & 0xFFFFF


cdef uint32_t prefix_mask(Span term) noexcept nogil:
    return 0xFFFFF if term.len_bytes > 1 else 0x3FFFFFF


cdef uint32_t number_key(double number) noexcept nogil:
    return <uint32_t> (key_of_double(number) >> 32)


# Takes the first value off `rest`, and puts its key into the upper half of `word`. Empty: there is none.
cdef Span _next_value(int kind, Span *rest, uint64_t *word) noexcept nogil:
    cdef uint64_t key = UNPOSTED
    cdef Span value = rest[0]
    if kind == FIELD_WORDS or rest.len_bytes == 0:
        return span_of(NULL, 0)
    if kind == FIELD_ORDER or rest.len_bytes > POSTED_BYTES_MAX:
        if kind == FIELD_ORDER:
            key = spelling_key(span_of(value.at + 1, value.len_bytes - 1), 0) >> 32
        rest.len_bytes = 0
    elif kind >= FIELD_NUMERIC:
        key, value.len_bytes = number_key(section_number(value, 0)), 16 if kind == FIELD_GEO else 8
        rest[0] = span_of(rest.at + value.len_bytes, rest.len_bytes - value.len_bytes)
    else:
        value = next_term(rest)
        if value.len_bytes > 0:
            key = term_key(value)
    word[0] = key << 32 | <uint32_t> word[0]
    return value


cdef int compare_spans(Span left, Span right) noexcept nogil:
    cdef size_t shared = <size_t> min(left.len_bytes, right.len_bytes)
    cdef int order = 0 if shared == 0 else memcmp(left.at, right.at, shared)
    return order if order != 0 else -1 if left.len_bytes < right.len_bytes else left.len_bytes > right.len_bytes


cdef int probe_order(const void *probe, uint64_t word) noexcept nogil:
    cdef const OrderProbe *place = <const OrderProbe *> probe
    cdef const Document *document
    cdef int order
    if place.word >> 32 != word >> 32:
        return -1 if place.word < word else 1
    if place.is_own and place.word == word:
        return 0
    document = &place.pages[<uint32_t> word // PAGE_DOCUMENTS].documents[word % PAGE_DOCUMENTS]
    order = compare_spans(place.section, record_section(document.record, place.field))
    return order if order != 0 else compare_spans(place.name, entry_key(document.name))


# Whether a tree has a word with the key of `posting`. If so, the cursor is on the first.
cdef bint _seek_key(const Ordered *tree, uint64_t posting, OrderedCursor *cursor) noexcept:
    cdef uint64_t first = posting >> 32 << 32
    return ordered_seek(tree, posting_order, &first, False, cursor) and ordered_word(cursor) >> 32 == posting >> 32


cdef Span shared_value(Documents documents, int field, uint64_t posting) noexcept:
    cdef Column *column = &documents.columns[field]
    cdef Span value, rest = record_section(document_at(documents, <uint32_t> posting).record, field)
    cdef OrderedCursor cursor
    cdef uint64_t word = 0
    if posting >> 32 == UNPOSTED or _seek_key(&column.mixed, posting, &cursor):
        return span_of(NULL, 0)
    value = _next_value(column.kind, &rest, &word)
    while value.len_bytes > 0 and word >> 32 != posting >> 32:
        value = _next_value(column.kind, &rest, &word)
    return value


cdef int _post(Documents self, int field, const Document *document, int64_t *budget_ns) except -1:
    cdef Column *column = &self.columns[field]
    cdef Span shared, rest = record_section(document.record, field)
    cdef OrderProbe probe = OrderProbe(document_id(document), self.pages, field, True, rest, entry_key(document.name))
    cdef Span value = _next_value(column.kind, &rest, &probe.word)
    cdef OrderedCursor cursor
    cdef uint64_t key
    while value.len_bytes > 0:
        if (column.kind == FIELD_TAG or column.kind == FIELD_NUMERIC) and _seek_key(&column.postings, probe.word, &cursor):
            shared, key = shared_value(self, field, ordered_word(&cursor)), probe.word >> 32 << 32
            budget_ns[0] -= POSTING_NS // 2 + probe.section.len_bytes
            if shared.len_bytes > 0 and not span_equal(shared, value):
                ordered_insert(self.keyspace.store.heap, &column.mixed, posting_order, &key, key)
        ordered_insert(self.keyspace.store.heap, &column.postings, column_order(column), &probe, probe.word)
        budget_ns[0] -= POSTING_NS * (4 if column.kind == FIELD_ORDER else 1)
        value = _next_value(column.kind, &rest, &probe.word)
    return 0


cdef void _unpost(Documents self, int field, const Document *document, Span section, int64_t *budget_ns) noexcept:
    cdef Column *column = &self.columns[field]
    cdef OrderProbe probe = OrderProbe(document_id(document), self.pages, field, True, section, entry_key(document.name))
    cdef OrderedCursor cursor
    cdef uint64_t removed, key
    while _next_value(column.kind, &section, &probe.word).len_bytes > 0:
        ordered_remove(self.keyspace.store.heap, &column.postings, column_order(column), &probe, &removed)
        budget_ns[0] -= POSTING_NS * (4 if column.kind == FIELD_ORDER else 1)
        key = probe.word >> 32 << 32
        if _seek_key(&column.mixed, key, &cursor) and not _seek_key(&column.postings, key, &cursor):
            ordered_remove(self.keyspace.store.heap, &column.mixed, posting_order, &key, &removed)


# --- words ------------------------------------------------------------------------------------------------

# Returns a copy of a record in the heap, with the sections of words from `tokens`, which may be NULL. NULL: no memory.
cdef uint32_t *_with_tokens(Documents self, const uint32_t *record, const uint32_t *tokens) noexcept:
    cdef size_t len_bytes = record[0]
    cdef uint32_t *copy
    cdef Span section
    cdef int field
    for field in range(self.column_count):
        len_bytes += record_section(tokens if self.columns[field].kind == FIELD_WORDS else record, field).len_bytes
    copy = <uint32_t *> _take(self, NULL, len_bytes)
    if copy == NULL:
        return NULL
    memcpy(copy, record, record[0])
    for field in range(self.column_count):
        section = record_section(tokens if self.columns[field].kind == FIELD_WORDS else record, field)
        copy[field + 1] = copy[field] + <uint32_t> section.len_bytes
        if section.len_bytes > 0:
            memcpy(<uint8_t *> copy + copy[field], section.at, section.len_bytes)
    return copy


cdef int _count_values(Documents self, const uint32_t *record) noexcept:
    cdef int field, count = 0
    for field in range(self.column_count):
        count += self.columns[field].kind != FIELD_ORDER and record_section(record, field).len_bytes > 0
    return count


cdef void _set_record(Documents self, Document *document, uint32_t *record) noexcept:
    self.value_count += _count_values(self, record) - _count_values(self, document.record)
    document.record = record


cdef void _free_record(Documents self, uint32_t *record) noexcept:
    if record != NULL:
        _give(self, record, record[self.column_count])


# Frees a record that no document has any more, after its words were taken off the postings.
cdef void _retire(Documents self, const Document *document, uint32_t *record) noexcept:
    # Only a `put` that has failed leaves a revision running here. The record that it made has no words.
    if self.vocabulary is None or self.revision.stage != REVISION_IDLE:
        _free_record(self, record)
    else:
        revision_begin(&self.revision, document_id(document), record)


cdef void _accept_tokens(Documents self, Document *document) noexcept:
    cdef uint32_t *wordless = document.record
    cdef uint32_t *record = _with_tokens(self, wordless, self.revision.tokens)
    if record == NULL:
        revision_fail(&self.revision)
    else:
        _set_record(self, document, record)
        _free_record(self, wordless)
        revision_accept(self.vocabulary, &self.revision)


cdef void _end_revision(Documents self) noexcept:
    _free_record(self, self.revision.stale)
    revision_end(self.vocabulary, &self.revision)


# --- memory -----------------------------------------------------------------------------------------------

# Allocates and accounts for a block, filled from `source` or zeroed if that is NULL. NULL: no memory.
cdef void *_take(Documents self, const void *source, size_t len_bytes) noexcept:
    cdef void *block = heap_take(self.keyspace.store.heap, len_bytes)
    if block == NULL:
        return NULL
    self.own_bytes += heap_block_bytes(block, len_bytes)
    return memset(block, 0, len_bytes) if source == NULL else memcpy(block, source, len_bytes)


cdef void _give(Documents self, const void *block, size_t len_bytes) noexcept:
    if block != NULL:
        self.own_bytes -= heap_block_bytes(block, len_bytes)
        heap_give(self.keyspace.store.heap, <void *> block, len_bytes)


cdef bint _add_page(Documents self) noexcept:
    cdef int room = max(1, 2 * self.page_room)
    cdef DocumentPage *pages
    if self.page_count == self.page_room:
        pages = <DocumentPage *> _take(self, NULL, room * sizeof(DocumentPage)) if room <= PAGES_MAX else NULL
        if pages == NULL:
            return False
        if self.page_count > 0:
            memcpy(pages, self.pages, self.page_count * sizeof(DocumentPage))
        _give(self, self.pages, self.page_room * sizeof(DocumentPage))
        self.pages, self.page_room = pages, room
    self.pages[self.page_count].next_roomy = -1
    self.pages[self.page_count].earliest_ms = INT64_MAX
    self.first_roomy = self.page_count
    self.page_count += 1
    return True


cdef Document *_add_document(Documents self, Span name) noexcept:
    cdef DocumentPage *page
    cdef Document *document
    cdef int place
    if self.first_roomy < 0 and not _add_page(self):
        return NULL
    page = &self.pages[self.first_roomy]
    if page.documents == NULL:
        page.documents = <Document *> _take(self, NULL, PAGE_DOCUMENTS * sizeof(Document))
        if page.documents == NULL:
            return NULL
    place = __builtin_ctzll(~page.used)
    document = &page.documents[place]
    document.name = members_put(
        &self.keyspace.store, self.names, name, ENCODING_INT, span_of(NULL, 0), self.first_roomy * PAGE_DOCUMENTS + place, -1
    )
    if document.name == NULL:
        return NULL
    page.used |= 1ULL << place
    if ~page.used == 0:
        self.first_roomy = page.next_roomy
    return document


# --- vectors ----------------------------------------------------------------------------------------------

cdef inline const uint8_t *_floats(VectorIndex *vectors, uint32_t id) noexcept:
    return vector_stored(vectors, vector_node(vectors, id)).data


cdef inline void _set_vector(Span section, uint32_t id, bint copied) noexcept:
    cdef VectorHandle handle = VectorHandle(id, copied)
    memcpy(<uint8_t *> section.at, &handle, sizeof(VectorHandle))


cdef void _free_copy(Documents self, VectorIndex *vectors, Span section) noexcept:
    if section.len_bytes > 0 and section_vector(section).copied:
        _give(self, _floats(vectors, section_vector(section).id), vectors.data_bytes)


cdef void _remove_vector(Documents self, VectorIndex *vectors, Span section, int64_t *budget_ns) noexcept:
    if section.len_bytes > 0 and section_vector(section).id != VECTOR_NONE:
        _free_copy(self, vectors, section)
        vector_remove(vectors, section_vector(section).id)
        budget_ns[0] -= UNLINK_NS_PER_LINK * vectors.config.m


cdef void _stop_borrowing(Documents self, VectorIndex *vectors, Span section) noexcept:
    cdef VectorHandle handle = section_vector(section)
    cdef void *copy
    if handle.copied:
        return
    copy = _take(self, _floats(vectors, handle.id), vectors.data_bytes)
    if copy == NULL:
        vector_remove(vectors, handle.id)
        _set_vector(section, VECTOR_NONE, False)
    else:
        vector_moved(vectors, handle.id, copy)
        _set_vector(section, handle.id, True)


# Sets the document's vector to column.floats. 1: the queue of vectors to link has grown.
cdef bint _put_vector(Documents self, Column *column, Document *document, Span section, int64_t *budget_ns) except -1:
    cdef VectorIndex *vectors = column.vectors
    cdef uint32_t id = section_vector(section).id, queued_count = vectors.queued_count
    cdef bint same, copied = vectors.config.borrows and not column.floats_stay
    cdef const void *floats = _take(self, column.floats, vectors.data_bytes) if copied else <void *> column.floats
    if floats == NULL:
        raise MemoryError("no memory for a vector of a search index")
    budget_ns[0] -= 2 * vectors.data_bytes
    if id == VECTOR_NONE:
        id = vector_add(vectors, floats, document)
        if id == VECTOR_NONE:
            if copied:
                _give(self, floats, vectors.data_bytes)
            raise MemoryError("no memory for a vector of a search index")
    else:
        same = vectors.config.borrows and memcmp(_floats(vectors, id), floats, vectors.data_bytes) == 0
        _free_copy(self, vectors, section)
        if same:
            vector_moved(vectors, id, floats)
        else:
            vector_replace(vectors, id, floats)
            budget_ns[0] -= UNLINK_NS_PER_LINK * vectors.config.m
    _set_vector(section, id, copied)
    return vectors.queued_count > queued_count


# The garbage collector must not clear `keyspace` first, because its heap holds this object's memory.
@cython.no_gc_clear
cdef class Documents:
    def __cinit__(self, Keyspace keyspace not None, tuple fields not None, frozenset stop_words, stem):
        cdef Field field
        cdef Column *column
        self.keyspace = keyspace
        self.fields = fields
        self.first_roomy = self.first_changed = -1
        self.columns = <Column *> calloc(len(fields) + 1, sizeof(Column))
        self.names = members_new(&keyspace.store, TYPE_SET, sizeof(Members))
        if self.columns == NULL or self.names == NULL:
            raise MemoryError("no memory for a search index")
        for field in fields:
            column = &self.columns[self.column_count]
            self.column_count += 1
            column.kind = field.kind
            column.identifier = span_of(<const char *> field.identifier, len(field.identifier))
            if field.kind == FIELD_WORDS:
                if self.column_count > TEXT_FIELDS_MAX:
                    raise ValueError("too many fields")
                if self.vocabulary is None:
                    self.vocabulary = Vocabulary(keyspace, stop_words, stem)
                self.vocabulary.columns[self.vocabulary.column_count] = TextColumn(self.column_count - 1, field.weight, field.stems)
                self.vocabulary.column_count += 1
                if 1 < self.vocabulary.column_count <= FIELD_BITS_MAX:
                    self.vocabulary.store.field_bits = self.vocabulary.column_count
            if field.kind == FIELD_VECTOR:
                column.vectors = vector_index_new(keyspace.store.heap, &field.config, NULL)
                if column.vectors == NULL:
                    raise MemoryError("no memory for a search index")

    def __dealloc__(self):
        cdef int64_t budget_ns = INT64_MAX
        self.free_some(&budget_ns)
        free(self.columns)

    cdef uint64_t used_bytes(self) noexcept:
        cdef uint64_t total = self.own_bytes + (0 if self.names == NULL else self.names.head.used_bytes)
        cdef int field
        if self.vocabulary is not None:
            total += self.vocabulary.used_bytes()
        for field in range(self.column_count):
            total += self.columns[field].postings.used_bytes + self.columns[field].mixed.used_bytes
            if self.columns[field].vectors != NULL:
                total += self.columns[field].vectors.used_bytes
        return total

    cdef Document *find(self, Span name) noexcept:
        cdef Entry *entry = members_find(&self.keyspace.store, self.names, name)
        return NULL if entry == NULL else document_at(self, <uint32_t> entry_int64(entry))

    cdef bint mark_changed(self, Span name, uint32_t slot) noexcept:
        cdef Document *document = self.find(name)
        cdef DocumentPage *page
        cdef VectorIndex *vectors
        cdef uint64_t bit
        cdef int field
        if document == NULL:
            document = _add_document(self, name)
            if document == NULL:
                return False
            document.slot = <uint16_t> slot
            document.expiry_ms, document.tagged, document.fields_expire = INT64_MAX, False, False
        page = &self.pages[document_id(document) // PAGE_DOCUMENTS]
        bit = 1ULL << (document - page.documents)
        if page.changed & bit:
            return True
        if page.changed == 0:
            page.next_changed = self.first_changed
            self.first_changed = <int> (page - self.pages)
        page.changed |= bit
        self.changed_count += 1
        self.version += 1
        for field in range(self.column_count):
            vectors = self.columns[field].vectors
            if vectors != NULL and vectors.config.borrows and record_section(document.record, field).len_bytes > 0:
                _stop_borrowing(self, vectors, record_section(document.record, field))
        return True

    cdef Document *take_changed(self) noexcept:
        cdef DocumentPage *page
        cdef int place
        if self.first_changed < 0:
            return NULL
        page = &self.pages[self.first_changed]
        place = __builtin_ctzll(page.changed)
        page.changed &= page.changed - 1
        if page.changed == 0:
            self.first_changed = page.next_changed
        self.changed_count -= 1
        return &page.documents[place]

    cdef bint put(self, Document *document, const uint32_t *record, int64_t *budget_ns) except -1:
        cdef uint32_t *old = document.record
        cdef uint32_t *fresh
        cdef Column *column
        cdef Span before, after
        cdef bint queued = False
        cdef int field
        if self.keyspace.cluster and self.slot_counts == NULL:
            self.slot_counts = <uint32_t *> _take(self, NULL, SLOT_COUNT * sizeof(uint32_t))
            if self.slot_counts == NULL:
                raise MemoryError("no memory for a search index")
        fresh = _with_tokens(self, record, NULL)
        if fresh == NULL:
            raise MemoryError("no memory for a record of a search index")
        _set_record(self, document, fresh)
        if old == NULL:
            self.count += 1
            if self.slot_counts != NULL:
                self.slot_counts[document.slot] += 1
        # Removals come first and cannot fail. Afterwards the new record lists everything that `remove` would have to free.
        for field in range(self.column_count):
            column, before, after = &self.columns[field], record_section(old, field), record_section(fresh, field)
            if column.vectors == NULL:
                if not span_equal(before, after):
                    _unpost(self, field, document, before, budget_ns)
            elif after.len_bytes == 0:
                _remove_vector(self, column.vectors, before, budget_ns)
            elif before.len_bytes > 0:
                memcpy(<uint8_t *> after.at, before.at, sizeof(VectorHandle))
        try:
            for field in range(self.column_count):
                column, after = &self.columns[field], record_section(fresh, field)
                if column.vectors != NULL:
                    if after.len_bytes > 0:
                        queued |= _put_vector(self, column, document, after, budget_ns)
                elif not span_equal(record_section(old, field), after):
                    _post(self, field, document, budget_ns)
        finally:
            _retire(self, document, old)
        if self.vocabulary is not None:
            revision_set_text(self.vocabulary, &self.revision, record)
        return queued

    cdef Document *revise(self, int64_t *budget_ns) except? NULL:
        cdef Revision *revision = &self.revision
        cdef Document *document = document_at(self, revision.document)
        while revision.stage != REVISION_DONE:
            if budget_ns[0] <= 0:
                return NULL
            if revision.stage == REVISION_TOKENIZED:
                _accept_tokens(self, document)
                continue
            try:
                revision_step(self.vocabulary, revision, budget_ns)
            except MemoryError:
                revision_fail(revision)
            except BaseException:
                revision_fail(revision)
                raise
        if revision.accepted and revision.top_frequency >= 0:
            document.top_frequency = revision.top_frequency
        _end_revision(self)
        return document if revision.failed else NULL

    cdef void set_lifetime(self, Document *document, int64_t expiry_ms, bint tagged, bint fields_expire) noexcept:
        cdef DocumentPage *page = &self.pages[document_id(document) // PAGE_DOCUMENTS]
        cdef uint64_t bit = 1ULL << (document - page.documents)
        self.mortal_count -= is_mortal(document)
        document.expiry_ms, document.tagged, document.fields_expire = expiry_ms, tagged, fields_expire
        self.mortal_count += is_mortal(document)
        page.earliest_ms = min(page.earliest_ms, expiry_ms)
        page.doubtful = page.doubtful | bit if tagged or fields_expire else page.doubtful & ~bit

    cdef void remove(self, Document *document, int64_t *budget_ns) noexcept:
        cdef uint32_t id = document_id(document)
        cdef uint32_t *record = document.record
        cdef DocumentPage *page = &self.pages[id // PAGE_DOCUMENTS]
        cdef int field
        self.set_lifetime(document, INT64_MAX, False, False)
        if record != NULL:
            for field in range(self.column_count):
                if self.columns[field].vectors == NULL:
                    _unpost(self, field, document, record_section(record, field), budget_ns)
                else:
                    _remove_vector(self, self.columns[field].vectors, record_section(record, field), budget_ns)
            _set_record(self, document, NULL)
            _retire(self, document, record)
            self.count -= 1
            if self.slot_counts != NULL:
                self.slot_counts[document.slot] -= 1
        if page.changed >> id % PAGE_DOCUMENTS & 1:  # the key was written during a revision that has failed
            return
        members_remove(&self.keyspace.store, self.names, entry_key(document.name))
        if ~page.used == 0:
            page.next_roomy = self.first_roomy
            self.first_roomy = <int> (id // PAGE_DOCUMENTS)
        page.used &= ~(1ULL << id % PAGE_DOCUMENTS)
        if page.used == 0:
            _give(self, page.documents, PAGE_DOCUMENTS * sizeof(Document))
            page.documents = NULL

    cdef bint free_some(self, int64_t *budget_ns) noexcept:
        cdef Document *documents
        cdef uint32_t *record
        cdef Column *column
        cdef int64_t blocks
        cdef int place, field
        if self.revision.stage != REVISION_IDLE:
            _end_revision(self)
        while self.page_count > 0:
            if budget_ns[0] <= 0:
                return True
            self.page_count -= 1
            documents = self.pages[self.page_count].documents
            for place in range(0 if documents == NULL else PAGE_DOCUMENTS):
                record = documents[place].record
                if record != NULL:
                    for field in range(self.column_count):
                        if self.columns[field].vectors != NULL:
                            _free_copy(self, self.columns[field].vectors, record_section(record, field))
                    _give(self, record, record[self.column_count])
            _give(self, documents, PAGE_DOCUMENTS * sizeof(Document))
            budget_ns[0] -= PAGE_DOCUMENTS * FREE_NS
        if self.vocabulary is not None and self.vocabulary.free_some(budget_ns):
            return True
        blocks = max(budget_ns[0] // FREE_NS, 1)
        for field in range(self.column_count):
            column = &self.columns[field]
            if column.vectors != NULL and vector_index_free_some(column.vectors, budget_ns):
                return True
            column.vectors = NULL
            if ordered_free_some(self.keyspace.store.heap, &column.postings, &blocks):
                return True
            if ordered_free_some(self.keyspace.store.heap, &column.mixed, &blocks):
                return True
        if self.names != NULL:
            if members_empty_some(&self.keyspace.store, self.names, &blocks):
                return True
            heap_give(self.keyspace.store.heap, self.names, sizeof(Members))
        _give(self, self.pages, self.page_room * sizeof(DocumentPage))
        _give(self, self.slot_counts, SLOT_COUNT * sizeof(uint32_t))
        self.names, self.pages, self.slot_counts = NULL, NULL, NULL
        return False
