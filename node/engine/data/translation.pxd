# Maps a stored key from one layout of databases to another. translation.pyx describes it.
cimport cython

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span


@cython.final
cdef class Translation:
    cdef readonly frozenset source_whole
    cdef readonly frozenset target_whole
    cdef dict _prefixes  # of the target's whole databases, by number

    # Returns the database in which the source's clients see this stored key, and shortens `name` to the name that they use.
    cdef int read(self, int database, Span *name) except -1
    # Returns the node database in which the target stores a client's key, and appends its stored name to `out`.
    cdef int store(self, int number, Span name, Buf *out) except -1
