"""RDB, the snapshot format of Redis and Valkey, used for full syncs and dump files.

    "REDIS" version(4 digits)        or "VALKEY" version(3 digits, from 080 on)
    FA name value                    aux fields, any number; `memcached` and `label` (tag metadata) describe the next entry
    FE database                      selects the database of the following entries
    FB keys expiries                 a size hint, ignored here, like the one for a slot:
    F4 slot keys expiries
    [FC ms(8) | FD s(4)] [F8 idle | F9 frequency]  type key value     one entry, any number
    F2 id count name ...             the field names that compact hashes share
    F5 code                          a library of functions (functions.pyx)
    F7 module [kind value] ... 0     a module's auxiliary data: skipped, and listed in `left_out`
    F3 job count [first last] ...    slots that a Valkey node is importing: skipped
    FF crc64(8)                      the end; a checksum of 0 means "not computed"

Lengths and small strings:

    00LLLLLL                         6 bits          10000000 n(4, big-endian)
    01LLLLLL llllllll               14 bits          10000001 n(8, big-endian)
    11000000 b  11000001 bb  11000010 bbbb           the string is this integer, in decimal
    11000011 packed-length plain-length bytes        the string, packed with LZF

The decoder's input may be split anywhere. It consumes whole pieces (an opcode, a key, a value), and buffers only the one
incomplete piece. That buffer grows with the bytes received, never with the length that a damaged or hostile file announces. So
memory is bounded by twice the largest value in the file.

The writer declares the oldest version that can hold all of the data. A reader refuses a file with a newer version cleanly, but
treats an unknown type as corruption, which makes a redis-server exit.

    9     Redis 5         10    streams, functions: Redis 7.0         12    fields that expire: Redis 7.4         80    the same: Valkey 9
    13    streams with idempotency data: Redis 8.6

Redis and Valkey have diverged since version 11: neither loads the other's 12 or 80. So the caller states the newest version that
its reader supports (`newest_version`). Data that this version cannot hold is refused before the first byte.

Source: https://rdb.fnordig.de/file_format.html, and files written by redis-server 7.0.
"""

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.list cimport PyList_GET_SIZE
from libc.stdint cimport INT32_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from node.engine.memory.buf cimport Buf, buf_append, buf_drop_front, buf_free
from node.engine.memory.pages cimport begin_spending, release_pages
from node.engine.memory.crc64 cimport crc64_update
from node.engine.memory.entry cimport (
    ENCODING_LARGE, TYPE_HASH, TYPE_STRING, Entry, entry_encoding, entry_expiry_ms, entry_key, entry_type, entry_value, is_module_type,
)
from node.engine.memory.hashing cimport SLOT_COUNT, slot_of_span
from node.engine.data.entries cimport prefetch_step
from node.engine.data.items cimport NOTES_BYTES_MAX, has_notes, put_notes, read_notes, write_notes
from node.engine.data.keyspace cimport EXPIRY_NONE, Key, Keyspace
from node.engine.data.tag_metadata cimport attach_tag_meta, take_invalidated
from node.engine.data.rdb_stream cimport write_stream_node
from node.engine.data.rdb_values cimport PIECE_NONE, ValueReader
from node.engine.data.rdb_write cimport (
    FIELDS_REDIS,
    FIELDS_VALKEY,
    TEXT_PACKED,
    kind_lapses,
    large_kind,
    value_kind,
    write_large_head,
    write_member,
    write_text,
    write_value,
)
from node.engine.data.snapshot cimport Snapshot, SnapshotSink
from node.engine.structures.whole_databases cimport named_database
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of
from node.engine.memory.value cimport value_bytes, value_pin, value_unpin
from node.engine.structures.reclaim cimport reclaim_some
from node.engine.structures.stream cimport StreamNode
from node.engine.memory.rdb_length cimport write_length
from node.engine.structures.module_type cimport FIELD_END, ModuleField, save_module_id

from node.engine.data.compressed_rdb import MAGIC as COMPRESSED_MAGIC, CompressedRdb
from node.engine.data.field_expiry import expiring_hash
from node.engine.data.idempotency_expiry import idempotent_stream
from node.engine.data.tag_metadata import invalidated
from node.engine.data.hidden_databases import own_database
from node.engine.data.rdb_values import KIND_NAMES, SnapshotError, SnapshotOverrun, UnsupportedData
from node.engine.memory.resident import may_hold
from node.engine.structures.foreign_types import ARRAY
from node.engine.structures.module_types import module_name

cdef enum:
    OPCODE_LOWEST = 0xE0  # new opcodes count down, and new types count up
    OPCODE_HASH_TEMPLATES = 0xF2  # Redis only
    OPCODE_SLOT_IMPORT = 0xF3  # in Valkey; since Redis 8.6, metadata that a module has attached to the next key
    OPCODE_SLOT_INFO = 0xF4
    OPCODE_FUNCTION = 0xF5
    OPCODE_OLD_FUNCTION = 0xF6
    OPCODE_MODULE_AUX = 0xF7
    OPCODE_IDLE = 0xF8
    OPCODE_FREQUENCY = 0xF9
    OPCODE_AUX = 0xFA
    OPCODE_RESIZE = 0xFB
    OPCODE_EXPIRE_MS = 0xFC
    OPCODE_EXPIRE_S = 0xFD
    OPCODE_DATABASE = 0xFE
    OPCODE_END = 0xFF

cdef enum:
    KIND_STRING = 0
    KIND_MODULE = 7
    KIND_ARRAY = 28  # count  0 | 1 next index  [index  tag  value] ...

cdef enum:
    STRING_INT8 = 0xC0  # the next two have 16 and 32 bits
    STRING_LZF = 0xC3
    SCOUTED_MAX = 16

cdef enum:
    TAG_INTEGER = 1  # these two have 8 bytes, the others a string
    TAG_DOUBLE = 2
    TAG_LAST = 3

