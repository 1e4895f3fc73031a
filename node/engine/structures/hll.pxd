# A HyperLogLog sketch in Redis's byte format. hll.pyx shows the layout.
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.memory.span cimport Span

cdef enum:
    HLL_HEADER_BYTES = 16
    HLL_REGISTERS = 16384
    HLL_REGISTER_MAX = 63
    HLL_DENSE_BYTES = 12304  # HLL_HEADER_BYTES + HLL_REGISTERS * 6 / 8
    HLL_RANKS = 64  # values a register can have

# The result of an update to a sketch.
cdef enum:
    HLL_SAME = 0
    HLL_CHANGED = 1
    HLL_DAMAGED = 2
    HLL_TOO_SPARSE = 3  # the sketch must be converted to dense first

# A buffer for a sketch that is being changed. A sparse sketch grows by up to 3 bytes per change.
cdef struct Sketch:
    uint8_t bytes[12312]
    Py_ssize_t len_bytes

cdef bint hll_looks_right(Span value) noexcept nogil  # checks the magic, the encoding and the length
cdef bint hll_is_dense(Span value) noexcept nogil
cdef void hll_new(Sketch *sketch) noexcept nogil
cdef bint hll_load(Sketch *sketch, Span value) noexcept nogil  # 0: damaged
# Hashes an element. Sets the index of its register, and returns the value to raise that register to.
cdef int hll_pattern(Span element, int *register_index) noexcept nogil
cdef int hll_raise(Sketch *sketch, int register_index, int value, int64_t sparse_bytes_max) noexcept nogil
cdef bint hll_make_dense(Sketch *sketch) noexcept nogil  # 0: damaged, nothing changed
# Raises each of the 16,384 registers to at least the sketch's value for it. 0: the sketch is damaged.
cdef bint hll_merge(uint8_t *registers, Span value) noexcept nogil
# Makes the sketch dense, with exactly these 16,384 registers.
cdef void hll_pack(Sketch *sketch, const uint8_t *registers) noexcept nogil
cdef uint64_t hll_estimate(const uint8_t *registers) noexcept nogil
# Returns the cached cardinality. If the sketch has changed since it was cached, returns 0 and sets valid[0] to 0.
cdef uint64_t hll_cached(Span value, bint *valid) noexcept nogil
cdef void hll_cache(uint8_t *bytes, uint64_t cardinality) noexcept nogil
cdef void hll_invalidate_cache(uint8_t *bytes) noexcept nogil
