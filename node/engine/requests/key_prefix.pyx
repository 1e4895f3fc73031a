"""CLIENT PREFIX: a connection sees only the keys that begin with a prefix, and sees them without the prefix.

    CLIENT PREFIX {app}:            SET a 1   ->   SET {app}:a 1            KEYS *   ->   a

A router uses this to give whole databases to clients without cluster support (structures/whole_databases.pyx). The prefix has a
hash tag, so all these keys are in one slot and can be combined in MULTI, scripts or SINTERSTORE. The prefix is added before a
command is checked, so routing, ACL rules and replicas see the full names. Commands that a script calls are prefixed too,
so key names that the script builds itself work.

Rejected: adding the prefix in the router. It would have to find key names in replies, and could not handle scripts.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.string cimport memcmp

from node.engine.structures.whole_databases cimport named_database
from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_bytes, span_is, span_of
from node.engine.requests.key_positions cimport KeyPositions, find_keys, listed_keys
from node.engine.requests.registry cimport FLAG_KEY_PATTERNS, FLAG_MOVABLEKEYS, FLAG_PUBSUB

cdef enum:
    KEPT_BYTES = 65536  # buffers up to this size are kept for the next command


cdef inline int _empty(Buf *buf) noexcept:
    buf.used_bytes = 0
    if buf.cap_bytes > KEPT_BYTES:
        buf_free(buf)
    return 0


cdef class KeyPrefix:
    def __cinit__(self, bytes text not None):
        """
        Args:
            text: the prefix. It needs a hash tag, so that all its keys are in one slot.

        Raises:
            ValueError: the prefix has no hash tag.
        """
        if not text.partition(b"{")[2].partition(b"}")[0] or b"}" not in text.partition(b"{")[2]:
            raise ValueError(f"the prefix {text!r} has no hash tag")
        self.text = text
        self.database = named_database(span_of(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text)))
        self.slot = slot_of_span(span_of(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text)))

    def __dealloc__(self):
        buf_free(&self.places)
        buf_free(&self.words)
        buf_free(&self.names)
        buf_free(&self.shown)

    cdef KeyPrefix for_called(self):
        if self.called is None:
            self.called = KeyPrefix(self.text)
        return self.called

    cdef Span *put(self, Command command, Span *argv, int argc) except NULL:
        cdef Py_ssize_t own_bytes = PyBytes_GET_SIZE(self.text)
        cdef Py_ssize_t room_bytes = 0
        cdef Py_ssize_t at
        cdef Span *words
        cdef int *places
        cdef int count, index
        _empty(&self.places)
        _empty(&self.words)
        _empty(&self.names)
        if command.children is not None and argc > 1:
            command = command.children.get(span_bytes(argv[1]).lower())
        if command is None or command.flags & FLAG_PUBSUB:
            return argv
        if (command.arity > 0 and argc != command.arity) or argc < -command.arity:
            if command.flags & FLAG_MOVABLEKEYS:  # the command will be refused, and its keys cannot be located
                return argv
        self._place(command, argv, argc)
        count = <int> (self.places.used_bytes // sizeof(int))
        if count == 0:
            return argv
        places = <int *> self.places.data
        for index in range(count):
            room_bytes += own_bytes + argv[places[index]].len_bytes
        buf_reserve(&self.names, room_bytes)  # reserve once, because `words` points into this buffer
        buf_append(&self.words, argv, argc * sizeof(Span))
        words = <Span *> self.words.data
        for index in range(count):
            at = self.names.used_bytes
            buf_append(&self.names, PyBytes_AS_STRING(self.text), own_bytes)
            buf_append(&self.names, argv[places[index]].at, argv[places[index]].len_bytes)
            words[places[index]] = span_of(self.names.data + at, self.names.used_bytes - at)
        return words

    cdef int _note(self, int index, int argc) except -1:
        return buf_append(&self.places, &index, sizeof(int)) if 0 < index < argc else 0

    cdef int _place(self, Command command, Span *argv, int argc) except -1:
        """Records the key positions."""
        cdef KeyPositions keys
        if not find_keys(command, argv, argc, &keys):
            for index in listed_keys(command, argv, argc):
                self._note(index, argc)
            return self._place_patterns(argv, argc) if command.flags & FLAG_KEY_PATTERNS else 0
        while keys.first <= keys.last:
            self._note(keys.first, argc)
            keys.first += keys.step
        return 0

    cdef int _place_patterns(self, Span *argv, int argc) except -1:
        """Records SORT's BY and GET patterns, which also name keys."""
        cdef int index = 2
        while index + 1 < argc:
            if span_is(argv[index], b"BY") or span_is(argv[index], b"GET"):
                if not span_is(argv[index + 1], b"#"):
                    self._note(index + 1, argc)
                index += 2
            elif span_is(argv[index], b"LIMIT"):
                index += 3
            else:
                index += 2 if span_is(argv[index], b"STORE") else 1
        return 0

    cdef const Span *take(self, const Span *keys, int count) except? NULL:
        cdef int index
        cdef Span *names
        _empty(&self.shown)
        buf_append(&self.shown, keys, count * sizeof(Span))
        names = <Span *> self.shown.data
        for index in range(count):
            self.shows(&names[index])
        return names

    cdef bint shows(self, Span *name) noexcept:
        cdef Py_ssize_t own_bytes = PyBytes_GET_SIZE(self.text)
        if name.len_bytes < own_bytes or memcmp(name.at, PyBytes_AS_STRING(self.text), <size_t> own_bytes) != 0:
            return False
        name.at += own_bytes
        name.len_bytes -= own_bytes
        return True
