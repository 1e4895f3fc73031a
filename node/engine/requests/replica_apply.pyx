"""Applies the primary's replication stream on a replica, and counts the offset.

Commands pass no checks and get no replies, except GETACK. The primary decides deletions, so these commands still see keys that
have expired here. The same bytes are forwarded to our own replicas, so offsets agree everywhere.

If a command is refused (because it is unknown here, for example) or raises (out of memory, or a bug), our data differs from the
primary's. The link then closes, nothing more is applied or acknowledged, and the replica does a full sync.

A transaction is buffered until its EXEC arrives, and is then counted, forwarded and applied as a whole. Readers and promotions
therefore never see half of it. After a disconnect, the stream resumes before its MULTI. It waits as the bytes that arrived, because
parsed commands take several times as much. If even those do not fit into memory-limit, the replica does a full sync instead.

A string's memcached metadata precedes its write as a *note*: `PING "memcached 5 1723 0"`. Replicas that do not understand the
note treat it as a plain PING. The note is counted together with the write.
"""

import re

from cpython.object cimport PyObject
from libc.stdint cimport INT32_MAX, UINT32_MAX, uint64_t, uint8_t
from libc.string cimport memset

from node.engine.data.entries cimport BEFORE_REFUSING, FOR_A_COPY
from node.engine.data.items cimport is_note as is_note_text
from node.engine.data.items cimport put_notes, read_notes
from node.engine.data.keyspace cimport Key
from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.checkpoints cimport begin_work, checkpoint_quietly, end_work
from node.engine.memory.entry cimport TYPE_STRING, Entry, entry_type
from node.engine.memory.resident cimport tidy_if_crowded
from node.engine.requests.call cimport Call
from node.engine.requests.registry cimport FLAG_NOSCRIPT, Command
from node.engine.requests.resp cimport PARSE_DONE, PARSE_EMPTY, Parser, ParserLimits, parser_free, parser_restart, parser_step
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of

from node.engine.memory.resident import may_hold

cdef enum:
    COMMAND_WORK = 16384  # as in transaction.pyx
    PIECE_BYTES = 1 << 20  # a transaction is kept in pieces of whole commands, so that no buffer is copied as it grows

cdef ParserLimits STREAM_LIMITS = ParserLimits(UINT32_MAX, INT32_MAX, 65536)
cdef object QUOTE = re.compile(r"(?<!\w)'")  # not an apostrophe
cdef bytes VERBATIM_SCRIPT = b"it is a script instead of its writes, as Redis before 7 sends with lua-replicate-commands no"


