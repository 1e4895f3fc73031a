"""What a replica's link brings: the stream of our primary, applied silently and counted.

No checks, no replies (but to GETACK). Deletions are the primary's to decide, so keys that look expired here are
still alive for these commands. The very bytes go on to our own replicas, so offsets agree everywhere.

A command that the stream brings and that is refused (unknown here, say) or raises (no memory, or a bug of ours) leaves our
data different from the primary's. Then the link ends: nothing behind it is applied or acknowledged, and the follower takes a new
full copy.

A transaction is kept until its EXEC is here, then counted, passed on and applied in one go. So neither readers
nor a promotion ever meet half of one, and after a break the stream goes on before its MULTI.

What memcached clients know of a string comes before the write that it belongs to, as `PING "memcached 5 1723 0"`: a command that
every replica takes and that does nothing, also on those that do not know what it says. It is counted together with the write.
"""

import re

from libc.stdint cimport uint64_t, uint8_t

from node.engine.data.items cimport is_note as is_note_text
from node.engine.data.items cimport put_notes, read_notes
from node.engine.data.keyspace cimport Key
from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.checkpoints cimport begin_work, checkpoint_quietly, end_work
from node.engine.memory.entry cimport TYPE_STRING, Entry, entry_type
from node.engine.requests.call cimport Call
from node.engine.requests.registry cimport FLAG_NOSCRIPT, Command
from node.engine.memory.span cimport Span, span_is, span_of

cdef enum:
    COMMAND_WORK = 16384  # as in transaction.pyx

APPLYING_NOTE = "applying"  # in Session.notes: the commands of the transaction that runs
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
        """Whether the command in argv belongs to others that follow: to a transaction, or as a note to the next one."""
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
        """Keeps one command of a transaction (an empty line too); its EXEC applies them all."""
        cdef list words
        buf_append(&self.transaction_raw, raw, len_bytes)
        if self.transaction is None:
            if call.argc == 2:
                self.noted = True
                return 0
            self.transaction = []
        if call.argc == 0:
            return 0
        self.transaction.append(call.arguments())
        if call.argc != 1 or not span_is(call.argv[0], b"EXEC"):
            return 0
        whole = self.transaction
        self.transaction = None
        try:
            self.pass_on(call, self.transaction_raw.data, self.transaction_raw.used_bytes)
        finally:
            buf_free(&self.transaction_raw)
        outermost = begin_work(<void *> call, call.out.used_bytes)
        notes = (<object> call).notes = (<object> call).notes or {}
        notes[APPLYING_NOTE] = whole
        try:
            for words in whole[1:len(whole) - 1]:
                if self.failure:
                    break
                call.run_arguments(words)
                checkpoint_quietly(COMMAND_WORK)
        finally:
            del notes[APPLYING_NOTE]
            if outermost:
                end_work()
        return 0

    cdef int pass_on(self, Call call, const uint8_t *raw, Py_ssize_t len_bytes) except -1:
        """Counts bytes of the stream and gives them to our own replicas.

        Before the command runs: one that breaks must not leave our stream behind our primary's.
        """
        if self.transaction_raw.used_bytes > 0 and raw != self.transaction_raw.data:  # the note before it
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
        """What the stream brought has raised: our data may not be our primary's any more."""
        name = "?" if call.command is None else call.command.name
        if not self.failure:
            self.failure = f"the primary's stream broke '{name}', so this replica needs a new full copy: {error}"
        return 0

    cdef int refused(self, Call call, str name, bytes text) except -1:
        """Ends the stream at a command that was answered with an error."""
        if not self.failure:
            # Without what the error quotes: that is users' data, and this text goes to INFO and the log.
            error = " ".join(QUOTE.split(text.decode("latin-1"), 1)[0].lstrip("-").split())
            self.failure = f"this node refuses the command {name!r}: {error[:200]}"
        call.closing = True
        return 0
