# Patterns of KEYS, SCAN MATCH, CONFIG GET, PSUBSCRIBE and ACL rules. A match takes at most pattern * text steps.
from libc.stdint cimport int64_t

from node.engine.memory.span cimport Span

# For code that cannot halt. It subtracts its steps from steps[0], and gives up when that is negative.
cdef bint glob_matches_within(Span pattern, Span text, int64_t *steps) noexcept nogil
# With checkpoints.
cdef bint glob_matches_long(Span pattern, Span text) except -1
