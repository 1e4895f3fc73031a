"""The text of a value: the bytes that zstd gets.

A string, a small hash and a JSON document are their own text. A hash table becomes a run of its fields and values, and a layout:

    | salt | buckets | fields | the place of each field in the buckets |      stored as it is, because it is random

The run has the same order for all hashes with the same fields, so that it resembles the dictionary. The layout brings back the very
same table. So the order of HGETALL, the cursors of HSCAN and MEMORY USAGE do not change.

Rejected: the records of tiering. They keep the salt but not the places, and reading one makes several Python objects.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint16_t, uint32_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy, memset

from node.engine.compression.zstd cimport TEXT_BYTES_MAX
from node.engine.data.items cimport has_notes
from node.engine.json.stored cimport block_of, document_of
from node.engine.memory.alloc cimport heap_block_bytes, heap_take
from node.engine.memory.entry cimport (
    ENCODING_COMPRESSED, ENCODING_COMPRESSED_ITEM, ENCODING_COMPRESSED_OBJECT, ENCODING_FIELD, ENCODING_INT, ENCODING_LARGE,
    ENCODING_OBJECT, ENTRY_INCOMPRESSIBLE, TYPE_HASH, TYPE_JSON, TYPE_STRING, entry_compressed, entry_encoding, entry_key,
    entry_mutable_bytes, entry_need, entry_object, entry_run, entry_type, entry_value, entry_write, is_ready,
)
from node.engine.memory.hashing cimport HashKey, hash_span
from node.engine.memory.lines cimport heap_lines_bytes, heap_take_lines
from node.engine.memory.run cimport Item, item_of, item_text, item_write, run_next, run_skip
from node.engine.memory.span cimport span_of
from node.engine.memory.table cimport BUCKET_WAYS, DIRECTORY, Bucket, Segment, __builtin_prefetch, entry_bits, hash_tag, word_entry
from node.engine.memory.value cimport VALUE_BYTES_MIN, value_span
from node.engine.structures.large cimport object_free_some
from node.engine.structures.members cimport members_new
from node.engine.structures.object cimport Object
from node.engine.structures.salt cimport salted

cdef enum:
    BUCKET_PLACES = 8  # a place is its bucket's number times this, plus its way
    NARROW_BUCKETS_MAX = 32  # up to here a place takes one byte, else two
    FEW_FIELDS = 64  # so many are sorted by insertion, and searched one by one
    LAYOUT_BYTES_MAX = 8 + 2 * FIELDS_MAX

cdef struct LayoutHead:
    uint32_t salt
    uint16_t bucket_count
    uint16_t field_count

cdef uint8_t text_buffer[TEXT_BYTES_MAX]
cdef uint8_t layout_buffer[LAYOUT_BYTES_MAX]


cdef uint8_t *table_text() noexcept:
    return text_buffer


cdef inline bint _is_table(const Entry *entry) noexcept:
    return entry.kind == TYPE_HASH | ENCODING_OBJECT << 4


cdef inline Span _own_text(const Entry *entry) noexcept:
    if entry_encoding(entry) == ENCODING_LARGE:
        return value_span(entry_value(entry))
    return document_of(entry) if entry_type(entry) == TYPE_JSON else entry_run(entry)


cdef Py_ssize_t text_bytes(const Entry *entry) noexcept:
    return <Py_ssize_t> (<Object *> entry_object(entry)).used_bytes if _is_table(entry) else _own_text(entry).len_bytes


cdef bint _is_in_use(const Entry *entry) noexcept:
    if entry_encoding(entry) == ENCODING_OBJECT:
        return (<Object *> entry_object(entry)).reading != 0 or (entry_type(entry) == TYPE_JSON and block_of(entry).pins > 0)
    return entry_encoding(entry) == ENCODING_LARGE and entry_value(entry).pins > 0


cdef Obstacle obstacle(Keyspace keyspace, int place, Entry *entry, Py_ssize_t len_bytes_min) noexcept:
    cdef Members *members
    cdef Py_ssize_t len_bytes
    if not is_ready(entry):
        return NOT_PLAIN
    if entry_type(entry) not in (TYPE_STRING, TYPE_HASH, TYPE_JSON):
        return OTHER_TYPE
    if entry.flags & ENTRY_INCOMPRESSIBLE:
        return HAS_FAILED
    len_bytes = 0 if entry_encoding(entry) == ENCODING_INT else text_bytes(entry)
    if len_bytes < (VALUE_BYTES_MIN if entry_encoding(entry) == ENCODING_LARGE else len_bytes_min):
        return TOO_SMALL
    if len_bytes > TEXT_BYTES_MAX:
        return TOO_LARGE
    if _is_table(entry):
        members = <Members *> entry_object(entry)
        if members.table.root.count > FIELDS_MAX or members.table.root.bucket_count == DIRECTORY:
            return TOO_LARGE
        if members.expiry_count > 0:
            return HAS_FIELD_TTLS
    if keyspace.indexer is not None and keyspace.indexer.covers(place, entry):
        return IS_INDEXED
    return IN_USE if _is_in_use(entry) else NO_OBSTACLE


cdef int compressed_encoding(const Entry *entry) noexcept:
    if entry_encoding(entry) == ENCODING_OBJECT:
        return ENCODING_COMPRESSED_OBJECT
    return ENCODING_COMPRESSED_ITEM if has_notes(entry) else ENCODING_COMPRESSED


# --- from a table to its text ------------------------------------------------------------------------------

cdef inline Py_ssize_t _layout_bytes(LayoutHead head) noexcept:
    return <Py_ssize_t> sizeof(LayoutHead) + head.field_count * (1 if head.bucket_count <= NARROW_BUCKETS_MAX else 2)


cdef inline Entry *_field_at(const Segment *segment, uint16_t place) noexcept:
    if segment.bucket_count == 0:
        return word_entry(<uint64_t> segment.line)
    return word_entry(segment.line[place // BUCKET_PLACES].word[place % BUCKET_PLACES])


# Orders names by their length and their last bytes. A tie costs only a little of the ratio.
cdef inline uint64_t _rank(Span name) noexcept:
    cdef uint64_t rank = <uint8_t> name.len_bytes
    cdef Py_ssize_t at
    for at in range(max(name.len_bytes - 5, 0), name.len_bytes):
        rank = rank << 8 | name.at[at]
    return rank


cdef int _compare(const void *first, const void *second) noexcept nogil:
    return -1 if (<const uint64_t *> first)[0] < (<const uint64_t *> second)[0] else 1


cdef void _sort(uint64_t *numbers, uint32_t count) noexcept:
    cdef uint32_t index, at
    cdef uint64_t number
    if count > FEW_FIELDS:
        qsort(numbers, count, sizeof(uint64_t), _compare)
        return
    for index in range(1, count):
        number, at = numbers[index], index
        while at > 0 and numbers[at - 1] > number:
            numbers[at] = numbers[at - 1]
            at -= 1
        numbers[at] = number


# Lists the fields in the order of the text. The low 16 bits of each number are the field's place.
cdef void _order_fields(const Segment *segment, uint64_t *order) noexcept:
    cdef uint32_t bucket, way, index, count = 0
    order[0] = 0  # the only field of a table without buckets
    for bucket in range(segment.bucket_count):
        for way in range(BUCKET_WAYS):
            if (segment.line[bucket].control >> (8 * way)) & 0xFF != 0:
                __builtin_prefetch(word_entry(segment.line[bucket].word[way]))
                order[count] = bucket * BUCKET_PLACES + way
                count += 1
    for index in range(count):
        order[index] |= _rank(entry_key(_field_at(segment, <uint16_t> order[index]))) << 16
    _sort(order, count)


cdef inline uint8_t *_write_element(uint8_t *at, Span text) noexcept:
    cdef Item item = item_of(text)
    return item_write(at, &item)


cdef Span _flatten(const Members *members, Span *layout) noexcept:
    cdef const Segment *segment = &members.table.root
    cdef LayoutHead head = LayoutHead(members.salt, segment.bucket_count, <uint16_t> segment.count)
    cdef uint64_t order[FIELDS_MAX]
    cdef uint8_t *places = &layout_buffer[sizeof(LayoutHead)]
    cdef uint8_t *end = text_buffer
    cdef uint32_t index
    cdef Entry *field
    _order_fields(segment, order)
    memcpy(layout_buffer, &head, sizeof(LayoutHead))
    for index in range(segment.count):
        field = _field_at(segment, <uint16_t> order[index])
        end = _write_element(_write_element(end, entry_key(field)), entry_run(field))
        places[index] = <uint8_t> order[index]
        places[segment.count + index] = <uint8_t> (order[index] >> 8)  # a narrow layout ends before the high bytes
    layout[0] = span_of(layout_buffer, _layout_bytes(head))
    return span_of(text_buffer, end - &text_buffer[0])


cdef Span text_of(const Entry *entry, Span *layout) noexcept:
    layout[0] = span_of(layout_buffer, 0)
    return _flatten(<Members *> entry_object(entry), layout) if _is_table(entry) else _own_text(entry)


# --- and back ----------------------------------------------------------------------------------------------

cdef inline LayoutHead _head_of(const Entry *entry) noexcept:
    cdef LayoutHead head
    memcpy(&head, entry_run(entry).at, sizeof(LayoutHead))
    return head


cdef Span frame_of(const Entry *entry) noexcept:
    cdef Span stored = entry_run(entry)
    cdef Py_ssize_t layout_bytes = _layout_bytes(_head_of(entry)) if entry.kind == TYPE_HASH | ENCODING_COMPRESSED_OBJECT << 4 else 0
    return span_of(stored.at + layout_bytes, stored.len_bytes - layout_bytes)


cdef inline uint32_t _home(uint64_t hash, uint32_t bucket_count) noexcept:
    return <uint32_t> (((hash >> 48) * bucket_count) >> 16)


# As an insertion (table.pyx), but at a given place.
cdef inline void _put_at(Segment *segment, uint32_t place, uint64_t hash, Entry *field) noexcept:
    cdef uint64_t word = hash >> 48 << 48 | entry_bits(field)
    cdef uint32_t passed = _home(hash, segment.bucket_count), bucket = place // BUCKET_PLACES
    segment.count += 1
    if segment.bucket_count == 0:
        segment.line = <Bucket *> word
        return
    segment.line[bucket].word[place % BUCKET_PLACES] = word
    segment.line[bucket].control |= hash_tag(hash) << (8 * (place % BUCKET_PLACES))
    while passed != bucket:
        if segment.line[passed].control >> 56 != 255:
            segment.line[passed].control += 1ULL << 56
        passed = (passed + 1) % segment.bucket_count


# These two return False if memory is short. The table can then still be freed.
cdef bint _restore_buckets(Store *store, Members *members, uint16_t bucket_count) noexcept:
    cdef Segment *segment = &members.table.root
    if bucket_count == 0:
        return True
    segment.line = <Bucket *> heap_take_lines(store.heap, bucket_count)
    if segment.line == NULL:
        return False
    memset(segment.line, 0, bucket_count * sizeof(Bucket))
    segment.bucket_count = bucket_count
    members.table.used_bytes += heap_lines_bytes(segment.line, bucket_count)
    return True


cdef bint _restore_fields(Store *store, Members *members, LayoutHead head, const Entry *entry) noexcept:
    cdef const uint8_t *places = entry_run(entry).at + sizeof(LayoutHead)
    cdef const uint8_t *at = text_buffer
    cdef const uint8_t *end = at + entry_compressed(entry).len_bytes
    cdef HashKey hash_key = salted(store.hash_key, head.salt)
    cdef uint8_t name_digits[24]
    cdef uint8_t value_digits[24]
    cdef uint32_t index, place
    cdef size_t need
    cdef Span name, value
    cdef Entry *field
    cdef Item item
    for index in range(head.field_count):
        at = run_next(at, end, &item)
        name = item_text(&item, name_digits)
        at = run_next(at, end, &item)
        value = item_text(&item, value_digits)
        need = entry_need(ENCODING_FIELD, False, name.len_bytes, value.len_bytes)
        field = <Entry *> heap_take(store.heap, need)
        if field == NULL:
            return False
        entry_write(field, TYPE_HASH, ENCODING_FIELD, name, -1, value.len_bytes)
        memcpy(entry_mutable_bytes(field), value.at, <size_t> value.len_bytes)
        members.table.used_bytes += heap_block_bytes(field, need)
        place = places[index]
        if head.bucket_count > NARROW_BUCKETS_MAX:
            place |= <uint32_t> places[head.field_count + index] << 8
        _put_at(&members.table.root, place, hash_span(&hash_key, name), field)
    return True


cdef Members *restore_table(Store *store, const Entry *entry) noexcept:
    cdef LayoutHead head = _head_of(entry)
    cdef Members *members = members_new(store, TYPE_HASH, sizeof(Members))
    cdef int64_t budget = INT64_MAX
    if members != NULL:
        store.heap.salt_count -= 1  # it has used none up
        members.salt = head.salt
        if _restore_buckets(store, members, head.bucket_count) and _restore_fields(store, members, head, entry):
            members.head.used_bytes += members.table.used_bytes
            return members
        object_free_some(store, &members.head, &budget)
    return NULL


cdef bint has_few_fields(const Entry *entry) noexcept:
    return _head_of(entry).field_count <= FEW_FIELDS and _head_of(entry).bucket_count <= NARROW_BUCKETS_MAX


# A walk takes the fields by their home buckets, and those of one home by their distance from it.
cdef void restore_as_run(Store *store, const Entry *entry, uint8_t *into) noexcept:
    cdef LayoutHead head = _head_of(entry)
    cdef const uint8_t *places = entry_run(entry).at + sizeof(LayoutHead)
    cdef const uint8_t *at = text_buffer
    cdef const uint8_t *end = at + entry_compressed(entry).len_bytes
    cdef HashKey hash_key = salted(store.hash_key, head.salt)
    cdef Span pairs[FEW_FIELDS]
    cdef uint64_t order[FEW_FIELDS]
    cdef uint8_t digits[24]
    cdef uint8_t distance  # it wraps around, as a search does
    cdef uint32_t index, home = 0
    cdef Item name
    cdef Span pair
    for index in range(head.field_count):
        pairs[index] = span_of(at, run_skip(run_skip(at)) - at)
        if head.bucket_count > 1:
            run_next(at, end, &name)
            home = _home(hash_span(&hash_key, item_text(&name, digits)), head.bucket_count)
        distance = <uint8_t> (places[index] - home * BUCKET_PLACES)
        order[index] = home << 16 | distance << 8 | index
        at += pairs[index].len_bytes
    _sort(order, head.field_count)
    for index in range(head.field_count):
        pair = pairs[<uint8_t> order[index]]
        memcpy(into, pair.at, <size_t> pair.len_bytes)
        into += pair.len_bytes
