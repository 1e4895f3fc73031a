# Reads RDB values from input that may be split anywhere.
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.data.builder cimport Builder
from node.engine.structures.groups cimport StreamConsumer, StreamGroup
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.run cimport Item
from node.engine.memory.span cimport Span
from node.engine.structures.stream cimport Stream
from node.engine.structures.stream_id cimport StreamId
from node.engine.structures.module_type cimport ModuleField

# Which piece of a value comes next.
cdef enum Piece:
    PIECE_STRING  # the whole of a string
    PIECE_EARLIEST  # the earliest expiry of a hash with expiring fields
    PIECE_MODULE  # the id of a module type
    PIECE_MODULE_FIELD
    PIECE_COUNT
    PIECE_EXPIRY
    PIECE_FIRST  # a field, a member, an item
    PIECE_SECOND  # a value
    PIECE_SCORE
    PIECE_SCORE_TEXT
    PIECE_BLOB  # a whole collection in a packed form
    PIECE_CONTAINER  # the encoding of a list's next node
    PIECE_NODE
    PIECE_TEMPLATE_FORM  # the encoding of a compact hash's field names
    PIECE_TEMPLATE_NAMES
    PIECE_TEMPLATE_NAME
    PIECE_TEMPLATE_ID
    PIECE_TEMPLATE_VALUES
    PIECE_TEMPLATE_VALUE
    PIECE_STREAM_NODE
    PIECE_STREAM_TAIL
    PIECE_GROUP
    PIECE_PENDING
    PIECE_CONSUMERS  # the number of consumers
    PIECE_CONSUMER
    PIECE_CONSUMER_PENDING
    PIECE_RELEASED  # how many pending entries have no consumer
    PIECE_RELEASED_ID
    PIECE_IDEMPOTENCY
    PIECE_PRODUCER
    PIECE_IDEMPOTENT_ID
    PIECE_IDEMPOTENCY_COUNTS
    PIECE_NONE  # the value is complete


cdef class ValueReader:
    cdef Keyspace keyspace
    cdef readonly uint64_t offset  # bytes read so far
    cdef const uint8_t *_at  # borrowed; the available input is from _at to _end
    cdef const uint8_t *_end
    cdef const uint8_t *_cursor  # the read position within the current piece
    cdef Buf _text  # the decoded text of a compressed or integer-encoded string
    cdef str _broken  # the first error: nothing more can be read after it
    cdef str _unsupported  # names the value that was refused for its type; None: no such value

    cdef bint _valkey  # the bytes are of Valkey 9 or later, which has types of its own
    cdef int _kind  # the RDB type of the current value
    cdef Piece _piece
    cdef uint64_t _left  # elements or nodes still to come
    cdef int64_t _earliest_ms
    cdef int64_t _field_expiry_ms
    cdef int _container
    cdef Buf _first  # a field or member whose value or score has not arrived
    cdef Span _string_value  # the result of PIECE_STRING; valid until the next piece
    cdef Builder _builder
    cdef StreamGroup *_group  # borrowed from the stream that is being built
    cdef StreamConsumer *_consumer
    cdef uint64_t _groups_left
    cdef uint64_t _consumers_left
    cdef uint64_t _producers_left
    cdef uint64_t _unowned_count  # of the group's pending entries, whose consumers have not been read yet
    cdef dict _templates  # the field names of compact hashes, by template id; None until there is one
    cdef list _names  # the field names of the current compact hash

    cdef object _damage(self, str what)
    cdef object _refusal(self, str name, int kind)
    # Starts a value of this RDB type. Raises if the type is not supported.
    cdef int begin_value(self, int kind) except -1
    # Reads one piece. Returns 0 and consumes nothing if it is incomplete. The value is complete when _piece is PIECE_NONE.
    cdef bint value_piece(self) except -1
    # Stores the complete value under a key. Returns 0 if the value was empty.
    cdef bint put_value(self, int database, Key *key, int64_t expire_ms) except -1
    # Lets the copy of this text, with which the current piece ends, take its pages (pages.pyx). `end_spending` must follow.
    cdef void _spend(self, Span text) noexcept
    cdef int _next_element(self) except -1
    cdef bint _module_piece(self) except -1
    cdef bint _module_field(self, ModuleField *field) except -1
    cdef bint _template_piece(self) except -1
    cdef int _use_template(self, uint64_t number) except -1
    cdef list _texts(self, Span listpack)
    cdef bint _stream_piece(self) except -1
    cdef bint _tail(self, Stream *stream) except -1
    cdef bint _begin_group(self, Stream *stream) except -1
    cdef bint _begin_consumer(self, Stream *stream) except -1
    cdef bint _idempotency_piece(self, Stream *stream) except -1
    cdef bint _end_idempotency(self, Stream *stream) except -1
    cdef int _next_group(self) except -1
    cdef int _next_consumer(self) except -1
    cdef bint _raw_id(self, StreamId *id) noexcept
    cdef bint _id(self, StreamId *id) except -1
    cdef int _blob(self, Span blob) except -1
    # Every element of a list, set, hash or sorted set goes through one of these five. A subclass may drop them.
    cdef int _add(self, Span name, Span value) except -1
    cdef int _add_items(self, const Item *items, Py_ssize_t count) except -1
    cdef int _add_numbers(self, const int64_t *members, Py_ssize_t count) except -1
    cdef Py_ssize_t _add_to_run(self, const Item *items, Py_ssize_t count) except -1  # as Builder.add_to_run
    cdef int _add_score(self, Span member, double score) except -1
    cdef double _score_of(self, Span text) except? -1
    cdef bint _fixed(self, Py_ssize_t want_bytes, const uint8_t **at) noexcept
    cdef bint _length(self, uint64_t *value, bint *special) except -1
    cdef bint _plain_length(self, uint64_t *value) except -1
    cdef bint _string(self, Span *value) except -1
    cdef bint _packed(self, int form, Span *value) except -1
