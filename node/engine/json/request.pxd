# The state of a running JSON command.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.json.edits cimport Editor, Piece
from node.engine.json.paths cimport Path
from node.engine.json.text cimport Parser, Printer
from node.engine.memory.entry cimport Entry
from node.engine.requests.queries cimport QueryMemory, count_peak
from node.engine.memory.span cimport Span, span_of
from node.engine.memory.value cimport Value
from node.engine.requests.session cimport Session

cdef const char *NO_PATH  # an error text


@cython.final
cdef class Pin:
    cdef Keyspace keyspace
    cdef Value *block


@cython.final
cdef class Request:
    cdef Path path
    cdef Parser parser
    cdef Printer printer
    cdef Editor editor
    cdef QueryMemory memory  # the memory that the four objects above use
    cdef int64_t counted_bytes  # the parser's and the printer's share of `memory`
    cdef Key key
    cdef Entry *entry
    cdef const uint8_t *document
    cdef bint may_refuse  # false for a stream that must be applied as well as possible, such as a log
    # The parsed arguments that the per-match actions use.
    cdef const uint8_t *operand
    cdef Piece piece
    cdef int value_index  # of the first parsed argument
    cdef int value_count
    cdef int depth
    cdef int64_t start
    cdef int64_t stop
    cdef bytearray popped  # JSON.ARRPOP whose matches may nest: a bit for each offset, set for a match
    # The progress of JSON.GET.
    cdef const Span *word  # the next argument
    cdef int path_count
    cdef int paths_done
    cdef bint as_arrays
    cdef bint selecting
    cdef Py_ssize_t printed  # matches of the current path printed so far; -1: no path is current
    cdef Pin result  # the result of a command that runs in steps


cdef inline Span span_in(bytes word):
    return span_of(<const char *> word, len(word))


cdef inline int count_texts(Request r) except -1:
    return count_peak(r.memory, &r.counted_bytes, r.parser.out.used_bytes + r.printer.out.used_bytes)


cdef inline bint may_step(Session s) noexcept:
    return s.waker is not None and not s.running_script_or_multi and not s.apply_stream


cdef int refuse(const char *text) except -1  # raises CommandError
# Checks a piece of the text from `at` on, and returns where the next piece begins. Raises CommandError.
cdef Py_ssize_t check_utf8(Span text, Py_ssize_t at) except -1
cdef void set_limits(Session s, Parser parser) noexcept
cdef int begin_get(Request r, const Span *words, Py_ssize_t count) except -1  # parses the options and paths of JSON.GET
cdef bint get_some(Request r) except -1  # prints a part of the reply to r.printer. True: more follows
cdef int print_value(Request r, const uint8_t *value) except -1  # r.printer.write, with checkpoints
cdef int get_in_steps(Session s, Entry *entry) except -1  # blocks the session and restarts its JSON.GET in steps
# Returns the Request whose `result` holds the parsed value of the running JSON.SET. None: the session is now blocked while the
# value is parsed, and the command runs again afterwards.
cdef Request parsed_in_steps(Session s)
