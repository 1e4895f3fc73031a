# The items of Transaction.queued. One is a list of words, or *packed*: the command's text, as it is sent to a node.
from node.engine.memory.buf cimport Buf

cdef enum:
    UNPACKED_COUNT = 1000  # the first commands of a transaction are never packed


cdef object packed_if_small(list words)
cdef int append_text(Buf *out, object item) except -1
cdef list unpacked(bytes text)


cdef inline list words_of(object item):
    return <list> item if type(item) is list else unpacked(item)
