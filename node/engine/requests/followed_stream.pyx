"""The data path of following (node/follow): selects our slots from another server's stream, and applies them.

    source's stream --> StreamFilter --> commands --> applying_session --> key space, and our own stream of effects

The filter releases whole units: a command with its memcached note, or a transaction. Its offset is therefore always a
position from which the stream can be resumed. It handles commands with keys in fixed places, and calls Python for the rest.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memcpy

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject

from node.engine.data.items cimport is_note
from node.engine.memory.buf cimport Buf, buf_append, buf_drop_front, buf_free
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, int64_to_bytes, span_bytes, span_is, span_of, span_to_int64
from node.engine.requests.call cimport Call, make_source
from node.engine.requests.engine cimport Engine
from node.engine.requests.key_positions cimport KeyPositions, find_keys
from node.engine.requests.registry cimport FLAG_MOVABLEKEYS, FLAG_PUBSUB, FLAG_WRITE, Command
from node.engine.requests.replica_apply cimport Applied
from node.engine.requests.resp cimport (
    PARSE_BROKEN,
    PARSE_MORE,
    Parser,
    parser_free,
    parser_restart,
    parser_step,
    resp_bulk,
    resp_prefixed,
)
from node.engine.requests.session cimport Session
from node.engine.structures.effects cimport Effects

cdef enum:
    SLOT_BITS_BYTES = 2048
    KEPT_BUFFER_BYTES = 1048576  # a larger buffer is freed once it is empty
    UNIT_BYTES_MAX = 1073741824


class CannotFollow(Exception):
    """The source sent something that cannot be copied faithfully."""


cdef int _drop_front(Buf *buf, Py_ssize_t count_bytes) noexcept:
    if count_bytes == buf.used_bytes and buf.cap_bytes > KEPT_BUFFER_BYTES:
        buf_free(buf)
    elif count_bytes > 0:
        buf_drop_front(buf, count_bytes)
    return 0


cdef class StreamFilter:
    cdef readonly int64_t offset
    cdef readonly int64_t database
    cdef Engine _engine
    cdef object _rewrite
    cdef int64_t _hidden_from
    cdef uint8_t _chosen[SLOT_BITS_BYTES]
    cdef Parser _parser
    cdef Buf _input  # owned
    cdef Buf _output  # owned
    cdef Py_ssize_t _unit_at  # where the unfinished unit begins in the input; corresponds to `offset`
    cdef Py_ssize_t _parsed_at
    cdef Py_ssize_t _released_bytes  # bytes of the output that belong to whole units
    cdef Py_ssize_t _note_bytes  # size of the memcached note right before `_parsed_at`; 0: none
    cdef int64_t _selected  # the source's selected database at `_parsed_at`
    cdef int64_t _output_database  # -1: the next command needs a SELECT
    cdef bint _in_transaction
    cdef bint _multi_written
    cdef bint _advancing
    cdef public bint leaves_keys
    cdef public bint sets_databases  # our cluster takes `spread-databases` from this source, so no key can be hidden

    def __cinit__(self, Engine engine not None, rewrite, *, int64_t offset, int64_t database, int64_t hidden_from):
        self._engine = engine
        self._rewrite = rewrite
        self._hidden_from = hidden_from
        self.offset = offset
        self.database = database
        self._rewind()

    def __dealloc__(self):
        parser_free(&self._parser)
        buf_free(&self._input)
        buf_free(&self._output)

    def choose(self, slots):
        cdef bytes bits = slots.to_bytes(SLOT_BITS_BYTES, "little")
        memcpy(self._chosen, PyBytes_AS_STRING(bits), SLOT_BITS_BYTES)
        if not self._advancing:  # an unfinished transaction was filtered for other slots
            self._rewind()

    cdef int _rewind(self) noexcept:
        parser_restart(&self._parser)
        self._parsed_at = self._unit_at
        self._output.used_bytes = self._released_bytes
        self._selected = self.database
        self._output_database = -1
        self._note_bytes = 0
        self._in_transaction = self._multi_written = False
        return 0

    def feed(self, bytes data not None):
        _drop_front(&self._input, self._unit_at)
        self._parsed_at -= self._unit_at
        self._unit_at = 0
        if self._input.used_bytes > UNIT_BYTES_MAX:
            raise CannotFollow("it sent a command or transaction of more than 1 GiB")
        buf_append(&self._input, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    def take(self):
        taken = PyBytes_FromStringAndSize(<const char *> self._output.data, self._released_bytes)
        _drop_front(&self._output, self._released_bytes)
        self._released_bytes = 0
        return taken

    def advance(self, int64_t limit):
        self._advancing = True
        try:
            return self._advance(limit)
        finally:
            self._advancing = False

    cdef bint _advance(self, int64_t limit) except -1:
        cdef Span rest
        cdef int outcome
        while self._parsed_at < self._input.used_bytes:
            if self.offset >= limit:
                return False
            rest = span_of(self._input.data + self._parsed_at, self._input.used_bytes - self._parsed_at)
            outcome = parser_step(&self._parser, rest, &self._engine.limits)
            if outcome == PARSE_MORE:
                break
            if outcome == PARSE_BROKEN:
                raise CannotFollow(f"its stream is damaged, or exceeds proto-max-bulk-len, after offset {self.offset}")
            rest.len_bytes = self._parser.at_bytes
            if self._parser.argc == 2 and span_is(self._parser.argv[0], "PING") and is_note(self._parser.argv[1]):
                self._note_bytes = rest.len_bytes
            else:
                if self._parser.argc > 0:
                    self._command(self._parser.argv, <int> self._parser.argc, rest)
                self._note_bytes = 0
            self._parsed_at += rest.len_bytes
            parser_restart(&self._parser)
            if not self._in_transaction and self._note_bytes == 0:
                self._release()
        return True

    cdef int _release(self) except -1:
        if self._multi_written:
            buf_append(&self._output, b"*1\r\n$4\r\nEXEC\r\n", 14)
            self._multi_written = False
        self.offset += self._parsed_at - self._unit_at
        self.database = self._selected
        self._unit_at = self._parsed_at
        self._released_bytes = self._output.used_bytes
        return 0

    cdef int _command(self, const Span *words, int count, Span raw) except -1:
        cdef void *found = self._engine.registry.find(words[0])
        cdef Command command
        if found == NULL:
            return self._in_python(words, count)
        command = <Command> <PyObject *> found
        if command.flags & FLAG_PUBSUB:
            return 0
        if self.leaves_keys and (command.name in ("restore", "copy") or command.name.startswith("bf.")):
            return self._in_python(words, count)
        if 0 < command.first_key < count and command.flags & (FLAG_WRITE | FLAG_MOVABLEKEYS) == FLAG_WRITE:
            return self._keyed(command, words, count, raw)
        if count == 3 and span_is(words[0], "TOUCH"):  # a key's tag metadata (data/tag_metadata.pyx)
            return self._copy(raw) if self._takes(slot_of_span(words[1])) else 0
        if span_is(words[0], "MULTI"):
            self._in_transaction = True
        elif span_is(words[0], "EXEC"):
            self._in_transaction = False
        elif span_is(words[0], "SELECT"):
            if count != 2 or not span_to_int64(words[1], &self._selected) or self._selected < 0:
                raise CannotFollow("its stream selects an invalid database")
        else:
            self._in_python(words, count)
        return 0

    cdef inline bint _takes(self, uint32_t slot) noexcept:
        return self._selected < self._hidden_from and (self._chosen[slot >> 3] >> (slot & 7)) & 1

    cdef int _keyed(self, Command command, const Span *words, int count, Span raw) except -1:
        cdef KeyPositions keys
        cdef uint32_t slot = slot_of_span(words[command.first_key])
        find_keys(command, words, count, &keys)
        cdef int index = keys.first + keys.step
        while index <= keys.last and slot_of_span(words[index]) == slot:
            index += keys.step
        if index > keys.last:
            return self._copy(raw) if self._takes(slot) else 0
        rule = command.spec.proxy
        if rule == "split_sum":
            return self._split(words[0], words, count, 1)
        if count % 2 == 1 and (rule == "split_pairs" or span_is(words[0], "MSETNX")):  # MSETNX is only sent if it succeeded
            return self._split(span_of(b"SET", 3), words, count, 2)
        return self._in_python(words, count)

    cdef int _split(self, Span name, const Span *words, int count, int step) except -1:
        cdef int index = 1
        while index < count:
            if self._takes(slot_of_span(words[index])):
                self._open(True, self._selected)
                resp_prefixed(&self._output, c'*', 1 + step)
                resp_bulk(&self._output, name)
                resp_bulk(&self._output, words[index])
                if step == 2:
                    resp_bulk(&self._output, words[index + 1])
            index += step
        return 0

    cdef int _copy(self, Span raw) except -1:
        self._open(False, self._selected)
        return buf_append(&self._output, raw.at - self._note_bytes, raw.len_bytes + self._note_bytes)

    cdef int _in_python(self, const Span *words, int count) except -1:
        cdef int index
        cdef bytes word
        cdef list commands = self._rewrite([span_bytes(words[index]) for index in range(count)], self._selected)
        for database, command in commands:
            self._open(len(commands) > 1, database)
            resp_prefixed(&self._output, c'*', len(command))
            for word in command:
                resp_bulk(&self._output, span_of(PyBytes_AS_STRING(word), PyBytes_GET_SIZE(word)))
        return 0

    # Writes the SELECT and MULTI that the next command needs.
    cdef int _open(self, bint several, int64_t database) except -1:
        cdef uint8_t digits[24]
        if database != self._output_database:
            if database >= self._engine.keyspace.shown_count:
                raise CannotFollow(f"it writes to database {database}, which does not exist here")
            if not self.sets_databases and self._engine.database_layout.is_whole(database):
                raise CannotFollow(self._engine.database_layout.cannot_take(database))
            buf_append(&self._output, b"*2\r\n$6\r\nSELECT\r\n", 16)
            resp_bulk(&self._output, span_of(digits, int64_to_bytes(database, digits)))
            self._output_database = database
        if (several or self._in_transaction) and not self._multi_written:
            buf_append(&self._output, b"*1\r\n$5\r\nMULTI\r\n", 15)
            self._multi_written = True
        return 0


cdef class _Followed(Applied):
    """Replicates a command after it succeeded, so that our replicas and our log never get one that they would refuse.

    Transactions arrive whole and need no queue: MULTI and EXEC only go to the replicas.
    """

    cdef bint _in_transaction
    cdef Buf _note_text  # owned

    def __dealloc__(self):
        buf_free(&self._note_text)

    cdef bint collects(self, Call call) noexcept:
        return call.argc == 2 and self.is_note(call)

    cdef int collect(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        self.noted = True
        self._note_text.used_bytes = 0
        return buf_append(&self._note_text, call.argv[1].at, call.argv[1].len_bytes)

    cdef int pass_on(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        return 0

    cdef int call(self, Call call, Command command) except -1:
        cdef Effects effects = call.engine.effects
        cdef bint noted = self.noted
        cdef int index
        if call.argc == 1 and span_is(call.argv[0], "EXEC"):
            return self._end_transaction(call)
        if call.argc == 1 and span_is(call.argv[0], "MULTI"):
            self._in_transaction = True
        else:
            Applied.call(self, call, command)
        if call.closing and command.name == "function|delete":  # each shard of the source sends it
            call.closing = False
            self.failure = ""
            return 0
        if call.closing:
            return self._end_transaction(call)
        if not effects.active or span_is(call.argv[0], "SELECT"):
            return 0
        if noted:
            effects.begin(call.database, 2)
            effects.arg_word("PING")
            effects.arg(span_of(self._note_text.data, self._note_text.used_bytes))
        effects.begin(call.database, call.argc)
        for index in range(call.argc):
            effects.arg(call.argv[index])
        return 0

    cdef int _end_transaction(self, Call call) except -1:
        if self._in_transaction and call.engine.effects.active:
            call.engine.effects.begin(call.database, 1)
            call.engine.effects.arg_word("EXEC")
        self._in_transaction = False
        return 0

    cdef int refused(self, Call call, str name, bytes text) except -1:
        if name != "function|delete":
            self._end_transaction(call)
        return Applied.refused(self, call, name, text)

    cdef int broke(self, Call call, object error) except -1:
        if call.engine.effects.active:  # a part of the command may have happened, and the replicas cannot know which
            call.engine.effects.end_history()
        return Applied.broke(self, call, error)


def applying_session(Engine engine not None):
    cdef Session session = Session(engine, address="followed source")
    session.applied = _Followed(0)
    make_source(session)
    return session
