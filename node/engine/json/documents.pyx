"""The JSON data type: where a document is stored, how it is saved and loaded, and how search indexes read it.

A small document lies in its key's entry. A large one is a block of value.pyx. Snapshots and long replies pin that block, and
a write to a pinned block copies it. In RDB files a document is one string of JSON text (ReJSON-RL, version 3).
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from node.engine.data.entries cimport require_fit
from node.engine.data.keyspace cimport EXPIRY_KEEP
from node.engine.json.layout cimport ARRAY, BOOLEAN, NUMBER, OBJECT, STRING, TAG_TRUE, after, content_of, count_of, kind_of
from node.engine.json.paths cimport READ, Path, match_at
from node.engine.json.stored cimport LargeDocument, block_of, document_around, document_held_bytes, document_of
from node.engine.json.text cimport Parser, Printer, double_of
from node.engine.memory.alloc cimport heap_admits, heap_give
from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_free
from node.engine.memory.checkpoints cimport checkpoint
from node.engine.memory.pages cimport begin_spending, end_spending, move_long, release_spent
from node.engine.data.collections cimport Edit
from node.engine.memory.entry cimport TYPE_JSON, entry_mutable_bytes, entry_type
from node.engine.memory.hashing cimport HashKey, hash_span
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.table cimport Store, table_find, word_entry
from node.engine.memory.moves cimport Mover, Progress
from node.engine.structures.object cimport Object, object_move
from node.engine.memory.value cimport (
    value_bytes, value_leave, value_move, value_new, value_pin, value_resize, value_span, value_store, value_unpin,
)
from node.engine.structures.module_type cimport (
    FIELD_STRING, ModuleField, ModuleLoader, ModuleSaver, ModuleType, register_module_type, save_string, save_string_head,
)

from node.engine.json.cbor import json_of_cbor
from node.engine.requests.reply import CommandError

cdef enum:
    ELEMENT_BYTES = 100  # the unit of work in module_type.pxd
    MEASURED_BYTES_PER_STEP = 65536
    PARSED_BYTES_PER_STEP = 65536


# Copies a document into a new block. Set `may_halt` only if the source is not in a buffer that other commands use.
cdef Object *_large_copy(Store *store, Span document, bint may_halt) noexcept nogil:
    cdef Value *block = value_new(&store.values, <size_t> document.len_bytes, <size_t> document.len_bytes)
    if block == NULL:
        return NULL
    block.len_bytes = <size_t> document.len_bytes
    if may_halt:
        move_long(value_bytes(block), document)
    else:
        memcpy(value_bytes(block), document.at, block.len_bytes)
    cdef Object *large = document_around(store, block)
    value_unpin(&store.values, block)
    return large


cdef Object *_allocated(Object *large) except NULL:
    if large == NULL:
        raise MemoryError("no memory for a JSON document")
    return large


cdef int put_document(Keyspace keyspace, int database, Key *key, Span document, int64_t expire_ms) except -1:
    if document.len_bytes <= INLINE_BYTES_MAX:
        keyspace.put_run(database, key, TYPE_JSON, document, expire_ms)
    else:
        keyspace.put_object(database, key, _allocated(_large_copy(&keyspace.store, document, False)), expire_ms)
    return 0


cdef int put_block(Keyspace keyspace, int database, Key *key, Value *block, int64_t expire_ms) except -1:
    if block.len_bytes <= INLINE_BYTES_MAX:
        return put_document(keyspace, database, key, value_span(block), expire_ms)
    keyspace.put_object(database, key, _allocated(document_around(&keyspace.store, block)), expire_ms)
    return 0


# False: no memory, and nothing has changed.
cdef bint _edit_large(LargeDocument *large, Editor editor) noexcept:
    cdef size_t len_bytes = <size_t> editor.new_bytes, room_bytes = len_bytes + len_bytes // 16
    cdef Value *block = large.block
    if block.pins > 0 or len_bytes < block.room_bytes // 4 * 3:
        block = value_new(large.values, len_bytes, len_bytes)
        if block == NULL:
            return False
        editor.apply(value_bytes(large.block), value_bytes(block))
        value_leave(large.values, large.block)
        value_store(large.values, block)
        value_unpin(large.values, block)
    else:
        if len_bytes > block.room_bytes:
            block = value_resize(large.values, block, room_bytes, room_bytes)
            if block == NULL:
                return False
        editor.apply(value_bytes(block), value_bytes(block))
    block.len_bytes = len_bytes
    large.block = block
    large.head.used_bytes = document_held_bytes(large)
    return True


cdef int apply_edits(Keyspace keyspace, int database, Key *key, Entry *entry, Editor editor) except -1:
    cdef uint8_t small[INLINE_BYTES_MAX]
    cdef Py_ssize_t grown_bytes = editor.new_bytes - editor.old_bytes
    cdef Value *block
    cdef Edit edit
    if editor.new_bytes <= INLINE_BYTES_MAX:
        if editor.new_bytes >= editor.old_bytes:
            entry = keyspace.resize_run(database, key, entry, editor.new_bytes)
            editor.apply(entry_mutable_bytes(entry), entry_mutable_bytes(entry))
        else:  # shrinking an entry can fail, so the old one must stay whole
            editor.apply(editor.document, small)
            keyspace.put_run(database, key, TYPE_JSON, span_of(small, editor.new_bytes), EXPIRY_KEEP)
    elif block_of(entry) == NULL:
        block = keyspace.new_value(editor.new_bytes)
        editor.apply(editor.document, value_bytes(block))
        try:
            put_block(keyspace, database, key, block, EXPIRY_KEEP)
        finally:
            value_unpin(&keyspace.store.values, block)
    else:
        # One path may select many places, so the arguments do not tell the size.
        require_fit(keyspace, database, key, <uint64_t> editor.new_bytes, 0)
        if grown_bytes > 0 and not heap_admits(keyspace.store.heap, editor.new_bytes, grown_bytes):
            raise keyspace.no_memory(<size_t> editor.new_bytes, False)
        keyspace.begin_edit(database, key, entry, &edit)
        if not _edit_large(<LargeDocument *> edit.object, editor):
            raise keyspace.no_memory(<size_t> editor.new_bytes, True)
        keyspace.end_edit(&edit)
    return 0


# --- the module type -------------------------------------------------------------------------------------

cdef int64_t _count(Object *value) noexcept nogil:
    return <int64_t> ((<LargeDocument *> value).block.len_bytes // ELEMENT_BYTES)


cdef bint _free_some(Store *store, Object *value, int64_t *budget) noexcept nogil:
    budget[0] -= 1 + _count(value) // 100
    value_leave(&store.values, (<LargeDocument *> value).block)
    heap_give(store.heap, value, sizeof(LargeDocument))
    return False


cdef Object *_copy(Store *store, Object *value) noexcept nogil:
    return _large_copy(store, value_span((<LargeDocument *> value).block), True)


cdef bint _compact(Store *store, Mover *mover, Object **value, Progress *progress) noexcept:
    value[0] = object_move(mover, value[0], sizeof(LargeDocument))
    (<LargeDocument *> value[0]).block = value_move(mover, (<LargeDocument *> value[0]).block)
    return False


cdef uint64_t _audit(Store *store, Object *value) noexcept nogil:
    cdef Span document = value_span((<LargeDocument *> value).block)
    return document_held_bytes(<LargeDocument *> value) if after(document.at) - document.at == document.len_bytes else 0


cdef uint64_t _digest_run(Span document) noexcept nogil:
    cdef HashKey key = HashKey(0, 0)
    return hash_span(&key, document)


cdef uint64_t _digest(Object *value) noexcept nogil:
    return _digest_run(value_span((<LargeDocument *> value).block))


cdef int _save_run(Span document, Buf *out) except -1:
    cdef Printer printer = Printer.__new__(Printer)
    printer.write(document.at)
    return save_string(out, span_of(printer.out.data, printer.out.used_bytes))


cdef class Saver(ModuleSaver):
    """Prints the document twice, because the text's length precedes it in the file."""

    cdef Value *block
    cdef Printer printer
    cdef uint64_t text_bytes
    cdef bint measured

    cdef int begin(self) except -1:
        self.printer = Printer()
        self.block = (<LargeDocument *> self.value).block
        value_pin(self.block)
        self.printer.begin(value_bytes(self.block))
        return 0

    cdef bint step(self, int64_t *budget) except -1:
        cdef Buf *text = &self.printer.out
        cdef int64_t budget_bytes
        while True:
            text.used_bytes = 0
            budget_bytes = max(1, min(budget[0], 1000)) * ELEMENT_BYTES
            self.printer.step(&budget_bytes)
            budget[0] -= 1 + text.used_bytes // ELEMENT_BYTES
            self.text_bytes += <uint64_t> text.used_bytes
            if self.measured:
                buf_append(&self.out, text.data, text.used_bytes)
            elif not self.printer.busy:
                self.measured = True
                save_string_head(&self.out, self.text_bytes)
                self.printer.begin(value_bytes(self.block))
            elif self.text_bytes % MEASURED_BYTES_PER_STEP < <uint64_t> text.used_bytes:
                self.rests = True  # measuring writes nothing, so the sink would never end the step
                return True
            if budget[0] <= 0 or not self.printer.busy:
                return self.printer.busy

    cdef void end(self) noexcept:
        if self.block != NULL:
            value_unpin((<LargeDocument *> self.value).values, self.block)
            self.block = NULL