cdef class Applied:
    def __cinit__(self, uint64_t offset):
        self.offset = offset
        self.synced = -1
        self.transaction = None
        self.failure = ""

    def __dealloc__(self):
        buf_free(&self.transaction_raw)

    cdef bint collects(self, Call call) noexcept:
        """Whether the command in argv must be buffered, because it is part of a transaction or a note for the next command."""
        if call.argc == 2:
            return self.transaction is not None or self.is_note(call)
        return self.transaction is not None or (call.argc == 1 and span_is(call.argv[0], b"MULTI"))

    cdef bint is_note(self, Call call) noexcept:
        cdef Span text = call.argv[1]
        return (
            is_note_text(text)
            and span_is(call.argv[0], b"PING")
            and read_notes(
                span_of(text.at + 10, text.len_bytes - 10), &self.client_flags, &self.cas, &self.item_state
            )
        )

    cdef int collect(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        """Buffers one command or empty line of a transaction. At EXEC, applies the whole transaction."""
        if self.transaction is None:
            buf_append(&self.transaction_raw, raw, len_bytes)
            if call.argc == 2:
                self.noted = True
            else:
                self.transaction = [_take_raw(self)]
            return 0

        if call.argc == 1 and span_is(call.argv[0], b"EXEC"):
            return _apply_transaction(self, call, raw, len_bytes)
        if self.transaction_raw.used_bytes + len_bytes < PIECE_BYTES:
            return buf_append(&self.transaction_raw, raw, len_bytes)
        return _end_piece(self, call, raw, len_bytes)

    cdef int pass_on(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        """Counts bytes of the stream and forwards them to our own replicas.

        This happens before the command runs, so that our stream keeps up with the primary's even if the command raises.
        """
        if self.transaction_raw.used_bytes > 0 and raw != self.transaction_raw.data:  # a buffered note precedes this command
            self._count(call, self.transaction_raw.data, self.transaction_raw.used_bytes)
            self.transaction_raw.used_bytes = 0
        return self._count(call, raw, len_bytes)

    cdef int _count(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        if call.engine.effects.active:
            call.engine.effects._raw(raw, <uint64_t> len_bytes)
        self.offset += <uint64_t> len_bytes
        return 0

    cdef int call(self, Call call, Command command) except -1:
        cdef Py_ssize_t mark = call.out.used_bytes
        cdef bint asks_ack = command.name == "replconf"
        if call.argc == 2 and self.is_note(call):  # inside a transaction
            self.noted = True
            return 0
        # A script could hide that its writes were refused.
        if command.flags & FLAG_NOSCRIPT and command.name in ("eval", "evalsha"):
            return self.refused(call, command.name, VERBATIM_SCRIPT)
        call.keyspace.applying = True
        try:
            call.call(command)
            if self.noted:
                self.noted = False
                self._note(call)
        finally:
            call.keyspace.applying = False
        if not asks_ack:
            if call.out.used_bytes > mark and call.out.data[mark] == 45:  # '-': we now differ from our primary
                self.refused(call, command.name, bytes(call.out.data[mark:call.out.used_bytes]).strip())
            call.rewind(mark)
        if call.keyspace.compressor is not None:  # slots arrive in hidden databases, and may come from several nodes
            call.keyspace.compressor.keep_up(FOR_A_COPY if call.database < call.keyspace.shown_count else BEFORE_REFUSING)
        return 0

    cdef int _note(self, Call call) except -1:
        cdef Key key
        cdef Entry *entry
        if call.argc < 2:
            return 0
        key = call.key_at(1)
        entry = call.keyspace.find(call.database, &key)
        if entry != NULL and entry_type(entry) == TYPE_STRING:
            put_notes(call.keyspace, call.database, &key, self.client_flags, self.cas, self.item_state)
        return 0

    cdef int broke(self, Call call, object error) except -1:
        """Records that a replicated command raised, so our data may differ from the primary's."""
        name = "?" if call.command is None else call.command.name
        if not self.failure:
            self.failure = f"the primary's stream broke '{name}', so this replica needs a new full copy: {error}"
        return 0

    cdef int refused(self, Call call, str name, bytes text) except -1:
        """Ends the stream at a command that was answered with an error."""
        if not self.failure:
            # Cut off the quoted part of the error. It is user data, and this text goes to INFO and the log.
            error = " ".join(QUOTE.split(text.decode("latin-1"), 1)[0].lstrip("-").split())
            self.failure = f"this node refuses the command {name!r}: {error[:200]}"
        call.closing = True
        return 0


cdef bytes _take_raw(Applied applied):
    cdef bytes piece = span_bytes(span_of(applied.transaction_raw.data, applied.transaction_raw.used_bytes))
    applied.transaction_raw.used_bytes = 0
    return piece


# Keeps the buffered commands and the one at `raw`, or ends the stream if there is no room for them.
cdef int _end_piece(Applied applied, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
    cdef Py_ssize_t held_bytes, coming_bytes = len_bytes
    applied.transaction.append(_take_raw(applied))
    held_bytes = sum(map(len, applied.transaction)) + len_bytes
    if call.engine.effects.oldest <= call.engine.effects.offset:  # our backlog will keep a copy for its readers
        coming_bytes += held_bytes

    if applied.from_file or may_hold(held_bytes, coming_bytes):  # a file has no primary to ask instead
        applied.transaction.append(span_bytes(span_of(raw, len_bytes)))
        return 0

    applied.transaction = None
    applied.failure = f"a transaction or script of over {held_bytes} bytes does not fit into this node's memory-limit"
    call.closing = True
    return 0


# The first piece ends with MULTI, and `raw` is the EXEC.
cdef int _apply_transaction(Applied applied, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
    cdef list pieces = applied.transaction
    cdef bytes piece
    pieces.append(_take_raw(applied))
    applied.transaction = None
    buf_free(&applied.transaction_raw)

    for piece in pieces:
        applied.pass_on(call, piece, len(piece))
    applied.pass_on(call, raw, len_bytes)

    pieces = pieces[:0:-1]  # last first, so that each is freed when it has been applied
    outermost = begin_work(<void *> call, call.out.used_bytes)
    try:
        while pieces:
            _apply_piece(applied, call, pieces.pop())
    finally:
        if outermost:
            end_work()
    return 0


cdef int _apply_piece(Applied applied, Call call, bytes piece) except -1:
    cdef Span rest = span_of(<const char *> piece, len(piece))
    cdef Parser parser
    cdef int outcome
    cdef void *found
    memset(&parser, 0, sizeof(Parser))
    try:
        while rest.len_bytes > 0 and not applied.failure:
            parser_restart(&parser)
            outcome = parser_step(&parser, rest, &STREAM_LIMITS)
            if outcome != PARSE_DONE and outcome != PARSE_EMPTY:  # a bug, because the session has parsed these bytes
                raise ValueError("a buffered transaction cannot be parsed")
            rest = span_of(rest.at + parser.at_bytes, rest.len_bytes - parser.at_bytes)
            if outcome == PARSE_EMPTY:
                continue

            call.argv, call.argc, call.first_key_index = parser.argv, <int> parser.argc, 0
            found = call.engine.registry.find(call.argv[0])
            call.dispatch(None if found == NULL else <Command> <PyObject *> found)
            checkpoint_quietly(COMMAND_WORK)
            tidy_if_crowded(call.keyspace.store.heap.held_bytes)
    finally:
        call.argv, call.argc = NULL, 0
        parser_free(&parser)
    return 0
