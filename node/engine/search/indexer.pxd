# A search index over the keys of one database.
from libc.stdint cimport int64_t, uint32_t

from node.engine.search.documents cimport Document, Documents
from node.engine.requests.engine cimport Engine
from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry
from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.span cimport Span


cdef class Index:
    cdef Engine engine
    cdef Keyspace keyspace
    cdef Index next  # the next index of the same keyspace
    cdef int database  # the node's, so 0 for a whole database
    cdef bytes key_prefix  # what a stored name has before the client's name; empty unless the database is whole
    cdef int home  # the slot of a whole database; otherwise -1
    cdef int key_type  # TYPE_*
    cdef tuple fields
    cdef tuple prefixes  # of stored names
    cdef frozenset stop_words
    cdef object stem
    cdef Buf prefix_spans  # a Span for each of `prefixes`
    cdef Documents documents  # None until the backfill begins: at first, and after the database was replaced
    cdef readonly bint dropped
    cdef int64_t failures
    cdef list graph_loaders  # no vector is linked while one is left
    cdef bint queued_vector  # a vector was queued for linking since catch_up last cleared this flag
    # The parts of the index by the number of a namespace, from a sample. The tuple has the namespaces and the version for which
    # they were taken, and how many changes they outlast.
    cdef dict shares
    cdef tuple shares_basis
    # The backfill continues here. It is complete at slot SLOT_COUNT.
    cdef uint32_t backfill_slot
    cdef int backfill_stage
    cdef uint32_t backfill_position
    cdef int64_t pinned_bytes  # with tiering: of the values that the backfill has tied to RAM
    cdef object prefetch  # reads the cold values of the bucket there (tiering/tier.pyx); None: no read is running

    # Indexes all writes so far and, unless `partial`, completes the backfill. 0: the budget ran out first.
    cdef bint make_current(self, bint partial, int64_t *budget_ns) except -1
    # Returns the entry with this name if it has the index's type, even if it has expired; otherwise NULL.
    cdef Entry *stored(self, int database, Span name) noexcept
    cdef bint hides_keys(self) noexcept  # some documents may belong to slots that are arriving or being dropped
    cdef bint serves_all(self) noexcept  # every document is in a slot that this node serves
    cdef bint is_live(self, const Document *document) noexcept  # looks up the key to check that it has not expired


# A slot that is being imported key by key counts as served, because the keys that have arrived exist only on this node.
cdef inline bint serves_slot(Engine engine, uint32_t slot) noexcept:
    return not engine.cluster or engine.slot_owner[slot] == engine.self_owner >= 0 or engine.importing[slot] != 0
