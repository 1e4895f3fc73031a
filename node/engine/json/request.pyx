"""The state of a running JSON command, and the stepwise JSON.GET and JSON.SET, which let other clients run in between."""

from functools import partial

cimport cython
from libc.stdlib cimport realloc
from libc.string cimport memcpy

from node.engine.json.stored cimport block_of, document_of
from node.engine.json.layout cimport DEPTH_MAX, DOCUMENT_BYTES_MAX, STRING, content_of, kind_of
from node.engine.json.paths cimport READ, Match, is_jsonpath, match_at
from node.engine.memory.buf cimport Buf, buf_reserve
from node.engine.memory.checkpoints cimport CHECK_WORK, ITEM_WORK, checkpoint, checkpoint_draft
from node.engine.memory.span cimport span_bytes, span_is
from node.engine.memory.table cimport table_find, word_entry
from node.engine.memory.value cimport value_bytes, value_pin, value_span, value_unpin
from node.engine.requests.registry cimport Command

from node.engine.json.documents import with_type_mark
from node.engine.memory.checkpoints import in_steps
from node.engine.requests.phrases import unconfirmed_read
from node.engine.requests.reply import BLOCKED, NO_REPLY, CommandError

cdef extern from "Python.h":
    str PyUnicode_DecodeUTF8Stateful(const char *text, Py_ssize_t len_bytes, const char *errors, Py_ssize_t *consumed)

cdef enum:
    STEP_WORK = 49152  # bytes parsed or printed, or values skipped: 0.1 to 0.4 ms
    STEP_COPY_BYTES = 262144
    QUICK_BYTES_MAX = 131072  # FieldReader uses steps if the document's size times the number of paths exceeds this

NO_PATH = "ERR Path does not exist"
cdef str PARSED_NOTE = "json"  # in Session.notes: the Request that has parsed the value of the running JSON.SET


@cython.final
@cython.no_gc_clear
cdef class Pin:
    """Keeps a block alive and unchanged between the steps of a command."""

    def __dealloc__(self):
        if self.block != NULL:
            value_unpin(&self.keyspace.store.values, self.block)


@cython.final
cdef class Request:
    """The state and buffers of one command."""

    def __cinit__(self):
        self.path, self.parser, self.printer, self.editor = Path(), Parser(), Printer(), Editor()
        self.memory = self.path.memory = self.editor.memory = QueryMemory.__new__(QueryMemory)


cdef int refuse(const char *text) except -1:
    raise CommandError(text)


cdef Py_ssize_t check_utf8(Span text, Py_ssize_t at) except -1:
    cdef Py_ssize_t index, piece_bytes = min(text.len_bytes - at, <Py_ssize_t> STEP_WORK)
    cdef bint is_last = at + piece_bytes == text.len_bytes
    cdef uint8_t bits = 0
    for index in range(at, at + piece_bytes):
        bits |= text.at[index]
    if bits < 128:
        return at + piece_bytes

    try:  # a piece that is not the last may end within a character, and is then shortened
        PyUnicode_DecodeUTF8Stateful(<const char *> text.at + at, piece_bytes, NULL, NULL if is_last else &piece_bytes)
    except UnicodeDecodeError:
        refuse("Couldn't parse as UTF-8 string")
    return at + piece_bytes


cdef void set_limits(Session s, Parser parser) noexcept:
    parser.bytes_max, parser.depth_max = DOCUMENT_BYTES_MAX, DEPTH_MAX
    if not s.apply_stream:  # the primary has accepted the write under its own limits
        parser.bytes_max = min(parser.bytes_max, s.keyspace.limits.json_bytes_max or parser.bytes_max)
        parser.depth_max = min(parser.depth_max, s.keyspace.limits.json_depth_max)


# --- the reply of JSON.GET -------------------------------------------------------------------------------

