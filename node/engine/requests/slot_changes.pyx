"""Filters the stream of effects for the commands of some slots, which are forwarded while those slots move.

    SELECT 0 | SET a 1 | MULTI | INCR b | DEL a | EXEC | PING      the stream, cut anywhere
               SET a 1           INCR b   DEL a                    with a and b in these slots

MULTI and EXEC are left out, because no client sees the slots at the target before all transactions are complete. Hidden databases
are left out too. If clients have several databases, a SELECT precedes the first command and each change of database.
"""

from libc.stdint cimport INT32_MAX, UINT32_MAX, int64_t, uint8_t, uint32_t

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject

from node.engine.data.items cimport is_note
from node.engine.memory.buf cimport Buf, buf_append, buf_drop_front, buf_free
from node.engine.memory.hashing cimport SLOT_COUNT, slot_of_span
from node.engine.memory.span cimport Span, int64_to_bytes, span_bytes, span_is, span_of, span_to_int64
from node.engine.requests.key_positions cimport KeyPositions, find_keys, listed_keys
from node.engine.requests.registry cimport FLAG_PUBSUB, Command, Registry
from node.engine.requests.resp cimport (
    PARSE_BROKEN, PARSE_MORE, Parser, ParserLimits, parser_free, parser_restart, parser_step, resp_bulk, resp_prefixed,
)

from node.engine.structures.whole_databases import home_of

cdef ParserLimits STREAM_LIMITS = ParserLimits(UINT32_MAX, INT32_MAX, 65536)


cdef class SlotChanges:
    cdef Registry _registry
    cdef uint8_t _chosen[2048]  # one bit a slot
    cdef Buf _rest  # owned; the beginning of a command whose end has not come yet
    cdef Parser _parser  # has the words of the current command
    cdef int64_t _database  # the database selected in the stream
    cdef int64_t _selected  # the database selected in the output; -1: unknown
    cdef int _databases
    cdef readonly bint cleared

    def __cinit__(self, Registry registry not None, slots, int databases=1):
        cdef uint32_t slot
        self._registry = registry
        self._databases = databases
        self._selected = 0 if databases == 1 else -1
        for slot in slots:
            if slot >= SLOT_COUNT:
                raise ValueError(f"slot {slot} is out of range")
            self._chosen[slot >> 3] |= <uint8_t> (1 << (slot & 7))

    def __dealloc__(self):
        buf_free(&self._rest)
        parser_free(&self._parser)

    def take(self, bytes data not None):
        cdef Buf out = Buf(NULL, 0, 0)
        cdef const uint8_t *at
        cdef const uint8_t *end
        cdef Py_ssize_t len_bytes
        cdef Py_ssize_t note_bytes
        buf_append(&self._rest, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        at = self._rest.data
        end = at + self._rest.used_bytes
        try:
            while at < end:
                len_bytes = self._read(at, end)
                note_bytes = 0
                if len_bytes > 0 and self._is_note():  # a memcached note is kept or dropped with the write after it
                    note_bytes = len_bytes
                    len_bytes = self._read(at + note_bytes, end)
                if len_bytes == 0:
                    break
                if self._concerns():
                    self._select(&out)
                    buf_append(&out, at, note_bytes + len_bytes)
                at += note_bytes + len_bytes
            buf_drop_front(&self._rest, at - self._rest.data)
            return PyBytes_FromStringAndSize(<const char *> out.data, out.used_bytes)
        finally:
            buf_free(&out)

    cdef int _select(self, Buf *out) except -1:
        cdef uint8_t digits[24]
        if self._selected == self._database:
            return 0
        self._selected = self._database
        resp_prefixed(out, 42, 2)
        resp_bulk(out, span_of(<const char *> b"SELECT", 6))
        return resp_bulk(out, span_of(digits, int64_to_bytes(self._database, digits)))

    # Parses the first command. Returns its length, or 0 if it is incomplete.
    cdef Py_ssize_t _read(self, const uint8_t *start, const uint8_t *end) except -1:
        cdef int outcome
        parser_restart(&self._parser)
        outcome = parser_step(&self._parser, span_of(start, end - start), &STREAM_LIMITS)
        if outcome == PARSE_MORE:
            return 0
        if outcome == PARSE_BROKEN or start[0] != c'*':
            raise ValueError("the stream of effects is no stream of commands")
        return self._parser.at_bytes

    cdef bint _is_note(self) noexcept:
        return self._parser.argc == 2 and span_is(self._parser.argv[0], "PING") and is_note(self._parser.argv[1])

    # Whether this flush is that of a whole database which does not move (commands/flush.pyx).
    cdef bint _flushes_other_slot(self, const Span *words, int count) except -1:
        cdef int64_t whole = 0
        if count != 4 or not span_is(words[2], "ONLY") or not span_to_int64(words[3], &whole):
            return False
        cdef uint32_t slot = home_of(whole)
        return not (self._chosen[slot >> 3] >> (slot & 7)) & 1

    cdef bint _concerns(self) except -1:
        cdef const Span *words = self._parser.argv
        cdef int count = <int> self._parser.argc
        cdef void *found
        cdef Command command
        cdef KeyPositions keys
        cdef int index
        cdef uint32_t slot
        if count == 0:
            return False
        if span_is(words[0], "SELECT") and count == 2:
            span_to_int64(words[1], &self._database)
            return False
        if self._database >= self._databases:
            return False
        if span_is(words[0], "FLUSHALL") or span_is(words[0], "FLUSHDB"):
            self.cleared |= not self._flushes_other_slot(words, count)
            return False
        found = self._registry.find(words[0])
        if found == NULL:
            return False
        command = <Command> <PyObject *> found
        if command.children is not None and count > 1:
            command = command.children.get(span_bytes(words[1]).lower())
        if command is None or command.flags & FLAG_PUBSUB:
            return False
        index = keys.first if find_keys(command, words, count, &keys) else min(listed_keys(command, words, count), default=0)
        if index == 0:
            return False
        slot = slot_of_span(words[index])
        return (self._chosen[slot >> 3] >> (slot & 7)) & 1