cdef size_t PINNED_BYTES_MIN = 1 << 20  # a string this large is sent in pieces, because there may be no memory for a copy
cdef Py_ssize_t PINNED_PIECE_BYTES_MIN = 1 << 18
cdef Py_ssize_t OVERFLOW_PIECE_BYTES = 1 << 18
cdef Py_ssize_t KEPT_BUFFER_BYTES = 1 << 20  # a larger buffer is freed after use
cdef Py_ssize_t REVIEW_STEP_BYTES = 1 << 20  # a buffer that has grown by this much asks whether it still fits

cdef enum:
    ENTRIES_PER_SIZE_CHECK = 32  # entries encoded between two checks of the output size

cdef enum:
    SLOT_RANGES_MAX = 16384
    NAMED_MAX = 64  # the most entries in `left_out`

VERSION_ANY = 0  # for `newest_version` when the reader is unknown, as for a file
VERSION_OLDEST = 9
VERSION_STREAMS = 10
VERSION_FIELDS = 12
VERSION_IDEMPOTENCY = 13
VERSION_VALKEY = 80
SLOTS_ARRIVING = b"slots-arriving"  # an aux field: the writer may have hidden databases
# Replaces SLOTS_ARRIVING if clients see several databases, and holds their number. Older versions then refuse all but database 0.
CLUSTER_DATABASES = b"cluster-databases"
cdef tuple LARGE_FIELDS = (b"search-indexes", b"namespaces-1", b"slot-marks-1", b"users-1", b"settings-1", b"scripts-1")  # kept at any size
# There is no newest version. A new format has always had a new type or opcode, which is refused by name when it occurs.
VERSION_OLDEST_READ = 5


# Sets one bit for each slot. Returns False for None, which stands for all slots.
cdef bint _mark_slots(uint8_t *bits, slots) except -1:
    cdef uint32_t slot
    if slots is None:
        return False
    for slot in slots:
        if slot >= SLOT_COUNT:
            raise ValueError(f"slot {slot} is out of range")
        bits[slot >> 3] |= <uint8_t> (1 << (slot & 7))
    return True


cdef inline bint _has_slot(const uint8_t *bits, uint32_t slot) noexcept:
    return (bits[slot >> 3] >> (slot & 7)) & 1


# Reads a length of 6 or 14 bits. Returns the position after it; NULL for another form, or if fewer than two bytes are left.
cdef inline const uint8_t *_short_length(const uint8_t *at, const uint8_t *end, Py_ssize_t *length) noexcept:
    if at == NULL or end - at < 2 or at[0] >= 0x80:
        return NULL
    if at[0] < 0x40:
        length[0] = at[0]
        return at + 1
    length[0] = (at[0] & 0x3F) << 8 | at[1]
    return at + 2


# Returns the position after a string entry of the usual kind, and gives its name. NULL: it is something else, or incomplete.
cdef inline const uint8_t *_skip_string_entry(const uint8_t *at, const uint8_t *end, Span *name) noexcept:
    cdef Py_ssize_t length = 0
    cdef Py_ssize_t plain_bytes
    if end - at > 9 and at[0] == OPCODE_EXPIRE_MS:
        at += 9
    if at == end or at[0] != KIND_STRING:
        return NULL

    at = _short_length(at + 1, end, &length)
    if at == NULL or end - at <= length:
        return NULL
    name[0] = span_of(at, length)
    at += length

    if at[0] == STRING_LZF:
        at = _short_length(_short_length(at + 1, end, &length), end, &plain_bytes)
    elif STRING_INT8 <= at[0] < STRING_LZF:
        length = 1 << (at[0] - STRING_INT8)
        at += 1
    else:
        at = _short_length(at, end, &length)
    return NULL if at == NULL or end - at < length else at + length


