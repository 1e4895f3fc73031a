# A stream's entries, packed in nodes. The layout is drawn in stream.pyx; groups and consumers are in groups.pxd.
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from node.engine.memory.alloc cimport Heap
from node.engine.memory.directory cimport Directory, directory_at, word_block
from node.engine.structures.object cimport Delivery, Object
from node.engine.memory.run cimport Item
from node.engine.memory.span cimport Span
from node.engine.memory.moves cimport Mover, Progress
from node.engine.structures.stream_id cimport StreamId
from node.engine.structures.stream_idempotency cimport Idempotency

cdef enum:
    NODE_ENTRIES_MAX = 65535
    ENTRY_DELETED = 0x80  # a flag in an entry's head; the entry's bytes remain until its node is freed

cdef struct StreamNode:
    StreamId first  # id of the first entry that was added to the node
    StreamId last  # id of the last entry, even if it is deleted
    uint32_t end  # offset of the end of the last entry, counted from the end of this header
    uint32_t room  # capacity in bytes, without this header
    uint32_t listpack_bytes  # size of the equivalent Redis listpack, without its frame and its two counts
    uint16_t total  # entries, deleted ones too
    uint8_t bits  # one bit per delivery; a delivery needs the node if its bit differs from the stream's polarity (delivery.pyx)
    uint8_t owed  # after the node has left the stream: the bits of the deliveries that still need it

cdef struct Stream:
    Object head
    int64_t length  # live entries
    StreamId last_id  # the last id that was added, or set by XSETID
    StreamId first_id  # id of the first live entry; 0-0: none
    StreamId deleted_id  # the highest that XDEL removed
    uint64_t added  # number of entries ever added
    Directory nodes  # each word holds a node and its number of live entries
    Directory groups  # StreamGroup, ordered by name
    uint64_t node_bytes  # the part of used_bytes that the nodes take
    Idempotency *idempotency  # owned; NULL until the first IDMP, IDMPAUTO or XCFGSET

# One live entry. Its bytes belong to the stream and are packed as in a run.
cdef struct StreamEntry:
    StreamId id
    const uint8_t *fields  # the field names; NULL: `content` has each name before its value
    const uint8_t *content  # the values
    const uint8_t *end  # the end of the node, which bounds all reads of the entry
    uint32_t field_count
    uint8_t *head

# A forward iterator over a stream. Any change to the stream invalidates it.
cdef struct StreamWalk:
    const Stream *stream
    uint32_t node
    const uint8_t *at
    const uint8_t *end
    const uint8_t *fields  # the field names of the node's first entry
    uint32_t field_count
    StreamId id  # id of the entry before `at`
    StreamId least
    StreamEntry entry


cdef inline StreamNode *stream_node(const Stream *s, uint32_t index) noexcept nogil:
    return <StreamNode *> word_block(directory_at(&s.nodes, index)[0])


# --- making and freeing ------------------------------------------------------------------------------------
cdef Stream *stream_new(Heap *heap) noexcept nogil  # NULL: no memory
# Frees blocks while the budget lasts and subtracts their cost from it. Frees the stream itself last. 1: more remains.
cdef bint stream_free_some(Heap *heap, Stream *s, int64_t *budget) noexcept nogil
cdef Stream *stream_copy(Heap *heap, const Stream *s) noexcept nogil  # NULL: no memory
cdef bint stream_compact(Mover *mover, Stream **place, Progress *progress) noexcept nogil  # see large.pxd
# Recounts the stream and returns the bytes that it really holds; -1: a counter is wrong.
cdef int64_t stream_audit(const Stream *s) noexcept nogil

# --- reading -----------------------------------------------------------------------------------------------
cdef void stream_walk_from(const Stream *s, StreamId least, StreamWalk *walk) noexcept nogil
cdef bint stream_walk_next(StreamWalk *walk) noexcept nogil  # fills walk.entry; 0: there are no more entries
# Begins a walk over one node. For a deleted entry, stream_walk_any returns 2 and sets walk.id.
cdef void stream_walk_node(const Stream *s, uint32_t node, StreamWalk *walk) noexcept nogil
# The same for a node that may have left its stream: for stream_walk_any only.
cdef void node_walk(const StreamNode *node, StreamWalk *walk) noexcept nogil
cdef int stream_walk_any(StreamWalk *walk) noexcept nogil  # 0 at the end of the node
cdef bint stream_find(const Stream *s, StreamId id, StreamEntry *entry) noexcept nogil
cdef int64_t stream_node_for(const Stream *s, StreamId id) noexcept nogil  # index of the node that would hold the id; -1: before all nodes
cdef int64_t stream_elements(const Stream *s) noexcept nogil  # live entries, consumers, pending entries, idempotent ids
cdef StreamId stream_edge(const Stream *s, bint front) noexcept nogil  # first or last live entry; 0-0: there is none

# --- changing ----------------------------------------------------------------------------------------------
# Appends an entry of `count` field-value pairs. Its id must be above last_id. 0: no memory, nothing changed. A new node
# begins where Redis would begin one with the same limits (0: no limit).
cdef bint stream_append(
    Heap *heap, Stream *s, StreamId id, const Span *pairs, uint32_t count, int64_t node_bytes, int64_t node_entries
) noexcept nogil
# Does the same for several entries that have the fields of the last node's first entry. `values` has those of one entry after the
# other, as item_of gives them, and the ids ascend. Returns how many it has appended. It stops where a new node might begin, and
# without memory, so the caller goes on with stream_append.
cdef uint32_t stream_append_alike(
    Heap *heap, Stream *s, const StreamId *ids, const Item *values, uint32_t count, int64_t node_bytes, int64_t node_entries
) noexcept nogil
cdef void stream_shrink(Heap *heap, Stream *s) noexcept nogil  # frees the unused space of the last node
# Removes an entry. The caller must update first_id and deleted_id. 0: the entry does not exist.
cdef bint stream_delete(Heap *heap, Stream *s, StreamId id) noexcept nogil

# --- for stream_trim.pyx -----------------------------------------------------------------------------------
cdef void stream_node_remove(Heap *heap, Stream *s, uint32_t index) noexcept nogil
# Returns a writable node, which is a copy if a delivery still needs the original. If there is no memory for the copy, the
# delivery fails and the write succeeds.
cdef StreamNode *stream_own(Heap *heap, Stream *s, uint32_t index) noexcept nogil


cdef inline void stream_account(Stream *s, int64_t more_bytes) noexcept nogil:
    s.head.used_bytes += <uint64_t> more_bytes
    s.node_bytes += <uint64_t> more_bytes


# --- snapshots (delivery.pyx) --------------------------------------------------------------------------------
# Returns a copy of the directory's words, each a node and its number of live entries; NULL: no memory. The caller frees the copy.
# Each of these nodes stays unchanged until the caller releases it.
cdef uint64_t *stream_words(const Stream *s) noexcept nogil
# Marks the node as delivered. Frees it if it has left the stream and no other delivery needs it.
cdef void stream_release(Heap *heap, Stream *s, const Delivery *delivery, StreamNode *node) noexcept nogil
