"""Encodes one value in the RDB format that rdb.pyx describes.

Collections are written element by element, in the plain types that every Redis can read (1, 2, 4 and 5). The reader then chooses
its own encoding. There are three exceptions. An intset is type 11, which every Redis reads too, and much faster.
A hash with expiring fields has no older type than that of Redis 7.4 or Valkey 9. A
stream is type 19 (Redis 7.0), because the older type lacks how many entries a group has read. Unlike the type of 7.2, it lacks a
consumer's last active time (rdb_stream.pyx). Only a stream with idempotency data is type 26 (Redis 8.6).

    24    earliest expiry in ms (8)  count  [expiry - earliest + 1, or 0 for none]  field  value ...       Redis
    22    count  field  value  [expiry in ms (8), or -1 for none] ...                                      Valkey

Source: https://rdb.fnordig.de/file_format.html, and files written by redis-server.
"""

from libc.stdint cimport INT16_MAX, INT32_MAX, int8_t, int16_t, int32_t, uint32_t
from libc.string cimport memcpy

from node.engine.memory.buf cimport buf_append, buf_reserve
from node.engine.data.contents cimport Contents, Element, contents_count, contents_next, contents_open
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.long_copy cimport PIECE_BYTES
from node.engine.memory.entry cimport (
    ENCODING_INT,
    ENCODING_OBJECT,
    TYPE_HASH,
    TYPE_LIST,
    TYPE_SET,
    TYPE_STREAM,
    TYPE_STRING,
    TYPE_ZSET,
    entry_encoding,
    entry_expiry_ms,
    entry_int64,
    entry_key,
    entry_object,
    entry_run,
    entry_string,
    entry_type,
    is_module_type,
)
from node.engine.memory.run cimport count_run_work
from node.engine.structures.intset cimport Intset, intset_at
from node.engine.data.sets cimport set_intset
from node.engine.memory.lzf cimport LZF_PACK_MAX, lzf_pack
from node.engine.structures.members cimport Members
from node.engine.data.rdb_stream cimport write_stream
from node.engine.memory.span cimport int64_to_bytes, span_of, span_to_int64
from node.engine.structures.stream cimport Stream
from node.engine.data.lists cimport ListWalk, list_walk_from, list_walk_next
from node.engine.memory.run cimport RUN_INTEGER, Item
from node.engine.structures.zset cimport Sorted, Walk, sorted_open, walk_begin, walk_next
from node.engine.memory.rdb_length cimport write_length
from node.engine.structures.module_type cimport FIELD_END, ModuleSaver, module_type, new_saver, save_module_id, save_object
from node.engine.structures.object cimport Object

cdef enum:
    KIND_STRING = 0
    KIND_LIST = 1
    KIND_SET = 2
    KIND_HASH = 4
    KIND_ZSET = 5
    KIND_MODULE = 7
    KIND_INTSET = 11
    KIND_STREAM = 19
    KIND_IDEMPOTENT_STREAM = 26
    KIND_VALKEY_HASH = 22
    KIND_EXPIRING_HASH = 24

# A text longer than SHORT_TEXT_BYTES cannot be a 32-bit integer.
cdef enum:
    SHORT_TEXT_BYTES = 11
    PACKED_FROM_BYTES = 21
    PACKED_GAIN_BYTES = 4
    ELEMENTS_PER_STEP = 1000
    BLOB_NUMBERS_MAX = 1 << 20

cdef uint8_t _packed[LZF_PACK_MAX]


# Writes a string without trying the integer encoding.
cdef int _written(Buf *out, Span text, int form) except -1:
    cdef uint8_t mark = 0xC3
    cdef Py_ssize_t packed_bytes
    if form & TEXT_PACKED and PACKED_FROM_BYTES <= text.len_bytes <= LZF_PACK_MAX:
        packed_bytes = lzf_pack(text.at, text.len_bytes, _packed, text.len_bytes - PACKED_GAIN_BYTES)
        if packed_bytes > 0:
            buf_append(out, &mark, 1)
            write_length(out, <uint64_t> packed_bytes)
            write_length(out, <uint64_t> text.len_bytes)
            return buf_append(out, _packed, packed_bytes)
    if form & MAY_HALT and text.len_bytes > PIECE_BYTES:
        write_length(out, <uint64_t> text.len_bytes)
        return _append_long(out, text)
    return _plain(out, text)


cdef int _append_long(Buf *out, Span text) except -1:
    cdef Py_ssize_t at = 0, len_bytes
    while at < text.len_bytes:
        len_bytes = min(text.len_bytes - at, <Py_ssize_t> PIECE_BYTES)
        buf_append(out, text.at + at, len_bytes)
        checkpoint(len_bytes)
        at += len_bytes
    return 0