cdef class Loader(ModuleLoader):
    cdef int take(self, const ModuleField *field) except -1:
        cdef Parser parser = Parser()
        parser.keeps_spelling = self.version != 4  # valkey-json and older releases store numbers that a double would round
        if field.kind != FIELD_STRING or self.value != NULL or self.run.used_bytes > 0:
            raise ValueError("a JSON document must be one string")
        cdef bytes text = json_of_cbor(span_bytes(field.text)) if self.version == 4 else None
        try:
            parser.begin(field.text if text is None else span_of(<const char *> text, len(text)))
            while parser.step(PARSED_BYTES_PER_STEP):
                checkpoint(4 * PARSED_BYTES_PER_STEP)
        except CommandError as error:
            raise ValueError(error.text.decode()) from None
        cdef Span document = span_of(parser.out.data, parser.out.used_bytes)
        if document.len_bytes <= INLINE_BYTES_MAX:
            return buf_append_span(&self.run, document)

        release_spent(field.text, 0, field.text.len_bytes)
        begin_spending(document)
        cdef Object *large = _large_copy(self.store, document, True)
        end_spending()
        self.value = _allocated(large)
        return 0

    cdef int finish(self) except -1:
        if self.value == NULL and self.run.used_bytes == 0:
            raise ValueError("a JSON document must be one string")
        return 0