cdef class Decoder(ValueReader):
    def __cinit__(
        self,
        Keyspace keyspace not None,
        *,
        bint keep_expired,
        slots=None,
        skip_types=(),
        on_skip=None,
        bint keep_existing=False,
        translate=None,
        slots_here=None,
        databases=None,
    ):
        self._translate = translate
        self._databases = None if databases is None else frozenset(databases)
        self.renamed = set()
        self._keeps_existing = keep_existing
        self._skip_types = frozenset(skip_types)
        self._on_skip = on_skip
        self._head = b""
        self.keep_expired = keep_expired
        self.aux = {}
        self.functions = []
        self.left_out = []
        self._choosing = _mark_slots(self._chosen, slots)
        self._choosing_here = _mark_slots(self._chosen_here, slots_here)
        self._expecting = EXPECT_MAGIC
        self._expire_ms = EXPIRY_NONE

    def __dealloc__(self):
        buf_free(&self._buf)
        buf_free(&self._key)
        buf_free(&self._stored_name)

    @property
    def done(self):
        return self._expecting == EXPECT_NOTHING and (self._compressed is None or self._compressed.done)

    @property
    def slots_met(self):
        return [slot for slot in range(SLOT_COUNT) if _has_slot(self._met, slot)]

    def feed(self, data not None):
        if self._head is not None:
            data = self._head + data if self._head else data
            head = bytes(memoryview(data)[:len(COMPRESSED_MAGIC)])
            if head == COMPRESSED_MAGIC:
                self._compressed = CompressedRdb()
            elif COMPRESSED_MAGIC.startswith(head):
                self._head = head
                return b""
            self._head = None
        return self._feed_plain(data) if self._compressed is None else self._feed_compressed(bytes(data))

    def _feed_compressed(self, bytes data):
        if self._broken is not None:
            raise SnapshotError(self._broken)
        try:
            for plain in self._compressed.unpack(data):
                if self._feed_plain(plain):
                    raise ValueError("its LZ4 frame goes on after the end of the snapshot")
            if self._compressed.done and self._expecting != EXPECT_NOTHING:
                raise ValueError("its LZ4 frame ends in the middle of the snapshot")
        except UnsupportedData:
            raise
        except ValueError as error:
            self._broken = self._broken or str(self._damage(str(error)))
            self._builder.drop()
            raise SnapshotError(self._broken) from None
        if self._compressed.done:  # what follows a snapshot is found by its length
            self.offset = self._compressed.taken_bytes
        return self._compressed.rest

    def _feed_plain(self, data):
        cdef Py_buffer view
        PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
        try:
            return self._feed(<const uint8_t *> view.buf, view.len)
        finally:
            PyBuffer_Release(&view)

    cdef bytes _feed(self, const uint8_t *start, Py_ssize_t data_bytes):
        cdef bint buffered = self._buf.used_bytes > 0
        cdef Py_ssize_t rest_bytes
        if self._broken is not None:
            raise SnapshotError(self._broken)
        if self._expecting == EXPECT_NOTHING:
            return PyBytes_FromStringAndSize(<const char *> start, data_bytes)
        if self.keyspace.reclaim.condemned != NULL and self.other_count + self.unwanted_count + self.expired_count > 0:
            reclaim_some(&self.keyspace.reclaim, data_bytes)  # during a load, nothing else may free the huge values that it left out
        if buffered:
            buf_append(&self._buf, start, data_bytes)
            self._at = self._buf.data
            self._end = self._at + self._buf.used_bytes
        else:
            self._at = start
            self._end = start + data_bytes
        self._unsummed = self._scouted = self._at
        try:
            while self._expecting != EXPECT_NOTHING:
                if self._expecting == EXPECT_OPCODE and self._at >= self._scouted:
                    self._scout()
                self._cursor = self._at
                if not self._step():
                    break
                self._accept()
        except SnapshotError as error:
            self._broken = str(error)
            self._builder.drop()  # decoding has ended, so free the partly built value
            raise
        self._sum()
        rest_bytes = self._end - self._at
        if self._expecting == EXPECT_NOTHING:
            rest = PyBytes_FromStringAndSize(<const char *> self._at, rest_bytes)
            buf_free(&self._buf)
            return rest
        if not buffered:
            buf_append(&self._buf, self._at, rest_bytes)
        elif rest_bytes > 0:
            buf_drop_front(&self._buf, self._buf.used_bytes - rest_bytes)
        elif self._buf.cap_bytes > KEPT_BUFFER_BYTES:
            buf_free(&self._buf)
        else:
            self._buf.used_bytes = 0
        return b""

    # Consumes the complete piece between _at and _cursor.
    cdef int _accept(self) except -1:
        self.offset += <uint64_t> (self._cursor - self._at)
        self._at = self._cursor
        return 0

    # Brings the checksum up to _at. Many pieces at once are ten times as fast as each alone.
    cdef void _sum(self) noexcept:
        self._crc = crc64_update(self._crc, self._unsummed, self._at - self._unsummed)
        self._unsummed = self._at

    cdef void _spend(self, Span text) noexcept:
        if type(self) is not Decoder or self._buf.used_bytes == 0:  # a subclass copies the piece, and a caller keeps its bytes
            ValueReader._spend(self, text)
            return

        self._crc = crc64_update(self._crc, self._unsummed, self._cursor - self._unsummed)
        self._unsummed = self._cursor
        if text.at == self._text.data:
            release_pages(self._at, 0, self._cursor - self._at)
        begin_spending(text)

    # Prefetches the buckets of the next string entries, so that their cache misses overlap. It is only a hint, and stores nothing.
    cdef int _scout(self) except -1:
        cdef Key keys[SCOUTED_MAX]
        cdef Span name
        cdef const uint8_t *following
        cdef int database = self.database
        cdef int count = 0
        cdef int index, step
        if self.key_count <= self.other_count:  # the translation may be unknown yet, or few of the keys are stored
            return 0

        self._scouted = self._at
        while count < SCOUTED_MAX:
            following = _skip_string_entry(self._scouted, self._end, &name)
            if following == NULL:
                break
            self._scouted = following
            if self._translation is not None:
                self._stored_name.used_bytes = 0
                index = self._translation.read(self.database, &name)
                database = self._translation.store(index, name, &self._stored_name)
                name = span_of(self._stored_name.data, self._stored_name.used_bytes)
            keys[count] = self.keyspace.locate(name)
            count += 1

        if database < self.keyspace.database_count and self.keyspace.databases[database] != NULL:
            for step in range(2):
                for index in range(count):
                    prefetch_step(self.keyspace.databases[database], &keys[index], step)
        return 0

    cdef object _damage(self, str what):
        if self._expecting == EXPECT_VALUE or EXPECT_SKIPPED_MODULE <= self._expecting <= EXPECT_SKIPPED_ELEMENT:
            what = f"key {span_bytes(span_of(self._key.data, self._key.used_bytes))!r} in database {self.database}: {what}"
        return ValueReader._damage(self, what)

    cdef object _refusal(self, str name, int kind):
        error = ValueReader._refusal(self, name, kind)
        if kind == KIND_MODULE or kind == KIND_ARRAY:
            return UnsupportedData(f"{error}; grapevine follow and restore can leave such keys behind with --skip-types")
        return UnsupportedData(f"{error}; unless the file is damaged, remove such data at the server that wrote it")

    # --- pieces. Each returns 0 and consumes nothing if its bytes are incomplete. ----------------------------
    cdef bint _step(self) except -1:
        cdef const uint8_t *at
        cdef uint64_t number
        cdef uint32_t seconds
        cdef uint64_t milliseconds
        cdef uint64_t checksum
        cdef Span value
        if self._expecting == EXPECT_KEY:
            if not self._string(&value):
                return False
            self._key.used_bytes = 0
            buf_append(&self._key, value.at, value.len_bytes)
            if self._kind == KIND_MODULE and self._skip_types:
                self._expecting = EXPECT_SKIPPED_MODULE
            elif self._kind == KIND_ARRAY and not self._valkey and ARRAY in self._skip_types:
                self._expecting = EXPECT_SKIPPED_ARRAY
            else:
                self._expecting = EXPECT_VALUE
                self.begin_value(self._kind)
            return True
        if self._expecting == EXPECT_VALUE:
            if not self.value_piece():
                return False
            if self._piece == PIECE_NONE:
                self._store()
                self._expire_ms = EXPIRY_NONE
                self._expecting = EXPECT_OPCODE
            return True
        if self._expecting == EXPECT_OPCODE:
            return self._opcode()
        if self._expecting == EXPECT_EXPIRE_MS:
            if not self._fixed(8, &at):
                return False
            memcpy(&milliseconds, at, 8)
            if milliseconds > <uint64_t> 0x7FFFFFFFFFFFFFFF:
                raise self._damage(f"an expiry of {milliseconds} ms is out of range")
            self._expire_ms = <int64_t> milliseconds
            self._expecting = EXPECT_OPCODE
            return True
        if self._expecting == EXPECT_EXPIRE_S:
            if not self._fixed(4, &at):
                return False
            memcpy(&seconds, at, 4)
            self._expire_ms = <int64_t> seconds * 1000
            self._expecting = EXPECT_OPCODE
            return True
        if self._expecting == EXPECT_IDLE or self._expecting == EXPECT_RESIZE_EXPIRIES:
            if not self._plain_length(&number):
                return False
            self._expecting = EXPECT_OPCODE
            return True
        if self._expecting == EXPECT_FREQUENCY:
            if not self._fixed(1, &at):
                return False
            self._expecting = EXPECT_OPCODE
            return True
        if self._expecting == EXPECT_AUX_NAME:
            if not self._string(&value):
                return False
            self._key.used_bytes = 0
            buf_append(&self._key, value.at, value.len_bytes)
            self._expecting = EXPECT_AUX_VALUE
            return True
        if self._expecting == EXPECT_AUX_VALUE:
            if not self._string(&value):
                return False
            if span_is(span_of(self._key.data, self._key.used_bytes), b"MEMCACHED"):
                self._noted = read_notes(value, &self._client_flags, &self._cas, &self._item_state)
            elif span_is(span_of(self._key.data, self._key.used_bytes), b"LABEL"):
                self._tag_meta = span_bytes(value)
            elif span_is(span_of(self._key.data, self._key.used_bytes), b"INVALIDATED-TAGS"):
                take_invalidated(self.keyspace, value)
            elif span_bytes(span_of(self._key.data, self._key.used_bytes)) in LARGE_FIELDS:
                self.aux[span_bytes(span_of(self._key.data, self._key.used_bytes))] = span_bytes(value)
            elif span_is(span_of(self._key.data, self._key.used_bytes), b"SEARCH-GRAPH"):
                if not (self._choosing or self._choosing_here):  # a reader of some slots has no use for it
                    self.aux[b"search-graph-%d" % len(self.aux)] = span_bytes(value)
            elif len(self.aux) < 64 and value.len_bytes <= 1024 and self._key.used_bytes <= 1024:
                self.aux[span_bytes(span_of(self._key.data, self._key.used_bytes))] = span_bytes(value)
            self._expecting = EXPECT_OPCODE
            return True
        if self._expecting == EXPECT_DATABASE:
            if not self._plain_length(&number):
                return False
            self._select(number)
            self._expecting = EXPECT_OPCODE
            return True
        if self._expecting == EXPECT_RESIZE_KEYS:
            if not self._plain_length(&number):
                return False
            self._expecting = EXPECT_RESIZE_EXPIRIES
            return True
        if EXPECT_SLOT_INFO <= self._expecting <= EXPECT_MODULE_DATA:
            return self._pass_over()
        if EXPECT_TEMPLATE <= self._expecting <= EXPECT_TEMPLATE_NAME:
            return self._template()
        if EXPECT_SKIPPED_MODULE <= self._expecting <= EXPECT_SKIPPED_ELEMENT:
            return self._skip()
        if self._expecting == EXPECT_CHECKSUM:
            if not self._fixed(8, &at):
                return False
            memcpy(&checksum, at, 8)
            self._sum()
            if checksum != 0 and checksum != self._crc:
                raise self._damage(f"the checksum is {checksum:016x}, the bytes add up to {self._crc:016x}")
            self._expecting = EXPECT_NOTHING
            return True
        return self._magic()

    cdef bint _magic(self) except -1:
        cdef const uint8_t *at
        cdef int index
        if not self._fixed(9, &at):
            index = <int> (self._end - self._at)
            if memcmp(self._at, b"REDIS", min(5, index)) != 0 and memcmp(self._at, b"VALKEY", min(6, index)) != 0:
                raise self._damage("this is no RDB snapshot: it does not begin with REDIS or VALKEY")
            return False
        self._valkey = memcmp(at, b"VALKEY", 6) == 0
        if not self._valkey and memcmp(at, b"REDIS", 5) != 0:
            raise self._damage("this is no RDB snapshot: it does not begin with REDIS or VALKEY")
        for index in range(6 if self._valkey else 5, 9):
            if at[index] < 48 or at[index] > 57:
                raise self._damage("the version of the RDB snapshot is not a number")
            self.version = self.version * 10 + at[index] - 48
        oldest = VERSION_VALKEY if self._valkey else VERSION_OLDEST_READ
        if self.version < oldest:
            raise self._damage(f"RDB version {self.version} {'of Valkey ' if self._valkey else ''}cannot be read, only {oldest} and later")
        self._expecting = EXPECT_OPCODE
        return True

    cdef bint _opcode(self) except -1:
        cdef const uint8_t *at
        cdef uint8_t opcode
        if not self._fixed(1, &at):
            return False
        opcode = at[0]
        if opcode == OPCODE_EXPIRE_MS:
            self._expecting = EXPECT_EXPIRE_MS
        elif opcode == OPCODE_EXPIRE_S:
            self._expecting = EXPECT_EXPIRE_S
        elif opcode == OPCODE_IDLE:
            self._expecting = EXPECT_IDLE
        elif opcode == OPCODE_FREQUENCY:
            self._expecting = EXPECT_FREQUENCY
        elif opcode == OPCODE_AUX:
            self._expecting = EXPECT_AUX_NAME
        elif opcode == OPCODE_DATABASE:
            self._expecting = EXPECT_DATABASE
        elif opcode == OPCODE_RESIZE:
            self._expecting = EXPECT_RESIZE_KEYS
        elif opcode == OPCODE_END:
            self._expecting = EXPECT_CHECKSUM
        elif opcode == OPCODE_SLOT_INFO:
            self._expecting = EXPECT_SLOT_INFO
        elif opcode == OPCODE_FUNCTION:
            self._expecting = EXPECT_FUNCTION
        elif opcode == OPCODE_MODULE_AUX:
            self._expecting = EXPECT_MODULE
        elif opcode == OPCODE_SLOT_IMPORT and self._valkey:
            self._expecting = EXPECT_SLOT_IMPORT
        elif opcode == OPCODE_HASH_TEMPLATES and self.version > VERSION_IDEMPOTENCY and not self._valkey:
            self._expecting = EXPECT_TEMPLATE
        elif opcode == OPCODE_OLD_FUNCTION:
            raise self._damage("functions of a preview of Redis 7.0, which cannot be loaded")
        elif opcode >= OPCODE_LOWEST:
            name = None if self._valkey else KIND_NAMES.get(opcode)
            raise self._refusal(name or f"record with the unknown opcode {opcode:#x}", opcode)
        else:
            self._kind = opcode
            self._expecting = EXPECT_KEY
        return True

    # Reads a piece that holds no key. Returns 0 if it is incomplete.
    cdef bint _pass_over(self) except -1:
        cdef ModuleField field
        cdef uint64_t number, other
        cdef Span value
        if self._expecting == EXPECT_SLOT_INFO:
            if not (self._plain_length(&number) and self._plain_length(&number) and self._plain_length(&number)):
                return False
        elif self._expecting == EXPECT_SLOT_IMPORT:
            if not self._string(&value) or not self._plain_length(&number):
                return False
            if number > SLOT_RANGES_MAX:
                raise self._damage(f"{number} ranges of slots are more than there are slots")
            while number > 0:
                if not (self._plain_length(&other) and self._plain_length(&other)):
                    return False
                number -= 1
        elif self._expecting == EXPECT_FUNCTION:
            if not self._string(&value):
                return False
            self.functions.append(span_bytes(value))
        elif self._expecting == EXPECT_MODULE:
            if not self._plain_length(&number):
                return False
            name = module_name(number)
            if name in ("Vk-Search", "ft_index0"):
                self._leave_out(f"the search indexes of the module {name}: create them again with FT.CREATE")
            else:
                self._leave_out(f"what the module {name} keeps beside the keys")
            self._expecting = EXPECT_MODULE_DATA
            return True
        else:
            if not self._module_field(&field):
                return False
            if field.kind != FIELD_END:
                return True
        self._expecting = EXPECT_OPCODE
        return True

    cdef bint _template(self) except -1:
        cdef uint64_t number
        cdef Span name
        if self._expecting == EXPECT_TEMPLATE:
            if not self._plain_length(&number) or not self._plain_length(&self._left):
                return False
            if self._templates is None:
                self._templates = {}
            if number in self._templates:
                raise self._damage(f"the hash template {number} is defined twice")
            self._templates[number] = self._names = []
        elif self._string(&name):
            self._names.append(span_bytes(name))
        else:
            return False
        self._expecting = EXPECT_OPCODE if <uint64_t> len(self._names) == self._left else EXPECT_TEMPLATE_NAME
        return True

    # Reads a piece of a value whose type is skipped.
    cdef bint _skip(self) except -1:
        cdef ModuleField field
        cdef uint64_t number, tag
        cdef const uint8_t *at
        cdef Span text
        if self._expecting == EXPECT_SKIPPED_MODULE:
            if not self._plain_length(&number):
                return False
            self._skipped_type = module_name(number)
            self._expecting = EXPECT_SKIPPED_FIELD
            if self._skipped_type not in self._skip_types:
                self._cursor = self._at
                self._expecting = EXPECT_VALUE
                self.begin_value(self._kind)
            return True
        if self._expecting == EXPECT_SKIPPED_FIELD:
            if not self._module_field(&field):
                return False
            self._left = field.kind != FIELD_END
        elif self._expecting == EXPECT_SKIPPED_ARRAY:
            if not (self._plain_length(&self._left) and self._plain_length(&tag) and (tag == 0 or self._plain_length(&number))):
                return False
            self._skipped_type = ARRAY
            self._expecting = EXPECT_SKIPPED_ELEMENT
        else:
            if not self._plain_length(&number) or not self._plain_length(&tag):
                return False
            if tag > TAG_LAST:
                raise self._damage(f"an array has an element of unknown kind {tag}")
            if not (self._fixed(8, &at) if tag == TAG_INTEGER or tag == TAG_DOUBLE else self._string(&text)):
                return False
            self._left -= 1
        if self._left == 0:
            self.skipped_count += 1
            if self._on_skip is not None:
                self._on_skip(self.database, span_bytes(span_of(self._key.data, self._key.used_bytes)), self._skipped_type)
            self._expire_ms, self._noted, self._tag_meta = EXPIRY_NONE, False, None
            self._expecting = EXPECT_OPCODE
        return True

    cdef int _leave_out(self, str what) except -1:
        if len(self.left_out) < NAMED_MAX and what not in self.left_out:
            self.left_out.append(what)
        return 0

    cdef bint _chooses(self, Span name) except -1:
        cdef uint32_t slot = slot_of_span(name)
        cdef uint8_t bit = <uint8_t> (1 << (slot & 7))
        self._met[slot >> 3] |= bit
        return (self._chosen[slot >> 3] & bit) != 0

    cdef int _select(self, uint64_t number) except -1:
        if self._translate is not None:  # the aux fields come before the keys
            self._translation, self._translate = self._translate(self.aux), None
        # Hidden databases hold slots that are being imported. Only our own files may contain them.
        text = self.aux.get(CLUSTER_DATABASES, b"1" if SLOTS_ARRIVING in self.aux else b"")
        written = int(text) if text.isdigit() else 0
        self._in_hidden = 0 < written <= number
        if self._in_hidden or (self._translation is None and self._databases is None):
            own = own_database(self.keyspace, number, written)
        else:
            own = number if number <= INT32_MAX else None  # `_store` checks the database that a key ends up in
        if own is None:
            raise self._missing_database(number)
        self.database = own
        return 0

    cdef object _missing_database(self, uint64_t number):
        count, parameter = self.keyspace.shown_count, "cluster-databases" if self.keyspace.cluster else "databases"
        if self._translation is not None and self._translation.target_whole:
            count, parameter = max(count, max(self._translation.target_whole) + 1), "databases"
        return self._damage(f"database {number} does not exist here: there are {count} (parameter {parameter})")

    cdef int _place(self, Span *name, int *number) except -1:
        cdef int database
        if self._translate is not None:
            self._select(0)
        name[0] = span_of(self._key.data, self._key.used_bytes)
        number[0] = self.database
        if self._translation is None or self._in_hidden:
            return self.database
        number[0] = self._translation.read(self.database, name)
        self._stored_name.used_bytes = 0
        database = self._translation.store(number[0], name[0], &self._stored_name)
        name[0] = span_of(self._stored_name.data, self._stored_name.used_bytes)
        if name.len_bytes != self._key.used_bytes:
            self.renamed.add(number[0])
        if database == 0 and named_database(name[0]) > number[0] and named_database(name[0]) in self._translation.target_whole:
            number[0] = named_database(name[0])
            self.captured_count += 1
        return database

    # Whether the current entry is not loaded. It counts the reason.
    cdef bint _leaves_out(self, Span name, int number) except -1:
        if self._choosing and not self._chooses(span_of(self._key.data, self._key.used_bytes)):
            self.other_count += 1
        elif self._choosing_here and not _has_slot(self._chosen_here, slot_of_span(name)):
            self.other_count += 1
        elif self._databases is not None and number not in self._databases:
            self.unwanted_count += 1
        elif self._expire_ms != EXPIRY_NONE and not self.keep_expired and self._expire_ms < self.keyspace.now_ms:
            self.expired_count += 1
        else:
            return False
        return True

    cdef int _store(self) except -1:
        cdef Key key
        cdef Span name
        cdef int number
        cdef int database = self._place(&name, &number)
        cdef bint noted = self._noted
        cdef bytes tag_meta = self._tag_meta
        self._noted = False
        self._tag_meta = None
        if self._leaves_out(name, number):
            self._builder.drop()
            return 0
        if database >= self.keyspace.shown_count and not self._in_hidden:
            raise self._missing_database(number)
        key = self.keyspace.locate(name)
        if self._keeps_existing and self.keyspace.find_key(database, &key) != NULL:
            self._builder.drop()
            self.duplicate_count += 1
            return 0
        self.key_count += self.put_value(database, &key, self._expire_ms)
        if noted and self._kind == KIND_STRING:
            put_notes(self.keyspace, database, &key, self._client_flags, self._cas, self._item_state)
        if tag_meta is not None:
            attach_tag_meta(self.keyspace, database, &key, tag_meta)
        if self.keyspace.tier is not None:
            self.keyspace.tier.loaded(self.keyspace, database, &key)
        if self.keyspace.compressor is not None:
            self.keyspace.compressor.loaded(database, &key)
        return 0


