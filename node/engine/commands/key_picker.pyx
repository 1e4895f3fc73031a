"""Picks the keys that match a pattern from a snapshot, each as the arguments of a RESTORE.

A picked value passes through the keyspace, so its payload has our encoding, whichever server wrote the snapshot.
"""

from collections import namedtuple

from libc.stdint cimport int64_t

from node.engine.commands.dump cimport write_payload
from node.engine.data.keyspace cimport Key
from node.engine.data.rdb cimport Decoder
from node.engine.data.rdb_write cimport FIELDS_REDIS
from node.engine.memory.buf cimport Buf, buf_free
from node.engine.memory.entry cimport Entry, entry_expiry_ms
from node.engine.memory.glob cimport glob_matches_long
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of

from node.engine.commands.dump import metadata_words

cdef enum:
    FREED_PER_STEP = 1 << 20

PickedKey = namedtuple("PickedKey", "database name arguments")


cdef class KeyPicker(Decoder):
    cdef public bytes pattern
    cdef list _picked

    def __cinit__(self):
        self.pattern = b"*"
        self._picked = []

    def take(self):
        while self.keyspace.free_some(FREED_PER_STEP):
            pass
        taken = self._picked
        self._picked = []
        return taken

    cdef bint _leaves_out(self, Span name, int number) except -1:
        if self._in_hidden or not self._matches(name):
            self.unwanted_count += 1
            return True
        return Decoder._leaves_out(self, name, number)

    # As for SCAN, only a lone star matches the empty name.
    cdef bint _matches(self, Span name) except -1:
        cdef Span pattern = span_of(<const char *> self.pattern, len(self.pattern))
        return span_is(pattern, "*") or glob_matches_long(pattern, name)

    cdef int _store(self) except -1:
        cdef int64_t count_before = self.key_count
        cdef Span name
        cdef int number
        Decoder._store(self)
        if self.key_count == count_before:
            return 0

        cdef int database = self._place(&name, &number)
        cdef Key key = self.keyspace.locate(name)
        cdef Entry *entry = self.keyspace.find(database, &key)
        if entry == NULL:  # one of its tags was invalidated before the snapshot
            return 0

        arguments = [b"%d" % max(entry_expiry_ms(entry), 0), _payload_of(entry), b"ABSTTL"]
        arguments += metadata_words(self.keyspace, database, span_bytes(name))
        self._picked.append(PickedKey(database, span_bytes(name), arguments))
        self.keyspace.remove(database, &key)
        return 0


cdef bytes _payload_of(const Entry *entry):
    cdef Buf out = Buf(NULL, 0, 0)
    try:
        write_payload(&out, entry, FIELDS_REDIS)
        return span_bytes(span_of(out.data, out.used_bytes))
    finally:
        buf_free(&out)