# Returns the printer's field for this option; NULL if the word is not an option.
cdef inline Span *_option(Printer printer, Span word) noexcept:
    if span_is(word, "INDENT"):
        return &printer.indent
    if span_is(word, "NEWLINE"):
        return &printer.newline
    return &printer.space if span_is(word, "SPACE") else NULL


cdef int begin_get(Request r, const Span *words, Py_ssize_t count) except -1:
    cdef const Span *end = words + count
    cdef Span *option
    r.printer.reset()
    r.word, r.path_count, r.paths_done, r.printed, r.as_arrays = words, 0, 0, -1, False
    while words < end:
        option = _option(r.printer, words[0])
        if option != NULL:
            words += 1
            if words == end:
                refuse("ERR wrong number of arguments for 'json.get' command")
            option[0] = words[0]
        elif span_is(words[0], "FORMAT"):
            refuse("ERR FORMAT argument is not supported. The path to a member of this name is .format")
        elif not span_is(words[0], "NOESCAPE"):  # NOESCAPE is ignored: only the escapes that JSON requires are ever written
            r.path_count += 1
            r.as_arrays |= is_jsonpath(words[0])
        words += 1
    return r.printer.open(c'{') if r.path_count > 1 else 0


cdef int _next_path(Request r) except -1:
    cdef Span text = span_of(b".", 1)
    while r.path_count > 0:
        text = r.word[0]
        r.word += 1
        if _option(r.printer, text) != NULL:
            r.word += 1
        elif not span_is(text, "NOESCAPE"):
            break
    if r.path_count > 1:
        r.printer.item(r.paths_done == 0)
        r.printer.name(text)
    if r.as_arrays:
        r.printer.open(c'[')
    r.path.compile(text)
    r.printed, r.selecting = 0, True
    return r.path.begin(r.document, READ)


cdef bint get_some(Request r) except -1:
    cdef int64_t budget = STEP_WORK
    while budget > 0:
        count_texts(r)
        checkpoint_draft(ITEM_WORK, r.printer.out.used_bytes)
        if r.printer.out.used_bytes > DOCUMENT_BYTES_MAX:
            refuse("LIMIT The reply would exceed 512 MiB")
        if r.printed < 0:
            _next_path(r)
            budget -= r.path.text.len_bytes
        elif r.printer.busy:
            r.printer.step(&budget)
        elif r.printed < r.path.count and (r.as_arrays or r.printed == 0):
            if r.as_arrays:
                r.printer.item(r.printed == 0)
            r.printer.begin(r.document + match_at(r.path, _buffered(r) - (r.path.count - r.printed)).at)
            r.printed += 1
            budget -= 4 + r.printer.newline.len_bytes + r.printer.indent.len_bytes
        elif r.selecting and (r.as_arrays or r.printed == 0):
            r.path.matches.used_bytes = 0  # these matches are already printed
            r.selecting = r.path.step(&budget)
        else:
            if r.as_arrays:
                r.printer.close(c']', r.printed == 0)
            elif r.printed == 0:
                refuse(NO_PATH)
            r.printed = -1
            r.paths_done += 1
            if r.paths_done >= r.path_count:
                checkpoint(STEP_WORK - budget)
                return r.printer.close(c'}', False) if r.path_count > 1 else False
    count_texts(r)
    checkpoint_draft(CHECK_WORK, r.printer.out.used_bytes)
    return True


cdef inline Py_ssize_t _buffered(Request r) noexcept:
    return <size_t> r.path.matches.used_bytes // sizeof(Match)


cdef int print_value(Request r, const uint8_t *value) except -1:
    cdef Printer printer = r.printer
    cdef int64_t budget
    printer.begin(value)
    while printer.busy:
        budget = STEP_WORK
        printer.step(&budget)
        count_texts(r)
        checkpoint_draft(4 * (STEP_WORK - budget), printer.out.used_bytes)
    return 0


# --- commands in steps -----------------------------------------------------------------------------------