cdef int _write_fact(Buf *out, bytes name, bytes value) except -1:
    cdef bytes text
    buf_append(out, b"\xfa", 1)
    for text in (name, value):
        write_length(out, <uint64_t> PyBytes_GET_SIZE(text))
        buf_append(out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
    return 0


@cython.final
@cython.no_gc_clear
cdef class _PinnedString:
    def __dealloc__(self):
        if self.value != NULL:
            value_unpin(&self.keyspace.store.values, self.value)


cdef inline bint _is_long_string(Entry *entry) noexcept:
    return entry_encoding(entry) == ENCODING_LARGE and entry_value(entry).len_bytes >= PINNED_BYTES_MIN


cdef inline Py_ssize_t _waiting_bytes(_EncodingSink sink) noexcept:
    return sink.out.used_bytes + sink.aside.used_bytes


# The limit was set when the snapshot began, and one request can take the memory that was free then. `take` needs room for a copy.
cdef inline int _review_growth(_EncodingSink sink, Py_ssize_t before_bytes) except -1:
    cdef Py_ssize_t waiting_bytes = _waiting_bytes(sink)
    if waiting_bytes // REVIEW_STEP_BYTES > before_bytes // REVIEW_STEP_BYTES and not may_hold(waiting_bytes, waiting_bytes):
        _overrun(sink, "memory-limit leaves no headroom for more")
    return 0


# Frees the buffers at once, because the request that has filled them may need the memory before the next step.
cdef int _overrun(_EncodingSink sink, str reason) except -1:
    cdef Py_ssize_t waiting_bytes = _waiting_bytes(sink)
    buf_free(&sink.out)
    buf_free(&sink.aside)
    sink.pinned, sink.pinned_aside = [], []
    raise SnapshotOverrun(f"{waiting_bytes} bytes of the snapshot wait for its reader, {reason}")


cdef class _EncodingSink(SnapshotSink):
    def __cinit__(self, Keyspace keyspace not None, Py_ssize_t limit_bytes):
        self._keyspace = keyspace
        self.limit_bytes = limit_bytes
        self._database = -1
        self.pinned, self.pinned_aside = [], []

    def __dealloc__(self):
        buf_free(&self.out)
        buf_free(&self.aside)

    cdef int _begin_entry(self, Buf *out, int database, Entry *entry, int kind) except -1:
        cdef Span key = entry_key(entry)
        cdef int64_t expire_ms = entry_expiry_ms(entry)
        cdef uint8_t head[9]
        cdef uint8_t notes[NOTES_BYTES_MAX]
        cdef Py_ssize_t notes_bytes
        if _waiting_bytes(self) > self.limit_bytes:
            _overrun(self, f"the limit is {self.limit_bytes}")
        if kind_lapses(kind) and self.version < VERSION_FIELDS:  # a bug, because the writer checked for such hashes
            raise SnapshotError(f"key {span_bytes(key)!r} has fields that expire, which the snapshot does not announce")
        if database != self._database:
            self._select(out, database)
        if entry_type(entry) == TYPE_STRING and has_notes(entry):
            buf_append(out, b"\xfa\x09memcached", 11)
            notes_bytes = write_notes(entry, notes)
            write_length(out, <uint64_t> notes_bytes)
            buf_append(out, notes, notes_bytes)
        if self._tag_meta is not None:
            _write_fact(out, b"label", self._tag_meta)
            self._tag_meta = None
        if expire_ms != EXPIRY_NONE:
            head[0] = OPCODE_EXPIRE_MS
            memcpy(&head[1], &expire_ms, 8)
            buf_append(out, head, 9)
        head[0] = <uint8_t> kind
        buf_append(out, head, 1)
        write_length(out, <uint64_t> key.len_bytes)
        return buf_append(out, key.at, key.len_bytes)

    cdef int tag_meta(self, Span text) except -1:
        self._tag_meta = span_bytes(text)
        return 0

    cdef int entry(self, int database, uint32_t slot, Entry *entry) except -1:
        cdef Buf *out = &self.aside if self.large_open else &self.out
        cdef _PinnedString string
        cdef Py_ssize_t before_bytes = _waiting_bytes(self)
        self._begin_entry(out, database, entry, value_kind(entry, self.form))
        if not _is_long_string(entry):
            write_value(out, entry, self.form)
            return _review_growth(self, before_bytes)

        write_length(out, entry_value(entry).len_bytes)
        string = _PinnedString()
        string.keyspace, string.value, string.at = self._keyspace, entry_value(entry), out.used_bytes
        value_pin(string.value)
        (self.pinned_aside if self.large_open else self.pinned).append(string)
        return 0

    cdef int begin_large(self, int database, uint32_t slot, Entry *entry, int64_t count, int64_t earliest_ms) except -1:
        self.large_type = entry_type(entry)
        self.large_earliest_ms = earliest_ms
        self._begin_entry(&self.out, database, entry, large_kind(self.large_type, earliest_ms, self.form))
        self.large_open = True
        if is_module_type(self.large_type):
            return save_module_id(&self.out, self.large_type)
        return write_large_head(&self.out, count, earliest_ms if self.large_type == TYPE_HASH else -1, self.form)

    cdef int member(self, Entry *member) except -1:
        return write_member(&self.out, self.large_type, member, self.large_earliest_ms, self.form)

    cdef int item(self, Span text) except -1:
        return write_text(&self.out, text, self.form)

    cdef int node(self, const StreamNode *node, uint32_t live) except -1:
        return write_stream_node(&self.out, node, live)

    cdef int rest(self, const Buf *rest) except -1:
        return buf_append(&self.out, rest.data, rest.used_bytes)

    cdef int end_large(self) except -1:
        cdef _PinnedString string
        if is_module_type(self.large_type):
            write_length(&self.out, FIELD_END)
        self.large_open = False
        for string in self.pinned_aside:
            string.at += self.out.used_bytes
        self.pinned += self.pinned_aside
        self.pinned_aside.clear()
        buf_append(&self.out, self.aside.data, self.aside.used_bytes)
        buf_free(&self.aside)
        return 0

    cdef bint full(self) noexcept:
        return self.out.used_bytes >= self.want_bytes or PyList_GET_SIZE(self.pinned) > 0

    cdef void end_step(self) noexcept:
        self.want_bytes = 0

    cdef size_t early_limit_bytes(self) noexcept:
        return <size_t> self.limit_bytes

    cdef int _select(self, Buf *out, int database) except -1:
        cdef uint8_t opcode = OPCODE_DATABASE
        cdef bint first = database > self._database
        buf_append(out, &opcode, 1)
        write_length(out, <uint64_t> database)
        self._database = database
        if first:  # no hint when an early entry returns to a database, because it would be wrong
            opcode = OPCODE_RESIZE
            buf_append(out, &opcode, 1)
            write_length(out, <uint64_t> self._keyspace.size(database))
            write_length(out, <uint64_t> self._keyspace.expiring(database))
        return 0


cdef class _OverflowSink(_EncodingSink):
    cdef int entry(self, int database, uint32_t slot, Entry *entry) except -1:
        cdef Py_ssize_t at_bytes = 0, len_bytes, piece_bytes
        self._begin_entry(&self.out, database, entry, value_kind(entry, self.form))
        if not _is_long_string(entry):
            write_value(&self.out, entry, self.form)
            return self.flush() if self.out.used_bytes >= OVERFLOW_PIECE_BYTES else 0

        len_bytes = entry_value(entry).len_bytes
        write_length(&self.out, len_bytes)
        while at_bytes < len_bytes:
            piece_bytes = min(len_bytes - at_bytes, OVERFLOW_PIECE_BYTES)
            buf_append(&self.out, value_bytes(entry_value(entry)) + at_bytes, piece_bytes)
            self.flush()
            at_bytes += piece_bytes
        return 0

    cdef int flush(self) except -1:
        cdef Py_ssize_t before_bytes = self.written_bytes
        if self.out.used_bytes == 0:
            return 0
        self.file.write([PyBytes_FromStringAndSize(<const char *> self.out.data, self.out.used_bytes)])
        self.written_bytes += self.out.used_bytes
        self.out.used_bytes = 0

        # A file system in RAM counts against memory-limit.
        is_due = self.written_bytes // REVIEW_STEP_BYTES > before_bytes // REVIEW_STEP_BYTES
        if is_due and not may_hold(self.written_bytes, 0):
            _overrun(self, "memory-limit leaves no headroom for its file")
        return 0


# Returns the oldest RDB version that can hold the whole keyspace, and that a reader of newest_version can load.
cdef int _version_of(Keyspace keyspace, int newest_version, bint functions) except -1:
    idempotent = idempotent_stream(keyspace)
    if idempotent is not None:
        if newest_version != VERSION_ANY and not VERSION_IDEMPOTENCY <= newest_version < VERSION_VALKEY:
            database, name = idempotent
            raise SnapshotError(
                f"stream {name[:100]!r} in database {database} has idempotency data, which a snapshot of RDB version "
                f"{newest_version} cannot hold: it needs Redis 8.6"
            )
        return VERSION_IDEMPOTENCY
    hashes_with_expiry = expiring_hash(keyspace)
    if hashes_with_expiry is None:
        return VERSION_STREAMS if keyspace.had_streams or functions else VERSION_OLDEST
    if newest_version == VERSION_ANY:
        return VERSION_VALKEY if keyspace.valkey_dialect else VERSION_FIELDS
    if newest_version >= VERSION_VALKEY:
        return VERSION_VALKEY
    if newest_version < VERSION_FIELDS:
        database, name = hashes_with_expiry
        raise SnapshotError(
            f"hash {name[:100]!r} in database {database} has a field that expires: a snapshot of RDB version "
            f"{newest_version} cannot say that, only readers since Redis 7.4 and Valkey 9 know it"
        )
    return VERSION_FIELDS


cdef class SnapshotWriter:
    def __init__(
        self,
        Keyspace keyspace not None,
        aux,
        *,
        functions=(),
        Py_ssize_t limit_bytes,
        int newest_version=VERSION_ANY,
        bint packed=False,
        bint summed=True,
        databases=None,
        overflow=None,
    ):
        cdef bytes text
        self.version = _version_of(keyspace, newest_version, len(functions) > 0)
        self._sink = _EncodingSink(keyspace, limit_bytes)
        self._sink.version = self.version
        self._sink.form = FIELDS_VALKEY if self.version >= VERSION_VALKEY else FIELDS_REDIS
        if packed:
            self._sink.form |= TEXT_PACKED
        self._summed = summed
        text = (b"VALKEY%03d" if self.version >= VERSION_VALKEY else b"REDIS%04d") % self.version
        buf_append(&self._sink.out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
        for name, value in aux.items():
            _write_fact(&self._sink.out, name, value)
        text = invalidated(keyspace)
        if text:
            _write_fact(&self._sink.out, b"invalidated-tags", text)
        for text in functions:
            buf_append(&self._sink.out, b"\xf5", 1)
            write_length(&self._sink.out, <uint64_t> PyBytes_GET_SIZE(text))
            buf_append(&self._sink.out, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
        self._snapshot = Snapshot(keyspace, self._sink, databases=databases)

        if overflow is not None:
            self._snapshot.early_sink = self._overflow = _OverflowSink(keyspace, limit_bytes + OVERFLOW_PIECE_BYTES)
            self._overflow.file = overflow
            self._overflow.version = self.version
            self._overflow.form = self._sink.form

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()

    def close(self):
        self._snapshot.close()
        self._sink.pinned, self._sink.pinned_aside = [], []

    @property
    def waits_for_disk(self):
        return self._snapshot.waits_for_disk

    @property
    def entry_count(self):
        return self._snapshot.delivered

    def add_fact(self, bytes name not None, bytes value not None):
        _write_fact(&self._sink.out, name, value)

    def step(self, Py_ssize_t want_bytes, bint ends=True):
        cdef uint8_t end = OPCODE_END
        cdef bint more = True
        self._sink.want_bytes = want_bytes
        while more and not self._sink.full():
            more = self._snapshot.step(ENTRIES_PER_SIZE_CHECK)
        more = more or len(self._sink.pinned) > 0  # the checksum must wait for the pinned strings
        if not more and self._overflow is not None:
            more = self._read_overflow()
        if ends and not more:
            buf_append(&self._sink.out, &end, 1)
            self._sum()
            buf_append(&self._sink.out, &self._crc, 8)
            self._summed_bytes += 8
        return more

    def _read_overflow(self):
        """Appends the next piece of the overflow. Returns False at its end."""
        self._overflow.flush()
        cdef bytes piece = self._overflow.file.read(OVERFLOW_PIECE_BYTES)
        buf_append(&self._sink.out, PyBytes_AS_STRING(piece), PyBytes_GET_SIZE(piece))
        return len(piece) > 0

    def _sum(self):
        cdef Buf *out = &self._sink.out
        if self._summed:
            self._crc = crc64_update(
                self._crc, out.data + self._summed_bytes, out.used_bytes - self._summed_bytes
            )
        self._summed_bytes = out.used_bytes

    @property
    def pinned_bytes(self):
        """The bytes of long strings that wait for the reader where they are, also after their keys have changed."""
        cdef _PinnedString string
        cdef Py_ssize_t total = 0
        for string in self._sink.pinned[1:] + self._sink.pinned_aside:  # the reader is at the first
            total += string.value.len_bytes
        return total

    def _take_pinned(self):
        """Returns the output before the first pinned string, plus that string's next piece."""
        cdef _EncodingSink sink = self._sink
        cdef _PinnedString string = sink.pinned[0], later
        cdef Py_ssize_t head_bytes = string.at, rest_bytes = <Py_ssize_t> string.value.len_bytes - string.taken_bytes
        cdef Py_ssize_t piece_bytes = min(rest_bytes, max(sink.want_bytes, PINNED_PIECE_BYTES_MIN))
        cdef bytes taken = PyBytes_FromStringAndSize(NULL, head_bytes + piece_bytes)
        memcpy(PyBytes_AS_STRING(taken), sink.out.data, <size_t> head_bytes)
        memcpy(PyBytes_AS_STRING(taken) + head_bytes, value_bytes(string.value) + string.taken_bytes, <size_t> piece_bytes)
        buf_drop_front(&sink.out, head_bytes)
        for later in sink.pinned:
            later.at -= head_bytes
        string.taken_bytes += piece_bytes
        if piece_bytes == rest_bytes:
            del sink.pinned[0]
        if self._summed:
            self._crc = crc64_update(self._crc, <const uint8_t *> PyBytes_AS_STRING(taken), len(taken))
        self.written_bytes += <uint64_t> len(taken)
        return taken

    def take(self):
        cdef Buf *out = &self._sink.out
        if self._sink.pinned:
            return self._take_pinned()
        if self._summed_bytes < out.used_bytes:
            self._sum()
        taken = PyBytes_FromStringAndSize(<const char *> out.data, out.used_bytes)
        self.written_bytes += <uint64_t> out.used_bytes
        self._summed_bytes = 0
        if out.cap_bytes > KEPT_BUFFER_BYTES:
            buf_free(out)
        else:
            out.used_bytes = 0
        return taken
