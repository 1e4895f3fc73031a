# Collects the changes of one command to one document, and applies them together.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from node.engine.json.paths cimport Match
from node.engine.memory.buf cimport Buf
from node.engine.requests.queries cimport QueryMemory

# A run of bytes in Editor.data.
cdef struct Piece:
    int32_t at
    int32_t len_bytes

# One replacement of bytes in the document. The bytes are either whole items of one container, or part of one string in it.
cdef struct Splice:
    int32_t at
    int32_t gone_bytes
    int32_t owner  # the container's offset; ABSENT for the root
    int32_t more_items  # the change in the container's item count; may be negative
    Piece new


cdef const uint8_t *element_at(const uint8_t *array, int64_t index) noexcept  # the array's end if `index` is its length
# The elements that a client's JSON.ARRTRIM keeps: the first, and the one after the last.
cdef (int64_t, int64_t) kept_by_trim(const uint8_t *array, int64_t start, int64_t stop) noexcept


# A negative index counts from the end, and stops at the first element.
cdef inline int64_t from_start(int64_t index, int64_t count) noexcept:
    return max(index + count, 0) if index < 0 else index


@cython.final
cdef class Editor:
    cdef QueryMemory memory
    cdef int64_t counted_bytes
    cdef const uint8_t *document  # borrowed; unchanged until `apply`
    cdef Buf data  # the new bytes of all splices
    cdef Buf splices  # in the order of the calls
    cdef Buf planned  # the splices in ascending order, plus those for the containers' new heads
    cdef Splice *next  # the next splice that `plan` handles
    cdef int64_t old_bytes
    cdef int64_t new_bytes  # set by `plan`

    cdef void begin(self, const uint8_t *document) noexcept
    cdef Piece add(self, const uint8_t *at, Py_ssize_t len_bytes) except *
    cdef Piece since(self, Py_ssize_t mark) except *  # the bytes appended to `data` since `mark`
    # Splices may come in any order. One that lies within the bytes that another removes is dropped.
    cdef int splice(self, int32_t owner, const uint8_t *at, const uint8_t *end, Piece new, Py_ssize_t more_items) except -1
    cdef int replace(self, const Match *match, Piece new) except -1
    cdef int remove(self, const Match *match) except -1
    cdef int trim(self, const Match *match, int64_t start, int64_t end) except -1  # keeps an array's elements from start to before end
    cdef int merge(self, const Match *match, const uint8_t *patch) except -1  # RFC 7396
    cdef int add_patch(self, const uint8_t *patch) except -1  # appends the patch without its null members, as if merged into nothing
    cdef int plan(self) except -1
    # Writes the edited document to `into`. `old` is the original. If the two are the same buffer, it must fit the longer version.
    cdef void apply(self, const uint8_t *old, uint8_t *into) noexcept
