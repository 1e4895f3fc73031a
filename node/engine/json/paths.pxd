# Compiles a path, and selects the values that it matches in a stored document.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t

from node.engine.json.text cimport Parser
from node.engine.memory.buf cimport Buf
from node.engine.requests.queries cimport QueryMemory
from node.engine.memory.span cimport Span

# The purpose of a selection. All but READ match a value only once.
cdef enum:
    READ, UPDATE, UPSERT

cdef enum:
    ABSENT = -1

# Offsets in the document.
cdef struct Match:
    int32_t at  # the value's offset. ABSENT (only with UPSERT): the parent lacks the member `Path.last_name()`
    int32_t start  # for an object's member, the offset of its name; otherwise equal to `at`
    int32_t parent  # ABSENT for the root
    uint32_t depth  # 0 for the root


# Numbers compare by value, and objects in any order. With `typed`, an integer differs from every other kind of number.
cdef bint values_equal(const uint8_t *left, const uint8_t *right, bint typed) except -1


@cython.final
cdef class Path:
    cdef bint is_replayed  # it comes from a stream, a log or a search, and means what it did in release 0.12 (replay.pyx)
    cdef bint is_strict  # it comes from a client, so a malformed path is refused even if it has an evident meaning
    cdef bint legacy  # see is_jsonpath
    cdef int first  # the first step, as an index into `ops`; 0: the path is the root
    cdef int last
    cdef int descents
    cdef bint may_repeat  # the path may match a value twice
    cdef bint is_static  # each step is one name or one index
    cdef bint is_portable  # it is static, and valkey-json selects the same value with it
    cdef bint ends_with_index
    cdef Buf ops
    cdef Parser literals  # its `out` holds names and constants
    # While compiling.
    cdef Span text
    cdef Py_ssize_t at
    cdef int nesting
    # The state of the running selection.
    cdef const uint8_t *document  # borrowed
    cdef int purpose
    cdef Buf frames
    cdef Buf matches
    cdef Py_ssize_t count
    cdef bint has_repeated  # a value was matched again, and left out
    cdef uint8_t *seen  # a bit for each offset; NULL if duplicates are impossible or wanted
    cdef int64_t work_left
    cdef QueryMemory memory  # None for an index's path, which must not fail for memory-limit
    cdef int64_t counted_bytes

    cdef int compile(self, Span text) except -1  # raises CommandError with the offset
    cdef int begin(self, const uint8_t *document, int purpose) except -1
    # Visits about budget[0] values and subtracts them. True: more follow. Raises CommandError at a limit.
    cdef bint step(self, int64_t *budget) except -1
    cdef int select(self, const uint8_t *document, int purpose) except -1  # runs `begin` and all steps
    cdef const uint8_t *last_name(self) noexcept  # the path's last member name, in stored form


cdef void sort_matches(Path path) noexcept  # by their position in the document


# False: it is a legacy path, which may start with a name such as $ref.
cdef inline bint is_jsonpath(Span text) noexcept:
    return text.len_bytes > 0 and text.at[0] == c'$' and (text.len_bytes == 1 or text.at[1] in b".[")


cdef inline Match *match_at(Path path, Py_ssize_t index) noexcept:
    return <Match *> path.matches.data + index