cdef inline int _plain(Buf *out, Span text) except -1:
    cdef uint8_t short_length = <uint8_t> text.len_bytes
    if text.len_bytes < 1 << 6:
        buf_append(out, &short_length, 1)
    else:
        write_length(out, <uint64_t> text.len_bytes)
    return buf_append(out, text.at, text.len_bytes)


cdef int write_int64(Buf *out, int64_t value) except -1:
    cdef uint8_t form[5]
    cdef uint8_t digits[24]
    cdef int8_t small
    cdef int16_t medium
    cdef int32_t large
    if -128 <= value <= 127:
        small = <int8_t> value
        form[0] = 0xC0
        memcpy(&form[1], &small, 1)
        return buf_append(out, form, 2)
    if -32768 <= value <= 32767:
        medium = <int16_t> value
        form[0] = 0xC1
        memcpy(&form[1], &medium, 2)
        return buf_append(out, form, 3)
    if -2147483648 <= value <= 2147483647:
        large = <int32_t> value
        form[0] = 0xC2
        memcpy(&form[1], &large, 4)
        return buf_append(out, form, 5)
    return _plain(out, span_of(digits, int64_to_bytes(value, digits)))


cdef int write_text(Buf *out, Span text, int form) except -1:
    cdef int64_t number
    if text.len_bytes <= SHORT_TEXT_BYTES and span_to_int64(text, &number):
        return write_int64(out, number)
    return _written(out, text, form)


# Returns a lower bound on the hash's field expiries, or -1 if no field expires.
cdef int64_t _earliest_ms(const Entry *entry) noexcept:
    cdef Members *members
    if entry_type(entry) != TYPE_HASH or entry_encoding(entry) != ENCODING_OBJECT:
        return -1
    members = <Members *> entry_object(entry)
    return members.table.root.next_expiry_ms if members.expiry_count > 0 else -1


cdef bint kind_lapses(int kind) noexcept:
    return kind == KIND_EXPIRING_HASH or kind == KIND_VALKEY_HASH


# A reader holds a whole blob at once, so a huge intset goes member by member.
cdef bint _is_written_as_intset(const Entry *entry, Intset *intset) noexcept:
    return set_intset(<Entry *> entry, intset) and intset.count <= BLOB_NUMBERS_MAX


cdef int value_kind(const Entry *entry, int form) except -1:
    cdef int type = entry_type(entry)
    cdef Intset intset
    if type == TYPE_STRING:
        return KIND_STRING
    if type == TYPE_SET and _is_written_as_intset(entry, &intset):
        return KIND_INTSET
    if type == TYPE_STREAM and (<Stream *> entry_object(entry)).idempotency != NULL:
        return KIND_IDEMPOTENT_STREAM
    return large_kind(type, _earliest_ms(entry), form)


# Writes an expiry relative to the earliest one, so that most take few bytes; 0: none.
cdef int _write_expiry(Buf *out, int64_t expiry_ms, int64_t earliest_ms) except -1:
    return write_length(out, 0 if expiry_ms == -1 else <uint64_t> max(expiry_ms - earliest_ms, <int64_t> 0) + 1)


cdef int large_kind(int type, int64_t earliest_ms, int form) except -1:
    if type == TYPE_LIST:
        return KIND_LIST
    if type == TYPE_SET:
        return KIND_SET
    if type == TYPE_ZSET:
        return KIND_ZSET
    if type == TYPE_STREAM:
        return KIND_STREAM if earliest_ms == -1 else KIND_IDEMPOTENT_STREAM
    if is_module_type(type):
        return KIND_MODULE
    if type != TYPE_HASH:
        raise TypeError(f"an entry of type {type} cannot be written to a snapshot")
    if earliest_ms == -1 or form & FIELDS_FORM == FIELDS_ALONE:
        return KIND_HASH
    return KIND_VALKEY_HASH if form & FIELDS_FORM == FIELDS_VALKEY else KIND_EXPIRING_HASH


cdef int write_large_head(Buf *out, int64_t count, int64_t earliest_ms, int form) except -1:
    if earliest_ms != -1 and form & FIELDS_FORM == FIELDS_REDIS:
        buf_append(out, &earliest_ms, 8)
    return write_length(out, <uint64_t> count)


cdef int write_member(Buf *out, int type, const Entry *member, int64_t earliest_ms, int form) except -1:
    cdef int64_t bits = entry_expiry_ms(member)
    if earliest_ms != -1 and form & FIELDS_FORM == FIELDS_REDIS:
        _write_expiry(out, bits, earliest_ms)
    write_text(out, entry_key(member), form)
    if type == TYPE_HASH:
        write_text(out, entry_run(member), form)
        return buf_append(out, &bits, 8) if earliest_ms != -1 and form & FIELDS_FORM == FIELDS_VALKEY else 0
    if type == TYPE_ZSET:
        bits = entry_int64(member)
        return buf_append(out, &bits, 8)
    return 0


cdef inline int _checkpoint(int form, Py_ssize_t len_bytes) except -1:
    return checkpoint(LOOKUP_WORK + len_bytes) if form & MAY_HALT else 0


