# Whether eviction can make room for a large value under a volatile-* policy. See evictable.pyx.
from libc.stdint cimport int64_t

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.span cimport Span

# The error for a write whose value cannot fit beside the keys without a TTL, or None. It has checkpoints.
cdef bytes volatile_refusal(Keyspace keyspace, int database, const Span *argv, int argc, int64_t limit_bytes)
