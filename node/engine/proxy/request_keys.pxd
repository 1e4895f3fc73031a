# Finds the keys of requests, wherever the proxy keeps them.
from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command
from node.engine.requests.resp cimport Parser


cdef enum:
    EVERY_DATABASE = -1


cdef class RequestKeys:
    cdef Pipeline _client
    cdef bint _only_writes
    cdef int _home  # as Pipeline.home
    cdef bint _has_selected  # the next requests are for a database that may be spread or whole
    cdef int _database  # as the client numbers it
    cdef set names  # (database, the name as the client gave it). A name of None stands for all keys of that database
    cdef set slots
    cdef bint flushes  # `names` has a name of None
    cdef bint has_all_slots  # it flushes a database that may be spread

    cdef int add_flush(self, int database) except -1
    cpdef add_name(self, bytes name)
    cdef int add_request(self, Command command, const Span *argv, int argc) except -1
    cdef int add_words(self, list words) except -1
    cdef int add_encoded(self, Span requests) except -1
    cdef int add_unanswered(self) except -1
    cdef int add_input(self) except -1
    cdef int _select(self, Span word) except -1
    cdef int _enter(self, int database) except -1
    cdef int _add_target(self, Command command, const Span *argv, int argc) except -1
    cdef int _add_parsed(self, const Span *argv, int argc) except -1
    cdef Py_ssize_t _add_next(self, Parser *parser, Span requests) except -1
