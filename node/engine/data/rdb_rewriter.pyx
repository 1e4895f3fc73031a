"""Copies a snapshot with translated names and other aux fields. Values are copied byte for byte, and the checksum is new.

A key's name decides its database, but its expiry and type come first in the file. So those are held back until the name is known.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint64_t

from node.engine.data.rdb cimport (
    EXPECT_AUX_VALUE,
    EXPECT_CHECKSUM,
    EXPECT_DATABASE,
    EXPECT_EXPIRE_MS,
    EXPECT_EXPIRE_S,
    EXPECT_KEY,
    EXPECT_MAGIC,
    EXPECT_OPCODE,
    EXPECT_RESIZE_EXPIRIES,
    EXPECT_VALUE,
    Decoder,
    Expecting,
)
from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_free
from node.engine.memory.crc64 cimport crc64_update
from node.engine.memory.rdb_length cimport write_length
from node.engine.memory.span cimport Span, span_bytes, span_of


cdef class Rewriter(Decoder):
    cdef Buf _out  # owned
    cdef Buf _held  # owned
    cdef uint64_t _taken_crc
    cdef int _selected  # in the copy; -1: none yet
    cdef dict _added
    cdef frozenset _removed

    def __cinit__(self):
        self._selected = -1
        self.change_aux({}, ())

    def __dealloc__(self):
        buf_free(&self._out)
        buf_free(&self._held)

    def change_aux(self, added, removed):
        self._added, self._removed = dict(added), frozenset([*added, *removed])

    def take(self):
        taken = PyBytes_FromStringAndSize(<const char *> self._out.data, self._out.used_bytes)
        self._taken_crc = crc64_update(self._taken_crc, self._out.data, self._out.used_bytes)
        self._out.used_bytes = 0
        return taken

    cdef bint _step(self) except -1:
        cdef Expecting piece = self._expecting
        if not Decoder._step(self):
            return False
        if piece == EXPECT_KEY:
            self._write_key()
        elif piece == EXPECT_CHECKSUM:
            self._write_checksum()
        elif self._is_dropped(piece):
            self._held.used_bytes = 0
        else:
            buf_append(&self._out if piece == EXPECT_VALUE else &self._held, self._at, self._cursor - self._at)
            if self._expecting == EXPECT_OPCODE and piece != EXPECT_EXPIRE_MS and piece != EXPECT_EXPIRE_S:
                self._release()
            if piece == EXPECT_MAGIC:
                self._write_added()
        return True

    cdef bint _is_dropped(self, Expecting piece) except -1:
        if piece == EXPECT_AUX_VALUE:
            return span_bytes(span_of(self._key.data, self._key.used_bytes)) in self._removed
        return piece == EXPECT_DATABASE or piece == EXPECT_RESIZE_EXPIRIES

    cdef int _release(self) except -1:
        buf_append(&self._out, self._held.data, self._held.used_bytes)
        self._held.used_bytes = 0
        return 0

    cdef int _write_text(self, Span text) except -1:
        write_length(&self._out, <uint64_t> text.len_bytes)
        return buf_append_span(&self._out, text)

    cdef int _write_added(self) except -1:
        cdef bytes text
        for field in self._added.items():
            buf_append(&self._out, b"\xfa", 1)
            for text in field:
                self._write_text(span_of(<const char *> text, len(text)))
        return 0

    cdef int _write_key(self) except -1:
        cdef Span name
        cdef int number
        cdef int database = self._place(&name, &number)
        if database != self._selected:
            buf_append(&self._out, b"\xfe", 1)
            write_length(&self._out, <uint64_t> database)
            self._selected = database
        self._release()
        return self._write_text(name)

    cdef int _write_checksum(self) except -1:
        self._release()
        cdef uint64_t crc = crc64_update(self._taken_crc, self._out.data, self._out.used_bytes)
        return buf_append(&self._out, &crc, 8)
