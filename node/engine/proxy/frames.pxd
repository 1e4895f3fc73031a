# Finds the end of a reply in input that may be split anywhere.
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from node.engine.memory.span cimport Span, span_of

cdef enum:
    FRAME_MORE = 0  # the reply is not complete yet
    FRAME_WHOLE = 1  # at_bytes is its length
    FRAME_BROKEN = 2  # the input is not a valid reply

# Progress through one reply. Offsets count from its first byte, so the bytes may move between two calls.
cdef struct Frame:
    Py_ssize_t at_bytes  # bytes scanned so far
    int64_t values  # values still to come in this reply; 0: not started

cdef int frame_step(Frame *frame, Span input) noexcept
cdef void frame_reset(Frame *frame) noexcept


# Valid while `text` lives.
cdef inline Span span_of_bytes(bytes text) noexcept:
    return span_of(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
