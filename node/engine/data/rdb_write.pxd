# One value in Redis's snapshot format: what stands behind the key in a snapshot, and in a DUMP payload.
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry
from node.engine.memory.span cimport Span

# How a hash whose fields expire is said.
cdef enum FieldsForm:
    FIELDS_REDIS = 0  # type 24, since Redis 7.4
    FIELDS_VALKEY = 1  # type 22 of version 80, since Valkey 9
    FIELDS_ALONE = 2  # as any hash: their expiries are told otherwise
    FIELDS_FORM = 3  # the bits of these
    TEXT_PACKED = 4  # added: long texts are packed where that makes them shorter
    MAY_HALT = 8  # added: the output is the command's own, so it has checkpoints

cdef int write_text(Buf *out, Span text, int form) except -1
cdef int write_int64(Buf *out, int64_t value) except -1  # as a string
# The type's number, and the value.
cdef int value_kind(const Entry *entry, int form) except -1
cdef int write_value(Buf *out, const Entry *entry, int form) except -1
cdef bint kind_lapses(int kind) noexcept  # a hash whose fields expire
# What a value whose members follow one by one begins with; earliest_ms: no field expires before, -1 when none does.
# For a stream, large_kind takes 0 if it has idempotency data; write_large_head always takes -1.
cdef int large_kind(int type, int64_t earliest_ms, int form) except -1
cdef int write_large_head(Buf *out, int64_t count, int64_t earliest_ms, int form) except -1
cdef int write_member(Buf *out, int type, const Entry *member, int64_t earliest_ms, int form) except -1
