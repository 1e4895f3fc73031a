"""Reads RDB values piece by piece.

A value consists of pieces (a count, a field, a score, a packed blob), and only the one incomplete piece is buffered. Reading a
hash of ten million fields thus needs no more buffer than its longest field. The snapshot decoder (rdb.pyx) and RESTORE (dump.pyx)
both use this reader, and both get untrusted input.

    PIECE_COUNT -> PIECE_FIRST -> PIECE_SECOND -> PIECE_FIRST ... -> PIECE_NONE        a hash

Hashes with expiring fields have these types. Redis 7.4 released 24 and 25, after its previews used 22 and 23:

    24    earliest expiry in ms (8)  count  [expiry - earliest + 1, or 0]  field  value ...
    25    earliest expiry in ms (8)  listpack of  field  value  [expiry, or 0] ...
    22    count  [expiry, or 0]  field  value ...                             of a preview, in files below version 80
    23    listpack of  field  value  [expiry, or 0] ...                       of a preview
    22    count  field  value  [expiry in ms (8), or -1] ...                  of Valkey 9, in files from version 80 on

The compact hashes of Redis 8.10 keep their field names in a template, and are loaded as ordinary hashes:

    29    names  listpack of  template id  value ...         30    listpack of  template id  value ...
    31    names  value ...                                   32    template id  value ...
    names:  0  listpack  |  1  count  name ...

Source: https://rdb.fnordig.de/file_format.html, and files written by redis-server.
"""

from libc.math cimport INFINITY
from libc.stdint cimport int8_t, int16_t, int32_t
from libc.stdint cimport uint32_t
from libc.string cimport memcpy

from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint
from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.entry cimport TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_STREAM, TYPE_ZSET
from node.engine.structures.groups cimport (
    NOT_KNOWN,
    StreamPending,
    group_consumer,
    group_consumer_add,
    group_pending,
    pending_add,
    pending_assign,
    pending_consumer,
    stream_group,
    stream_group_add,
)
from node.engine.memory.lzf cimport LZF_GROWTH_MAX, lzf_unpack
from node.engine.memory.pages cimport LARGE_BYTES, begin_spending, end_spending, move_long
from node.engine.memory.value cimport Value, value_bytes
from node.engine.structures.packed cimport (
    PACKED_INTSET,
    PACKED_LISTPACK,
    PACKED_ZIPLIST,
    Packed,
    listpack_next,
    packed_next,
    packed_numbers,
    packed_open,
)
from node.engine.data.rdb_stream cimport read_raw_id, read_stream_node
from node.engine.memory.run cimport RUN_INTEGER, RUN_TEXT, item_of, item_of_double, item_text
from node.engine.memory.span cimport int64_to_bytes, span_bytes, span_of
from node.engine.structures.released cimport next_position, released_name
from node.engine.structures.stream cimport stream_edge
from node.engine.structures.stream_id cimport id_compare, id_of
from node.engine.structures.stream_position cimport entries_up_to
from node.engine.structures.stream_idempotency cimport (
    DURATION_S_MAX,
    RECORDS_MAX,
    Idempotency,
    idempotency_add,
    idempotency_free_some,
    idempotency_new,
)
from node.engine.structures.module_type cimport (
    FIELD_DOUBLE,
    FIELD_END,
    FIELD_FLOAT,
    FIELD_SIGNED,
    FIELD_STRING,
    FIELD_UNSIGNED,
    new_loader,
)

from node.engine.structures.module_types import MODULE_TYPES, VERSION_MASK, module_id_of, module_name

cdef enum:
    KIND_STRING = 0
    KIND_LIST = 1
    KIND_SET = 2
    KIND_ZSET_TEXT = 3
    KIND_HASH = 4
    KIND_ZSET = 5
    KIND_MODULE = 7
    KIND_LIST_ZIPLIST = 10
    KIND_SET_INTSET = 11
    KIND_ZSET_ZIPLIST = 12
    KIND_HASH_ZIPLIST = 13
    KIND_LIST_ZIPLISTS = 14
    KIND_HASH_LISTPACK = 16
    KIND_ZSET_LISTPACK = 17
    KIND_LIST_LISTPACKS = 18
    KIND_STREAM_5 = 15
    KIND_STREAM = 19
    KIND_SET_LISTPACK = 20
    KIND_STREAM_7_2 = 21
    KIND_PREVIEW_HASH = 22
    KIND_PREVIEW_HASH_LISTPACK = 23
    KIND_EXPIRING_HASH = 24
    KIND_EXPIRING_HASH_LISTPACK = 25
    KIND_IDEMPOTENT_STREAM = 26
    KIND_STREAM_8_8 = 27  # 26, and each group ends with the entries that XNACK has released
    KIND_COMPACT_LISTPACK = 29
    KIND_COMPACT_LISTPACK_BY_ID = 30
    KIND_COMPACT = 31
    KIND_COMPACT_BY_ID = 32
    KIND_VALKEY_HASH = 0x122  # type 22 in Valkey's files; this number is internal

cdef enum:
    NODE_PLAIN = 1  # a list node that holds one long item
    NODE_PACKED = 2

cdef enum:
    PACKED_INT8 = 0
    PACKED_INT16 = 1
    PACKED_INT32 = 2
    PACKED_LZF = 3

cdef enum:
    PIECE_BYTES_MAX = 512  # of a piece that has several short elements
    BATCH_ITEMS = 64
    BATCH_MEMBERS_MIN = 6  # for fewer, the builder finds repeats without a table
    BATCH_NUMBERS = 512

cdef uint64_t STRING_BYTES_MAX = 0xFFFFFF00ULL  # what an entry can hold. proto-max-bulk-len may be raised, and limits no stream node
cdef uint64_t UNPACKED_BYTES_MAX = 512 << 20  # lower, because these bytes are allocated without having arrived
cdef Py_ssize_t KEPT_BUFFER_BYTES = 1 << 20  # a larger buffer is freed after use

