"""Writes a snapshot of some slots as commands that recreate their keys. This is the first phase of a slot migration.

    SELECT database                              whenever it changes; the first one is 0
    SET key value PXAT ms                        a string, preceded by its memcached metadata (data/items.pyx)
    RESTORE key ms payload REPLACE ABSTTL        a collection, any stream, a value of a module type
    RPUSH, SADD, ZADD, HSET key ...              a large collection, in batches, followed by PEXPIREAT
    the commands of a ModuleSaver                the same, for a module type that has `moves_as_commands`
    HPEXPIREAT key ms FIELDS 1 field             an expiring field of a large hash
    TOUCH key "\\0label ..."                      a key's tag metadata (data/tag_metadata.pyx)

The data travels as commands, not as a snapshot file, so that the target's replicas, AOF and snapshots treat it like any other
write. A replica that joins in the middle of the migration needs nothing that was sent earlier.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport strlen

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.commands.dump cimport PAYLOAD_STREAMS, end_payload, write_payload
from node.engine.data.items cimport NOTE_BYTES_MAX, has_notes, write_note
from node.engine.data.keyspace cimport EXPIRY_NONE, Keyspace
from node.engine.data.tag_metadata cimport as_word
from node.engine.data.rdb_stream cimport write_stream_node
from node.engine.data.rdb_write cimport FIELDS_REDIS, large_kind
from node.engine.data.snapshot cimport Snapshot, SnapshotSink
from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.pages cimport begin_spending, buf_move, end_spending, move_to_bytes
from node.engine.memory.entry cimport (
    TYPE_HASH,
    TYPE_LIST,
    TYPE_SET,
    TYPE_STREAM,
    TYPE_STRING,
    TYPE_ZSET,
    Entry,
    entry_expiry_ms,
    entry_int64,
    entry_key,
    entry_run,
    entry_string,
    entry_type,
    is_module_type,
)
from node.engine.memory.scores cimport DOUBLE_TEXT_BYTES, double_to_bytes
from node.engine.memory.span cimport Span, int64_to_bytes, span_of
from node.engine.requests.resp cimport resp_bulk, resp_prefixed
from node.engine.structures.stream cimport StreamNode
from node.engine.memory.rdb_length cimport write_length
from node.engine.structures.module_type cimport FIELD_END, module_type, save_module_id

from node.engine.data.rdb_values import SnapshotError

cdef enum:
    ENTRIES_PER_SIZE_CHECK = 32  # entries written between two checks of the buffer size
    TOGETHER = 128  # arguments per command for a large collection
    TOGETHER_BYTES = 16384
    EARLY_PIECE_BYTES = 262144
    KIND_STREAM = 19
    PAYLOAD_MODULES = 9
    PAYLOAD_IDEMPOTENCY = 13  # the version of a payload with any other kind of stream

cdef Py_ssize_t KEPT_BUFFER_BYTES = 1 << 20  # a larger buffer is freed after use


cdef int _word(Buf *out, const char *word) except -1:
    return resp_bulk(out, span_of(word, <Py_ssize_t> strlen(word)))


cdef int _number(Buf *out, int64_t value) except -1:
    cdef uint8_t digits[24]
    return resp_bulk(out, span_of(digits, int64_to_bytes(value, digits)))


cdef int _note(Buf *out, const Entry *entry) except -1:
    cdef uint8_t text[NOTE_BYTES_MAX]
    resp_prefixed(out, 42, 2)
    _word(out, "PING")
    return resp_bulk(out, span_of(text, write_note(entry, text)))


cdef class _CommandSink(SnapshotSink):
    cdef Buf out  # owned; complete commands that wait for `take`
    # One write, such as a flush, can deliver most of the snapshot early. In one piece, that would hold up both nodes past a lease.
    cdef list early_pieces  # they precede `out`
    cdef Py_ssize_t early_bytes
    cdef bint is_in_step
    cdef Buf payload  # owned
    cdef Py_ssize_t limit_bytes
    cdef Py_ssize_t want_bytes  # the current step ends when `out` holds this many bytes
    # The large collection that is being written: its key, its expiry, and the arguments collected for the next command.
    cdef int type
    cdef bint as_payload  # `words` collects the payload of one RESTORE
    cdef Buf key  # owned
    cdef int64_t expire_ms
    cdef Buf words  # owned
    cdef int word_count
    cdef bytes next_tag_meta  # the tag metadata of the next entry; None: it has none
    cdef bytes large_tag_meta  # the tag metadata of the large collection
    cdef int large_database
    cdef int selected  # the database at the end of `out`

    def __dealloc__(self):
        buf_free(&self.out)
        buf_free(&self.payload)
        buf_free(&self.key)
        buf_free(&self.words)

    cdef int _check_room(self) except -1:
        cdef Py_ssize_t waiting_bytes = self.early_bytes + self.out.used_bytes
        if waiting_bytes > self.limit_bytes:
            raise SnapshotError(f"{waiting_bytes} bytes wait for the target of the slots, the limit is {self.limit_bytes}")
        return 0

    cdef bytes take_out(self):
        cdef Span written = span_of(self.out.data, self.out.used_bytes)
        begin_spending(written)
        try:
            taken = move_to_bytes(written)
        finally:
            end_spending()

        if self.out.cap_bytes > KEPT_BUFFER_BYTES:
            buf_free(&self.out)
        else:
            self.out.used_bytes = 0
        return taken

    cdef int _select(self, int database) except -1:
        if database != self.selected:
            self.selected = database
            resp_prefixed(&self.out, 42, 2)
            _word(&self.out, "SELECT")
            _number(&self.out, database)
        return 0

    cdef int tag_meta(self, Span text) except -1:
        self.next_tag_meta = as_word("label", text)
        return 0

    cdef int _write_tag_meta(self, Span key, bytes tag_meta) except -1:
        if tag_meta is not None:
            resp_prefixed(&self.out, 42, 3)
            _word(&self.out, "TOUCH")
            resp_bulk(&self.out, key)
            resp_bulk(&self.out, span_of(PyBytes_AS_STRING(tag_meta), PyBytes_GET_SIZE(tag_meta)))
        return 0

    cdef int entry(self, int database, uint32_t slot, Entry *entry) except -1:
        cdef bytes tag_meta = self.next_tag_meta
        self.next_tag_meta = None
        if self.out.used_bytes >= EARLY_PIECE_BYTES and not self.is_in_step:
            self.early_bytes += self.out.used_bytes
            self.early_pieces.append(self.take_out())
        self._select(database)
        self._write_entry(entry)
        return self._write_tag_meta(entry_key(entry), tag_meta)

    cdef int _write_entry(self, Entry *entry) except -1:
        cdef uint8_t scratch[24]
        cdef int64_t expire_ms = entry_expiry_ms(entry)
        self._check_room()
        if entry_type(entry) == TYPE_STRING:
            if has_notes(entry):
                _note(&self.out, entry)
            resp_prefixed(&self.out, 42, 3 if expire_ms == EXPIRY_NONE else 5)
            _word(&self.out, "SET")
            resp_bulk(&self.out, entry_key(entry))
            resp_bulk(&self.out, entry_string(entry, scratch))
            if expire_ms != EXPIRY_NONE:
                _word(&self.out, "PXAT")
                _number(&self.out, expire_ms or 1)  # SET refuses 0
            return 0
        self.payload.used_bytes = 0
        write_payload(&self.payload, entry, FIELDS_REDIS)
        return self._restore(entry_key(entry), expire_ms)

    cdef int _move_payload(self) except -1:
        cdef Span payload = span_of(self.payload.data, self.payload.used_bytes)
        resp_prefixed(&self.out, c"$", payload.len_bytes)
        buf_reserve(&self.out, payload.len_bytes + 64)  # for the command's last words too, or the buffer would double

        begin_spending(payload)
        try:
            buf_move(&self.out, payload)
        finally:
            end_spending()
        return buf_append(&self.out, b"\r\n", 2)

    cdef int _restore(self, Span key, int64_t expire_ms) except -1:
        resp_prefixed(&self.out, 42, 5 if expire_ms == EXPIRY_NONE else 6)
        _word(&self.out, "RESTORE")
        resp_bulk(&self.out, key)
        _number(&self.out, 0 if expire_ms == EXPIRY_NONE else expire_ms or 1)  # 0 would mean no expiry
        self._move_payload()
        _word(&self.out, "REPLACE")
        if expire_ms != EXPIRY_NONE:
            _word(&self.out, "ABSTTL")
        if self.payload.cap_bytes > KEPT_BUFFER_BYTES:
            buf_free(&self.payload)
        return 0

    # --- a large collection ------------------------------------------------------------------------------

    cdef int begin_large(self, int database, uint32_t slot, Entry *entry, int64_t count, int64_t earliest_ms) except -1:
        cdef Span key = entry_key(entry)
        cdef uint8_t kind = <uint8_t> large_kind(entry_type(entry), earliest_ms, FIELDS_REDIS)
        self._check_room()
        self.large_database = database
        self.large_tag_meta = self.next_tag_meta
        self.next_tag_meta = None
        self.type = entry_type(entry)
        self.expire_ms = entry_expiry_ms(entry)
        self.key.used_bytes = 0
        buf_append(&self.key, key.at, key.len_bytes)
        self.as_payload = self.type == TYPE_STREAM or (is_module_type(self.type) and not module_type(self.type).moves_as_commands)
        if self.as_payload:
            self.words.used_bytes = 0
            buf_append(&self.words, &kind, 1)
            if self.type == TYPE_STREAM:
                write_length(&self.words, <uint64_t> count)
            else:
                save_module_id(&self.words, self.type)
        return 0

    cdef int member(self, Entry *member) except -1:
        cdef uint8_t text[DOUBLE_TEXT_BYTES]
        cdef int64_t bits
        cdef int64_t expire_ms = entry_expiry_ms(member)
        if self.type == TYPE_ZSET:
            bits = entry_int64(member)
            self._add(span_of(text, double_to_bytes((<double *> &bits)[0], text)))
        self._add(entry_key(member))
        if self.type == TYPE_HASH:
            self._add(entry_run(member))
            if expire_ms != EXPIRY_NONE:
                self._flush()
                resp_prefixed(&self.out, 42, 6)
                _word(&self.out, "HPEXPIREAT")
                resp_bulk(&self.out, span_of(self.key.data, self.key.used_bytes))
                _number(&self.out, expire_ms)
                _word(&self.out, "FIELDS")
                _number(&self.out, 1)
                return resp_bulk(&self.out, entry_key(member))
        return self._flush() if self.word_count >= TOGETHER or self.words.used_bytes >= TOGETHER_BYTES else 0

    cdef int item(self, Span text) except -1:
        self._add(text)
        return self._flush() if self.word_count >= TOGETHER or self.words.used_bytes >= TOGETHER_BYTES else 0

    cdef int _add(self, Span word) except -1:
        self.word_count += 1
        return resp_bulk(&self.words, word)

    cdef int _flush(self) except -1:
        if self.word_count == 0:
            return 0
        self._select(self.large_database)
        resp_prefixed(&self.out, 42, 2 + self.word_count)
        if self.type == TYPE_LIST:
            _word(&self.out, "RPUSH")
        elif self.type == TYPE_SET:
            _word(&self.out, "SADD")
        elif self.type == TYPE_ZSET:
            _word(&self.out, "ZADD")
        else:
            _word(&self.out, "HSET")
        resp_bulk(&self.out, span_of(self.key.data, self.key.used_bytes))
        buf_append(&self.out, self.words.data, self.words.used_bytes)
        self.words.used_bytes = 0
        self.word_count = 0
        return 0

    cdef int node(self, const StreamNode *node, uint32_t live) except -1:
        return write_stream_node(&self.words, node, live)

    cdef int rest(self, const Buf *rest) except -1:
        if self.as_payload:
            self.want_bytes -= rest.used_bytes  # it counts as work of this step
            return buf_append(&self.words, rest.data, rest.used_bytes)
        self._select(self.large_database)
        return buf_append(&self.out, rest.data, rest.used_bytes)

    cdef int end_large(self) except -1:
        cdef Span key = span_of(self.key.data, self.key.used_bytes)
        self._select(self.large_database)
        if self.as_payload:
            buf_free(&self.payload)
            self.payload, self.words = self.words, self.payload
            if self.type == TYPE_STREAM:
                end_payload(&self.payload, 0, PAYLOAD_STREAMS if self.payload.data[0] == KIND_STREAM else PAYLOAD_IDEMPOTENCY)
            else:
                write_length(&self.payload, FIELD_END)
                end_payload(&self.payload, 0, PAYLOAD_MODULES)
            self._restore(key, self.expire_ms)
            return self._write_tag_meta(key, self.large_tag_meta)
        self._flush()
        if self.expire_ms != EXPIRY_NONE:
            resp_prefixed(&self.out, 42, 3)
            _word(&self.out, "PEXPIREAT")
            resp_bulk(&self.out, key)
            _number(&self.out, self.expire_ms)
        return self._write_tag_meta(key, self.large_tag_meta)

    cdef bint full(self) noexcept:
        return self.out.used_bytes >= self.want_bytes

    cdef void end_step(self) noexcept:
        self.want_bytes = 0

    cdef size_t early_limit_bytes(self) noexcept:
        return <size_t> self.limit_bytes


cdef class SlotWriter:
    cdef readonly uint64_t written_bytes
    cdef _CommandSink _sink
    cdef Snapshot _snapshot

    def __init__(self, Keyspace keyspace not None, slots, *, Py_ssize_t limit_bytes, databases=None):
        self._sink = _CommandSink()
        self._sink.takes_commands = True
        self._sink.early_pieces = []
        self._sink.limit_bytes = limit_bytes
        self._snapshot = Snapshot(keyspace, self._sink, databases=databases or range(keyspace.shown_count), slots=slots)

    def close(self):
        self._snapshot.close()

    @property
    def waits_for_disk(self):
        return self._snapshot.waits_for_disk

    @property
    def waiting_bytes(self):
        return self._sink.early_bytes + self._sink.out.used_bytes

    @property
    def entry_count(self):
        return self._snapshot.delivered

    def step(self, Py_ssize_t want_bytes):
        cdef bint more = True
        self._sink.want_bytes = want_bytes
        self._sink.is_in_step = True
        while more and not self._sink.early_pieces and not self._sink.full():
            more = self._snapshot.step(ENTRIES_PER_SIZE_CHECK)
        self._sink.is_in_step = False
        return more

    def take(self):
        if self._sink.early_pieces:
            taken = self._sink.early_pieces.pop(0)
            self._sink.early_bytes -= len(taken)
        else:
            taken = self._sink.take_out()
        self.written_bytes += <uint64_t> len(taken)
        return taken
