"""The data path of a change of kind (node/kinds): renames the keys of one place for the other, and deletes those of a place.

database_layout.py says what a place is. The layout must reserve the database, so that each key belongs to one place only.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint16_t, uint32_t, uint64_t

from node.engine.data.keyspace cimport Key
from node.engine.data.translation cimport Translation
from node.engine.structures.whole_databases cimport NO_DATABASE, named_database
from node.engine.memory.buf cimport Buf, buf_append_span, buf_free
from node.engine.memory.entry cimport Entry, entry_key
from node.engine.memory.hashing cimport SLOT_COUNT, slot_of_span
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of
from node.engine.memory.table cimport GATHER_MAX
from node.engine.requests.engine cimport Engine
from node.engine.requests.resp cimport resp_bulk

from node.engine.data.flushing import count_of, flush, needs_walk
from node.engine.structures.whole_databases import home_of


class NameTaken(Exception):
    """A key's own name, the argument, would put it into another database."""


cdef class _Names:
    """Tells the keys of a place from the others in its node database."""

    cdef int number, database
    cdef bint whole
    cdef frozenset prefixed

    def __cinit__(self, layout, place):
        self.number, self.whole = place
        self.database = place.node_database
        self.prefixed = frozenset(layout.prefixed)

    cdef bint has(self, Span name) except -1:
        cdef int number = named_database(name)
        if self.whole:
            return number == self.number
        return self.number != 0 or number == NO_DATABASE or number not in self.prefixed


cdef class _Share:
    cdef Buf commands  # owned

    def __dealloc__(self):
        buf_free(&self.commands)


# Takes a line such as `*3` or `$5` from the front, and returns its number.
cdef Py_ssize_t _take_length(Span *rest) except -1:
    cdef Py_ssize_t at = 1, length = 0
    while at < min(rest.len_bytes, 18) and c'0' <= rest.at[at] <= c'9':
        length = length * 10 + rest.at[at] - c'0'
        at += 1
    _skip(rest, at + 2)
    return length


cdef inline int _skip(Span *rest, Py_ssize_t count_bytes) except -1:
    if count_bytes > rest.len_bytes:
        raise ValueError("a command is incomplete")
    rest[0] = span_of(rest.at + count_bytes, rest.len_bytes - count_bytes)
    return 0


cdef int _take_word(Span *rest, Span *word) except -1:
    cdef Py_ssize_t len_bytes = _take_length(rest)
    word[0] = span_of(rest.at, len_bytes)
    return _skip(rest, len_bytes + 2)


cdef class Renamer:
    cdef _Names _source, _target
    cdef Translation _translation
    cdef uint16_t _owners[SLOT_COUNT]
    cdef list _shares
    cdef bytes _select
    cdef Buf _name  # owned

    def __init__(self, layout, source, target, list shards not None):
        cdef int slot
        self._source, self._target = _Names(layout, source), _Names(layout, target)
        self._translation = Translation([source.number] * source.whole, [target.number] * target.whole)
        self._shares = [_Share() for _ in shards]
        digits = b"%d" % self._target.database
        self._select = b"*2\r\n$6\r\nSELECT\r\n$%d\r\n%b\r\n" % (len(digits), digits)
        owners = {each: index for index, slots in enumerate(shards) for each in slots}
        if owners.keys() != set(range(SLOT_COUNT)):
            raise ValueError("each slot needs a shard")
        for slot in range(SLOT_COUNT):
            self._owners[slot] = owners[slot]

    def __dealloc__(self):
        buf_free(&self._name)

    def divide(self, bytes commands not None):
        cdef Span rest = span_of(PyBytes_AS_STRING(commands), PyBytes_GET_SIZE(commands))
        cdef Span head = rest, verb, key, tail, word
        cdef Py_ssize_t count, _index
        while rest.len_bytes > 0:
            count = _take_length(&rest)
            _take_word(&rest, &verb)
            head.len_bytes = rest.at - head.at
            _take_word(&rest, &key)
            tail = rest
            for _index in range(count - 2):
                _take_word(&rest, &word)
            tail.len_bytes = rest.at - tail.at
            if span_is(verb, "PING"):  # a memcached note becomes a part of the next command's head
                continue
            if not span_is(verb, "SELECT") and self._source.has(key):
                self._add(head, key, tail)
            head = rest
        return [self._take(each) for each in self._shares]

    cdef int _add(self, Span head, Span key, Span tail) except -1:
        cdef _Share share
        cdef int number = self._translation.read(self._source.database, &key)
        self._name.used_bytes = 0
        self._translation.store(number, key, &self._name)
        key = span_of(self._name.data, self._name.used_bytes)
        if not self._target.has(key):
            raise NameTaken(span_bytes(key))
        share = self._shares[self._owners[slot_of_span(key)]]
        buf_append_span(&share.commands, head)
        resp_bulk(&share.commands, key)
        return buf_append_span(&share.commands, tail)

    cdef bytes _take(self, _Share share):
        if share.commands.used_bytes == 0:
            return b""
        taken = self._select + span_bytes(span_of(share.commands.data, share.commands.used_bytes))
        buf_free(&share.commands)
        return taken


def flush_place(Engine engine not None, place):
    scope = engine.database_layout.scope_of(place)
    if scope is None or needs_walk(engine.keyspace, 0, scope):
        return False

    if count_of(engine.keyspace, 0, scope) > 0:
        engine.touch_cleared(0, scope)
        flush(engine.keyspace, 0, scope)
        engine.effects.append(0, scope.command)
    return True


def delete_some(Engine engine not None, place, uint64_t cursor, int steps):
    cdef _Names names = _Names(engine.database_layout, place)
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t home = home_of(names.number)
    cdef uint32_t index
    cdef list doomed = []
    if names.whole and cursor == 0:
        cursor = home << 32
    for _ in range(steps):
        for index in range(engine.keyspace.walk(names.database, &cursor, found)):
            if names.has(entry_key(found[index])):
                doomed.append(span_bytes(entry_key(found[index])))
        if names.whole and cursor >> 32 != home:
            cursor = 0
        if cursor == 0:
            break
    _delete(engine, names.database, doomed)
    return cursor


# Each replicated DEL keeps to one slot, as the readers of a cluster's stream expect.
cdef int _delete(Engine engine, int database, list names) except -1:
    cdef dict by_slot = {}
    cdef bytes name
    cdef Key key
    for name in names:
        key = engine.keyspace.locate(span_of(PyBytes_AS_STRING(name), PyBytes_GET_SIZE(name)))
        engine.keyspace.remove(database, &key)
        engine.touch_key(database, name)
        by_slot.setdefault(key.slot, []).append(name)
    for deleted in by_slot.values():
        engine.effects.append(database, [b"DEL", *deleted])
    return 0