cdef int _write_list(Buf *out, const Entry *entry, int form) except -1:
    cdef ListWalk walk
    cdef Item item
    list_walk_from(entry, 0, &walk)
    while list_walk_next(&walk, &item):
        _checkpoint(form, 0 if item.kind == RUN_INTEGER else item.text.len_bytes)
        if item.kind == RUN_INTEGER:
            write_int64(out, item.integer)
        else:
            _written(out, item.text, form)
    return 0


# The blob is the width of a number and their count, four bytes each, and then the numbers.
cdef int _write_intset(Buf *out, const Intset *intset) except -1:
    cdef int64_t lowest = intset_at(intset, 0), highest = intset_at(intset, intset.count - 1)
    cdef int64_t number, largest = max(~lowest, highest)
    cdef uint32_t width = 2 if largest <= INT16_MAX else 4 if largest <= INT32_MAX else 8
    cdef uint32_t count = <uint32_t> intset.count
    cdef Py_ssize_t rank
    write_length(out, 8 + <uint64_t> width * count)
    buf_append(out, &width, 4)
    buf_append(out, &count, 4)

    count_run_work(width * intset.count)

    # Each number is copied whole, and the next one overwrites what is too much.
    buf_reserve(out, width * intset.count + sizeof(int64_t))
    for rank in range(intset.count):
        number = intset_at(intset, rank)
        memcpy(out.data + out.used_bytes + rank * width, &number, sizeof(int64_t))
    out.used_bytes += width * intset.count
    return 0


# Writes the members in order, so that the reader can append to its index without searching.
cdef int _write_sorted_set(Buf *out, const Entry *entry, int form) except -1:
    cdef Sorted zset
    cdef Walk walk
    sorted_open(&zset, entry)
    walk_begin(&walk, &zset, 0, False)
    while walk_next(&walk):
        _checkpoint(form, walk.member.len_bytes)
        write_text(out, walk.member, form)
        buf_append(out, &walk.score, 8)
    return 0


cdef int _save_in_steps(Buf *out, Object *value) except -1:
    cdef ModuleSaver saver = new_saver(value)
    cdef int64_t budget
    try:
        saver.begin()
        while not saver.done and not saver.failed:
            budget = ELEMENTS_PER_STEP
            saver.done = not saver.step(&budget)
            _append_long(out, span_of(saver.out.data, saver.out.used_bytes))
            saver.out.used_bytes = 0
            checkpoint(LOOKUP_WORK * ELEMENTS_PER_STEP)
    finally:
        saver.end()
    if saver.failed:
        raise MemoryError("no memory to save a value")
    return 0


cdef int _write_module_value(Buf *out, const Entry *entry, int form) except -1:
    save_module_id(out, entry_type(entry))
    if entry_encoding(entry) == ENCODING_OBJECT and form & MAY_HALT:
        _save_in_steps(out, <Object *> entry_object(entry))
    elif entry_encoding(entry) == ENCODING_OBJECT:
        save_object(out, <Object *> entry_object(entry))
    else:
        module_type(entry_type(entry)).save_run(entry_run(entry), out)
    return write_length(out, FIELD_END)


cdef int write_value(Buf *out, const Entry *entry, int form) except -1:
    cdef Contents contents
    cdef Element element
    cdef uint8_t scratch[24]
    cdef int type = entry_type(entry)
    cdef int64_t earliest_ms
    cdef Intset intset
    if type == TYPE_STRING:
        if entry_encoding(entry) == ENCODING_INT:
            return write_int64(out, entry_int64(entry))
        return _written(out, entry_string(entry, scratch), form)
    if type == TYPE_STREAM:
        return write_stream(out, <const Stream *> entry_object(entry), form & MAY_HALT != 0)
    if is_module_type(type):
        return _write_module_value(out, entry, form)
    if type == TYPE_SET and _is_written_as_intset(entry, &intset):
        return _write_intset(out, &intset)
    earliest_ms = _earliest_ms(entry)
    write_large_head(out, contents_count(entry), earliest_ms, form)
    if type == TYPE_LIST:
        return _write_list(out, entry, form)
    if type == TYPE_ZSET:
        return _write_sorted_set(out, entry, form)
    contents_open(&contents, entry)
    while contents_next(&contents, &element):
        _checkpoint(form, element.name.len_bytes + (element.value.len_bytes if type == TYPE_HASH else 0))
        if earliest_ms != -1 and form & FIELDS_FORM == FIELDS_REDIS:
            _write_expiry(out, element.expiry_ms, earliest_ms)
        write_text(out, element.name, form)
        if type == TYPE_HASH:
            write_text(out, element.value, form)
            if earliest_ms != -1 and form & FIELDS_FORM == FIELDS_VALKEY:
                buf_append(out, &element.expiry_ms, 8)
    return 0
