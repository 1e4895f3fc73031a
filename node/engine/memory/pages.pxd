# Copies large buffers without holding their content twice. See pages.pyx.
from libc.stdint cimport uint8_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span

cdef enum:
    LARGE_BYTES = 8 * 1024 * 1024  # the reserve of memory-limit holds a second copy of less

# Gives the pages of buffer[:end_bytes] back to the system, if those before `begin_bytes` have gone already. They then read as zeros.
cdef void release_pages(const uint8_t *buffer, Py_ssize_t begin_bytes, Py_ssize_t end_bytes) noexcept nogil

# Promises that these bytes are read only once more. The caller must call `end_spending` before they are freed or reused.
cdef void begin_spending(Span spent) noexcept nogil
cdef void end_spending() noexcept nogil

# These release a large source as they go, if it lies in the spent bytes. Otherwise they only copy.
cdef void move_long(uint8_t *into, Span source) noexcept nogil
cdef int buf_move(Buf *buf, Span source) except -1
cdef bytes move_to_bytes(Span source)
# For a reader that makes no plain copy. It is done with source[:end_bytes].
cdef void release_spent(Span source, Py_ssize_t begin_bytes, Py_ssize_t end_bytes) noexcept nogil