# type in the file: (our type, the piece it begins with)
cdef dict BEGINNINGS = {
    KIND_LIST: (TYPE_LIST, PIECE_COUNT),
    KIND_SET: (TYPE_SET, PIECE_COUNT),
    KIND_HASH: (TYPE_HASH, PIECE_COUNT),
    KIND_LIST_ZIPLIST: (TYPE_LIST, PIECE_BLOB),
    KIND_LIST_ZIPLISTS: (TYPE_LIST, PIECE_COUNT),
    KIND_LIST_LISTPACKS: (TYPE_LIST, PIECE_COUNT),
    KIND_ZSET_TEXT: (TYPE_ZSET, PIECE_COUNT),
    KIND_ZSET: (TYPE_ZSET, PIECE_COUNT),
    KIND_ZSET_ZIPLIST: (TYPE_ZSET, PIECE_BLOB),
    KIND_ZSET_LISTPACK: (TYPE_ZSET, PIECE_BLOB),
    KIND_SET_INTSET: (TYPE_SET, PIECE_BLOB),
    KIND_HASH_ZIPLIST: (TYPE_HASH, PIECE_BLOB),
    KIND_HASH_LISTPACK: (TYPE_HASH, PIECE_BLOB),
    KIND_SET_LISTPACK: (TYPE_SET, PIECE_BLOB),
    KIND_STREAM_5: (TYPE_STREAM, PIECE_COUNT),
    KIND_STREAM: (TYPE_STREAM, PIECE_COUNT),
    KIND_STREAM_7_2: (TYPE_STREAM, PIECE_COUNT),
    KIND_IDEMPOTENT_STREAM: (TYPE_STREAM, PIECE_COUNT),
    KIND_STREAM_8_8: (TYPE_STREAM, PIECE_COUNT),
    KIND_PREVIEW_HASH: (TYPE_HASH, PIECE_COUNT),
    KIND_PREVIEW_HASH_LISTPACK: (TYPE_HASH, PIECE_BLOB),
    KIND_EXPIRING_HASH: (TYPE_HASH, PIECE_EARLIEST),
    KIND_EXPIRING_HASH_LISTPACK: (TYPE_HASH, PIECE_EARLIEST),
    KIND_VALKEY_HASH: (TYPE_HASH, PIECE_COUNT),
    KIND_COMPACT_LISTPACK: (TYPE_HASH, PIECE_TEMPLATE_FORM),
    KIND_COMPACT_LISTPACK_BY_ID: (TYPE_HASH, PIECE_TEMPLATE_VALUES),
    KIND_COMPACT: (TYPE_HASH, PIECE_TEMPLATE_FORM),
    KIND_COMPACT_BY_ID: (TYPE_HASH, PIECE_TEMPLATE_ID),
}

KIND_NAMES = {
    0: "string",
    1: "list",
    2: "set",
    3: "sorted set",
    4: "hash",
    5: "sorted set",
    6: "module value",
    9: "hash of Redis 2.4",
    10: "list",
    11: "set",
    12: "sorted set",
    13: "hash",
    14: "list",
    15: "stream",
    16: "hash",
    17: "sorted set",
    18: "list",
    19: "stream",
    20: "set",
    21: "stream",
    22: "hash",
    23: "hash",
    24: "hash",
    25: "hash",
    26: "stream",
    27: "stream",
    28: "sparse array of Redis 8.8",
    **dict.fromkeys(range(29, 33), "hash"),
    33: "Roaring bitmap of Redis 8.12",
    **dict.fromkeys((34, 35), "set with expiring members of Redis 8.12"),
    36: "GCRA rate limiter of Redis 8.12",
    # These two are opcodes, which come before the type, also in a DUMP payload.
    0xF1: "key that BLESS of Redis 8.12 protects from eviction",
    0xF3: "key with metadata of a module",
    KIND_VALKEY_HASH: "hash",
    0x117: "path hash of Valkey 9.2",
}

# module id: (our type, the version of its encoding)
cdef dict MODULE_IDS = {
    module_id_of(name, version): (number, version)
    for number, spec in MODULE_TYPES.items()
    for name, version in [*[(spec.name, each) for each in spec.versions], *spec.also_read]
}


class SnapshotError(ValueError):
    """A snapshot cannot be loaded. The message gives the cause and the byte offset."""


class SnapshotOverrun(SnapshotError):
    """Clients have changed more data than a snapshot may keep for its reader. Another one may succeed."""


class UnsupportedData(SnapshotError):
    """A snapshot has a type or opcode that we cannot load, so its server's next one will fail too."""


# Reads a whole string whose length takes one byte, as that of most does. False: another kind is next, and the cursor has not moved.
cdef inline bint _short_string(ValueReader reader, Span *value) noexcept:
    cdef const uint8_t *at = reader._cursor
    if at == reader._end or at[0] >> 6 != 0 or reader._end - at <= at[0]:
        return False

    value.at = at + 1
    value.len_bytes = at[0]
    reader._cursor = at + 1 + at[0]
    return True


# The same, but it also reads an integer, which it leaves without a text.
cdef inline bint _short_item(ValueReader reader, Item *item) noexcept:
    cdef const uint8_t *at = reader._cursor
    cdef int16_t medium
    cdef int32_t large
    if _short_string(reader, &item.text):
        item.kind = RUN_TEXT
        return True
    if at == reader._end or not 0xC0 <= at[0] <= 0xC0 | PACKED_INT32 or reader._end - at <= 1 << (at[0] & 3):
        return False

    item.kind = RUN_INTEGER
    if at[0] & 3 == PACKED_INT8:
        item.integer = <int8_t> at[1]
    elif at[0] & 3 == PACKED_INT16:
        memcpy(&medium, at + 1, 2)
        item.integer = medium
    else:
        memcpy(&large, at + 1, 4)
        item.integer = large
    reader._cursor = at + 1 + (1 << (at[0] & 3))
    return True


