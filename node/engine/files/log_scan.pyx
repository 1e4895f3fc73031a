"""Checks an AOF before it is applied: how much of it is intact, and which replication position it reaches.

A file may end anywhere (after a kill or a power failure), and a disk may return corrupt bytes. The scan skips commands by
their lengths and keeps only the current line, so it needs constant memory for a file of any size. It finds:

    the end of the last whole command outside of a transaction
    marks (marks.pyx): whether they are correct, and the history and offset in the last one
    a SELECT before the first mark, which gives the database in which the stream continues

    holes: runs of zeros between two commands, which version 0.5.0 left after a full disk. They are skipped, and the
        next mark proves whether anything is missing there

Files written by redis-server have no marks, so only the syntax of their commands can be checked.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer

from node.engine.files.marks cimport (
    ID_BYTES,
    LINE_BYTES_MAX,
    Frame,
    Mark,
    frame_add,
    frame_begin,
    frame_check,
    read_mark,
)

cdef enum:
    LINE_ROOM = 128
    WORD_ROOM = 24
    HOLES_MAX = 64

cdef enum Trouble:
    NONE
    BAD_LINE  # neither a command nor a comment
    BAD_LENGTH
    BAD_END  # an argument is not followed by the end of a line
    BAD_SUM  # a mark's checksum does not match the bytes before it
    BAD_OFFSET  # a mark's offset does not match the number of bytes before it
    BAD_PLACE  # a mark is inside a transaction

cdef enum Expecting:
    COMMAND  # the first line of a command, or a comment
    LENGTH  # the length of an argument
    ARGUMENT
    ARGUMENT_END

TROUBLES = {
    BAD_LINE: "no command begins there",
    BAD_LENGTH: "a length makes no sense there",
    BAD_END: "an argument is longer or shorter than it says",
    BAD_SUM: "the checksum is wrong for what stands before it",
    BAD_OFFSET: "it leaves out a part of the stream, or tells it twice",
    BAD_PLACE: "a transaction has no end",
}


# Parses a decimal number that ends with "\\r\\n"; -1: invalid.
cdef int64_t _number(const uint8_t *at, const uint8_t *end) noexcept nogil:
    cdef int64_t value = 0
    if end - at < 3 or end - at > 14 or end[-2] != 13:
        return -1
    end -= 2
    while at < end:
        if at[0] < 48 or at[0] > 57:
            return -1
        value = value * 10 + at[0] - 48
        at += 1
    return value


cdef class LogScan:
    cdef readonly uint64_t read_bytes  # bytes of the file scanned so far
    cdef readonly uint64_t whole_bytes  # file position after the last complete command or line
    cdef readonly uint64_t marked_bytes  # file position after the last correct mark; 0: there is none
    cdef readonly uint64_t body_at  # file position after the first mark, where the stream begins; 0 without marks
    cdef readonly uint64_t begins_at  # the stream offset at body_at
    cdef readonly int database  # the selected database at body_at
    cdef readonly uint64_t mark_count
    cdef readonly int64_t command_count
    cdef uint64_t offset  # the stream offset at whole_bytes
    cdef uint64_t mark_offset
    cdef uint8_t id[ID_BYTES]
    cdef Trouble trouble_kind
    cdef readonly uint64_t trouble_at
    cdef Expecting expecting
    cdef Frame frame
    cdef uint8_t line[LINE_ROOM]  # holds a line that spans two calls of `feed`
    cdef size_t line_bytes
    cdef uint64_t command_at
    cdef int64_t arguments
    cdef int64_t arguments_left
    cdef int64_t argument_left
    cdef int64_t argument_bytes
    cdef uint8_t word[2][WORD_ROOM]  # the first two arguments, if they are short
    cdef int64_t word_bytes[2]
    cdef bint in_transaction
    cdef uint64_t since_mark_bytes  # stream bytes since the last mark
    cdef uint8_t owner[LINE_BYTES_MAX]
    cdef size_t owner_bytes
    cdef uint64_t hole[HOLES_MAX][2]  # begin and end
    cdef int hole_count

    def __cinit__(self):
        frame_begin(&self.frame, self.id)

    def feed(self, data not None):
        """Scans the next bytes of the file. Returns False once an error is found (see `trouble`)."""
        cdef Py_buffer view
        PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
        try:
            with nogil:
                self._feed(<const uint8_t *> view.buf, <size_t> view.len)
        finally:
            PyBuffer_Release(&view)
        return self.trouble_kind == NONE

    cdef void _feed(self, const uint8_t *start, size_t len_bytes) noexcept nogil:
        cdef const uint8_t *at = start
        cdef const uint8_t *end = start + len_bytes
        cdef const uint8_t *summed = start  # the checksum covers all bytes before this
        cdef const uint8_t *line
        cdef const uint8_t *first
        cdef const uint8_t *after
        cdef size_t count
        cdef uint64_t base = self.read_bytes
        cdef bint comment
        while at < end and self.trouble_kind == NONE:
            if self.expecting == ARGUMENT:
                count = min(<size_t> self.argument_left, <size_t> (end - at))
                self._keep_word(at, count)
                at += count
                self.argument_left -= count
                if self.argument_left == 0:
                    self.expecting = ARGUMENT_END
                    self.argument_left = 2
                continue
            if self.expecting == ARGUMENT_END:
                if at[0] != (13 if self.argument_left == 2 else 10):
                    self._stop(BAD_END)
                    return
                at += 1
                self.argument_left -= 1
                if self.argument_left == 0:
                    self.arguments_left -= 1
                    self.expecting = LENGTH
                    if self.arguments_left == 0:
                        self._command_ends(base + <uint64_t> (at - start))
                continue
            first = at
            if at[0] == 0 and self.expecting == COMMAND and self.line_bytes == 0:
                frame_add(&self.frame, summed, <size_t> (first - summed))
                while at < end and at[0] == 0:
                    at += 1
                summed = at
                self._note_hole(base + <uint64_t> (at - start))
                continue
            after = <const uint8_t *> memchr(at, 10, min(<size_t> (end - at), LINE_ROOM - self.line_bytes))
            count = <size_t> ((end if after == NULL else after + 1) - at)
            if after == NULL and count + self.line_bytes >= LINE_ROOM:
                self._stop(BAD_LINE if self.expecting == COMMAND else BAD_LENGTH)
                return
            line = at
            if self.line_bytes > 0 or after == NULL:
                memcpy(self.line + self.line_bytes, at, count)
                self.line_bytes += count
                line = self.line
                count = self.line_bytes
            at = end if after == NULL else after + 1
            comment = self.expecting == COMMAND and line[0] == 35
            if comment:  # leave a comment out of the checksum until it is complete, because it may be a mark
                frame_add(&self.frame, summed, <size_t> (first - summed))
                summed = at
            if after == NULL:
                continue
            self.line_bytes = 0
            if comment:
                self._comment(line, count, base + <uint64_t> (at - start))
            else:
                self._line(line, count)
        if self.trouble_kind == NONE:
            frame_add(&self.frame, summed, <size_t> (end - summed))
            self.read_bytes += len_bytes

    cdef void _note_hole(self, uint64_t next_at) noexcept nogil:
        if self.hole_count == 0 or self.hole[self.hole_count - 1][1] != self.command_at:
            if self.hole_count == HOLES_MAX:
                self._stop(BAD_LINE)
                return
            self.hole[self.hole_count][0] = self.command_at
            self.hole_count += 1
        self.hole[self.hole_count - 1][1] = next_at
        self.command_at = next_at

    cdef void _keep_word(self, const uint8_t *at, size_t count) noexcept nogil:
        cdef int64_t which = self.arguments - self.arguments_left
        if which < 2 and self.argument_bytes <= WORD_ROOM:
            memcpy(self.word[which] + self.argument_bytes - self.argument_left, at, count)

    cdef void _stop(self, Trouble kind) noexcept nogil:
        self.trouble_kind = kind
        self.trouble_at = self.command_at

    # Handles the first line of a command, or the length line of an argument.
    cdef void _line(self, const uint8_t *line, size_t count) noexcept nogil:
        cdef int64_t value = _number(line + 1, line + count)
        if self.expecting == COMMAND:
            if line[0] != 42 or value < 1:
                self._stop(BAD_LINE)
                return
            self.arguments = value
            self.arguments_left = value
            self.word_bytes[0] = -1
            self.word_bytes[1] = -1
            self.expecting = LENGTH
            return
        if line[0] != 36 or value < 0:
            self._stop(BAD_LENGTH)
            return
        if self.arguments - self.arguments_left < 2:
            self.word_bytes[self.arguments - self.arguments_left] = value
        self.argument_bytes = value
        self.argument_left = value
        self.expecting = ARGUMENT
        if value == 0:
            self.expecting = ARGUMENT_END
            self.argument_left = 2

    cdef bint _is_word(self, int which, const char *text, int64_t count) noexcept nogil:
        cdef int64_t index
        if self.word_bytes[which] != count:
            return False
        for index in range(count):
            if (self.word[which][index] | 32) != <uint8_t> text[index]:
                return False
        return True

    cdef void _command_ends(self, uint64_t next_at) noexcept nogil:
        cdef int64_t index, database
        self.expecting = COMMAND
        self.command_count += 1
        self.since_mark_bytes += next_at - self.command_at
        self.command_at = next_at
        if self.arguments == 1 and self._is_word(0, "multi", 5):
            self.in_transaction = True
        elif self.arguments == 1 and self._is_word(0, "exec", 4):
            self.in_transaction = False
        elif self.mark_count == 0 and self.arguments == 2 and self._is_word(0, "select", 6):
            database = 0
            for index in range(min(self.word_bytes[1], <int64_t> 5)):
                database = database * 10 + (self.word[1][index] - 48)
            self.database = <int> max(<int64_t> 0, database)
        if not self.in_transaction:
            self.whole_bytes = next_at
            self.offset = self.mark_offset + self.since_mark_bytes

    cdef void _comment(self, const uint8_t *line, size_t count, uint64_t next_at) noexcept nogil:
        cdef Mark mark
        if not read_mark(line, count, &mark):
            frame_add(&self.frame, line, count)
            if count > 8 and memcmp(line, b"#gv1-of ", 8) == 0 and count <= LINE_BYTES_MAX:
                memcpy(self.owner, line + 8, count - 8)
                self.owner_bytes = count - 8
        elif not frame_check(&self.frame, line, &mark):
            self._stop(BAD_SUM)
            return
        elif self.mark_count > 0 and mark.offset != self.mark_offset + self.since_mark_bytes:
            self._stop(BAD_OFFSET)
            return
        elif self.in_transaction:
            self._stop(BAD_PLACE)
            return
        else:
            if self.mark_count == 0:
                self.body_at = next_at
                self.begins_at = mark.offset
            self.mark_count += 1
            memcpy(self.id, mark.id, ID_BYTES)
            self.mark_offset = mark.offset
            self.since_mark_bytes = 0
            self.offset = mark.offset
            self.marked_bytes = next_at
        self.command_at = next_at
        if not self.in_transaction:
            self.whole_bytes = next_at

    @property
    def trouble(self):
        """Describes the error at `trouble_at`; empty if there is none so far."""
        return TROUBLES.get(self.trouble_kind, "")

    @property
    def holes(self):
        """(begin, end) of each run of zeros between two commands."""
        return [(self.hole[index][0], self.hole[index][1]) for index in range(self.hole_count)]

    @property
    def stream_position(self):
        """(history, offset) at `whole_bytes`."""
        return (self.id[:ID_BYTES], self.offset) if self.mark_count else None

    @property
    def marked_position(self):
        """Like `stream_position`, at `marked_bytes`."""
        return (self.id[:ID_BYTES], self.mark_offset) if self.mark_count else None

    @property
    def data_of(self):
        """The shard and epoch in the last `#gv1-of` line; empty if there is no such line."""
        return self.owner[:self.owner_bytes].strip()


def find_mark(data not None):
    """Whether there is a line that looks like a mark in these bytes."""
    cdef Py_buffer view
    cdef Mark mark
    cdef const uint8_t *at
    cdef const uint8_t *end
    PyObject_GetBuffer(data, &view, PyBUF_SIMPLE)
    try:
        at = <const uint8_t *> view.buf
        end = at + view.len
        while at != NULL and end - at >= 81:
            if at[0] == 35 and read_mark(at, 81, &mark):
                return True
            at = <const uint8_t *> memchr(at + 1, 35, <size_t> (end - at - 1))
        return False
    finally:
        PyBuffer_Release(&view)
