"""The messages that each producer has recently added to a stream, so that XADD IDMP recognizes a retry.

Each producer is one block:

    header | name | hash index of positions | dropped records | record | record | ... | free
                                                              ^ start                 ^ end

Records leave in the order in which they came, by age or by number. Dropping one only moves `start`; the index ignores positions
before it. When the block or its index is full, the remaining records move to a new block.

A record never changes once it is written. A snapshot therefore only notes `start` and `count` of each producer, and keeps the
block from being freed.
"""

from libc.stdint cimport INT64_MAX, UINT32_MAX
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memset

from node.engine.memory.alloc cimport heap_block_bytes, heap_give, heap_take
from node.engine.memory.span cimport span_equal
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.moves cimport move_block
from node.engine.structures.ordered cimport (
    OrderedCursor,
    ordered_at,
    ordered_compact,
    ordered_cut,
    ordered_held_bytes,
    ordered_insert,
    ordered_next,
    ordered_replace,
    ordered_seek,
    ordered_word,
)

# --- one producer ----------------------------------------------------------------------------------------

cdef inline size_t _block_bytes(const Producer *producer) noexcept nogil:
    return <size_t> producer.room * 8


cdef inline uint32_t *_index(const Producer *producer) noexcept nogil:
    return <uint32_t *> (<uint64_t *> producer + producer.index_at)


# Returns the position of the producer's record for `iid`, or 0 if there is none.
cdef uint32_t _position(const Producer *producer, Span iid, uint32_t hash) noexcept nogil:
    cdef uint32_t slot = hash, position
    cdef IdempotencyRecord *record
    while True:
        position = _index(producer)[slot & (producer.index_slots - 1)]
        if position == 0:
            return 0
        record = record_at(producer, position)
        if position >= producer.start and record.hash == hash and span_equal(record_iid(record), iid):
            return position
        slot += 1


cdef inline bint _has_room(const Producer *producer, uint32_t words) noexcept nogil:
    return producer.room - producer.end >= words and producer.index_used * 4 < producer.index_slots * 3


cdef void _append(Producer *producer, Span iid, uint32_t hash, StreamId id) noexcept nogil:
    cdef IdempotencyRecord *record = record_at(producer, producer.end)
    cdef uint32_t slot = hash & (producer.index_slots - 1)
    record.id = id
    record.hash = hash
    record.iid_bytes = <uint32_t> iid.len_bytes
    if iid.len_bytes > 0:
        memcpy(record + 1, iid.at, <size_t> iid.len_bytes)
    while _index(producer)[slot] != 0:
        slot = (slot + 1) & (producer.index_slots - 1)
    _index(producer)[slot] = producer.end
    producer.index_used += 1
    producer.end += record_words(iid.len_bytes)
    producer.count += 1


cdef void _drop_oldest(Idempotency *state, Producer *producer) noexcept nogil:
    producer.start += record_words(record_at(producer, producer.start).iid_bytes)
    producer.count -= 1
    state.record_count -= 1


