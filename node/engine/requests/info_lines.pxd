# The text of INFO while it is written. Each method that takes a name adds the line `name:value`.
# The names are C strings, which lie side by side in memory. Each `str` would cost a cache miss.
cimport cython
from libc.stdint cimport int64_t
from libc.string cimport strlen

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span


@cython.final
cdef class Lines:
    cdef Buf _text

    cdef bytes text(self)
    cdef int put(self, Span piece) except -1  # as it is
    cdef int count(self, const char *label, int64_t number) except -1  # these three add a part of a line
    cdef int word(self, const char *label, object text) except -1
    cdef int end_line(self) except -1
    cdef int _number(self, const char *name, size_t name_bytes, int64_t value) except -1
    cdef int decimal(self, const char *name, double value, int places=*) except -1
    cdef int percent(self, const char *name, double share) except -1
    cdef int size(self, const char *name, int64_t size_bytes) except -1  # and the line `name_human`
    cdef int human(self, const char *name, int64_t size_bytes) except -1
    cdef int value(self, const char *name, object value) except -1
    cdef int field(self, str name, object value) except -1
    cdef int command(self, str name, int64_t calls, double spent_us, int64_t rejected, int64_t failed) except -1  # of `commandstats`
    cpdef add(self, object fields)

    cdef inline int number(self, const char *name, int64_t value) except -1:  # inline, so that the compiler measures the name
        return self._number(name, strlen(name), value)


cpdef double ratio(double part, double whole) noexcept
