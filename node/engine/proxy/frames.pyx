"""Finds the end of a reply in input that may be split anywhere.

Replies are forwarded unchanged, so they need not be parsed. It is enough to count the values that are still to come. An array of
three consumes one value and adds three, at any depth:

    *3  :1  *1  $1 a  +OK
    1   3   2   2     1     0: the reply ends here
"""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr

from node.engine.memory.span cimport Span, span_of, span_to_int64

cdef int64_t VALUES_MAX = 1LL << 40  # per reply; a larger count cannot come from a working server


cdef void frame_reset(Frame *frame) noexcept:
    frame.at_bytes = 0
    frame.values = 0


cdef int frame_step(Frame *frame, Span input) noexcept:
    cdef const uint8_t *at = input.at
    cdef const uint8_t *cr
    cdef Py_ssize_t place = frame.at_bytes
    cdef Py_ssize_t next_place
    cdef Py_ssize_t end = input.len_bytes
    cdef int64_t number = 0
    cdef int64_t values = frame.values
    cdef uint8_t kind
    if values == 0:
        values = 1
    while values > 0:
        cr = <const uint8_t *> memchr(at + place, 13, <size_t> (end - place)) if place < end else NULL
        if cr == NULL or cr + 1 >= at + end:
            break
        next_place = cr - at + 2
        kind = at[place]
        if kind in (43, 45, 58, 44, 35, 95, 40):  # + - : , # _ (
            values -= 1
        else:
            if not span_to_int64(span_of(at + place + 1, cr - at - place - 1), &number):
                return FRAME_BROKEN
            if number > VALUES_MAX or number < -1:
                return FRAME_BROKEN
            if kind == 36 or kind == 61 or kind == 33:  # $ = !
                if number >= 0:
                    if end - next_place < number + 2:
                        break  # the header is short, so parse it again when the rest has arrived
                    next_place += <Py_ssize_t> number + 2
                values -= 1
            elif kind == 42 or kind == 126 or kind == 62:  # * ~ >
                values += max(number, 0) - 1
            elif kind == 37:  # %
                values += 2 * max(number, 0) - 1
            elif kind == 124:  # |: attributes of the value that follows
                values += 2 * max(number, 0)
            else:
                return FRAME_BROKEN
            if values > VALUES_MAX:
                return FRAME_BROKEN
        place = next_place
    frame.at_bytes = place
    frame.values = values
    return FRAME_WHOLE if values == 0 else FRAME_MORE
