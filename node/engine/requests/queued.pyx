"""Packs the commands of a long transaction. As a list of words, `DEL key` takes three times the memory of its text."""

from collections.abc import Sequence

from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.requests.resp cimport resp_bulk, resp_prefixed

cdef enum:
    PACKED_BYTES_MAX = 4096  # of the words; a larger command would gain little for being copied twice


cdef object packed_if_small(list words):
    cdef Buf text = Buf(NULL, 0, 0)
    cdef bytes word
    cdef Py_ssize_t size_bytes = len(words)
    for word in words:
        size_bytes += len(word)
    if size_bytes > PACKED_BYTES_MAX:
        return words

    try:
        append_text(&text, words)
        return span_bytes(span_of(text.data, text.used_bytes))
    finally:
        buf_free(&text)


cdef int append_text(Buf *out, object item) except -1:
    cdef bytes word
    if type(item) is bytes:
        return buf_append(out, <const char *> item, len(<bytes> item))

    resp_prefixed(out, 42, len(<list> item))
    for word in <list> item:
        resp_bulk(out, span_of(<const char *> word, len(word)))
    return 0


cdef list unpacked(bytes text):
    cdef const char *at = text
    cdef Py_ssize_t len_bytes
    cdef list words = []
    for _ in range(_take_header(&at)):
        len_bytes = _take_header(&at)
        words.append(at[:len_bytes])
        at += len_bytes + 2
    return words


# Reads a line such as `$12`, which `packed_if_small` has written.
cdef Py_ssize_t _take_header(const char **at) noexcept:
    cdef Py_ssize_t number = 0, index = 1
    while at[0][index] != 13:
        number = 10 * number + at[0][index] - 48
        index += 1
    at[0] += index + 2
    return number


class Commands(Sequence):
    """The words of queued commands, for Python. It unpacks one at a time."""

    def __init__(self, list items not None):
        self._items = items

    def __len__(self):
        return len(self._items)

    def __getitem__(self, index):
        return words_of(self._items[index])

    def __iter__(self):
        return (words_of(item) for item in self._items)


def commands_in(list items not None):
    """The words of each item."""
    return items if len(items) <= UNPACKED_COUNT else Commands(items)
