# Patterns of KEYS, SCAN MATCH, CONFIG GET, PSUBSCRIBE.
from libc.stdint cimport uint8_t

from node.engine.memory.span cimport Span

# At most pattern * text steps, however many stars there are.
cdef bint glob_matches(Span pattern, Span text, bint ignore_case) noexcept nogil
# The same with checkpoints, for a pattern and a text that stay while the command is halted.
cdef bint glob_matches_long(Span pattern, Span text) except -1