# Allocates a block with the records of `old` (may be NULL), plus free space of half their size and `more_words`.
cdef Producer *_producer_new(Idempotency *state, Span name, const Producer *old, uint32_t more_words) except NULL:
    cdef uint32_t count = 0 if old == NULL else old.count
    cdef uint64_t words = 0 if old == NULL else old.end - old.start
    cdef uint32_t index_at = <uint32_t> ((sizeof(Producer) + <size_t> name.len_bytes + 7) >> 3)
    cdef uint32_t slots = 4, position
    cdef Producer *producer = NULL
    cdef IdempotencyRecord *record
    while slots < 2 * count:
        slots *= 2
    words += words // 2 + more_words + index_at + slots // 2
    if words <= UINT32_MAX:
        producer = <Producer *> heap_take(state.heap, words * 8)
    if producer == NULL:
        raise MemoryError(f"no memory for {words * 8} bytes of a producer's idempotent ids")
    memset(producer, 0, (<size_t> index_at + slots // 2) * 8)
    if name.len_bytes > 0:
        memcpy(producer + 1, name.at, <size_t> name.len_bytes)
    producer.name_bytes = <uint32_t> name.len_bytes
    producer.index_at = index_at
    producer.index_slots = slots
    producer.start = index_at + slots // 2
    producer.end = producer.start
    producer.room = <uint32_t> words
    state.owner.used_bytes += heap_block_bytes(producer, _block_bytes(producer))
    position = 0 if old == NULL else old.start
    while producer.count < count:
        record = record_at(old, position)
        _append(producer, record_iid(record), record.hash, record.id)
        position += record_words(record.iid_bytes)
    return producer


cdef void _retire(Idempotency *state, Producer *producer) noexcept nogil:
    state.owner.used_bytes -= heap_block_bytes(producer, _block_bytes(producer))
    producer.retired = True
    if producer.views == 0:
        heap_give(state.heap, producer, _block_bytes(producer))


# --- the producers of a stream ---------------------------------------------------------------------------

cdef int _by_name(const void *probe, uint64_t word) noexcept nogil:
    cdef Span left = (<const Span *> probe)[0], right = producer_name(<const Producer *> word)
    if left.len_bytes != right.len_bytes:
        return 1 if left.len_bytes > right.len_bytes else -1
    return memcmp(left.at, right.at, <size_t> left.len_bytes) if left.len_bytes > 0 else 0


cdef Producer *_seek(const Idempotency *state, Span name, OrderedCursor *cursor) noexcept nogil:
    if ordered_seek(&state.producers, _by_name, &name, False, cursor) and _by_name(&name, ordered_word(cursor)) == 0:
        return <Producer *> ordered_word(cursor)
    return NULL


# Takes over the block, even if it fails.
cdef int _insert(Idempotency *state, Producer *producer) except -1:
    cdef Span name = producer_name(producer)
    state.owner.used_bytes -= state.producers.used_bytes
    try:
        ordered_insert(state.heap, &state.producers, _by_name, &name, <uint64_t> producer)
    except MemoryError:
        _retire(state, producer)
        raise
    finally:
        state.owner.used_bytes += state.producers.used_bytes
    state.record_count += producer.count
    return 0


cdef Producer *_take_out(Idempotency *state, uint64_t rank) noexcept nogil:
    cdef uint64_t word = 0
    state.owner.used_bytes -= state.producers.used_bytes
    ordered_cut(state.heap, &state.producers, rank, &word, 1)
    state.owner.used_bytes += state.producers.used_bytes
    state.record_count -= (<Producer *> word).count
    return <Producer *> word


cdef inline int64_t _expiry_ms(const Idempotency *state, const IdempotencyRecord *record) noexcept nogil:
    return <int64_t> min(record.id.ms, <uint64_t> INT64_MAX >> 1) + state.info.duration_s * 1000


cdef Idempotency *idempotency_new(Heap *heap, Object *owner, int64_t duration_s, int64_t records_max) except NULL:
    cdef Idempotency *state = <Idempotency *> heap_take(heap, sizeof(Idempotency))
    if state == NULL:
        raise MemoryError("no memory for a stream's idempotency data")
    memset(state, 0, sizeof(Idempotency))
    state.heap = heap
    state.owner = owner
    state.info.duration_s = duration_s
    state.info.records_max = records_max
    owner.used_bytes += heap_block_bytes(state, sizeof(Idempotency))
    return state


cdef bint idempotency_free_some(Idempotency *state, int64_t *budget) noexcept nogil:
    cdef Producer *producer
    while state.producers.count > 0:
        if budget[0] <= 0:
            return True
        budget[0] -= 1
        producer = _take_out(state, state.producers.count - 1)
        producer.views = 0  # a view is still open only if its snapshot ends together with the keyspace
        _retire(state, producer)
    state.owner.used_bytes -= heap_block_bytes(state, sizeof(Idempotency))
    heap_give(state.heap, state, sizeof(Idempotency))
    return False


cdef bint idempotency_copy(const Idempotency *state, Object *owner, Idempotency **into) noexcept nogil:
    cdef OrderedCursor cursor
    cdef Producer *producer
    cdef bint more = ordered_at(&state.producers, 0, &cursor)
    with gil:
        try:
            into[0] = idempotency_new(state.heap, owner, state.info.duration_s, state.info.records_max)
            into[0].info = state.info
            while more:
                producer = <Producer *> ordered_word(&cursor)
                _insert(into[0], _producer_new(into[0], producer_name(producer), producer, 0))
                checkpoint_quietly(LOOKUP_WORK * (1 + producer.count))
                more = ordered_next(&cursor)
        except MemoryError:
            return False
    return True


cdef uint64_t _move_producer(Mover *mover, void *context, uint64_t word) noexcept nogil:
    cdef Producer *producer = <Producer *> word
    return word if producer.views > 0 else <uint64_t> move_block(mover, producer, _block_bytes(producer))


cdef bint idempotency_compact(Mover *mover, Idempotency *state, uint64_t *rank) noexcept nogil:
    return ordered_compact(mover, &state.producers, rank, _move_producer, NULL)


cdef int64_t idempotency_audit(const Idempotency *state) noexcept nogil:
    cdef uint64_t total = heap_block_bytes(state, sizeof(Idempotency)) + ordered_held_bytes(&state.producers)
    cdef int64_t count = 0
    cdef uint32_t position, _number
    cdef OrderedCursor cursor
    cdef Producer *producer
    cdef IdempotencyRecord *record
    cdef bint more = ordered_at(&state.producers, 0, &cursor)
    while more:
        producer = <Producer *> ordered_word(&cursor)
        position = producer.start
        for _number in range(producer.count):
            record = record_at(producer, position)
            if _position(producer, record_iid(record), record.hash) != position:
                return -1
            position += record_words(record.iid_bytes)
        if position != producer.end or position > producer.room or producer.count > state.info.records_max:
            return -1
        count += producer.count
        total += heap_block_bytes(producer, _block_bytes(producer))
        more = ordered_next(&cursor)
    return <int64_t> total if count == state.record_count else -1


cdef const IdempotencyRecord *idempotency_find(
    const Idempotency *state, Span name, Span iid, uint32_t hash, int64_t now_ms
) noexcept nogil:
    cdef OrderedCursor cursor
    cdef Producer *producer = _seek(state, name, &cursor)
    cdef uint32_t position = 0 if producer == NULL else _position(producer, iid, hash)
    if position == 0 or _expiry_ms(state, record_at(producer, position)) < now_ms:
        return NULL
    return record_at(producer, position)


cdef int idempotency_add(Idempotency *state, Span name, Span iid, uint32_t hash, StreamId id) except -1:
    cdef OrderedCursor cursor
    cdef Producer *old = _seek(state, name, &cursor)
    cdef Producer *producer = old
    cdef uint32_t replaced
    if old == NULL:
        producer = _producer_new(state, name, NULL, record_words(iid.len_bytes))
        _insert(state, producer)
    elif not _has_room(old, record_words(iid.len_bytes)):
        producer = _producer_new(state, name, old, record_words(iid.len_bytes))
        ordered_replace(&cursor, <uint64_t> producer)
        _retire(state, old)
    # A record is replaced only after it has expired on the primary, and then so have all before it.
    replaced = _position(producer, iid, hash)
    while producer.start <= replaced or producer.count >= state.info.records_max:
        _drop_oldest(state, producer)
    _append(producer, iid, hash, id)
    state.record_count += 1
    state.info.added += 1
    return 0


cdef void idempotency_clear(Idempotency *state) noexcept nogil:
    while state.producers.count > 0:
        _retire(state, _take_out(state, state.producers.count - 1))
        checkpoint_quietly(LOOKUP_WORK)
    state.sweep_rank = 0


cdef bint idempotency_expire_some(Idempotency *state, int64_t now_ms, int64_t *budget) noexcept nogil:
    cdef OrderedCursor cursor
    cdef Producer *producer
    cdef int64_t expiry_ms
    if state.sweep_rank == 0:
        state.next_expiry_ms = now_ms + state.info.duration_s * 1000  # the expiry of a record that is added during the sweep
    while ordered_at(&state.producers, state.sweep_rank, &cursor):
        if budget[0] <= 0:
            return True
        budget[0] -= 1
        producer = <Producer *> ordered_word(&cursor)
        while producer.count > 0:
            expiry_ms = _expiry_ms(state, record_at(producer, producer.start))
            if expiry_ms >= now_ms:
                state.next_expiry_ms = min(state.next_expiry_ms, expiry_ms)
                break
            _drop_oldest(state, producer)
            budget[0] -= 1
        if producer.count == 0:
            _retire(state, _take_out(state, state.sweep_rank))
        else:
            state.sweep_rank += 1
    state.sweep_rank = 0
    return False


# --- snapshots -------------------------------------------------------------------------------------------

cdef IdempotencyView *idempotency_view(const Idempotency *state) noexcept nogil:
    cdef IdempotencyView *view = <IdempotencyView *> calloc(
        1, sizeof(IdempotencyView) + state.producers.count * sizeof(ProducerView)
    )
    cdef OrderedCursor cursor
    cdef Producer *producer
    cdef bint more = ordered_at(&state.producers, 0, &cursor)
    if view == NULL:
        return NULL
    view.heap = state.heap
    view.info = state.info
    view.producers = <ProducerView *> (view + 1)
    while more:
        producer = <Producer *> ordered_word(&cursor)
        producer.views += 1
        view.producers[view.count].producer = producer
        view.producers[view.count].start = producer.start
        view.producers[view.count].count = producer.count
        view.count += 1
        more = ordered_next(&cursor)
    return view


cdef void idempotency_view_close(IdempotencyView *view) noexcept nogil:
    cdef uint64_t index
    cdef Producer *producer
    for index in range(view.count):
        producer = view.producers[index].producer
        producer.views -= 1
        if producer.retired and producer.views == 0:
            heap_give(view.heap, producer, _block_bytes(producer))
    free(view)
