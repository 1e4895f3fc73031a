"""Copies the entries of a node's snapshot under the names that clients use, so that those of several shards can form one file.

It must fit beside a full cache in a small container. So values pass through in pieces: only one element, a stream's consumers
or the value of a module type is ever in memory. The snapshot's checksum is what finds damage.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.data.keyspace cimport EXPIRY_NONE
from node.engine.data.rdb cimport EXPECT_AUX_VALUE, EXPECT_KEY, EXPECT_OPCODE, EXPECT_VALUE, Decoder, Expecting
from node.engine.data.rdb_values cimport (
    PIECE_CONSUMER_PENDING,
    PIECE_CONSUMERS,
    PIECE_NONE,
    PIECE_PENDING,
    PIECE_RELEASED_ID,
    PIECE_STREAM_NODE,
    PIECE_STREAM_TAIL,
    PIECE_STRING,
)
from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_drop_front, buf_free
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.rdb_length cimport write_length
from node.engine.memory.run cimport Item
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of
from node.engine.structures.stream cimport Stream
from node.engine.structures.stream_id cimport StreamId
from node.engine.structures.tags cimport TAG_META_GONE, TAG_META_STALE, TagMetadata, tag_meta_bytes, tag_meta_read, tag_meta_state

cdef enum:
    KIND_STREAM_5 = 15  # has no counters after its last id
    PACKED_LZF = 3
    NO_DATABASE = -1


cdef int _write_text(Buf *out, Span text) except -1:
    write_length(out, <uint64_t> text.len_bytes)
    return buf_append_span(out, text)


def encode_text(bytes text not None):
    cdef Buf out
    out.data, out.used_bytes, out.cap_bytes = NULL, 0, 0
    try:
        write_length(&out, <uint64_t> len(text))
        return span_bytes(span_of(out.data, out.used_bytes)) + text
    finally:
        buf_free(&out)


cdef class EntryCopier(Decoder):
    cdef public frozenset only_prefixed
    cdef readonly bint is_inside_entry
    cdef readonly bint has_head
    cdef readonly set moving_slots
    cdef Buf _out  # owned
    cdef Py_ssize_t _whole_bytes  # of `_out`, up to the end of the last complete entry
    cdef int _selected  # the database at the end of `_out`
    cdef bytes _resume  # selects the database of an entry that was left over from the last `take`
    cdef bytes _notes  # the next entry's memcached metadata, encoded; or None
    cdef bint _copies  # the current entry
    cdef uint8_t _type_byte  # of the current entry
    cdef uint64_t _string_left_bytes

    def __cinit__(self):
        self.only_prefixed = frozenset()
        self.moving_slots = set()
        self._selected = NO_DATABASE
        self._resume = b""

    def __dealloc__(self):
        buf_free(&self._out)

    def take(self):
        cdef Py_ssize_t taken_bytes = self._whole_bytes or self._out.used_bytes
        if taken_bytes == 0:
            return b""
        taken = self._resume + PyBytes_FromStringAndSize(<const char *> self._out.data, taken_bytes)
        buf_drop_front(&self._out, taken_bytes)
        self.is_inside_entry = self._whole_bytes == 0
        self._whole_bytes = 0

        # Another shard's entries may come next, and select another database.
        self._resume = b"" if self.is_inside_entry else b"\xfe\x80" + int(self._selected).to_bytes(4, "big")
        return taken

    cdef bint _step(self) except -1:
        cdef Expecting piece = self._expecting
        if not Decoder._step(self):
            return False

        if piece == EXPECT_KEY:
            self._begin_entry()
        elif piece == EXPECT_VALUE and self._copies:
            buf_append(&self._out, self._at, self._cursor - self._at)
            if self._expecting == EXPECT_OPCODE:
                self._whole_bytes = self._out.used_bytes
        elif piece == EXPECT_AUX_VALUE and span_is(span_of(self._key.data, self._key.used_bytes), b"MEMCACHED"):
            self._notes = b"\xfa\x09memcached" + span_bytes(span_of(self._at, self._cursor - self._at))
        elif piece == EXPECT_OPCODE and self._expecting == EXPECT_KEY:
            self._type_byte = self._at[0]
        return True

    cdef int _begin_entry(self) except -1:
        cdef Span name
        cdef int number
        cdef int database = self._place(&name, &number)
        self.has_head = True
        self._copies = self._is_reachable(name) and self._settle_tags()
        if not self._copies:
            return 0

        self.key_count += 1
        if database != self._selected:
            buf_append(&self._out, b"\xfe", 1)
            write_length(&self._out, <uint64_t> database)
            self._selected = database
        if self._notes is not None:
            buf_append(&self._out, <const char *> self._notes, len(self._notes))
        if self._tag_meta is not None:
            buf_append(&self._out, b"\xfa\x05label", 7)
            _write_text(&self._out, span_of(<const char *> self._tag_meta, len(self._tag_meta)))
        if self._expire_ms != EXPIRY_NONE:
            buf_append(&self._out, b"\xfc", 1)
            buf_append(&self._out, &self._expire_ms, 8)
        buf_append(&self._out, &self._type_byte, 1)
        return _write_text(&self._out, name)

    # A key that no client can reach might have the name of another one, and Redis refuses a file that has a key twice.
    cdef bint _is_reachable(self, Span name) except -1:
        if self._in_hidden:
            self.moving_slots.add(slot_of_span(name))
            return False
        if self._chooses(span_of(self._key.data, self._key.used_bytes)) and (
            name.len_bytes != self._key.used_bytes or self.database not in self.only_prefixed
        ):
            return True
        self.unwanted_count += 1
        return False

    # Applies the snapshot's invalidations to the entry, because Redis knows none. Returns 0 if the key is gone.
    cdef bint _settle_tags(self) except -1:
        cdef TagMetadata tag_meta
        if self._tag_meta is None or not tag_meta_read(span_of(<const char *> self._tag_meta, len(self._tag_meta)), &tag_meta):
            return True
        cdef int state = tag_meta_state(&self.keyspace.tags, &tag_meta, 0)
        if state == TAG_META_STALE:
            tag_meta.fresh_until_ms = 0
            self._tag_meta = span_bytes(tag_meta_bytes(&tag_meta))
        return state != TAG_META_GONE

    cdef int _store(self) except -1:
        self._builder.drop()
        self._notes = self._tag_meta = None
        self.other_count += 1  # makes the decoder free large values
        return 0

    cdef bint value_piece(self) except -1:
        cdef Span text
        if self._piece == PIECE_STRING:
            return self._pass_string()
        if self._piece == PIECE_STREAM_NODE:
            return self._string(&text) and self._string(&text) and self._next_element()
        if self._piece == PIECE_STREAM_TAIL:
            return self._pass_stream_tail()
        if self._piece in (PIECE_PENDING, PIECE_CONSUMER_PENDING, PIECE_RELEASED_ID):
            return self._pass_pending()
        return Decoder.value_piece(self)

    cdef int _add(self, Span name, Span value) except -1:
        return 0

    cdef int _add_items(self, const Item *items, Py_ssize_t count) except -1:
        return 0

    cdef int _add_numbers(self, const int64_t *members, Py_ssize_t count) except -1:
        return 0

    cdef Py_ssize_t _add_to_run(self, const Item *items, Py_ssize_t count) except -1:
        return count

    cdef int _add_score(self, Span member, double score) except -1:
        return 0

    cdef bint _pass_string(self) except -1:
        cdef uint64_t length
        cdef uint64_t plain_bytes
        cdef bint is_packed
        if self._string_left_bytes == 0:
            if not self._length(&length, &is_packed):
                return False
            if is_packed and length == PACKED_LZF:
                if not (self._plain_length(&length) and self._plain_length(&plain_bytes)):
                    return False
            elif is_packed:  # an integer
                self._cursor = self._at
                return Decoder.value_piece(self)
            self._string_left_bytes = length

        length = min(self._string_left_bytes, <uint64_t> (self._end - self._cursor))
        self._cursor += length
        self._string_left_bytes -= length
        if self._string_left_bytes == 0:
            self._piece = PIECE_NONE
        return self._cursor != self._at

    cdef bint _pass_pending(self) except -1:
        cdef StreamId id
        cdef const uint8_t *delivered_ms
        cdef uint64_t times
        if not self._raw_id(&id):
            return False
        if self._piece == PIECE_PENDING and not (self._fixed(8, &delivered_ms) and self._plain_length(&times)):
            return False

        self._left -= 1
        if self._left > 0:
            return True
        if self._piece == PIECE_PENDING:
            self._piece = PIECE_CONSUMERS
            return True
        return self._next_group() if self._piece == PIECE_RELEASED_ID else self._next_consumer()

    cdef bint _pass_stream_tail(self) except -1:
        cdef Stream *stream = <Stream *> self._builder.object
        cdef StreamId id
        cdef uint64_t count
        if not (self._plain_length(&count) and self._id(&stream.last_id)):
            return False
        if self._kind != KIND_STREAM_5 and not (self._id(&id) and self._id(&id) and self._plain_length(&stream.added)):
            return False
        return self._plain_length(&self._groups_left) and self._next_group()