# Takes the next elements of a plain collection as one piece, while they are short. False: there was none.
cdef bint _add_short_elements(ValueReader reader) except -1:
    cdef const uint8_t *begin = reader._cursor
    if reader._kind == KIND_LIST:
        _add_short_items(reader)
    elif reader._kind == KIND_SET or reader._kind == KIND_HASH or reader._kind == KIND_ZSET:
        _add_short_members(reader)

    if reader._cursor != begin and reader._left == 0:
        reader._piece = PIECE_NONE
    return reader._cursor != begin


cdef inline int _add_short_items(ValueReader reader) except -1:
    cdef Item items[BATCH_ITEMS]
    cdef Py_ssize_t count = 0, most = <Py_ssize_t> min(reader._left, <uint64_t> BATCH_ITEMS)
    while count < most and _run_item(reader, &items[count]):
        count += 1

    reader._left -= count
    return reader._add_items(items, count)


cdef inline int _add_short_members(ValueReader reader) except -1:
    cdef const uint8_t *begin = reader._cursor
    cdef const uint8_t *taken = begin
    cdef bint tries_batch = reader._left >= BATCH_MEMBERS_MIN
    while reader._left > 0 and taken - begin < PIECE_BYTES_MAX:
        if tries_batch and reader._builder.run_room() > 0:
            tries_batch = _add_member_batch(reader)
        elif _add_short_member(reader):
            reader._left -= 1
        else:
            break
        taken = reader._cursor

    reader._cursor = taken
    return 0


# Offers the builder the next members at once. Those that it does not take stay unread. Returns whether it took a full batch.
cdef bint _add_member_batch(ValueReader reader) except -1:
    cdef Item items[2 * BATCH_ITEMS]
    cdef const uint8_t *ends[BATCH_ITEMS + 1]
    cdef Py_ssize_t count = 0, most = <Py_ssize_t> min(reader._left, <uint64_t> BATCH_ITEMS)
    cdef Py_ssize_t step = 1 if reader._kind == KIND_SET else 2
    ends[0] = reader._cursor
    while count < most and _run_items(reader, &items[count * step]):
        count += 1
        ends[count] = reader._cursor

    count = reader._add_to_run(items, count)
    reader._cursor = ends[count]
    reader._left -= count
    return count == BATCH_ITEMS


# Reads a short member as the one or two items that it has in a run. False: there is none, and the cursor may have moved.
cdef inline bint _run_items(ValueReader reader, Item *items) noexcept:
    cdef double score
    if not _run_item(reader, items):
        return False
    if reader._kind != KIND_ZSET:
        return reader._kind == KIND_SET or _run_item(reader, items + 1)

    if not _short_score(reader, &score):
        return False
    items[1] = item_of_double(score)
    return True


cdef inline bint _run_item(ValueReader reader, Item *item) noexcept:
    if not _short_item(reader, item):
        return False
    if item.kind == RUN_TEXT:
        item[0] = item_of(item.text)
    return True


cdef inline bint _short_score(ValueReader reader, double *score) noexcept:
    if reader._end - reader._cursor < 8:
        return False
    memcpy(score, reader._cursor, 8)
    reader._cursor += 8
    return True


# False: no whole short member is next, and the cursor may have moved.
cdef inline bint _add_short_member(ValueReader reader) except -1:
    cdef uint8_t digits[24]
    cdef uint8_t value_digits[24]
    cdef Item name, value
    cdef double score
    if not _short_item(reader, &name):
        return False

    if reader._kind == KIND_SET:
        reader._add(item_text(&name, digits), span_of(NULL, 0))
    elif reader._kind == KIND_HASH:
        if not _short_item(reader, &value):
            return False
        reader._add(item_text(&name, digits), item_text(&value, value_digits))
    else:
        if not _short_score(reader, &score):
            return False
        reader._add_score(item_text(&name, digits), score)
    return True


cdef int _add_intset(ValueReader reader, Packed *packed) except -1:
    cdef int64_t numbers[BATCH_NUMBERS]
    cdef Py_ssize_t count
    while (count := packed_numbers(packed, numbers, BATCH_NUMBERS)) > 0:
        checkpoint(ITEM_WORK + count * sizeof(int64_t))
        reader._add_numbers(numbers, count)
    return 0


# Adds a list's elements up to the end of the listpack, or up to a damaged one.
cdef int _add_listpack_items(ValueReader reader, Packed *packed) except -1:
    cdef Item items[BATCH_ITEMS]
    cdef Py_ssize_t count = BATCH_ITEMS
    while count == BATCH_ITEMS:
        count = 0
        while count < BATCH_ITEMS and listpack_next(packed, &items[count]) == 1:
            checkpoint(LOOKUP_WORK)
            if items[count].kind == RUN_TEXT:
                items[count] = item_of(items[count].text)
            count += 1
        reader._add_items(items, count)
    return 0


cdef int _put_large_string(ValueReader reader, int database, Key *key, int64_t expire_ms) except -1:
    cdef Value *value = reader.keyspace.new_value(reader._string_value.len_bytes)
    reader._spend(reader._string_value)
    move_long(value_bytes(value), reader._string_value)
    end_spending()

    reader.keyspace.put_own(database, key, value, expire_ms)
    return 0