cdef Pin _pin(Keyspace keyspace, Value *block):
    cdef Pin pin = Pin()
    pin.keyspace, pin.block = keyspace, block
    if block != NULL:
        value_pin(block)
    return pin


# Moves the end of a buffer into r.result, and frees that end. True: more follows.
cdef bint _move_some(Session s, Request r, Buf *buf) except -1:
    cdef Py_ssize_t rest = max(buf.used_bytes - STEP_COPY_BYTES, 0)
    if r.result is None:
        r.result = _pin(s.keyspace, NULL)
        r.result.block = s.keyspace.new_value(buf.used_bytes)
    memcpy(value_bytes(r.result.block) + rest, buf.data + rest, <size_t> (buf.used_bytes - rest))
    buf.used_bytes = rest
    cdef uint8_t *shorter = <uint8_t *> realloc(buf.data, <size_t> rest + 1)
    if shorter != NULL:
        buf.data, buf.cap_bytes = shorter, rest + 1
    return rest > 0


# Returns an array of Spans for these words. The caller must keep the bytearray alive.
cdef bytearray _spans_of(list words):
    cdef bytearray spans = bytearray(len(words) * sizeof(Span))
    cdef Py_ssize_t index
    for index in range(len(words)):
        (<Span *> <char *> spans)[index] = span_in(words[index])
    return spans


