"""Maps a stored key from one layout of databases to another, so that clients find it in the same database under the same name.

    stored at the source  --read-->  as clients see it  --store-->  stored at the target
    {db1}:jobs in 0                  jobs in 1                      jobs in 1, or {db1}:jobs in 0

Following, restores and exports all use this. Redis, a stand-alone node and a replication group have no whole databases.
A key changes its slot if its database is whole on one side only.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE

from node.engine.structures.whole_databases cimport NO_DATABASE, named_database
from node.engine.memory.buf cimport buf_append, buf_append_span
from node.engine.memory.span cimport span_of

from node.engine.structures.whole_databases import prefix_of


@cython.final
cdef class Translation:
    def __cinit__(self, source_whole, target_whole):
        self.source_whole = frozenset(source_whole)
        self.target_whole = frozenset(target_whole)
        self._prefixes = {number: prefix_of(number) for number in self.target_whole}

    cdef int read(self, int database, Span *name) except -1:
        cdef int number = named_database(name[0]) if database == 0 else NO_DATABASE
        cdef Py_ssize_t prefix_bytes = 1
        if number == NO_DATABASE or number not in self.source_whole:
            return database
        while name.at[prefix_bytes - 1] != c':':
            prefix_bytes += 1
        name[0] = span_of(name.at + prefix_bytes, name.len_bytes - prefix_bytes)
        return number

    cdef int store(self, int number, Span name, Buf *out) except -1:
        cdef bytes prefix = self._prefixes.get(number)
        if prefix is not None:
            buf_append(out, PyBytes_AS_STRING(prefix), PyBytes_GET_SIZE(prefix))
        buf_append_span(out, name)
        return number if prefix is None else 0
