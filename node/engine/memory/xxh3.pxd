from libc.stdint cimport uint64_t

from node.engine.memory.span cimport Span

# may_halt: a long input passes checkpoints.
cdef uint64_t xxh3_64(Span data, bint may_halt=*) noexcept nogil
cdef void xxh3_128(Span data, uint64_t *low, uint64_t *high, bint may_halt) noexcept nogil  # `data` must have at least 4 bytes
