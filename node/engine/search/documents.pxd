# The contents of one search index. documents.pyx describes the layout.
from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry, entry_int64
from node.engine.data.keyspace cimport Keyspace
from node.engine.structures.members cimport Members
from node.engine.structures.ordered cimport Ordered, order_fn
from node.engine.memory.span cimport Span
from node.engine.search.revisions cimport Revision
from node.engine.search.vocabulary cimport Vocabulary, posting_order, record_section
from node.engine.vectors.graph cimport VectorConfig, VectorIndex

cdef enum:
    FIELD_TAG = 0
    FIELD_TEXT = 1  # the text of an index of version 1, which is matched like tags
    FIELD_WORDS = 2
    FIELD_NUMERIC = 3
    FIELD_GEO = 4
    FIELD_VECTOR = 5
    FIELD_ORDER = 6  # not in the schema: the sort value of a SORTABLE field

cdef enum:
    UNPOSTED = 0  # the single posting key for a section that is too long to index term by term
    PAGE_DOCUMENTS = 64
    ORDER_BYTES_MAX = 64  # of a section of FIELD_ORDER

cdef struct Document:
    Entry *name  # in Documents.names; its integer is the document's id
    uint32_t *record  # owned; NULL until the key has been read
    int64_t expiry_ms  # INT64_MAX: none
    uint16_t slot
    uint8_t tagged  # the key has tags, so an invalidation may delete it
    uint8_t fields_expire
    float top_frequency  # of its most frequent word

cdef struct DocumentPage:
    Document *documents  # owned; NULL while the page has no document
    uint64_t used  # a bit for each document
    uint64_t changed  # documents whose key must be read again
    uint64_t doubtful  # documents that are tagged, or whose fields expire
    int64_t earliest_ms  # no document expires before
    int next_roomy  # links for the stacks of pages with free places and with changes; -1 ends a stack
    int next_changed

# The section of a vector field.
cdef struct VectorHandle:
    uint32_t id  # VECTOR_NONE: lost for lack of memory
    uint32_t copied  # the vector index, which normally points into the key's value, points to a separate copy

# One field's part of the index.
cdef struct Column:
    int kind
    Span identifier  # borrowed from the Field
    Ordered postings
    Ordered mixed  # the posting keys under which different tags or numbers may be posted
    VectorIndex *vectors  # owned; NULL for other kinds
    # Inputs to `Documents.put` for a vector field: the floats (NULL: none), and whether their address stays valid until the
    # key changes.
    const uint8_t *floats
    bint floats_stay

# A place among the postings of a FIELD_ORDER. For other postings `word` alone counts.
cdef struct OrderProbe:
    uint64_t word
    const DocumentPage *pages
    int field
    bint is_own  # the posting with the word's id is this one, whatever its record says
    Span section
    Span name


cdef class Field:
    cdef int kind
    cdef bytes identifier
    cdef object reader
    cdef int separator  # -1: none
    cdef bint case_sensitive
    cdef VectorConfig config
    cdef int number_type  # of a vector in a hash
    cdef public bint indexes_empty
    cdef public bint marks_presence  # a value without terms gives a section of one DELIMITER
    cdef public bint sorts_folded
    cdef public bint stems
    cdef public bint unicode_separators  # see blank_separators
    cdef public float weight
    cdef public bint sortable
    cdef bint orders_numbers  # of a FIELD_ORDER
    cdef int order_field  # its FIELD_ORDER; 0: none

    # Appends the terms of a value, with a DELIMITER before, between and after them; nothing if it has no terms.
    cdef int write_terms(self, Buf *out, Span value, int separator) except -1
    cdef bytes sort_text(self, bytes value)


cdef class Documents:
    cdef Keyspace keyspace
    cdef tuple fields
    cdef Documents next_condemned
    cdef Column *columns
    cdef int column_count
    cdef Members *names
    cdef Vocabulary vocabulary  # None without a field of words
    cdef Revision revision
    cdef DocumentPage *pages
    cdef int page_count
    cdef int page_room
    cdef int first_roomy
    cdef int first_changed
    cdef uint32_t *slot_counts  # documents with a record, per slot; only in cluster mode, allocated on first use
    cdef int64_t count  # documents with a record
    cdef int64_t changed_count
    cdef int64_t mortal_count  # documents whose key may vanish without a write
    cdef int64_t value_count  # sections that are not empty
    cdef uint64_t own_bytes  # heap memory, except that of names, postings and vector indexes
    cdef uint64_t version  # grows with every change

    cdef uint64_t used_bytes(self) noexcept
    cdef Document *find(self, Span name) noexcept
    # Marks a key that is about to change or has not been read yet. 0: there is no memory to create its document.
    cdef bint mark_changed(self, Span name, uint32_t slot) noexcept
    cdef Document *take_changed(self) noexcept  # NULL: there is none. The caller must `put` or `remove` it
    # `put` and `remove` need an idle revision, and may begin one.
    # Gives the document a copy of `record`. After a MemoryError it must be removed. 1: a vector needs linking.
    cdef bint put(self, Document *document, const uint32_t *record, int64_t *budget_ns) except -1
    cdef void remove(self, Document *document, int64_t *budget_ns) noexcept
    # Continues the revision. Returns its document if that has ended and failed; the caller must remove it.
    cdef Document *revise(self, int64_t *budget_ns) except? NULL
    cdef void set_lifetime(self, Document *document, int64_t expiry_ms, bint tagged, bint fields_expire) noexcept
    cdef bint free_some(self, int64_t *budget_ns) noexcept  # 1: call it again, and call no other method. It reads no key


# A term's posting key is `key`. All terms with that term as a prefix have keys from `key & ~mask` to `key | mask`.
cdef uint32_t term_key(Span term) noexcept nogil
cdef uint32_t prefix_mask(Span term) noexcept nogil
cdef uint32_t number_key(double number) noexcept nogil
# Takes the first term off `rest`; an empty span if there is none.
cdef Span next_term(Span *rest) noexcept nogil
# The tag or number that all documents have which are posted under the key of this posting. Empty: they may differ.
cdef Span shared_value(Documents documents, int field, uint64_t posting) noexcept
cdef int probe_order(const void *probe, uint64_t word) noexcept nogil  # compares an OrderProbe
cdef int compare_spans(Span left, Span right) noexcept nogil


cdef inline uint32_t document_id(const Document *document) noexcept nogil:
    return <uint32_t> entry_int64(document.name)


cdef inline order_fn column_order(const Column *column) noexcept nogil:
    if column.kind == FIELD_ORDER:
        return probe_order
    return posting_order


cdef inline bint is_mortal(const Document *document) noexcept nogil:
    return document.expiry_ms != INT64_MAX or document.tagged or document.fields_expire


# NULL: no document has this id, which must be on a page.
cdef inline Document *document_at(Documents documents, uint32_t id) noexcept:
    if not documents.pages[id // PAGE_DOCUMENTS].used >> id % PAGE_DOCUMENTS & 1:
        return NULL
    return &documents.pages[id // PAGE_DOCUMENTS].documents[id % PAGE_DOCUMENTS]


cdef inline double section_number(Span section, Py_ssize_t position) noexcept nogil:
    cdef double number
    memcpy(&number, section.at + 8 * position, 8)
    return number


cdef inline VectorHandle section_vector(Span section) noexcept nogil:
    cdef VectorHandle handle
    memcpy(&handle, section.at, sizeof(VectorHandle))
    return handle
