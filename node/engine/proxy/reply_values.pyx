"""Reads the values of a node's whole reply, in either protocol, for the reports that the router joins or corrects."""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memchr

from node.engine.memory.span cimport Span, span_bytes, span_of, span_to_int64
from node.engine.proxy.frames cimport span_of_bytes

cdef enum:
    DEPTH_MAX = 16
    ITEMS_IN_STEP = 32
    VERBATIM_HEAD_BYTES = 4  # `txt:`


# Takes so many bytes and their line end from the front.
cdef inline Span _take(Span *rest, int64_t len_bytes) except *:
    if not 0 <= len_bytes <= rest.len_bytes - 2:
        raise ValueError("a reply ends too early")

    cdef Span taken = span_of(rest.at, len_bytes)
    rest[0] = span_of(rest.at + len_bytes + 2, rest.len_bytes - len_bytes - 2)
    return taken


# Takes a line from the front, and returns what follows its first byte.
cdef Span _take_line(Span *rest, uint8_t *kind) except *:
    cdef const uint8_t *end = <const uint8_t *> memchr(rest.at, c"\r", <size_t> rest.len_bytes)
    cdef Span line = _take(rest, -1 if end == NULL or end == rest.at else end - rest.at)
    kind[0] = line.at[0]
    return span_of(line.at + 1, line.len_bytes - 1)


cdef int64_t _number(Span text) except? -2:
    cdef int64_t number = 0
    if not span_to_int64(text, &number):
        raise ValueError("a reply has no number where one belongs")
    return number


cdef object _take_value(Span *rest, int depth):
    cdef uint8_t kind = 0
    cdef Span text = _take_line(rest, &kind)
    if kind in b"+,":
        return span_bytes(text)
    if kind == c"_":
        return None
    if kind == c"#":
        return int(text.at[0] == c"t")

    cdef int64_t number = _number(text)
    if kind == c":":
        return number
    if number < 0:
        return None
    if kind == c"$":
        return span_bytes(_take(rest, number))
    if kind == c"=":
        return span_bytes(_take(rest, number))[VERBATIM_HEAD_BYTES:]
    if kind not in b"*~%" or depth == DEPTH_MAX:
        raise ValueError(f"a report cannot have a value of the kind {chr(kind)} here")

    cdef list items = []
    for _ in range(2 * number if kind == c"%" else number):
        items.append(_take_value(rest, depth + 1))
    return items


def read_values(bytes reply not None):
    """The steps that give the reply as client.resp would parse its form in RESP2. It must have no error."""
    cdef Span rest = span_of_bytes(reply)
    cdef uint8_t kind = 0
    cdef int64_t count, index
    if not reply.startswith((b"*", b"%")) or reply.startswith(b"*-"):
        return _take_value(&rest, 0)

    count = _number(_take_line(&rest, &kind))
    items = []
    for index in range(1, 1 + (2 * count if kind == c"%" else count)):
        items.append(_take_value(&rest, 1))
        if index % ITEMS_IN_STEP == 0:
            yield
    return items


def with_values(bytes reply not None, frozenset names not None, values_of):
    """An encoded reply to CONFIG GET, with other values for some parameters.

    Args:
        names: of those parameters, in lower case.
        values_of: returns their values by name. It is called only if the reply has one, and may leave some out.
    """
    cdef Span rest = span_of_bytes(reply)
    cdef uint8_t kind = 0
    if not reply.startswith((b"*", b"%")):
        return reply

    cdef const uint8_t *begin = rest.at
    cdef Py_ssize_t copied_bytes = 0, value_at
    cdef list pieces = []
    values = None
    _take_line(&rest, &kind)
    while rest.len_bytes:
        name = span_bytes(_take(&rest, _number(_take_line(&rest, &kind)))).lower()
        value_at = rest.at - begin
        _take(&rest, _number(_take_line(&rest, &kind)))
        if name not in names:
            continue

        values = values_of() if values is None else values
        if (text := values.get(name.decode())) is not None:
            value = text.encode("utf-8", "surrogateescape")
            pieces += [reply[copied_bytes:value_at], b"$%d\r\n%b\r\n" % (len(value), value)]
            copied_bytes = rest.at - begin
    return b"".join([*pieces, reply[copied_bytes:]]) if pieces else reply


def added_pairs(replies):
    """Encoded arrays of the same names, each with a number behind it, as one array with the sums."""
    cdef Span rest
    cdef uint8_t kind = 0
    cdef Py_ssize_t index
    cdef list names = [], sums = []
    for reply in replies:
        rest = span_of_bytes(reply)
        for index in range(_number(_take_line(&rest, &kind)) // 2):
            name = span_bytes(_take(&rest, _number(_take_line(&rest, &kind))))
            if index == len(names):
                names.append(name)
                sums.append(0)
            sums[index] += _number(_take_line(&rest, &kind))

    pairs = [b"$%d\r\n%b\r\n:%d\r\n" % (len(name), name, total) for name, total in zip(names, sums)]
    return b"*%d\r\n%b" % (2 * len(pairs), b"".join(pairs))