cdef ModuleType FUNCTIONS
FUNCTIONS.count = _count
FUNCTIONS.free_some = _free_some
FUNCTIONS.copy = _copy
FUNCTIONS.compact = _compact
FUNCTIONS.audit = _audit
FUNCTIONS.digest = _digest
FUNCTIONS.save_run = _save_run
FUNCTIONS.digest_run = _digest_run
register_module_type(TYPE_JSON, &FUNCTIONS, Saver, Loader)


# --- for search indexes ----------------------------------------------------------------------------------

cdef object _scalar(const uint8_t *value):
    if kind_of(value) == STRING:
        return span_bytes(content_of(value))
    if kind_of(value) == NUMBER:
        return double_of(value, True)
    return value[0] == TAG_TRUE if kind_of(value) == BOOLEAN else None


def with_type_mark(bytes text not None, int kind):
    """The text of a loaded value in the form that node/search/json_scalars.py reads."""
    is_text = kind == STRING or kind == ARRAY or kind == OBJECT
    return text if is_text and not text.startswith(b"\xff") else b"\xff" + text


cdef class PathReader:
    """Reads one path from stored documents, without expiring a key or counting an access.

    The path means what it did in release 0.12. An index does not record which release defined it, and all members must agree.
    Each method returns None if the key is missing, has another type, or the path matches nothing.

    Raises:
        CommandError: the path is invalid, or a selection exceeds a limit.
    """

    cdef Path path
    cdef bint marks_types  # in the results of `text`

    def __cinit__(self, bytes path not None, bint marks_types=False):
        self.marks_types = marks_types
        self.path = Path()
        self.path.is_replayed = True
        self.path.compile(span_of(<const char *> path, len(path)))

    # The first match, or NULL.
    cdef const uint8_t *_select(self, Keyspace keyspace, int database, bytes name) except? NULL:
        cdef Key key = keyspace.locate(span_of(<const char *> name, len(name)))
        keyspace.check_database(database)
        if keyspace.databases[database] == NULL:
            return NULL
        cdef uint64_t *word = table_find(&keyspace.databases[database].table[key.slot], key.hash, key.name)
        if word == NULL or entry_type(word_entry(word[0])) != TYPE_JSON:
            return NULL
        if self.path.count > 4096:
            buf_free(&self.path.matches)
        self.path.select(document_of(word_entry(word[0])).at, READ)
        return self.path.document + match_at(self.path, 0).at if self.path.count else NULL

    def scalars(self, Keyspace keyspace not None, int database, bytes key not None):
        """Returns all matches, with each array replaced by its elements. Null and other containers become None."""
        cdef const uint8_t *value = self._select(keyspace, database, key)
        cdef const uint8_t *at
        cdef Py_ssize_t index
        if value == NULL:
            return None
        found = []
        for index in range(self.path.count):
            value = self.path.document + match_at(self.path, index).at
            at = content_of(value).at if kind_of(value) == ARRAY else value
            while at < after(value):
                found.append(_scalar(at))
                at = after(at)
        return found

    def vector(self, Keyspace keyspace not None, int database, bytes key not None):
        """The first match as float32 values; empty unless it is an array of numbers."""
        cdef const uint8_t *at = self._select(keyspace, database, key)
        if at == NULL:
            return None
        cdef Py_ssize_t index, count = count_of(at) if kind_of(at) == ARRAY else 0
        cdef bytes vector = PyBytes_FromStringAndSize(NULL, 4 * count)
        at = content_of(at).at
        for index in range(count):
            if kind_of(at) != NUMBER:
                return b""
            (<float *> PyBytes_AS_STRING(vector))[index] = <float> double_of(at, False)
            at = after(at)
        return vector

    def text(self, Keyspace keyspace not None, int database, bytes key not None):
        """Returns the first match as JSON text. A string is returned without quotes and escapes."""
        cdef const uint8_t *value = self._select(keyspace, database, key)
        cdef Printer printer
        if value == NULL:
            return None
        cdef int kind = kind_of(value)
        if kind == STRING:
            text = _scalar(value)
        else:
            printer = Printer()
            printer.write(value)
            text = span_bytes(span_of(printer.out.data, printer.out.used_bytes))
        return with_type_mark(text, kind) if self.marks_types else text
