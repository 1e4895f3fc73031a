# JSON documents as the values of keys.
from libc.stdint cimport int64_t

from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.json.edits cimport Editor
from node.engine.memory.entry cimport Entry
from node.engine.memory.span cimport Span
from node.engine.memory.value cimport Value

cdef enum:
    INLINE_BYTES_MAX = 8000


cdef int put_document(Keyspace keyspace, int database, Key *key, Span document, int64_t expire_ms) except -1
# Like put_document, without a copy. The caller must hold a pin on the block, and keeps that pin.
cdef int put_block(Keyspace keyspace, int database, Key *key, Value *block, int64_t expire_ms) except -1
cdef int apply_edits(Keyspace keyspace, int database, Key *key, Entry *entry, Editor editor) except -1  # call editor.plan first