def _get_steps(Session s, list words, Pin large, bytes small):
    """Answers from the document as it was when the command arrived."""
    cdef Request r = Request()
    cdef bytearray spans = _spans_of(words)
    cdef Span document = span_in(small) if large.block == NULL else value_span(large.block)
    cdef Py_ssize_t mark
    cdef bint unconfirmed = not s.engine.gate.settled
    r.document, r.path.is_strict = document.at, True
    begin_get(r, <Span *> <char *> spans + 2, len(words) - 2)
    buf_reserve(&r.printer.out, document.len_bytes * 3 // 2)  # avoids copies on growth; untouched pages are free
    yield
    try:
        while get_some(r):
            yield
    except CommandError as error:
        return error.failure
    large = None
    while _move_some(s, r, &r.printer.out):
        yield
    if unconfirmed and not s.engine.gate.closed:  # a primary that steps down opens the gate, and may lose what was read
        return CommandError(unconfirmed_read()).failure
    mark = s.out.used_bytes
    s.reply_pinned(r.result.block, value_span(r.result.block))
    s.mute(mark)
    if s.engine.gate.written > s.engine.gate.committed:
        s.hold_reply(mark, s.engine.gate.written)
    return NO_REPLY


def _set_steps(Session s, list words, Pin text, Py_ssize_t text_bytes):
    """Parses the value, and then dispatches the command again: rights, slots and roles may have changed meanwhile."""
    cdef Request r = Request()
    cdef Command command = s.command
    cdef bint asking = s.asking
    cdef bytearray spans = _spans_of(words)
    cdef Span *argv = <Span *> <char *> spans
    cdef Py_ssize_t checked = 0
    argv[3] = span_of(value_bytes(text.block), text_bytes)
    set_limits(s, r.parser)
    r.parser.begin(argv[3])
    yield
    try:
        while checked < text_bytes:
            checked = check_utf8(argv[3], checked)
            yield
        while r.parser.step(STEP_WORK):
            count_texts(r)
            yield
    except CommandError as error:
        return error.failure
    while _move_some(s, r, &r.parser.out):
        yield
    r.memory.release()  # the value is in the keyspace's heap now
    r.operand, r.depth, r.value_index, r.value_count = value_bytes(r.result.block), r.parser.depth, 3, 1
    r.path.is_strict = r.may_refuse = True
    if command.calls > 0:  # do not count the call twice
        command.calls -= 1
        s.engine.counters.commands -= 1
    if s.notes is None:
        s.notes = {}
    while True:
        yield
        s.notes[PARSED_NOTE] = r
        s.argv, s.argc, s.first_key_index, s.asking, s.blocked = argv, len(words), 0, asking, False
        s.ready_key = words[1]  # mark this as a retry, because MONITOR has already shown the command
        if s.engine.tick_source != NULL:
            s.engine.ticks_mark = s.engine.tick_source()
        try:
            if s.dispatch(command) == 0:
                return NO_REPLY
            s.stalled = True  # writes are paused: no step runs until they resume
        finally:
            s.argv, s.argc, s.blocked, s.ready_key = NULL, 0, True, None
            del s.notes[PARSED_NOTE]


cdef int get_in_steps(Session s, Entry *entry) except -1:
    small = span_bytes(document_of(entry)) if block_of(entry) == NULL else None
    s.blocked = s.reply_in_steps(_get_steps(s, s.arguments(), _pin(s.keyspace, block_of(entry)), small)) is BLOCKED
    return 0


cdef Request parsed_in_steps(Session s):
    cdef int index
    if s.notes is not None and PARSED_NOTE in s.notes:
        return s.notes[PARSED_NOTE]
    cdef Pin text = _pin(s.keyspace, s.argument_value(3))
    if text.block == NULL:  # an argument that arrived in one piece has no block of its own
        text.block = s.keyspace.new_value(s.argv[3].len_bytes)
        memcpy(value_bytes(text.block), s.argv[3].at, text.block.len_bytes)
    words = [b"" if index == 3 else span_bytes(s.argv[index]) for index in range(s.argc)]
    s.blocked = s.reply_in_steps(_set_steps(s, words, text, s.argv[3].len_bytes)) is BLOCKED
    return None


# --- the fields of a search result -----------------------------------------------------------------------

def _texts(Pin large, bytes small, tuple paths, bint marks_types, int64_t room_bytes):
    cdef Request r = Request()
    cdef const uint8_t *document = span_in(small).at if large.block == NULL else value_bytes(large.block)
    cdef const uint8_t *value
    cdef Span found
    r.path.is_replayed = True  # as in PathReader
    texts = []
    for path in paths:
        r.path.compile(span_in(path))
        r.path.select(document, READ)
        if r.path.count == 0 or room_bytes < 0:  # over the limit, which the caller reports
            texts.append(None)
            continue
        value = document + match_at(r.path, 0).at
        r.printer.reset()
        if kind_of(value) != STRING:
            print_value(r, value)
        found = content_of(value) if kind_of(value) == STRING else span_of(r.printer.out.data, r.printer.out.used_bytes)
        r.memory.add(found.len_bytes)
        text = span_bytes(found)
        texts.append(with_type_mark(text, kind_of(value)) if marks_types else text)
        room_bytes -= len(text)
        checkpoint(len(text) + len(path))
    return texts


cdef class FieldReader:
    """Reads the RETURN paths of a search from a document in steps, if that may take long."""

    cdef tuple paths
    cdef bint marks_types
    cdef bint are_costly  # the paths may be slow even in a small document

    def __cinit__(self, tuple paths not None, bint marks_types):
        self.marks_types = marks_types
        self.paths = paths
        self.are_costly = any(b"?" in path or b".." in path or b"," in path for path in paths)

    def steps(self, Keyspace keyspace not None, int database, bytes name not None, int64_t room_bytes):
        """Returns a generator that computes PathReader.text for each path, or None if calling that directly is quick."""
        cdef Key key = keyspace.locate(span_in(name))
        cdef Entry *entry = word_entry(table_find(&keyspace.databases[database].table[key.slot], key.hash, key.name)[0])
        cdef Pin large
        if not self.are_costly and document_of(entry).len_bytes * len(self.paths) <= QUICK_BYTES_MAX:
            return None
        large = _pin(keyspace, block_of(entry))
        small = span_bytes(document_of(entry)) if large.block == NULL else None
        return in_steps(partial(_texts, large, small, self.paths, self.marks_types, room_bytes))
