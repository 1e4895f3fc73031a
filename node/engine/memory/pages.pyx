"""Copies large buffers without holding their content twice.

A value that takes a third of a container must still get from a file into its key, and from a node's connection to its client.
So the owner of a buffer declares it *spent*, and whoever copies from it then returns its pages to the system piece by piece.

The code between the two knows nothing of this. It passes a span on as always, and a span of any other buffer is only copied.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uintptr_t
from posix.mman cimport MADV_DONTNEED, madvise

from node.engine.memory.buf cimport buf_append_span, buf_reserve
from node.engine.memory.long_copy cimport copy_long
from node.engine.memory.span cimport span_bytes

cdef enum:
    PAGES_BYTES = 64 * 1024  # a multiple of any page size
    STEP_BYTES = 1024 * 1024

cdef uintptr_t spent_begin = 0
cdef uintptr_t spent_end = 0


cdef inline uintptr_t _rounded_down(const uint8_t *at) noexcept nogil:
    return <uintptr_t> at // PAGES_BYTES * PAGES_BYTES


cdef void release_pages(const uint8_t *buffer, Py_ssize_t begin_bytes, Py_ssize_t end_bytes) noexcept nogil:
    cdef uintptr_t begin = max(_rounded_down(buffer + begin_bytes), _rounded_down(buffer + PAGES_BYTES - 1))
    cdef uintptr_t end = _rounded_down(buffer + end_bytes)
    if begin < end:
        madvise(<void *> begin, end - begin, MADV_DONTNEED)


cdef void begin_spending(Span spent) noexcept nogil:
    global spent_begin, spent_end
    spent_begin = <uintptr_t> spent.at
    spent_end = spent_begin + <uintptr_t> spent.len_bytes


cdef void end_spending() noexcept nogil:
    global spent_begin, spent_end
    spent_begin = spent_end = 0


cdef inline bint _is_released(Span source) noexcept nogil:
    cdef uintptr_t begin = <uintptr_t> source.at
    return source.len_bytes >= LARGE_BYTES and spent_begin <= begin and begin + <uintptr_t> source.len_bytes <= spent_end


cdef void release_spent(Span source, Py_ssize_t begin_bytes, Py_ssize_t end_bytes) noexcept nogil:
    if _is_released(source):
        release_pages(source.at, begin_bytes, end_bytes)


cdef void move_long(uint8_t *into, Span source) noexcept nogil:
    cdef Py_ssize_t at = 0
    cdef Py_ssize_t step_bytes
    while at < source.len_bytes:
        step_bytes = min(source.len_bytes - at, <Py_ssize_t> STEP_BYTES)
        copy_long(into + at, source.at + at, <size_t> step_bytes)
        release_spent(source, at, at + step_bytes)
        at += step_bytes


cdef int buf_move(Buf *buf, Span source) except -1:
    if not _is_released(source):
        return buf_append_span(buf, source)

    buf_reserve(buf, source.len_bytes)
    move_long(buf.data + buf.used_bytes, source)
    buf.used_bytes += source.len_bytes
    return 0


cdef bytes move_to_bytes(Span source):
    if not _is_released(source):
        return span_bytes(source)

    cdef bytes moved = PyBytes_FromStringAndSize(NULL, source.len_bytes)
    move_long(<uint8_t *> PyBytes_AS_STRING(moved), source)
    return moved
