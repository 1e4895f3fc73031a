"""The body of a record: a head, the key and the value.

    inline values, large strings      their bytes, as they are in RAM
    structures                        as in a snapshot (rdb_write.pyx)
    streams                           the nodes as they are in RAM, the rest as in a snapshot, then the consumers' active times

The head keeps what a snapshot would lose and a client could notice: the encoding, memcached's flags and cas value, and the salt
that orders a collection's members. Without the salt, an HSCAN that is under way would skip fields. A snapshot also repacks a
stream's nodes, which changes what XTRIM ~ removes.

The file lives only as long as the process, so the format has no version.

Moving a value is no change: it is not replicated, notifies nobody and keeps its snapshot epoch.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t, uint16_t, uint32_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memset

from node.engine.data.builder cimport Builder
from node.engine.data.rdb_stream cimport write_stream
from node.engine.data.rdb_values cimport PIECE_NONE
from node.engine.data.rdb_write cimport FIELDS_REDIS, value_kind, write_value
from node.engine.memory.alloc cimport Heap, heap_give
from node.engine.memory.buf cimport buf_append, buf_append_span
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.directory cimport directory_at, word_count, word_of
from node.engine.memory.entry cimport (
    ENCODING_COLD, ENCODING_INT, ENCODING_ITEM, ENCODING_LARGE, ENCODING_OBJECT, ENCODING_RAW, ENTRY_LONG_KEY, TYPE_HASH, TYPE_JSON,
    TYPE_LIST, TYPE_SET, TYPE_STREAM, TYPE_ZSET, entry_bytes, entry_cold, entry_encoding, entry_int64, entry_item, entry_key,
    entry_mutable_bytes, entry_object, entry_run, entry_set_int64, entry_set_object, entry_type, entry_value, is_cold, is_inline,
)
from node.engine.memory.span cimport span_of
from node.engine.memory.value cimport Value, value_bytes, value_span, value_store, value_unpin
from node.engine.structures.chunks cimport List, list_new
from node.engine.structures.groups cimport StreamGroup, group_consumer_at, stream_group_at
from node.engine.structures.large cimport object_free_some
from node.engine.structures.members cimport Members, members_new
from node.engine.structures.object cimport Object
from node.engine.structures.reclaim cimport reclaim_entry
from node.engine.structures.stream cimport Stream, StreamNode, stream_copy, stream_node
from node.engine.structures.zset cimport zset_from_run

cdef enum:
    # A value is encoded and decoded in one piece. At these sizes that takes 10 to 30 ms.
    STRING_BYTES_MAX = 16 << 20
    STRUCTURE_BYTES_MAX = 4 << 20

cdef struct Head:
    uint64_t detail  # a string's cas value, a collection's salt, a stream's number of nodes, or whether a list is a quicklist
    uint32_t client_flags
    uint16_t key_bytes
    uint16_t encoding


cdef bint can_move(const Entry *entry) noexcept:
    cdef int type = entry_type(entry)
    cdef Object *value
    if is_cold(entry) or type > TYPE_JSON or entry.flags & ENTRY_LONG_KEY:
        return False
    if entry_encoding(entry) != ENCODING_OBJECT:
        return movable_bytes(entry) <= STRING_BYTES_MAX
    value = <Object *> entry_object(entry)
    # Expiring fields and idempotency records are visited in the background.
    if (type == TYPE_HASH and (<Members *> value).expiry_count > 0) or (type == TYPE_STREAM and (<Stream *> value).idempotency != NULL):
        return False
    return value.reading == 0 and value.used_bytes <= STRUCTURE_BYTES_MAX


cdef uint64_t movable_bytes(const Entry *entry) noexcept:
    if entry_encoding(entry) == ENCODING_OBJECT:
        return (<Object *> entry_object(entry)).used_bytes
    if entry_encoding(entry) == ENCODING_LARGE:
        return entry_value(entry).len_bytes
    return <uint64_t> entry_run(entry).len_bytes if is_inline(entry_encoding(entry)) else 0


cdef int _write_stream(Buf *out, const Stream *stream) except -1:
    cdef Stream rest = stream[0]
    cdef StreamNode head
    cdef StreamGroup *group
    cdef uint32_t index, which
    for index in range(stream.nodes.count):
        head = stream_node(stream, index)[0]
        head.room, head.bits = word_count(directory_at(&stream.nodes, index)[0]), 0  # on disk, `room` counts the live entries
        buf_append(out, &head, sizeof(StreamNode))
        buf_append(out, stream_node(stream, index) + 1, head.end)
    rest.nodes.count = 0
    write_stream(out, &rest, False)
    for index in range(stream.groups.count):
        group = stream_group_at(stream, index)
        for which in range(group.consumers.count):
            buf_append(out, &group_consumer_at(group, which).active_ms, 8)
    return 0


# Returns a stream with these nodes and nothing else, and advances `at` past them.
cdef Stream *_read_nodes(Heap *heap, const uint8_t **at, uint32_t count, Py_ssize_t left_bytes) except NULL:
    cdef uint64_t *words = <uint64_t *> malloc(16 * <size_t> count + <size_t> left_bytes)  # and the nodes, aligned
    cdef StreamNode *node
    cdef Stream draft
    cdef Stream *stream = NULL
    cdef uint32_t index
    if words != NULL:
        memset(&draft, 0, sizeof(Stream))
        draft.nodes.word, draft.nodes.count = words, count
        node = <StreamNode *> (words + count)
        for index in range(count):
            memcpy(node, at[0], sizeof(StreamNode))
            memcpy(node + 1, at[0] + sizeof(StreamNode), node.end)
            at[0] += sizeof(StreamNode) + node.end
            words[index] = word_of(node, node.room)
            draft.length += node.room
            node = <StreamNode *> (<uint8_t *> (node + 1) + (node.end + 7) // 8 * 8)
        stream = stream_copy(heap, &draft)
        free(words)
    if stream == NULL:
        raise MemoryError("no memory for a stream")
    return stream


cdef void _read_active_times(const uint8_t *at, Stream *stream) noexcept:
    cdef StreamGroup *group
    cdef uint32_t index, which
    for index in range(stream.groups.count):
        group = stream_group_at(stream, index)
        for which in range(group.consumers.count):
            memcpy(&group_consumer_at(group, which).active_ms, at, 8)
            at += 8


cdef int encode(Buf *out, const Entry *entry) except -1:
    cdef int encoding = entry_encoding(entry), type = entry_type(entry)
    cdef Span key = entry_key(entry)
    cdef Head head = Head(0, 0, <uint16_t> key.len_bytes, <uint16_t> encoding)
    cdef int64_t number
    if encoding == ENCODING_ITEM:
        head.detail, head.client_flags = entry_item(entry).cas, entry_item(entry).client_flags
    elif encoding == ENCODING_LARGE:
        head.detail, head.client_flags = entry_value(entry).cas, entry_value(entry).client_flags
    elif encoding == ENCODING_OBJECT and type == TYPE_LIST:
        head.detail = (<List *> entry_object(entry)).is_quicklist
    elif encoding == ENCODING_OBJECT and type <= TYPE_HASH:
        head.detail = (<Members *> entry_object(entry)).salt
    elif type == TYPE_STREAM:
        head.detail = (<Stream *> entry_object(entry)).nodes.count
    buf_append(out, &head, sizeof(Head))
    buf_append_span(out, key)
    if encoding == ENCODING_OBJECT:
        return _encode_structure(out, entry)
    if encoding == ENCODING_INT:
        number = entry_int64(entry)
        return buf_append(out, &number, 8)
    return buf_append_span(out, value_span(entry_value(entry)) if encoding == ENCODING_LARGE else entry_run(entry))


cdef int _encode_structure(Buf *out, const Entry *entry) except -1:
    cdef uint8_t kind = <uint8_t> value_kind(entry, FIELDS_REDIS)
    cdef int64_t work_left = progress.work_left
    buf_append(out, &kind, 1)
    progress.work_left = INT64_MAX  # a checkpoint could stop the command in the middle of a record
    try:
        if entry_type(entry) == TYPE_STREAM:
            return _write_stream(out, <Stream *> entry_object(entry))
        return write_value(out, entry, FIELDS_REDIS)
    finally:
        progress.work_left = work_left


cdef Span body_key(Span body) noexcept:
    cdef Head head
    memcpy(&head, body.at, sizeof(Head))
    return span_of(body.at + sizeof(Head), head.key_bytes)


cdef class _StructureReader(ValueReader):
    """Builds the structure that was encoded, even if the collection would now fit into a run."""

    cdef int read(self, Span payload, uint64_t detail) except -1:
        cdef Builder builder = self._builder
        self._at, self._end = payload.at + 1, payload.at + payload.len_bytes
        self.begin_value(payload.at[0])
        if builder.type == TYPE_STREAM:
            builder.drop()
            builder.object = <Object *> _read_nodes(self.keyspace.store.heap, &self._at, <uint32_t> detail, payload.len_bytes)
        elif builder.type == TYPE_LIST:
            builder.items.chunks = list_new(self.keyspace.store.heap)
            if builder.items.chunks == NULL:
                raise MemoryError("no memory for a list")
            builder.items.chunks.is_quicklist = detail != 0
        elif builder.type == TYPE_SET or builder.type == TYPE_HASH or builder.type == TYPE_ZSET:
            if builder.type == TYPE_ZSET:
                builder.object = <Object *> zset_from_run(&self.keyspace.store, span_of(NULL, 0))
            else:
                builder.object = <Object *> members_new(&self.keyspace.store, builder.type, sizeof(Members))
            if builder.object == NULL:
                raise MemoryError("no memory for a collection")
            (<Members *> builder.object).salt = <uint32_t> detail
        while self._piece != PIECE_NONE:
            self._cursor = self._at
            if not self.value_piece():
                raise RuntimeError("a record of the tiering file ends inside its value")
            self._at = self._cursor
        if builder.type == TYPE_STREAM:
            _read_active_times(self._at, <Stream *> builder.object)
        return 0


cdef Entry *cold_twin(Keyspace keyspace, const Entry *entry, ColdWord word) except NULL:
    cdef Entry *twin = keyspace.new_twin(entry, ENCODING_COLD, 0)
    entry_cold(twin)[0] = word
    return twin


cdef Entry *_inline_twin(Keyspace keyspace, const Entry *entry, int encoding, Span value) except NULL:
    cdef Entry *twin = keyspace.new_twin(entry, encoding, value.len_bytes)
    if value.len_bytes > 0:
        memcpy(entry_mutable_bytes(twin), value.at, <size_t> value.len_bytes)
    return twin


cdef Entry *_large_twin(Keyspace keyspace, const Entry *entry, const Head *head, Span text) except NULL:
    cdef Value *value = keyspace.new_value(text.len_bytes)
    cdef Entry *twin
    try:
        memcpy(value_bytes(value), text.at, <size_t> text.len_bytes)
        value.client_flags, value.cas = head.client_flags, head.detail
        twin = keyspace.new_twin(entry, ENCODING_LARGE, 0)
        entry_set_object(twin, value)
        value_store(&keyspace.store.values, value)
    finally:
        value_unpin(&keyspace.store.values, value)
    return twin


cdef Entry *_structure_twin(Keyspace keyspace, const Entry *entry, const Head *head, Span payload) except NULL:
    cdef _StructureReader reader = _StructureReader(keyspace)  # it frees what is not taken from it
    cdef Builder builder = reader._builder
    cdef Object **value = &builder.object
    cdef Entry *twin
    reader.read(payload, head.detail)
    if builder.type == TYPE_LIST:
        value = <Object **> &builder.items.chunks
    elif builder.loader is not None:
        value = &builder.loader.value
        if value[0] == NULL:  # a JSON document that has shrunk
            return _inline_twin(keyspace, entry, ENCODING_RAW, span_of(builder.loader.run.data, builder.loader.run.used_bytes))
    twin = keyspace.new_twin(entry, ENCODING_OBJECT, 0)
    entry_set_object(twin, value[0])
    value[0] = NULL
    return twin


cdef Entry *warm_twin(Keyspace keyspace, const Entry *entry, Span body) except NULL:
    cdef Heap *heap = keyspace.store.heap
    cdef uint64_t used_bytes = heap.used_bytes, used_bytes_max = heap.used_bytes_max
    cdef int64_t work_left = progress.work_left
    cdef int64_t number
    cdef Head head
    cdef Entry *twin
    memcpy(&head, body.at, sizeof(Head))
    cdef Span value = span_of(body.at + sizeof(Head) + head.key_bytes, body.len_bytes - sizeof(Head) - head.key_bytes)
    heap.used_bytes_max, progress.work_left = 0, INT64_MAX
    try:
        if head.encoding == ENCODING_OBJECT:
            return _structure_twin(keyspace, entry, &head, value)
        if head.encoding == ENCODING_LARGE:
            return _large_twin(keyspace, entry, &head, value)
        if head.encoding == ENCODING_INT:
            twin = keyspace.new_twin(entry, ENCODING_INT, 0)
            memcpy(&number, value.at, 8)
            entry_set_int64(twin, number)
            return twin
        twin = _inline_twin(keyspace, entry, head.encoding, value)
        if head.encoding == ENCODING_ITEM:
            entry_item(twin).client_flags, entry_item(twin).cas = head.client_flags, head.detail
        return twin
    finally:
        progress.work_left = work_left
        if used_bytes_max > 0:
            heap.used_bytes_max = used_bytes_max + (heap.used_bytes - used_bytes)


cdef void replace_entry(Keyspace keyspace, Database *database, const Key *key, uint64_t *word, Entry *twin) noexcept:
    free_entry(keyspace, keyspace.swap_twin(database, key, word, twin))


# Freeing costs less than the encoding or decoding that came before. Left to the background, it could fall behind.
cdef void free_entry(Keyspace keyspace, Entry *entry) noexcept:
    cdef int64_t budget = INT64_MAX
    if entry_encoding(entry) != ENCODING_OBJECT:
        reclaim_entry(&keyspace.reclaim, entry)
        return
    while object_free_some(&keyspace.store, <Object *> entry_object(entry), &budget):
        budget = INT64_MAX
    heap_give(keyspace.store.heap, entry, entry_bytes(entry))