cdef class ValueReader:
    def __cinit__(self, Keyspace keyspace not None, **_):
        self.keyspace = keyspace
        self._builder = Builder(keyspace)
        self._piece = PIECE_NONE

    def __dealloc__(self):
        buf_free(&self._text)
        buf_free(&self._first)

    cdef object _damage(self, str what):
        return SnapshotError(f"{what} (at byte {self.offset} of the snapshot)")

    cdef object _refusal(self, str name, int kind):
        self._unsupported = f"a {name} (type {kind & 0xFF})"
        return UnsupportedData(str(self._damage(f"{self._unsupported} is not supported")))

    cdef int begin_value(self, int kind) except -1:
        cdef int type
        if kind == KIND_STRING:  # most keys are strings, so skip the dictionary lookup
            self._kind = kind
            self._piece = PIECE_STRING
            return 0
        if self._valkey and kind >= KIND_PREVIEW_HASH:
            kind = KIND_VALKEY_HASH if kind == KIND_PREVIEW_HASH else kind | 0x100
        if kind == KIND_MODULE:
            self._kind = kind
            self._piece = PIECE_MODULE
            return 0
        if kind not in BEGINNINGS:
            raise self._refusal(KIND_NAMES.get(kind, "value of unknown type"), kind)
        type, self._piece = BEGINNINGS[kind]
        self._kind = kind
        self._unowned_count = 0
        self._field_expiry_ms = -1
        self._earliest_ms = 1  # the preview formats store absolute expiry times
        return self._builder.begin(type)

    cdef bint value_piece(self) except -1:
        cdef Span value
        cdef const uint8_t *at
        cdef uint64_t number
        cdef bint special
        cdef double score
        if self._piece == PIECE_FIRST:
            if _add_short_elements(self):
                return True
            if not self._string(&value):
                return False
            if self._kind == KIND_LIST or self._kind == KIND_SET:
                self._add(value, span_of(NULL, 0))
                return self._next_element()
            self._first.used_bytes = 0
            buf_append(&self._first, value.at, value.len_bytes)
            self._piece = PIECE_SCORE if self._kind == KIND_ZSET else PIECE_SCORE_TEXT if self._kind == KIND_ZSET_TEXT else PIECE_SECOND
            return True
        if self._piece == PIECE_SECOND:
            if not self._string(&value):
                return False
            if self._kind == KIND_VALKEY_HASH:
                if not self._fixed(8, &at):
                    return False
                memcpy(&self._field_expiry_ms, at, 8)
                if self._field_expiry_ms < -1:
                    raise self._damage(f"a field's expiry of {self._field_expiry_ms} ms is out of range")
            self._add(span_of(self._first.data, self._first.used_bytes), value)
            return self._next_element()
        if self._piece == PIECE_SCORE:
            if not self._fixed(8, &at):
                return False
            memcpy(&score, at, 8)
            self._add_score(span_of(self._first.data, self._first.used_bytes), score)
            return self._next_element()
        if self._piece == PIECE_SCORE_TEXT:
            if not self._fixed(1, &at):
                return False
            number = at[0]
            score = -INFINITY if number == 255 else INFINITY
            if number < 253:
                if not self._fixed(<Py_ssize_t> number, &at):
                    return False
                score = self._score_of(span_of(at, <Py_ssize_t> number))
            elif number == 253:
                raise self._damage("a score that is no number")
            self._add_score(span_of(self._first.data, self._first.used_bytes), score)
            return self._next_element()
        if self._piece == PIECE_STRING:
            if not self._string(&self._string_value):
                return False
            self._piece = PIECE_NONE
            return True
        if self._piece >= PIECE_STREAM_NODE:
            return self._stream_piece()
        if self._piece >= PIECE_TEMPLATE_FORM:
            return self._template_piece()
        if self._piece == PIECE_COUNT:
            if not self._plain_length(&self._left):
                return False
            # The count is a stranger's, so it is believed only as far as the bytes have arrived.
            self._builder.expected = <int64_t> min(self._left, <uint64_t> (self._end - self._cursor) // 2)
            self._left += 1
            return self._next_element()
        if self._piece in (PIECE_MODULE, PIECE_MODULE_FIELD):
            return self._module_piece()
        if self._piece == PIECE_EARLIEST:
            if not self._fixed(8, &at):
                return False
            memcpy(&self._earliest_ms, at, 8)
            if self._earliest_ms < 0:
                raise self._damage(f"a field's expiry of {self._earliest_ms} ms is out of range")
            self._piece = PIECE_COUNT if self._kind == KIND_EXPIRING_HASH else PIECE_BLOB
            return True
        if self._piece == PIECE_EXPIRY:
            if not self._plain_length(&number):
                return False
            if number > <uint64_t> (0x7FFFFFFFFFFFFFFF - self._earliest_ms) + 1:
                raise self._damage(f"a field's expiry of {number} ms after {self._earliest_ms} is out of range")
            self._field_expiry_ms = -1 if number == 0 else self._earliest_ms + <int64_t> (number - 1)
            self._piece = PIECE_FIRST
            return True
        if self._piece == PIECE_CONTAINER:
            if not self._length(&number, &special):
                return False
            if special or (number != NODE_PLAIN and number != NODE_PACKED):
                raise self._damage(f"a list's node of unknown kind {number}")
            self._container = <int> number
            self._piece = PIECE_NODE
            return True
        # A whole collection, or a node of a list.
        if not self._string(&value):
            return False
        if self._piece == PIECE_NODE:
            if self._container == NODE_PLAIN:
                self._add(value, span_of(NULL, 0))
            else:
                self._blob(value)
            return self._next_element()
        self._blob(value)
        self._piece = PIECE_NONE
        return True

    cdef void _spend(self, Span text) noexcept:
        if text.at == self._text.data:
            begin_spending(text)

    # Advances to the next element. Always returns 1, so that callers can return its result.
    cdef int _next_element(self) except -1:
        self._left -= 1
        if self._builder.type == TYPE_STREAM:
            self._piece = PIECE_STREAM_TAIL if self._left == 0 else PIECE_STREAM_NODE
        elif self._left == 0:
            self._piece = PIECE_NONE
        elif self._kind == KIND_EXPIRING_HASH or self._kind == KIND_PREVIEW_HASH:
            self._piece = PIECE_EXPIRY
        elif self._kind == KIND_LIST_LISTPACKS:
            self._piece = PIECE_CONTAINER
        elif self._kind == KIND_LIST_ZIPLISTS:
            self._container = NODE_PACKED
            self._piece = PIECE_NODE
        else:
            self._piece = PIECE_FIRST
        return 1

    # --- compact hashes --------------------------------------------------------------------------------------

    cdef bint _template_piece(self) except -1:
        cdef uint64_t number = 1
        cdef Span text
        cdef bytes name, value
        cdef Piece values_piece = PIECE_TEMPLATE_VALUE if self._kind == KIND_COMPACT else PIECE_TEMPLATE_VALUES
        if self._piece == PIECE_TEMPLATE_FORM:
            if not self._plain_length(&number) or (number == 1 and not self._plain_length(&self._left)):
                return False
            if number > 1 or (number == 1 and self._left == 0):
                raise self._damage("the field names of a compact hash have an unknown form")
            self._names = []
            self._piece = PIECE_TEMPLATE_NAME if number == 1 else PIECE_TEMPLATE_NAMES
        elif self._piece == PIECE_TEMPLATE_ID:
            if not self._plain_length(&number):
                return False
            self._use_template(number)
            self._piece = PIECE_TEMPLATE_VALUE
        elif not self._string(&text):
            return False
        elif self._piece == PIECE_TEMPLATE_NAMES:
            self._names, self._piece = self._texts(text), values_piece
        elif self._piece == PIECE_TEMPLATE_NAME:
            self._names.append(span_bytes(text))
            self._piece = values_piece if <uint64_t> len(self._names) == self._left else PIECE_TEMPLATE_NAME
        elif self._piece == PIECE_TEMPLATE_VALUE:
            name = self._names[self._builder.count]
            self._add(span_of(<const char *> name, len(name)), text)
            self._piece = PIECE_NONE if self._builder.count == len(self._names) else PIECE_TEMPLATE_VALUE
        else:
            first, *values = self._texts(text)
            if self._kind == KIND_COMPACT_LISTPACK_BY_ID:
                self._use_template(int(first) if first.isdigit() and len(first) < 20 else 0xFFFFFFFFFFFFFFFF)
            if len(values) != len(self._names):
                raise self._damage(f"a compact hash has {len(self._names)} fields and {len(values)} values")
            for name, value in zip(self._names, values):
                checkpoint(LOOKUP_WORK)
                self._add(span_of(<const char *> name, len(name)), span_of(<const char *> value, len(value)))
            self._piece = PIECE_NONE
        return True

    cdef int _use_template(self, uint64_t number) except -1:
        self._names = (self._templates or {}).get(number)
        if not self._names:
            raise self._damage(f"a compact hash names the unknown template {number}")
        return 0

    # Returns the elements of a listpack, which must not be empty.
    cdef list _texts(self, Span listpack):
        cdef Packed packed
        cdef Item item
        cdef uint8_t scratch[24]
        cdef int got = packed_next(&packed, &item) if packed_open(&packed, PACKED_LISTPACK, listpack) else -1
        cdef list texts = []
        while got == 1:
            checkpoint(LOOKUP_WORK)
            texts.append(span_bytes(item_text(&item, scratch)))
            got = packed_next(&packed, &item)
        if got == -1 or not texts:
            raise self._damage(f"a packed hash of {listpack.len_bytes} bytes is damaged")
        return texts

    # --- streams ---------------------------------------------------------------------------------------------

    cdef bint _raw_id(self, StreamId *id) noexcept:
        cdef const uint8_t *at
        if not self._fixed(16, &at):
            return False
        id[0] = read_raw_id(at)
        return True

    cdef bint _id(self, StreamId *id) except -1:
        return self._plain_length(&id.ms) and self._plain_length(&id.seq)

    cdef bint _stream_piece(self) except -1:
        cdef Stream *stream = <Stream *> self._builder.object
        cdef StreamId id
        cdef Span value
        cdef const uint8_t *at
        cdef int64_t delivered_ms
        cdef uint64_t times
        cdef StreamPending *pending
        if self._piece == PIECE_STREAM_NODE:
            if not self._string(&value):
                return False
            if value.len_bytes != 16:
                raise self._damage(f"a stream's node whose id has {value.len_bytes} bytes")
            id = read_raw_id(value.at)
            if not self._string(&value):
                return False
            if not read_stream_node(
                self.keyspace.store.heap,
                stream,
                id,
                value,
                self.keyspace.limits.stream_chunk_bytes,
                self.keyspace.limits.stream_chunk_entries,
            ):
                raise self._damage(f"a stream's node of {value.len_bytes} bytes is damaged")
            return self._next_element()
        if self._piece >= PIECE_IDEMPOTENCY:
            return self._idempotency_piece(stream)
        if self._piece == PIECE_STREAM_TAIL:
            return self._tail(stream)
        if self._piece == PIECE_GROUP:
            return self._begin_group(stream)
        if self._piece == PIECE_PENDING:
            if not self._raw_id(&id) or not self._fixed(8, &at):
                return False
            memcpy(&delivered_ms, at, 8)
            if not self._plain_length(&times):
                return False
            if group_pending(self._group, id) != NULL:
                raise self._damage(f"entry {id.ms}-{id.seq} is pending twice in a group")
            pending_add(self.keyspace.store.heap, stream, self._group, NULL, id, delivered_ms, <int64_t> times)
            self._unowned_count += 1
            self._left -= 1
            self._piece = PIECE_PENDING if self._left > 0 else PIECE_CONSUMERS
            return True
        if self._piece == PIECE_CONSUMERS:
            if not self._plain_length(&self._consumers_left):
                return False
            return self._next_consumer()
        if self._piece == PIECE_CONSUMER:
            return self._begin_consumer(stream)
        if self._piece == PIECE_RELEASED:
            if not self._plain_length(&self._left):
                return False
            if self._left == 0:
                return self._next_group()
            # Our pending entries always have a consumer, so use one with an empty name. Redis's XPENDING shows the same.
            self._consumer = group_consumer(self._group, released_name())
            if self._consumer == NULL:
                self._consumer = group_consumer_add(self.keyspace.store.heap, stream, self._group, released_name(), 0)
            self._piece = PIECE_RELEASED_ID
            return True
        # PIECE_CONSUMER_PENDING or PIECE_RELEASED_ID
        if not self._raw_id(&id):
            return False
        pending = group_pending(self._group, id)
        if pending == NULL or pending_consumer(pending) != NULL:
            raise self._damage(f"entry {id.ms}-{id.seq} is a consumer's and not its group's, or two consumers'")
        if self._piece == PIECE_RELEASED_ID:
            pending.delivered_ms = next_position(self._consumer)
        pending_assign(self.keyspace.store.heap, stream, self._group, pending, self._consumer)
        self._unowned_count -= 1
        self._left -= 1
        if self._left > 0:
            return True
        return self._next_group() if self._piece == PIECE_RELEASED_ID else self._next_consumer()

    cdef bint _tail(self, Stream *stream) except -1:
        cdef uint64_t length, added
        cdef StreamId last, first, deleted
        if not self._plain_length(&length) or not self._id(&last):
            return False
        deleted = id_of(0, 0)
        added = length
        if self._kind != KIND_STREAM_5 and not (
            self._id(&first) and self._id(&deleted) and self._plain_length(&added)
        ):
            return False
        if not self._plain_length(&self._groups_left):
            return False
        if length != <uint64_t> stream.length or id_compare(last, stream.last_id) < 0:
            raise self._damage(f"a stream of {length} entries up to {last.ms}-{last.seq} holds {stream.length}")
        stream.last_id = last
        stream.first_id = stream_edge(stream, True)
        stream.deleted_id = deleted
        stream.added = added
        self._builder.count = 1  # an empty stream is still a key
        return self._next_group()

    cdef int _next_group(self) except -1:
        if self._unowned_count:
            raise self._damage(f"{self._unowned_count} pending entries of a group are no consumer's")
        if self._groups_left == 0:
            self._piece = PIECE_IDEMPOTENCY if self._kind >= KIND_IDEMPOTENT_STREAM else PIECE_NONE
        else:
            self._groups_left -= 1
            self._piece = PIECE_GROUP
        return 1

    cdef bint _begin_group(self, Stream *stream) except -1:
        cdef Span name
        cdef StreamId last
        cdef uint64_t entries_read = <uint64_t> NOT_KNOWN
        if not self._string(&name):
            return False
        if not self._id(&last) or (self._kind != KIND_STREAM_5 and not self._plain_length(&entries_read)):
            return False
        if not self._plain_length(&self._left):
            return False
        if <int64_t> entries_read < NOT_KNOWN:  # Redis accepts such a value, but no command could replicate it
            entries_read = <uint64_t> NOT_KNOWN
        if self._kind == KIND_STREAM_5:
            entries_read = <uint64_t> entries_up_to(stream, last)
        if stream_group(stream, name) != NULL:
            raise self._damage(f"group {span_bytes(name)[:40]!r} is twice in a stream")
        self._group = stream_group_add(self.keyspace.store.heap, stream, name, last, <int64_t> entries_read)
        self._piece = PIECE_PENDING if self._left > 0 else PIECE_CONSUMERS
        return True

    cdef int _next_consumer(self) except -1:
        if self._consumers_left > 0:
            self._consumers_left -= 1
            self._piece = PIECE_CONSUMER
            return 1
        if self._kind == KIND_STREAM_8_8:
            self._piece = PIECE_RELEASED
            return 1
        return self._next_group()

    cdef bint _begin_consumer(self, Stream *stream) except -1:
        cdef Span name
        cdef const uint8_t *at
        cdef int64_t seen_ms, active_ms
        if not self._string(&name):
            return False
        if not self._fixed(8, &at):
            return False
        memcpy(&seen_ms, at, 8)
        active_ms = seen_ms
        if self._kind >= KIND_STREAM_7_2:
            if not self._fixed(8, &at):
                return False
            memcpy(&active_ms, at, 8)
        if not self._plain_length(&self._left):
            return False
        if group_consumer(self._group, name) != NULL:
            raise self._damage(f"consumer {span_bytes(name)[:40]!r} is twice in a group")
        self._consumer = group_consumer_add(self.keyspace.store.heap, stream, self._group, name, seen_ms)
        self._consumer.seen_ms = seen_ms
        self._consumer.active_ms = active_ms
        if self._left == 0:
            return self._next_consumer()
        self._piece = PIECE_CONSUMER_PENDING
        return True

    cdef bint _idempotency_piece(self, Stream *stream) except -1:
        cdef uint64_t duration_s, records_max
        cdef Span text
        cdef StreamId id
        if self._piece == PIECE_IDEMPOTENCY:
            if not (
                self._plain_length(&duration_s) and self._plain_length(&records_max) and self._plain_length(&self._producers_left)
            ):
                return False
            if not (1 <= duration_s <= DURATION_S_MAX and 1 <= records_max <= RECORDS_MAX):
                raise self._damage(f"a stream's IDMP-DURATION {duration_s} or IDMP-MAXSIZE {records_max} is out of range")
            stream.idempotency = idempotency_new(
                self.keyspace.store.heap, &stream.head, <int64_t> duration_s, <int64_t> records_max
            )
            self._left = 0
        elif self._piece == PIECE_PRODUCER:
            if not self._string(&text) or not self._plain_length(&self._left):
                return False
            self._first.used_bytes = 0
            buf_append(&self._first, text.at, text.len_bytes)
            self._producers_left -= 1
        elif self._piece == PIECE_IDEMPOTENT_ID:
            if not self._string(&text) or not self._id(&id):
                return False
            idempotency_add(
                stream.idempotency,
                span_of(self._first.data, self._first.used_bytes),
                text,
                <uint32_t> self.keyspace.locate(text).hash,
                id,
            )
            self._left -= 1
        else:
            return self._end_idempotency(stream)
        if self._left > 0:
            self._piece = PIECE_IDEMPOTENT_ID
        else:
            self._piece = PIECE_PRODUCER if self._producers_left > 0 else PIECE_IDEMPOTENCY_COUNTS
        return True

    cdef bint _end_idempotency(self, Stream *stream) except -1:
        cdef Idempotency *state = stream.idempotency
        cdef int64_t budget = 1
        if not self._plain_length(&state.info.added) or not self._plain_length(&state.info.duplicates):
            return False
        # Redis 8.6 writes every stream as type 26. One that never used idempotency stays readable for older servers.
        if (
            state.info.added == 0
            and state.record_count == 0
            and state.info.duration_s == self.keyspace.limits.idempotency_duration_s
            and state.info.records_max == self.keyspace.limits.idempotency_records
        ):
            idempotency_free_some(state, &budget)
            stream.idempotency = NULL
        self._piece = PIECE_NONE
        return True

    # --- module types ----------------------------------------------------------------------------------------

    cdef bint _module_piece(self) except -1:
        cdef ModuleField field
        cdef uint64_t module_id
        if self._piece == PIECE_MODULE:
            if not self._plain_length(&module_id):
                return False
            if module_id not in MODULE_IDS:
                raise self._refusal(
                    f"value of the module type {module_name(module_id)} in version {module_id & VERSION_MASK}", KIND_MODULE
                )
            number, version = MODULE_IDS[module_id]
            self._builder.begin(number)
            self._builder.loader = new_loader(&self.keyspace.store, number, version)
            self._piece = PIECE_MODULE_FIELD
            return True
        if not self._module_field(&field):
            return False
        if field.text.len_bytes >= LARGE_BYTES:
            self._spend(field.text)
        try:
            if field.kind == FIELD_END:
                self._builder.loader.finish()
                self._piece = PIECE_NONE
            else:
                self._builder.loader.take(&field)
        except ValueError as reason:
            raise self._damage(f"a value of the module type {MODULE_TYPES[self._builder.type].name} is invalid: {reason}") from None
        finally:
            end_spending()
        return True

    cdef bint _module_field(self, ModuleField *field) except -1:
        cdef const uint8_t *at
        cdef uint64_t kind
        cdef float single
        if not self._plain_length(&kind):
            return False
        if kind > FIELD_STRING:
            raise self._damage(f"data of a module with a value of unknown kind {kind}")
        field[0] = ModuleField(<int> FIELD_UNSIGNED if kind == FIELD_SIGNED else <int> kind, 0, 0, span_of(NULL, 0))
        if field.kind == FIELD_UNSIGNED:
            return self._plain_length(&field.number)
        if field.kind == FIELD_STRING:
            return self._string(&field.text)
        if field.kind == FIELD_FLOAT:
            if not self._fixed(4, &at):
                return False
            memcpy(&single, at, 4)
            field.real = single
        elif field.kind == FIELD_DOUBLE:
            if not self._fixed(8, &at):
                return False
            memcpy(&field.real, at, 8)
        return True

    # --- packed collections ----------------------------------------------------------------------------------

    cdef int _blob(self, Span blob) except -1:
        cdef Packed packed
        cdef Item item
        cdef Item other
        cdef Item expiry
        cdef uint8_t scratch[24]
        cdef uint8_t other_scratch[24]
        cdef int form = PACKED_LISTPACK
        cdef int got
        cdef double score
        if self._kind == KIND_SET_INTSET:
            form = PACKED_INTSET
        elif self._kind in (KIND_LIST_ZIPLIST, KIND_ZSET_ZIPLIST, KIND_HASH_ZIPLIST, KIND_LIST_ZIPLISTS):
            form = PACKED_ZIPLIST
        if not packed_open(&packed, form, blob):
            raise self._damage(f"a packed {KIND_NAMES[self._kind]} of {blob.len_bytes} bytes is damaged")
        if form == PACKED_INTSET:
            return _add_intset(self, &packed)
        if form == PACKED_LISTPACK and self._builder.type == TYPE_LIST:
            _add_listpack_items(self, &packed)

        while True:
            checkpoint(LOOKUP_WORK)
            got = packed_next(&packed, &item)
            if got == 0:
                return 0
            if got == 1 and self._builder.type in (TYPE_HASH, TYPE_ZSET):
                got = packed_next(&packed, &other)
                if got == 1 and self._kind in (KIND_PREVIEW_HASH_LISTPACK, KIND_EXPIRING_HASH_LISTPACK):
                    got = packed_next(&packed, &expiry)
                    if got == 1 and (expiry.kind != RUN_INTEGER or expiry.integer < 0):
                        got = -1
                    self._field_expiry_ms = expiry.integer if got == 1 and expiry.integer > 0 else -1
                if got == 0:
                    got = -1
            if got == -1:
                raise self._damage(f"a packed {KIND_NAMES[self._kind]} of {blob.len_bytes} bytes is damaged")
            if self._builder.type == TYPE_ZSET:
                score = <double> other.integer if other.kind == RUN_INTEGER else self._score_of(other.text)
                self._add_score(item_text(&item, scratch), score)
            elif self._builder.type == TYPE_HASH:
                self._add(item_text(&item, scratch), item_text(&other, other_scratch))
            else:
                self._add(item_text(&item, scratch), span_of(NULL, 0))

    cdef double _score_of(self, Span text) except? -1:
        cdef double score
        try:
            score = float(span_bytes(text))
        except ValueError:
            raise self._damage(f"{span_bytes(text)[:40]!r} is no score") from None
        return score

    cdef int _add(self, Span name, Span value) except -1:
        cdef bint fresh
        if self._builder.type == TYPE_HASH:
            fresh = self._builder.add_field(name, value, self._field_expiry_ms)
        elif self._builder.type == TYPE_SET:
            fresh = self._builder.add_member(name)
        else:
            fresh = self._builder.add_item(name)
        if not fresh:
            raise self._damage(f"{span_bytes(name)[:40]!r} is twice in a {KIND_NAMES[self._kind]}")
        return 0

    cdef int _add_items(self, const Item *items, Py_ssize_t count) except -1:
        return self._builder.add_items(items, count)

    cdef int _add_numbers(self, const int64_t *members, Py_ssize_t count) except -1:
        cdef Py_ssize_t added = self._builder.add_numbers(members, count)
        if added < count:
            raise self._damage(f"{members[added]} is twice in a set")
        return 0

    cdef Py_ssize_t _add_to_run(self, const Item *items, Py_ssize_t count) except -1:
        return self._builder.add_to_run(items, count)

    cdef int _add_score(self, Span member, double score) except -1:
        if score != score:
            raise self._damage("a score that is no number")
        if not self._builder.add_scored(member, score):
            raise self._damage(f"{span_bytes(member)[:40]!r} is twice in a {KIND_NAMES[self._kind]}")
        return 0

    cdef bint put_value(self, int database, Key *key, int64_t expire_ms) except -1:
        if self._kind != KIND_STRING:
            return self._builder.finish(database, key, expire_ms)

        if self._string_value.len_bytes < LARGE_BYTES:
            self.keyspace.put_string(database, key, self._string_value, expire_ms)
        else:
            _put_large_string(self, database, key, expire_ms)
        return True

    # --- primitives: they move _cursor, and return 0 (leaving it anywhere) when bytes are missing --------------
    cdef bint _fixed(self, Py_ssize_t want_bytes, const uint8_t **at) noexcept:
        if self._end - self._cursor < want_bytes:
            return False
        at[0] = self._cursor
        self._cursor += want_bytes
        return True

    cdef bint _length(self, uint64_t *value, bint *special) except -1:
        cdef const uint8_t *at
        cdef const uint8_t *more
        cdef uint8_t form
        cdef int index
        cdef int width = 0
        special[0] = False
        if not self._fixed(1, &at):
            return False
        form = at[0] >> 6
        value[0] = at[0] & 0x3F
        if form == 0:
            return True
        if form == 3:
            special[0] = True
            return True
        if form == 1:
            width = 1
        elif at[0] == 0x80:
            width = 4
            value[0] = 0
        elif at[0] == 0x81:
            width = 8
            value[0] = 0
        else:
            raise self._damage(f"{at[0]:#x} does not begin a length")
        if not self._fixed(width, &more):
            return False
        for index in range(width):
            value[0] = (value[0] << 8) | more[index]
        return True

    cdef bint _plain_length(self, uint64_t *value) except -1:
        cdef bint special
        if not self._length(value, &special):
            return False
        if special:
            raise self._damage("a packed string stands where a number belongs")
        return True

    # The span is valid until the next piece is read or more bytes are fed.
    cdef bint _string(self, Span *value) except -1:
        cdef const uint8_t *at
        cdef uint64_t length
        cdef bint special
        if _short_string(self, value):
            return True
        if not self._length(&length, &special):
            return False
        if special:
            return self._packed(<int> length, value)
        if length > STRING_BYTES_MAX:
            raise self._damage(f"a string of {length} bytes is longer than {STRING_BYTES_MAX}")
        if not self._fixed(<Py_ssize_t> length, &at):
            return False
        value[0] = span_of(at, <Py_ssize_t> length)
        return True

    cdef bint _packed(self, int form, Span *value) except -1:
        cdef const uint8_t *at
        cdef int8_t small
        cdef int16_t medium
        cdef int32_t large
        cdef int64_t number
        cdef uint64_t packed_bytes
        cdef uint64_t plain_bytes
        if form == PACKED_LZF:
            if not self._plain_length(&packed_bytes) or not self._plain_length(&plain_bytes):
                return False
            if packed_bytes > UNPACKED_BYTES_MAX or plain_bytes > UNPACKED_BYTES_MAX:
                raise self._damage(
                    f"a string of {plain_bytes} bytes (packed {packed_bytes}) is longer than {UNPACKED_BYTES_MAX}"
                )
            if plain_bytes > packed_bytes * LZF_GROWTH_MAX:
                raise self._damage(f"{packed_bytes} bytes of LZF cannot become {plain_bytes}")
            if not self._fixed(<Py_ssize_t> packed_bytes, &at):
                return False
            if self._text.cap_bytes > KEPT_BUFFER_BYTES:
                buf_free(&self._text)
            self._text.used_bytes = 0
            buf_reserve(&self._text, <Py_ssize_t> plain_bytes)
            if not lzf_unpack(at, <Py_ssize_t> packed_bytes, self._text.data, <Py_ssize_t> plain_bytes):
                raise self._damage(f"a packed string of {plain_bytes} bytes is damaged")
            value[0] = span_of(self._text.data, <Py_ssize_t> plain_bytes)
            return True
        if form == PACKED_INT8:
            if not self._fixed(1, &at):
                return False
            memcpy(&small, at, 1)
            number = small
        elif form == PACKED_INT16:
            if not self._fixed(2, &at):
                return False
            memcpy(&medium, at, 2)
            number = medium
        elif form == PACKED_INT32:
            if not self._fixed(4, &at):
                return False
            memcpy(&large, at, 4)
            number = large
        else:
            raise self._damage(f"{0xC0 | form:#x} does not begin a string")
        self._text.used_bytes = 0
        buf_reserve(&self._text, 24)
        value[0] = span_of(self._text.data, int64_to_bytes(number, self._text.data))
        return True
