# Where the bytes of a stored document lie. It is all inline, so that its users do not load the JSON modules.
from libc.stdint cimport uint64_t
from libc.string cimport memset

from node.engine.memory.alloc cimport heap_block_bytes, heap_take
from node.engine.memory.entry cimport ENCODING_OBJECT, TYPE_JSON, Entry, entry_encoding, entry_object, entry_run
from node.engine.memory.span cimport Span
from node.engine.memory.table cimport Store
from node.engine.memory.value cimport Value, Values, value_held_bytes, value_span, value_store
from node.engine.structures.object cimport Object

cdef struct LargeDocument:
    Object head
    Value *block  # owned; it does not change while it is pinned
    Values *values


# NULL if the document is inline.
cdef inline Value *block_of(const Entry *entry) noexcept nogil:
    return (<LargeDocument *> entry_object(entry)).block if entry_encoding(entry) == ENCODING_OBJECT else NULL


cdef inline Span document_of(const Entry *entry) noexcept nogil:
    return entry_run(entry) if block_of(entry) == NULL else value_span(block_of(entry))


cdef inline uint64_t document_held_bytes(LargeDocument *large) noexcept nogil:
    return heap_block_bytes(large, sizeof(LargeDocument)) + value_held_bytes(large.block)


# Wraps a block in a LargeDocument. NULL: no memory.
cdef inline Object *document_around(Store *store, Value *block) noexcept nogil:
    cdef LargeDocument *large = <LargeDocument *> heap_take(store.heap, sizeof(LargeDocument))
    if large == NULL:
        return NULL
    memset(large, 0, sizeof(LargeDocument))
    value_store(&store.values, block)
    large.block = block
    large.values = &store.values
    large.head.type = TYPE_JSON
    large.head.used_bytes = document_held_bytes(large)
    return &large.head
